//! Fuzz targets for Raft's data on disk and on the wire: log entries, votes, messages, checkpoints.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use gfs_fuzz::{Dice, Target, hex};
use gfs_proto::id::MasterId;
use gfs_proto::pb;
use gfs_proto::time::{Clock as _, ManualClock, UnixMs};
use pb::snapshot_frame::Part;
use prost::Message;

use super::admin::backup::{self, BackupHeader, BackupReader};
use super::reports::clock::{GroupClock, MASTERS_MAX, VoterSource};
use super::reports::disk_space::FreeSpace;
use super::storage::codec::{
    self, EntryRow, FORMAT, LogIdRow, SnapshotMetaRow, StoredMembershipRow, VoteRow,
};
use super::storage::store::{
    check_file_name, clean_up_and_open_checkpoint, current_live_directory, open_checkpoint,
};
use super::storage::types::{LogId, LogLeader, Vote};
use super::transport::checkpoint_transfer::CheckpointReceiver;
use super::transport::message::{
    AppendBody, AppendReply, SnapshotReply, SnapshotStart, TransferBody, TransferReply, VoteBody, VoteReply,
    decode_body,
};
use super::transport::network;

pub const TARGETS: &[Target] = &[
    Target::new("raft_codec", codec),
    Target::new("checkpoint", checkpoint),
    Target::new("backup", backup),
    Target::new("identity", crate::identity::fuzz_parse),
    Target::new("peer_reports", peer_reports),
];

/// Decodes the input as every kind of stored row and message body. Checks that each decoded value is
/// unchanged after it is written and read again, and that unknown formats are refused.
fn codec(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    for row in [codec::from_disk::<EntryRow>(bytes.clone()).ok(), EntryRow::decode(bytes.clone()).ok()]
        .into_iter()
        .flatten()
    {
        if let Ok(entry) = row.into_entry() {
            let again: io::Result<EntryRow> = codec::from_disk(codec::to_disk(&EntryRow::from(&entry)));
            assert!(
                again.and_then(EntryRow::into_entry).is_ok_and(|again| again == entry),
                "an entry changed when it was encoded and decoded"
            );
        }
    }
    if let Ok(row) = codec::from_disk::<VoteRow>(bytes.clone()) {
        assert_eq!(VoteRow::from(&Vote::from(row)), row);
    }
    if let Ok(row) = codec::from_disk::<LogIdRow>(bytes.clone()) {
        assert_eq!(LogIdRow::from(&LogId::from(row)), row);
    }
    for meta in
        [codec::from_disk::<SnapshotMetaRow>(bytes.clone()).ok(), SnapshotMetaRow::decode(bytes.clone()).ok()]
    {
        if let Some(Ok(meta)) = meta.map(SnapshotMetaRow::into_meta) {
            assert!(SnapshotMetaRow::from(&meta).into_meta().is_ok_and(|again| again == meta));
        }
    }
    if let Ok(Ok(stored)) =
        StoredMembershipRow::decode(bytes.clone()).map(StoredMembershipRow::into_stored_membership)
    {
        assert!(
            StoredMembershipRow::from(&stored).into_stored_membership().is_ok_and(|again| again == stored)
        );
    }
    if data.first().is_some_and(|format| *format != FORMAT) {
        assert!(codec::from_disk::<EntryRow>(bytes.clone()).is_err(), "an unknown format was accepted");
    }
    check_bodies(&pb::RaftMessage {
        format: u32::from(FORMAT),
        body: bytes.clone(),
        ..pb::RaftMessage::default()
    });
    let other = pb::RaftMessage { format: u32::from(FORMAT) + 1, body: bytes, ..pb::RaftMessage::default() };
    assert!(decode_body::<VoteBody>(&other).is_err() && decode_body::<AppendBody>(&other).is_err());
}

/// Decodes the message's body as each kind of body, and checks that encoding loses nothing.
fn check_bodies(message: &pb::RaftMessage) {
    fn check_round_trip<Body: Message + Default + PartialEq, Value>(
        message: &pb::RaftMessage,
        read: impl Fn(Body) -> io::Result<Value>,
        write: impl Fn(Value) -> Body,
    ) {
        if let Ok(value) = decode_body::<Body>(message).and_then(&read) {
            let body = write(value);
            let again = read(Body::decode(&body.encode_to_vec()[..]).unwrap_or_default()).map(&write);
            assert!(again.is_ok_and(|again| again == body), "a message changed on the wire");
        }
    }
    check_round_trip(message, AppendBody::into_request, |request| AppendBody::from(&request));
    let (vote, id) = (Vote::new(1, 1), Some(LogId::new(LogLeader::new(1), 1)));
    check_round_trip(message, |reply: AppendReply| reply.into_result(id, id), AppendReply::from);
    check_round_trip(message, |body: VoteBody| body.into_request(vote), |request| VoteBody::from(&request));
    check_round_trip(message, VoteReply::into_response, VoteReply::from);
    check_round_trip(message, TransferBody::into_request, |request| TransferBody::from(&request));
    check_round_trip(message, TransferReply::into_response, TransferReply::from);
    check_round_trip(message, SnapshotStart::into_parts, |(vote, meta)| SnapshotStart::new(&vote, &meta));
    check_round_trip(message, SnapshotReply::into_response, SnapshotReply::from);
}

