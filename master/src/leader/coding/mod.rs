//! Finds the chunks that are not stored as their directories say, and has them coded or turned back into replicas. The
//! conversions themselves are grants.
//!
//! May use: `grants`, `repair`, `shared`.

pub(crate) mod coder;
mod judge;
mod pass;
mod queue;
mod wanted;
