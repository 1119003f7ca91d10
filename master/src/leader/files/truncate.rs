//! Makes files shorter (docs/develop/protocol.md, Truncation). First the leader freezes all chunks that the file
//! loses or shortens: it starts a grant that revokes the chunk's lease, but does not confirm this grant yet.
//! While a chunk is frozen, its servers refuse readers with an old location, and the masters give out no new
//! location. So all readers see the same length at any time.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, RequestId, ServerId};
use gfs_proto::{Error, Result, fault, pb};
use gfs_state::chunks::truncate::TAIL_CHUNKS_MAX;
use gfs_state::lookup::read;
use gfs_state::schema::command::{PRECONDITIONS_LEVEL, TruncatedCopy};
use gfs_state::{Applied, Command, Entry};

use super::lengths::Lengths;
use crate::cluster::Reign;
use crate::leader::busy_error;
use crate::leader::grants::freeze::FrozenChunks;
use crate::leader::grants::start::{GRANT_TIMEOUT, Grants};
use crate::leader::leases::copy_on_write::{ChunkPosition, Copies, CopySource};
use crate::leader::leases::writers::Writers;
use crate::leader::shared::context::Context;
use crate::leader::shared::interfaces::{ClientRequest, CommandOutcome};
use crate::leader::shared::single_flight::{SharedTasks, wait_for_outcome};

/// Maximum number of chunks cut off by one command. They are unreadable until the command is committed, so a file
/// with more chunks gets shorter in steps.
const STEP_CHUNKS_MAX: u32 = 256;
const _: () = assert!(STEP_CHUNKS_MAX <= TAIL_CHUNKS_MAX);
/// The rest of a shortened chunk shares a file with the old chunk, so a write would copy it. From this size on it is cheaper to
/// let writers wait until the old chunk is deleted.
const SHARED_REST_MIN: u32 = 1 << 20;
/// Maximum number of truncations under way at one time.
const TRUNCATIONS_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Truncation {
    pub(crate) request: ClientRequest,
    pub(crate) file: EntryId,
    pub(crate) length: u64,
}

pub(crate) struct Truncations {
    pub(super) context: Arc<Context>,
    pub(super) grants: Arc<Grants>,
    pub(super) copies: Arc<Copies>,
    lengths: Arc<Lengths>,
    pub(super) writers: Arc<Writers>,
    /// The running truncations by request id, so that a repeated request waits for the one that it started.
    running: SharedTasks<RequestId, CommandOutcome>,
}

impl Truncations {
    pub(crate) fn new(
        context: Arc<Context>,
        grants: Arc<Grants>,
        copies: Arc<Copies>,
        lengths: Arc<Lengths>,
        writers: Arc<Writers>,
    ) -> Self {
        Self { running: SharedTasks::new(context.tasks.clone()), context, grants, copies, lengths, writers }
    }

    /// Makes a file shorter, and returns the result of the `Truncate` command. If that takes long, fails with
    /// [`Error::Busy`], but the truncation continues: the client repeats the request to get the result.
    pub(crate) async fn truncate_file(
        self: &Arc<Self>,
        reign: &Reign,
        truncation: Truncation,
    ) -> Result<CommandOutcome> {
        let truncations = self.clone();
        let own_reign = reign.clone();
        let work = async move { truncations.shorten_in_steps(&own_reign, truncation).await };
        self.run_once(reign, truncation.request, truncation.file, work.boxed()).await
    }

    /// Runs the work for a request, or waits for the work that an earlier attempt has started.
    pub(super) async fn run_once(
        &self,
        reign: &Reign,
        request: ClientRequest,
        file: EntryId,
        work: BoxFuture<'static, Result<CommandOutcome>>,
    ) -> Result<CommandOutcome> {
        let work =
            work.inspect_err(move |error| tracing::debug!(%file, %error, "can't change the end of a file"));
        let outcome =
            self.running.join_or_spawn(reign, request.id, |running| running >= TRUNCATIONS_MAX, work);
        let outcome =
            outcome.ok_or_else(|| busy_error("the leader", "too many files are being truncated"))?;
        let in_time = tokio::time::timeout(GRANT_TIMEOUT, wait_for_outcome(outcome)).await;
        in_time.unwrap_or_else(|_| {
            // The file may be gone by now. Only the truncation itself can tell its result.
            let entry = read::file_by_id(&*self.context.log.view(), file);
            Err(Error::truncation_runs(entry.map_or(0, |entry| entry.chunk_count)))
        })
    }
    /// Shortens a file in as many steps as it takes. Only the last step answers the client's request.
    async fn shorten_in_steps(&self, reign: &Reign, truncation: Truncation) -> Result<CommandOutcome> {
        let Truncation { request, file, length } = truncation;
        // If this request was executed before, only return its stored result: cutting again could remove newer data.
        if read::stored_reply(&*self.context.log.view(), request.id.client, request.id.sequence)?.is_some() {
            return self.context.log.propose_request(request, self.command_for_repeat(truncation)?).await;
        }
        let _block = self.writers.block_leases(BTreeSet::from([file]));
        if length > 0 || read::file_by_id(&*self.context.log.view(), file)?.length().is_none() {
            self.lengths.revoke_and_record_exact_length(reign, file).await?;
        }
        let chunk_bytes = read::settings(&*self.context.log.view())?.chunk_bytes.raw();
        loop {
            let entry = read::file_by_id(&*self.context.log.view(), file)?;
            let Some(step) = TruncationStep::next(&entry, length, chunk_bytes) else {
                // There is nothing to cut off, so no chunk needs freezing: just propose the command.
                return self
                    .context
                    .log
                    .propose_request(request, self.truncation_command(file, length, None, Vec::new())?)
                    .await;
            };
            let from = ChunkIndex::from_raw(step.kept - u32::from(step.rest > 0));
            let count = entry.chunk_count.saturating_sub(from.raw()) as usize;
            let chunks = read::file_chunks(&*self.context.log.view(), file, from, count)?;
            let handles: Vec<ChunkHandle> = chunks.iter().map(|(_, chunk)| chunk.handle).collect();
            let frozen = self.grants.freeze_chunks(reign, handles.iter().copied()).await?;
            let versions = frozen.versions_of(&handles)?;
            let cut = match chunks.first().filter(|_| step.rest > 0) {
                Some((index, chunk)) => {
                    let position = ChunkPosition { file, index: *index };
                    Some(
                        self.copy_first_bytes(reign, chunk.handle, &frozen, step.rest, position, None)
                            .await?,
                    )
                }
                None => None,
            };
            fault::try_reach("leader::before_truncate").await?;
            let is_last = step.length == length;
            let command = self.truncation_command(file, step.length, cut.clone(), versions)?;
            let decided =
                self.propose_with_copies(reign, is_last.then_some(request), command, cut.as_slice()).await;
            drop(frozen);
            match decided? {
                (_, Ok(Applied::Truncated { .. })) if !is_last => {}
                decided @ (_, Ok(Applied::Truncated { .. })) if step.rest >= SHARED_REST_MIN => {
                    if let Some(cut) = &cut {
                        self.copies.await_end_of_original(reign, cut.old, cut.copy).await;
                    }
                    return Ok(decided);
                }
                decided => return Ok(decided),
            }
        }
    }
    /// The command that fetches the stored answer of a request. The first attempt may have come before an upgrade.
    pub(crate) fn command_for_repeat(
        &self,
        Truncation { request, file, length }: Truncation,
    ) -> Result<Command> {
        let earlier = Command::Truncate { file, length, cut: None };
        let stored = read::stored_reply(&*self.context.log.view(), request.id.client, request.id.sequence)?;
        if stored.is_some_and(|stored| stored.command == earlier.tag()) {
            return Ok(earlier);
        }
        self.truncation_command(file, length, None, Vec::new())
    }

