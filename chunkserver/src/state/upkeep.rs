//! Builds heartbeats, stores commit marks, and forgets what is outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Epoch, Serial, ServerId};
use gfs_proto::link::Peer;
use gfs_proto::size::HEARTBEAT_ENTRIES_MAX;
use gfs_proto::time::MEMBER_TIMINGS_PERIOD;
use gfs_proto::trace::recent_freezes;
use gfs_proto::{Result, pb};
use parking_lot::Mutex;

use crate::replica::{ChunkPosition, Grant};
use crate::state::change_journal::Change;
use crate::state::chunk::State;
use crate::state::pending_reports::MemberFailure;
use crate::state::server::Chunkserver;
use crate::store::DiskSpaceReport;

/// Maximum number of idle chunks whose primaries are asked at a time for the committed serial, and how long
/// each answer may take.
const ASKED_MAX: usize = 32;
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the server waits for the lock of a chunk whose disk has failed.
const LOST_TIMEOUT: Duration = Duration::from_millis(10);

/// One heartbeat in this many lists the background tasks.
const TASKS_EVERY: u64 = 10;

/// A chunk whose last mutation is not known to be committed.
#[derive(Clone, Debug)]
pub(crate) struct ChunkWithUnknownCommit {
    handle: ChunkHandle,
    version: ChunkVersion,
    primary: Peer,
}

/// Work that is left for the next round of cleanup.
#[derive(Default)]
pub(super) struct Backlog {
    /// Chunks whose committed position has yet to be stored, each with its last applied serial at the last check.
    outdated_marks: Mutex<BTreeMap<ChunkHandle, Option<Serial>>>,
    /// Chunks to report to the masters again: their lock was busy, so their last report used a cached state.
    outdated_reports: Mutex<BTreeSet<ChunkHandle>>,
    /// Number of failed disks whose chunks the server has forgotten.
    failed_disks: AtomicUsize,
}

impl Backlog {
    pub(super) fn new(failed_disks: usize) -> Self {
        Self { failed_disks: failed_disks.into(), ..Self::default() }
    }

    pub(super) fn report_again(&self, handle: ChunkHandle) {
        self.outdated_reports.lock().insert(handle);
    }
}

/// Records a failed member, and tells the leader at once.
pub(crate) fn report_failed_member(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
    member: ServerId,
) {
    tracing::info!(%handle, %version, server = %member, "member failed");
    server.reports.record_failure(handle, MemberFailure { version, server: member });
    server.leader.request_heartbeat();
}

/// Records that a read failed, because no primary could say what is committed. `primary` is this server itself if
/// it knows no primary. The leader then checks the primary, and makes a new grant if no primary is active.
pub(crate) fn report_unknown_commit(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
    primary: ServerId,
) {
    server.reports.record_failed_read(handle, MemberFailure { version, server: primary }, server.now());
    server.leader.request_heartbeat();
}

/// Records that the chunk's commit mark on the disk is outdated.
pub(crate) fn schedule_commit_mark(server: &Chunkserver, handle: ChunkHandle) {
    server.backlog.outdated_marks.lock().entry(handle).or_default();
}

/// Writes the commit marks of fully committed chunks, so that after a restart they can be read without their
/// primary. Returns the chunks that were idle since the last call and whose last mutation is not known to be
/// committed. The caller must ask their primaries: otherwise only the next mutation would tell of the commit.
pub(crate) fn mark_commits_and_list_unknown(server: &Chunkserver) -> Vec<ChunkWithUnknownCommit> {
    let marks = std::mem::take(&mut *server.backlog.outdated_marks.lock());
    let mut unknown = Vec::new();
    for (handle, before) in marks {
        let Some(chunk) = server.find_chunk(handle) else { continue };
        let answers = server.check_disk_responds(handle).ok();
        let open = answers.and_then(|()| {
            chunk.try_with_state(Duration::ZERO, |state| {
                let replica = state.replica.as_ref()?;
                let committed = replica.progress().committed_position()?;
                let version = replica.summary().adopted;
                if !replica.progress().is_all_committed() {
                    let primary = replica.grant().and_then(Grant::primary).cloned();
                    return Some((replica.progress().applied_position().serial, primary, version));
                }
                if let Err(error) = server.store.set_commit_mark(handle, version, committed.serial) {
                    tracing::debug!(%handle, %error, "could not write a commit mark");
                }
                // Report the replica again, so that the masters know its current length when they plan copies
                // of it.
                server.record_change(handle, Change::Changed);
                None
            })
        });
        let Some(open) = open else {
            // A thread holds the lock and waits for the disk: try again next time.
            server.backlog.outdated_marks.lock().entry(handle).or_insert(before);
            continue;
        };
        let Some((applied, primary, version)) = open else { continue };
        server.backlog.outdated_marks.lock().insert(handle, Some(applied));
        if before == Some(applied)
            && let Some(primary) = primary.filter(|primary| primary.server != server.own_id())
        {
            unknown.push(ChunkWithUnknownCommit { handle, version, primary });
        }
    }
    unknown
}

