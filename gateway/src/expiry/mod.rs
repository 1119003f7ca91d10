//! Carries out the lifecycles of buckets. Once a day, and after its rules have changed, a bucket gets a *run*: one
//! gateway goes through its uploads, objects and older versions, and removes those that have expired.
//!
//! May use: `auth`, `error`, `lifecycle`, `mapping`, `operations`, `settings`, `storage`.

mod objects;
mod pace;
mod record;
pub(crate) mod schedule;
mod turn;
mod uploads;
mod versions;
mod walk;

pub use record::{Run, Runs, runs_of};
