//! Fuzz targets of the store: its formats, and damaged disks (`fuzz/src/lib.rs` explains how they run).

mod health;
mod image;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use gfs_fuzz::Dice;
use gfs_memory_files::MemoryFiles;
use gfs_proto::size::BLOCK_BYTES;

use super::directories::recover::{RecoveredDisk, Recovery};
use super::files::{Files, Open};
use super::formats::checksums;
use super::formats::identity::{self, IdentityFile};
use super::formats::records::{
    PartHead, Record, TABLE_HEADER_BYTES, TableEntry, TableHeader, parse_part, put_part,
};
use super::log::segment::{Replay, Segment, Segments, segment_path};
use super::log::sizes::SegmentSizes;
use super::paths::{chunk_directory, chunk_file_name};
use crate::store::disk::chunk_table::Slot;
pub(crate) use health::health;
use image::{Image, images, repaired};

/// Size of the simulated disk on which a damaged image is recovered.
const DISK_BYTES: u64 = 4 << 20;
/// Segment size of the target `segment`.
const SEGMENT_BYTES: u32 = 16 * 1024;
/// The random number (`life`) of the log in the target `segment`. Records with another number are ignored.
const LIFE: u64 = 7;

/// Decodes records, tables and identities from arbitrary bytes, some of them with valid checksums. Checks
/// that nothing panics, and that a decoded value stays the same when it is encoded and decoded again.
pub(crate) fn log_record(data: &[u8]) {
    if let Some(record) = Record::decode(&mut &data[..]) {
        assert_eq!(Record::decode(&mut &record.encode()[..]), Some(record));
    }
    let mut entry = Vec::with_capacity(8 + data.len());
    entry.extend_from_slice(&u32::try_from(data.len()).unwrap_or(0).to_le_bytes());
    entry.extend_from_slice(&crc32fast::hash(data).to_le_bytes());
    entry.extend_from_slice(data);
    for bytes in [data, &entry] {
        if let Some(entry) = TableEntry::decode(&mut &bytes[..]) {
            let mut again = Vec::new();
            entry.encode(&mut again);
            assert_eq!(TableEntry::decode(&mut &again[..]), Some(entry));
        }
    }
    let mut header = data.to_vec();
    header.resize(TABLE_HEADER_BYTES, 0);
    for header in [header.clone(), repaired("table-1", header)] {
        if let Ok(header) = TableHeader::decode(&header) {
            assert_eq!(TableHeader::decode(&header.encode()), Ok(header));
        }
    }
    if let Some(head) = parse_part(data) {
        let payload = &data[super::formats::records::HEAD_BYTES..][..head.length as usize];
        let mut again = Vec::new();
        put_part(&mut again, head, [payload, &[]]);
        assert_eq!(parse_part(&again), Some(head));
    }
    let place = Path::new("/disk");
    let crc = crc32fast::hash(data);
    let titled = |format: u32| [format!("gfs-chunkserver {format} {crc:08x}\n").as_bytes(), data].concat();
    for bytes in [data, &titled(2), &titled(4)] {
        if let Ok(identity) = IdentityFile::parse(place, bytes) {
            let again = identity.encode().unwrap_or_default();
            assert_eq!(IdentityFile::parse(place, again.as_bytes()), Ok(identity));
        }
    }
    super::formats::stamp_history::fuzz_history(data);
}

/// The parts that the test has written to this log, by the record's sequence and the part's index. Each has
/// its payload, and whether it is the last part of its record.
type Put = BTreeMap<(u64, u16), Vec<(bool, Vec<u8>)>>;

