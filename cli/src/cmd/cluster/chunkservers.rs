//! `gfs server ..` and `gfs ok-to-stop`

use std::time::{Duration, Instant};

use anyhow::Result;
use gfs_client::fs::{Error, Gfs};
use gfs_client::{AffectedFile, Disk, Drain, ListedServer, StopCheck};
use gfs_output::{Chunkserver, EndangeredFile};
use gfs_proto::id::ServerId;
use gfs_proto::text::{escape_controls, show_bytes, show_rough_duration};

use crate::args::{
    ClusterForget, MaintenanceTarget, OkToStop, Plain, Server, ServerDrain, ServerMaintenance, ServerRevoke,
    TopSettings,
};
use crate::cmd::cluster::column_widths::ColumnWidths;
use crate::cmd::cluster::df;
use crate::cmd::cluster::disks::show;
use crate::connection::session::{Session, run_connected};
use crate::exit::{self, usage_error};
use crate::output::json::{json_structs, to_millis};
use crate::output::results::ClusterResult;
use crate::output::{ProgressLine, print_line};

/// How often the progress of a drain is looked up.
const POLL_PERIOD: Duration = Duration::from_secs(1);
/// Minimum time between two messages about the progress of a drain.
const PRINT_PERIOD: Duration = Duration::from_secs(10);

pub(crate) async fn run(top: &TopSettings, args: Server) -> Result<()> {
    match args {
        Server::List(args) => run_connected(top, &args.settings, list, &args).await,
        Server::Drain(args) => run_connected(top, &args.settings, drain, &args).await,
        Server::Maintenance(args) => {
            // A mistake in the name is reported even if no master answers.
            args.target().map_err(usage_error)?;
            run_connected(top, &args.settings, set_maintenance, &args).await
        }
        Server::Forget(args) => run_connected(top, &args.settings, forget_server, &args).await,
        Server::Revoke(args) => run_connected(top, &args.settings, revoke, &args).await,
    }
}

async fn revoke(session: &Session, args: &ServerRevoke) -> Result<()> {
    let server = ServerId::from_raw(args.server);
    session.fs.admin().revoke_server(server).await.map_err(explain_unknown_server)?;
    session.print(&ClusterResult::Revoked { revoked: args.server }, || {
        format!("the key of {server} is revoked; when `gfs fsck` finds nothing missing: `gfs server forget {server}`")
    })
}

fn explain_unknown_server(error: Error) -> anyhow::Error {
    exit::advise!(error, NotFound => "`gfs server list` shows the chunkservers")
}

async fn list(session: &Session, _: &Plain) -> Result<()> {
    let servers = session.fs.admin().list_servers().await?;
    let all_disks = session.fs.admin().list_disks().await?;
    let widths = ColumnWidths::fitting(
        servers.iter().map(|server| (server.status.id, server.status.address.as_str())),
    );
    let ColumnWidths { name, address } = widths;
    if !session.json {
        print_line(&format!(
            "{:<name$} {:<address$} {:<8} {:>8} {:>10} {:>10}  state",
            "server", "address", "rack", "chunks", "used", "free"
        ))?;
    }
    for server in &servers {
        let disks = all_disks.iter().find(|listed| listed.server.raw() == server.status.id);
        let disks = disks.map_or(&[][..], |listed| &listed.disks);
        session.print(&ServerJson::new(server, disks), || as_text(server, disks, widths))?;
    }
    Ok(())
}

json_structs! {
    struct ServerJson<'a> from (listed: &'a ListedServer, disks: &'a [Disk]) {
        #[serde(flatten)]
        server: Chunkserver = Chunkserver {
            draining: listed.drain.is_some(),
            chunks_left: listed.drain.and_then(|drain| drain.chunks_left),
            drain_waits_for: listed.drain_waits_for.clone(),
            maintenance_ms: listed.maintenance.and_then(to_millis),
            ..df::chunkserver_as_json(&listed.status)
        },
        #[serde(flatten)]
        space: df::SpaceJson<'a> = df::SpaceJson::new(&listed.status, disks),
        release: &'a Option<String> = &listed.release,
        safe_to_remove: bool = listed.drain.is_some_and(|drain| drain.is_safe_to_remove()),
        lost_after_ms: Option<u64> = to_millis(listed.lost_after),
    }
}

