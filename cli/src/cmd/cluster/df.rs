//! `gfs df`

use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::SpaceUsage;
use gfs_client::{Disk, ServerStatus};
use gfs_output::Chunkserver;
use gfs_proto::text::{escape_controls, show_bytes};
use serde::Serialize;

use crate::args::Df;
use crate::cmd::cluster::coding_totals::{self, CodingJson};
use crate::cmd::cluster::column_widths::ColumnWidths;
use crate::cmd::cluster::disks::show;
use crate::cmd::cluster::space_usage::{self, UsageJson};
use crate::connection::session::Session;
use crate::output::json::json_structs;
use crate::output::print_line;
use crate::output::results::FileResult;

/// The leader answers within a second.
const USAGE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct DfCodingJson<'a> {
    coding: Option<CodingJson<'a>>,
}

pub(crate) async fn run(session: &Session, args: &Df) -> Result<()> {
    if args.quotas {
        let print = |path: &String| session.print(&FileResult::Path { path }, || escape_controls(path));
        return session.fs.admin().full_quotas().await?.iter().try_for_each(print);
    }
    if args.coding {
        let coding = session.fs.admin().overview().await?.coding;
        return session.print(&DfCodingJson { coding: coding.as_ref().map(CodingJson::new) }, || {
            coding.as_ref().map_or_else(|| "erasure coding: not in use".to_owned(), coding_totals::as_text)
        });
    }
    let details = session.fs.admin().partial_cluster_details().await?;
    let servers = &details.status.servers;
    if args.usage {
        let usage = session.fs.admin().space_usage().await?;
        return session.print(&UsageJson::new(&usage, servers), || space_usage::as_text(&usage, servers));
    }
    let widths = ColumnWidths::fitting(servers.iter().map(|server| (server.id, server.address.as_str())));
    let ColumnWidths { name, address } = widths;
    if !session.json {
        print_line(&format!(
            "{:<name$} {:<address$} {:<8} {:<6} {:>8} {:>10} {:>10} {:>10} {:>10}",
            "server", "address", "rack", "alive", "chunks", "used", "free", "reserved", "size"
        ))?;
    }
    for server in servers {
        let disks = details.disks_of(server.id);
        session.print(&ServerJson::new(server, disks), || as_text(server, disks, widths))?;
    }
    if !session.json {
        print_line(&describe_totals(servers))?;
        if let Some(usage) = usage_if_known(session).await {
            print_line(&space_usage::as_text(&usage, servers))?;
        }
        if let Some(coding) = session.fs.admin().overview().await?.coding {
            print_line(&coding_totals::as_text(&coding))?;
        }
    }
    Ok(())
}

/// `None` if the leader is too old, a volume is silent, or this user may not ask. The list of servers is of use all the same.
async fn usage_if_known(session: &Session) -> Option<SpaceUsage> {
    tokio::time::timeout(USAGE_TIMEOUT, session.fs.admin().space_usage()).await.ok()?.ok()
}

/// The total of all live chunkservers.
pub(crate) fn describe_totals(servers: &[ServerStatus]) -> String {
    let alive = || servers.iter().filter(|server| server.alive);
    // Add without overflow: a disk of unknown size counts as u64::MAX.
    let all = |bytes: fn(&ServerStatus) -> u64| alive().map(bytes).fold(0, u64::saturating_add);
    let used = all(|server| server.used_bytes);
    let free = all(|server| server.free_bytes);
    format!(
        "{} of {} alive; {} used, {} free (counting every replica)",
        alive().count(),
        servers.len(),
        show_bytes(used),
        show_bytes(free)
    )
}

/// Time since the last heartbeat; `None` if there was none since the leader started.
pub(crate) fn ms_since_heartbeat(server: &ServerStatus) -> Option<u64> {
    (server.last_heartbeat_ms != u64::MAX).then_some(server.last_heartbeat_ms)
}

/// Free bytes that chunks may not use; `None` if the server does not report its disks.
pub(super) fn reserved_bytes(disks: &[Disk]) -> Option<u64> {
    (!disks.is_empty()).then(|| disks.iter().map(|disk| disk.reserved_bytes).fold(0, u64::saturating_add))
}

/// Leaves out drains and maintenance, which `server` does not have.
pub(super) fn chunkserver_as_json(server: &ServerStatus) -> Chunkserver {
    Chunkserver {
        id: server.id,
        address: server.address.clone(),
        rack: server.rack.clone(),
        alive: server.alive,
        last_heartbeat_ms: ms_since_heartbeat(server),
        ..Chunkserver::default()
    }
}

json_structs! {
    struct ServerJson<'a> from (server: &'a ServerStatus, disks: &'a [Disk]) {
        server: u64 = server.id,
        address: &'a str = &server.address,
        rack: &'a str = &server.rack,
        alive: bool = server.alive,
        last_heartbeat_ms: Option<u64> = ms_since_heartbeat(server),
        #[serde(flatten)]
        space: SpaceJson<'a> = SpaceJson::new(server, disks),
        reserved_bytes: Option<u64> = reserved_bytes(disks),
    }

    pub(super) struct SpaceJson<'a> from (server: &'a ServerStatus, disks: &'a [Disk]) {
        chunks: u64 = server.chunks,
        used_bytes: u64 = server.used_bytes,
        free_bytes: u64 = server.free_bytes,
        total_bytes: u64 = server.total_bytes,
        disks: Vec<show::DiskJson<'a>> = disks.iter().map(show::DiskJson::new).collect(),
    }
}

/// A line for each disk that has failed, hangs, is failing or is drained.
pub(crate) fn describe_failed_disks(disks: &[Disk]) -> impl Iterator<Item = String> {
    disks.iter().filter_map(show::explain_state).map(|line| format!("         {line}"))
}

fn as_text(server: &ServerStatus, disks: &[Disk], widths: ColumnWidths) -> String {
    let ColumnWidths { name, address } = widths;
    let line = format!(
        "{:<name$} {:<address$} {:<8} {:<6} {:>8} {:>10} {:>10} {:>10} {:>10}",
        format!("s{}", server.id),
        server.address,
        if server.rack.is_empty() { "-" } else { &server.rack },
        if server.alive { "yes" } else { "no" },
        server.chunks,
        show_bytes(server.used_bytes),
        show_bytes(server.free_bytes),
        reserved_bytes(disks).map_or_else(|| "-".to_owned(), show_bytes),
        show_bytes(server.total_bytes),
    );
    std::iter::once(line).chain(describe_failed_disks(disks)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_of_unknown_size_can_be_summed() {
        let server = ServerStatus { alive: true, free_bytes: u64::MAX, ..ServerStatus::default() };
        assert!(describe_totals(&[server.clone(), server]).starts_with("2 of 2 alive; 0 B used, "));
    }

    #[test]
    fn failed_disk_is_named() {
        let mut disks = vec![Disk::default(), Disk::default()];
        (disks[1].directory, disks[1].failure) = ("/disk2".to_owned(), Some("input/output error".to_owned()));
        let text = as_text(&ServerStatus::default(), &disks, ColumnWidths::fitting([].into_iter()));
        assert!(
            text.lines().count() == 2 && text.contains("disk /disk2 has failed (input/output error)"),
            "{text}"
        );
    }
}
