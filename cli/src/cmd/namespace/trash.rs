//! `gfs undelete`, `gfs trash list` and `gfs trash empty`

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{At, Cause, EntryId, Error, File, Gfs, Kind, Trashed, VersionId};
use gfs_proto::text::{escape_controls, shell_quote};
use serde_json::{Value, json};

use crate::args::{TrashEmpty, TrashList, Undelete};
use crate::cmd::versions::{directory_with_versions, restore as versions};
use crate::connection::session::Session;
use crate::exit::{self, IfFound, error_with_advice, failed_with};
use crate::files::entry_json::kind_name;
use crate::files::for_each_path::{PathTally, REQUESTS_AT_A_TIME};
use crate::files::remote_path::normalize_path;
use crate::files::umask::NewModes;
use crate::output::print_line;
use crate::values::date::show_date_from_ms;

/// Maximum number of files that one command restores below a directory. Their paths are kept in memory.
const RESTORED_MAX: usize = 1_000_000;
/// Maximum number of entries that are being removed from the trash. The masters commit waiting requests with one sync.
const REMOVALS_AT_A_TIME: usize = 128;

pub(crate) async fn undelete(session: &Session, args: &Undelete) -> Result<()> {
    let path = &*normalize_path(&args.path);
    let target = &*args.to.as_deref().map_or(path.to_owned(), normalize_path);
    let top = directory_with_versions(&session.fs, path).await?;
    let keeping = match &top {
        Some(top) if top.object_lock.is_some() => Keeping::OnlyVersions,
        Some(_) => Keeping::VersionsAndTrash,
        None => Keeping::OnlyTrash,
    };
    if keeping != Keeping::OnlyTrash && undelete_version(session, path, target, args.id).await? {
        return Ok(());
    }
    let in_trash = find_in_trash(session, path, trash_id(path, args.id)?).await?;
    let is_restorable =
        |it: &Trashed| keeping != Keeping::OnlyVersions || args.id.is_some() || !it.entry.is_directory();
    let trashed = match in_trash.filter(is_restorable) {
        Some(trashed) => trashed,
        None if args.id.is_none() && undelete_below(session, path, target, keeping).await? => return Ok(()),
        None if keeping != Keeping::OnlyTrash => {
            let what = format!("{path}: nothing to restore, neither a version nor in the trash");
            let step = "`gfs ls --versions` and `gfs trash list` show what can be restored";
            return Err(error_with_advice(exit::NOT_FOUND, what, step));
        }
        None => return Err(not_in_trash_error(session, path, trash_id(path, args.id)?).await?),
    };
    let id = trashed.entry.id;
    if keeping == Keeping::VersionsAndTrash && args.id.is_none() && trashed.entry.is_directory() {
        // Its files may be old versions.
        if !session.fs.old_versions(path).page_size(1).page().await?.versions.is_empty() {
            versions::check_stays_at_path(path, target)?;
        }
    }
    restore(&session.fs, path, target, id).await?;
    session.print(&json!({"path": path, "target": target, "id": id.raw()}), String::new)?;
    // If the restored directory is empty, its files may have been deleted one by one before it: restore them too.
    if args.id.is_none()
        && trashed.entry.is_directory()
        && session.fs.list(target).stream().try_next().await?.is_none()
    {
        undelete_below(session, path, target, keeping).await?;
    }
    Ok(())
}

/// Where the files are that were deleted at a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Keeping {
    OnlyTrash,
    VersionsAndTrash,
    /// A locked directory takes nothing back from the trash.
    OnlyVersions,
}

/// Restores the version with this id, or the file that was deleted last. Returns false if the trash has to be searched.
async fn undelete_version(
    session: &Session,
    path: &str,
    target: &str,
    id: Option<VersionId>,
) -> Result<bool> {
    let fs = &session.fs;
    let restored = if id.is_some() {
        let Some(version) = versions::find(fs, path, id).await? else { return Ok(false) };
        versions::restore(fs, path, target, &version).await?;
        version.file.map(|file| file.id.raw())
    } else {
        let is_directory =
            fs.attributes(At::from(path).itself()).await.is_ok_and(|entry| entry.is_directory());
        let is_meant = !is_directory
            && versions::newest_old_file(fs, path).await?.is_some()
            && (versions::is_deleted_with_version(fs, path).await?
                || fs.trash(path).newest().await?.is_none());
        if !is_meant {
            return Ok(false);
        }
        Some(versions::restore_last(fs, path, target).await?)
    };
    session.print(&json!({"path": path, "target": target, "id": restored}), String::new)?;
    Ok(true)
}

