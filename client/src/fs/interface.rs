//! Lets a gateway or a mount time its requests, and report to the masters. Not a part of the SDK.

use std::sync::OnceLock;
use std::time::Duration;

use gfs_transport::trace::{RequestCounts, Timing, TrailNote};
use gfs_types::pb;
use gfs_types::time::to_millis;

use super::{Gfs, ReadCounts};
use crate::state::reporter::host_name;

static RELEASE: OnceLock<&str> = OnceLock::new();

/// Which kind of program serves others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DoorKind {
    /// An S3 gateway on this port.
    Gateway(u16),
    /// A mount. It is known by its process, because its directory may name a user.
    Mount,
}

/// A connection that reports as a gateway or mount.
#[derive(Clone, Debug)]
pub struct Door(Gfs);

impl Door {
    /// Sets the release and commit that the gateways and mounts of this process report.
    pub fn set_release(release: &'static str) {
        RELEASE.get_or_init(|| release);
    }
    /// That release.
    pub fn release() -> &'static str {
        RELEASE.get().unwrap_or(&env!("CARGO_PKG_VERSION"))
    }

    /// Begins to report on this connection. For a mount, also lifts the limit of `write_buffer`.
    pub fn open(fs: &Gfs, kind: DoorKind) -> Self {
        if kind == DoorKind::Mount {
            // A mount limits its writers itself. With a second limit, those of a silent volume would block the others.
            fs.core().write_budget.set_limit(u64::MAX);
        }
        let (kind, name) = match kind {
            DoorKind::Gateway(port) => ("gateway", format!("{}:{port}", host_name())),
            DoorKind::Mount => ("mount", format!("{}/{}", host_name(), std::process::id())),
        };
        let report = pb::DoorReport {
            kind: kind.to_owned(),
            name,
            release: Self::release().to_owned(),
            ..Default::default()
        };
        fs.core().reporter.begin(report);
        fs.core().masters.span_store.announce_news();
        Self(fs.clone())
    }

    /// Lets connections that have not read or written yet share the latencies, hedging budget and read counts of `fs`.
    pub fn share_latencies(fs: &Gfs, new_connections: &[&Gfs]) {
        for connection in new_connections {
            connection.core().replica_choice.latencies().join(fs.core().replica_choice.latencies());
        }
    }

    /// The kind and the name, as in `mount web1/812`.
    pub fn name(&self) -> String {
        self.0.core().reporter.name_in_notes()
    }

    /// Begins a request of this kind, with a new trace.
    pub fn begin_request(&self, request: &'static str) -> Timing {
        Timing::of_request(&self.0.core().masters.span_store, request)
    }

    /// Puts the drives of `gfs single` that don't work into the reports, until the sender is dropped.
    pub async fn report_drives(self, mut problems: tokio::sync::watch::Receiver<Vec<pb::DriveProblem>>) {
        problems.mark_changed();
        while problems.changed().await.is_ok() {
            let core = self.0.core();
            core.reporter.set_drives(&problems.borrow());
            core.masters.span_store.announce_news();
        }
    }

    /// Puts the background tasks of a gateway into the reports.
    pub fn report_tasks(&self, tasks: Vec<pb::BackgroundTask>) {
        if self.0.core().reporter.set_tasks(tasks) {
            self.0.core().masters.span_store.announce_news();
        }
    }

    /// Counts a file whose writes were lost.
    pub fn count_lost_file(&self) {
        self.0.core().masters.span_store.count_lost_file();
    }

    /// The requests since the start.
    pub fn counts(&self) -> RequestCounts {
        self.0.core().masters.span_store.request_counts()
    }

    /// The reads from chunkservers since the start.
    pub fn read_counts(&self) -> ReadCounts {
        self.0.read_counts()
    }

    /// The spans of the slowest and the failed requests within this time.
    pub fn worst(&self, age: Duration) -> Vec<TrailNote> {
        let age_ms = to_millis(age);
        let request = pb::CallsRequest { age_ms, ..Default::default() };
        self.0.core().masters.span_store.find(&request, &self.name())
    }

    /// Sends the last report. Waits at most a second for the masters.
    pub async fn close(&self) {
        let core = self.0.core();
        let report = core.reporter.report(&core.masters);
        core.tell(report.map(|report| pb::DoorReport { ends: true, ..report })).await;
        core.reporter.end();
    }
}
