//! Sizes, times, numbers and switches as people type them: `64MiB`, `1h30m`, `3`, `yes`. Flags, variables and
//! settings files use the same parsers.

use std::num::NonZeroU32;
use std::time::Duration;

use anyhow::Result;

const KIB: u64 = 1 << 10;
/// Units in which times are formatted.
const TIME_UNITS_MS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Parses `64MiB`, `10GB`, `1.5 GiB`, `4096`. `M` alone means MiB, as in `truncate` and `find`.
pub(crate) fn parse_bytes(text: &str) -> Result<u64, String> {
    let (number, unit) = split_number(text.trim());
    let factor = bytes_per_unit(unit.trim());
    let value = factor.and_then(|factor| multiply_decimal(number, factor));
    value.ok_or_else(|| format!("{text:?} is not a size: write 64MiB, 10GB or 4096"))
}

/// Reads the size of a call log; 0 means none.
pub(crate) fn parse_call_log_size(text: &str) -> Result<u64, String> {
    let is_valid = |bytes: &u64| *bytes == 0 || *bytes >= gfs_proto::call_log::SIZE_MIN;
    Some(parse_bytes(text)?)
        .filter(is_valid)
        .ok_or_else(|| "the size must be at least 10MiB, or 0 to turn the log off".to_owned())
}

/// The unit is not case-sensitive.
fn bytes_per_unit(unit: &str) -> Option<u64> {
    let unit = unit.to_ascii_lowercase();
    if ["", "b", "byte", "bytes"].contains(&unit.as_str()) {
        return Some(1);
    }
    let power = "kmgtp".find(unit.chars().next()?)? + 1;
    let base: u64 = match &unit[1..] {
        "" | "i" | "ib" => KIB,
        "b" => 1000,
        _ => return None,
    };
    base.checked_pow(u32::try_from(power).ok()?)
}

/// Suggests the binary size with the same digits: `64MiB` for the 64,000,000 bytes of `64MB`.
pub(crate) fn suggest_binary_size(bytes: u64) -> Option<String> {
    let units = [("GiB", 1_000_000_000), ("MiB", 1_000_000), ("KiB", 1000)];
    let (unit, factor) = units.into_iter().find(|(_, factor)| bytes > 0 && bytes.is_multiple_of(*factor))?;
    Some(format!("{}{unit}", bytes / factor))
}

/// Parses `500ms`, `30s`, `1h30m`, `3 days`. A number alone is refused: it could be seconds or days.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let mut rest = text.trim();
    if is_digits(rest) {
        return Err(format!("{text:?} has no unit: write {rest}s, {rest}min, {rest}h or {rest}d"));
    }
    let mut total = (!rest.is_empty()).then_some(0_u64);
    while !rest.is_empty() {
        let (number, after) = split_number(rest);
        let end = after.trim_start().find(|letter: char| !letter.is_alphabetic());
        let (unit, after) = after.trim_start().split_at(end.unwrap_or(after.trim_start().len()));
        let part = ms_per_unit(unit).and_then(|factor| multiply_decimal(number, factor));
        total = total.zip(part).and_then(|(total, part)| total.checked_add(part));
        rest = if part.is_some() { after.trim_start() } else { "" };
    }
    total
        .map(Duration::from_millis)
        .ok_or_else(|| format!("{text:?} is not a time: write 500ms, 30s, 5min, 12h, 3d or 1h30min"))
}

/// Milliseconds in a unit. `M` is refused, because some programs use it for months.
fn ms_per_unit(unit: &str) -> Option<u64> {
    if unit == "M" {
        return None;
    }
    Some(match unit.to_ascii_lowercase().as_str() {
        "ms" | "msec" | "millisecond" | "milliseconds" => 1,
        "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
        "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
        "d" | "day" | "days" => 86_400_000,
        "w" | "week" | "weeks" => 7 * 86_400_000,
        _ => return None,
    })
}

/// Parses how long a command may wait. As in most programs, a number alone means seconds.
pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    let time = if is_digits(text.trim()) {
        parse_duration(&format!("{}s", text.trim()))?
    } else {
        parse_duration(text)?
    };
    if time.is_zero() {
        return Err("the timeout can't be 0: write 30s, for example, or 1d for a long wait".to_owned());
    }
    Ok(time)
}

/// Parses an age or a retention time. Refuses `1m`: other programs read it as a month, so files could be deleted early.
pub(crate) fn parse_unambiguous_duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = split_number(text.trim());
    if unit.trim() == "m" && !number.is_empty() {
        return Err(format!("{text:?} could mean minutes or months: write {number}min, or days such as 30d"));
    }
    parse_duration(text)
}

pub(crate) fn parse_scrub_period(text: &str) -> Result<Duration, String> {
    Some(parse_unambiguous_duration(text)?)
        .filter(|period| *period >= Duration::from_secs(1))
        .ok_or_else(|| "scrubbing can't be turned off: write at least 1s; the usual period is 30d".to_owned())
}

pub(crate) fn parse_number<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let number: u64 =
        text.trim().parse().map_err(|_| format!("{text:?} is not a whole number: write one such as 3"))?;
    T::try_from(number).map_err(|_| format!("{number} is too large"))
}

/// Parses how often something may happen in a second.
pub(crate) fn parse_rate(text: &str) -> Result<NonZeroU32, String> {
    NonZeroU32::new(parse_number(text)?).ok_or_else(|| "0 would stop all work: write at least 1".to_owned())
}

pub(crate) fn parse_switch(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("{text:?} is not valid: write true or false")),
    }
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit())
}

/// Splits `1.5GiB` into the number and the rest.
fn split_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len()))
}

