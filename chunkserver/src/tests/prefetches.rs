//! A new member fetches a replica while it is being written, and its grant fetches the rest.

use bytes::Bytes;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, pb};

use super::{CHUNK, Cluster};

const BLOCK: usize = BLOCK_BYTES as usize;

/// A block that ends with its own checksum. All such blocks have the same CRC-32.
fn block_of(byte: u8) -> Vec<u8> {
    let mut block = vec![byte; BLOCK - 4];
    block.extend(crc32fast::hash(&block).to_le_bytes());
    block
}

async fn offer(cluster: &Cluster) -> pb::PrefetchRequest {
    let request =
        pb::OfferReplicaRequest { head: Cluster::head(1), handle: CHUNK.raw(), ..Default::default() };
    let pb::OfferReplicaReply { offer, length, outline } =
        cluster.control(1).offer_replica(request).await.unwrap().into_inner();
    let (head, source) = (Cluster::head(3), Some(cluster.peer(1).into()));
    pb::PrefetchRequest { head, handle: CHUNK.raw(), source, offer, length, outline, ..Default::default() }
}

/// Servers 1 and 2 have two and a half blocks, and server 3 has prefetched the whole ones.
async fn prefetched() -> Cluster {
    let mut cluster = Cluster::start(3).await;
    cluster.grant(1, &[1, 2], &[]).await.unwrap();
    let (write, bytes) = (cluster.mutation(1), [block_of(1), block_of(2), vec![3; BLOCK / 2]].concat());
    cluster.write(1, &write, 0, bytes.into()).await.unwrap();
    let reply = cluster.control(3).prefetch(offer(&cluster).await).await.unwrap().into_inner();
    assert_eq!((reply.length, reply.complete), (2 * BLOCK_BYTES, true));
    cluster
}

async fn kill_and_restart(cluster: &mut Cluster, server: usize) {
    cluster.kill(server).await;
    cluster.restart(server).await;
}

#[derive(Clone, Copy, Debug)]
enum Meanwhile {
    Nothing,
    AnotherOffer,
    SourceRestarts,
    ReceiverRestarts,
    AnotherPrimary,
    AnotherGrant,
}

#[tokio::test(start_paused = true)]
async fn block_that_is_overwritten_after_its_prefetch_is_fetched_again() {
    use Meanwhile::*;
    for meanwhile in [Nothing, AnotherOffer, SourceRestarts, ReceiverRestarts, AnotherPrimary, AnotherGrant] {
        let mut cluster = prefetched().await;
        // Guard overwritten_after_prefetch
        let (write, append) = (cluster.mutation(1), cluster.mutation(1));
        cluster.write(1, &write, BLOCK_BYTES, Bytes::from(block_of(9))).await.unwrap();
        cluster.append(1, &append, b"more").await.unwrap();
        let mut members = [1, 2, 3];
        match meanwhile {
            Nothing => {}
            AnotherOffer => drop(offer(&cluster).await),
            SourceRestarts => kill_and_restart(&mut cluster, 0).await,
            ReceiverRestarts => kill_and_restart(&mut cluster, 2).await,
            AnotherPrimary => members = [2, 1, 3],
            AnotherGrant => drop(cluster.grant(2, &[2, 1], &[1, 2]).await.unwrap()),
        }
        cluster.grant(3, &members, &[1, 2]).await.unwrap();
        let expected = [block_of(1), block_of(9), vec![3; BLOCK / 2], b"more".to_vec()].concat();
        assert!(cluster.read(3, 3).await == expected, "{meanwhile:?}");
        kill_and_restart(&mut cluster, 2).await;
        cluster.grant(4, &[3], &[3]).await.unwrap();
        assert!(cluster.read(3, 4).await == expected, "{meanwhile:?}, after a restart");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grant_does_not_fetch_prefetched_blocks() {
    let cluster = prefetched().await;
    // Nobody has read the first block since, so the members take it for intact. A fetch would find the damage.
    (1..=2).for_each(|server| cluster.flip(server, 0));
    cluster.grant(2, &[1, 2, 3], &[1, 2]).await.unwrap();
    assert!(cluster.read(3, 2).await[..BLOCK] == block_of(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offer_ends_with_the_grant_that_it_was_for() {
    let cluster = prefetched().await;
    let late = offer(&cluster).await;
    cluster.grant(2, &[1, 2, 3], &[1, 2]).await.unwrap();
    let error = Error::from(cluster.control(3).prefetch(late).await.unwrap_err());
    assert!(matches!(error, Error::Changed { .. }), "{error}");
}
