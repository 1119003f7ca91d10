//! Reads the state, and decides what a user may see and do. Nothing here changes a row.
//!
//! May use: `schema`.

pub(crate) mod checksum;
pub(crate) mod chunk_rows;
pub(crate) mod coding_rules;
pub(crate) mod confinement;
pub(crate) mod cut;
pub(crate) mod deleted_chunks;
pub(crate) mod events;
pub(crate) mod file_version_list;
pub(crate) mod file_versions;
pub(crate) mod find;
pub(crate) mod frozen;
pub(crate) mod holders;
pub(crate) mod locks;
pub(crate) mod path_permissions;
pub(crate) mod path_walk;
pub(crate) mod permissions;
pub mod read;
pub(crate) mod small_trees;
pub(crate) mod trash_index;
pub mod volumes;
