//! Keeps the files of a former primary that it never sent, before a promotion replaces or removes them.

use std::ffi::OsStr;

use anyhow::{Context, Result};
use futures::TryStreamExt;
use gfs_client::fs::{Attributes, ErrorKind, Gfs, Kind};
use gfs_proto::versions::is_hidden_name;
use indicatif::ProgressBar;
use tokio_util::sync::CancellationToken;

use crate::copy::content::Content;
use crate::copy::meter::Meter;
use crate::copy::tree::wanted::Wanted;
use crate::copy::tree::{Directory, IfTaken};
use crate::exit::IfFound;
use crate::files::for_each_path::REQUESTS_AT_A_TIME;
use crate::values::date::to_unix_ms;

/// Apart from the standby's own directory, which an operator may remove to begin anew.
pub(super) const DIRECTORY: &str = "/.gfs/kept-aside";

pub(super) struct Aside<'a> {
    pub(super) fs: &'a Gfs,
    /// The directory of this promotion. Files keep their whole paths below it.
    pub(super) top: &'a str,
}

impl Aside<'_> {
    /// Keeps a directory of which nothing is known to be sent. Returns the number of its files.
    pub(super) async fn keep_all(&self, path: &str) -> Result<u64> {
        let files = self.fs.own_usage(path).await?.files;
        if files == 0 {
            return Ok(0);
        }
        match self.fs.copy(path, format!("{}{path}", self.top)).parents().await {
            Err(error) if matches!(error.kind(), ErrorKind::CrossesVolumes | ErrorKind::HoldsVolume) => {
                self.keep_changed(path, 0, None).await
            }
            copied => Ok(copied.map(|()| files)?),
        }
    }

    /// Keeps the files that were changed at `since_ms` or later, and returns their number. An interrupted promotion has made some
    /// of them from `promoted`: those are left out.
    pub(super) async fn keep_changed(
        &self,
        path: &str,
        since_ms: u64,
        promoted: Option<&str>,
    ) -> Result<u64> {
        let keep = async |found: gfs_client::fs::Found| {
            let (file, below) = (found.attributes, found.path);
            // The masters may not know of the last writes to a file that is not settled.
            if (to_unix_ms(file.changed) < since_ms && file.settled) || below.split('/').any(is_hidden_name) {
                return Ok(0);
            }
            if let Some(promoted) = promoted {
                let twin = self.fs.attributes(format!("{promoted}{below}")).await.ok();
                if twin.is_some_and(|twin| {
                    (twin.length, twin.modified) == (file.length, file.modified) && file.settled
                }) {
                    return Ok(0);
                }
            }
            Box::pin(self.keep_file(&format!("{path}{below}"), file, since_ms))
                .await
                .with_context(|| format!("can't set aside a copy of {path}{below}"))
        };
        let found = self.fs.find(path).kind(Kind::File).stream().map_err(anyhow::Error::from);
        found
            .map_ok(keep)
            .try_buffer_unordered(REQUESTS_AT_A_TIME)
            .try_fold(0, async |sum, count: u64| Ok(sum + count))
            .await
    }

    async fn keep_file(&self, path: &str, file: Attributes, since_ms: u64) -> Result<u64> {
        let (fs, target) = (self.fs, format!("{}{path}", self.top));
        let (parent, name) = target.rsplit_once('/').context("the path does not end in a file name")?;
        let directory = Directory::in_cluster(fs, fs.create_dir(parent).parents().await?.id);
        let (name, original) =
            (OsStr::new(name), Directory::in_cluster(fs, file.id).cluster_entry(OsStr::new(name), file));
        if directory.try_snapshot_file(name, &original, &Wanted::default(), IfTaken::Fail).await?.is_none() {
            let (content, meter) = (
                Content::open(fs, &original.attributes).await?,
                Meter::new(&ProgressBar::hidden(), None, CancellationToken::new()),
            );
            let wanted =
                Wanted { extended: original.read_xattrs().await?, ..Wanted::like(&original.attributes) };
            directory.write_file(name, &content, &wanted, IfTaken::Fail, &meter).await?;
        }
        // The snapshot has ended the file's leases, so its time is exact now.
        if fs
            .attributes(original.attributes.id)
            .await
            .if_found()?
            .is_some_and(|now| now.settled && to_unix_ms(now.changed) < since_ms)
        {
            fs.remove(&target).forever().await?;
            return Ok(0);
        }
        Ok(1)
    }
}
