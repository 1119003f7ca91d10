//! Lets clients write: leases, their primaries, and the copy that a shared chunk needs first.

pub(crate) mod client_leases;
pub(crate) mod copy_on_write;
pub(crate) mod primaries;
pub(crate) mod writers;
