//! When to act again: the one backoff, the one rate limiter and the one estimator of latency in gfs.
//!
//! All are plain values that are told the time, so they behave alike under real and simulated clocks. The crate has no
//! dependencies, so that the Kubernetes controller can use it too.

mod backoff;
mod latency;
mod moment;
mod rate_limiter;

pub use backoff::ExponentialBackoff;
pub use latency::{AvoidedPeers, LatencyEstimator, late_limit, slow_limit};
pub use moment::Moment;
pub use rate_limiter::{RateLimiter, time_for};
