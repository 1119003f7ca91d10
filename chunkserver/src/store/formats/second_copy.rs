//! Second copies of the small files without which no replica of a disk can be used: `identity` and the tables.
//!
//! A copy has the name of its file and `.copy`. It is used only if the file is missing, damaged or unreadable, and has the same checksums. So it
//! is written without a sync, and only if there is room. Older releases ignore it.

use std::io;
use std::path::{Path, PathBuf};

use crate::store::files::{Files, Open};
use crate::store::types::error::{Error, Result};

pub(crate) const SUFFIX: &str = ".copy";
const PIECE_BYTES: usize = 64 << 10;
/// A copy leaves this many times its size free. Twice the size of the tables is kept free for the next ones.
const ROOM_FACTOR: u64 = 4;
/// The last inodes are needed for the log and the next table.
const FREE_INODES_MIN: u64 = 64;

fn path_of_copy(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(SUFFIX);
    name.into()
}

/// Call this before a file is replaced, and sync the directory: an outdated copy must not come back.
pub(crate) fn remove(files: &dyn Files, path: &Path) -> io::Result<()> {
    match files.remove(&path_of_copy(path)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Copies a file that is durable. A failure leaves it without a copy.
pub(crate) fn write(files: &dyn Files, path: &Path) {
    if let Err(error) = try_write(files, path) {
        tracing::debug!(path = %path.display(), %error, "could not write a second copy");
        remove(files, path).unwrap_or_default();
    }
}

fn try_write(files: &dyn Files, path: &Path) -> io::Result<()> {
    let from = files.open(path, Open::Existing)?;
    let (length, space) = (from.len()?, files.space(path.parent().unwrap_or(path))?);
    if space.free_bytes < length.saturating_mul(ROOM_FACTOR)
        || space.free_inodes.is_some_and(|free| free < FREE_INODES_MIN)
    {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let to = files.open(&path_of_copy(path), Open::Create)?;
    let mut piece = vec![0; PIECE_BYTES];
    for offset in (0..length).step_by(PIECE_BYTES) {
        let read = from.read_at(&mut piece, offset)?;
        to.write_at(&piece[..read], offset)?;
    }
    to.set_len(length)
}

/// Reads a file, or else its copy. If both fail, the error is that of the file.
pub(crate) fn read_either<T>(path: &Path, mut read: impl FnMut(&Path) -> Result<T>) -> Result<T> {
    match read(path) {
        Err(error @ (Error::Damaged { .. } | Error::DiskFailed { .. })) => {
            let found = read(&path_of_copy(path)).map_err(|_| error.clone())?;
            tracing::warn!(path = %path.display(), %error, "damaged file found: using its second copy");
            Ok(found)
        }
        other => other,
    }
}
