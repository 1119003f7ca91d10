//! Tests of totals, quotas, owners and modes.

mod change_all;
mod confinement;
pub(crate) mod directory_sums;
pub(crate) mod permissions;
mod private_directories;
pub(crate) mod quotas;
