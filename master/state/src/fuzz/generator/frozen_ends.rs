//! Makes the commands that follow a revocation: its confirm, and changes to the frozen end of a file.

use gfs_proto::id::ChunkIndex;
use gfs_state::lookup::read;
use gfs_state::{Command, TruncatedCopy};

use super::pick::Pick;
use super::recipes;

pub(super) fn confirm_revocation(pick: &mut Pick<'_, '_>) -> Command {
    let chunk = pick.chunk_that(|chunk| chunk.pending.is_some());
    let sources = if pick.coin() { vec![pick.point_of(&chunk)] } else { Vec::new() };
    let length = u32::try_from(pick.length(pick.chunk_bytes())).unwrap_or(u32::MAX);
    Command::ConfirmRevocation { handle: chunk.handle, version: chunk.version, sources, length }
}

/// Takes the steps before it first: the last chunk of the file must be frozen, and its copy needs a handle.
pub(super) fn change_end(pick: &mut Pick<'_, '_>) -> Command {
    let file = pick.id_of_entry_that(|entry| entry.chunk_count > 0);
    let last = read::entry(pick.view, file).map_or(0, |entry| entry.chunk_count.saturating_sub(1));
    let old = pick.chunk_at(file, ChunkIndex::from_raw(last));
    let (handle, version, members) = (old.handle, old.version, old.members);
    if let Some(primary) = members.first().copied().filter(|_| old.pending.is_none() && !pick.one_in(8)) {
        let base = members.clone();
        return Command::PrepareGrant {
            handle,
            expected_version: version,
            members,
            base,
            primary,
            writer: false,
            fresh: false,
        };
    }
    let frozen = if pick.one_in(8) { Vec::new() } else { vec![(handle, version)] };
    match (recipes::truncate(pick), pick.reserved_handle()) {
        (Command::Truncate { file, length, cut }, _) if pick.coin() => {
            Command::TruncateFrozen { file, length, cut, frozen }
        }
        (_, Some(copy)) => {
            let length = u64::from(last) * pick.chunk_bytes() + pick.length(pick.chunk_bytes());
            Command::AppendAcross {
                file,
                length,
                copies: vec![TruncatedCopy { old: handle, version, copy, members }],
                frozen,
            }
        }
        (reserving, None) => reserving,
    }
}
