//! Fuzz target `copies`: the messages that make and move replicas. These are the parts of long drafts, bulk grants,
//! offers, prefetches, and copies with an append.

use bytes::Bytes;
use gfs_fuzz::Dice;
use gfs_proto::blocks::BlockSet;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, ChunkVersion, DataId};
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Result, pb};
use tokio::time::timeout;

use super::{CLUSTER, ERROR_BYTES_MAX, STEPS_MAX, Stage, TIMEOUT, US, number, replica};
use crate::data::{DraftPart, PushBuffer};
use crate::requests::{bulk_grants, draft, grant, prefetch};
use crate::store::VersionedChunk;

/// Sends random messages, most of them valid, between the orders of the target `orders`. Checks that each is answered,
/// that the answer describes the replicas, and that the server and its store agree about every chunk.
pub(in crate::fuzz) fn copies(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let Ok(runtime) = runtime else { return };
    let mut dice = Dice::new(data);
    runtime.block_on(async {
        let stage = Stage::new();
        assert!(stage.as_ref().is_ok_and(|stage| stage.server.store.allow_packs().is_ok()));
        let Ok(mut stage) = stage else { return };
        for _ in 0..STEPS_MAX {
            if dice.is_empty() {
                break;
            }
            let answer = timeout(TIMEOUT, stage.send_any(&mut dice)).await;
            assert!(answer.is_ok(), "no answer for an hour");
            if let Ok(Err(error)) = answer {
                assert!(error.to_wire().len() <= ERROR_BYTES_MAX, "the encoded error is too long: {error}");
            }
            stage.check();
        }
        stage.join_with_content(&mut Dice::new(data));
    });
}

/// Mostly up to two blocks, and often at the border of a block.
fn position(dice: &mut Dice<'_>) -> u32 {
    let blocks = u32::from(dice.byte() % 3) * BLOCK_BYTES;
    match dice.below(8) {
        0..4 => blocks,
        4..7 => blocks + u32::from(dice.byte()),
        _ => dice.small_number(),
    }
}

fn some_grants(dice: &mut Dice<'_>) -> Vec<pb::BulkGrant> {
    let count = dice.below(3);
    let grant =
        |_| pb::BulkGrant { handle: number(dice, 4), version: number(dice, 4), confirmed: number(dice, 4) };
    (0..count).map(grant).collect()
}

fn some_id(dice: &mut Dice<'_>) -> Bytes {
    if dice.below(8) == 7 { Bytes::copy_from_slice(dice.bytes(20)) } else { Bytes::from_static(&[1; 16]) }
}

impl Stage {
    async fn send_any(&mut self, dice: &mut Dice<'_>) -> Result<()> {
        let (kind, handle) = (dice.below(8), ChunkHandle::from_raw(1 + dice.below(3)));
        match kind {
            0 | 1 => self.store_part(dice, handle).await,
            2 => self.take_part(dice).await,
            3 => self.read_kept(dice),
            4 => self.offer(dice, handle),
            5 => self.prefetch(dice, handle).await,
            6 => self.copy_and_append(dice, handle),
            _ => {
                self.order(dice).await;
                Ok(())
            }
        }
    }

    /// Panics unless all of the replica matches its checksums.
    fn verified_bytes(&self, handle: ChunkHandle) -> Bytes {
        let store = &self.server.store;
        let read = store.state(handle).and_then(|state| store.read(handle, 0, state.length));
        assert!(read.is_ok(), "{handle} can't be read: {:?}", read.err());
        read.map(|read| read.data).unwrap_or_default()
    }

    async fn store_part(&self, dice: &mut Dice<'_>, handle: ChunkHandle) -> Result<()> {
        let (draft_length, offset) = (position(dice), position(dice));
        let length = if dice.below(4) == 3 { position(dice) } else { draft_length.saturating_sub(offset) };
        let bytes = Bytes::from(vec![dice.byte(); length.clamp(1, BLOCK_BYTES) as usize]);
        let part = DraftPart { handle, draft_length, is_from_member: false };
        if draft::store_part(&self.server, part, &Payload::new(offset, bytes.clone())).await?.is_some() {
            assert!(
                self.verified_bytes(handle)[offset as usize..].starts_with(&bytes),
                "the last part is lost"
            );
        }
        Ok(())
    }

    async fn take_part(&self, dice: &mut Dice<'_>) -> Result<()> {
        let order = pb::TakePartRequest {
            head: self.head(dice),
            role: (dice.byte() % 5).into(),
            grants: some_grants(dice),
            joiner_uuid: some_id(dice),
            source: dice.coin().then(|| replica(dice)),
            members: vec![US],
        };
        let (grants, is_base) = (order.grants.clone(), order.role() == pb::BulkRole::Base);
        for taken in bulk_grants::take_part(&self.server, order).await?.taken {
            let state = self.server.store.state(ChunkHandle::from_raw(taken.handle)).ok();
            let is_stored = |grant: &pb::BulkGrant| {
                state
                    .as_ref()
                    .is_some_and(|it| (it.adopted.raw(), it.length) == (grant.version, taken.length))
            };
            assert!(
                grants.iter().any(|grant| grant.handle == taken.handle && (!is_base || is_stored(grant)))
            );
        }
        Ok(())
    }

