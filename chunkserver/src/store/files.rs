//! All disk access of the store goes through these traits. Tests and the simulation replace the real file system
//! with one in memory that can lose power (`gfs-memory-files`).

pub(crate) use gfs_proto::files::{File, Files, Lock, Open, RealFiles, Space};

/// The whole content of a file.
pub(super) fn read_all(file: &dyn File) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?).unwrap_or(usize::MAX)];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}
