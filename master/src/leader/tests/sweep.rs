//! Tests of the sweep: only garbage is deleted. A server that does not answer delays the trash for a limited
//! time, and does not delay the deletions on other servers.

use gfs_plan::health::Health;
use gfs_proto::path::FilePath;
use gfs_proto::size::DELETIONS_MAX;
use gfs_proto::time::UnixMs;
use gfs_state::lookup::read;
use gfs_state::schema::command::LEVEL;
use gfs_state::{Address, Changes, Condition};

use super::*;
use crate::cluster::{self, DELETION_TIMEOUT, DeletionBacklog};
use crate::leader::garbage::sweep::PAGES_MAX;

const VERSION: ChunkVersion = ChunkVersion::from_raw(1);

/// Lets a server report replicas of chunks that the state doesn't have.
fn reports_unknown(stage: &Stage, raw: u64, handles: &[ChunkHandle]) {
    let held = ReportedReplica { version: VERSION, ..ReportedReplica::default() };
    stage.reports_all(raw, handles.iter().map(|handle| (*handle, held)).collect(), Vec::new(), 2);
}

/// Handles that were given out, and belong to no chunk.
fn reserve(stage: &Stage, count: usize) -> Vec<ChunkHandle> {
    let opened =
        stage.propose(Command::OpenDrafts { count: count.try_into().unwrap(), given_up: Vec::new() });
    let Ok(Applied::Reserved { handle }) = opened else { panic!("{opened:?}") };
    stage.propose(Command::OpenDrafts { count: 0, given_up: vec![handle] }).unwrap();
    (handle.raw()..).take(count).map(ChunkHandle::from_raw).collect()
}

async fn sweep(stage: &Stage, duties: &Duties) {
    stage.during(duties.sweeper.sweep_servers(&stage.reign, &|| Ok(()), None)).await.0.unwrap();
}

fn garbage_of(stage: &Stage, raw: u64) -> usize {
    stage.soft.with(|cluster, _, _| cluster.server(server(raw)).unwrap().denied.len())
}

#[tokio::test(start_paused = true)]
async fn unresponsive_server_does_not_stop_the_sweep() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    let deleted = reserve(&stage, DELETIONS_MAX + 10);
    (1..=3).for_each(|raw| reports_unknown(&stage, raw, &deleted));
    // The server still sends heartbeats.
    stage.servers.set(1, Mood::Deaf);
    let begun = stage.now();
    sweep(&stage, &duties).await;
    assert_eq!([1, 2, 3].map(|raw| garbage_of(&stage, raw)), [DELETIONS_MAX + 10, 0, 0]);
    assert!(stage.now().since(begun) <= Duration::from_secs(2), "the step waits for one order only");
    stage.soft.with(|cluster, _, _| cluster.servers.mark_suspect(server(1)));
    assert_eq!(garbage_on(&duties, 1), [], "a suspected server gets no orders");
}

#[tokio::test(start_paused = true)]
async fn one_step_deletes_many_replicas_with_few_orders() {
    let stage = Stage::new(1);
    let duties = stage.duties();
    reports_unknown(&stage, 1, &reserve(&stage, PAGES_MAX * DELETIONS_MAX + 10));
    sweep(&stage, &duties).await;
    assert_eq!((garbage_of(&stage, 1), stage.servers.trace().lines().count()), (10, PAGES_MAX));
    sweep(&stage, &duties).await;
    assert_eq!(garbage_of(&stage, 1), 0);
}

