//! Tests of truncation: no reader gets the old content after the file has changed, and a late repeat of a
//! request removes no new data.

use gfs_proto::id::{ChunkIndex, ClientId, RequestId};
use gfs_state::lookup::read;

use crate::leader::tests::*;
use crate::leader::{ClientRequest, Truncation};

/// Makes a client session and a file with one chunk. The chunk's primary says that it holds 10 bytes.
async fn written() -> (Stage, ChunkHandle, ClientId) {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let opened = stage.propose(Command::OpenSession { nonce: [1; 16] }).unwrap();
    let Applied::SessionOpened { client, .. } = opened else { panic!("{opened:?}") };
    (stage, handle, client)
}

fn wish(stage: &Stage, client: ClientId, (sequence, length): (u64, u64)) -> Truncation {
    Truncation {
        request: ClientRequest { id: RequestId { client, sequence }, first_unacked: 0 },
        file: stage.file,
        length,
    }
}

fn length(stage: &Stage) -> (u32, Option<u64>) {
    let file = read::file_by_id(&*stage.view(), stage.file).unwrap();
    (file.chunk_count, file.length())
}

#[tokio::test(start_paused = true)]
async fn lease_is_revoked_before_the_file_is_truncated() {
    let (stage, handle, client) = written().await;
    let truncating = stage.parts.truncations.truncate_file(&stage.reign, wish(&stage, client, (1, 0)));
    let (truncated, _) = stage.during(truncating).await;
    assert!(matches!(truncated.unwrap().1, Ok(Applied::Truncated { .. })));
    assert_eq!(length(&stage), (0, Some(0)));
    let trace = stage.servers.trace();
    assert!(trace.starts_with("s1: store v2 base, no writer"), "{trace}");

    // The file is written again. A late repeat of the truncation removes no new data.
    let again = stage.add_chunk(0);
    assert_ne!(again, handle);
    let repeated =
        stage.parts.truncations.truncate_file(&stage.reign, wish(&stage, client, (1, 0))).await.unwrap();
    assert!(matches!(repeated.1, Ok(Applied::Truncated { .. })));
    assert_eq!(length(&stage).0, 1);
}

#[tokio::test(start_paused = true)]
async fn truncated_chunk_is_deleted_without_a_second_attempt() {
    let (stage, handle, client) = written().await;
    // The confirm of the frozen chunk is then still under way when its copy needs a grant.
    stage.log.set_delay(Duration::from_millis(10));
    let truncating = stage.parts.truncations.truncate_file(&stage.reign, wish(&stage, client, (1, 5)));
    stage.during(truncating).await.0.unwrap().1.unwrap();
    stage.pass(Duration::from_secs(1)).await;
    assert!(read::chunk(&*stage.view(), handle).is_err());
}

#[tokio::test(start_paused = true)]
async fn writer_asks_again_if_its_chunk_is_truncated_away_during_the_grant() {
    let (stage, _, client) = written().await;
    let handle = stage.add_chunk(1);
    let position = ChunkPosition { file: stage.file, index: ChunkIndex::from_raw(1) };
    let ask = || stage.parts.leases.unshare_and_lease_chunk(&stage.reign, position, handle, None);
    let mut waiting = Box::pin(ask());
    assert!(futures::poll!(&mut waiting).is_pending());

    let truncating = stage.parts.truncations.truncate_file(&stage.reign, wish(&stage, client, (1, 0)));
    let (truncated, _) = stage.during(truncating).await;
    assert!(matches!(truncated.unwrap().1, Ok(Applied::Truncated { .. })));
    assert_eq!(waiting.await, Err(Error::GrantPending { handle }));
    // This answer makes the client add the chunk again.
    assert!(matches!(ask().await, Err(Error::NotFound { .. })));
}

#[tokio::test(start_paused = true)]
async fn copy_of_a_lost_truncation_becomes_garbage() {
    let (stage, handle, client) = written().await;
    *stage.log.loses_copies.lock() = true;
    let truncating = stage.parts.truncations.truncate_file(&stage.reign, wish(&stage, client, (1, 4)));
    let (truncated, _) = stage.during(truncating).await;
    assert!(matches!(truncated, Err(Error::Unavailable { .. })), "{truncated:?}");
    check_undecided_copy_becomes_garbage(&stage, handle).await;
}

