//! Plans deletions during the walk, and makes them after it.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};

use super::report::Action;
use super::tree::{Directory, Entry, Listing};
use super::{Pair, Run};
use crate::exit::{self, error_with_advice, print_to_stderr};
use crate::files::umask::OWNER_BITS;

/// Memory for the names that one run deletes. A directory with all below it is one name.
const PLAN_BYTES_MAX: usize = 80 << 20;
/// What a name, and a directory with such names, take in memory beside their bytes.
const NAME_OVERHEAD_BYTES: usize = 48;
const DIRECTORY_OVERHEAD_BYTES: usize = 256;

/// What is to be deleted in a directory that both trees have, and below it.
#[derive(Default)]
pub(super) struct Deletions {
    directory: OsString,
    names: Vec<OsString>,
    below: Vec<Self>,
}

impl Deletions {
    pub(super) fn of_directory(name: &OsStr) -> Self {
        Self { directory: name.to_owned(), ..Self::default() }
    }

    fn is_empty(&self) -> bool {
        self.names.is_empty() && self.below.is_empty()
    }

    pub(super) fn add_below(&mut self, below: Self) {
        if !below.is_empty() {
            self.below.push(below);
        }
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Count {
    entries: u64,
    /// The entries that are no directories.
    files: u64,
}

impl Count {
    pub(super) fn of(entry: &Entry) -> Self {
        Self { entries: 1, files: u64::from(!entry.is_directory()) }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.entries += other.entries;
        self.files += other.files;
    }
}

/// Counts the entries that the target had before the run, without excluded and unfinished ones.
#[derive(Clone, Copy, Default)]
pub(super) struct Census {
    pub(super) kept: Count,
    extra: Count,
    plan_bytes: usize,
}

/// How much of a tree can be deleted.
struct Removable {
    count: Count,
    /// False if something in it is excluded.
    is_all: bool,
}

impl Run {
    pub(super) async fn plan_deletion(&self, path: &Path, extra: &Entry, plan: &mut Deletions) -> Result<()> {
        let removable = self.count_removable(path, extra).await?;
        let mut census = self.census.lock();
        census.extra.add(removable.count);
        census.plan_bytes += extra.name.len()
            + if plan.names.is_empty() { DIRECTORY_OVERHEAD_BYTES } else { NAME_OVERHEAD_BYTES };
        if census.plan_bytes <= PLAN_BYTES_MAX {
            plan.names.push(extra.name.clone());
        }
        Ok(())
    }

    fn count_removable<'a>(&'a self, path: &'a Path, entry: &'a Entry) -> BoxFuture<'a, Result<Removable>> {
        Box::pin(async move {
            self.report.check_not_stopped()?;
            let mut sum = Removable { count: Count::default(), is_all: !self.is_excluded(path, entry) };
            if sum.is_all && entry.is_directory() {
                self.check_may_enter(path, entry)?;
                let mut listing = Listing::of(&entry.open_directory().await?);
                while let Some(child) = listing.next().await? {
                    let below = self.count_removable(&path.join(&child.name), &child).await?;
                    sum.count.add(below.count);
                    sum.is_all &= below.is_all;
                }
            }
            if sum.is_all && !entry.is_unfinished() {
                sum.count.add(Count::of(entry));
            }
            Ok(sum)
        })
    }

    /// Makes the planned deletions, if the walk was complete and they are not too many.
    pub(super) async fn delete(&self, plan: Deletions) -> Result<()> {
        if let Err(error) = self.report.check_no_failure() {
            if self.deletes() {
                self.report
                    .bar
                    .suspend(|| print_to_stderr("gfs: nothing is deleted, because the copy is incomplete"));
            }
            return Err(error);
        }
        let Census { kept, extra, plan_bytes } = *self.census.lock();
        // A source that has lost its files may still have all its directories.
        let (extra, kept, unit) = if extra.files > kept.files {
            (extra.files, kept.files, "files")
        } else {
            (extra.entries, kept.entries, "entries")
        };
        let is_refused = extra > kept && !self.args.delete_most;
        if let Some(target) = &self.target
            && !plan.is_empty()
            && (!is_refused || self.args.dry_run)
        {
            self.delete_below(Path::new(""), &self.source.parent, &target.parent, plan).await;
        }
        self.report.check_no_failure()?;
        if is_refused {
            let what = format!(
                "nothing was deleted: the source lacks {extra} of the target's {} {unit}",
                kept + extra
            );
            return Err(error_with_advice(
                exit::USAGE,
                what,
                "check both paths; --delete-most removes more than half",
            ));
        }
        ensure!(
            plan_bytes <= PLAN_BYTES_MAX,
            "there is too much to delete for one run: run the command again"
        );
        Ok(())
    }

