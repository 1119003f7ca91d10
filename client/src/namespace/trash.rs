//! The trash: deleted files and directories that can still be restored (GFS §4.4).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, TryStreamExt};
use gfs_transport::leader::Master;
use gfs_types::id::EntryId;
use gfs_types::path::FilePath;
use gfs_types::time::UnixMs;
use gfs_types::{Error, Result, pb};

use crate::state::core::Core;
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
}

impl Trashed {
    pub(crate) fn parse(trashed: pb::TrashEntry) -> Result<Self> {
        Ok(Self {
            entry: Entry::parse(trashed.entry)?,
            path: trashed.path,
            deleted: UnixMs::from_raw(trashed.deleted_ms),
            until: UnixMs::from_raw(trashed.collect_ms),
        })
    }
}

impl Core {
    /// Deleted entries at `path` or below it that can still be restored, ordered by expiry and fetched page
    /// by page. `/` lists everything.
    pub(crate) fn list_trash(self: &Arc<Self>, path: &str) -> BoxStream<'static, Result<Trashed>> {
        self.list_trash_with_staleness(path, self.options.max_staleness)
    }
    fn list_trash_with_staleness(
        self: &Arc<Self>,
        path: &str,
        max_staleness: Duration,
    ) -> BoxStream<'static, Result<Trashed>> {
        self.stream_pages(parse_path(path), None, move |core, path, after| async move {
            let (page, next) = core.trash_page(&path, after, max_staleness).await?;
            // Guard part_for_whole: the root group answers a client that has the list, and expects it to ask the volumes.
            if core.known_volumes().iter().any(|volume| volume.path.is_within(&path)) {
                return Err(Error::HasVolumes {});
            }
            Ok((page, next.map(Some)))
        })
    }

    #[gfs_transport::boxed]
    pub(crate) async fn trash_page(
        &self,
        path: &FilePath,
        after: Option<pb::TrashCursor>,
        max_staleness: Duration,
    ) -> Result<(Vec<Trashed>, Option<pb::TrashCursor>)> {
        let freshness = self.freshness(max_staleness);
        let request =
            pb::ListTrashRequest { path: path.to_string(), after, limit: 0, freshness: Some(freshness) };
        let ask = |mut master: Master| {
            let request = request.clone();
            async move { master.list_trash(request).await }
        };
        let reply = self.ask_master_with_freshness(freshness, self.timeout(), ask).await?;
        self.observe_rev(reply.rev);
        let page = reply.entries.into_iter().map(Trashed::parse).collect::<Result<_>>()?;
        // End the listing if a page does not advance: the same page would be requested for ever.
        Ok((page, reply.next.filter(|next| after != Some(*next))))
    }

    /// The entry that was deleted last at exactly this path, if it can still be restored. Reads the whole
    /// trash from the leader, because the caller will act on the result and needs the newest state.
    pub(crate) async fn last_trashed(self: &Arc<Self>, path: &str) -> Result<Option<Trashed>> {
        newest_at(self.list_trash_with_staleness(path, Duration::ZERO), path).await
    }

    pub(crate) async fn last_trashed_id(self: &Arc<Self>, path: &str) -> Result<EntryId> {
        newest_id_at(self.list_trash_with_staleness(path, Duration::ZERO), path).await
    }

    /// The newest deleted entry of each path below a directory, sorted by path. Reads the whole trash from the leader.
    pub(crate) async fn last_trashed_below(
        self: &Arc<Self>,
        directory: &str,
        paths_max: usize,
    ) -> Result<Vec<Trashed>> {
        newest_below(self.list_trash_with_staleness(directory, Duration::ZERO), directory, paths_max).await
    }

    /// Restores a deleted file or directory, with everything in it, to a path that does not exist.
    #[gfs_transport::boxed]
    pub(crate) async fn undelete_entry(&self, id: EntryId, target: &str) -> Result<Entry> {
        let target = parse_path(target)?;
        let change = |mut master: Master, request| {
            let target = target.to_string();
            let message = pb::UndeleteRequest { request: Some(request), id: id.raw(), target };
            async move { master.undelete(message).await }
        };
        self.change_and_get_entry(change).await
    }
}

/// The entry of a listing that was deleted last at exactly this path.
pub(crate) async fn newest_at(
    mut trash: BoxStream<'static, Result<Trashed>>,
    path: &str,
) -> Result<Option<Trashed>> {
    let mut last: Option<Trashed> = None;
    while let Some(trashed) = trash.try_next().await? {
        let key = |trashed: &Trashed| (trashed.deleted, trashed.entry.id);
        if trashed.path == path && last.as_ref().is_none_or(|last| key(last) <= key(&trashed)) {
            last = Some(trashed);
        }
    }
    Ok(last)
}

pub(crate) async fn newest_id_at(trash: BoxStream<'static, Result<Trashed>>, path: &str) -> Result<EntryId> {
    let last = newest_at(trash, path).await?;
    Ok(last.ok_or_else(|| Error::NotFound { what: format!("{path} in the trash") })?.entry.id)
}

/// The newest entry of a listing for each path below a directory, sorted by path.
pub(crate) async fn newest_below(
    mut trash: BoxStream<'static, Result<Trashed>>,
    directory: &str,
    paths_max: usize,
) -> Result<Vec<Trashed>> {
    let mut found: BTreeMap<String, Trashed> = BTreeMap::new();
    while let Some(trashed) = trash.try_next().await? {
        let key = |trashed: &Trashed| (trashed.deleted, trashed.entry.id);
        let is_older = found.get(&trashed.path).is_some_and(|last| key(last) > key(&trashed));
        if trashed.path != directory && !is_older {
            found.insert(trashed.path.clone(), trashed);
        }
        if found.len() > paths_max {
            let what = format!("the number of deleted files below {directory}");
            return Err(Error::TooLarge { what, size: found.len() as u64, limit: paths_max as u64 });
        }
    }
    Ok(found.into_values().collect())
}
