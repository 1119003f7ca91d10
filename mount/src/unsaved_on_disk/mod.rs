//! Changes that a mount could not save before it exited. They stay on the local disk until the next mount stores
//! them.
//!
//! May use: `attributes`, `errno`, `groups`.

pub(crate) mod format;
pub(crate) mod restore;