/// Multiplies a decimal such as `1.5` by `factor`. `None` if it is no number, overflows, or has a point and
/// `factor` is 1.
fn multiply_decimal(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if !is_digits(whole) || !is_digits(fraction) || (factor == 1 && number.contains('.')) {
        return None;
    }
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let part = fraction.parse::<u128>().ok()?.checked_mul(factor.into())? / scale;
    whole.parse::<u64>().ok()?.checked_mul(factor)?.checked_add(u64::try_from(part).ok()?)
}

/// Formats a time in the largest unit that it is a multiple of: `3d`, `36h`.
pub(crate) fn show_duration(time: Duration) -> String {
    let ms = time.as_millis();
    let fits = |unit: &&(&str, u64)| ms >= u128::from(unit.1) && ms.is_multiple_of(unit.1.into());
    let (name, factor) = TIME_UNITS_MS.iter().rev().find(fits).unwrap_or(&("s", 1_000));
    format!("{}{name}", ms / u128::from(*factor))
}

/// Formats a size in few letters, rounded up: `1.5G`, as `ls -h` and `du -h` do.
pub(crate) fn show_bytes_short(bytes: u64) -> String {
    let mut unit = 0;
    let mut scale = 1_u128;
    let bytes = u128::from(bytes);
    while bytes > 1023 * scale {
        (unit, scale) = (unit + 1, scale * 1024);
    }
    let letter = ["", "K", "M", "G", "T", "P", "E"].get(unit).copied().unwrap_or_default();
    let tenths = (bytes * 10).div_ceil(scale);
    if unit == 0 || tenths >= 100 {
        return format!("{}{letter}", bytes.div_ceil(scale));
    }
    format!("{}.{}{letter}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_as_people_write_them() {
        for (text, bytes) in [
            ("64MiB", 64 << 20),
            ("4096", 4096),
            ("4096 bytes", 4096),
            ("2 gib", 2 << 30),
            ("64Mi", 64 << 20),
            (" 64M ", 64 << 20),
            ("64mb", 64_000_000),
            ("1.5 GiB", 3 << 29),
            ("0.1GB", 100_000_000),
            ("2PiB", 2 << 50),
        ] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for bad in
            ["", "MiB", "-1", "1,5GiB", "1.5", "1.GiB", ".5GiB", "99999999999TiB", "10 parsecs", "5 \u{e4}"]
        {
            assert!(parse_bytes(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn decimal_size_is_explained_with_the_binary_one() {
        let meant = |text| suggest_binary_size(parse_bytes(text).unwrap());
        assert_eq!(meant("64MB"), Some("64MiB".to_owned()));
        assert_eq!(meant("1GB"), Some("1GiB".to_owned()));
        assert_eq!((meant("64MiB"), meant("0")), (None, None));
    }

    #[test]
    fn times_are_parsed_as_people_write_them() {
        for (text, seconds) in [
            ("30s", 30),
            ("30sec", 30),
            ("5 minutes", 300),
            ("1h30m", 5400),
            ("1 hour 30 min", 5400),
            ("1.5h", 5400),
            ("3 days", 3 * 86_400),
            ("3D", 3 * 86_400),
            ("1w", 7 * 86_400),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        assert_eq!(parse_duration("1s500ms"), Ok(Duration::from_millis(1500)));
        for bad in ["", " ", "s", "-1s", "1M", "99999999999999999999s", "1h30", "1h,30m", "2 fortnights"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn time_without_a_unit_is_only_a_timeout() {
        assert_eq!(parse_timeout("30"), Ok(Duration::from_secs(30)));
        assert_eq!(parse_timeout("1m"), Ok(Duration::from_secs(60)));
        assert!(parse_timeout("0s").unwrap_err().contains("write 30s"));
        assert!(parse_timeout("").is_err());
        assert!(parse_duration("30").unwrap_err().contains("write 30s, 30min"));
    }

    #[test]
    fn age_is_never_taken_for_minutes_if_it_can_be_months() {
        assert!(parse_unambiguous_duration("1m").unwrap_err().contains("write 1min"));
        assert_eq!(parse_unambiguous_duration("1min"), Ok(Duration::from_secs(60)));
        assert_eq!(parse_unambiguous_duration("1h30m"), Ok(Duration::from_secs(5400)));
    }

    #[test]
    fn numbers_and_switches_are_parsed() {
        assert_eq!((parse_number::<u32>(" 3 "), parse_number::<u8>("300").is_err()), (Ok(3), true));
        assert!(parse_number::<u32>("three").is_err() && parse_number::<u32>("-1").is_err());
        for (text, value) in [("true", true), ("Yes", true), ("off", false), ("0", false)] {
            assert_eq!(parse_switch(text), Ok(value), "{text}");
        }
        assert!(parse_switch("").is_err() && parse_switch("perhaps").is_err());
    }

    #[test]
    fn times_are_formatted_as_they_are_typed() {
        for text in ["3d", "36h", "90min", "90s", "1500ms", "0s"] {
            assert_eq!(show_duration(parse_duration(text).unwrap()), text);
        }
    }

    #[test]
    fn sizes_are_formatted() {
        for (bytes, text) in [
            (0, "0"),
            (1023, "1023"),
            (1024, "1.0K"),
            (1025, "1.1K"),
            (10_240, "10K"),
            (10_241, "11K"),
            (1023 << 10, "1023K"),
            ((1 << 20) - 1, "1.0M"),
            (3 << 29, "1.5G"),
            (u64::MAX, "16E"),
        ] {
            assert_eq!(show_bytes_short(bytes), text, "{bytes}");
        }
    }
}
