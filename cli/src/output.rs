//! Prints the results of commands, and the progress of long ones.

pub(crate) mod json;
pub(crate) mod results;

use std::io::{Read, Write};
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use gfs_proto::text::escape_controls;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use serde::Serialize;

const REDRAW_PERIOD: Duration = Duration::from_millis(200);

/// The bar of the [`ProgressLine`] that is on the terminal.
static SHOWN_PROGRESS: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// A line on the standard error with the time that a command has taken. It is shown only on a terminal and without
/// `--json`, until this value is dropped.
pub(crate) struct ProgressLine(ProgressBar);

impl ProgressLine {
    /// In `text`, `{pos}` stands for the count, and `{bytes}` for the count as a size.
    pub(crate) fn show(is_json: bool, text: &str) -> Self {
        // The spinner hides itself if the standard error is not a terminal.
        let bar = if is_json { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        if !bar.is_hidden()
            && let Ok(style) = ProgressStyle::with_template(&format!("{{spinner}} {{elapsed}}  {text}"))
        {
            bar.set_style(style);
            bar.tick();
            bar.enable_steady_tick(REDRAW_PERIOD);
            *SHOWN_PROGRESS.lock() = Some(bar.clone());
        }
        Self(bar)
    }

    pub(crate) fn count_one(&self) {
        self.0.inc(1);
    }

    /// Returns a callback that sets the count.
    pub(crate) fn callback(&self) -> impl Fn(u64) + Send + Sync + use<> {
        let bar = self.0.clone();
        move |count| bar.set_position(count)
    }

    /// Returns a callback that shows a second count and its unit in place of `{msg}`.
    pub(crate) fn message_callback(&self, unit: &'static str) -> impl Fn(u64) + Send + Sync + use<> {
        let bar = self.0.clone();
        move |count: u64| bar.set_message(format!("{count} {unit}"))
    }

    /// Adds the bytes that are read from `source` to the count.
    pub(crate) fn count_reads(&self, source: Box<dyn Read + Send>) -> Box<dyn Read + Send> {
        Box::new(self.0.wrap_read(source))
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        *SHOWN_PROGRESS.lock() = None;
        self.0.finish_and_clear();
    }
}

/// Takes the [`ProgressLine`] off the terminal while `print` runs.
pub(crate) fn print_above_progress<T>(print: impl FnOnce() -> T) -> T {
    let shown = SHOWN_PROGRESS.lock().clone();
    match shown {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}

/// Prints a value: as a line of JSON with sorted keys, or as `text`.
pub(crate) fn print_value(
    is_json: bool,
    value: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<()> {
    if is_json { print_json(value) } else { print_unsorted(false, value, text) }
}

/// Like [`print_value`], but the keys keep the order of the fields.
pub(crate) fn print_unsorted(
    is_json: bool,
    value: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<()> {
    let line = if is_json { serde_json::to_string(value)? } else { text() };
    if line.is_empty() { Ok(()) } else { print_line(&line) }
}

pub(crate) fn print_json(value: &impl Serialize) -> Result<()> {
    print_line(&to_sorted_json(value)?)
}

/// A `Value` sorts its keys. Of two fields with the same name, it keeps the later one.
pub(crate) fn to_sorted_json(value: &impl Serialize) -> serde_json::Result<String> {
    Ok(serde_json::to_value(value)?.to_string())
}

/// Prints a line. A closed pipe is an error here; `println!` would panic.
pub(crate) fn print_line(line: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(line.as_bytes())?;
    out.write_all(b"\n")?;
    Ok(())
}

/// Lines whose columns are as wide as their cells. Those in `numbers` are aligned to the right.
pub(crate) fn table<const N: usize>(rows: &[[String; N]], numbers: Range<usize>) -> Vec<String> {
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).enumerate().map(|(column, (cell, width))| {
            let gap = " ".repeat(width - cell.chars().count());
            if numbers.contains(&column) { gap + cell } else { format!("{cell}{gap}") }
        });
        escape_controls(cells.collect::<Vec<_>>().join("  ").trim_end())
    };
    rows.iter().map(line).collect()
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
    fn progress_line_keeps_its_two_counts_apart() {
        let progress = ProgressLine::show(true, "{bytes} {msg}");
        let source = progress.count_reads(Box::new("backup".as_bytes()));
        assert_eq!(std::io::read_to_string(source).unwrap(), "backup");
        progress.message_callback("listed")(3);
        assert_eq!(progress.0.position(), 6);
        assert_eq!(progress.0.message(), "3 listed");
    }
}
