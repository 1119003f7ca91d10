//! Health checks about the disks of chunkservers. Each kind fails once for a server, and names its first such disk.

use std::time::Duration;

use gfs_proto::overview::{ChunkserverOverview, ClusterOverview, Color, Finding, Light};
use gfs_proto::pb::{DiskHealth, DiskReport, ServerDetails};
use gfs_proto::text::{count_of, shell_quote, show_rough_duration};

use super::{Facts, Found, live_servers, name_of, show_millis};
use crate::disks::{hangs, is_in_service, none_is_in_service};

/// A disk can't be emptied if no replica has left it for this long.
const STUCK_AFTER: Duration = Duration::from_secs(120);
/// The same if the cluster seems to have no place for the replicas.
const STUCK_WITHOUT_PLACE_AFTER: Duration = Duration::from_secs(10);

/// Whether a disk has failed, hangs, or fails to read replicas. It may still have data that seems to be gone.
pub(super) fn any_may_hide_data(overview: &ClusterOverview, facts: &Facts) -> bool {
    let fails_reads = |health: &DiskHealth| health.damaged_replicas > 0 && health.io_errors > 0;
    let mut disks = live_servers(overview, facts).flat_map(|(_, details)| &details.disks);
    disks.any(|disk| !disk.failure.is_empty() || disk.health.as_ref().is_some_and(fails_reads))
}

pub(super) fn judge(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    for (server, details) in live_servers(overview, facts) {
        let disks = ServerDisks { overview, facts, server, details, name: name_of(server.id) };
        let findings = [disks.failed(), disks.failing(), disks.drained(), disks.overdue()];
        findings.into_iter().flatten().for_each(|finding| found.add(finding.about(&disks.name)));
    }
}

struct ServerDisks<'a> {
    overview: &'a ClusterOverview,
    facts: &'a Facts,
    server: &'a ChunkserverOverview,
    details: &'a ServerDetails,
    name: String,
}

