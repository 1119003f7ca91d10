//! `gfs stat`

use anyhow::Result;
use gfs_client::fs::{At, Attributes, VersionId, Versioning, Volume};
use gfs_proto::text::{escape_controls, show_bytes};

use crate::args::Stat;
use crate::connection::reachability::servers_probe;
use crate::connection::session::Session;
use crate::files::entry_json::{entry_as_json, fill_in_length, include_latest_writes, kind_name, octal_mode};
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::values::date::show_date;
use crate::values::mode::show_mode;
use crate::values::owners::NameCache;
use crate::values::retention::{protection_in_words, show_default_retention};

fn as_text(path: &str, entry: &Attributes, volume: Option<&Volume>, names: &mut NameCache) -> String {
    let mut lines = vec![format!("{}: {}", escape_controls(path), kind_name(entry.kind).replace('-', " "))];
    let mut line = |name: &str, value: &str| lines.push(format!("  {name:<9} {value}"));
    line("id", &entry.id.raw().to_string());
    if let Some(volume) = volume {
        line("volume", &escape_controls(&volume.path));
    }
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
    if entry.versioning != Versioning::Off {
        line("versions", &entry.versioning.to_string());
    }
    if let Some(lock) = entry.object_lock {
        line("lock", &format!("on, retention {}", show_default_retention(lock.default)));
    }
    if entry.version_id != VersionId::Null {
        line("version", &entry.version_id.to_string());
    }
    if entry.is_immutable {
        line("locked", protection_in_words(entry).as_deref().unwrap_or("no retention, no legal hold"));
    }
    line("created", &format!("{} UTC", show_date(entry.created)));
    line("modified", &format!("{} UTC", show_date(entry.modified)));
    line("changed", &format!("{} UTC", show_date(entry.changed)));
    if let Some(accessed) = entry.accessed {
        line("accessed", &format!("{} UTC", show_date(accessed)));
    }
    lines.join("\n")
}

pub(crate) async fn run(session: &Session, args: &Stat) -> Result<()> {
    let fs = &session.fs;
    let paths = expand_patterns(fs, &args.paths, PathUse::Look).await?;
    for_each_path(paths, servers_probe(fs), async |path| {
        let mut entry = fs.attributes(At::from(path).itself()).await?;
        include_latest_writes(fs, &mut entry).await;
        let measured = fill_in_length(fs, &mut entry).await;
        session.print_unsorted(&entry_as_json(path, &entry, true), || {
            let volume = fs.known_volumes().into_iter().find(|volume| volume.number == entry.volume());
            as_text(path, &entry, volume.as_ref(), &mut NameCache::default())
        })?;
        Ok(measured?)
    })
    .await
}
