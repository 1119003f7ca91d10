//! Tests of grants that fail, are interrupted or leave servers out.

pub(crate) mod cut_off_primaries;
pub(crate) mod earlier_readers;
pub(crate) mod exclusion;
pub(crate) mod failed_attempts;
pub(crate) mod forms;
pub(crate) mod interrupted;
pub(crate) mod left_out;
pub(crate) mod older_replicas;
pub(crate) mod restored_forms;