/// The id of an entry in the trash. Markers and `null` are only ids of versions.
fn trash_id(path: &str, id: Option<VersionId>) -> Result<Option<u64>> {
    match id {
        None => Ok(None),
        Some(VersionId::File(id)) => Ok(Some(id.raw())),
        Some(other @ (VersionId::Null | VersionId::Marker(_))) => Err(error_with_advice(
            exit::NOT_FOUND,
            format!("{path}: nothing deleted has the id {other}"),
            "`gfs ls --versions` and `gfs trash list` show the ids",
        )),
    }
}

/// Restores the version or the entry in the trash that has this id.
pub(crate) async fn restore_by_id(fs: &Gfs, path: &str, target: &str, id: VersionId) -> Result<()> {
    if directory_with_versions(fs, path).await?.is_some()
        && let Some(version) = versions::find(fs, path, Some(id)).await?
    {
        return versions::restore(fs, path, target, &version).await;
    }
    restore(fs, path, target, EntryId::from_raw(trash_id(path, Some(id))?.unwrap_or_default())).await
}

/// Restores the entry that was deleted at `path`. It never replaces anything.
async fn restore(fs: &Gfs, path: &str, target: &str, id: EntryId) -> Result<()> {
    let mut restored = fs.restore(target).id(id).await;
    let lacks_directory = |error: &Error| failed_with!(error, NotFound) && !has_left_trash(error);
    if path == target
        && restored.as_ref().is_err_and(lacks_directory)
        && let Some(directory) = vanished_parent(fs, path).await?
    {
        NewModes::new(fs).create_directory_and_parents(directory).await?;
        restored = fs.restore(target).id(id).await;
    }
    restored.map_err(|error| explain_restore_error(path, target, error))
}

/// The directory of a path, if it is missing and can't be restored. A gateway removes it so with its last object.
async fn vanished_parent<'a>(fs: &Gfs, path: &'a str) -> Result<Option<&'a str>> {
    let mut vanished = None;
    for above in path.rmatch_indices('/').map(|(end, _)| &path[..end]).filter(|above| !above.is_empty()) {
        if fs.exists(above).await? {
            break;
        }
        // That one has its owner and mode, which may hide the file.
        if fs.trash(above).newest().await?.is_some() {
            return Ok(None);
        }
        vanished.get_or_insert(above);
    }
    Ok(vanished)
}

/// Restores entries that were deleted one by one below a directory, as S3 clients do. Creates missing directories and
/// skips existing paths. Returns whether anything was restored.
async fn undelete_below(session: &Session, directory: &str, target: &str, keeping: Keeping) -> Result<bool> {
    let fs = &session.fs;
    let deleted = match keeping {
        Keeping::OnlyTrash | Keeping::VersionsAndTrash => {
            fs.trash(directory).newest_below(RESTORED_MAX).await?
        }
        Keeping::OnlyVersions => Vec::new(),
    };
    let mut restored = 0_u64;
    let mut existing = 0_u64;
    let mut parent = String::new();
    let mut outcome = PathTally::default();
    let modes = NewModes::new(fs);
    for trashed in deleted {
        let path = &*trashed.path;
        // What the trash has of such a path is a version that somebody has removed.
        if keeping == Keeping::VersionsAndTrash && versions::is_deleted_with_version(fs, path).await? {
            continue;
        }
        let below = path.strip_prefix(directory.trim_end_matches('/')).unwrap_or(path);
        let target = format!("{}{below}", target.trim_end_matches('/'));
        let above = target.rsplit_once('/').map_or("", |(above, _)| above);
        let restore = async {
            if above != parent && !above.is_empty() {
                modes.create_directory_and_parents(above).await?;
                above.clone_into(&mut parent);
            }
            fs.restore(&target).id(trashed.entry.id).await
        };
        match restore.await {
            Ok(()) => {
                outcome.count_success();
                restored += 1;
                let line = json!({"path": path, "target": target, "id": trashed.entry.id.raw()});
                session.print(&line, String::new)?;
            }
            Err(error) if failed_with!(error, AlreadyExists) && error.path() == Some(&*target) => {
                existing += 1
            }
            // The entry has expired meanwhile.
            Err(error) if has_left_trash(&error) => {}
            Err(error) => {
                if outcome
                    .report_and_check_given_up(fs, path, &explain_restore_error(path, &target, error))
                    .await
                {
                    break;
                }
            }
        }
    }
    if keeping != Keeping::OnlyTrash && !outcome.is_given_up() {
        restored += versions::restore_below(session, directory, target, &mut outcome).await?;
    }
    let outcome = outcome.into_result();
    if restored == 0 && existing > 0 && outcome.is_ok() {
        let exists = Cause::AlreadyExists { path: target.to_owned() };
        return Err(explain_restore_error(directory, target, exists.into()));
    }
    if restored > 0 && !session.json {
        let left = match existing {
            0 => String::new(),
            _ => format!("; {existing} exist already, and their deleted versions stay in the trash"),
        };
        print_line(&format!("{restored} restored below {}{left}", escape_controls(target)))?;
    }
    outcome.map(|()| restored > 0)
}

