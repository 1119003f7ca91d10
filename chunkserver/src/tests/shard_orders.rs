//! The leader's orders about shards, on four servers with the code 2+2. Server `i + 1` gets shard `i`.

use gfs_proto::Error;
use gfs_proto::coding::{ShardHandle, ShardIndex};
use gfs_proto::pb::shards_client::ShardsClient;
use gfs_proto::random::SeededRandom;

use super::*;

const BLOCK: u32 = 65_536;
const TAIL: &[u8] = b"last record";

/// A block that ends with its own CRC-32. All such blocks have the same checksum.
fn record_block(filler: u8) -> Vec<u8> {
    let mut block = vec![filler; BLOCK as usize - 4];
    block.extend(crc32fast::hash(&block).to_le_bytes());
    block
}

fn content() -> Vec<u8> {
    [record_block(1), record_block(2), record_block(3), TAIL.to_vec()].concat()
}

fn stored(index: u32) -> u64 {
    ShardHandle::new(CHUNK, ShardIndex::new(index).unwrap()).stored().raw()
}

struct Leader {
    cluster: Cluster,
    described: pb::DescribeChunkReply,
    /// The request that has appended `TAIL`.
    append: Mutation,
}

impl Leader {
    /// Servers 1 and 3 have replicas at the source version 2.
    async fn with_described_chunk() -> Self {
        let mut cluster = Cluster::start(4).await;
        cluster.grant(1, &[1, 3], &[]).await.unwrap();
        let (write, append) = (cluster.mutation(1), cluster.mutation(1));
        cluster.write(1, &write, 0, Bytes::from(content()).slice(..3 * BLOCK as usize)).await.unwrap();
        cluster.append(1, &append, TAIL).await.unwrap();
        let mut leader = Self { cluster, described: Default::default(), append };
        assert!(matches!(leader.describe(1).await, Err(Error::NotValidated { .. })), "it has mutations");
        leader.cluster.grant(2, &[1, 3], &[1, 3]).await.unwrap();
        for server in [1, 3] {
            leader.cluster.read(server, 2).await;
        }
        leader.described = leader.describe(2).await.unwrap();
        leader
    }

    /// All shards are named at version 3. The replicas are still there.
    async fn with_coded_chunk() -> Self {
        let leader = Self::with_described_chunk().await;
        for index in 0..4 {
            leader.make(u64::from(index) + 1, index, 2, &[]).await.unwrap();
        }
        for index in 0..4 {
            leader.name(index, 3, false).await.unwrap();
        }
        leader
    }

    /// Shard 1 has a wrong block with the right checksum, and no server has noticed it.
    async fn with_wrong_shard() -> Self {
        let leader = Self::with_coded_chunk().await;
        leader.overwrite(2, BLOCK, &record_block(9));
        leader
    }

    async fn orders(&self, server: u64) -> ShardsClient<Channel> {
        ShardsClient::new(self.cluster.channel(server))
    }

    fn source(&self, server: u64, index: Option<u32>) -> pb::PieceSource {
        pb::PieceSource { server: Some(self.cluster.peer(server).into()), index, pass: None }
    }

    fn shards(&self, indexes: &[u32]) -> Vec<pb::PieceSource> {
        indexes.iter().map(|index| self.source(u64::from(*index) + 1, Some(*index))).collect()
    }

    async fn describe(&self, version: u64) -> Result<pb::DescribeChunkReply> {
        let (head, handle) = (Cluster::head(1), CHUNK.raw());
        let order = pb::DescribeChunkRequest {
            head,
            handle,
            version,
            data_shards: 2,
            allows_xxh3: true,
            parity_shards: 2,
        };
        Ok(self.orders(1).await.describe_chunk(order).await?.into_inner())
    }

    /// Makes a shard from the shards `from`, or from the replicas if there are none.
    async fn make(&self, server: u64, index: u32, version: u64, from: &[u32]) -> Result<()> {
        let (head, handle, summary) = (Cluster::head(server), CHUNK.raw(), self.described.summary.clone());
        let mut order = pb::MakeShardRequest {
            head,
            handle,
            version,
            index,
            summary,
            sources: self.shards(from),
            ..Default::default()
        };
        if from.is_empty() {
            order.description = self.described.description.clone();
            order.sources = vec![self.source(1, None), self.source(3, None)];
        }
        Ok(self.orders(server).await.make_shard(order).await.map(drop)?)
    }

