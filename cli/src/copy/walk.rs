//! Walks the source and the target side by side, and starts the work on each name.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use futures::future::BoxFuture;
use gfs_proto::path::PATH_DEPTH_MAX;
use gfs_proto::trace;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::Run;
use super::directory::OpenDirectory;
use super::policy::{Overwriting, Pair, Place, Tops};
use super::tree::{Directory, Entry, Listed, Listing, NOT_UTF8};
use crate::exit::{self, error_with_advice};

/// Number of directories that are walked beside the first. Each keeps a part of its listings in memory.
pub(super) const DIRECTORIES_AT_A_TIME: usize = 12;
/// A run that deletes nothing stops listing the target after so many names in a row that the source lacks, and looks names up.
const UNMATCHED_MAX: usize = 10_000;

#[derive(Debug, thiserror::Error)]
#[error("the source and the target overlap: choose two directories of which neither is inside the other")]
pub(super) struct Overlap;

pub(crate) fn overlap_error() -> anyhow::Error {
    exit::usage_error(Overlap)
}

/// What has one name in two directories.
pub(super) enum Name {
    InSource { source: Entry, present: Option<Entry> },
    OnlyInTarget(Entry),
    Unreadable(anyhow::Error),
}

/// The names of two directories in their order, without those that the run leaves alone.
pub(super) struct Merge<'a> {
    run: &'a Arc<Run>,
    place: &'a Place,
    originals: Listing,
    copies: Listing,
    /// The directory in which names are looked up, once it is no longer listed.
    target: Option<Directory>,
    unmatched: usize,
}

impl<'a> Merge<'a> {
    pub(super) fn new(
        run: &'a Arc<Run>,
        place: &'a Place,
        source: &Directory,
        target: Option<&Directory>,
    ) -> Self {
        // An excluded name is not even examined: it may be a mount point that hangs.
        let list = |directory| {
            let (run, path) = (run.clone(), place.path.clone());
            Listing::without(directory, move |name| {
                let path = path.join(name);
                run.policy.ignores(&path)
                    || [false, true].iter().all(|kind| run.settings.filter.excludes(&path, *kind))
            })
        };
        let (originals, copies) = (list(source), target.map_or_else(Listing::empty, list));
        Self { run, place, originals, copies, target: target.cloned(), unmatched: 0 }
    }

    pub(super) async fn next(&mut self) -> Result<Option<(Place, Name)>> {
        let (run, filter) = (self.run, &self.run.settings.filter);
        loop {
            let next = run.unless_stopped(self.next_listed()).await;
            let [source, present] = next.context("can't list the directory")?;
            let Some(Listed { name, entry }) = source.as_ref().or(present.as_ref()) else { return Ok(None) };
            let place = self.place.join(name);
            if filter.excludes(&place.path, entry.as_ref().map_or(true, Entry::is_directory)) {
                continue;
            }
            let [source, present] =
                [source, present].map(|listed| listed.map(|listed| listed.entry).transpose());
            let name = match (source.map(|source| source.filter(|it| !run.policy.overlooks(it))), present) {
                (Err(error), _) => Name::Unreadable(error),
                (Ok(None), Err(_)) if run.settings.deletion.is_none() => continue,
                (_, Err(error)) => Name::Unreadable(error.context("in the target")),
                (Ok(Some(source)), Ok(present)) => Name::InSource { source, present },
                (Ok(None), Ok(Some(extra))) => Name::OnlyInTarget(extra),
                (Ok(None), Ok(None)) => continue,
            };
            return Ok(Some((place, name)));
        }
    }

    async fn next_listed(&mut self) -> Result<[Option<Listed>; 2]> {
        let Some(target) = self.target.as_ref().filter(|_| self.unmatched > UNMATCHED_MAX) else {
            let next = self.originals.next_with(&mut self.copies).await?;
            let is_unmatched = next[0].is_none() && self.run.settings.deletion.is_none();
            self.unmatched = if is_unmatched { self.unmatched + 1 } else { 0 };
            return Ok(next);
        };
        let Some(source) = self.originals.next_listed().await? else { return Ok([None, None]) };
        let present = target.look_up(&source.name).await.transpose();
        let present = present.map(|entry| Listed { name: source.name.clone(), entry });
        Ok([Some(source), present])
    }
}

