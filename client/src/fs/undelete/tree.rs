//! Restores the entries that were deleted one by one below a directory.

use std::collections::BTreeMap;

use futures::stream::{self, StreamExt};
use gfs_types::id::EntryId;
use gfs_types::versions::VersionRule;

use super::deletions::{Deletion, Remains};
use super::one_path::if_present;
use super::removal::{self, Choice, Choices, End, Span, Survey};
use super::transient::{WRITE_AHEAD_LOG, database_of, is_lock_file};
use super::{AT_A_TIME, Undelete, UndeleteOutcome, Undeleted, UndeletedPath, join};
use crate::fs::{At, Cause, ErrorKind, Result, run_change};
use crate::namespace::trash::PutBack;
use crate::tree::trash::TrashPaths;
use crate::values::durations::to_epoch_ms;

/// Where the deleted files of a directory are.
pub(super) struct Sources {
    pub(super) paths: TrashPaths,
    pub(super) has_trash: bool,
    pub(super) has_versions: bool,
}

struct Plan<'a> {
    sources: &'a Sources,
    choices: Choices,
    /// The choices of earlier pages that may be the database of a journal in this page.
    carried: Choices,
    /// Whether exactly these entries were there before the removal, so that a journal among them is a live one.
    is_exact: bool,
    /// The files in the trash that had their paths at the start of the period.
    files_at_start: BTreeMap<String, EntryId>,
}

impl Plan<'_> {
    fn choice(&self, key: &str) -> Option<&Choice> {
        self.choices.get(key).or_else(|| self.carried.get(key))
    }

    /// All paths between a database and its journal begin with the path of the database.
    fn end_page(&mut self, next: &str) {
        self.carried.append(&mut self.choices);
        self.carried.retain(|key, _| next.starts_with(key.as_str()));
    }
}

impl Undelete {
    /// Adds the paths below the directory to `undone`.
    ///
    /// A hard link may be in an earlier page than its file. The file then returns under the link's name, and the masters
    /// leave a link in the trash for the later page.
    pub(super) async fn restore_below(
        &self,
        sources: &Sources,
        span: Span<'_>,
        mut undone: Undeleted,
    ) -> Result<Undeleted> {
        let (is_last_removal, end) = match span {
            Span::LastRemoval(directory) if self.since.is_none() => {
                (true, directory.map(|it| End { directory: it.into(), began: it.removal_began }))
            }
            Span::LastRemoval(_) | Span::Everything => (false, None),
        };
        let since_ms = self.since.map_or(0, to_epoch_ms);
        let (mut survey, mut last_ms) = (Survey::default(), 0_u64);
        let mut note = |it: &Deletion| {
            survey.note(it, end);
            last_ms = last_ms.max(it.deleted_ms);
            undone.earlier += u64::from(it.deleted_ms < since_ms);
            it.deleted_ms >= since_ms
        };
        let mut page = self.read_deletions(sources, String::new(), &mut note).await?;
        let survey = page.next.is_some().then_some(&survey);
        let is_exact = end.is_some_and(|end| end.began > 0);
        let mut plan = Plan {
            sources,
            choices: Choices::new(),
            carried: Choices::new(),
            is_exact,
            files_at_start: BTreeMap::new(),
        };
        loop {
            let paths = page.deletions.len();
            let was_there = |it: &&Deletion| it.remains == Remains::File && it.created_ms <= since_ms;
            let at_start = |(key, all): (&String, &Vec<Deletion>)| {
                Some((key.clone(), all.iter().filter(was_there).min_by_key(|it| it.deleted_ms)?.id))
            };
            plan.files_at_start =
                page.deletions.iter().filter(|(_, all)| all.len() > 1).filter_map(at_start).collect();
            plan.choices = if is_last_removal {
                removal::choose_last_removal(page.deletions, end, survey)
            } else {
                removal::choose_all(&std::mem::take(&mut page.deletions))
            };
            if plan.choices.values().any(|choice| choice.newest.remains == Remains::Marker) {
                self.check_stays_at_path()?;
            }
            undone.earlier += (paths - plan.choices.len()) as u64;
            if !self.restore_page(&plan, &mut undone).await {
                undone.untried = (plan.choices.len() - undone.below.len()) as u64 + page.later;
                return Ok(undone);
            }
            let (Some(next), Some(pages)) = (page.next, &self.pages) else { return Ok(undone) };
            (pages.take)(undone.take_paths());
            plan.end_page(&next);
            // Files that are deleted during the restore stay deleted.
            let mut is_wanted = |it: &Deletion| (since_ms..=last_ms).contains(&it.deleted_ms);
            page = self.read_deletions(sources, next, &mut is_wanted).await?;
        }
    }

