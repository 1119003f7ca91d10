//! Brings the incoming copy of one directory up to date with a snapshot of the primary.

use std::sync::Arc;

use anyhow::Result;
use gfs_client::fs::{Attributes, Changes, ErrorKind, Gfs};
use tokio_util::sync::CancellationToken;

use super::records::{CopiedDirectory, Loss};
use super::retentions;
use super::sources::Snapshot;
use super::stamps::Sending;
use super::store::{CLOSED_MODE, incoming_name, path_in_store};
use crate::args::StandbyRun;
use crate::cmd::sync::mirror::{Mirror, Variant};
use crate::cmd::sync::report::{Output, Report, Totals};
use crate::copy::Run;
use crate::copy::policy::{Deletion, Pair, Settings};
use crate::copy::tree::Directory;
use crate::exit::IfFound;

/// Makes one tree equal to another, and fails unless it has become so.
pub(super) struct ExactCopy<'a> {
    pub(super) top: Pair,
    pub(super) variant: Box<dyn Variant>,
    /// Stands for the top in messages.
    pub(super) path: &'a str,
    pub(super) jobs: u16,
    pub(super) bytes_per_second: Option<u64>,
    pub(super) is_quiet: bool,
    pub(super) removes_for_good: bool,
}

impl ExactCopy<'_> {
    pub(super) async fn run(self, stop: &CancellationToken) -> Result<Totals> {
        let output = Output { is_quiet: self.is_quiet, top: Some(self.path.to_owned()), ..Output::default() };
        let report = Report::new(output, stop.child_token());
        let mirror = Arc::new(Mirror::new(&self.top, self.variant, report, self.bytes_per_second).await?);
        let settings = Settings {
            deletion: Some(Deletion { comes_first: true, allows_most: true }),
            removes_for_good: self.removes_for_good,
            shares_chunks: true,
            ..mirror.settings(self.jobs)
        };
        let report = &mirror.report;
        let ended = Run::new(mirror.clone(), settings, vec![self.top], &report.stop).carry_out().await;
        let outcome = report.outcome_after(ended).and_then(|()| report.check_no_concurrent_change());
        let totals = report.take_totals();
        outcome.map(|()| totals)
    }
}

pub(super) struct Sender<'a> {
    pub(super) primary: &'a Gfs,
    pub(super) standby: &'a Gfs,
    pub(super) args: &'a StandbyRun,
    pub(super) is_json: bool,
    pub(super) primary_promoted_ms: u64,
    pub(super) standby_promoted_ms: u64,
    pub(super) stop: &'a CancellationToken,
}

impl Sender<'_> {
    /// A former primary has most files already, so its incoming copy begins as a snapshot of its own directory.
    async fn open_incoming(&self, path: &str, incoming: &str) -> Result<Attributes> {
        let fs = self.standby;
        if let Some(found) = fs.attributes(incoming).await.if_found()? {
            return Ok(found);
        }
        if fs.attributes(path).await.is_ok_and(|own| own.is_directory()) {
            match fs.copy(path, incoming).parents().returning_id().await {
                Ok(id) => return Ok(fs.change(id, Changes::new().bytes_max(None).entries_max(None)).await?),
                Err(error) if matches!(error.kind(), ErrorKind::CrossesVolumes | ErrorKind::HoldsVolume) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(fs.create_dir(incoming).parents().mode(CLOSED_MODE).await?)
    }

    pub(super) async fn send(
        &self,
        Snapshot { id, mut description }: Snapshot,
        is_bucket: bool,
    ) -> Result<(CopiedDirectory, Totals)> {
        let (path, &Self { primary_promoted_ms, standby_promoted_ms, .. }) =
            (description.path.as_str(), self);
        let incoming = path_in_store(&format!("incoming/{}", incoming_name(path)));
        let target = self.open_incoming(path, &incoming).await?;
        let copy = ExactCopy {
            top: Pair::of_directories(
                &Directory::in_cluster(self.primary, id),
                &Directory::in_cluster(self.standby, target.id),
            )
            .await?,
            variant: Box::new(Sending {
                primary_promoted_ms,
                standby_promoted_ms,
                incoming_begun: target.created,
                is_bucket,
            }),
            path,
            jobs: self.args.jobs,
            bytes_per_second: self.args.bwlimit,
            is_quiet: self.args.quiet || self.is_json,
            removes_for_good: true,
        };
        let totals = Box::pin(copy.run(self.stop)).await?;
        for below in description.versioned.iter().filter(|it| it.lock.is_some()).map(|it| &it.below) {
            Box::pin(retentions::record(
                (self.standby, &format!("{incoming}{below}")),
                (self.primary, &format!("{path}{below}")),
            ))
            .await?;
        }
        let losses = totals
            .not_preserved
            .iter()
            .map(|(what, it)| ((*what).to_owned(), Loss { count: it.count, example: it.example.clone() }));
        description.losses = losses.collect();
        Ok((description, totals))
    }
}