    async fn name(&self, index: u32, version: u64, verify: bool) -> Result<()> {
        let server = u64::from(index) + 1;
        let order = pb::NameShardsRequest {
            head: Cluster::head(server),
            handle: CHUNK.raw(),
            version,
            indexes: vec![index],
            description_hash: self.described.summary.clone().unwrap().hash,
            verify,
            keeps_readers: version > 3,
        };
        Ok(self.orders(server).await.name_shards(order).await.map(drop)?)
    }

    fn decode_order(&self, server: u64, version: u64, from: &[u32]) -> pb::DecodeChunkRequest {
        let (head, summary, sources) =
            (Cluster::head(server), self.described.summary.clone(), self.shards(from));
        pb::DecodeChunkRequest { head, handle: CHUNK.raw(), version, summary, sources, ..Default::default() }
    }

    async fn decode(&self, server: u64, version: u64, from: &[u32]) -> Result<u32> {
        Ok(self
            .orders(server)
            .await
            .decode_chunk(self.decode_order(server, version, from))
            .await?
            .into_inner()
            .length)
    }

    async fn verify(&self, server: u64, index: u32) -> pb::InspectReplicaReply {
        let order = pb::ReadDescriptionRequest {
            head: Cluster::head(server),
            handle: CHUNK.raw(),
            index,
            verify: true,
        };
        self.orders(server).await.read_description(order).await.unwrap().into_inner().shard.unwrap()
    }

    async fn delete(&self, server: u64, handle: u64, version_max: u64) -> bool {
        let order =
            pb::DeleteReplicaRequest { head: Cluster::head(server), handle, version_max, more: Vec::new() };
        self.cluster.control(server).delete_replica(order).await.unwrap().into_inner().deleted
    }

    /// Reads as soon as the server's piece is validated.
    async fn read(&self, server: u64, handle: ChunkHandle, version: u64, length: u32) -> Result<Bytes> {
        let range = Range { handle, version: ChunkVersion::from_raw(version), offset: 0, length };
        let deadline = tokio::time::Instant::now() + DEADLINE;
        loop {
            match self
                .cluster
                .links
                .read(self.cluster.peer(server), &range, ReadOptions::default(), TIMEOUT)
                .await
            {
                Err(Error::NotValidated { .. }) if tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                answer => return answer.map(|reply| reply.bytes),
            }
        }
    }

    /// Writes over the only chunk file of a server.
    fn overwrite(&self, server: usize, offset: u32, bytes: &[u8]) {
        use crate::store::files::{Files, Open};
        let files = &self.cluster.servers[server - 1].files;
        let path = files.paths().into_iter().find(|path| path.starts_with("/data/chunks")).unwrap();
        let file = files.open(&path, Open::Existing).unwrap();
        file.write_at(bytes, offset.into()).unwrap();
        file.sync_all().unwrap();
    }

