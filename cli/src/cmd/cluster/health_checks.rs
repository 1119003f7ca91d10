//! The health checks of an overview as text and as JSON, for `gfs cluster status`, `gfs top` and `gfs notify`.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{
    BackgroundTask, ClusterOverview, Color, DoorOverview, Finding, MasterOverview, TrafficPoint,
};
use gfs_proto::pb::{FindingChange, VolumeOverview};
use gfs_proto::text::{count_of, escape_controls, show_rough_duration};
use serde::Serialize;

use crate::output::json::unless_empty;
use crate::output::{print_line, print_value};
use crate::values::date::show_date_from_ms;

/// A line of text, and its color on a terminal. A word repeats what the color says.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) text: String,
    pub(crate) color: Option<Color>,
}

impl Line {
    pub(crate) fn plain(text: impl Into<String>) -> Self {
        Self { text: text.into(), color: None }
    }

    /// Only servers with a fault get a color.
    pub(crate) fn of_server(color: Color, text: String) -> Self {
        Self { text, color: Some(color).filter(|color| *color != Color::Green) }
    }

    pub(crate) fn painted(&self) -> String {
        let wants_colors = std::io::stdout().is_terminal()
            && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let code = match self.color.filter(|_| wants_colors) {
            None => return self.text.clone(),
            Some(Color::Green) => 32,
            Some(Color::Grey) => 2,
            Some(Color::Yellow) => 33,
            Some(Color::Red) => 31,
        };
        format!("\x1b[{code}m{}\x1b[0m", self.text)
    }
}

/// The headline, what may fail next, and each health check with its command.
pub(crate) fn describe_health_checks(overview: &ClusterOverview) -> Vec<Line> {
    let mut lines = vec![Line { text: overview.headline(), color: Some(overview.color()) }];
    lines.extend(
        overview.spare_servers().map(|spare| Line::plain(format!("Can tolerate the loss of {spare}."))),
    );
    lines.extend(describe_machines(overview).map(Line::plain));
    for finding in &overview.findings {
        let age = Duration::from_millis(overview.measured_at_ms.saturating_sub(finding.since_ms));
        let age = if age.as_secs() < 60 {
            String::new()
        } else {
            format!(" (found {} ago)", show_rough_duration(age))
        };
        let text = format!("{:<8} {}{age}", finding.color().word(), escape_controls(&finding.text));
        lines.push(Line { text, color: Some(finding.color()) });
        lines.push(Line::plain(format!("{:<8} {}", "", escape_controls(&finding.advice))));
        lines.push(Line::plain(format!("{:<10} {}", "", escape_controls(&finding.command))));
    }
    lines
}

/// `None` while the leader does not know.
fn describe_machines(overview: &ClusterOverview) -> Option<String> {
    let critical = escape_controls(&overview.critical_machines.join(" or "));
    match overview.machines {
        0 => None,
        1 => Some("All servers run on one machine, so the cluster would not survive its loss.".to_owned()),
        _ if !critical.is_empty() => {
            Some(format!("The cluster would not survive the loss of the machine {critical}."))
        }
        _ if overview.spare_chunkservers == Some(0) => Some(
            "The cluster might not survive the loss of a machine, because it can't spare a chunkserver."
                .to_owned(),
        ),
        count => overview
            .machines_checked
            .then(|| format!("The cluster survives the loss of any one of its {count} machines.")),
    }
}

