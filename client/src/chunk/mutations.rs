//! Sends the mutations of one chunk to its primary, in order, each until its outcome is known (GFS §3.1).
//!
//! All attempts carry the same request id, so that a mutation is executed only once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_transport::fault;
use gfs_transport::link::{Mutation, Source};
use gfs_transport::outcome::mark_in_doubt;
use gfs_transport::retry::Backoff;
use gfs_types::frame::Payload;
use gfs_types::id::{ChunkIndex, DataId, ServerId};
use gfs_types::limits::LEASE_GRACE;
use gfs_types::pb::{self, MutationKind};
use gfs_types::size::BLOCK_BYTES;
use gfs_types::{Error, Result, Retry};

use crate::chunk::leases::{RetryStep, retry_step_after};
use crate::state::core::Core;
use crate::state::file_state::{FileEnd, FileState, Grant};
use crate::state::location_cache::Lease;
use crate::state::session::DataRequestIdGuard;

/// Data up to this size is sent in the request; larger data is pushed along the chain first.
pub(crate) const INLINE_BYTES_MAX: u32 = BLOCK_BYTES;
/// How long the first server of a chain may be silent while it receives and forwards data.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the primary may be silent: short, so that writes continue within 5 s if it is paused or cut off. A
/// primary of an older release sends no keepalives, so it must answer within this time. If it is slower, the
/// client repeats the request, and the primary answers the repeat with the result of the running attempt.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long after the end of its lease a mutation's answer is still accepted. The leader reports a file as deleted
/// no sooner than [`LEASE_GRACE`] after its leases end (docs/develop/decisions/0015). So no write is acknowledged after
/// such a report.
const ANSWER_GRACE: Duration = LEASE_GRACE.saturating_sub(Duration::from_secs(1));

/// How many times one call may resend its mutations because the chunk has a new version. The limit ends the call if
/// replicas keep failing.
const SETBACKS_MAX: u32 = 16;

/// How long a full server may stay the chunk's primary before a mutation fails. By then the leader has replaced it, if
/// another server has room.
const FULL_TIMEOUT: Duration = Duration::from_millis(500);

/// How data above [`INLINE_BYTES_MAX`] reaches the members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DataPath {
    /// Each server sends it once.
    Chain,
    /// The primary sends it to all others, which saves a round.
    Primary,
}

/// One mutation that is being sent.
#[derive(Debug)]
pub(crate) struct PendingMutation {
    pub(crate) request: Arc<DataRequestIdGuard>,
    pub(crate) kind: MutationKind,
    /// The data and, for a write, its offset.
    pub(crate) payload: Payload,
    pub(crate) durability: pb::Durability,
    pub(crate) path: DataPath,
    /// The write is left out if the chunk reaches its end already.
    pub(crate) only_extends: bool,
    /// Id under which the data was pushed. After a new grant most members still have the data, and the
    /// primary sends it to the others.
    pub(crate) pushed: Option<DataId>,
    /// How long the stream had stalled before this mutation was sent. Subtracted from its timeout.
    pub(crate) waited: Duration,
    /// Whether this mutation was ever sent to a primary.
    sent: bool,
    /// Whether this mutation was ever acknowledged, at any version.
    acknowledged: bool,
}

impl PendingMutation {
    pub(crate) fn new(
        request: Arc<DataRequestIdGuard>,
        kind: MutationKind,
        payload: Payload,
        durability: pb::Durability,
    ) -> Self {
        Self {
            request,
            kind,
            payload,
            durability,
            path: DataPath::Chain,
            only_extends: false,
            pushed: None,
            waited: Duration::ZERO,
            sent: false,
            acknowledged: false,
        }
    }
    /// Whether this mutation syncs the chunk. If so, its acknowledgement also covers all earlier ones.
    fn asks_for_sync(&self) -> bool {
        self.durability != pb::Durability::Deferred
    }
}

/// The mutations of a chunk that may have to be sent again, in order.
///
/// If all members lose power, a mutation with deferred durability may be lost, and the chunk gets a new
/// version. So these mutations are kept until a later one syncs them. If the version changes before that, all
/// are sent again.
#[derive(Debug)]
pub(crate) struct UnsyncedMutations {
    pub(crate) index: ChunkIndex,
    grant: Grant,
    units: Vec<PendingMutation>,
    /// How many of the mutations in `units` are acknowledged under `grant`.
    confirmed: usize,
}

