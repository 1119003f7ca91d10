//! Tests of what the leader concludes from reports, heartbeats and the replicated state.

use std::collections::BTreeMap;

use crate::cluster::HeartbeatHead;
use std::collections::BTreeSet;
use std::time::Duration;

use gfs_proto::coding::{Code, DescriptionHash};
use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId, Epoch, ServerId, Term};
use gfs_proto::random::{Random, SeededRandom};
use gfs_proto::time::Moment;
use gfs_state::{Chunk, CodedForm, MemoryState, PendingGrant};

use super::{
    Cluster, DELETION_BACKLOG_LONG, DELETION_BACKLOG_MAX, DENIED_MAX, DeletionBacklog, DiskSpace,
    HeartbeatRefusal, Registration, Report, ReportPart, ReportedReplica, SILENCE, Server, stored_handle,
};

const EPOCH: u64 = 1;

fn at(millis: u64) -> Moment {
    Moment::from_start(Duration::from_millis(millis))
}
fn ids(raw: &[u64]) -> Vec<ServerId> {
    raw.iter().copied().map(ServerId::from_raw).collect()
}
fn handle(raw: u64) -> ChunkHandle {
    ChunkHandle::from_raw(raw)
}
fn held(version: u64) -> ReportedReplica {
    ReportedReplica { version: ChunkVersion::from_raw(version), ..ReportedReplica::default() }
}

/// Chunk 7, confirmed at version 5 on servers 1, 2 and 3.
fn chunk() -> Chunk {
    Chunk {
        handle: handle(7),
        file: EntryId::from_raw(2),
        goal: 3,
        references: 1,
        history: Default::default(),
        version: ChunkVersion::from_raw(5),
        confirmed: ChunkVersion::from_raw(5),
        members: ids(&[1, 2, 3]),
        pending: None,
        lease: None,
    }
}
fn pending(members: &[u64]) -> Chunk {
    let members = ids(members);
    let base = members.iter().copied().filter(|server| server.raw() <= 3).collect::<Vec<_>>();
    let version = ChunkVersion::from_raw(6);
    let primary = base[0];
    let pending = PendingGrant { version, members, base, primary, writer: true, fresh: false };
    Chunk { version, pending: Some(pending), ..chunk() }
}

fn report(
    sequence: u64,
    full: Option<(bool, bool)>,
    replicas: &[(u64, ReportedReplica)],
    removed: &[u64],
) -> Report {
    Report {
        catches_up: false,
        epoch: Epoch::from_raw(EPOCH),
        sequence,
        full: full.map(|(first, last)| ReportPart { first, last }),
        replicas: replicas.iter().map(|(raw, held)| (handle(*raw), *held)).collect(),
        bad_blocks: Vec::new(),
        footprints: Default::default(),
        removed: removed.iter().copied().map(handle).collect(),
    }
}

/// Servers 1 to 3 with a full report of chunk 7 at version 5.
fn cluster() -> Cluster {
    let mut cluster = Cluster::default();
    for server in ids(&[1, 2, 3]) {
        register(&mut cluster, server.raw(), EPOCH);
        assert!(cluster.add_report(
            server,
            &report(1, Some((true, true)), &[(7, held(5))], &[]),
            &MemoryState::default(),
            at(0)
        ));
    }
    cluster.update_chunk(handle(7), Some(&chunk()), at(0));
    cluster
}
fn register(cluster: &mut Cluster, server: u64, epoch: u64) {
    let epoch = Epoch::from_raw(epoch);
    let registration = Registration { address: format!("s:{server}"), rack: String::new(), epoch };
    cluster.register(ServerId::from_raw(server), registration, at(0));
}
fn denied(cluster: &mut Cluster, server: u64) -> Option<Vec<u64>> {
    let reign = (Term::from_raw(1), at(10));
    cluster
        .servers
        .record_answer_and_list_denied(
            ServerId::from_raw(server),
            HeartbeatHead { epoch: Epoch::from_raw(EPOCH), reported: 1, takes_ranges: false },
            reign.0,
            reign.1,
        )
        .ok()
        .map(|denied| denied.handles)
}

#[test]
fn heartbeat_answer_denies_chunks_to_servers_that_are_no_members() {
    let mut cluster = cluster();
    assert_eq!(denied(&mut cluster, 1), Some(vec![]));
    // Guard validate_ignores_pending: once the grant is prepared, heartbeat answers deny the chunk to the
    // excluded member.
    cluster.update_chunk(handle(7), Some(&pending(&[1, 2, 4])), at(0));
    assert_eq!(denied(&mut cluster, 1), Some(vec![]));
    assert_eq!(denied(&mut cluster, 3), Some(vec![7]));
    // If the state no longer has the chunk, heartbeat answers deny it to all servers.
    chunk().members.iter().for_each(|former| cluster.strays.note_possible_holder(handle(7), *former));
    cluster.update_chunk(handle(7), None, at(0));
    assert_eq!(denied(&mut cluster, 1), Some(vec![7]));
}

