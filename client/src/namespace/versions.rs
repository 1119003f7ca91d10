//! The calls of the service `Versions`.

use std::time::SystemTime;

use futures::FutureExt;
use gfs_transport::leader::{Master, Versions};
use gfs_types::id::EntryId;
use gfs_types::versions::VersionId;
use gfs_types::{Error, Result, pb};

use crate::state::master_group::{MasterGroup, unimplemented_to_not_upgraded};
use crate::state::session::Answer;
use crate::values::address::At;
use crate::values::attributes::{Attributes, from_ns};

/// One version of a path: a file, or a delete marker.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FileVersion {
    /// In a list: the path below the listed directory, without a slash in front. Otherwise empty.
    pub key: String,
    /// Names this version among those of its path.
    pub id: VersionId,
    /// `None` for a delete marker. [`Gfs::file_from_attributes`](crate::fs::Gfs::file_from_attributes) opens the file, and
    /// other calls take its id.
    pub file: Option<Attributes>,
    /// The modification time of the file, or when the marker was made.
    pub modified: SystemTime,
    /// When a newer version came, by the masters' clocks. `None` for the latest version.
    pub old_since: Option<SystemTime>,
    /// Higher for the newer versions of a path. The current file has the largest number.
    pub order: u64,
    /// Of an old version: the directories that were between the one with versions and the file. Older masters don't tell them.
    pub(crate) directories: Vec<DirectoryRights>,
}

/// The rights that a directory has now, or had when it was removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DirectoryRights {
    pub(crate) id: EntryId,
    pub(crate) owner: u32,
    pub(crate) group: u32,
    pub(crate) mode: u32,
}

impl FileVersion {
    /// Whether this is the current file, or the marker that has deleted it.
    pub fn is_latest(&self) -> bool {
        self.old_since.is_none()
    }
    /// Whether this is a delete marker.
    pub fn is_marker(&self) -> bool {
        self.file.is_none()
    }

    fn parse(version: pb::FileVersion, freshness: pb::Freshness) -> Result<Self> {
        Ok(Self {
            key: version.key,
            id: version.id.unwrap_or_default().into(),
            file: version.file.map(|file| Attributes::parse_lookup(Some(file), freshness)).transpose()?,
            modified: from_ns(version.modified_ns),
            old_since: version.old_since_ns.map(from_ns),
            order: version.order,
            directories: version
                .directories
                .into_iter()
                .map(|pb::FormerDirectory { id, owner, group, mode }| DirectoryRights {
                    id: EntryId::from_raw(id),
                    owner,
                    group,
                    mode,
                })
                .collect(),
        })
    }
}

/// A page of old versions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct VersionPage {
    /// By key, and the newest of a key first.
    pub versions: Vec<FileVersion>,
    /// With a delimiter: the beginnings of the keys that contain it, up to and with the delimiter. Sorted.
    pub common_prefixes: Vec<String>,
    /// Whether the list may go on.
    pub more: bool,
}

impl MasterGroup {
    async fn query_versions<T: Send, F: Answer<T>>(
        &self,
        freshness: pb::Freshness,
        call: impl Fn(Versions) -> F + Send + Sync,
    ) -> Result<T> {
        let ask = |master: Master| call(master.versions()).map(unimplemented_to_not_upgraded);
        self.ask_master_with_freshness(freshness, self.timeout(), ask).await
    }

