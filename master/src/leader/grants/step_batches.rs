//! The grants that repair or move small replicas share their log entries (docs/develop/decisions/0084). Each is still a grant of
//! its own, with the same two commits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::{Error, Result};
use gfs_state::chunks::lease::STEPS_PER_COMMAND_MAX;
use gfs_state::lookup::read;
use gfs_state::schema::command::GRANT_STEPS_LEVEL;
use gfs_state::{Applied, Command, Framed, GrantStep};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::leader::shared::context::Context;

/// A batch leaves when a quarter of the repairs wait for it, so that the others keep the servers busy. It leaves after this time
/// in any case, because a writer may be waiting for one of its chunks.
const WAIT_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct StepBatches {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    chunks: BTreeSet<ChunkHandle>,
    /// Each step gets the answer whether it was accepted.
    waiting: Vec<(GrantStep, oneshot::Sender<Result<bool>>)>,
}

/// While this value exists, the steps of a chunk's grants wait for those of other chunks.
pub(crate) struct Batched {
    batches: Arc<StepBatches>,
    handle: ChunkHandle,
}

impl Drop for Batched {
    fn drop(&mut self) {
        self.batches.state.lock().chunks.remove(&self.handle);
        self.batches.changed.notify_one();
    }
}

impl StepBatches {
    pub(super) fn add_chunk(self: &Arc<Self>, handle: ChunkHandle) -> Batched {
        self.state.lock().chunks.insert(handle);
        Batched { batches: self.clone(), handle }
    }

    /// Commits a command together with others. False if it has to be proposed alone, which also tells why it was refused.
    pub(super) async fn commit(self: &Arc<Self>, context: &Arc<Context>, command: &Command) -> Result<bool> {
        let Some(step) = GrantStep::of(command) else { return Ok(false) };
        let handle = step.handle();
        let has_company = |state: &State| state.chunks.len() > 1 && state.chunks.contains(&handle);
        if !has_company(&self.state.lock()) || read::cluster_level(&*context.log.view())? < GRANT_STEPS_LEVEL
        {
            return Ok(false);
        }
        Ok(self.commit_all(context, vec![step]).await? == [true])
    }

    /// Commits steps together with others, and returns for each whether it was accepted. Needs [`GRANT_STEPS_LEVEL`].
    pub(super) async fn commit_all(
        self: &Arc<Self>,
        context: &Arc<Context>,
        steps: Vec<GrantStep>,
    ) -> Result<Vec<bool>> {
        let (answers, answered): (Vec<_>, Vec<_>) = steps.iter().map(|_| oneshot::channel()).unzip();
        let is_first = {
            let waiting = &mut self.state.lock().waiting;
            let is_first = waiting.is_empty() && !steps.is_empty();
            waiting.extend(steps.into_iter().zip(answers));
            is_first
        };
        if is_first {
            context.tasks.spawn(self.clone().send_batch(context.clone()));
        }
        self.changed.notify_one();
        let mut accepted = Vec::new();
        for answer in answered {
            accepted.push(answer.await.map_err(|_| Error::NotLeader { leader: None })??);
        }
        Ok(accepted)
    }

    async fn send_batch(self: Arc<Self>, context: Arc<Context>) {
        let is_full =
            |state: &State| state.waiting.len() >= state.chunks.len().div_ceil(4).min(STEPS_PER_COMMAND_MAX);
        let filled = async {
            while !is_full(&self.state.lock()) {
                self.changed.notified().await;
            }
        };
        tokio::time::timeout(WAIT_MAX, filled).await.unwrap_or_default();
        let mut waiting = std::mem::take(&mut self.state.lock().waiting).into_iter().peekable();
        while waiting.peek().is_some() {
            let batch = waiting.by_ref().take(STEPS_PER_COMMAND_MAX);
            let (steps, answers): (_, Vec<_>) = batch.map(|(step, answer)| (Framed(step), answer)).unzip();
            let refused = match context.log.propose(Command::GrantSteps { steps }).await {
                Ok(Ok(Applied::GrantSteps { refused })) => Ok(refused),
                Ok(Ok(other)) => Err(Error::internal(other)),
                Ok(Err(rejected)) => Err(rejected.into()),
                Err(error) => Err(error),
            };
            for (position, answer) in (0..).zip(answers) {
                // A grant ends with the reign, and no longer waits then.
                answer
                    .send(refused.as_ref().map(|refused| !refused.contains(&position)).map_err(Error::clone))
                    .ok();
            }
        }
    }
}
