//! The calls of [`Gfs`](super::Gfs) for names and attributes.
//!
//! May use: `content`, `error`, `file`, `version`.

pub(super) mod change_attributes;
pub(super) mod create;
pub(super) mod list;
pub(super) mod remove;
