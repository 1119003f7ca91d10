//! Small files: chunkservers store the content, then one call makes the file (docs/develop/protocol.md, Small files).

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gfs_transport::link::{Links, Peer};
use gfs_types::frame::Payload;
use gfs_types::id::{ChunkHandle, EntryId};
use gfs_types::size::DRAFT_BYTES_MAX;
use gfs_types::{Error, Result, pb};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::file::open_file::OpenFile;
use crate::state::call_batching::Grouped;
use crate::state::core::Core;
use crate::state::late_writers::late_after;
use crate::state::master_group::Capability;
use crate::state::session::acquire_within;
use crate::state::spare_drafts::Placement;
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::MoveOptions;
use crate::values::entry::Server;

/// How long to wait for a master to choose servers for a draft, before storing the file in several steps.
pub(super) const BEGIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a server may be silent while it stores a draft.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// Up to this size, the client sends a draft to each server itself instead of along a chain. That is faster, but
/// uses more of the client's bandwidth.
const SPREAD_BYTES_MAX: usize = 64 * 1024;
/// Initial size of the buffer for reading a source: most small files fit.
const READ_BYTES: usize = 16 * 1024;

/// The first bytes of a source.
pub(crate) struct SourceStart {
    pub(crate) bytes: Bytes,
    /// Whether the source has no more bytes.
    pub(crate) is_all: bool,
}

/// Reads a source to its end, or until it is too long for a draft.
pub(crate) async fn read_up_to_draft_limit(
    source: &mut (impl AsyncRead + Unpin),
) -> std::io::Result<SourceStart> {
    let enough = DRAFT_BYTES_MAX as usize + 1;
    let mut bytes = BytesMut::with_capacity(READ_BYTES);
    while bytes.len() < enough {
        if bytes.len() == bytes.capacity() {
            bytes.reserve(bytes.len());
        }
        let rest = enough - bytes.len();
        if source.read_buf(&mut (&mut bytes).limit(rest)).await? == 0 {
            return Ok(SourceStart { bytes: bytes.freeze(), is_all: true });
        }
    }
    Ok(SourceStart { bytes: bytes.freeze(), is_all: false })
}

/// Content that chunkservers have stored, but that no file has yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredDraft {
    pub(super) handle: ChunkHandle,
    pub(super) servers: Vec<u64>,
    pub(super) length: u64,
    pub(super) receipt: Bytes,
}

impl Core {
    /// Makes a file with this content in one step. `None` if that is not possible now: nothing was changed, and the
    /// caller can store the file in several steps. An error may leave the outcome unknown.
    #[gfs_transport::boxed]
    pub(crate) async fn try_store_in_one_step(
        &self,
        target: &At,
        options: &MoveOptions,
        content: &Bytes,
    ) -> Result<Option<Attributes>> {
        // A file with a reserved id (delegated directory) can only be made this way, so try even if the masters
        // seemed too old.
        let is_older = options.reserved.is_none() && self.masters.lacks(Capability::Drafts);
        if is_older || content.len() > self.chunk_bytes.raw().min(DRAFT_BYTES_MAX) as usize {
            return Ok(None);
        }
        let stored = match content.is_empty() {
            true => Ok(StoredDraft::default()),
            false => {
                let at = target.to_request_address(false)?;
                self.store_draft(at, options.changes.0.replication.unwrap_or(0), content).await
            }
        };
        let published = match stored {
            Ok(draft) => self.publish(target, options, draft).await,
            Err(error) => Err(PublishError::UseSeveralSteps(error)),
        };
        match published {
            Ok(stored) => Ok(Some(stored)),
            Err(PublishError::Refused(error)) => Err(error),
            Err(PublishError::UseSeveralSteps(error)) => {
                tracing::debug!(%target, %error, "storing the file in several steps instead of one");
                self.masters.note_refusal(Capability::Drafts, &error);
                Ok(None)
            }
        }
    }

    /// Stores the content for a file at `at` on chunkservers, as a draft.
    async fn store_draft(&self, at: pb::Address, replication: u32, content: &Bytes) -> Result<StoredDraft> {
        let draft = self.take_or_request_draft(&at, replication).await?;
        match self.fill_draft(draft, content).await {
            Err(Error::PassRefused { .. }) => {
                // The spare drafts' access tokens are just as old, so they would be refused too.
                self.small_files.spare_drafts().drop_all();
                self.fill_draft(self.take_or_request_draft(&at, replication).await?, content).await
            }
            stored => stored,
        }
    }

