//! Tests of totals, quotas, owners and modes.

mod change_all;
mod confinement;
pub(crate) mod directory_sums;
pub(crate) mod permissions;
pub(crate) mod quotas;
