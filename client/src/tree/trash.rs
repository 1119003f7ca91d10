//! The trash of all groups. An entry stays in the trash of its group, and can be restored only there.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_types::id::EntryId;
use gfs_types::volume::Volume;
use gfs_types::{Error, Result, pb};

use crate::namespace::trash::{Deleted, PutBack};
use crate::state::core::Core;
use crate::tree::route::{Effect, Route};
use crate::values::address::{At, parse_path};

type TrashStream = BoxStream<'static, Result<Deleted>>;

/// Maximum number of real paths that one path is taken to mean. Each link to another volume adds up to two.
const REAL_PATHS_MAX: usize = 8;

/// Where the trash has the entries of a path that may lead through symbolic links.
#[derive(Clone, Debug)]
pub(crate) struct TrashPaths {
    asked: String,
    /// None of them lies below another one.
    real: Vec<String>,
    /// Whether all their groups know more than [`PutBack::Plain`].
    pub(crate) can_put_back: bool,
}

impl TrashPaths {
    /// A real path as the caller would write it; `None` if it does not lie at or below the asked path.
    pub(crate) fn as_asked(&self, path: &str) -> Option<String> {
        let rest = self.real.iter().find_map(|real| rest_below(path, real))?;
        Some(if rest.is_empty() {
            self.asked.clone()
        } else {
            format!("{}{rest}", self.asked.trim_end_matches('/'))
        })
    }
}

/// `path` without the prefix `directory`: empty, or beginning with a slash. `None` if it lies outside the directory.
fn rest_below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    path.strip_prefix(directory.trim_end_matches('/')).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether a listing covers the volumes below its path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum VolumesBelow {
    Included,
    LeftOut,
}

/// The trash of one group, and its entry that expires next.
struct Part {
    next: Deleted,
    rest: TrashStream,
}

impl Part {
    async fn begin(mut rest: TrashStream) -> Result<Option<Self>> {
        Ok(rest.try_next().await?.map(|next| Self { next, rest }))
    }
}

impl Core {
    pub(crate) async fn trash_paths(
        self: &Arc<Self>,
        path: &str,
        max_staleness: Duration,
    ) -> Result<TrashPaths> {
        let (mut all, mut can_put_back, mut next) = (vec![path.to_owned()], true, 0);
        while let Some(path) = all.get(next).filter(|_| next < REAL_PATHS_MAX) {
            let ask = |core: Arc<Self>, at: At| async move {
                let path = parse_path(&at.to_string())?.to_string();
                let request =
                    pb::ListTrashRequest { path, limit: 1, only_real_paths: true, ..Default::default() };
                core.masters.ask_for_trash(request, max_staleness).await
            };
            let at = At::from(path);
            let reply = self.with_volume_list(|| self.route(&at, Effect::Reads, ask)).await?;
            can_put_back &= reply.can_put_back;
            let new: Vec<_> = reply.real_paths.into_iter().filter(|real| !all.contains(real)).collect();
            all.extend(new);
            next += 1;
        }
        let is_covered =
            |path: &&String| all.iter().any(|other| other != *path && rest_below(path, other).is_some());
        let real = all.iter().filter(|path| !is_covered(path)).cloned().collect();
        Ok(TrashPaths { asked: path.to_owned(), real, can_put_back })
    }

    /// What was deleted at `path` or below it, ordered by expiry.
    pub(crate) fn trash_in_tree(
        self: &Arc<Self>,
        path: &str,
        volumes: VolumesBelow,
        max_staleness: Duration,
    ) -> TrashStream {
        let (root, path) = (self.clone(), path.to_owned());
        let listed = async move {
            Ok::<_, Error>(root.trash_at(
                root.trash_paths(&path, max_staleness).await?,
                volumes,
                max_staleness,
            ))
        };
        stream::once(listed).try_flatten().boxed()
    }

    /// Like [`Core::trash_in_tree`], for a path that is resolved already.
    pub(crate) fn trash_at(
        self: &Arc<Self>,
        paths: TrashPaths,
        volumes: VolumesBelow,
        max_staleness: Duration,
    ) -> TrashStream {
        let root = self.clone();
        let merged = async move {
            let mut parts = Vec::new();
            for path in &paths.real {
                // Guard trash_lacks_volume: the list is complete only after the root group has answered.
                parts.extend(Part::begin(root.own_trash(path, max_staleness)).await?);
                let directory = parse_path(path)?;
                for volume in root.known_volumes().into_iter().filter(|_| volumes == VolumesBelow::Included) {
                    if volume.path != directory && volume.path.is_within(&directory) {
                        parts.extend(Part::begin(root.trash_of_volume(&volume, max_staleness)).await?);
                    }
                }
            }
            let as_asked = move |deleted: Deleted| Deleted {
                path: paths.as_asked(&deleted.path).unwrap_or(deleted.path),
                ..deleted
            };
            Ok::<_, Error>(stream::try_unfold(parts, take_next).map_ok(as_asked))
        };
        stream::once(merged).try_flatten().boxed()
    }

    /// What was deleted at `path` or below it in the group that has this path.
    fn own_trash(self: &Arc<Self>, path: &str, max_staleness: Duration) -> TrashStream {
        self.stream_pages(Ok(At::from(path)), None, move |root, at, after| async move {
            let ask = |core: Arc<Self>, at: At| async move {
                core.masters.trash_page(&parse_path(&at.to_string())?, after, max_staleness).await
            };
            let (page, next) = root.with_volume_list(|| root.route(&at, Effect::Reads, ask)).await?;
            Ok((page, next.map(Some)))
        })
    }

    fn trash_of_volume(self: &Arc<Self>, volume: &Volume, max_staleness: Duration) -> TrashStream {
        let group = volume.group;
        self.stream_pages(Ok(volume.path.clone()), None, move |root, path, after| async move {
            let path = &path;
            let ask =
                |core: Arc<Self>| async move { core.masters.trash_page(path, after, max_staleness).await };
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
        how: PutBack,
    ) -> Result<()> {
        let restore = |core: Arc<Self>, at: At| async move {
            let crosses =
                || Error::CrossesVolumes { source_path: path.to_owned(), target_path: target.to_owned() };
            if core.group == core.group_of_id(id.raw()) {
                return core.masters.put_back(id, &at.to_string(), how).await.map(drop);
            }
            // A symbolic link may still lead to the entry's group.
            match core.masters.look_up(&at.itself(), 0, Duration::ZERO).await {
                Ok(_) | Err(Error::NotFound { .. }) => Err(crosses()),
                Err(error) => Err(error),
            }
        };
        Route::new(self, &target.into()).run(Effect::Changes, restore).await
    }
}

/// Takes the entry that expires first.
async fn take_next(mut parts: Vec<Part>) -> Result<Option<(Deleted, Vec<Part>)>> {
    let Some(first) = (0..parts.len()).min_by_key(|at| parts[*at].next.trashed.until) else {
        return Ok(None);
    };
    let Part { next, rest } = parts.swap_remove(first);
    parts.extend(Part::begin(rest).await?);
    Ok(Some((next, parts)))
}
