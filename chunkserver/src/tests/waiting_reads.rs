//! Reads that wait for the next commit.

use gfs_proto::id::ChunkVersion;
use gfs_proto::limits::COMMIT_WAIT;
use gfs_proto::link::Range;
use tokio::time::Instant;

use super::{CHUNK, Cluster, TIMEOUT};

#[tokio::test]
async fn commit_wakes_readers_at_the_primary_and_a_secondary() {
    let mut cluster = Cluster::start(3).await;
    cluster.grant(1, &[1, 2, 3], &[]).await.unwrap();
    let mut offset = 0;
    for server in [1, 2] {
        let mut woken = 0;
        for _ in 0..5 {
            let mutation = cluster.mutation(1);
            cluster.read(server, 1).await;
            let range = Range { handle: CHUNK, version: ChunkVersion::from_raw(1), offset, length: 100 };
            let append = async {
                // This read follows the waiting one on its way to the server.
                cluster.read(server, 1).await;
                cluster.append(1, &mutation, b"record").await.unwrap()
            };
            let began = Instant::now();
            let (read, appended) =
                tokio::join!(cluster.links.read_after_commit(cluster.peer(server), &range, TIMEOUT), append);
            // On a busy machine an append may come after the end of the wait.
            if began.elapsed() < COMMIT_WAIT {
                assert_eq!(read.unwrap().bytes, "record");
                woken += 1;
            }
            offset = appended.committed_length;
        }
        assert!(woken > 0, "s{server} answers only at the end of the wait");
    }
}
