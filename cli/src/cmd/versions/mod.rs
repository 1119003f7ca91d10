//! What commands do with old versions and object locks (docs/use/versions.md).
//!
//! May use: nothing beside it.

pub(crate) mod list;
pub(crate) mod remove;

pub(crate) mod retain;
pub(crate) mod settings;
