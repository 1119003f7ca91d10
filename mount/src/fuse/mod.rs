//! The FUSE protocol: takes the calls of the kernel, passes them to the operations, and sends the replies.
//!
//! May use: `attributes`, `caches`, `errno`, `killed`, `locks`, `open_files`, `operations`, `statistics`.

pub(crate) mod capabilities;
mod directory_reply;
pub(crate) mod dispatch;
mod flags;
mod handler;
mod lock_calls;
mod reply;
