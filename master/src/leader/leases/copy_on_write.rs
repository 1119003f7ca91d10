//! Copies a chunk under a new handle: before a chunk that a snapshot shares is written (GFS §3.4;
//! docs/develop/decisions/0013), and when a truncation shortens it. Each server of the chunk copies its own replica.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gfs_plan::health::ReplicaState;
use gfs_proto::blocks::BlockSet;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, fault, pb};
use gfs_state::chunks::copy_on_write::is_shared;
use gfs_state::lookup::{frozen, read};
use gfs_state::schema::command::SHARED_FILES_LEVEL;
use gfs_state::schema::reply::GrantRule;
use gfs_state::{Applied, Chunk, Command, Rejected};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cluster::{Reign, corrupt_in_all};
use crate::leader::busy_error;
use crate::leader::grants::forms::pieces::PieceOrders;
use crate::leader::grants::forms::{DecodePurpose, decode_on_servers};
use crate::leader::grants::options::GrantOptions;
use crate::leader::grants::restored_forms::may_have_other_form;
use crate::leader::grants::start::Grants;
use crate::leader::shared::context::Context;
use crate::leader::shared::errors::explain_if_frozen;
use crate::leader::shared::interfaces::Log;
use crate::leader::shared::single_flight::{OutcomeReceiver, SharedTasks, wait_for_outcome};

/// Maximum number of copies under way at one time. For each copy, every server of the chunk reads and writes a replica.
const COPIES_MAX: usize = 64;
/// Maximum number of handles reserved for unfinished copies. The sweep (garbage collection) keeps their replicas,
/// because the state may get these chunks later.
const RESERVED_MAX: usize = 10_000;
/// Maximum number of chunks made by copy on write or truncation whose first grant one tick retries.
const DETACHED_MAX: usize = 256;

/// How long a truncation waits for the deletion of the old chunk, and how often it looks.
const DELETION_TIMEOUT: Duration = Duration::from_millis(700);
const DELETION_POLL: Duration = Duration::from_millis(5);

/// The place of a chunk: its file and its index in that file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ChunkPosition {
    pub(crate) file: EntryId,
    pub(crate) index: ChunkIndex,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CopySource<'a> {
    pub(crate) chunk: &'a Chunk,
    /// The version that the chunk's servers have stored.
    pub(crate) version: ChunkVersion,
    /// How many bytes to copy from the beginning; `None` copies all.
    pub(crate) length: Option<u32>,
    /// The file and index at which the copy replaces the original.
    pub(crate) position: ChunkPosition,
    /// Pushed data that follows `length` in the copy.
    pub(crate) appended: Option<&'a pb::WriteMeta>,
}

pub(crate) fn chunk_at(log: &dyn Log, position: ChunkPosition) -> Result<Chunk> {
    let ChunkPosition { file, index } = position;
    let chunks = read::file_chunks(&*log.view(), file, index, 1)?;
    let missing = || Error::NotFound { what: format!("chunk {index} of file {file}") };
    chunks.into_iter().next().map(|(_, chunk)| chunk).ok_or_else(missing)
}

pub(crate) struct Copies {
    context: Arc<Context>,
    grants: Arc<Grants>,
    running: SharedTasks<ChunkPosition, ()>,
    /// Handles of unfinished copies. Their replicas are not garbage, although the state has no such chunk (trap T16).
    reserved: Mutex<BTreeSet<ChunkHandle>>,
    /// The part of `reserved` for which we don't know whether the command that adds the copy was committed.
    undecided: Mutex<BTreeSet<ChunkHandle>>,
    /// Chunks made by copy on write or truncation that still referred to their original at the last tick.
    attached: Mutex<BTreeSet<ChunkHandle>>,
    /// Asks the sweep for a step before its next tick.
    pub(crate) wants_sweep: Notify,
}

impl Copies {
    pub(crate) fn new(context: Arc<Context>, grants: Arc<Grants>) -> Self {
        let running = SharedTasks::new(context.tasks.clone());
        let (reserved, undecided, attached) = Default::default();
        Self { context, grants, running, reserved, undecided, attached, wants_sweep: Notify::new() }
    }

    /// Releases the handles that were reserved for copies in earlier reigns. That is safe: a new leader applies the
    /// log before its first sweep, so the sweep sees which of those copies were committed.
    pub(crate) fn begin_reign(&self) {
        self.reserved.lock().clear();
        self.undecided.lock().clear();
    }

    /// Whether a copy under this handle may be under way.
    pub(crate) fn is_reserved(&self, handle: ChunkHandle) -> bool {
        self.reserved.lock().contains(&handle)
    }

