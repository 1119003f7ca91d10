//! Lets clients write: leases, their primaries, and the copy that a shared chunk needs first.
//!
//! May use: `grants`, `shared`.

pub(crate) mod client_leases;
pub(crate) mod copy_on_write;
pub(crate) mod primaries;
pub(crate) mod writers;
