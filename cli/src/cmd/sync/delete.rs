//! Plans deletions during the walk, and makes them after it.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};

use super::report::Action;
use super::{Pair, Run};
use crate::copy::tree::{Directory, Entry, Listing};
use crate::exit::{self, error_with_advice, print_to_stderr};
use crate::files::umask::OWNER_BITS;

/// Memory for the names that one run deletes. A directory with all below it is one name.
const PLAN_BYTES_MAX: usize = 48 << 20;
/// What an [`ExtraTree`] and a [`Deletions`] take in memory beside their names.
const TREE_OVERHEAD_BYTES: usize = 72;
const DIRECTORY_OVERHEAD_BYTES: usize = 160;

/// What is to be deleted in a directory that both trees have, and below it.
#[derive(Default)]
pub(super) struct Deletions {
    directory: OsString,
    /// The names of the entries that are no directories, each ended by a slash.
    files: Vec<u8>,
    trees: Vec<ExtraTree>,
    below: Vec<Self>,
}

/// A directory that the source lacks.
struct ExtraTree {
    name: OsString,
    removable: Removable,
}

impl Deletions {
    pub(super) fn of_directory(name: &OsStr) -> Self {
        Self { directory: name.to_owned(), ..Self::default() }
    }

    fn is_empty(&self) -> bool {
        self.files.is_empty() && self.trees.is_empty() && self.below.is_empty()
    }

    pub(super) fn add_below(&mut self, mut below: Self) {
        if !below.is_empty() {
            below.files.shrink_to_fit();
            below.trees.shrink_to_fit();
            below.below.shrink_to_fit();
            self.below.push(below);
        }
    }

    /// The names in this directory. That of a tree comes with its count.
    fn names(&self) -> Box<dyn Iterator<Item = (&OsStr, Option<Removable>)> + Send + '_> {
        let files = self.files.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
        let trees = self.trees.iter().map(|tree| (tree.name.as_os_str(), Some(tree.removable)));
        Box::new(files.map(|name| (OsStr::from_bytes(name), None)).chain(trees))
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
#[derive(Clone, Copy)]
struct Removable {
    count: Count,
    /// False if something in it is excluded.
    is_all: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Count,
    Remove,
}

impl Run {
    pub(super) async fn plan_deletion(&self, path: &Path, extra: &Entry, plan: &mut Deletions) -> Result<()> {
        let removable = self.visit_extra(path, extra, Pass::Count).await?;
        let mut census = self.census.lock();
        census.extra.add(removable.count);
        if plan.files.is_empty() && plan.trees.is_empty() {
            census.plan_bytes += plan.directory.len() + DIRECTORY_OVERHEAD_BYTES;
        }
        census.plan_bytes += extra.name.len() + if extra.is_directory() { TREE_OVERHEAD_BYTES } else { 1 };
        if census.plan_bytes > PLAN_BYTES_MAX {
            return Ok(());
        }
        if extra.is_directory() {
            plan.trees.push(ExtraTree { name: extra.name.clone(), removable });
        } else {
            plan.files.extend_from_slice(extra.name.as_bytes());
            plan.files.push(b'/');
        }
        Ok(())
    }

    /// Counts or removes an entry with all below it, apart from what is excluded.
    fn visit_extra<'a>(
        &'a self,
        path: &'a Path,
        entry: &'a Entry,
        pass: Pass,
    ) -> BoxFuture<'a, Result<Removable>> {
        Box::pin(async move {
            self.report.check_not_stopped()?;
            let (removes, mode) = (pass == Pass::Remove, entry.attributes.mode);
            let mut sum = Removable { count: Count::default(), is_all: !self.is_excluded(path, entry) };
            if sum.is_all && entry.is_directory() {
                self.check_may_enter(path, entry)?;
                let directory = if removes {
                    self.open_for_changes(entry, mode).await?
                } else {
                    entry.open_directory().await?
                };
                let mut listing = Listing::of(&directory);
                while let Some(child) = listing.next().await? {
                    let below = self.visit_extra(&path.join(&child.name), &child, pass).await?;
                    sum.count.add(below.count);
                    sum.is_all &= below.is_all;
                }
                if removes && !sum.is_all && mode & OWNER_BITS != OWNER_BITS {
                    entry.set_mode_of_directory(mode).await?;
                }
            }
            if removes && sum.is_all {
                entry.remove().await?;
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
        for (name, tree) in plan.names() {
            if running.len() >= usize::from(self.args.jobs) {
                running.next().await;
            }
            running.push(self.delete_and_report(path.join(name), tree, &source, &target));
        }
        while running.next().await.is_some() {}
        for below in plan.below {
            self.delete_below(&path.join(&below.directory), &source, &target, below).await;
        }
        self.finish_directory(path, &target, &before.attributes).await
    }

    async fn delete_and_report(
        &self,
        path: PathBuf,
        tree: Option<Removable>,
        source: &Directory,
        target: &Directory,
    ) {
        if let Err(error) = Box::pin(self.delete_name(&path, tree, source, target)).await {
            self.report.record_failure(&path, &error);
        }
    }

    async fn delete_name(
        &self,
        path: &Path,
        tree: Option<Removable>,
        source: &Directory,
        target: &Directory,
    ) -> Result<()> {
        self.report.check_not_stopped()?;
        let name = path.file_name().unwrap_or_default();
        let Some(extra) = target.look_up(name).await? else { return Ok(()) };
        // A listing can miss a name that a program is just replacing.
        let successor = source.look_up(name).await?.filter(|found| !found.is_unfinished());
        let is_back = successor.as_ref().is_some_and(|found| found.is_directory() || !extra.is_directory());
        if is_back || extra.is_directory() != tree.is_some() {
            self.report.record_concurrent_change(path);
            return Ok(());
        }
        let Removable { count, is_all } = match (tree, self.args.dry_run) {
            (Some(planned), true) => planned,
            (Some(planned), false) => self.remove_tree(path, &extra, planned).await?,
            (None, true) => self.visit_extra(path, &extra, Pass::Count).await?,
            (None, false) => self.visit_extra(path, &extra, Pass::Remove).await?,
        };
        self.report.record(Action::Delete { entries: count.entries }, path);
        if let Some(source) = successor {
            ensure!(is_all, "the target has a directory with this name, with excluded entries: remove it");
            let writable = (!self.args.dry_run).then(|| target.clone());
            self.sync_file(Pair { path: path.to_owned(), source, present: None, writable }).await;
        }
        Ok(())
    }

    /// A cluster moves a tree without excluded entries to the trash in one step.
    async fn remove_tree(&self, path: &Path, tree: &Entry, mut planned: Removable) -> Result<Removable> {
        // An excluded entry may have appeared since the plan.
        if self.is_to_cluster && planned.is_all && !self.exclusions.is_empty() {
            planned = self.visit_extra(path, tree, Pass::Count).await?;
        }
        if planned.is_all && tree.try_remove_tree().await? {
            return Ok(planned);
        }
        self.visit_extra(path, tree, Pass::Remove).await
    }
}

async fn look_up_directory(parent: &Directory, name: &OsStr) -> Result<Option<Entry>> {
    let found = if name == "." { Some(parent.own_entry().await?) } else { parent.look_up(name).await? };
    Ok(found.filter(Entry::is_directory))
}
