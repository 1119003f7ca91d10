//! The leader's part of snapshots (GFS §3.4; docs/develop/decisions/0013): it revokes the leases on the files to copy.
//! The replicated state refuses to copy a chunk that may still be written.
//!
//! Snapshots of large trees are built in steps (docs/develop/decisions/0014). Their progress is in the replicated state,
//! so a new leader continues where the old one stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, EntryId};
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use gfs_state::chunks::copy_on_write::is_read_only;
use gfs_state::lookup::{cut, read};
use gfs_state::namespace::cut_search;
use gfs_state::namespace::large_snapshot::{BUILD_ROWS_MAX, writable_chunks_ahead};
use gfs_state::namespace::snapshot::list_snapshot_content;
use gfs_state::namespace::snapshot_cut::{DROPPED_ROWS_MAX, LeaseSearch, WATCHED_PAGE_ROWS};
use gfs_state::schema::command::CUT_LEASES_LEVEL;
use gfs_state::{Applied, Command, Rejected, SnapshotBuild};
use parking_lot::Mutex;

use crate::cluster::Reign;
use crate::leader::grants::start::{Grants, REVOKE_TIMEOUT};
use crate::leader::leases::writers::{LeaseBlock, Writers};
use crate::leader::shared::context::Context;

/// Maximum time that one tick spends on a snapshot.
const TURN: Duration = Duration::from_secs(1);
/// A snapshot is abandoned if it makes no progress for this long, because a chunk's lease can't be revoked or the
/// masters' disks are nearly full. This is long enough for the leader to replace a lost chunkserver meanwhile.
pub(crate) const STUCK_MAX: Duration = Duration::from_secs(60);

/// How long writers wait for the cut of a large snapshot. If that is too short to revoke their leases, they go on for as long,
/// and the next attempt gets twice the time.
const CUT_WAIT: ExponentialBackoff = ExponentialBackoff::new(Duration::from_millis(700), Duration::MAX);
const CUT_ATTEMPTS: u32 = 5;
/// With more leases in the source than this, they are revoked once while writers go on. Most of them are idle.
const CUT_LEASES_MAX: usize = 128;
/// Number of watched chunks that one command examines before the cut. All other changes wait for that command.
const CUT_STEP_ROWS: u32 = 2048;

/// Prepares snapshots, and builds the large ones.
pub(crate) struct Snapshots {
    context: Arc<Context>,
    grants: Arc<Grants>,
    writers: Arc<Writers>,
    /// Set while the running snapshot makes no progress: its root entry, and the time since which it is stuck.
    stuck: Mutex<Option<(EntryId, Moment)>>,
}

impl Snapshots {
    pub(crate) fn new(context: Arc<Context>, grants: Arc<Grants>, writers: Arc<Writers>) -> Self {
        Self { context, grants, writers, stuck: Mutex::default() }
    }

    pub(crate) fn begin_reign(&self) {
        *self.stuck.lock() = None;
    }

    /// Revokes every lease on the files that a snapshot of this entry covers, and finishes their pending
    /// grants. The files get no new leases until the returned `LeaseBlock` is dropped.
    /// After [`Error::GrantPending`], the grants continue in the background, so a later attempt succeeds.
    pub(crate) async fn revoke_and_block_leases_below(
        &self,
        reign: &Reign,
        source: EntryId,
    ) -> Result<LeaseBlock> {
        let (files, chunks) = {
            let view = self.context.log.view();
            let covered = list_snapshot_content(&*view, read::entry(&*view, source)?)?;
            let mut writable = BTreeSet::new();
            for (_, chunk) in &covered.chunks {
                if !is_read_only(&*view, chunk)? {
                    writable.insert(chunk.handle);
                }
            }
            let files = covered.entries.iter().filter(|entry| entry.is_file()).map(|entry| entry.id);
            (files.collect(), writable)
        };
        let block = self.writers.block_leases(files);
        let first = chunks.first().copied().unwrap_or_default();
        match tokio::time::timeout(REVOKE_TIMEOUT, self.grants.revoke_leases(reign, chunks)).await {
            Ok(revoked) => revoked.map(|()| block).map_err(|(_, error)| error),
            Err(_) => Err(Error::GrantPending { handle: first }),
        }
    }

