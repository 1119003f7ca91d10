//! `gfs disk list`

use std::time::Duration;

use anyhow::Result;
use gfs_client::{Disk, DiskHealth, ServerDisks};
use gfs_proto::text::{escape_controls, show_bytes, show_precise_duration};

use super::selection::select;
use super::show::{self, UNKNOWN};
use crate::args::DiskList;
use crate::connection::session::Session;
use crate::output::{print_json, print_line, table};

#[rustfmt::skip]
const HEADING: [&str; 12] = [
    "server", "directory", "state", "chunks", "used", "free", "read", "sync", "io-err", "crc-err", "damaged", "last scrub",
];

pub(super) async fn run(session: &Session, args: &DiskList) -> Result<()> {
    let servers = select(&session.fs, args.server, None).await?;
    show::print_gaps(&servers);
    if session.json {
        return show::json_lines(&servers).try_for_each(|line| print_json(&line));
    }
    print_line(&as_text(&servers))
}

fn as_text(servers: &[ServerDisks]) -> String {
    let disks = || servers.iter().flat_map(|server| server.disks.iter().map(move |disk| (server, disk)));
    let rows =
        [HEADING.map(str::to_owned)].into_iter().chain(disks().map(|(server, disk)| row(server, disk)));
    let mut rows = table(&rows.collect::<Vec<_>>(), 3..11).into_iter();
    let mut lines = Vec::from_iter(rows.next());
    for (row, (_, disk)) in rows.zip(disks()) {
        lines.push(row);
        lines.extend(errors(disk).map(|error| format!("        {}", escape_controls(&error))));
    }
    lines.join("\n")
}

fn row(server: &ServerDisks, disk: &Disk) -> [String; HEADING.len()] {
    let of_health =
        |cell: fn(&DiskHealth) -> String| disk.health.as_ref().map_or_else(|| UNKNOWN.to_owned(), cell);
    [
        server.server.to_string(),
        escape_controls(&disk.directory),
        show::state_name(server, disk).to_owned(),
        disk.chunks.to_string(),
        show_bytes(disk.used_bytes),
        show_bytes(disk.free_bytes),
        of_health(|health| show_latency(health.read_latency)),
        of_health(|health| show_latency(health.sync_latency)),
        of_health(|health| health.io_errors.to_string()),
        of_health(|health| health.checksum_errors.to_string()),
        of_health(|health| health.damaged_replicas.to_string()),
        of_health(|health| show::show_last_scrub(&health.scrub)),
    ]
}

fn show_latency(time: Option<Duration>) -> String {
    time.map_or_else(|| UNKNOWN.to_owned(), show_precise_duration)
}

/// Why the disk does not work, and its last error.
fn errors(disk: &Disk) -> impl Iterator<Item = String> {
    let last = disk.health.as_ref().and_then(|health| {
        let age = health.last_error_at.map(|at| format!(", {}", show::show_age(at))).unwrap_or_default();
        Some(format!("last error{age}: {}", health.last_error.as_ref()?))
    });
    disk.failure.clone().into_iter().chain(last)
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::ServerId;
    use gfs_proto::pb;

    use super::*;

    #[test]
    fn errors_stand_below_their_disk_and_unknown_is_not_zero() {
        let health = pb::DiskHealth {
            failing: true,
            io_errors: 7,
            last_error: "bad\nsector".to_owned(),
            sync_latency_us: 400,
            scrub: Some(pb::ScrubStatus { overdue: true, ..Default::default() }),
            ..Default::default()
        };
        let server = |id, alive, health| {
            let disk = pb::DiskReport { directory: "/d".to_owned(), chunks: 3, health, ..Default::default() };
            ServerDisks::new(ServerId::from_raw(id), alive, vec![disk.into()])
        };
        let text = as_text(&[server(1, true, Some(health)), server(2, false, None)]);
        let expected = [
            "server  directory  state    chunks  used  free  read    sync  io-err  crc-err  damaged  last scrub",
            "s1      /d         failing       3   0 B   0 B     -  0.4 ms       7        0        0  none yet, overdue",
            "        last error: bad\\nsector",
            "s2      /d         silent        3   0 B   0 B     -       -       -        -        -  -",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }
}
