//! Jepsen-style tests: clients of a real cluster record the answers that they get while faults happen, and
//! checkers judge the record.
//!
//! A run is a cluster of real processes, a workload and faults (`runs`). It leaves a history, which a pure
//! checker (`check`) judges at once or later. `README.md` beside this crate explains the method.

mod all_files;
mod check;
mod cold_files;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod history;
mod hosts;
mod interfaces;
mod measure;
mod nemesis;
mod report;
mod runs;
mod scenarios;
mod workload;

// With these functions the simulation deletes the directories that killed simulations have left.
pub use gfs_tests::{name_of_this_process, remove_leftovers};

pub use check::lease::check as check_leases;
pub use cold_files::ColdFiles;
pub use history::outcome::{Outcome, Refusal};
pub use history::verdict::{Validity, Verdict};
pub use history::{Event, Operation, pair_up};
pub use hosts::{Needs, Placement, Site};
pub use measure::failover::{Loss, Measured, Subject, WaitLimits, measure};
pub use measure::growth::{Grown, grow};
pub use measure::repair::{RepairPlan, Repaired, repair};
pub use measure::stop::{Stalls, StopPlan, stop};
pub use measure::units::parse_time;
pub use nemesis::{FAULTS, Fault};
pub use report::export::{Format, export};
pub use report::report;
pub use runs::ledger::{Ledger, Sum, tally};
pub use runs::matrix::{Mixes, Strikes, cells, missing_prerequisites, mixes, one_in};
pub use runs::parallel::run_in_processes;
pub use runs::runner::{CONVERSIONS, Plan, check_file, run, run_at_least};
pub use runs::scale::scale_of_seed;
pub use scenarios::bit_rot::{RotReport, RotSpread, rot, rot_with};
pub use scenarios::disk_errors::{DiskErrorCase, DiskErrorPlan, DiskErrorReport, disk_errors};
pub use scenarios::fail_point_sweep::{ACTIONS, Cell, Sweep, sweep};
pub use scenarios::lost_masters::{LostMastersReport, lost_masters};
pub use scenarios::power_cuts::{PowerReport, Promise, power};
pub use scenarios::restore::{RestoreReport, restore};
pub use scenarios::shard_rot::rot_shards;
pub use scenarios::soak::{SoakPlan, SoakReport, soak};
pub use workload::{Load, STANDING_VOLUMES_MAX, Scene, WORKLOADS, Workload, all_workloads};
