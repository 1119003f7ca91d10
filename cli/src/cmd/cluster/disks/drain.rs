//! `gfs disk drain` and `gfs disk undrain`

use std::time::{Duration, Instant};

use anyhow::Result;
use gfs_client::fs::Gfs;
use gfs_client::{Disk, DiskState};
use gfs_proto::id::ServerId;
use gfs_proto::text::count_of;
use serde::Serialize;

use super::selection::{find, select};
use super::show::name_of;
use super::{POLL_PERIOD, PRINT_PERIOD};
use crate::args::{DiskDrain, DiskUndrain, NamedDisk};
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice};
use crate::output::json::json_structs;
use crate::output::results::ClusterResult;

/// The heartbeat that shows a new drain may take this long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// A drain that moves no chunk for this long is stuck. Chunks that are being written move after a minute.
const STUCK_AFTER: Duration = Duration::from_secs(90);

/// The disk's directory as its server reports it. Fails unless the server is alive.
async fn directory_of(fs: &Gfs, named: &NamedDisk) -> Result<String> {
    let found = select(fs, Some(named.server), Some(&named.directory)).await?;
    let disk = found.into_iter().filter(|server| server.alive).flat_map(|server| server.disks).next();
    disk.map(|disk| disk.directory).ok_or_else(|| {
        let what = format!("{} is not responding", ServerId::from_raw(named.server));
        error_with_advice(exit::UNAVAILABLE, what, "start it, then run the command again")
    })
}

/// Returns the disk's directory.
pub(crate) async fn begin(fs: &Gfs, named: &NamedDisk) -> Result<String> {
    let directory = directory_of(fs, named).await?;
    fs.admin().drain_disk(ServerId::from_raw(named.server), &directory).await?;
    Ok(directory)
}

/// Returns the disk's directory.
pub(crate) async fn end(fs: &Gfs, named: &NamedDisk) -> Result<String> {
    let directory = directory_of(fs, named).await?;
    fs.admin().undrain_disk(ServerId::from_raw(named.server), &directory).await?;
    Ok(directory)
}

pub(super) async fn run_undrain(session: &Session, args: &DiskUndrain) -> Result<()> {
    let directory = end(&session.fs, &args.disk).await?;
    session.print(
        &ClusterResult::DiskUndrained { server: args.disk.server, directory: &directory, draining: false },
        || format!("{} gets new replicas again", name_of(ServerId::from_raw(args.disk.server), &directory)),
    )
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct Progress {
    /// `None` while the server is silent.
    chunks_left: Option<u64>,
    #[serde(rename = "safe_to_remove")]
    is_safe_to_remove: bool,
    waits_for: Option<String>,
}

impl Progress {
    /// `disk` is `None` while the server is silent.
    fn of(server: ServerId, disk: Option<&Disk>, is_stuck: bool) -> Self {
        let waits_for = match disk.map(Disk::state) {
            None => Some(format!("{server}, which is not responding")),
            Some(DiskState::Hanging) => Some("the disk, which hangs".to_owned()),
            Some(_) if disk.and_then(|disk| disk.health.as_ref()).is_some_and(|health| health.damaged_replicas > 0) => {
                Some("the repair of damaged replicas: `gfs fsck` names their files, unless they are in the trash".to_owned())
            }
            Some(_) if is_stuck => Some(
                "free space or repairs on other disks: `gfs cluster status` and `gfs explain /` say more".to_owned(),
            ),
            Some(_) => None,
        };
        let is_safe_to_remove = disk.is_some_and(|disk| disk.state() == DiskState::Drained);
        Self { chunks_left: disk.map(|disk| disk.chunks), is_safe_to_remove, waits_for }
    }

    fn describe(&self) -> String {
        if self.is_safe_to_remove {
            return "drained: safe to remove".to_owned();
        }
        let left = self.chunks_left.map(|left| format!(", {} left", count_of(left, "chunk")));
        let waits = self.waits_for.as_ref().map(|awaited| format!(", waits for {awaited}"));
        format!("draining{}{}", left.unwrap_or_default(), waits.unwrap_or_default())
    }
}

/// Fails if the drain can't end any more.
fn check_goes_on(name: &str, disk: Option<&Disk>, must_show_drain: bool) -> Result<()> {
    let (what, step) = match disk {
        None => ("its server was started without it", "`gfs fsck` shows whether files lack its replicas"),
        Some(disk) if disk.state() == DiskState::Failed => {
            ("it has failed", "other servers copy its chunks; keep the disk until `gfs fsck` exits with 0")
        }
        Some(disk) if must_show_drain && disk.health.as_ref().is_some_and(|health| !health.draining) => {
            ("the drain was cancelled", "run the command again to restart the drain")
        }
        Some(_) => return Ok(()),
    };
    Err(error_with_advice(exit::OTHER, format!("{name} is not drained: {what}"), step))
}

json_structs! {
    struct DrainJson<'a> from (server: ServerId, directory: &'a str, progress: &'a Progress) {
        server: u64 = server.raw(),
        directory: &'a str = directory,
        draining: bool = true,
        #[serde(flatten)]
        progress: &'a Progress = progress,
    }
}

pub(super) async fn run(session: &Session, args: &DiskDrain) -> Result<()> {
    let (server, directory) = (ServerId::from_raw(args.disk.server), begin(&session.fs, &args.disk).await?);
    let (name, began) = (name_of(server, &directory), Instant::now());
    let mut last_printed: Option<(Progress, Instant)> = None;
    let (mut chunks, mut last_moved) = (None, began);
    loop {
        let all = session.fs.admin().list_disks().await?;
        let (disk, is_alive) = find(&all, server, &directory);
        // A server that has just registered has not reported its disks yet.
        if is_alive && all.iter().any(|listed| listed.server == server && !listed.disks.is_empty()) {
            check_goes_on(&name, disk, began.elapsed() >= REPORT_TIMEOUT)?;
        }
        let disk = disk.filter(|_| is_alive);
        if chunks != disk.map(|disk| disk.chunks) {
            (chunks, last_moved) = (disk.map(|disk| disk.chunks), Instant::now());
        }
        let progress = Progress::of(server, disk, last_moved.elapsed() >= STUCK_AFTER);
        let is_over = progress.is_safe_to_remove || args.no_wait;
        let is_news =
            last_printed.as_ref().is_none_or(|(last, at)| *last != progress && at.elapsed() >= PRINT_PERIOD);
        if is_over || is_news {
            let value = DrainJson::new(server, &directory, &progress);
            session.print(&value, || format!("{name}: {}", progress.describe()))?;
            last_printed = Some((progress, Instant::now()));
        }
        if is_over {
            return Ok(());
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}
