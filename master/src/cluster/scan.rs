//! Compares reported replicas with the state in the order of their handles, in steps of a few milliseconds
//! (docs/develop/decisions/0078).
//!
//! One position goes round and round. A server that has reported, come up or fallen silent joins wherever it is, and stays for
//! one round. So a thousand servers share one pass over the rows, and a single one costs only its own chunks.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::coding::ShardIndex;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;
use gfs_state::lookup::chunk_rows::ChunkRows;
use gfs_state::lookup::read;
use gfs_state::schema::table::View;
use gfs_state::{Chunk, Rejected};

use super::server_table::ServerTable;
use super::{Cluster, ReportedReplica, ReportedShard, SILENCE, Server};

/// Number of rows in one step.
const STEP_CHUNKS: usize = 2048;
/// While servers wait to be examined, a step has this many rows for each. It has to seek in the replicas of all of them.
const STEP_CHUNKS_PER_SERVER: usize = 10;
/// The step sizes assume this many replicas per chunk. Steps over chunks with more shards are shortened in proportion.
const USUAL_MEMBERS: usize = 3;
/// Number of replicas in one step, to within a factor of two.
const STEP_REPLICAS: usize = 2 * STEP_CHUNKS;
/// The same for a few servers among many, where each replica needs lookups of its row and of the other replicas.
const SPARSE_STEP_REPLICAS: usize = 256;
/// Number of rows in a step of the slow scan, which only corrects what other updates have missed.
const SLOW_STEP_CHUNKS: usize = 256;
/// The scan waits at most this long for the next of the reports that are under way. Without them it would need a second round.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// It waits while the servers that have reported are fewer than this many times those that still report.
const JOINED_PER_REPORTING: usize = 32;
/// A server that has not reported everything is expected for this long after its last message. The master may be why it is late.
const REPORTER_SILENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) struct ExaminedReplicas {
    pub(crate) count: u64,
    pub(crate) is_growing: bool,
}

type HeldReplica = (ChunkHandle, ServerId, Option<ShardIndex>, ReportedReplica);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct Position {
    round: u64,
    handle: ChunkHandle,
}

#[derive(Debug)]
pub(super) struct Scan {
    /// Whether every chunk was examined at least once.
    pub(super) has_scanned_all: bool,
    /// After a maintenance has begun or ended: the first weak chunk that was not examined again yet.
    pub(super) recheck_weak_from: Option<ChunkHandle>,
    at: Position,
    /// Where the round of each server ends.
    servers: BTreeMap<ServerId, Position>,
    /// Where each server's full report will have been examined. Unlike in `servers`, a missed heartbeat does not move this end.
    unexamined: BTreeMap<ServerId, Position>,
    /// Number of servers in the replicated state, including those that have not registered at this master yet.
    pub(super) servers_in_state: usize,
    /// Where the round ends that examines all rows.
    all_rows: Option<Position>,
    /// How many handles the last step has covered.
    width: u64,
    waits_since: Option<Moment>,
    slow_at: ChunkHandle,
    /// The rows of the slow scan's last step.
    slow_rows: ChunkRows,
    /// The next step reuses the memory of these rows.
    rows: ChunkRows,
}

impl Default for Scan {
    fn default() -> Self {
        let at = Position::default();
        Self {
            has_scanned_all: false,
            recheck_weak_from: None,
            at,
            servers: BTreeMap::new(),
            unexamined: BTreeMap::new(),
            servers_in_state: 0,
            all_rows: Some(Position { round: 1, ..at }),
            width: u64::MAX,
            waits_since: None,
            slow_at: at.handle,
            slow_rows: ChunkRows::default(),
            rows: ChunkRows::default(),
        }
    }
}

impl Scan {
    fn is_idle(&self) -> bool {
        self.servers.is_empty() && self.all_rows.is_none()
    }

    fn end_of_new_round(&mut self) -> Position {
        if self.is_idle() {
            (self.at.handle, self.width) = (ChunkHandle::default(), u64::MAX);
        }
        Position { round: self.at.round + 1, ..self.at }
    }

    /// Has all chunks of a server examined again.
    pub(super) fn add_server(&mut self, server: ServerId) {
        let end = self.end_of_new_round();
        self.servers.insert(server, end);
    }

    pub(super) fn add_unexamined(&mut self, server: ServerId) {
        self.add_server(server);
        if self.unexamined.insert(server, self.servers[&server]).is_none() {
            self.waits_since = None;
        }
    }

    pub(super) fn add_all_rows(&mut self) {
        self.all_rows = Some(self.end_of_new_round());
    }
}

