//! Tests of chunkservers that are being drained: other servers take over their replicas.

use gfs_proto::time::UnixMs;
use gfs_state::schema::command::LEVEL;

use crate::cluster::DrainProgress;
use crate::leader::tests::*;

/// Makes `servers` chunkservers, with chunks on servers 1 to 3. Nobody writes the chunks any more.
pub(super) async fn stage(servers: u64, chunks: u32) -> (Stage, Vec<ChunkHandle>) {
    let stage = Stage::new(servers);
    stage.propose(Command::RaiseLevel { level: LEVEL }).unwrap();
    let mut handles = Vec::new();
    for index in 0..chunks {
        let handle = stage.add_chunk(index);
        stage.parts.leases.lease_chunk(&stage.reign, handle, None).await.unwrap();
        handles.push(handle);
    }
    stage.pass(Duration::from_secs(70)).await;
    (stage, handles)
}

pub(super) fn drain(stage: &Stage, raw: u64, drains: bool) {
    let plan = Command::PlanServer { server: server(raw), drains: Some(drains), maintenance_until: None };
    stage.propose(plan).unwrap();
}

/// Lets repair work for this many seconds.
pub(super) async fn work(stage: &Stage, seconds: u32) {
    let duties = stage.duties();
    for _ in 0..4 * seconds {
        stage.pass(Duration::from_millis(250)).await;
        stage.soft.with(|cluster, view, now| cluster.tick(view, now));
        duties.repairer.start_due_repairs(&stage.reign).unwrap();
    }
}

fn left(stage: &Stage, raw: u64) -> Option<DrainProgress> {
    stage.soft.with(|cluster, _, now| cluster.drain_progress(server(raw), now))
}
pub(super) fn members(stage: &Stage, handle: ChunkHandle) -> Vec<u64> {
    stage.chunk(handle).members.iter().map(|member| member.raw()).collect()
}

#[tokio::test(start_paused = true)]
async fn drained_server_hands_over_its_replicas() {
    let (stage, handles) = stage(4, 5).await;
    assert_eq!(left(&stage, 3), None);
    drain(&stage, 3, true);
    stage.soft.with(|cluster, view, now| cluster.tick(view, now));
    assert_eq!(left(&stage, 3), Some(DrainProgress::Left(5)));
    let weak = || stage.soft.with(|cluster, _, _| cluster.counted.weak().len());
    assert_eq!(weak(), 0, "a drained server's replicas still count");
    stage.soft.with(|cluster, _, now| {
        assert_eq!(
            cluster.slow_or_draining_servers().collect::<Vec<_>>(),
            [server(3)],
            "a drained server is read last"
        );
        let places = cluster.placement_candidates(1, &BTreeSet::new(), now);
        assert!(
            places.len() == 3 && places.iter().all(|place| place.server != server(3)),
            "a drained server gets no new chunks"
        );
    });
    work(&stage, 10).await;
    assert_eq!((left(&stage, 3), weak()), (Some(DrainProgress::Left(0)), 0));
    assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 4]));
    // A drain can be cancelled at any time.
    drain(&stage, 3, false);
    work(&stage, 1).await;
    assert_eq!(left(&stage, 3), None);
}

#[tokio::test(start_paused = true)]
async fn drain_goes_on_under_a_new_leader() {
    let (mut stage, handles) = stage(4, 3).await;
    drain(&stage, 3, true);
    stage.fail_over(4);
    let whole = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    let replicas: Vec<_> = handles.iter().map(|handle| (*handle, whole)).collect();
    (1..=3).for_each(|raw| stage.reports_all(raw, replicas.clone(), Vec::new(), 2));
    assert_eq!(left(&stage, 3), None, "the new leader has not counted yet");
    work(&stage, 30).await;
    assert_eq!(left(&stage, 3), Some(DrainProgress::Left(0)));
    assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 4]));
}

#[tokio::test(start_paused = true)]
async fn drained_server_keeps_replicas_that_fit_nowhere_else() {
    let (stage, handles) = stage(4, 2).await;
    drain(&stage, 3, true);
    stage.servers.set(4, Mood::Dead);
    work(&stage, 20).await;
    assert_eq!(left(&stage, 3), Some(DrainProgress::Left(2)));
    assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 3]));
    stage.servers.set(4, Mood::Well);
    work(&stage, 30).await;
    assert_eq!(left(&stage, 3), Some(DrainProgress::Left(0)));
}

#[tokio::test(start_paused = true)]
async fn drain_waits_a_minute_for_chunks_being_written() {
    let (stage, _) = stage(4, 0).await;
    let handle = stage.leased_chunk().await;
    drain(&stage, 3, true);
    work(&stage, 30).await;
    assert_eq!(left(&stage, 3), Some(DrainProgress::Left(1)), "a move would hold up the client's writes");
    work(&stage, 40).await;
    assert_eq!((left(&stage, 3), members(&stage, handle)), (Some(DrainProgress::Left(0)), vec![1, 2, 4]));
}

