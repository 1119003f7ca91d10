//! The trash of all groups. An entry stays in the trash of its group, and can be restored only there.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_types::id::EntryId;
use gfs_types::volume::Volume;
use gfs_types::{Error, Result};

use crate::namespace::trash::Trashed;
use crate::state::core::Core;
use crate::tree::route::{Effect, Route};
use crate::values::address::{At, parse_path};

type TrashStream = BoxStream<'static, Result<Trashed>>;

/// The trash of one group, and its entry that expires next.
struct Part {
    next: Trashed,
    rest: TrashStream,
}

impl Part {
    async fn begin(mut rest: TrashStream) -> Result<Option<Self>> {
        Ok(rest.try_next().await?.map(|next| Self { next, rest }))
    }
}

impl Core {
    /// What was deleted at `path` or below it in all groups, ordered by expiry.
    pub(crate) fn trash_in_tree(self: &Arc<Self>, path: &str, max_staleness: Duration) -> TrashStream {
        let (root, path) = (self.clone(), path.to_owned());
        let merged = async move {
            // Guard trash_lacks_volume: the list is complete only after the root group has answered.
            let mut parts = Vec::from_iter(Part::begin(root.own_trash(&path, max_staleness)).await?);
            let directory = parse_path(&path)?;
            for volume in root.known_volumes() {
                if volume.path != directory && volume.path.is_within(&directory) {
                    parts.extend(Part::begin(root.trash_of_volume(&volume, max_staleness)).await?);
                }
            }
            Ok::<_, Error>(stream::try_unfold(parts, take_next))
        };
        stream::once(merged).try_flatten().boxed()
    }

    /// What was deleted at `path` or below it in the group that has this path.
    pub(crate) fn own_trash(self: &Arc<Self>, path: &str, max_staleness: Duration) -> TrashStream {
        self.stream_pages(Ok(At::from(path)), None, move |root, at, after| async move {
            let ask = |core: Arc<Self>, at: At| async move {
                core.trash_page(&parse_path(&at.to_string())?, after, max_staleness).await
            };
            let (page, next) = root.with_volume_list(|| root.route(&at, Effect::Reads, ask)).await?;
            Ok((page, next.map(Some)))
        })
    }

    fn trash_of_volume(self: &Arc<Self>, volume: &Volume, max_staleness: Duration) -> TrashStream {
        let group = volume.group;
        self.stream_pages(Ok(volume.path.clone()), None, move |root, path, after| async move {
            let path = &path;
            let ask = |core: Arc<Self>| async move { core.trash_page(path, after, max_staleness).await };
            let (page, next) = root.ask_volume(group, ask).await?.unwrap_or_default();
            Ok((page, next.map(Some)))
        })
    }

    /// Restores a deleted entry. `path` names it in errors.
    pub(crate) async fn restore_in_tree(
        self: &Arc<Self>,
        id: EntryId,
        path: &str,
        target: &str,
    ) -> Result<()> {
        let restore = |core: Arc<Self>, at: At| async move {
            let crosses =
                || Error::CrossesVolumes { source_path: path.to_owned(), target_path: target.to_owned() };
            if core.group == core.group_of_id(id.raw()) {
                return core.undelete_entry(id, &at.to_string()).await.map(drop);
            }
            // A symbolic link may still lead to the entry's group.
            match core.look_up(&at.itself(), 0, Duration::ZERO).await {
                Ok(_) | Err(Error::NotFound { .. }) => Err(crosses()),
                Err(error) => Err(error),
            }
        };
        Route::new(self, &target.into()).run(Effect::Changes, restore).await
    }
}

/// Takes the entry that expires first.
async fn take_next(mut parts: Vec<Part>) -> Result<Option<(Trashed, Vec<Part>)>> {
    let Some(first) = (0..parts.len()).min_by_key(|at| parts[*at].next.until) else { return Ok(None) };
    let Part { next, rest } = parts.swap_remove(first);
    parts.extend(Part::begin(rest).await?);
    Ok(Some((next, parts)))
}