/// The handles of one step.
struct Window {
    from: ChunkHandle,
    /// The first handle after it; `None` if it reaches to the end.
    until: Option<ChunkHandle>,
    /// No server of the scan has a replica between `until` and this handle.
    next: Option<ChunkHandle>,
    /// The replicas of the scan's servers, sorted.
    held: Vec<HeldReplica>,
    /// With this many replicas, the window is halved.
    held_max: usize,
}

impl Window {
    fn reaches(&self, handle: ChunkHandle) -> bool {
        self.until.is_none_or(|until| handle < until)
    }

    fn add(&mut self, server: ServerId, replicas: impl Iterator<Item = (ChunkHandle, ReportedReplica)>) {
        for (stored, replica) in replicas {
            let handle = stored.chunk();
            if self.held.len() >= self.held_max {
                self.shorten();
            }
            if !self.reaches(handle) {
                self.next = Some(self.next.map_or(handle, |next| next.min(handle)));
                return;
            }
            self.held.push((handle, server, stored.shard_index(), replica));
        }
    }

    fn shorten(&mut self) {
        let (middle, ..) = *self.held.select_nth_unstable_by_key(self.held_max / 2, |held| held.0).1;
        self.end_at(middle);
    }

    /// Sorts the replicas by handle, with a counting sort if the handles are dense.
    fn sort(&mut self) {
        let offset =
            |handle: ChunkHandle| usize::try_from(handle.raw() - self.from.raw()).unwrap_or(usize::MAX);
        let Some(width) = self.until.map(offset).filter(|width| *width <= 2 * self.held.len()) else {
            return self.held.sort_unstable_by_key(|(handle, ..)| *handle);
        };
        let mut places = vec![0; width + 1];
        self.held.iter().for_each(|(handle, ..)| places[offset(*handle) + 1] += 1);
        (0..width).for_each(|at| places[at + 1] += places[at]);
        for replica in self.held.clone() {
            let place = &mut places[offset(replica.0)];
            self.held[*place] = replica;
            *place += 1;
        }
    }

    fn end_at(&mut self, until: ChunkHandle) {
        let until = until.max(ChunkHandle::from_raw(self.from.raw().saturating_add(1)));
        self.held.retain(|(handle, ..)| *handle < until);
        (self.until, self.next) = (Some(until), Some(until));
    }
}

impl ServerTable {
    /// Number of live servers whose replicas are not all reported and examined yet.
    pub(crate) fn count_reporting_servers(&self, now: Moment) -> usize {
        self.values().filter(|it| it.is_alive(now) && (it.is_unexamined || !it.has_listed_all())).count()
    }
}

impl Cluster {
    /// Examines everything again, because the state was replaced or changes were missed. No heartbeat is answered meanwhile.
    pub(crate) fn refresh_all_chunks(&mut self, view: &dyn View, now: Moment) {
        for (id, server) in self.servers.iter_mut() {
            server.is_unexamined = true;
            self.scan.add_unexamined(*id);
        }
        // The scan does not come to chunks that are gone and have no replica.
        (self.counted, self.on_bad_disks, self.misplaced, self.scan.has_scanned_all) = Default::default();
        self.plans.forget_chunks();
        self.scan.add_all_rows();
        self.scan_next_chunks(view, now);
    }

    /// Takes a step, unless there is nothing to do or the scan waits for reports. Returns whether it has taken one.
    pub(crate) fn scan_if_due(&mut self, view: &dyn View, now: Moment) -> bool {
        let waits = !self.scan.is_idle() && (self.waits_for_reports(now) || self.waits_for_servers(now));
        if !waits && self.scan.is_idle() {
            self.scan.waits_since = None;
        }
        !waits && self.scan_next_chunks(view, now)
    }

    /// How long heartbeats and lookups get the soft state after a step that took this long.
    pub(crate) fn pause_after_step(&self, step: Duration) -> Duration {
        match (self.scan.unexamined.is_empty(), self.silences.is_follower) {
            // Servers wait for the scan before they serve.
            (false, false) => step / 8,
            (false, true) => step * 2,
            (true, false) => step,
            (true, true) => step * 8,
        }
    }

    /// How many replicas this master could validate at once as the leader, and whether it is about to learn of more.
    pub(crate) fn examined_replicas(&self, now: Moment) -> ExaminedReplicas {
        let examined =
            self.servers.values().filter(|it| it.is_alive(now) && it.has_listed_all() && !it.is_unexamined);
        ExaminedReplicas {
            count: examined.map(|server| server.replicas.len() as u64).sum(),
            is_growing: self.count_awaited_reports(now) + self.scan.unexamined.len() > 0,
        }
    }

    fn waits_for_servers(&mut self, now: Moment) -> bool {
        self.servers.is_empty() && now.since(*self.scan.waits_since.get_or_insert(now)) < SILENCE
    }

