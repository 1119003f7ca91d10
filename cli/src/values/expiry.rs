//! When a token or an S3 key expires, as people type and read it.

use std::time::{Duration, SystemTime};

use gfs_proto::access::expiry::WARNING_PERIOD;
use gfs_proto::text::show_rough_duration;

use crate::values::date::show_date;
use crate::values::retention::RetentionEnd;

/// A later date is a typing error.
const LIFETIME_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The value of `--expires`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Expiry {
    /// `None` for never.
    pub(crate) date: Option<SystemTime>,
}

impl Expiry {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::parse_at(text.trim(), SystemTime::now())
    }

    fn parse_at(text: &str, now: SystemTime) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("never") {
            return Ok(Self { date: None });
        }
        match RetentionEnd::parse(text).map_err(|error| format!("{error}, or never"))?.after(now) {
            Some(date) if date <= now => {
                Err(format!("{text:?} is in the past: write a later date, or a time such as 90d"))
            }
            Some(date) if date <= now + LIFETIME_MAX => Ok(Self { date: Some(date) }),
            Some(_) | None => Err(format!("{text:?} is over 100 years away: write `never` for no expiry")),
        }
    }
}

/// The value of `--expires` for an S3 key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyExpiry {
    Own(Expiry),
    /// When the token of the key's user expires.
    WithUser,
}

impl KeyExpiry {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("with-user") {
            Ok(Self::WithUser)
        } else {
            Expiry::parse(text).map(Self::Own)
        }
    }

    /// The key's own date.
    pub(crate) fn date(self) -> Option<SystemTime> {
        match self {
            Self::Own(expiry) => expiry.date,
            Self::WithUser => None,
        }
    }
}

/// `expires 2030-12-31 00:00:00 UTC, in 90 days`. Capitals mark what needs attention.
pub(crate) fn show_expiry(date: Option<SystemTime>, now: SystemTime) -> String {
    let Some(date) = date else { return "never expires".to_owned() };
    let (shown, left) = (show_date(date), date.duration_since(now).unwrap_or_default());
    if left.is_zero() {
        return format!("EXPIRED {shown} UTC");
    }
    let verb = if left <= WARNING_PERIOD { "EXPIRES" } else { "expires" };
    format!("{verb} {shown} UTC, in {}", show_rough_duration(left))
}

/// The end of a line about a token or key; empty if it never expires.
pub(crate) fn expiry_suffix(date: Option<SystemTime>) -> String {
    if date.is_some() { format!("; {}", show_expiry(date, SystemTime::now())) } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_a_time_a_future_date_or_never() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(86_400);
        let shown = |text: &str| Expiry::parse_at(text, now).map(|expiry| show_expiry(expiry.date, now));
        assert_eq!(shown("90d").unwrap(), "expires 1970-04-02 00:00:00 UTC, in 90 days");
        assert_eq!(shown("1970-01-05").unwrap(), "EXPIRES 1970-01-05 00:00:00 UTC, in 3 days");
        assert_eq!(shown("Never").unwrap(), "never expires");
        assert_eq!(show_expiry(Some(now), now), "EXPIRED 1970-01-02 00:00:00 UTC");
        for refused in ["", "0d", "90", "3m", "-1d", "1970-01-01", "101y", "4000000000y"] {
            assert!(shown(refused).is_err(), "{refused}");
        }
    }
}
