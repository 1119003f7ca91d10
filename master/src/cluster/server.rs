//! One chunkserver as this master knows it.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::blocks::BadBlocks;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Epoch, ServerId, Term};
use gfs_proto::pb;
use gfs_proto::time::Moment;
use gfs_state::Chunk;

use super::SILENCE;
use super::footprints::Footprints;
use super::handle_map::{Packable, PackedSet};
use super::piece_map::PieceMap;
use super::reachability::Reachability;

/// Maximum number of lost replicas remembered for one server. Only grants that are under way need to know them.
const LOST_MAX: usize = 10_000;
/// With this many bits, a length is right to within half a percent.
const LENGTH_BITS: u32 = 9;

/// What a server reported of one replica or shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReportedReplica {
    /// The version that the server has stored.
    pub(crate) version: ChunkVersion,
    /// The replica joined a grant and has not adopted the content yet, or may have lost bytes.
    pub(crate) partial: bool,
    /// A checksum did not match, on a server of an older release, which then serves none of the blocks.
    pub(crate) corrupt: bool,
    /// The replica lacks the blocks in [`Server::bad_blocks`], and serves the others.
    pub(crate) damaged: bool,
    /// Its disk hangs.
    pub(crate) hangs: bool,
    /// Its disk is being emptied, and the server has no other one for it.
    pub(crate) leaving: bool,
    /// The replica is partial only because its data directory was restored from an older copy. The next grant compares
    /// its content with that of the other replicas.
    pub(crate) restored: bool,
    /// Length in bytes, as reported. While clients write, the replica may be longer. It serves only for estimates, so
    /// the masters keep just its first [`LENGTH_BITS`] bits.
    pub(crate) length: u32,
}

/// The length is packed as a floating-point number, so that small and large chunks take equally few bits. The first
/// bit of a shifted length is always 1, so it shares its place with the shift.
impl Packable for ReportedReplica {
    type Kind = Self;

    fn split(self) -> (Self, u64) {
        let shift = (u32::BITS - self.length.leading_zeros()).saturating_sub(LENGTH_BITS);
        (Self { length: 0, ..self }, u64::from((shift << (LENGTH_BITS - 1)) + (self.length >> shift)))
    }
    fn join(kind: Self, number: u64) -> Self {
        let shift = (number >> (LENGTH_BITS - 1)).saturating_sub(1);
        let length = (number - (shift << (LENGTH_BITS - 1))) << shift;
        Self { length: u32::try_from(length).unwrap_or(u32::MAX), ..kind }
    }
}

impl ReportedReplica {
    /// Whether it has all mutations of its version, and can supply its good blocks.
    pub(super) fn has_content(&self) -> bool {
        !self.partial && !self.corrupt && !self.hangs
    }

    /// Whether the replica is current, and has no bad block.
    pub(crate) fn is_whole(&self, chunk: &Chunk, server: ServerId) -> bool {
        self.is_current(chunk, server) && !self.damaged
    }

    /// Whether the replica is current: its server is a confirmed member, and it has the content.
    // Guard damaged_joins: bad blocks don't matter here, so a damaged member stays in the base of grants.
    pub(crate) fn is_current(&self, chunk: &Chunk, server: ServerId) -> bool {
        // Guard current_by_version: a server that joined an unconfirmed grant has a high version, but is not
        // a confirmed member.
        chunk.coded().is_none()
            && chunk.members.contains(&server)
            && self.version >= chunk.confirmed
            && self.has_content()
    }

    /// Whether the replica would be current if its data directory were not an older copy.
    pub(crate) fn is_current_but_from_older_copy(&self, chunk: &Chunk, server: ServerId) -> bool {
        self.restored && Self { partial: false, ..*self }.is_current(chunk, server)
    }
}

