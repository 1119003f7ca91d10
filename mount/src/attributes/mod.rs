//! Attributes as values: their form for the kernel, the changes that programs ask for, and what the token of the
//! mount may do with an entry.
//!
//! May use: `errno`.

pub(crate) mod conversion;
pub(crate) mod token_rights;
pub(crate) mod update;
