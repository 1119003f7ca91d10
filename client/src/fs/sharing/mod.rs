//! Share links, private directories, and what each user may read.
//!
//! May use: `connect`, `error`.

mod links;
mod readers;
mod shared_file;

pub use links::{NewShareLink, Share, ShareLink};
pub use readers::UserAccess;
pub use shared_file::SharedFile;
