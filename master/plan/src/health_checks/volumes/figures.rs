//! Adds the numbers of volumes to the root group's overview.
//!
//! What is stored counts as of a volume's last answer. What tells an operator that something is safe is unknown while a
//! volume is silent.

use std::collections::BTreeMap;

use gfs_proto::overview::{ChunkserverOverview, ClusterOverview, Color, TrafficPoint};
use gfs_proto::pb::VolumeOverview;
use gfs_proto::time::to_millis;

use super::HeardVolume;
use crate::health_checks::{Facts, Found};

fn sum_if_known(own: Option<u64>, other: Option<u64>) -> Option<u64> {
    Some(own?.saturating_add(other?))
}

/// Adds what the health checks depend on, so call it before the judges.
pub(in crate::health_checks) fn add_contents(overview: &mut ClusterOverview, facts: &Facts) {
    if !facts.unlisted_volumes.is_empty() {
        // Nobody reports what these still have on a server.
        overview.chunkservers.iter_mut().for_each(|server| server.chunks_left = None);
    }
    for heard in &facts.volumes {
        overview.volumes.push(describe(heard));
        add_to_chunkservers(&mut overview.chunkservers, heard);
        let trash_bytes = heard.overview.as_ref().and_then(|last| last.trash_bytes);
        overview.trash_bytes = sum_if_known(overview.trash_bytes, trash_bytes);
        if let Some(current) = heard.current() {
            overview.lock_holders = overview.lock_holders.saturating_add(current.lock_holders);
            overview.lock_waits = overview.lock_waits.saturating_add(current.lock_waits);
        }
        let Some(last) = &heard.overview else { continue };
        if let Some(theirs) = &last.coding {
            overview.coding =
                Some(overview.coding.take().map_or_else(|| theirs.clone(), |sum| sum.plus(theirs)));
        }
        for (sum, more) in [
            (&mut overview.files, last.files),
            (&mut overview.directories, directories_below_top(heard, last)),
            (&mut overview.chunks, last.chunks),
            (&mut overview.trash_entries, last.trash_entries),
            (&mut overview.replica_bytes, last.replica_bytes),
        ] {
            *sum = sum.saturating_add(more);
        }
    }
    overview.volumes.sort_by(|one, other| one.path.cmp(&other.path));
}

/// A volume has copies of `/` and of each directory down to its top, which the root group counts already.
fn directories_below_top(heard: &HeardVolume, last: &ClusterOverview) -> u64 {
    last.directories.saturating_sub(1 + heard.volume.path.names().count() as u64)
}

fn add_to_chunkservers(servers: &mut [ChunkserverOverview], heard: &HeardVolume) {
    let reported = heard.overview.iter().flat_map(|last| &last.chunkservers);
    let reported: BTreeMap<u64, _> = reported.map(|server| (server.id, server)).collect();
    for server in servers {
        let theirs = reported.get(&server.id);
        server.chunks = server.chunks.saturating_add(theirs.map_or(0, |theirs| theirs.chunks));
        // Guard drained_everywhere: a server is drained only when each group has just said so.
        let left = theirs.filter(|_| heard.answers()).and_then(|theirs| theirs.chunks_left);
        server.chunks_left = sum_if_known(server.chunks_left, left);
    }
}

fn describe(heard: &HeardVolume) -> VolumeOverview {
    let mut volume = VolumeOverview::default();
    (volume.number, volume.path) = (heard.volume.group.number(), heard.volume.path.to_string());
    heard.volume.state.name().clone_into(&mut volume.state);
    volume.silent_ms = heard.silence.map(to_millis);
    if let Some(last) = &heard.overview {
        (volume.files, volume.chunks) = (last.files, last.chunks);
        volume.directories = directories_below_top(heard, last);
        (volume.version, volume.backup_at_ms) = (last.version, last.backup_at_ms);
        volume.masters.clone_from(&last.masters);
    }
    if let Some(current) = heard.current() {
        (volume.leader, volume.spare_masters) = (current.leader.clone(), current.spare_masters);
    } else {
        for master in &mut volume.masters {
            (master.lag, master.silent_ms, master.free_bytes) = (None, None, None);
            master.set_color(Color::Grey);
        }
    }
    volume
}

/// Makes what the judges have said about the root group true of all groups.
pub(in crate::health_checks) fn add_verdicts(overview: &mut ClusterOverview, facts: &Facts, found: &Found) {
    let unknown = ClusterOverview::default();
    let mut unreadable = overview.chunks_unreadable.unwrap_or(0);
    if !facts.unlisted_volumes.is_empty() {
        (overview.chunks_unreadable, overview.chunks_below_goal, overview.spare_chunkservers) =
            (None, None, None);
    }
    for heard in &facts.volumes {
        // Guard least_of_all_groups: `None` is less than any number, so one unknown group makes these unknown.
        let current = heard.current().unwrap_or(&unknown);
        overview.spare_masters = overview.spare_masters.min(current.spare_masters);
        overview.spare_chunkservers = overview.spare_chunkservers.min(current.spare_chunkservers);
        overview.machines_checked &= current.machines_checked;
        overview.critical_machines.extend(current.critical_machines.iter().cloned());
        overview.critical_machines.sort_unstable();
        overview.critical_machines.dedup();
        overview.chunks_below_goal = sum_if_known(overview.chunks_below_goal, current.chunks_below_goal);
        overview.chunks_unreadable = sum_if_known(overview.chunks_unreadable, current.chunks_unreadable);
        unreadable = unreadable.saturating_add(current.chunks_unreadable.unwrap_or(0));
        let last = heard.overview.as_deref().unwrap_or(&unknown);
        overview.backup_at_ms = overview.backup_at_ms.min(last.backup_at_ms);
        overview.compared_at_ms = overview.compared_at_ms.min(last.compared_at_ms);
    }
    // Some files can't be read, whatever the unknown groups have.
    if unreadable > 0 {
        overview.chunks_unreadable = Some(unreadable);
    }
    for volume in &mut overview.volumes {
        let about_it = found.findings.iter().filter(|finding| finding.volume == volume.path);
        let worst = about_it.map(|finding| finding.color()).max();
        volume.set_color(worst.unwrap_or(Color::Green));
    }
}

/// Calls and errors in a second at the masters of these volumes. Chunkservers report the traffic of all groups to each.
pub fn calls_at_masters(volumes: &[HeardVolume]) -> TrafficPoint {
    let mut sum = TrafficPoint::default();
    for current in volumes.iter().filter_map(HeardVolume::current) {
        let mut own = current.traffic.unwrap_or_default();
        for server in current.chunkservers.iter().filter_map(|server| server.traffic) {
            (own.calls, own.errors) = (own.calls - server.calls, own.errors - server.errors);
        }
        // Rounding leaves tiny rests, which would be shown as one call or error.
        let without_rest = |rate: f64| if rate < 0.001 { 0.0 } else { rate };
        (sum.calls, sum.errors) =
            (sum.calls + without_rest(own.calls), sum.errors + without_rest(own.errors));
    }
    sum
}
