//! A chunk that nobody uses, in about thirty bytes beside its checksums (docs/develop/decisions/0079). Only in memory.

use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, RequestId, Serial};
use gfs_proto::size::BLOCK_BYTES;

use crate::store::disk::chunk::{LentBlocks, State};
use crate::store::formats::records::{Meta, PackPlace};
use crate::store::types::request_ids::FIRST_RESERVED_CLIENT;
use crate::store::{Content, Outcome, ReplicaState, Requests};

/// Numbers of variable length, then the checksums, then the requests.
pub(crate) struct IdleChunk(Box<[u8]>);

impl IdleChunk {
    /// The state must have no pending work ([`State::is_at_rest`]).
    pub(crate) fn pack(state: &State) -> Self {
        let Meta { content, .. } = &state.meta;
        let meta = &state.meta;
        let flags = [
            meta.partial,
            meta.corrupt,
            meta.has_unsynced_acks,
            content.sealed,
            state.restored,
            state.created,
            matches!(state.lent_blocks, LentBlocks::Over(_)),
            state.lent_blocks.overlaps(&(0..u32::MAX)),
            meta.commit_mark.is_some(),
            meta.packed.is_some(),
        ];
        let place = meta.packed.unwrap_or(PackPlace { pack: 0, offset: 0 });
        let mut bytes = Vec::with_capacity(64 + content.encoded_bytes());
        let head = [
            flags.into_iter().rev().fold(0, |all, flag| all << 1 | u64::from(flag)),
            state.last_sequence,
            meta.version.raw(),
            meta.adopted.raw(),
            meta.generation,
            meta.commit_mark.unwrap_or_default().raw(),
            content.length.into(),
            content.serial.raw(),
            place.pack,
            place.offset.into(),
        ];
        put_numbers(&mut bytes, &head);
        assert_eq!(content.block_crcs.len(), content.length.div_ceil(BLOCK_BYTES) as usize);
        bytes.extend(content.block_crcs.iter().flat_map(|crc| crc.to_le_bytes()));
        if !content.requests.is_empty() {
            put_numbers(&mut bytes, &[content.requests.outcomes().len() as u64]);
        }
        for (request, Outcome { offset, length }) in content.requests.outcomes() {
            put_numbers(
                &mut bytes,
                &[short_client(request.client.raw()), request.sequence, offset.into(), length.into()],
            );
        }
        for (client, sequence) in content.requests.first_kept() {
            put_numbers(&mut bytes, &[short_client(client.raw()), sequence]);
        }
        Self(bytes.as_slice().into())
    }

    /// The state without checksums and requests.
    pub(crate) fn head(&self) -> State {
        take_head(&mut &self.0[..])
    }

    pub(crate) fn replica_state(&self, handle: ChunkHandle) -> ReplicaState {
        self.head().replica_state(handle)
    }

    pub(crate) fn unpack(&self) -> State {
        let mut bytes = &self.0[..];
        let mut state = take_head(&mut bytes);
        let (crcs, requests) = bytes.split_at(4 * state.length().div_ceil(BLOCK_BYTES) as usize);
        state.meta.content.block_crcs = crcs.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        if !requests.is_empty() {
            state.meta.content.requests = take_requests(requests);
        }
        state
    }
}

fn take_head(bytes: &mut &[u8]) -> State {
    let [flags, last_sequence, version, adopted, generation, commit_mark, length, serial, pack, offset] =
        take_numbers(bytes);
    let [
        partial,
        corrupt,
        has_unsynced_acks,
        sealed,
        restored,
        created,
        is_overwritten,
        was_lent,
        has_mark,
        is_packed,
    ] = std::array::from_fn(|bit| flags >> bit & 1 == 1);
    let lent = 0..if was_lent { narrow(length).div_ceil(BLOCK_BYTES) } else { 0 };
    let lent_blocks = match (is_overwritten, was_lent) {
        (true, _) => LentBlocks::Over(lent),
        (false, true) => LentBlocks::Lent(lent),
        (false, false) => LentBlocks::None,
    };
    let meta = Meta {
        version: ChunkVersion::from_raw(version),
        adopted: ChunkVersion::from_raw(adopted),
        generation,
        commit_mark: has_mark.then(|| Serial::from_raw(commit_mark)),
        partial,
        corrupt,
        has_unsynced_acks,
        content: Content {
            length: narrow(length),
            sealed,
            serial: Serial::from_raw(serial),
            ..Content::default()
        },
        packed: is_packed.then(|| PackPlace { pack, offset: narrow(offset) }),
    };
    State { meta, restored, created, lent_blocks, last_sequence, ..State::default() }
}

