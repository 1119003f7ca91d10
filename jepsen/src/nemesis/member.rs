//! Servers that join and leave under load: masters and shadows join, chunkservers join and leave for good.
//! Removing a master and handing over leadership are not tested.

use anyhow::{Result, ensure};
use gfs_tests::{ROOT_GROUP, Role};
use rand::seq::IndexedRandom;

use super::Nemesis;

/// Maximum number of masters and shadows for each group: each is a process on this machine. Some clusters start
/// with two shadows.
const MASTERS_MAX: usize = 5;
const SHADOWS_MAX: usize = 3;

impl Nemesis<'_> {
    /// A server joins; returns when it is up.
    pub(super) async fn join(&mut self, role: Role) -> Result<()> {
        let most = if role == Role::Master { MASTERS_MAX } else { SHADOWS_MAX };
        if role != Role::Chunkserver
            && self.cluster.names_in_all_groups(role).len() >= most * self.cluster.groups().len()
        {
            return self
                .recorder
                .nemesis(&format!("no {role:?} joins: the cluster has {most} for each group"));
        }
        let group = if role == Role::Chunkserver { ROOT_GROUP.to_owned() } else { self.any_group() };
        let name = match group.as_str() {
            ROOT_GROUP => self.cluster.prepare_server(role)?,
            volume => self.cluster.prepare_volume_master(volume, role)?,
        };
        self.cluster.restart(&name)?;
        self.recorder.nemesis(&format!("{name} joins"))?;
        // A joining chunkserver is the first half of the fault `replace`, which counts when another
        // chunkserver leaves.
        if role != Role::Chunkserver {
            self.struck();
        }
        self.cluster.wait_for_all_groups().await?;
        self.count("joins", 1);
        self.recorder.nemesis(&format!("{name} is up"))
    }

    /// A chunkserver joins, and another one leaves for good without notice. The first chunkserver in the list
    /// never leaves, because the fault `bit-rot` damages its chunk files.
    pub(super) async fn replace(&mut self) -> Result<()> {
        self.join(Role::Chunkserver).await?;
        // The replicas of the leaving chunkserver must have other copies.
        self.wait_until_whole().await?;
        let names = self.cluster.names(Role::Chunkserver);
        ensure!(names.len() > 1, "the cluster has no other chunkserver");
        let Some(name) = names[1..].choose(&mut self.dice).cloned() else { return Ok(()) };
        self.recorder.nemesis(&format!("{name} leaves for good"))?;
        self.cluster.retire(&name)?;
        self.count("leaves", 1);
        self.struck();
        self.wait_until_whole().await
    }
}
