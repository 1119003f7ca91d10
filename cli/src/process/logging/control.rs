//! What `gfs log` and `gfs debug bundle` do inside a server: they change its log filter for some time, and read its
//! settings and last lines.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use gfs_proto::process::{LogFilter, ProcessControl, set_process_control};
use gfs_proto::time::to_millis;
use gfs_proto::{Error, Result, pb};
use parking_lot::Mutex;
use tracing_subscriber::{EnvFilter, Registry, reload};

use super::recent_lines::recent_lines;

static FILTER: OnceLock<Filter> = OnceLock::new();

struct Filter {
    usual: String,
    handle: reload::Handle<EnvFilter, Registry>,
    added: Mutex<Option<Addition>>,
}

struct Addition {
    filter: LogFilter,
    until: Instant,
    timer: tokio::task::AbortHandle,
}

pub(super) fn keep_filter(usual: String, handle: reload::Handle<EnvFilter, Registry>) {
    FILTER.get_or_init(|| Filter { usual, handle, added: Mutex::default() });
}

/// Lets operators ask this server. `settings` must have no secrets.
pub(crate) fn answer_operators(settings: Vec<String>) {
    if let Some(filter) = FILTER.get() {
        set_process_control(Control { filter, settings, started: Instant::now() });
    }
}

impl Filter {
    fn load(&self, text: &str) -> Result<()> {
        self.handle.reload(EnvFilter::try_new(text).map_err(Error::bad_argument)?).map_err(Error::internal)
    }

    async fn return_at(&self, until: Instant) {
        tokio::time::sleep_until(until.into()).await;
        let mut added = self.added.lock();
        if added.take_if(|addition| addition.until == until).is_some() && self.load(&self.usual).is_ok() {
            tracing::info!("log filter is the usual one again");
        }
    }
}

struct Control {
    filter: &'static Filter,
    settings: Vec<String>,
    started: Instant,
}

impl ProcessControl for Control {
    fn change_log(&self, filter: Option<LogFilter>, duration: Duration) -> Result<()> {
        let usual = &self.filter.usual;
        let mut added = self.filter.added.lock();
        self.filter.load(
            &filter.as_ref().map_or_else(|| usual.clone(), |filter| format!("{usual},{}", filter.as_str())),
        )?;
        added.take().iter().for_each(|earlier| earlier.timer.abort());
        let Some(filter) = filter else {
            tracing::info!("an operator reset the log filter");
            return Ok(());
        };
        tracing::info!(filter = filter.as_str(), ?duration, "an operator changed the log filter");
        let until = Instant::now() + duration;
        *added = Some(Addition {
            filter,
            until,
            timer: tokio::spawn(self.filter.return_at(until)).abort_handle(),
        });
        Ok(())
    }

    fn report(&self, with_details: bool) -> pb::ProcessReport {
        let mut report = pb::ProcessReport::default();
        report.release = crate::args::version().to_owned();
        report.uptime_ms = to_millis(self.started.elapsed());
        report.clock_ms = to_millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        report.usual_filter.clone_from(&self.filter.usual);
        if let Some(addition) = &*self.filter.added.lock() {
            report.added_filter = addition.filter.as_str().to_owned();
            report.added_for_ms = to_millis(addition.until.saturating_duration_since(Instant::now()));
        }
        if with_details {
            (report.settings, report.log_lines) = (self.settings.clone(), recent_lines());
        }
        report
    }
}
