//! Metadata volumes: further groups of masters in a running cluster.
//!
//! The masters of the first volume are `volume1-master-1` and so on. They are servers like all others, so
//! [`Cluster::kill`], [`Cluster::data_of`] and the like take their names. [`Cluster::names`], [`Cluster::masters`],
//! [`Cluster::leader`] and [`Cluster::status`] mean the root group. A volume is named by its path, and `/` names the
//! root group.

use std::ffi::OsString;

use anyhow::{Context, Result, ensure};
use gfs_client::ClusterStatusReply;
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::pb;
use gfs_proto::volume::{Volume, VolumeState};

use super::{CALL_TIMEOUT, Cluster, Role};
use crate::wait::{TIMEOUT, eventually};

/// The path that names the root group.
pub const ROOT_GROUP: &str = "/";

/// A volume whose masters the cluster runs.
#[derive(Debug)]
pub(super) struct AddedVolume {
    /// The start of its masters' names, such as `volume1-`.
    prefix: String,
    /// Its row in the root group's list, once it has started.
    listed: Option<Volume>,
}

impl Cluster {
    /// Creates a volume with this many masters and waits until it is up. Returns the names of its masters.
    ///
    /// # Errors
    /// The volume does not start.
    pub async fn add_volume(&mut self, path: &str, masters: usize) -> Result<Vec<String>> {
        let names = self.prepare_volume(path, masters)?;
        self.start_volume(path).await?;
        Ok(names)
    }

    /// Adds the masters of a new volume without starting them, and returns their names. The first one creates the
    /// volume when it starts. All get the variables of [`Cluster::set_variables`].
    ///
    /// # Errors
    /// The cluster runs a volume with this path already, or there is no address or no disk.
    pub fn prepare_volume(&mut self, path: &str, masters: usize) -> Result<Vec<String>> {
        ensure!(!self.volumes.contains_key(path), "{path} has masters already: call `retire_volume` first");
        self.volumes_added += 1;
        let prefix = format!("volume{}-", self.volumes_added);
        self.volumes.insert(path.to_owned(), AddedVolume { prefix, listed: None });
        (0..masters).map(|_| self.prepare_volume_master(path, Role::Master)).collect()
    }

    /// Adds one more master or shadow to a volume without starting it; returns its name.
    ///
    /// # Errors
    /// There is no such volume, no address or no disk.
    pub fn prepare_volume_master(&mut self, path: &str, role: Role) -> Result<String> {
        let prefix = self.added_volume(path)?.prefix.clone();
        let known = self.servers.keys().chain(self.retired.keys());
        let index = known.filter(|name| name.starts_with(&format!("{prefix}{}", role.prefix()))).count();
        let name = format!("{prefix}{}", role.name(index));

        let mut arguments: Vec<OsString> =
            vec!["--volume".into(), path.into(), "--join".into(), self.masters().join(",").into()];
        if role == Role::Shadow {
            arguments.push("--shadow".into());
        } else if index == 0 {
            arguments.push("--bootstrap".into());
        }
        arguments.extend(self.access_flags(role, false));
        let address = self.hosts.address(&name)?;
        self.add(name.clone(), "master", address, arguments)?;
        let variables = self.variables.clone();
        self.server(&name)?.wrap(variables);
        Ok(name)
    }

    /// Starts a prepared volume and waits until it is up.
    ///
    /// # Errors
    /// The volume does not start.
    pub async fn start_volume(&mut self, path: &str) -> Result<()> {
        // Further masters can only join a volume that exists.
        let first = self.masters_of(path).into_iter().next().context("the volume has no master")?;
        self.restart(&first)?;
        self.wait_for_volume(path).await?;
        self.restart_group(path)?;
        self.wait_for_volume(path).await
    }

    /// Waits until a volume serves, and its leader knows all running masters of the volume and all running
    /// chunkservers.
    ///
    /// # Errors
    /// A server exited, or the volume is not up in time. The error has the reason.
    pub async fn wait_for_volume(&mut self, path: &str) -> Result<()> {
        eventually(&format!("the volume {path} is up"), TIMEOUT, async || {
            if let Err(ended) = self.check_runs() {
                return Ok(Err(ended));
            }
            let listed = self.listed_volume(path).await?;
            ensure!(listed.state == VolumeState::Serving, "{listed:?}");
            self.volumes.get_mut(path).context("no such volume")?.listed = Some(listed);
            self.check_group_is_up(path).await.map(Ok)
        })
        .await?
    }

    /// Waits until the root group and all volumes are up.
    ///
    /// # Errors
    /// A server exited, or a group is not up in time.
    pub async fn wait_for_all_groups(&mut self) -> Result<()> {
        self.wait_until_up().await?;
        for path in self.volumes() {
            self.wait_for_volume(&path).await?;
        }
        Ok(())
    }

    /// The paths of the volumes whose masters this cluster runs.
    pub fn volumes(&self) -> Vec<String> {
        self.volumes.keys().cloned().collect()
    }

    /// `/`, and the paths of the volumes.
    pub fn groups(&self) -> Vec<String> {
        [vec![ROOT_GROUP.to_owned()], self.volumes()].concat()
    }

    /// Names of the masters of a group, then those of its shadows.
    pub fn masters_of(&self, path: &str) -> Vec<String> {
        if path == ROOT_GROUP {
            return [self.names(Role::Master), self.names(Role::Shadow)].concat();
        }
        let Some(volume) = self.volumes.get(path) else { return Vec::new() };
        self.servers.keys().filter(|name| name.starts_with(&volume.prefix)).cloned().collect()
    }

