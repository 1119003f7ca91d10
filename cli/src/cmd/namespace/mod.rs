//! The commands that make, rename, remove and restore names.
//!
//! May use: `versions`.

pub(crate) mod ln;
pub(crate) mod mkdir;
pub(crate) mod mv;
pub(crate) mod rm;
pub(crate) mod snapshot;
pub(crate) mod trash;
pub(crate) mod undelete;
