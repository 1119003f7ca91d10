//! Names, sizes and times as text for people: in terminals, pages, logs and advice.

use std::time::Duration;

/// Escapes control characters in a name, which could otherwise fake lines of output or control the terminal.
/// JSON output has the name unchanged.
pub fn escape_controls(text: &str) -> String {
    let show =
        |letter: char| if letter.is_control() { letter.escape_default().to_string() } else { letter.into() };
    text.chars().map(show).collect()
}

/// A path as it has to be typed in a shell, for commands that an error advises.
pub fn shell_quote(path: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+:=@%,".contains(letter);
    if path.chars().all(is_plain) { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

/// Formats a size: `1.5 GiB`.
pub fn show_bytes(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["B", "KiB", "MiB", "GiB"] {
        if value < 1024.0 {
            return if unit == "B" { format!("{bytes} B") } else { format!("{value:.1} {unit}") };
        }
        value /= 1024.0;
    }
    format!("{value:.1} TiB")
}

/// A time in minutes, or in seconds if it is short.
pub fn show_rough_duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds => format!("{} min", seconds / 60),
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
    fn sizes_are_shown_in_the_largest_unit() {
        assert_eq!(show_bytes(1023), "1023 B");
        assert_eq!(show_bytes(3 << 29), "1.5 GiB");
    }
}
