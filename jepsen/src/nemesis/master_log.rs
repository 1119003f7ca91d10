//! Damage to the end of one master's write-ahead log, while that master is down.

use std::fs::{self, File};
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use gfs_tests::{Role, eventually};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Nemesis, WHOLE_TIMEOUT};

/// The damage lies within the last record, or within the last hundred or so.
const END_BYTES: [u64; 2] = [40, 20_000];
/// How long the damaged master may run before it is replaced.
const DAMAGED_MS: Range<u64> = 1500..5000;

impl Nemesis<'_> {
    /// A master crashes, and its log loses its end or gets a flipped bit there. It may run or refuse to, but no acknowledged change
    /// may be lost. Then it is replaced, as its error advises.
    pub(super) async fn damage_master_log(&mut self) -> Result<()> {
        self.cluster.wait_for_all_groups().await?;
        // With an empty directory, the first master would bootstrap a new cluster.
        let masters = self.cluster.names(Role::Master);
        let name = masters[1..].choose(&mut self.dice).context("the cluster has only one master")?;
        self.recorder.nemesis(&format!("kill -9 {name}"))?;
        self.cluster.kill(name)?;
        self.wait_until_others_have_the_log(name).await?;
        let files = fs::read_dir(self.cluster.data_of(name).join("log"))?;
        let files = files.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
        let logs = files.into_iter().filter(|path| path.extension().is_some_and(|it| it == "log"));
        let log = logs.max().context("the master has no write-ahead log")?;
        let (length, end_bytes) =
            (log.metadata()?.len(), END_BYTES[self.dice.random_range(0..END_BYTES.len())]);
        let at = length.saturating_sub(self.dice.random_range(1..=end_bytes));
        self.unusable = Some(name.clone());
        if self.dice.random() {
            self.recorder.nemesis(&format!("the log of {name} is cut from {length} to {at} bytes"))?;
            File::options().write(true).open(&log)?.set_len(at)?;
            self.struck();
        } else {
            self.recorder
                .nemesis(&format!("the log of {name} gets a flipped bit at {at} of {length} bytes"))?;
            let at = usize::try_from(at)?;
            if self.flip_bit(&log, at..at + 1)? {
                self.struck();
            }
        }
        self.cluster.restart_to_refuse(name)?;
        self.wait(DAMAGED_MS).await;
        let fate = if self.cluster.is_running(name)? { "has run" } else { "has refused to run" };
        self.recorder.nemesis(&format!("{name} {fate}, and starts with an empty directory"))?;
        self.empty_unusable()?;
        self.cluster.restart(name)?;
        self.cluster.wait_for_all_groups().await
    }

    /// The promises cover the loss only if a majority keeps each entry that the killed master had stored.
    async fn wait_until_others_have_the_log(&self, killed: &str) -> Result<()> {
        let address = self.cluster.address_of(killed).context("the master has no address")?;
        eventually("the other masters have the whole log", WHOLE_TIMEOUT, async || {
            let masters = self.cluster.status().await?.masters;
            let mut others = masters.iter().filter(|master| master.voter && master.address != address);
            ensure!(others.all(|master| master.lag == Some(0)), "{masters:?}");
            Ok(())
        })
        .await
    }
}
