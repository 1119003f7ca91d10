//! Prints the results of commands, and makes names safe for terminals and shells.

use std::io::Write;

use anyhow::Result;
use serde::Serialize;

/// Prints a value: as a line of JSON, or as `text`.
pub(crate) fn print_value(
    is_json: bool,
    value: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<()> {
    if is_json {
        return print_json(value);
    }
    let text = text();
    if !text.is_empty() {
        print_line(&text)?;
    }
    Ok(())
}

pub(crate) fn print_json(value: &impl Serialize) -> Result<()> {
    print_line(&serde_json::to_string(value)?)
}

/// Prints a line. A closed pipe is an error here; `println!` would panic.
pub(crate) fn print_line(line: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(line.as_bytes())?;
    out.write_all(b"\n")?;
    Ok(())
}

/// Escapes control characters in a name, which could otherwise fake lines of output or control the terminal.
/// JSON output has the name unchanged.
pub(crate) fn escape_controls(text: &str) -> String {
    let show =
        |letter: char| if letter.is_control() { letter.escape_default().to_string() } else { letter.into() };
    text.chars().map(show).collect()
}

/// A path as it has to be typed in a shell, for commands that an error advises.
pub(crate) fn shell_quote(path: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+:=@%,".contains(letter);
    if path.chars().all(is_plain) { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

/// How much is logged without `RUST_LOG`, and whether errors come with advice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verbosity {
    /// A server logs changes of its state, and warnings.
    Server,
    /// A user command only logs warnings.
    Command,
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
}