/// One line for each background task that is failing now, or for all of them: first the leader's, then those of each server.
pub(crate) fn describe_tasks(overview: &ClusterOverview, wants_all: bool) -> Vec<String> {
    let describe = |task: &BackgroundTask| {
        let success = task
            .since_success_ms
            .map(|ms| show_rough_duration(Duration::from_millis(ms)))
            .map_or_else(|| "no success yet".to_owned(), |age| format!("succeeded {age} ago"));
        let failures = match task.failures {
            0 => "no failures".to_owned(),
            count => format!("{} ({})", count_of(count, "failure"), task.last_error),
        };
        escape_controls(&format!("  {:<10} {success:<22} {failures:<14} {}", task.name, task.purpose))
    };
    let mut lines = Vec::new();
    let of_servers =
        overview.server_tasks.iter().map(|it| (format!(" of {}", escape_controls(&it.server)), &it.tasks));
    for (whose, tasks) in std::iter::once((String::new(), &overview.tasks)).chain(of_servers) {
        let failing = tasks.iter().filter(|task| task.failures_in_a_row > 0).count();
        if !tasks.is_empty() && (whose.is_empty() || wants_all || failing > 0) {
            lines.push(format!("background tasks{whose}: {} of {} work", tasks.len() - failing, tasks.len()));
            lines.extend(tasks.iter().filter(|task| wants_all || task.failures_in_a_row > 0).map(describe));
        }
    }
    lines
}

#[derive(Serialize)]
pub(crate) struct HealthCheckJson<'a> {
    light: &'a str,
    subject: &'a str,
    color: &'static str,
    text: &'a str,
    advice: &'a str,
    command: &'a str,
    since_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    volume: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    planned: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at_ms: Option<u64>,
}

pub(crate) fn health_check_as_json(finding: &Finding) -> HealthCheckJson<'_> {
    let Finding { light, subject, text, advice, command, since_ms, volume, .. } = finding;
    HealthCheckJson {
        light,
        subject,
        color: finding.color().name(),
        text,
        advice,
        command,
        since_ms: *since_ms,
        volume: unless_empty(volume),
        planned: finding.planned.then_some(true),
        at_ms: None,
    }
}

#[derive(Serialize)]
struct MasterJson<'a> {
    name: &'a str,
    address: &'a str,
    role: &'a str,
    color: &'static str,
    lag: Option<u64>,
    silent_ms: Option<u64>,
    free_bytes: Option<u64>,
    release: &'a str,
}

#[derive(Serialize)]
pub(crate) struct VolumeJson<'a> {
    number: u32,
    path: &'a str,
    state: &'a str,
    color: &'static str,
    leader: Option<&'a str>,
    silent_ms: Option<u64>,
    version: Option<u64>,
    files: Option<u64>,
    directories: Option<u64>,
    chunks: Option<u64>,
    spare_masters: Option<u32>,
    backup_at_ms: Option<u64>,
    masters: Vec<MasterJson<'a>>,
}

pub(crate) fn volume_as_json<'a>(volume: &'a VolumeOverview) -> VolumeJson<'a> {
    let master = |master: &'a MasterOverview| MasterJson {
        name: &master.name,
        address: &master.address,
        role: &master.role,
        color: master.color().name(),
        lag: master.lag,
        silent_ms: master.silent_ms,
        free_bytes: master.free_bytes,
        release: &master.release,
    };
    // A volume that has not answered this leader has no masters and no figures.
    let known = |figure: u64| (!volume.masters.is_empty()).then_some(figure);
    VolumeJson {
        number: volume.number,
        path: &volume.path,
        state: &volume.state,
        color: volume.color().name(),
        leader: unless_empty(&volume.leader),
        silent_ms: volume.silent_ms,
        version: known(volume.version.into()),
        files: known(volume.files),
        directories: known(volume.directories),
        chunks: known(volume.chunks),
        spare_masters: volume.spare_masters,
        backup_at_ms: volume.backup_at_ms,
        masters: volume.masters.iter().map(master).collect(),
    }
}

#[derive(Serialize)]
struct TrafficJson {
    read_bytes_per_second: f64,
    written_bytes_per_second: f64,
    calls_per_second: f64,
    errors_per_second: f64,
}

fn traffic_as_json(point: TrafficPoint) -> TrafficJson {
    TrafficJson {
        read_bytes_per_second: point.read_bytes,
        written_bytes_per_second: point.written_bytes,
        calls_per_second: point.calls,
        errors_per_second: point.errors,
    }
}

