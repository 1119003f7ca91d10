//! The calls of the service `Files`: look up, list, make, link, remove, move and change entries.

use std::time::Duration;

use gfs_transport::leader::Master;
use gfs_types::id::EntryId;
use gfs_types::versions::VersionId;
use gfs_types::{Error, Result, pb};

use crate::state::call_batching::Grouped;
use crate::state::master_group::{Capability, MasterGroup};
use crate::state::session::Answer;
use crate::values::address::At;
use crate::values::attributes::{Attributes, LookupReply};
use crate::values::changes::{Changes, Condition, MoveOptions, New, RemoveOptions};

/// Which names of a directory [`Client::browse_with`](crate::Client::browse_with) returns. By default all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct Names {
    after: String,
    prefix: String,
    page_size: u32,
    extended: Vec<String>,
    pub(crate) with_details: bool,
}

pub(crate) fn make_request(at: &At, new: &New) -> Result<pb::MakeRequest> {
    Ok(pb::MakeRequest {
        request: None,
        at: Some(at.to_request_address(false)?),
        kind: pb::FileKind::from(new.kind).into(),
        parents: new.parents,
        changes: Some(new.changes.0.clone()),
        target: new.target.clone(),
        device: new.device,
        claim_ids: None,
    })
}

impl Names {
    /// Selects all names.
    pub fn new() -> Self {
        Self::default()
    }
    setters! {
        /// Only names after this one in the sorted order. This name itself need not exist.
        pub fn after(self, name: impl Into<String>) => self.after = name.into();
        /// Only names that begin with this.
        pub fn prefix(self, prefix: impl Into<String>) => self.prefix = prefix.into();
        /// How many entries to fetch at a time. Useful if the caller will not need all entries. By default the
        /// master chooses.
        pub fn page_size(self, entries: u32) => self.page_size = entries;
        /// Also fetches an extended attribute of each entry, unless its value is longer than 1 KiB. Up to four
        /// attributes can be requested.
        pub fn extended(self, name: impl Into<String>) => self.extended.push(name.into());
    }
    /// Another name for [`Names::page_size`].
    pub fn page(self, entries: u32) -> Self {
        self.page_size(entries)
    }

    pub(crate) fn first_after(&self) -> String {
        self.after.clone()
    }
    pub(crate) fn extended_names(&self) -> &[String] {
        &self.extended
    }
}

