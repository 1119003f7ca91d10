//! All disk access of the store goes through these traits. Tests and the simulation replace the real file system
//! with one in memory that can lose power (`gfs-memory-files`).

use std::io;
use std::path::Path;
use std::sync::Arc;

pub(crate) use gfs_proto::files::{File, Files, Lock, Open, RealFiles, Space};

/// The whole content of a file.
pub(super) fn read_all(file: &dyn File) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?).unwrap_or(usize::MAX)];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Opens a file that may be absent. It counts as absent only if the directory doesn't list it: a filesystem in trouble
/// can say "not found" of a file that is there.
pub(super) fn open_if_listed(
    files: &dyn Files,
    directory: &Path,
    name: &str,
) -> io::Result<Option<Arc<dyn File>>> {
    match files.open(&directory.join(name), Open::Existing) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if files.list(directory)?.iter().any(|listed| listed == name) { Err(error) } else { Ok(None) }
        }
        opened => opened.map(Some),
    }
}
