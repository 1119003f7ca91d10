//! Durations and dates as the milliseconds that messages carry.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) fn to_ms(time: Duration) -> u64 {
    to_millis(time)
}

pub(crate) fn to_epoch_ms(date: SystemTime) -> u64 {
    to_ms(date.duration_since(UNIX_EPOCH).unwrap_or_default())
}