/// The last entry that was deleted from a path, or the entry with this id.
async fn find_in_trash(session: &Session, path: &str, id: Option<u64>) -> Result<Option<Trashed>> {
    let Some(id) = id else { return Ok(session.fs.trash(path).newest().await?) };
    let mut trash = session.fs.trash(path).stream();
    while let Some(trashed) = trash.try_next().await? {
        if trashed.entry.id.raw() == id && trashed.path == path {
            return Ok(Some(trashed));
        }
    }
    Ok(None)
}

/// Opens a deleted file for reading. Finds the file that was deleted last at this path, either by itself or
/// together with a directory above it.
pub(crate) async fn open_deleted_file(session: &Session, path: &str, id: Option<VersionId>) -> Result<File> {
    let id = trash_id(path, id)?;
    let mut above = path;
    let mut below = Vec::new();
    loop {
        if let Some(trashed) = find_in_trash(session, above, id).await? {
            let mut at = At::from(trashed.entry.id);
            // A deleted directory keeps its entries, so the rest of the path can be looked up below it.
            while let Some(name) = below.pop() {
                at = At::from((session.fs.attributes(at).await?.id, name));
            }
            return Ok(session.fs.open(at).await?);
        }
        match above.rsplit_once('/') {
            Some((parent, name)) if !parent.is_empty() && id.is_none() => {
                above = parent;
                below.push(name);
            }
            _ => return Err(not_in_trash_error(session, path, id).await?),
        }
    }
}

/// The error if nothing can be restored from a path. If a parent directory was deleted as a whole, the error
/// names that directory.
async fn not_in_trash_error(session: &Session, path: &str, id: Option<u64>) -> Result<anyhow::Error> {
    let mut above = path;
    while let (None, Some((parent, _))) = (id, above.rsplit_once('/'))
        && !parent.is_empty()
    {
        above = parent;
        if let Some(whole) = session.fs.trash(above).newest().await? {
            let deleted = show_date_from_ms(whole.deleted.raw());
            let what = format!(
                "{path}: not in the trash on its own; {above} was deleted as a whole on {deleted} UTC"
            );
            let word = shell_quote(above);
            let step = format!("`gfs undelete {word}` restores all of it (--to PATH restores it elsewhere)");
            return Ok(error_with_advice(exit::NOT_FOUND, what, step));
        }
    }
    let which = id.map(|id| format!(" under the id e{id}")).unwrap_or_default();
    let what = format!("{path}: not in the trash{which}; it may have expired");
    Ok(error_with_advice(exit::NOT_FOUND, what, "`gfs trash list` shows what can be restored"))
}

/// Whether a restore failed because the entry has left the trash. Checks the error's text, because a missing
/// target directory gives `NotFound` too.
fn has_left_trash(error: &Error) -> bool {
    matches!(error.cause(), Some(Cause::NotFound { what }) if what.ends_with("in the trash"))
}

