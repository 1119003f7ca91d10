//! Walks the source and the target side by side. It copies what differs, and only notes what is to be deleted.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};
use futures::future::BoxFuture;
use gfs_client::fs::Attributes;
use gfs_proto::path::PATH_DEPTH_MAX;
use gfs_proto::trail;
use gfs_proto::versions::UPLOADS_DIRECTORY;
use tokio::task::JoinSet;

use super::attributes::{first_difference, is_refusal};
use super::delete::{Count, Deletions};
use super::report::Action;
use super::{Pair, Run, overlap_error};
use crate::copy::tree::{Directory, Entry, Listing};
use crate::exit::{self, error_with_advice};
use crate::files::umask::{OWNER_BITS, mode_until_preserved, mode_within_source};

/// The directory in the root of a cluster that has its S3 keys and webhooks.
const SYSTEM_DIRECTORY: &str = ".gfs";

/// The work in one directory.
struct Visit<'a> {
    run: &'a Arc<Run>,
    path: &'a Path,
    source: Directory,
    /// `None` if a dry run has not made it.
    target: Option<Directory>,
    running: JoinSet<Deletions>,
    deletions: Deletions,
}

/// Syncs a directory with all below it, and reports the failures.
pub(super) fn sync_directory(run: Arc<Run>, pair: Pair) -> BoxFuture<'static, Deletions> {
    Box::pin(async move {
        let error = match Box::pin(visit_directory(&run, &pair)).await {
            Ok(deletions) => return deletions,
            Err(error) => error,
        };
        let Pair { path, source, .. } = &pair;
        let may_be_gone = exit::code_of(&error) == exit::NOT_FOUND && source.name != ".";
        if may_be_gone && matches!(source.parent.look_up(&source.name).await, Ok(None)) {
            run.report.record_concurrent_change(path);
        } else {
            run.report.record_failure(path, &error);
        }
        Deletions::default()
    })
}

async fn visit_directory(run: &Arc<Run>, pair: &Pair) -> Result<Deletions> {
    let path = &pair.path;
    run.check_may_enter(path, &pair.source)?;
    let source = pair.source.open_directory().await?;
    // A listing may show a metadata volume without its attributes.
    let original = source.own_entry().await?;
    let wanted = run.inspect_source(path, &original).await?;
    let existing = pair.present.as_ref().filter(|present| present.is_directory());
    let target = match existing {
        Some(existing) => Some(run.enter_existing(path, existing, &wanted).await?),
        None => run.make_directory(pair, &wanted).await?,
    };
    let copies = existing.and(target.as_ref()).map_or_else(Listing::empty, Listing::of);
    let deletions = Deletions::of_directory(&pair.source.name);
    let mut visit = Visit { run, path, source, target, running: JoinSet::new(), deletions };
    let merged = Box::pin(visit.merge_listings(copies)).await;
    while let Some(done) = visit.running.join_next().await {
        visit.deletions.add_below(done?);
    }
    merged?;
    if let Some(target) = &visit.target {
        run.finish_directory(path, target, &wanted).await?;
    }
    Ok(visit.deletions)
}

impl Visit<'_> {
    async fn merge_listings(&mut self, mut copies: Listing) -> Result<()> {
        let (run, mut originals) = (self.run, Listing::of(&self.source));
        let has_root =
            self.source.is_cluster_root() || self.target.as_ref().is_some_and(Directory::is_cluster_root);
        loop {
            run.report.check_not_stopped()?;
            while let Some(done) = self.running.try_join_next() {
                self.deletions.add_below(done?);
            }
            let [source, present] =
                originals.next_with(&mut copies).await.context("can't list the directory")?;
            let Some(entry) = source.as_ref().or(present.as_ref()) else { return Ok(()) };
            let path = self.path.join(&entry.name);
            if run.is_excluded(&path, entry) || entry.name == UPLOADS_DIRECTORY {
                continue;
            }
            if has_root && entry.name == SYSTEM_DIRECTORY {
                if source.is_some() {
                    run.report.record_loss("s3_keys_and_webhooks", &path);
                }
                continue;
            }
            let started = match (source, present) {
                (Some(source), present) if !source.is_unfinished() => {
                    let writable = self.target.clone().filter(|_| !run.args.dry_run);
                    self.start(Pair { path: path.clone(), source, present, writable }).await
                }
                (_, Some(extra)) if run.deletes() => {
                    run.plan_deletion(&path, &extra, &mut self.deletions).await
                }
                _ => Ok(()),
            };
            if let Err(error) = started {
                run.report.record_failure(&path, &error);
            }
        }
    }

    async fn start(&mut self, mut pair: Pair) -> Result<()> {
        let run = Arc::clone(self.run);
        ensure!(
            !run.is_to_cluster || pair.source.name.to_str().is_some(),
            "the name is not UTF-8: rename it, or use --exclude"
        );
        let is_directory = pair.source.is_directory();
        if let Some(obstacle) = pair.present.take_if(|present| present.is_directory() && !is_directory) {
            ensure!(
                !run.is_excluded(&pair.path, &obstacle),
                "the target has an excluded directory with this name: remove it"
            );
            let mut content = Listing::of(&obstacle.open_directory().await?);
            if content.next().await?.is_some() {
                if run.deletes() {
                    return run.plan_deletion(&pair.path, &obstacle, &mut self.deletions).await;
                }
                return Err(error_with_advice(
                    exit::EXISTS,
                    "the target has a directory with this name: --delete replaces it",
                    "",
                ));
            }
            if pair.writable.is_some() {
                obstacle.remove().await?;
            }
        }
        if let Some(present) = &pair.present {
            run.census.lock().kept.add(Count::of(present));
        }
        if !is_directory {
            let turn = run.files.clone().acquire_owned().await?;
            self.running.spawn(trail::inherit(async move {
                run.sync_file(pair).await;
                drop(turn);
                Deletions::default()
            }));
        } else if let Ok(turn) = run.directories.clone().try_acquire_owned() {
            self.running.spawn(trail::inherit(async move {
                let _turn = turn;
                sync_directory(run, pair).await
            }));
        } else {
            // Waiting for a turn could deadlock: the directories above may have them all. A task keeps the stack flat.
            let below = tokio::spawn(trail::inherit(sync_directory(run, pair))).await?;
            self.deletions.add_below(below);
        }
        Ok(())
    }
}

