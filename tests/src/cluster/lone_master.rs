//! The only master of a short-lived volume. A task runs it while another one holds the [`Cluster`].

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};

use super::{Cluster, Role};
use crate::hosts::Hosts;
use crate::process::Process;

/// Makes [`LoneMaster`]s for one cluster.
#[derive(Debug)]
pub struct LoneMasters {
    directory: PathBuf,
    hosts: Arc<dyn Hosts>,
    /// The server whose host, clock and fail points the masters share.
    neighbour: String,
    /// The flags that lead to the root group.
    flags: Vec<OsString>,
}

/// A master that creates a volume at its first start. It is killed when this value is dropped.
#[derive(Debug)]
pub struct LoneMaster(Process);

impl Cluster {
    /// For masters that run on the host of this server.
    pub fn lone_masters_beside(&self, neighbour: &str) -> LoneMasters {
        let mut flags = vec!["--join".into(), self.masters().join(",").into()];
        flags.extend(self.access_flags(Role::Master, false));
        let directory = self.directory().to_owned();
        LoneMasters { directory, hosts: self.hosts.clone(), neighbour: neighbour.to_owned(), flags }
    }
}

impl LoneMasters {
    /// A master for a volume at `path`, not started yet. Its directory and its log get this name.
    ///
    /// # Errors
    /// There is no address.
    pub fn prepare(&self, name: &str, path: &str) -> Result<LoneMaster> {
        let address = self.hosts.address(&self.neighbour)?;
        let words = ["master", "--bootstrap", "--volume", path, "--listen", &address, "--data"];
        let mut arguments = words.map(OsString::from).to_vec();
        arguments.push(self.directory.join(name).into());
        arguments.extend(self.flags.iter().cloned());
        let log = self.directory.join("logs").join(format!("{name}.log"));
        Ok(LoneMaster(Process::new(&self.neighbour, address, arguments, log, self.hosts.clone())))
    }
}

impl LoneMaster {
    /// Starts the master unless it runs. It exits if the root group refuses its volume.
    ///
    /// # Errors
    /// It can't start.
    pub fn keep_running(&mut self) -> Result<()> {
        self.0.look()?;
        if self.0.id().is_none() { self.0.start_to_refuse() } else { Ok(()) }
    }

    /// Kills the master with SIGKILL.
    ///
    /// # Errors
    /// It can't be killed, or has panicked.
    pub fn kill(&mut self) -> Result<()> {
        self.0.kill()?;
        let panics = self.0.lines_with("panicked at");
        ensure!(panics.is_empty(), "{panics:?}");
        Ok(())
    }
}
