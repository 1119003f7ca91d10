//! The background work of `gfs single` on several drives, so that a failed or replaced drive needs no command.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use gfs_client::ClusterStatusReply;
use gfs_client::fs::{Changes, Coding, Gfs};
use gfs_master::identity;
use gfs_proto::id::{MasterId, ServerId};

use super::children::MasterControl;
use super::directory::{self, S3_ADDRESS};
use super::drives::Drives;
use crate::config::single::Redundancy;
use crate::exit::message_of;

const PERIOD: Duration = Duration::from_secs(2);
/// As long as the image's health check waits, which fails only after three attempts.
const DRIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// A machine gives up votes only if this many other masters have one. With fewer, no machine could be lost anyway.
const OTHER_VOTERS_MIN: usize = 2;

/// A drive with a master.
struct MasterDrive {
    index: usize,
    path: PathBuf,
}

impl MasterDrive {
    fn member(&self) -> Option<identity::MemberIdentity> {
        identity::member_of(&self.path.join(directory::MASTER))
    }
}

pub(super) struct Upkeep {
    fs: Gfs,
    /// The link of the image points to the first of these drives.
    paths: Vec<PathBuf>,
    chunkservers: Vec<String>,
    /// The addresses of the chunkservers that have lost their keys.
    keyless: Vec<String>,
    masters: Vec<MasterDrive>,
    master_addresses: Vec<String>,
    control: MasterControl,
    /// The drives whose master has got a new directory because it failed. If the new one fails too, the drive is at fault.
    renewed: BTreeSet<usize>,
    redundancy: Redundancy,
}