#[test]
fn exclusion_is_repeated_until_the_grant_is_confirmed() {
    // Guard named_once: a heartbeat answer may be lost, and a server may restart, so every answer names the
    // exclusion.
    let mut cluster = cluster();
    cluster.update_chunk(handle(7), Some(&pending(&[1, 2, 4])), at(0));
    for _ in 0..3 {
        assert_eq!(denied(&mut cluster, 3), Some(vec![7]));
    }
    // A newer grant includes server 3 again, so heartbeat answers no longer exclude it.
    let version = ChunkVersion::from_raw(6);
    let confirmed = Chunk { version, confirmed: version, ..chunk() };
    assert!(cluster.add_report(
        ServerId::from_raw(3),
        &report(2, None, &[(7, held(6))], &[]),
        &MemoryState::default(),
        at(0)
    ));
    cluster.update_chunk(handle(7), Some(&confirmed), at(0));
    assert_eq!(denied(&mut cluster, 3), Some(vec![]));
}

#[test]
fn replica_is_not_current_if_others_are_newer() {
    // The masters were restored from an older copy. Servers 1 and 2 have a version that this state never gave
    // out.
    let mut cluster = cluster();
    for server in ids(&[1, 2]) {
        let newer = report(2, None, &[(7, held(8))], &[]);
        assert!(cluster.add_report(server, &newer, &MemoryState::default(), at(0)));
    }
    cluster.update_chunk(handle(7), Some(&chunk()), at(0));
    assert_eq!([1, 2, 3].map(|server| denied(&mut cluster, server).unwrap().len()), [0, 0, 1]);
    let current = cluster.usable_current_members(&chunk(), &Default::default(), at(0));
    assert_eq!(current.into_iter().map(|(server, _)| server).collect::<Vec<_>>(), ids(&[1, 2]));
    assert_eq!(cluster.restored_chunks_after(ChunkHandle::default()).collect::<Vec<_>>(), [handle(7)]);
    // The next grant of this state has a higher version than all grants of the lost state.
    let version = ChunkVersion::from_raw(1000);
    let later = Chunk { version, confirmed: version, members: ids(&[3]), ..chunk() };
    assert!(cluster.add_report(
        ServerId::from_raw(3),
        &report(2, None, &[(7, held(1000))], &[]),
        &MemoryState::default(),
        at(0)
    ));
    cluster.update_chunk(handle(7), Some(&later), at(0));
    assert_eq!(denied(&mut cluster, 3), Some(vec![]));
    assert_eq!(cluster.restored_chunks_after(ChunkHandle::default()).count(), 0);
}

#[test]
fn replica_of_an_unknown_chunk_is_denied() {
    let mut cluster = cluster();
    let delta = report(2, None, &[(9, held(1))], &[]);
    assert!(cluster.add_report(ServerId::from_raw(1), &delta, &MemoryState::default(), at(0)));
    assert_eq!(denied(&mut cluster, 1), Some(vec![9]));
    let gone = report(3, None, &[], &[9]);
    assert!(cluster.add_report(ServerId::from_raw(1), &gone, &MemoryState::default(), at(0)));
    assert_eq!(denied(&mut cluster, 1), Some(vec![]));
}

#[test]
fn stale_partial_or_corrupt_replica_is_not_current() {
    let whole = held(5);
    assert!(whole.is_current(&chunk(), ServerId::from_raw(1)));
    assert!(!held(4).is_current(&chunk(), ServerId::from_raw(1)));
    assert!(!ReportedReplica { partial: true, ..whole }.is_current(&chunk(), ServerId::from_raw(1)));
    assert!(!ReportedReplica { corrupt: true, ..whole }.is_current(&chunk(), ServerId::from_raw(1)));
    // Guard current_by_version: server 4 is not a confirmed member, so its higher version does not count.
    assert!(!held(9).is_current(&chunk(), ServerId::from_raw(4)));
}

#[test]
fn heartbeat_answer_needs_current_epoch_and_all_reports() {
    // Guard no_epoch: a heartbeat of another epoch gets no answer.
    let mut cluster = cluster();
    let server = ServerId::from_raw(1);
    let reign = (Term::from_raw(1), at(10));
    let missing = Err(HeartbeatRefusal::ReportsMissing);
    assert_eq!(
        cluster.servers.record_answer_and_list_denied(
            server,
            HeartbeatHead { epoch: Epoch::from_raw(2), reported: 1, takes_ranges: false },
            reign.0,
            reign.1
        ),
        missing
    );
    assert_eq!(
        cluster.servers.record_answer_and_list_denied(
            server,
            HeartbeatHead { epoch: Epoch::from_raw(EPOCH), reported: 2, takes_ranges: false },
            reign.0,
            reign.1
        ),
        missing,
        "the master has missed a batch"
    );
    assert_eq!(cluster.server(server).unwrap().answered, None);
    assert!(
        cluster
            .servers
            .record_answer_and_list_denied(
                server,
                HeartbeatHead { epoch: Epoch::from_raw(EPOCH), reported: 1, takes_ranges: false },
                reign.0,
                reign.1
            )
            .is_ok()
    );
    assert_eq!(cluster.server(server).unwrap().answered, Some(reign));
}

