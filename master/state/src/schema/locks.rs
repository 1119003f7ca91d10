//! The rows of locks between hosts, and their keys (docs/develop/protocol.md, Locks).

use gfs_proto::id::{ClientId, EntryId};
use gfs_proto::locks::ranges::{LockMode, Span};
use gfs_proto::locks::{LockKind, LockRange, LockTarget};
use gfs_proto::time::UnixMs;

use crate::schema::codec::{Encodable, record};

record! {
    /// What concerns all locks. Its numbers are on the scale of the fencing tokens.
    #[derive(Default)]
    pub struct LockSummary {
        /// When a mark was last given out or ended.
        marks_changed: u64,
        /// Number of [`LockHolder`] rows.
        holders: u32,
        /// Holders whose sessions have ended. Their locks stay until no chunkserver takes their writes.
        ended: Vec<ClientId>,
        /// When a lock was last given up, and by whom.
        released: u64,
        released_by: ClientId,
        /// When another session than `released_by` last did so.
        released_before: u64,
    }
}

record! {
    /// A session that has locks.
    pub struct LockHolder {
        /// Its writes carry this number: the time at which it was given out, on the scale of the tokens.
        mark: u64,
        /// Number of its ranges in all files.
        ranges: u32,
        about: HolderInfo,
    }
}

record! {
    /// What a holder has said about itself with its first lock, and the user of its token.
    pub struct HolderInfo {
        name: String,
        process: String,
        user: String,
        /// Whether it keeps unused locks until it is asked for them.
        keeps_unused: bool,
    }
}

record! {
    /// The last grant of a session on one target.
    pub struct LastGrant {
        token: u64,
        at: UnixMs,
    }
}

/// The locks on one target, with their sessions.
pub type HeldRanges = Vec<(ClientId, LockRange)>;

impl Encodable for LockTarget {
    fn encode_into(&self, out: &mut Vec<u8>) {
        (self.file, self.kind == LockKind::Fcntl).encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let (file, is_fcntl) = <(EntryId, bool)>::decode_from(bytes)?;
        Some(Self { file, kind: if is_fcntl { LockKind::Fcntl } else { LockKind::Flock } })
    }
}

impl Encodable for LockRange {
    fn encode_into(&self, out: &mut Vec<u8>) {
        ((self.span.start(), self.span.end()), self.mode == LockMode::Exclusive).encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let ((start, end), is_exclusive) = <((u64, u64), bool)>::decode_from(bytes)?;
        let span = Span::new(start, end).filter(|span| span.end() == end)?;
        Some(Self { span, mode: if is_exclusive { LockMode::Exclusive } else { LockMode::Shared } })
    }
}

pub const SUMMARY: [u8; 1] = [0x36];
pub(crate) const HOLDERS: u8 = 0x37;
pub const TARGETS: u8 = 0x38;
pub(crate) const GRANTS: u8 = 0x39;

pub(crate) fn holder_key(client: ClientId) -> Vec<u8> {
    [&[HOLDERS][..], &client.raw().to_be_bytes()].concat()
}

pub(crate) fn target_key(target: LockTarget) -> Vec<u8> {
    [&[TARGETS][..], &target_bytes(target)].concat()
}

pub(crate) fn grant_key(client: ClientId, target: LockTarget) -> Vec<u8> {
    [grants_prefix(client), target_bytes(target)].concat()
}

pub(crate) fn grants_prefix(client: ClientId) -> Vec<u8> {
    [&[GRANTS][..], &client.raw().to_be_bytes()].concat()
}

fn target_bytes(target: LockTarget) -> Vec<u8> {
    [&target.file.raw().to_be_bytes()[..], &[u8::from(target.kind == LockKind::Fcntl)]].concat()
}

/// The session in the key of a holder or of a grant.
pub(crate) fn client_of_key(key: &[u8]) -> Option<ClientId> {
    Some(ClientId::from_raw(u64::from_be_bytes(*key.get(1..)?.first_chunk()?)))
}

/// The target in the key of a target or of a grant.
pub(crate) fn target_of_key(key: &[u8]) -> Option<LockTarget> {
    let [file @ .., kind] = *key.last_chunk::<9>()?;
    let kind = if kind == 1 { LockKind::Fcntl } else { LockKind::Flock };
    Some(LockTarget { file: EntryId::from_raw(u64::from_be_bytes(file)), kind })
}
