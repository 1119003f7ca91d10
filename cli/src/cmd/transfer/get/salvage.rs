//! `gfs get --salvage`: fetches what is left of damaged files, and lists the ranges that are missing.

use std::io::SeekFrom;

use anyhow::Result;
use gfs_client::fs::{ErrorKind, File};
use gfs_proto::text::{count_of, escape_controls, show_bytes};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWrite, AsyncWriteExt};

use crate::copy::holes::write_with_holes;
use crate::exit::{self, error_with_advice};

/// Maximum number of ranges that are listed. Further ones are only counted.
const LISTED_MAX: usize = 100_000;

/// A range of a file that no replica has supplied.
#[derive(Serialize, Clone, Debug)]
pub(crate) struct MissingRange {
    path: String,
    offset: u64,
    /// `None` for bytes that may follow the known end of the file.
    length: Option<u64>,
    /// Whether a disk or a server that comes back may still have the bytes.
    may_return: bool,
    reason: String,
}

/// The missing ranges of all files of one command.
#[derive(Default, Debug)]
pub(super) struct MissingRanges(Mutex<Found>);

#[derive(Default, Debug)]
struct Found {
    listed: Vec<MissingRange>,
    files: u64,
    ranges: u64,
    bytes: u64,
}

/// The result for one file.
pub(super) struct Salvaged {
    pub(super) length: u64,
    pub(super) has_gaps: bool,
}

/// Where the bytes go. Only a regular file can have holes.
pub(super) enum Sink<'a> {
    File(&'a mut tokio::fs::File),
    Stream(&'a mut (dyn AsyncWrite + Unpin + Send)),
}

impl MissingRanges {
    /// Copies a file, with zeros for its missing ranges. Calls `report` with the length of each part.
    pub(super) async fn salvage(
        &self,
        file: &File,
        path: &str,
        mut sink: Sink<'_>,
        mut report: impl FnMut(u64) + Send,
    ) -> Result<Salvaged> {
        let mut salvage = file.salvage().await?;
        let (length, path) = (salvage.length(), path.to_owned());
        let mut gaps: Vec<MissingRange> = Vec::new();
        while let Some(part) = salvage.next().await? {
            let (offset, bytes) = (part.range.start, part.range.end - part.range.start);
            match (&part.bytes, &mut sink) {
                (Ok(bytes), Sink::File(file)) => write_with_holes(file, bytes).await?,
                (Ok(bytes), Sink::Stream(stream)) => stream.write_all(bytes).await?,
                (Err(_), Sink::File(file)) => drop(file.seek(SeekFrom::Start(part.range.end)).await?),
                (Err(_), Sink::Stream(stream)) => {
                    tokio::io::copy(&mut tokio::io::repeat(0).take(bytes), stream).await?;
                }
            }
            if let Err(error) = part.bytes {
                let may_return = error.kind() != ErrorKind::Damaged;
                match gaps.last_mut() {
                    Some(MissingRange { offset: start, length: Some(length), may_return: same, .. })
                        if *start + *length == offset && *same == may_return =>
                    {
                        *length += bytes;
                    }
                    Some(_) | None => {
                        let reason = exit::message_of(&error.into());
                        gaps.push(MissingRange {
                            path: path.clone(),
                            offset,
                            length: Some(bytes),
                            may_return,
                            reason,
                        });
                    }
                }
            }
            report(bytes);
        }
        if !salvage.is_length_exact() {
            let reason = "the last chunk does not answer, and may be longer".to_owned();
            gaps.push(MissingRange { path, offset: length, length: None, may_return: true, reason });
        }
        match sink {
            Sink::File(file) => {
                file.flush().await?;
                file.set_len(length).await?;
            }
            Sink::Stream(stream) => stream.flush().await?,
        }
        let has_gaps = !gaps.is_empty();
        self.0.lock().add_file(gaps);
        Ok(Salvaged { length, has_gaps })
    }

    /// Sorted by path and offset.
    pub(super) fn listed(&self) -> Vec<MissingRange> {
        let mut listed = self.0.lock().listed.clone();
        listed.sort_by(|one, other| (&one.path, one.offset).cmp(&(&other.path, other.offset)));
        listed
    }

    /// Fails if anything is missing.
    pub(super) fn check_none(&self) -> Result<()> {
        let Found { listed, files, ranges, bytes } = &*self.0.lock();
        if *files == 0 {
            return Ok(());
        }
        let (bytes, in_files) = (show_bytes(*bytes), count_of(*files, "file"));
        let cut = if *ranges > listed.len() as u64 {
            format!(", of which {} are listed", listed.len())
        } else {
            String::new()
        };
        let what = format!(
            "{bytes} of {in_files} could not be read, in {}{cut}; the copy has zeros there",
            count_of(*ranges, "range")
        );
        let step = if listed.iter().any(|range| range.may_return) {
            "keep the files in the cluster: the unavailable ranges may come back with a disk or a server; `gfs fsck` names those"
        } else {
            "all other bytes were fetched and verified; take the missing ranges from a backup or another copy"
        };
        Err(error_with_advice(exit::CORRUPTION, what, step))
    }
}

impl Found {
    fn add_file(&mut self, gaps: Vec<MissingRange>) {
        self.files += u64::from(!gaps.is_empty());
        self.ranges += gaps.len() as u64;
        self.bytes += gaps.iter().filter_map(|gap| gap.length).sum::<u64>();
        let room = LISTED_MAX - self.listed.len();
        self.listed.extend(gaps.into_iter().take(room));
    }
}

impl MissingRange {
    pub(super) fn as_text(&self) -> String {
        let Self { path, offset, length, may_return, reason } = self;
        let range = match length {
            Some(length) => format!("bytes {offset} to {} ({length} bytes)", offset + length - 1),
            None => format!("any bytes from {offset} on"),
        };
        let state = if *may_return { "unavailable" } else { "lost" };
        format!("{}: {range} {state}: {}", escape_controls(path), escape_controls(reason))
    }
}
