//! Lets concurrent callers share one request, called a round. All callers that wait when a round starts get its answer.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::Leadership;

const LOG_TARGET: &str = "gfs_master::raft::transport::shared_rounds";

/// Maximum number of callers that can wait for the next shared request.
const WAITING_MAX: usize = 65_536;

/// Sends one shared request (a round) at a time. A caller gets the answer of a round that started after its call.
#[derive(Clone)]
pub(crate) struct RequestCoalescer<T> {
    state: Arc<Mutex<WaitingCallers<T>>>,
    pause: Duration,
}

/// Locked for a few instructions only.
struct WaitingCallers<T> {
    waiting: Vec<oneshot::Sender<Result<T>>>,
    running: bool,
}

impl<T: Clone + Send + 'static> RequestCoalescer<T> {
    pub(crate) fn new() -> Self {
        Self::with_pause(Duration::ZERO)
    }

    /// Pauses after each round, so that more callers share the next one.
    pub(crate) fn with_pause(pause: Duration) -> Self {
        Self { state: Arc::new(Mutex::new(WaitingCallers { waiting: Vec::new(), running: false })), pause }
    }

    /// Waits for the next shared request and returns its answer. `round` sends that request. `round` may be reused for
    /// later callers, so it must read the current state on each call.
    pub(crate) async fn join_next_round<F>(&self, round: impl Fn() -> F + Send + 'static) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let (sender, answer) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if state.waiting.len() >= WAITING_MAX {
                return Err(Error::Busy { what: "the master's queue of reads".into() });
            }
            state.waiting.push(sender);
            if !state.running {
                state.running = true;
                // Use a separate task: if one caller is cancelled, the others still get their answer.
                tokio::spawn(run_rounds(self.state.clone(), self.pause, round));
            }
        }
        answer.await.unwrap_or_else(|_| {
            Err(Error::unavailable("the read request was cancelled before the master could answer it"))
        })
    }
}

/// Returns a round for [`RequestCoalescer::join_next_round`] that asks the leader. The leader is looked up when the
/// round starts, because the one known earlier may be dead by then.
pub(crate) fn make_round_asking_leader<T: Send + 'static, F>(
    leadership: watch::Receiver<Leadership>,
    ask: impl Fn(String) -> F + Send + 'static,
) -> impl Fn() -> BoxFuture<'static, Result<T>> + Send + 'static
where
    F: Future<Output = Result<T>> + Send + 'static,
{
    move || {
        let mut leadership = leadership.clone();
        let leader = leadership.borrow().leader.clone();
        let Some((_, address)) = leader.clone() else {
            return Box::pin(std::future::ready(Err(Error::NotLeader { leader: None })));
        };
        let answer = ask(address);
        let round = async move {
            tokio::select! {
                biased;
                answer = answer => answer,
                // A lost leader never answers, and the next round would have to wait for the timeout.
                Ok(now) = leadership.wait_for(|now| now.leader != leader) => {
                    Err(Error::NotLeader { leader: now.leader.clone().map(|(_, address)| address) })
                }
            }
        };
        round.boxed()
    }
}

async fn run_rounds<T: Clone, F: Future<Output = Result<T>>>(
    state: Arc<Mutex<WaitingCallers<T>>>,
    pause: Duration,
    round: impl Fn() -> F,
) {
    loop {
        let waiting = {
            let mut state = state.lock();
            if state.waiting.is_empty() {
                state.running = false;
                return;
            }
            std::mem::take(&mut state.waiting)
        };
        let answer = round().await;
        for caller in waiting {
            if caller.send(answer.clone()).is_err() {
                tracing::trace!(target: LOG_TARGET, "a caller no longer waits for its answer");
            }
        }
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use gfs_proto::id::MasterId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_request_sent_after_their_call() {
        let gate = RequestCoalescer::new();
        let rounds = Arc::new(AtomicU64::new(0));
        let pass = |gate: RequestCoalescer<u64>| {
            let rounds = rounds.clone();
            tokio::spawn(async move {
                gate.join_next_round(move || {
                    let number = rounds.fetch_add(1, Ordering::Relaxed) + 1;
                    async move {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                        Ok(number)
                    }
                })
                .await
            })
        };
        let first = pass(gate.clone());
        tokio::time::sleep(Duration::from_millis(5)).await;
        let others: Vec<_> = (0..100).map(|_| pass(gate.clone())).collect();
        assert_eq!(first.await.unwrap(), Ok(1));
        for other in others {
            assert_eq!(other.await.unwrap(), Ok(2));
        }
        assert_eq!(pass(gate).await.unwrap(), Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_goes_to_the_current_leader() {
        let leads = |address: &str| Leadership {
            leader: Some((MasterId::from_raw(1), address.to_owned())),
            ..Leadership::default()
        };
        let (gate, leadership) = (RequestCoalescer::<String>::new(), watch::Sender::new(leads("lost")));
        let pass = || {
            let (gate, leadership) = (gate.clone(), leadership.subscribe());
            let ask = |address: String| async move {
                tokio::time::sleep(Duration::from_secs(2)).await;
                if address == "lost" { Err(Error::unavailable("no answer")) } else { Ok(address) }
            };
            tokio::spawn(async move { gate.join_next_round(make_round_asking_leader(leadership, ask)).await })
        };
        let first = pass();
        tokio::time::sleep(Duration::from_secs(1)).await;
        leadership.send_replace(leads("new"));
        let second = pass();
        assert_eq!(first.await.unwrap(), Err(Error::NotLeader { leader: Some("new".into()) }));
        assert_eq!(second.await.unwrap(), Ok("new".to_owned()));
        leadership.send_replace(Leadership::default());
        assert_eq!(pass().await.unwrap(), Err(Error::NotLeader { leader: None }));
    }
}
