//! Tables: snapshots of a disk's metadata at a position in its log, so that the part of the log before this
//! position can be reused.
//!
//! A full table has all chunks, the tables after it only the changed ones. Each is written to a temporary
//! file, synced, and renamed. Then it gets a [second copy](second_copy).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gfs_proto::fault;
use gfs_proto::files::create_temporary;
use gfs_proto::id::ChunkHandle;

use super::records::{TABLE_HEADER_BYTES, TableEntry, TableHeader};
use super::second_copy;
use crate::store::files::{File, Files, Open};
use crate::store::formats::records::Meta;
use crate::store::types::error::{Error, Result};

/// Entries are written and read in pieces of about this size.
const WRITE_BYTES: usize = 1 << 20;
/// File name of a table that is being written.
pub(crate) const TEMPORARY: &str = "table.new";

#[derive(Debug)]
pub(crate) struct Tables {
    pub(crate) number: u64,
    pub(crate) life: u64,
    pub(crate) boot_id: String,
    pub(crate) full_bytes: u64,
    pub(crate) changes_bytes: u64,
}

pub(crate) struct LoadedTables<T> {
    pub(crate) header: TableHeader,
    pub(crate) chunks: BTreeMap<ChunkHandle, T>,
}

fn table_name(number: u64) -> String {
    format!("table-{number:012}")
}
/// A second copy counts as its table, which may be lost.
fn table_number(name: &str) -> Option<u64> {
    name.strip_prefix("table-")?.trim_end_matches(second_copy::SUFFIX).parse().ok()
}

pub(crate) struct TableWriter<'a> {
    files: &'a dyn Files,
    directory: &'a Path,
    file: Arc<dyn File>,
    buffer: Vec<u8>,
    at: u64,
    entries: u64,
}

impl<'a> TableWriter<'a> {
    pub(crate) fn create(files: &'a dyn Files, directory: &'a Path) -> io::Result<Self> {
        let path = directory.join(TEMPORARY);
        let file = create_temporary(files, &path)?;
        Ok(Self { files, directory, file, buffer: Vec::new(), at: TABLE_HEADER_BYTES as u64, entries: 0 })
    }
    pub(crate) fn put(&mut self, entry: &TableEntry) -> io::Result<()> {
        entry.encode(&mut self.buffer);
        self.entries += 1;
        if self.buffer.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }
    fn flush(&mut self) -> io::Result<()> {
        self.file.write_at(&self.buffer, self.at)?;
        self.at += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
    /// Makes the table valid and returns its size. Fills in `entries` of the header.
    pub(crate) fn finish(mut self, header: TableHeader) -> io::Result<u64> {
        self.flush()?;
        let header = TableHeader { entries: self.entries, ..header };
        self.file.write_at(&header.encode(), 0)?;
        fault::try_at("store::table::before_sync")?;
        self.file.sync_all()?;
        fault::try_at("store::table::before_rename")?;
        let path = self.directory.join(table_name(header.number));
        self.files.rename(&self.directory.join(TEMPORARY), &path)?;
        fault::try_at("store::table::renamed")?;
        self.files.sync_directory(self.directory)?;
        // The table is valid now, whatever follows. The next full table removes those that stay.
        if header.full
            && let Err(error) = remove_tables_before(self.files, self.directory, header.number)
        {
            tracing::debug!(disk = %self.directory.display(), %error, "could not remove old tables");
        }
        second_copy::write(self.files, &path);
        Ok(self.at)
    }
}

fn remove_tables_before(files: &dyn Files, directory: &Path, number: u64) -> io::Result<()> {
    let mut names = files.list(directory)?;
    names.retain(|name| table_number(name).is_some_and(|other| other < number));
    // A table that can't be removed must not keep the others.
    names.iter().map(|name| files.remove(&directory.join(name))).fold(Ok(()), io::Result::and)
}

/// Reads the newest full table and the tables after it. `None` if there is no table. `keep` gets the metadata of each chunk, and
/// the number of the last log record that it includes.
pub(crate) fn load<T>(
    files: &dyn Files,
    directory: &Path,
    keep: impl Fn(Meta, u64) -> T,
) -> Result<Option<LoadedTables<T>>> {
    let names = files
        .list(directory)
        .map_err(|error| Error::failed(directory, "reading the tables of chunks", &error))?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| table_number(name)).collect();
    numbers.sort_unstable();
    numbers.dedup();
    // Go backwards from the newest table to a full table. Older tables are no longer needed.
    let mut tables = Vec::new();
    for number in numbers.into_iter().rev() {
        let path = directory.join(table_name(number));
        let header = second_copy::read_either(&path, |path| read_header(files, path))?;
        let expected = tables.last().is_none_or(|newer: &TableHeader| newer.number == number + 1);
        if header.number != number || !expected {
            return Err(damaged_table_error(&path));
        }
        let full = header.full;
        tables.push(header);
        if full {
            return merge_tables(files, directory, tables, keep).map(Some);
        }
    }
    if tables.is_empty() { Ok(None) } else { Err(damaged_table_error(&directory.join("the full table"))) }
}

