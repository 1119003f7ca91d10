//! Measures this program in turns with another one, such as an earlier release. Each program runs its own servers,
//! gateways, mounts and commands. The SDK in this benchmark is the client of both.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use gfs_tests::{Cluster, gfs_binary};

use crate::machine::Processors;
use crate::small_objects::{self, GatewayLoad};
use crate::step::Step;
use crate::table::Table;
use crate::timing::{Calls, count_turns_for, in_turns};
use crate::{Arguments, Bench, Workload, announce_round, many_files, processes, small_files};

const OTHER: &str = "the other program";
/// Both programs get new clusters after this many rounds, so that one lucky cluster doesn't decide the result.
const ROUNDS_PER_CLUSTER: usize = 4;

struct Contender {
    bench: Bench,
    /// For the workload `small-objects`.
    s3: Option<GatewayLoad>,
    cluster: Cluster,
}

pub(crate) async fn run(arguments: &Arguments, other: &Path, table: &mut Table) -> Result<()> {
    ensure!(other.is_file(), "{} is no file: give --beside the path of a gfs program", other.display());
    let programs = [gfs_binary()?, other.canonicalize()?];
    let rounds = arguments.rounds.max(1);
    let steps: Vec<_> = Step::wanted(arguments).into_iter().filter(|step| *step != Step::Sdk).collect();
    let wants_s3 = arguments.wants(Workload::SmallObjects);
    for first in (0..rounds).step_by(ROUNDS_PER_CLUSTER).filter(|_| !steps.is_empty() || wants_s3) {
        let start = async |program: &PathBuf| Contender::start(arguments, program).await;
        let both = in_turns(&programs, first / ROUNDS_PER_CLUSTER, start).await?;
        for round in first..rounds.min(first + ROUNDS_PER_CLUSTER) {
            announce_round(round, rounds)?;
            for step in &steps {
                compare(arguments, &both, *step, round, table).await?;
            }
            if let [Some(ours), Some(theirs)] = [&both[0].s3, &both[1].s3] {
                compare_calls(&both[0].bench, [&ours.calls, &theirs.calls], table).await?;
            }
        }
    }
    if arguments.wants(Workload::Small) {
        for round in 0..rounds {
            small_files::run_beside(&programs[1], OTHER, round, table).await?;
        }
    }
    if arguments.wants(Workload::Names) {
        let turns = rounds * count_turns_for(arguments.duration());
        many_files::run_beside(&programs[1], OTHER, arguments.files, turns, table).await?;
    }
    Ok(())
}

/// Measures one step with both programs: calls in many short turns, streams in one.
async fn compare(
    arguments: &Arguments,
    both: &[Contender],
    step: Step,
    round: usize,
    table: &mut Table,
) -> Result<()> {
    let calls = in_turns(both, round, async |one| step.prepare_calls(arguments, &one.bench).await).await?;
    if calls[0].is_empty() {
        let mut tables = in_turns(both, round, async |one| one.measure(arguments, step, round).await).await?;
        table.add_beside(tables.remove(0), &tables[0], OTHER);
    }
    compare_calls(&both[0].bench, [&calls[0], &calls[1]], table).await
}

async fn compare_calls(bench: &Bench, calls: [&[Calls]; 2], table: &mut Table) -> Result<()> {
    for (ours, theirs) in calls[0].iter().zip(calls[1]) {
        bench.compare_in_turns(ours, theirs, OTHER, table).await?;
    }
    Ok(())
}

impl Contender {
    async fn start(arguments: &Arguments, program: &Path) -> Result<Self> {
        let cluster = Cluster::start_with_program(arguments.shape(), program).await?;
        let program = Some(program.to_owned());
        let mut bench = Bench { program, measures_limits: false, ..Bench::new(arguments, Some(&cluster)) };
        bench.client().await?.create_dir("/bench").parents().await?;
        let mut s3 = None;
        if arguments.wants(Workload::SmallObjects) {
            let load = s3.insert(small_objects::prepare_load(&bench).await?);
            bench.processors = Processors::of([processes(&cluster), vec![load.gateway.0.id()]].concat());
        }
        Ok(Self { bench, s3, cluster })
    }

    async fn measure(&self, arguments: &Arguments, step: Step, round: usize) -> Result<Table> {
        let mut table = Table::default();
        step.run(arguments, &self.bench, Some(&self.cluster), round, &mut table).await?;
        Ok(table)
    }
}
