//! Passes operators' orders about disks on to chunkservers. The disks remember them, so the log has no command for them.

use std::collections::BTreeSet;
use std::time::Duration;

use gfs_proto::disk::{Disk, DiskState, ServerDisks};
use gfs_proto::id::ServerId;
use gfs_proto::pb::DiskAction;
use gfs_proto::text::{escape_controls, show_bytes};
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::read;

use super::AdminService;
use crate::leader::old_chunkserver_error;
use crate::service::audit::note_change;
use crate::service::context::Context;
use crate::service::messages::convert::truncate_text;

/// How long an answer waits for the heartbeat that shows the order's effect, so that the operator's next look sees it.
const EFFECT_TIMEOUT: Duration = Duration::from_millis(600);
const EFFECT_POLL: Duration = Duration::from_millis(10);

impl AdminService {
    /// Returns the directories of the disks that have taken the order.
    pub(super) async fn pass_on_disk_order(&self, request: pb::OrderDisksRequest) -> Result<Vec<String>> {
        let (server, action) = (ServerId::from_raw(request.server), request.action());
        let verb = match action {
            DiskAction::Scrub => "scrub",
            DiskAction::Drain | DiskAction::Undrain if request.directory.is_empty() => {
                return Err(Error::bad_argument("the request does not name the disk's directory"));
            }
            DiskAction::Drain => "drain",
            DiskAction::Undrain => "undrain",
            DiskAction::Unspecified => return Err(Error::bad_argument("this disk operation is unsupported")),
        };
        let typed = truncate_text(&request.directory);
        let reign = self.context.require_leadership()?;
        let is_root = self.context.group()?.is_root();
        if is_root {
            note_change(format!("{verb} disk {server} {typed}").trim_end());
        }
        self.require_server(server).await?;
        let before = disks_of(&self.context, server);
        if !before.alive {
            return Err(match self.context.soft.servers_had_time_to_register() {
                true => Error::bad_argument(format!("{server} is not responding: start it first")),
                false => Error::unavailable(format!("{server} has not reported to this master yet")),
            });
        }
        let disk = (!typed.is_empty()).then(|| before.find(&typed)).transpose()?;
        if !before.reports_health() {
            return Err(old_chunkserver_error(server));
        }
        if let Some(disk) = disk {
            check_takes_orders(server, disk)?;
            if action == DiskAction::Drain {
                self.check_room_for_disk_drain(&before, disk).await?;
            }
        }
        if !is_root {
            return Ok(Vec::new());
        }
        let directory = disk.map(|disk| disk.directory.clone()).unwrap_or_default();
        let reply =
            self.context.parts.servers.control_disk(&reign, server, directory.clone(), action).await?;
        tracing::info!(%server, ?directory, order = verb, "an operator gave an order about disks");
        let directories: Vec<String> =
            reply.directories.iter().take(before.disks.len()).map(|name| truncate_text(name)).collect();
        let effect = async {
            while !shows_effect(action, &directories, &before, &disks_of(&self.context, server)) {
                tokio::time::sleep(EFFECT_POLL).await;
            }
        };
        tokio::time::timeout(EFFECT_TIMEOUT, effect).await.ok();
        Ok(directories)
    }

