//! What the mount remembers about names and attributes, and what it knows about the caches of the kernel.
//!
//! May use: `attributes`, `errno`.

pub(crate) mod directory_cache;
pub(crate) mod entry_paths;
pub(crate) mod kernel_invalidation;
pub(crate) mod kernel_names;
pub(crate) mod pinned_files;
mod sent_names;
pub(crate) mod timeouts;