    /// `sources` and `targets` contain the directory of the plan.
    fn delete_below<'a>(
        &'a self,
        path: &'a Path,
        sources: &'a Directory,
        targets: &'a Directory,
        plan: Deletions,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Err(error) = Box::pin(self.delete_in_directory(path, sources, targets, plan)).await {
                self.report.record_failure(path, &error);
            }
        })
    }

    async fn delete_in_directory(
        &self,
        path: &Path,
        sources: &Directory,
        targets: &Directory,
        plan: Deletions,
    ) -> Result<()> {
        self.report.check_not_stopped()?;
        let source = look_up_directory(sources, &plan.directory).await?;
        let target = look_up_directory(targets, &plan.directory).await?;
        let (Some(source), Some(mut before)) = (source, target) else {
            self.report.record_concurrent_change(path);
            return Ok(());
        };
        before.attributes.extended = self.read_copied_xattrs(&before).await?;
        let source = source.open_directory().await?;
        let target = self.open_for_changes(&before, before.attributes.mode).await?;
        let mut running = FuturesUnordered::new();
        for name in plan.names {
            if running.len() >= usize::from(self.args.jobs) {
                running.next().await;
            }
            running.push(self.delete_and_report(path.join(name), &source, &target));
        }
        while running.next().await.is_some() {}
        for below in plan.below {
            self.delete_below(&path.join(&below.directory), &source, &target, below).await;
        }
        self.finish_directory(path, &target, &before.attributes).await
    }

    async fn delete_and_report(&self, path: PathBuf, source: &Directory, target: &Directory) {
        if let Err(error) = Box::pin(self.delete_name(&path, source, target)).await {
            self.report.record_failure(&path, &error);
        }
    }

    async fn delete_name(&self, path: &Path, source: &Directory, target: &Directory) -> Result<()> {
        self.report.check_not_stopped()?;
        let name = path.file_name().unwrap_or_default();
        let Some(extra) = target.look_up(name).await? else { return Ok(()) };
        // A listing can miss a name that a program is just replacing.
        let successor = source.look_up(name).await?.filter(|found| !found.is_unfinished());
        if successor.as_ref().is_some_and(|found| found.is_directory() || !extra.is_directory()) {
            self.report.record_concurrent_change(path);
            return Ok(());
        }
        let Removable { count, is_all } = self.count_removable(path, &extra).await?;
        let writable = (!self.args.dry_run).then(|| target.clone());
        if writable.is_some() && !(is_all && extra.is_directory() && extra.try_remove_tree().await?) {
            self.remove_unless_excluded(path, &extra).await?;
        }
        self.report.record(Action::Delete { entries: count.entries }, path);
        if let Some(source) = successor {
            ensure!(is_all, "the target has a directory with this name, with excluded entries: remove it");
            self.sync_file(Pair { path: path.to_owned(), source, present: None, writable }).await;
        }
        Ok(())
    }

    /// Returns whether the entry is gone.
    fn remove_unless_excluded<'a>(&'a self, path: &'a Path, entry: &'a Entry) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            self.report.check_not_stopped()?;
            let mut is_all = !self.is_excluded(path, entry);
            if is_all && entry.is_directory() {
                self.check_may_enter(path, entry)?;
                let mut listing = Listing::of(&self.open_for_changes(entry, entry.attributes.mode).await?);
                while let Some(child) = listing.next().await? {
                    is_all &= self.remove_unless_excluded(&path.join(&child.name), &child).await?;
                }
                if !is_all && entry.attributes.mode & OWNER_BITS != OWNER_BITS {
                    entry.set_mode_of_directory(entry.attributes.mode).await?;
                }
            }
            if is_all {
                entry.remove().await?;
            }
            Ok(is_all)
        })
    }
}

async fn look_up_directory(parent: &Directory, name: &OsStr) -> Result<Option<Entry>> {
    let found = if name == "." { Some(parent.own_entry().await?) } else { parent.look_up(name).await? };
    Ok(found.filter(Entry::is_directory))
}
