//! Checks the rules of STYLE.md that no lint checks. It reads the sources as text, so `make verify` can run it before
//! anything else is compiled.

#![cfg(test)]

mod aliases;

#[allow(unreachable_pub, reason = "the file is public in its own crate")]
#[path = "../../../proto/transport/src/fault/list.rs"]
mod fail_points;
mod features;
mod fuzzing;
mod layers;
mod metrics;
mod test_suite;
mod tidy;
