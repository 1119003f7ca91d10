//! Hosts that are cut off or frozen while one of their clients has a lock, has read its counters, and is about to write.

use std::time::Duration;

use anyhow::{Context, Result};

use super::Nemesis;
use super::process::Frozen;
use crate::interfaces::holders::{Caught, Host};

/// The masters wait longer than this for a silent holder, so it keeps its locks.
pub(super) const SHORT_SILENCE: Duration = Duration::from_secs(10);
/// The holder loses its locks, and others use them before it is back.
pub(super) const LONG_SILENCE: Duration = Duration::from_secs(60);
/// How long a fault waits for a client of its host to get a lock. After a cut, TCP may take this long to send again.
const CATCH_TIMEOUT: Duration = Duration::from_secs(25);

impl Nemesis<'_> {
    /// Cuts off each host in turn. The first holder writes when the cut has ended, the next one during the cut, and so on.
    pub(super) async fn cut_holder(&mut self, time: Duration) -> Result<()> {
        let Some((Host { name, .. }, caught)) = self.catch_holder(|_| true).await? else { return Ok(()) };
        let network = self.network()?;
        self.recorder.nemesis(&format!("cut of {name}, which has a lock, begins"))?;
        network.isolate(name)?;
        self.struck();
        let _waits_for_the_end = (!self.holder_faults.is_multiple_of(2)).then_some(caught);
        tokio::time::sleep(time).await;
        network.clear();
        self.recorder.nemesis(&format!("cut of {name} ends"))
    }

    /// Stops the process of each mount in turn. The holder's write waits in the kernel.
    pub(super) async fn freeze_holder(&mut self, time: Duration) -> Result<()> {
        let Some((Host { name, mount: Some(mount), .. }, caught)) =
            self.catch_holder(|host| host.mount.is_some()).await?
        else {
            return Ok(());
        };
        self.recorder.nemesis(&format!("pause {name}, which has a lock"))?;
        let _frozen = Frozen::stop(mount.process)?;
        self.struck();
        drop(caught);
        tokio::time::sleep(time).await;
        self.recorder.nemesis(&format!("resume {name}"))
    }

    /// Catches a holder on the next of the hosts that fit. `None` if no client there gets a lock.
    async fn catch_holder(&mut self, fits: fn(&Host) -> bool) -> Result<Option<(Host, Caught)>> {
        let holders = self.holders.clone().context("the fault needs the workload `locks`")?;
        let mut hosts = holders.hosts.iter().filter(|host| fits(host)).cycle();
        let host = hosts.nth(self.holder_faults).context("the fault needs mounts")?;
        self.holder_faults += 1;
        let caught = tokio::time::timeout(CATCH_TIMEOUT, holders.catch(host.way)).await;
        Ok(caught.ok().and_then(Result::ok).map(|caught| (host.clone(), caught)))
    }
}
