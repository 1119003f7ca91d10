//! Logging to stderr, filtered by `RUST_LOG` and by what `gfs log` adds.
//!
//! May use: nothing beside it.

mod control;
mod fields;
mod harmless_errors;
mod line_format;
mod recent_lines;

use std::io::IsTerminal;

use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, reload};

use crate::output::Verbosity;

pub(crate) use control::answer_operators;
pub(crate) use line_format::set_log_format;

/// Starts logging. Call this once, before everything else.
pub(crate) fn start_logging(verbosity: Verbosity) -> anyhow::Result<()> {
    let default = match verbosity {
        // Limit two libraries: openraft would log each of its steps, and each heartbeat to a dead peer; s3s
        // would log each refusal as an error.
        Verbosity::Server => "info,openraft=error,s3s=off",
        // For `gfs mount`: fuser logs errors that the user is told anyway, and replies that no program waits
        // for any more.
        Verbosity::Command => "warn,fuser=off",
    };
    let wanted = std::env::var("RUST_LOG").unwrap_or_default();
    let text = if wanted.trim().is_empty() { default } else { wanted.as_str() };
    let filter = EnvFilter::try_new(text)
        .map_err(|error| crate::exit::usage_error(format!("RUST_LOG={text:?} is invalid: {error}")))?;
    let (filter, handle) = reload::Layer::new(filter);
    control::keep_filter(text.to_owned(), handle);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        // If the reader of the log goes away, reporting the error would panic and end the server.
        .log_internal_errors(false)
        .fmt_fields(line_format::EscapedFields)
        .event_format(line_format::LineFormat);
    let subscriber = tracing_subscriber::registry()
        .with(filter)
        .with(harmless_errors::DropHarmlessErrors)
        .with(lines)
        .with(recent_lines::KeepRecentLines);
    subscriber.try_init().map_err(|error| anyhow::anyhow!("can't start logging: {error}"))
}
