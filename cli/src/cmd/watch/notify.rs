//! `gfs notify`. It is a client, because a dead leader can't report itself.

use std::collections::VecDeque;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{ClusterOverview, Color, Finding};
use gfs_gateway::http_post::HttpTarget;
use gfs_proto::Environment;
use gfs_proto::pacing::ExponentialBackoff;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::changes::LastingChanges;
use super::overview_source::OverviewSource;
use super::reported_checks::ReportedChecks;
use crate::args::{Notify, TopSettings};
use crate::cmd::cluster::health_checks::HealthCheckJson;
use crate::config::CommandSettings;
use crate::exit::{self, print_to_stderr, usage_error};
use crate::output::json::json_structs;
use crate::output::print_value;
use crate::process::stop_signal::StopSignal;

const PERIOD: Duration = Duration::from_secs(2);
/// How long a webhook or a command may take.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed report doubles up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Maximum number of reports that wait for a receiver. Then the oldest is dropped.
const WAITING_MAX: usize = 100;

enum Receiver {
    Webhook(Box<HttpTarget>),
    Command(String),
    Output { is_json: bool },
}

struct Report {
    headline: String,
    color: Color,
    text: String,
    json: Value,
}

pub(crate) async fn run(top: &TopSettings, args: &Notify) -> Result<()> {
    let settings = CommandSettings::merge(top, &args.settings)?;
    let url = args.url.clone().or_else(|| std::env::var("GFS_NOTIFY_URL").ok().filter(|url| !url.is_empty()));
    let known = args.run.as_ref().or(url.as_ref()).and_then(|to| ReportedChecks::of(&settings.masters, to));
    let receiver = match (&args.run, url) {
        (Some(command), _) if command.trim().is_empty() => {
            return Err(usage_error("--run is empty, so reports would go nowhere: give it a command"));
        }
        (Some(command), url) => {
            if url.is_some() {
                print_to_stderr(
                    "gfs: nothing is posted to GFS_NOTIFY_URL, because --run is given; for both, run two notifiers",
                );
            }
            Receiver::Command(command.clone())
        }
        (None, Some(url)) => Receiver::Webhook(Box::new(HttpTarget::parse(&url).map_err(exit::bad_address)?)),
        (None, None) => Receiver::Output { is_json: settings.json },
    };
    let mut source = OverviewSource::new(settings);
    if args.test {
        let overview = source.next().await?;
        return receiver.deliver(&Report::new(&overview, &overview.findings)?).await;
    }
    let mut stop = StopSignal::listen()?;
    tokio::select! {
        ended = watch(source, &receiver, args, known) => ended,
        () = stop.wait() => Ok(()),
    }
}

async fn watch(
    mut source: OverviewSource,
    receiver: &Receiver,
    args: &Notify,
    known: Option<ReportedChecks>,
) -> Result<()> {
    let clock = Environment::real().clock;
    let reported = known.as_ref().map(ReportedChecks::load).unwrap_or_default();
    let mut changes = LastingChanges::new(args.after, args.mute.clone(), reported);
    let mut next_heartbeat = clock.moment();
    let mut waiting = VecDeque::new();
    let (mut backoff, mut not_before) = (ExponentialBackoff::new(PERIOD, RETRY_PAUSE_MAX), clock.moment());
    loop {
        let overview = source.next().await?;
        let due = changes.update(&overview.findings, clock.moment());
        if !due.is_empty() {
            if waiting.len() == WAITING_MAX {
                waiting.pop_front();
                print_to_stderr(&format!("gfs: {WAITING_MAX} reports are waiting: dropping the oldest"));
            }
            waiting.push_back((Report::new(&overview, &due)?, changes.reported().to_vec()));
        }
        // A report that waits will be a sign of life too, so heartbeats don't pile up.
        if let Some(period) =
            args.heartbeat.filter(|_| clock.moment() >= next_heartbeat && waiting.is_empty())
        {
            next_heartbeat = clock.moment().plus(period);
            waiting.push_back((Report::heartbeat(&overview)?, changes.reported().to_vec()));
        }
        while let Some((report, reported)) = waiting.front().filter(|_| clock.moment() >= not_before) {
            match receiver.deliver(report).await {
                Ok(()) => {
                    known.iter().for_each(|known| known.save(reported));
                    waiting.pop_front();
                    backoff.reset();
                }
                Err(error) if exit::is_closed_pipe(&error) && matches!(receiver, Receiver::Output { .. }) => {
                    return Err(error);
                }
                Err(error) => {
                    let pause = backoff.next_pause();
                    print_to_stderr(&format!(
                        "gfs: {}; trying again in {} s",
                        exit::message_of(&error),
                        pause.as_secs()
                    ));
                    not_before = clock.moment().plus(pause);
                }
            }
        }
        sleep(PERIOD).await;
    }
}

