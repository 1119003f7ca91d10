//! The history of a data directory, by which the masters recognise an older copy of the directory.
//!
//! A directory gets a stamp at each start: 12 random bytes and a number of 4 bytes, which grows while its
//! chunks change. The masters remember the newest stamp of each directory. A directory that lacks this stamp,
//! or has it with a lower number, is an older copy, as from a backup. Its replicas may lack mutations, so
//! each is compared with the other members of its chunk before it serves anything.
//!
//! `history` is two lines: `gfs-history FORMAT CRC32` and JSON, whose checksum is in the first line. If the
//! file is missing, damaged or unreadable, the directory has no stamps, and its replicas are compared with other members.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use gfs_proto::files::replace_file_in;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Uuid};
use serde::{Deserialize, Serialize};

use super::table;
use crate::store::files::{Files, Open, read_all};
use crate::store::types::error::{Error, Result, is_device_error, with_retries};

pub(crate) const NAME: &str = "history";
const TEMPORARY: &str = "history.new";
const TITLE: &str = "gfs-history";
const FORMAT: u32 = 1;
/// Number of starts whose stamps are kept. The masters may know only an older stamp, if they were down at the
/// last starts or were restored from a backup.
const STAMPS_MAX: usize = 256;
/// Number of random bytes in a stamp.
const RANDOM_BYTES: usize = 12;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// The stamps, the newest last.
    stamps: Vec<Uuid>,
    /// Replicas that may be outdated because this directory was restored from an older copy, as pairs of chunk and
    /// adopted version. An entry no longer applies once its replica has adopted another version.
    restored: Vec<(u64, u64)>,
    /// Whether a recovery could not rule out that acknowledged writes are lost. Older releases drop this field and the next.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_have_lost_writes: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) wrong_shards: Vec<WrongShard>,
}

/// A shard that has right checksums, but a wrong hash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct WrongShard {
    pub(crate) handle: u64,
    /// The shard that replaces it has another one.
    pub(crate) generation: u64,
    pub(crate) first_block: u32,
}

impl History {
    pub(crate) fn load(files: &dyn Files, directory: &Path) -> Result<Self> {
        let failed =
            |error: io::Error| Error::failed(directory, "reading the data directory's history file", &error);
        // The lost file may have recorded lost writes.
        let lost = Self { may_have_lost_writes: true, ..Self::default() };
        // Trust only the listing: a filesystem in trouble can say "not found" of a file that is there.
        let names = files.list(directory).map_err(failed)?;
        if !names.iter().any(|name| name == NAME) {
            return Ok(if table::is_among(&names) { lost } else { Self::default() });
        }
        let history = match with_retries(|| read_all(&*files.open(&directory.join(NAME), Open::Existing)?)) {
            Err(error) if is_device_error(&error) => None,
            read => Self::parse(&read.map_err(failed)?),
        };
        if history.is_none() {
            tracing::warn!(disk = %directory.display(), "the file `history` is damaged: this disk's replicas will be compared with those on other servers");
        }
        Ok(history.unwrap_or(lost))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (head, body) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
        (head == header_line(body)).then(|| serde_json::from_str(body).ok()).flatten()
    }

    /// Writes the history, durably.
    pub(crate) fn save(&self, files: &dyn Files, directory: &Path) -> io::Result<()> {
        let body = serde_json::to_string(self)? + "\n";
        let content = format!("{}\n{body}", header_line(&body)).into_bytes();
        replace_file_in(files, &directory.join(NAME), &directory.join(TEMPORARY), |_| Ok(content), || Ok(()))
    }

    pub(crate) fn stamps(&self) -> &[Uuid] {
        &self.stamps
    }

    /// Adds a stamp for a new start of the server: 12 bytes of `random`, and the number 0.
    pub(crate) fn add_start_stamp(&mut self, random: Uuid) {
        let mut stamp = random.bytes();
        stamp[RANDOM_BYTES..].fill(0);
        self.stamps.push(Uuid::from_bytes(stamp));
        let surplus = self.stamps.len().saturating_sub(STAMPS_MAX);
        self.stamps.drain(..surplus);
    }

    /// Increments the counter in the newest stamp, so that earlier copies of the directory can be recognised.
    pub(crate) fn renew_newest_stamp(&mut self) {
        if let Some(last) = self.stamps.last_mut() {
            *last = Uuid::from_bytes((u128::from_be_bytes(last.bytes()) + 1).to_be_bytes());
        }
    }

