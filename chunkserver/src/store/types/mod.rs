//! The values that callers give to the store and get from it.
//!
//! May use: `paths`.

pub(crate) mod content;
pub(crate) mod error;
pub(crate) mod options;
pub(crate) mod permission_hint;
pub(crate) mod piece_kind;
pub(crate) mod request_ids;
pub(crate) mod ticket;
