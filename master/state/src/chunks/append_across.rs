//! Makes an append visible in one step, although it changes two chunks (docs/develop/protocol.md, Appends without padding).

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId};

use super::truncate;
use crate::change::Change;
use crate::lookup::read;
use crate::schema::command::TruncatedCopy;
use crate::schema::reply::{Applied, GrantRule, Rejected};

/// Replaces the first of the frozen chunks by their copies, and removes the others.
pub(crate) fn append_across(
    change: &mut Change<'_>,
    file: EntryId,
    length: u64,
    copies: &[TruncatedCopy],
    frozen: &[(ChunkHandle, ChunkVersion)],
) -> Result<Applied, Rejected> {
    let old = truncate::resizable_file(change, file)?;
    let mut kept = truncate::first_frozen_index(change.view(), &old, frozen)?;
    if !(1..=2).contains(&copies.len()) {
        return Err(Rejected::BadGrant { rule: GrantRule::Copy {} });
    }
    for copy in copies {
        truncate::replace_frozen_chunk(change, &old, ChunkIndex::from_raw(kept), copy)?;
        kept += 1;
    }
    let chunk_bytes = u64::from(read::settings(change.view())?.chunk_bytes.raw());
    if length.div_ceil(chunk_bytes) != u64::from(kept) {
        return Err(Rejected::BadLength { asked: length, limit: u64::from(kept) * chunk_bytes });
    }
    truncate::end_file(change, &old, kept, length)
}
