//! Ends the leases of a file before it is deleted or replaced, so that no write to it is acknowledged
//! afterwards (GFS §3.1, §4.4; docs/develop/decisions/0015; traps T14, T17).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt, stream};
use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId};
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use gfs_state::lookup::read;
use gfs_state::namespace::snapshot::list_snapshot_content;
use gfs_state::namespace::snapshot_cut::{LeaseSearch, WATCHED_PAGE_ROWS};
use gfs_state::{Chunk, Rejected};
use parking_lot::Mutex;

use crate::cluster::Reign;
use crate::leader::grants::driver::LEASE;
use crate::leader::grants::start::{Grants, REVOKE_TIMEOUT};
use crate::leader::leases::writers::{LEASE_GRACE, LeaseBlock, Writers};
use crate::leader::shared::context::Context;

/// Maximum number of files in `Unlinks::waited`. At this size the map is cleared, so these deletions restart
/// their wait for the leases to expire.
const WAITED_MAX: usize = 10_000;
/// Number of chunks of a file that are read at once.
const CHUNKS_PAGE: usize = 1000;
/// Number of files of a deleted tree whose leases are ended at the same time.
const ENDED_AT_ONCE: usize = 64;

pub(crate) struct Unlinks {
    context: Arc<Context>,
    grants: Arc<Grants>,
    writers: Arc<Writers>,
    /// Files whose deletion waits for unreachable servers, and since when.
    waited: Mutex<BoundedCache<EntryId, Moment, WAITED_MAX>>,
}

impl Unlinks {
    pub(crate) fn new(context: Arc<Context>, grants: Arc<Grants>, writers: Arc<Writers>) -> Self {
        Self { context, grants, writers, waited: Mutex::default() }
    }

    /// Restarts each deletion's wait for leases to expire: another leader may have given out new ones meanwhile.
    pub(crate) fn begin_reign(&self) {
        self.waited.lock().clear();
    }

    /// Ends every lease on a file and gives out no new one until the returned `LeaseBlock` is dropped. If the file
    /// was not written lately, the call only reads the state. Does nothing for a directory.
    ///
    /// # Errors
    /// [`Error::GrantPending`] if the grants take longer than a request may. They continue, so a later
    /// attempt succeeds. If servers can't be reached, every attempt fails until all leases that clients got
    /// have certainly ended.
    pub(crate) async fn end_and_block_leases(&self, reign: &Reign, file: EntryId) -> Result<LeaseBlock> {
        let block = self.writers.block_leases(BTreeSet::from([file]));
        let ending = self.grants.revoke_leases(reign, self.chunks_in_use(reign, file)?);
        let left = match tokio::time::timeout(REVOKE_TIMEOUT, ending).await {
            Ok(Ok(())) => BTreeSet::new(),
            Ok(Err(_)) | Err(_) => self.chunks_in_use(reign, file)?,
        };
        // Only confirmed chunks matter: no client ever got a lease on a chunk that was never confirmed.
        let Some(handle) = left.iter().copied().find(|handle| self.has_confirmed_version(*handle)) else {
            self.waited.lock().remove(&file);
            return Ok(block);
        };
        let has_ended = self.start_or_check_lease_wait(file, &left);
        if has_ended { Ok(block) } else { Err(Error::GrantPending { handle }) }
    }

    /// Ends the leases of a deleted file, or of the files below a deleted directory, unless a session keeps them open.
    pub(crate) async fn end_leases_if_deleted(&self, reign: &Reign, entry: EntryId) -> Result<()> {
        let has_files = {
            let view = self.context.log.view();
            read::entry(&*view, entry).is_ok_and(|found| found.is_directory())
                && !read::is_empty(&*view, entry)
        };
        let files = if has_files { self.leased_files_below(entry).await? } else { BTreeSet::from([entry]) };
        let end = |file| async move {
            if !read::has_path_or_is_held(&*self.context.log.view(), file)? {
                self.end_and_block_leases(reign, file).await?;
            }
            Ok(())
        };
        // All are tried, so that the waits for unreachable servers run side by side.
        let ended: Vec<Result<()>> =
            stream::iter(files).map(end).buffer_unordered(ENDED_AT_ONCE).collect().await;
        ended.into_iter().collect()
    }