/// Replays segments that have records of this log, records of older logs, copies and garbage. Checks that the
/// replay returns only records that were written to this log, without gaps.
pub(crate) fn segment(data: &[u8]) {
    let mut dice = Dice::new(data);
    let files = MemoryFiles::new(DISK_BYTES);
    let from = 1 + dice.below(4);
    let mut put = Put::new();
    let mut segments = Segments::new();
    for index in 0..=dice.index(2) {
        let mut bytes = Vec::new();
        while !dice.is_empty() && bytes.len() < SEGMENT_BYTES as usize / 2 && dice.below(12) > 0 {
            some_part(&mut dice, &mut bytes, &mut put);
        }
        bytes.resize(SEGMENT_BYTES as usize, 0);
        let path = segment_path(Path::new("/disk"), index);
        let Ok(segment) = Segment::create(&files, path, SEGMENT_BYTES) else { return };
        assert!(segment.write(&bytes, 0).is_ok());
        segments.insert(index, Arc::new(segment));
    }
    let Ok(mut replay) = Replay::scan(segments, SegmentSizes::new(&image::options()), LIFE, from) else {
        return;
    };
    let mut expected = from;
    while let Ok(Some((sequence, record))) = replay.next_record() {
        let follows_loss = sequence > expected && replay.first_lost.is_some_and(|lost| lost <= expected);
        assert!(sequence == expected || follows_loss, "the records have a gap that is not reported");
        expected = sequence + 1;
        let mut parts = put.range((sequence, 0)..=(sequence, u16::MAX)).map(|(_, parts)| parts);
        if parts.clone().all(|copies| copies.len() == 1) {
            let mut whole = Vec::new();
            let ended = parts.find(|copies| {
                whole.extend_from_slice(&copies[0].1);
                copies[0].0
            });
            assert!(ended.is_some() && record == whole, "a record that was never written");
        }
    }
    assert!(replay.next_unused_sequence >= expected);
}

/// Adds a part of a record, or other bytes, to a segment.
fn some_part(dice: &mut Dice<'_>, bytes: &mut Vec<u8>, put: &mut Put) {
    let life = if dice.below(4) > 0 { LIFE } else { dice.number() };
    let sequence = if dice.below(8) > 0 { dice.below(8) } else { dice.number() };
    let part = if dice.below(8) > 0 { dice.below(3) } else { dice.number() };
    let durable = if dice.below(4) > 0 { 0 } else { dice.number() };
    let mut payload = dice.bytes(64).to_vec();
    match dice.below(8) {
        // Client data that looks like a record. Its `life` differs from that of the log: this number is
        // random, and clients can't know it.
        0 => put_part(
            &mut payload,
            PartHead { life: dice.raw() | 1 << 63, sequence, durable, length: 0, part: 0, last: true },
            [&[], &[]],
        ),
        1 => {
            bytes.extend_from_slice(&payload);
            bytes.resize(bytes.len().next_multiple_of(super::formats::records::ALIGN), 0);
            return;
        }
        _ => {}
    }
    let head = PartHead {
        life,
        sequence,
        durable,
        length: u32::try_from(payload.len()).unwrap_or(0),
        part: u16::try_from(part & 0xffff).unwrap_or(0),
        last: dice.coin(),
    };
    if life == LIFE {
        put.entry((sequence, head.part)).or_default().push((head.last, payload.clone()));
    }
    put_part(bytes, head, [&payload, &[]]);
}

/// Checks that the recovery of a damaged disk gives an error, or for each chunk some content that it once
/// had. If the checksums were repaired after the damage, any data may result, but nothing panics.
pub(crate) fn disk(data: &[u8]) {
    let mut dice = Dice::new(data);
    let images = images();
    let image = &images[dice.index(images.len())];
    let repairs = dice.below(4) == 0;
    let mut files = image.files.clone();
    for _ in 0..=dice.below(3) {
        damage(&mut dice, &mut files);
    }
    if repairs {
        for (name, bytes) in &mut files {
            *bytes = repaired(name, std::mem::take(bytes));
        }
    }
    let machine = machine_with(&files);
    check_identity(image, &files, &machine);
    let opening = Recovery {
        files: &machine,
        directory: Path::new("/disk"),
        segment_sizes: SegmentSizes::new(&image::options()),
        boot_id: if dice.below(4) > 0 { image.boot_id.clone() } else { "another boot".into() },
        single_threaded: true,
        has_links: false,
        life: 99,
        failures: Default::default(),
    };
    if let Ok(recovered) = opening.recover() {
        examine(image, &machine, &recovered, repairs);
        // The recovered disk can be recovered again, with the same chunks.
        let again = Recovery { life: 100, boot_id: image.boot_id.clone(), ..opening }.recover();
        assert!(repairs || again.is_ok_and(|again| again.chunks.len() == recovered.chunks.len()));
    }
}

