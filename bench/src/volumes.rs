//! `gfs-bench volumes`: how a cluster grows with its groups of masters.
//!
//! One machine can't run four groups at full speed, so each group is held to a share of a core. A cluster with one group
//! and a cluster with four take turns.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bytes::Bytes;
use clap::Args;
use futures::future::try_join_all;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, ROOT_GROUP, Role, Shape};
use tokio::signal::unix::{SignalKind, signal};

use crate::core_shares::Way;
use crate::machine::{self, Processors};
use crate::table::{Round, Table};
use crate::timing::{Calls, in_turns, median};

/// The root group and three metadata volumes.
const GROUPS: [&str; 4] = [ROOT_GROUP, "/vol1", "/vol2", "/vol3"];
const MASTERS: usize = 3;
/// Number of callers that share a connection.
const CALLERS_PER_CLIENT: usize = 8;
const SMALL_FILE_BYTES: usize = 12 << 10;
/// The idle load is measured for this many turns.
const IDLE_TURNS: u32 = 5;

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// The percent of a core that the three masters of a group get together. Leave at least a core to the clients.
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u32).range(5..=100))]
    share: u32,
    /// Number of callers for each group.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    callers: u16,
    /// Number of turns of each measurement. The table shows their median.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Duration of a turn, in seconds.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Holds groups to their share by stopping and continuing them, also if cgroups could.
    #[arg(long)]
    signals: bool,
    /// Prints JSON instead of a table.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy)]
enum Work {
    Create,
    WriteSmallFile,
}

/// A load on some groups of a cluster.
struct Contender<'a> {
    cluster: &'a Cluster,
    groups: &'static [&'static str],
    calls: Calls,
    /// The part of a core that each of these groups gets; `None` for no limit.
    share: Option<f64>,
}

/// One turn of a contender. Times are microseconds of processor time for each call.
#[derive(Clone, Copy)]
struct Turn {
    per_second: f64,
    times_ms: (f64, f64),
    /// Of the groups with load.
    masters_us: f64,
    chunkservers_us: f64,
    /// With idle groups and the clients.
    all_us: f64,
}

impl Turn {
    /// A round of the table, which compares one value of two turns.
    fn beside(self, base: Self, value: fn(Self) -> f64) -> Round {
        Round { ours: value(self), limit: value(base), times_ms: Some(self.times_ms), cost: self.all_us }
    }
}

fn processes(cluster: &Cluster, names: &[String]) -> Vec<u32> {
    names.iter().filter_map(|name| cluster.process_id(name)).collect()
}

fn processors(cluster: &Cluster, role: Role) -> Processors {
    Processors::only(processes(cluster, &cluster.names_in_all_groups(role)))
}