    pub(crate) async fn continue_large_snapshot(&self, reign: &Reign) -> Result<()> {
        let begun = self.context.clock.moment();
        let mut expects_leases = true;
        while !reign.over.is_cancelled() && self.context.clock.moment().since(begun) < TURN {
            let (build, cut) = {
                let view = self.context.log.view();
                (read::running_snapshot(&*view)?, cut::current(&*view)?)
            };
            let goes_on = match (build, cut) {
                (None, None) => false,
                (None, Some(_)) => self
                    .context
                    .log
                    .propose(Command::DropSavedRows { limit: DROPPED_ROWS_MAX })
                    .await?
                    .is_ok(),
                (Some(build), _) if self.context.log.check_room_to_grow().is_err() => {
                    // Fail early: don't revoke leases for a step that would be refused.
                    tracing::debug!("snapshot waits for room on the masters' disks");
                    self.abandon_if_stuck(&build, ChunkHandle::default()).await?
                }
                (Some(build), Some(cut)) if !cut.is_made => self.make_cut(reign, &build).await?,
                (Some(build), _) => self.build_next_step(reign, &build, &mut expects_leases).await?,
            };
            if !goes_on {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Returns whether another step may follow.
    async fn make_cut(&self, reign: &Reign, build: &SnapshotBuild) -> Result<bool> {
        let revoke_and_cut = async |limit: u32| loop {
            let leased = self.leased_chunks(build.source).await?;
            if let Err((handle, _)) = self.grants.revoke_leases(reign, leased).await {
                return Ok::<_, Error>(Some(handle));
            }
            // A lease that was on its way may have come meanwhile.
            if self.propose_cut(build.root, limit).await?.is_none() {
                return Ok(None);
            }
        };
        for attempt in 0..CUT_ATTEMPTS {
            let wait = CUT_WAIT.pause_after(attempt);
            // Each directory that is moved into the source restarts the search, so the last attempt takes a single step.
            let limit = if attempt + 1 < CUT_ATTEMPTS { CUT_STEP_ROWS } else { u32::MAX };
            self.search_ahead(build.root).await?;
            let leased = self.leased_chunks(build.source).await?;
            let many = Some(leased).filter(|leased| leased.len() > CUT_LEASES_MAX).unwrap_or_default();
            if let Err((handle, _)) = self.grants.revoke_leases(reign, many).await {
                return self.abandon_if_stuck(build, handle).await;
            }
            let block = self.writers.block_tree(build.source);
            let outcome = tokio::time::timeout(wait, revoke_and_cut(limit)).await;
            drop(block);
            match outcome.ok().transpose()? {
                Some(None) => {
                    *self.stuck.lock() = None;
                    return Ok(true);
                }
                Some(Some(handle)) => {
                    tokio::time::sleep(wait).await;
                    return self.abandon_if_stuck(build, handle).await;
                }
                None => tokio::time::sleep(wait).await,
            }
        }
        let first = self.leased_chunks(build.source).await?.pop_first();
        self.abandon_if_stuck(build, first.unwrap_or_default()).await
    }

    /// Advances the replicated search for leases while writers go on. Ends early if the search is set back, which could
    /// happen again and again.
    async fn search_ahead(&self, root: EntryId) -> Result<()> {
        if read::cluster_level(&*self.context.log.view())? < CUT_LEASES_LEVEL {
            return Ok(());
        }
        let mut position = cut_search::position(&*self.context.log.view())?;
        while position.as_deref() != Some(cut_search::END.as_slice()) {
            let step = Command::BuildSnapshot { root, limit: cut_search::SEARCH_ONLY };
            let is_refused = self.context.log.propose(step).await?.is_err();
            let reached = cut_search::position(&*self.context.log.view())?;
            if is_refused || reached <= position {
                break;
            }
            position = reached;
        }
        Ok(())
    }

    /// Takes steps until the cut is made or the snapshot has ended, or returns a chunk whose lease is in the way.
    async fn propose_cut(&self, root: EntryId, limit: u32) -> Result<Option<ChunkHandle>> {
        loop {
            let applied = self.context.log.propose(Command::BuildSnapshot { root, limit }).await?;
            let Ok(Applied::Built { more: true, still_writable, .. }) = applied else { return Ok(None) };
            if still_writable.is_some() || cut::active(&*self.context.log.view())?.is_some() {
                return Ok(still_writable);
            }
        }
    }

    /// May miss a lease that is granted meanwhile. The command that makes the cut checks again.
    async fn leased_chunks(&self, source: EntryId) -> Result<BTreeSet<ChunkHandle>> {
        let mut search = LeaseSearch::resume(&*self.context.log.view(), source)?;
        let mut leased = self.listed_leases(source).await?;
        loop {
            leased.extend(search.next_page(&*self.context.log.view(), WATCHED_PAGE_ROWS)?);
            if search.is_done() {
                return Ok(leased);
            }
            tokio::task::yield_now().await;
        }
    }

    /// The leases that the replicated search has found, and that have not ended.
    async fn listed_leases(&self, source: EntryId) -> Result<BTreeSet<ChunkHandle>> {
        let (mut after, mut leased) = (None, BTreeSet::new());
        loop {
            let page = cut_search::listed_chunks(&*self.context.log.view(), after, WATCHED_PAGE_ROWS)?;
            after = page.get(WATCHED_PAGE_ROWS - 1).copied();
            for handle in page {
                if cut_search::is_leased(&*self.context.log.view(), source, handle)? {
                    leased.insert(handle);
                }
            }
            if after.is_none() {
                return Ok(leased);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Takes one step of a snapshot. Returns whether another step may follow.
    ///
    /// The search for leases costs as much as the step, so it is made only if the last step has met some. That is safe,
    /// because a step stops at a chunk that may still be written.
    async fn build_next_step(
        &self,
        reign: &Reign,
        build: &SnapshotBuild,
        expects_leases: &mut bool,
    ) -> Result<bool> {
        let ahead = if *expects_leases {
            writable_chunks_ahead(&*self.context.log.view(), build)?
        } else {
            Vec::new()
        };
        let (files, chunks) = ahead.iter().copied().unzip();
        // Guard snapshot_under_lease: clients get no lease on these files until this step of the snapshot is done.
        let block = self.writers.block_leases(files);
        if let Err((handle, error)) = self.grants.revoke_leases(reign, chunks).await {
            tracing::debug!(%handle, %error, "snapshot waits until a lease is revoked");
            drop(block);
            return self.abandon_if_stuck(build, handle).await;
        }
        let command = Command::BuildSnapshot { root: build.root, limit: BUILD_ROWS_MAX };
        let applied = match self.context.log.propose(command).await? {
            Ok(applied) => applied,
            // The snapshot has ended meanwhile.
            Err(Rejected::NoSuchEntry { .. }) => return Ok(false),
            Err(rejected) => return Err(rejected.into()),
        };
        *self.stuck.lock() = None;
        *expects_leases =
            !ahead.is_empty() || matches!(applied, Applied::Built { still_writable: Some(_), .. });
        if applied == (Applied::Built { rows: 0, more: false, still_writable: None }) {
            tracing::info!(source = %build.source, copy = %build.root, rows = build.rows, "snapshot built");
        }
        Ok(true)
    }

    async fn abandon_if_stuck(&self, build: &SnapshotBuild, handle: ChunkHandle) -> Result<bool> {
        let now = self.context.clock.moment();
        let since = {
            let mut stuck = self.stuck.lock();
            stuck.take_if(|(root, _)| *root != build.root);
            stuck.get_or_insert((build.root, now)).1
        };
        if now.since(since) >= STUCK_MAX {
            let source = build.source;
            if handle == ChunkHandle::default() {
                tracing::info!(%source, "snapshot abandoned: the masters' disks are nearly full");
            } else {
                tracing::info!(%source, %handle, "snapshot abandoned: can't revoke the lease of this chunk");
            }
            self.context.log.propose(Command::AbandonSnapshot { root: build.root, handle }).await??;
        }
        Ok(false)
    }
}