    async fn restart(&mut self, server: usize) {
        let before = self.cluster.master.0.lock().beats(server);
        self.cluster.restart(server - 1).await;
        until("the server has registered", || self.cluster.master.0.lock().beats(server) > before + 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parity_alone_gives_back_bytes_and_request_ids() {
    let leader = Leader::with_coded_chunk().await;
    assert!(!leader.delete(4, stored(3), 2).await, "a late deletion misses a named shard");
    assert_eq!(leader.decode(4, 3, &[2, 3]).await.unwrap() as usize, content().len());
    leader.cluster.grant(4, &[4, 2], &[4]).await.unwrap();
    let repeated = leader.cluster.append(4, &under(4, &leader.append), TAIL).await.unwrap();
    assert_eq!(repeated.offset, 3 * BLOCK);
    assert!(leader.cluster.read(2, 4).await == content());
}

#[tokio::test(start_paused = true)]
async fn late_orders_never_undo_a_write() {
    let mut leader = Leader::with_coded_chunk().await;
    leader.decode(2, 3, &[0, 1]).await.unwrap();
    // This order for the pending version begins before the grant, and ends after the write.
    let files = leader.cluster.servers[1].files.clone();
    let chunk_files = || files.paths().iter().filter(|path| path.starts_with("/data/chunks")).count();
    let slow =
        pb::DecodeChunkRequest { copy_bytes_per_second: BLOCK.into(), ..leader.decode_order(2, 4, &[0, 1]) };
    let mut orders = leader.orders(2).await;
    let slow = tokio::spawn(async move { orders.decode_chunk(slow).await });
    until("the order has begun", || chunk_files() == 3 || slow.is_finished()).await;
    leader.cluster.grant(4, &[2], &[2]).await.unwrap();
    let append = leader.cluster.mutation(4);
    leader.cluster.append(2, &append, b"!").await.unwrap();
    slow.await.unwrap().unwrap();

    leader.decode(2, 4, &[0, 1]).await.unwrap();
    assert!(matches!(leader.decode(2, 3, &[0, 1]).await, Err(Error::VersionMismatch { .. })));
    assert!(matches!(leader.make(2, 1, 2, &[0, 2]).await, Err(Error::VersionMismatch { .. })));
    assert!(leader.cluster.read(2, 4).await == [&content()[..], b"!"].concat());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_blocks_with_right_checksums_are_never_stored() {
    let leader = Leader::with_wrong_shard().await;
    assert!(matches!(leader.decode(4, 3, &[0, 1]).await, Err(Error::Corrupt { .. })));
    assert!(!leader.delete(4, CHUNK.raw(), 9).await);

    let leader = Leader::with_wrong_shard().await;
    assert!(matches!(leader.make(4, 1, 3, &[1]).await, Err(Error::Corrupt { .. })));
    assert!(!leader.verify(4, 1).await.present);
    assert!(leader.verify(2, 1).await.corrupt);
    assert!(matches!(leader.name(1, 4, true).await, Err(Error::Corrupt { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shard_that_spoils_a_decoding_is_flagged_until_repaired() {
    let leader = Leader::with_wrong_shard().await;
    let corrupt_blocks = async |index: u32| {
        let server = u64::from(index) + 1;
        let order =
            pb::InspectReplicaRequest { head: Cluster::head(server), handle: stored(index), place: false };
        leader.cluster.control(server).inspect_replica(order).await.unwrap().into_inner().corrupt_blocks
    };
    leader.decode(4, 3, &[0, 1, 2]).await.unwrap();
    assert_eq!([corrupt_blocks(0).await, corrupt_blocks(1).await, corrupt_blocks(2).await], [0, 2, 0]);
    assert!(
        matches!(leader.decode(1, 3, &[0, 1]).await, Err(Error::Unreadable { .. })),
        "it supplies no blocks"
    );
    leader.make(2, 1, 3, &[0, 1, 2]).await.unwrap();
    assert_eq!(corrupt_blocks(1).await, 0);
    leader.name(1, 4, true).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_shard_stays_until_its_repair_succeeds() {
    let leader = Leader::with_coded_chunk().await;
    leader.overwrite(4, 100, b"rot in the header");
    leader.overwrite(4, 2 * BLOCK, b"rot in the payload");
    leader.name(3, 4, false).await.unwrap();
    assert!(leader.make(4, 3, 4, &[0]).await.is_err());
    let kept = leader.verify(4, 3).await;
    assert_eq!((kept.length, kept.corrupt_blocks, kept.partial), (3 * BLOCK, 2, false));
    leader.make(4, 3, 4, &[3, 0, 2]).await.unwrap();
    leader.name(3, 5, true).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shard_in_an_older_copy_of_a_directory_is_taken_back() {
    let mut leader = Leader::with_coded_chunk().await;
    leader.cluster.kill(0).await;
    let copy = leader.cluster.servers[0].files.duplicate();
    leader.restart(1).await;
    leader.cluster.kill(0).await;
    copy.kill();
    leader.cluster.servers[0].files = copy;
    leader.restart(1).await;
    assert!(leader.verify(1, 0).await.partial);
    leader.name(0, 4, false).await.unwrap();
    assert!(leader.read(1, CHUNK, 4, BLOCK).await.unwrap() == record_block(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_refuse_pieces_of_an_older_content() {
    let mut leader = Leader::with_described_chunk().await;
    let absent = Err(Error::NoSuchChunk { handle: CHUNK });
    assert_eq!(leader.name(1, 3, false).await, absent);
    leader.make(2, 1, 2, &[]).await.unwrap();
    leader.cluster.grant(3, &[1], &[1]).await.unwrap();
    leader.described = leader.describe(3).await.unwrap();
    assert_eq!(leader.name(1, 4, false).await, absent);

    let turn_back = pb::StoreVersionRequest {
        head: Cluster::head(3),
        handle: CHUNK.raw(),
        version: 5,
        members: vec![leader.cluster.peer(3).into()],
        base: vec![3],
        primary: 3,
        chunk_bytes: CHUNK_BYTES,
        adopted_min: 3,
        ..Default::default()
    };
    let join_as_shard = pb::StoreVersionRequest { handle: stored(2), base: Vec::new(), ..turn_back.clone() };
    let mut control = leader.cluster.control(3);
    assert_eq!(control.store_version(turn_back).await.map(drop).map_err(Error::from), absent);
    let refused = control.store_version(join_as_shard).await.map_err(Error::from);
    assert!(matches!(refused, Err(Error::BadArgument { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_newest_piece_serves_after_a_power_cut() {
    let mut leader = Leader::with_coded_chunk().await;
    leader.cluster.kill(0).await;
    leader.cluster.servers[0].files.cut_power(&SeededRandom::new(1));
    leader.restart(1).await;
    assert!(leader.read(1, CHUNK, 3, BLOCK).await.unwrap() == record_block(1));
    assert!(matches!(leader.cluster.read_once(1, 2).await, Err(Error::VersionMismatch { .. })));

    leader.decode(1, 3, &[0, 1]).await.unwrap();
    leader.cluster.grant(4, &[1], &[1]).await.unwrap();
    leader.cluster.kill(0).await;
    leader.restart(1).await;
    assert!(matches!(leader.read(1, CHUNK, 3, BLOCK).await, Err(Error::VersionMismatch { .. })));
}

#[tokio::test(start_paused = true)]
async fn shard_stays_silent_after_its_grant_has_ended() {
    let leader = Leader::with_coded_chunk().await;
    leader.read(2, CHUNK, 3, 0).await.unwrap();
    let exclusion = pb::ExcludeRequest { head: Cluster::head(2), handle: CHUNK.raw(), version: 4 };
    leader.cluster.control(2).exclude(exclusion).await.unwrap();
    // Server 1 stays a member, and then loses its new replica.
    leader.decode(1, 3, &[0, 1]).await.unwrap();
    leader.cluster.grant(4, &[1], &[1]).await.unwrap();
    assert!(leader.delete(1, CHUNK.raw(), 4).await);
    for server in [1, 2] {
        let beats = || leader.cluster.master.0.lock().beats(server);
        let before = beats();
        until("further heartbeats are answered", || beats() > before + 2).await;
        assert!(matches!(leader.cluster.read_once(server as u64, 3).await, Err(Error::NotValidated { .. })));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_a_coded_chunk_have_any_length() {
    let leader = Leader::with_coded_chunk().await;
    let lengths = [
        None,
        Some(0),
        Some(7),
        Some(2 * BLOCK),
        Some(2 * BLOCK + 1),
        Some(3 * BLOCK + 99),
        Some(5 * BLOCK + 1),
    ];
    for (copy, length) in (100..).zip(lengths) {
        let copy =
            pb::CopyReplicaRequest { copy, copy_version: 1, length, file: 8, index: 5, ..Default::default() };
        let order = pb::DecodeChunkRequest { copy: Some(copy), ..leader.decode_order(2, 3, &[1, 3]) };
        leader.orders(2).await.decode_chunk(order).await.unwrap();
    }
    for (handle, length) in (100..).zip(lengths) {
        let mut expected = content();
        expected.resize(length.map_or(expected.len(), |length| length as usize), 0);
        assert!(
            leader.read(2, ChunkHandle::from_raw(handle), 1, 6 * BLOCK).await.unwrap() == expected,
            "{length:?}"
        );
        let inspect = pb::InspectReplicaRequest { head: Cluster::head(2), handle, place: true };
        let found = leader.cluster.control(2).inspect_replica(inspect).await.unwrap().into_inner();
        assert_eq!((found.file, found.index, found.supersedes_below), (8, 5, length.map_or(1, |_| handle)));
    }
    assert!(!leader.delete(2, CHUNK.raw(), 9).await, "the original stays coded");
}