#[test]
fn too_much_garbage_leaves_a_heartbeat_unanswered() {
    let mut cluster = cluster();
    let server = ServerId::from_raw(1);
    let ask = |cluster: &mut Cluster| {
        cluster.servers.record_answer_and_list_denied(
            server,
            HeartbeatHead { epoch: Epoch::from_raw(EPOCH), reported: 1, takes_ranges: false },
            Term::from_raw(1),
            at(10),
        )
    };
    let deny = |cluster: &mut Cluster, count: usize| {
        let denied = &mut cluster.servers.get_mut(&server).unwrap().denied;
        *denied = (0..count as u64).map(ChunkHandle::from_raw).collect();
    };
    deny(&mut cluster, DELETION_BACKLOG_LONG);
    assert_eq!(cluster.servers.deletion_backlog(at(0)), DeletionBacklog::Short);
    deny(&mut cluster, DELETION_BACKLOG_LONG + 1);
    assert_eq!(cluster.servers.deletion_backlog(at(0)), DeletionBacklog::Long);
    deny(&mut cluster, DELETION_BACKLOG_MAX + 1);
    assert_eq!(cluster.servers.deletion_backlog(at(0)), DeletionBacklog::Full);
    assert!(ask(&mut cluster).is_ok());
    assert_eq!(
        cluster.servers.deletion_backlog(at(0).plus(SILENCE * 2)),
        DeletionBacklog::Short,
        "a silent server does not delay others"
    );
    deny(&mut cluster, DENIED_MAX + 1);
    assert_eq!(ask(&mut cluster), Err(HeartbeatRefusal::DeniesTooMany));
}

#[test]
fn late_reply_to_a_deletion_keeps_a_newer_replica() {
    let mut cluster = cluster();
    let server = ServerId::from_raw(3);
    let version = ChunkVersion::from_raw;
    // The server joined a new grant before the answer to the deletion arrived.
    cluster.record_adoption(handle(7), version(7), &[server], at(0));
    cluster.record_deleted_replica(server, handle(7), version(5));
    let later = Chunk { version: version(8), ..pending(&[1, 2, 4]) };
    cluster.update_chunk(handle(7), Some(&later), at(0));
    assert_eq!(denied(&mut cluster, 3), Some(vec![7]), "the server is excluded and must be told");
    cluster.record_deleted_replica(server, handle(7), version(7));
    assert_eq!(denied(&mut cluster, 3), Some(vec![]));
}

#[test]
fn missing_report_batch_requires_a_full_report() {
    // Trap T26: the batch that did not arrive may have said that replicas are gone.
    let mut cluster = cluster();
    let server = ServerId::from_raw(1);
    let view = MemoryState::default();
    assert!(!cluster.add_report(server, &report(3, None, &[], &[]), &view, at(0)));
    assert!(cluster.add_report(server, &report(1, Some((false, true)), &[], &[]), &view, at(0)), "a repeat");
    assert!(cluster.server(server).unwrap().replicas.contains(handle(7)));
    // A new full report may begin with any higher batch number.
    assert!(cluster.add_report(server, &report(5, Some((true, false)), &[(8, held(1))], &[]), &view, at(0)));
    assert!(!cluster.server(server).unwrap().has_full_report());
    assert!(cluster.add_report(server, &report(6, Some((false, true)), &[], &[]), &view, at(0)));
    let server = cluster.server(server).unwrap();
    assert!(server.has_full_report());
    assert_eq!(
        server.replicas.handles().collect::<Vec<_>>(),
        [handle(8)],
        "replicas that the full report does not name are gone"
    );
}

#[test]
fn full_report_counts_after_registering_twice_in_an_epoch() {
    let mut cluster = cluster();
    let server = ServerId::from_raw(1);
    register(&mut cluster, 1, EPOCH);
    let full = report(1, Some((true, true)), &[(7, held(5)), (8, held(1))], &[]);
    assert!(cluster.add_report(server, &full, &MemoryState::default(), at(0)));
    assert!(cluster.server(server).unwrap().replicas.contains(handle(8)));
}

#[test]
fn old_reports_count_until_the_full_report_of_a_new_epoch() {
    let mut cluster = cluster();
    register(&mut cluster, 1, 2);
    let server = ServerId::from_raw(1);
    assert!(!cluster.server(server).unwrap().has_full_report());
    assert!(cluster.server(server).unwrap().replicas.contains(handle(7)));
    // A report of changes is refused before the full report of its epoch.
    let delta = Report { epoch: Epoch::from_raw(2), ..report(1, None, &[(9, held(1))], &[]) };
    assert!(!cluster.add_report(server, &delta, &MemoryState::default(), at(0)));
    assert!(
        !cluster.servers.record_heartbeat(server, Epoch::from_raw(EPOCH), DiskSpace::default(), at(0)),
        "reports of the old epoch no longer count"
    );
}