fn explain_restore_error(path: &str, target: &str, error: Error) -> anyhow::Error {
    let (what, step) = match error.cause().filter(|_| !error.is_timeout()) {
        Some(_) if has_left_trash(&error) => {
            (format!("{path}: no longer in the trash"), "`gfs trash list` shows what can be restored")
        }
        Some(Cause::NotFound { what }) => (
            format!("{path} can't be restored to {target}: {what}: not found"),
            "make the directory with `gfs mkdir -p`, or restore it elsewhere with --to PATH",
        ),
        Some(Cause::AlreadyExists { path: taken }) => (
            format!("{path} can't be restored: {taken}: exists already"),
            "restore it elsewhere with --to PATH, or move the existing one away with `gfs mv`",
        ),
        Some(Cause::CrossesVolumes { .. }) => (
            format!("{path} can't be restored to {target}, which is in another volume"),
            "restore it to a path in the volume where it was deleted; `gfs volume list` shows the volumes",
        ),
        Some(_) | None => return error.into(),
    };
    error_with_advice(exit::code_of(&error.into()), what, step)
}

pub(crate) async fn list(session: &Session, args: &TrashList) -> Result<()> {
    let trash = session.fs.trash(normalize_path(&args.path)).stream();
    let with_kinds = trash.map_ok(|trashed| async move { Ok((kind_of(session, &trashed).await?, trashed)) });
    let mut with_kinds = with_kinds.try_buffered(REQUESTS_AT_A_TIME);
    while let Some((kind, trashed)) = with_kinds.try_next().await? {
        session.print(&as_json(&trashed, kind), || as_text(&trashed, kind))?;
    }
    Ok(())
}

/// The kind of a deleted entry. The trash listing marks only directories, so entries without chunks are looked up.
async fn kind_of(session: &Session, trashed: &Trashed) -> Result<Kind, Error> {
    if trashed.entry.is_directory() {
        return Ok(Kind::Directory);
    }
    if trashed.entry.chunk_count > 0 {
        return Ok(Kind::File);
    }
    match session.fs.attributes(trashed.entry.id).await {
        // Assume a file if the entry has just left the trash, or if older masters can't look it up: they have only
        // files.
        Err(error) if failed_with!(error, NotFound | NotUpgraded) => Ok(Kind::File),
        found => Ok(found?.kind),
    }
}

/// Deletes entries of the trash for good, without waiting until they expire (GFS §4.4).
pub(crate) async fn empty(session: &Session, args: &TrashEmpty) -> Result<()> {
    let path = &*normalize_path(&args.path);
    let is_meant = |trashed: &Trashed| args.id.is_none_or(|id| id == trashed.entry.id.raw());
    let trash = session.fs.trash(path).stream().try_filter(|trashed| std::future::ready(is_meant(trashed)));
    let removals = trash.map_err(anyhow::Error::from).map_ok(|trashed| async move {
        let kind = if session.json { kind_of(session, &trashed).await? } else { Kind::File };
        // The entry may have been restored, or have expired, in the meantime.
        let removed = session.fs.remove_from_trash(trashed.entry.id).await.if_found()?;
        anyhow::Ok(removed.map(|()| as_json(&trashed, kind)))
    });
    let mut removals = std::pin::pin!(removals.try_buffered(REMOVALS_AT_A_TIME));
    let mut count = 0;
    while let Some(removed) = removals.try_next().await? {
        if let Some(line) = removed {
            count += 1;
            session.print(&line, String::new)?;
        }
    }
    if count == 0 && args.id.is_some() {
        return Err(not_in_trash_error(session, path, args.id).await?);
    }
    if session.json { Ok(()) } else { print_line(&format!("{count} deleted for good")) }
}

fn as_json(trashed: &Trashed, kind: Kind) -> Value {
    json!({
        "id": trashed.entry.id.raw(),
        "path": trashed.path,
        "kind": kind_name(kind),
        "chunks": (kind == Kind::File).then_some(trashed.entry.chunk_count),
        "deleted_ms": trashed.deleted.raw(),
        "until_ms": trashed.until.raw(),
    })
}

fn as_text(trashed: &Trashed, kind: Kind) -> String {
    let mark = if kind == Kind::File {
        String::new()
    } else if kind == Kind::Directory {
        "/".to_owned()
    } else {
        format!(" ({})", kind_name(kind))
    };
    format!(
        "{:<8} deleted {}  until {}  {}{mark}",
        trashed.entry.id.to_string(),
        show_date_from_ms(trashed.deleted.raw()),
        show_date_from_ms(trashed.until.raw()),
        escape_controls(&trashed.path)
    )
}
