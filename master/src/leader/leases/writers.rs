//! Knows which chunks clients may be writing, and keeps new writers away from files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, EntryId};
use gfs_proto::time::{Clock, Moment};
use gfs_state::Chunk;
use gfs_state::lookup::read;
use parking_lot::Mutex;

use crate::cluster::Reign;
use crate::leader::grants::driver::LEASE;
use crate::leader::grants::start::Grants;
use crate::leader::shared::interfaces::Log;

/// A client with a slow clock may use a lease for this long after its end.
pub(crate) const LEASE_GRACE: Duration = gfs_proto::limits::LEASE_GRACE;
/// Maximum number of chunks for which the time of the last lease is kept.
pub(crate) const LEASE_TIMES_MAX: usize = 100_000;

/// When a client last got a lease on each chunk, by the monotonic clock. The state only has the end of the lease by the
/// wall clock, which may jump. A client uses its lease for the full duration, whatever the wall clock shows.
#[derive(Debug, Default)]
pub(crate) struct LeaseTimes {
    by_chunk: BTreeMap<ChunkHandle, Moment>,
    /// For chunks that are not in `by_chunk`: the latest time at which a client may have got a lease.
    others: Moment,
}

impl LeaseTimes {
    pub(crate) fn record(&mut self, handle: ChunkHandle, now: Moment) {
        if self.by_chunk.len() >= LEASE_TIMES_MAX {
            self.by_chunk.retain(|_, leased_at| now.since(*leased_at) < LEASE + LEASE_GRACE);
            // If more than half of the entries are too recent to be removed, forget all of them. Otherwise
            // the table would soon be full again, and be searched again.
            if self.by_chunk.len() > LEASE_TIMES_MAX / 2 {
                self.by_chunk.clear();
                self.others = now;
            }
        }
        self.by_chunk.insert(handle, now);
    }

    /// The latest moment at which a client may have got a lease on this chunk.
    pub(crate) fn last_lease_time(&self, handle: ChunkHandle) -> Moment {
        self.by_chunk.get(&handle).copied().unwrap_or_default().max(self.others)
    }
}

/// Files that get no new leases until this is dropped.
pub(crate) struct LeaseBlock {
    writers: Arc<Writers>,
    files: BTreeSet<EntryId>,
}

impl Drop for LeaseBlock {
    fn drop(&mut self) {
        let mut blocked = self.writers.blocked.lock();
        for file in &self.files {
            if let Some(count) = blocked.get_mut(file) {
                *count -= 1;
                if *count == 0 {
                    blocked.remove(file);
                }
            }
        }
    }
}

/// A tree that gets no new leases until this is dropped.
pub(crate) struct TreeBlock<'a>(&'a Writers);

impl Drop for TreeBlock<'_> {
    fn drop(&mut self) {
        *self.0.blocked_tree.lock() = None;
    }
}

/// Which files get no new leases, and when clients last got one.
pub(crate) struct Writers {
    clock: Arc<dyn Clock>,
    grants: Arc<Grants>,
    /// Files that get no new leases, each with the number of its [`LeaseBlock`]s.
    blocked: Mutex<BTreeMap<EntryId, usize>>,
    /// The files below this entry get no new leases either.
    blocked_tree: Mutex<Option<EntryId>>,
    lease_times: Mutex<LeaseTimes>,
}

impl Writers {
    pub(crate) fn new(clock: Arc<dyn Clock>, grants: Arc<Grants>) -> Self {
        Self {
            clock,
            grants,
            blocked: Mutex::default(),
            blocked_tree: Mutex::default(),
            lease_times: Mutex::default(),
        }
    }

    /// Stops new leases on these files until the returned `LeaseBlock` is dropped.
    pub(crate) fn block_leases(self: &Arc<Self>, files: BTreeSet<EntryId>) -> LeaseBlock {
        let mut blocked = self.blocked.lock();
        for file in &files {
            *blocked.entry(*file).or_default() += 1;
        }
        drop(blocked);
        LeaseBlock { writers: self.clone(), files }
    }

    /// There is only one at a time, for the running snapshot.
    pub(crate) fn block_tree(&self, top: EntryId) -> TreeBlock<'_> {
        *self.blocked_tree.lock() = Some(top);
        TreeBlock(self)
    }

    pub(crate) fn blocked_tree(&self) -> Option<EntryId> {
        *self.blocked_tree.lock()
    }

    pub(crate) fn is_blocked(&self, file: EntryId) -> bool {
        self.blocked.lock().contains_key(&file)
    }

    /// Call this before a client gets a lease on the chunk.
    pub(crate) fn record_lease(&self, handle: ChunkHandle) {
        self.lease_times.lock().record(handle, self.clock.moment());
    }

    /// The latest moment at which a client may have got a lease on one of these chunks.
    pub(crate) fn last_lease_time(&self, chunks: &BTreeSet<ChunkHandle>) -> Moment {
        let times = self.lease_times.lock();
        chunks.iter().map(|handle| times.last_lease_time(*handle)).max().unwrap_or_default()
    }

    /// Whether a client may be writing a chunk or may be about to write it.
    pub(crate) fn may_have_writer(&self, reign: &Reign, chunk: &Chunk) -> bool {
        chunk.pending.is_some() || self.is_lease_usable(reign, chunk) || self.grants.is_running(chunk.handle)
    }

    /// Whether the lease of a chunk may still be used.
    fn is_lease_usable(&self, reign: &Reign, chunk: &Chunk) -> bool {
        let Some(lease) = &chunk.lease else { return false };
        let has_ended = lease.expires_at.plus(LEASE_GRACE).since(self.clock.wall()).is_zero();
        // Guard T17: the wall clock may have jumped forward while a client still uses the lease. Earlier
        // leaders may have given leases up to the start of this reign.
        let leased_at = self.lease_times.lock().last_lease_time(chunk.handle).max(reign.started);
        !has_ended || self.clock.moment().since(leased_at) < LEASE + LEASE_GRACE
    }
}

/// Whether the leader may grant or extend a lease on a chunk without a client's request. It may not if the file
/// is immutable, or was deleted, alone or with its directory, and no session keeps the file open with `Hold`.
pub(crate) fn is_file_writable(log: &dyn Log, chunk: &Chunk) -> bool {
    let view = log.view();
    read::entry(&*view, chunk.file).map_or(true, |file| read::check_is_writable(&*view, &file).is_ok())
}
