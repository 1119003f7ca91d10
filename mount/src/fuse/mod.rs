//! The FUSE protocol: takes the calls of the kernel, passes them to the operations, and sends the replies.
//!
//! May use: `statistics`, `attributes`, `caches`, `errno`, `open_files`, `operations`.

pub(crate) mod capabilities;
mod directory_reply;
mod flags;
pub(crate) mod handler;
mod reply;
