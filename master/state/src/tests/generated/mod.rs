//! Tests with random commands.

pub(crate) mod against_kernel;
pub(crate) mod against_model;
pub(crate) mod invariants;
pub(crate) mod snapshots_against_model;
