//! Settings of a store.

use gfs_proto::fault;
use gfs_proto::size::ChunkBytes;
use gfs_proto::work::Workers;

#[derive(Clone, Debug)]
pub struct Options {
    /// Largest chunk that is accepted.
    pub chunk_bytes_max: ChunkBytes,
    /// Length of a full segment of a log. The first segments are shorter.
    pub segment_bytes: u32,
    /// Maximum length of one log, in full segments.
    pub segments: u32,
    /// Space on each disk that chunks may not use. It is needed for new log segments and for tables.
    pub headroom_bytes: u64,
    /// Maximum number of chunk files kept open, on all disks together. If files have unsynced bytes, up to
    /// 16 times as many stay open, but at most a quarter of what the process may open.
    pub open_files: usize,
    /// Whether an empty directory is accepted as a new disk, although other directories have data. Otherwise
    /// the store does not open.
    pub add_directories: bool,
    /// Whether threads of the store or tasks of the async runtime write the log and sync the files.
    pub workers: Workers,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            chunk_bytes_max: ChunkBytes::DEFAULT,
            segment_bytes: u32::try_from(fault::tunable_value("segment_bytes", 64 << 20)).unwrap_or(u32::MAX),
            segments: 4,
            headroom_bytes: 512 << 20,
            open_files: 512,
            add_directories: false,
            workers: Workers::Threads,
        }
    }
}
