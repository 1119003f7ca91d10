//! Tasks that use the SDK and programs on two mounts compete for two locks, one of `flock` and one of `fcntl`. Each holder raises
//! a counter in the locked file, and one in another file.

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use futures::FutureExt;
use futures::future::BoxFuture;
use rand::RngExt;

use super::{AGAIN, LAST_TIMEOUT, Minimum, Scene, TAGS_PER_CLIENT, TIMEOUT, Workload};
use crate::check::locks::{Action, Call, Counter, Kind, Place, Reply, Way, check};
use crate::history::outcome::Outcome;
use crate::history::recorder::Process;
use crate::interfaces::holders::{Holders, Host, Program, ROOT, Task, encode, file_name};

/// One call in this many does not wait for its lock.
const NO_WAIT_ONE_IN: u32 = 4;
/// How often the last reads are tried after the faults.
const LAST_ATTEMPTS: u32 = 5;

pub(super) const WORKLOAD: Workload = Workload {
    name: "locks",
    // A holder that is cut off makes all other clients wait.
    minimum: Minimum { all_per_second: 1, quiet_per_second: 5 },
    prepare: |scene| prepare(scene).boxed_local(),
    client: |scene, number| -> BoxFuture<'static, Result<()>> { client(scene, number).boxed() },
    finish: |scene| finish(scene).boxed_local(),
    check,
    takes_locks: true,
    ..Workload::PLAIN
};

enum Caller {
    Task(Box<Task>),
    Program(Program),
}

struct Client<'a> {
    holders: &'a Holders,
    process: Process<'a>,
    caller: Caller,
    way: Way,
    turn: u64,
}

impl<'a> Client<'a> {
    /// Its turns have the numbers after `turn`.
    async fn start(scene: &'a Scene, host: &Host, turn: u64) -> Result<Self> {
        let caller = match &host.mount {
            Some(mount) => Caller::Program(Program::start(mount.point.clone())?),
            None => Caller::Task(Box::new(Task::new(scene.connect(TIMEOUT).await?, TIMEOUT))),
        };
        Ok(Self { holders: holders(scene)?, process: scene.recorder.process(), caller, way: host.way, turn })
    }

    /// The answer, if the call has succeeded.
    async fn perform(&mut self, kind: Kind, action: Action) -> Result<Option<Reply>> {
        let call = Call { way: self.way, kind, turn: self.turn, action };
        let operation = match &mut self.caller {
            Caller::Task(task) => task.perform(call).boxed(),
            Caller::Program(program) => program.perform(call).boxed(),
        };
        let outcome = if let Action::Lock { .. } = action {
            self.process.record(call, operation).await?
        } else {
            self.process.perform(call, operation).await?
        };
        if let Outcome::Ok { value } = outcome {
            return Ok(Some(value));
        }
        tokio::time::sleep(AGAIN).await;
        Ok(None)
    }

    /// Begins a turn. Returns whether the client has the lock.
    async fn lock(&mut self, kind: Kind, waits: bool) -> Result<bool> {
        self.turn += 1;
        Ok(matches!(self.perform(kind, Action::Lock { waits }).await?, Some(Reply::Granted { .. })))
    }

    async fn read(&mut self, kind: Kind, place: Place) -> Result<Option<Counter>> {
        let Some(Reply::Value(value)) = self.perform(kind, Action::Read { place }).await? else {
            return Ok(None);
        };
        Ok(value)
    }

    /// Reads both counters first, so that a holder that has lost its lock meanwhile tries to write both.
    async fn raise_counters(&mut self, kind: Kind) -> Result<()> {
        let mut raises = Vec::new();
        for place in Place::ALL {
            let Some(from) = self.read(kind, place).await? else { return Ok(()) };
            raises.push(Action::Raise { place, from });
        }
        self.holders.wait_if_caught(self.way).await;
        for raise in raises {
            self.perform(kind, raise).await?;
        }
        Ok(())
    }

    async fn read_after_faults(&mut self, kind: Kind) -> Result<()> {
        for _ in 0..LAST_ATTEMPTS {
            if !self.lock(kind, true).await? {
                continue;
            }
            let values = [self.read(kind, Place::Other).await?, self.read(kind, Place::Locked).await?];
            self.perform(kind, Action::Unlock {}).await?;
            if values.iter().all(Option::is_some) {
                return Ok(());
            }
        }
        bail!("the counters of {kind:?} can't be read through {:?} after the faults", self.way)
    }
}

fn holders(scene: &Scene) -> Result<&Holders> {
    scene.holders.as_deref().context("the run has no hosts for holders of locks")
}

async fn prepare(scene: Arc<Scene>) -> Result<()> {
    let fs = scene.connect(LAST_TIMEOUT).await?;
    for (kind, place) in Kind::ALL.into_iter().flat_map(|kind| Place::ALL.map(|place| (kind, place))) {
        fs.write(format!("{ROOT}/{}", file_name(kind, place)), encode(Counter::default())).await?;
    }
    Ok(())
}

async fn client(scene: Arc<Scene>, number: u64) -> Result<()> {
    let hosts = &holders(&scene)?.hosts;
    let host = &hosts[usize::try_from(number)? % hosts.len()];
    let mut client = Client::start(&scene, host, (number + 1) * TAGS_PER_CLIENT).await?;
    let mut dice = scene.dice(number);
    while scene.goes_on_after(client.process.performed()) {
        let kind = if dice.random() { Kind::Flock } else { Kind::Fcntl };
        if client.lock(kind, !dice.random_ratio(1, NO_WAIT_ONE_IN)).await? {
            client.raise_counters(kind).await?;
            client.perform(kind, Action::Unlock {}).await?;
        }
    }
    Ok(())
}

/// Each host takes both locks, and reads their counters. The SDK is the last, because it has no cache.
async fn finish(scene: Arc<Scene>) -> Result<()> {
    let mut turn = 0;
    for host in holders(&scene)?.hosts.iter().rev() {
        let mut client = Client::start(&scene, host, turn).await?;
        for kind in Kind::ALL {
            client.read_after_faults(kind).await?;
        }
        turn = client.turn;
    }
    Ok(())
}
