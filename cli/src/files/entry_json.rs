//! What commands print about a file or directory with `--json`.

use anyhow::Result;
use gfs_client::fs::{Attributes, Error, Gfs, Kind, VersionId, Versioning};
use gfs_output::Entry;

use crate::connection::session::Session;
use crate::values::date::to_unix_ms;
use crate::values::retention::{lock_as_json, retention_as_json};

/// Describes an entry. `measured` says whether the command has asked the chunkservers for the file's length.
/// If it has and the length is still unknown, the JSON shows `null`.
pub(crate) fn entry_as_json(path: &str, entry: &Attributes, measured: bool) -> Entry {
    let is_file = entry.is_file();
    let has_length = !entry.is_directory() && (entry.length.is_some() || (is_file && measured));
    Entry {
        path: path.to_owned(),
        kind: kind_name(entry.kind).to_owned(),
        id: entry.id.raw(),
        bytes: has_length.then_some(entry.length),
        replication: entry.replication.filter(|_| is_file),
        chunks: is_file.then_some(entry.chunk_count),
        created_ms: to_unix_ms(entry.created),
        modified_ms: to_unix_ms(entry.modified),
        changed_ms: to_unix_ms(entry.changed),
        accessed_ms: entry.accessed.map(to_unix_ms),
        mode: octal_mode(entry),
        owner: entry.owner,
        group: entry.group,
        links: entry.links,
        change: entry.change,
        target: entry.is_symlink().then(|| entry.target.clone()),
        device: entry.device,
        volume: Some(entry.volume()).filter(|number| *number != 0),
        stub: entry.is_stub,
        versions: (entry.versioning != Versioning::Off).then(|| entry.versioning.to_string()),
        lock: entry.object_lock.map(lock_as_json),
        version: (entry.version_id != VersionId::Null).then(|| entry.version_id.to_string()),
        retention: entry.retention.map(retention_as_json),
        legal_hold: entry.is_immutable.then_some(entry.legal_hold == Some(true)),
    }
}

/// Asks a server of the last chunk for the length of a file if the masters don't know it.
pub(crate) async fn fill_in_length(fs: &Gfs, entry: &mut Attributes) -> Result<(), Error> {
    if entry.is_file() && entry.length.is_none() {
        entry.length = match fs.file_from_attributes(entry)?.len().await {
            // The name still exists, so the entry must not count as missing.
            Err(error) if error.is_replaced() => None,
            length => Some(length?),
        };
    }
    Ok(())
}

/// Asks the chunkservers for the length of a file that is being written: the masters learn it a moment later. Their length stays if
/// no answer comes soon.
pub(crate) async fn include_latest_writes(fs: &Gfs, entry: &mut Attributes) {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);
    if entry.is_file()
        && !entry.settled
        && entry.length.is_some()
        && let Ok(Ok(length)) = tokio::time::timeout(TIMEOUT, fs.file_by_id(entry.id).len()).await
    {
        entry.length = Some(length);
    }
}

pub(crate) fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::File => "file",
        Kind::Directory => "directory",
        Kind::Symlink => "symlink",
        Kind::Fifo => "fifo",
        Kind::Socket => "socket",
        Kind::CharacterDevice => "character-device",
        Kind::BlockDevice => "block-device",
        _ => "unknown",
    }
}

pub(crate) fn octal_mode(entry: &Attributes) -> String {
    format!("{:04o}", entry.mode)
}

pub(crate) fn print_if_json(session: &Session, path: &str, entry: &Attributes) -> Result<()> {
    session.print_unsorted(&entry_as_json(path, entry, false), String::new)
}
