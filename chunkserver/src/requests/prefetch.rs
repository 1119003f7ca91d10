//! Copies a replica to a future member while clients go on writing, so that its grant has little left to fetch
//! (docs/develop/protocol.md, Prefetch).

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesOrdered, StreamExt};
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::link::{Peer, Range};
use gfs_proto::net::blocking;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::RECONCILE_TIMEOUT;
use gfs_proto::{Error, Result, pb};

use super::grant::{parse_chunk_handle, parse_uuid};
use super::outline::{Outline, Piece, outline};
use super::read::plan_fetch;
use super::reconcile::fetch_with_retries;
use crate::data::{ReadPlan, ReadRequest};
use crate::state::chunk::State;
use crate::state::server::Chunkserver;
use crate::store::Prefetched;

/// An order begins pieces for this long. So a slow copy needs many orders, and none of them times out.
const ORDER_TIME: Duration = Duration::from_secs(3);
/// The longest wait for the repair rate, however low it is.
const DELAY_MAX: Duration = Duration::from_secs(RECONCILE_TIMEOUT.as_secs() / 4);
/// The size of a piece, and how many are fetched at once. Clients' writes queue behind them on a slow link.
const PIECE_BYTES: u32 = 512 << 10;
const FETCHES: usize = 4;
/// Blocks are dropped if no order or grant has come for them within this time.
const UNUSED_MAX: Duration = Duration::from_secs(20);

struct ObtainedPiece {
    bytes: Bytes,
    /// Whether the source ends before the piece does.
    is_short: bool,
    /// 0 if the source was not asked.
    source_length: u32,
}

pub(crate) fn offer_replica(
    server: &Chunkserver,
    request: pb::OfferReplicaRequest,
) -> Result<pb::OfferReplicaReply> {
    server.check_order_and_note_term(request.head)?;
    let chunk = server.chunk_for_request(ChunkHandle::from_raw(request.handle))?;
    *chunk.offered_to.lock() = request.reader_uuids.iter().map(parse_uuid).collect::<Result<_>>()?;
    let offer = server.environment.random.bits64() | 1;
    let length = chunk.with_state_inline(|state| {
        let replica = state.replica(chunk.handle)?;
        replica.begin_offer(offer, server.now());
        Ok::<_, Error>(replica.summary().end.length)
    })?;
    // Guard overwritten_after_prefetch: the offer has begun, so it notes each block that changes after it is read here.
    let read =
        || blocking(|| outline(&server.store, chunk.handle, whole_blocks(length), request.wants_hashes));
    let outline = server.run_watching_for_disk_hang(chunk.handle, read).ok();
    Ok(pb::OfferReplicaReply { offer, length, outline })
}

/// Returns whole blocks of an offered replica, committed or not. No reader gets them before a grant has them adopted.
pub(crate) fn fetch_offered(server: &Chunkserver, request: &ReadRequest) -> Result<ReadPlan> {
    let chunk = server.chunk_for_request(request.handle)?;
    let take = |state: &mut State| {
        let replica = state.replica(chunk.handle)?;
        let held = replica.summary();
        if !replica.offer().is_some_and(|offer| offer.is_open(server.now())) || held.partial {
            return Err(Error::Changed { what: chunk.handle.to_string() });
        }
        let length = whole_blocks(held.end.length).saturating_sub(request.offset).min(request.length);
        plan_fetch(server, &ReadRequest { length, ..*request }, held.end)
    };
    server.run_watching_for_disk_hang(chunk.handle, || chunk.with_state(take))
}

