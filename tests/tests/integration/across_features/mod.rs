//! Takes random steps in many features at once, and compares the cluster with a model after each.
//!
//! A feature joins with a model that has a `step`, and an arm in [`Model::step`].

mod archives;
mod buckets;
mod events;
mod logs;
mod quotas;
mod restores;
mod trees;
mod world;

use anyhow::{Context, Result, ensure};
use gfs_proto::coding::Code;
use rand::RngExt;

use self::archives::Archive;
use self::events::Inbox;
use self::logs::SharedLog;
use self::quotas::Quota;
use self::trees::Tree;
use self::world::World;

struct Model {
    trees: Vec<Tree>,
    log: SharedLog,
    inbox: Inbox,
    quota: Quota,
    archives: Vec<Archive>,
}

impl Model {
    async fn create(world: &mut World) -> Result<Self> {
        Ok(Self {
            trees: trees::create_all(world).await?,
            log: SharedLog::create(world).await?,
            inbox: Inbox::create(world).await?,
            quota: Quota::create(world).await?,
            archives: archives::create_all(world).await?,
        })
    }

    async fn step(&mut self, world: &mut World) -> Result<()> {
        match world.dice.random_range(0..20) {
            0..4 => self.log.step(world).await,
            4 => self.inbox.step(world).await,
            5 => self.quota.step(world).await,
            6 | 7 if world.has_code => {
                let archive = world.dice.random_range(0..self.archives.len());
                self.archives[archive].step(world).await
            }
            _ => {
                let tree = world.dice.random_range(0..self.trees.len());
                self.trees[tree].step(world).await
            }
        }
    }
}

struct Plan {
    seed: u64,
    rounds: u32,
    steps_per_round: u32,
    code: Option<Code>,
    is_secured: bool,
}

/// Runs rounds of steps. Each ends with the loss of a group of masters.
async fn run(Plan { seed, rounds, steps_per_round, code, is_secured }: Plan) {
    let mut world = World::start(seed, code, is_secured).await;
    let outcome: Result<()> = async {
        let mut model = Model::create(&mut world).await.context("at the start")?;
        for round in 0..rounds {
            for _ in 0..steps_per_round {
                Box::pin(model.step(&mut world)).await?;
            }
            Box::pin(restores::lose_and_restore(&mut world, &mut model, round)).await?;
            for tree in &model.trees {
                tree.check(&world).await?;
            }
            for archive in &model.archives {
                archive.check(&world).await?;
            }
        }
        ensure!(
            model.archives.iter().all(|archive| archive.turned_back > 0),
            "a group has turned no chunk back"
        );
        Ok(())
    }
    .await;
    if let Err(error) = outcome {
        let logs = world.cluster.keep();
        panic!(
            "seed {seed}: {error:#}\nthe logs are in {}; the last steps:\n{}",
            logs.display(),
            world.last_steps()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_of_undo_and_restore_hold() {
    Box::pin(run(Plan { seed: 1, rounds: 2, steps_per_round: 200, code: None, is_secured: true })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn coded_files_keep_the_rules_of_undo_and_restore() {
    let code = Some("2+2".parse().unwrap());
    Box::pin(run(Plan { seed: 1, rounds: 2, steps_per_round: 60, code, is_secured: true })).await;
}

/// `SEED` names the first seed, `RUNS` their number, and `CODE` an erasure code for all files. With `OPEN=1` the cluster is
/// unsecured.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes for each seed; make across-features runs it"]
async fn long_run_across_features() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = number("SEED").unwrap_or(2);
    let code = std::env::var("CODE").ok().filter(|text| !text.is_empty()).map(|text| text.parse().unwrap());
    let is_secured = !std::env::var("OPEN").is_ok_and(|text| text == "1");
    // A seed with a code waits eight minutes for conversions, and a test has an hour.
    let seeds = number("RUNS").unwrap_or(if code.is_some() { 5 } else { 10 });
    for seed in first..first + seeds {
        Box::pin(run(Plan { seed, rounds: 4, steps_per_round: 400, code, is_secured })).await;
        eprintln!("seed {seed} passed");
    }
}