#[test]
fn replica_on_a_silent_server_counts_as_missing() {
    // Promise P9: the status counts the replicas that live servers have reported.
    let mut cluster = cluster();
    assert!(cluster.counted.weak().is_empty());
    for server in ids(&[1, 2]) {
        cluster.servers.record_heartbeat(server, Epoch::from_raw(EPOCH), DiskSpace::default(), at(2500));
    }
    cluster.update_chunk(handle(7), Some(&chunk()), at(3500));
    let weakness = cluster.counted.weak().get(handle(7)).unwrap();
    assert_eq!((weakness.live, weakness.goal, weakness.since), (2, 3, at(3500)));
    cluster.update_chunk(handle(7), Some(&chunk()), at(4500));
    assert_eq!(
        cluster.counted.weak().get(handle(7)).unwrap().since,
        at(3500),
        "the date must not change while the chunk is weak"
    );
    cluster.servers.record_heartbeat(
        ServerId::from_raw(3),
        Epoch::from_raw(EPOCH),
        DiskSpace::default(),
        at(4600),
    );
    cluster.update_chunk(handle(7), Some(&chunk()), at(4700));
    assert!(cluster.counted.weak().is_empty());
}

#[test]
fn master_pause_does_not_count_as_server_silence() {
    // Trap T46: a master that was paused must not take its chunkservers for dead.
    let mut cluster = cluster();
    cluster.tick(&MemoryState::default(), at(250));
    cluster.tick(&MemoryState::default(), at(60_000));
    assert!(cluster.servers.is_alive(ServerId::from_raw(1), at(60_000)));
    for millis in (60_250..64_000).step_by(250) {
        cluster.tick(&MemoryState::default(), at(millis));
    }
    assert!(!cluster.servers.is_alive(ServerId::from_raw(1), at(64_000)));
}

#[test]
fn member_is_current_until_reported_corrupt() {
    let mut cluster = cluster();
    register(&mut cluster, 4, EPOCH);
    let moved = Chunk { members: ids(&[1, 2, 4]), ..chunk() };
    let avoid = ids(&[1]).into_iter().collect();
    let current = |cluster: &Cluster| -> Vec<u64> {
        cluster
            .usable_current_members(&moved, &avoid, at(0))
            .into_iter()
            .map(|(server, _)| server.raw())
            .collect()
    };
    assert_eq!(current(&cluster), [2, 4]);
    let corrupt = ReportedReplica { corrupt: true, ..held(5) };
    assert!(cluster.add_report(
        ServerId::from_raw(2),
        &report(2, None, &[(7, corrupt)], &[]),
        &MemoryState::default(),
        at(0)
    ));
    assert_eq!(current(&cluster), [4]);
}

#[test]
fn only_reported_replicas_on_live_servers_count_as_good() {
    use gfs_plan::garbage::Membership;
    let mut cluster = cluster();
    register(&mut cluster, 4, EPOCH);
    let outsider = ServerId::from_raw(4);
    let good = |cluster: &Cluster, now| match cluster.membership_of(outsider, handle(7), Some(&chunk()), now)
    {
        Membership::Outsider { good_elsewhere, .. } => good_elsewhere,
        other @ (Membership::NoSuchChunk | Membership::Member | Membership::NewerThanState) => {
            panic!("{other:?}")
        }
    };
    assert_eq!(good(&cluster, at(0)), 3);
    // Trap T22: a server that registered anew counts only after its full report.
    register(&mut cluster, 1, 2);
    assert_eq!(good(&cluster, at(0)), 2);
    assert_eq!(good(&cluster, at(4000)), 0, "replicas on silent servers do not count");
    assert_eq!(
        cluster.membership_of(outsider, handle(7), Some(&pending(&[1, 4])), at(0)),
        Membership::Member
    );
    assert_eq!(cluster.membership_of(outsider, handle(7), None, at(0)), Membership::NoSuchChunk);
}

#[test]
fn confirm_does_not_record_a_lost_replica_as_present() {
    let mut cluster = cluster();
    let (begun, version) = (at(100), ChunkVersion::from_raw(6));
    let lost = report(2, None, &[], &[7]);
    assert!(cluster.add_report(ServerId::from_raw(3), &lost, &MemoryState::default(), at(150)));
    cluster.record_adoption(handle(7), version, &ids(&[1, 2, 3]), begun);
    let confirmed = Chunk { version, confirmed: version, ..chunk() };
    cluster.update_chunk(handle(7), Some(&confirmed), at(200));
    assert_eq!(cluster.counted.weak().get(handle(7)).map(|weakness| weakness.live), Some(2));
    // A grant that began after the loss gave server 3 a new replica, which is not reported yet.
    cluster.record_adoption(handle(7), version, &ids(&[3]), at(160));
    cluster.update_chunk(handle(7), Some(&confirmed), at(200));
    assert!(cluster.counted.weak().is_empty());
}

