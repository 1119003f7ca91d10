//! A log event as one line of text or JSON. Whatever users have typed can't end the line, control a terminal, or reverse
//! the text around it.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use gfs_proto::text::{escape_controls, is_control};
use serde::Serialize;
use serde_json::{Map, Value};
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::fields::{FieldValue, Fields};
use crate::args::LogFormat;
use crate::output::to_sorted_json;

/// Logging begins before the settings are read.
static IS_JSON: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_log_format(format: LogFormat) {
    IS_JSON.store(format == LogFormat::Json, Ordering::Relaxed);
}

pub(super) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        writer.write_str(&escape_controls(&Fields::of(fields).to_text()))
    }
}

pub(super) struct LineFormat;

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, EscapedFields> for LineFormat {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, EscapedFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if IS_JSON.load(Ordering::Relaxed) {
            return writeln!(writer, "{}", to_json_line(event));
        }
        Format::default().format_event(context, writer, event)
    }
}

/// The present time, as each line has it.
pub(super) fn show_now() -> String {
    let mut time = String::new();
    SystemTime.format_time(&mut Writer::new(&mut time)).ok();
    time
}

#[derive(Serialize)]
struct LineJson<'a> {
    time: String,
    level: &'a str,
    target: &'a str,
    message: &'a str,
    fields: Map<String, Value>,
}

fn to_json_line(event: &Event<'_>) -> String {
    let Fields { message, values } = Fields::of(event);
    let to_json = |(name, value): (&str, FieldValue)| match value {
        FieldValue::Plain(value) => (name.to_owned(), value),
        FieldValue::Quoted(text) | FieldValue::Formatted(text) => (name.to_owned(), text.into()),
    };
    let fields: Map<String, Value> = values.into_iter().map(to_json).collect();
    let (level, target) = (event.metadata().level().as_str(), event.metadata().target());
    let line = LineJson { time: show_now(), level, target, message: &message, fields };
    // These characters can only stand in strings, where the escape means the same.
    let escape = |letter: char| {
        if is_control(letter) { format!("\\u{:04x}", u32::from(letter)) } else { letter.into() }
    };
    to_sorted_json(&line).unwrap_or_default().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek};
    use std::sync::Arc;

    use super::*;

    #[test]
    fn typed_names_stay_inside_their_line_in_both_formats() {
        let name = "/a\n2026 ERROR \u{1b}[2J\u{9b}\u{202e}\u{2028}\u{fc}";
        let logged = |format| {
            set_log_format(format);
            let file = Arc::new(tempfile::tempfile().unwrap());
            let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(file.clone());
            let subscriber = lines.fmt_fields(EscapedFields).event_format(LineFormat).finish();
            tracing::subscriber::with_default(
                subscriber,
                || tracing::warn!(%name, quoted = name, count = 2, "found {name}"),
            );
            let mut text = String::new();
            (&*file).rewind().unwrap();
            (&*file).read_to_string(&mut text).unwrap();
            assert!(!text.strip_suffix('\n').unwrap().contains(is_control), "{text:?}");
            text
        };
        let line: Value = serde_json::from_str(&logged(LogFormat::Json)).unwrap();
        assert_eq!(line["fields"], serde_json::json!({"name": name, "quoted": name, "count": 2}));
        assert_eq!((&line["level"], &line["message"]), (&"WARN".into(), &format!("found {name}").into()));
        let text = logged(LogFormat::Text);
        assert!(
            text.contains(r" name=/a\n2026 ERROR \u{1b}[2J") && text.ends_with("\u{fc}\" count=2\n"),
            "{text}"
        );
    }
}
