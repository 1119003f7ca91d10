//! The total size of everything below a directory, and its quotas. While the masters lack these totals, the client asks
//! each file for its length.

use std::sync::Arc;
use std::time::Duration;

use futures::future::ready;
use futures::stream::{self, StreamExt, TryStreamExt};
use gfs_types::versions::Versioning;
use gfs_types::volume::Group;
use gfs_types::{Error, Result, pb};

use crate::namespace::search::Search;
use crate::state::core::Core;
use crate::state::master_group::MasterGroup;
use crate::values::address::At;
use crate::values::attributes::Kind;
use crate::values::coding::Coding;
use crate::values::versions::ObjectLock;

/// The total of everything below a directory, without the directory itself and the trash. For a file, only
/// the file itself is counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Usage {
    /// Number of files, links, FIFOs, sockets and devices.
    pub files: u64,
    /// Number of directories.
    pub directories: u64,
    /// Length of all files, not multiplied by their replicas.
    pub bytes: u64,
    /// Maximum number of entries that the directory may contain, if there is a limit.
    pub entries_max: Option<u64>,
    /// Maximum number of bytes that the directory may contain, if there is a limit.
    pub bytes_max: Option<u64>,
    /// Whether the numbers are complete. False while the masters still count files from before an upgrade.
    pub complete: bool,
    /// Number of replicas that a new file in this directory gets. `None` from masters of an older release.
    pub replication: Option<u32>,
    /// Number of bytes that may still be added, if this directory or one above has a limit. `None` also from masters
    /// of an older release.
    pub bytes_left: Option<u64>,
    /// Like `bytes_left`, for entries.
    pub entries_left: Option<u64>,
    /// Of a directory with a limit: the number of entries that were deleted below it, and still count for users.
    pub trash_entries: u64,
    /// The bytes of these entries.
    pub trash_bytes: u64,
    /// How long an entry that is deleted in this directory stays in the trash, unless it has a time of its own. `None`
    /// for a file, and from masters of an older release.
    pub trash: Option<Duration>,
    /// Number of old versions and delete markers. They count for the directory that has versions and for those above it:
    /// for their quotas, but not in `files`.
    pub versions: u64,
    /// Length of the old versions. It is not part of `bytes`.
    pub version_bytes: u64,
    /// Whether this directory, or one above it, keeps versions.
    pub versioning: Versioning,
    /// The object lock of this directory, or of one above it.
    pub object_lock: Option<ObjectLock>,
    /// Number of directories below this one that keep versions.
    pub versioned_directories: u64,
    /// Whether a watcher or a webhook gets the events of this directory.
    pub is_watched: bool,
    /// The erasure code of this directory, or of the nearest one above it that has the setting.
    pub coding: Option<Coding>,
}

/// One group's part of the usage of a directory.
#[derive(Debug)]
pub(crate) struct GroupUsage {
    /// A volume counts as one empty directory.
    pub(crate) usage: Usage,
    /// The volumes below the directory.
    pub(crate) volumes: Vec<Group>,
}

/// How many files are asked for their lengths at the same time.
const LENGTHS_AT_A_TIME: usize = 16;

impl MasterGroup {
    #[gfs_transport::boxed]
    async fn stored_usage(&self, at: &At, knows_volumes: bool) -> Result<GroupUsage> {
        let freshness = self.freshness(self.max_staleness());
        let at = Some(at.to_request_address(true)?);
        let request = pb::UsageRequest { at, freshness: Some(freshness), knows_volumes };
        let reply = self.query_files_service(freshness, rpc!(files.usage(request))).await?;
        self.observe_rev(reply.rev);
        let limit = |value: u64| Some(value).filter(|limit| *limit > 0);
        let usage = Usage {
            files: reply.files,
            directories: reply.directories,
            bytes: reply.bytes,
            entries_max: limit(reply.entries_max),
            bytes_max: limit(reply.bytes_max),
            complete: reply.complete,
            replication: Some(reply.replication).filter(|count| *count > 0),
            bytes_left: reply.bytes_left,
            entries_left: reply.entries_left,
            trash_entries: reply.trash_entries,
            trash_bytes: reply.trash_bytes,
            trash: reply.trash_ms.map(Duration::from_millis),
            versions: reply.versions,
            version_bytes: reply.version_bytes,
            versioning: reply.versioning().into(),
            object_lock: reply.lock.map(ObjectLock::parse),
            versioned_directories: reply.versioned_directories,
            is_watched: reply.is_watched,
            coding: reply.coding.map(Coding::parse),
        };
        Ok(GroupUsage { usage, volumes: reply.volumes.into_iter().filter_map(Group::from_number).collect() })
    }
}

impl Core {
    /// Counts the files, directories and bytes below a directory. Cheap, because the masters keep these totals.
    /// Only while they lack them, during an upgrade, does the client walk the tree.
    pub(crate) async fn usage(self: &Arc<Self>, at: impl Into<At>) -> Result<Usage> {
        Ok(self.group_usage(&at.into(), false).await?.usage)
    }

    /// Without `knows_volumes`, the masters refuse a directory above a volume.
    pub(crate) async fn group_usage(self: &Arc<Self>, at: &At, knows_volumes: bool) -> Result<GroupUsage> {
        let mut stored = self.masters.stored_usage(at, knows_volumes).await?;
        if !stored.usage.complete {
            stored.usage = self.count_usage_by_walking(at, stored.usage).await?;
        }
        Ok(stored)
    }

    /// Walks the tree to count what is below a directory, for masters that have no complete totals yet.
    async fn count_usage_by_walking(self: &Arc<Self>, at: &At, limits: Usage) -> Result<Usage> {
        let top = self.masters.attributes(at).await?;
        let mut usage = Usage { files: 0, directories: 0, bytes: 0, complete: true, ..limits };
        let entries = if top.kind == Kind::Directory {
            // The search also returns the directory itself.
            let below = self.find(&top, Search::new()).try_filter(|found| ready(found.path != "/"));
            below.map_ok(|found| found.attributes).boxed()
        } else {
            stream::iter([Ok(top)]).boxed()
        };
        let measured = entries.map_ok(|entry| async move {
            let length = match (entry.kind, entry.length) {
                (Kind::File, None) => self.file_from_attributes(&entry)?.len().await,
                (Kind::File, Some(length)) => Ok(length),
                _ => Ok(0),
            };
            Ok((entry.kind, length))
        });
        let mut measured = measured.try_buffered(LENGTHS_AT_A_TIME);
        while let Some((kind, length)) = measured.try_next().await? {
            match length {
                _ if kind == Kind::Directory => usage.directories += 1,
                // The file was deleted meanwhile.
                Err(Error::NotFound { .. }) => {}
                length => {
                    usage.files += 1;
                    usage.bytes = usage.bytes.saturating_add(length?);
                }
            }
        }
        Ok(usage)
    }
}
