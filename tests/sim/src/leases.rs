//! Collects the traces of leases and mutations (`gfs::lease`) for the checker that also judges real runs.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};
use std::sync::Arc;

use gfs_jepsen::{Verdict, check_leases};
use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::Context;

use crate::fail_points;

/// The log target of the traces, and that of the line that a starting server writes.
const LEASE: &str = "gfs::lease";
const SERVER: &str = "gfs_chunkserver";

/// The traces of this run by chunkserver. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Leases(Arc<Mutex<Logs>>);

#[derive(Default)]
struct Logs {
    /// Number of events so far. It replaces the time, because the clock doesn't order events within one step.
    events: u64,
    by_server: BTreeMap<String, String>,
}

impl Leases {
    /// The events that this layer needs.
    pub(crate) fn filter() -> Targets {
        Targets::new().with_target(LEASE, LevelFilter::TRACE).with_target(SERVER, LevelFilter::INFO)
    }

    /// Checks that each version has one primary, that all members apply one order of mutations, and that no
    /// mutation is acknowledged before all members have applied it.
    pub(crate) fn judge(&self, wrote: bool, verdict: &mut Verdict) {
        let logs = self.0.lock();
        check_leases(
            logs.by_server.iter().map(|(name, text)| (name.as_str(), text.as_str())),
            wrote,
            verdict,
        );
    }
}

impl<S: Subscriber> Layer<S> for Leases {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        // A host that died at a fail point still runs, but without effect.
        let Some(server) = fail_points::living_server() else { return };
        let mut line = Line::default();
        event.record(&mut line);
        let mut logs = self.0.lock();
        logs.events += 1;
        let (target, at, Line { message, fields }) = (event.metadata().target(), logs.events, line);
        let log = logs.by_server.entry(server.name.clone()).or_default();
        // Writing to a string can't fail.
        writeln!(log, " {target}: {message}{fields} at_ns={at}").unwrap_or_default();
    }
}

/// An event as text, without the machine's time.
#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            "at_ns" => {}
            name => write!(self.fields, " {name}={value:?}").unwrap_or_default(),
        }
    }
}
