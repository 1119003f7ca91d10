//! Adds chunks to files (GFS §2.3).

use gfs_proto::id::{ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_proto::size::CHUNKS_PER_FILE_MAX;

use crate::change::Change;
use crate::chunks::{lease, write_tracking};
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::{frozen, read};
use crate::metadata::{extended_attributes, quota};
use crate::schema::format::{Chunk, PendingGrant};
use crate::schema::reply::{Applied, GrantRule, Limit, Rejected};

/// Appends a chunk to a file, unless another client has added a chunk since the caller read the file.
pub(crate) fn add_chunk(
    change: &mut Change<'_>,
    file: EntryId,
    expected_count: u32,
    members: &[ServerId],
    primary: ServerId,
) -> Result<Applied, Rejected> {
    let mut entry = permissions::file_for(change.view(), file, DataUse::Write)?;
    // A file in the trash takes no new data: an acknowledged append would be lost when the file is collected (trap
    // T17). The exception is a deleted file that a session still holds open.
    if !read::has_path_or_is_held(change.view(), file)? {
        return Err(Rejected::NoSuchEntry { entry: file });
    }
    let index = ChunkIndex::from_raw(expected_count);
    if expected_count < entry.chunk_count {
        let handle = read::file_chunk(change.view(), file, index)?;
        return Ok(Applied::ChunkAdded { index, handle, added: false });
    }
    if expected_count > entry.chunk_count {
        return Err(Rejected::BadChunkCount { expected: expected_count, found: entry.chunk_count });
    }
    frozen::check_not_frozen(change.view(), file)?;
    Limit::Chunks {}.check_u64(u64::from(entry.chunk_count) + 1, CHUNKS_PER_FILE_MAX.into())?;
    lease::check_members(change.view(), members, |_| false)?;
    if !members.contains(&primary) {
        return Err(Rejected::BadGrant { rule: GrantRule::Primary {} });
    }

    if change.cluster_has_attributes() {
        // The quotas must allow at least one more byte.
        quota::check_growth(change.view(), &entry, 1)?;
    }
    let handle = change.allocate_handle()?;
    let version = ChunkVersion::NONE.next();
    let pending = PendingGrant {
        version,
        members: members.to_vec(),
        base: members.to_vec(),
        primary,
        writer: true,
        fresh: true,
    };
    let chunk = Chunk {
        handle,
        file,
        goal: entry.replication,
        references: 1,
        history: Default::default(),
        version,
        confirmed: ChunkVersion::NONE,
        members: Vec::new(),
        pending: Some(pending),
        lease: None,
    };
    change.put_chunk(&chunk);
    change.put_file_chunk(file, index, handle);
    write_tracking::watch_chunk(change, file, index, &chunk);
    entry.chunk_count += 1;
    extended_attributes::mark_file_written(change, &mut entry)?;
    if change.cluster_has_attributes() && index == ChunkIndex::default() {
        entry.more.length = Some(0);
    }
    change.put_entry(&entry);
    Ok(Applied::ChunkAdded { index, handle, added: true })
}