    /// Releases a handle, because the copy under this handle is in the state or never will be.
    pub(crate) fn release_handle(&self, handle: ChunkHandle) {
        // Guard swept_with_old_view: the sweep holds this lock while it uses a view, which may not have the copy yet.
        self.context.soft.with(|_, _, _| self.reserved.lock().remove(&handle));
        self.undecided.lock().remove(&handle);
    }

    /// Keeps a handle reserved until [`Self::release_undecided_handles`] runs. Call this if the command that adds the
    /// copy got no answer: it may still be committed, so the copy's replicas must not be deleted yet.
    pub(crate) fn release_handle_later(&self, handle: ChunkHandle) {
        self.undecided.lock().insert(handle);
    }

    /// Releases the handles whose commands had no answer, so that the copies of failed ones become garbage.
    pub(crate) async fn release_undecided_handles(&self) -> Result<()> {
        let handles = self.undecided.lock().clone();
        if !handles.is_empty() {
            // This command is only a barrier, and its handle stays unused. Once it is applied, every command that
            // was proposed earlier is either applied or lost for good.
            self.context.log.propose(Command::ReserveChunk {}).await??;
            handles.into_iter().for_each(|handle| self.release_handle(handle));
        }
        Ok(())
    }

    /// The chunk at an index of a file. If other files share the chunk, it is copied first, and the copy is returned.
    ///
    /// # Cancel safety
    /// The copy continues without the caller.
    pub(crate) async fn copy_if_shared(
        self: &Arc<Self>,
        reign: &Reign,
        position: ChunkPosition,
        handle: ChunkHandle,
    ) -> Result<ChunkHandle> {
        // Don't trust `handle`: if the client has repeated a request, the handle comes from the saved first reply. The
        // chunk may have been copied on write since, and the old handle may now belong only to the snapshot.
        let present = chunk_at(&*self.context.log, position)?;
        if !self.needs_copy(&present, position.file)? {
            return Ok(present.handle);
        }
        // Fail early: check that the state would accept the copy.
        {
            let view = self.context.log.view();
            frozen::check_not_frozen(&*view, position.file)
                .map_err(|rejected| explain_if_frozen(&*view, rejected))?;
        }
        wait_for_outcome(self.start_copy(reign, position)?).await?;
        let chunk = chunk_at(&*self.context.log, position)?;
        // By now, another snapshot may share the new chunk.
        if self.needs_copy(&chunk, position.file)? {
            Err(Error::GrantPending { handle })
        } else {
            Ok(chunk.handle)
        }
    }

    /// Whether a chunk must not be written in place.
    pub(crate) fn needs_copy(&self, chunk: &Chunk, file: EntryId) -> Result<bool> {
        // Guard backup_has_snapshot: a chunk that was ever shared is copied, too. A backup may still have the snapshot, which
        // would show the new writes after a restore. A chunk with gaps is the exception, because its copy may have to wait for a disk.
        let has_gaps = || {
            chunk.coded().is_none()
                && self
                    .context
                    .soft
                    .with(|cluster, _, _| cluster.on_bad_disks.with_gaps().contains(&chunk.handle))
        };
        Ok(is_shared(&*self.context.log.view(), chunk, file)? || (chunk.history.was_shared && !has_gaps()))
    }

    fn start_copy(self: &Arc<Self>, reign: &Reign, position: ChunkPosition) -> Result<OutcomeReceiver<()>> {
        let copies = self.clone();
        let own_reign = reign.clone();
        let copy = async move {
            let ChunkPosition { file, index } = position;
            let copied = copies.copy_on_write(&own_reign, position).await;
            copied
                .inspect_err(|error| tracing::debug!(%file, %index, %error, "copying a shared chunk failed"))
        };
        let is_full = |running| running >= COPIES_MAX || self.reserved.lock().len() >= RESERVED_MAX;
        let outcome = self.running.join_or_spawn(reign, position, is_full, copy);
        outcome.ok_or_else(|| busy_error("the leader", "too many chunks are being copied"))
    }

    /// Copies a shared chunk locally on each of its servers. In the file, the copy replaces the shared chunk.
    async fn copy_on_write(&self, reign: &Reign, position: ChunkPosition) -> Result<()> {
        let mut shared = chunk_at(&*self.context.log, position)?;
        if !self.needs_copy(&shared, position.file)? {
            return Ok(());
        }
        // Restored masters may name pieces that lack later writes, until a grant has found the newest content.
        if may_have_other_form(&self.context, &shared)? {
            self.grants.run_or_await_grant(reign, shared.handle, GrantOptions::read_only()).await?;
        }
        // This also waits for other grants of the chunk, such as those of a repair or of another file's copy on write.
        self.grants.revoke_lease(reign, shared.handle).await?;
        shared = self.context.chunk(shared.handle)?;
        let copy = self.reserve_handle().await?;
        let proposed = self.copy_and_commit(reign, position, &shared, copy).await;
        if matches!(proposed, Err(Error::Unavailable { .. })) {
            self.release_handle_later(copy);
        } else {
            self.release_handle(copy);
        }
        proposed?;
        tracing::debug!(old = %shared.handle, %copy, file = %position.file, index = %position.index, "shared chunk copied");
        Ok(())
    }

