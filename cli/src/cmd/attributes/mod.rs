//! The commands that change the attributes and settings of files and directories.
//!
//! May use: `versions`.

pub(crate) mod bucket;
pub(crate) mod chmod;
pub(crate) mod chown;
mod coding;
mod kept_data;
pub(crate) mod recursive_change;
pub(crate) mod set;
pub(crate) mod tag;
pub(crate) mod touch;
pub(crate) mod truncate;
