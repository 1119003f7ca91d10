//! The masters check themselves: the leader compares their states, and stops all deletions if they differ or break an
//! invariant (docs/develop/protocol.md, Self-checks).
//!
//! May use: `shared`.

pub(crate) mod clearance;
mod comparison;
pub(crate) mod rounds;
mod verdict;
