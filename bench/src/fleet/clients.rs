//! Clients that call the leader at a fixed rate. A call's time counts from when it was due, so a stall shows in full.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use gfs_proto::id::EntryId;
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::{Error, pb};
use gfs_tests::TIMEOUT;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::layout::Layout;
use super::setup::Fleet;
use crate::timing::{Rate, rate};

/// Most requests for a lease are for a chunk that others are appending to.
const WRITTEN_FILES: u32 = 500;
const CONNECTING_MAX: usize = 64;
/// How many calls begin in one pass of the clients' thread through its tasks. Any number may wait for the master. With long
/// passes the clients would miss the answers to their pings and all reconnect, which clients on separate machines don't.
const CALLS_PER_PASS: usize = 16;
/// Clients on separate machines would take no processor time from chunkservers. The master's threads for clients have the same value.
const CROWD_NICENESS: i32 = 5;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mix {
    /// Table 6 of the GFS paper, cluster X.
    Paper,
    Lookups,
    /// Creates files below `/files`, and asks for leases there.
    Writes,
    /// Creates files elsewhere.
    WritesElsewhere,
}

#[derive(Clone, Copy)]
enum Call {
    Open,
    Locate,
    FindLease,
    List,
    Create,
    Delete,
}

#[derive(Clone, Copy)]
struct TimedCall {
    due: Instant,
    ended: Instant,
    is_given_up: bool,
}

/// Throughput and latency of all calls of a [`Load`].
pub(super) struct Outcome {
    pub(super) rate: Rate,
    pub(super) longest: Duration,
    /// Number of clients that stopped early because a call timed out.
    pub(super) given_up: usize,
}

struct Client {
    masters: MasterChannel,
    layout: Layout,
    files: Arc<[EntryId]>,
    session: u64,
    sequence: u64,
    created: Option<String>,
}

impl Client {
    async fn connect(
        layout: Layout,
        files: Arc<[EntryId]>,
        masters: &[String],
        environment: &gfs_proto::Environment,
    ) -> Result<Self> {
        let masters = MasterChannel::new(environment, masters)?;
        let request = &pb::OpenSessionRequest { nonce: rand::random::<[u8; 16]>().to_vec().into() };
        let open = |mut master: Master| async move { Ok(master.open_session(request.clone()).await?) };
        let session = masters.call(TIMEOUT, open).await?.into_inner().client;
        Ok(Self { masters, layout, files, session, sequence: 0, created: None })
    }

    fn choose(&self, mix: Mix) -> Call {
        let change = if self.created.is_some() { Call::Delete } else { Call::Create };
        match (mix, rand::random_range(0..1000)) {
            (Mix::Paper | Mix::Lookups, ..261) => Call::Open,
            (Mix::Paper, ..904) | (Mix::Lookups, _) => Call::Locate,
            (Mix::Paper, ..982) | (Mix::Writes, ..500) => Call::FindLease,
            (Mix::Paper, ..988) => Call::List,
            (Mix::Paper | Mix::Writes | Mix::WritesElsewhere, _) => change,
        }
    }

    async fn call(&mut self, mix: Mix) -> Result<(), Error> {
        let call = self.choose(mix);
        let among = if matches!(call, Call::FindLease) { WRITTEN_FILES } else { u32::MAX };
        let number = rand::random_range(0..self.layout.files.min(among));
        let (file, chunks) = (self.files[number as usize].raw(), self.layout.chunks_of_file(number));
        let (count, mut path) = (chunks.end - chunks.start, Layout::path(number));
        self.sequence += 1;
        match call {
            Call::Create => {
                let stem = if mix == Mix::Writes { &path } else { "/new" };
                path = format!("{stem}-{}-{}", self.session, self.sequence);
                self.created = Some(path.clone());
            }
            Call::Delete => path = self.created.take().unwrap_or_default(),
            Call::List => path.truncate(path.rfind('/').unwrap_or(0)),
            Call::Open | Call::Locate | Call::FindLease => {}
        }
        let id =
            pb::RequestId { client: self.session, sequence: self.sequence, first_unacked: self.sequence };
        let send = |mut master: Master| {
            let (path, request) = (path.clone(), Some(id));
            // As in the SDK, a lookup accepts no stale state.
            let freshness = Some(pb::Freshness::default());
            async move {
                match call {
                    Call::Open => {
                        drop(master.stat(pb::StatRequest { path, freshness, ..Default::default() }).await?)
                    }
                    Call::Locate => {
                        let first = rand::random_range(0..count);
                        master.locate(pb::LocateRequest { file, first, count: 1, freshness }).await?;
                    }
                    Call::FindLease => {
                        master
                            .find_lease(pb::FindLeaseRequest { file, index: count - 1, ..Default::default() })
                            .await?;
                    }
                    Call::List => drop(
                        master
                            .list(pb::ListRequest { path, limit: 100, freshness, ..Default::default() })
                            .await?,
                    ),
                    Call::Create => {
                        drop(master.create(pb::CreateRequest { request, path, replication: 0 }).await?)
                    }
                    Call::Delete => {
                        drop(master.delete(pb::DeleteRequest { request, path, recursive: false }).await?)
                    }
                }
                Ok(())
            }
        };
        self.masters.call(TIMEOUT, send).await
    }