    /// Number of servers whose full reports are expected.
    fn count_awaited_reports(&self, now: Moment) -> usize {
        let is_awaited = |it: &&Server| {
            !it.has_listed_all() && !it.has_left && now.since(it.last_heard) < REPORTER_SILENCE
        };
        // A thousand servers need some seconds to connect.
        let are_more_coming =
            self.is_crowded() && self.servers.values().any(|it| now.since(it.registered) < SILENCE);
        let unregistered = self.scan.servers_in_state.saturating_sub(self.servers.len());
        self.servers.values().filter(is_awaited).count() + if are_more_coming { unregistered } else { 0 }
    }

    fn waits_for_reports(&mut self, now: Moment) -> bool {
        let awaited = self.count_awaited_reports(now);
        awaited > 1
            && awaited * JOINED_PER_REPORTING > self.servers.len().saturating_sub(awaited)
            && now.since(*self.scan.waits_since.get_or_insert(now)) < WAIT_MAX
    }

    /// Whether a large cluster has so many reports under way that most weak chunks only seem weak. Repairs would delay the reports.
    pub(crate) fn is_taking_many_reports(&self, now: Moment) -> bool {
        let pending = || self.count_awaited_reports(now) + self.scan.unexamined.len();
        self.is_crowded()
            && pending() * JOINED_PER_REPORTING > self.servers.len().max(JOINED_PER_REPORTING * 2)
    }

    /// Takes a step if one is due. Returns whether the counts of replicas are up to date.
    pub(crate) fn advance_first_scan(&mut self, view: &dyn View, now: Moment) -> bool {
        if !self.scan.is_idle() && !self.waits_for_reports(now) {
            self.scan_next_chunks(view, now);
        }
        self.is_counted()
    }

    pub(crate) fn is_counted(&self) -> bool {
        self.scan.has_scanned_all
            && self.scan.servers.is_empty()
            && self.scan.recheck_weak_from.is_none()
            && self.silences.are_counted()
    }

    pub(super) fn scan_slowly(&mut self, view: &dyn View, now: Moment) {
        if !self.scan.is_idle() && (self.waits_for_reports(now) || self.scan_next_chunks(view, now)) {
            return;
        }
        let mut rows = std::mem::take(&mut self.scan.slow_rows);
        let limit = self.rows_per_step(SLOW_STEP_CHUNKS, rows.as_slice());
        let Ok(next) = rows.read_page(view, self.scan.slow_at, limit) else { return };
        rows.as_slice().iter().for_each(|chunk| self.examine_row(chunk, view, now));
        (self.scan.slow_at, self.scan.slow_rows) = (next.unwrap_or_default(), rows);
        if next.is_none() {
            self.lowest_goal.end_scan();
        }
    }

    /// How many rows take as long as `usual` rows with replicas, judged by the rows of the last step. Heartbeats wait for a step
    /// on the threads that also run Raft, so a long one causes an election.
    fn rows_per_step(&self, usual: usize, last_rows: &[Chunk]) -> usize {
        if self.shard_indexes <= USUAL_MEMBERS {
            return usual;
        }
        let cost = |chunk: &Chunk| chunk.coded().map_or(0, |_| chunk.members.len()).max(USUAL_MEMBERS);
        let mean = last_rows.iter().map(cost).sum::<usize>().checked_div(last_rows.len());
        usual * USUAL_MEMBERS / mean.unwrap_or(self.shard_indexes)
    }

    /// False if there was nothing to do, or the state could not be read.
    fn scan_next_chunks(&mut self, view: &dyn View, now: Moment) -> bool {
        // During a mass silence all chunks would be counted wrong, and again afterwards.
        if self.scan.is_idle() || (self.silences.is_mass_silence && self.scan.unexamined.is_empty()) {
            return false;
        }
        let mut buffer = std::mem::take(&mut self.scan.rows);
        let Ok(window) = self.read_window(view, &mut buffer) else { return false };
        let has_all_rows = self.scan.all_rows.is_some();
        let mut rows = buffer.as_slice().iter().filter(|chunk| window.reaches(chunk.handle)).peekable();
        let (mut held, mut shards) = (Vec::new(), Vec::new());
        for replicas in window.held.chunk_by(|one, other| one.0 == other.0) {
            let (handle, ..) = replicas[0];
            while let Some(other) = rows.next_if(|chunk| chunk.handle < handle) {
                if has_all_rows {
                    self.examine_row(other, view, now);
                }
            }
            let chunk = rows.next_if(|chunk| chunk.handle == handle);
            held.clear();
            shards.clear();
            for &(_, server, shard, report) in replicas {
                match shard {
                    None => held.push((server, report)),
                    Some(index) => shards.push(ReportedShard { index, server, report }),
                }
            }
            self.examine_pieces(handle, chunk, &mut held, &mut shards, now);
            self.counted.rerank_if_undeleted(handle, view);
        }
        rows.filter(|_| has_all_rows).for_each(|chunk| self.examine_row(chunk, view, now));
        self.scan.width = window.until.map_or(u64::MAX, |until| until.raw() - window.from.raw());
        self.move_scan_to(if has_all_rows { window.until } else { window.next });
        if !self.scan.is_idle() {
            self.scan.rows = buffer;
        }
        true
    }