#[derive(Serialize)]
struct TaskJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<&'a str>,
    name: &'a str,
    since_success_ms: Option<u64>,
    failures: u64,
    failures_in_a_row: u64,
    last_error: &'a str,
}

#[derive(Serialize)]
struct InterfaceJson<'a> {
    kind: &'a str,
    name: &'a str,
    release: &'a str,
    silent_ms: u64,
    calls: u64,
    errors: u64,
}

#[derive(Serialize)]
pub(crate) struct OverviewJson<'a> {
    measured_at_ms: u64,
    color: &'static str,
    headline: String,
    findings: Vec<HealthCheckJson<'a>>,
    spare_masters: Option<u32>,
    spare_chunkservers: Option<u32>,
    machines: u32,
    critical_machines: Option<&'a Vec<String>>,
    traffic: Option<TrafficJson>,
    tasks: Vec<TaskJson<'a>>,
    server_tasks: Vec<TaskJson<'a>>,
    doors: Vec<InterfaceJson<'a>>,
    lock_holders: u32,
    lock_waits: u32,
    backup_at_ms: Option<u64>,
    compared_at_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    volumes: Option<Vec<VolumeJson<'a>>>,
}

/// What `gfs top` prints, and what `gfs cluster status` adds to its own fields.
pub(crate) fn overview_as_json<'a>(overview: &'a ClusterOverview) -> OverviewJson<'a> {
    let task = |server, task: &'a BackgroundTask| TaskJson {
        server,
        name: &task.name,
        since_success_ms: task.since_success_ms,
        failures: task.failures,
        failures_in_a_row: task.failures_in_a_row,
        last_error: &task.last_error,
    };
    let interface = |interface: &'a DoorOverview| InterfaceJson {
        kind: &interface.kind,
        name: &interface.name,
        release: &interface.release,
        silent_ms: interface.silent_ms,
        calls: interface.calls,
        errors: interface.errors,
    };
    OverviewJson {
        measured_at_ms: overview.measured_at_ms,
        color: overview.color().name(),
        headline: overview.headline(),
        findings: overview.findings.iter().map(health_check_as_json).collect(),
        spare_masters: overview.spare_masters,
        spare_chunkservers: overview.spare_chunkservers,
        machines: overview.machines,
        critical_machines: overview.machines_checked.then_some(&overview.critical_machines),
        traffic: overview.traffic.map(traffic_as_json),
        tasks: overview.tasks.iter().map(|it| task(None, it)).collect(),
        server_tasks: overview
            .server_tasks
            .iter()
            .flat_map(|of| of.tasks.iter().map(move |it| task(Some(of.server.as_str()), it)))
            .collect(),
        doors: overview.doors.iter().map(interface).collect(),
        lock_holders: overview.lock_holders,
        lock_waits: overview.lock_waits,
        backup_at_ms: overview.backup_at_ms,
        compared_at_ms: overview.compared_at_ms,
        volumes: (!overview.volumes.is_empty())
            .then(|| overview.volumes.iter().map(volume_as_json).collect::<Vec<_>>()),
    }
}

/// `gfs cluster status --since`
pub(crate) fn print_changes(changes: &[FindingChange], age: Duration, json: bool) -> Result<()> {
    for (at_ms, finding) in changes.iter().filter_map(|change| Some((change.at_ms, change.finding.as_ref()?)))
    {
        let value = HealthCheckJson { at_ms: Some(at_ms), ..health_check_as_json(finding) };
        let word = if finding.color() == Color::Green { "over" } else { finding.color().word() };
        let text = format!("{}  {word:<8} {}", show_date_from_ms(at_ms), escape_controls(&finding.text));
        print_value(json, &value, || Line { text, color: Some(finding.color()) }.painted())?;
    }
    if changes.is_empty() && !json {
        print_line(&format!("no health check failed or recovered in the last {}", show_rough_duration(age)))?;
    }
    Ok(())
}
