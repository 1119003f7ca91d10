//! Masters that were restored from a backup find the newest content of a chunk, whichever form it has by now.

use gfs_proto::id::ChunkIndex;
use gfs_state::lookup::read;
use gfs_state::{Chunk, Form, MemoryState, Point, WriteReport};

use crate::leader::repair::lost_chunks::{finish_restore, replace_lost_chunks};
use crate::leader::tests::*;

const SERVERS: u64 = 7;
const ALL: &[u64] = &[1, 2, 3, 4, 5, 6, 7];

async fn grant(stage: &Stage, handle: ChunkHandle, options: GrantOptions) -> Result<Chunk, Error> {
    stage.during(stage.parts.grants.run_or_await_grant(&stage.reign, handle, options)).await.0?;
    Ok(stage.chunk(handle))
}

async fn settle(stage: &Stage, handle: ChunkHandle) -> Result<Chunk, Error> {
    grant(stage, handle, GrantOptions::read_only()).await
}

fn first_chunk(stage: &Stage) -> ChunkHandle {
    read::file_chunk(&*stage.view(), stage.file, ChunkIndex::default()).unwrap()
}

/// The backup has the shards on servers 1 to 4, which still exist. The chunk was written and coded on servers 7 to 4 since.
async fn restored_after_second_coding(lost: &[u64]) -> (Stage, ChunkHandle) {
    let mut stage = Stage::new(SERVERS);
    let handle = stage.coded_chunk().await;
    let backup = stage.back_up();
    grant(&stage, handle, GrantOptions::writable()).await.unwrap();
    stage.code(handle, &[7, 6, 5, 4]).await.unwrap();
    stage.drop_replicas_on(ALL);
    stage.drop_shards_on(lost);
    stage.restore(backup, SERVERS);
    (stage, handle)
}

#[tokio::test(start_paused = true)]
async fn chunk_that_was_coded_after_the_backup_gets_its_shards() {
    let mut stage = Stage::new(SERVERS);
    let handle = stage.leased_chunk().await;
    let backup = stage.back_up();
    stage.code(handle, &[3, 4, 5, 6]).await.unwrap();
    let before = stage.chunk(handle);
    stage.drop_replicas_on(ALL);
    stage.restore(backup, SERVERS);
    assert!(ALL.iter().all(|raw| garbage_on(&stage.duties(), *raw).is_empty()));
    assert_eq!(settle(&stage, handle).await.unwrap().coded(), before.coded());
}

#[tokio::test(start_paused = true)]
async fn written_replicas_replace_the_shards_of_the_backup() {
    let mut stage = Stage::new(SERVERS);
    let handle = stage.coded_chunk().await;
    let backup = stage.back_up();
    let before = grant(&stage, handle, GrantOptions::writable()).await.unwrap();
    stage.restore(backup, SERVERS);
    assert!(ALL.iter().all(|raw| garbage_on(&stage.duties(), *raw).is_empty()));
    let after = settle(&stage, handle).await.unwrap();
    assert_eq!((after.coded(), &after.members), (None, &before.members));
}

#[tokio::test(start_paused = true)]
async fn shards_of_the_backup_are_not_named_before_the_reports() {
    let mut stage = Stage::new(SERVERS);
    let handle = stage.coded_chunk().await;
    stage.restore(stage.back_up(), SERVERS - 1);
    assert_eq!(settle(&stage, handle).await, Err(Error::GrantPending { handle }));
    stage.register(SERVERS);
    assert!(settle(&stage, handle).await.unwrap().coded().is_some());
}

// Guard half_named_shards_win.
#[tokio::test(start_paused = true)]
async fn one_shard_with_a_higher_version_outranks_no_replicas() {
    let mut stage = Stage::new(SERVERS);
    let handle = stage.leased_chunk().await;
    let backup = stage.back_up();
    stage.code(handle, &[4, 5, 6, 7]).await.unwrap();
    stage.drop_shards_on(&[5, 6, 7]);
    stage.restore(backup, SERVERS);
    let after = settle(&stage, handle).await.unwrap();
    assert_eq!((after.coded(), &after.members[..]), (None, &[1, 2, 3].map(server)[..]));
}

/// The replicas are on servers 1 and 2.
async fn back_up_while_turning_back(stage: &Stage, handle: ChunkHandle) -> MemoryState {
    let members = vec![server(1), server(2)];
    let form = Form::Replicas { base: members.clone(), members, primary: server(1), writer: true };
    stage
        .propose(Command::PrepareForm { handle, expected_version: stage.chunk(handle).version, form })
        .unwrap();
    let backup = stage.back_up();
    grant(stage, handle, GrantOptions::writable()).await.unwrap();
    backup
}

#[tokio::test(start_paused = true)]
async fn file_keeps_what_was_appended_under_the_pending_grant() {
    let mut stage = Stage::new(SERVERS);
    let handle = stage.coded_chunk().await;
    let point = Point { version: stage.chunk(handle).version, serial: 0 };
    stage
        .propose(Command::NoteWrites {
            writes: vec![WriteReport { handle, point, length: 5 }],
            is_final: true,
        })
        .unwrap();
    let backup = back_up_while_turning_back(&stage, handle).await;
    stage.servers.write(handle);
    stage.restore(backup, SERVERS);
    stage.propose(Command::BeginIncarnation { former: Vec::new() }).unwrap();
    assert_eq!(settle(&stage, handle).await, Err(Error::GrantPending { handle }));
    stage.during(finish_restore(&stage.parts.context, &stage.reign)).await.0.unwrap();
    stage
        .during(stage.parts.lengths.revoke_and_record_exact_length(&stage.reign, stage.file))
        .await
        .0
        .unwrap();
    assert_eq!(read::file_by_id(&*stage.view(), stage.file).unwrap().length(), Some(10));
}

