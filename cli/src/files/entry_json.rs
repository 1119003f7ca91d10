//! What commands print about a file or directory with `--json`.

use anyhow::Result;
use gfs_client::fs::{Attributes, Error, Gfs, Kind, VersionId, Versioning};
use serde::Serialize;
use serde_json::Value;

use crate::connection::session::Session;
use crate::values::date::to_unix_ms;
use crate::values::retention::{lock_as_json, retention_as_json};

#[derive(Serialize, Debug)]
pub(crate) struct EntryJson<'a> {
    path: &'a str,
    kind: &'static str,
    id: u64,
    /// The length of a file; `null` if it can't be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<Option<u64>>,
    /// Only shown for files.
    #[serde(skip_serializing_if = "Option::is_none")]
    replication: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    chunks: Option<u32>,
    created_ms: u64,
    modified_ms: u64,
    changed_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    accessed_ms: Option<u64>,
    /// The mode in octal digits.
    mode: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<u32>,
    links: u32,
    change: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    device: Option<(u32, u32)>,
    /// The number of the entry's volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    volume: Option<u32>,
    /// Whether this stands in for the top directory of a volume that did not answer.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stub: bool,
    /// Of a directory that has the setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    versions: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lock: Option<Value>,
    /// Of a file that got its name while versions were on.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retention: Option<Value>,
    /// Only shown for files in a locked directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    legal_hold: Option<bool>,
}

impl<'a> EntryJson<'a> {
    /// Describes an entry. `measured` says whether the command has asked the chunkservers for the file's length.
    /// If it has and the length is still unknown, the JSON shows `null`.
    pub(crate) fn new(path: &'a str, entry: &'a Attributes, measured: bool) -> Self {
        let is_file = entry.is_file();
        let has_length = !entry.is_directory() && (entry.length.is_some() || (is_file && measured));
        Self {
            path,
            kind: kind_name(entry.kind),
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
            target: entry.is_symlink().then_some(&entry.target),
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
    session.print(&EntryJson::new(path, entry, false), String::new)
}