/// Asks the primaries of some of these chunks what is committed. Otherwise the commit mark of an idle
/// chunk would stay outdated, and after a restart the chunk could not be read until the next grant.
pub(crate) async fn ask_what_is_committed(
    server: &Chunkserver,
    unknown: Vec<ChunkWithUnknownCommit>,
    round: u64,
) {
    let asked = rotating_subset(unknown, ASKED_MAX, round).into_iter().map(|chunk| async move {
        let ChunkWithUnknownCommit { handle, version, primary } = chunk;
        match server.links.ask_committed(&primary, handle, version, ASK_TIMEOUT).await {
            Ok(answer) => mark_committed(server, handle, version, Serial::from_raw(answer.serial)),
            Err(error) => tracing::debug!(%handle, %error, "could not ask the primary what is committed"),
        }
    });
    join_all(asked).await;
}

/// Records that the primary of a version has committed everything up to this serial.
pub(crate) fn mark_committed(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
    committed: Serial,
) {
    let Some(chunk) = server.find_chunk(handle) else { return };
    chunk.with_state_inline(|state| {
        if let Some(replica) = &mut state.replica {
            replica.mark_committed(version, committed);
            schedule_commit_mark(server, handle);
        }
    });
}

/// Starts a new epoch if the last validation has expired.
pub(crate) fn start_new_epoch_if_expired(server: &Chunkserver) {
    let next = Epoch::from_raw(server.environment.clock.wall().raw());
    let mut fence = server.fence.lock();
    if fence.start_new_epoch_if_expired(server.now(), next) {
        tracing::info!(epoch = %fence.epoch(), "no leader has answered in time: refusing reads until one does");
    }
}

/// Stops ordering the mutations of all chunks. A chunk whose disk hangs takes none anyway.
// Guard lease_outlives_restore: the writes would be acknowledged, and belong to no file.
pub(crate) fn end_all_leases(server: &Chunkserver) {
    for chunk in server.loaded_chunks() {
        if server.check_disk_responds(chunk.handle).is_ok() {
            chunk.try_with_state(Duration::from_secs(1), |state| {
                if let Some(replica) = state.replica.as_mut().filter(|replica| replica.primary().is_some()) {
                    replica.end_lease();
                    state.wake_waiters_and_drop_tickets();
                }
            });
        }
    }
}

/// Ends the permission to serve reads. The server must register and report again to get a new one.
pub(crate) fn start_new_epoch(server: &Chunkserver) {
    server.fence.lock().start_new_epoch(Epoch::from_raw(server.environment.clock.wall().raw()));
}

pub(crate) fn build_heartbeat(
    server: &Chunkserver,
    epoch: Epoch,
    sequence: u64,
    reported: u64,
) -> Result<pb::HeartbeatRequest> {
    let (cluster, us) = server.identity()?;
    let disks = server.inventory().disks();
    let now = server.now();
    let used = server.reports.leases_in_use(now);
    let extend =
        rotating_subset(used, HEARTBEAT_ENTRIES_MAX, sequence).into_iter().map(|(handle, version)| {
            let committed = try_committed_as_primary(server, handle, version);
            pb::LeaseUse {
                handle: handle.raw(),
                version: version.raw(),
                length: committed.map(|position| position.length),
                serial: committed.map_or(0, |position| position.serial.raw()),
            }
        });
    let extend = extend.collect();
    let failures = rotating_subset(server.reports.failures_to_report(), HEARTBEAT_ENTRIES_MAX, sequence);
    let (pace_period, paces) = server.paces.report(now);
    let is_root = server.group.is_root();
    let (chunks, volumes) = match (server.has_volumes(), is_root) {
        (false, _) => (disks.iter().map(|disk| disk.chunks).sum(), Vec::new()),
        (true, true) => (server.chunk_count(), server.store.volumes().iter().map(Into::into).collect()),
        (true, false) => (server.chunk_count(), Vec::new()),
    };
    Ok(pb::HeartbeatRequest {
        cluster: cluster.to_string(),
        server: us.raw(),
        epoch: epoch.raw(),
        sequence,
        reported,
        total_bytes: disks.iter().map(|disk| disk.total_bytes).fold(0, u64::saturating_add),
        free_bytes: free_bytes_for_new_replicas(&disks),
        used_bytes: disks.iter().map(|disk| disk.used_bytes).fold(0, u64::saturating_add),
        chunks,
        extend,
        failures,
        disks,
        paces,
        pace_period,
        freezes: recent_freezes(MEMBER_TIMINGS_PERIOD),
        access: Some(server.gate.report()),
        traffic: is_root.then(|| server.shared.traffic.totals()),
        lock_marks_changed: server.lock_marks.lock().changed(),
        volumes,
        omits_disks: false,
        takes_short_answers: true,
        knows_shards: true,
        knows_parts_and_xxh3: true,
        tasks: if is_root && sequence % TASKS_EVERY == 1 { server.shared.tasks.list() } else { Vec::new() },
    })
}

