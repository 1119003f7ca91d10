//! Builds the values of `--json` output.

use std::time::Duration;

pub(crate) fn to_millis(time: Duration) -> Option<u64> {
    u64::try_from(time.as_millis()).ok()
}

/// Messages have an empty text where JSON has `null`.
pub(crate) fn unless_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
