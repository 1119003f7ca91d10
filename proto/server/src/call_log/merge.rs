//! Reads the logs of several servers as one, in the order in which the calls ended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use gfs_types::pb::CallRecord;

use super::format::{Item, Records};
use super::writer::{DIRECTORY, EXTENSION};
use crate::rotating_files::RotatingFiles;

/// What is missing between the records that were read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Gaps {
    /// Records whose numbers were skipped.
    pub lost_records: u64,
    pub damaged_bytes: u64,
}

#[derive(Debug)]
pub struct MergedRecords {
    sources: Vec<Source>,
    /// The next record of each source, by its end and the index of the source.
    next: BTreeMap<(u64, usize), CallRecord>,
    gaps: Gaps,
}

/// The files of one server.
#[derive(Debug)]
struct Source {
    files: VecDeque<PathBuf>,
    open: Option<(PathBuf, Records<File>)>,
    run: u64,
    sequence: u64,
}

impl MergedRecords {
    /// Each path is a data directory, the directory of its call log, or one file of that. A path that is given twice is read
    /// once.
    pub fn open(paths: &[PathBuf]) -> io::Result<Self> {
        let mut merged = Self { sources: Vec::new(), next: BTreeMap::new(), gaps: Gaps::default() };
        let mut known = BTreeSet::new();
        for path in paths {
            let mut files = files_at(path).map_err(|error| naming(path, &error))?;
            files.retain(|file| known.insert(file.clone()));
            merged.sources.push(Source { files, open: None, run: 0, sequence: 0 });
            merged.advance(merged.sources.len() - 1)?;
        }
        Ok(merged)
    }

    pub fn next_record(&mut self) -> io::Result<Option<CallRecord>> {
        let Some(((_, source), record)) = self.next.pop_first() else { return Ok(None) };
        self.advance(source)?;
        Ok(Some(record))
    }

    pub fn gaps(&self) -> Gaps {
        self.gaps
    }

    fn advance(&mut self, source: usize) -> io::Result<()> {
        if let Some(record) = self.sources[source].read(&mut self.gaps)? {
            self.next.insert((record.began_us.saturating_add(record.took_us), source), record);
        }
        Ok(())
    }
}

impl Source {
    fn read(&mut self, gaps: &mut Gaps) -> io::Result<Option<CallRecord>> {
        loop {
            let Some((path, records)) = &mut self.open else {
                let Some(path) = self.files.pop_front() else { return Ok(None) };
                match File::open(&path) {
                    Ok(file) => self.open = Some((path, Records::new(file))),
                    // A running server has removed its oldest file.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(naming(&path, &error)),
                }
                continue;
            };
            match records.next_item().map_err(|error| naming(path, &error))? {
                None => self.open = None,
                Some(Item::Damaged(bytes)) => gaps.damaged_bytes += bytes,
                Some(Item::Record(record)) => {
                    if record.run == self.run {
                        let lost = record.sequence.saturating_sub(self.sequence).saturating_sub(1);
                        gaps.lost_records = gaps.lost_records.saturating_add(lost);
                    }
                    (self.run, self.sequence) = (record.run, record.sequence);
                    return Ok(Some(*record));
                }
            }
        }
    }
}

fn files_at(path: &Path) -> io::Result<VecDeque<PathBuf>> {
    let path = path.canonicalize()?;
    if !path.is_dir() {
        return Ok([path].into());
    }
    let directory = Some(path.join(DIRECTORY)).filter(|inner| inner.is_dir()).unwrap_or(path);
    let files = RotatingFiles { directory, extension: EXTENSION, file_bytes_max: 0, headroom_bytes: 0 };
    let numbers = files.file_numbers()?;
    if numbers.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            "it has no call log: start its server with --call-log 1GiB",
        ));
    }
    Ok(numbers.into_iter().map(|number| files.path_of(number)).collect())
}

fn naming(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

impl Gaps {
    /// `None` if nothing is missing.
    pub fn describe(self) -> Option<String> {
        let Self { lost_records, damaged_bytes } = self;
        (self != Self::default()).then(|| format!("the logs have gaps: {lost_records} records are missing, and {damaged_bytes} bytes are torn, damaged or of a newer release"))
    }
}
