//! Where a reader of a log continues. A program stores this as text, together with its results.
//!
//! ```text
//! 1                                       version of this format
//! c<id>                                   the cluster
//! @<position>                             position in the log's file, if no file is known yet
//! d<created>/<id>                         files up to this one are done
//! f<id>/<created>/<position>/<first>/<place>/<last>
//!                                         a file, where to continue, the id of its first record, and the place and
//!                                         id of the last one; `-` if there is none
//! x                                       some ranges were dropped
//! p<producer>:<from>-<to>,..              the records of a producer that were returned
//! #<checksum>                             CRC-32 of everything before this word, with the space
//! ```
//! The words are separated by spaces. Numbers are decimal; ids of clusters, producers and the checksum are hexadecimal.
//! The oldest file and the producer that has been silent for longest come first.

use std::fmt;
use std::str::FromStr;

use gfs_types::id::{ClusterId, EntryId};
use serde::{Deserialize, Serialize};

use super::deduplication::{Range, SeenRecords};
use crate::fs::{Error, Result};
use crate::record::RecordId;

/// Where a reader of a [`Log`](super::Log) continues, and which records it has returned. Store it with the results of
/// the records, in one step: then each record counts once, whatever fails.
///
/// It is text for every store: use `to_string` and `parse`, or serde. The usual length is some hundred bytes. The
/// default is the beginning of the log.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Bookmark {
    pub(super) cluster: Option<ClusterId>,
    /// Where to start in the file that has the log's name. Cleared once that file is found.
    pub(super) position: Option<u64>,
    /// Files up to this one have been read to their end.
    pub(super) done: CreationOrder,
    /// The files that the reader tracks, each with its position, oldest first.
    pub(super) files: Vec<FileProgress>,
    pub(super) seen: SeenRecords,
}

/// Sort key of a log's files: creation time (milliseconds since 1970), then id. Greater means newer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct CreationOrder {
    pub(super) created_ms: u64,
    pub(super) id: EntryId,
}

/// A file of the log, and how far it was read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct FileProgress {
    pub(super) age: CreationOrder,
    /// The end of the last record that was returned.
    pub(super) position: u64,
    /// The record at the start of the file.
    pub(super) first: Option<RecordId>,
    /// The last record that was returned, and its position.
    pub(super) last: Option<(u64, RecordId)>,
}

impl Bookmark {
    /// A bookmark at a position from [`RecordReader::position`](crate::record::RecordReader::position). It knows no
    /// record ids, so later duplicates of earlier records are returned.
    pub fn at(position: u64) -> Self {
        Self { position: Some(position), ..Self::default() }
    }
}

impl From<&Self> for Bookmark {
    fn from(bookmark: &Self) -> Self {
        bookmark.clone()
    }
}

impl fmt::Display for Bookmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.text_without_checksum();
        write!(f, "{text}#{:08x}", crc32fast::hash(text.as_bytes()))
    }
}

/// The id of a record, or `-`.
fn id_text(id: Option<RecordId>) -> String {
    id.map_or_else(|| "-".to_owned(), |id| id.to_string())
}

impl Bookmark {
    fn text_without_checksum(&self) -> String {
        let mut words = vec!["1".to_owned()];
        words.extend(self.cluster.map(|id| format!("c{id}")));
        words.extend(self.position.map(|position| format!("@{position}")));
        if self.done != CreationOrder::default() {
            words.push(format!("d{}/{}", self.done.created_ms, self.done.id.raw()));
        }
        words.extend(self.files.iter().map(|part| {
            let (place, last) = part.last.unzip();
            let first = id_text(part.first);
            let last = id_text(last);
            let place = place.unwrap_or(0);
            let CreationOrder { created_ms, id } = part.age;
            format!("f{}/{created_ms}/{}/{first}/{place}/{last}", id.raw(), part.position)
        }));
        if self.seen.has_forgotten {
            words.push("x".to_owned());
        }
        words.extend(self.seen.producers().into_iter().map(|(id, ranges)| {
            let ranges: Vec<String> = ranges.iter().map(|(from, to)| format!("{from}-{to}")).collect();
            format!("p{id:016x}:{}", ranges.join(","))
        }));
        words.join(" ") + " "
    }