impl From<&pb::ReplicaReport> for ReportedReplica {
    fn from(report: &pb::ReplicaReport) -> Self {
        let version = ChunkVersion::from_raw(report.version);
        let &pb::ReplicaReport { partial, restored, hangs, leaving, length, .. } = report;
        let damaged = report.bad_blocks.is_some();
        Self {
            version,
            partial,
            corrupt: report.corrupt && !damaged,
            damaged,
            hangs,
            leaving,
            restored,
            length,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct DiskSpace {
    pub(crate) total_bytes: u64,
    /// Bytes that are free for chunks.
    pub(crate) free_bytes: u64,
    pub(crate) used_bytes: u64,
    /// The data directories of the server; empty if the server's software is too old to report them.
    pub(crate) disks: Vec<pb::DiskReport>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Registration {
    pub(crate) address: String,
    pub(crate) rack: String,
    /// New at every start, and whenever the server notices that it was paused.
    pub(crate) epoch: Epoch,
}

/// What a process has reported in an epoch that has lapsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EarlierReports {
    pub(crate) epoch: Epoch,
    /// The number of the last batch that it has sent, answered or not.
    pub(crate) last_sent: u64,
}

/// One batch of a report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Report {
    pub(crate) epoch: Epoch,
    /// Number of the batch: the first one of an epoch is 1.
    pub(crate) sequence: u64,
    /// Whether the batch is part of a full report, and whether it is the first or last part.
    pub(crate) full: Option<ReportPart>,
    pub(crate) replicas: Vec<(ChunkHandle, ReportedReplica)>,
    /// The bad blocks of the damaged replicas in `replicas`.
    pub(crate) bad_blocks: Vec<(ChunkHandle, BadBlocks)>,
    /// The footprints of those `replicas` that have one.
    pub(crate) footprints: BTreeMap<ChunkHandle, pb::Footprint>,
    /// Replicas that the server no longer has.
    pub(crate) removed: Vec<ChunkHandle>,
    /// Whether the server had no further changes when it made this batch in this epoch.
    pub(crate) catches_up: bool,
}

/// Position of a batch in a full report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReportPart {
    pub(crate) first: bool,
    pub(crate) last: bool,
}

/// One chunkserver as this master knows it.
#[derive(Debug, Default)]
pub(crate) struct Server {
    pub(crate) address: String,
    /// The server's rack; servers without a rack share the empty name.
    pub(crate) rack: String,
    rack_hash: u32,
    /// The epoch of the server's last registration at this master.
    pub(crate) epoch: Epoch,
    /// When the server first registered in its present epoch.
    pub(super) registered: Moment,
    /// When the server's last message came.
    pub(crate) last_heard: Moment,
    /// When this master, as leader, last answered the server, and in which term.
    pub(crate) answered: Option<(Term, Moment)>,
    /// The last answer to an earlier epoch whose end was not reported.
    pub(super) answered_before: Option<(Term, Moment)>,
    /// Whether the server or its watcher has reported that it serves no more reads in its present epoch.
    pub(crate) has_left: bool,
    /// Whether the server has failed to answer an order since its last heartbeat.
    pub(crate) suspect: bool,
    /// Whether the leader reaches the server at its address.
    pub(crate) reach: Reachability,
    /// Since when orders to delete replicas fail; `None` if the last one succeeded.
    pub(super) deletions_failing_since: Option<Moment>,
    /// Whether the server was alive at the last check.
    pub(super) was_alive: bool,
    pub(crate) space: DiskSpace,
    /// Software release and commit; empty if the server is too old to report them (commit 5ff9131 or earlier).
    pub(crate) release: String,
    /// Number of replicas placed on the server recently.
    pub(crate) recent: u64,
    /// Whether its release can store shards.
    pub(crate) knows_shards: bool,
    /// Whether its release takes the parts of long drafts, and reads shards with XXH3 hashes.
    pub(crate) knows_parts_and_xxh3: bool,
    /// The replicas and shards that the server holds, as far as this master knows. Here and in the following fields, a shard
    /// has the handle under which it is stored.
    pub(crate) replicas: PieceMap,
    pub(crate) footprints: Footprints,
    replica_bytes: u64,
    /// The bad blocks of its damaged replicas.
    pub(super) bad_blocks: BTreeMap<ChunkHandle, BadBlocks>,
    /// Chunks whose replicas the server reported as lost, and when. A grant that began earlier must not
    /// record these replicas as present when it is confirmed.
    pub(super) lost: BTreeMap<ChunkHandle, Moment>,
    /// Chunks that the server holds and may not serve; kept up to date as reports come and the state changes.
    pub(crate) denied: BTreeSet<ChunkHandle>,
    pub(super) denied_ranges: super::denied::DeniedRanges,
    /// Whether `denied` may be incomplete, until the scan has compared the replicas with the state.
    pub(super) is_unexamined: bool,
    /// How many of the `denied` replicas were no garbage in the sweep's last pass, such as orphans.
    pub(super) kept: usize,
    reports: ReportProgress,
}

/// Which reports of this epoch have arrived.
#[derive(Debug, Default)]
struct ReportProgress {
    /// Number of the last batch that was taken.
    last_sequence: u64,
    full: FullReport,
    /// The epoch that the server named when it was allowed to continue its reports.
    continued_from: Option<Epoch>,
    /// Whether changes from before the present epoch may still be missing.
    is_behind: bool,
}

#[derive(Debug, Default)]
enum FullReport {
    #[default]
    None,
    /// Some batches of the full report have arrived, with these chunks. Replicas that no batch contains are gone. `None` if no
    /// replica was known before.
    Running(Option<PackedSet>),
    Done,
}

/// A rack that is quick to compare: the hashes tell most names apart. The scan compares all pairs of a chunk's shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct RackKey<'a> {
    hash: u32,
    name: &'a str,
}

