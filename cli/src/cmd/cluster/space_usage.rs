//! The part of `gfs df` that says what the used space holds.

use std::time::Duration;

use gfs_client::ServerStatus;
use gfs_client::fs::{SpaceHolder, SpaceUsage};
use gfs_proto::text::{escape_controls, show_bytes, show_rough_duration};

use crate::output::json::json_structs;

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

json_structs! {
    struct HolderJson<'a> from (holder: &'a SpaceHolder) {
        name: &'a str = &holder.name,
        bytes: u64 = holder.bytes,
    }

    pub(super) struct UsageJson<'a> from (usage: &'a SpaceUsage, servers: &[ServerStatus]) {
        age_ms: Option<u64> = usage.age_ms,
        file_bytes: Option<u64> = usage.age_ms.map(|_| usage.file_bytes),
        version_bytes: Option<u64> = usage.age_ms.map(|_| usage.version_bytes),
        trash_bytes: Option<u64> = usage.age_ms.map(|_| usage.trash_bytes),
        waiting_bytes: Option<u64> = usage.age_ms.map(|_| usage.waiting_bytes),
        overhead_bytes: Option<u64> = usage.age_ms.map(|_| overhead_bytes(usage, servers)),
        holders: Vec<HolderJson<'a>> = usage.holders.iter().map(HolderJson::new).collect(),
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
