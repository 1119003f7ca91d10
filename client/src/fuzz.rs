//! Fuzz targets of this crate (`fuzz/src/lib.rs` says how they are run).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gfs_fuzz::{Dice, Target};
use gfs_types::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_types::time::Moment;
use gfs_types::{Error, pb};
use prost::Message;

use crate::chunk::leases::{self, RetryStep};
use crate::chunk::replica_order;
use crate::fs::Bookmark;
use crate::namespace::trash::Trashed;
use crate::record::{HEAD_BYTES, Record, RecordId, Scanner, encode};
use crate::state::location_cache::{Cache, Lease, Location};
use crate::values::entry::{Chunk, Entry, Server};

/// All targets of this crate.
pub const TARGETS: &[Target] =
    &[Target::new("records", records), Target::new("replies", replies), Target::new("bookmarks", bookmarks)];

/// Checks the record scanner. It must return each record once and unchanged, and count every other byte,
/// however the input is split.
pub fn records(data: &[u8]) {
    let mut dice = Dice::new(data);
    let piece = 1 + dice.index(128);
    let position = dice.below(1 << 40);
    let mut file = Vec::new();
    while !dice.is_empty() {
        some_bytes(&mut dice, &mut file);
    }
    let whole = scan(&file, position, usize::MAX);
    assert_eq!(whole, scan(&file, position, piece), "the result depends on how the input is split");
    let mut end = position;
    for record in &whole {
        assert!(
            record.position >= end
                && record.next == record.position + (HEAD_BYTES + record.payload.len()) as u64
        );
        end = record.next;
        let at = usize::try_from(record.position - position).unwrap_or(usize::MAX);
        let bytes = &file[at..at + HEAD_BYTES + record.payload.len()];
        assert_eq!(
            encode(record.id, &record.payload).as_deref(),
            Some(bytes),
            "a returned record differs from its bytes in the file"
        );
    }
    let mut ids: Vec<RecordId> = whole.iter().map(|record| record.id).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), whole.len(), "a record is returned twice");
    // A reader can resume after any record without missing one.
    if let Some(record) = whole.get(dice.index(whole.len())) {
        let from = usize::try_from(record.next - position).unwrap_or(usize::MAX);
        let resumed = scan(&file[from..], record.next, piece);
        let after: Vec<&Record> = whole.iter().filter(|other| other.position >= record.next).collect();
        assert!(after.iter().all(|other| resumed.contains(other)), "a resumed reader misses a record");
    }
}

/// Scans the bytes in pieces of this size, and returns all records.
fn scan(file: &[u8], position: u64, piece: usize) -> Vec<Record> {
    let mut scanner = Scanner::new(position);
    let mut found = Vec::new();
    for piece in file.chunks(piece.min(file.len().max(1))) {
        scanner.feed(piece);
        found.extend(std::iter::from_fn(|| scanner.next_record()));
    }
    assert_eq!(scanner.wanted_position(), position + file.len() as u64, "the scanner lost bytes");
    assert!(scanner.position() >= end_of(&found, position) && scanner.damaged_bytes() <= file.len() as u64);
    found
}

/// Where the last record ends.
fn end_of(records: &[Record], position: u64) -> u64 {
    records.last().map_or(position, |record| record.next)
}

/// Appends one of these at random: a record, a damaged or incomplete one, a record inside another, padding,
/// or random bytes.
fn some_bytes(dice: &mut Dice<'_>, file: &mut Vec<u8>) {
    let id = RecordId { producer: dice.below(2), sequence: dice.below(16) };
    let record = |payload: &[u8]| encode(id, payload).unwrap_or_default();
    match dice.below(8) {
        0 | 1 => file.extend_from_slice(&record(dice.bytes(40))),
        2 => {
            let mut damaged = record(dice.bytes(40)).to_vec();
            let at = dice.index(damaged.len());
            damaged[at] ^= 1 << dice.below(8);
            file.extend_from_slice(&damaged);
        }
        3 => file.extend_from_slice(&record(&record(dice.bytes(20)))),
        4 => {
            let record = record(dice.bytes(40));
            file.extend_from_slice(&record[..dice.index(record.len())]);
        }
        5 => file.extend_from_slice(&b"GFSRGFS"[..dice.index(8)]),
        6 => file.resize(file.len() + dice.index(64), 0),
        _ => file.extend_from_slice(dice.bytes(60)),
    }
}

/// Checks the text of bookmarks. One that is accepted is written so that it is read again as the same.
pub fn bookmarks(data: &[u8]) {
    let body = String::from_utf8_lossy(data);
    let checked = format!("{body}#{:08x}", crc32fast::hash(body.as_bytes()));
    for text in [body.to_string(), format!("{body}-{:08x}", crc32fast::hash(body.as_bytes()))] {
        if let Ok(bookmark) = text.parse::<crate::fs::EventBookmark>() {
            assert!(text.contains(&bookmark.to_string()), "{text:?} is written differently");
        }
    }
    for text in [&*body, &*checked] {
        let Ok(bookmark) = text.parse::<Bookmark>() else { continue };
        let written = bookmark.to_string();
        let again = written.parse::<Bookmark>();
        assert!(again.is_ok_and(|again| again.to_string() == written), "{written:?} is read differently");
    }
}

