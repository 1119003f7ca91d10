//! The commands that show files and directories, and change nothing.
//!
//! May use: `versions`.

pub(crate) mod du;
pub(crate) mod entry_table;
pub(crate) mod find;
pub(crate) mod ls;
pub(crate) mod stat;