    async fn run(
        mut self,
        mix: Mix,
        period: Duration,
        turns: Arc<Semaphore>,
        stop: CancellationToken,
    ) -> Result<Vec<TimedCall>> {
        let (mut due, mut times) = (Instant::now() + period.mul_f64(rand::random()), Vec::new());
        while stop.run_until_cancelled(tokio::time::sleep_until(due)).await.is_some() && !stop.is_cancelled()
        {
            let turn = turns.acquire().await?;
            tokio::task::yield_now().await;
            drop(turn);
            let is_given_up = match self.call(mix).await {
                // `Mix::Paper` is meant to overload the leader, so a timeout is a result to report, not a failure.
                Err(Error::DeadlineExceeded { .. }) if mix == Mix::Paper => true,
                result => result.map(|()| false)?,
            };
            times.push(TimedCall { due, ended: Instant::now(), is_given_up });
            if is_given_up {
                break;
            }
            due += period;
        }
        Ok(times)
    }
}

pub(super) struct Load {
    times: JoinHandle<Result<Vec<TimedCall>>>,
    began: Instant,
    stop: DropGuard,
}

impl Load {
    /// Each client has its own connection and session. All share one thread, so that they don't delay the emulated servers.
    pub(super) async fn start(fleet: &Fleet, mix: Mix, count: u32, calls_per_second: u32) -> Result<Self> {
        let (environment, leader) = (fleet.cluster.environment()?, fleet.cluster.status().await?.leader);
        let mut masters = fleet.cluster.masters();
        // Clients that know other masters would connect to them, too, and this process would run out of files.
        masters.retain(|address| mix != Mix::Paper || *address == leader);
        let (layout, files) = (fleet.layout, fleet.files.clone());
        let (period, stop) = (Duration::from_secs(count.into()) / calls_per_second, CancellationToken::new());
        let (guard, (started, start)) = (stop.clone().drop_guard(), tokio::sync::oneshot::channel());
        let run = async move {
            let connecting = stream::iter(0..count)
                .map(|_| Client::connect(layout, files.clone(), &masters, &environment));
            let connected: Vec<Client> = connecting.buffer_unordered(CONNECTING_MAX).try_collect().await?;
            started.send(Instant::now()).ok();
            let turns = Arc::new(Semaphore::new(CALLS_PER_PASS));
            let clients: JoinSet<_> = connected
                .into_iter()
                .map(|client| client.run(mix, period, turns.clone(), stop.clone()))
                .collect();
            Ok(clients.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat())
        };
        let times = tokio::task::spawn_blocking(move || {
            // A new thread, because a lower priority can't be taken back.
            let thread = std::thread::Builder::new().name("load".into()).spawn(move || {
                rustix::process::nice(if mix == Mix::Paper { CROWD_NICENESS } else { 0 })?;
                tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(run)
            })?;
            thread.join().map_err(|_| anyhow::anyhow!("the clients' thread has panicked"))?
        });
        let Ok(began) = start.await else {
            times.await??;
            anyhow::bail!("the clients have not started");
        };
        Ok(Self { times, began, stop: guard })
    }

    /// Stops the clients, and waits for their running calls.
    pub(super) async fn end(self) -> Result<Outcome> {
        drop(self.stop);
        let window = self.began..Instant::now();
        Ok(summarise(&self.times.await??, window))
    }
}

/// Calls that end after the window don't add to the calls per second. The latencies and the count include them: they
/// are often the slowest, and the leader has worked for them.
fn summarise(calls: &[TimedCall], window: Range<Instant>) -> Outcome {
    let latency = |call: &TimedCall| call.ended - call.due;
    let took = window.end - window.start;
    let in_window = calls.iter().filter(|call| window.contains(&call.ended));
    let per_second = rate(in_window.map(latency).collect(), took).per_second;
    Outcome {
        rate: Rate { per_second, ..rate(calls.iter().map(latency).collect(), took) },
        longest: calls.iter().map(latency).max().unwrap_or_default(),
        given_up: calls.iter().filter(|call| call.is_given_up).count(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_calls_add_to_the_latency_but_not_to_the_rate() {
        let due = Instant::now();
        let calls = [1, 3, 9].map(|seconds| TimedCall {
            due,
            ended: due + Duration::from_secs(seconds),
            is_given_up: seconds == 9,
        });
        let Outcome { rate, longest, given_up } = summarise(&calls, due..due + Duration::from_secs(4));
        assert_eq!((rate.per_second, rate.p99_ms, rate.count), (0.5, 9000.0, 3));
        assert_eq!((longest, given_up), (Duration::from_secs(9), 1));
    }
}
