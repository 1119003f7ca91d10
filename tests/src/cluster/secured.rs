//! Secured clusters: the invitations of their servers, and clients with the token of an administrator.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use gfs_client::fs::{Connect, Gfs};
use gfs_client::{Client, Options};
use gfs_proto::Environment;
use gfs_proto::access::{Token, token_net};

use super::{Cluster, Role};
use crate::wait::{TIMEOUT, output_within};

impl Cluster {
    /// The file with the token of an administrator, `token` in the cluster's directory; `None` while there is none.
    /// All commands and clients that the cluster makes use it.
    pub fn token_file(&self) -> Option<PathBuf> {
        Some(self.directory().join("token")).filter(|file| file.exists())
    }

    /// The file in which the first master of a secured cluster keeps the invitation for this role.
    pub fn invitation_file(&self, role: Role) -> PathBuf {
        self.directory().join(if role == Role::Chunkserver { "invitation" } else { "invitation.master" })
    }

    /// The further flags of a server of a secured cluster.
    pub(super) fn access_flags(&self, role: Role, is_first: bool) -> Vec<OsString> {
        match (self.shape.closed, is_first) {
            (false, _) => Vec::new(),
            (true, true) => {
                vec![
                    "--closed".into(),
                    "--invite-file".into(),
                    self.invitation_file(Role::Chunkserver).into(),
                ]
            }
            (true, false) => vec!["--invited".into(), self.invitation_file(role).into()],
        }
    }

    /// Makes the token of a secured cluster, if it has none yet.
    pub(super) fn log_in(&self) -> Result<()> {
        if !self.shape.closed || self.token_file().is_some() {
            return Ok(());
        }
        let mut login = self.gfs(&["login", "--name", "tester", "--timeout", "5s"])?;
        login.arg("--data").arg(self.data_of(&Role::Master.name(0)));
        let output = output_within(login.arg("--token-file").arg(self.directory().join("token")), TIMEOUT)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// This machine, with the token of the cluster on its network if there is one.
    ///
    /// # Errors
    /// The token can't be read.
    pub fn environment(&self) -> Result<Environment> {
        let real = Environment::real();
        let Some(file) = self.token_file() else { return Ok(real) };
        let token = Token::parse(&std::fs::read_to_string(file)?)?;
        Ok(Environment { net: token_net(real.net.clone(), vec![token], None)?, ..real })
    }

    /// A connection of the SDK, not made yet. It never takes the tokens of this machine, which are for other clusters.
    pub fn connect(&self) -> Connect {
        self.connect_to(&self.masters())
    }

    /// Like [`Cluster::connect`], to these masters or shadows.
    pub fn connect_to(&self, masters: &[String]) -> Connect {
        let connect = Gfs::connect(masters).environment(&Environment::real());
        self.token_file().into_iter().fold(connect, Connect::token_file)
    }

    /// A client of the deprecated SDK for these masters or shadows.
    ///
    /// # Errors
    /// No master answers.
    #[allow(deprecated, reason = "for the tests of the deprecated SDK")]
    pub async fn client_with(&self, masters: &[String], options: Options) -> Result<Client> {
        let Some(file) = self.token_file() else {
            return Ok(Client::connect_with(&Environment::real(), masters, options).await?);
        };
        let Options { patience, durability, window, host, max_staleness } = options;
        let connect = Gfs::connect(masters).patience(patience).durability(durability).window(window);
        let connect = host.into_iter().fold(connect, Connect::host).max_staleness(max_staleness);
        Ok(connect.token_file(file).await?.client().clone())
    }
}