impl Server {
    pub(super) fn new(registration: Registration, now: Moment) -> Self {
        let Registration { address, rack, epoch } = registration;
        Self {
            address,
            rack_hash: crc32fast::hash(rack.as_bytes()),
            rack,
            epoch,
            registered: now,
            last_heard: now,
            was_alive: true,
            ..Self::default()
        }
    }

    /// Records a registration, which may begin a new epoch. Keeps the known replicas until the new epoch's full report
    /// arrives, so that a restart doesn't look like a lost disk. Keeps `answered`, from which the fence is computed.
    pub(super) fn register(&mut self, registration: Registration, now: Moment) {
        if self.address != registration.address || self.epoch != registration.epoch {
            self.reach = Reachability::Unproven;
        }
        self.address = registration.address;
        self.rack_hash = crc32fast::hash(registration.rack.as_bytes());
        self.rack = registration.rack;
        self.last_heard = now;
        self.suspect = false;
        if self.epoch != registration.epoch {
            self.epoch = registration.epoch;
            // Guard left_once_ends_later_answers: only the answers to an epoch that has ended are left out.
            if !self.has_left {
                self.answered_before = self.answered;
            }
            // Guard left_in_earlier_epoch: the server has restarted, so it may serve reads again.
            self.has_left = false;
            self.registered = now;
            self.reports = ReportProgress::default();
        }
    }

    /// Whether this master has the reports of that epoch, and nothing that the process doesn't know of.
    pub(super) fn has_reports(&self, earlier: EarlierReports) -> bool {
        // The answer to the last registration may have been lost.
        let is_same = self.epoch == earlier.epoch || self.reports.continued_from == Some(earlier.epoch);
        // A process that was resumed from a snapshot of its machine would number new batches like old ones.
        is_same && !self.has_left && self.reports.last_sequence <= earlier.last_sent
    }

    pub(super) fn register_keeping_reports(
        &mut self,
        registration: Registration,
        earlier: EarlierReports,
        now: Moment,
    ) {
        let reports = std::mem::take(&mut self.reports);
        self.register(registration, now);
        self.reports = ReportProgress { continued_from: Some(earlier.epoch), is_behind: true, ..reports };
    }

