//! The parts that the commands which copy trees share.
//!
//! May use: `exit`, `files`, `values`.

pub(crate) mod content;
pub(crate) mod filter;
pub(crate) mod hard_links;
pub(crate) mod holes;
pub(crate) mod meter;
pub(crate) mod preserve;
pub(crate) mod tree;
pub(crate) mod xattrs;
