//! Tests that later copies take the place of chunks that a restored state still knows, but no server has.

use gfs_proto::id::ChunkIndex;
use gfs_proto::time::UnixMs;
use gfs_state::lookup::read;
use gfs_state::{Point, WriteReport};

use crate::leader::repair::lost_chunks::{finish_restore, replace_lost_chunks};
use crate::leader::tests::*;

#[tokio::test(start_paused = true)]
async fn latest_copy_takes_the_place_of_a_lost_chunk() {
    let stage = Stage::new(3);
    let old = stage.leased_chunk().await;
    let first =
        || read::file_chunks(&*stage.view(), stage.file, ChunkIndex::default(), 9).unwrap()[0].1.handle;
    // The masters' state was restored. Masters whose state is lost had truncated the file twice.
    let next = read::next_chunk_handle(&*stage.view()).unwrap().raw();
    let copies = [next, next + 1].map(ChunkHandle::from_raw);
    stage.propose(Command::SkipIds {}).unwrap();
    let whole = ReportedReplica { version: ChunkVersion::from_raw(2), ..ReportedReplica::default() };
    for (server, sequence) in [(1, 2), (2, 2), (3, 2)] {
        stage.reports_all(server, copies.map(|copy| (copy, whole)).to_vec(), Vec::new(), sequence);
        for copy in copies {
            stage.servers.copy_for(copy, server, stage.file);
        }
    }
    stage.pass(Duration::from_secs(20)).await;
    replace_lost_chunks(&stage.parts.context, &stage.reign).await.unwrap();
    assert_eq!(first(), old, "the chunk is not lost");
    for server in 1..=3 {
        stage.reports_all(server, Vec::new(), vec![old], 3);
    }
    stage.pass(Duration::from_secs(1)).await;
    replace_lost_chunks(&stage.parts.context, &stage.reign).await.unwrap();
    assert_eq!(first(), copies[1]);
}

#[tokio::test(start_paused = true)]
async fn restored_file_grows_in_the_chunk_before_an_empty_one() {
    let mut stage = Stage::new(3);
    let (handle, empty) = (stage.leased_chunk().await, stage.add_chunk(1));
    let version = stage.chunk(empty).version;
    let lease_expires_at = UnixMs::default();
    stage.propose(Command::ConfirmGrant { handle: empty, version, lease_expires_at }).unwrap();
    // All leases have ended.
    stage.log.set_now(UnixMs::from_raw(2_000_000));
    let point = Point { version, serial: 0 };
    let writes = [(handle, 5), (empty, 0)].map(|(handle, length)| WriteReport { handle, point, length });
    stage.propose(Command::NoteWrites { writes: writes.to_vec(), is_final: true }).unwrap();
    let length = |stage: &Stage| read::file_by_id(&*stage.view(), stage.file).unwrap().length();
    assert_eq!(length(&stage), Some(5));
    let backup = stage.back_up();
    stage.parts.grants.run_or_await_grant(&stage.reign, handle, GrantOptions::writable()).await.unwrap();
    stage.servers.write(handle);

    stage.restore(backup, 3);
    stage.propose(Command::BeginIncarnation { former: Vec::new() }).unwrap();
    stage.pass(Duration::from_secs(20)).await;
    stage.during(finish_restore(&stage.parts.context, &stage.reign)).await.0.unwrap();
    assert!(!gfs_state::incarnation::is_restoring(&*stage.view()).unwrap());
    let exact = stage.parts.lengths.revoke_and_record_exact_length(&stage.reign, stage.file);
    stage.during(exact).await.0.unwrap();
    assert_eq!(length(&stage), Some(10));
}
