//! What commands keep up to date beside names and chunks: the totals and quotas of directories, private
//! directories, and extended attributes.
//!
//! May use: `change`, `events`, `lookup`, `schema`.

pub mod directory_sums;
pub mod extended_attributes;
pub(crate) mod private_directories;
pub mod quota;
pub(crate) mod version_origins;