    /// Reserves a handle before any server makes a copy, so that the sweep does not delete the copies as garbage.
    pub(crate) async fn reserve_handle(&self) -> Result<ChunkHandle> {
        let reserved = self.context.log.propose(Command::ReserveChunk {}).await??;
        let Applied::Reserved { handle: copy } = reserved else { return Err(Error::internal(reserved)) };
        self.reserved.lock().insert(copy);
        fault::try_reach("leader::copy_reserved").await?;
        Ok(copy)
    }

    async fn copy_and_commit(
        &self,
        reign: &Reign,
        position: ChunkPosition,
        shared: &Chunk,
        copy: ChunkHandle,
    ) -> Result<()> {
        // Trap T16: only confirmed members with a whole replica make a copy.
        let (holders, since) = self
            .context
            .soft
            .with(|cluster, _, now| (cluster.usable_current_members(shared, &BTreeSet::new(), now), now));
        let holders: Vec<ServerId> = holders.into_iter().map(|(server, _)| server).collect();
        let original =
            CopySource { chunk: shared, version: shared.version, length: None, position, appended: None };
        let members = self.copy_replicas(reign, original, copy, &holders).await?;
        let ChunkPosition { file, index } = position;
        let Chunk { handle: old, version, .. } = *shared;
        fault::try_reach("leader::copied").await?;
        let command = Command::CopyChunk { file, index, old, version, copy, members: members.clone() };
        match self.context.log.propose(command).await? {
            // The chunk has changed since it was copied. The caller tries again with the new content.
            Err(
                Rejected::Frozen { .. }
                | Rejected::VersionMismatch { .. }
                | Rejected::NoSuchChunk { .. }
                | Rejected::BadGrant { rule: GrantRule::Copy {} | GrantRule::BaseConfirmed {} },
            ) => return Err(Error::GrantPending { handle: old }),
            decided => decided.map(drop)?,
        }
        self.record_copy_holders(copy, &members, since);
        Ok(())
    }

    /// Tells the soft state which servers have made a copy. Otherwise the chunk would seem lost until they report it.
    pub(crate) fn record_copy_holders(&self, copy: ChunkHandle, members: &[ServerId], since: Moment) {
        self.context.soft.with(|cluster, view, now| {
            cluster.record_adoption(copy, ChunkVersion::NONE.next(), members, since);
            cluster.refresh_chunk(copy, view, now);
        });
    }

    /// Lets the given servers copy their replicas of a chunk, and returns the servers that succeeded. Each
    /// server checks the version and the checksums itself. A coded chunk is decoded instead, on any servers.
    pub(crate) async fn copy_replicas(
        &self,
        reign: &Reign,
        original: CopySource<'_>,
        copy: ChunkHandle,
        holders: &[ServerId],
    ) -> Result<Vec<ServerId>> {
        let CopySource { chunk, version, length, position: ChunkPosition { file, index }, appended } =
            original;
        let lost_blocks = self.lost_blocks(&original);
        let request = pb::CopyReplicaRequest {
            head: None,
            handle: chunk.handle.raw(),
            version: version.raw(),
            copy: copy.raw(),
            copy_version: ChunkVersion::NONE.next().raw(),
            length,
            file: file.raw(),
            index: index.raw(),
            appended: appended.cloned(),
            allows_links: read::cluster_level(&*self.context.log.view())? >= SHARED_FILES_LEVEL,
            lost_blocks: lost_blocks.bitmap().to_vec().into(),
        };
        let expected = length.map(|length| length.saturating_add(appended.map_or(0, |meta| meta.length)));
        // Guard original_turned_back: the original stays coded. A write to a copy must not weaken or inflate a snapshot or a
        // locked version.
        if let Some(coded) = chunk.coded() {
            let orders = PieceOrders { context: &self.context, reign, chunk };
            return decode_on_servers(orders, coded, DecodePurpose::Copy(&request), &BTreeSet::new()).await;
        }
        let copying =
            holders.iter().map(|server| self.context.servers.copy_replica(reign, *server, request.clone()));
        let copied = futures::future::join_all(copying).await;
        let mut members = Vec::new();
        let mut bad_block = None;
        for (server, copied) in holders.iter().zip(copied) {
            match copied {
                Ok(copied) if expected.is_none_or(|length| copied == length) => members.push(*server),
                Ok(_) => {
                    let what = format!(
                        "chunkserver {server} runs a release that is too old to copy a chunk as this change requires: upgrade it"
                    );
                    return Err(Error::NotUpgraded { what });
                }
                Err(Error::StaleTerm { .. }) => return Err(Error::NotLeader { leader: None }),
                Err(error @ (Error::Corrupt { .. } | Error::Unreadable { .. })) => bad_block = Some(error),
                Err(error) => tracing::debug!(%server, %copy, %error, "chunkserver failed to copy a replica"),
            }
        }
        // The copy must be on enough disks (docs/develop/decisions/0009). Servers that hold an older replica of the
        // chunk don't count, because they make no copy.
        let enough = chunk.goal.min(read::min_replicas(&*self.context.log.view())?);
        let copies = u32::try_from(members.len()).unwrap_or(u32::MAX);
        if let Some(error) = bad_block.filter(|_| copies < enough) {
            // Only an append fails at a lost block. Otherwise the client tries again, since repair may mend the block.
            if let Error::Corrupt { block, .. } = error
                && lost_blocks.contains(block)
            {
                return Err(Error::Corrupt { handle: chunk.handle, block });
            }
            return Err(Error::unavailable(format!(
                "this change needs a new copy of one of the file's chunks, but that chunk is damaged ({error}): see `gfs fsck`"
            )));
        }
        if copies < enough {
            return Err(Error::NotEnoughServers { wanted: enough, alive: copies });
        }
        if members.len() < chunk.members.len().min(2) {
            return Err(Error::NoReplica { handle: chunk.handle });
        }
        Ok(members)
    }

