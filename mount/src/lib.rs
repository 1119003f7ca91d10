//! Mounts a cluster, or a directory of it, as a file system of Linux.
//!
//! - `kernel` takes the calls of the kernel (FUSE) and answers them.
//! - `tree`, `directory`, `directory_cache` and `update` handle names and attributes.
//! - `files` has the files that programs use, and their handles. An `inode` is one of them: its `state` is the only source of
//!   what programs are told about it, `write_buffer` has its unsaved writes, and `ahead` reads ahead.
//! - `entry_names` knows the names of files for messages. `notices` tells the kernel what has changed on other hosts.
//! - `kernel_names` and `pins` let calls find a name that another host has just replaced.
//! - `claims` and `unannounced` handle new files that the masters don't know yet.
//! - `rights` knows what the mount's token may do.
//! - `mount` mounts and unmounts the file system. `mount_point`, `attach` and `table` know what is mounted where.
//! - `kept` and `restore` keep unsaved changes on the local disk at exit, and store them at the next mount.
//!
//! `docs/use/mount.md` lists the guarantees for programs.

mod ahead;
mod attach;
mod attributes;
mod claims;
mod directory;
mod directory_cache;
mod entry_names;
mod errno;
mod extents;
mod files;
#[cfg(test)]
mod fuzz;
mod inode;
mod kept;
mod kernel;
mod kernel_names;
mod memory;
mod mount;
mod mount_point;
mod notices;
mod options;
mod pins;
mod recent;
mod restore;
mod rights;
mod space;
mod state;
mod table;
mod tree;
mod unannounced;
mod update;
mod write_buffer;

pub use memory::MEMORY_BYTES_MIN;
pub use mount::{Mount, MountError};
pub use mount_point::{has_dead_mount, options_of_mount, remount};
pub use options::MountOptions;
