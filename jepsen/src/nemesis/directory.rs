//! Data directories of chunkservers that are lost, swapped or copied.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_tests::{Role, eventually};
use rand::RngExt;
use rand::seq::{IteratorRandom, SliceRandom};

use super::{Nemesis, WHOLE_TIMEOUT};
use crate::all_files::read_files;

/// How long a server stays away after it lost its directory.
const AWAY_MS: std::ops::Range<u64> = 0..3000;
/// How long clients work while directories are swapped.
const SWAPPED_MS: std::ops::Range<u64> = 500..4000;
/// Error that a server reports if its directory holds only its identity.
const REFUSAL: &str = "emptied: it has an identity and nothing else";
/// How long two servers reboot while a third one serves alone: long enough for the masters to notice.
const REBOOT: Duration = Duration::from_secs(5);
/// How long reading all files may take while two servers reboot.
const READING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the masters may take to refuse a server with a copied identity.
const CLONE_TIMEOUT: Duration = Duration::from_secs(20);

impl Nemesis<'_> {
    /// A chunkserver loses its directory and joins as a new server, and the cluster restores its replicas. If
    /// the identity survived, the server must refuse to start without its chunks.
    pub(super) async fn lose_directory(&mut self) -> Result<()> {
        // Every chunk must have other replicas before this server loses its own.
        self.wait_until_whole().await?;
        let name = self.any(Role::Chunkserver)?;
        self.unusable = Some(name.clone());
        let identity_stays = self.dice.random();
        let what = if identity_stays { "all but its identity" } else { "everything" };
        self.recorder.nemesis(&format!("kill -9 {name}, losing {what} in its directory"))?;
        self.cluster.kill(&name)?;
        self.cluster.empty_data(&name, identity_stays)?;
        self.struck();
        self.wait(AWAY_MS).await;
        if identity_stays {
            // If the run ends during the wait below, `empty_unusable` cleans up.
            self.cluster.restart_to_refuse(&name)?;
            let (code, log) = self.cluster.wait_for_end(&name).await?;
            ensure!(
                code.is_some_and(|code| code != 0) && log.contains(REFUSAL),
                "{name} started on an emptied directory: {code:?}: {log}"
            );
            self.recorder.nemesis(&format!("{name} refused its emptied directory"))?;
            self.count("refusals", 1);
            self.cluster.empty_data(&name, false)?;
        }
        self.unusable = None;
        self.recorder.nemesis(&format!("start {name}"))?;
        let before = self.id_of(&name).await?;
        self.cluster.restart(&name)?;
        // The masters list the old server until it misses heartbeats or the new server registers.
        eventually("the server without chunks has a new id", WHOLE_TIMEOUT, async || {
            let after = self.id_of(&name).await?;
            ensure!(before != after, "{name} lost its directory, but still has the id {after:?}");
            Ok(())
        })
        .await?;
        self.wait_until_whole().await?;
        self.recorder.nemesis(&format!("{name} has a new id, and every chunk has its replicas"))
    }

    /// Two chunkservers start on each other's directories, and must take over the identities that they find
    /// there. Then each gets its own directory back.
    pub(super) async fn swap_directories(&mut self) -> Result<()> {
        let names = self.cluster.names(Role::Chunkserver).into_iter().sample(&mut self.dice, 2);
        let [one, other] = &names[..] else { return Ok(()) };
        for time in ["there", "back"] {
            let before = (self.id_of(one).await?, self.id_of(other).await?);
            self.recorder
                .nemesis(&format!("kill -9 {one} and {other}; swapping their directories ({time})"))?;
            self.cluster.kill(one)?;
            self.cluster.kill(other)?;
            self.cluster.swap_data(one, other)?;
            self.struck();
            self.cluster.restart(one)?;
            self.cluster.restart(other)?;
            self.cluster.wait_until_up().await?;
            eventually("each server has the id in its directory", WHOLE_TIMEOUT, async || {
                let after = (self.id_of(other).await?, self.id_of(one).await?);
                ensure!(before == after, "the swapped directories had the ids {before:?}, and now {after:?}");
                Ok(())
            })
            .await?;
            self.recorder.nemesis(&format!("{one} and {other} have the ids of their new directories"))?;
            self.wait(SWAPPED_MS).await;
        }
        Ok(())
    }

    /// Two of three chunkservers reboot. The third one serves reads alone, and is then lost with its disk.
    /// The other two still have all acknowledged data, so nothing may be missing.
    ///
    /// The clients pause until the third server is lost. Otherwise it could have a write that the others lack,
    /// and show it to readers. Then the masters can't choose a replica, and an operator has to.
    pub(super) async fn lose_last_server(&mut self) -> Result<()> {
        let recorder = self.recorder;
        let quiet = recorder.quiet().await;
        self.wait_until_whole().await?;
        let mut names = self.cluster.names(Role::Chunkserver);
        names.shuffle(&mut self.dice);
        let [last, rebooted @ ..] = &names[..] else { return Ok(()) };
        self.recorder.nemesis(&format!("kill -9 {}; {last} serves alone", rebooted.join(" and ")))?;
        rebooted.iter().try_for_each(|name| self.cluster.kill(name))?;
        // Reads make the masters grant chunks to the remaining server. Some chunks may have to wait for the
        // other servers.
        tokio::time::timeout(READING_TIMEOUT, read_files(self.cluster)).await.ok();
        tokio::time::sleep(REBOOT).await;
        self.recorder.nemesis(&format!("kill -9 {last}, losing its directory; start the others"))?;
        self.cluster.kill(last)?;
        self.cluster.empty_data(last, false)?;
        self.struck();
        self.cluster.restart_all()?;
        drop(quiet);
        self.wait_until_whole().await?;
        self.recorder.nemesis("every chunk has its replicas")
    }

    /// A chunkserver moves to a copy of its directory, and must keep its id. Then another server starts on a
    /// second copy. The masters must refuse the other server with an error, and keep the first server.
    pub(super) async fn clone_directory(&mut self) -> Result<()> {
        let name = self.any(Role::Chunkserver)?;
        let id = self.id_of(&name).await?;
        self.recorder.nemesis(&format!("kill -9 {name}, and move its directory by copying it"))?;
        self.cluster.kill(&name)?;
        let copy = self.cluster.copy_data(&name, "copy")?;
        self.cluster.restore_data(&name, &copy)?;
        self.struck();
        self.cluster.restart(&name)?;
        self.cluster.wait_until_up().await?;
        let moved = self.id_of(&name).await?;
        ensure!(moved == id, "{name} had the id {id:?}, and has {moved:?} on a copy of its directory");
        let clone = self.cluster.prepare_server(Role::Chunkserver)?;
        self.recorder.nemesis(&format!("start {clone} on another copy of the directory of {name}"))?;
        self.cluster.restore_data(&clone, &copy)?;
        // If the run ends during the wait below, `empty_unusable` cleans up.
        self.unusable = Some(clone.clone());
        self.cluster.restart_to_refuse(&clone)?;
        let refused = eventually("the server with a copied identity is refused", CLONE_TIMEOUT, async || {
            let now = self.id_of(&name).await?;
            ensure!(now == id, "{clone} has taken the place of {name}, which now has the id {now:?}");
            let log = self.cluster.log_of(&clone);
            ensure!(log.contains(" ERROR ") || log.contains("gfs: "), "{clone} has reported no error");
            Ok(())
        });
        refused.await?;
        self.unusable = None;
        self.cluster.retire(&clone)?;
        self.cluster.wait_until_up().await?;
        self.recorder.nemesis(&format!("{clone} was refused, and {name} has stayed"))
    }

    /// The id of the server at the address of `name`. If several servers have used the address, returns the
    /// id of the live one, or else of the last one.
    async fn id_of(&self, name: &str) -> Result<Option<u64>> {
        let address =
            self.cluster.address_of(name).with_context(|| format!("the cluster has no server {name}"))?;
        let status = self.cluster.status().await?;
        let here = status.servers.iter().filter(|server| server.address == address);
        Ok(here.min_by_key(|server| (!server.alive, server.last_heartbeat_ms)).map(|server| server.id))
    }

    /// Empties the directory that a server refuses to start on.
    pub(super) fn empty_unusable(&mut self) -> Result<()> {
        let Some(name) = self.unusable.take() else { return Ok(()) };
        // `kill` also accepts a server that has already ended.
        self.cluster.kill(&name)?;
        self.cluster.empty_data(&name, false)
    }
}
