//! A leader for tests, with a log in memory and simulated chunkservers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::Result;
use gfs_proto::blocks::BadBlocks;
use gfs_proto::id::{ChunkHandle, ClusterId, EntryId, Epoch, LogIndex, MasterId, ServerId, Term, Uuid};
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;
use gfs_proto::time::{Clock, Moment, SystemClock, UnixMs};
use gfs_raft::ChangedChunks;
use gfs_state::lookup::read;
use gfs_state::{self as state, Applied, Chunk, Command, MemoryState, Proposal, Rejected, Row, Table, View};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

mod restores;
mod servers;
mod shards;

use super::background::Duties;
use super::parts::LeaderParts;
use super::shared::interfaces::{ClientRequest, CommandOutcome, Log, SoftState};
use crate::cluster::{DiskSpace, Registration, Reign, Report, ReportPart, ReportedReplica};
pub(super) use servers::{Mood, Servers};

/// The invariants are checked after each of the first 100 commands, then after every hundredth.
const CHECKED_ALWAYS: u64 = 100;

/// The state at one log index. It is only copied if a command is applied while this view exists.
struct SharedState(Arc<MemoryState>);

impl View for SharedState {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get(table, key)
    }
    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        self.0.scan(table, from, until, limit)
    }
}

/// A log in one process: a command is applied at once, or after a set delay.
pub(super) struct PlainLog {
    state: Mutex<(Arc<MemoryState>, u64)>,
    /// The delay until a command is applied; never locked across an await.
    delay: Mutex<Duration>,
    /// The date of the leader's commands.
    now: Mutex<UnixMs>,
    touched: broadcast::Sender<ChangedChunks>,
    /// Masters whose disks are nearly full. If there are any, the state may not grow.
    pub(super) full: Mutex<Vec<MasterId>>,
    /// If set, `CopyChunk` and `Truncate` fail with `Unavailable`, and are not applied.
    pub(super) loses_copies: Mutex<bool>,
}

impl PlainLog {
    pub(super) fn set_delay(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }
    pub(super) fn set_now(&self, now: UnixMs) {
        *self.now.lock() = now;
    }
    fn check_not_lost(&self, command: &Command) -> Result<()> {
        let adds_copy = matches!(command, Command::CopyChunk { .. } | Command::TruncateFrozen { .. });
        if adds_copy && *self.loses_copies.lock() {
            Err(gfs_proto::Error::unavailable("no quorum"))
        } else {
            Ok(())
        }
    }
    fn apply(&self, command: Command) -> Result<Applied, Rejected> {
        let now = *self.now.lock();
        self.decide(&Proposal::internal(now, command)).1
    }
    fn decide(&self, proposal: &Proposal) -> CommandOutcome {
        let mut state = self.state.lock();
        state.1 += 1;
        let index = LogIndex::from_raw(state.1);
        let outcome = state::apply(&*state.0, index, proposal);
        Arc::make_mut(&mut state.0).write(outcome.writes.clone());
        // The check reads the whole state, so it must be rare once the state is large.
        if state.1 < CHECKED_ALWAYS || state.1.is_multiple_of(CHECKED_ALWAYS) {
            state::invariant::check(&*state.0).unwrap();
        }
        // There may be no receiver.
        drop(self.touched.send(ChangedChunks::Chunks(
            index,
            outcome.touched.clone(),
            outcome.former_members.clone(),
        )));
        (outcome.decided_at, outcome.reply)
    }
}
impl Log for PlainLog {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<Result<Applied, Rejected>>> {
        let delay = *self.delay.lock();
        Box::pin(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            self.check_not_lost(&command)?;
            Ok(self.apply(command))
        })
    }
    fn propose_request(
        &self,
        ClientRequest { id, first_unacked }: ClientRequest,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome>> {
        Box::pin(async move {
            self.check_not_lost(&command)?;
            let now = *self.now.lock();
            Ok(self.decide(&Proposal { request: Some(id), first_unacked, now, command }))
        })
    }
    fn check_room_to_grow(&self) -> Result<()> {
        let masters = self.full.lock().clone();
        if masters.is_empty() { Ok(()) } else { Err(gfs_proto::Error::MastersFull { masters }) }
    }
    fn version_too_low_error(&self, version: u32) -> gfs_proto::Error {
        gfs_proto::Error::NotUpgraded { what: format!("version {version}") }
    }
    fn view(&self) -> Box<dyn View + '_> {
        Box::new(SharedState(self.state.lock().0.clone()))
    }
    fn subscribe_to_changed_chunks(&self) -> broadcast::Receiver<ChangedChunks> {
        self.touched.subscribe()
    }
}

/// Tokio's time, and a wall clock that can be set ahead.
pub(super) struct StageClock {
    system: SystemClock,
    ahead: Mutex<Duration>,
}

