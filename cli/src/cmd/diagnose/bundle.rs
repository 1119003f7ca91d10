//! `gfs debug bundle`: one text file for a bug report. Each part has a time limit, and a part that fails says why in its
//! place.

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use futures::StreamExt;
use gfs_client::fs::{self, Admin, Durability, ErrorKind, ProcessReport};
use gfs_proto::text::{count_of, escape_controls, show_rough_duration};

use super::{SERVERS_AT_A_TIME, describe_silence};
use crate::args::{self, Bundle, TopSettings};
use crate::config::CommandSettings;
use crate::connection::session::Session;
use crate::exit;
use crate::files::local_temp_file::{TemporaryFile, already_exists_error};
use crate::output::print_value;
use crate::output::results::ClusterResult;
use crate::values::date::{show_date, show_date_from_ms};
use crate::values::local_path;

/// Time for each answer of the leader, which may be missing.
const TIMEOUT: Duration = Duration::from_secs(5);
/// With more chunkservers than this, their lines of histograms are left out: they would be most of the file.
const SERVERS_WITH_BUCKETS_MAX: usize = 20;

/// Who is in a bundle.
#[derive(Default)]
struct Attendance {
    answered: u64,
    silent: Vec<String>,
    /// Why no server could be asked.
    failure: Option<String>,
}

pub(crate) async fn run(top: &TopSettings, args: &Bundle) -> Result<()> {
    let settings = CommandSettings::merge(top, &args.settings)?;
    let settings = CommandSettings { timeout: settings.timeout.min(TIMEOUT), ..settings };
    if args.file.as_deref() == Some(Path::new("-")) {
        return write_bundle(settings, &mut std::io::stdout()).await.map(drop);
    }
    let dated =
        format!("gfs-bundle-{}.txt", show_date(SystemTime::now()).replace([':', '-'], "").replace(' ', "-"));
    let path = local_path::resolve(args.file.as_ref().unwrap_or(&PathBuf::from(dated)))?;
    if !args.force && path.symlink_metadata().is_ok() {
        return Err(already_exists_error(&path));
    }
    let cannot_write = || format!("can't write {}", path.display());
    let (temporary, file) = TemporaryFile::create(&path, 0o600).with_context(cannot_write)?;
    let is_json = settings.json;
    let Attendance { answered, silent, failure } =
        write_bundle(settings, &mut BufWriter::new(file.into_std().await)).await?;
    temporary.rename_into_place(&path, args.force).with_context(cannot_write)?;
    let json = ClusterResult::Bundle {
        file: path.display().to_string(),
        servers: answered,
        silent: &silent,
        error: failure.as_deref(),
    };
    print_value(is_json, &json, || {
        let missing = match &failure {
            Some(why) => format!("\nNo server could be asked: {why}"),
            None if silent.is_empty() => String::new(),
            None => format!("\nNot responding: {}. Add their logs by hand.", silent.join(", ")),
        };
        format!(
            "Wrote {}, about {}. Read it before you send it.{missing}",
            path.display(),
            count_of(answered, "server")
        )
    })
}

async fn write_bundle(settings: CommandSettings, out: &mut impl Write) -> Result<Attendance> {
    let masters = settings.masters.join(", ");
    let session = match Session::connect_with_settings(settings, Durability::Synced).await {
        Err(error) if exit::code_of(&error) != exit::UNAVAILABLE => return Err(error),
        connected => connected.map_err(|error| escape_controls(&exit::message_of(&error))),
    };
    let admin = session.as_ref().map(|session| session.fs.admin());
    let processes = match &admin {
        Ok(admin) => match admin.processes().await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(error.into()),
            listed => listed.map_err(|error| describe_silence(&error)),
        },
        Err(why) => Err((*why).clone()),
    };
    writeln!(out, "# Bundle of a gfs cluster\n\nwritten: {} UTC", show_date(SystemTime::now()))?;
    writeln!(out, "by: gfs {}\nmasters: {masters}", args::version())?;
    writeln!(
        out,
        "It has no secrets, and no names of files or users. The servers that did not respond are listed at its end."
    )?;
    if session.as_ref().is_ok_and(|session| !session.fs.known_volumes().is_empty()) {
        writeln!(out, "It does have the paths of the volumes.")?;
    }
    let mut attendance = Attendance { failure: processes.as_ref().err().cloned(), ..Attendance::default() };
    if let Ok(admin) = &admin {
        write_cluster(admin, out).await?;
        let processes = processes.unwrap_or_default();
        let has_few = processes.len() <= SERVERS_WITH_BUCKETS_MAX;
        let ask = |process| async move { (process, admin.describe_process(process).await) };
        let mut reports = futures::stream::iter(&processes).map(ask).buffered(SERVERS_AT_A_TIME);
        while let Some((process, report)) = reports.next().await {
            let volume = process.volume().map(|path| format!(" of the volume {path}")).unwrap_or_default();
            let name = escape_controls(&format!("{} at {}{volume}", process.name(), process.address));
            writeln!(out, "\n# Server {name}\n")?;
            match report {
                Ok(report) => {
                    attendance.answered += 1;
                    write_report(&report, has_few || process.is_master(), out)?;
                }
                Err(error) => {
                    writeln!(out, "not responding: {}", describe_silence(&error))?;
                    attendance.silent.push(name);
                }
            }
        }
    }
    let silent = match &attendance.failure {
        Some(why) => format!("all: {why}"),
        None if attendance.silent.is_empty() => "none".to_owned(),
        None => attendance.silent.join("\n"),
    };
    writeln!(out, "\n# Servers that did not respond\n\n{silent}")?;
    out.flush()?;
    Ok(attendance)
}

