//! A volume's side of the calls from its root group.

use gfs_proto::volume::{Volume, VolumeState};
use gfs_proto::{Error, Result, pb};
use gfs_state::admin::own_volume::has_rows_of;
use gfs_state::schema::codec::decode;
use gfs_state::schema::volumes::{OwnVolume, RootNews, RootPosition, SharedSettings, VolumeRefusal};
use gfs_state::{Applied, Command};

use super::admission::has_recent_update;
use super::{VolumeService, serving_time};
use crate::leader::busy_error;
use crate::service::messages::convert;

/// The date of the updates is committed this often within the time that it lasts: once a minute.
const DATES_PER_SERVING_TIME: u32 = 10;
/// Maximum number of commands for one page of users. If it needs more, the root group sends it again.
const STEPS_MAX: usize = 8;

impl VolumeService {
    /// On a volume's leader: its newest row.
    async fn own_volume_as_leader(&self) -> Result<OwnVolume> {
        let wrong_group = || Error::from(&VolumeRefusal::WrongGroup {});
        self.context.own_volume()?.ok_or_else(wrong_group)?;
        self.context.require_leadership()?;
        self.context.catch_up_with_leader().await?;
        self.context.own_volume()?.ok_or_else(wrong_group)
    }

    pub(super) async fn take_update(
        &self,
        request: pb::UpdateVolumeRequest,
    ) -> Result<pb::UpdateVolumeReply> {
        let own = self.own_volume_as_leader().await?;
        if request.root_cluster != own.root_cluster.to_string() {
            return Err(Error::wrong_cluster(own.root_cluster, &request.root_cluster));
        }
        let position = RootPosition { term: request.term, index: request.index };
        if position < own.position {
            return Err(Error::from(&VolumeRefusal::OldNews {}));
        }
        let news: RootNews = decode(&request.news).map_err(|error| {
            Error::bad_argument(format!(
                "can't read the update that the root group (the cluster's main masters) sent to this volume: {error}"
            ))
        })?;
        let is_contact = matches!(news, RootNews::Contact { .. });
        if self.needs_command(&own, position, &news)? {
            self.commit_news(position, news).await?;
        }
        let own = self.context.own_volume()?.unwrap_or(own);
        let measured = if is_contact { self.overview.measured().await.ok() } else { None };
        Ok(pb::UpdateVolumeReply {
            users_hash: own.hashes.map(|hashes| hashes.users.to_bytes()).unwrap_or_default(),
            settings_hash: own.hashes.map(|hashes| hashes.settings.to_bytes()).unwrap_or_default(),
            members: self.members_for_root_group(),
            is_retired: own.is_retired,
            policy_serial: self.context.access.gate.policy().serial,
            overview: measured.map(|measured| measured.overview.clone()),
        })
    }

    /// The root group stores these addresses, and would lose a leader that has just moved if it got the former one.
    fn members_for_root_group(&self) -> Vec<pb::MasterMember> {
        let mut members = self.context.members_reply().members;
        for own in members.iter_mut().filter(|member| member.id == self.context.node.id().raw()) {
            self.context.node.address().clone_into(&mut own.address);
        }
        members
    }

    fn needs_command(&self, own: &OwnVolume, position: RootPosition, news: &RootNews) -> Result<bool> {
        match news {
            RootNews::Contact { root_masters, hashes, may_serve } => {
                let now = self.context.wall();
                let age = now.since(own.updated_at).max(own.updated_at.since(now));
                let is_due =
                    age >= serving_time() / DATES_PER_SERVING_TIME || !has_recent_update(&self.context, own);
                Ok((is_due && *may_serve && own.hashes == Some(*hashes))
                    || *root_masters != own.root_masters
                    || position.term > own.position.term)
            }
            RootNews::Settings { settings, .. } => self.end_plain_connections_before(settings).map(|()| true),
            RootNews::Users { .. } | RootNews::Servers { .. } => {
                Ok(!has_rows_of(&self.context.view(), news)?)
            }
        }
    }

    /// Guard keys_in_plain: as in the root group, the plain connections end a moment before a lasting key enters the log.
    fn end_plain_connections_before(&self, settings: &SharedSettings) -> Result<()> {
        let policy = self.context.access.gate.policy();
        let may_be_plain = policy.is_temporary && policy.authorities.len() == 1;
        let access = settings.access.as_ref();
        let has_lasting_key =
            access.is_some_and(|access| !access.is_temporary() || access.authorities.len() > 1);
        if may_be_plain && has_lasting_key && !self.context.access.gate.note_masters_certified() {
            return Err(busy_error("the volume", "the volume's masters are switching to TLS"));
        }
        Ok(())
    }

    async fn commit_news(&self, position: RootPosition, news: RootNews) -> Result<()> {
        let has_settings = matches!(news, RootNews::Settings { .. });
        let command = Command::FollowRoot { position, news };
        for _ in 0..STEPS_MAX {
            let applied = self.context.commit(command.clone()).await?.applied;
            let Applied::Stepped { more } = applied else {
                return Err(convert::unexpected_answer_error(&applied));
            };
            if !more {
                return if has_settings { self.context.put_access_into_effect().await } else { Ok(()) };
            }
        }
        Err(busy_error("the volume", "the volume's masters are still removing deleted users"))
    }

    pub(super) async fn describe_own_volume(&self) -> Result<pb::DescribeVolumeReply> {
        let own = self.own_volume_as_leader().await?;
        let volume = Volume {
            group: own.group,
            path: own.path,
            cluster: self.context.node.cluster(),
            masters: self.members_for_root_group().into_iter().map(|member| member.address).collect(),
            state: if own.is_retired { VolumeState::Removed } else { VolumeState::Serving },
            serial: 0,
        };
        let root_cluster = own.root_cluster.to_string();
        Ok(pb::DescribeVolumeReply { volume: Some((&volume).into()), root_cluster })
    }

    pub(super) async fn retire_own_volume(&self) -> Result<u64> {
        let own = self.own_volume_as_leader().await?;
        let rev = self.context.commit(Command::RetireVolume {}).await?.rev;
        if !own.is_retired {
            tracing::info!(
                volume = %own.path,
                "this volume was removed: stop its masters in some minutes, when they have deleted the last replicas"
            );
        }
        Ok(rev)
    }
}
