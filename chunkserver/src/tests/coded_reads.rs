//! Every member of a coded chunk serves any range, from its own shard, from a sibling, or by decoding.

use gfs_proto::Error;
use gfs_proto::coding::{ShardHandle, ShardIndex};
use gfs_proto::pb::shards_client::ShardsClient;
use gfs_proto::size::BLOCK_BYTES;

use super::*;

/// Each shard has two blocks after its header. The last block of the second one is short.
const LENGTH: u32 = 200_000;
const CODED_AT: u64 = 3;

/// A chunk with the code 2+2. Server `n` has shard `n - 1`, and server 1 still has the old replica.
struct Coded {
    cluster: Cluster,
    data: Bytes,
    hash: Bytes,
}

fn shard_of(server: u64) -> ChunkHandle {
    ShardHandle::new(CHUNK, ShardIndex::new(u32::try_from(server).unwrap() - 1).unwrap()).stored()
}

fn range_at(offset: u32, length: u32) -> Range {
    Range { handle: CHUNK, version: ChunkVersion::from_raw(CODED_AT), offset, length }
}

impl Coded {
    async fn start(length: u32) -> Self {
        let mut cluster = Cluster::start(4).await;
        cluster.grant(1, &[1], &[]).await.unwrap();
        let data: Bytes = (0..length).map(|at| u8::try_from(at % 251).unwrap()).collect();
        let first = cluster.mutation(1);
        cluster.write(1, &first, 0, data.clone()).await.unwrap();
        cluster.grant(2, &[1], &[1]).await.unwrap();
        cluster.read(1, 2).await;
        let orders = async |server| ShardsClient::new(cluster.channel(server));
        let source =
            |server, index| pb::PieceSource { server: Some(cluster.peer(server).into()), index, pass: None };
        let handle = CHUNK.raw();
        let describe = pb::DescribeChunkRequest {
            head: Cluster::head(1),
            handle,
            version: 2,
            data_shards: 2,
            allows_xxh3: true,
            parity_shards: 2,
        };
        let described = orders(1).await.describe_chunk(describe).await.unwrap().into_inner();
        let hash = described.summary.clone().unwrap().hash;
        for (server, index) in (1..=4).zip(0..) {
            let make = pb::MakeShardRequest {
                head: Cluster::head(server),
                handle,
                version: 2,
                index,
                summary: described.summary.clone(),
                description: described.description.clone(),
                sources: vec![source(1, None)],
                ..Default::default()
            };
            orders(server).await.make_shard(make).await.unwrap();
        }
        let shards = (1..=4).zip(0..).map(|(server, index)| source(server, Some(index))).collect();
        cluster.master.0.lock().located_shards = pb::LocateShardsReply { version: CODED_AT, shards };
        for (server, index) in (1..=4).zip(0..) {
            let name = pb::NameShardsRequest {
                head: Cluster::head(server),
                handle,
                version: CODED_AT,
                indexes: vec![index],
                description_hash: hash.clone(),
                ..Default::default()
            };
            orders(server).await.name_shards(name).await.unwrap();
        }
        for server in 1..=4 {
            cluster.read(server, CODED_AT).await;
        }
        Self { cluster, data, hash }
    }

    async fn read(&self, server: u64, range: &Range, options: ReadOptions) -> Result<Bytes> {
        let reply = self.cluster.links.read(self.cluster.peer(server), range, options, TIMEOUT).await?;
        assert_eq!((reply.committed_length as usize, reply.sealed), (self.data.len(), false));
        Ok(reply.bytes)
    }

    async fn assert_serves_all_ranges(&self, server: u64) {
        let borders =
            [0, 5, BLOCK_BYTES, 2 * BLOCK_BYTES - 1, 2 * BLOCK_BYTES, LENGTH - 1, LENGTH, CHUNK_BYTES];
        for start in borders {
            for end in borders.into_iter().filter(|end| *end >= start) {
                let read = self.read(server, &range_at(start, end - start), ReadOptions::default()).await;
                let [from, to] = [start, end].map(|at| self.data.len().min(at as usize));
                assert!(read.unwrap() == self.data[from..to], "s{server}, {start}..{end}");
            }
        }
    }

    /// Block 0 is the header.
    fn damage(&self, server: u64, block: u32) {
        let files = &self.cluster.servers[usize::try_from(server).unwrap() - 1].files;
        let name = format!("{:016x}-", shard_of(server).raw());
        let path = files.paths().into_iter().find(|path| path.to_string_lossy().contains(&name)).unwrap();
        files.flip_bit(&path, 8 * u64::from(block * BLOCK_BYTES + 5));
    }

