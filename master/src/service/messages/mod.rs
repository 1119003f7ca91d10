//! Converts between protobuf messages and our own types, for all services.
//!
//! May use: nothing beside it.

pub(crate) mod attributes;
pub(crate) mod convert;
pub(crate) mod refusal;
