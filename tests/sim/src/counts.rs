//! Counts what a create costs with any number of groups: log entries, syncs and messages. Each group gets the same
//! load from a client of its own, without faults. A period without load shows what the cluster does anyway.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use gfs_client::fs::Gfs;
use gfs_master::state::schema::format::END;
use gfs_master::state::{Table, View};
use serde::Serialize;
use tokio::time::sleep;
use turmoil::Sim;

use crate::environment::{self, messages_sent};
use crate::hosts::{ROOT_GROUP, Role, Servers};
use crate::plan::Plan;
use crate::run::{data_directory, start_hosts};
use crate::startup::{ClientNet, LOOK, TIMEOUT, bring_up};

/// Files that each client creates.
const CREATES: u64 = 500;
/// Length of the periods with and without load: whole seconds, so that both have equally many heartbeats.
const PERIOD: Duration = Duration::from_secs(5);

/// The costs of the whole cluster in one period.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Costs {
    log_entries: u64,
    /// Of the logs of all masters, and of the chunkservers' disks.
    syncs: u64,
    /// Writes to connections.
    messages: u64,
    /// Those from the masters or the client of one group to the masters or the client of another.
    messages_between_groups: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Counts {
    groups: usize,
    /// Of all groups together.
    creates: u64,
    idle: Costs,
    loaded: Costs,
    /// The rows in each table of the root group at the end.
    rows: BTreeMap<String, usize>,
}

#[derive(Default)]
struct Progress {
    is_up: Cell<bool>,
    connected: Cell<usize>,
    has_load_begun: Cell<bool>,
    finished: Cell<usize>,
    failure: RefCell<Option<anyhow::Error>>,
}

pub(crate) fn count(plan: Plan, directory: &Path) -> Result<Counts> {
    let plan = Rc::new(plan);
    let data = data_directory(directory)?;
    let (mut sim, servers) = start_hosts(&plan, data.path());
    let counts = measure(&mut sim, &servers);
    drop((sim, servers));
    crate::fail_points::end();
    counts
}

fn client_name(group: usize) -> String {
    format!("client-{group}")
}

fn measure(sim: &mut Sim<'_>, servers: &Servers) -> Result<Counts> {
    let groups = servers.plan.lasting_groups().count();
    let progress = Rc::new(Progress::default());
    let net = ClientNet::new(environment::environment(&servers.plan, servers.plan.seed, 0, &Arc::default()));
    for group in 0..groups {
        let (servers, net, progress) = (servers.clone(), net.clone(), progress.clone());
        sim.client(client_name(group), async move {
            if let Err(error) = work(&servers, &net, &progress, group).await {
                progress.failure.replace(Some(error));
            }
            // The session stays open to the end of the period.
            std::future::pending().await
        });
    }
    let run_until = |sim: &mut Sim<'_>, is_over: &dyn Fn(Duration) -> bool| -> Result<Costs> {
        let start = sim.elapsed();
        while !is_over(sim.elapsed() - start) {
            sim.step().map_err(|error| anyhow!("{error}"))?;
            progress.failure.take().map_or(Ok(()), Err)?;
        }
        Ok(costs_so_far(sim, servers))
    };
    run_until(sim, &|_| progress.connected.get() == groups)?;
    let settled = run_until(sim, &|time| time >= PERIOD)?;
    let idle = run_until(sim, &|time| time >= PERIOD)?;
    progress.has_load_begun.set(true);
    let loaded = run_until(sim, &|time| time >= PERIOD)?;
    ensure!(progress.finished.get() == groups, "{CREATES} creates take longer than {PERIOD:?}");
    let view = servers.newest_view(ROOT_GROUP).context("no master runs")?;
    let rows = Table::ALL.map(|table| (format!("{table:?}"), view.scan(table, &[], &END, usize::MAX).len()));
    Ok(Counts {
        groups,
        creates: CREATES * groups as u64,
        idle: idle.since(settled),
        loaded: loaded.since(idle),
        rows: rows.into(),
    })
}

async fn work(servers: &Servers, net: &Arc<ClientNet>, progress: &Progress, group: usize) -> Result<()> {
    if group == ROOT_GROUP {
        bring_up(servers, net).await?.close().await;
        progress.is_up.set(true);
    }
    while !progress.is_up.get() {
        sleep(LOOK).await;
    }
    let client = Gfs::connect(servers.masters()).environment(&net.environment()).patience(TIMEOUT).await?;
    let directory = format!("{}/files", servers.plan.prefix_of(group));
    client.create_dir(&directory).await?;
    client.create(format!("{directory}/first")).await?;
    progress.connected.set(progress.connected.get() + 1);
    while !progress.has_load_begun.get() {
        sleep(LOOK).await;
    }
    for number in 0..CREATES {
        client.create(format!("{directory}/{number}")).await?;
    }
    progress.finished.set(progress.finished.get() + 1);
    std::future::pending().await
}

fn costs_so_far(sim: &Sim<'_>, servers: &Servers) -> Costs {
    let mut costs = Costs::default();
    let mut group_at: BTreeMap<IpAddr, usize> = BTreeMap::new();
    for group in servers.plan.lasting_groups() {
        costs.log_entries += servers.newest_view(group).map_or(0, |view| view.applied().raw());
        group_at.insert(sim.lookup(client_name(group)), group);
        for master in servers.members(group) {
            costs.syncs += master.knobs.disk_batches.load(Ordering::Relaxed);
            group_at.insert(sim.lookup(master.name.as_str()), group);
        }
    }
    costs.syncs += servers.of(Role::Chunkserver).map(|server| server.files.sync_count()).sum::<u64>();
    for ((from, to), count) in messages_sent() {
        costs.messages += count;
        if group_at.get(&from).zip(group_at.get(&to)).is_some_and(|(from, to)| from != to) {
            costs.messages_between_groups += count;
        }
    }
    costs
}

impl Costs {
    fn since(self, earlier: Self) -> Self {
        Self {
            log_entries: self.log_entries - earlier.log_entries,
            syncs: self.syncs - earlier.syncs,
            messages: self.messages - earlier.messages,
            messages_between_groups: self.messages_between_groups - earlier.messages_between_groups,
        }
    }
}