    /// Makes one change exactly once. Each repeat of `call` gets the same request id.
    async fn change_versions<T: Send, F: Answer<T>>(
        &self,
        call: impl Fn(Versions, Option<pb::RequestId>) -> F + Send + Sync,
    ) -> Result<T> {
        let change =
            |master: Master, id| call(master.versions(), Some(id)).map(unimplemented_to_not_upgraded);
        self.sessions.change_once(self.timeout(), change).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn configure_versions(
        &self,
        at: At,
        request: &pb::ConfigureVersionsRequest,
    ) -> Result<Attributes> {
        let at = Some(at.to_request_address(true)?);
        let call = |mut versions: Versions, id| {
            let request = pb::ConfigureVersionsRequest { request: id, at: at.clone(), ..*request };
            async move { versions.configure(request).await }
        };
        self.attributes_from_reply(self.change_versions(call).await?)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn look_up_version(
        &self,
        at: At,
        request: &pb::LookVersionRequest,
    ) -> Result<FileVersion> {
        let freshness = self.freshness(self.max_staleness());
        let at = Some(at.to_request_address(false)?);
        let ask = |mut versions: Versions| {
            let request =
                pb::LookVersionRequest { at: at.clone(), freshness: Some(freshness), ..request.clone() };
            async move { versions.look(request).await }
        };
        let reply = self.query_versions(freshness, ask).await?;
        self.observe_rev(reply.rev);
        let version = reply.version.ok_or_else(|| Error::internal("a master's answer lacks the version"))?;
        FileVersion::parse(version, freshness)
    }

    /// Returns a page that is not empty unless it is the last, and the request for the next one.
    #[gfs_transport::boxed]
    pub(crate) async fn list_versions(
        &self,
        at: At,
        mut request: pb::ListVersionsRequest,
    ) -> Result<(VersionPage, pb::ListVersionsRequest)> {
        let freshness = self.freshness(self.max_staleness());
        (request.at, request.freshness) = (Some(at.to_request_address(true)?), Some(freshness));
        loop {
            let ask = |mut versions: Versions| {
                let request = request.clone();
                async move { versions.list(request).await }
            };
            let reply = self.query_versions(freshness, ask).await?;
            self.observe_rev(reply.rev);
            let before = request.clone();
            let last_version = reply.versions.last().map(|last| (&last.key, last.order));
            if let Some((key, order)) =
                last_version.max(reply.common_prefixes.last().map(|prefix| (prefix, 0)))
            {
                (request.after_key, request.after_order, request.after_version) = (key.clone(), order, None);
            }
            request.skip_to = reply.skip_to;
            // End the list if a page does not advance: the same page would be requested for ever.
            let more = reply.more && request != before;
            if more && reply.versions.is_empty() && reply.common_prefixes.is_empty() {
                continue;
            }
            let versions = reply.versions.into_iter().map(|version| FileVersion::parse(version, freshness));
            let versions = versions.collect::<Result<_>>()?;
            return Ok((VersionPage { versions, common_prefixes: reply.common_prefixes, more }, request));
        }
    }

    #[gfs_transport::boxed]
    pub(crate) async fn mark_deleted(&self, at: At) -> Result<VersionId> {
        let at = Some(at.to_request_address(false)?);
        let call = |mut versions: Versions, request| {
            let request = pb::MarkDeletedRequest { request, at: at.clone() };
            async move { versions.mark(request).await }
        };
        let reply = self.change_versions(call).await?;
        self.observe_rev(reply.rev);
        Ok(reply.marker.unwrap_or_default().into())
    }

    #[gfs_transport::boxed]
    pub(crate) async fn remove_version(&self, at: At, request: &pb::RemoveVersionRequest) -> Result<()> {
        let at = Some(at.to_request_address(false)?);
        let call = |mut versions: Versions, id| {
            let request = pb::RemoveVersionRequest { request: id, at: at.clone(), ..request.clone() };
            async move { versions.remove(request).await }
        };
        self.observe_rev(self.change_versions(call).await?.rev);
        Ok(())
    }

    #[gfs_transport::boxed]
    pub(crate) async fn restore_version(&self, at: At, version: Option<VersionId>) -> Result<Attributes> {
        let (at, version) = (Some(at.to_request_address(false)?), version.map(Into::into));
        let call = |mut versions: Versions, request| {
            let request = pb::RestoreVersionRequest { request, at: at.clone(), version };
            async move { versions.restore(request).await }
        };
        self.attributes_from_reply(self.change_versions(call).await?)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn retain(&self, at: At, request: &pb::RetainRequest) -> Result<Attributes> {
        let at = Some(at.to_request_address(false)?);
        let call = |mut versions: Versions, id| {
            let request = pb::RetainRequest { request: id, at: at.clone(), ..*request };
            async move { versions.retain(request).await }
        };
        self.attributes_from_reply(self.change_versions(call).await?)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn release_orphans_even_locked(&self) -> Result<()> {
        let call = |mut versions: Versions, request| async move {
            versions.release_orphans(pb::ReleaseOrphansRequest { request }).await
        };
        self.observe_rev(self.change_versions(call).await?.rev);
        Ok(())
    }
}
