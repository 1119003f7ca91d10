//! Rows for files that no client has written, so that benchmarks can begin with a large cluster.

use gfs_proto::coding::{Code, DescriptionHash};
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, LogIndex, ServerId};

use crate::change::Change;
use crate::lookup::read;
use crate::namespace::entries::{NewEntry, insert_entry};
use crate::schema::format::ChunkHistory;
use crate::{Changes, Chunk, CodedForm, EntryKind, Rejected, View, Writes};

#[derive(Clone, Debug)]
pub struct GeneratedFile {
    pub length: u64,
    /// The version and the members of each chunk. All chunks have equally many members.
    pub chunks: Vec<(ChunkVersion, Vec<ServerId>)>,
    /// If set, each member has the shard of its position, made from the version before.
    pub code: Option<Code>,
}

#[derive(Debug, Default)]
pub struct GeneratedIds {
    pub files: Vec<EntryId>,
    /// The handles of all chunks follow each other.
    pub first_handle: Option<ChunkHandle>,
}

/// Like a real hash, it does not compress.
fn generated_hash(handle: ChunkHandle) -> DescriptionHash {
    let mut bits = handle.raw();
    DescriptionHash::from_bytes(std::array::from_fn(|_| {
        bits = bits.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
        bits.to_be_bytes()[0]
    }))
}

/// The rows of a new directory `/files/NAME`. Its files are named by their numbers, from 0 on.
pub fn generate_directory(
    view: &dyn View,
    index: LogIndex,
    name: &str,
    files: Vec<GeneratedFile>,
    ids: &mut GeneratedIds,
) -> Result<Writes, Rejected> {
    let mut change = Change::new(view, index, read::clock(view)?)?;
    let chunk_bytes = read::settings(view)?.chunk_bytes.raw();
    let plain = Changes::default();
    let directory = |name| NewEntry::without_content(name, EntryKind::Directory {}, &plain);
    let mut ancestors = vec![read::entry(view, EntryId::ROOT)?];
    ancestors.push(match read::child_id(view, EntryId::ROOT, "files")? {
        Some(id) => read::entry(view, id)?,
        None => insert_entry(&mut change, &ancestors, directory("files"))?,
    });
    ancestors.push(insert_entry(&mut change, &ancestors, directory(name))?);
    for (number, file) in files.into_iter().enumerate() {
        let replication = file.chunks.first().and_then(|(_, members)| u32::try_from(members.len()).ok());
        let replication = file.code.map(|code| u32::from(code.parity().min(2)) + 1).or(replication);
        let (name, changes) = (number.to_string(), Changes { replication, ..Changes::default() });
        let empty = NewEntry::without_content(&name, EntryKind::File {}, &changes);
        let mut entry =
            insert_entry(&mut change, &ancestors, NewEntry { length: Some(file.length), ..empty })?;
        entry.chunk_count = 0;
        for (version, members) in file.chunks {
            let handle = change.allocate_handle()?;
            ids.first_handle.get_or_insert(handle);
            let rest = file.length.saturating_sub(u64::from(entry.chunk_count) * u64::from(chunk_bytes));
            let coded = file.code.map(|code| {
                Box::new(CodedForm {
                    code,
                    length: u32::try_from(rest).unwrap_or(u32::MAX).min(chunk_bytes),
                    source: ChunkVersion::from_raw(version.raw().saturating_sub(1)),
                    description: generated_hash(handle),
                    shards: code.indexes().zip(members.iter().copied()).collect(),
                })
            });
            change.put_chunk_without_notifying(&Chunk {
                handle,
                file: entry.id,
                goal: entry.replication,
                references: 1,
                version,
                confirmed: version,
                members,
                pending: None,
                lease: None,
                history: ChunkHistory { coded, ..ChunkHistory::default() },
            });
            change.put_file_chunk(entry.id, ChunkIndex::from_raw(entry.chunk_count), handle);
            entry.chunk_count += 1;
        }
        change.put_entry(&entry);
        ids.files.push(entry.id);
    }
    Ok(change.into_parts().0)
}
