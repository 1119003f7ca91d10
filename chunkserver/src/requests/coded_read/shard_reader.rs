//! Reads the payload of any shard: from its holder, or decoded from k others if the holder is silent, slow or damaged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use gfs_proto::coding::ShardIndex;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result, buffer, pb};

use super::source::ShardSource;
use crate::codec::{Coder, Description};
use crate::data::PushBuffer;
use crate::state::server::Chunkserver;

/// How long a client's read waits for the memory to decode. The client then asks another member.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct ShardReader<'a> {
    server: &'a Chunkserver,
    description: Arc<Description>,
    sources: Vec<ShardSource>,
    /// Where decoding reserves its memory. `None` for an order, which has reserved it already.
    memory: Option<&'a Arc<PushBuffer>>,
}

/// What is known of the same blocks of all shards.
#[derive(Default)]
struct Stripe {
    read: BTreeMap<ShardIndex, Bytes>,
    corrupt: BTreeSet<ShardIndex>,
    unreadable: BTreeSet<ShardIndex>,
}

impl<'a> ShardReader<'a> {
    /// The preferred sources come first. A read holds up to k + m times its length in memory.
    pub(crate) fn new(
        server: &'a Chunkserver,
        description: Arc<Description>,
        sources: &[pb::PieceSource],
    ) -> Self {
        let mut sources = ShardSource::parse_all(server, description.handle(), sources);
        sources.retain(|source| description.code().contains(source.shard.index()));
        Self { server, description, sources, memory: None }
    }

    pub(super) fn with_memory_from(self, buffer: &'a Arc<PushBuffer>) -> Self {
        Self { memory: Some(buffer), ..self }
    }

    /// Reads `length` bytes of a payload, or up to its end. They match the checksums of the description.
    ///
    /// Fails with [`Error::TooFewShards`], or with [`Error::Corrupt`] or [`Error::Unreadable`] if bad blocks are the reason.
    /// A sibling's own error is never passed on, because the caller would blame this server for it.
    pub(crate) async fn read(&self, index: ShardIndex, offset: u32, length: u32) -> Result<Bytes> {
        let payload_length = self.description.layout().payload_length(index);
        let end = offset.saturating_add(length).min(payload_length);
        if offset >= end {
            return Ok(Bytes::new());
        }
        let blocks = offset - offset % BLOCK_BYTES..end.next_multiple_of(BLOCK_BYTES).min(payload_length);
        let bytes = match self.read_or_decode(index, blocks.clone()).await {
            // Guard one_block_ends_shard: each block may need other sources.
            Err(Error::Corrupt { .. } | Error::Unreadable { .. }) if blocks.len() > BLOCK_BYTES as usize => {
                let mut bytes = BytesMut::with_capacity(blocks.len());
                for start in blocks.clone().step_by(BLOCK_BYTES as usize) {
                    let block =
                        self.read_or_decode(index, start..blocks.end.min(start + BLOCK_BYTES)).await?;
                    bytes.extend_from_slice(&block);
                }
                bytes.freeze()
            }
            read => read?,
        };
        Ok(bytes.slice((offset - blocks.start) as usize..(end - blocks.start) as usize))
    }

    /// Lets each source compare its shard with its hash, so that a wrong one is repaired.
    pub(crate) async fn verify_sources(&self) {
        let hash = self.description.hash();
        let requests: Vec<_> = self
            .sources
            .iter()
            .map(|source| source.request_verification(self.server, hash).boxed())
            .collect();
        join_all(requests).await;
    }

