//! `gfs sync`: makes a directory like another one, each on this machine or in a cluster (decision 0088).
//!
//! A run compares both trees, and keeps no record of its progress. So the next run continues one that was killed.
//!
//! May use: `transfer`.

mod attributes;
mod delete;
mod file;
mod location;
mod report;
#[cfg(test)]
mod tests;
mod walk;

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use gfs_client::fs::{EntryId, Gfs};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::attributes::{PlainUser, find_buckets_with_settings};
use self::delete::{Census, Deletions};
use self::location::Location;
use self::report::Report;
use crate::args::{SyncTrees, TopSettings};
use crate::cmd::transfer::jobs_and_progress::stop_on_signal;
use crate::config::CommandSettings;
use crate::connection::command_trace;
use crate::copy::filter::Exclusion;
use crate::copy::hard_links::HardLinks;
use crate::copy::meter::Meter;
use crate::copy::tree::{Directory, Entry};
use crate::exit::{self, print_to_stderr, usage_error};
use crate::files::umask::mode_until_preserved;
use crate::process::open_file_limit::raise_open_file_limit;

/// Number of directories that are walked beside the first. Each keeps a part of its listings in memory.
const DIRECTORIES_AT_A_TIME: usize = 12;

/// An entry of the source, and its place in the target.
struct Pair {
    /// From the top of the trees.
    path: PathBuf,
    source: Entry,
    /// The entry with the same name in the target.
    present: Option<Entry>,
    /// The directory that gets the copy; `None` in a dry run.
    writable: Option<Directory>,
}

/// `None` stands for this machine.
#[derive(Default)]
struct Clusters {
    source: Option<Gfs>,
    target: Option<Gfs>,
}

/// State shared by all tasks of one `gfs sync`.
struct Run {
    args: SyncTrees,
    exclusions: Vec<Exclusion>,
    source: Entry,
    /// `None` if a dry run has not made it.
    target: Option<Entry>,
    is_target_new: bool,
    is_to_cluster: bool,
    is_between_clusters: bool,
    plain_user: Option<PlainUser>,
    buckets_with_settings: BTreeSet<EntryId>,
    links: HardLinks,
    census: Mutex<Census>,
    files: Arc<Semaphore>,
    directories: Arc<Semaphore>,
    pieces: Semaphore,
    meter: Meter,
    report: Report,
}

pub(crate) async fn run(top: &TopSettings, args: SyncTrees) -> Result<()> {
    let mut clusters = Clusters::default();
    let outcome = Box::pin(connect_and_sync(top, args, &mut clusters)).await;
    command_trace::end(outcome.as_ref().err());
    for fs in [clusters.source, clusters.target].into_iter().flatten() {
        fs.close().await;
    }
    outcome
}

async fn connect_and_sync(top: &TopSettings, args: SyncTrees, clusters: &mut Clusters) -> Result<()> {
    let (source, target) = (Location::parse(&args.source)?, Location::parse(&args.target)?);
    let is_json = CommandSettings::merge_without_login(top, &args.settings)?.json;
    clusters.source =
        source.connect(top, &args.settings, args.source_token_file.as_ref()).await.context("source")?;
    clusters.target =
        target.connect(top, &args.settings, args.target_token_file.as_ref()).await.context("target")?;
    if clusters.source.is_none() && clusters.target.is_none() && !args.quiet {
        print_to_stderr("gfs: both directories are local; a path in the cluster is written gfs:///PATH");
    }
    // Each level of each walked directory is open.
    raise_open_file_limit();
    let run = Box::pin(Run::prepare(args, clusters, is_json, stop_on_signal()?)).await?;
    let outcome = run.delete(run.copy_tree().await).await;
    run.report.print_summary().and(outcome)
}

fn overlap_error() -> anyhow::Error {
    usage_error(
        "the source and the target overlap: choose two directories of which neither is inside the other",
    )
}

impl Run {
    /// Opens both trees, and makes the top of the target if it is missing.
    async fn prepare(
        args: SyncTrees,
        clusters: &Clusters,
        is_json: bool,
        stop: CancellationToken,
    ) -> Result<Arc<Self>> {
        let exclusions = args.exclude.iter().map(|text| Exclusion::parse(text)).collect::<Result<_>>()?;
        let source = Location::parse(&args.source)?.open(clusters.source.as_ref()).await.context("source")?;
        let source = source.own_entry().await.context("source")?;
        let (location, fs) = (Location::parse(&args.target)?, clusters.target.as_ref());
        let (nearest, missing) = match location.open(fs).await {
            Err(error) if exit::code_of(&error) == exit::NOT_FOUND => {
                let (parent, name) = location.open_parent(fs).await.context("target")?;
                (parent, Some(name))
            }
            opened => (opened.context("target")?, None),
        };
        let existing = nearest.own_entry().await.context("target")?;
        if nearest.is_within(&source).await || (missing.is_none() && source.parent.is_within(&existing).await)
        {
            return Err(overlap_error());
        }
        let target = match missing {
            None => Some(existing),
            Some(_) if args.dry_run => None,
            Some(name) => {
                let made = nearest.make_directory(name, mode_until_preserved(source.attributes.mode)).await;
                Some(made.context("can't make the target")?.open_directory().await?.own_entry().await?)
            }
        };
        let plain_user = PlainUser::of_target(fs).await?;
        let buckets_with_settings = find_buckets_with_settings(clusters.source.as_ref()).await;
        let report = Report::new(&args, is_json, stop.clone());
        Ok(Arc::new(Self {
            exclusions,
            source,
            target,
            is_target_new: missing.is_some(),
            is_to_cluster: fs.is_some(),
            is_between_clusters: fs.is_some() && clusters.source.is_some(),
            plain_user,
            buckets_with_settings,
            links: HardLinks::new(),
            census: Mutex::default(),
            files: Arc::new(Semaphore::new(args.jobs.into())),
            directories: Arc::new(Semaphore::new(DIRECTORIES_AT_A_TIME)),
            pieces: Semaphore::new(file::PIECES_MAX),
            meter: Meter::new(&report.bar, args.bwlimit.and_then(NonZeroU64::new), stop),
            report,
            args,
        }))
    }

    async fn copy_tree(self: &Arc<Self>) -> Deletions {
        let top = Pair {
            path: PathBuf::new(),
            source: self.source.clone(),
            present: self.target.clone(),
            writable: None,
        };
        walk::sync_directory(self.clone(), top).await
    }

    fn deletes(&self) -> bool {
        self.args.delete || self.args.delete_most
    }

    fn is_excluded(&self, path: &Path, entry: &Entry) -> bool {
        self.exclusions.iter().any(|exclusion| exclusion.matches(path, entry.is_directory()))
    }
}