impl StageClock {
    pub(super) fn set_wall_ahead(&self, by: Duration) {
        *self.ahead.lock() = by;
    }
}
impl Clock for StageClock {
    fn wall(&self) -> UnixMs {
        // The wall time follows tokio's clock, so that a paused test can let time pass.
        UnixMs::from_raw(1_000_000)
            .plus(self.system.moment().since(Moment::default()))
            .plus(*self.ahead.lock())
    }
    fn moment(&self) -> Moment {
        self.system.moment()
    }
}

/// A leader with simulated chunkservers, and a file with replication 3.
pub(super) struct Stage {
    pub(super) log: Arc<PlainLog>,
    pub(super) servers: Arc<Servers>,
    pub(super) soft: Arc<SoftState>,
    pub(super) clock: Arc<StageClock>,
    pub(super) parts: Arc<LeaderParts>,
    pub(super) reign: Reign,
    pub(super) file: EntryId,
}

pub(super) const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

/// A report of replicas that have changed.
fn changes(replicas: Vec<(ChunkHandle, ReportedReplica)>, sequence: u64) -> Report {
    Report {
        catches_up: false,
        epoch: Epoch::from_raw(1),
        sequence,
        full: None,
        replicas,
        bad_blocks: Vec::new(),
        footprints: Default::default(),
        removed: Vec::new(),
    }
}

impl Stage {
    /// Starts a leader and `count` live chunkservers.
    pub(super) fn new(count: u64) -> Self {
        let log = Arc::new(PlainLog {
            full: Mutex::default(),
            loses_copies: Mutex::default(),
            state: Mutex::default(),
            delay: Mutex::default(),
            now: Mutex::new(UnixMs::from_raw(1)),
            touched: broadcast::channel(1000).0,
        });
        let path = FilePath::parse("/f").unwrap();
        log.apply(Command::Bootstrap {
            cluster: CLUSTER,
            chunk_bytes: ChunkBytes::DEFAULT,
            replication: 3,
            trash_ms: 1000,
            session_ms: 1000,
            master: MasterId::from_raw(1),
            uuid: Uuid::from_bytes([1; 16]),
            address: "m:1".into(),
        })
        .unwrap();
        log.apply(Command::RaiseLevel { level: state::schema::command::LEVEL }).unwrap();
        let Ok(Applied::Entry { entry }) = log.apply(Command::Create { path, replication: 0 }) else {
            panic!("no file")
        };
        let servers = Arc::new(Servers::default());
        let clock = Arc::new(StageClock { system: SystemClock::new(), ahead: Mutex::default() });
        let soft = Arc::new(SoftState::new(log.clone(), clock.clone(), Default::default()));
        let stage_clock: Arc<dyn Clock> = clock.clone();
        let parts = LeaderParts::new(log.clone(), servers.clone(), soft.clone(), stage_clock, CLUSTER);
        let reign = Self::reign(&clock, 1);
        let stage = Self { log, servers, soft, clock, parts, reign, file: entry.id };
        (1..=count).for_each(|server| stage.register(server));
        stage
    }

    fn reign(clock: &StageClock, term: u64) -> Reign {
        Reign { term: Term::from_raw(term), started: clock.moment(), over: CancellationToken::new() }
    }

    pub(super) fn register(&self, raw: u64) {
        let server = self.register_without_report(raw);
        let full = Some(ReportPart { first: true, last: true });
        self.add_report(server.raw(), &Report { full, ..changes(Vec::new(), 1) });
        self.heartbeat(raw);
    }

    /// Moves a server to a rack.
    pub(super) fn set_rack(&self, raw: u64, rack: &str) {
        let (address, rack, epoch) = (format!("s:{raw}"), rack.to_owned(), Epoch::from_raw(1));
        let server = ServerId::from_raw(raw);
        self.soft.with(|cluster, _, now| {
            cluster.register(server, Registration { address, rack, epoch }, now);
        });
    }

    /// Registers a server that has not sent its report yet.
    pub(super) fn register_without_report(&self, raw: u64) -> ServerId {
        let uuid = Uuid::from_bytes([u8::try_from(raw).unwrap(); 16]);
        let (address, rack) = (format!("s:{raw}"), String::new());
        let command = Command::RegisterServer { uuid, address: address.clone(), rack: rack.clone() };
        let Ok(Applied::ServerRegistered { server }) = self.log.apply(command) else { panic!("no server") };
        assert_eq!(server.raw(), raw);
        let registration = Registration { address, rack, epoch: Epoch::from_raw(1) };
        self.soft.with(|cluster, _, now| cluster.register(server, registration, now));
        server
    }

    /// Replaces the leader by one on another machine. It has the same log and servers, but has only heard of
    /// servers 1 to `count`.
    pub(super) fn fail_over(&mut self, count: u64) {
        self.reign.over.cancel();
        let clock: Arc<dyn Clock> = self.clock.clone();
        self.soft = Arc::new(SoftState::new(self.log.clone(), clock.clone(), Default::default()));
        self.parts =
            LeaderParts::new(self.log.clone(), self.servers.clone(), self.soft.clone(), clock, CLUSTER);
        self.reign = Self::reign(&self.clock, self.reign.term.raw() + 1);
        (1..=count).for_each(|server| self.register(server));
    }

