//! The operations on a replica, from its creation to its deletion.
//!
//! May use: `disk`, `files`, `formats`, `log`, `paths`, `types`.

pub(crate) mod adopt;
pub(crate) mod apply;
pub(crate) mod bulk;
pub(crate) mod copy;
pub(crate) mod deletions;
pub(crate) mod draft;
pub(crate) mod forget_sessions;
pub(crate) mod lent_blocks;
pub(crate) mod life_cycle;
pub(crate) mod long_draft;
pub(crate) mod prefetch;
pub(crate) mod read;
pub(crate) mod replacement;
mod shards;
pub(crate) mod shared_files;
pub(crate) mod stage;
mod unpack;
pub(crate) mod verify;