impl UnsyncedMutations {
    pub(crate) fn new(index: ChunkIndex) -> Self {
        Self { index, grant: Grant::default(), units: Vec::new(), confirmed: 0 }
    }
    /// The grant under which the last mutation was sent.
    pub(crate) fn grant(&self) -> Grant {
        self.grant
    }
    /// A [`FileEnd`] at `length`, for a file whose last byte is in this queue's chunk.
    pub(crate) fn file_end_at(&self, length: u64) -> FileEnd {
        FileEnd { length, index: self.index, handle: self.grant.handle }
    }
    /// Whether a mutation may have happened although [`UnsyncedMutations::commit`] has failed.
    pub(crate) fn was_sent(&self) -> bool {
        self.units.iter().any(|unit| unit.sent)
    }
    pub(crate) fn is_synced(&self) -> bool {
        self.units.is_empty()
    }
    /// Whether this lease has the same chunk and version as `grant`.
    fn is_at_version_of(&self, lease: &Lease) -> bool {
        (self.grant.handle, self.grant.version) == (lease.handle, lease.version)
    }
    /// Whether the queue contains a write at an offset. Only such a write may add missing chunks. An append
    /// goes to the end of the file instead, and a chunk that was truncated away needs no sync.
    fn has_write_at_offset(&self) -> bool {
        self.units.iter().any(|unit| unit.kind == MutationKind::Write)
    }
    /// Adds a mutation to the queue, and sends the queue until all of its mutations are acknowledged at the
    /// same version. If the new mutation syncs, the queue is empty afterwards.
    ///
    /// # Errors
    /// [`Error::Sealed`] if the chunk is sealed: the mutation stays queued, and the caller has to find out its
    /// outcome. [`Error::DeadlineExceeded`] if there was no progress until the client's timeout. Any other error
    /// is final.
    #[gfs_transport::boxed]
    pub(crate) async fn commit(
        &mut self,
        core: &Core,
        file: &FileState,
        unit: PendingMutation,
    ) -> Result<pb::WriteReplyMeta> {
        let syncs = unit.asks_for_sync();
        let backoff = core.backoff().with_time_waited(unit.waited);
        self.units.push(unit);
        let reply = self.send_until_acknowledged(core, file, backoff).await?;
        assert_eq!(self.confirmed, self.units.len(), "all mutations are acknowledged at one version");
        if syncs {
            self.units.clear();
            self.confirmed = 0;
        }
        Ok(reply)
    }

    async fn send_until_acknowledged(
        &mut self,
        core: &Core,
        file: &FileState,
        mut backoff: Backoff,
    ) -> Result<pb::WriteReplyMeta> {
        let mut failures = 0;
        let mut setbacks = 0;
        let mut outcome_unknown = false;
        let mut full_since = BTreeMap::new();
        let began = core.now();
        let chunks = file.chunk_count();
        let found = match self.has_write_at_offset() {
            true => core.lease_or_regrow_file(file, self.index, backoff.remaining()).await,
            false => core.lease_or_add_new_chunk(file, self.index, backoff.remaining()).await,
        };
        if file.chunk_count() > chunks {
            // A write at a far offset may add thousands of chunks first. That is progress, so extend the deadline.
            backoff.extend_deadline(core.now().since(began));
        }
        if found.is_ok() && backoff.remaining().is_zero() {
            // The masters were waited for beyond the deadline, because their work advanced.
            backoff.restart_deadline();
        }
        let mut lease = match found {
            // Report the whole waiting time, not only that of the last request.
            Err(error @ Error::DeadlineExceeded { .. }) => return Err(backoff.deadline_error(&error)),
            found => found?,
        };
        // The most mutations that were acknowledged so far. Only exceeding this number resets the deadline.
        let mut reached = self.confirmed;
        loop {
            if !self.is_at_version_of(&lease) && self.confirmed > 0 && setbacks < SETBACKS_MAX {
                (reached, setbacks) = (0, setbacks + 1);
            }
            let began = core.now();
            let error = match self.send_unconfirmed(core, file, &lease, &backoff).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            // An attempt outlasts its timeout only while the server sends keepalives. Don't count that time.
            backoff.extend_deadline(core.now().since(began).saturating_sub(ATTEMPT_TIMEOUT));
            tracing::debug!(handle = %lease.handle, version = %lease.version, %error, "mutation failed");
            if self.confirmed > reached {
                (backoff, failures, reached) = (core.backoff(), 0, self.confirmed);
            }
            outcome_unknown |= may_have_happened(&error);
            if outcome_unknown {
                mark_in_doubt();
            }
            let stays_full = matches!(error, Error::DiskFull { server }
                if core.now().since(*full_since.entry(server).or_insert(core.now())) >= FULL_TIMEOUT);
            let step =
                if stays_full { RetryStep::Fail } else { retry_step_after(&error, lease.primary.server) };
            match step {
                RetryStep::NextChunk => return Err(error),
                // This error already says that the outcome is unknown.
                RetryStep::Fail if matches!(error, Error::SessionExpired { .. } | Error::LockLost { .. }) => {
                    return Err(error);
                }
                // Return a timeout, which means "outcome unknown": an earlier attempt may have succeeded.
                RetryStep::Fail if outcome_unknown => return Err(backoff.deadline_error(&error)),
                RetryStep::Fail => return Err(error),
                RetryStep::PushAgain | RetryStep::Wait | RetryStep::NewLease(_) => {}
            }
            // Repeat at once the first time: often only the cached lease was outdated.
            if failures > 0 || step == RetryStep::Wait {
                backoff.pause(&error).await?;
            }
            failures += 1;
            if let RetryStep::NewLease(server) = step {
                lease =
                    match self.replace_lease_or_regrow(core, file, &lease, server, backoff.remaining()).await
                    {
                        Ok(lease) => lease,
                        // Another client's truncation has removed this chunk, with the data of earlier attempts.
                        Err(cut @ Error::NotFound { .. }) if self.index.raw() >= file.chunk_count() => {
                            return Err(cut);
                        }
                        Err(refused) if outcome_unknown => return Err(backoff.deadline_error(&refused)),
                        Err(refused) => return Err(refused),
                    };
            } else if step == RetryStep::PushAgain
                && let Some(unit) = self.units.get_mut(self.confirmed)
            {
                unit.pushed = None;
            }
        }
    }