/// Server 3 reports `held` during a grant of version 6 that began at 100 ms. Returns how many replicas of
/// chunk 7 count as current after the grant. `anew`: the report comes in a new epoch.
fn live_after(held: ReportedReplica, anew: bool) -> u32 {
    let mut cluster = cluster();
    let (server, version) = (ServerId::from_raw(3), ChunkVersion::from_raw(6));
    let (epoch, first) = if anew { (2, Some((true, true))) } else { (EPOCH, None) };
    if anew {
        let (address, epoch) = ("s:3".to_owned(), Epoch::from_raw(epoch));
        cluster.register(server, Registration { address, rack: String::new(), epoch }, at(150));
    }
    let said = Report { epoch: Epoch::from_raw(epoch), ..report(2, first, &[(7, held)], &[]) };
    assert!(cluster.add_report(server, &said, &MemoryState::default(), at(160)));
    cluster.record_adoption(handle(7), version, &ids(&[1, 2, 3]), at(100));
    let confirmed = Chunk { version, confirmed: version, ..chunk() };
    cluster.update_chunk(handle(7), Some(&confirmed), at(200));
    cluster.counted.weak().get(handle(7)).map_or(3, |weakness| weakness.live)
}

#[test]
fn confirm_overrides_reports_sent_during_the_grant() {
    // The member sent the report before it adopted the content. If the report still counted, the leader would
    // let the member join again, and the member would drop its good copy.
    assert_eq!(live_after(ReportedReplica { partial: true, ..held(6) }, false), 3);
    assert_eq!(
        live_after(ReportedReplica { corrupt: true, ..held(5) }, false),
        3,
        "the corrupt replica has been replaced"
    );
}

#[test]
fn confirm_keeps_reports_sent_after_the_adoption() {
    assert_eq!(
        live_after(ReportedReplica { partial: true, ..held(6) }, true),
        2,
        "the server has lost power since the grant"
    );
    assert_eq!(
        live_after(ReportedReplica { corrupt: true, ..held(6) }, false),
        2,
        "the new replica is damaged already"
    );
}

#[test]
fn report_after_number_u64_max_must_be_full() {
    let mut cluster = cluster();
    let view = MemoryState::default();
    let id = ids(&[1])[0];
    assert!(cluster.add_report(id, &report(u64::MAX, Some((true, true)), &[], &[]), &view, at(0)));
    assert!(!cluster.add_report(id, &report(1, None, &[], &[]), &view, at(0)));
}

#[test]
fn grant_base_includes_replicas_of_restored_directories() {
    let mut cluster = cluster();
    let copy = ReportedReplica { partial: true, restored: true, ..held(5) };
    let view = MemoryState::default();
    let base = |cluster: &Cluster| -> Vec<ServerId> {
        cluster
            .base_members(&chunk(), &BTreeSet::new(), at(200))
            .into_iter()
            .map(|(server, _)| server)
            .collect()
    };
    assert!(cluster.add_report(ids(&[2])[0], &report(2, None, &[(7, copy)], &[]), &view, at(200)));
    cluster.update_chunk(handle(7), Some(&chunk()), at(200));
    assert_eq!(cluster.restored_chunks_after(ChunkHandle::default()).collect::<Vec<_>>(), [handle(7)]);
    assert_eq!(base(&cluster), ids(&[1, 3, 2]));
    for server in [1, 3] {
        assert!(cluster.add_report(ids(&[server])[0], &report(2, None, &[(7, copy)], &[]), &view, at(200)));
    }
    assert_eq!(base(&cluster), ids(&[1, 2, 3]), "all replicas are older copies, so all are compared");
    // Server 4 is away and may have more mutations than the older copies, so no grant can start from them.
    let absent = Chunk { members: ids(&[1, 2, 4]), ..chunk() };
    assert_eq!(cluster.base_members(&absent, &BTreeSet::new(), at(200)), []);
}

#[test]
fn chunk_is_misplaced_if_another_rack_could_have_a_replica() {
    let mut cluster = cluster();
    register(&mut cluster, 4, EPOCH);
    let racks = |cluster: &mut Cluster, racks: [&str; 4]| {
        for (raw, rack) in (1..).zip(racks) {
            cluster.servers.get_mut(&ServerId::from_raw(raw)).unwrap().rack = rack.to_owned();
        }
        cluster.tick(&MemoryState::default(), at(1));
        cluster.update_chunk(handle(7), Some(&chunk()), at(1));
        cluster.misplaced.chunks().contains_key(&handle(7))
    };
    assert!(!racks(&mut cluster, ["", "", "", ""]));
    assert!(racks(&mut cluster, ["a", "a", "a", "b"]));
    assert!(!racks(&mut cluster, ["a", "a", "b", "b"]));
    assert!(racks(&mut cluster, ["a", "a", "b", "c"]));
    assert!(!racks(&mut cluster, ["a", "b", "c", "d"]));
}