    /// `held` and `shards` list the chunk's pieces on the scanned servers. This adds those of its other members. If the row
    /// does not name one of the pieces (a stray), all are looked up instead.
    fn examine_pieces(
        &mut self,
        handle: ChunkHandle,
        chunk: Option<&Chunk>,
        held: &mut Vec<(ServerId, ReportedReplica)>,
        shards: &mut Vec<ReportedShard>,
        now: Moment,
    ) {
        self.strays.note_strays(handle, chunk, held, shards);
        if self.strays.strays_of(handle).next().is_some() {
            return self.update_chunk(handle, chunk, now);
        }
        if chunk.and_then(Chunk::coded).is_some_and(|form| shards.len() < form.shards.len()) {
            self.servers.add_named_shards(chunk, shards);
        }
        for member in chunk.filter(|chunk| chunk.coded().is_none()).map_or(&[][..], |chunk| &chunk.members) {
            if held.iter().all(|(id, _)| id != member) {
                let replica = self.servers.get(member).and_then(|server| server.replicas.get(handle));
                held.extend(replica.map(|replica| (*member, replica)));
            }
        }
        self.update_chunk_with_pieces(handle, chunk, held, shards, now);
    }

    fn examine_row(&mut self, chunk: &Chunk, view: &dyn View, now: Moment) {
        self.update_chunk(chunk.handle, Some(chunk), now);
        self.counted.rerank_if_undeleted(chunk.handle, view);
    }

    /// The next replicas. Reads at least the rows of their chunks into `buffer`, in order.
    fn read_window(&self, view: &dyn View, buffer: &mut ChunkRows) -> Result<Window, Rejected> {
        let from = self.scan.at.handle;
        let rows =
            (STEP_CHUNKS_PER_SERVER * self.scan.unexamined.len()).clamp(STEP_CHUNKS, read::PAGE_ROWS_MAX);
        let has_all_rows = self.scan.all_rows.is_some();
        let guess = || {
            from.raw()
                .checked_add(self.scan.width.saturating_add(self.scan.width / 2 + 1))
                .map(ChunkHandle::from_raw)
        };
        let held_max = rows * (self.shard_indexes + 1).max(4);
        let rows = self.rows_per_step(rows, buffer.as_slice());
        let mut window = Window {
            from,
            until: if has_all_rows { buffer.read_page(view, from, rows)? } else { guess() },
            next: None,
            held: Vec::with_capacity(if has_all_rows { held_max } else { SPARSE_STEP_REPLICAS }),
            held_max,
        };
        for (id, server) in self.scan.servers.keys().filter_map(|id| Some((id, self.servers.get(id)?))) {
            server.replicas.runs_from(from).for_each(|run| window.add(*id, run));
        }
        window.sort();
        if has_all_rows {
            return Ok(window);
        }
        let limit = if self.is_crowded() {
            SPARSE_STEP_REPLICAS + 4 * self.scan.servers.len()
        } else {
            STEP_REPLICAS
        };
        if let Some(&(until, ..)) = window.held.get(limit) {
            window.end_at(until);
        }
        let mut handles: Vec<ChunkHandle> = window.held.iter().map(|(handle, ..)| *handle).collect();
        handles.dedup();
        buffer.read_existing(view, &handles)?;
        Ok(window)
    }

    fn move_scan_to(&mut self, next: Option<ChunkHandle>) {
        let scan = &mut self.scan;
        scan.at =
            Position { round: scan.at.round + u64::from(next.is_none()), handle: next.unwrap_or_default() };
        scan.servers.retain(|_, end| *end > scan.at);
        for (id, _) in scan.unexamined.extract_if(.., |_, end| *end <= scan.at) {
            // A server that has begun another report meanwhile joins again at its end.
            if let Some(server) = self.servers.get_mut(&id) {
                server.is_unexamined &= !server.has_listed_all();
            }
        }
        if scan.all_rows.take_if(|end| *end <= scan.at).is_some() {
            self.scan.has_scanned_all = true;
            self.plans.mark_counted();
            self.lowest_goal.end_scan();
        }
    }
}
