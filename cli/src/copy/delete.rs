//! Makes the deletions that the survey has planned.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Result, ensure};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};

use super::Run;
use super::directory::set_unless_refused;
use super::policy::{Action, Pair, Place, Tops};
use super::survey::{Count, Deletions, Planned, Removable, Survey};
use super::tree::wanted::Wanted;
use super::tree::{Directory, Entry, Listing, is_unfinished_name};
use super::walk::open_within;
use crate::exit::print_to_stderr;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    Count,
    Remove,
}

/// Which of the planned deletions are made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Selection {
    All,
    /// The temporary files of killed runs. They are always deleted before copying, because they may take the space that it needs.
    UnfinishedFiles,
}

/// The deletions in one directory.
struct Visit<'a> {
    run: &'a Arc<Run>,
    tops: &'a Arc<Tops>,
    selection: Selection,
    source: Directory,
    target: Directory,
}

impl Run {
    /// Makes the deletions that come last, if nothing has failed. Fails if the run was refused.
    pub(super) async fn delete_after_copies(self: &Arc<Self>) -> Result<()> {
        let (Some(deletion), survey) = (self.settings.deletion, self.survey.get()) else { return Ok(()) };
        let allowed = survey.map_or(Ok(()), |survey| survey.check_is_allowed(deletion.allows_most));
        if allowed.is_err() && !self.settings.is_dry_run {
            return allowed;
        }
        // Usually the walk has met the same failure.
        if let Some((place, error)) = survey.and_then(Survey::take_first_failure)
            && !self.has_failed.load(Ordering::Relaxed)
        {
            self.report(&place, Err(error)).await;
        }
        if self.has_failed.load(Ordering::Relaxed) || self.stop.is_cancelled() {
            if !deletion.comes_first {
                print_to_stderr("gfs: nothing is deleted, because the copy is incomplete");
            }
            return Ok(());
        }
        let Some(survey) = survey else { return Ok(()) };
        if !deletion.comes_first {
            self.delete(survey, Selection::All).await;
        }
        if self.postponed.load(Ordering::Relaxed) > 0 && !self.has_failed.load(Ordering::Relaxed) {
            self.policy.record_concurrent_change(&Place::default());
        }
        allowed?;
        ensure!(
            survey.is_plan_complete(),
            "there is too much to delete for one run: run the command again to delete the rest"
        );
        Ok(())
    }

    pub(super) async fn delete(self: &Arc<Self>, survey: &Survey, selection: Selection) {
        if let Some(Pair { place, source, present: Some(target), .. }) =
            self.tops.first().filter(|_| !survey.plan.is_empty())
        {
            let deleted = async {
                let present = target.open_directory().await?.own_entry().await?;
                self.delete_in(&survey.tops, selection, place, [source, &present], &survey.plan).await
            };
            self.report(place, deleted.await).await;
        }
    }

    fn delete_in<'a>(
        self: &'a Arc<Self>,
        tops: &'a Arc<Tops>,
        selection: Selection,
        place: &'a Place,
        [source, before]: [&'a Entry; 2],
        plan: &'a Deletions,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.check_not_stopped()?;
            let (source, target) = (source.open_directory().await?, self.open_for_removals(before).await?);
            let visit = Visit { run: self, tops, selection, source, target };
            let mut running = FuturesUnordered::new();
            for planned in plan.names() {
                if selection == Selection::UnfinishedFiles && !is_unfinished_name(planned.name) {
                    continue;
                }
                if running.len() >= usize::from(self.settings.jobs) {
                    running.next().await;
                }
                running.push(visit.delete_and_report(place.join(planned.name), planned));
            }
            while running.next().await.is_some() {}
            for below in &plan.below {
                let place = place.join(&below.directory);
                self.report(&place, visit.delete_below(&place, below).await).await;
            }
            let last = self
                .closed_until_deletions
                .lock()
                .remove(&place.path)
                .filter(|_| !self.has_failed.load(Ordering::Relaxed));
            let restored =
                last.unwrap_or_else(|| Wanted { accessed: None, ..Wanted::like(&before.attributes) });
            let after = visit.target.own_entry().await?;
            if self.settings.is_dry_run || restored.is_met_by(&after.attributes, self.settings.time_window) {
                return Ok(());
            }
            self.give_attributes(place, &after, &restored).await
        })
    }

    /// Whether something in this directory, or below it, is deleted after the copies.
    pub(super) fn has_deletions_to_come(&self, place: &Place) -> bool {
        let survey = self
            .survey
            .get()
            .filter(|_| self.settings.deletion.is_some_and(|deletion| !deletion.comes_first));
        survey
            .and_then(|survey| place.path.iter().try_fold(&survey.plan, Deletions::find_below))
            .is_some_and(|plan| !plan.is_empty())
    }

    async fn open_for_removals(&self, directory: &Entry) -> Result<Directory> {
        let interim = self.interim_rights(directory, &Wanted::with_mode(directory.attributes.mode));
        if let Some(interim) = interim.filter(|_| !self.settings.is_dry_run) {
            set_unless_refused(directory, &interim).await?;
        }
        directory.open_directory().await
    }

    /// Whether `--one-file-system` protects this directory of the target.
    pub(super) fn is_mount_point(&self, entry: &Entry) -> bool {
        let top = self.tops.first().and_then(|top| top.present.as_ref());
        self.settings.stays_on_file_system
            && top.is_some_and(|top| entry.is_directory() && !entry.inode.is_on_device_of(top.inode))
    }

    /// Counts or removes an entry with all below it, apart from what is excluded.
    pub(super) fn visit_extra<'a>(
        &'a self,
        tops: &'a Tops,
        place: &'a Place,
        entry: &'a Entry,
        pass: Pass,
    ) -> BoxFuture<'a, Result<Removable>> {
        Box::pin(async move {
            self.check_not_stopped()?;
            let removes = pass == Pass::Remove;
            let is_spared = self.settings.filter.excludes(&place.path, entry.is_directory())
                || self.is_mount_point(entry);
            let mut sum = Removable { count: Count::default(), is_all: !is_spared };
            if sum.is_all && entry.is_directory() {
                let directory = open_within(tops, place, entry).await?;
                if removes {
                    self.open_for_removals(entry).await?;
                }
                let mut listing = Listing::of(&directory);
                while let Some(child) = listing.next().await? {
                    let below = self.visit_extra(tops, &place.join(&child.name), &child, pass).await?;
                    sum.count += below.count;
                    sum.is_all &= below.is_all;
                }
                if removes && !sum.is_all && self.settings.is_plain_user {
                    set_unless_refused(entry, &Wanted::with_mode(entry.attributes.mode)).await?;
                }
            }
            if removes && sum.is_all {
                self.remove(entry).await?;
            }
            if sum.is_all && !entry.is_unfinished() {
                sum.count += Count::of(entry);
            }
            Ok(sum)
        })
    }
}