/// Passes other masters' reports about their clocks and disks to a leader. Checks that the number of kept
/// reports is limited, and that the masters' common time is one of the reported times or the leader's own.
fn peer_reports(data: &[u8]) {
    let mut dice = Dice::new(data);
    let questions: Vec<_> = (0..dice.below(70)).map(|_| read_index(&mut dice)).collect();
    let own = Arc::new(ManualClock::default());
    let voters = || -> VoterSource { Box::new(|| Some((1..=3).map(MasterId::from_raw).collect())) };
    let clock = GroupClock::new(own.clone(), MasterId::from_raw(1), voters());
    let room = FreeSpace::new(MasterId::from_raw(1), own.clone(), voters());
    let mut reported = BTreeSet::from([own.wall()]);
    for question in &questions {
        network::record_peer_report(&clock, &room, question);
        reported.extend([question.clock_ms, question.group_ms].into_iter().flatten().map(UnixMs::from_raw));
        assert!(
            clock.common_time().is_none_or(|time| reported.contains(&time)),
            "the masters' common time is one that no master reported"
        );
        let full = room.check_room_to_grow().is_err();
        assert!(!full || questions.iter().any(|question| question.free_bytes == Some(0)));
    }
    assert!(clock.report_count() <= MASTERS_MAX && room.report_count() <= MASTERS_MAX);
}

/// A read-index request from another master. Most of its times are close to each other.
fn read_index(dice: &mut Dice<'_>) -> pb::ReadIndexRequest {
    let mut time =
        || (dice.below(4) > 0).then(|| if dice.below(4) > 0 { dice.below(100_000) } else { dice.number() });
    let (clock_ms, group_ms, free_bytes) = (time(), time(), time());
    let (cluster, master, level) = (String::new(), dice.below(80), 0);
    let defaults = pb::ReadIndexRequest::default();
    pb::ReadIndexRequest { cluster, master, clock_ms, group_ms, free_bytes, level, ..defaults }
}

/// Receives a checkpoint, or reads the files of a stored one. Checks that only complete files with valid
/// names are accepted, and that a refused checkpoint is deleted.
fn checkpoint(data: &[u8]) {
    let mut dice = Dice::new(data);
    let path = temporary_directory();
    if std::fs::create_dir_all(&path).is_err() {
        return;
    }
    match dice.below(5) {
        0 | 1 => {
            check_receiving(&mut dice, &path);
            assert!(!path.exists(), "an incomplete checkpoint was not deleted");
        }
        2 => check_cleanup(&mut dice, &path),
        _ => check_manifest(&mut dice, &path),
    }
    std::fs::remove_dir_all(&path).ok();
}

/// Restores two kinds of backup files: random bytes, and valid records in random order. Checks that only
/// complete files are accepted, and that a refusal leaves no temporary files.
fn backup(data: &[u8]) {
    let (mut dice, path) = (Dice::new(data), temporary_directory());
    assert!(BackupReader::open(data).is_err() || data.starts_with(b"gfs-backup"));
    let mut file = backup::encode_header(&BackupHeader::default()).to_vec();
    let (mut sent, mut is_whole) = (Vec::new(), false);
    while !dice.is_empty() && !is_whole {
        let part = random_part(&mut dice, &sent);
        match &part {
            Part::File(_) => sent.clear(),
            Part::Data(data) => sent.extend_from_slice(data),
            Part::Done(_) => is_whole = true,
            Part::Start(_) | Part::End(_) => {}
        }
        file.extend(backup::encode_record(&pb::SnapshotFrame { part: Some(part) }));
    }
    if let Ok((reader, head)) = BackupReader::open(&file[..]) {
        let unpacked = reader.unpack(&head, path.clone());
        assert!(is_whole || unpacked.is_err(), "an incomplete backup is accepted");
    }
    assert!(!path.exists(), "temporary files of a backup were not deleted");
}

/// A temporary directory, different for each process and thread.
fn temporary_directory() -> PathBuf {
    let thread = format!("{:?}", std::thread::current().id());
    let number: String = thread.chars().filter(char::is_ascii_digit).collect();
    std::env::temp_dir().join(format!("gfs-fuzz-{}-{number}", std::process::id()))
}

