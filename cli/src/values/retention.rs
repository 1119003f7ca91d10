//! Retentions and object locks, as people type and read them.

use std::time::{Duration, SystemTime};

use gfs_client::fs::{Attributes, DefaultRetention, ObjectLock, Retention, RetentionMode};
use gfs_proto::time::to_millis;

use crate::values::date::{TimeArgument, parse_date, show_date, to_unix_ms};
use crate::values::units::{parse_unambiguous_duration, show_duration};

/// As in S3, a year has 365 days.
const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// When a retention ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RetentionEnd {
    In(Duration),
    At(SystemTime),
}

impl RetentionEnd {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match (parse_period(text), parse_date(text)) {
            (Ok(period), _) => Ok(Self::In(period)),
            (_, Ok(TimeArgument::At(date))) => Ok(Self::At(date)),
            (Err(error), _) => Err(format!("{error}, or a date such as 2030-12-31")),
        }
    }

    pub(crate) fn after(self, now: SystemTime) -> Option<SystemTime> {
        match self {
            Self::In(period) => now.checked_add(period),
            Self::At(date) => Some(date),
        }
    }
}

fn parse_years(text: &str) -> Option<u32> {
    text.trim().strip_suffix('y')?.parse().ok()
}

/// Parses `30d` and `7y`.
pub(crate) fn parse_period(text: &str) -> Result<Duration, String> {
    let period =
        parse_years(text).map(|years| YEAR * years).or_else(|| parse_unambiguous_duration(text).ok());
    let period = period.filter(|period| !period.is_zero());
    period.ok_or_else(|| format!("{text:?} is not valid: write a time above 0, such as 12h, 30d or 7y"))
}

pub(crate) fn show_period(period: Duration) -> String {
    let (ms, year) = (period.as_millis(), YEAR.as_millis());
    if ms > 0 && ms.is_multiple_of(year) { format!("{}y", ms / year) } else { show_duration(period) }
}

/// Parses `compliance:30d`.
pub(crate) fn parse_default_retention(text: &str) -> Result<DefaultRetention, String> {
    let lower_case = text.trim().to_ascii_lowercase();
    let (mode, period) = match lower_case.split_once(':') {
        Some(("governance", period)) => (RetentionMode::Governance, period),
        Some(("compliance", period)) => (RetentionMode::Compliance, period),
        _ => return Err(format!("{text:?} is not valid: write governance:30d or compliance:7y")),
    };
    let default = DefaultRetention::new(mode, parse_period(period)?);
    Ok(parse_years(period).map_or(default, |years| DefaultRetention::years(mode, years)))
}

pub(crate) fn show_default_retention(default: Option<DefaultRetention>) -> String {
    default.map_or_else(|| "none".to_owned(), |it| format!("{}:{}", it.mode, show_period(it.period)))
}

/// The retention and the legal hold of a file, if it has any.
pub(crate) fn protection_in_words(file: &Attributes) -> Option<String> {
    let retention = file.retention.map(|it| format!("{} until {} UTC", it.mode, show_date(it.until)));
    let hold = (file.legal_hold == Some(true)).then(|| "legal hold".to_owned());
    Some(retention.into_iter().chain(hold).collect::<Vec<_>>().join(", ")).filter(|words| !words.is_empty())
}

pub(crate) fn retention_as_json(retention: Retention) -> gfs_output::Retention {
    gfs_output::Retention { mode: retention.mode.to_string(), until_ms: to_unix_ms(retention.until) }
}

pub(crate) fn lock_as_json(lock: ObjectLock) -> gfs_output::Lock {
    gfs_output::Lock {
        mode: lock.default.map(|default| default.mode.to_string()),
        retention_ms: lock.default.map(|default| to_millis(default.period)),
        longest_retention_ms: lock.longest.map(to_millis),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_retentions_are_shown_as_they_are_typed() {
        for text in ["governance:30d", "compliance:7y", "compliance:90s"] {
            assert_eq!(show_default_retention(parse_default_retention(text).ok()), text);
        }
        for bad in ["30d", "compliance", "compliance:0d", "compliance:0y", "compliance:6m", "legal:1d"] {
            assert!(parse_default_retention(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn retention_ends_after_a_time_or_at_a_date() {
        assert_eq!(RetentionEnd::parse("2y"), Ok(RetentionEnd::In(2 * YEAR)));
        let date = SystemTime::UNIX_EPOCH + Duration::from_secs(86_400);
        assert_eq!(RetentionEnd::parse("1970-01-02"), Ok(RetentionEnd::At(date)));
        assert!(["now", "0s", "30", "1m"].iter().all(|bad| RetentionEnd::parse(bad).is_err()));
    }
}