impl<'a> Contender<'a> {
    /// Each caller gets a new directory in one of the groups.
    async fn prepare(
        cluster: &'a Cluster,
        groups: &'static [&'static str],
        work: Work,
        callers: usize,
    ) -> Result<Self> {
        let name = rand::random::<u64>();
        let mut places: Vec<(Gfs, String)> = Vec::new();
        for group in groups.iter().map(|group| group.trim_end_matches('/')) {
            let connect =
                (0..(callers / groups.len()).div_ceil(CALLERS_PER_CLIENT)).map(|_| cluster.connect());
            let clients = try_join_all(connect.map(IntoFuture::into_future)).await?;
            let numbered = clients.into_iter().cycle().take(callers / groups.len()).enumerate();
            places.extend(numbered.map(|(caller, fs)| (fs, format!("{group}/{name}/{caller}"))));
        }
        // This also opens the sessions, which is not measured.
        try_join_all(places.iter().map(|(fs, directory)| fs.create_dir(directory).parents().into_future()))
            .await?;

        let (callers, places) = (places.len(), Arc::new(places));
        let content = Bytes::from(vec![0xA5; SMALL_FILE_BYTES]);
        let calls = Calls::new("call", callers, move |caller, number| {
            let (places, content) = (places.clone(), content.clone());
            async move {
                let (fs, directory) = &places[caller];
                let path = format!("{directory}/{number}");
                match work {
                    Work::Create => drop(fs.create(path).await?),
                    Work::WriteSmallFile => drop(fs.write(path, content).await?),
                }
                Ok(())
            }
        });
        Ok(Self { cluster, groups, calls, share: None })
    }

    fn held_to(self, share: f64) -> Self {
        Self { share: Some(share), ..self }
    }

    async fn measure(&self, way: &Way, duration: Duration) -> Result<Turn> {
        let cluster = self.cluster;
        let groups: Vec<_> =
            self.groups.iter().map(|group| processes(cluster, &cluster.masters_of(group))).collect();
        let servers = [Role::Master, Role::Chunkserver].map(|role| cluster.names_in_all_groups(role));
        let meters = [
            Processors::only(groups.concat()),
            processors(cluster, Role::Chunkserver),
            Processors::of(processes(cluster, &servers.concat())),
        ];
        let _held = self.share.map(|share| way.hold(&groups, share)).transpose()?;

        let before = meters.each_ref().map(Processors::used);
        let rate = self.calls.repeat_for(duration).await?;
        #[expect(clippy::cast_precision_loss, reason = "a count of operations")]
        let used_us =
            |at: usize| meters[at].used().saturating_sub(before[at]).as_secs_f64() * 1e6 / rate.count as f64;
        Ok(Turn {
            per_second: rate.per_second,
            times_ms: (rate.p50_ms, rate.p99_ms),
            masters_us: used_us(0),
            chunkservers_us: used_us(1),
            all_us: used_us(2),
        })
    }
}

/// The two clusters and the settings.
struct Comparison<'a> {
    one: &'a Cluster,
    four: &'a Cluster,
    way: Way,
    share: u32,
    /// For each group.
    callers: usize,
    rounds: usize,
    turn: Duration,
}

