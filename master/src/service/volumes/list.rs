//! The root group's calls that list, add, attach and remove volumes.

use std::time::Duration;

use gfs_proto::access::{Caller, current_call};
use gfs_proto::id::{ClusterId, MasterId};
use gfs_proto::leader::{Master, REQUEST_TIMEOUT};
use gfs_proto::path::FilePath;
use gfs_proto::text::shell_quote;
use gfs_proto::volume::{Group, VOLUMES_MAX, Volume, VolumeState};
use gfs_proto::{Error, Result, Retry, net, pb};
use gfs_state::Command;
use gfs_state::admin::volume_list::describe_new_volume;
use gfs_state::lookup::volumes::volume_list;
use gfs_state::schema::codec::encode;
use gfs_state::schema::command::VOLUMES_LEVEL;
use gfs_state::schema::volumes::{VolumeList, VolumeRefusal, VolumeRow};

use super::VolumeService;
use super::updates::unavailable_error;
use crate::leader::busy_error;
use crate::service::audit::note_change;
use crate::service::context::Context;
use crate::service::messages::convert;

/// How long a volume's masters may take to answer: well below the time that a caller waits for the leader.
const ASK_TIMEOUT: Duration = Duration::from_millis(1200);
const _: () = assert!(ASK_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// How long a master tries to catch up before it answers with the list that it has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(300);
/// Maximum number of addresses at which an operator lets the leader look for a volume.
const ADDRESSES_MAX: usize = 64;
/// The first release whose chunkservers serve volumes.
const FIRST_RELEASE: [u32; 2] = [0, 6];

impl VolumeService {
    pub(super) async fn list_volumes(&self) -> Result<pb::ListVolumesReply> {
        // Without a leader, clients must still find the volumes.
        drop(tokio::time::timeout(CATCH_UP_TIMEOUT, self.context.catch_up_with_leader()).await);
        let list = volume_list(&self.context.view())?;
        let unlisted = self.volumes.unlisted_volumes()?.iter().map(pb::Volume::from).collect();
        let mut reply = pb::ListVolumesReply { serial: list.serial, volumes: to_messages(&list), unlisted };
        if let Caller::User(user) = current_call().caller
            && let Some(to) = &user.confinement
        {
            reply.volumes.retain(|volume| to.overlaps(&volume.path));
            reply.unlisted.clear();
        }
        Ok(reply)
    }

    async fn newest_list(&self) -> Result<VolumeList> {
        self.context.require_leader_at_version(VOLUMES_LEVEL).await?;
        self.context.catch_up_with_leader().await?;
        Ok(volume_list(&self.context.view())?)
    }

    pub(super) async fn add_volume(&self, request: pb::AddVolumeRequest) -> Result<pb::AddVolumeReply> {
        let path = convert::parse_path(&request.path)?;
        let cluster =
            ClusterId::from_hex(&request.cluster).filter(|cluster| *cluster != self.context.node.cluster());
        let cluster = cluster
            .ok_or_else(|| Error::bad_argument("the volume in the request has no valid cluster id"))?;
        convert::check_address(&request.address)?;
        self.context.check_cluster(&request.root_cluster)?;
        let list = self.newest_list().await?;
        let known = list.volumes.iter().find(|row| row.cluster == cluster);
        let (group, state) = match (request.number, known) {
            (0, Some(row)) => (row.group, VolumeState::New),
            (0, None) => (self.choose_group(&list, &path)?, VolumeState::New),
            (number, _) => {
                let group =
                    Group::from_number(number).ok_or_else(|| Error::from(&VolumeRefusal::WrongGroup {}))?;
                (group, VolumeState::Serving)
            }
        };
        if let Some(row) = known.filter(|_| state == VolumeState::Serving) {
            let advice = "stop them first, if this backup is to replace them and their newer files";
            self.check_is_silent(row, advice).await?;
        }
        let masters = vec![(MasterId::from_raw(group.top_directory().raw()), request.address)];
        self.commit_volume(VolumeRow { group, path, cluster, state, masters, serial: 0 }).await?;
        let new = describe_new_volume(&self.context.view(), cluster, self.context.master_addresses())?;
        let new = new.ok_or_else(|| Error::from(&VolumeRefusal::Changed {}))?;
        Ok(pb::AddVolumeReply { beginning: encode(&new).into() })
    }

    /// The number for a new volume at `path`.
    fn choose_group(&self, list: &VolumeList, path: &FilePath) -> Result<Group> {
        if !self.context.soft.has_all_reports()? {
            return Err(busy_error("the leader", "chunkservers are still reporting their chunks"));
        }
        if self.volumes.unlisted_volumes()?.iter().any(|volume| volume.path == *path) {
            return Err(Error::bad_argument(format!(
                "the chunkservers still hold data of an earlier volume at {path}: to use that volume again, run `gfs volume attach {}`",
                shell_quote(path.as_str())
            )));
        }
        self.check_chunkservers_know_volumes()?;
        // Guard number_given_twice: after a restore from a backup, only the chunkservers know the later volumes.
        let listed = list.volumes.last().map_or(Group::ROOT, |row| row.group);
        Group::from_number(listed.max(self.volumes.highest_reported_group()).number() + 1).ok_or_else(|| {
            let what = "the number of volumes that this cluster has ever had".to_owned();
            Error::TooLarge { what, size: u64::from(VOLUMES_MAX) + 1, limit: VOLUMES_MAX.into() }
        })
    }

    fn check_chunkservers_know_volumes(&self) -> Result<()> {
        let older = self.context.soft.with(|cluster, _, now| {
            let mut servers = cluster.servers.iter();
            servers.find(|(_, server)| server.is_alive(now) && is_older(&server.release)).map(|(id, _)| *id)
        });
        older.map_or(Ok(()), |server| {
            let what = format!(
                "the chunkserver {server} runs a release that does not support volumes: upgrade all chunkservers first"
            );
            Err(Error::NotUpgraded { what })
        })
    }

    async fn commit_volume(&self, volume: VolumeRow) -> Result<u64> {
        let (path, state) = (volume.path.clone(), volume.state.name());
        let rev = self.context.commit(Command::AddVolume { volume }).await?.rev;
        tracing::info!(volume = %path, state, "listed a volume");
        Ok(rev)
    }

    /// Refuses to replace or give up a volume whose masters answer.
    async fn check_is_silent(&self, row: &VolumeRow, advice: &str) -> Result<()> {
        let masters = Volume::from(row).masters;
        match self.describe_volume_at(&masters).await {
            Ok((found, _)) if found.cluster == row.cluster && found.state.is_in_tree() => Err(
                Error::bad_argument(format!("the masters of the volume {} still answer: {advice}", row.path)),
            ),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Asks these masters, and the leader that they name, for their volume and its root group's cluster id.
    async fn describe_volume_at(&self, masters: &[String]) -> Result<(Volume, String)> {
        let net = self.context.access.environment_for_keys().net;
        let ask = async |address: &str| {
            let mut volumes = Master::new(net::channel(net.clone(), address, ASK_TIMEOUT)?).volumes();
            Ok::<_, Error>(volumes.describe(pb::DescribeVolumeRequest {}).await?.into_inner())
        };
        let ask = &ask;
        let asked = masters.iter().take(ADDRESSES_MAX).map(|address| {
            Box::pin(async move {
                match ask(address).await {
                    Err(Error::NotLeader { leader: Some(leader) }) => ask(&leader).await,
                    answer => answer,
                }
            })
        });
        let asked: Vec<_> = asked.collect();
        if asked.is_empty() {
            return Err(Error::bad_argument("no address is known for any master of the volume"));
        }
        let answer = tokio::time::timeout(ASK_TIMEOUT, futures::future::select_ok(asked)).await;
        let (reply, _) = answer.map_err(|_| Error::unavailable("the volume's masters don't answer"))??;
        Ok((Volume::try_from(&reply.volume.unwrap_or_default())?, reply.root_cluster))
    }

    pub(super) async fn attach_volume(&self, request: pb::AttachVolumeRequest) -> Result<u64> {
        let path = convert::parse_path(&request.path)?;
        request.masters.iter().try_for_each(|address| convert::check_address(address))?;
        let list = self.newest_list().await?;
        note_change(format_args!("attach the volume {path}"));
        let mut masters = request.masters;
        if masters.is_empty() {
            let latest = |row| self.volumes.successor_of(row).unwrap_or_else(|| row.into());
            let listed = list.volumes.iter().rev().map(latest);
            let mut known = self.volumes.unlisted_volumes()?.into_iter().chain(listed);
            let unknown = || format!("no chunkserver knows a volume {path}: give its masters with --at");
            let found = known.find(|volume| volume.path == path);
            masters = found.ok_or_else(|| Error::bad_argument(unknown()))?.masters;
        }
        let (found, root) = self.describe_volume_at(&masters).await.map_err(|error| {
            if error.retry() == Retry::Never { error } else { unavailable_error(&path, &error) }
        })?;
        let refuse =
            |why: String| Err(Error::bad_argument(format!("the masters {} {why}", masters.join(","))));
        if root != self.context.node.cluster().to_string() {
            return refuse("belong to another cluster".to_owned());
        }
        if found.path != path {
            return refuse(format!("serve the volume {}, not {path}", found.path));
        }
        if !found.state.is_in_tree() {
            return refuse(format!(
                "have removed the volume {path}: make a new volume with `gfs master create`"
            ));
        }
        let listed = list
            .in_tree()
            .find(|row| row.cluster == found.cluster && self.volumes.successor_of(row).is_none());
        if let Some(row) = listed.filter(|row| row.masters.iter().all(|(_, at)| !found.masters.contains(at)))
        {
            self.check_is_silent(row, "stop them first, if the new masters should replace them").await?;
        }
        // The next update brings the ids of the masters.
        let masters = found.masters.into_iter().map(|address| (MasterId::default(), address)).collect();
        let state = VolumeState::Serving;
        let (group, cluster) = (found.group, found.cluster);
        self.commit_volume(VolumeRow { group, path, cluster, state, masters, serial: 0 }).await
    }

    pub(super) async fn remove_volume(&self, request: pb::RemoveVolumeRequest) -> Result<u64> {
        let list = self.newest_list().await?;
        let Some(row) = Group::from_number(request.volume).and_then(|group| list.find(group)) else {
            return self.give_up_unlisted_volume(request).await;
        };
        let how = if request.lost { " as lost" } else { "" };
        note_change(format_args!("remove the volume {}{how}", row.path));
        let state = match (row.state, request.lost) {
            (VolumeState::Removed | VolumeState::Lost, _) | (VolumeState::Leaving, true) => {
                return Ok(self.context.node.applied_index().raw());
            }
            (VolumeState::New | VolumeState::Serving | VolumeState::Leaving, false) => {
                self.retire_volume(row).await?;
                VolumeState::Removed
            }
            // No update has let it serve.
            (VolumeState::New, true) => VolumeState::Lost,
            (VolumeState::Serving, true) => {
                self.check_is_silent(row, "empty it and remove it without --lost, or stop its masters first")
                    .await?;
                VolumeState::Leaving
            }
        };
        self.volumes.commit_state(row, state).await
    }

    /// Such a volume has no stub, and gets no updates. So nothing has to wait.
    async fn give_up_unlisted_volume(&self, request: pb::RemoveVolumeRequest) -> Result<u64> {
        let mut unlisted = self.volumes.unlisted_volumes()?.into_iter();
        let unlisted = unlisted.find(|volume| volume.group.number() == request.volume);
        let volume = unlisted.filter(|_| request.lost);
        let Volume { group, path, cluster, masters, .. } =
            volume.ok_or_else(|| Error::NotFound { what: format!("volume {}", request.volume) })?;
        note_change(format_args!("give up the unlisted volume {path}"));
        let masters = masters.into_iter().map(|address| (MasterId::default(), address)).collect();
        let row = VolumeRow { group, path, cluster, state: VolumeState::Lost, masters, serial: 0 };
        self.check_is_silent(&row, "list it with `gfs volume attach`, or stop its masters first").await?;
        self.commit_volume(row).await
    }

    async fn retire_volume(&self, row: &VolumeRow) -> Result<()> {
        let retire = |master: Master| async move {
            match master.volumes().retire(pb::RetireVolumeRequest {}).await.map_err(Error::from) {
                // Pass this on at once: the caller repeats its call.
                Err(busy @ Error::Busy { .. }) => Ok(Err(busy)),
                answer => answer.map(|_| Ok(())),
            }
        };
        self.volumes.channel_to(row)?.call(ASK_TIMEOUT, retire).await.map_err(|error| {
            let is_silence = matches!(error, Error::DeadlineExceeded { .. });
            if is_silence { unavailable_error(&row.path, &error) } else { error }
        })?
    }
}

fn to_messages(list: &VolumeList) -> Vec<pb::Volume> {
    list.volumes.iter().map(|row| (&Volume::from(row)).into()).collect()
}

/// Whether a release, as `gfs --version` prints it, has no volumes. The first releases don't report their number.
fn is_older(release: &str) -> bool {
    let mut numbers = release.split(['.', ' ']).map(|number| number.parse().unwrap_or(0));
    [numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)] < FIRST_RELEASE
}

/// The list for chunkservers.
pub(crate) fn volume_messages(context: &Context) -> Result<Vec<pb::Volume>> {
    Ok(to_messages(&volume_list(&context.view())?))
}

#[cfg(test)]
mod tests {
    use super::is_older;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        assert!(["", "0.1.0", "0.5.9 (19c21ed2)"].into_iter().all(is_older));
        assert!(!["0.6.0 (abc)", "0.10.0", "1.0.0", env!("CARGO_PKG_VERSION")].into_iter().any(is_older));
    }
}
