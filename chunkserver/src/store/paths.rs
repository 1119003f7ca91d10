//! Where the chunk files and packs are in a data directory.

use std::path::{Path, PathBuf};

use gfs_proto::id::ChunkHandle;

pub(crate) fn chunk_directory(directory: &Path) -> PathBuf {
    directory.join("chunks")
}
pub(crate) fn chunk_file_name(handle: ChunkHandle, generation: u64) -> String {
    format!("{:016x}-{generation:x}", handle.raw())
}

pub(crate) fn pack_directory(directory: &Path) -> PathBuf {
    directory.join("packs")
}
pub(crate) fn pack_path(directory: &Path, pack: u64) -> PathBuf {
    pack_directory(directory).join(format!("{pack:x}"))
}

/// The store ignores files with this extension.
pub(crate) const KEPT_EXTENSION: &str = "kept";