// Guard restored_pending_trusted.
#[tokio::test(start_paused = true)]
async fn pending_grant_of_the_backup_counts_if_it_was_written() {
    for is_written in [true, false] {
        let mut stage = Stage::new(SERVERS);
        let handle = stage.coded_chunk().await;
        let backup = back_up_while_turning_back(&stage, handle).await;
        if is_written {
            stage.servers.write(handle);
        }
        stage.restore(backup, SERVERS);
        // The pending grant can't be resumed.
        stage.servers.set(1, Mood::Dead);
        assert_eq!(settle(&stage, handle).await.unwrap().coded().is_none(), is_written);
    }
}

#[tokio::test(start_paused = true)]
async fn chunk_waits_for_the_servers_of_its_newest_shards() {
    let (stage, handle) = restored_after_second_coding(&[4]).await;
    (5..=7).for_each(|raw| stage.servers.set(raw, Mood::Deaf));
    for returning in [5, 6] {
        assert_eq!(settle(&stage, handle).await, Err(Error::NoReplica { handle }));
        stage.servers.set(returning, Mood::Well);
    }
    assert_eq!(settle(&stage, handle).await.unwrap().members, [6, 5].map(server));
}

#[tokio::test(start_paused = true)]
async fn operator_accepts_older_shards_if_too_few_new_ones_are_left() {
    let decide = async |stage: &Stage, handle, raw| {
        let chunk = stage.chunk(handle);
        stage
            .parts
            .decisions
            .check_decision_among_forms(&stage.reign, &chunk, server(raw), &BTreeSet::new())
            .await
    };
    let (stage, handle) = restored_after_second_coding(&[4, 5]).await;
    assert!(decide(&stage, handle, 1).await.unwrap_err().to_string().contains("needs no decision"));

    let (stage, handle) = restored_after_second_coding(&[4, 5, 6]).await;
    let refusal = decide(&stage, handle, 7).await.unwrap_err().to_string();
    assert!(refusal.contains("shard 2 (2+2) of v2 on s3, shard 0 (2+2) of v5 on s7"), "{refusal}");
    let coded = decide(&stage, handle, 1).await.unwrap().unwrap();
    let (expected_version, content) = (stage.chunk(handle).version, coded.source);
    let form = Form::Shards { coded, taken_back: Vec::new() };
    stage
        .propose(Command::RestoreForm { handle, expected_version, form, content, accepted: Some(server(1)) })
        .unwrap();
    assert_eq!(settle(&stage, handle).await.unwrap().members, [1, 2, 3].map(server));
    assert_eq!(read::decision_count(&*stage.view(), handle), Ok(1), "writers learn that data may be lost");
}

// Guard coded_looks_lost.
#[tokio::test(start_paused = true)]
async fn coded_copy_replaces_a_chunk_only_if_no_piece_is_left() {
    let mut stage = Stage::new(SERVERS);
    let old = stage.coded_chunk().await;
    let backup = stage.back_up();
    let copy = stage.add_chunk(1);
    stage.parts.leases.lease_chunk(&stage.reign, copy, None).await.unwrap();
    stage.code(copy, &[4, 5, 6, 7]).await.unwrap();
    stage.servers.copy_for(copy, 1, stage.file);
    stage.drop_replicas_on(ALL);
    for (lost, expected) in [(&[2, 3, 4][..], old), (&[1][..], copy)] {
        stage.drop_shards_on(lost);
        stage.restore(backup.clone(), SERVERS);
        stage.soft.with(|cluster, view, now| cluster.refresh_chunk(old, view, now));
        replace_lost_chunks(&stage.parts.context, &stage.reign).await.unwrap();
        assert_eq!(first_chunk(&stage), expected);
    }
    assert_eq!(settle(&stage, copy).await.unwrap().coded().unwrap().servers(), [5, 6, 7].map(server));
}

// Guard coded_looks_lost.
#[tokio::test(start_paused = true)]
async fn copy_replaces_no_chunk_that_was_coded_after_the_backup() {
    let mut stage = Stage::new(SERVERS);
    let old = stage.leased_chunk().await;
    let backup = stage.back_up();
    stage.code(old, &[4, 5, 6, 7]).await.unwrap();
    stage.drop_replicas_on(ALL);
    let copy = stage.add_chunk(1);
    stage.parts.leases.lease_chunk(&stage.reign, copy, None).await.unwrap();
    stage.servers.copy_for(copy, 1, stage.file);
    for (lost, expected) in [(&[][..], old), (ALL, copy)] {
        stage.drop_shards_on(lost);
        stage.restore(backup.clone(), SERVERS);
        stage.soft.with(|cluster, view, now| cluster.refresh_chunk(old, view, now));
        replace_lost_chunks(&stage.parts.context, &stage.reign).await.unwrap();
        assert_eq!(first_chunk(&stage), expected);
    }
}
