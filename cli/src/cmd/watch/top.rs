//! `gfs top`

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{
    ChunkserverOverview, ClusterOverview, Color, DoorOverview, MasterOverview, TrafficPoint,
};
use gfs_proto::pb::VolumeOverview;
use gfs_proto::text::{count_of, escape_controls, show_bytes, show_count, show_rough_duration};

use super::overview_source::OverviewSource;
use super::screen::{Picture, Screen};
use crate::args::{Top, TopSettings};
use crate::cmd::cluster::health_checks::{Line, OverviewJson, describe_health_checks};
use crate::config::CommandSettings;
use crate::output::{print_json, print_line};
use crate::process::stop_signal::StopSignal;

/// Number of overviews that the small curves show.
const CURVE_POINTS: usize = 30;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

pub(crate) async fn run(top: &TopSettings, args: &Top) -> Result<()> {
    let settings = CommandSettings::merge(top, &args.settings)?;
    let is_json = settings.json;
    let mut source = OverviewSource::new(settings);
    // A mistake of the user is printed before the screen is taken over.
    let mut overview = source.next().await?;
    let mut stop = StopSignal::listen()?;
    let is_live = !is_json && args.count.is_none() && std::io::stdout().is_terminal();
    let screen = is_live.then(Screen::take_over).transpose()?;
    let watch = async {
        let mut curve = VecDeque::new();
        for shown in 1..=args.count.unwrap_or(u64::MAX) {
            curve.push_back(overview.traffic);
            curve.drain(..curve.len().saturating_sub(CURVE_POINTS));
            let picture =
                Picture { findings: describe_health_checks(&overview), details: describe(&overview, &curve) };
            match &screen {
                Some(screen) => screen.show(picture)?,
                None if is_json => print_json(&OverviewJson::new(&overview))?,
                None => {
                    let lines = picture.findings.iter().chain(&picture.details);
                    print_line(&lines.flat_map(|line| [&line.text, "\n"]).collect::<String>())?;
                }
            }
            if Some(shown) != args.count {
                tokio::time::sleep(args.interval).await;
                overview = source.next().await?;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = watch => ended,
        () = stop.wait() => Ok(()),
        Some(ended) = async { Some(screen.as_ref()?.until_quit().await) } => ended,
    }
}

/// The traffic and the servers.
fn describe(overview: &ClusterOverview, curve: &VecDeque<Option<TrafficPoint>>) -> Vec<Line> {
    let mut lines = Vec::new();
    if overview.leader.is_empty() {
        return lines;
    }
    lines.push(Line::plain(""));
    let free = format!("{} of {} free", show_bytes(overview.free_bytes), show_bytes(overview.total_bytes));
    lines.push(Line::plain(format!(
        "{}, {}; {free}",
        count_of(overview.files, "file"),
        count_of(overview.chunks, "chunk")
    )));
    let rate = |name: &str, value: fn(&TrafficPoint) -> f64, show: fn(u64) -> String| {
        let now = overview
            .traffic
            .map_or_else(|| "-".to_owned(), |point| format!("{}/s", show(whole(value(&point)))));
        Line::plain(format!(
            "{name:<8}{now:>12}  {}",
            draw_curve(curve.iter().map(|point| point.as_ref().map(value)))
        ))
    };
    lines.push(rate("read", |point| point.read_bytes, show_bytes));
    lines.push(rate("written", |point| point.written_bytes, show_bytes));
    lines.push(rate("calls", |point| point.calls, show_count));
    lines.push(rate("errors", |point| point.errors, show_count));
    let addresses = overview
        .masters
        .iter()
        .chain(overview.volumes.iter().flat_map(|volume| &volume.masters))
        .map(|master| &master.address);
    let width = addresses
        .chain(overview.chunkservers.iter().map(|server| &server.address))
        .map(String::len)
        .max()
        .unwrap_or(0);
    lines.push(Line::plain(""));
    lines.extend(overview.masters.iter().map(|master| describe_master(master, width)));
    lines.extend(overview.doors.iter().map(describe_interface));
    if !overview.volumes.is_empty() {
        lines.push(Line::plain(""));
        lines.extend(overview.volumes.iter().flat_map(|volume| describe_volume(volume, width)));
    }
    lines.push(Line::plain(""));
    lines.push(Line::plain(format!(
        "{:<7} {:<width$} {:<8} {:>5} {:>11} {:>11} {:>8}",
        "server", "address", "state", "full", "read/s", "written/s", "calls/s"
    )));
    let mut servers: Vec<&ChunkserverOverview> = overview.chunkservers.iter().collect();
    servers.sort_by_key(|server| Reverse(server.color()));
    lines.extend(servers.into_iter().map(|server| describe_chunkserver(server, width)));
    lines
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn whole(rate: f64) -> u64 {
    rate.ceil() as u64
}

/// A bar for each value, and a gap where nothing was measured.
fn draw_curve(values: impl Iterator<Item = Option<f64>> + Clone) -> String {
    let highest = values.clone().flatten().fold(1.0, f64::max);
    let bar = |value: f64| BARS.get(usize::try_from(whole(value / highest * 7.0)).ok()?).copied();
    values.map(|value| value.and_then(bar).unwrap_or(' ')).collect()
}

fn describe_master(master: &MasterOverview, width: usize) -> Line {
    let state = match (master.lag, master.silent_ms) {
        (Some(lag), _) => format!("{} behind", show_count(lag)),
        (None, Some(ms)) => format!("down for {}", show_rough_duration(Duration::from_millis(ms))),
        (None, None) => "not heard from".to_owned(),
    };
    let text =
        format!("{:<7} {:<width$} {:<8} {state}", master.name, escape_controls(&master.address), master.role);
    Line::of_server(master.color(), text)
}

/// A line for the volume, and one for each of its masters that has a fault.
fn describe_volume(volume: &VolumeOverview, width: usize) -> Vec<Line> {
    let state = match volume.silent_ms {
        _ if !volume.leader.is_empty() => {
            let (files, masters) =
                (count_of(volume.files, "file"), count_of(volume.masters.len() as u64, "master"));
            format!("{}, {files}, {masters}, leader {}", volume.color().word(), volume.leader)
        }
        Some(ms) => {
            format!("{}, last heard {} ago", volume.state, show_rough_duration(Duration::from_millis(ms)))
        }
        None => format!("{}, not heard from", volume.state),
    };
    let heading =
        Line::of_server(volume.color(), escape_controls(&format!("volume  {}: {state}", volume.path)));
    let unwell = volume.masters.iter().filter(|master| master.color() >= Color::Yellow);
    std::iter::once(heading).chain(unwell.map(|master| describe_master(master, width))).collect()
}

fn describe_interface(interface: &DoorOverview) -> Line {
    let (calls, errors) = (count_of(interface.calls, "call"), count_of(interface.errors, "error"));
    Line::plain(escape_controls(&format!("{:<7} {}: {calls}, {errors}", interface.kind, interface.name)))
}

fn describe_chunkserver(server: &ChunkserverOverview, width: usize) -> Line {
    let state = match server.color() {
        _ if !server.alive => "silent",
        Color::Green if server.draining => "draining",
        color @ (Color::Green | Color::Grey | Color::Yellow | Color::Red) => color.word(),
    };
    let used = u128::from(server.total_bytes.saturating_sub(server.free_bytes));
    let full = (used * 100)
        .checked_div(server.total_bytes.into())
        .map_or_else(|| "-".to_owned(), |percent| format!("{percent}%"));
    let [read, written, calls] = match server.traffic {
        Some(point) => [
            show_bytes(whole(point.read_bytes)),
            show_bytes(whole(point.written_bytes)),
            show_count(whole(point.calls)),
        ],
        None => ["-"; 3].map(str::to_owned),
    };
    let (name, address) = (format!("s{}", server.id), escape_controls(&server.address));
    Line::of_server(
        server.color(),
        format!("{name:<7} {address:<width$} {state:<8} {full:>5} {read:>11} {written:>11} {calls:>8}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn curve_has_a_gap_where_nothing_was_measured() {
        assert_eq!(draw_curve([Some(0.0), None, Some(1.0), Some(50.0), Some(100.0)].into_iter()), "▁ ▂▅█");
    }

    #[test]
    fn servers_with_a_fault_come_first() {
        let mut overview = ClusterOverview::default();
        overview.leader = "a:1".to_owned();
        overview.chunkservers = vec![ChunkserverOverview::default(); 300];
        overview.chunkservers[299].id = 300;
        overview.chunkservers[299].set_color(Color::Yellow);
        let lines = describe(&overview, &VecDeque::new());
        let heading = lines.iter().position(|line| line.text.starts_with("server ")).unwrap();
        assert!(lines[heading + 1].text.starts_with("s300 "), "{}", lines[heading + 1].text);
    }
}