impl Visit<'_> {
    async fn delete_below(&self, place: &Place, plan: &Deletions) -> Result<()> {
        let (source, target) =
            tokio::try_join!(self.source.look_up(&plan.directory), self.target.look_up(&plan.directory))?;
        match (source.filter(Entry::is_directory), target.filter(Entry::is_directory)) {
            (Some(source), Some(target)) => {
                self.run.delete_in(self.tops, self.selection, place, [&source, &target], plan).await?
            }
            (_, _) => self.run.policy.record_concurrent_change(place),
        }
        Ok(())
    }

    async fn delete_and_report(&self, place: Place, planned: Planned<'_>) {
        self.run.report(&place, Box::pin(self.delete_name(&place, planned)).await).await;
    }

    async fn delete_name(
        &self,
        place: &Place,
        Planned { name, fingerprint, tree }: Planned<'_>,
    ) -> Result<()> {
        let Self { run, tops, .. } = *self;
        run.check_not_stopped()?;
        if run.respelled.lock().contains(&place.path) {
            // The survey has not compared what is in such a directory.
            tree.inspect(|_| run.policy.record_concurrent_change(place));
            return Ok(());
        }
        // A listing can miss a name that a program is just replacing.
        let successor = self.source.look_up_exactly(name).await?.filter(|found| !run.policy.overlooks(found));
        let Some(extra) = self.target.look_up(name).await? else { return Ok(()) };
        let is_back = successor.as_ref().is_some_and(|found| found.is_directory() || !extra.is_directory());
        // Guard deleted_by_name: another entry may have got the name since the survey.
        if is_back || extra.fingerprint() != fingerprint || extra.is_directory() != tree.is_some() {
            run.policy.record_concurrent_change(place);
            return Ok(());
        }
        let Removable { count, is_all } = match (tree, run.settings.is_dry_run) {
            (Some(planned), true) => planned,
            (Some(planned), false) => self.remove_tree(place, &extra, planned).await?,
            (None, true) => run.visit_extra(tops, place, &extra, Pass::Count).await?,
            (None, false) => run.visit_extra(tops, place, &extra, Pass::Remove).await?,
        };
        run.policy.record(place, Action::Delete { entries: count.entries });
        let is_postponed = run.settings.deletion.is_some_and(|deletion| !deletion.comes_first)
            && self.selection == Selection::All;
        if let Some(source) = successor.filter(|_| is_postponed) {
            ensure!(
                is_all,
                "the target has a directory with this name, which can't be replaced because it contains entries that your patterns exclude: remove that directory from the target"
            );
            run.postponed.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1)).ok();
            let is_exposed = run.is_exposed(&self.target.own_entry().await?, &self.source.own_entry().await?);
            let (directory, name, tops) = (Some(self.target.clone()), name.to_owned(), tops.clone());
            run.copy_entry(Pair {
                place: place.clone(),
                source,
                directory,
                name,
                present: None,
                is_exposed,
                tops,
            })
            .await;
        }
        Ok(())
    }

    /// A cluster removes a tree without excluded entries in one step.
    async fn remove_tree(&self, place: &Place, tree: &Entry, mut planned: Removable) -> Result<Removable> {
        let Self { run, tops, .. } = *self;
        // An excluded entry may have appeared since the survey.
        if tree.parent.cluster().is_some() && planned.is_all && !run.settings.filter.is_empty() {
            planned = run.visit_extra(tops, place, tree, Pass::Count).await?;
        }
        run.policy.confirm_change().await?;
        if planned.is_all && tree.try_remove_tree(run.settings.removes_for_good).await? {
            return Ok(planned);
        }
        run.visit_extra(tops, place, tree, Pass::Remove).await
    }
}