    fn read_kept(&self, dice: &mut Dice<'_>) -> Result<()> {
        let request =
            pb::FetchKeptRequest { cluster: CLUSTER.to_string(), server: US, grants: some_grants(dice) };
        for kept in bulk_grants::read_kept(&self.server, &request)?.contents {
            assert!(kept.data.len() <= BLOCK_BYTES as usize, "a long replica is sent in bulk");
            assert_eq!(kept.data, self.verified_bytes(ChunkHandle::from_raw(kept.handle)));
        }
        Ok(())
    }

    fn offer(&self, dice: &mut Dice<'_>, handle: ChunkHandle) -> Result<()> {
        let request = pb::OfferReplicaRequest {
            head: self.head(dice),
            handle: handle.raw(),
            reader_uuids: vec![some_id(dice)],
            wants_hashes: dice.coin(),
        };
        let outline = prefetch::offer_replica(&self.server, request)?.outline.unwrap_or_default();
        for block in BlockSet::from_bitmap(&outline.zero_blocks).iter() {
            let read = self.server.store.read(handle, block * BLOCK_BYTES, BLOCK_BYTES);
            assert!(
                read.is_ok_and(|read| read.data == vec![0; BLOCK_BYTES as usize]),
                "data is offered as zeros"
            );
        }
        Ok(())
    }

    async fn prefetch(&self, dice: &mut Dice<'_>, handle: ChunkHandle) -> Result<()> {
        let order = pb::PrefetchRequest {
            head: self.head(dice),
            handle: handle.raw(),
            source: (dice.below(16) > 0).then(|| replica(dice)),
            offer: number(dice, 2),
            length: position(dice),
            copy_bytes_per_second: dice.number(),
            outline: Some(pb::ReplicaOutline {
                zero_blocks: Bytes::copy_from_slice(dice.bytes(2)),
                hashes: Bytes::copy_from_slice(dice.bytes(40)),
            }),
            relatives: (0..dice.below(3)).map(|_| number(dice, 4)).collect(),
        };
        let before = self.server.store.list();
        let reply = prefetch::prefetch(&self.server, order).await;
        assert_eq!(self.server.store.list(), before, "a prefetch changed a replica");
        // The source is unreachable, so only the zeros of the outline can be there.
        assert!(reply?.length <= 2 * u8::BITS * BLOCK_BYTES);
        Ok(())
    }

    fn copy_and_append(&self, dice: &mut Dice<'_>, handle: ChunkHandle) -> Result<()> {
        let (source, bytes) = (self.server.store.state(handle).ok(), Bytes::copy_from_slice(dice.bytes(64)));
        let payload = Payload::new(0, bytes.clone());
        let appended = pb::WriteMeta {
            request: Some(pb::RequestId {
                client: number(dice, 3),
                sequence: dice.number(),
                first_unacked: 0,
            }),
            data_id: some_id(dice),
            length: if dice.below(8) == 7 { dice.small_number() } else { payload.length() },
            ..pb::WriteMeta::default()
        };
        let pushed = PushBuffer::new(self.server.environment.clock.clone(), 1 << 20);
        pushed.reserve(bytes.len())?.fill(handle, DataId::from_bytes([1; 16]), payload);
        let order = pb::CopyReplicaRequest {
            head: self.head(dice),
            handle: handle.raw(),
            version: source.as_ref().map_or(0, |source| source.version.raw()),
            copy: number(dice, 8),
            copy_version: number(dice, 4),
            length: if dice.below(8) == 7 {
                Some(position(dice))
            } else {
                source.map(|source| source.length)
            },
            appended: Some(appended),
            allows_links: dice.coin(),
            lost_blocks: Bytes::copy_from_slice(dice.bytes(2)),
            ..pb::CopyReplicaRequest::default()
        };
        let is_new = self.server.store.state(ChunkHandle::from_raw(order.copy)).is_err();
        let made = grant::copy_replica(&self.server, &order, &pushed)?;
        assert!(!is_new || made.length as usize == order.length.unwrap_or(0) as usize + bytes.len());
        Ok(())
    }

    /// Gives the store what another server has answered to `FetchKept`. This bypasses the server, so it must come last.
    fn join_with_content(&self, dice: &mut Dice<'_>) {
        let data = Bytes::copy_from_slice(dice.bytes(64));
        let length =
            if dice.below(8) == 7 { dice.small_number() } else { u32::try_from(data.len()).unwrap_or(0) };
        let block_crcs = vec![crc32fast::hash(&data) ^ u32::from(dice.below(8) == 7)];
        let others: pb::Content = prost::Message::decode(dice.bytes(100)).unwrap_or_default();
        let content = crate::store::Content { length, block_crcs, ..others.into() };
        let chunk =
            VersionedChunk { handle: ChunkHandle::from_raw(1000), version: ChunkVersion::from_raw(1) };
        if self.server.store.join_with_content(chunk, content, data.clone()).is_ok() {
            assert_eq!(self.verified_bytes(chunk.handle), data);
        }
    }
}