    async fn fill_draft(&self, draft: pb::Draft, content: &Bytes) -> Result<StoredDraft> {
        let links = self.links.showing(&draft.passes.into());
        let handle = ChunkHandle::from_raw(draft.handle);
        let servers: Vec<Server> = draft.servers.into_iter().map(Server::from).collect();
        let ids = servers.iter().map(|server| server.id.raw()).collect();
        let servers: Vec<Peer> = self.read_order(handle, &servers).iter().map(Server::to_peer).collect();
        let [first, others @ ..] = servers.as_slice() else {
            return Err(Error::internal("a master named no chunkserver for the upload of a small file"));
        };
        // Guard draft_repeated: a draft is sent only once. After a failure, the next attempt uses a new handle.
        let payload = Payload::new(0, content.clone());
        let is_avoided = |server: &Peer| self.cache.is_avoided(server.server, self.now());
        let stored = if content.len() <= SPREAD_BYTES_MAX && !servers.iter().any(is_avoided) {
            self.spread_draft(&links, &servers, handle, &payload).await
        } else {
            // Send along a chain: the first server may reach servers that this client can't.
            self.send_draft(&links, first, others, handle, &payload).await
        };
        // Guard draft_published_early: the draft is published only after all servers have it on their disks.
        let (length, receipt) = (content.len() as u64, draft.receipt);
        stored.map(|()| StoredDraft { handle, servers: ids, length, receipt })
    }

    /// Sends a draft to each server, and waits for all. A late server is avoided even before it answers.
    async fn spread_draft(
        &self,
        links: &Links,
        servers: &[Peer],
        handle: ChunkHandle,
        payload: &Payload,
    ) -> Result<()> {
        let turn = self.masters.wait_for_turn_to_send_draft().await;
        let began = self.now();
        let (mut sent, mut waiting) = (FuturesUnordered::new(), Vec::new());
        for peer in servers {
            waiting.push(peer.server);
            sent.push(async move { (peer.server, self.send_draft(links, peer, &[], handle, payload).await) });
        }
        let mut stored: Result<()> = Ok(());
        while sent.len() > 1
            && let Some((server, answer)) = sent.next().await
        {
            waiting.retain(|other| *other != server);
            stored = stored.and(answer);
        }
        let mut last = std::pin::pin!(async { sent.next().await.map_or(Ok(()), |(_, answer)| answer) });
        let can_compare = servers.len() > 1 && stored.is_ok();
        let Some(server) = waiting.pop().filter(|_| can_compare) else { return stored.and(last.await) };
        let others = self.now().since(began);
        let limit = late_after(others);
        if let Ok(answer) = tokio::time::timeout(limit.saturating_sub(others), last.as_mut()).await {
            return answer;
        }
        self.small_files.spare_drafts().avoid_late(server, limit, self.now());
        // Drafts for other servers must not wait for this one.
        drop(turn);
        last.await?;
        self.small_files.spare_drafts().avoid_late(server, self.now().since(began), self.now());
        Ok(())
    }

    /// Sends a draft to a server, which passes it on to the others.
    async fn send_draft(
        &self,
        links: &Links,
        server: &Peer,
        others: &[Peer],
        handle: ChunkHandle,
        payload: &Payload,
    ) -> Result<()> {
        let timeout = STORE_TIMEOUT.min(self.timeout() / 2);
        let stored = links.store_draft(server, others, handle, payload, timeout).await;
        stored.inspect_err(|error| self.avoid_after_failed_draft(Some(server), error))
    }

    /// Keeps the next drafts away from the server that an error blames. `first` is the one that got the draft from this client.
    pub(crate) fn avoid_after_failed_draft(&self, first: Option<&Peer>, error: &Error) {
        let server = match (error, first) {
            // This server is unreachable from another server, or its disk has failed.
            (Error::MemberFailed { server, .. }, _) => *server,
            (Error::Unavailable { .. }, Some(first)) => first.server,
            _ => return,
        };
        self.cache.avoid(server, self.now());
        self.small_files.spare_drafts().drop_all();
    }