impl MasterGroup {
    /// Sends a read-only request to the service `Files`.
    pub(crate) async fn query_files_service<T: Send, F: Answer<T>>(
        &self,
        freshness: pb::Freshness,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> Result<T> {
        let answer = self.ask_upgraded(freshness, call).await;
        answer.inspect_err(|error| self.note_refusal(Capability::Files, error))
    }

    /// Makes one change through the service `Files`, exactly once. Each repeat of `call` gets the same request id.
    pub(crate) async fn change_via_files_service<T: Send, F: Answer<T>>(
        &self,
        timeout: Duration,
        call: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> Result<T> {
        let answer = self.change_upgraded(timeout, call).await;
        answer.inspect_err(|error| self.note_refusal(Capability::Files, error))
    }

    /// The attributes of an entry, with the locations of its first `chunks` chunks.
    pub(crate) async fn look_up_address(
        &self,
        at: pb::Address,
        chunks: u32,
        max_staleness: Duration,
    ) -> Result<LookupReply> {
        let request = pb::LookRequest { at: Some(at), chunks, ..pb::LookRequest::default() };
        self.send_look_request(request, max_staleness).await
    }
    #[gfs_transport::boxed]
    pub(crate) async fn send_look_request(
        &self,
        request: pb::LookRequest,
        max_staleness: Duration,
    ) -> Result<LookupReply> {
        let freshness = self.freshness(max_staleness);
        let request = pb::LookRequest { freshness: Some(freshness), ..request };
        let ask = rpc!(files.look(request));
        let reply = match self.look_up_in_group(&request).await {
            Grouped::Answered(reply) => reply?,
            Grouped::Alone(_turn) => self.query_files_service(freshness, ask).await?,
        };
        self.observe_rev(reply.rev);
        LookupReply::parse(reply, freshness)
    }

    /// Reads the attributes of a changed entry from a master's reply.
    pub(crate) fn attributes_from_reply(&self, reply: pb::FileReply) -> Result<Attributes> {
        self.observe_rev(reply.rev);
        Attributes::parse(reply.file)
    }

    /// Makes a change that older masters don't know, and returns the new attributes of the entry.
    pub(crate) async fn change_entry<F: Answer<pb::FileReply>>(
        &self,
        call: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> Result<Attributes> {
        self.attributes_from_reply(self.change_upgraded(self.timeout(), call).await?)
    }

    /// The attributes of a file, directory or link.
    ///
    /// Masters of an older release report only some attributes: see [`Attributes`].
    pub(crate) async fn attributes(&self, at: impl Into<At>) -> Result<Attributes> {
        let max_staleness = self.max_staleness();
        Ok(self.look_up(&at.into(), 0, max_staleness).await?.attributes)
    }

    /// The attributes of an entry with up to four of its extended attributes, in one request.
    pub(crate) async fn attributes_with_extended(
        &self,
        at: impl Into<At>,
        extended: &[&str],
    ) -> Result<Attributes> {
        Ok(self.look_up_with_extended(&at.into(), 0, extended).await?.attributes)
    }
    pub(crate) async fn look_up_with_extended(
        &self,
        at: &At,
        chunks: u32,
        extended: &[&str],
    ) -> Result<LookupReply> {
        let extended = extended.iter().map(ToString::to_string).collect();
        let at = Some(at.to_request_address(true)?);
        let request = pb::LookRequest { at, chunks, extended, ..pb::LookRequest::default() };
        self.send_look_request(request, self.max_staleness()).await
    }

    /// Looks up an entry, or the target of a link. Older masters lack the service `Files`, so they are asked
    /// through the service `Master`.
    pub(crate) async fn look_up(&self, at: &At, chunks: u32, max_staleness: Duration) -> Result<LookupReply> {
        match self.look_up_address(at.to_request_address(true)?, chunks, max_staleness).await {
            Err(refused @ Error::NotUpgraded { .. }) => {
                self.look_up_on_old_masters(at, max_staleness, refused).await
            }
            looked => looked,
        }
    }
    #[gfs_transport::boxed]
    pub(crate) async fn list_attributes_page(
        &self,
        directory: &At,
        names: Names,
    ) -> Result<(Vec<Attributes>, Option<String>)> {
        let freshness = self.freshness(self.max_staleness());
        let request = pb::BrowseRequest {
            at: Some(directory.to_request_address(true)?),
            after: names.after.clone(),
            limit: names.page_size,
            freshness: Some(freshness),
            prefix: names.prefix.clone(),
            extended: names.extended.clone(),
            with_details: names.with_details,
        };
        let reply = match self.query_files_service(freshness, rpc!(files.browse(request))).await {
            Err(refused @ Error::NotUpgraded { .. }) => {
                return self.list_on_old_masters(directory, &names.after, &names.prefix, refused).await;
            }
            reply => reply?,
        };
        self.observe_rev(reply.rev);
        let files = reply.files.into_iter().map(|file| Attributes::parse_lookup(Some(file), freshness));
        let files: Vec<Attributes> = files.collect::<Result<_>>()?;
        // End the listing if a page does not advance: the same page would be requested for ever.
        let next = files.last().filter(|last| reply.more && last.name > names.after);
        let next = next.map(|last| last.name.clone());
        Ok((files, next))
    }

    /// Makes a file, directory, symbolic link, FIFO, socket or device.
    #[gfs_transport::boxed]
    pub(crate) async fn make_entry(&self, at: At, new: New) -> Result<Attributes> {
        let request = make_request(&at, &new)?;
        match self.change_via_files_service(self.timeout(), change_rpc!(files.make(request))).await {
            Err(refused @ Error::NotUpgraded { .. }) => self.make_on_old_masters(&at, &new, refused).await,
            reply => self.attributes_from_reply(reply?),
        }
    }

    /// Gives a file another name (a hard link). The new name must be free.
    #[gfs_transport::boxed]
    pub(crate) async fn hard_link(&self, file: At, name: At) -> Result<Attributes> {
        let at = file.to_request_address(false)?;
        let target = name.to_request_address(false)?;
        let request = pb::LinkRequest { request: None, at: Some(at), target: Some(target) };
        let call = change_rpc!(files.link(request));
        self.attributes_from_reply(self.change_via_files_service(self.timeout(), call).await?)
    }

    /// Makes a snapshot of a file or an old version. The new name must be free.
    #[gfs_transport::boxed]
    pub(crate) async fn copy_file(&self, file: EntryId, name: At) -> Result<Attributes> {
        let target = Some(name.to_request_address(false)?);
        let request = pb::CopyFileRequest { request: None, file: file.raw(), target };
        // Masters that lack only this call still have the service, so this doesn't use `change_via_files_service`.
        self.change_entry(change_rpc!(files.copy_file(request))).await
    }

    /// Deletes a name. When the last name of a file is deleted, the file goes to the trash.
    pub(crate) async fn remove(&self, at: impl Into<At>, options: RemoveOptions) -> Result<()> {
        self.remove_with_timeout(&at.into(), options, self.timeout()).await.map(drop)
    }
    /// Returns the delete marker, if the masters have made one.
    #[gfs_transport::boxed]
    pub(crate) async fn remove_with_timeout(
        &self,
        at: &At,
        options: RemoveOptions,
        timeout: Duration,
    ) -> Result<Option<VersionId>> {
        let request = pb::RemoveRequest {
            request: None,
            at: Some(at.to_request_address(false)?),
            recursive: options.recursive,
            condition: options.condition.map(|condition| condition.0),
            only_directory: options.only_directory,
            only_file: options.only_file,
            forever: options.forever,
        };
        match self.change_via_files_service(timeout, change_rpc!(files.remove(request))).await {
            Err(refused @ Error::NotUpgraded { .. }) => {
                self.remove_on_old_masters(at, options, timeout, refused).await.map(|()| None)
            }
            reply => reply.map(|reply| {
                self.observe_rev(reply.rev);
                reply.marker.map(VersionId::from)
            }),
        }
    }

    /// Moves a file, directory or link, and returns its new attributes.
    pub(crate) async fn move_to(
        &self,
        source: impl Into<At>,
        target: impl Into<At>,
        options: MoveOptions,
    ) -> Result<Attributes> {
        let source = source.into();
        let target = target.into();
        let moved = match self.move_with_timeout(&source, &target, &options, self.timeout()).await {
            Err(refused @ Error::NotUpgraded { .. }) => {
                self.rename_on_old_masters(&source, &target, &options, refused).await?;
                self.attributes(target.itself()).await
            }
            moved => moved,
        };
        options.changes.check_lock_is_kept(moved?)
    }
    #[gfs_transport::boxed]
    pub(crate) async fn move_with_timeout(
        &self,
        source: &At,
        target: &At,
        options: &MoveOptions,
        timeout: Duration,
    ) -> Result<Attributes> {
        let request = pb::MoveRequest {
            request: None,
            source: Some(source.to_request_address(false)?),
            target: Some(target.to_request_address(false)?),
            replace: options.replace,
            condition: options.condition.map(|condition| condition.0),
            changes: Some(options.changes.0.clone()),
            length: options.length,
            is_written_in_order: options.is_written_in_order,
        };
        if let Some(condition) = options.source_condition {
            let call = |master: Master, id| {
                let move_request = Some(pb::MoveRequest { request: Some(id), ..request.clone() });
                let request = pb::MoveIfRequest { move_request, source_condition: Some(condition.0) };
                async move { master.files().move_if(request).await }
            };
            // This bypasses `change_via_files_service`, which would mark all of `Files` as missing if only
            // `MoveIf` is.
            return self.attributes_from_reply(self.change_upgraded(timeout, call).await?);
        }
        let call = change_rpc!(files.r#move(request));
        self.attributes_from_reply(self.change_via_files_service(timeout, call).await?)
    }
    #[gfs_transport::boxed]
    pub(crate) async fn change_attributes(
        &self,
        at: At,
        changes: &Changes,
        condition: Option<Condition>,
    ) -> Result<Attributes> {
        let request = pb::ChangeRequest {
            request: None,
            at: Some(at.to_request_address(true)?),
            changes: Some(changes.0.clone()),
            condition: condition.map(|condition| condition.0),
        };
        let call = change_rpc!(files.change(request));
        let reply = match self.change_attributes_in_group(&request).await {
            Grouped::Answered(reply) => reply?,
            Grouped::Alone(_turn) => self.change_via_files_service(self.timeout(), call).await?,
        };
        changes.check_coding_is_kept(self.attributes_from_reply(reply)?)
    }
}