#[test]
fn repair_waits_for_a_server_that_has_just_ended() {
    let mut cluster = cluster();
    let only_two = Chunk { goal: 2, members: ids(&[1, 2]), ..chunk() };
    assert!(cluster.servers.mark_left(ServerId::from_raw(2), Epoch::from_raw(EPOCH)));
    cluster.update_chunk(handle(7), Some(&only_two), at(100));
    let due = |now| cluster.chunks_due_for_repair(Duration::ZERO, at(now)).count();
    assert_eq!([due(200), due(3000)], [0, 1]);
}

/// Six servers that have reported this many chunks with random lengths up to 1 MiB, each on three of them.
fn cluster_with_many_chunks(chunks: u64) -> Cluster {
    let (mut cluster, random) = (Cluster::default(), SeededRandom::new(1));
    (1..=6).for_each(|server| register(&mut cluster, server, EPOCH));
    let batches = chunks / 4000;
    for batch in 0..batches {
        let mut held_by = vec![Vec::new(); 6];
        for raw in batch * 4000..(batch + 1) * 4000 {
            let replica =
                ReportedReplica { length: u32::try_from(random.bits64() >> 44).unwrap(), ..held(1) };
            let first = usize::try_from(random.bits64() % 6).unwrap();
            (first..first + 3).for_each(|server| held_by[server % 6].push((raw, replica)));
        }
        for (server, replicas) in cluster.servers.values_mut().zip(held_by) {
            let part = Some((batch == 0, batch + 1 == batches));
            let gone = server.apply_report(&report(batch + 1, part, &replicas, &[]), false, |_| ());
            assert_eq!(gone, Some(Vec::new()));
        }
    }
    cluster
}

#[test]
fn chunks_take_few_bytes_also_if_a_server_is_silent() {
    let mut cluster = cluster_with_many_chunks(20_000);
    let at_rest: usize = cluster.servers.values().map(|server| server.replicas.packed_bytes()).sum();
    assert!(at_rest < 10 * 20_000, "{at_rest}");
    for raw in 0..20_000 {
        // Files that are written one after the other each have their own time.
        cluster.update_chunk(handle(raw), Some(&Chunk { handle: handle(raw), ..chunk() }), at(10_000 + raw));
    }
    assert_eq!(cluster.counted.weak().len(), 20_000);
    assert!(cluster.counted.weak().packed_bytes() < 2 * 20_000, "{}", cluster.counted.weak().packed_bytes());
}

#[test]
#[ignore = "a measurement that needs a process of its own; make bench runs it"]
fn ten_million_chunks_take_less_than_100_mb() {
    let resident_kib = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap()
    };
    let before = resident_kib();
    let _cluster = cluster_with_many_chunks(10_000_000);
    let added = (resident_kib() - before) * 1024;
    eprintln!("10 million chunks add {} MB", added / 1_000_000);
    assert!(added < 100_000_000);
}

#[test]
fn lengths_are_kept_to_within_half_a_percent() {
    let mut server = Server::default();
    for length in [0, 1, 511, 513, 12_345, 64 << 20, (64 << 20) - 1, u32::MAX] {
        server.record_replica(handle(1), ReportedReplica { length, ..held(1) });
        let kept = server.replicas.get(handle(1)).unwrap().length;
        assert!(
            length - kept <= length / 256 && server.replica_bytes() == u64::from(kept),
            "{length}: {kept}"
        );
    }
}

#[test]
fn reports_outlast_a_lapse_and_count_once_they_have_caught_up() {
    let (server, view) = (ServerId::from_raw(1), MemoryState::default());
    let again = |cluster: &mut Cluster, epoch, earlier, last_sent| {
        let registration =
            Registration { address: "s:1".into(), rack: String::new(), epoch: Epoch::from_raw(epoch) };
        cluster.register_again(
            server,
            registration,
            super::EarlierReports { epoch: Epoch::from_raw(earlier), last_sent },
            at(0),
        )
    };
    let mut cluster = Cluster::default();
    assert!(!again(&mut cluster, 1, 0, 0), "this master has started since");
    let whole = Some(ReportPart { first: true, last: true });
    assert!(cluster.add_report(
        server,
        &Report { full: whole, ..report(1, None, &[(7, held(1))], &[]) },
        &view,
        at(0)
    ));

    // The answer to the first of these registrations is lost.
    assert!(again(&mut cluster, 2, 1, 1) && again(&mut cluster, 3, 1, 1));
    assert!(!cluster.server(server).unwrap().has_full_report());
    let rest =
        Report { epoch: Epoch::from_raw(3), catches_up: true, ..report(2, None, &[(8, held(1))], &[7]) };
    assert!(
        cluster.add_report(server, &rest, &view, at(0)) && cluster.server(server).unwrap().has_full_report()
    );
    assert!(cluster.server(server).unwrap().replicas.handles().eq([handle(8)]));

    assert!(!again(&mut cluster, 4, 3, 1), "the process does not know its second batch");
    assert!(!cluster.server(server).unwrap().has_full_report());
}

