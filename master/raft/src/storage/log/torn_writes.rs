//! Checks the write-ahead log before RocksDB opens it: damage to synced records is refused, and the last write
//! is cut off if a power cut has torn it.
//!
//! RocksDB appends each batch to its write-ahead log and then syncs it. A power cut before the end of the
//! sync can leave the file at its new length with zeros in place of some pages. RocksDB can't tell this from
//! damage to synced records: it refuses to open in both cases, or skips the rest of a block without an error.
//! The writer syncs each record before it writes the next one. So only the last record can be torn. If a damaged
//! record is followed by another one, it had been synced, and the damage is not from a power cut.
//!
//! ```text
//! file     := block.. of 32 KiB, the last one shorter; fewer than 7 bytes at the end of a block stay unused
//! block    := fragment..
//! fragment := crc32c of kind and data, masked (4) length of data (2) kind (1) data      little-endian
//! kind     := 1 whole record | 2 first | 3 middle | 4 last fragment of a record
//! ```
//! One case is not detected: if synced records are zeroed up to the end of the log, that looks like a torn write.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use gfs_proto::files::none_if_absent;

use crate::storage::failure::{damaged_log_error, sync_file};

const LOG_TARGET: &str = "gfs_master::raft::storage::log::torn_writes";

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
/// The unit that a disk writes as a whole.
const SECTOR_BYTES: usize = 512;
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const LAST: u8 = 4;

/// The condition of a write-ahead log. Positions are in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WalCondition {
    Intact,
    /// Only the last record is damaged or incomplete; `intact` is the end of the record before it.
    EndDamaged {
        intact: u64,
    },
    /// Synced records are damaged from this position on.
    SyncedDamaged {
        at: u64,
    },
}

/// Checks the write-ahead logs in `dir`, and cuts off the end of the newest one if a power cut has torn it.
///
/// # Errors
/// A disk error; [`io::ErrorKind::InvalidData`] if synced records are damaged.
pub(super) fn check_and_repair(dir: &Path) -> io::Result<()> {
    let logs = find_logs(dir)?;
    for (at, path) in logs.iter().enumerate() {
        let is_newest = at + 1 == logs.len();
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        match check_records(&file, length)? {
            WalCondition::SyncedDamaged { at } => {
                let path = path.display();
                return Err(damaged_log_error(format!(
                    "{path} is damaged at byte {at}, although that part was synced to the disk: a crash can't explain this"
                )));
            }
            WalCondition::EndDamaged { intact } if is_newest && has_unwritten_sector(&file, intact)? => {
                truncate_file(path, intact, length)?;
            }
            // Leave other damage at the end to RocksDB: it ignores an incomplete record, and refuses a damaged one.
            WalCondition::EndDamaged { .. } | WalCondition::Intact => {}
        }
    }
    Ok(())
}

fn truncate_file(path: &Path, intact: u64, length: u64) -> io::Result<()> {
    tracing::warn!(
        target: LOG_TARGET,
        path = %path.display(),
        intact,
        removed_bytes = length - intact,
        "removing the last write of the log: a power cut interrupted it before it was synced"
    );
    let file = File::options().write(true).open(path)?;
    file.set_len(intact)?;
    sync_file(&file)
}

/// The write-ahead logs that are not empty, the newest last.
fn find_logs(dir: &Path) -> io::Result<Vec<PathBuf>> {
    // At the first start, RocksDB creates the directory.
    let Some(items) = none_if_absent(dir, fs::read_dir(dir))? else { return Ok(Vec::new()) };
    let mut logs = Vec::new();
    for item in items {
        let item = item?;
        let name = item.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".log")?.parse::<u64>().ok());
        if let Some(number) = number
            && item.metadata()?.len() > 0
        {
            logs.push((number, item.path()));
        }
    }
    logs.sort_unstable();
    Ok(logs.into_iter().map(|(_, path)| path).collect())
}