    /// The blocks that a copy may lack. A member that is silent, or can't read a block for now, may still have it.
    fn lost_blocks(&self, original: &CopySource<'_>) -> BlockSet {
        self.context.soft.with(|cluster, view, now| {
            let mut replicas = cluster.known_replicas(original.chunk, view, now);
            // A truncation deletes the original, also on former members, which may have the only intact block.
            replicas.retain(|it| {
                it.may_have_blocks()
                    || (original.length.is_some() && !it.member && it.state != ReplicaState::Missing)
            });
            for former in replicas.iter_mut().filter(|it| !it.member) {
                former.bad_blocks = cluster.servers.bad_blocks(former.server, original.chunk.handle).cloned();
            }
            corrupt_in_all(replicas.iter())
        })
    }

    /// Starts the first grant of a chunk made by copy on write or truncation. Until this grant, the copy refers to
    /// the original chunk, and that keeps the original from being deleted.
    pub(crate) fn start_detaching_copy(&self, reign: &Reign, copy: ChunkHandle) {
        let grants = self.grants.clone();
        let reign = reign.clone();
        self.context.tasks.spawn(async move {
            let granted = grants.run_or_await_grant(&reign, copy, GrantOptions::read_only()).await;
            if let Err(error) = granted {
                tracing::debug!(%copy, %error, "no grant for a chunk's copy: it still refers to the old chunk");
            }
        });
    }

    /// Waits a short time until the replicas of a chunk that `copy` has replaced are deleted, unless another file still has it.
    pub(crate) async fn await_end_of_original(&self, reign: &Reign, old: ChunkHandle, copy: ChunkHandle) {
        let holders = self.context.chunk(copy).map(|copy| copy.members).unwrap_or_default();
        let is_stored = || {
            self.context.soft.with(|cluster, view, now| {
                cluster.refresh_chunk(old, view, now);
                holders.iter().filter_map(|id| cluster.server(*id)).any(|it| it.replicas.get(old).is_some())
            })
        };
        let deleted = async {
            self.grants.revoke_lease(reign, copy).await.unwrap_or_default();
            while self.context.chunk(old).is_err() && is_stored() {
                self.wants_sweep.notify_one();
                tokio::time::sleep(DELETION_POLL).await;
            }
        };
        tokio::time::timeout(DELETION_TIMEOUT, deleted).await.unwrap_or_default();
    }

    /// Retries the first grant of chunks made by copy on write or truncation that have referred to their original
    /// since the last tick. The earlier attempt has failed, perhaps because servers were down.
    pub(crate) fn detach_remaining_copies(&self, reign: &Reign) -> Result<()> {
        let copies = read::copies_with_origin(&*self.context.log.view(), DETACHED_MAX)?;
        let before = std::mem::replace(&mut *self.attached.lock(), copies.clone());
        copies.intersection(&before).for_each(|copy| self.start_detaching_copy(reign, *copy));
        Ok(())
    }
}
