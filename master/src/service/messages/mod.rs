//! Converts between protobuf messages and our own types, for all services.

pub(crate) mod attributes;
pub(crate) mod convert;
pub(crate) mod refusal;
