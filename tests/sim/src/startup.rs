//! Brings a cluster up as an operator would: logs in, adds the volumes, and waits until nothing is missing.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::BoxFuture;
use gfs_client::fs::{Admin, Gfs, User, UserKind};
use gfs_proto::Environment;
use gfs_proto::access::{Gate, token_net};
use gfs_proto::net::{Connection, Listener, Net};
use tokio::time::{Instant, sleep};

use crate::hosts::{FIRST_MASTER, ROOT_GROUP, Servers};

/// How often tasks check a condition.
pub(crate) const LOOK: Duration = Duration::from_millis(20);
/// Timeout of one call.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the cluster may take to start.
const UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two attempts that ask the masters.
const AGAIN: Duration = Duration::from_millis(200);

/// The network of all clients. In a secured cluster it shows a token, once there is one.
pub(crate) struct ClientNet {
    plain: Environment,
    logged_in: OnceLock<Arc<dyn Net>>,
}

impl ClientNet {
    pub(crate) fn new(plain: Environment) -> Arc<Self> {
        Arc::new(Self { plain, logged_in: OnceLock::new() })
    }

    pub(crate) fn environment(self: &Arc<Self>) -> Environment {
        Environment { net: self.clone(), ..self.plain.clone() }
    }

    fn current(&self) -> &dyn Net {
        &**self.logged_in.get().unwrap_or(&self.plain.net)
    }

    /// Makes an administrator with the certificate of the first master, as `gfs login` does on its machine.
    async fn log_in(&self, servers: &Servers) -> Result<()> {
        let master = servers.all.get(FIRST_MASTER).context("there is no master")?;
        let gate = Gate::open(&[master.life_directory()], &self.plain)?;
        let as_master = Environment { net: gate.net(self.plain.net.clone()), ..self.plain.clone() };
        let client = Gfs::connect(servers.masters()).environment(&as_master).patience(TIMEOUT).await?;
        let token = client.admin().replace_user(&User::new("operator", UserKind::Admin, 0, 0)).await?;
        let net: Arc<dyn Net> = token_net(self.plain.net.clone(), vec![token], None)?;
        self.logged_in.get_or_init(|| net);
        Ok(())
    }
}

impl Net for ClientNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.current().connect(address)
    }
    fn connect_plain<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.current().connect_plain(address)
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.current().listen(address)
    }
}

/// Repeats an attempt until it succeeds. After `timeout`, fails with its last error.
pub(crate) async fn persist_for<T>(
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let until = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() <= until => sleep(AGAIN).await,
            outcome => return outcome,
        }
    }
}

/// Waits for the root group, starts the lasting volumes, and returns a client.
pub(crate) async fn bring_up(servers: &Servers, net: &Arc<ClientNet>) -> Result<Gfs> {
    if servers.plan.is_secured() {
        persist_for(UP_TIMEOUT, async || net.log_in(servers).await).await.context("no login")?;
    }
    let until = Instant::now() + UP_TIMEOUT;
    let client = loop {
        match Gfs::connect(servers.masters()).environment(&net.environment()).patience(TIMEOUT).await {
            Ok(client) => break client,
            Err(error) if Instant::now() > until => return Err(error).context("no leader"),
            Err(_) => sleep(LOOK).await,
        }
    };
    for group in servers.plan.lasting_groups() {
        servers.set_wanted(group, true);
        let whole = persist_for(UP_TIMEOUT, async || check_is_whole(&client, servers, group).await);
        whole.await.with_context(|| format!("{} does not start", servers.plan.path_of(group)))?;
    }
    Ok(client)
}

/// Waits until all lasting groups have all their masters, chunkservers and replicas.
pub(crate) async fn wait_until_whole(client: &Gfs, servers: &Servers, timeout: Duration) -> Result<()> {
    for group in servers.plan.lasting_groups() {
        let whole = persist_for(timeout, async || check_is_whole(client, servers, group).await);
        whole.await.with_context(|| servers.plan.path_of(group))?;
    }
    Ok(())
}

async fn check_is_whole(client: &Gfs, servers: &Servers, group: usize) -> Result<()> {
    let plan = &servers.plan;
    let admin: Admin = match plan.volumes {
        None => client.admin(),
        Some(_) => client.admin().of_volume(&plan.path_of(group)).await?,
    };
    let masters = servers.members(group).count();
    let voters_wanted = if group == ROOT_GROUP { plan.masters } else { masters };
    let status = admin.cluster_status().await?;
    let alive = status.servers.iter().filter(|server| server.alive).count();
    let together = status.masters.iter().filter(|master| master.lag.is_some_and(|lag| lag < 20)).count();
    let voters = status.masters.iter().filter(|master| master.voter).count();
    if alive >= plan.chunkservers
        && together >= masters
        && voters >= voters_wanted
        // A new leader reports no missing chunks until it has counted them.
        && status.counted
        && status.chunks_below_goal == 0
        && status.chunks_without_replica == 0
    {
        return Ok(());
    }
    bail!(
        "{alive} chunkservers alive, {together} masters up to date, {voters} voters, {} chunks below goal, {} without replica",
        status.chunks_below_goal,
        status.chunks_without_replica
    )
}
