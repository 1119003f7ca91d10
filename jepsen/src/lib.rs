//! Jepsen-style tests: clients of a real cluster record the answers that they get while faults happen, and
//! checkers judge the record.
//!
//! A run is a cluster of real processes, a workload and faults (`runner`). It leaves a history, which a pure
//! checker (`check`) judges at once or later. `README.md` beside this crate explains the method.

#![allow(deprecated, reason = "these tests show that the older calls of the SDK still work")]

mod check;
mod converge;
mod doors;
mod export;
mod flaky;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod grow;
mod history;
mod hosts;
mod inside;
mod ledger;
mod matrix;
mod measure;
mod nemesis;
mod outcome;
mod power;
mod recorder;
mod repair;
mod report;
mod restore;
mod rot;
mod runner;
mod stop;
mod sweep;
mod timeline;
mod units;
mod verdict;
mod workload;

// With these functions the simulation deletes the directories that killed simulations have left.
pub use gfs_tests::{name_of_this_process, remove_leftovers};

pub use check::lease::check as check_leases;
pub use export::{Format, export};
pub use grow::{Grown, grow};
pub use history::{Event, Operation, pair_up};
pub use hosts::{Placement, Site};
pub use ledger::{Ledger, Sum, tally};
pub use matrix::{Mixes, Strikes, cells, mixes};
pub use measure::{Loss, Measured, Subject, WaitLimits, measure};
pub use nemesis::{FAULTS, Fault, Needs};
pub use outcome::{Outcome, Refusal};
pub use power::{PowerReport, Promise, power};
pub use repair::{RepairPlan, Repaired, repair};
pub use report::report;
pub use restore::{RestoreReport, restore};
pub use rot::{RotReport, rot};
pub use runner::{Plan, check_file, run};
pub use stop::{Stalls, StopPlan, stop};
pub use sweep::{ACTIONS, Cell, Sweep, sweep};
pub use units::parse_time;
pub use verdict::{Validity, Verdict};
pub use workload::{Load, Scene, WORKLOADS, Workload};
