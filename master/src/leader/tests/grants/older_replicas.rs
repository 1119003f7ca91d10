//! Replicas that a grant has left out stay current until a client gets a lease (docs/develop/protocol.md, Older
//! replicas).

use gfs_proto::id::{ChunkIndex, Uuid};
use gfs_proto::pb;
use gfs_state::lookup::read;
use gfs_state::{Chunk, DataDirectory, Point, ServerDirectories};

use crate::leader::grants::older_replicas::has_all_acknowledged_data;
use crate::leader::grants::options::{AvailableServers, plan_grant};
use crate::leader::shared::interfaces::Orders;
use crate::leader::tests::*;

const WHOLE: ReportedReplica = ReportedReplica {
    version: ChunkVersion::from_raw(1),
    partial: false,
    corrupt: false,
    damaged: false,
    hangs: false,
    leaving: false,
    restored: false,
    length: 0,
};

fn set(stage: &Stage, mood: Mood, servers: &[u64]) {
    servers.iter().for_each(|raw| stage.servers.set(*raw, mood));
}

/// A chunk on servers 1, 2 and 3, all of which have reported it.
async fn reported_chunk(stage: &Stage) -> ChunkHandle {
    let handle = stage.leased_chunk().await;
    (1..=3).for_each(|raw| stage.reports(raw, handle, WHOLE, 2));
    handle
}

/// Lets repair work for 20 s.
async fn repair(stage: &Stage) {
    let duties = stage.duties();
    for _ in 0..80 {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn moved_disk_waits_for_the_other_disks_of_its_server() {
    // Guard copy_left_behind.
    let stage = Stage::new(5);
    let give_disks = |raw, disks: &[u8]| {
        let directory = |disk: &u8| {
            let uuid = Uuid::from_bytes([*disk; 16]);
            DataDirectory { uuid, stamp: uuid, path: format!("/{disk}"), own_disk: true }
        };
        let directories =
            ServerDirectories { boot: [0; 16], directories: disks.iter().map(directory).collect() };
        stage.propose(Command::NoteDirectories { server: server(raw), directories }).unwrap();
    };
    let handle = reported_chunk(&stage).await;
    stage.servers.write(handle);
    give_disks(1, &[1, 2]);
    set(&stage, Mood::Dead, &[1, 2, 3]);
    give_disks(4, &[1]);
    stage.servers.move_replicas(1, 4);
    stage.reports(4, handle, WHOLE, 2);
    let is_used = async || {
        stage.pass(Duration::from_secs(4)).await;
        let grant = stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::read_only());
        drop(stage.during(grant).await);
        stage.chunk(handle).members.contains(&server(4))
    };
    assert!(!is_used().await, "disk 2 may have a newer copy");
    give_disks(5, &[2]);
    assert!(is_used().await);
}

#[tokio::test(start_paused = true)]
async fn older_replicas_replace_a_lost_last_member() {
    let stage = Stage::new(3);
    let handle = reported_chunk(&stage).await;
    // Two servers reboot, and the third goes on alone.
    set(&stage, Mood::Dead, &[1, 2]);
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.primaries.ensure_active_primary(&stage.reign, handle).await.unwrap_err();
    assert_eq!(stage.chunk(handle).members, [server(3)]);
    // The third server is lost, and the other two are back with the replicas that they had.
    set(&stage, Mood::Dead, &[3]);
    set(&stage, Mood::Well, &[1, 2]);
    // The number of their mutations shows that their logs have lost none.
    [1, 2].into_iter().for_each(|raw| stage.servers.damage_log(raw));
    repair(&stage).await;
    assert_eq!(stage.chunk(handle).members, [server(1), server(2)]);
}

#[tokio::test(start_paused = true)]
async fn older_replicas_stay_usable_after_a_failed_reconciliation() {
    let stage = Stage::new(3);
    let handle = reported_chunk(&stage).await;
    set(&stage, Mood::Dead, &[1, 2]);
    // Server 3 adopts version 2, but the leader only gets an error. The next grant names version 2 as its source.
    set(&stage, Mood::Restarted, &[3]);
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.primaries.ensure_active_primary(&stage.reign, handle).await.unwrap_err();
    let chunk = stage.chunk(handle);
    assert_eq!((chunk.confirmed.raw(), chunk.members), (3, vec![server(3)]));
    set(&stage, Mood::Dead, &[3]);
    set(&stage, Mood::Well, &[1, 2]);
    repair(&stage).await;
    assert_eq!(stage.chunk(handle).members, [server(1), server(2)]);
}

#[tokio::test(start_paused = true)]
async fn lease_outdates_replicas_of_former_members() {
    // Guard told_before_forgotten: a client with a lease may write what older replicas don't have.
    let stage = Stage::new(3);
    let handle = reported_chunk(&stage).await;
    set(&stage, Mood::Dead, &[1]);
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.primaries.replace_primary(&stage.reign, handle, BTreeSet::new()).await.unwrap();
    assert_eq!(stage.chunk(handle).members, [server(2), server(3)]);
    assert!(!read::older_points(&*stage.view(), handle).unwrap().is_empty());
    let position = ChunkPosition { file: stage.file, index: ChunkIndex::default() };
    stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, handle, None).await.unwrap();
    assert_eq!(read::older_points(&*stage.view(), handle), Ok(Vec::new()));
    set(&stage, Mood::Dead, &[2, 3]);
    set(&stage, Mood::Well, &[1]);
    repair(&stage).await;
    assert_eq!(
        stage.chunk(handle).members,
        [server(2), server(3)],
        "server 1 may lack what was written since"
    );
}