#[tokio::test(start_paused = true)]
async fn replicas_are_not_replaced_during_maintenance() {
    let (mut stage, handles) = stage(5, 2).await;
    let maintain = |stage: &Stage, until: u64| {
        let (drains, maintenance_until) = (None, Some(UnixMs::from_raw(until)));
        stage.propose(Command::PlanServer { server: server(3), drains, maintenance_until }).unwrap();
    };
    maintain(&stage, u64::MAX);
    stage.servers.set(3, Mood::Dead);
    work(&stage, 30).await;
    assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 3]));
    // A new leader on another machine has never heard from server 3.
    stage.fail_over(2);
    (4..=5).for_each(|raw| stage.register(raw));
    let whole = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    let replicas: Vec<_> = handles.iter().map(|handle| (*handle, whole)).collect();
    (1..=2).for_each(|raw| stage.reports_all(raw, replicas.clone(), Vec::new(), 2));
    work(&stage, 30).await;
    assert!(handles.iter().all(|handle| members(&stage, *handle) == [1, 2, 3]));
    // The maintenance ends by itself when its time is over.
    maintain(&stage, 1);
    let duties = stage.duties();
    duties.expire_trash_sessions_and_plans().await.unwrap();
    work(&stage, 30).await;
    for handle in handles {
        let members = members(&stage, handle);
        assert!(members.len() == 3 && !members.contains(&3), "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn maintenance_that_is_being_extended_does_not_expire() {
    let stage = Stage::new(4);
    let maintain_until = |until| {
        let (drains, maintenance_until) = (None, Some(UnixMs::from_raw(until)));
        stage.propose(Command::PlanServer { server: server(3), drains, maintenance_until }).unwrap();
        stage.soft.with(|cluster, view, now| cluster.load_server_plans(view, now));
    };
    maintain_until(1);
    let (duties, turn) = (stage.duties(), stage.parts.server_plans.lock().await);
    // An expiry that didn't wait for the lock would be applied after the extension, because of this delay.
    stage.log.set_delay(Duration::from_secs(2));
    let extend = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        maintain_until(u64::MAX);
        drop(turn);
    };
    tokio::join!(duties.expire_trash_sessions_and_plans(), extend).0.unwrap();
    let row = gfs_state::lookup::read::server(&*stage.view(), server(3)).unwrap().unwrap();
    assert_eq!(row.plans.maintenance_until, Some(UnixMs::from_raw(u64::MAX)));
}

#[tokio::test(start_paused = true)]
async fn silent_server_counts_as_lost_after_the_set_time() {
    let (stage, handles) = stage(4, 1).await;
    stage.propose(Command::SetLostAfter { lost_after_ms: 60_000 }).unwrap();
    stage.servers.set(3, Mood::Dead);
    work(&stage, 55).await;
    assert_eq!(members(&stage, handles[0]), [1, 2, 3]);
    work(&stage, 15).await;
    assert_eq!(members(&stage, handles[0]), [1, 2, 4]);
}

/// Starts the maintenance of a server, which is then silent.
fn maintain(stage: &Stage, raw: u64) {
    let (drains, maintenance_until) = (None, Some(UnixMs::from_raw(u64::MAX)));
    stage.propose(Command::PlanServer { server: server(raw), drains, maintenance_until }).unwrap();
    stage.servers.set(raw, Mood::Dead);
}

fn waits_for(stage: &Stage, raw: u64) -> Option<String> {
    stage.soft.with(|cluster, _, now| cluster.drain_obstacle(server(raw), 1, now))
}

#[tokio::test(start_paused = true)]
async fn drain_goes_on_while_another_server_is_in_maintenance() {
    let (stage, handles) = stage(5, 3).await;
    maintain(&stage, 2);
    work(&stage, 20).await;
    drain(&stage, 3, true);
    work(&stage, 60).await;
    assert_eq!((left(&stage, 3), waits_for(&stage, 3)), (Some(DrainProgress::Left(0)), None));
    for handle in handles {
        assert_eq!(members(&stage, handle), [1, 4, 5]);
    }
}

#[tokio::test(start_paused = true)]
async fn drain_says_what_it_waits_for() {
    let (stage, _) = stage(4, 3).await;
    maintain(&stage, 4);
    drain(&stage, 3, true);
    work(&stage, 20).await;
    assert_eq!(left(&stage, 3), Some(DrainProgress::Left(3)));
    assert_eq!(waits_for(&stage, 3).unwrap(), "s4, in maintenance, or another chunkserver with room");
    stage.servers.set(4, Mood::Well);
    work(&stage, 20).await;
    assert_eq!((left(&stage, 3), waits_for(&stage, 3)), (Some(DrainProgress::Left(0)), None));
}

#[tokio::test(start_paused = true)]
async fn drain_after_a_restart_waits_only_for_the_reports() {
    let (mut stage, handles) = stage(5, 3).await;
    drain(&stage, 3, true);
    stage.fail_over(4);
    let whole = ReportedReplica { version: ChunkVersion::from_raw(1), ..ReportedReplica::default() };
    let replicas: Vec<_> = handles.iter().map(|handle| (*handle, whole)).collect();
    (1..=3).for_each(|raw| stage.reports_all(raw, replicas.clone(), Vec::new(), 2));
    work(&stage, 2).await;
    assert_eq!(left(&stage, 3), Some(DrainProgress::Left(3)), "server 5 has not reported");
    stage.register(5);
    work(&stage, 5).await;
    assert!(!stage.soft.servers_had_time_to_report());
    assert_eq!(left(&stage, 3), Some(DrainProgress::Left(0)));
}
