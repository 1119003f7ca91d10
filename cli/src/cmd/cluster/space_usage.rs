//! The part of `gfs df` that says what the used space holds.

use std::time::Duration;

use gfs_client::ServerStatus;
use gfs_client::fs::SpaceUsage;
use gfs_proto::text::{escape_controls, show_bytes, show_rough_duration};
use serde::Serialize;

/// An older count is shown with its age.
const FRESH_MS: u64 = 5000;

/// The used space that is not in replicas or shards.
fn overhead_bytes(usage: &SpaceUsage, servers: &[ServerStatus]) -> u64 {
    let used = servers
        .iter()
        .filter(|server| server.alive)
        .map(|server| server.used_bytes)
        .fold(0, u64::saturating_add);
    [usage.file_bytes, usage.version_bytes, usage.trash_bytes, usage.waiting_bytes]
        .into_iter()
        .fold(used, u64::saturating_sub)
}

#[derive(Serialize)]
struct HolderJson<'a> {
    name: &'a str,
    bytes: u64,
}

#[derive(Serialize)]
pub(super) struct UsageJson<'a> {
    age_ms: Option<u64>,
    file_bytes: Option<u64>,
    version_bytes: Option<u64>,
    trash_bytes: Option<u64>,
    waiting_bytes: Option<u64>,
    overhead_bytes: Option<u64>,
    holders: Vec<HolderJson<'a>>,
}

pub(super) fn as_json<'a>(usage: &'a SpaceUsage, servers: &'a [ServerStatus]) -> UsageJson<'a> {
    let known = |bytes: u64| usage.age_ms.map(|_| bytes);
    let holders = usage.holders.iter().map(|holder| HolderJson { name: &holder.name, bytes: holder.bytes });
    UsageJson {
        age_ms: usage.age_ms,
        file_bytes: known(usage.file_bytes),
        version_bytes: known(usage.version_bytes),
        trash_bytes: known(usage.trash_bytes),
        waiting_bytes: known(usage.waiting_bytes),
        overhead_bytes: known(overhead_bytes(usage, servers)),
        holders: holders.collect(),
    }
}

pub(super) fn as_text(usage: &SpaceUsage, servers: &[ServerStatus]) -> String {
    let Some(age_ms) = usage.age_ms else {
        return "the leader is still calculating the space usage: run this again later".to_owned();
    };
    let parts = [
        (usage.file_bytes, "files and snapshots"),
        (usage.version_bytes, "old versions"),
        (usage.trash_bytes, "trash"),
        (usage.waiting_bytes, "waiting to be freed"),
        (
            overhead_bytes(usage, servers),
            "overhead: logs, metadata, and other programs' files on these disks",
        ),
    ];
    let mut lines: Vec<String> =
        parts.iter().map(|(bytes, what)| format!("{:>12}  {what}", show_bytes(*bytes))).collect();
    for holder in &usage.holders {
        let (bytes, name) = (show_bytes(holder.bytes), escape_controls(&holder.name));
        lines.push(format!("{bytes} of deleted files are not freed, because they are open in {name}"));
    }
    if age_ms > FRESH_MS {
        lines.push(format!(
            "this was counted {} ago; a new count has begun",
            show_rough_duration(Duration::from_millis(age_ms))
        ));
    }
    lines.join("\n")
}
