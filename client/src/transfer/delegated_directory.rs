//! Directory delegations: as long as a directory is delegated to a client, no other client can add names there. So the
//! client can make a file before the masters know it (docs/develop/protocol.md, Directory delegations).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use gfs_transport::leader::Master;
use gfs_types::id::EntryId;
use gfs_types::limits::RESERVED_IDS_MAX;
use gfs_types::path::Name;
use gfs_types::time::VALIDITY;
use gfs_types::{Error, Result, pb};
use tokio::sync::watch;

use crate::file::open_file::OpenFile;
use crate::namespace::files_service::make_request;
use crate::state::core::Core;
use crate::state::delegations::{DelegationState, Granted};
use crate::state::master_group::{Capability, old_masters_error};
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::{Changes, MoveOptions, New};
use crate::values::entry::{Entry, EntryKind};

/// Number of ids for new files that are reserved at once.
const IDS: u32 = RESERVED_IDS_MAX / 4;
/// When fewer reserved ids than this are left, the next delegation request also reserves new ones.
const IDS_LOW: u64 = IDS as u64 / 8;
/// Pause after a failed call, before the next one.
const PAUSE: Duration = Duration::from_millis(200);

/// A directory to which only this client can add names. Dropping the value gives the directory back.
#[derive(Debug)]
pub(crate) struct DirectoryDelegation {
    core: Arc<Core>,
    pub(crate) directory: EntryId,
    pub(crate) was_empty: bool,
    state: watch::Receiver<DelegationState>,
}

impl Core {
    /// Acquires the delegation of a directory: until the result is dropped, only this client can add names there.
    /// Returns `None` if another client holds the delegation of the directory.
    pub(crate) async fn claim(self: &Arc<Self>, directory: EntryId) -> Result<Option<DirectoryDelegation>> {
        let core = self;
        if core.masters.lacks(Capability::Delegations) {
            return Err(old_masters_error());
        }
        let Some(ids_left) = core.delegations.begin_request(directory) else { return Ok(None) };
        let ids = ids_to_reserve(ids_left);
        let _asked = PendingDelegation { core, directory: Some(directory) };
        let sent = core.now();
        let session = AtomicU64::new(0);
        let call = |master: Master, request: pb::RequestId| {
            session.store(request.client, Ordering::Relaxed);
            let request = pb::ClaimRequest { request: Some(request), directory: directory.raw(), ids };
            async move { master.claims().claim(request).await }
        };
        let reply = core.masters.change_upgraded(core.timeout(), call).await;
        let reply = reply.inspect_err(|error| core.masters.note_refusal(Capability::Delegations, error))?;
        let ids = reply.first..reply.first + u64::from(ids);
        Ok(core.accept_delegation(Granted { directory, session: session.into_inner(), sent, ids }, &reply))
    }

    /// Makes a directory, and asks for its delegation in the same request.
    pub(crate) async fn make_and_claim(
        self: &Arc<Self>,
        at: At,
        changes: Changes,
    ) -> Result<(Attributes, Option<DirectoryDelegation>)> {
        let new = New::directory().changes(changes);
        let is_possible = !self.masters.lacks(Capability::Delegations);
        let Some(ids_left) = is_possible.then(|| self.delegations.begin_request_for_new()).flatten() else {
            return Ok((self.masters.make_entry(at, new).await?, None));
        };
        let _asked = PendingDelegation { core: self, directory: None };
        let (ids, sent, session) = (ids_to_reserve(ids_left), self.now(), AtomicU64::new(0));
        let make = pb::MakeRequest { claim_ids: Some(ids), ..make_request(&at, &new)? };
        let call = |master: Master, request: pb::RequestId| {
            session.store(request.client, Ordering::Relaxed);
            let request = pb::MakeRequest { request: Some(request), ..make.clone() };
            async move { master.files().make(request).await }
        };
        let mut reply = self.masters.change_upgraded(self.timeout(), call).await?;
        let claim = reply.claim.take().unwrap_or_default();
        let made = self.masters.attributes_from_reply(reply)?;
        let ids = claim.first..claim.first + u64::from(ids);
        let granted = Granted { directory: made.id, session: session.into_inner(), sent, ids };
        Ok((made, self.accept_delegation(granted, &claim)))
    }

    fn accept_delegation(
        self: &Arc<Self>,
        granted: Granted,
        reply: &pb::ClaimReply,
    ) -> Option<DirectoryDelegation> {
        let (core, directory, sent) = (self, granted.directory, granted.sent);
        core.masters.observe_rev(reply.rev);
        if !reply.granted {
            return None;
        }
        core.small_files.spare_drafts().note_replication(directory, reply.replication, sent);
        let state = watch::Sender::new(DelegationState::Ours);
        let receiver = state.subscribe();
        if core.delegations.add(granted, state, &*core.environment.clock) {
            tokio::spawn(renew_and_watch_delegations(Arc::downgrade(core)));
        }
        let was_empty = reply.is_empty;
        Some(DirectoryDelegation { core: core.clone(), directory, was_empty, state: receiver })
    }
}

fn ids_to_reserve(ids_left: u64) -> u32 {
    if ids_left < IDS_LOW { IDS } else { 0 }
}

