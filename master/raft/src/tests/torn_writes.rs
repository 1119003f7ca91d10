//! Tests of a log whose last write was torn by a power cut, and of damage that only looks similar.

use std::fs;
use std::path::{Path, PathBuf};

use gfs_proto::work::Workers;
use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::type_config::TypeConfigExt;

use super::bit_flips::copied;
use crate::storage::log::LogStore;
use crate::storage::types::{EncodedProposal, Entry, LogId, LogLeader, TypeConfig, Vote};

const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;
/// Size of an entry: three pages. An entry that starts within a page touches four.
const ENTRY_BYTES: usize = 12 << 10;
/// Number of entries. With this number, the last entry crosses the end of a block of the write-ahead log.
const ENTRIES: u64 = 6;

/// Size and number of entries as clients cause them. They fill more than one block of the write-ahead log.
const SMALL_BYTES: usize = 200;
const SMALL_ENTRIES: usize = 160;

fn entry_of(bytes: usize, index: u64) -> Entry {
    let payload = EntryPayload::Normal(EncodedProposal(vec![b'a'; bytes].into()));
    Entry { log_id: LogId::new(LogLeader::new(1), index), payload }
}

fn entry(index: u64) -> Entry {
    entry_of(ENTRY_BYTES, index)
}

fn open(dir: &Path) -> std::io::Result<LogStore> {
    LogStore::open(dir, "torn", &Workers::Threads)
}

/// The write-ahead log file that contains the entries.
fn wal_of(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir).unwrap().map(|item| item.unwrap().path());
    let mut logs = files.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.find(|path| fs::metadata(path).unwrap().len() > 0).unwrap()
}

/// Creates a log with [`ENTRIES`] entries. Returns the position of each entry in the write-ahead log.
async fn write_log(dir: &Path) -> Vec<usize> {
    write_entries(dir, ENTRIES, ENTRY_BYTES).await
}

/// Creates a log with `count` entries of this size. Returns their positions in the write-ahead log.
async fn write_entries(dir: &Path, count: u64, bytes: usize) -> Vec<usize> {
    let mut log = open(dir).unwrap();
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    let mut begins = Vec::new();
    for index in 0..count {
        begins.push(usize::try_from(fs::metadata(wal_of(dir)).unwrap().len()).unwrap());
        log.blocking_append([entry_of(bytes, index)]).await.unwrap();
    }
    begins
}

/// Copies the log, applies `change` to the copy's write-ahead log, and opens the copy. Returns its last
/// index.
async fn last_after(dir: &Path, change: impl FnOnce(&mut Vec<u8>)) -> std::io::Result<u64> {
    let (copy, _keep) = copied(dir);
    let wal = wal_of(&copy);
    let mut bytes = fs::read(&wal).unwrap();
    change(&mut bytes);
    fs::write(&wal, &bytes).unwrap();
    let mut log = open(&copy)
        .inspect_err(|_| assert_eq!(fs::read(&wal).unwrap(), bytes, "a refused log was changed"))?;
    assert_eq!(log.get_log_reader().await.read_vote().await?, Some(Vote::new_committed(1, 1)));
    let last = log.get_log_state().await?.last_log_id.unwrap().index;
    log.blocking_append([entry(last + 1)]).await?;
    drop(log);
    let last_again = open(&copy)?.get_log_state().await?.last_log_id.unwrap().index;
    assert_eq!(last_again, last + 1, "an entry that was appended after the repair is lost");
    Ok(last)
}

#[test]
fn torn_last_write_is_cut_off() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("log");
    TypeConfig::run(async move {
        let begins = write_log(&dir).await;
        let begin = *begins.last().unwrap();
        // Try every combination of pages that did not reach the disk.
        for lost in 1..1_u32 << (ENTRY_BYTES / PAGE_BYTES + 1) {
            let last = last_after(&dir, |bytes| {
                for (at, byte) in bytes.iter_mut().enumerate().skip(begin) {
                    if lost >> (at / PAGE_BYTES - begin / PAGE_BYTES) & 1 == 1 {
                        *byte = 0;
                    }
                }
            });
            assert_eq!(last.await.unwrap(), ENTRIES - 2, "lost pages: {lost:b}");
        }
    });
}