fn take_requests(mut bytes: &[u8]) -> Requests {
    let [count] = take_numbers(&mut bytes);
    let outcome = |_| {
        let [client, sequence, offset, length] = take_numbers(&mut bytes);
        (
            RequestId { client: long_client(client), sequence },
            Outcome { offset: narrow(offset), length: narrow(length) },
        )
    };
    let outcomes: Vec<_> = (0..count).map(outcome).collect();
    let first_kept = std::iter::from_fn(|| (!bytes.is_empty()).then(|| take_numbers(&mut bytes)));
    Requests::new(outcomes, first_kept.map(|[client, sequence]| (long_client(client), sequence)))
}

/// The reserved ids are the highest ones, and most chunks have some.
fn short_client(client: u64) -> u64 {
    client.wrapping_sub(FIRST_RESERVED_CLIENT.raw())
}

fn long_client(short: u64) -> ClientId {
    ClientId::from_raw(short.wrapping_add(FIRST_RESERVED_CLIENT.raw()))
}

fn narrow(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// Seven bits in each byte, the lowest first. The eighth says that more follow.
fn put_numbers(bytes: &mut Vec<u8>, numbers: &[u64]) {
    for mut number in numbers.iter().copied() {
        while number > 0x7f {
            bytes.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        bytes.push(number.to_le_bytes()[0]);
    }
}

fn take_numbers<const N: usize>(bytes: &mut &[u8]) -> [u64; N] {
    std::array::from_fn(|_| {
        let (mut number, mut shift) = (0, 0);
        while let Some(byte) = bytes.split_off_first() {
            number |= u64::from(byte & 0x7f) << shift;
            shift += 7;
            if byte & 0x80 == 0 {
                break;
            }
        }
        number
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small_file() -> State {
        let content = Content {
            length: 100,
            block_crcs: vec![0xdead_beef],
            serial: Serial::from_raw(1),
            ..Content::default()
        };
        let (version, packed) =
            (ChunkVersion::from_raw(1), Some(PackPlace { pack: 9_000_000, offset: 15 << 20 }));
        let meta = Meta {
            version,
            adopted: version,
            generation: 9_000_001,
            commit_mark: Some(content.serial),
            content,
            packed,
            ..Meta::default()
        };
        State { meta, last_sequence: 20_000_000, ..State::default() }
    }

    #[test]
    fn small_file_takes_under_forty_bytes() {
        let idle = IdleChunk::pack(&small_file());
        assert!(idle.0.len() < 40, "{}", idle.0.len());
        assert_eq!((idle.unpack().meta, idle.unpack().last_sequence), (small_file().meta, 20_000_000));
    }

    #[test]
    fn every_field_comes_back() {
        for bit in 0..8 {
            let mut state = small_file();
            let flags: [bool; 8] = std::array::from_fn(|at| at == bit);
            let meta = &mut state.meta;
            [
                meta.partial,
                meta.corrupt,
                meta.has_unsynced_acks,
                meta.content.sealed,
                state.restored,
                state.created,
            ] = std::array::from_fn(|at| flags[at]);
            state.lent_blocks = if flags[6] { LentBlocks::Over(0..0) } else { LentBlocks::Lent(0..1) };
            (meta.packed, meta.commit_mark, meta.generation) =
                (None, flags[7].then(Serial::default), u64::MAX);
            let outcome = |client| {
                (
                    RequestId { client: ClientId::from_raw(client), sequence: u64::MAX },
                    Outcome { offset: 7, length: 9 },
                )
            };
            meta.content.requests =
                Requests::new([0, 5, u64::MAX].map(outcome), [(ClientId::from_raw(5), 3)]);
            let back = IdleChunk::pack(&state).unpack();
            assert_eq!(
                (back.meta, back.restored, back.created, back.lent_blocks),
                (state.meta, state.restored, state.created, state.lent_blocks)
            );
        }
    }
}