/// Chunks 1 to 30,000 but every seventh, of version 5, each on three neighbours among 40 servers.
fn many_rows() -> (MemoryState, Vec<Chunk>) {
    let on = |raw: u64| (raw..raw + 3).map(|server| ServerId::from_raw(1 + server % 40)).collect();
    let chunks: Vec<Chunk> = (1..=30_000)
        .filter(|raw| raw % 7 > 0)
        .map(|raw| Chunk { handle: handle(raw), members: on(raw), ..chunk() })
        .collect();
    (state_with(&chunks), chunks)
}

fn state_with(chunks: &[Chunk]) -> MemoryState {
    let mut state = MemoryState::default();
    let mut rows = gfs_state::schema::table::Overlay::new(&state);
    for chunk in chunks {
        rows.put(
            gfs_state::schema::table::Table::Chunk,
            chunk.handle.raw().to_be_bytes().to_vec(),
            gfs_state::schema::codec::encode(chunk),
        );
    }
    let writes = rows.into_writes();
    state.write(writes);
    state
}

/// Two batches. Chunk 700 has no row, chunk 701 is stale or on a server that is no member, and chunk 702 is missing.
fn send_long_report(cluster: &mut Cluster, server: u64, (state, chunks): &(MemoryState, Vec<Chunk>)) {
    register(cluster, server, EPOCH);
    let own = chunks
        .iter()
        .filter(|chunk| chunk.members.contains(&ServerId::from_raw(server)))
        .map(|chunk| chunk.handle.raw());
    let mut replicas: BTreeMap<u64, ReportedReplica> =
        own.filter(|raw| *raw != 702).map(|raw| (raw, held(5))).collect();
    replicas.extend([(700, held(5)), (701, held(4))]);
    let replicas: Vec<_> = replicas.into_iter().collect();
    let (first, rest) = replicas.split_at(replicas.len().min(100));
    for (sequence, batch) in (1..).zip([first, rest]) {
        assert!(cluster.add_report(
            ServerId::from_raw(server),
            &report(sequence, Some((sequence == 1, sequence == 2)), batch, &[]),
            state,
            at(0)
        ));
    }
}

#[test]
fn long_reports_are_answered_only_after_the_scan_has_examined_them() {
    let (mut cluster, rows) = (Cluster::default(), many_rows());
    let scan = |cluster: &mut Cluster, steps: usize| {
        (0..steps).take_while(|_| cluster.scan_if_due(&rows.0, at(0))).count()
    };
    // Servers join a scan of all rows, one of some servers, and an idle one.
    for (servers, steps) in [(1..=20, 5), (21..=30, 14), (31..=39, 99), (40..=40, 99)] {
        servers.clone().for_each(|server| send_long_report(&mut cluster, server, &rows));
        assert_eq!(denied(&mut cluster, *servers.end()), None);
        assert!(scan(&mut cluster, steps) < 30);
    }
    assert!((1..=40).all(|server| denied(&mut cluster, server) == Some(vec![700, 701])));
    assert_eq!(cluster.counted.weak().handles().collect::<Vec<_>>(), [handle(701), handle(702)]);
    assert_eq!(cluster.strays.len(), 40 + 37);

    cluster.refresh_all_chunks(&MemoryState::default(), at(0));
    assert_eq!(denied(&mut cluster, 1), None);
    while cluster.scan_if_due(&MemoryState::default(), at(0)) {}
    assert!(denied(&mut cluster, 1).unwrap().len() > 1900 && cluster.counted.weak().is_empty());
}

/// Sixty servers, of which forty have chunks.
fn examined_crowd(rows: &(MemoryState, Vec<Chunk>)) -> Cluster {
    let mut cluster = Cluster::default();
    (1..=60).for_each(|server| send_long_report(&mut cluster, server, rows));
    run_without(&mut cluster, &rows.0, 0, 0..500);
    assert!(cluster.is_counted());
    cluster
}

/// Lets these milliseconds pass while the first servers are silent. Returns the number of steps of the scan.
fn run_without(cluster: &mut Cluster, state: &MemoryState, silent: u64, time: std::ops::Range<u64>) -> usize {
    let tick = |now| {
        for server in (silent + 1..=60).map(ServerId::from_raw) {
            cluster.servers.record_heartbeat(server, Epoch::from_raw(EPOCH), DiskSpace::default(), now);
        }
        cluster.tick(state, now);
        (0..1000).take_while(|_| cluster.scan_if_due(state, now)).count()
    };
    time.step_by(250).map(at).map(tick).sum()
}

