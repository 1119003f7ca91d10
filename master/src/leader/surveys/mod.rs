//! Counts that take a pass over all files or chunks: what the space is used for, and which machines the cluster depends on.
//!
//! May use: `shared`.

pub(crate) mod machines;
pub(crate) mod space;
