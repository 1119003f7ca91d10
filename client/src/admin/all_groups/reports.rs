//! Adds up what the groups report. The root group's figures about disks stand for all, because the groups share them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gfs_types::id::ServerId;
use gfs_types::volume::Volume;
use gfs_types::{Error, Result, pb};

use super::{SHORT_TIMEOUT, Scope, VolumeAnswer};
use crate::admin::chunkservers::{Drain, ListedServer, Stop, StopCheck};
use crate::admin::cluster_status::{ClusterDetails, VolumeDetails};
use crate::state::core::Core;

impl Scope {
    forward! {
        disk_free() -> Vec<pb::ServerStatus> => ask_first;
        leader() -> pb::LeaderReply => ask_first;
        cluster_status() -> pb::ClusterStatusReply
            => ask_all merge |all, volume, its| add_status(all, volume, &its);
        cluster_details() -> ClusterDetails => ask_all merge add_details;
        check_status() -> pb::CheckStatus => ask_all merge add_check_status;
    }

    #[gfs_transport::boxed]
    pub(crate) async fn partial_cluster_details(&self) -> Result<ClusterDetails> {
        let ask = |core: Arc<Core>| async move { core.masters.cluster_details().await };
        let mut all = self.ask_first(ask).await?;
        for VolumeAnswer { volume, answer } in self.ask_others(Some(SHORT_TIMEOUT), ask).await {
            match answer {
                Ok(its) => add_details(&mut all, &volume, its),
                Err(error) => add_silent_volume(&mut all, &volume, error),
            }
        }
        if all.volumes.iter().any(|volume| volume.details.is_err()) {
            let mut servers = std::mem::take(&mut all.status.servers);
            servers.iter_mut().for_each(|server| count_on_disks(server, &all));
            all.status.servers = servers;
        }
        Ok(all)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn list_servers(&self) -> Result<Vec<ListedServer>> {
        let ask = |core: Arc<Core>| async move { core.masters.list_servers().await };
        let mut servers = self.ask_first(ask).await?;
        let mut has_silent = false;
        for VolumeAnswer { volume, answer } in self.ask_others(Some(SHORT_TIMEOUT), ask).await {
            has_silent |= answer.is_err();
            match answer {
                Ok(its) => add_servers(&mut servers, &its),
                Err(_) => make_drains_unknown(&mut servers, volume.path.as_str()),
            }
        }
        if has_silent {
            let details = self.ask_root(|core| async move { core.masters.cluster_details().await }).await?;
            servers.iter_mut().for_each(|server| count_on_disks(&mut server.status, &details));
        }
        if servers.iter().all(|server| server.drain.is_none()) {
            return Ok(servers);
        }
        match self.refuse_unlisted_volumes().await {
            Err(Error::VolumeUnavailable { volume, .. }) => make_drains_unknown(&mut servers, &volume),
            checked => checked?,
        }
        Ok(servers)
    }

    pub(crate) async fn check_stop(&self, servers: &[ServerId], enough: Option<u32>) -> Result<StopCheck> {
        self.check_stop_in_groups(servers, enough, Stop::Together).await
    }

    pub(crate) async fn check_stop_each(
        &self,
        servers: &[ServerId],
        enough: Option<u32>,
    ) -> Result<StopCheck> {
        self.check_stop_in_groups(servers, enough, Stop::OneAtATime).await
    }

    #[gfs_transport::boxed]
    async fn check_stop_in_groups(
        &self,
        servers: &[ServerId],
        enough: Option<u32>,
        stop: Stop,
    ) -> Result<StopCheck> {
        let check = self
            .ask_all(
                |core| async move { core.masters.check_stop(servers, enough, stop).await },
                |all: &mut StopCheck, _: &Volume, its| all.add(its),
            )
            .await?;
        self.refuse_unlisted_volumes().await?;
        Ok(check)
    }

    pub(crate) async fn full_quotas(&self) -> Result<Vec<String>> {
        let add = |all: &mut Vec<String>, _: &Volume, its: Vec<String>| all.extend(its);
        self.ask_all(|core| async move { core.masters.full_quotas().await }, add).await
    }

    pub(crate) async fn space_usage(&self) -> Result<pb::SpaceUsage> {
        let add = |all: &mut pb::SpaceUsage, _: &Volume, its: pb::SpaceUsage| {
            all.age_ms = all.age_ms.zip(its.age_ms).map(|(one, other)| one.max(other));
            all.file_bytes += its.file_bytes;
            all.version_bytes += its.version_bytes;
            all.trash_bytes += its.trash_bytes;
            all.waiting_bytes += its.waiting_bytes;
            all.holders.extend(its.holders);
        };
        self.ask_all(|core| async move { core.masters.space_usage().await }, add).await
    }

    pub(crate) async fn compare_states(&self) -> Result<pb::StateComparison> {
        self.compare_states_with_progress(&|_| {}).await
    }

    pub(crate) async fn compare_states_with_progress(
        &self,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<pb::StateComparison> {
        let total = AtomicU64::new(0);
        let add_rows = &|rows| progress(total.fetch_add(rows, Ordering::Relaxed).saturating_add(rows));
        self.ask_all(|core| async move { core.masters.compare_states(add_rows).await }, add_comparison).await
    }
}

fn add_status(all: &mut pb::ClusterStatusReply, volume: &Volume, its: &pb::ClusterStatusReply) {
    // Both groups count the root, the directories above the volume, and its top.
    let copies = volume.path.names().count() as u64 + 1;
    all.directories += its.directories.saturating_sub(copies);
    all.files += its.files;
    all.chunks += its.chunks;
    all.chunks_below_goal += its.chunks_below_goal;
    all.chunks_without_replica += its.chunks_without_replica;
    all.counted &= its.counted;
    for server in &mut all.servers {
        server.chunks += its.servers.iter().find(|same| same.id == server.id).map_or(0, |same| same.chunks);
    }
}

fn add_details(all: &mut ClusterDetails, volume: &Volume, mut its: ClusterDetails) {
    add_status(&mut all.status, volume, &its.status);
    all.chunks_misplaced += its.chunks_misplaced;
    all.chunks_without_place += its.chunks_without_place;
    all.trash_entries += its.trash_entries;
    all.trash_more |= its.trash_more;
    all.trash_bytes = sum_if_known(all.trash_bytes, its.trash_bytes);
    all.old_versions += its.old_versions;
    all.old_version_bytes += its.old_version_bytes;
    all.locked_directories += its.locked_directories;
    all.date_ahead = all.date_ahead.max(its.date_ahead);
    all.uneven = all.uneven.or(its.uneven);
    for (server, drain) in &mut all.drains {
        add_drain(drain, its.drain_of(server.raw()));
    }
    add_other_servers(&mut all.waiting_drains, &its.waiting_drains);
    add_other_servers(&mut all.unreachable, &its.unreachable);
    add_other_servers(&mut all.slow, &its.slow);
    (its.status.servers, its.disks, its.server_releases) = Default::default();
    all.volumes.push(VolumeDetails::new(volume, Ok(its)));
}

fn add_silent_volume(all: &mut ClusterDetails, volume: &Volume, error: Error) {
    (all.status.counted, all.trash_bytes) = (false, None);
    all.waiting_drains.clear();
    for (server, drain) in &mut all.drains {
        add_drain(drain, None);
        all.waiting_drains.push((*server, describe_wait(volume.path.as_str())));
    }
    all.volumes.push(VolumeDetails::new(volume, Err(error)));
}

/// Each group counts only its own replicas on a server. With a silent volume, a full server could look empty.
fn count_on_disks(server: &mut pb::ServerStatus, details: &ClusterDetails) {
    server.chunks = server.chunks.max(details.disks_of(server.id).iter().map(|disk| disk.chunks).sum());
}

/// Adds what `its` says about servers that `all` does not name.
fn add_other_servers<T: Clone>(all: &mut Vec<(ServerId, T)>, its: &[(ServerId, T)]) {
    for (server, fact) in its {
        if all.iter().all(|(named, _)| named != server) {
            all.push((*server, fact.clone()));
        }
    }
}

fn sum_if_known(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    Some(one?.saturating_add(other?))
}

/// Guard drained_everywhere: a volume that is silent, or has not heard of the drain, may still need the server.
fn add_drain(all: &mut Drain, its: Option<Drain>) {
    all.chunks_left = sum_if_known(all.chunks_left, its.and_then(|drain| drain.chunks_left));
}

fn add_servers(all: &mut [ListedServer], its: &[ListedServer]) {
    for server in all {
        let same = its.iter().find(|same| same.status.id == server.status.id);
        server.status.chunks += same.map_or(0, |same| same.status.chunks);
        let Some(drain) = &mut server.drain else { continue };
        add_drain(drain, same.and_then(|same| same.drain));
        if server.drain_waits_for.is_none() {
            server.drain_waits_for = same.and_then(|same| same.drain_waits_for.clone());
        }
    }
}

fn make_drains_unknown(all: &mut [ListedServer], volume: &str) {
    for server in all {
        let Some(drain) = &mut server.drain else { continue };
        add_drain(drain, None);
        server.drain_waits_for = Some(describe_wait(volume));
    }
}

fn describe_wait(volume: &str) -> String {
    format!("the volume {volume}, which is unavailable")
}

fn name_faults(volume: &Volume, faults: Vec<String>) -> impl Iterator<Item = String> {
    faults.into_iter().map(move |fault| format!("volume {}: {fault}", volume.path))
}

/// Each date is that of the group which is furthest behind.
fn add_check_status(all: &mut pb::CheckStatus, volume: &Volume, its: pb::CheckStatus) {
    let earliest = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
    all.deletions_stopped_ms = earliest(all.deletions_stopped_ms, its.deletions_stopped_ms);
    all.backup_due_ms = earliest(all.backup_due_ms, its.backup_due_ms);
    // `None` means never, and is less than every date.
    all.compared_equal_ms = all.compared_equal_ms.min(its.compared_equal_ms);
    all.round_ended_ms = all.round_ended_ms.min(its.round_ended_ms);
    all.last_backup_ms = all.last_backup_ms.min(its.last_backup_ms);
    all.odd_masters.extend(its.odd_masters);
    all.faults.extend(name_faults(volume, its.faults));
}

fn add_comparison(all: &mut pb::StateComparison, volume: &Volume, its: pb::StateComparison) {
    all.rows += its.rows;
    all.compared_masters.extend(its.compared_masters);
    all.silent_masters.extend(its.silent_masters);
    all.faults.extend(name_faults(volume, its.faults));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::chunkservers::AffectedFile;

    fn volume() -> Volume {
        let row =
            pb::Volume { number: 1, path: "/a/b".into(), cluster: "0".repeat(32), ..Default::default() };
        Volume::try_from(&row).unwrap()
    }

    #[test]
    fn drain_ends_only_when_every_group_has_counted_zero() {
        let server = |drain: Option<Option<u64>>| {
            [ListedServer { drain: drain.map(|chunks_left| Drain { chunks_left }), ..Default::default() }]
        };
        for (its, sum) in
            [(Some(Some(0)), Some(0)), (Some(Some(3)), Some(3)), (Some(None), None), (None, None)]
        {
            let mut all = server(Some(Some(0)));
            add_servers(&mut all, &server(its));
            assert_eq!(all, server(Some(sum)), "{its:?}");
        }
    }

    #[test]
    fn unreadable_files_of_a_volume_stay_in_a_full_list() {
        let mut all = StopCheck {
            files: (1..=1000)
                .map(|id| AffectedFile { id: gfs_types::id::EntryId::from_raw(id), ..Default::default() })
                .collect(),
            ..Default::default()
        };
        let file = AffectedFile { unreadable: 1, ..Default::default() };
        all.add(StopCheck { unreadable: 1, files: vec![file.clone()], ..Default::default() });
        assert_eq!(
            (all.is_ok(), all.more, all.files.len(), &all.files[0]),
            (false, true, StopCheck::FILES_MAX, &file)
        );
    }

    #[test]
    fn cluster_has_no_backup_while_a_volume_has_none() {
        let (mut all, mut its) = (pb::CheckStatus::default(), pb::CheckStatus::default());
        all.last_backup_ms = Some(5);
        (its.deletions_stopped_ms, its.faults) = (Some(7), vec!["x".into()]);
        add_check_status(&mut all, &volume(), its);
        assert_eq!((all.last_backup_ms, all.deletions_stopped_ms), (None, Some(7)));
        assert_eq!(all.faults, ["volume /a/b: x"]);
    }
}