    /// Names of the servers with a role, with the masters or shadows of all volumes.
    pub fn names_in_all_groups(&self, role: Role) -> Vec<String> {
        self.servers.keys().filter(|name| name.contains(role.prefix())).cloned().collect()
    }

    /// Addresses of the masters of a group, then those of its shadows.
    pub fn addresses_of(&self, path: &str) -> Vec<String> {
        self.masters_of(path).iter().filter_map(|name| self.address_of(name)).collect()
    }

    /// Kills all masters of a group with SIGKILL.
    ///
    /// # Errors
    /// There is no such group.
    pub fn kill_group(&mut self, path: &str) -> Result<()> {
        self.for_masters_of(path, Self::kill)
    }

    /// Starts those masters of a group that are not running.
    ///
    /// # Errors
    /// There is no such group, or a master can't start.
    pub fn restart_group(&mut self, path: &str) -> Result<()> {
        self.for_masters_of(path, |cluster, name| {
            let server = cluster.server(name)?;
            server.look()?;
            if server.id().is_none() { server.start() } else { Ok(()) }
        })
    }

    /// Freezes all masters of a group. With `/`, the volumes get no updates, but their connected clients still reach
    /// them. That is how a test on the loopback interface cuts a volume off from the root group only.
    ///
    /// # Errors
    /// There is no such group, or a master is not running.
    pub fn pause_group(&mut self, path: &str) -> Result<()> {
        self.for_masters_of(path, Self::pause)
    }

    /// Resumes all masters of a group.
    ///
    /// # Errors
    /// There is no such group.
    pub fn resume_group(&mut self, path: &str) -> Result<()> {
        self.for_masters_of(path, Self::resume)
    }

    /// Kills all masters of a group and empties their directories.
    ///
    /// # Errors
    /// There is no such group, or an I/O error.
    pub fn lose_group(&mut self, path: &str) -> Result<()> {
        self.kill_group(path)?;
        self.for_masters_of(path, |cluster, name| cluster.empty_data(name, false))
    }

    /// Kills the masters of a volume for good. The root group is not told.
    ///
    /// # Errors
    /// There is no such volume.
    pub fn retire_volume(&mut self, path: &str) -> Result<()> {
        self.added_volume(path)?;
        self.for_masters_of(path, Self::retire)?;
        self.volumes.remove(path);
        Ok(())
    }

    /// The root group's list of volumes.
    ///
    /// # Errors
    /// No master of the root group answers soon.
    pub async fn volume_list(&self) -> Result<pb::ListVolumesReply> {
        let root = MasterChannel::new(&self.environment()?, &self.masters())?;
        let list = |master: Master| async move {
            Ok(master.volumes().list(pb::ListVolumesRequest {}).await?.into_inner())
        };
        Ok(root.call(CALL_TIMEOUT, list).await?)
    }

    /// The row of the volume that has this path.
    ///
    /// # Errors
    /// The root group does not answer, or lists no such volume.
    pub async fn listed_volume(&self, path: &str) -> Result<Volume> {
        let list = self.volume_list().await?;
        let row = list.volumes.iter().find(|row| row.path == path && row.state().is_in_tree());
        Ok(Volume::try_from(row.with_context(|| format!("{path} is not listed: {list:?}"))?)?)
    }

    /// A channel for raw calls to one group. That of a volume that was up needs no root group.
    ///
    /// # Errors
    /// There is no such group, or the root group does not answer.
    pub async fn channel_to(&self, path: &str) -> Result<MasterChannel> {
        let root = MasterChannel::new(&self.environment()?, &self.masters())?;
        if path == ROOT_GROUP {
            // The caller means this group alone, so no list of volumes is too old.
            if self.volumes_added > 0 {
                root.set_known_volumes(u64::MAX);
            }
            return Ok(root);
        }
        let volume = match self.volumes.get(path).and_then(|volume| volume.listed.clone()) {
            Some(listed) => Volume { masters: self.addresses_of(path), ..listed },
            None => self.listed_volume(path).await?,
        };
        Ok(root.to_volume(&volume)?)
    }

    /// The state of one group as its leader sees it.
    ///
    /// # Errors
    /// No leader answers soon.
    pub async fn status_of(&self, path: &str) -> Result<ClusterStatusReply> {
        if path == ROOT_GROUP {
            return self.status().await;
        }
        self.ask_for_status(path).await
    }

    pub(super) async fn ask_for_status(&self, path: &str) -> Result<ClusterStatusReply> {
        let status = |mut master: Master| async move {
            Ok(master.cluster_status(pb::ClusterStatusRequest {}).await?.into_inner())
        };
        Ok(self.channel_to(path).await?.call(CALL_TIMEOUT, status).await?)
    }

    /// The name of a group's leader.
    ///
    /// # Errors
    /// There is no leader within the time limit.
    pub async fn leader_of(&self, path: &str) -> Result<String> {
        eventually(&format!("a master of {path} leads"), TIMEOUT, async || {
            let status = self.status_of(path).await?;
            self.name_at(&status.leader).with_context(|| format!("no server at {:?}", status.leader))
        })
        .await
    }

    fn added_volume(&self, path: &str) -> Result<&AddedVolume> {
        self.volumes.get(path).with_context(|| format!("no volume {path}"))
    }

    fn for_masters_of(&mut self, path: &str, act: impl Fn(&mut Self, &str) -> Result<()>) -> Result<()> {
        let names = self.masters_of(path);
        ensure!(!names.is_empty(), "no group {path}");
        names.iter().try_for_each(|name| act(self, name))
    }
}