#[test]
fn log_with_damaged_synced_entries_does_not_open() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("log");
    TypeConfig::run(async move {
        let begins = write_log(&dir).await;
        assert_eq!(last_after(&dir, |_| ()).await.unwrap(), ENTRIES - 1);
        for begin in &begins {
            let flipped = last_after(&dir, |bytes| bytes[begin + ENTRY_BYTES / 2] ^= 1).await;
            assert!(flipped.is_err(), "a flipped bit after {begin}");
        }
        // A failing disk may return zeros for whole pages. The entries after them prove that the pages were
        // synced.
        for begin in &begins[..begins.len() - 1] {
            let page = (begin / PAGE_BYTES + 1) * PAGE_BYTES;
            let zeroed = last_after(&dir, |bytes| bytes[page..page + PAGE_BYTES].fill(0)).await;
            assert!(zeroed.is_err(), "zeros at {page}");
        }
    });
}

#[test]
fn lost_page_among_small_entries_stops_the_master() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("log");
    TypeConfig::run(async move {
        let begins = write_entries(&dir, SMALL_ENTRIES as u64, SMALL_BYTES).await;
        let last = *begins.last().unwrap();
        let zeroed =
            async |from: usize, bytes: usize| last_after(&dir, |log| log[from..from + bytes].fill(0)).await;
        for bytes in [SECTOR_BYTES, PAGE_BYTES] {
            // Not the first entries: without the vote before them, the damage looks different.
            for from in (begins[0]..last - bytes).map(|at| at.next_multiple_of(bytes)).step_by(bytes) {
                if from + bytes <= last {
                    assert!(zeroed(from, bytes).await.is_err(), "{bytes} bytes of zeros at {from}");
                }
            }
        }
        // RocksDB skips zeros where a record should begin, and the rest of their block, without an error.
        for begin in [begins[1], begins[SMALL_ENTRIES / 2], begins[SMALL_ENTRIES - 2]] {
            let refused = zeroed(begin, SMALL_BYTES).await.unwrap_err().to_string();
            assert!(refused.contains("--join"), "{refused}");
        }
        // The damage reaches the end of the log, but the record before it is not the last one.
        let from = (begins[SMALL_ENTRIES - 20] / PAGE_BYTES + 1) * PAGE_BYTES;
        assert!(!begins.contains(&from), "choose another page");
        let refused = last_after(&dir, |log| log[from..].fill(0)).await;
        assert!(refused.is_err(), "zeros from {from} to the end");
    });
}

#[test]
fn torn_small_write_is_cut_off_wherever_it_begins() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("log");
    TypeConfig::run(async move {
        let begins = write_entries(&dir, SMALL_ENTRIES as u64, SMALL_BYTES).await;
        let whole = fs::read(wal_of(&dir)).unwrap();
        let crosses = |index: usize, bytes: usize| begins[index] / bytes != (begins[index + 1] - 1) / bytes;
        let mut crossing = 0;
        for index in 1..begins.len() - 1 {
            // The entries that cross the border of a page are the difficult ones.
            if !crosses(index, PAGE_BYTES) && index % 20 != 0 {
                continue;
            }
            let (begin, end) = (begins[index], begins[index + 1]);
            let border = (begin / PAGE_BYTES + 1) * PAGE_BYTES;
            // The last write ends here. Its first page, its last page or both did not reach the disk.
            for lost in [begin..border.min(end), border.min(end)..end, begin..end] {
                // A few zeros at the end of a block belong to no record.
                if whole[lost.clone()].iter().all(|byte| *byte == 0) {
                    continue;
                }
                crossing += u32::from(lost.start == border);
                let last = last_after(&dir, |log| {
                    log.truncate(end);
                    log[lost.clone()].fill(0);
                });
                assert_eq!(last.await.unwrap(), index as u64 - 1, "lost: {lost:?}");
            }
        }
        assert!(crossing >= 5, "only {crossing} writes lost a second page");
    });
}

#[tokio::test]
async fn only_a_current_leader_that_lacks_committed_entries_stops_a_master() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path()).unwrap();
    log.save_vote(&Vote::new_committed(3, 1)).await.unwrap();
    log.save_committed(Some(entry(5).log_id)).await.unwrap();
    let check = |term| {
        let replacement = LogId::new(LogLeader::new(term), 5);
        log.shared()
            .check_leader_has_committed_entries(&Vote::new_committed(term, 2), [replacement].into_iter())
    };
    assert!(check(2).is_ok(), "the late message of a deposed leader");
    assert!(check(4).is_err());
}