    async fn read_as_sibling(
        &self,
        server: u64,
        description_hash: Bytes,
        header_crcs: Vec<u32>,
    ) -> Result<Bytes> {
        let range = Range { handle: shard_of(server), ..range_at(BLOCK_BYTES, 10) };
        let meta = pb::ReadMeta { description_hash, header_crcs, ..Default::default() };
        Ok(self.cluster.links.read_shard(self.cluster.peer(server), &range, meta, TIMEOUT).await?.bytes)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_serve_any_range_until_too_few_are_left() {
    let mut coded = Coded::start(LENGTH).await;
    for lost in 0..3 {
        for server in lost + 1..=4 {
            coded.assert_serves_all_ranges(server).await;
        }
        coded.cluster.kill(usize::try_from(lost).unwrap()).await;
    }
    // Not `Unavailable`, after which clients would avoid this server.
    let too_few = Error::TooFewShards { handle: CHUNK, readable: 1, needed: 2 };
    assert_eq!(coded.cluster.read_once(4, CODED_AT).await, Err(too_few));
    coded.cluster.restart(1).await;
    assert!(coded.cluster.read(2, CODED_AT).await == coded.data);
    assert!(coded.cluster.read(4, CODED_AT).await == coded.data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_data_shard_needs_no_server() {
    let mut coded = Coded::start(1000).await;
    for lost in 0..3 {
        coded.cluster.kill(lost).await;
    }
    coded.assert_serves_all_ranges(4).await;
}

// Guard one_block_ends_shard.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_shards_give_their_good_blocks() {
    let mut coded = Coded::start(LENGTH).await;
    coded.cluster.kill(0).await;
    // After a restart, this server has not cached its description.
    coded.cluster.kill(2).await;
    for (server, block) in [(2, 1), (3, 0), (3, 2)] {
        coded.damage(server, block);
    }
    coded.cluster.restart(2).await;
    assert!(coded.cluster.read(4, CODED_AT).await == coded.data);
    coded.assert_serves_all_ranges(4).await;
    coded.assert_serves_all_ranges(2).await;
    let other_header = coded.read_as_sibling(3, coded.hash.clone(), vec![1]).await;
    assert_eq!(other_header, Err(Error::NoSuchChunk { handle: shard_of(3) }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_that_three_shards_lack_costs_only_itself() {
    let coded = Coded::start(LENGTH).await;
    (2..=4).for_each(|server| coded.damage(server, 1));
    assert_eq!(coded.cluster.read_once(1, CODED_AT).await, Err(Error::Corrupt { handle: CHUNK, block: 2 }));
    for (block, expected) in
        (0..).zip(coded.data.chunks(BLOCK_BYTES as usize)).filter(|(block, _)| *block != 2)
    {
        let read = coded.read(4, &range_at(block * BLOCK_BYTES, BLOCK_BYTES), ReadOptions::default()).await;
        assert!(read.unwrap() == expected, "block {block}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verified_read_finds_damage_in_the_members_own_shard() {
    let coded = Coded::start(LENGTH).await;
    for (server, block) in [(2, 1), (3, 2), (4, 0)] {
        coded.damage(server, block);
    }
    let (all, verified) = (range_at(0, LENGTH), ReadOptions { verify: true, ..ReadOptions::default() });
    assert!(coded.read(1, &all, verified).await.unwrap() == coded.data);
    for (server, block) in [(2, 2), (3, 1), (4, 0)] {
        assert_eq!(coded.read(server, &all, verified).await, Err(Error::Corrupt { handle: CHUNK, block }));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_excluded_member_serves_siblings_but_no_clients() {
    let coded = Coded::start(LENGTH).await;
    let (asked, here) = (ChunkVersion::from_raw(2), ChunkVersion::from_raw(CODED_AT));
    assert_eq!(
        coded.cluster.read_once(1, 2).await,
        Err(Error::VersionMismatch { handle: CHUNK, asked, here })
    );
    let exclude = pb::ExcludeRequest { head: Cluster::head(1), handle: CHUNK.raw(), version: CODED_AT + 1 };
    coded.cluster.master.0.lock().denied = vec![CHUNK.raw(), shard_of(1).raw()];
    coded.cluster.control(1).exclude(exclude).await.unwrap();
    assert_eq!(
        coded.cluster.read_once(1, CODED_AT).await,
        Err(Error::NotValidated { handle: CHUNK, damaged: false })
    );
    assert_eq!(coded.read_as_sibling(1, coded.hash.clone(), Vec::new()).await, Ok(coded.data.slice(..10)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_takes_only_reads_that_name_its_description() {
    let coded = Coded::start(LENGTH).await;
    let other = coded.read_as_sibling(2, vec![7; 32].into(), Vec::new()).await;
    assert_eq!(other, Err(Error::NoSuchChunk { handle: shard_of(2) }));
    let unnamed = coded.read_as_sibling(2, Bytes::new(), Vec::new()).await;
    assert!(matches!(unnamed, Err(Error::BadArgument { .. })), "{unnamed:?}");

    let (links, peer) = (&coded.cluster.links, coded.cluster.peer(2));
    let refusal =
        Error::bad_argument("this request would write to an erasure-coded shard, but shards are read-only");
    let draft = Payload::new(0, Bytes::from_static(b"planted"));
    assert_eq!(links.store_draft(peer, &[], shard_of(3), &draft, TIMEOUT).await, Err(refusal.clone()));
    let range = Range { handle: shard_of(2), ..range_at(0, 10) };
    assert_eq!(links.fetch(peer, &range, TIMEOUT).await, Err(refusal.clone()));
    // The answer "not applied" would make a client repeat its record.
    let request = RequestId { client: ClientId::from_raw(1), sequence: 1 };
    assert_eq!(links.ask_outcome(peer, range.handle, range.version, request, TIMEOUT).await, Err(refusal));
    let outcome = links.ask_outcome(peer, CHUNK, range.version, request, TIMEOUT).await;
    assert_eq!(outcome, Err(Error::NoSuchChunk { handle: CHUNK }));
}

#[tokio::test(start_paused = true)]
async fn a_read_at_the_end_of_a_coded_chunk_is_held() {
    let coded = Coded::start(LENGTH).await;
    let started = tokio::time::Instant::now();
    let reply =
        coded.cluster.links.read_after_commit(coded.cluster.peer(3), &range_at(LENGTH, 10), TIMEOUT).await;
    assert_eq!(reply, Ok(ReadReply { bytes: Bytes::new(), committed_length: LENGTH, sealed: false }));
    assert!(started.elapsed() >= gfs_proto::limits::COMMIT_WAIT);
}