#[tokio::test(start_paused = true)]
async fn last_chunk_is_replaced_by_a_copy_of_its_first_bytes() {
    let (stage, handle, client) = written().await;
    let truncating = stage.parts.truncations.truncate_file(&stage.reign, wish(&stage, client, (1, 4)));
    let (truncated, _) = stage.during(truncating).await;
    let Ok(Applied::Truncated { .. }) = truncated.unwrap().1 else { panic!("not truncated") };
    assert_eq!(length(&stage), (1, Some(4)));
    let chunks = read::file_chunks(&*stage.view(), stage.file, Default::default(), 1).unwrap();
    assert_ne!(chunks[0].1.handle, handle);
    let trace = stage.servers.trace();
    assert!(trace.contains("copy 4 bytes of"), "{trace}");

    let truncating = stage.parts.truncations.truncate_file(&stage.reign, wish(&stage, client, (2, 5)));
    let (longer, _) = stage.during(truncating).await;
    assert!(longer.unwrap().1.is_err(), "a truncation makes no file longer");
}

#[tokio::test(start_paused = true)]
async fn lone_server_does_not_truncate_a_chunk() {
    // A truncation copies the bytes that stay. Here the copy would be on server 1 alone, while servers 2
    // and 3 are away and still have the whole chunk.
    let (stage, handle, client) = written().await;
    let no_writer = GrantOptions::read_only();
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, no_writer).await.unwrap();
    for away in [2, 3, 4] {
        stage.servers.set(away, Mood::Dead);
    }
    stage.pass(Duration::from_secs(4)).await;
    stage.parts.primaries.replace_primary(&stage.reign, handle, BTreeSet::new()).await.unwrap();
    assert_eq!(stage.chunk(handle).members, [ServerId::from_raw(1)]);
    let truncating = stage.parts.truncations.truncate_file(&stage.reign, wish(&stage, client, (1, 4)));
    let (refused, _) = stage.during(truncating).await;
    assert_eq!(refused, Err(Error::NotEnoughServers { wanted: 2, alive: 1 }));
    assert_eq!(length(&stage), (1, Some(10)));
}

#[tokio::test(start_paused = true)]
async fn length_is_unknown_while_the_last_mutation_is_uncertain() {
    let (stage, handle, _) = written().await;
    let chunk = stage.chunk(handle);
    let fetched = stage.parts.lengths.ensure_primary_and_fetch_length(&stage.reign, &chunk).await.unwrap();
    assert_eq!(fetched.length, 10);
    // Server 1 doesn't know yet whether its last mutation was acknowledged.
    stage.servers.set(1, Mood::Uninformed);
    let fetched = stage.parts.lengths.ensure_primary_and_fetch_length(&stage.reign, &chunk).await;
    assert_eq!(fetched.map(|fetched| fetched.length), Err(Error::GrantPending { handle }));
}

#[tokio::test(start_paused = true)]
async fn length_is_known_soon_after_the_primary_has_failed() {
    let (stage, handle, _) = written().await;
    let before = stage.chunk(handle);
    stage.servers.set(1, Mood::Dead);
    // Clients ask for 30 seconds at most. The lease lasts longer, so waiting for its end would not help them.
    for _ in 0..10 {
        let chunk = stage.chunk(handle);
        if stage
            .during(stage.parts.lengths.ensure_primary_and_fetch_length(&stage.reign, &chunk))
            .await
            .0
            .is_ok()
        {
            return assert!(stage.chunk(handle).version > before.version);
        }
        stage.pass(Duration::from_secs(1)).await;
    }
    panic!("nobody can tell the length");
}

#[tokio::test(start_paused = true)]
async fn any_member_can_tell_the_length_once_the_lease_is_revoked() {
    let (stage, handle, _) = written().await;
    let no_writer = GrantOptions::read_only();
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, no_writer).await.unwrap();
    // No member knows that the last write is committed, and no later write will tell the members.
    for server in 1..=4 {
        stage.servers.set(server, Mood::Uninformed);
    }
    let fetched = stage
        .parts
        .lengths
        .ensure_primary_and_fetch_length(&stage.reign, &stage.chunk(handle))
        .await
        .unwrap();
    assert_eq!(fetched.length % 10, 0, "an acknowledged byte is missing");
}

#[tokio::test(start_paused = true)]
async fn final_length_is_recorded_after_the_lease_has_ended() {
    let (stage, _, _) = written().await;
    stage.parts.lengths.record_final_lengths_or_revoke(&stage.reign).await.unwrap();
    assert_eq!(length(&stage), (1, Some(0)), "a client may still write");
    stage.pass(Duration::from_secs(70)).await;
    stage.log.set_now(gfs_proto::time::UnixMs::from_raw(u64::MAX / 2));
    stage.parts.lengths.record_final_lengths_or_revoke(&stage.reign).await.unwrap();
    assert_eq!(length(&stage), (1, Some(10)));
}
