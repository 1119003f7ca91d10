//! The calls of the service `Versions`.

use std::time::SystemTime;

use gfs_types::id::EntryId;
use gfs_types::versions::VersionId;
use gfs_types::{Error, Result, pb};

use crate::state::master_group::MasterGroup;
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
    #[gfs_transport::boxed]
    pub(crate) async fn look_up_version(
        &self,
        at: At,
        request: &pb::LookVersionRequest,
    ) -> Result<FileVersion> {
        let freshness = self.freshness(self.max_staleness());
        let at = Some(at.to_request_address(false)?);
        let request = pb::LookVersionRequest { at, freshness: Some(freshness), ..request.clone() };
        let reply = self.ask_upgraded(freshness, rpc!(versions.look(request))).await?;
        self.observe_rev(reply.rev);
        let version =
            reply.version.ok_or_else(|| Error::internal("a master's answer lacks the file version"))?;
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
            let reply = self.ask_upgraded(freshness, rpc!(versions.list(request))).await?;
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
    pub(crate) async fn release_orphans_even_locked(&self) -> Result<()> {
        let call = change_rpc!(versions.release_orphans(pb::ReleaseOrphansRequest::default()));
        self.change_upgraded_and_observe(call).await
    }
}
