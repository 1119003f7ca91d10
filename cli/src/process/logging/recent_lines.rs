//! The last log lines of INFO and above, in memory, for `gfs debug bundle`. People send bundles to others, so these
//! lines lack the names of files and users.

use std::collections::VecDeque;

use gfs_proto::text::escape_controls;
use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::fields::{FieldValue, Fields};
use super::line_format::show_now;

/// Each of the two lists has at most this many lines of this many bytes, so that a report fits into a message.
const LINES_MAX: usize = 500;
const LINE_BYTES_MAX: usize = 1000;
const LEFT_OUT: &str = "[left out]";
/// Fields with a directory of the server's own machine, or with an address in quotes.
const KEPT_WHOLE: [&str; 4] = ["disk", "directory", "directories", "leader"];
/// The other fields whose text is kept. A new field is left out until it is listed here, unless it is a number.
#[rustfmt::skip]
const KNOWN: &[&str] = &[
    "address", "applied", "before", "checkpoint", "client", "cluster", "color", "copy", "duration", "epoch", "error", "file",
    "filter", "flags", "from", "given_up", "handle", "id", "index", "last", "light", "lost", "master", "mode",
    "others", "own", "pause", "peer", "primary", "registered", "server", "silence", "source", "status", "subject",
    "target", "task", "term", "to", "trail", "verdict", "version",
];

/// Warnings and errors have a list of their own, so that routine lines don't push them out.
static WARNINGS: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());
static OTHERS: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

pub(super) struct KeepRecentLines;

impl<S: Subscriber> Layer<S> for KeepRecentLines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        let is_ours = target.starts_with("gfs");
        if level > if is_ours { Level::INFO } else { Level::WARN } {
            return;
        }
        // A library may print anything, such as a whole command of the log.
        let text = if is_ours { without_names(Fields::of(event)).to_text() } else { LEFT_OUT.to_owned() };
        let mut line = format!("{} {level:>5} {target}: {}", show_now(), escape_controls(&text));
        line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
        let mut lines = if level == Level::INFO { OTHERS.lock() } else { WARNINGS.lock() };
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }
}

/// The oldest first.
pub(super) fn recent_lines() -> Vec<String> {
    let mut lines = Vec::from(WARNINGS.lock().clone());
    lines.extend(OTHERS.lock().iter().cloned());
    lines.sort();
    lines
}

fn without_names(mut fields: Fields) -> Fields {
    fields.message = cut_at_path(&fields.message);
    for (name, value) in &mut fields.values {
        let (FieldValue::Quoted(text) | FieldValue::Formatted(text)) = value else { continue };
        if !KEPT_WHOLE.contains(name) {
            *text = if KNOWN.contains(name) { cut_at_path(text) } else { LEFT_OUT.to_owned() };
        }
    }
    fields
}

/// Cuts a text where a path or a quotation begins: a name can contain anything, so nothing marks its end. The number
/// of a system error stays.
fn cut_at_path(text: &str) -> String {
    let Some(start) = text.find(['/', '"']) else { return text.to_owned() };
    let number = text.rsplit_once("(os error ").and_then(|(_, rest)| rest.strip_suffix(')')?.parse().ok());
    let cause = number.map(|number| format!(": {}", std::io::Error::from_raw_os_error(number)));
    format!("{}{LEFT_OUT}{}", &text[..start], cause.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn recent_lines_keep_warnings_but_no_names() {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(KeepRecentLines), || {
            tracing::warn!(user = "ann", server = %"s4", count = 3, error = "can't move /ann: x to /b", "failed");
            tracing::error!(disk = "/d1", error = "open /ann: ann (os error 28)", "bad path \"ann\"");
            tracing::error!(target: "openraft", "entry of ann");
            tracing::debug!("ann");
            (0..2 * LINES_MAX).for_each(|_| tracing::info!("routine"));
        });
        let lines = recent_lines();
        assert_eq!(lines.len(), LINES_MAX + 3);
        let all = lines.join("\n");
        assert!(!all.contains("ann"), "{all}");
        assert!(
            all.contains(r#"failed user="[left out]" server=s4 count=3 error="can't move [left out]""#),
            "{all}"
        );
        assert!(all.contains(r#"disk="/d1" error="open [left out]: No space left on device"#), "{all}");
    }
}
