//! The calls of [`Gfs`](super::Gfs) for names and attributes.
//!
//! May use: `content`, `error`, `file`, `version`, `volume`.

pub(super) mod change_attributes;
pub(super) mod copy;
pub(super) mod create;
pub(super) mod extended_attributes;
pub(super) mod list;
mod lookup;
pub(super) mod remove;
pub(super) mod rename;
pub(super) mod versions;
