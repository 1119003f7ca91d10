//! Prints the results of commands.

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

/// How much is logged without `RUST_LOG`, and whether errors come with advice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verbosity {
    /// A server logs changes of its state, and warnings.
    Server,
    /// A user command only logs warnings.
    Command,
}