/// The disks with their health. Waits for none of them.
pub(crate) fn disk_reports(server: &Chunkserver) -> Vec<(DiskSpaceReport, Option<pb::DiskHealth>)> {
    server.store.disk_reports(server.environment.clock.wall(), server.shared.scrub_period())
}

/// The committed position of a chunk. `None` if this server is not the active primary of this version, or
/// if a thread holds the chunk's lock and waits for the disk.
fn try_committed_as_primary(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
) -> Option<ChunkPosition> {
    let committed = |state: &mut State| {
        let replica = state.replica.as_ref()?;
        replica.primary_at(version).ok()?;
        replica.progress().committed_position()
    };
    server.find_chunk(handle)?.try_with_state(Duration::ZERO, committed).flatten()
}

/// Removes the entries about leases in use and failed members that no heartbeat needs any more. Forgets
/// the chunks of failed disks.
pub(crate) fn prune_lists_and_lost_chunks(server: &Chunkserver) {
    let now = server.now();
    server.reports.drop_old(now);
    drop_obsolete_failures(server);
    repeat_outdated_reports(server);
    server.journal.lock().forget_reported(now);
    // Count only disks that have stopped. A disk whose free space can't be read still serves its chunks,
    // and may stop later.
    let failed = server.store.failed_disk_count();
    if server.backlog.failed_disks.swap(failed, Ordering::Relaxed) < failed {
        drop_chunks_of_failed_disks(server);
    }
}

/// Reports the chunks again whose lock was not free at their last report.
fn repeat_outdated_reports(server: &Chunkserver) {
    let unsure = std::mem::take(&mut *server.backlog.outdated_reports.lock());
    for handle in unsure {
        let Some(chunk) = server.find_chunk(handle) else { continue };
        if chunk.try_with_state(Duration::ZERO, |_| server.record_change(handle, Change::Changed)).is_none() {
            server.backlog.report_again(handle);
        }
    }
}

/// Forgets a member's failure once this server is no longer the primary of the version in which it failed. The
/// chunk has a newer grant by then, and without this cleanup heartbeats would report the failure for ever.
fn drop_obsolete_failures(server: &Chunkserver) {
    for (handle, failure) in server.reports.failed_mutations() {
        let is_primary = |state: &mut State| {
            state.replica.as_ref().is_some_and(|replica| replica.primary_at(failure.version).is_ok())
        };
        let chunk = server.find_chunk(handle);
        let stands =
            chunk.is_some_and(|chunk| chunk.try_with_state(Duration::ZERO, is_primary).unwrap_or(true));
        server.reports.forget_failure_if(handle, |known| !stands && known == failure);
    }
}

/// Forgets the chunks of a failed disk. The server goes on, and the masters make new replicas.
fn drop_chunks_of_failed_disks(server: &Chunkserver) {
    for chunk in server.loaded_chunks() {
        let is_lost = || server.store.is_lost(chunk.handle);
        let gone = chunk.try_with_state(LOST_TIMEOUT, |state| {
            let gone = state.replica.is_some() && is_lost();
            if gone {
                state.mark_removed();
            }
            gone
        });
        // A thread may hold the lock until the disk answers, perhaps for ever.
        let gone = gone.unwrap_or_else(|| {
            let gone = chunk.last_summary().is_some() && is_lost();
            if gone {
                chunk.abandon();
            }
            gone
        });
        if gone {
            server.remove_chunk(&chunk);
        }
    }
    let own = server.store.lost_replicas().filter(|handle| server.owns(handle.raw()));
    let lost = own.inspect(|handle| server.record_change(*handle, Change::Removed)).count();
    tracing::warn!(lost, "dropped the chunks of a failed disk: the masters re-replicate them");
    server.leader.request_heartbeat();
}

/// The free space of the disks that get new replicas. If all are drained or failing, it is theirs: the masters then decide
/// by the disks' health, and don't take the server for full.
fn free_bytes_for_new_replicas(disks: &[pb::DiskReport]) -> u64 {
    let rank = |disk: &pb::DiskReport| disk.health.as_ref().map(|health| (health.draining, health.failing));
    let working = || disks.iter().filter(|disk| disk.failure.is_empty());
    let best = working().map(rank).min();
    working().filter(|disk| Some(rank(disk)) == best).map(|disk| disk.free_bytes).fold(0, u64::saturating_add)
}

/// Returns at most `limit` entries. `sequence` is the number of the heartbeat or round: it decides which
/// entries are chosen, so that each gets its turn.
fn rotating_subset<T>(mut entries: Vec<T>, limit: usize, sequence: u64) -> Vec<T> {
    if entries.len() > limit {
        let start = sequence.wrapping_mul(limit as u64) % entries.len() as u64;
        entries.rotate_left(usize::try_from(start).unwrap_or_default());
        entries.truncate(limit);
    }
    entries
}
