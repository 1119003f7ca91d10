//! Disks as text and as JSON.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::{Disk, DiskState, ScrubStatus, ServerDisks};
use gfs_proto::id::ServerId;
use gfs_proto::text::{count_of, escape_controls, show_rough_duration};

use crate::exit::print_to_stderr;
use crate::output::json::{json_structs, to_millis};

/// Stands for a value that is unknown.
pub(super) const UNKNOWN: &str = "-";

/// As in `s4 /disk2/gfs`, which is how commands take a disk.
pub(super) fn name_of(server: ServerId, directory: &str) -> String {
    format!("{server} {}", escape_controls(directory))
}

pub(super) fn state_name(server: &ServerDisks, disk: &Disk) -> &'static str {
    if server.alive { disk.state().name() } else { "silent" }
}

/// What is special about a disk, in a few words.
pub(crate) fn describe_state(disk: &Disk) -> Option<String> {
    let directory = escape_controls(&disk.directory);
    let state = disk.state();
    let verb = if state == DiskState::Failed { "has" } else { "is" };
    (state != DiskState::Ok).then(|| format!("disk {directory} {verb} {state}"))
}

/// The same with its consequence.
#[expect(clippy::wildcard_enum_match_arm, reason = "nothing follows from the other states")]
pub(crate) fn explain_state(disk: &Disk) -> Option<String> {
    let (left, failure) = (count_of(disk.chunks, "chunk"), disk.failure.as_deref().unwrap_or_default());
    let consequence = match disk.state() {
        DiskState::Failed => {
            format!(
                " ({}): repair or replace it; other servers copy its chunks meanwhile",
                escape_controls(failure)
            )
        }
        DiskState::Hanging => ": its replicas are unavailable until it answers".to_owned(),
        DiskState::Failing => format!(": it has had too many errors, and is being emptied; {left} left"),
        DiskState::Draining => format!(": {left} left"),
        DiskState::Drained => ": safe to remove".to_owned(),
        _ => String::new(),
    };
    Some(describe_state(disk)? + &consequence)
}

pub(super) fn show_age(time: SystemTime) -> String {
    format!("{} ago", show_rough_duration(time.elapsed().unwrap_or_default()))
}

pub(super) fn show_last_scrub(scrub: &ScrubStatus) -> String {
    let last = scrub.last_ended.map_or_else(|| "none yet".to_owned(), show_age);
    if scrub.overdue { format!("{last}, overdue") } else { last }
}

/// Says on stderr which servers a list has nothing new about.
pub(super) fn print_gaps(servers: &[ServerDisks]) {
    let names = |is_meant: fn(&ServerDisks) -> bool| {
        let names: Vec<String> =
            servers.iter().filter(|it| is_meant(it)).map(|it| it.server.to_string()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    if let Some(names) = names(|server| !server.alive) {
        print_to_stderr(&format!(
            "no heartbeats from {names}: what is shown of these disks may be outdated or missing"
        ));
    }
    if let Some(names) = names(|server| server.alive && !server.reports_health()) {
        print_to_stderr(&format!(
            "no errors, latency and scrubs are reported for {names}: upgrade the masters and these servers"
        ));
    }
}

fn unix_ms(time: Option<SystemTime>) -> Option<u64> {
    to_millis(time?.duration_since(UNIX_EPOCH).ok()?)
}

fn micros(time: Option<Duration>) -> Option<u64> {
    u64::try_from(time?.as_micros()).ok()
}

json_structs! {
    struct ScrubJson from (scrub: ScrubStatus) {
        period_ms: Option<u64> = to_millis(scrub.period),
        last_began_ms: Option<u64> = unix_ms(scrub.last_began),
        last_ended_ms: Option<u64> = unix_ms(scrub.last_ended),
        began_ms: Option<u64> = unix_ms(scrub.began),
        verified_bytes: u64 = scrub.verified_bytes,
        total_bytes: u64 = scrub.total_bytes,
        requested: bool = scrub.requested,
        overdue: bool = scrub.overdue,
    }

    pub(crate) struct DiskJson<'a> from (disk: &'a Disk) {
        #[serde(skip_serializing_if = "Option::is_none")]
        server: Option<u64> = None,
        directory: &'a str = &disk.directory,
        state: &'static str = disk.state().name(),
        failure: Option<&'a str> = disk.failure.as_deref(),
        chunks: u64 = disk.chunks,
        used_bytes: u64 = disk.used_bytes,
        free_bytes: u64 = disk.free_bytes,
        reserved_bytes: u64 = disk.reserved_bytes,
        total_bytes: u64 = disk.total_bytes,
        draining: Option<bool> = disk.health.as_ref().map(|health| health.draining),
        failing: Option<bool> = disk.health.as_ref().map(|health| health.failing),
        read_latency_us: Option<u64> = micros(disk.health.as_ref().and_then(|health| health.read_latency)),
        sync_latency_us: Option<u64> = micros(disk.health.as_ref().and_then(|health| health.sync_latency)),
        io_errors: Option<u64> = disk.health.as_ref().map(|health| health.io_errors),
        checksum_errors: Option<u64> = disk.health.as_ref().map(|health| health.checksum_errors),
        damaged_replicas: Option<u64> = disk.health.as_ref().map(|health| health.damaged_replicas),
        last_error: Option<&'a String> = disk.health.as_ref().and_then(|health| health.last_error.as_ref()),
        last_error_ms: Option<u64> = unix_ms(disk.health.as_ref().and_then(|health| health.last_error_at)),
        scrub: Option<ScrubJson> = disk.health.as_ref().map(|health| ScrubJson::new(health.scrub)),
    }
}

/// A line of JSON for each disk, with its server.
pub(super) fn json_lines(servers: &[ServerDisks]) -> impl Iterator<Item = DiskJson<'_>> {
    servers.iter().flat_map(|server| {
        server.disks.iter().map(|disk| DiskJson {
            server: Some(server.server.raw()),
            state: state_name(server, disk),
            ..DiskJson::new(disk)
        })
    })
}
