//! Reads the state, and decides what a user may see and do. Nothing here changes a row.
//!
//! May use: `schema`.

pub mod checksum;
pub mod chunk_rows;
pub mod coding_rules;
pub mod confinement;
pub mod cut;
pub mod deleted_chunks;
pub mod events;
pub mod file_version_list;
pub mod file_versions;
pub mod find;
pub mod frozen;
pub mod holders;
pub mod locks;
pub mod path_permissions;
pub mod path_walk;
pub mod permissions;
pub mod read;
pub mod share_links;
pub mod small_trees;
pub mod trash_index;
pub mod user_access;
pub mod volumes;
