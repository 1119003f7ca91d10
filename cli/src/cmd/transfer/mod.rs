//! The commands that copy the data of files to and from the cluster.
//!
//! May use: `namespace`.

pub(crate) mod append;
pub(crate) mod cat;
pub(crate) mod get;
pub(crate) mod progress;
pub(crate) mod put;
pub(crate) mod resume;