    /// Gets a new lease after a failure. If another client has removed the chunk by truncating the file, a
    /// write at an offset adds the chunk again.
    async fn replace_lease_or_regrow(
        &self,
        core: &Core,
        file: &FileState,
        failed: &Lease,
        server: Option<ServerId>,
        timeout: Duration,
    ) -> Result<Arc<Lease>> {
        let found = core.replace_failed_lease(file, failed, server, timeout).await;
        if !matches!(found, Err(Error::NotFound { .. })) {
            return found;
        }
        if self.has_write_at_offset() {
            return core.lease_or_regrow_file(file, self.index, timeout).await;
        }
        // Refresh the chunk count, so that the caller can tell a deletion from a truncation.
        if let Err(error) = core.refresh_chunk_count(file, timeout).await {
            tracing::debug!(file = %file.id, %error, "can't count the file's chunks");
        }
        found
    }

    /// Sends, in order, the mutations that are not acknowledged at the version of this lease.
    async fn send_unconfirmed(
        &mut self,
        core: &Core,
        file: &FileState,
        lease: &Arc<Lease>,
        backoff: &Backoff,
    ) -> Result<pb::WriteReplyMeta> {
        if !self.is_at_version_of(lease) {
            self.grant = Grant::from_lease(lease);
            self.confirmed = 0;
        }
        assert_eq!(lease.index, self.index, "the lease is that of this chunk");
        assert!(self.confirmed < self.units.len(), "the newest mutation is not acknowledged yet");
        let mut reply = pb::WriteReplyMeta::default();
        while let Some(unit) = self.units.get_mut(self.confirmed) {
            let timeout = ATTEMPT_TIMEOUT.min(backoff.remaining());
            reply = unit.send(core, file, lease, timeout).await?;
            self.confirmed += 1;
        }
        Ok(reply)
    }
}