    /// Adds a stamp that the masters remember and this history lacks. The stamp of the current start stays the
    /// newest.
    pub(crate) fn insert_missing_stamp(&mut self, stamp: Uuid) {
        let newest = self.stamps.pop();
        self.stamps.retain(|known| known.bytes()[..RANDOM_BYTES] != stamp.bytes()[..RANDOM_BYTES]);
        self.stamps.push(stamp);
        self.stamps.extend(newest);
    }

    /// The replicas that were restored from an older copy of the directory, each with its adopted version then.
    pub(crate) fn restored_replicas(&self) -> BTreeMap<ChunkHandle, ChunkVersion> {
        let entry = |(handle, adopted): &(u64, u64)| {
            (ChunkHandle::from_raw(*handle), ChunkVersion::from_raw(*adopted))
        };
        self.restored.iter().map(entry).collect()
    }

    /// Replaces the list of replicas that may be outdated because the directory was restored from an older copy.
    pub(crate) fn set_restored_replicas(&mut self, replicas: Vec<(ChunkHandle, ChunkVersion)>) {
        self.restored = replicas.iter().map(|(handle, adopted)| (handle.raw(), adopted.raw())).collect();
    }
}

fn header_line(body: &str) -> String {
    format!("{TITLE} {FORMAT} {:08x}", crc32fast::hash(body.as_bytes()))
}

/// Fuzz target: any bytes are refused or read, also behind a correct checksum, and what was read can be used.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_history(data: &[u8]) {
    let body = String::from_utf8_lossy(data);
    let titled = format!("{}\n{body}", header_line(&body));
    for mut history in [data, titled.as_bytes()].into_iter().filter_map(History::parse) {
        let again = serde_json::to_string(&history).unwrap_or_default();
        assert_eq!(
            History::parse(format!("{}\n{again}", header_line(&again)).as_bytes()).as_ref(),
            Some(&history)
        );
        history.renew_newest_stamp();
        history.add_start_stamp(Uuid::from_bytes([7; 16]));
        assert!(!history.stamps().is_empty());
        drop(history.restored_replicas());
    }
}

#[cfg(test)]
mod tests {
    use gfs_memory_files::MemoryFiles;

    use super::*;

    #[test]
    fn history_has_golden_bytes_and_is_empty_if_damaged() {
        let (files, directory) = (MemoryFiles::new(1 << 20), Path::new("/disk"));
        let mut history = History::default();
        history.add_start_stamp(Uuid::from_bytes([7; 16]));
        history.renew_newest_stamp();
        history.set_restored_replicas([(ChunkHandle::from_raw(3), ChunkVersion::from_raw(2))].to_vec());
        history.save(&files, directory).unwrap();
        let path = directory.join(NAME);
        let text = String::from_utf8(files.file_content(&path).unwrap()).unwrap();
        expect_test::expect![[r#"
            gfs-history 1 33084ce6
            {"stamps":["07070707070707070707070700000001"],"restored":[[3,2]]}
        "#]]
        .assert_eq(&text);
        assert_eq!(History::load(&files, directory).unwrap(), history);
        files.flip_bit(&path, 8 * 40);
        let doubtful = History { may_have_lost_writes: true, ..History::default() };
        assert_eq!(History::load(&files, directory).unwrap(), doubtful);
    }

    #[test]
    fn history_keeps_one_stamp_for_each_recent_start() {
        let mut history = History::default();
        for start in 0..u128::try_from(STAMPS_MAX).unwrap() + 3 {
            history.add_start_stamp(Uuid::from_bytes((start << 32).to_be_bytes()));
            history.renew_newest_stamp();
        }
        // The masters remember a later stamp of start 3, and a stamp of start 1, which this history lacks.
        let stamp = |start: u128, number: u128| Uuid::from_bytes(((start << 32) | number).to_be_bytes());
        history.insert_missing_stamp(stamp(3, 7));
        history.insert_missing_stamp(stamp(1, 9));
        let stamps = history.stamps();
        assert_eq!((stamps.len(), stamps[0]), (STAMPS_MAX + 1, stamp(4, 1)));
        assert_eq!(stamps[STAMPS_MAX - 2..], [stamp(3, 7), stamp(1, 9), stamp(258, 1)]);
    }
}
