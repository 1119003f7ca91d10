//! Tests that later copies take the place of chunks that a restored state still knows, but no server has.

use gfs_proto::id::ChunkIndex;
use gfs_state::lookup::read;

use crate::leader::repair::lost_chunks::replace_lost_chunks;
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
