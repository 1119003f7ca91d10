//! Asks the replicas of a chunk in turn: the next one after a failure, and also while an answer is late (a hedge).

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_types::Result;
use gfs_types::id::ServerId;
use gfs_types::pacing::late_limit;
use gfs_types::time::Moment;
use tokio::time::timeout;

use crate::state::core::Core;
use crate::state::latencies::{HOLDER_STALLS_AFTER, ReadSize};
use crate::values::entry::Server;

/// A shorter wait never marks a server as slow.
const SLOW_WAIT_MIN: Duration = Duration::from_millis(5);
/// A request that has lost is dropped at the first check after this time.
const LOSER_TIMEOUT: Duration = Duration::from_secs(2);

struct Request<T> {
    server: ServerId,
    sent_at: Moment,
    is_hedge: bool,
    reply: BoxFuture<'static, Result<T>>,
}

/// How the request to one replica has ended.
pub(crate) struct Attempt<T> {
    pub(crate) server: ServerId,
    pub(crate) took: Duration,
    pub(crate) reply: Result<T>,
}

/// One round through the replicas, in which each is asked at most once. Dropping it cancels its requests.
pub(crate) struct HedgedRead<'a, T> {
    core: &'a Core,
    size: ReadSize,
    hedge_after_min: Duration,
    unasked: std::vec::IntoIter<Server>,
    in_flight: Vec<Request<T>>,
}

impl<'a, T: Send + 'static> HedgedRead<'a, T> {
    pub(crate) fn new(core: &'a Core, replicas: Vec<Server>, bytes: u32, is_coded: bool) -> Self {
        let hedge_after_min = if is_coded { HOLDER_STALLS_AFTER } else { Duration::ZERO };
        Self {
            core,
            size: ReadSize::of(bytes),
            hedge_after_min,
            unasked: replicas.into_iter(),
            in_flight: Vec::new(),
        }
    }

    /// The next request that ends; `None` after all have failed. `ask` makes the request to a replica.
    pub(crate) async fn next_attempt(
        &mut self,
        ask: impl Fn(Server) -> BoxFuture<'static, Result<T>>,
    ) -> Option<Attempt<T>> {
        let core = self.core;
        let send = |replica: Server, is_hedge: bool| Request {
            server: replica.id,
            sent_at: core.now(),
            is_hedge,
            reply: ask(replica),
        };
        if self.in_flight.is_empty() {
            self.in_flight.push(send(self.unasked.next()?, false));
            core.replica_choice.latencies().count_read();
        }
        let late = core.replica_choice.latencies().hedge_after(self.size);
        let mut hedge_after = late.map(|late| late.max(self.hedge_after_min));
        while let Some(delay) = hedge_after.filter(|_| !self.unasked.as_slice().is_empty()) {
            if let Ok(attempt) = timeout(delay, poll_fn(|cx| self.poll_requests(cx))).await {
                return Some(attempt);
            }
            if core.replica_choice.latencies().take_hedge() {
                self.in_flight.push(send(self.unasked.next()?, true));
            }
            hedge_after = delay.checked_mul(2);
        }
        Some(poll_fn(|cx| self.poll_requests(cx)).await)
    }

    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Poll<Attempt<T>> {
        let ended = self.in_flight.iter_mut().enumerate().find_map(|(at, request)| {
            let Poll::Ready(reply) = request.reply.as_mut().poll(cx) else { return None };
            Some((at, reply))
        });
        let Some((at, reply)) = ended else { return Poll::Pending };
        let request = self.in_flight.remove(at);
        // Without the wait before a hedge, which would raise the median and so the next wait.
        let took = self.core.now().since(request.sent_at);
        if reply.is_ok() {
            self.core.replica_choice.latencies().record(self.size, took);
            if request.is_hedge {
                self.core.replica_choice.latencies().count_won_hedge();
            }
            for loser in self.in_flight.drain(..) {
                watch_loser(self.core, loser, took);
            }
        }
        Poll::Ready(Attempt { server: request.server, took, reply })
    }
}

/// Lets a request that has lost go on, and marks its server as slow while the wait grows. If it were cancelled, a stall
/// would look like a hiccup, and a handshake that takes longer than a hedge would never end.
fn watch_loser<T: Send + 'static>(core: &Core, loser: Request<T>, winner_took: Duration) {
    let Request { server, sent_at, mut reply, .. } = loser;
    let (latencies, clock) = (core.replica_choice.latencies().clone(), core.environment.clock.clone());
    let mut waited = core.now().since(sent_at);
    let mut check_at = late_limit(winner_took, SLOW_WAIT_MIN).max(waited);
    core.runtime.spawn(async move {
        while timeout(check_at.saturating_sub(waited), &mut reply).await.is_err() {
            // Not from the clock: a pause of this process says nothing about the server.
            waited = check_at;
            latencies.mark_slow(server, waited, clock.moment());
            if waited >= LOSER_TIMEOUT {
                break;
            }
            check_at = waited * 2;
        }
    });
}