/// Runs the work on a subdirectory in the background if `turns` has a permit. Otherwise awaits the work, and returns its result.
pub(super) async fn start_below<T: Send + 'static>(
    turns: &Arc<Semaphore>,
    running: &mut JoinSet<T>,
    work: BoxFuture<'static, T>,
) -> Result<Option<T>> {
    let Ok(turn) = turns.clone().try_acquire_owned() else {
        // Waiting for a turn could deadlock: the directories above may have them all. A task keeps the stack flat.
        return Ok(Some(AbortOnDropHandle::new(tokio::spawn(trace::inherit(work))).await?));
    };
    running.spawn(trace::inherit(async move {
        let _turn = turn;
        work.await
    }));
    Ok(None)
}

/// A bind mount, or a mount of the cluster, can lead from one tree into the other, although neither top is above the other.
pub(super) async fn open_within(tops: &Tops, place: &Place, entry: &Entry) -> Result<Directory> {
    ensure!(
        place.path.iter().count() < PATH_DEPTH_MAX,
        "the tree has {PATH_DEPTH_MAX} levels or more, which is too deep to copy: exclude the deepest directories"
    );
    let (directory, identity) = entry.open_and_identify().await?;
    if tops.identities.contains(&identity) { Err(anyhow::Error::new(Overlap)) } else { Ok(directory) }
}

impl Run {
    pub(super) async fn walk_tops(self: &Arc<Self>) {
        let mut running = JoinSet::new();
        for top in &self.tops {
            self.report(&top.place, self.start(top.clone(), &mut running).await).await;
        }
        self.wait_for(&Place::default(), running).await;
    }

    async fn wait_for(&self, place: &Place, mut running: JoinSet<()>) {
        while let Some(done) = running.join_next().await {
            self.report(place, done.map_err(Into::into)).await;
        }
    }

