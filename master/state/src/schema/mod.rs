//! The types of the state and their bytes: commands, replies, tables and rows. Logs and disks hold these bytes, so
//! they may grow but never change (docs/develop/formats.md).
//!
//! May use: nothing beside it.

pub mod access;
pub mod actor;
pub mod address;
pub mod attributes;
pub mod checks;
pub mod codec;
pub mod coding_rule;
pub mod command;
pub mod events;
pub mod file_versions;
pub mod format;
pub mod forms;
pub mod locks;
pub mod reply;
pub mod share_links;
pub mod table;
pub mod volumes;

pub use file_versions as editions;