    /// Asks as few sources as can give the range, and more whenever one fails or is late.
    async fn read_or_decode(&self, target: ShardIndex, range: Range<u32>) -> Result<Bytes> {
        let (layout, code) = (self.description.layout(), self.description.code());
        let needed = usize::from(code.data());
        let mut stripe = Stripe::default();
        // A data shard that ends before the range counts as zeros, and needs no server.
        let ended = code.data_indexes().filter(|index| layout.payload_length(*index) <= range.start);
        stripe.read.extend(ended.map(|index| (index, Bytes::new())));
        let mut unasked = self.sources_in_order(target).into_iter();
        let mut requests = FuturesUnordered::new();
        // The positions of the sources that have not answered yet.
        let (mut timely, mut late) = (Vec::<usize>::new(), Vec::<usize>::new());
        let mut reserved = None;
        while !stripe.read.contains_key(&target) && stripe.read.len() < needed {
            while stripe.read.len() + timely.len() < needed
                && timely.iter().all(|at| self.index_at(*at) != target)
                && let Some(at) = unasked.find(|at| !stripe.read.contains_key(&self.index_at(*at)))
            {
                if let Some(memory) = self.memory
                    && reserved.is_none()
                    && self.index_at(at) != target
                {
                    let bytes =
                        usize::from(code.shards()) * range.len().next_multiple_of(BLOCK_BYTES as usize);
                    reserved = Some(memory.reserve_for_read(bytes, MEMORY_TIMEOUT).await?);
                }
                requests.push(self.ask(at, range.clone()));
                timely.push(at);
            }
            let hedge_after = self.server.siblings.hedge_after(self.server.now());
            match tokio::time::timeout(hedge_after, requests.next()).await {
                Ok(Some((at, answer))) => {
                    timely.retain(|other| *other != at);
                    late.retain(|other| *other != at);
                    self.record_answer(&mut stripe, at, answer);
                }
                Ok(None) => return Err(self.shortage_error(&stripe, target, range.start)),
                Err(_) => late.append(&mut timely),
            }
        }
        for at in late {
            self.server.siblings.avoid(self.sources[at].holder.server, self.server.now());
        }
        stripe.read.remove(&target).map_or_else(|| self.decode(&stripe, target, range), Ok)
    }

    fn index_at(&self, at: usize) -> ShardIndex {
        self.sources[at].shard.index()
    }

    fn sources_in_order(&self, target: ShardIndex) -> Vec<usize> {
        let now = self.server.now();
        let is_avoided = |at: usize| self.server.siblings.is_avoided(self.sources[at].holder.server, now);
        let mut order: Vec<usize> = (0..self.sources.len()).collect();
        order.sort_by_cached_key(|at| (is_avoided(*at), self.index_at(*at) != target));
        order
    }

    fn ask(&self, at: usize, range: Range<u32>) -> BoxFuture<'_, (usize, Result<Bytes>)> {
        async move { (at, self.sources[at].read_payload(self.server, &self.description, range).await) }
            .boxed()
    }

    fn record_answer(&self, stripe: &mut Stripe, at: usize, answer: Result<Bytes>) {
        let ShardSource { shard, holder, .. } = &self.sources[at];
        match answer.inspect_err(|error| tracing::debug!(%shard, %holder, %error, "could not read a shard")) {
            Ok(bytes) => {
                stripe.read.insert(shard.index(), bytes);
            }
            Err(Error::Corrupt { .. }) => {
                stripe.corrupt.insert(shard.index());
            }
            Err(Error::Unreadable { .. }) => {
                stripe.unreadable.insert(shard.index());
            }
            Err(_) => {}
        }
    }

    fn decode(&self, stripe: &Stripe, target: ShardIndex, range: Range<u32>) -> Result<Bytes> {
        let (indexes, sources): (Vec<ShardIndex>, Vec<&[u8]>) =
            stripe.read.iter().map(|(index, bytes)| (*index, &bytes[..])).unzip();
        let mut bytes = buffer::with_capacity(range.len());
        let coder = Coder::new(self.description.code(), &indexes, &[target])?;
        // One block at a time, so that it stays in the processor's cache until it is checked.
        for block in range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES) {
            let done = bytes.len();
            let rest: Vec<&[u8]> =
                sources.iter().map(|source| source.get(done..).unwrap_or_default()).collect();
            bytes.resize(range.len().min(done + BLOCK_BYTES as usize), 0);
            coder.compute(&rest, &mut [&mut bytes[done..]])?;
            self.description.check_blocks(target, block, &bytes[done..])?;
        }
        metrics::counter!("gfs_decoded_bytes_total").increment(bytes.len() as u64);
        Ok(buffer::freeze(bytes))
    }

    fn shortage_error(&self, stripe: &Stripe, target: ShardIndex, offset: u32) -> Error {
        let (handle, code) = (self.description.handle(), self.description.code());
        let start =
            if code.is_data(target) { self.description.layout().chunk_range(target).start } else { 0 };
        let block = (start + offset) / BLOCK_BYTES;
        let (readable, needed) =
            (u32::try_from(stripe.read.len()).unwrap_or_default(), u32::from(code.data()));
        let damaged = &stripe.corrupt | &stripe.unreadable;
        if stripe.corrupt.len() > usize::from(code.parity()) {
            Error::Corrupt { handle, block }
        } else if damaged.contains(&target) || stripe.read.len() + damaged.len() >= needed as usize {
            let cause = format!("only {readable} shards can supply this block, and {needed} are needed");
            Error::Unreadable { handle, block, cause }
        } else {
            Error::TooFewShards { handle, readable, needed }
        }
    }
}