impl Upkeep {
    pub(super) fn new(fs: Gfs, drives: &Drives, control: MasterControl) -> Self {
        let masters = drives.usable.iter().enumerate().filter(|(_, drive)| drive.master.is_some());
        Self {
            fs,
            masters: masters
                .map(|(index, drive)| MasterDrive { index, path: drive.directory.path().to_owned() })
                .collect(),
            master_addresses: drives.masters(),
            control,
            keyless: drives
                .usable
                .iter()
                .filter(|it| it.lacks_key)
                .map(|it| it.chunkserver.advertise.clone())
                .collect(),
            renewed: BTreeSet::new(),
            redundancy: drives.redundancy(),
            paths: drives.directories().map(|directory| directory.path().to_owned()).collect(),
            chunkservers: drives.usable.iter().map(|drive| drive.chunkserver.advertise.clone()).collect(),
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        let log_failure = |done: Result<()>, text: &str| {
            if let Err(error) = done {
                tracing::debug!(error = message_of(&error), "{text}");
            }
        };
        loop {
            log_failure(self.forget_replaced_servers().await, "can't list the chunkservers");
            log_failure(self.revoke_lost_keys().await, "can't revoke a lost key");
            log_failure(self.look_after_masters().await, "can't look after the masters");
            log_failure(self.follow_replication().await, "can't check the erasure code");
            self.move_link_off_failed_drives().await;
            tokio::time::sleep(PERIOD).await;
        }
    }

    /// The chunkserver of a new drive has the address of the former one. The masters refuse to forget a server that an
    /// unreadable chunk needs.
    async fn forget_replaced_servers(&self) -> Result<()> {
        let servers = self.fs.admin().disk_free().await?;
        for former in &servers {
            if !former.alive
                && self.chunkservers.contains(&former.address)
                && servers.iter().any(|server| server.alive && server.address == former.address)
            {
                let server = ServerId::from_raw(former.id);
                match self.fs.admin().forget_server(server, false).await {
                    Ok(()) => tracing::info!(%server, "forgot the chunkserver of a replaced drive"),
                    Err(error) => tracing::debug!(%server, %error, "can't forget a replaced chunkserver yet"),
                }
            }
        }
        Ok(())
    }

    /// The masters accept the new key of a chunkserver only after that.
    async fn revoke_lost_keys(&mut self) -> Result<()> {
        while let Some(address) = self.keyless.last() {
            let servers = self.fs.admin().disk_free().await?;
            let newest =
                servers.iter().filter(|server| server.address == *address).max_by_key(|server| server.id);
            if let Some(server) =
                newest.filter(|server| !server.alive).map(|server| ServerId::from_raw(server.id))
            {
                self.fs.admin().revoke_server(server).await?;
                tracing::warn!(%server, "a chunkserver has lost its key, and gets a new one");
            }
            self.keyless.pop();
        }
        Ok(())
    }

    /// Lets a master that is damaged, or was replaced while its drive was away, join anew. The answer of the leader shows that a
    /// majority works without it, and so has all changes.
    async fn look_after_masters(&mut self) -> Result<()> {
        let failing = self.control.failing.borrow().clone();
        let status = self.fs.admin().cluster_status().await?;
        for index in failing {
            let has_joined = |drive: &MasterDrive| {
                drive.index == index && drive.path.join(directory::MASTER).join("log").exists()
            };
            if !self.renewed.contains(&index) && self.masters.iter().any(has_joined) {
                self.renewed.insert(index);
                self.control.renew.send(index).await?;
            }
        }
        self.give_up_a_vote(&status).await
    }

    /// In a cluster that has grown, this machine must not have half of the votes. Its other masters become shadows, one at a time.
    async fn give_up_a_vote(&self, status: &ClusterStatusReply) -> Result<()> {
        let voters: Vec<_> = status.masters.iter().filter(|master| master.voter).collect();
        let has_others = voters.iter().filter(|it| !self.master_addresses.contains(&it.address)).count()
            >= OTHER_VOTERS_MIN;
        // With a silent master, the removal of another one could end the majority.
        if !has_others || voters.iter().any(|master| master.lag.is_none()) {
            return Ok(());
        }
        let own = voters.iter().filter_map(|master| {
            let drive = self
                .masters
                .iter()
                .find(|drive| drive.member().is_some_and(|it| it.id.raw() == master.id))?;
            Some((master, drive))
        });
        let own: Vec<_> = own.collect();
        let has_too_many =
            own.len() > 1 && 2 * own.len() >= voters.len() && voters.len() - own.len() >= OTHER_VOTERS_MIN;
        let follower = own.iter().rev().find(|(master, _)| master.address != status.leader);
        if let Some((master, drive)) = follower.filter(|_| has_too_many) {
            directory::mark_as_shadow(&drive.path)?;
            self.fs.admin().remove_master(MasterId::from_raw(master.id)).await?;
            tracing::info!(drive = %drive.path.display(), "making a master a shadow, so that the cluster survives the loss of this machine");
            self.control.renew.send(drive.index).await?;
        }
        Ok(())
    }

    /// The code of three drives is less safe than three replicas. So once a store with more drives has these, it gets their code.
    async fn follow_replication(&self) -> Result<()> {
        let (of_three, wanted) = (Redundancy::of(3).code, self.redundancy.code);
        let Some(code) = wanted.filter(|_| wanted != of_three) else { return Ok(()) };
        let root = self.fs.attributes("/").await?;
        let is_raised =
            root.replication.is_some_and(|replication| replication == self.redundancy.replication);
        if let Some(coding) = root.coding.filter(|coding| is_raised && coding.code == of_three) {
            self.fs
                .change("/", Changes::new().coding(Coding::new(code).after(coding.after).racks(coding.racks)))
                .await?;
            tracing::info!(%code, "changed the erasure code, because the former one is less safe than the replicas");
        }
        Ok(())
    }

    /// Never returns to a drive, because each read of one that hangs takes a thread.
    async fn move_link_off_failed_drives(&mut self) {
        while let [linked, next, ..] = &self.paths[..] {
            if let Ok(Ok(_)) =
                tokio::time::timeout(DRIVE_TIMEOUT, tokio::fs::read(linked.join(S3_ADDRESS))).await
            {
                return;
            }
            directory::point_link_to(next);
            self.paths.remove(0);
        }
    }
}