pub(crate) async fn prefetch(server: &Chunkserver, order: pb::PrefetchRequest) -> Result<pb::PrefetchReply> {
    server.check_order_and_note_term(order.head.clone())?;
    let handle = parse_chunk_handle(order.handle)?;
    let source = order
        .source
        .as_ref()
        .ok_or_else(|| Error::bad_argument("the copy request names no source server"))?;
    let outline = Outline::new(order.outline.clone(), whole_blocks(order.length));
    let relatives: Vec<_> = order.relatives.iter().copied().map(ChunkHandle::from_raw).collect();
    let prefetched =
        blocking(|| server.store.resume_prefetch(handle, order.offer, outline.data_bytes(), &relatives));
    let mut prefetched = prefetched.map_err(server.to_wire_error())?;
    let complete =
        fetch_for_a_while(server, handle, &source.into(), &order, &outline, &mut prefetched).await?;
    let length = prefetched.length();
    blocking(|| server.store.keep_prefetched(prefetched, server.now())).map_err(server.to_wire_error())?;
    Ok(pb::PrefetchReply { length, complete })
}

/// Returns whether the copy has caught up with its source.
async fn fetch_for_a_while(
    server: &Chunkserver,
    handle: ChunkHandle,
    source: &Peer,
    order: &pb::PrefetchRequest,
    outline: &Outline,
    prefetched: &mut Prefetched,
) -> Result<bool> {
    let last_start = server.now().plus(ORDER_TIME);
    let (mut next, mut start) = (prefetched.length(), server.now());
    // The first piece that is fetched tells the present length.
    let mut end = whole_blocks(order.length).max(next.saturating_add(BLOCK_BYTES));
    let mut fetches = FuturesOrdered::new();
    loop {
        while fetches.len() < FETCHES && next < end && start.max(server.now()) < last_start {
            let wanted = next..end.min(next.saturating_add(PIECE_BYTES));
            let piece = outline.next_piece(&server.store, &mut prefetched.relative, wanted);
            let (length, delay) = match &piece {
                Piece::Known(bytes) => (u32::try_from(bytes.len()).unwrap_or(u32::MAX), Duration::ZERO),
                Piece::Unknown(length) => {
                    let (throttle, rate) = (&server.shared.throttle, order.copy_bytes_per_second);
                    (
                        *length,
                        throttle.reserve_slot_and_get_delay(*length, 0, rate, server.now()).min(DELAY_MAX),
                    )
                }
            };
            let range = Range { handle, version: ChunkVersion::NONE, offset: next, length };
            (next, start) = (next + length, server.now().plus(delay));
            fetches.push_back(obtain_piece(server, source, range, piece, delay));
        }
        let Some(fetched) = fetches.next().await else { return Ok(next >= end) };
        let ObtainedPiece { bytes, is_short, source_length } = match fetched {
            // Keep the blocks so far, for the next order or the grant.
            Err(_) if prefetched.length() > 0 => return Ok(false),
            fetched => fetched?,
        };
        blocking(|| prefetched.append(&bytes)).map_err(server.to_wire_error())?;
        if is_short {
            return Ok(true);
        }
        // Chase a writer only while it is far ahead.
        if source_length.saturating_sub(end) >= PIECE_BYTES {
            end = whole_blocks(source_length);
        }
    }
}

async fn obtain_piece(
    server: &Chunkserver,
    source: &Peer,
    range: Range,
    piece: Piece,
    delay: Duration,
) -> Result<ObtainedPiece> {
    if let Piece::Known(bytes) = piece {
        return Ok(ObtainedPiece { bytes, is_short: false, source_length: 0 });
    }
    tokio::time::sleep(delay).await;
    let reply = fetch_with_retries(server, source, &range).await?;
    metrics::counter!("gfs_repaired_bytes_total").increment(reply.bytes.len() as u64);
    let is_short = reply.bytes.len() < range.length as usize;
    Ok(ObtainedPiece { bytes: reply.bytes, is_short, source_length: reply.committed_length })
}

/// May wait for a disk.
pub(crate) fn drop_unused_prefetches(server: &Chunkserver) {
    let now = server.now();
    server.store.drop_prefetched_if(|used| now.since(used) >= UNUSED_MAX);
}

fn whole_blocks(length: u32) -> u32 {
    length - length % BLOCK_BYTES
}
