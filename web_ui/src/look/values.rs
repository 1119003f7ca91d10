//! Names, numbers and times as the web UI shows them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::{EntryId, ListedLock};
use gfs_proto::text::{escape_controls, show_bytes, show_count, show_rough_duration};
use gfs_proto::time::to_millis;
use maud::{Html, html};
use time::UtcDateTime;

/// Text that somebody else has chosen. It can't change the direction of the text around it.
pub(crate) fn name(text: &str) -> Html {
    html! { bdi { (escape_controls(text)) } }
}

/// The path of a locked file, or its id if it is deleted.
pub(crate) fn locked_path(lock: &ListedLock) -> String {
    if lock.path.is_empty() {
        format!("{} (deleted)", EntryId::from_raw(lock.file))
    } else {
        lock.path.clone()
    }
}

/// A sentence with names in it. Words between backticks are commands.
pub(crate) fn sentence(text: &str) -> Html {
    let text = escape_controls(text);
    let has_commands = text.contains("`gfs ") && text.matches('`').count().is_multiple_of(2);
    let parts: Vec<&str> = if has_commands { text.split('`').collect() } else { vec![&text] };
    html! { bdi dir="ltr" { @for (index, part) in parts.iter().enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } } }
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates, and the number is only shown")]
pub(crate) fn whole(number: f64) -> u64 {
    number.round() as u64
}

pub(crate) fn bytes_a_second(rate: f64) -> String {
    format!("{}/s", show_bytes(whole(rate)))
}

pub(crate) fn count_a_second(rate: f64) -> String {
    if rate > 0.0 && rate < 10.0 { format!("{rate:.1}/s") } else { format!("{}/s", show_count(whole(rate))) }
}

/// `part` as a share of `all`, from 0 to 100.
pub(crate) fn percent(part: u64, all: u64) -> f64 {
    if all == 0 { 0.0 } else { (100.0 * part as f64 / all as f64).min(100.0) }
}

pub(crate) fn rough(ms: u64) -> String {
    show_rough_duration(Duration::from_millis(ms))
}

pub(crate) fn ms_of(time: SystemTime) -> u64 {
    to_millis(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// A date in UTC; the script shows it in the viewer's zone when the pointer rests on it.
fn date(ms: u64) -> String {
    let date =
        i64::try_from(ms / 1000).ok().and_then(|seconds| UtcDateTime::from_unix_timestamp(seconds).ok());
    let date = date.unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second) = date.as_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", date.date())
}

/// A moment as seen from `now_ms`: `5 min ago`, `in 3 days`.
pub(crate) fn moment(at_ms: u64, now_ms: u64) -> Html {
    let text = match at_ms.abs_diff(now_ms) {
        0..5000 => "just now".to_owned(),
        // Nearly three days are "3 days".
        distance if at_ms > now_ms => format!("in {}", rough(distance.saturating_add(distance / 50))),
        distance => format!("{} ago", rough(distance)),
    };
    html! { time datetime=(date(at_ms)) { (text) } }
}

/// A mode as `ls -l` shows it: `rwxrws---`.
pub(crate) fn show_mode(mode: u32) -> String {
    let class = |(shift, special, letter): (u32, u32, char)| {
        let has = |bit: u32| mode >> shift & bit != 0;
        let last = match (mode & special != 0, has(1)) {
            (false, false) => '-',
            (false, true) => 'x',
            (true, false) => letter.to_ascii_uppercase(),
            (true, true) => letter,
        };
        [if has(4) { 'r' } else { '-' }, if has(2) { 'w' } else { '-' }, last]
    };
    [(6, 0o4000, 's'), (3, 0o2000, 's'), (0, 0o1000, 't')].into_iter().flat_map(class).collect()
}

/// A number in the largest unit that divides it, as `gfs set` reads it: `10GiB`, `36h`.
fn in_largest_unit(number: u64, units: &[(&str, u64)]) -> String {
    let fitting = units.iter().find(|(_, factor)| number.is_multiple_of(*factor));
    fitting.map_or_else(|| number.to_string(), |(unit, factor)| format!("{}{unit}", number / factor))
}

pub(crate) fn exact_bytes(bytes: u64) -> String {
    let decimal = [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000)];
    let binary = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let [binary, decimal] = [&binary[..], &decimal].map(|units| in_largest_unit(bytes, units));
    if decimal.len() < binary.len() { decimal } else { binary }
}

pub(crate) fn exact_time(time: Duration) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000), ("ms", 1)];
    match to_millis(time) {
        0 => "0s".to_owned(),
        ms => in_largest_unit(ms, &units),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text() {
        assert_eq!(name("<script>\u{202e}\"").into_string(), r"<bdi>&lt;script&gt;\u{202e}&quot;</bdi>");
        assert!(sentence("run `gfs ls <b>`").into_string().contains("run <code>gfs ls &lt;b&gt;</code>"));
    }

    #[test]
    fn modes_show_their_special_bits() {
        assert_eq!(
            [0o640, 0o2770, 0o1777, 0o4600].map(show_mode),
            ["rw-r-----", "rwxrws---", "rwxrwxrwt", "rwS------"]
        );
    }

    #[test]
    fn settings_are_shown_without_rounding() {
        assert_eq!(
            [10 << 30, 1536 << 20, 5_000_000_000, 1001].map(exact_bytes),
            ["10GiB", "1536MiB", "5GB", "1001"]
        );
        assert_eq!(
            [0, 90, 129_600].map(|seconds| exact_time(Duration::from_secs(seconds))),
            ["0s", "90s", "36h"]
        );
    }
}
