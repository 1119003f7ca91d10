//! Jepsen-style tests: clients of a real cluster record the answers that they get while faults happen, and
//! checkers judge the record.
//!
//! A run is a cluster of real processes, a workload and faults (`runner`). It leaves a history, which a pure
//! checker (`check`) judges at once or later. `README.md` beside this crate explains the method.

#![allow(deprecated, reason = "these tests show that the older calls of the SDK still work")]

mod all_files;
mod bit_rot;
mod check;
mod converge;
mod doors;
mod export;
mod fail_point_sweep;
mod flaky_network;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod history;
mod holders;
mod hosts;
mod injected_faults;
mod ledger;
mod matrix;
mod measure_failover;
mod measure_growth;
mod measure_repair;
mod measure_stop;
mod nemesis;
mod outcome;
mod power_cuts;
mod recorder;
mod report;
mod restore;
mod runner;
mod timeline;
mod units;
mod verdict;
mod workload;

// With these functions the simulation deletes the directories that killed simulations have left.
pub use gfs_tests::{name_of_this_process, remove_leftovers};

pub use bit_rot::{RotReport, rot};
pub use check::lease::check as check_leases;
pub use export::{Format, export};
pub use fail_point_sweep::{ACTIONS, Cell, Sweep, sweep};
pub use history::{Event, Operation, pair_up};
pub use hosts::{Needs, Placement, Site};
pub use ledger::{Ledger, Sum, tally};
pub use matrix::{Mixes, Strikes, cells, mixes};
pub use measure_failover::{Loss, Measured, Subject, WaitLimits, measure};
pub use measure_growth::{Grown, grow};
pub use measure_repair::{RepairPlan, Repaired, repair};
pub use measure_stop::{Stalls, StopPlan, stop};
pub use nemesis::{FAULTS, Fault};
pub use outcome::{Outcome, Refusal};
pub use power_cuts::{PowerReport, Promise, power};
pub use report::report;
pub use restore::{RestoreReport, restore};
pub use runner::{Plan, check_file, run};
pub use units::parse_time;
pub use verdict::{Validity, Verdict};
pub use workload::{Load, STANDING_VOLUMES_MAX, Scene, WORKLOADS, Workload, all_workloads};
