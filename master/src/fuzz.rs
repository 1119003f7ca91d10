//! Fuzz targets of this crate (`fuzz/src/lib.rs` says how they are run).

// By its path: it needs gfs-fuzz, which is no dependency of the library gfs-state.
#[path = "../state/src/fuzz/generator/mod.rs"]
#[allow(dead_code, reason = "only gfs-state uses all of it")]
mod generator;

use std::time::Duration;

use gfs_fuzz::{Dice, Target};
use gfs_proto::id::{ChunkHandle, ChunkVersion, Epoch, LogIndex, ServerId, Term};
use gfs_proto::pb;
use gfs_proto::time::Moment;
use gfs_state::{MemoryState, View, apply as apply_one};

use crate::cluster::{Cluster, DiskSpace, Registration};
use crate::leader::fuzz as leader;
use crate::service::fuzz as service;
use generator::{Generator, Scope, random_cluster};

/// Memory that a target may allocate if it builds whole states and checks their invariants.
const STATE_BYTES_HELD: usize = 8 << 20;

/// Memory for JSON as a tree: an object takes several hundred bytes, however short its text is.
const JSON_BYTES_HELD: usize = 4 << 20;

pub const TARGETS: &[Target] = &[
    Target::new("messages", service::messages).holding(STATE_BYTES_HELD),
    Target::new("soft_state", soft_state).holding(STATE_BYTES_HELD),
    Target::new("questions", service::questions).holding(STATE_BYTES_HELD),
    Target::new("answers", leader::answers).holding(STATE_BYTES_HELD),
    Target::new("running", crate::overview::crashes::fuzz_running),
    Target::new("bucket_rules", service::bucket_rules).holding(JSON_BYTES_HELD),
];

/// Checks that the soft state stays consistent, whatever messages chunkservers send.
pub fn soft_state(data: &[u8]) {
    let mut dice = Dice::new(data);
    let mut memory = MemoryState::default();
    let opening = random_cluster(&mut dice, &memory);
    let commands = opening.len() as u64 + 3;
    let mut generator = Generator::new(Scope::ExtremeValues, opening);
    for index in 1..=commands {
        let Some(proposal) = generator.next_proposal(&mut dice, &memory) else { break };
        let writes = apply_one(&memory, LogIndex::from_raw(index), &proposal).writes;
        memory.write(writes);
    }
    let mut cluster = Cluster::default();
    let mut now = Moment::default();
    while !dice.is_empty() {
        now = now.plus(Duration::from_millis(dice.number()));
        change_soft_state(&mut dice, &mut cluster, &memory, now);
        check_decisions(&mut dice, &cluster, now);
    }
}

/// Applies one random chunkserver message, or one random change by the master, to the soft state.
fn change_soft_state(dice: &mut Dice<'_>, cluster: &mut Cluster, view: &dyn View, now: Moment) {
    let server = ServerId::from_raw(1 + dice.below(3));
    let epoch = Epoch::from_raw(dice.below(2));
    let chunk =
        |dice: &mut Dice<'_>| (ChunkHandle::from_raw(dice.below(6)), ChunkVersion::from_raw(dice.number()));
    match dice.below(8) {
        0 | 1 => {
            let (address, rack) = (String::new(), format!("r{}", dice.below(3)));
            cluster.register(server, Registration { address, rack, epoch }, now);
        }
        2 | 3 => {
            let near = cluster.server(server).map_or(0, |known| known.last_report_sequence());
            let request = pb::ReportRequest {
                epoch: epoch.raw(),
                sequence: if dice.below(4) > 0 { near.wrapping_add(dice.below(3)) } else { dice.number() },
                full: dice.coin(),
                first: dice.coin(),
                last: dice.coin(),
                replicas: (0..dice.below(4)).map(|_| random_replica(dice)).collect(),
                removed: (0..dice.below(3)).map(|_| dice.below(6)).collect(),
                ..pb::ReportRequest::default()
            };
            if let Ok(report) = service::report(&request) {
                cluster.add_report(server, &report, view, now);
            }
        }
        4 => {
            let [total_bytes, free_bytes, used_bytes] = [(); 3].map(|()| dice.number());
            cluster.servers.record_heartbeat(
                server,
                epoch,
                DiskSpace { total_bytes, free_bytes, used_bytes, disks: Vec::new() },
                now,
            );
        }
        5 => drop(cluster.servers.record_answer_and_list_denied(
            server,
            crate::cluster::HeartbeatHead { epoch, reported: dice.number(), takes_ranges: false },
            Term::from_raw(dice.number()),
            now,
        )),
        6 => {
            let (handle, version) = chunk(dice);
            match dice.below(4) {
                0 => cluster.record_adoption(handle, version, &[server], now),
                1 => cluster.record_deleted_replica(server, handle, ChunkVersion::from_raw(dice.number())),
                2 => cluster.servers.mark_suspect(server),
                _ => cluster.refresh_all_chunks(view, now),
            }
        }
        _ => {
            cluster.tick(view, now);
            cluster.advance_first_scan(view, now);
        }
    }
}

fn random_replica(dice: &mut Dice<'_>) -> pb::ReplicaReport {
    pb::ReplicaReport {
        handle: dice.below(6),
        version: dice.number(),
        adopted: dice.number(),
        length: dice.small_number(),
        partial: dice.coin(),
        sealed: dice.coin(),
        corrupt: dice.coin(),
        restored: dice.coin(),
        bad_blocks: (dice.below(4) == 0).then(|| pb::BadBlocks {
            corrupt: dice.number().to_le_bytes().to_vec().into(),
            unreadable: dice.number().to_le_bytes().to_vec().into(),
        }),
        hangs: dice.below(8) == 0,
        footprint: dice.coin().then(|| pb::Footprint {
            data_bytes: dice.small_number(),
            shared_file: dice.below(3),
            covered: dice.coin(),
        }),
        leaving: dice.below(8) == 0,
    }
}

/// Checks the decisions that the master derives from the soft state.
fn check_decisions(dice: &mut Dice<'_>, cluster: &Cluster, now: Moment) {
    let candidates = cluster.placement_candidates(dice.small_number(), &Default::default(), now);
    let count = dice.index(5);
    let mut picked = gfs_plan::placement::pick_servers(
        &candidates,
        &["r1"],
        count,
        gfs_plan::placement::Urgency::Now,
        dice.raw(),
    );
    assert!(picked.len() <= count);
    picked.sort_unstable();
    picked.dedup();
    assert!(picked.iter().all(|server| candidates.iter().any(|candidate| candidate.server == *server)));
    let lost_after = Duration::from_secs(dice.below(60));
    let ranks = cluster.chunks_due_for_repair(lost_after, now).map(|(rank, handle)| {
        assert_eq!(Some(rank.stage.live), cluster.counted.weak().get(handle).map(|weakness| weakness.live));
        rank
    });
    assert!(ranks.is_sorted_by_key(|rank| rank));
    for (server, _) in cluster.servers.iter() {
        let _standing = cluster.membership_of(*server, ChunkHandle::default(), None, now);
    }
    assert!(cluster.servers.count_alive_servers(now) <= cluster.servers.len());
    assert!(cluster.counted.weak().iter().all(|(_, weak)| weak.live < weak.goal));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_passes_on_its_corpus_and_random_inputs() {
        TARGETS.iter().for_each(gfs_fuzz::check);
    }
}
