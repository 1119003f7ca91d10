//! Tests of totals, quotas, owners and modes.

pub(crate) mod directory_sums;
pub(crate) mod permissions;
pub(crate) mod quotas;