/// Checks how answers of masters are read: each is parsed or refused, and the cache keeps only valid
/// locations and leases.
pub fn replies(data: &[u8]) {
    let mut dice = Dice::new(data);
    let cache = Cache::new();
    let mut now = Moment::default();
    while !dice.is_empty() {
        now = now.plus(Duration::from_millis(dice.number()));
        let file = EntryId::from_raw(dice.below(3));
        let index =
            ChunkIndex::from_raw(if dice.below(4) > 0 { dice.byte().into() } else { dice.small_number() });
        match dice.below(6) {
            0 => {
                let reply = pb::LocateReply::decode(dice.bytes(200)).unwrap_or_default();
                for chunk in reply.chunks.into_iter().map(Chunk::from) {
                    located(&cache, file, chunk.index, &Location::new(&chunk, &Default::default()), now);
                }
            }
            1 => located(&cache, file, index, &location(&mut dice), now),
            2 => leased(&mut dice, &cache, file, index, now),
            3 => {
                cache.purge(file);
                assert!(
                    cache.location(file, index, now).is_none() && cache.lease(file, index, now).is_none()
                );
            }
            4 => {
                let bytes = dice.bytes(200);
                entry(pb::EntryReply::decode(bytes).unwrap_or_default().entry);
                let listed = pb::ListReply::decode(bytes).unwrap_or_default();
                listed.entries.into_iter().for_each(|listed| entry(Some(listed)));
                for trashed in pb::ListTrashReply::decode(bytes).unwrap_or_default().entries {
                    entry(trashed.entry.clone());
                    assert_eq!(Trashed::parse(trashed.clone()).is_ok(), Entry::parse(trashed.entry).is_ok());
                }
            }
            _ => {
                let error = Error::from_wire(dice.bytes(100));
                let primary = ServerId::from_raw(1);
                let step = leases::retry_step_after(&error, primary);
                assert!(step != RetryStep::Fail || error.retry() == gfs_types::Retry::Never);
            }
        }
    }
}

/// Checks that an entry is parsed as a file or a directory, or rejected.
fn entry(sent: Option<pb::Entry>) {
    if let Ok(parsed) = Entry::parse(sent.clone()) {
        assert_eq!(Some(parsed.id.raw()), sent.map(|sent| sent.id));
        assert!(parsed.is_file() != parsed.is_directory());
    }
}

fn server(dice: &mut Dice<'_>) -> Server {
    let address = String::from_utf8_lossy(dice.bytes(12)).into_owned();
    let rack = String::from_utf8_lossy(dice.bytes(3)).into_owned();
    Server { id: ServerId::from_raw(dice.below(5)), address, rack }
}

fn location(dice: &mut Dice<'_>) -> Location {
    Location {
        handle: ChunkHandle::from_raw(dice.number()),
        version: ChunkVersion::from_raw(dice.below(4)),
        replicas: (0..dice.below(4)).map(|_| server(dice)).collect(),
        lacks_some: false,
        data_shards: None,
        passes: Default::default(),
    }
}

/// Checks that a location is cached until it expires or is dropped, and only if it has a version and
/// replicas.
fn located(cache: &Cache, file: EntryId, index: ChunkIndex, location: &Location, now: Moment) {
    cache.cache_location_if_confirmed(file, index, location.clone(), now);
    if location.version != ChunkVersion::NONE && !location.replicas.is_empty() {
        assert_eq!(cache.location(file, index, now).as_deref(), Some(location));
        cache.drop_location(file, index, location);
        assert!(cache.location(file, index, now).is_none());
        cache.cache_location_if_confirmed(file, index, location.clone(), now);
    }
}

/// Checks how a lease with random fields is parsed and cached.
fn leased(dice: &mut Dice<'_>, cache: &Cache, file: EntryId, index: ChunkIndex, now: Moment) {
    let message = pb::Lease {
        handle: dice.number(),
        version: dice.number(),
        primary: dice.below(5),
        replicas: (0..dice.below(4)).map(|_| server(dice).into()).collect(),
        remaining_ms: dice.number(),
        decisions: 0,
        passes: Vec::new(),
    };
    let message = pb::Lease::decode(Bytes::from(message.encode_to_vec())).unwrap_or_default();
    let life = Duration::from_millis(message.remaining_ms);
    let primary = message.primary;
    let Ok(Some(lease)) = Lease::parse(index, message, now).map(|lease| lease.map(Arc::new)) else { return };
    assert!(primary != 0 && lease.primary.server.raw() == primary);
    assert!(lease.replicas.iter().any(|server| server.id.raw() == primary));
    cache.put_lease_and_location(file, &lease, now);
    assert_eq!(cache.lease(file, index, now).is_some(), !life.is_zero());
    let host = String::from_utf8_lossy(dice.bytes(8)).into_owned();
    let mut chain = replica_order::chain_by_distance(&host, lease.replicas.clone());
    chain.sort_unstable();
    let mut replicas = lease.replicas.clone();
    replicas.sort_unstable();
    assert_eq!(chain, replicas, "a chain lacks a member or has one twice");
    cache.avoid(ServerId::from_raw(dice.below(5)), now);
    cache.move_avoided_last(&mut chain, now);
    chain.sort_unstable();
    assert_eq!(chain, replicas);
    if dice.coin() {
        cache.drop_lease(file, &lease);
        assert!(cache.lease(file, index, now).is_none());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_targets_pass_on_corpus_and_random_input() {
        TARGETS.iter().for_each(gfs_fuzz::check);
    }
}