/// Whether a directory with these names in it has a table.
pub(crate) fn is_among(names: &[String]) -> bool {
    names.iter().any(|name| table_number(name).is_some())
}

fn read_header(files: &dyn Files, path: &Path) -> Result<TableHeader> {
    let mut bytes = vec![0; TABLE_HEADER_BYTES];
    let read = files.open(path, Open::Existing).and_then(|file| file.read_at(&mut bytes, 0));
    let read = read.map_err(|error| Error::failed(path, "reading a table of chunks", &error))?;
    TableHeader::decode(&bytes[..read]).map_err(|found| match found {
        Some(found) => {
            Error::NewerFormat { disk: path.display().to_string(), found, known: super::records::FORMAT }
        }
        None => damaged_table_error(path),
    })
}

/// Passes on the `count` entries of a table. A full table can take a gigabyte, so it is never in memory as a whole.
fn read_entries(
    files: &dyn Files,
    path: &Path,
    mut count: u64,
    mut take: impl FnMut(TableEntry),
) -> Result<()> {
    let failed = |error| Error::failed(path, "reading a table of chunks", &error);
    let file = files.open(path, Open::Existing).map_err(failed)?;
    let (mut at, mut buffer) = (TABLE_HEADER_BYTES as u64, Vec::new());
    let mut block = vec![0; WRITE_BYTES];
    loop {
        let read = file.read_at(&mut block, at).map_err(failed)?;
        buffer.extend_from_slice(&block[..read]);
        at += read as u64;
        let mut rest = &buffer[..];
        while count > 0 && TableEntry::is_complete(rest) {
            take(TableEntry::decode(&mut rest).ok_or_else(|| damaged_table_error(path))?);
            count -= 1;
        }
        if read < WRITE_BYTES {
            return if count == 0 && rest.is_empty() { Ok(()) } else { Err(damaged_table_error(path)) };
        }
        buffer.drain(..buffer.len() - rest.len());
    }
}

/// Merges the tables, given newest first.
fn merge_tables<T>(
    files: &dyn Files,
    directory: &Path,
    tables: Vec<TableHeader>,
    keep: impl Fn(Meta, u64) -> T,
) -> Result<LoadedTables<T>> {
    let mut chunks = BTreeMap::new();
    for header in tables.iter().rev() {
        // The copy passes the same entries on once more.
        let mut take = |TableEntry { handle, as_of, meta }| {
            match meta {
                Some(meta) => chunks.insert(handle, keep(meta, as_of)),
                None => chunks.remove(&handle),
            };
        };
        let path = directory.join(table_name(header.number));
        second_copy::read_either(&path, |path| read_entries(files, path, header.entries, &mut take))?;
    }
    tables
        .into_iter()
        .next()
        .map(|header| LoadedTables { header, chunks })
        .ok_or_else(|| damaged_table_error(directory))
}

fn damaged_table_error(path: &Path) -> Error {
    let disk = path.parent().map(PathBuf::from).unwrap_or_default().display().to_string();
    let what = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Error::Damaged { disk, what }
}

#[cfg(test)]
mod tests {
    use gfs_memory_files::MemoryFiles;
    use gfs_proto::random::SeededRandom;

    use super::*;

    /// A power cut during a rename may leave both names on one file. Writing the next table must not damage
    /// this file.
    #[test]
    fn interrupted_rename_does_not_damage_the_table() {
        let directory = Path::new("/disk");
        let write = |files: &MemoryFiles, number: u64| {
            let header = TableHeader {
                number,
                life: 1,
                log_from: 1,
                generation: 1,
                entries: 0,
                full: true,
                clean: false,
                boot_id: "boot".into(),
            };
            TableWriter::create(files, directory)?.finish(header)
        };
        let newest = |files: &MemoryFiles| load(files, directory, |_, _| ()).unwrap().unwrap().header.number;
        let mut torn = 0;
        for (first, seed, second) in (1..16)
            .flat_map(|first| (0..8).flat_map(move |seed| (1..16).map(move |second| (first, seed, second))))
        {
            let files = MemoryFiles::new(1 << 20);
            files.create_directory(directory).unwrap();
            write(&files, 1).unwrap();
            files.die_after(first);
            write(&files, 2).unwrap_or_default();
            files.cut_power(&SeededRandom::new(seed));
            let before = newest(&files);
            let names = files.list(directory).unwrap();
            torn += u32::from(names.contains(&table_name(2)) && names.contains(&TEMPORARY.to_owned()));
            files.die_after(second);
            write(&files, before + 1).unwrap_or_default();
            files.kill();
            assert!(newest(&files) >= before, "{first} changes, power cut (seed {seed}), {second} changes");
        }
        assert!(torn > 0, "no power cut left two names");
    }
}