impl ServerDisks<'_> {
    fn describe(&self, disk: &DiskReport) -> String {
        format!("The disk {} of {} at {}", disk.directory, self.name, self.server.address)
    }

    /// A sentence about the other disks, if `count` disks have the same fault.
    fn more(&self, count: usize, state: &str) -> String {
        match count {
            ..=1 => String::new(),
            _ => format!(" In all, {count} of its {} disks {state}.", self.details.disks.len()),
        }
    }

    fn list_command(&self) -> String {
        format!("gfs disk list {}", self.name)
    }

    /// The disks that work, and whose health meets a condition.
    fn working(&self, holds: fn(&DiskHealth) -> bool) -> Vec<(&DiskReport, &DiskHealth)> {
        let working = self.details.disks.iter().filter(|disk| disk.failure.is_empty());
        working
            .filter_map(|disk| Some((disk, disk.health.as_ref().filter(|health| holds(health))?)))
            .collect()
    }

    fn failed(&self) -> Option<Finding> {
        let failed: Vec<_> = self.details.disks.iter().filter(|disk| !disk.failure.is_empty()).collect();
        let (disk, more) = (*failed.first()?, self.more(failed.len(), "don't work"));
        let is_data_missing = self.overview.chunks_unreadable != Some(0);
        let (fault, advice) = if hangs(disk) {
            (
                "hangs. Its replicas count as unavailable, and are copied elsewhere as if the server were down".to_owned(),
                "It may answer again, so don't erase it. Check its cable, its controller and the kernel's log. This shows the disks:",
            )
        } else if is_data_missing {
            (
                format!("has failed: {}", disk.failure),
                "It may hold the only copy of some files, so don't erase it. Stop the server, check the file system, mount it \
                 again, and start the server. This shows the disks:",
            )
        } else {
            (
                format!("has failed: {}", disk.failure),
                "All files can be read without it. Replace it, or start the server without it. This shows the disks:",
            )
        };
        // As the likely cause of a red health check, it is shown before that one.
        let color = if self.overview.chunks_unreadable > Some(0) { Color::Red } else { Color::Yellow };
        let text = format!("{} {fault}.{more}", self.describe(disk));
        Some(Finding::new(Light::DiskFailed, color, text).advise(advice, self.list_command()))
    }

    fn failing(&self) -> Option<Finding> {
        let failing = self.working(|health| health.failing);
        let &(disk, health) = failing.iter().max_by_key(|(disk, _)| disk.chunks)?;
        let errors = format!(
            "{} and {}",
            count_of(health.checksum_errors, "checksum error"),
            count_of(health.io_errors, "I/O error")
        );
        let left = count_of(disk.chunks, "replica");
        let (state, advice) = match self.stuck_for(disk) {
            _ if disk.chunks == 0 => ("It is empty".to_owned(), "Replace the disk."),
            None => (format!("It is being emptied, with {left} left"), "Replace the disk when it is empty."),
            Some(_) => (
                format!("It still has {left}, with nowhere to move"),
                "Add a disk or a chunkserver, and replace this disk when it is empty.",
            ),
        };
        let more = self.more(failing.len(), "are failing");
        let text = format!("{} is failing: it has had {errors}. {state}.{more}", self.describe(disk));
        let advice = format!(
            "{advice} If the disk was not the cause, `gfs disk undrain` puts it back in use. This shows its errors:"
        );
        Some(Finding::new(Light::DiskFailing, Color::Yellow, text).advise(advice, self.list_command()))
    }

    /// For how long no replica has left a disk, if that means that none will.
    fn stuck_for(&self, disk: &DiskReport) -> Option<Duration> {
        let takes_replicas = |(server, details): &(&ChunkserverOverview, &ServerDetails)| {
            server.id != self.server.id && !server.draining && !none_is_in_service(&details.disks)
        };
        let others = live_servers(self.overview, self.facts).filter(takes_replicas).count() as u64;
        let has_place = self.details.disks.iter().any(|other| is_in_service(other) && other.free_bytes > 0)
            || others.saturating_sub(self.facts.details.servers_full) >= self.overview.replication.into();
        let limit = if has_place { STUCK_AFTER } else { STUCK_WITHOUT_PLACE_AFTER };
        let idle = self.facts.idle_drains.get(&(self.server.id, disk.directory.clone()));
        idle.copied().filter(|idle| disk.chunks > 0 && *idle >= limit)
    }

    fn drained(&self) -> Option<Finding> {
        let drained = self.working(|health| health.draining && !health.failing);
        let &(disk, _) = drained.iter().max_by_key(|(disk, _)| (self.stuck_for(disk), disk.chunks))?;
        let (subject, more) = (self.describe(disk), self.more(drained.len(), "are drained"));
        let left = count_of(disk.chunks, "replica");
        let undrain = format!("gfs disk undrain {} {}", self.name, shell_quote(&disk.directory));
        // The stuck drain of the whole server has the same kind and subject, and the same remedy.
        let stuck = self.stuck_for(disk).filter(|_| self.details.drain_waits_for.is_empty());
        Some(if let Some(idle) = stuck {
            let idle = show_rough_duration(idle);
            let text = format!(
                "{subject} can't be emptied: it has {left} left, and none has moved for {idle}.{more}"
            );
            Finding::new(Light::DrainStuck, Color::Yellow, text)
                .advise("Don't remove it. Add a disk or a chunkserver, or cancel the drain:", undrain)
        } else if disk.chunks > 0 {
            Finding::new(
                Light::DiskDraining,
                Color::Yellow,
                format!("{subject} is being drained: it has {left} left.{more}"),
            )
            .advise("Remove it only when it is empty. This shows the progress:", self.list_command())
            .planned_if(true)
        } else {
            Finding::new(
                Light::DiskDraining,
                Color::Yellow,
                format!("{subject} is drained, and can be removed.{more}"),
            )
            .advise("Replace it, or start the server without it. To use it again instead:", undrain)
        })
    }

    fn overdue(&self) -> Option<Finding> {
        let overdue = self.working(|health| health.scrub.is_some_and(|scrub| scrub.overdue));
        let &(disk, health) = overdue.first()?;
        let (period, more) = (show_millis(health.scrub?.period_ms), self.more(overdue.len(), "are overdue"));
        let text = format!(
            "{} was not scrubbed within {period}, so damage on it may go unnoticed.{more}",
            self.describe(disk)
        );
        let advice = "If the disk is too slow or too busy, give the server a longer --scrub-period. `gfs scrub --status` shows the \
                      progress. To scrub at full speed now:";
        Some(
            Finding::new(Light::ScrubOverdue, Color::Yellow, text)
                .advise(advice, format!("gfs scrub {}", self.name)),
        )
    }
}