    /// `None` if the text is damaged or has an unknown format.
    fn parse_text(text: &str) -> Option<Self> {
        let (body, checksum) = text.trim().rsplit_once('#')?;
        if u32::from_str_radix(checksum, 16).ok()? != crc32fast::hash(body.as_bytes()) {
            return None;
        }
        let mut words = body.split_ascii_whitespace();
        if words.next()? != "1" {
            return None;
        }
        let mut read = Self::default();
        for word in words {
            let (kind, value) = word.split_at_checked(1)?;
            match kind {
                "c" => read.cluster = Some(ClusterId::from_hex(value)?),
                "@" => read.position = Some(value.parse().ok()?),
                "d" => {
                    let (created, id) = value.split_once('/')?;
                    read.done = CreationOrder { created_ms: created.parse().ok()?, id: parse_entry_id(id)? };
                }
                "f" => read.files.push(parse_file_progress(value)?),
                "x" if value.is_empty() => read.seen.has_forgotten = true,
                "p" => {
                    let (id, ranges) = value.split_once(':')?;
                    let ranges = ranges.split(',').map(parse_range).collect::<Option<_>>()?;
                    if !read.seen.add_producer(u64::from_str_radix(id, 16).ok()?, ranges) {
                        return None;
                    }
                }
                _ => return None,
            }
        }
        Some(read)
    }
}

fn parse_entry_id(text: &str) -> Option<EntryId> {
    text.parse().ok().map(EntryId::from_raw)
}
fn parse_range(text: &str) -> Option<Range> {
    let (from, to) = text.split_once('-')?;
    Some((from.parse().ok()?, to.parse().ok()?))
}
fn parse_optional_id(text: &str) -> Option<Option<RecordId>> {
    if text == "-" { Some(None) } else { text.parse().ok().map(Some) }
}
fn parse_file_progress(text: &str) -> Option<FileProgress> {
    let fields: Vec<&str> = text.split('/').collect();
    let [id, created, position, first, place, last] = fields[..] else { return None };
    let place: u64 = place.parse().ok()?;
    Some(FileProgress {
        age: CreationOrder { created_ms: created.parse().ok()?, id: parse_entry_id(id)? },
        position: position.parse().ok()?,
        first: parse_optional_id(first)?,
        last: parse_optional_id(last)?.map(|last| (place, last)),
    })
}

impl FromStr for Bookmark {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::parse_text(text).ok_or_else(|| {
            Error::invalid_input("invalid log bookmark: it is mistyped, damaged, or from a newer release")
        })
    }
}
impl TryFrom<String> for Bookmark {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}
impl From<Bookmark> for String {
    fn from(bookmark: Bookmark) -> Self {
        bookmark.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::ErrorKind;

    fn id(producer: u64, sequence: u64) -> RecordId {
        RecordId { producer, sequence }
    }

    fn example() -> Bookmark {
        let mut seen = SeenRecords::default();
        seen.has_forgotten = true;
        for record in [id(2, 1), id(1, 1), id(1, 2), id(1, 5)] {
            seen.insert(record);
        }
        let age = |created_ms, id| CreationOrder { created_ms, id: EntryId::from_raw(id) };
        let last = Some((64, id(1, 5)));
        Bookmark {
            cluster: Some(ClusterId::from_bytes([0xc1; 16])),
            position: Some(9),
            done: age(1, 2),
            files: vec![
                FileProgress { age: age(3, 4), position: 100, first: Some(id(2, 1)), last },
                FileProgress { age: age(5, 6), ..FileProgress::default() },
            ],
            seen,
        }
    }

    #[test]
    fn bookmark_encoding_is_stable() {
        let expected = "1 cc1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1 @9 d1/2 \
                        f4/3/100/0000000000000002:1/64/0000000000000001:5 f6/5/0/-/0/- x \
                        p0000000000000002:1-1 p0000000000000001:1-2,5-5 #1f1f6e94";
        assert_eq!(example().to_string(), expected);
    }

    #[test]
    fn bookmark_is_read_as_it_was_written() {
        for bookmark in [Bookmark::default(), Bookmark::at(7), example()] {
            let text = bookmark.to_string();
            assert_eq!(text.parse::<Bookmark>().unwrap().to_string(), text);
            assert_eq!(Bookmark::try_from(text).unwrap().files, bookmark.files);
        }
    }

    #[test]
    fn damaged_bookmark_is_refused() {
        let text = example().to_string();
        for at in 0..text.len() {
            let mut damaged = text.clone().into_bytes();
            damaged[at] ^= 1;
            let refused = String::from_utf8(damaged).unwrap().parse::<Bookmark>();
            assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidInput, "byte {at}");
        }
    }
}
