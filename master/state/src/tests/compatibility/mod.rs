//! Tests that stored bytes keep their meaning, and that damaged ones are refused.

pub(crate) mod damaged_bytes;
pub(crate) mod first_release;
pub(crate) mod golden_later_versions;
pub(crate) mod golden_version_1;
pub(crate) mod recorded_logs;