json_structs! {
    struct ReportJson<'a> from (overview: &'a ClusterOverview, changes: &'a [Finding], text: &'a str) {
        text: &'a str = text,
        cluster: &'a str = &overview.cluster,
        at_ms: u64 = overview.measured_at_ms,
        color: &'static str = overview.color().name(),
        headline: String = overview.headline(),
        changes: Vec<HealthCheckJson<'a>> = changes.iter().map(HealthCheckJson::new).collect(),
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        heartbeat: bool = false,
    }
}

impl Report {
    fn new(overview: &ClusterOverview, changes: &[Finding]) -> Result<Self> {
        let cluster = overview.cluster.get(..8).map(|id| format!(" {id}")).unwrap_or_default();
        let headline = format!("gfs{cluster}: {}", overview.headline());
        let describe = |finding: &Finding| match finding.color() {
            Color::Green => format!("over: {}", finding.text),
            color @ (Color::Grey | Color::Yellow | Color::Red) => {
                format!("{}: {} {} `{}`", color.word(), finding.text, finding.advice, finding.command)
            }
        };
        let text = std::iter::once(headline.clone())
            .chain(changes.iter().map(describe))
            .collect::<Vec<_>>()
            .join("\n");
        // Chats take these three characters for markup.
        let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        let json = serde_json::to_value(ReportJson::new(overview, changes, &escaped))?;
        Ok(Self { headline, color: overview.color(), text, json })
    }

    fn heartbeat(overview: &ClusterOverview) -> Result<Self> {
        const ALIVE: &str = "gfs notify is running.";
        let report = Self::new(overview, &[])?;
        let text = format!("{}\n{ALIVE}", report.text);
        let json =
            serde_json::to_value(ReportJson { heartbeat: true, ..ReportJson::new(overview, &[], &text) })?;
        Ok(Self { text, json, ..report })
    }
}

impl Receiver {
    async fn deliver(&self, report: &Report) -> Result<()> {
        match self {
            Self::Webhook(target) => {
                target.post_json(report.json.to_string(), DELIVERY_TIMEOUT).await.map_err(exit::failed_post)
            }
            Self::Command(command) => {
                let ran = timeout(DELIVERY_TIMEOUT, run_command(command, report)).await;
                ran.ok().with_context(|| {
                    format!("the --run command did not end within {} s", DELIVERY_TIMEOUT.as_secs())
                })?
            }
            Self::Output { is_json } => print_value(*is_json, &report.json, || report.text.clone()),
        }
    }
}

/// The report is never a part of the command's text, so a shell does not interpret it.
async fn run_command(command: &str, report: &Report) -> Result<()> {
    let mut child = tokio::process::Command::new("sh")
        .args(["-c", command])
        .envs([
            ("GFS_TEXT", &*report.text),
            ("GFS_HEADLINE", &report.headline),
            ("GFS_COLOR", report.color.name()),
        ])
        .stdin(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("can't start the shell `sh` for the --run command")?;
    if let Some(mut input) = child.stdin.take() {
        // The command need not read its input.
        input.write_all(format!("{}\n", report.json).as_bytes()).await.ok();
    }
    let status = child.wait().await?;
    ensure!(status.success(), "the --run command failed with {status}");
    Ok(())
}
