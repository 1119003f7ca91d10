//! Gets the payload of a shard from replicas or from other shards, at a limited rate, and proves it by its hash.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use futures::stream::{StreamExt, TryStreamExt};
use gfs_proto::coding::{SHARDS_MAX, ShardIndex};
use gfs_proto::id::ChunkHandle;
use gfs_proto::link::{self, Peer, ReadOptions};
use gfs_proto::net::blocking;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, pb};

use super::budget::{GIVE_WAY_FOR, Memory};
use crate::codec::{Coder, Description, ShardVerifier};
use crate::requests::coded_read::{ShardReader, read_own_piece};
use crate::state::repair_throttle::Throttle;
use crate::state::server::Chunkserver;
use crate::store::SyncedPiece;

const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How often all replicas are asked, and the pause in between. One that has just joined is not validated yet.
const ROUNDS_MAX: u32 = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// Coding reads a new shard back this many times as fast as it has written it.
const READ_BACK_SPEEDUP: u32 = 2;

pub(super) enum Sources<'a> {
    /// `first` is the position of the replica that has answered last.
    Replicas {
        all: &'a [pb::PieceSource],
        first: AtomicUsize,
    },
    Shards(ShardReader<'a>),
}

pub(super) struct Pace<'a> {
    pub(super) throttle: &'a Throttle,
    /// Of the bytes that are written; 0 for no limit.
    pub(super) bytes_per_second: u64,
    /// The length of the new piece.
    pub(super) total_bytes: u32,
}

impl Pace<'_> {
    async fn wait_for_turn(&self, bytes: u32, now: Moment) {
        let delay =
            self.throttle.reserve_slot_and_get_delay(bytes, self.total_bytes, self.bytes_per_second, now);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}

pub(super) struct Transfer<'a> {
    pub(super) server: &'a Chunkserver,
    pub(super) description: &'a Description,
    pub(super) sources: Sources<'a>,
    pub(super) memory: Memory<'a>,
    pub(super) pace: Pace<'a>,
    pub(super) began: Moment,
}

/// Makes a piece from `sources`. If it fails its hash, a source has wrong blocks with right checksums. Its server
/// may fail to notice that, so each source is left out in turn.
pub(super) async fn make_despite_one_wrong_source<'a>(
    sources: &[pb::PieceSource],
    make: &(dyn Fn(Vec<pb::PieceSource>) -> BoxFuture<'a, Result<u32>> + Sync),
) -> Result<u32> {
    let first = make(sources.to_vec()).await;
    if matches!(first, Err(Error::Corrupt { block: 0, .. })) {
        for left_out in 0..sources.len().min(SHARDS_MAX.into()) {
            if let Ok(length) = make([&sources[..left_out], &sources[left_out + 1..]].concat()).await {
                return Ok(length);
            }
        }
    }
    first
}

