//! Fuzz targets of this crate (`fuzz/src/lib.rs` says how they are run).

pub(crate) mod generator;

use gfs_fuzz::{Dice, Target};
use gfs_proto::Error;
use gfs_proto::id::{EntryId, LogIndex};

use crate::lookup::file_versions::resolve_earlier_path;
use crate::schema::codec::{self, Encodable};
use crate::schema::format::{self, StoredReply, system};
use crate::schema::{access, events, file_versions, share_links};
use crate::{
    Chunk, CopyOrigin, Counters, Entry, Master, MemoryState, Proposal, Reply, Server, Session, Settings,
    Sums, TrashRecord, UncountedEntries, WatchedChunk, apply as apply_one, invariant,
};
use generator::{Generator, Scope, random_cluster};

/// Maximum number of commands that are generated from one input.
const COMMANDS_MAX: usize = 90;
/// Memory that a target may allocate if it builds whole states and checks their invariants.
const STATE_BYTES_HELD: usize = 8 << 20;

pub const TARGETS: &[Target] =
    &[Target::new("state_codec", state_codec), Target::new("apply", apply).holding(STATE_BYTES_HELD)];

/// Decodes the input as a command, a reply, and each kind of row and key. Checks that each
/// decoder either refuses the input or returns a value that is encoded as the same bytes.
pub fn state_codec(data: &[u8]) {
    fn check_round_trip<T: Encodable>(data: &[u8]) {
        match codec::decode::<T>(data) {
            Ok(record) => assert_eq!(codec::encode(&record), data, "the value is encoded as other bytes"),
            Err(codec::DecodeError::UnknownFormat(format)) => assert_eq!(Some(&format), data.first()),
            Err(codec::DecodeError::Malformed) => {}
        }
    }
    check_round_trip::<Proposal>(data);
    check_round_trip::<Reply>(data);
    check_round_trip::<Settings>(data);
    check_round_trip::<Counters>(data);
    check_round_trip::<Entry>(data);
    check_round_trip::<TrashRecord>(data);
    check_round_trip::<Chunk>(data);
    check_round_trip::<CopyOrigin>(data);
    check_round_trip::<Server>(data);
    check_round_trip::<Master>(data);
    check_round_trip::<Session>(data);
    check_round_trip::<StoredReply>(data);
    check_round_trip::<Sums>(data);
    check_round_trip::<WatchedChunk>(data);
    check_round_trip::<UncountedEntries>(data);
    check_round_trip::<format::SnapshotBuild>(data);
    check_round_trip::<access::UserRow>(data);
    check_round_trip::<file_versions::Edition>(data);
    check_round_trip::<share_links::ShareLink>(data);
    check_round_trip::<share_links::LinkSummary>(data);
    check_keys(data);
    let earlier_path = resolve_earlier_path(&MemoryState::default(), &String::from_utf8_lossy(data));
    assert!(earlier_path.is_none_or(|path| path.starts_with('/')));
    if let Ok(proposal) = Proposal::decode(data) {
        assert!(!proposal.to_string().is_empty());
    }
    if let Ok(Reply { result: Err(rejected), .. }) = Reply::decode(data) {
        assert!(!Error::from(rejected).to_string().is_empty());
    }
}

/// Parses the input as each kind of key. Checks that each parser either refuses the input or returns a value
/// that is encoded as the same key.
fn check_keys(data: &[u8]) {
    if let Some((ends, client)) = system::parse_session_expiry_key(data) {
        assert_eq!(system::session_expiry_key(ends, client)[1..], data[1..]);
    }
    if let Some((handle, file)) = system::parse_watched_chunk_key(data) {
        assert_eq!(system::watched_chunk_key(handle, file)[1..], data[1..]);
    }
    if let Some((directory, name)) = format::parse_link_key(data) {
        assert_eq!(format::link_key(EntryId::default(), directory, name)[9..], data[9..]);
    }
    if let Some(handle) = system::parse_pending_grant_key(data) {
        assert_eq!(system::pending_grant_key(handle)[1..], data[1..]);
    }
    if let Some(until) = system::parse_skipped_handles_key(data) {
        assert_eq!(system::skipped_handles_key(until), data);
    }
    if let Some(name) = format::parse_name_key(data) {
        assert_eq!(format::name_key(EntryId::default(), name)[8..], data[8..]);
    }
    if let Some(directory) = events::parse_queue_key(data) {
        assert!(data.starts_with(&events::queue_key(directory, "")));
    }
}

/// Applies the same random commands to two empty states. Checks that all invariants hold after each command,
/// and that both states stay identical.
pub fn apply(data: &[u8]) {
    let mut dice = Dice::new(data);
    let (mut first, mut second) = (MemoryState::default(), MemoryState::default());
    let mut generator = Generator::new(Scope::ExtremeValues, random_cluster(&mut dice, &first));
    for index in 1..=COMMANDS_MAX as u64 {
        let Some(proposal) = generator.next_proposal(&mut dice, &first) else { break };
        assert_eq!(
            Proposal::decode(&proposal.encode()).as_ref(),
            Ok(&proposal),
            "the command changed when it was encoded and decoded"
        );
        let index = LogIndex::from_raw(index);
        let outcome = apply_one(&first, index, &proposal);
        let again = apply_one(&second, index, &proposal);
        assert_eq!(outcome, again, "two equal states answer the same command differently");
        assert!(!outcome.is_damaged());
        first.write(outcome.writes.clone());
        second.write(again.writes);
        let reply = outcome.into_reply();
        assert_eq!(Reply::decode(&reply.encode()).as_ref(), Ok(&reply));
        assert_eq!(invariant::check(&first), Ok(()), "after {proposal}");
    }
    assert!(first == second, "the same commands led to different states");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_passes_on_its_corpus_and_random_inputs() {
        TARGETS.iter().for_each(gfs_fuzz::check);
    }
}
