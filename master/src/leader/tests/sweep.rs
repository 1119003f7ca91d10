//! Tests of the sweep: only garbage is deleted. A server that does not answer delays the trash for a limited
//! time, and does not delay the deletions on other servers.

use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;

use super::*;
use crate::cluster::{self, DELETION_PATIENCE};
use crate::leader::sweep::DELETIONS_MAX;
use crate::plan::health::Health;
use crate::state::command::LEVEL;
use crate::state::{Address, Changes, Condition, read};

const VERSION: ChunkVersion = ChunkVersion::from_raw(1);

/// Lets a server report replicas of chunks that the state doesn't have.
fn reports_unknown(stage: &Stage, raw: u64, handles: &[ChunkHandle]) {
    let held = ReportedReplica { version: VERSION, ..ReportedReplica::default() };
    stage.reports_all(raw, handles.iter().map(|handle| (*handle, held)).collect(), Vec::new(), 2);
}

fn reserve(stage: &Stage, count: usize) -> Vec<ChunkHandle> {
    let reserve = |_| match stage.propose(Command::ReserveChunk {}) {
        Ok(Applied::Reserved { handle }) => handle,
        other => panic!("{other:?}"),
    };
    (0..count).map(reserve).collect()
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
    for left in [10, 0] {
        duties.sweeper.delete_garbage(&stage.reign, &duties.sweeper.find_garbage().unwrap()).await.unwrap();
        assert_eq!([1, 2, 3].map(|raw| garbage_of(&stage, raw)), [DELETIONS_MAX + 10, left, left]);
    }
    assert!(
        stage.now().since(begun) <= Duration::from_secs(4),
        "each step waits for one order to the unresponsive server"
    );
    stage.soft.with(|cluster, _, _| cluster.mark_suspect(server(1)));
    assert_eq!(duties.sweeper.find_garbage().unwrap(), [], "a suspected server gets no orders");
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
    let garbage = || {
        duties.sweeper.find_garbage().unwrap().into_iter().map(|(_, handle, _)| handle).collect::<Vec<_>>()
    };
    let orphans = || stage.soft.with(|cluster, view, _| cluster.find_orphans(view, deleted, 10).unwrap());
    assert_eq!(garbage(), [deleted]);
    assert_eq!(orphans(), [(lost, vec![server(1)])]);
    stage.propose(Command::ReleaseSkipped {}).unwrap();
    assert_eq!(garbage(), [deleted, lost]);
    assert_eq!(orphans(), []);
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
async fn trash_is_kept_while_a_server_has_much_to_delete() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    let files = 1200;
    fill_trash(&stage, files);
    let left = || read::counters(&*stage.view()).unwrap().files - 1;
    assert_eq!(left(), files);
    // The trash has more files than one command removes, and a server has too many replicas to delete.
    let late: Vec<ChunkHandle> = (1..=100_001).map(ChunkHandle::from_raw).collect();
    reports_unknown(&stage, 1, &late);
    duties.expire_trash_sessions_and_plans().await.unwrap();
    assert_eq!(left(), files);
    stage.soft.with(|cluster, _, _| cluster.record_deleted_replica(server(1), late[0], VERSION));
    duties.expire_trash_sessions_and_plans().await.unwrap();
    assert_eq!(left(), 0);
}

#[tokio::test(start_paused = true)]
async fn trash_is_kept_only_a_while_for_an_unresponsive_server() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    reserve(&stage, 10);
    fill_trash(&stage, 10);
    let left = || read::counters(&*stage.view()).unwrap().files - 1;
    let late: Vec<ChunkHandle> = (1..=100_100).map(ChunkHandle::from_raw).collect();
    reports_unknown(&stage, 1, &late);
    // The server still sends heartbeats.
    stage.servers.set(1, Mood::Deaf);
    let begun = stage.now();
    while left() > 0 {
        stage
            .during(duties.sweeper.delete_garbage(&stage.reign, &duties.sweeper.find_garbage().unwrap()))
            .await
            .0
            .unwrap();
        duties.expire_trash_sessions_and_plans().await.unwrap();
        stage.pass(Duration::from_secs(1)).await;
        assert!(stage.now().since(begun) < DELETION_PATIENCE * 2, "the trash waits for ever");
    }
    assert!(stage.now().since(begun) >= DELETION_PATIENCE, "the server needs time to restart");
    // Once the server obeys orders again, the trash waits for that server again.
    fill_trash(&stage, 10);
    stage.log.set_now(UnixMs::from_raw(20_000));
    stage.servers.set(1, Mood::Well);
    while stage.servers.trace().is_empty() {
        duties.sweeper.delete_garbage(&stage.reign, &duties.sweeper.find_garbage().unwrap()).await.unwrap();
    }
    duties.expire_trash_sessions_and_plans().await.unwrap();
    assert_eq!(left(), 10);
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
    stage.parts.drafts.record_published([(handle, &members[..])]);
    assert_eq!(health(), Health::Healthy);
    assert!(stage.soft.with(|cluster, _, _| cluster.weak_chunks().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn draft_is_deleted_only_after_being_given_up() {
    let stage = Stage::new(3);
    let duties = stage.duties();
    stage.propose(Command::RaiseLevel { level: LEVEL }).unwrap();
    let drafts = stage.parts.drafts.allocate_handles(2).await.unwrap();
    reports_unknown(&stage, 1, &drafts);
    let garbage = || {
        duties.sweeper.find_garbage().unwrap().into_iter().map(|(_, handle, _)| handle).collect::<Vec<_>>()
    };
    assert_eq!(garbage(), [], "the draft may still be published");
    // The file of one draft was published, and has been deleted for good since.
    stage.parts.drafts.record_published([(drafts[0], &[][..])]);
    assert_eq!(garbage(), drafts[..1]);
    stage.pass(Duration::from_secs(61)).await;
    stage.parts.drafts.give_up_expired_drafts(&stage.reign).await.unwrap();
    assert_eq!(garbage(), drafts);
}
