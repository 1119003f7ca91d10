//! Looks for damaged table files before a master starts. RocksDB finds the damage only when it reads that part, and until then the
//! master would look healthy. An operator might then remove another master, and leave the group without a working majority.

use std::collections::BTreeSet;
use std::io;

use rocksdb::{DB, ReadOptions};

use super::failure::damage_error;
use super::store::column_family;

/// Larger databases are not read, because that would delay each start. The self-checks read the state later.
const READ_BYTES_MAX: usize = 32 << 20;

/// Compares the length of each table file with the manifest, and verifies the checksums of all rows if there are few.
pub(crate) fn check_tables(db: &DB) -> io::Result<()> {
    let files = db.live_files().map_err(io::Error::other)?;
    for file in &files {
        let path = db.path().join(file.name.trim_start_matches('/'));
        // A compaction may have removed the file since it was listed.
        let length = std::fs::metadata(&path).map_or(file.size as u64, |found| found.len());
        if length != file.size as u64 {
            let path = path.display();
            return Err(damage_error(format!(
                "{path} is damaged: it has {length} bytes instead of {}",
                file.size
            )));
        }
    }
    if files.iter().map(|file| file.size).sum::<usize>() > READ_BYTES_MAX {
        return Ok(());
    }
    let families: BTreeSet<_> = files.iter().map(|file| &file.column_family_name).collect();
    for family in families {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mut rows = db.raw_iterator_cf_opt(column_family(db, family)?, options);
        rows.seek_to_first();
        while rows.valid() {
            rows.next();
        }
        rows.status().map_err(io::Error::other)?;
    }
    Ok(())
}