impl PendingMutation {
    /// Sends this mutation once, to one primary.
    async fn send(
        &mut self,
        core: &Core,
        file: &FileState,
        lease: &Lease,
        timeout: Duration,
    ) -> Result<pb::WriteReplyMeta> {
        let request = self.request.id();
        if self.kind != MutationKind::Sync {
            // Chunkservers forget the request ids of an expired session, so a repeat could be executed twice.
            core.masters.sessions.check_open(request.client)?;
        }
        let links = core.links.showing(&lease.passes);
        if self.acknowledged {
            // An acknowledged mutation is repeated only after a new grant. The new replicas probably have the
            // mutation, so ask the primary before sending it.
            let outcome =
                links.ask_outcome(&lease.primary, lease.handle, lease.version, request, timeout).await?;
            if let Some(offset) = outcome.offset {
                self.request.set_in_doubt(false);
                return Ok(pb::WriteReplyMeta { offset, committed_length: 0 });
            }
        }
        let prefers_inline = self.payload.length() <= INLINE_BYTES_MAX || self.path == DataPath::Primary;
        let source = if prefers_inline
            || (self.pushed.is_none() && !file.has_no_recent_push_failure(lease, core.now()))
        {
            Source::Inline(self.payload.clone())
        } else {
            let pushed = match self.pushed {
                Some(pushed) => pushed,
                None => {
                    *self.pushed.insert(push_along_chain(core, file, lease, &self.payload, timeout).await?)
                }
            };
            Source::Pushed(pushed, self.payload.length())
        };
        let Lease { handle, version, .. } = *lease;
        let first_unacked = self.request.first_unacked();
        let durability = self.durability;
        let lock_mark = core.masters.sessions.mark_for_write()?;
        let mutation = Mutation { handle, version, request, first_unacked, durability, lock_mark };
        let primary = &lease.primary;
        // A request with much data takes longer, even if the server is healthy.
        let is_much = !prefers_inline && matches!(source, Source::Inline(_));
        let timeout = if is_much { timeout } else { PRIMARY_TIMEOUT.min(timeout) };
        fault::try_reach("client::before_mutation").await?;
        // Guard T17: send nothing after the lease has ended. By then the file may have been deleted, although its
        // chunkservers still accept mutations.
        if core.now() >= lease.ends {
            return Err(Error::GrantPending { handle });
        }
        self.sent = true;
        let was_in_doubt = self.request.set_in_doubt(self.kind != MutationKind::Sync);
        let reply = match self.kind {
            MutationKind::Write if self.only_extends => {
                links.extend(primary, &mutation, self.payload.offset, &source, timeout).await
            }
            MutationKind::Write => {
                links.write(primary, &mutation, self.payload.offset, &source, timeout).await
            }
            MutationKind::Append => links.append(primary, &mutation, &source, timeout).await,
            // Clients send no seals, so this is a sync.
            MutationKind::Sync | MutationKind::Seal | MutationKind::Unspecified => {
                links.sync(primary, &mutation, timeout).await
            }
        };
        if !reply.as_ref().is_err_and(|error| was_in_doubt || may_have_happened(error)) {
            self.request.set_in_doubt(false);
        }
        // A chunkserver can learn of the session's end before this client does.
        if let Err(Error::SessionExpired { client }) = reply
            && core.masters.sessions.has_locks()
        {
            core.masters.sessions.expire(client);
            core.masters.sessions.check_not_lost()?;
        }
        let reply = reply?;
        fault::try_reach("client::mutation_answered").await?;
        if core.now() >= lease.ends.plus(ANSWER_GRACE) {
            // The answer is late: the file may have been deleted before the mutation. This error makes the caller
            // ask for a new lease, which fails if the file is deleted.
            return Err(Error::NotPrimary { handle, version });
        }
        self.acknowledged = true;
        Ok(reply)
    }
}

/// Pushes data along the chain to all members.
#[gfs_transport::boxed]
pub(crate) async fn push_along_chain(
    core: &Core,
    file: &FileState,
    lease: &Lease,
    payload: &Payload,
    timeout: Duration,
) -> Result<DataId> {
    let data = DataId::from_bytes(core.environment.random.bits128());
    fault::try_reach("client::before_push").await?;
    let chain = core.push_order(lease);
    match core.links.showing(&lease.passes).push(&chain, lease.handle, data, payload, timeout).await {
        Ok(()) => Ok(data),
        Err(error) => {
            // A full buffer or an expired chunk access token is no failure of the chain. After any other error, avoid
            // the chain.
            if !matches!(error, Error::Busy { .. } | Error::PassRefused { .. }) {
                file.mark_chain_broken(lease, core.now());
            }
            Err(core.blame_first_in_chain(lease, &chain, error))
        }
    }
}

/// Pushes data before it is written. Errors are ignored here, because the write pushes the data again.
#[gfs_transport::boxed]
pub(crate) async fn push_ahead(
    core: &Core,
    file: &FileState,
    index: ChunkIndex,
    payload: &Payload,
    timeout: Duration,
) -> Option<DataId> {
    if payload.length() <= INLINE_BYTES_MAX {
        return None;
    }
    let pushed = async {
        let lease = core.lease_or_regrow_file(file, index, timeout).await?;
        if !file.has_no_recent_push_failure(&lease, core.now()) {
            return Ok(None);
        }
        push_along_chain(core, file, &lease, payload, timeout).await.map(Some)
    };
    pushed
        .await
        .inspect_err(|error| tracing::debug!(%error, "can't push data ahead: the write will push it again"))
        .ok()
        .flatten()
}

/// Whether the mutation may take effect despite this error: a new grant keeps a mutation that all members
/// received.
fn may_have_happened(error: &Error) -> bool {
    matches!(
        error,
        Error::Unavailable { .. }
            | Error::MemberFailed { .. }
            | Error::CutOff { .. }
            | Error::NotPrimary { .. }
            | Error::NoSuchChunk { .. }
            | Error::Internal { .. }
    ) || matches!(error, Error::Newer { retry, .. } if *retry != Retry::Never)
}
