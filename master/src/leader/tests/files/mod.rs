//! Tests of operations on files that take more than one command.

pub(crate) mod conditions;
pub(crate) mod large_snapshot;
pub(crate) mod snapshot;
pub(crate) mod truncate;
pub(crate) mod unlink;
