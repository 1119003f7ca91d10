//! Replicas with bad blocks serve their other blocks, and grants put the content together from all of them.

use gfs_proto::Error;
use gfs_proto::size::BLOCK_BYTES;

use super::*;

const LENGTH: usize = 200_000;

/// A chunk at version 1 on all servers. Server `n` has a flipped bit in each block of `damage[n - 1]`.
async fn damaged(servers: usize, damage: &[&[u64]]) -> (Cluster, Bytes) {
    let mut cluster = Cluster::start(servers).await;
    let members: Vec<u64> = (1..).take(damage.len()).collect();
    cluster.grant(1, &members, &[]).await.unwrap();
    let data: Bytes = (0..LENGTH).map(|at| u8::try_from(at % 251).unwrap()).collect();
    let first = cluster.mutation(1);
    cluster.write(1, &first, 0, data.clone()).await.unwrap();
    for (server, blocks) in members.iter().zip(damage) {
        cluster.read(*server, 1).await;
        blocks.iter().for_each(|block| cluster.flip(*server, *block));
    }
    (cluster, data)
}

impl Cluster {
    pub(super) fn flip(&self, server: u64, block: u64) {
        let files = &self.servers[usize::try_from(server).unwrap() - 1].files;
        let path = files.paths().into_iter().find(|path| path.starts_with("/data/chunks")).unwrap();
        files.flip_bit(&path, 8 * (block * u64::from(BLOCK_BYTES) + 5));
    }

    /// The blocks that a server refuses, once it serves reads. It must return the right bytes of all others.
    async fn refused_blocks(&self, server: u64, version: u64, data: &Bytes) -> Vec<u32> {
        let (version, deadline) = (ChunkVersion::from_raw(version), tokio::time::Instant::now() + DEADLINE);
        let mut refused = Vec::new();
        for (block, expected) in (0..).zip(data.chunks(BLOCK_BYTES as usize)) {
            let range = Range { handle: CHUNK, version, offset: block * BLOCK_BYTES, length: BLOCK_BYTES };
            let options = ReadOptions { verify: true, ..ReadOptions::default() };
            loop {
                match self.links.read(self.peer(server), &range, options, TIMEOUT).await {
                    Ok(reply) => break assert!(reply.bytes == expected, "s{server}, block {block}"),
                    Err(Error::Corrupt { .. }) => break refused.push(block),
                    Err(error) => assert!(tokio::time::Instant::now() < deadline, "s{server}: {error}"),
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        refused
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_repairs_members_that_are_all_damaged() {
    let (cluster, data) = damaged(4, &[&[0, 1, 3], &[1, 2], &[0, 2, 3]]).await;
    // Guard whole_replica_refused.
    assert_eq!(cluster.refused_blocks(2, 1, &data).await, [1, 2]);
    // Guard one_source. Nobody has read the other two replicas.
    cluster.grant(2, &[1, 2, 3, 4], &[1, 2, 3]).await.unwrap();
    for server in 1..=4 {
        assert!(cluster.read(server, 2).await == data, "s{server}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_block_costs_only_itself() {
    let (mut cluster, data) = damaged(3, &[&[0, 1], &[1, 2]]).await;
    assert_eq!(cluster.refused_blocks(1, 1, &data).await, [0, 1]);
    // Guard gap_left_out.
    let lacks = cluster.grant(2, &[1, 2, 3], &[1, 2]).await;
    assert_eq!(lacks, Err(Error::Corrupt { handle: CHUNK, block: 1 }));
    cluster.grant_with(3, &[1, 2, 3], &[1, 2], true).await.unwrap();
    for server in 1..=3 {
        assert_eq!(cluster.refused_blocks(server, 3, &data).await, [1], "s{server}");
    }
    // Writing the whole block ends the loss.
    let mutation = cluster.mutation(3);
    cluster.write(1, &mutation, BLOCK_BYTES, data.slice(65_536..131_072)).await.unwrap();
    for server in 1..=3 {
        assert!(cluster.read(server, 3).await == data, "s{server}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_verifies_again_is_reported_as_whole() {
    let (cluster, data) = damaged(1, &[&[2]]).await;
    assert_eq!(cluster.refused_blocks(1, 1, &data).await, [2]);
    let last_report = || {
        let said = cluster.master.0.lock();
        let replica = said.reports.iter().rev().find_map(|report| report.replicas.first())?;
        Some((replica.corrupt, replica.bad_blocks.as_ref().map(|bad| bad.corrupt.to_vec())))
    };
    until("the block is reported", || last_report() == Some((true, Some(vec![0b100])))).await;
    cluster.flip(1, 2);
    until("the replica is reported as whole", || last_report() == Some((false, None))).await;
}