impl Comparison<'_> {
    /// For each round, the turns of the contenders in their order.
    async fn take_turns(&self, what: &str, contenders: &[Contender<'_>]) -> Result<Vec<Vec<Turn>>> {
        writeln!(std::io::stderr(), "{what}")?;
        let mut rounds = Vec::new();
        for round in 0..self.rounds {
            rounds.push(
                in_turns(contenders, round, async |one| one.measure(&self.way, self.turn).await).await?,
            );
        }
        Ok(rounds)
    }

    async fn measure_idle_load(&self, table: &mut Table) {
        let meters = [self.one, self.four]
            .map(|cluster| [Role::Master, Role::Chunkserver].map(|role| processors(cluster, role)));
        let meters = meters.as_flattened();
        // The start of the servers is no idle load.
        tokio::time::sleep(self.turn).await;
        let started = Instant::now();
        let before: Vec<_> = meters.iter().map(Processors::used).collect();
        tokio::time::sleep(self.turn * IDLE_TURNS).await;
        let percent = |at: usize| {
            100.0 * meters[at].used().saturating_sub(before[at]).div_duration_f64(started.elapsed())
        };
        table.note(format!(
            "Idle, all masters use {:.1} % of a core with one group, and {:.1} % with four. The three chunkservers use \
             {:.1} % and {:.1} %.",
            percent(0),
            percent(2),
            percent(1),
            percent(3)
        ));
    }

    async fn measure_masters(&self, table: &mut Table) -> Result<()> {
        let contenders = [
            Contender::prepare(self.one, &GROUPS[..1], Work::Create, self.callers).await?,
            Contender::prepare(self.four, &GROUPS[..1], Work::Create, self.callers).await?,
            Contender::prepare(self.four, &GROUPS[1..2], Work::Create, self.callers).await?,
        ];
        for turns in self.take_turns("creates beside idle groups", &contenders).await? {
            for (turn, group) in turns[1..].iter().zip(["the root group", "a volume"]) {
                let name = format!("masters' time for a create in {group}, beside three idle groups");
                table.add(name, "us/op", "no volumes", turn.beside(turns[0], |turn| turn.masters_us));
            }
        }
        Ok(())
    }

    async fn measure_growth(&self, table: &mut Table) -> Result<()> {
        let (percent, callers, all_callers) = (self.share, self.callers, self.callers * GROUPS.len());
        let share = f64::from(percent) / 100.0;
        let contenders = [
            Contender::prepare(self.one, &GROUPS[..1], Work::Create, callers).await?.held_to(share),
            Contender::prepare(self.four, &GROUPS, Work::Create, all_callers).await?.held_to(share),
            Contender::prepare(self.one, &GROUPS[..1], Work::Create, all_callers).await?.held_to(share),
            Contender::prepare(self.one, &GROUPS[..1], Work::Create, all_callers).await?.held_to(4.0 * share),
        ];
        let names = [
            format!("create, four groups with {percent} % of a core each, {all_callers} at once"),
            format!("control: one group with {percent} %, {all_callers} at once"),
            format!("control: one group with {} %, {all_callers} at once", 4 * percent),
        ];
        let rounds = self.take_turns("creates with a share of a core", &contenders).await?;
        for turns in &rounds {
            for (turn, name) in turns[1..].iter().zip(&names) {
                let round = turn.beside(turns[0], |turn| turn.per_second);
                table.add(name.clone(), "ops/s", "one such group, a quarter of the callers", round);
            }
        }

        // If the masters did not use their share, something else has limited them.
        let used = |at: usize| {
            let percent = |turns: &Vec<Turn>| turns[at].masters_us * turns[at].per_second / 1e4;
            median(&rounds.iter().map(percent).collect::<Vec<_>>())
        };
        table.note(format!(
            "Groups were held by {}. The masters used {:.0} % of a core in one group, {:.0} % in four, and {:.0} % and \
             {:.0} % in the controls.",
            self.way.describe(),
            used(0),
            used(1),
            used(2),
            used(3)
        ));
        Ok(())
    }

    async fn measure_chunkservers(&self, table: &mut Table) -> Result<()> {
        let callers = self.callers.next_multiple_of(GROUPS.len());
        let contenders = [
            Contender::prepare(self.one, &GROUPS[..1], Work::WriteSmallFile, callers).await?,
            Contender::prepare(self.four, &GROUPS, Work::WriteSmallFile, callers).await?,
        ];
        for turns in self.take_turns("small files", &contenders).await? {
            let name = format!("chunkservers' time for a file of 12 KiB, four groups, {callers} at once");
            table.add(name, "us/op", "no volumes", turns[1].beside(turns[0], |turn| turn.chunkservers_us));
        }
        Ok(())
    }
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    // A signal must not leave cgroups, or stopped servers.
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let table = tokio::select! {
        table = Box::pin(compare(arguments)) => table?,
        _ = interrupt.recv() => bail!("interrupted"),
        _ = terminate.recv() => bail!("terminated"),
    };
    let machine = machine::describe(&std::env::temp_dir());
    let text = if arguments.json { table.json(&machine)? } else { table.text(&machine) };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

async fn compare(arguments: &Arguments) -> Result<Table> {
    let shape = Shape { masters: MASTERS, chunk_bytes: 64 << 20, ..Shape::default() };
    let (one, mut four) = (Cluster::start(shape).await?, Cluster::start(shape).await?);
    for path in &GROUPS[1..] {
        four.add_volume(path, MASTERS).await?;
    }
    let comparison = Comparison {
        one: &one,
        four: &four,
        way: if arguments.signals { Way::Signals { why: "--signals".into() } } else { Way::find() },
        share: arguments.share,
        callers: arguments.callers.into(),
        rounds: arguments.rounds.into(),
        turn: Duration::from_secs(arguments.seconds),
    };
    let mut table = Table::default();
    comparison.measure_idle_load(&mut table).await;
    comparison.measure_masters(&mut table).await?;
    comparison.measure_growth(&mut table).await?;
    comparison.measure_chunkservers(&mut table).await?;
    Ok(table)
}
