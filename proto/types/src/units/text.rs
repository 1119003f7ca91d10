//! Names, sizes and times as text for people: in terminals, the web UI, logs and advice.

use std::time::Duration;

/// Escapes the characters of a name that could fake lines of output, control the terminal, or reverse the text around them.
/// JSON output has the name unchanged.
pub fn escape_controls(text: &str) -> String {
    let show =
        |letter: char| if is_control(letter) { letter.escape_default().to_string() } else { letter.into() };
    text.chars().map(show).collect()
}

/// Control characters, Unicode's separators of lines, and its marks for the direction of text.
pub fn is_control(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A number with its noun, as in `1 chunk` and `12,000 chunks`.
pub fn count_of(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", show_count(count), if count == 1 { "" } else { "s" })
}

/// Formats a number with a comma after each thousand: `1,234,567`.
pub fn show_count(count: u64) -> String {
    match count {
        0..1000 => count.to_string(),
        _ => format!("{},{:03}", show_count(count / 1000), count % 1000),
    }
}

/// A path as it has to be typed in a shell, for commands that an error advises.
pub fn shell_quote(path: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+:=@%,".contains(letter);
    if path.chars().all(is_plain) { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

/// Formats a size: `1.5 GiB`.
pub fn show_bytes(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["B", "KiB", "MiB", "GiB", "TiB"] {
        if value < 1024.0 {
            return if unit == "B" { format!("{bytes} B") } else { format!("{value:.1} {unit}") };
        }
        value /= 1024.0;
    }
    format!("{value:.1} PiB")
}

/// A time in the largest unit of which it has at least two, rounded down: `90 s`, `14 min`, `5 h`, `3 days`.
pub fn show_rough_duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// The time of a call: `0.4 ms`, `312 ms`, `2.5 s`, `14 min`.
pub fn show_precise_duration(time: Duration) -> String {
    match time.as_millis() {
        0..10 => format!("{:.1} ms", time.as_secs_f64() * 1000.0),
        ms @ 10..1000 => format!("{ms} ms"),
        1000..120_000 => format!("{:.1} s", time.as_secs_f64()),
        _ => show_rough_duration(time),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_in_advice_can_be_pasted_into_a_shell() {
        for (path, word) in [
            ("/a/report-1.pdf", "/a/report-1.pdf"),
            ("/gr\u{f6}\u{df}e", "/gr\u{f6}\u{df}e"),
            ("/my photos/$1", "'/my photos/$1'"),
            ("/ann's", r"'/ann'\''s'"),
        ] {
            assert_eq!(shell_quote(path), word);
        }
    }

    #[test]
    fn control_characters_in_names_are_escaped() {
        assert_eq!(escape_controls("/a b/\u{fc}"), "/a b/\u{fc}");
        assert_eq!(escape_controls("/a\n/b\t\u{1b}[2J\u{7f}\u{9b}"), r"/a\n/b\t\u{1b}[2J\u{7f}\u{9b}");
    }

    #[test]
    fn names_cannot_reverse_the_text_around_them() {
        assert_eq!(
            escape_controls("bill\u{202e}fdp.exe\u{2067}\u{2028}"),
            r"bill\u{202e}fdp.exe\u{2067}\u{2028}"
        );
        let hebrew_and_a_joined_emoji = "\u{5e9}\u{5dc} \u{1f469}\u{200d}\u{1f4bb}";
        assert_eq!(escape_controls(hebrew_and_a_joined_emoji), hebrew_and_a_joined_emoji);
    }

    #[test]
    fn numbers_and_times_read_as_people_say_them() {
        assert_eq!(
            [1, 1002, 12_000_000].map(|count| count_of(count, "file")),
            ["1 file", "1,002 files", "12,000,000 files"]
        );
        let times =
            [119, 120, 7200, 172_800].map(|seconds| show_rough_duration(Duration::from_secs(seconds)));
        assert_eq!(times, ["119 s", "2 min", "2 h", "2 days"]);
    }

    #[test]
    fn sizes_are_shown_in_the_largest_unit() {
        assert_eq!(show_bytes(1023), "1023 B");
        assert_eq!(show_bytes(3 << 29), "1.5 GiB");
    }
}
