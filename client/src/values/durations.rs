//! Dates as the milliseconds that messages carry.

use std::time::{SystemTime, UNIX_EPOCH};

use gfs_types::time::to_millis;

pub(crate) fn to_epoch_ms(date: SystemTime) -> u64 {
    to_millis(date.duration_since(UNIX_EPOCH).unwrap_or_default())
}
