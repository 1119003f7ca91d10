//! Where a watcher continues. A program stores this as text, which is safe in a shell:
//!
//! ```text
//! w1-<cluster>-<directory>-<number>-<change>-<checksum>
//! ```
//! `w1` is the version of this format. The number and the change counter are the position in the directory's queue. All
//! fields are hexadecimal; the checksum is the CRC-32 of the text before its dash.

use std::fmt;
use std::str::FromStr;

use gfs_types::id::{ClusterId, EntryId};
use gfs_types::pb;
use serde::{Deserialize, Serialize};

use crate::fs::{Error, Result};

/// Where [`Gfs::watch`](crate::fs::Gfs::watch) continues. Store it with the results of the events, in one step: then each
/// event counts once, whatever fails.
///
/// It is text of less than 100 bytes: use `to_string` and `parse`, or serde.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct EventBookmark {
    pub(super) cluster: ClusterId,
    pub(super) directory: EntryId,
    pub(super) position: pb::EventPosition,
}

impl fmt::Display for EventBookmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pb::EventPosition { number, change } = self.position;
        let text = format!("w1-{}-{:x}-{number:x}-{change:x}", self.cluster, self.directory.raw());
        write!(f, "{text}-{:08x}", crc32fast::hash(text.as_bytes()))
    }
}

impl EventBookmark {
    fn parse_text(text: &str) -> Option<Self> {
        let fields: Vec<&str> = text.splitn(7, '-').collect();
        let ["w1", cluster, directory, number, change, _] = fields[..] else { return None };
        let parse = |digits| u64::from_str_radix(digits, 16).ok();
        let read = Self {
            cluster: ClusterId::from_hex(cluster)?,
            directory: EntryId::from_raw(parse(directory)?),
            position: pb::EventPosition { number: parse(number)?, change: parse(change)? },
        };
        (read.to_string() == text).then_some(read)
    }
}

impl FromStr for EventBookmark {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::parse_text(text.trim_start_matches('\u{feff}').trim()).ok_or_else(|| {
            Error::invalid_input("invalid watcher bookmark: the saved position in the event stream is mistyped, damaged, or from a newer release")
        })
    }
}
impl TryFrom<String> for EventBookmark {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}
impl From<EventBookmark> for String {
    fn from(bookmark: EventBookmark) -> Self {
        bookmark.to_string()
    }
}
impl From<&Self> for EventBookmark {
    fn from(bookmark: &Self) -> Self {
        bookmark.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "w1-c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1-11-12c-5-44b54ea5";

    #[test]
    fn bookmark_of_a_watcher_keeps_its_text() {
        let position = pb::EventPosition { number: 300, change: 5 };
        let (cluster, directory) = (ClusterId::from_bytes([0xc1; 16]), EntryId::from_raw(17));
        let bookmark = EventBookmark { cluster, directory, position };
        assert_eq!(bookmark.to_string(), TEXT);
        assert_eq!(format!("\u{feff}{TEXT}\r\n").parse::<EventBookmark>().unwrap(), bookmark);
    }

    #[test]
    fn damaged_bookmark_of_a_watcher_is_refused() {
        for at in 0..TEXT.len() {
            let mut damaged = TEXT.as_bytes().to_vec();
            damaged[at] ^= 1;
            assert!(String::from_utf8(damaged).unwrap().parse::<EventBookmark>().is_err(), "byte {at}");
            assert!(TEXT[..at].parse::<EventBookmark>().is_err(), "{at} bytes");
        }
    }
}