fn as_text(server: &ListedServer, disks: &[Disk], widths: ColumnWidths) -> String {
    let status = &server.status;
    let state = match (df::ms_since_heartbeat(status), server.drain) {
        _ if status.alive && server.drain.is_none() => "alive".to_owned(),
        (_, Some(drain)) if status.alive || drain.is_safe_to_remove() => {
            show_drain(drain, server.drain_waits_for.as_deref())
        }
        (Some(silent_ms), _) => format!("down for {} s", silent_ms / 1000),
        (None, _) => "not heard from".to_owned(),
    };
    let maintenance =
        server.maintenance.map(|left| format!(", in maintenance for {}", show_rough_duration(left)));
    let disks: String =
        disks.iter().filter_map(show::describe_state).map(|disk| [", ", &disk].concat()).collect();
    let ColumnWidths { name, address } = widths;
    format!(
        "{:<name$} {:<address$} {:<8} {:>8} {:>10} {:>10}  {state}{}{disks}",
        format!("s{}", status.id),
        status.address,
        escape_controls(&status.rack),
        status.chunks,
        show_bytes(status.used_bytes),
        show_bytes(status.free_bytes),
        maintenance.unwrap_or_default(),
    )
}

async fn servers_of_rack(fs: &Gfs, rack: &str) -> Result<Vec<ServerId>> {
    let mut servers = fs.admin().disk_free().await?;
    // An unset variable in a script must not select all servers that have no rack.
    servers.retain(|server| server.rack == rack && !rack.is_empty());
    if servers.is_empty() {
        let what = format!("no chunkserver is in the rack {rack:?}");
        return Err(exit::error_with_advice(exit::NOT_FOUND, what, "`gfs server list` shows the racks"));
    }
    Ok(servers.iter().map(|server| ServerId::from_raw(server.id)).collect())
}

fn maintenance_time(args: &ServerMaintenance) -> Duration {
    if args.end { Duration::ZERO } else { args.time }
}

/// Returns the affected servers: the named one, or all in the named rack.
pub(crate) async fn begin_or_end_maintenance(fs: &Gfs, args: &ServerMaintenance) -> Result<Vec<ServerId>> {
    let servers = match args.target().map_err(usage_error)? {
        MaintenanceTarget::Server(server) => vec![ServerId::from_raw(server)],
        MaintenanceTarget::Rack(rack) => servers_of_rack(fs, rack).await?,
    };
    for server in &servers {
        fs.admin().maintain_server(*server, maintenance_time(args)).await.map_err(explain_unknown_server)?;
    }
    Ok(servers)
}

async fn set_maintenance(session: &Session, args: &ServerMaintenance) -> Result<()> {
    let time = maintenance_time(args);
    let maintenance_ms = to_millis(time).filter(|_| !time.is_zero());
    for server in begin_or_end_maintenance(&session.fs, args).await? {
        session.print(&ClusterResult::Maintenance { server: server.raw(), maintenance_ms }, || match time
            .is_zero()
        {
            true => format!("{server} is not in maintenance any more"),
            false => format!("{server} is in maintenance for {}", show_rough_duration(time)),
        })?;
    }
    Ok(())
}

/// The progress of a drain. `awaited` is the reason why it is blocked, if it is.
pub(crate) fn show_drain(drain: Drain, awaited: Option<&str>) -> String {
    let waits =
        awaited.map(|awaited| format!(", waits for {}", escape_controls(awaited))).unwrap_or_default();
    match drain.chunks_left {
        None if awaited.is_some() => format!("draining{waits}"),
        None => "draining, still counting its chunks".to_owned(),
        Some(0) => "drained: safe to remove".to_owned(),
        Some(left) => format!("draining, {left} chunk{} left{waits}", if left == 1 { "" } else { "s" }),
    }
}

pub(crate) async fn begin_or_cancel_drain(fs: &Gfs, args: &ServerDrain) -> Result<()> {
    fs.admin()
        .drain_server(ServerId::from_raw(args.server), args.cancel)
        .await
        .map_err(explain_unknown_server)
}

