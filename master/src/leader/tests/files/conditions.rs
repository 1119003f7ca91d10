//! Tests that a condition on a file counts all acknowledged writes.

use gfs_proto::time::Clock;
use gfs_state::Point;
use gfs_state::chunks::write_tracking::expects_writes;
use gfs_state::lookup::read;
use gfs_state::schema::command::WriteReport;

use crate::leader::grants::driver::LEASE;
use crate::leader::tests::*;

/// The change counter of the file.
fn changes(stage: &Stage) -> u64 {
    read::file_by_id(&*stage.view(), stage.file).unwrap().more.change
}

async fn let_leases_end(stage: &Stage) {
    stage.pass(2 * LEASE).await;
    stage.log.set_now(stage.clock.wall());
}

#[tokio::test(start_paused = true)]
async fn writes_to_any_chunk_of_a_file_are_recorded() {
    let stage = Stage::new(4);
    let first = stage.leased_chunk().await;
    for index in 1..70 {
        stage.add_chunk(index);
    }
    let before = changes(&stage);
    stage.parts.lengths.record_latest_writes(&stage.reign, stage.file).await.unwrap();
    assert_eq!(changes(&stage), before, "nothing was written");
    stage.servers.write(first);
    stage.parts.lengths.record_latest_writes(&stage.reign, stage.file).await.unwrap();
    let after = changes(&stage);
    assert!(after > before);
    stage.parts.lengths.record_latest_writes(&stage.reign, stage.file).await.unwrap();
    assert_eq!(changes(&stage), after, "one write counts once");
}

#[tokio::test(start_paused = true)]
async fn no_condition_is_checked_while_nobody_can_tell_what_was_written() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    stage.servers.write(handle);
    (1..=4).for_each(|server| stage.servers.set(server, Mood::Dead));
    let (recorded, _) =
        stage.during(stage.parts.lengths.record_latest_writes(&stage.reign, stage.file)).await;
    assert!(matches!(recorded, Err(Error::Unavailable { .. })), "{recorded:?}");
}

#[tokio::test(start_paused = true)]
async fn outdated_final_length_does_not_hide_a_later_write() {
    let stage = Stage::new(6);
    let (parts, reign) = (&stage.parts, &stage.reign);
    let (silent, written) = (stage.add_chunk_on(0, [4, 5, 6]), stage.add_chunk(1));
    for handle in [silent, written] {
        parts.leases.lease_chunk(reign, handle, None).await.unwrap();
    }
    let_leases_end(&stage).await;
    let before = changes(&stage);
    (4..=6).for_each(|server| stage.servers.set(server, Mood::Deaf));
    let mut recording = std::pin::pin!(parts.lengths.record_final_lengths_or_revoke(reign));
    assert!(futures::poll!(&mut recording).is_pending(), "one answer is there, and waits for the other");
    (4..=6).for_each(|server| stage.servers.set(server, Mood::Well));

    parts.leases.lease_chunk(reign, written, None).await.unwrap();
    stage.servers.write(written);
    stage.during(recording).await.0.unwrap();
    let is_watched = || expects_writes(&*stage.view(), written, stage.file).unwrap();
    assert!(is_watched(), "the write would never be recorded");
    let_leases_end(&stage).await;
    parts.lengths.record_final_lengths_or_revoke(reign).await.unwrap();
    assert!(!is_watched() && changes(&stage) > before);
}

#[tokio::test(start_paused = true)]
async fn overwritten_chunk_is_watched_until_it_has_a_new_version() {
    for is_overwritten in [false, true] {
        let stage = Stage::new(4);
        let handle = stage.leased_chunk().await;
        let written = stage.chunk(handle).confirmed;
        if is_overwritten {
            stage.servers.overwrite(handle)
        } else {
            stage.servers.write(handle)
        }
        let_leases_end(&stage).await;
        for _ in 0..2 {
            stage.parts.lengths.record_final_lengths_or_revoke(&stage.reign).await.unwrap();
            stage.pass(Duration::from_secs(1)).await;
        }
        assert!(!expects_writes(&*stage.view(), handle, stage.file).unwrap());
        assert_eq!(stage.chunk(handle).confirmed > written, is_overwritten);
    }
}

#[tokio::test(start_paused = true)]
async fn final_length_of_an_earlier_version_ends_no_watch() {
    let stage = Stage::new(4);
    let handle = stage.leased_chunk().await;
    let earlier = Point { version: stage.chunk(handle).confirmed, serial: 0 };
    stage.servers.write(handle);
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::writable()).await.unwrap();
    let_leases_end(&stage).await;
    // Guard final_report_overtaken
    let writes = vec![WriteReport { handle, point: earlier, length: 0 }];
    stage.propose(Command::NoteWrites { writes, is_final: true }).unwrap();
    assert!(expects_writes(&*stage.view(), handle, stage.file).unwrap());
}
