//! Fetches overviews, whatever happens to the cluster. Even the first connection may have to wait for the masters.

use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{ClusterOverview, Color, Finding, Gfs, Light};
use gfs_proto::Environment;

use crate::config::CommandSettings;
use crate::exit;

/// How long one attempt to connect may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct OverviewSource {
    settings: CommandSettings,
    fs: Option<Gfs>,
    has_answered: bool,
    /// The id of the cluster, once it is known.
    cluster: String,
}

impl OverviewSource {
    pub(super) fn new(settings: CommandSettings) -> Self {
        Self { settings, fs: None, has_answered: false, cluster: String::new() }
    }

    /// Fails only at the first call, for a mistake of the user. Later errors fail a health check: nobody reads the terminal of a
    /// notifier whose token was removed.
    pub(super) async fn next(&mut self) -> Result<ClusterOverview> {
        let is_first = !std::mem::replace(&mut self.has_answered, true);
        let error = match self.fetch().await {
            Ok(overview) => {
                self.cluster.clone_from(&overview.cluster);
                return Ok(overview);
            }
            Err(error) => error,
        };
        let is_unavailable = exit::code_of(&error) == exit::UNAVAILABLE;
        if is_first && !is_unavailable {
            return Err(error);
        }
        // The next attempt reads the token again.
        self.fs = None;
        let (why, now) = (exit::message_of(&error), Environment::real().clock.wall());
        let mut overview = ClusterOverview::without_leader(self.cluster.clone(), &why, now);
        if !is_unavailable {
            let mut finding =
                Finding::new(Light::NoLeader, Color::Red, format!("The masters refuse to answer: {why}."))
                    .about("token")
                    .advise("Give this program a valid token:", "gfs login");
            finding.since_ms = now.raw();
            overview.findings = vec![finding];
        }
        Ok(overview)
    }

    async fn fetch(&mut self) -> Result<ClusterOverview> {
        let fs = match &self.fs {
            Some(fs) => fs,
            None => self
                .fs
                .insert(self.settings.connect().patience(CONNECT_TIMEOUT.min(self.settings.timeout)).await?),
        };
        Ok(fs.admin().overview().await?)
    }
}
