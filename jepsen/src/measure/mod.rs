//! Measurements of failover, repair, rebalancing and planned stops.
//!
//! May use: `hosts`, `runs`.

pub(crate) mod failover;
pub(crate) mod growth;
pub(crate) mod repair;
pub(crate) mod stop;
pub(crate) mod units;