#[test]
fn many_servers_that_were_only_late_cause_no_scan() {
    let rows = many_rows();
    let mut cluster = examined_crowd(&rows);
    assert_eq!(run_without(&mut cluster, &rows.0, 30, 500..6000), 0);
    assert!(cluster.silences.is_mass_silence && !cluster.is_counted() && cluster.counted.weak().len() > 2);
    assert_eq!(run_without(&mut cluster, &rows.0, 0, 6000..7000), 0);
    assert!(cluster.is_counted());
    assert_eq!(cluster.counted.weak().handles().collect::<Vec<_>>(), [handle(701), handle(702)]);
}

#[test]
fn lasting_silence_in_a_crowd_is_counted_and_so_is_its_end() {
    let rows = many_rows();
    for (silent, counted_at) in [(2, 4000), (30, 14_000)] {
        let mut cluster = examined_crowd(&rows);
        run_without(&mut cluster, &rows.0, silent, 500..counted_at);
        let mut weak =
            rows.1.iter().filter(|chunk| chunk.members.iter().any(|server| server.raw() <= silent));
        assert!(cluster.is_counted() && weak.all(|chunk| cluster.counted.weak().contains(chunk.handle)));
        run_without(&mut cluster, &rows.0, 0, counted_at..counted_at + 4000);
        assert!(cluster.is_counted());
        assert_eq!(cluster.counted.weak().len(), 2);
    }
}

#[test]
fn pages_of_rows_reuse_their_memory() {
    let (state, chunks) = many_rows();
    let mut rows = gfs_state::lookup::chunk_rows::ChunkRows::default();
    assert_eq!(rows.read_page(&state, handle(0), 6), Ok(Some(handle(7))));
    let memory = rows.as_slice()[0].members.as_ptr();
    assert_eq!(rows.read_page(&state, handle(29_999), 2), Ok(None));
    assert_eq!(rows.as_slice(), &chunks[chunks.len() - 2..]);
    assert_eq!(rows.as_slice()[0].members.as_ptr(), memory);
    for wanted in [[2, 7, 9], [2, 7, 9000], [7, 14, 21]] {
        rows.read_existing(&state, &wanted.map(handle)).unwrap();
        assert!(rows.as_slice().iter().eq(chunks.iter().filter(|it| wanted.contains(&it.handle.raw()))));
    }
}

#[test]
fn scan_of_a_lost_server_counts_the_other_members() {
    let rows = many_rows();
    let mut cluster = examined_crowd(&rows);
    run_without(&mut cluster, &rows.0, 2, 500..4000);
    let live = [20_037, 20_038, 20_039].map(|raw| cluster.counted.weak().get(handle(raw)).map(|it| it.live));
    assert_eq!(live, [None, Some(2), Some(1)]);
}

/// Sixty servers that wait for the scan. The first six have reported the shards of 4+2, which the first `coded` chunks have.
fn unexamined_crowd(chunks: u64, coded: u64) -> (Cluster, MemoryState) {
    let (code, members) = (Code::new(4, 2).unwrap(), ids(&[1, 2, 3, 4, 5, 6]));
    let form = CodedForm {
        code,
        length: 4 << 20,
        source: ChunkVersion::from_raw(4),
        description: DescriptionHash::from_bytes([1; 32]),
        shards: code.indexes().zip(members.iter().copied()).collect(),
    };
    let row = |raw: u64| {
        let mut row = Chunk { handle: handle(raw), members: members.clone(), ..chunk() };
        row.history.coded = (raw <= coded).then(|| Box::new(form.clone()));
        row
    };
    let (mut cluster, state) = (Cluster::default(), state_with(&(1..=chunks).map(row).collect::<Vec<_>>()));
    (1..=60).for_each(|server| register(&mut cluster, server, EPOCH));
    let mut indexes = code.indexes();
    for server in (1..=60).map(ServerId::from_raw) {
        let index = indexes.next();
        let own = (1..=coded).filter(|_| index.is_some());
        let shards: Vec<_> = own.map(|raw| (stored_handle(handle(raw), index).raw(), held(5))).collect();
        assert!(cluster.add_report(server, &report(1, Some((true, true)), &shards, &[]), &state, at(0)));
    }
    (cluster, state)
}

#[test]
fn scan_takes_fewer_rows_only_where_they_have_shards() {
    let steps = |coded: u64| {
        let (mut cluster, state) = unexamined_crowd(7000, coded);
        let steps = (0..100).take_while(|_| cluster.scan_if_due(&state, at(0))).count();
        assert_eq!(cluster.counted.weak().len() as u64, 7000 - coded);
        steps
    };
    assert_eq!([0, 10, 7000].map(steps), [4, 4, 7]);
}

#[test]
fn tick_examines_nothing_while_many_shards_await_the_scan() {
    let (mut cluster, state) = unexamined_crowd(10, 10);
    cluster.scan.recheck_weak_from = Some(handle(0));
    cluster.tick(&state, at(0));
    assert!(denied(&mut cluster, 1).is_none() && cluster.scan.recheck_weak_from.is_some());
    run_without(&mut cluster, &state, 0, 0..500);
    assert!(denied(&mut cluster, 1) == Some(vec![]) && cluster.is_counted());
}