/// Writes what the leader knows.
async fn write_cluster(admin: &Admin, out: &mut impl Write) -> Result<()> {
    let day = Duration::from_secs(24 * 3600);
    let (overview, changes, details, slow) = tokio::join!(
        admin.overview(),
        admin.finding_changes(day),
        admin.partial_cluster_details(),
        admin.slow_calls(day / 24)
    );
    let findings = overview.as_ref().map_err(Clone::clone).map(|overview| {
        let lines =
            overview.findings.iter().map(|finding| format!("{}: {}", finding.color().word(), finding.text));
        [overview.headline()].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
    });
    write_part("Health checks", findings, out)?;
    let changes = changes.map(|changes| {
        let lines = changes.into_iter().map(|change| {
            let finding = change.finding.unwrap_or_default();
            format!("{} {}: {}\n", show_date_from_ms(change.at_ms), finding.color().word(), finding.text)
        });
        lines.collect()
    });
    write_part("Health checks of the last day", changes, out)?;
    let slow = slow.map(|slow| {
        let silent = slow.silent.iter().map(|server| format!("no spans of {server}\n"));
        silent.chain(slow.notes.iter().map(|note| format!("{:016x} {note:?}\n", note.trail))).collect()
    });
    write_part("Slowest and failed calls of the last hour", slow, out)?;
    write_part("Overview", overview.map(|overview| format!("{overview:#?}")), out)?;
    write_part("Settings and disks of the cluster", details.map(|details| format!("{details:#?}")), out)
}

fn write_part(heading: &str, text: fs::Result<String>, out: &mut impl Write) -> Result<()> {
    writeln!(out, "\n# {heading}\n")?;
    write_lines(text.unwrap_or_else(|error| format!("missing: {}", describe_silence(&error))).lines(), out)
}

fn write_report(report: &ProcessReport, with_buckets: bool, out: &mut impl Write) -> Result<()> {
    let facts = [
        format!("release: {}", report.release),
        format!("running for: {}", show_rough_duration(Duration::from_millis(report.uptime_ms))),
        format!("clock: {} UTC", show_date_from_ms(report.clock_ms)),
        format!("ready: {}", if report.not_ready.is_empty() { "yes" } else { &report.not_ready }),
        format!("log filter: {} {}", report.usual_filter, report.added_filter),
    ];
    write_lines(facts.iter().map(|fact| fact.trim_end()), out)?;
    writeln!(out, "\n## Settings\n")?;
    write_lines(report.settings.iter().map(String::as_str), out)?;
    writeln!(out, "\n## Log\n")?;
    write_lines(report.log_lines.iter().map(String::as_str), out)?;
    writeln!(out, "\n## Metrics\n")?;
    let is_shown = |line: &&str| {
        !line.is_empty() && !line.starts_with('#') && (with_buckets || !line.contains("_bucket{"))
    };
    write_lines(report.metrics.lines().filter(is_shown), out)
}

fn write_lines<'a>(mut lines: impl Iterator<Item = &'a str>, out: &mut impl Write) -> Result<()> {
    Ok(lines.try_for_each(|line| writeln!(out, "{}", escape_controls(line)))?)
}
