//! The health checks of an overview as text and as JSON, for `gfs cluster status`, `gfs top` and `gfs notify`.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{
    BackgroundTask, ClusterOverview, Color, DoorOverview, Finding, MasterOverview, TrafficPoint,
};
use gfs_proto::pb::{FindingChange, VolumeOverview};
use gfs_proto::text::{count_of, escape_controls, show_rough_duration};

use crate::output::json::{json_structs, unless_empty};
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

json_structs! {
    pub(crate) struct HealthCheckJson<'a> from (finding: &'a Finding) {
        light: &'a str = &finding.light,
        subject: &'a str = &finding.subject,
        color: &'static str = finding.color().name(),
        text: &'a str = &finding.text,
        advice: &'a str = &finding.advice,
        command: &'a str = &finding.command,
        since_ms: u64 = finding.since_ms,
        #[serde(skip_serializing_if = "Option::is_none")]
        volume: Option<&'a str> = unless_empty(&finding.volume),
        #[serde(skip_serializing_if = "Option::is_none")]
        planned: Option<bool> = finding.planned.then_some(true),
        #[serde(skip_serializing_if = "Option::is_none")]
        at_ms: Option<u64> = None,
    }

    struct MasterJson<'a> from (master: &'a MasterOverview) {
        name: &'a str = &master.name,
        address: &'a str = &master.address,
        role: &'a str = &master.role,
        color: &'static str = master.color().name(),
        lag: Option<u64> = master.lag,
        silent_ms: Option<u64> = master.silent_ms,
        free_bytes: Option<u64> = master.free_bytes,
        release: &'a str = &master.release,
    }

    pub(crate) struct VolumeJson<'a> from (volume: &'a VolumeOverview) {
        number: u32 = volume.number,
        path: &'a str = &volume.path,
        state: &'a str = &volume.state,
        color: &'static str = volume.color().name(),
        leader: Option<&'a str> = unless_empty(&volume.leader),
        silent_ms: Option<u64> = volume.silent_ms,
        version: Option<u64> = if_known(volume, volume.version.into()),
        files: Option<u64> = if_known(volume, volume.files),
        directories: Option<u64> = if_known(volume, volume.directories),
        chunks: Option<u64> = if_known(volume, volume.chunks),
        spare_masters: Option<u32> = volume.spare_masters,
        backup_at_ms: Option<u64> = volume.backup_at_ms,
        masters: Vec<MasterJson<'a>> = volume.masters.iter().map(MasterJson::new).collect(),
    }

    struct TrafficJson from (point: TrafficPoint) {
        read_bytes_per_second: f64 = point.read_bytes,
        written_bytes_per_second: f64 = point.written_bytes,
        calls_per_second: f64 = point.calls,
        errors_per_second: f64 = point.errors,
    }

    struct TaskJson<'a> from (server: Option<&'a str>, task: &'a BackgroundTask) {
        #[serde(skip_serializing_if = "Option::is_none")]
        server: Option<&'a str> = server,
        name: &'a str = &task.name,
        since_success_ms: Option<u64> = task.since_success_ms,
        failures: u64 = task.failures,
        failures_in_a_row: u64 = task.failures_in_a_row,
        last_error: &'a str = &task.last_error,
    }

    struct InterfaceJson<'a> from (interface: &'a DoorOverview) {
        kind: &'a str = &interface.kind,
        name: &'a str = &interface.name,
        release: &'a str = &interface.release,
        silent_ms: u64 = interface.silent_ms,
        calls: u64 = interface.calls,
        errors: u64 = interface.errors,
    }

    /// What `gfs top` prints, and what `gfs cluster status` adds to its own fields.
    pub(crate) struct OverviewJson<'a> from (overview: &'a ClusterOverview) {
        measured_at_ms: u64 = overview.measured_at_ms,
        color: &'static str = overview.color().name(),
        headline: String = overview.headline(),
        findings: Vec<HealthCheckJson<'a>> = overview.findings.iter().map(HealthCheckJson::new).collect(),
        spare_masters: Option<u32> = overview.spare_masters,
        spare_chunkservers: Option<u32> = overview.spare_chunkservers,
        machines: u32 = overview.machines,
        critical_machines: Option<&'a Vec<String>> =
            overview.machines_checked.then_some(&overview.critical_machines),
        traffic: Option<TrafficJson> = overview.traffic.map(TrafficJson::new),
        tasks: Vec<TaskJson<'a>> = overview.tasks.iter().map(|task| TaskJson::new(None, task)).collect(),
        server_tasks: Vec<TaskJson<'a>> = overview
            .server_tasks
            .iter()
            .flat_map(|of| of.tasks.iter().map(|task| TaskJson::new(Some(&of.server), task)))
            .collect(),
        doors: Vec<InterfaceJson<'a>> = overview.doors.iter().map(InterfaceJson::new).collect(),
        lock_holders: u32 = overview.lock_holders,
        lock_waits: u32 = overview.lock_waits,
        backup_at_ms: Option<u64> = overview.backup_at_ms,
        compared_at_ms: Option<u64> = overview.compared_at_ms,
        #[serde(skip_serializing_if = "Option::is_none")]
        volumes: Option<Vec<VolumeJson<'a>>> =
            (!overview.volumes.is_empty()).then(|| overview.volumes.iter().map(VolumeJson::new).collect()),
    }
}

/// A volume that has not answered this leader has no masters and no figures.
fn if_known(volume: &VolumeOverview, figure: u64) -> Option<u64> {
    (!volume.masters.is_empty()).then_some(figure)
}

/// `gfs cluster status --since`
pub(crate) fn print_changes(changes: &[FindingChange], age: Duration, json: bool) -> Result<()> {
    for (at_ms, finding) in changes.iter().filter_map(|change| Some((change.at_ms, change.finding.as_ref()?)))
    {
        let value = HealthCheckJson { at_ms: Some(at_ms), ..HealthCheckJson::new(finding) };
        let word = if finding.color() == Color::Green { "over" } else { finding.color().word() };
        let text = format!("{}  {word:<8} {}", show_date_from_ms(at_ms), escape_controls(&finding.text));
        print_value(json, &value, || Line { text, color: Some(finding.color()) }.painted())?;
    }
    if changes.is_empty() && !json {
        print_line(&format!("no health check failed or recovered in the last {}", show_rough_duration(age)))?;
    }
    Ok(())
}