fn check_receiving(dice: &mut Dice<'_>, path: &std::path::Path) {
    let mut receiver = CheckpointReceiver::new(path.to_owned());
    // What was sent so far: the content of the current file, and the names of all files.
    let (mut sent, mut whole) = (Vec::new(), Vec::new());
    while !dice.is_empty() {
        let part = random_part(dice, &sent);
        match &part {
            Part::File(file) => {
                (sent, whole) = (Vec::new(), [&whole[..], std::slice::from_ref(&file.name)].concat())
            }
            Part::Data(data) => sent.extend_from_slice(data),
            Part::Start(_) | Part::End(_) | Part::Done(_) => {}
        }
        match receiver.process_frame(part) {
            Ok(false) => {}
            Ok(true) => {
                assert!(whole.iter().all(|name| check_file_name(name).is_ok() && path.join(name).is_file()));
                let there = std::fs::read_dir(path).map_or(0, Iterator::count);
                assert_eq!(there, whole.len(), "the directory has files that were not sent");
                break;
            }
            Err(_) => break,
        }
    }
}

fn random_part(dice: &mut Dice<'_>, sent: &[u8]) -> Part {
    match dice.below(8) {
        0 | 1 => {
            let names = ["a.sst", "CURRENT", "../up", "b/c", "", ".", "checkpoint.gfs", "MANIFEST-1"];
            let name = match dice.below(4) {
                0 => String::from_utf8_lossy(dice.bytes(80)).into_owned(),
                _ => names[dice.index(names.len())].to_owned(),
            };
            let length = if dice.below(4) > 0 { dice.below(8) } else { dice.number() };
            Part::File(pb::SnapshotFile { name, length })
        }
        2 | 3 => Part::Data(Bytes::copy_from_slice(dice.bytes(8))),
        4 | 5 => {
            let crc = if dice.below(4) > 0 { crc32fast::hash(sent) } else { dice.small_number() };
            Part::End(pb::SnapshotFileEnd { crc })
        }
        6 => Part::Done(pb::SnapshotDone {}),
        _ => {
            let frame = pb::SnapshotFrame::decode(dice.bytes(40)).ok().and_then(|frame| frame.part);
            frame.unwrap_or(Part::Done(pb::SnapshotDone {}))
        }
    }
}

/// Creates directories with random names in the state's directory. Checks that the start of a master deletes
/// those that look like unfinished states, keeps the others, and never fails.
fn check_cleanup(dice: &mut Dice<'_>, path: &std::path::Path) {
    let kinds = ["checkpoint", "live", "building", "receive", "other", ""];
    let mut strange = 0;
    for _ in 0..dice.below(6) {
        let kind = kinds[dice.index(kinds.len())];
        let rest = match dice.below(3) {
            0 => format!("{}-{}", dice.number(), u64::MAX),
            1 => dice.number().to_string(),
            _ => hex(dice.bytes(8)),
        };
        let is_new = std::fs::create_dir(path.join(format!("{kind}-{rest}"))).is_ok();
        strange += usize::from(is_new && matches!(kind, "other" | ""));
    }
    let swept = clean_up_and_open_checkpoint(path, None);
    assert!(swept.is_ok_and(|(newest, _)| newest.is_none()), "an empty directory was taken for a checkpoint");
    assert_eq!(std::fs::read_dir(path).map_or(0, Iterator::count), strange);
    check_current_file(dice, path);
}

/// Writes random content to `CURRENT`. Checks that only the name of the live state is accepted.
fn check_current_file(dice: &mut Dice<'_>, path: &std::path::Path) {
    let names = ["live-7", "checkpoint-1-7", "live-07", "", ".", "live-7/../live-7"];
    for name in &names[..3] {
        let made = std::fs::create_dir_all(path.join(name))
            .and_then(|()| std::fs::write(path.join(name).join("CURRENT"), "MANIFEST-1\n"));
        assert!(made.is_ok());
    }
    let name = match dice.below(3) {
        0 => dice.bytes(20),
        _ => names[dice.index(names.len())].as_bytes(),
    };
    assert!(std::fs::write(path.join("CURRENT"), name).is_ok());
    match current_live_directory(path) {
        Ok(named) => assert_eq!(named.as_deref(), Some("live-7")),
        Err(_) => assert_ne!(name, b"live-7"),
    }
}

fn check_manifest(dice: &mut Dice<'_>, path: &std::path::Path) {
    let proven = dice.below(8) > 0;
    let mut bytes = if dice.below(8) > 0 { vec![FORMAT] } else { vec![dice.byte()] };
    bytes.extend_from_slice(dice.rest());
    if proven {
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    }
    let written = std::fs::write(path.join("a.sst"), b"four")
        .and_then(|()| std::fs::write(path.join("checkpoint.gfs"), &bytes));
    if written.is_err() {
        return;
    }
    if let Ok(checkpoint) = open_checkpoint(path) {
        assert!(proven && bytes[0] == FORMAT);
        for file in checkpoint.files() {
            assert!(file.name == "a.sst" && file.length == 4, "the checkpoint lists a missing file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_passes_on_its_corpus_and_random_inputs() {
        TARGETS.iter().for_each(gfs_fuzz::check);
    }
}