impl Transfer<'_> {
    /// Passes the payload of a shard to `write`, in order and in whole blocks. After an error, nothing that was written
    /// may be kept.
    pub(super) async fn copy_payload(
        &self,
        index: ShardIndex,
        write: &mut (dyn FnMut(&[u8]) -> Result<()> + Send),
    ) -> Result<()> {
        let (length, step) = (self.description.layout().payload_length(index), self.memory.step_bytes);
        let offsets = futures::stream::iter((0..length).step_by(step as usize));
        let reads = offsets.map(|offset| self.read_payload(index, offset, step.min(length - offset)));
        let mut reads = reads.buffered(self.memory.stripes).boxed();
        let mut verifier = ShardVerifier::new(self.description, index);
        while let Some(bytes) = reads.try_next().await? {
            blocking(|| {
                verifier.update(&bytes);
                write(&bytes)
            })?;
        }
        // Guard crc_proves_shard: wrong blocks can have the right checksums.
        let Err(error) = verifier.finish() else { return Ok(()) };
        tracing::warn!(%error, "could not store a computed shard");
        if let Sources::Shards(reader) = &self.sources {
            reader.verify_sources().await;
        }
        Err(Error::Corrupt { handle: self.description.handle(), block: 0 })
    }

    /// Verifies a new shard on the device.
    pub(super) async fn read_back(
        &self,
        handle: ChunkHandle,
        piece: &SyncedPiece,
        length: u32,
    ) -> Result<()> {
        let (throttle, step) = (Throttle::default(), self.memory.step_bytes);
        let pace = Pace { throttle: &throttle, ..self.pace };
        for offset in (0..length).step_by(step as usize) {
            if self.is_giving_way() {
                pace.wait_for_turn(step / READ_BACK_SPEEDUP, self.server.now()).await;
            }
            self.server.call_store(handle, || piece.verify(offset..length.min(offset + step)))?;
        }
        Ok(())
    }

    fn is_giving_way(&self) -> bool {
        matches!(self.sources, Sources::Replicas { .. }) && self.server.now().since(self.began) < GIVE_WAY_FOR
    }

    async fn read_payload(&self, index: ShardIndex, offset: u32, length: u32) -> Result<Bytes> {
        self.pace.wait_for_turn(length, self.server.now()).await;
        let (all, first) = match &self.sources {
            Sources::Shards(reader) => return reader.read(index, offset, length).await,
            Sources::Replicas { all, first } => (*all, first),
        };
        let read_data = |index: ShardIndex| {
            let shard = self.description.layout().chunk_range(index);
            let border = |at: u32| shard.end.min(shard.start + at);
            self.read_any_replica(all, first, border(offset)..border(offset + length))
        };
        let code = self.description.code();
        if code.is_data(index) {
            return read_data(index).await;
        }
        let indexes: Vec<ShardIndex> = code.data_indexes().collect();
        let reads: Vec<_> = code.data_indexes().map(read_data).collect();
        let stripe = try_join_all(reads).await?;
        let data: Vec<&[u8]> = stripe.iter().map(|bytes| &bytes[..]).collect();
        let mut parity = vec![0; length as usize];
        blocking(|| Coder::new(code, &indexes, &[index])?.compute(&data, &mut [&mut parity[..]]))?;
        Ok(parity.into())
    }

    async fn read_any_replica(
        &self,
        all: &[pb::PieceSource],
        first: &AtomicUsize,
        range: Range<u32>,
    ) -> Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let handle = self.description.handle();
        for round in 0..ROUNDS_MAX {
            if round > 0 {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
            let start = first.load(Ordering::Relaxed);
            for position in (start..all.len()).chain(0..start) {
                match self.read_replica(&all[position], range.clone()).await {
                    Ok(bytes) if bytes.len() == range.len() => {
                        first.store(position, Ordering::Relaxed);
                        return Ok(bytes);
                    }
                    other => {
                        tracing::debug!(%handle, error = ?other.err(), "reading a replica for a shard failed")
                    }
                }
            }
        }
        Err(Error::NoReplica { handle })
    }

    async fn read_replica(&self, source: &pb::PieceSource, range: Range<u32>) -> Result<Bytes> {
        let holder =
            source.server.as_ref().ok_or_else(|| Error::bad_argument("the erasure-coding request does not name the chunkserver to read the data from; this is a bug in the sender"))?;
        let (holder, handle) = (Peer::from(holder), self.description.handle());
        if holder.server == self.server.own_id() {
            return read_own_piece(self.server, handle, range);
        }
        let version = self.description.source_version();
        let range = link::Range { handle, version, offset: range.start, length: range.end - range.start };
        let links = self.server.links.showing(&Vec::from_iter(source.pass.clone()).into());
        // A replica that was sent straight from its file could not be freed gradually.
        let options = ReadOptions { verify: true, ..ReadOptions::default() };
        Ok(links.read(&holder, &range, options, READ_TIMEOUT).await?.bytes)
    }
}
