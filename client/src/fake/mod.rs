//! A cluster in memory for tests of the client. It sends real frames and gRPC over pipes, in virtual time,
//! and fails on demand.
//!
//! A chunk is stored once, not per replica, since these tests only check the client.

mod backup;
mod chunkserver;
mod files_service;
mod master;
mod net;
mod small_files;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gfs_transport::Environment;
use gfs_transport::random::SeededRandom;
use gfs_transport::work::Workers;
use gfs_types::id::{ClusterId, RequestId};
use gfs_types::time::{Clock, Moment, SystemClock, UnixMs};
use gfs_types::{Error, pb};
use parking_lot::Mutex;

use crate::Client;
use crate::connect::open_and_close::connect;
use crate::values::client_options::Options;

pub(crate) use net::FakeNet;

/// Chunks of 4 MiB are small enough for tests to fill.
pub(crate) const CHUNK_BYTES: u32 = 4 << 20;

/// What a test decides about a call.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Verdict {
    /// The call is carried out and answered.
    Go,
    /// The call is carried out, but its answer is lost: the connection breaks.
    LoseReply,
    /// The call is not carried out.
    Refuse(Error),
    /// The call is carried out; one bit of the answer's payload is flipped. An answer without payload becomes
    /// unreadable.
    Corrupt,
    /// The call is carried out and answered after this delay.
    Late(Duration),
    /// The call is neither carried out nor answered.
    Silence,
}

type Judge = Box<dyn FnMut(&str, &mut Cluster) -> Verdict + Send>;

/// One chunk.
#[derive(Default, Clone)]
pub(crate) struct FakeChunk {
    pub(crate) version: u64,
    /// Ids of the servers with a replica. The first is the primary.
    pub(crate) members: Vec<u64>,
    pub(crate) bytes: Vec<u8>,
    /// Ids of the servers that have received the content as a draft.
    pub(crate) drafted: BTreeSet<u64>,
    pub(crate) requests: BTreeMap<RequestId, u32>,
    pub(crate) sealed: bool,
    /// How many times an operator has accepted a replica as the content.
    pub(crate) decisions: u64,
}

/// The state of all fake servers.
#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) leader: u64,
    /// Masters that are reported as members.
    pub(crate) masters: Vec<u64>,
    /// Masters that now belong to another cluster, but have kept their addresses. Each of them is a leader
    /// there.
    pub(crate) foreign: BTreeSet<u64>,
    /// Whether masters also answer requests that are meant for another cluster.
    pub(crate) answers_everybody: bool,
    pub(crate) dead: BTreeSet<u64>,
    pub(crate) names: BTreeMap<String, u64>,
    pub(crate) files: BTreeMap<u64, Vec<u64>>,
    /// The attributes of each entry, by its id.
    pub(crate) attributes: BTreeMap<u64, pb::Attributes>,
    /// Extended attributes by file and name.
    pub(crate) extended: BTreeMap<(u64, String), Bytes>,
    /// Pairs of a session and a file that it holds open.
    pub(crate) holders: BTreeSet<(u64, u64)>,
    /// Whether the masters are of release 5ff9131, which lacks the service `Files`.
    pub(crate) is_older: bool,
    /// Whether replicas know of no commit beyond the bytes that they send, as secondaries may.
    pub(crate) replicas_lag: bool,
    /// Whether all servers can store drafts.
    pub(crate) takes_drafts: bool,
    /// Deleted files and their paths, in the order of deletion.
    pub(crate) trash: Vec<(u64, String)>,
    pub(crate) chunks: BTreeMap<u64, FakeChunk>,
    pub(crate) replies: BTreeMap<(u64, u64), Result<Bytes, Error>>,
    pub(crate) nonces: BTreeMap<Bytes, u64>,
    pub(crate) expired: BTreeSet<u64>,
    /// Whether every page of a listing starts at the first entry, even if a later page was requested.
    pub(crate) begins_anew: bool,
    /// The lifetime of a session.
    pub(crate) session_ms: u64,
    pub(crate) first_unacked: u64,
    /// For each session: the lowest request number that is still in use.
    pub(crate) windows: BTreeMap<u64, u64>,
    /// For each data mutation, in order of arrival: its request number, and the lowest number that is still
    /// in use.
    pub(crate) data_requests: Vec<(u64, u64)>,
    /// Whether chunkservers send signs of life while they work on a request. Those of release 5ff9131 don't.
    pub(crate) gives_signs: bool,
    /// Pushed data that is not written yet.
    pub(crate) buffers: BTreeMap<(u64, Bytes), Bytes>,
    /// Highest number of bytes in the buffers of one server.
    pub(crate) buffered_max: usize,
    /// For each stat, in order: the lowest log index allowed for its answer.
    pub(crate) floors: Vec<u64>,
    /// Number of requests to the masters. A group of calls counts once.
    pub(crate) master_requests: usize,
    /// All calls, in order.
    pub(crate) log: Vec<String>,
    pub(crate) rev: u64,
}

