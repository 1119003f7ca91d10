//! The service `Process` of masters and chunkservers: it changes the log filter, and describes the process for a bundle.
//! Logs and settings belong to the program, which provides them through [`set_process_control`].

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gfs_types::id::ClusterId;
use gfs_types::pb::process_server::{Process, ProcessServer};
use gfs_types::{Error, Result, pb};
use tonic::{Request, Response, Status};

use crate::monitor::{Monitored, render_metrics};

/// How long a report waits for gauges and readiness, which may need a disk that hangs.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(700);
/// A changed filter returns after at most this long, so that a forgotten one does not fill a disk.
pub const LOG_CHANGE_MAX: Duration = Duration::from_secs(24 * 3600);
const FILTER_BYTES_MAX: usize = 1024;
/// The crates whose logs can be changed. Libraries may log secrets at their lower levels.
const TARGETS: [&str; 4] = ["gfs_master", "gfs_chunkserver", "gfs_proto", "gfs_cli"];
const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];
/// Metrics are cut after this many bytes, so that a report fits into a message.
const METRICS_BYTES_MAX: usize = 1 << 20;

static CONTROL: OnceLock<Box<dyn ProcessControl>> = OnceLock::new();

/// A log filter that names only our own crates, in the syntax of `RUST_LOG`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogFilter(String);

impl LogFilter {
    /// Reads `debug`, or `gfs_master::leader=debug,gfs_proto=trace`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut directives = Vec::new();
        for part in text.to_ascii_lowercase().split(',').map(str::trim) {
            let (target, level) =
                part.split_once('=').map_or((None, part), |(target, level)| (Some(target), level));
            if !LEVELS.contains(&level) {
                return Err(format!("{level:?} is not a log level: write one of {}", LEVELS.join(", ")));
            }
            match target {
                None => directives.extend(TARGETS.map(|target| format!("{target}={level}"))),
                Some(target) if is_own_target(target) => directives.push(part.to_owned()),
                Some(target) => {
                    return Err(format!(
                        "{target:?} is not a component of gfs: write one of {}, or a module in it",
                        TARGETS.join(", ")
                    ));
                }
            }
        }
        let text = directives.join(",");
        if text.len() > FILTER_BYTES_MAX {
            return Err(format!("a log filter can have at most {FILTER_BYTES_MAX} bytes"));
        }
        Ok(Self(text))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn is_own_target(target: &str) -> bool {
    let is_module = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let mut names = target.split("::");
    names.next().is_some_and(|first| TARGETS.contains(&first)) && names.all(is_module)
}

/// What the program does for the service.
pub trait ProcessControl: Send + Sync + 'static {
    /// Adds `filter` to the usual one for some time, in place of an earlier addition. `None` ends the addition.
    fn change_log(&self, filter: Option<LogFilter>, duration: Duration) -> Result<()>;
    /// The report without metrics and readiness.
    fn report(&self, with_details: bool) -> pb::ProcessReport;
}

/// Only the first call of a process has an effect.
pub fn set_process_control(control: impl ProcessControl) {
    CONTROL.get_or_init(|| Box::new(control));
}

/// A server that has the service.
pub trait Described: Monitored {
    /// The cluster, and the server's id as in [`pb::ListedProcess`].
    fn cluster_and_id(&self) -> Result<(ClusterId, String)>;
}

pub struct ProcessService(Arc<dyn Described>);

impl ProcessService {
    pub fn for_server(server: Arc<dyn Described>) -> ProcessServer<Self> {
        ProcessServer::new(Self(server)).max_decoding_message_size(4 * FILTER_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Process for ProcessService {
    async fn ask(
        &self,
        request: Request<pb::ProcessQuestion>,
    ) -> Result<Response<pb::ProcessReport>, Status> {
        Ok(Response::new(answer_question(self.0.clone(), request.into_inner()).await?))
    }
}

/// Answers a question about this process.
pub async fn answer_question(
    server: Arc<dyn Described>,
    question: pb::ProcessQuestion,
) -> Result<pb::ProcessReport> {
    let (cluster, id) = server.cluster_and_id()?;
    if cluster.to_string() != question.cluster {
        return Err(Error::wrong_cluster(cluster, &question.cluster));
    }
    if id != question.id {
        return Err(Error::unavailable(format!("expected server {} at this address, not {id}", question.id)));
    }
    let control = CONTROL
        .get()
        .ok_or_else(|| Error::bad_argument("this server is embedded in another program, so its log filter and diagnostics can't be controlled remotely"))?;
    if let Some(change) = &question.log {
        let (filter, duration) = parse_log_change(change)?;
        control.change_log(filter, duration)?;
    }
    let mut report = control.report(question.details);
    if question.details {
        // A task of its own: a hanging disk blocks the thread that measures.
        let measured = tokio::spawn(async move {
            server.update_gauges().await;
            server.check_ready().await.err()
        });
        report.not_ready = match tokio::time::timeout(MEASURE_TIMEOUT, measured).await {
            Ok(Ok(why)) => why.unwrap_or_default(),
            Ok(Err(_)) | Err(_) => "it could not check its own health in time".to_owned(),
        };
        report.metrics = render_metrics();
        report.metrics.truncate(report.metrics.floor_char_boundary(METRICS_BYTES_MAX));
    }
    Ok(report)
}

pub fn parse_log_change(change: &pb::LogChange) -> Result<(Option<LogFilter>, Duration)> {
    let duration = Duration::from_millis(change.duration_ms);
    if change.filter.is_empty() {
        return Ok((None, duration));
    }
    if duration.is_zero() || duration > LOG_CHANGE_MAX {
        return Err(Error::bad_argument(
            "the duration of a log filter must be more than 0 and at most 24 hours",
        ));
    }
    Ok((Some(LogFilter::parse(&change.filter).map_err(Error::bad_argument)?), duration))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_names_only_our_own_crates() {
        let parsed = |text| LogFilter::parse(text).map(|filter| filter.0);
        assert_eq!(
            parsed("gfs_master::raft=DEBUG, gfs_proto=warn").unwrap(),
            "gfs_master::raft=debug,gfs_proto=warn"
        );
        assert_eq!(
            parsed("debug").unwrap(),
            "gfs_master=debug,gfs_chunkserver=debug,gfs_proto=debug,gfs_cli=debug"
        );
        let long = "gfs_cli=info,".repeat(100) + "info";
        for bad in [
            "",
            "s3s=debug",
            "gfs_masterx=debug",
            "=debug",
            "gfs_master",
            "gfs_master=off",
            "gfs_master[a]=info",
            "gfs_cli::=info",
            "info,h2=trace",
            &long,
        ] {
            assert!(parsed(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn changed_filter_always_has_an_end() {
        let lasting =
            |duration_ms| parse_log_change(&pb::LogChange { filter: "debug".into(), duration_ms }).is_ok();
        assert_eq!([0, 1, 86_400_000, 86_400_001].map(lasting), [false, true, true, false]);
    }
}