    /// An unused draft for a file at this address: a spare one, or else a new one from a master.
    #[gfs_transport::boxed]
    async fn take_or_request_draft(&self, at: &pb::Address, replication: u32) -> Result<pb::Draft> {
        let spares = self.small_files.spare_drafts();
        // The servers of a spare draft must suit the file's replication: the given one, or else that of its
        // directory.
        let directory = at.path.rsplit_once('/').map_or("", |(directory, _)| directory);
        let replication = match replication {
            0 if directory.is_empty() => spares.replication_in(EntryId::from_raw(at.base), self.now()),
            given => given,
        };
        let place = if replication > 0 {
            Placement::Replicas(replication)
        } else {
            Placement::Directory { base: at.base, path: directory.to_owned() }
        };
        if let Ok(draft) = spares.take(&place, self.now()) {
            return Ok(draft);
        }
        let asking = spares.turn_to_ask(&place);
        let timeout = BEGIN_TIMEOUT.min(self.timeout() / 2);
        let (_one_at_a_time, timeout) =
            acquire_within(&*self.environment.clock, asking.lock(), timeout).await?;
        // Another call may have asked meanwhile.
        let count = match spares.take(&place, self.now()) {
            Ok(draft) => return Ok(draft),
            Err(count) => count,
        };
        let late_servers = spares.late_servers(self.now());
        let request = pb::BeginRequest { at: Some(at.clone()), replication, count, late_servers };
        let reply = self.masters.ask_upgraded_leader_within(timeout, rpc!(drafts.begin(request))).await?;
        self.small_files.set_leader_can_inherit(reply.can_inherit);
        let mut drafts = reply.drafts.into_iter();
        let draft = drafts.next().ok_or_else(|| Error::internal("a master's answer lacks the new chunk"))?;
        spares.keep(place, drafts.collect(), count, self.now());
        // A server may have become late while the master answered.
        for server in spares.late_servers(self.now()) {
            if !request.late_servers.contains(&server) {
                spares.drop_those_on(server);
            }
        }
        Ok(draft)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn publish(
        &self,
        target: &At,
        options: &MoveOptions,
        draft: StoredDraft,
    ) -> Result<Attributes, PublishError> {
        let request = pb::PublishRequest {
            request: None,
            target: Some(target.to_request_address(false).map_err(PublishError::Refused)?),
            replace: options.replace,
            condition: options.condition.map(|condition| condition.0),
            changes: Some(options.changes.0.clone()),
            length: draft.length,
            handle: draft.handle.raw(),
            servers: draft.servers,
            entry: options.reserved.map_or(0, EntryId::raw),
            receipt: draft.receipt,
            inherits: options.inherits,
        };
        let call = change_rpc!(drafts.publish(request));
        let reply = match self.masters.publish_in_group(&request).await {
            Grouped::Answered(reply) => reply,
            Grouped::Alone(_turn) => self.masters.change_upgraded(self.timeout(), call).await,
        };
        let reply = reply.map_err(|error| classify_publish_error(error, target))?;
        let named = self.masters.attributes_from_reply(reply);
        named.and_then(|named| options.changes.check_lock_is_kept(named)).map_err(PublishError::Refused)
    }
}

impl OpenFile {
    /// Stores the whole content of an empty file with one entry in the masters' log; a first `write_at` needs
    /// about four. Afterwards the data is on the disks of all replicas.
    ///
    /// Returns `None` if this is not possible: the file is not empty, the content is empty or longer than 1
    /// MiB, or a server fails or is too old. Nothing was changed then, and the caller can write the file as
    /// usual.
    #[gfs_transport::boxed]
    pub(crate) async fn write_whole(&self, content: Bytes) -> Result<Option<Attributes>> {
        let core = &self.core;
        let is_older = core.masters.lacks(Capability::Drafts);
        let is_small = content.len() <= core.chunk_bytes.raw().min(DRAFT_BYTES_MAX) as usize;
        if is_older || !is_small || content.is_empty() || self.state.chunk_count() > 0 {
            return Ok(None);
        }
        let at = pb::Address { base: self.id().raw(), path: "/".to_owned(), follow: false };
        let replication = self.state.replication.load(Ordering::Relaxed);
        let published = match core.store_draft(at, replication, &content).await {
            Ok(draft) => self.publish_into(draft).await,
            Err(error) => Err(PublishError::UseSeveralSteps(error)),
        };
        match published {
            Ok(reply) => {
                let rev = reply.rev;
                let attributes = core.masters.attributes_from_reply(reply)?;
                core.cache.purge(self.id());
                self.state.update_chunk_count(attributes.chunk_count, rev);
                Ok(Some(attributes))
            }
            Err(PublishError::Refused(error)) => Err(error),
            Err(PublishError::UseSeveralSteps(error)) => {
                tracing::debug!(file = %self.id(), %error, "can't write the file in one step");
                core.masters.note_refusal(Capability::Drafts, &error);
                Ok(None)
            }
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "most errors stay as they are")]
    #[gfs_transport::boxed]
    async fn publish_into(&self, draft: StoredDraft) -> Result<pb::FileReply, PublishError> {
        let file = self.id().raw();
        let StoredDraft { handle, servers, length, receipt } = draft;
        let request =
            pb::PublishIntoRequest { request: None, file, length, handle: handle.raw(), servers, receipt };
        let call = change_rpc!(drafts.publish_into(request));
        self.core.masters.change_upgraded(self.core.timeout(), call).await.map_err(|error| match error {
            // Another client has written the file, or the draft was not published in time.
            Error::Changed { .. } | Error::NoSuchChunk { .. } | Error::NotUpgraded { .. } => {
                PublishError::UseSeveralSteps(error)
            }
            other => PublishError::Refused(other),
        })
    }
}

/// Why a draft was not published.
pub(crate) enum PublishError {
    /// Nothing was changed: store the file in several steps.
    UseSeveralSteps(Error),
    /// The file can't be made, or the outcome is unknown.
    Refused(Error),
}

/// Classifies the refusal to publish a draft. Errors name the path as the caller wrote it.
#[expect(clippy::wildcard_enum_match_arm, reason = "most errors stay as they are")]
fn classify_publish_error(error: Error, target: &At) -> PublishError {
    let path = target.to_string();
    match error {
        // The leader dropped the draft because storing it took too long, or the masters were downgraded.
        Error::NoSuchChunk { .. } | Error::NotUpgraded { .. } => PublishError::UseSeveralSteps(error),
        Error::AlreadyExists { .. } => PublishError::Refused(Error::AlreadyExists { path }),
        Error::IsADirectory { .. } => PublishError::Refused(Error::IsADirectory { path }),
        other => PublishError::Refused(other),
    }
}