    async fn leased_files_below(&self, directory: EntryId) -> Result<BTreeSet<EntryId>> {
        let small_tree = {
            let view = self.context.log.view();
            read::entry(&*view, directory).and_then(|top| list_snapshot_content(&*view, top))
        };
        // The search costs as much as all recent writes of the cluster.
        if let Ok(tree) = small_tree {
            let leased =
                tree.chunks.iter().filter(|(_, chunk)| chunk.lease.is_some() || chunk.pending.is_some());
            return Ok(leased.map(|(file, _)| *file).collect());
        }
        let (mut search, mut files) = (LeaseSearch::new(directory), BTreeSet::new());
        while !search.is_done() {
            {
                let view = self.context.log.view();
                for handle in search.next_page(&*view, WATCHED_PAGE_ROWS)? {
                    files.insert(read::chunk(&*view, handle)?.file);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(files)
    }

    /// Revokes the leases of a file, also those that have run out, and gives out no new one until the returned `LeaseBlock`
    /// is dropped. After [`Error::GrantPending`], the grants continue, so a later attempt succeeds.
    pub(crate) async fn revoke_and_block_leases(&self, reign: &Reign, file: EntryId) -> Result<LeaseBlock> {
        let block = self.writers.block_leases(BTreeSet::from([file]));
        let chunks = self.chunks_that(file, |chunk| chunk.lease.is_some() || chunk.pending.is_some())?;
        let handle = chunks.first().copied().unwrap_or_default();
        match tokio::time::timeout(REVOKE_TIMEOUT, self.grants.revoke_leases(reign, chunks)).await {
            Ok(revoked) => revoked.map(|()| block).map_err(|(_, error)| error),
            Err(_) => Err(Error::GrantPending { handle }),
        }
    }

    fn has_confirmed_version(&self, handle: ChunkHandle) -> bool {
        self.context.chunk(handle).is_ok_and(|chunk| chunk.confirmed != ChunkVersion::NONE)
    }

    /// Whether every lease on the chunks `in_use` has certainly expired: a lease's duration must have passed since the
    /// first attempt to delete the file, and since a client last got a lease (it may have done so between attempts).
    fn start_or_check_lease_wait(&self, file: EntryId, in_use: &BTreeSet<ChunkHandle>) -> bool {
        let now = self.context.clock.moment();
        let leased_at = self.writers.last_lease_time(in_use);
        let begun = *self.waited.lock().get_or_insert_with(file, || now);
        now.since(begun.max(leased_at)) >= LEASE + LEASE_GRACE
    }

    /// The chunks of a file that a client may be writing or may be about to write. Chunks with a pending
    /// grant count, because the previous primary may not know of the grant yet.
    fn chunks_in_use(&self, reign: &Reign, file: EntryId) -> Result<BTreeSet<ChunkHandle>> {
        self.chunks_that(file, |chunk| self.writers.may_have_writer(reign, chunk))
    }

    fn chunks_that(
        &self,
        file: EntryId,
        is_wanted: impl Fn(&Chunk) -> bool,
    ) -> Result<BTreeSet<ChunkHandle>> {
        let view = self.context.log.view();
        let mut found = BTreeSet::new();
        let mut from = 0;
        loop {
            let page = match read::file_chunks(&*view, file, ChunkIndex::from_raw(from), CHUNKS_PAGE) {
                Ok(page) => page,
                Err(Rejected::NotAFile { .. } | Rejected::NoSuchEntry { .. }) => return Ok(found),
                Err(rejected) => return Err(rejected.into()),
            };
            found.extend(page.iter().filter(|(_, chunk)| is_wanted(chunk)).map(|(_, chunk)| chunk.handle));
            match page.last() {
                Some((index, _)) if page.len() == CHUNKS_PAGE => from = index.raw() + 1,
                Some(_) | None => return Ok(found),
            }
        }
    }
}
