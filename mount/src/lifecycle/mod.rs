//! Start, replacement and end of a mount, and the local directory to which it is attached.
//!
//! May use: `statistics`, `attributes`, `errno`, `fuse`, `locks`, `mount_table`, `open_files`, `operations`, `options`, `unsaved_on_disk`.

mod attach;
pub(crate) mod mount_point;
pub(crate) mod start_and_stop;