json_structs! {
    struct DrainJson<'a> from (server: ServerId, drain: Drain, awaited: Option<&'a str>) {
        server: u64 = server.raw(),
        draining: bool = true,
        chunks_left: Option<u64> = drain.chunks_left,
        safe_to_remove: bool = drain.is_safe_to_remove(),
        waits_for: Option<&'a str> = awaited,
    }
}

async fn drain(session: &Session, args: &ServerDrain) -> Result<()> {
    let server = ServerId::from_raw(args.server);
    begin_or_cancel_drain(&session.fs, args).await?;
    if args.cancel {
        return session
            .print(&ClusterResult::DrainCancelled { server: args.server, draining: false }, || {
                format!("{server} gets new replicas again")
            });
    }
    let mut last_printed: Option<(Drain, Option<String>, Instant)> = None;
    loop {
        let servers = session.fs.admin().list_servers().await?;
        let listed = servers.into_iter().find(|listed| listed.status.id == args.server);
        let drain = listed.and_then(|listed| Some((listed.drain?, listed.drain_waits_for)));
        let Some((drain, awaited)) = drain else {
            let what = format!("the drain of {server} was cancelled");
            let step = "run the command again to restart the drain";
            return Err(exit::error_with_advice(exit::OTHER, what, step));
        };
        let is_over = drain.is_safe_to_remove() || args.no_wait;
        let is_news = last_printed.as_ref().is_none_or(|(last, waited, at)| {
            (*last, waited) != (drain, &awaited) && at.elapsed() >= PRINT_PERIOD
        });
        if is_over || is_news {
            last_printed = Some((drain, awaited.clone(), Instant::now()));
            let value = DrainJson::new(server, drain, awaited.as_deref());
            session.print(&value, || format!("{server}: {}", show_drain(drain, awaited.as_deref())))?;
        }
        if is_over {
            return Ok(());
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

pub(crate) async fn ok_to_stop(session: &Session, args: &OkToStop) -> Result<()> {
    let servers: Vec<ServerId> = match &args.rack {
        Some(rack) => servers_of_rack(&session.fs, rack).await?,
        None => args.servers.iter().copied().map(ServerId::from_raw).collect(),
    };
    let progress = ProgressLine::show(session.json, "checking the chunks of these servers");
    let admin = session.fs.admin();
    let check = if args.each {
        admin.check_stop_each(&servers, args.enough).await
    } else {
        admin.check_stop(&servers, args.enough).await
    };
    let check = check.map_err(explain_unknown_server)?;
    drop(progress);
    let files = check.files.iter().map(|file| EndangeredFile {
        path: file.path.clone(),
        id: file.id.to_string(),
        unreadable: file.unreadable,
        below: file.below,
    });
    let value = gfs_output::StopCheck {
        ok: check.is_ok(),
        unreadable: check.unreadable,
        below: check.below,
        files: files.collect(),
        more: check.more,
    };
    session.print(&value, || show_stop_check(&check))?;
    if check.is_ok() {
        return Ok(());
    }
    let what = format!(
        "not safe to stop: without these servers, {} could not be read, and {} would have too few replicas",
        gfs_proto::text::count_of(check.unreadable, "chunk"),
        check.below
    );
    let step = "for a short stop, --enough 1 asks only whether all files can still be read; `gfs server drain SERVER` moves the \
                replicas to other servers first";
    Err(exit::error_with_advice(exit::UNAVAILABLE, what, step))
}

fn show_stop_check(check: &StopCheck) -> String {
    if check.is_ok() {
        return "yes".to_owned();
    }
    let line = |file: &AffectedFile| {
        let state = if file.unreadable > 0 { "unreadable" } else { "too few replicas" };
        let path = file.path.as_deref().map_or_else(|| format!("{} in the trash", file.id), escape_controls);
        format!("{state:<17} {path}")
    };
    let mut lines: Vec<String> = check.files.iter().map(line).collect();
    if check.more {
        lines.push("and more files".to_owned());
    }
    lines.join("\n")
}

pub(crate) async fn forget_server(session: &Session, args: &ClusterForget) -> Result<()> {
    let server = ServerId::from_raw(args.server);
    session.fs.admin().forget_server(server, args.give_up).await.map_err(explain_unknown_server)?;
    session.print(&ClusterResult::Forgotten { forgotten: args.server }, || format!("{server} is forgotten"))
}