impl Cluster {
    /// Adds an entry.
    fn add(&mut self, path: &str, kind: pb::FileKind) -> Result<u64, Error> {
        if self.names.contains_key(path) {
            return Err(Error::AlreadyExists { path: path.to_owned() });
        }
        let id = self.attributes.len() as u64 + 10;
        if kind == pb::FileKind::File {
            self.files.insert(id, Vec::new());
        }
        let settled = kind == pb::FileKind::File;
        let (kind, length) = (kind.into(), settled.then_some(0));
        self.attributes.insert(id, pb::Attributes { id, kind, length, settled, ..Default::default() });
        self.names.insert(path.to_owned(), id);
        Ok(id)
    }
    /// Marks the length of a file as uncertain, because a client got a lease to write.
    fn mark_length_inexact(&mut self, file: u64) {
        if let Some(attributes) = self.attributes.get_mut(&file) {
            attributes.settled = false;
        }
    }
    fn next_rev(&mut self) -> u64 {
        self.rev += 1;
        self.rev
    }
    fn live_servers(&self) -> Vec<u64> {
        (1..=4).filter(|server| !self.dead.contains(server)).collect()
    }
    fn new_chunk(&mut self) -> u64 {
        let handle = self.chunks.len() as u64 + 1;
        let members = self.live_servers().into_iter().take(3).collect();
        self.chunks.insert(handle, FakeChunk { version: 1, members, ..FakeChunk::default() });
        handle
    }
    /// Makes a new grant to the live servers, with another server as the primary.
    pub(crate) fn regrant(&mut self, handle: u64) {
        let mut members = self.live_servers();
        let chunk = self.chunks.get_mut(&handle).unwrap();
        let turn = members.iter().position(|server| *server > chunk.members[0]).unwrap_or(0);
        members.rotate_left(turn);
        members.truncate(3);
        chunk.version += 1;
        chunk.members = members;
    }
    pub(crate) fn lease(&self, handle: u64) -> pb::Lease {
        let chunk = &self.chunks[&handle];
        pb::Lease {
            handle,
            version: chunk.version,
            primary: chunk.members[0],
            replicas: chunk.members.iter().map(|server| replica(*server)).collect(),
            remaining_ms: 60_000,
            decisions: chunk.decisions,
            passes: Vec::new(),
        }
    }
    /// The content of a file as a reader should see it.
    pub(crate) fn content(&self, path: &str) -> Vec<u8> {
        let mut all = Vec::new();
        for (index, handle) in self.files[&self.names[path]].iter().enumerate() {
            all.resize(index * CHUNK_BYTES as usize, 0);
            all.extend_from_slice(&self.chunks[handle].bytes);
        }
        all
    }
    /// The logged calls whose name contains a text.
    pub(crate) fn calls(&self, what: &str) -> Vec<String> {
        self.log.iter().filter(|line| line.contains(what)).cloned().collect()
    }
}