    /// Copies a directory with all below it, and reports the failures.
    fn copy_directory(self: Arc<Self>, mut pair: Pair) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Err(error) = Box::pin(self.visit(&mut pair)).await else { return };
            let is_gone =
                |now: Option<Entry>| now.is_none_or(|now| now.fingerprint() != pair.source.fingerprint());
            let may_be_gone = !pair.place.is_top()
                && !matches!(exit::code_of(&error), exit::INTERRUPTED | exit::UNAVAILABLE);
            if may_be_gone
                && self.policy.expects_changes()
                && pair.source.look_again().await.is_ok_and(is_gone)
            {
                return self.policy.record_concurrent_change(&pair.place);
            }
            self.report(&pair.place, Err(if error.is::<Overlap>() { overlap_error() } else { error })).await;
        })
    }

    async fn visit(self: &Arc<Self>, pair: &mut Pair) -> Result<()> {
        let source = open_within(&pair.tops, &pair.place, &pair.source).await?;
        // A listing may show a metadata volume without its attributes.
        if pair.source.attributes.is_stub {
            pair.source.attributes = source.own_entry().await?.attributes;
        }
        let open = self.unless_stopped(Box::pin(self.enter_directory(pair))).await?;
        let tops = match pair.place.is_top() {
            true => Arc::new(Tops::of(pair).await?),
            false => pair.tops.clone(),
        };
        let mut running = JoinSet::new();
        let merged = match self.leaves_file_system(pair) {
            true => Ok(()),
            false => Box::pin(self.start_all(&source, &open, &tops, &mut running)).await,
        };
        self.wait_for(&pair.place, running).await;
        merged?;
        if !pair.place.is_top() {
            return Box::pin(self.finish_directory(&open)).await;
        }
        self.open_tops.lock().push(open);
        // Guard source_has_vanished: a removed tree looks like one whose files have vanished one by one.
        if self.policy.expects_changes() && !source.still_exists().await? {
            return Err(error_with_advice(exit::NOT_FOUND, "the source was removed during the run", ""));
        }
        Ok(())
    }

    /// Whether `--one-file-system` leaves out the content of this directory of the source.
    pub(super) fn leaves_file_system(&self, pair: &Pair) -> bool {
        self.settings.stays_on_file_system
            && !pair.source.inode.is_on_device_of(self.tops.first().unwrap_or(pair).source.inode)
    }

    async fn start_all(
        self: &Arc<Self>,
        source: &Directory,
        open: &OpenDirectory,
        tops: &Arc<Tops>,
        running: &mut JoinSet<()>,
    ) -> Result<()> {
        let mut merge =
            Merge::new(self, &open.place, source, open.directory.as_ref().filter(|_| open.is_listed));
        while let Some((place, name)) = merge.next().await? {
            while let Some(done) = running.try_join_next() {
                done?;
            }
            let started = match name {
                Name::InSource { source, present } => {
                    let (directory, name, tops) = (open.directory.clone(), source.name.clone(), tops.clone());
                    let is_exposed = open.is_exposed;
                    let pair =
                        Pair { place: place.clone(), source, directory, name, present, is_exposed, tops };
                    self.select_and_start(pair, running).await
                }
                Name::OnlyInTarget(extra) => self.meet_extra(&extra).await,
                Name::Unreadable(error) => Err(error),
            };
            self.report(&place, started).await;
        }
        Ok(())
    }

    /// The survey plans the deletions. Without one, only what a killed run has left on this machine is removed.
    async fn meet_extra(self: &Arc<Self>, extra: &Entry) -> Result<()> {
        if self.settings.deletion.is_some() {
            self.may_change().await?;
        } else if extra.is_unfinished() && !self.settings.is_dry_run {
            extra.remove_if_abandoned().await;
        }
        Ok(())
    }

    async fn select_and_start(self: &Arc<Self>, mut pair: Pair, running: &mut JoinSet<()>) -> Result<()> {
        let is_to_cluster =
            pair.directory.as_ref().or(self.tops.first().and_then(|top| top.directory.as_ref()));
        ensure!(
            is_to_cluster.and_then(Directory::cluster).is_none() || pair.name.to_str().is_some(),
            NOT_UTF8
        );
        if self.unless_stopped(self.policy.select(&mut pair)).await? {
            self.start(pair, running).await
        } else {
            Ok(())
        }
    }

    async fn start(self: &Arc<Self>, mut pair: Pair, running: &mut JoinSet<()>) -> Result<()> {
        let run = Arc::clone(self);
        if pair.source.is_directory() {
            return start_below(&self.directories, running, run.copy_directory(pair)).await.map(drop);
        }
        if self.settings.overwriting == Overwriting::Mirroring
            && !Box::pin(self.clear_directory_away(&mut pair)).await?
        {
            return Ok(());
        }
        let turn = self.unless_stopped(async { Ok(self.files.clone().acquire_owned().await?) }).await?;
        running.spawn(trace::inherit(async move {
            run.copy_entry(pair).await;
            drop(turn);
        }));
        Ok(())
    }

    /// Removes a directory that has the name of a file. Returns false if the file has to wait for the deletions.
    async fn clear_directory_away(self: &Arc<Self>, pair: &mut Pair) -> Result<bool> {
        let Some(obstacle) = pair.present.take_if(|present| present.is_directory()) else { return Ok(true) };
        ensure!(
            !self.settings.filter.excludes(&pair.place.path, true),
            "the target has an excluded directory with this name, which blocks the copy: remove that directory from the target"
        );
        let may_change = self.may_change().await?;
        let deletes_first = self.settings.deletion.map(|deletion| deletion.comes_first);
        if deletes_first == Some(true) && (!may_change || obstacle.look_again().await?.is_none()) {
            return Ok(true);
        }
        if Listing::of(&obstacle.open_directory().await?).next_listed().await?.is_none() {
            if may_change {
                self.remove(&obstacle).await?;
            }
            return Ok(true);
        }
        match deletes_first {
            Some(false) => self.postponed.fetch_add(1, Ordering::Relaxed),
            Some(true) => {
                anyhow::bail!("the target has a directory with this name that can't be deleted: remove it")
            }
            None => {
                let what = "the target has a directory with this name: add --delete to replace it";
                return Err(error_with_advice(exit::EXISTS, what, ""));
            }
        };
        Ok(false)
    }
}

impl Tops {
    pub(super) async fn of(top: &Pair) -> Result<Self> {
        let mut tops = Self { identities: vec![top.source.open_and_identify().await?.1], target: None };
        if let Some(present) = top.present.as_ref().filter(|present| present.is_directory()) {
            let (target, identity) = present.open_and_identify().await?;
            tops.identities.push(identity);
            tops.target = Some(target);
        }
        Ok(tops)
    }
}
