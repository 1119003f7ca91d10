//! `gfs stat`, and the text and JSON form of an entry.

use anyhow::Result;
use gfs_client::fs::{At, Attributes, Error, Gfs, Kind};
use serde::Serialize;

use crate::args::Stat;
use crate::cmd::{Session, escape_controls};
use crate::connection::reachability::servers_probe;
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::values::date::{show_date, to_unix_ms};
use crate::values::mode::show_mode;
use crate::values::owners::NameCache;
use crate::values::units::show_bytes;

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

fn octal_mode(entry: &Attributes) -> String {
    format!("{:04o}", entry.mode)
}

fn as_text(path: &str, entry: &Attributes, names: &mut NameCache) -> String {
    let mut lines = vec![format!("{}: {}", escape_controls(path), kind_name(entry.kind).replace('-', " "))];
    let mut line = |name: &str, value: &str| lines.push(format!("  {name:<9} {value}"));
    line("id", &entry.id.raw().to_string());
    if entry.is_symlink() {
        line("target", &escape_controls(&entry.target));
    }
    if let Some((major, minor)) = entry.device {
        line("device", &format!("{major}, {minor}"));
    }
    line("mode", &format!("{} {}", octal_mode(entry), show_mode(entry.mode)));
    line("owner", names.user_name(entry.owner));
    line("group", names.group_name(entry.group));
    line("links", &entry.links.to_string());
    if entry.is_file() {
        let length = entry.length.map(|bytes| format!("{bytes} bytes ({})", show_bytes(bytes)));
        line("length", length.as_deref().unwrap_or("? bytes"));
        let replicas = entry.replication.map(|count| format!(", {count} replicas each")).unwrap_or_default();
        line("chunks", &format!("{}{replicas}", entry.chunk_count));
    }
    line("created", &format!("{} UTC", show_date(entry.created)));
    line("modified", &format!("{} UTC", show_date(entry.modified)));
    line("changed", &format!("{} UTC", show_date(entry.changed)));
    if let Some(accessed) = entry.accessed {
        line("accessed", &format!("{} UTC", show_date(accessed)));
    }
    lines.join("\n")
}

pub(crate) fn print_if_json(session: &Session, path: &str, entry: &Attributes) -> Result<()> {
    session.print(&EntryJson::new(path, entry, false), String::new)
}

pub(crate) async fn run(session: &Session, args: &Stat) -> Result<()> {
    let fs = &session.fs;
    let paths = expand_patterns(fs, &args.paths, PathUse::Look).await?;
    for_each_path(paths, servers_probe(fs), async |path| {
        let mut entry = fs.attributes(At::from(path).itself()).await?;
        let measured = fill_in_length(fs, &mut entry).await;
        session.print(&EntryJson::new(path, &entry, true), || {
            as_text(path, &entry, &mut NameCache::default())
        })?;
        Ok(measured?)
    })
    .await
}
