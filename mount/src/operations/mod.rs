//! Carries out the calls of the kernel on names and attributes. `tree` has the state that they share.
//!
//! May use: `attributes`, `caches`, `callers`, `errno`, `groups`, `killed`, `open_files`, `options`, `unsaved_on_disk`.

pub(crate) mod create;
mod directory_delegations;
mod distrust;
pub(crate) mod free_space;
mod lookup;
mod open;
pub(crate) mod readdir;
mod remove;
mod rename;
mod set_attributes;
mod stale_names;
pub(crate) mod tree;
mod volume_tops;
mod xattr;
