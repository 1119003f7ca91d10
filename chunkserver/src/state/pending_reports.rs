//! What the next heartbeats tell the leader about single chunks: leases in use, and members that have failed.
//!
//! Lock order: first a chunk, then these lists.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::pb;
use gfs_proto::size::HEARTBEAT_ENTRIES_MAX;
use gfs_proto::time::Moment;
use parking_lot::Mutex;

/// How long a lease counts as in use after a mutation.
const USE_PERIOD: Duration = Duration::from_secs(2);
/// After a read has failed because a chunk's committed length is unknown, heartbeats report that for this long.
const DOUBT_AGE: Duration = Duration::from_secs(2);

/// A member that failed a mutation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MemberFailure {
    pub(crate) version: ChunkVersion,
    pub(crate) server: ServerId,
}

#[derive(Default)]
pub(crate) struct PendingReports {
    /// When each chunk was last mutated by this server as its primary.
    lease_uses: Mutex<BTreeMap<ChunkHandle, (ChunkVersion, Moment)>>,
    /// Kept until this server has stored a newer version of the chunk.
    failures: Mutex<BTreeMap<ChunkHandle, MemberFailure>>,
    /// Chunks whose reads failed because no primary reported the committed length, each with the time of the last read.
    failed_reads: Mutex<BTreeMap<ChunkHandle, (MemberFailure, Moment)>>,
    /// Number of replicas deleted since this was last logged.
    deleted_count: AtomicU64,
}

impl PendingReports {
    pub(crate) fn record_lease_use(&self, handle: ChunkHandle, version: ChunkVersion, now: Moment) {
        self.lease_uses.lock().insert(handle, (version, now));
    }

    pub(super) fn leases_in_use(&self, now: Moment) -> Vec<(ChunkHandle, ChunkVersion)> {
        let uses = self.lease_uses.lock();
        uses.iter()
            .filter(|(_, (_, at))| now.since(*at) < USE_PERIOD)
            .map(|(handle, used)| (*handle, used.0))
            .collect()
    }

    pub(super) fn record_failure(&self, handle: ChunkHandle, failure: MemberFailure) {
        self.failures.lock().insert(handle, failure);
    }

    pub(super) fn record_failed_read(&self, handle: ChunkHandle, failure: MemberFailure, now: Moment) {
        let mut reads = self.failed_reads.lock();
        if reads.len() < HEARTBEAT_ENTRIES_MAX || reads.contains_key(&handle) {
            reads.insert(handle, (failure, now));
        }
    }

    pub(crate) fn forget_failure(&self, handle: ChunkHandle) {
        self.forget_failure_if(handle, |_| true);
    }

    pub(crate) fn forget_failure_if(&self, handle: ChunkHandle, is_obsolete: impl Fn(MemberFailure) -> bool) {
        self.failures.lock().extract_if(handle..=handle, |_, failure| is_obsolete(*failure)).for_each(drop);
    }

    pub(super) fn failed_mutations(&self) -> Vec<(ChunkHandle, MemberFailure)> {
        self.failures.lock().iter().map(|(handle, failure)| (*handle, *failure)).collect()
    }

    pub(super) fn failures_to_report(&self) -> Vec<pb::MemberFailure> {
        let mut all = self.failed_mutations();
        all.extend(self.failed_reads.lock().iter().map(|(handle, (failure, _))| (*handle, *failure)));
        let message = |(handle, MemberFailure { version, server }): (ChunkHandle, _)| pb::MemberFailure {
            handle: handle.raw(),
            version: version.raw(),
            server: server.raw(),
        };
        all.into_iter().map(message).collect()
    }

    /// If reads of a chunk still fail, the next one adds it again.
    pub(super) fn drop_old(&self, now: Moment) {
        self.lease_uses.lock().retain(|_, (_, at)| now.since(*at) < 2 * USE_PERIOD);
        self.failed_reads.lock().retain(|_, (_, at)| now.since(*at) < DOUBT_AGE);
    }

    pub(crate) fn count_deleted(&self, replicas: usize) {
        self.deleted_count.fetch_add(replicas as u64, Ordering::Relaxed);
    }

    pub(crate) fn log_deleted_count(&self) {
        let replicas = self.deleted_count.swap(0, Ordering::Relaxed);
        if replicas > 0 {
            tracing::info!(replicas, "replicas or shards deleted");
        }
    }
}
