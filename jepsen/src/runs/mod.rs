//! Runs of workloads under faults: one run, a matrix of runs, and their totals.
//!
//! May use: `all_files`, `check`, `cold_files`, `history`, `hosts`, `interfaces`, `nemesis`, `report`, `workload`.

pub(crate) mod converge;
pub(crate) mod ledger;
pub(crate) mod matrix;
pub(crate) mod parallel;
pub(crate) mod runner;
pub(crate) mod scale;