    /// Sends a heartbeat of a server and answers it as the leader; dead servers send none.
    pub(super) fn heartbeat(&self, raw: u64) {
        let (server, epoch) = (ServerId::from_raw(raw), Epoch::from_raw(1));
        if self.servers.mood(server) == Mood::Dead {
            return;
        }
        let free_bytes = if self.servers.full.lock().contains(&raw) { 0 } else { 1 << 39 };
        let space = DiskSpace { total_bytes: 1 << 40, free_bytes, used_bytes: 0, disks: Vec::new() };
        self.soft.with(|cluster, _, now| {
            cluster.servers.record_heartbeat(server, epoch, space, now);
            cluster.servers.set_knows_shards(server, true);
            cluster
                .servers
                .record_answer_and_list_denied(
                    server,
                    crate::cluster::HeartbeatHead { epoch, reported: 1, takes_ranges: false },
                    self.reign.term,
                    now,
                )
                .unwrap();
        });
    }

    /// Lets `time` pass, with heartbeats of the live servers.
    pub(super) async fn pass(&self, time: Duration) {
        let step = Duration::from_millis(100);
        let mut left = time;
        while !left.is_zero() {
            tokio::time::sleep(step.min(left)).await;
            left = left.saturating_sub(step);
            (1..=9)
                .filter(|raw| self.soft.with(|c, _, _| c.server(ServerId::from_raw(*raw)).is_some()))
                .for_each(|raw| self.heartbeat(raw));
        }
    }

    /// Awaits `work` while time passes and servers send heartbeats. Also returns how long the work took.
    pub(super) async fn during<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        let begun = self.clock.moment();
        let beating = async {
            loop {
                self.pass(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            done = work => (done, self.clock.moment().since(begun)),
            () = beating => panic!("heartbeats never end"),
        }
    }

    /// Adds a chunk on servers 1, 2 and 3, with 1 as the primary.
    pub(super) fn add_chunk(&self, index: u32) -> ChunkHandle {
        self.add_chunk_on(index, [1, 2, 3])
    }

    /// Adds a chunk on these servers, with the first as the primary.
    pub(super) fn add_chunk_on(&self, index: u32, servers: [u64; 3]) -> ChunkHandle {
        let members: Vec<ServerId> = servers.into_iter().map(ServerId::from_raw).collect();
        let primary = members[0];
        let command = Command::AddChunk { file: self.file, expected_count: index, members, primary };
        match self.log.apply(command) {
            Ok(Applied::ChunkAdded { handle, .. }) => handle,
            other => panic!("{other:?}"),
        }
    }

    /// A chunk that is confirmed on servers 1, 2 and 3 and leased to 1.
    pub(super) async fn leased_chunk(&self) -> ChunkHandle {
        let handle = self.add_chunk(0);
        self.parts.leases.lease_chunk(&self.reign, handle, None).await.unwrap();
        self.servers.trace();
        handle
    }

    pub(super) fn chunk(&self, handle: ChunkHandle) -> Chunk {
        read::chunk(&*self.log.view(), handle).unwrap()
    }

    pub(super) fn propose(&self, command: Command) -> Result<Applied, Rejected> {
        self.log.apply(command)
    }

    /// A server reports one replica.
    pub(super) fn reports(&self, raw: u64, handle: ChunkHandle, held: ReportedReplica, sequence: u64) {
        self.reports_all(raw, vec![(handle, held)], Vec::new(), sequence);
    }

    /// A server reports one replica with bad blocks. This must be its first report after the registration.
    pub(super) fn reports_bad_blocks(
        &self,
        raw: u64,
        handle: ChunkHandle,
        held: ReportedReplica,
        bad: BadBlocks,
    ) {
        let report = Report { bad_blocks: vec![(handle, bad)], ..changes(vec![(handle, held)], 2) };
        self.add_report(raw, &report);
    }

    /// A server reports what has changed.
    pub(super) fn reports_all(
        &self,
        raw: u64,
        replicas: Vec<(ChunkHandle, ReportedReplica)>,
        removed: Vec<ChunkHandle>,
        sequence: u64,
    ) {
        self.add_report(raw, &Report { removed, ..changes(replicas, sequence) });
    }

    fn add_report(&self, raw: u64, report: &Report) {
        let server = ServerId::from_raw(raw);
        assert!(self.soft.with(|cluster, view, now| cluster.add_report(server, report, view, now)));
    }

    /// Background work that has done nothing yet.
    pub(super) fn duties(&self) -> Arc<Duties> {
        Duties::new(self.parts.clone())
    }

    pub(super) fn view(&self) -> Box<dyn View + '_> {
        self.log.view()
    }

    pub(super) fn now(&self) -> Moment {
        self.clock.moment()
    }
}
