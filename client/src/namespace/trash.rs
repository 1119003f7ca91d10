//! The trash: deleted files and directories that can still be restored (GFS §4.4).

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use futures::stream::{BoxStream, TryStreamExt};
use gfs_types::id::EntryId;
use gfs_types::path::FilePath;
use gfs_types::time::UnixMs;
use gfs_types::{Error, Result, pb};

use crate::state::master_group::MasterGroup;
use crate::values::address::parse_path;
use crate::values::entry::Entry;

/// A deleted file or directory that can still be restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trashed {
    /// The deleted entry. In the trash it has only an id, no name.
    pub entry: Entry,
    /// The path from which the entry was deleted.
    pub path: String,
    /// When the entry was deleted.
    pub deleted: UnixMs,
    /// Until when the entry can be restored.
    pub until: UnixMs,
    /// The clients that have the file open. Its space is not freed until they close it.
    pub holders: Vec<String>,
}

impl Trashed {
    pub(crate) fn parse(trashed: pb::TrashEntry) -> Result<Self> {
        Ok(Self {
            entry: Entry::parse(trashed.entry)?,
            path: trashed.path,
            deleted: UnixMs::from_raw(trashed.deleted_ms),
            until: UnixMs::from_raw(trashed.collect_ms),
            holders: trashed.holders,
        })
    }
}

/// How an entry returns from the trash. All but the first need masters that say `can_put_back`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PutBack {
    Plain,
    WithDirectories,
    AsOldVersion,
}

/// An entry of the trash, with what undoing its removal needs. The numbers are those of `TrashEntry`.
#[derive(Clone, Debug)]
pub(crate) struct Deleted {
    pub(crate) trashed: Trashed,
    /// The path of the entry as the caller would write it, through the symbolic links of the listed path.
    pub(crate) path: String,
    pub(crate) deleted_in: u64,
    pub(crate) removal_began: u64,
    pub(crate) is_link: bool,
    pub(crate) version_order: u64,
    pub(crate) hidden_until_ms: u64,
}

impl Deleted {
    fn parse(entry: pb::TrashEntry) -> Result<Self> {
        let pb::TrashEntry { deleted_in, removal_began, link_to, version_order, hidden_until_ms, .. } = entry;
        let (path, is_link) = (entry.path.clone(), link_to != 0);
        Ok(Self {
            trashed: Trashed::parse(entry)?,
            path,
            deleted_in,
            removal_began,
            is_link,
            version_order,
            hidden_until_ms,
        })
    }

    /// Higher for later deletions.
    pub(crate) fn recency(&self) -> (UnixMs, u64, EntryId) {
        (self.trashed.deleted, self.deleted_in, self.trashed.entry.id)
    }
}

impl MasterGroup {
    pub(crate) async fn trash_page(
        &self,
        path: &FilePath,
        after: Option<pb::TrashCursor>,
        max_staleness: Duration,
    ) -> Result<(Vec<Deleted>, Option<pb::TrashCursor>)> {
        let request = pb::ListTrashRequest { path: path.to_string(), after, ..Default::default() };
        let reply = self.ask_for_trash(request, max_staleness).await?;
        let page = reply.entries.into_iter().map(Deleted::parse).collect::<Result<_>>()?;
        // End the listing if a page does not advance: the same page would be requested for ever.
        Ok((page, reply.next.filter(|next| after != Some(*next))))
    }

    #[gfs_transport::boxed]
    pub(crate) async fn ask_for_trash(
        &self,
        request: pb::ListTrashRequest,
        max_staleness: Duration,
    ) -> Result<pb::ListTrashReply> {
        let freshness = self.freshness(max_staleness);
        let request = pb::ListTrashRequest { freshness: Some(freshness), ..request };
        let ask = rpc!(list_trash(request));
        let reply = self.ask_master_with_freshness(freshness, self.timeout(), ask).await?;
        self.observe_rev(reply.rev);
        Ok(reply)
    }

    /// Restores a deleted file or directory, with everything in it, to a path that does not exist.

    #[gfs_transport::boxed]
    pub(crate) async fn put_back(&self, id: EntryId, target: &str, how: PutBack) -> Result<Entry> {
        let target = parse_path(target)?;
        let request = pb::UndeleteRequest {
            request: None,
            id: id.raw(),
            target: target.to_string(),
            makes_directories: how == PutBack::WithDirectories,
            as_old_version: how == PutBack::AsOldVersion,
        };
        self.change_and_get_entry(change_rpc!(undelete(request))).await
    }
}

pub(crate) fn not_in_trash(what: impl Display) -> Error {
    Error::NotFound { what: format!("{what} in the trash") }
}

/// The entry of a listing that was deleted last at exactly this path.
pub(crate) async fn newest_at(
    mut trash: BoxStream<'static, Result<Deleted>>,
    path: &str,
) -> Result<Option<Deleted>> {
    let mut last: Option<Deleted> = None;
    while let Some(deleted) = trash.try_next().await? {
        if deleted.path == path && last.as_ref().is_none_or(|last| last.recency() <= deleted.recency()) {
            last = Some(deleted);
        }
    }
    Ok(last)
}

/// The newest entry of a listing for each path below a directory, sorted by path.
pub(crate) async fn newest_below(
    mut trash: BoxStream<'static, Result<Deleted>>,
    directory: &str,
    paths_max: usize,
) -> Result<Vec<Trashed>> {
    let mut found: BTreeMap<String, Deleted> = BTreeMap::new();
    while let Some(deleted) = trash.try_next().await? {
        let is_older = found.get(&deleted.path).is_some_and(|last| last.recency() > deleted.recency());
        if deleted.path != directory && !is_older {
            found.insert(deleted.path.clone(), deleted);
        }
        if found.len() > paths_max {
            let what = format!("the number of deleted files below {directory}");
            return Err(Error::TooLarge { what, size: found.len() as u64, limit: paths_max as u64 });
        }
    }
    Ok(found.into_values().map(|deleted| deleted.trashed).collect())
}