    pub(super) fn rack_key(&self) -> RackKey<'_> {
        RackKey { hash: self.rack_hash, name: &self.rack }
    }

    /// Whether the server has sent a message recently.
    pub(crate) fn is_alive(&self, now: Moment) -> bool {
        !self.has_left && now.since(self.last_heard) < SILENCE
    }

    /// Whether the server is alive, and has not failed an order since its last heartbeat.
    pub(crate) fn is_usable(&self, now: Moment) -> bool {
        self.is_alive(now) && !self.suspect
    }
    /// Whether this master knows all replicas that the server had when its current epoch began (trap T22).
    pub(crate) fn has_full_report(&self) -> bool {
        self.has_listed_all() && !self.reports.is_behind && !self.is_unexamined
    }

    pub(super) fn has_listed_all(&self) -> bool {
        matches!(self.reports.full, FullReport::Done)
    }
    /// Number of the last batch that was applied in the server's epoch.
    pub(crate) fn last_report_sequence(&self) -> u64 {
        self.reports.last_sequence
    }

    /// The space of the server's replicas and shards, as reported. Holes don't count, and shared bytes count once.
    pub(crate) fn replica_bytes(&self) -> u64 {
        self.replica_bytes
    }

    /// Returns whether this may be news.
    pub(super) fn record_replica(&mut self, handle: ChunkHandle, replica: ReportedReplica) -> bool {
        if !replica.damaged {
            self.bad_blocks.remove(&handle);
        }
        let (kind, number) = replica.split();
        let replica = ReportedReplica::join(kind, number);
        let before = self.replicas.insert(handle, replica);
        let bytes =
            |replica: ReportedReplica| u64::from(self.footprints.stored_bytes(handle, replica.length));
        self.replica_bytes =
            self.replica_bytes.saturating_add(bytes(replica)).saturating_sub(before.map_or(0, bytes));
        before != Some(replica) || replica.damaged
    }
    fn set_footprint(&mut self, handle: ChunkHandle, footprint: Option<pb::Footprint>) {
        if footprint.is_some() || self.footprints.has(handle) {
            self.replica_bytes = self.replica_bytes.saturating_sub(self.stored_bytes_of(handle).into());
            self.footprints.set(handle, footprint);
            self.replica_bytes = self.replica_bytes.saturating_add(self.stored_bytes_of(handle).into());
        }
    }

    pub(super) fn drop_replica(&mut self, handle: ChunkHandle) {
        let before =
            self.replicas.remove(handle).map_or(0, |it| self.footprints.stored_bytes(handle, it.length));
        self.replica_bytes = self.replica_bytes.saturating_sub(before.into());
        self.footprints.set(handle, None);
        self.forget_denial(handle);
        self.bad_blocks.remove(&handle);
    }

    /// Adds a batch, and passes on the replicas that have to be examined now. Returns those that are gone, or `None` if a batch is
    /// missing (trap T26).
    pub(super) fn apply_report(
        &mut self,
        report: &Report,
        is_crowded: bool,
        mut examine: impl FnMut(ChunkHandle),
    ) -> Option<Vec<ChunkHandle>> {
        if report.epoch != self.epoch {
            return None;
        }
        // Old servers (commit 5ff9131) number their batches from 1 again when they register again in the same epoch. So
        // the first batch of a full report is new, even if a batch with the same number was applied before.
        let restarts =
            report.full.is_some_and(|part| part.first) && report.sequence >= self.reports.last_sequence;
        // This batch was taken already. The server repeats it, because the answer was lost.
        if !restarts && report.sequence != 0 && report.sequence == self.reports.last_sequence {
            return Some(Vec::new());
        }
        if !restarts && Some(report.sequence) != self.reports.last_sequence.checked_add(1) {
            return None;
        }
        let mut gone = report.removed.clone();
        match (&report.full, &mut self.reports.full) {
            (Some(ReportPart { first: true, last }), full) => {
                // A long report is compared with the state in one ordered scan, together with those of the other servers.
                self.is_unexamined |=
                    self.replicas.is_empty() && (!last || (is_crowded && !report.replicas.is_empty()));
                *full = FullReport::Running((!self.replicas.is_empty()).then(PackedSet::default));
            }
            // A report of changes is useless before the full report. So is a part of a full report before the
            // first part.
            (None, FullReport::None) | (Some(_), FullReport::None | FullReport::Done) => return None,
            (None, _) | (Some(_), FullReport::Running(_)) => {}
        }
        for (handle, replica) in &report.replicas {
            let is_news = self.record_replica(*handle, *replica);
            self.set_footprint(*handle, report.footprints.get(handle).copied());
            if report.full.is_none() || (is_news && !self.is_unexamined) {
                examine(*handle);
            }
        }
        self.bad_blocks.extend(report.bad_blocks.iter().cloned());
        let is_last = report.full.is_some_and(|part| part.last);
        if let FullReport::Running(Some(seen)) = &mut self.reports.full {
            for (handle, _) in &report.replicas {
                seen.insert(*handle, ());
            }
            for handle in &report.removed {
                seen.remove(*handle);
            }
            if is_last {
                let mut seen = seen.handles().peekable();
                let is_gone = |handle: &ChunkHandle| {
                    while seen.next_if(|seen| seen < handle).is_some() {}
                    seen.peek() != Some(handle)
                };
                gone.extend(self.replicas.handles().filter(is_gone));
            }
        }
        if is_last {
            self.reports.full = FullReport::Done;
        }
        gone.iter().for_each(|handle| self.drop_replica(*handle));
        self.reports.last_sequence = report.sequence;
        self.reports.is_behind &= !report.catches_up;
        Some(gone)
    }

    pub(super) fn remember_lost_replicas(&mut self, gone: &[ChunkHandle], now: Moment) {
        if self.lost.len() + gone.len() > LOST_MAX {
            self.lost.clear();
        }
        self.lost.extend(gone.iter().take(LOST_MAX).map(|handle| (*handle, now)));
    }
}
