//! The part of an overview that the details of a cluster have. Older leaders give nothing else.

use std::collections::BTreeMap;

use super::{ChunkserverOverview, ClusterOverview, Color, Finding, Light, MasterOverview};
use crate::id::MasterId;
use crate::pb;
use crate::time::UnixMs;

impl ClusterOverview {
    /// An older leader runs no health checks, so nothing is green.
    pub fn of_older_leader(details: &pb::ClusterDetailsReply, now: UnixMs) -> Self {
        let mut overview = Self::from_details(details, now);
        let text = "The leader runs an older release, which does not look for faults.";
        let finding = Finding::new(Light::Unmeasured, Color::Grey, text)
            .advise("Upgrade the masters. Until then, check the files with:", "gfs fsck");
        overview.findings.push(Finding { since_ms: now.raw(), ..finding });
        overview.masters.iter_mut().for_each(|master| master.set_color(Color::Grey));
        overview.chunkservers.iter_mut().for_each(|server| server.set_color(Color::Grey));
        overview
    }

    /// The servers and the totals of a cluster, without health checks.
    pub fn from_details(details: &pb::ClusterDetailsReply, now: UnixMs) -> Self {
        let none = pb::ClusterStatusReply::default();
        let status = details.status.as_ref().unwrap_or(&none);
        let more: BTreeMap<u64, _> = details.servers.iter().map(|server| (server.id, server)).collect();
        let chunkserver =
            |server: &pb::ServerStatus| describe_chunkserver(server, more.get(&server.id).copied());
        let alive = || status.servers.iter().filter(|server| server.alive);
        Self {
            cluster: status.cluster.clone(),
            measured_at_ms: now.raw(),
            leader: status.leader.clone(),
            version: details.version,
            files: status.files,
            directories: status.directories,
            chunks: status.chunks,
            chunks_below_goal: status.counted.then_some(status.chunks_below_goal),
            chunks_unreadable: status.counted.then_some(status.chunks_without_replica),
            trash_entries: details.trash_entries,
            trash_bytes: details.trash_bytes,
            total_bytes: alive().map(|server| server.total_bytes).fold(0, u64::saturating_add),
            free_bytes: alive().map(|server| server.free_bytes).fold(0, u64::saturating_add),
            masters: status
                .masters
                .iter()
                .map(|master| describe_master(master, details, &status.leader))
                .collect(),
            chunkservers: status.servers.iter().map(chunkserver).collect(),
            ..Self::default()
        }
    }
}

fn describe_master(
    master: &pb::MasterStatus,
    details: &pb::ClusterDetailsReply,
    leader: &str,
) -> MasterOverview {
    let more = details.masters.iter().find(|more| more.id == master.id);
    let role = match master.voter {
        _ if master.address == leader => "leader",
        true => "follower",
        false => "shadow",
    };
    MasterOverview {
        name: MasterId::from_raw(master.id).name().to_string(),
        address: master.address.clone(),
        role: role.to_owned(),
        lag: master.lag,
        silent_ms: more.and_then(|more| more.silent_ms),
        free_bytes: master.free_bytes,
        release: more.map(|more| more.release.clone()).unwrap_or_default(),
        ..MasterOverview::default()
    }
}

fn describe_chunkserver(server: &pb::ServerStatus, more: Option<&pb::ServerDetails>) -> ChunkserverOverview {
    let none = pb::ServerDetails::default();
    let more = more.unwrap_or(&none);
    let count = |disks: usize| u32::try_from(disks).unwrap_or(u32::MAX);
    ChunkserverOverview {
        id: server.id,
        address: server.address.clone(),
        rack: server.rack.clone(),
        alive: server.alive,
        silent_ms: Some(server.last_heartbeat_ms).filter(|silent_ms| *silent_ms != u64::MAX),
        chunks: server.chunks,
        total_bytes: server.total_bytes,
        free_bytes: server.free_bytes,
        disks: count(more.disks.len()),
        failed_disks: count(more.disks.iter().filter(|disk| !disk.failure.is_empty()).count()),
        slow: more.slow_ms > 0,
        draining: more.drains,
        takes_no_data: !server.alive || more.drains || more.intake() == pb::server_details::Intake::Closed,
        chunks_left: more.chunks_left,
        maintenance_ms: more.maintenance_ms,
        release: more.release.clone(),
        ..ChunkserverOverview::default()
    }
}
