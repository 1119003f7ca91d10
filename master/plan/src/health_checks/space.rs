//! Health checks about whether there are enough chunkservers, and enough space on them, for new data and for shards.

use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};
use gfs_proto::text::{count_of, show_bytes};

use super::{Facts, Found, live_servers, may_data_come_back, verb};
use crate::disks::{is_in_service, none_takes_data};

/// The chunkservers are nearly full if less than this part of their space is free.
const FREE_PART_MIN: u64 = 10;

pub(super) fn judge(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    let alive = live_servers(overview, facts).count() as u64;
    let diskless =
        live_servers(overview, facts).filter(|(_, details)| none_takes_data(&details.disks)).count() as u64;
    let servers = Servers { alive, usable: alive - diskless };
    let needed = u64::from(overview.replication.min(facts.details.min_replicas));
    let findings = [too_few(overview, facts, servers, needed), full(overview, facts, servers, needed)];
    findings.into_iter().flatten().for_each(|finding| found.add(finding));
    // The root group's totals include those of the volumes. A silent server has a health check of its own.
    if facts.served_volume.is_none() && overview.chunkservers.iter().all(|server| server.alive) {
        for wait in overview.coding.iter().flat_map(|coding| &coding.waiting).filter(|wait| wait.blocked) {
            let text = format!("{} can't be converted. {}", count_of(wait.chunks, "chunk"), wait.text);
            let finding = Finding::new(Light::CodingBlocked, Color::Yellow, text).about(&wait.reason);
            found.add(finding.advise("This names the files:", "gfs explain /"));
        }
    }
}

#[derive(Clone, Copy)]
struct Servers {
    alive: u64,
    /// Those with a disk that may get new data, full or not.
    usable: u64,
}

fn too_few(overview: &ClusterOverview, facts: &Facts, servers: Servers, needed: u64) -> Option<Finding> {
    let Servers { alive, usable } = servers;
    let wanted = overview.replication;
    let running = format!("{} {}", count_of(alive, "chunkserver"), verb(alive, "runs", "run"));
    let finding = |color, text| {
        Finding::new(Light::TooFewChunkservers, color, text)
            .advise("Start more chunkservers. This shows how:", "gfs chunkserver --help")
    };
    if usable >= needed || facts.chunks.is_none() {
        let text = format!("New files want {wanted} replicas, but only {running}.");
        (overview.chunkservers.len() < wanted as usize).then(|| finding(Color::Yellow, text))
    } else if usable < alive {
        let text = format!(
            "Nothing can be written: {usable} of {} {} a disk in service, and a write needs {needed}.",
            count_of(alive, "live chunkserver"),
            verb(usable, "has", "have")
        );
        let advice = "Fix the failed disks, undrain a disk, or add one. This shows the disks:";
        Some(finding(Color::Red, text).advise(advice, "gfs disk list"))
    } else {
        Some(finding(Color::Red, format!("Nothing can be written: {running}, and a write needs {needed}.")))
    }
}

/// The space of the disks in service.
#[derive(Default)]
struct Space {
    free_bytes: u64,
    total_bytes: u64,
}

impl Space {
    fn of(overview: &ClusterOverview, facts: &Facts) -> Self {
        let mut sum = Self::default();
        let mut add = |free_bytes: u64, total_bytes: u64| {
            sum.free_bytes = sum.free_bytes.saturating_add(free_bytes);
            sum.total_bytes = sum.total_bytes.saturating_add(total_bytes);
        };
        for (server, details) in live_servers(overview, facts) {
            if details.disks.iter().all(is_in_service) {
                // Unlike a sum of its disks, this also holds for a server that is too old to list them.
                add(server.free_bytes, server.total_bytes);
            } else {
                let disks = details.disks.iter().filter(|disk| is_in_service(disk));
                disks.for_each(|disk| add(disk.free_bytes, disk.total_bytes));
            }
        }
        sum
    }
}

fn full(overview: &ClusterOverview, facts: &Facts, servers: Servers, needed: u64) -> Option<Finding> {
    let (full, Space { free_bytes, total_bytes }) = (facts.details.servers_full, Space::of(overview, facts));
    let free = format!("{} of {} are free", show_bytes(free_bytes), show_bytes(total_bytes));
    let are_full =
        format!("{full} of {} {} full", count_of(servers.alive, "chunkserver"), verb(full, "is", "are"));
    let (color, text) = if full > 0 && servers.usable.saturating_sub(full) < needed {
        (Color::Red, format!("Nothing can be written: {are_full}."))
    } else if full > 0 {
        (Color::Yellow, format!("{are_full}; in all, {free}."))
    } else if free_bytes < total_bytes / FREE_PART_MIN {
        (Color::Yellow, format!("The chunkservers are nearly full: {free}."))
    } else {
        return None;
    };
    let finding = Finding::new(Light::ChunkserversFull, color, text);
    Some(match overview.trash_bytes.filter(|bytes| *bytes > 0) {
        _ if may_data_come_back(overview, facts) => finding.advise(
            "First bring back the chunkservers that are down and the failed disks, or add disks. This shows the free space:",
            "gfs df",
        ),
        Some(bytes) => finding.advise(
            format!(
                "Add disks or chunkservers, or delete files. The trash holds {}; if nobody needs it:",
                show_bytes(bytes)
            ),
            "gfs trash empty",
        ),
        None => finding.advise(
            "Add disks or chunkservers, or delete files. This shows the large directories:",
            "gfs du -h -d 1 /",
        ),
    })
}
