//! Dates, all in UTC: as commands print them, and as people type them.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::Timespec;
use time::{Date, Month, Time, UtcDateTime};

use crate::values::units::{is_digits, parse_duration, parse_unambiguous_duration};

/// Masters can store dates up to this many seconds before or after 1970: from 1678 to 2262.
const SECONDS_MAX: i64 = i64::MAX / 1_000_000_000;

/// A point in time as a user types it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum TimeArgument {
    /// This long before now.
    Ago(Duration),
    At(SystemTime),
    /// The modification time of the entry at this path in the cluster.
    Of(String),
}

impl TimeArgument {
    /// The date; `None` if it has to be read from an entry of the cluster.
    pub(crate) fn to_time(&self, now: SystemTime) -> Option<SystemTime> {
        match self {
            Self::Ago(time) => now.checked_sub(*time),
            Self::At(date) => Some(*date),
            Self::Of(_) => None,
        }
    }
}

/// Parses a date, a time before now such as `3d`, or the path of an entry.
pub(crate) fn parse_date_or_path(text: &str) -> Result<TimeArgument, String> {
    if text.starts_with('/') { Ok(TimeArgument::Of(text.to_owned())) } else { parse_date(text) }
}

pub(crate) fn parse_date(text: &str) -> Result<TimeArgument, String> {
    if text == "now" {
        return Ok(TimeArgument::Ago(Duration::ZERO));
    }
    if parse_duration(text).is_ok() {
        return parse_unambiguous_duration(text).map(TimeArgument::Ago);
    }
    let date = match text.strip_prefix('@') {
        Some(seconds) => parse_seconds(seconds),
        None => parse_calendar(text),
    };
    date.map(TimeArgument::At).ok_or_else(|| {
        format!(
            "{text:?} is not a date from 1678 to 2262: write 2026-12-31, '2026-12-31 23:59:59', \
             2026-12-31T23:59:59+01:00, @SECONDS (since 1970), or 3d for three days ago"
        )
    })
}

/// Reads `1798761599.5`.
fn parse_seconds(text: &str) -> Option<SystemTime> {
    let (text, is_before) = text.strip_prefix('-').map_or((text, false), |text| (text, true));
    let (whole, nanos) = split_fraction(text)?;
    let distance = Duration::new(parse_digits(whole, 1..=12)?, nanos);
    if distance.as_secs() >= SECONDS_MAX.unsigned_abs() {
        return None;
    }
    Some(if is_before { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance })
}

/// Reads `2026-12-31`, with a time and an offset if there are any.
fn parse_calendar(text: &str) -> Option<SystemTime> {
    let text = text.trim_end_matches(" UTC");
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let (time, offset) = split_offset(time)?;
    let (time, nanos) = split_fraction(time)?;
    let seconds = UtcDateTime::new(parse_day(date)?, parse_time_of_day(time)?).unix_timestamp() - offset;
    if seconds.abs() >= SECONDS_MAX {
        return None;
    }
    let distance = Duration::from_secs(seconds.unsigned_abs());
    let whole = if seconds < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance };
    Some(whole + Duration::from_nanos(nanos.into()))
}

/// Reads `2026-12-31`.
fn parse_day(text: &str) -> Option<Date> {
    let mut parts = text.splitn(3, '-');
    let year = parse_digits(parts.next()?, 4..=4)?;
    let month = Month::try_from(parse_digits::<u8>(parts.next()?, 1..=2)?).ok()?;
    Date::from_calendar_date(year, month, parse_digits(parts.next()?, 1..=2)?).ok()
}

/// Reads `23:59` and `23:59:59`.
fn parse_time_of_day(text: &str) -> Option<Time> {
    let mut parts = text.splitn(3, ':').map(|part| parse_digits(part, 1..=2));
    Time::from_hms(parts.next()??, parts.next()??, parts.next().unwrap_or(Some(0))?).ok()
}

/// Parses a number without a sign that has this many digits.
fn parse_digits<Number: FromStr>(text: &str, digits: RangeInclusive<usize>) -> Option<Number> {
    (digits.contains(&text.len()) && is_digits(text)).then(|| text.parse().ok())?
}

/// Splits `59.25` into the whole part and nanoseconds.
fn split_fraction(text: &str) -> Option<(&str, u32)> {
    let Some((whole, fraction)) = text.split_once('.') else { return Some((text, 0)) };
    let nanos = parse_digits(&format!("{fraction:0<9}"), 9..=9)?;
    (!fraction.is_empty()).then_some((whole, nanos))
}