/// A machine with these files in `/disk`.
fn machine_with(files: &BTreeMap<String, Vec<u8>>) -> MemoryFiles {
    let machine = MemoryFiles::new(DISK_BYTES);
    for (name, bytes) in files {
        let file = machine.open(&Path::new("/disk").join(name), Open::Create);
        assert!(file.is_ok_and(|file| file.write_at(bytes, 0).is_ok()));
    }
    machine
}

/// Checks that a damaged disk never gets another identity, and keeps its own if only the second copy is damaged.
fn check_identity(image: &Image, files: &BTreeMap<String, Vec<u8>>, machine: &MemoryFiles) {
    let (directory, whole) = (Path::new("/disk"), &image.files[identity::NAME]);
    let ids = |identity: IdentityFile| (identity.uuid, identity.directory, identity.cluster, identity.server);
    let loaded = IdentityFile::load(machine, directory).ok().flatten().map(ids);
    if loaded.is_some() || files.get(identity::NAME) == Some(whole) {
        assert_eq!(loaded, IdentityFile::parse(directory, whole).ok().map(ids));
    }
}

fn damage(dice: &mut Dice<'_>, files: &mut BTreeMap<String, Vec<u8>>) {
    let names: Vec<String> = files.keys().cloned().collect();
    let name = &names[dice.index(names.len())];
    let other = files[&names[dice.index(names.len())]].clone();
    let Some(bytes) = files.get_mut(name) else { return };
    // Most damage goes near the beginning, where the metadata is.
    let near = if dice.below(4) > 0 { bytes.len().min(4096) } else { bytes.len() };
    let at = usize::try_from(dice.raw() & 0xffff_ffff).unwrap_or(0).checked_rem(near).unwrap_or(0);
    let span = (1 + dice.index(200)).min(bytes.len() - at);
    match dice.below(8) {
        0 | 1 if !bytes.is_empty() => bytes[at] ^= 1 << dice.below(8),
        2 => bytes.truncate(at),
        3 => bytes[at..at + span].fill(0),
        4 => {
            let new = dice.bytes(span);
            bytes[at..at + new.len()].copy_from_slice(new);
        }
        5 => {
            let from = dice.index(other.len() + 1) & !7;
            let piece = &other[from.min(other.len())..(from + span).min(other.len())];
            let end = at + piece.len().min(bytes.len() - at);
            bytes[at..end].copy_from_slice(&piece[..end - at]);
        }
        6 => *bytes = other,
        7 => {
            files.remove(name);
        }
        _ => bytes.extend_from_slice(dice.bytes(100)),
    }
}

/// Checks that readers of the recovered chunks get only content that the chunks once had.
fn examine(image: &Image, machine: &MemoryFiles, recovered: &RecoveredDisk, repaired: bool) {
    for (handle, slot) in recovered.chunks.range(..) {
        let Slot::Idle(idle) = slot else { unreachable!("a recovery loads no chunk") };
        let (handle, state) = (&handle, idle.unpack());
        let content = &state.meta.content;
        let blocks = content.length.div_ceil(BLOCK_BYTES);
        assert_eq!(
            content.block_crcs.len(),
            blocks as usize,
            "{handle}: the number of checksums does not fit the length"
        );
        assert!(
            state.meta.generation < recovered.generation,
            "{handle}: the generation of its file would be used again"
        );
        if state.meta.partial || state.meta.corrupt || repaired {
            continue;
        }
        let path = chunk_directory(Path::new("/disk")).join(chunk_file_name(*handle, state.meta.generation));
        let bytes = machine.file_content(&path).unwrap_or_default();
        let verified = (0..blocks).zip(&content.block_crcs).all(|(index, crc)| {
            let start = checksums::start_of(index) as usize;
            let end = start + checksums::block_length(index, content.length) as usize;
            bytes.get(start..end).is_some_and(|bytes| crc32fast::hash(bytes) == *crc)
        });
        let bytes = &bytes[..bytes.len().min(content.length as usize)];
        let known = image.history.get(&handle.raw());
        assert!(
            !verified || known.is_some_and(|states| states.iter().any(|state| state == bytes)),
            "{handle}: has {} bytes that were never its content",
            bytes.len()
        );
    }
}
