//! Takes random steps in many features at once, and compares the cluster with a model after each.
//!
//! A feature joins with a model that has a `step`, and an arm in [`Model::step`].

mod buckets;
mod events;
mod logs;
mod quotas;
mod restores;
mod trees;
mod world;

use anyhow::{Context, Result};
use rand::Rng;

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
}

impl Model {
    async fn create(world: &mut World) -> Result<Self> {
        Ok(Self {
            trees: trees::create_all(world).await?,
            log: SharedLog::create(world).await?,
            inbox: Inbox::create(world).await?,
            quota: Quota::create(world).await?,
        })
    }

    async fn step(&mut self, world: &mut World) -> Result<()> {
        match world.dice.random_range(0..20) {
            0..4 => self.log.step(world).await,
            4 => self.inbox.step(world).await,
            5 => self.quota.step(world).await,
            _ => {
                let tree = world.dice.random_range(0..self.trees.len());
                self.trees[tree].step(world).await
            }
        }
    }
}

/// Runs rounds of steps. Each ends with the loss of a group of masters.
async fn run(seed: u64, rounds: u32, steps: u32) {
    let mut world = World::start(seed).await;
    let outcome: Result<()> = async {
        let mut model = Model::create(&mut world).await.context("at the start")?;
        for round in 0..rounds {
            for _ in 0..steps {
                Box::pin(model.step(&mut world)).await?;
            }
            Box::pin(restores::lose_and_restore(&mut world, &mut model, round)).await?;
            for tree in &model.trees {
                tree.check(&world).await?;
            }
        }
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
    Box::pin(run(1, 2, 200)).await;
}

/// `SEED` names the first of ten seeds.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes for each seed; make across-features runs it"]
async fn long_run_across_features() {
    let first = std::env::var("SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(2);
    for seed in first..first + 10 {
        Box::pin(run(seed, 4, 400)).await;
        eprintln!("seed {seed} passed");
    }
}
