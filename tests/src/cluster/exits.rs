//! Servers that exit on their own, which is an error unless the test expects it.

use anyhow::Result;

use super::Cluster;
use crate::process::End;

impl Cluster {
    /// Allows a server to exit on its own until it is started again, because the test gives it a reason to
    /// exit.
    ///
    /// # Errors
    /// There is no such server.
    pub fn excuse(&mut self, name: &str) -> Result<()> {
        self.server(name)?.excuse()
    }

    /// Starts a server that is expected to refuse to run.
    ///
    /// # Errors
    /// There is no such server, or it can't start.
    pub fn restart_to_refuse(&mut self, name: &str) -> Result<()> {
        self.server(name)?.start_to_refuse()
    }

    /// Whether a server's process runs now.
    ///
    /// # Errors
    /// There is no such server.
    pub fn is_running(&mut self, name: &str) -> Result<bool> {
        let server = self.server(name)?;
        server.look()?;
        Ok(server.id().is_some())
    }

    /// Excuses the exits of a server so far.
    ///
    /// # Errors
    /// There is no such server.
    pub fn forget_ends_of(&mut self, name: &str) -> Result<()> {
        self.server(name)?.take_ends().map(drop)
    }

    /// Allows every server to exit on its own from now on.
    pub fn expect_ends(&mut self) {
        self.ends_expected = true;
    }

    /// Returns the unexpected exits of all servers, including retired ones. Each exit is returned only once.
    ///
    /// # Errors
    /// The state of a process can't be read.
    pub fn take_ends(&mut self) -> Result<Vec<End>> {
        let mut ends = Vec::new();
        for server in self.servers.values_mut().chain(self.retired.values_mut()) {
            ends.extend(server.take_ends()?);
        }
        Ok(if self.ends_expected { Vec::new() } else { ends })
    }
}
