//! `gfs trash list` and `gfs trash empty`, and finding a file in the trash.

use std::path::Path;

use anyhow::Result;
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{At, Error, File, Kind, Trashed, VersionId, Volume};
use gfs_proto::text::{escape_controls, shell_quote};

use crate::args::{TrashEmpty, TrashList};
use crate::connection::session::Session;
use crate::exit::{self, IfFound, error_with_advice, failed_with};
use crate::files::entry_json::kind_name;
use crate::files::for_each_path::REQUESTS_AT_A_TIME;
use crate::files::remote_path::normalize_path;
use crate::output::json::json_structs;
use crate::output::{ProgressLine, print_line};
use crate::values::date::show_date_from_ms;

/// Maximum number of entries that are being removed from the trash. The masters commit waiting requests with one sync.
const REMOVALS_AT_A_TIME: usize = 128;

/// The id of an entry in the trash. Markers and `null` are only ids of versions.
pub(super) fn trash_id(path: &str, id: Option<VersionId>) -> Result<Option<u64>> {
    match id {
        None => Ok(None),
        Some(VersionId::File(id)) => Ok(Some(id.raw())),
        Some(other @ (VersionId::Null | VersionId::Marker(_))) => Err(error_with_advice(
            exit::NOT_FOUND,
            format!("{path}: the trash has no entry with the id {other}"),
            "`gfs ls --versions` and `gfs trash list` show the ids",
        )),
    }
}

/// The last entry that was deleted from a path, or the entry with this id.
pub(super) async fn find_in_trash(session: &Session, path: &str, id: Option<u64>) -> Result<Option<Trashed>> {
    let Some(id) = id else { return Ok(session.fs.trash(path).newest().await?) };
    // The path may lead through links, so only the last names can be compared.
    let has_name = |trashed: &Trashed| trashed.path.rsplit('/').next() == path.rsplit('/').next();
    // What was deleted before its directory became a volume is in the trash of the group above.
    let is_inside = |volume: &Volume| Path::new(path).starts_with(&volume.path);
    let volume = session.fs.known_volumes().into_iter().find(is_inside);
    let above = volume.as_ref().and_then(|volume| Path::new(&volume.path).parent()?.to_str());
    let earlier = futures::stream::iter(above).flat_map(|above| session.fs.trash(above).stream());
    let earlier = earlier.try_filter(|trashed| std::future::ready(trashed.path == path));
    let mut trash = session.fs.trash(path).stream().chain(earlier);
    while let Some(trashed) = trash.try_next().await? {
        if trashed.entry.id.raw() == id && has_name(&trashed) {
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
pub(super) async fn not_in_trash_error(
    session: &Session,
    path: &str,
    id: Option<u64>,
) -> Result<anyhow::Error> {
    let mut above = path;
    while let (None, Some((parent, _))) = (id, above.rsplit_once('/'))
        && !parent.is_empty()
    {
        above = parent;
        if let Some(whole) = session.fs.trash(above).newest().await? {
            let deleted = show_date_from_ms(whole.deleted.raw());
            let what = format!(
                "{path}: not in the trash as a separate entry, but its directory {above} was deleted as a whole on {deleted} UTC"
            );
            let word = shell_quote(above);
            let step = format!("`gfs undelete {word}` restores all of it (--to PATH restores it elsewhere)");
            return Ok(error_with_advice(exit::NOT_FOUND, what, step));
        }
    }
    let which = id.map(|id| format!(" under the id e{id}")).unwrap_or_default();
    let what = format!("{path}: not in the trash{which}; it may have expired");
    let step = match session.fs.identity().await.is_ok_and(|identity| identity.user.is_some()) {
        true => {
            "`gfs trash list` shows what you can restore; for what others have deleted, ask its owner or an administrator"
        }
        false => "`gfs trash list` shows what can be restored",
    };
    Ok(error_with_advice(exit::NOT_FOUND, what, step))
}

pub(crate) async fn list(session: &Session, args: &TrashList) -> Result<()> {
    let trash = session.fs.trash(normalize_path(&args.path)).stream();
    let with_kinds = trash.map_ok(|trashed| async move { Ok((kind_of(session, &trashed).await?, trashed)) });
    let mut with_kinds = with_kinds.try_buffered(REQUESTS_AT_A_TIME);
    while let Some((kind, trashed)) = with_kinds.try_next().await? {
        session.print(&TrashedJson::new(&trashed, kind), || as_text(&trashed, kind))?;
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
        if let Some(holders) = removed.and(describe_holders(&trashed)) {
            let path = escape_controls(&trashed.path);
            exit::print_to_stderr(&format!(
                "gfs: {path} keeps its space until it is closed: it is open in {holders}"
            ));
        }
        anyhow::Ok(removed.map(|()| (trashed, kind)))
    });
    let mut removals = std::pin::pin!(removals.try_buffered(REMOVALS_AT_A_TIME));
    let progress = ProgressLine::show(session.json, "{pos} deleted for good");
    let mut count = 0;
    while let Some(removed) = removals.try_next().await? {
        if let Some((trashed, kind)) = removed {
            count += 1;
            progress.count_one();
            session.print(&TrashedJson::new(&trashed, kind), String::new)?;
        }
    }
    drop(progress);
    if count == 0 && args.id.is_some() {
        return Err(not_in_trash_error(session, path, args.id).await?);
    }
    if session.json { Ok(()) } else { print_line(&format!("{count} deleted for good")) }
}

json_structs! {
    struct TrashedJson<'a> from (trashed: &'a Trashed, kind: Kind) {
        id: u64 = trashed.entry.id.raw(),
        path: &'a str = &trashed.path,
        kind: &'static str = kind_name(kind),
        chunks: Option<u32> = (kind == Kind::File).then_some(trashed.entry.chunk_count),
        deleted_ms: u64 = trashed.deleted.raw(),
        until_ms: u64 = trashed.until.raw(),
        #[serde(skip_serializing_if = "Option::is_none")]
        holders: Option<&'a Vec<String>> = (!trashed.holders.is_empty()).then_some(&trashed.holders),
    }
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
        "{:<8} deleted {}  until {}  {}{mark}{}",
        trashed.entry.id.to_string(),
        show_date_from_ms(trashed.deleted.raw()),
        show_date_from_ms(trashed.until.raw()),
        escape_controls(&trashed.path),
        describe_holders(trashed).map(|holders| format!("  (open in {holders})")).unwrap_or_default()
    )
}

fn describe_holders(trashed: &Trashed) -> Option<String> {
    (!trashed.holders.is_empty()).then(|| escape_controls(&trashed.holders.join(", ")))
}
