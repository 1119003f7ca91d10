//! The bytes in a data directory, and their checksums (docs/develop/formats.md).
//!
//! May use: `files`, `types`.

pub(crate) mod checksums;
pub(crate) mod health;
pub(crate) mod identity;
pub(crate) mod records;
pub(crate) mod second_copy;
pub(crate) mod stamp_history;
pub(crate) mod table;