    /// Returns whether the cluster still answers.
    async fn restore_page(&self, plan: &Plan<'_>, undone: &mut Undeleted) -> bool {
        // A directory comes before its entries, and a file before its other names.
        let turn_of = |(key, choice): &(&String, &Choice)| match choice.newest.remains {
            Remains::Directory => key.matches('/').count(),
            Remains::File | Remains::Version { .. } | Remains::Marker => usize::MAX - 1,
            Remains::HardLink => usize::MAX,
        };
        let mut ordered: Vec<_> = plan.choices.iter().collect();
        ordered.sort_by_key(turn_of);
        let turns: Vec<_> = ordered.chunk_by(|one, other| turn_of(one) == turn_of(other)).collect();
        for turn in turns {
            let mut restores = stream::iter(0..turn.len())
                .map(|at| self.restore_path(plan, turn[at].0, turn[at].1))
                .buffered(AT_A_TIME)
                .enumerate();
            while let Some((at, outcome)) = restores.next().await {
                let outcome = outcome.unwrap_or_else(UndeleteOutcome::Failed);
                let is_given_up = self.is_cluster_gone(&outcome).await;
                let (key, id) = (turn[at].0, turn[at].1.newest.id);
                let earlier_file = plan.files_at_start.get(key).copied().filter(|earlier| *earlier != id);
                undone.below.push(UndeletedPath { earlier_file, ..self.outcome_below(key, id, outcome) });
                self.progress.report(undone);
                if is_given_up {
                    return false;
                }
            }
        }
        true
    }

    /// Whether the other paths would only wait for their timeouts, too.
    pub(super) async fn is_cluster_gone(&self, outcome: &UndeleteOutcome) -> bool {
        matches!(outcome, UndeleteOutcome::Failed(error) if error.kind() == ErrorKind::Unavailable)
            && self.fs.exists(&self.target).await.is_err()
    }

    async fn restore_path(&self, plan: &Plan<'_>, key: &str, choice: &Choice) -> Result<UndeleteOutcome> {
        let target = &join(&self.target, key);
        let is_transient =
            !plan.is_exact && !choice.is_hidden && self.is_transient(plan, key, choice).await?;
        let done =
            if choice.is_hidden { UndeleteOutcome::RestoredAsVersion } else { UndeleteOutcome::Restored };
        if is_transient || self.is_dry_run || choice.is_hidden {
            if if_present(self.fs.attributes(At::from(target).itself()).await)?.is_some() {
                return Ok(UndeleteOutcome::Exists);
            }
            if is_transient {
                return Ok(UndeleteOutcome::Transient);
            }
            if self.is_dry_run {
                return Ok(done);
            }
        }
        let restored = match choice.newest.remains {
            Remains::Marker => self.fs.restore_version(target, None).await.map(drop),
            Remains::Version { .. } if choice.is_hidden => {
                self.put_back(choice.newest.id, key, PutBack::AsOldVersion).await
            }
            Remains::Directory | Remains::File | Remains::HardLink | Remains::Version { .. } => {
                self.put_back_with_directories(plan, choice.newest.id, key).await
            }
        };
        match restored {
            Err(error) if matches!(error.cause(), Some(Cause::AlreadyExists { .. })) => {
                return Ok(UndeleteOutcome::Exists);
            }
            restored => restored?,
        }
        for older in &choice.older {
            match self.put_back(*older, key, PutBack::AsOldVersion).await {
                // The target keeps no versions, so they stay in the trash.
                Err(error) if error.version_rule() == Some(VersionRule::NoVersions) => break,
                kept => kept?,
            }
        }
        Ok(done)
    }

    async fn is_transient(&self, plan: &Plan<'_>, key: &str, choice: &Choice) -> Result<bool> {
        // Some programs lock with a directory.
        let Some(database) = database_of(key).filter(|_| choice.newest.remains != Remains::Directory) else {
            return Ok(is_lock_file(key));
        };
        if if_present(self.fs.attributes(join(&self.target, database)).await)?
            .is_some_and(|it| plan.choice(database).is_none_or(|chosen| chosen.newest.id != it.id))
        {
            return Ok(true);
        }
        // The last write-ahead log of a database that comes back has committed transactions, or repeats some.
        let is_last_log = |database: &Choice| {
            key.ends_with(WRITE_AHEAD_LOG) && database.newest.modified_ms <= choice.newest.deleted_ms
        };
        Ok(plan.choice(database).is_some_and(|database| !is_last_log(database)))
    }

    async fn put_back_with_directories(&self, plan: &Plan<'_>, id: EntryId, key: &str) -> Result<()> {
        if plan.sources.paths.can_put_back {
            return self.put_back(id, key, PutBack::WithDirectories).await;
        }
        let restored = self.put_back(id, key, PutBack::Plain).await;
        if !restored.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return restored;
        }
        self.fs.create_parents_of(&join(&self.target, key).into()).await?;
        self.put_back(id, key, PutBack::Plain).await
    }

    async fn put_back(&self, id: EntryId, key: &str, how: PutBack) -> Result<()> {
        let (path, target) = (join(&self.path, key), join(&self.target, key));
        run_change(&target, self.fs.core().restore_in_tree(id, &path, &target, how)).await
    }
}