fn replica(server: u64) -> pb::Replica {
    pb::Replica { server, address: format!("s{server}:1"), rack: String::new() }
}

/// The clients' clock: tokio's time plus the time for which their machine was suspended.
struct FakeClock {
    awake: SystemClock,
    slept_ms: AtomicU64,
}

impl Clock for FakeClock {
    fn wall(&self) -> UnixMs {
        self.awake.wall()
    }
    fn moment(&self) -> Moment {
        self.awake.moment().plus(Duration::from_millis(self.slept_ms.load(Ordering::Relaxed)))
    }
}

/// The fake cluster. It has masters m1, m2 and m3, and chunkservers s1 to s4. Clients are given the addresses
/// of m1 and m2.
#[derive(Clone)]
pub(crate) struct Fake {
    clock: Arc<FakeClock>,
    cluster: Arc<Mutex<Cluster>>,
    judge: Arc<Mutex<Judge>>,
    /// Number of clients so far. It seeds the random numbers of each client.
    clients: Arc<AtomicU64>,
    pub(crate) net: Arc<FakeNet>,
}

impl Fake {
    pub(crate) fn start() -> Self {
        let net = Arc::new(FakeNet::default());
        let cluster = Arc::new(Mutex::new(Cluster { leader: 1, session_ms: 600_000, ..Cluster::default() }));
        let judge: Judge = Box::new(|_, _| Verdict::Go);
        let clock = Arc::new(FakeClock { awake: SystemClock::new(), slept_ms: AtomicU64::new(0) });
        let fake = Self { clock, cluster, judge: Arc::new(Mutex::new(judge)), clients: Arc::default(), net };
        for id in 1..=3 {
            tokio::spawn(master::serve(fake.clone(), id));
        }
        for id in 1..=4 {
            tokio::spawn(chunkserver::serve(fake.clone(), id));
        }
        fake
    }

    pub(crate) async fn client(&self, options: Options) -> Client {
        let environment = Environment {
            net: self.net.clone(),
            clock: self.clock.clone(),
            random: Arc::new(SeededRandom::new(7 + self.clients.fetch_add(1, Ordering::Relaxed))),
            workers: Workers::Threads,
        };
        Client { core: connect(&environment, &["m1:1".into(), "m2:1".into()], options).await.unwrap() }
    }

    /// Reads or changes the cluster.
    pub(crate) fn with<T>(&self, look: impl FnOnce(&mut Cluster) -> T) -> T {
        look(&mut self.cluster.lock())
    }
    /// Suspends the clients' machine for this long.
    pub(crate) fn sleep(&self, time: Duration) {
        self.clock.slept_ms.fetch_add(u64::try_from(time.as_millis()).unwrap(), Ordering::Relaxed);
    }
    /// Sets a function that decides about each call from now on. The names of calls look like `m1 create` or
    /// `s2 write c1 0+65536`.
    pub(crate) fn judge(&self, judge: impl FnMut(&str, &mut Cluster) -> Verdict + Send + 'static) {
        *self.judge.lock() = Box::new(judge);
    }
    /// Sets the verdict for the first call whose name contains `what`. All other calls succeed.
    pub(crate) fn once(&self, what: &'static str, verdict: Verdict) {
        let mut verdict = Some(verdict);
        self.judge(move |call, _| match call.contains(what) {
            true => verdict.take().unwrap_or(Verdict::Go),
            false => Verdict::Go,
        });
    }

    fn verdict(&self, call: &str) -> Verdict {
        let mut cluster = self.cluster.lock();
        cluster.log.push(call.to_owned());
        (self.judge.lock())(call, &mut cluster)
    }
}

fn cluster_id() -> ClusterId {
    ClusterId::from_bytes([0xc1; 16])
}

/// The id of the cluster that a master belongs to.
fn cluster_of(cluster: &Cluster, master: u64) -> ClusterId {
    if cluster.foreign.contains(&master) { ClusterId::from_bytes([0xc2; 16]) } else { cluster_id() }
}