/// Splits `23:59+01:00` into the time and the offset from UTC in seconds.
fn split_offset(time: &str) -> Option<(&str, i64)> {
    if let Some(time) = time.strip_suffix(['Z', 'z']) {
        return Some((time, 0));
    }
    let Some(at) = time.rfind(['+', '-']) else { return Some((time, 0)) };
    let (time, offset) = time.split_at(at);
    let digits = offset[1..].replace(':', "");
    let (hours, minutes): (i64, i64) = match digits.len() {
        2 => (parse_digits(&digits, 2..=2)?, 0),
        _ => (parse_digits(digits.get(..2)?, 2..=2)?, parse_digits(digits.get(2..)?, 2..=2)?),
    };
    let ahead = hours * 3600 + minutes * 60;
    Some((time.trim_end(), if offset.starts_with('-') { -ahead } else { ahead }))
}

pub(crate) fn to_timespec(time: SystemTime) -> Timespec {
    let (seconds, nanos) = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => (i64::try_from(after.as_secs()).unwrap_or(i64::MAX), after.subsec_nanos()),
        Err(before) => {
            // Before 1970 the seconds are negative, but the nanoseconds still count forwards.
            let (whole, nanos) = (before.duration().as_secs(), before.duration().subsec_nanos());
            let whole = -i64::try_from(whole).unwrap_or(i64::MAX);
            if nanos == 0 { (whole, 0) } else { (whole - 1, 1_000_000_000 - nanos) }
        }
    };
    Timespec { tv_sec: seconds, tv_nsec: nanos.into() }
}

/// Formats a date without its fraction of a second: `2026-11-22 11:07:13`.
pub(crate) fn show_date(time: SystemTime) -> String {
    let seconds = to_timespec(time).tv_sec;
    // Years end at 9999. Only damaged data has a later date.
    let Ok(date) = UtcDateTime::from_unix_timestamp(seconds) else { return format!("{seconds} s from 1970") };
    let (year, month, day) = (date.year(), u8::from(date.month()), date.day());
    let (hour, minute, second) = date.as_hms();
    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}")
}

pub(crate) fn show_date_from_ms(ms: u64) -> String {
    show_date(UNIX_EPOCH + Duration::from_millis(ms))
}

/// Milliseconds since 1970, rounded down; 0 for earlier dates.
pub(crate) fn to_unix_ms(time: SystemTime) -> u64 {
    let after = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(after.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The date, and its nanoseconds.
    fn parsed(text: &str) -> Option<(String, u32)> {
        let TimeArgument::At(time) = parse_date(text).ok()? else { panic!("{text}") };
        let nanos = time.duration_since(UNIX_EPOCH).map_or(0, |after| after.subsec_nanos());
        Some((show_date(time), nanos))
    }

    #[test]
    fn dates_are_formatted() {
        assert_eq!(show_date_from_ms(0), "1970-01-01 00:00:00");
        assert_eq!(show_date_from_ms(951_827_696_000), "2000-02-29 12:34:56");
        assert_eq!(show_date_from_ms(1_795_345_633_000), "2026-11-22 11:07:13");
        assert_eq!(show_date(UNIX_EPOCH - Duration::from_millis(1)), "1969-12-31 23:59:59");
        assert!(show_date_from_ms(u64::MAX).len() > 19);
    }

    #[test]
    fn dates_can_be_typed_in_usual_forms() {
        for (text, date) in [
            ("2026-12-31", "2026-12-31 00:00:00"),
            ("2026-12-31 23:59", "2026-12-31 23:59:00"),
            ("2026-12-31T23:59:58Z", "2026-12-31 23:59:58"),
            ("2026-12-31T23:59:58+01:00", "2026-12-31 22:59:58"),
            ("2026-12-31 23:59:58 -0530", "2027-01-01 05:29:58"),
            ("2000-02-29", "2000-02-29 00:00:00"),
            ("1914-07-28", "1914-07-28 00:00:00"),
            ("@1795345633", "2026-11-22 11:07:13"),
            ("@-1", "1969-12-31 23:59:59"),
        ] {
            assert_eq!(parsed(text), Some((date.to_owned(), 0)), "{text}");
            // Printed dates can be typed in again.
            assert_eq!(parsed(&format!("{date} UTC")), Some((date.to_owned(), 0)), "{date}");
        }
        assert_eq!(parsed("@5.25"), Some(("1970-01-01 00:00:05".to_owned(), 250_000_000)));
        assert_eq!(parse_date("3d"), Ok(TimeArgument::Ago(Duration::from_secs(3 * 86_400))));
        assert_eq!(parse_date_or_path("/a"), Ok(TimeArgument::Of("/a".to_owned())));
    }

    #[test]
    fn dates_that_do_not_exist_are_refused() {
        for text in [
            "",
            "2026",
            "2026-02-29",
            "2026-13-01",
            "2026-1-32",
            "2026-01-01-01",
            "2026-01-01 10:00:60",
            "2026-01-01 10:00:00:00",
            "2026-01-01 24:00",
            "2026-01-01 1",
            "2026-01-01 \u{e4}+1",
            "1500-01-01",
            "9999-01-01",
            "@",
            "@1.",
            "@99999999999",
            "+26-01-01",
            "tomorrow",
        ] {
            assert!(parse_date(text).is_err(), "{text}");
        }
    }
}
