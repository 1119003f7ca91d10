//! Sends the content of a new file in parts, before the masters have the file (docs/develop/protocol.md, Small files).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gfs_transport::link::{Links, Peer};
use gfs_transport::trace;
use gfs_types::frame::Payload;
use gfs_types::id::ChunkHandle;
use gfs_types::size::LONG_DRAFT_BYTES_MAX;
use gfs_types::{Error, Result, pb};
use tokio::task::JoinSet;

use crate::state::core::Core;
use crate::state::master_group::Capability;
use crate::transfer::small_files::{BEGIN_TIMEOUT, STORE_TIMEOUT, StoredDraft};
use crate::values::address::At;
use crate::values::entry::Server;

/// How many parts are in flight.
const WINDOW: usize = 8;
/// How long to wait for the answer to any of them. A server whose disk hangs still sends signs of life.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);

/// After an error the draft is of no use: no part is ever sent again (guard *draft_repeated*).
pub(crate) struct DraftSender {
    core: Arc<Core>,
    links: Links,
    chain: Arc<[Peer]>,
    draft: StoredDraft,
    length: u32,
    sent_bytes: u32,
    in_flight: JoinSet<Result<Vec<pb::CompleteDraft>>>,
    /// The servers that have not said yet that the whole draft is on their disks.
    incomplete: BTreeSet<u64>,
}

impl DraftSender {
    /// `None` if the content is too long for a draft, or a server is too old.
    pub(crate) async fn begin(core: Arc<Core>, at: At, length: u64) -> Result<Option<Self>> {
        let fits = |length: &u32| (1..=core.chunk_bytes.raw().min(LONG_DRAFT_BYTES_MAX)).contains(length);
        let Some(length) = u32::try_from(length).ok().filter(fits) else { return Ok(None) };
        if core.masters.lacks(Capability::Drafts) {
            return Ok(None);
        }
        // Spare drafts share their servers, which suits only small files.
        let late_servers = core.small_files.spare_drafts().late_servers(core.now());
        let at = Some(at.to_request_address(false)?);
        let request = pb::BeginRequest { at, replication: 0, count: 1, late_servers };
        let timeout = BEGIN_TIMEOUT.min(core.timeout() / 2);
        let reply = core.masters.ask_upgraded_leader_within(timeout, rpc!(drafts.begin(request))).await?;
        let Some(draft) = reply.drafts.into_iter().find(|draft| draft.takes_parts) else { return Ok(None) };
        let handle = ChunkHandle::from_raw(draft.handle);
        let ids: Vec<u64> = draft.servers.iter().map(|replica| replica.server).collect();
        let servers: Vec<Server> = draft.servers.into_iter().map(Server::from).collect();
        Ok(Some(Self {
            links: core.links.showing(&draft.passes.into()),
            chain: core.read_order(handle, &servers).iter().map(Server::to_peer).collect(),
            incomplete: ids.iter().copied().collect(),
            draft: StoredDraft { handle, servers: ids, length: length.into(), receipt: draft.receipt },
            length,
            sent_bytes: 0,
            in_flight: JoinSet::new(),
            core,
        }))
    }

    pub(crate) async fn send(&mut self, part: Bytes) -> Result<()> {
        self.limit_parts_in_flight(WINDOW - 1).await?;
        let part = Payload::new(self.sent_bytes, part);
        self.sent_bytes = self.sent_bytes.saturating_add(part.length());
        let (links, chain, handle, length) =
            (self.links.clone(), self.chain.clone(), self.draft.handle, self.length);
        let timeout = STORE_TIMEOUT.min(self.core.timeout() / 2);
        self.in_flight.spawn(trace::inherit(async move {
            links.store_draft_part(&chain, handle, length, &part, timeout).await
        }));
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<StoredDraft> {
        self.limit_parts_in_flight(0).await?;
        // Guard draft_part_lost: a server that has answered every part may have lost one since, for example in a restart.
        match self.incomplete.first() {
            None => Ok(self.draft),
            Some(server) => {
                Err(Error::unavailable(format!("chunkserver {server} lacks a part of the upload")))
            }
        }
    }

    /// Takes the answers that have come, and waits for more until at most `count` are missing.
    async fn limit_parts_in_flight(&mut self, count: usize) -> Result<()> {
        loop {
            let answer = if self.in_flight.len() > count {
                let next = self.in_flight.join_next();
                let next = tokio::time::timeout(PROGRESS_TIMEOUT.min(self.core.timeout() / 2), next).await;
                next.map_err(|_| Error::unavailable("the chunkservers have stopped storing the upload"))?
            } else {
                self.in_flight.try_join_next()
            };
            let Some(answer) = answer else { return Ok(()) };
            let complete = answer
                .map_err(Error::internal)?
                .inspect_err(|error| self.core.avoid_after_failed_draft(self.chain.first(), error))?;
            self.incomplete.retain(|server| complete.iter().all(|it| it.server != *server));
        }
    }
}