/// Removes the directory from the pending delegations when the delegation request ends or is cancelled.
struct PendingDelegation<'a> {
    core: &'a Core,
    /// `None` if the request makes the directory.
    directory: Option<EntryId>,
}

impl Drop for PendingDelegation<'_> {
    fn drop(&mut self) {
        match self.directory {
            Some(directory) => self.core.delegations.end_request(directory),
            None => self.core.delegations.end_request_for_new(),
        }
    }
}

impl DirectoryDelegation {
    /// Whether the delegation still holds, and no other client is waiting to add a name.
    pub(crate) fn is_valid(&self) -> bool {
        *self.state.borrow() == DelegationState::Ours && self.core.now() < self.core.delegations.valid_until()
    }
    /// Waits until another client wants to add a name to the directory, or the delegation is lost.
    pub(crate) async fn wait_until_wanted(&self) {
        let mut state = self.state.clone();
        // An error means that the delegation is lost.
        if state.wait_for(|state| *state != DelegationState::Ours).await.is_err() {
            tracing::trace!(directory = %self.directory, "the delegation is over");
        }
    }

    /// Makes a file locally; [`OpenFile::publish_with_content_or_empty`] tells the masters later. The caller must
    /// have seen, since the delegation began, that the name is free. `None` if the delegation is invalid or no reserved
    /// id is left.
    pub(crate) fn create_unpublished(
        &self,
        name: &str,
        changes: &Changes,
    ) -> Result<Option<(OpenFile, Attributes)>> {
        Name::parse(name).map_err(|reason| Error::bad_path(name, reason))?;
        if !self.is_valid() {
            return Ok(None);
        }
        let Some(id) = self.core.delegations.take_reserved_id() else { return Ok(None) };
        let (now, name) = (self.core.environment.clock.wall(), name.to_owned());
        let empty = Attributes::from(Entry {
            id,
            kind: EntryKind::File,
            name,
            created: now,
            modified: now,
            chunk_count: 0,
            replication: 0,
        });
        let pb::Changes { mode, owner, group, .. } = changes.0;
        let (mode, parent) = (mode.unwrap_or(empty.mode), Some(self.directory));
        let entry = Attributes { parent, settled: true, mode, owner, group, ..empty };
        let file = self.core.file_from_attributes(&entry)?;
        Ok(Some((file, entry)))
    }
}

impl OpenFile {
    /// Creates a file from `create_unpublished` at the masters, with content and attributes, in one commit. If the
    /// content is too long for that or a chunkserver fails, the file is created empty.
    pub(crate) async fn publish_with_content_or_empty(
        &self,
        target: &At,
        changes: &Changes,
        content: &Bytes,
    ) -> Result<Attributes> {
        let core = &self.core;
        let options =
            MoveOptions { changes: changes.clone(), reserved: Some(self.id()), ..MoveOptions::new() };
        let mut stored = core.try_store_in_one_step(target, &options, content).await?;
        if stored.is_none() {
            stored = core.try_store_in_one_step(target, &options, &Bytes::new()).await?;
        }
        let stored = stored.ok_or_else(|| Error::unavailable("the masters can't create the file now"))?;
        core.cache.purge(self.id());
        self.state.update_chunk_count(stored.chunk_count, core.masters.sessions.min_rev());
        Ok(stored)
    }
}

impl Drop for DirectoryDelegation {
    fn drop(&mut self) {
        if let Some(runtime) = self.core.delegations.end(self.directory, &self.state) {
            runtime.spawn(give_back_dropped_delegations(Arc::downgrade(&self.core)));
        }
    }
}

/// Gives back all directories whose delegations were dropped.
async fn give_back_dropped_delegations(core: Weak<Core>) {
    loop {
        let Some(core) = core.upgrade() else { return };
        let Some((session, directories)) = core.delegations.next_to_give_back() else { return };
        let request = pb::UnclaimRequest { request: None, directories };
        match core.masters.sessions.change_once(core.timeout(), change_rpc!(claims.unclaim(request))).await {
            Ok(reply) => core.masters.observe_rev(reply.rev),
            // The end of the session has also ended its delegations.
            Err(_) if !core.masters.sessions.is_current(session) => {}
            Err(error) => {
                tracing::debug!(%error, "can't give directories back");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        }
        core.delegations.note_given_back(&request.directories);
    }
}

/// Keeps the delegations of a client valid, and notes which directories others want. Ends when there are no
/// delegations.
async fn renew_and_watch_delegations(core: Weak<Core>) {
    loop {
        let Some(core) = core.upgrade() else { return };
        let Some(request) = core.delegations.next_watch_request() else { return };
        let sent = core.now();
        let ask = |master: Master| {
            let request = request.clone();
            async move { Ok(master.claims().watch(request).await?.into_inner()) }
        };
        match core.masters.channel.call(VALIDITY, ask).await {
            Ok(reply) => {
                let clock = &*core.environment.clock;
                if let Some(runtime) = core.delegations.renew(request.client, sent, reply.wanted, clock) {
                    runtime.spawn(give_back_dropped_delegations(Arc::downgrade(&core)));
                }
            }
            Err(error) => {
                tracing::debug!(%error, "can't keep delegated directories");
                if matches!(error, Error::SessionExpired { .. }) {
                    core.delegations.mark_all_lost();
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}
