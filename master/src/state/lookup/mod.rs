//! Reads the state, and decides what a user may see and do. Nothing here changes a row.

pub mod checksum;
pub mod find;
pub(crate) mod frozen;
pub mod holders;
pub mod path_permissions;
pub mod path_walk;
pub mod permissions;
pub mod read;