impl Run {
    /// A bind mount can lead from one tree into the other, although neither top is above the other.
    pub(super) fn check_may_enter(&self, path: &Path, directory: &Entry) -> Result<()> {
        let is_same =
            |top: &Entry| top.inode == directory.inode && top.parent.shares_inodes_with(&directory.parent);
        match path.iter().count() {
            0 => Ok(()),
            PATH_DEPTH_MAX.. => Err(anyhow!("the tree has {PATH_DEPTH_MAX} levels or more: use --exclude")),
            _ if is_same(&self.source) || self.target.as_ref().is_some_and(is_same) => Err(overlap_error()),
            _ => Ok(()),
        }
    }

    async fn make_directory(&self, pair: &Pair, wanted: &Attributes) -> Result<Option<Directory>> {
        let mut opened = None;
        if let Some(parent) = &pair.writable {
            if let Some(obstacle) = &pair.present {
                obstacle.remove().await?;
            }
            let made = parent.make_directory(&pair.source.name, mode_until_preserved(wanted.mode)).await?;
            opened = Some(made.open_directory().await?);
        }
        self.report.record(Action::MakeDirectory, &pair.path);
        Ok(opened)
    }

    async fn enter_existing(&self, path: &Path, existing: &Entry, wanted: &Attributes) -> Result<Directory> {
        self.check_may_enter(path, existing)?;
        let directory = self.open_for_changes(existing, wanted.mode).await?;
        let action = if self.is_target_new && existing.name == "." {
            Action::MakeDirectory
        } else if first_difference(&existing.attributes, wanted).is_some()
            || self.read_copied_xattrs(existing).await? != wanted.extended
        {
            Action::Update
        } else {
            Action::Keep
        };
        self.report.record(action, path);
        Ok(directory)
    }

    /// Until the directory is finished, its owner has all rights, and others have no more than `final_mode` gives them.
    pub(super) async fn open_for_changes(&self, directory: &Entry, final_mode: u32) -> Result<Directory> {
        let present = directory.attributes.mode;
        let mode =
            mode_within_source(present, final_mode) | if self.plain_user.is_some() { OWNER_BITS } else { 0 };
        if mode != present && !self.args.dry_run {
            match directory.set_mode_of_directory(mode).await {
                // Another user's directory can still be filled.
                Err(error) if is_refusal(&error) => {}
                changed => changed?,
            }
        }
        directory.open_directory().await
    }

    /// Sets the attributes of a directory. This comes last, because each new or removed name changes its time.
    pub(super) async fn finish_directory(
        &self,
        path: &Path,
        directory: &Directory,
        wanted: &Attributes,
    ) -> Result<()> {
        if self.args.dry_run {
            return Ok(());
        }
        let present = directory.own_entry().await?;
        let xattrs = self.read_copied_xattrs(&present).await?;
        let difference = first_difference(&present.attributes, wanted);
        if let Some(what) = difference.or((xattrs != wanted.extended).then_some("extended_attributes")) {
            match present.set_attributes(wanted, &xattrs).await {
                Err(error) if is_refusal(&error) => self.report.record_loss(what, path),
                changed => self.inspect_copy(path, &changed?, wanted),
            }
        }
        Ok(())
    }
}
