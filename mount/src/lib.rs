//! Mounts a cluster, or a directory of it, as a file system of Linux.
//!
//! `lifecycle` mounts the file system. A call of the kernel arrives in `fuse`. `operations` carries it out with the help of
//! `caches`, and `open_files` reads and writes the content of files. `locks` has `flock` and `fcntl`.
//!
//! `docs/use/mount.md` lists the guarantees for programs.

mod attributes;
mod caches;
mod callers;
mod errno;
mod fuse;
#[cfg(test)]
mod fuzz;
mod groups;
mod killed;
mod lifecycle;
mod locks;
mod memory_limit;
mod mount_table;
mod open_files;
mod operations;
mod options;
mod statistics;
mod unsaved_on_disk;

pub use lifecycle::mount_point::{has_dead_mount, options_of_mount, remount};
pub use lifecycle::start_and_stop::{Mount, MountError};
pub use memory_limit::MEMORY_BYTES_MIN;
pub use options::MountOptions;
pub use statistics::{MountStatistics, RequestStatistics, SlowRequest};

/// The extended attribute in which a mount tells which entry a path leads to: the id of the cluster, a space, and the id of the entry.
pub const IDENTITY_ATTRIBUTE: &str = "system.gfs.id";