#[tokio::test(start_paused = true)]
async fn one_order_deletes_few_large_replicas() {
    let stage = Stage::new(1);
    let large = ReportedReplica { version: VERSION, length: 64 << 20, ..ReportedReplica::default() };
    stage.reports_all(
        1,
        reserve(&stage, 6).into_iter().map(|handle| (handle, large)).collect(),
        Vec::new(),
        2,
    );
    sweep(&stage, &stage.duties()).await;
    check(
        &stage,
        &expect![[r#"
        s1: delete c1 and 3 more
        s1: delete c5 and 1 more"#]],
    );
}

#[tokio::test(start_paused = true)]
async fn older_server_gets_an_order_for_each_replica() {
    let stage = Stage::new(2);
    let duties = stage.duties();
    let deleted = reserve(&stage, 250);
    (1..=2).for_each(|raw| reports_unknown(&stage, raw, &deleted));
    stage.servers.set(1, Mood::Older);
    for left in [150, 50, 0] {
        sweep(&stage, &duties).await;
        assert_eq!([1, 2].map(|raw| garbage_of(&stage, raw)), [left, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_after_a_failed_read_of_the_state() {
    let stage = Stage::new(1);
    reports_unknown(&stage, 1, &reserve(&stage, 3));
    let swept =
        stage.duties().sweeper.sweep_servers(&stage.reign, &|| Err(Error::unavailable("disk")), None).await;
    assert!(swept.is_err());
    assert_eq!(stage.servers.trace(), "");
}

#[tokio::test(start_paused = true)]
async fn alarm_stops_the_sweep_the_trash_and_trimming() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    let handle = stage.leased_chunk().await;
    (1..=3).for_each(|raw| reports_unknown(&stage, raw, &[handle]));
    let held = ReportedReplica { version: VERSION, ..ReportedReplica::default() };
    stage.reports(1, reserve(&stage, 1)[0], held, 3);
    fill_trash(&stage, 2);
    let changes = Changes { replication: Some(2), ..Changes::default() };
    let at = Address::from(&FilePath::parse("/f").unwrap());
    stage.propose(Command::Change { at, condition: Condition::default(), changes }).unwrap();
    duties.advance_file_updates().await.unwrap();
    stage.pass(Duration::from_secs(11)).await;
    for (command, expected) in
        [(Command::StopDeletions { faults: Vec::new() }, (1, 3, 0)), (Command::ResumeDeletions {}, (0, 1, 1))]
    {
        stage.propose(command).unwrap();
        sweep(&stage, &duties).await;
        duties.expire_trash_sessions_and_plans().await.unwrap();
        let files = read::counters(&*stage.view()).unwrap().files;
        let trimmed = duties.repairer.plan_and_reserve_repairs().unwrap().len();
        assert_eq!((garbage_of(&stage, 1), files, trimmed), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn replica_newer_than_the_state_is_never_garbage() {
    // Guard newest_swept: after the masters' backup, the chunk has moved from servers 1, 2 and 3 to server 4.
    for (partial, corrupt) in [(false, false), (true, false), (false, true)] {
        let stage = Stage::new(5);
        let duties = stage.duties();
        let handle = stage.leased_chunk().await;
        stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::writable()).await.unwrap();
        stage.propose(Command::SkipIds {}).unwrap();
        reports_unknown(&stage, 5, &[handle]);
        assert_eq!(garbage_on(&duties, 5), [handle]);
        let version = ChunkVersion::from_raw(7);
        stage.reports(4, handle, ReportedReplica { version, partial, corrupt, ..Default::default() }, 2);
        assert_eq!(garbage_on(&duties, 4), []);
        stage.propose(Command::ReleaseSkipped {}).unwrap();
        assert_eq!(garbage_on(&duties, 4), []);
        if !partial && !corrupt {
            assert_eq!(garbage_on(&duties, 5), [], "the outdated members are no good replicas");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn orphans_are_kept_until_an_operator_releases_them() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    let deleted = reserve(&stage, 1)[0];
    // Suppose that the masters have lost their latest state, which had already given out the next handle.
    let lost = read::next_chunk_handle(&*stage.view()).unwrap();
    stage.propose(Command::SkipIds {}).unwrap();
    reports_unknown(&stage, 1, &[deleted, lost]);
    let garbage = || garbage_on(&duties, 1);
    let orphans = || stage.soft.with(|cluster, view, _| cluster.orphan_page(view, deleted).unwrap().orphans);
    assert_eq!(garbage(), [deleted]);
    assert_eq!(orphans(), [(lost, vec![server(1)])]);
    stage.propose(Command::ReleaseSkipped {}).unwrap();
    assert_eq!(garbage(), [deleted, lost]);
    assert_eq!(orphans(), []);
}

#[tokio::test(start_paused = true)]
async fn orphans_are_searched_in_pages_and_only_after_a_skip() {
    let stage = Stage::new(3);
    let first = read::next_chunk_handle(&*stage.view()).unwrap();
    stage.propose(Command::SkipIds {}).unwrap();
    let lost: Vec<_> = (first.raw()..).take(2500).map(ChunkHandle::from_raw).collect();
    reports_unknown(&stage, 1, &lost[500..]);
    reports_unknown(&stage, 2, &lost[..1500]);
    let next = || stage.soft.with(|cluster, view, _| cluster.orphan_page(view, first).unwrap().next);
    assert_eq!(next(), Some(lost[1000]));
    let found = stage.soft.find_orphans(first, 2200).await.unwrap();
    assert!(found.iter().map(|(handle, _)| handle).eq(&lost[..2200]));
    stage.propose(Command::ReleaseSkipped {}).unwrap();
    assert_eq!(next(), None);
}

/// Deletes this many files, and lets their time in the trash pass.
fn fill_trash(stage: &Stage, files: u64) {
    for number in 0..files {
        let path = FilePath::parse(&format!("/f{number}")).unwrap();
        stage.propose(Command::Create { path: path.clone(), replication: 0 }).unwrap();
        stage.propose(Command::Delete { path, recursive: false }).unwrap();
    }
    stage.log.set_now(UnixMs::from_raw(10_000));
}

#[tokio::test(start_paused = true)]
async fn trash_expires_slowly_while_a_server_has_much_to_delete() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    fill_trash(&stage, 2200);
    let left = || read::counters(&*stage.view()).unwrap().files - 1;
    let late: Vec<ChunkHandle> = (1..=100_001).map(ChunkHandle::from_raw).collect();
    reports_unknown(&stage, 1, &late);
    duties.expire_trash_sessions_and_plans().await.unwrap();
    assert_eq!(left(), 1200, "one command in each tick");
    stage.soft.with(|cluster, _, _| cluster.record_deleted_replica(server(1), late[0], VERSION));
    duties.expire_trash_sessions_and_plans().await.unwrap();
    assert_eq!(left(), 0);
}

fn backlog(stage: &Stage) -> DeletionBacklog {
    stage.soft.with(|cluster, _, now| cluster.servers.deletion_backlog(now))
}

#[tokio::test(start_paused = true)]
async fn replicas_that_must_stay_do_not_slow_the_trash() {
    let stage = Stage::new(1);
    let duties = stage.duties();
    stage.propose(Command::SkipIds {}).unwrap();
    let orphans: Vec<ChunkHandle> = (1..=100_100).map(ChunkHandle::from_raw).collect();
    reports_unknown(&stage, 1, &orphans);
    assert_eq!(backlog(&stage), DeletionBacklog::Long);
    for _ in 0..50 {
        sweep(&stage, &duties).await;
    }
    assert_eq!((backlog(&stage), garbage_of(&stage, 1)), (DeletionBacklog::Short, orphans.len()));
}

#[tokio::test(start_paused = true)]
async fn unresponsive_server_slows_the_trash_only_a_while() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    let late: Vec<ChunkHandle> = (0..3).flat_map(|_| reserve(&stage, 50_000)).collect();
    reports_unknown(&stage, 1, &late);
    // The server still sends heartbeats.
    stage.servers.set(1, Mood::Deaf);
    sweep(&stage, &duties).await;
    assert_eq!(backlog(&stage), DeletionBacklog::Long, "the server needs time to restart");
    tokio::time::sleep(DELETION_TIMEOUT).await;
    stage.heartbeat(1);
    assert_eq!(backlog(&stage), DeletionBacklog::Short);
    // Once the server obeys orders again, the trash waits for that server again.
    stage.servers.set(1, Mood::Well);
    sweep(&stage, &duties).await;
    assert_eq!(backlog(&stage), DeletionBacklog::Long);
}

#[tokio::test(start_paused = true)]
async fn published_draft_counts_as_healthy_before_any_report() {
    let stage = Stage::new(3);
    stage.propose(Command::RaiseLevel { level: LEVEL }).unwrap();
    let handle = stage.parts.drafts.allocate_handles(1).await.unwrap()[0];
    let members: Vec<ServerId> = (1..=3).map(server).collect();
    let publish = Command::Publish {
        at: Address::from(&FilePath::parse("/small").unwrap()),
        replace: false,
        condition: Condition::default(),
        length: 5,
        handle,
        members: members.clone(),
        changes: Changes::default(),
    };
    stage.propose(publish).unwrap();
    let chunk = stage.chunk(handle);
    let health = || {
        stage.soft.with(|cluster, view, now| {
            cluster::chunk_health(&chunk, &cluster.known_replicas(&chunk, view, now))
        })
    };
    assert_eq!(health(), Health::Lost, "the servers have not reported their replicas");
    stage.parts.drafts.record_published([(handle, 0, &members[..])]);
    assert_eq!(health(), Health::Healthy);
    assert!(stage.soft.with(|cluster, _, _| cluster.counted.weak().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn draft_is_deleted_only_after_being_given_up() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    stage.propose(Command::RaiseLevel { level: LEVEL }).unwrap();
    let drafts = stage.parts.drafts.allocate_handles(2).await.unwrap();
    reports_unknown(&stage, 1, &drafts);
    let garbage = || garbage_on(&duties, 1);
    assert_eq!(garbage(), [], "the draft may still be published");
    // The file of one draft was published, and has been deleted for good since.
    stage.parts.drafts.record_published([(drafts[0], 0, &[][..])]);
    assert_eq!(garbage(), drafts[..1]);
    stage.pass(Duration::from_secs(61)).await;
    stage.parts.drafts.give_up_expired_drafts(&stage.reign).await.unwrap();
    assert_eq!(garbage(), drafts);
}

#[tokio::test(start_paused = true)]
async fn replicas_of_a_coded_chunk_stay_while_a_shard_is_away() {
    let stage = Stage::new(4);
    let (handle, duties) = (stage.coded_chunk().await, stage.duties());
    assert_eq!(garbage_on(&duties, 1), [handle]);
    let page = duties.sweeper.find_garbage(server(1), ChunkHandle::default()).unwrap().unwrap();
    assert_eq!(page.with_shards, BTreeSet::from([handle]), "the witness is asked about its shards");
    stage.servers.set(4, Mood::Dead);
    stage.pass(2 * cluster::SILENCE).await;
    assert_eq!(garbage_on(&duties, 1), []);
}

/// Lets another thread end a protection while this one holds a view of the state, as the sweep does.
fn check_protection_outlasts_view(stage: &Stage, end: impl FnOnce() + Send, is_protected: impl Fn() -> bool) {
    let runtime = tokio::runtime::Handle::current();
    std::thread::scope(|scope| {
        stage.soft.with(|_, _, _| {
            scope.spawn(move || {
                let _clock = runtime.enter();
                end();
            });
            std::thread::sleep(Duration::from_millis(200));
            assert!(is_protected(), "the sweep would delete a chunk that is newer than its view");
        });
    });
    assert!(!is_protected());
}

#[tokio::test(start_paused = true)]
async fn copy_stays_reserved_while_the_sweep_has_an_older_view() {
    let stage = Stage::new(3);
    let copies = &stage.parts.copies;
    let copy = copies.reserve_handle().await.unwrap();
    check_protection_outlasts_view(&stage, || copies.release_handle(copy), || copies.is_reserved(copy));
}

#[tokio::test(start_paused = true)]
async fn draft_stays_open_while_the_sweep_has_an_older_view() {
    let stage = Stage::new(3);
    stage.propose(Command::RaiseLevel { level: LEVEL }).unwrap();
    let drafts = &stage.parts.drafts;
    let draft = drafts.allocate_handles(1).await.unwrap()[0];
    let publish = || drafts.record_published([(draft, 0, &[][..])]);
    check_protection_outlasts_view(&stage, publish, || !drafts.was_published(draft));
}