    fn truncation_command(
        &self,
        file: EntryId,
        length: u64,
        cut: Option<TruncatedCopy>,
        frozen: Vec<(ChunkHandle, ChunkVersion)>,
    ) -> Result<Command> {
        Ok(match read::cluster_level(&*self.context.log.view())? >= PRECONDITIONS_LEVEL {
            true => Command::TruncateFrozen { file, length, cut, frozen },
            false => Command::Truncate { file, length, cut },
        })
    }

    /// Proposes a command that gives these copies to a file.
    pub(super) async fn propose_with_copies(
        &self,
        reign: &Reign,
        request: Option<ClientRequest>,
        command: Command,
        copies: &[TruncatedCopy],
    ) -> Result<CommandOutcome> {
        let since = self.context.clock.moment();
        let decided = match request {
            Some(request) => self.context.log.propose_request(request, command).await,
            None => self.context.log.propose(command).await.map(|applied| (Default::default(), applied)),
        };
        for TruncatedCopy { copy, members, .. } in copies {
            if matches!(decided, Err(Error::Unavailable { .. })) {
                self.copies.release_handle_later(*copy);
            } else {
                self.copies.release_handle(*copy);
                self.copies.start_detaching_copy(reign, *copy);
                self.copies.record_copy_holders(*copy, members, since);
            }
        }
        decided
    }

    /// Copies the first bytes of a frozen chunk on each of its members, and appends pushed data to them.
    pub(super) async fn copy_first_bytes(
        &self,
        reign: &Reign,
        old: ChunkHandle,
        frozen: &FrozenChunks,
        length: u32,
        position: ChunkPosition,
        appended: Option<&pb::WriteMeta>,
    ) -> Result<TruncatedCopy> {
        let version = frozen.content_of(old)?.version;
        let chunk = self.context.chunk(old)?;
        let pending = chunk.pending.as_ref().filter(|pending| pending.version == version);
        let pending = pending.ok_or(Error::GrantPending { handle: old })?;
        let holders = pending.members.iter().copied().filter(|server| chunk.members.contains(server));
        let holders: Vec<ServerId> = holders.collect();
        let copy = self.copies.reserve_handle().await?;
        let original = CopySource { chunk: &chunk, version, length: Some(length), position, appended };
        let copied = self.copies.copy_replicas(reign, original, copy, &holders).await;
        let members = copied.inspect_err(|_| self.copies.release_handle(copy))?;
        Ok(TruncatedCopy { old, version, copy, members })
    }
}

/// The next step of a truncation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TruncationStep {
    /// The length of the file after this step.
    length: u64,
    /// Number of chunks that stay.
    kept: u32,
    /// Length to which the last of these chunks is cut; 0 if it is not cut.
    rest: u32,
}

impl TruncationStep {
    /// The next step of a truncation to `length`; `None` if the file is already shorter.
    fn next(entry: &Entry, length: u64, chunk_bytes: u32) -> Option<Self> {
        let chunk_bytes = u64::from(chunk_bytes);
        let present = entry.length().filter(|present| *present >= length)?;
        let least = u64::from(entry.chunk_count.saturating_sub(STEP_CHUNKS_MAX)) * chunk_bytes;
        let next = length.max(least).min(present);
        let rest = if next < present { u32::try_from(next % chunk_bytes).ok()? } else { 0 };
        let kept = u32::try_from(next.div_ceil(chunk_bytes)).ok()?;
        // A file can end with chunks without data. One command cuts off at most `TAIL_CHUNKS_MAX` of them.
        let kept =
            if next < present { kept } else { kept.max(entry.chunk_count.saturating_sub(TAIL_CHUNKS_MAX)) };
        Some(Self { length: next, kept, rest })
    }
}