#[tokio::test(start_paused = true)]
async fn returning_replica_keeps_its_data_in_a_repair() {
    // Server 1 must keep its data during the repair, because only one other server has the same data.
    let stage = Stage::new(3);
    let handle = reported_chunk(&stage).await;
    set(&stage, Mood::Dead, &[1, 2]);
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.primaries.ensure_active_primary(&stage.reign, handle).await.unwrap_err();
    stage.servers.trace();
    set(&stage, Mood::Well, &[1, 2]);
    repair(&stage).await;
    assert_eq!(stage.chunk(handle).members.len(), 3);
    let trace = stage.servers.trace();
    assert!(trace.contains("s1: store v3 base") && !trace.contains("joins"), "{trace}");
}

#[tokio::test(start_paused = true)]
async fn grant_takes_back_only_as_many_replicas_as_are_missing() {
    let stage = Stage::new(4);
    let chunk = stage.chunk(reported_chunk(&stage).await);
    let chunk = Chunk { members: vec![server(1), server(2)], ..chunk };
    let older = [(server(3), String::new()), (server(4), String::new())];
    let known = AvailableServers { avoid: &BTreeSet::new(), older: &older, candidates: &[] };
    let options = GrantOptions::read_only();
    let choice = stage.soft.with(|cluster, _, now| plan_grant(cluster, &chunk, &options, &known, 2, now));
    assert_eq!(choice.unwrap().members, [server(1), server(2), server(3)]);
}

#[tokio::test(start_paused = true)]
async fn older_replica_is_used_only_if_it_has_the_last_mutations() {
    // Guard older_by_version: the same adopted version is not enough, because the last mutations may be
    // missing.
    let stage = Stage::new(4);
    let mut chunk = stage.chunk(stage.leased_chunk().await);
    chunk.confirmed = ChunkVersion::from_raw(4);
    let points =
        [(1, 7), (3, 0)].map(|(version, serial)| Point { version: ChunkVersion::from_raw(version), serial });
    let holds = |adopted, serial| {
        let held =
            pb::InspectReplicaReply { present: true, version: 9, adopted, serial, ..Default::default() };
        has_all_acknowledged_data(&chunk, &points, &held)
    };
    assert!(holds(1, 7) && holds(1, 8) && holds(3, 0));
    assert!(holds(5, 0), "adopted after the last confirm");
    assert!(!holds(1, 6) && !holds(2, 9) && !holds(4, 0));
    let partial = pb::InspectReplicaReply { present: true, adopted: 3, partial: true, ..Default::default() };
    assert!(!has_all_acknowledged_data(&chunk, &points, &partial));
}

#[tokio::test(start_paused = true)]
async fn replicas_that_moved_after_the_backup_are_found() {
    // The masters were restored from a backup. After the backup, grants had moved the chunk from servers 1, 2
    // and 3 to servers 4, 5 and 6.
    let stage = Stage::new(6);
    let handle = reported_chunk(&stage).await;
    for (raw, version) in [(4, 2), (5, 3), (6, 3)] {
        let request =
            pb::StoreVersionRequest { handle: handle.raw(), version, fresh: true, ..Default::default() };
        stage.servers.store_version(stage.soft.address_of(server(raw)), request).await.unwrap();
        stage.reports(raw, handle, ReportedReplica { version: ChunkVersion::from_raw(version), ..WHOLE }, 2);
    }
    for raw in 1..=3 {
        stage.servers.set(raw, Mood::Emptied);
        stage.reports_all(raw, Vec::new(), vec![handle], 3);
    }
    repair(&stage).await;
    let members = stage.chunk(handle).members;
    // Server 4 may lack what was written under version 3.
    assert!([5, 6].iter().all(|raw| members.contains(&server(*raw))), "{members:?}");
    let trace = stage.servers.trace();
    assert!(!trace.lines().any(|line| line.starts_with("s4: store") && line.contains("base")), "{trace}");
}

#[tokio::test(start_paused = true)]
async fn older_replica_on_a_read_only_disk_gets_a_joiner() {
    let stage = Stage::new(4);
    let handle = reported_chunk(&stage).await;
    set(&stage, Mood::Dead, &[1, 2, 4]);
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.primaries.ensure_active_primary(&stage.reign, handle).await.unwrap_err();
    set(&stage, Mood::Dead, &[3]);
    set(&stage, Mood::Well, &[1, 4]);
    stage.servers.make_disk_read_only(1);
    repair(&stage).await;
    assert_eq!(stage.chunk(handle).members, [server(1), server(4)]);
}
