//! `--private-buckets` and `--access-file`. If either can't be carried out, the start fails: S3 would be more open than
//! the operator wants.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::Gfs;
use tokio::time::{Instant, sleep};

use super::POLL;
use crate::cmd::access::access_file::cluster::has_team_version;
use crate::cmd::access::access_file::format::AccessFile;
use crate::cmd::access::access_file::plan::LeftOut;
use crate::cmd::access::access_file::{describe_change, plan_for};
use crate::exit::usage_error;
use crate::values::local_path;

/// How long the start waits for the cluster version to rise, as it does soon after an upgrade.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct WantedAccess {
    /// The directory of the buckets.
    pub(super) root: String,
    private_buckets: bool,
    file: Option<AccessFile>,
}

impl WantedAccess {
    pub(super) fn read(root: &str, private_buckets: bool, file: Option<&Path>) -> Result<Self> {
        let file = file.map(|path| AccessFile::read(&local_path::resolve(path)?, root)).transpose()?;
        if private_buckets
            && file.as_ref().is_some_and(|file| file.description.private_buckets == Some(false))
        {
            return Err(usage_error(
                "--private-buckets contradicts private-buckets = false in the access file: remove one of the two",
            ));
        }
        Ok(Self { root: root.to_owned(), private_buckets, file })
    }

    pub(super) async fn apply(&self, fs: &Gfs) -> Result<()> {
        let root = &self.root;
        if root != "/" {
            fs.create_dir(root).parents().await.with_context(|| format!("can't create {root} (--root)"))?;
        }
        let deadline = Instant::now() + VERSION_TIMEOUT;
        while (self.private_buckets || self.file.is_some())
            && !has_team_version(fs).await?
            && Instant::now() < deadline
        {
            sleep(POLL).await;
        }
        // Look first: a full disk takes no changes, and must not prevent the start.
        if self.private_buckets && !fs.is_private(root).await? {
            fs.set_private(root, true).await.context("can't turn --private-buckets on")?;
            tracing::info!(root, "made new buckets private");
        }
        let Some(file) = &self.file else { return Ok(()) };
        let plan = plan_for(fs, file, root, LeftOut::Keep).await?;
        plan.carry_out(fs).await.context("can't apply the access file")?;
        for change in &plan.changes {
            tracing::info!(change = describe_change(change), "applied a change of the access file");
        }
        for note in &plan.notes {
            tracing::info!(note, "the access file needs attention");
        }
        tracing::info!(changes = plan.changes.len(), "applied the access file");
        Ok(())
    }
}
