//! Durations and dates as the milliseconds that messages carry.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) fn to_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn to_epoch_ms(date: SystemTime) -> u64 {
    to_ms(date.duration_since(UNIX_EPOCH).unwrap_or_default())
}
