//! `gfs sync`: makes a directory like another one, each on this machine or in a cluster (decision 0088).
//!
//! May use: `transfer`.

mod filter_flags;
mod location;
pub(super) mod mirror;
pub(super) mod report;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::Gfs;
use tokio_util::sync::CancellationToken;

use self::location::Location;
use self::mirror::{Mirror, Variant};
use self::report::{Output, Report};
use crate::args::{SyncTrees, TopSettings};
use crate::cmd::transfer::progress::stop_on_signal;
use crate::config::CommandSettings;
use crate::connection::command_trace;
use crate::copy::policy::{Deletion, Pair, Settings};
use crate::copy::{Run, overlap_error};
use crate::exit::{self, print_to_stderr};

/// `None` stands for this machine.
#[derive(Default)]
struct Clusters {
    source: Option<Gfs>,
    target: Option<Gfs>,
}

struct PlainSync;

impl Variant for PlainSync {}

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
    let (run, mirror) = Box::pin(prepare(&args, clusters, is_json, stop_on_signal()?)).await?;
    let report = &mirror.report;
    let outcome = report.outcome_after(run.carry_out().await);
    report.print_summary().and(outcome)?;
    if args.strict { report.check_no_concurrent_change() } else { Ok(()) }
}

/// Opens both trees, and changes nothing.
async fn prepare(
    args: &SyncTrees,
    clusters: &Clusters,
    is_json: bool,
    stop: CancellationToken,
) -> Result<(Arc<Run>, Arc<Mirror>)> {
    let filter = filter_flags::read(&args.filters)?;
    let source = Location::parse(&args.source)?.open(clusters.source.as_ref()).await.context("source")?;
    let (location, fs) = (Location::parse(&args.target)?, clusters.target.as_ref());
    let (nearest, top) = match location.open(fs).await {
        Err(error) if exit::code_of(&error) == exit::NOT_FOUND => {
            let (parent, name) = location.open_parent(fs).await.context("target")?;
            (parent.clone(), Pair::top(0, source.own_entry().await.context("source")?, parent, name, None))
        }
        opened => {
            let target = opened.context("target")?;
            (target.clone(), Pair::of_directories(&source, &target).await?)
        }
    };
    let is_source_within = match &top.present {
        Some(target) => source.is_within(target).await,
        None => false,
    };
    if is_source_within || nearest.is_within(&top.source).await {
        return Err(overlap_error());
    }
    let output = Output {
        is_json,
        is_quiet: args.quiet,
        lists_changes: args.verbose || args.dry_run,
        is_dry_run: args.dry_run,
        ..Output::default()
    };
    let mut mirror =
        Mirror::new(&top, Box::new(PlainSync), Report::new(output, stop.clone()), args.bwlimit).await?;
    (mirror.compares_content, mirror.changes_root) = (args.checksum, args.change_root);
    mirror.time_window = Duration::from_secs(args.modify_window.into());
    let deletes = args.delete || args.delete_most || args.delete_before;
    let settings = Settings {
        is_dry_run: args.dry_run,
        filter,
        stays_on_file_system: args.one_file_system,
        deletion: deletes
            .then_some(Deletion { comes_first: args.delete_before, allows_most: args.delete_most }),
        ..mirror.settings(args.jobs)
    };
    let mirror = Arc::new(mirror);
    Ok((Run::new(mirror.clone(), settings, vec![top], &stop), mirror))
}