/// Reads a write-ahead log of this length and checks all its records.
fn check_records(mut log: impl Read, length: u64) -> io::Result<WalCondition> {
    let mut intact = 0;
    let mut damage = None;
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    for start in (0..length).step_by(BLOCK_BYTES) {
        block.clear();
        log.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block)?;
        let mut at = 0;
        // Whether a fragment starts at `at`. After damage this is unknown until the next intact fragment, because
        // the length of the damaged one may be wrong.
        let mut is_start = true;
        while let Some(header) = block.get(at..).and_then(|rest| rest.first_chunk::<HEADER_BYTES>()) {
            let position = start + at as u64;
            let kind = header[HEADER_BYTES - 1];
            let is_plausible = is_start || (WHOLE..=LAST).contains(&kind);
            let Some(next) = is_plausible.then(|| end_of_intact_fragment(&block, at)).flatten() else {
                let damaged_at = *damage.get_or_insert(position);
                if is_start && has_later_records(*header, position, length) {
                    return Ok(WalCondition::SyncedDamaged { at: damaged_at });
                }
                (at, is_start) = (at + 1, false);
                continue;
            };
            match damage {
                None if matches!(kind, WHOLE | LAST) => intact = start + next as u64,
                Some(at) if matches!(kind, WHOLE | FIRST) => return Ok(WalCondition::SyncedDamaged { at }),
                None | Some(_) => {}
            }
            (at, is_start) = (next, true);
        }
    }
    Ok(if damage.is_some() { WalCondition::EndDamaged { intact } } else { WalCondition::Intact })
}

/// The end of the fragment that starts at `at`, if its checksum matches.
fn end_of_intact_fragment(block: &[u8], at: usize) -> Option<usize> {
    let [c0, c1, c2, c3, l0, l1, _] = *block.get(at..)?.first_chunk::<HEADER_BYTES>()?;
    let end = at + HEADER_BYTES + usize::from(u16::from_le_bytes([l0, l1]));
    let checked = block.get(at + HEADER_BYTES - 1..end)?;
    (mask_crc(crc32c::crc32c(checked)) == [c0, c1, c2, c3]).then_some(end)
}

/// Whether the log continues after the record that ends with this damaged fragment. False if the header may
/// be incomplete: a torn write can lose a part of a header that lies in two sectors.
fn has_later_records([.., l0, l1, kind]: [u8; HEADER_BYTES], position: u64, length: u64) -> bool {
    let header_bytes = HEADER_BYTES as u64;
    let sector_bytes = SECTOR_BYTES as u64;
    let is_in_one_sector = position % sector_bytes + header_bytes <= sector_bytes;
    let end = position + header_bytes + u64::from(u16::from_le_bytes([l0, l1]));
    is_in_one_sector && matches!(kind, WHOLE | LAST) && end < length
}

/// Whether a sector after byte offset `intact` is all zeros. That shows a torn write, not flipped bits.
fn has_unwritten_sector(mut file: &File, intact: u64) -> io::Result<bool> {
    let block_bytes = BLOCK_BYTES as u64;
    let unused = block_bytes - intact % block_bytes;
    let from = if unused < HEADER_BYTES as u64 { intact + unused } else { intact };
    // Read from the start of the sector, so that the pieces below are aligned with sectors.
    let sector = from - from % SECTOR_BYTES as u64;
    let mut rest = Vec::new();
    file.seek(SeekFrom::Start(sector))?;
    file.read_to_end(&mut rest)?;
    let mut sectors = rest.chunks(SECTOR_BYTES);
    let is_unwritten = |sector: &[u8]| !sector.is_empty() && sector.iter().all(|byte| *byte == 0);
    let written = usize::try_from(from - sector).map_err(io::Error::other)?;
    let first = sectors.next().and_then(|first| first.get(written..)).unwrap_or_default();
    Ok(is_unwritten(first) || sectors.any(is_unwritten))
}

/// Masks a checksum, as RocksDB does with every checksum that it stores.
fn mask_crc(crc: u32) -> [u8; 4] {
    crc.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes()
}