    /// Refuses to drain a disk if neither the server's other disks nor the other servers can take its replicas.
    async fn check_room_for_disk_drain(&self, all: &ServerDisks, disk: &Disk) -> Result<()> {
        if is_known_to_be_empty(all, disk) || disk.health.as_ref().is_some_and(|health| health.draining) {
            return Ok(());
        }
        let (server, directory) = (all.server, escape_controls(&disk.directory));
        let Some(room_beside) = room_beside(all, disk) else {
            return self.check_room_for_drain(server).await.map_err(|error| {
                let Error::BadArgument { what } = error else { return error };
                Error::bad_argument(format!(
                    "no other disk of {server} can take the replicas of {directory}, and other servers can't take them either: {what}"
                ))
            });
        };
        let (replica_bytes, room_elsewhere) = self.context.soft.with(|cluster, view, now| {
            let chunk_bytes = read::settings(view)?.chunk_bytes.raw();
            let others = cluster.placement_candidates(chunk_bytes, &BTreeSet::from([server]), now);
            let room = others.iter().map(|other| other.free_bytes).fold(0, u64::saturating_add);
            Ok::<_, Error>((cluster.server(server).map_or(0, |known| known.replica_bytes()), room))
        })?;
        match estimate_replica_bytes(all, disk, replica_bytes)
            .saturating_sub(room_beside.saturating_add(room_elsewhere))
        {
            0 => Ok(()),
            excess => Err(Error::bad_argument(format!(
                "{directory} of {server} can't be drained, because the other disks lack about {} of free space for its data: add a disk or a chunkserver first",
                show_bytes(excess)
            ))),
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other disks work")]
fn check_takes_orders(server: ServerId, disk: &Disk) -> Result<()> {
    let what = match disk.state() {
        DiskState::Failed => "has failed, and is not used: repair or replace it, then restart the server",
        DiskState::Hanging => "does not answer: `dmesg` on its machine may say why",
        _ => return Ok(()),
    };
    Err(Error::bad_argument(format!("the disk {} of {server} {what}", escape_controls(&disk.directory))))
}

/// Chunk counts come from the last heartbeat, and may be stale. A server that reported no chunks at all may have received its
/// first ones since, so its disks don't count as empty.
fn is_known_to_be_empty(all: &ServerDisks, disk: &Disk) -> bool {
    disk.chunks == 0 && all.disks.iter().any(|other| other.chunks > 0)
}

/// The free bytes on the server's other disks that take new data; `None` if there is no such disk.
fn room_beside(all: &ServerDisks, disk: &Disk) -> Option<u64> {
    let others =
        all.disks.iter().filter(|other| other.directory != disk.directory && other.state() == DiskState::Ok);
    others.map(|other| other.free_bytes).filter(|free| *free > 0).reduce(u64::saturating_add)
}

/// The disk's share of a server's replicas. The masters don't know which replica is on which disk.
fn estimate_replica_bytes(all: &ServerDisks, disk: &Disk, replica_bytes: u64) -> u64 {
    let chunks: u128 = all.disks.iter().map(|disk| u128::from(disk.chunks)).sum();
    let share = u128::from(replica_bytes) * u128::from(disk.chunks) / chunks.max(1);
    u64::try_from(share).unwrap_or(u64::MAX).min(disk.used_bytes)
}

fn shows_effect(action: DiskAction, directories: &[String], before: &ServerDisks, now: &ServerDisks) -> bool {
    directories.iter().all(|directory| {
        let [before, now] = [before, now].map(|all| all.find(directory).ok()?.health.as_ref());
        before.zip(now).is_none_or(|(before, now)| match action {
            DiskAction::Scrub => now.scrub.requested || now.scrub.last_ended != before.scrub.last_ended,
            DiskAction::Drain => now.draining,
            DiskAction::Undrain | DiskAction::Unspecified => !now.draining && !now.failing,
        })
    })
}

/// The disks of a chunkserver, as of its last heartbeat.
pub(crate) fn disks_of(context: &Context, server: ServerId) -> ServerDisks {
    context.soft.with(|cluster, _, now| {
        let reports = cluster.server(server).into_iter().flat_map(|known| known.space.disks.clone());
        ServerDisks::new(server, cluster.servers.is_alive(server, now), reports.map(Disk::from).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(directory: &str, chunks: u64, free_bytes: u64, draining: bool) -> Disk {
        let health = Some(pb::DiskHealth { draining, ..Default::default() });
        let directory = directory.to_owned();
        pb::DiskReport { directory, chunks, free_bytes, used_bytes: 1000, health, ..Default::default() }
            .into()
    }

    #[test]
    fn only_disk_is_checked_although_its_last_report_was_empty() {
        let is_first_empty = |disks| {
            let all = ServerDisks::new(ServerId::from_raw(1), true, disks);
            is_known_to_be_empty(&all, &all.disks[0])
        };
        assert!(!is_first_empty(vec![disk("/a", 0, 7, false)]));
        assert!(is_first_empty(vec![disk("/a", 0, 7, false), disk("/b", 1, 0, false)]));
    }

    #[test]
    fn drained_and_full_disks_are_no_room_for_a_drain() {
        let disks = vec![disk("/a", 3, 7, false), disk("/b", 1, 50, true), disk("/c", 4, 0, false)];
        let all = ServerDisks::new(ServerId::from_raw(1), true, disks);
        assert_eq!([0, 2].map(|at| room_beside(&all, &all.disks[at])), [None, Some(7)]);
        assert_eq!(
            [800, u64::MAX].map(|bytes| estimate_replica_bytes(&all, &all.disks[0], bytes)),
            [300, 1000]
        );
    }
}
