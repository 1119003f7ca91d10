//! Lists the files of a small directory, for work that would otherwise read all files of the cluster.

use std::collections::BTreeSet;

use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId};
use gfs_proto::path::FilePath;

use super::read::{self, FileChunk};
use super::{file_versions, path_walk};
use crate::schema::format::{self, Entry};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

const FILES_MAX: usize = 10_000;

/// The files below `top`, and at least their old versions and those that were deleted below its path. `None` if they are many.
pub fn files_ever_below(view: &dyn View, top: EntryId) -> Result<Option<BTreeSet<EntryId>>, Rejected> {
    let sums = read::directory_sums(view, top)?;
    let path = read::path_of(view, top)?.and_then(|path| FilePath::parse(&path).ok());
    let Some(path) = path.filter(|_| sums.files + sums.directories <= FILES_MAX as u64) else {
        return Ok(None);
    };
    let deleted = read::restorable_entries(view, read::clock(view)?, &path, None, FILES_MAX)?;
    if deleted.next.is_some() {
        return Ok(None);
    }
    let mut files: BTreeSet<EntryId> = deleted.items.into_iter().map(|(_, entry)| entry.id).collect();
    let mut versioned = path_walk::directories_from_root(view, top)?;
    versioned.retain(Entry::has_versions);
    let (mut directories, mut rows) = (vec![top], 0);
    while let Some(directory) = directories.pop().filter(|_| rows < FILES_MAX) {
        let names = (format::name_key(directory, ""), format::names_end_key(directory));
        for row in view.scan(Table::Name, &names.0, &names.1, FILES_MAX) {
            let entry = read::entry_of_name_row(view, directory, &row)?;
            rows += 1;
            if entry.is_directory() {
                directories.push(entry.id);
                versioned.extend(entry.has_versions().then_some(entry));
            } else {
                files.insert(entry.id);
            }
        }
    }
    for directory in versioned {
        for row in file_versions::first_rows(view, directory.id, FILES_MAX.saturating_sub(rows)) {
            files.extend(file_versions::decode_file_version(&row)?.1.file);
            rows += 1;
        }
    }
    Ok((rows < FILES_MAX).then_some(files))
}

/// Like [`read::chunks_of_files`], for these files only.
pub fn chunks_of(
    view: &dyn View,
    files: &BTreeSet<EntryId>,
    from: FileChunk,
    limit: usize,
) -> Result<Vec<(FileChunk, ChunkHandle)>, Rejected> {
    let mut chunks = Vec::new();
    for file in files.range(from.0..) {
        let (_, first) = from.max((*file, ChunkIndex::default()));
        let keys = (format::file_chunk_key(*file, first), format::file_chunks_end_key(*file));
        for (key, handle) in view.scan(Table::FileChunk, &keys.0, &keys.1, limit - chunks.len()) {
            chunks.push((
                format::parse_file_chunk_key(&key).ok_or(Rejected::Damaged {})?,
                read::decode_value(&handle)?,
            ));
        }
        if chunks.len() == limit {
            break;
        }
    }
    Ok(chunks)
}
