//! Makes or opens the copy of a directory, and gives it its attributes when it is filled. Meanwhile it lets in nobody whom
//! the original keeps out.

use std::sync::Arc;

use anyhow::Result;
use gfs_client::fs::{Attributes, Cause};

use super::Run;
use super::entry::ATTEMPTS_MAX;
use super::policy::{Action, DirectoryPlan, Overwriting, Pair, Place};
use super::tree::wanted::{Wanted, mode_for_other_group};
use super::tree::{Directory, Entry, is_name_taken, is_refusal};
use super::walk::open_within;
use crate::files::umask::{OWNER_BITS, mode_within_source};

/// The bits that let the group and the others reach what is in a directory.
const SEARCH_BITS: u32 = 0o011;

/// A directory of the target that is being filled.
pub(super) struct OpenDirectory {
    pub(super) place: Place,
    /// `None` if a dry run has not made it.
    pub(super) directory: Option<Directory>,
    pub(super) is_listed: bool,
    /// Whether it lets in users whom its original keeps out. Its entries must then keep them out.
    pub(super) is_exposed: bool,
    last: Wanted,
}

impl Run {
    /// Leaves the directory in `pair.present`.
    pub(super) async fn enter_directory(self: &Arc<Self>, pair: &mut Pair) -> Result<OpenDirectory> {
        let mut attempts = 1..ATTEMPTS_MAX;
        let is_new = loop {
            match self.find_or_make_directory(pair).await {
                Err(error)
                    if is_name_taken(&error) && pair.present.is_none() && attempts.next().is_some() =>
                {
                    self.examine_target_again(pair).await?;
                }
                found => break found?,
            }
        };
        let directory = match &pair.present {
            Some(present) => Some(open_within(&pair.tops, &pair.place, present).await?),
            None => None,
        };
        let DirectoryPlan { mut last, lists_target } = self.policy.plan_directory(pair, is_new).await?;
        if pair.is_exposed && last.close() {
            self.policy.record_loss(&pair.place, "mode");
        }
        let action = match &pair.present {
            Some(present) if !is_new && last.is_met_by(&present.attributes, self.settings.time_window) => {
                Action::KeepDirectory
            }
            Some(_) if !is_new => Action::UpdateDirectory,
            Some(_) | None => Action::MakeDirectory,
        };
        let mut is_exposed = false;
        if let Some(present) = &mut pair.present {
            if !is_new
                && let Some(interim) = self.interim_rights(present, &last)
                && self.may_change().await?
            {
                self.policy.confirm_change().await?;
                *present = set_unless_refused(present, &interim).await?;
            }
            is_exposed = self.is_exposed(present, &pair.source);
        }
        self.policy.record(&pair.place, action);
        // A listing of a new directory would show only what this run writes.
        Ok(OpenDirectory {
            place: pair.place.clone(),
            directory,
            is_listed: lists_target && !is_new,
            is_exposed,
            last,
        })
    }

    /// Returns whether the directory is new.
    async fn find_or_make_directory(self: &Arc<Self>, pair: &mut Pair) -> Result<bool> {
        let is_mirroring = self.settings.overwriting == Overwriting::Mirroring;
        if let Some(link) =
            pair.present.as_mut().filter(|present| present.attributes.is_symlink() && !is_mirroring)
            && let Some(behind) = link.followed().await?
        {
            *link = behind;
        }
        match &pair.present {
            Some(present)
                if present.is_directory() && self.policy.may_keep_directory(&pair.source, present) =>
            {
                return Ok(false);
            }
            Some(_) if !is_mirroring => {
                return Err(Cause::AlreadyExists { path: pair.name.to_string_lossy().into_owned() }.into());
            }
            Some(_) | None => {}
        }
        let (may_change, obstacle) = (self.may_change().await?, pair.present.take());
        if let Some(parent) = pair.directory.as_ref().filter(|_| may_change) {
            if let Some(obstacle) =
                obstacle.filter(|obstacle| !obstacle.is_directory() || self.settings.removes_for_good)
            {
                self.policy.confirm_change().await?;
                obstacle.remove_with_content(self.settings.removes_for_good).await?;
            }
            let mut first = self.policy.new_directory(pair).await?;
            if pair.is_exposed {
                first.close();
            }
            pair.present = Some(parent.make_directory(&pair.name, &first).await?);
        }
        Ok(true)
    }

    /// The rights that an existing directory needs while it is filled; `None` if it has them. It holds both old and new files
    /// meanwhile, so other users get only what both its present and its final mode allow. A plain user keeps all rights as its owner.
    pub(super) fn interim_rights(&self, present: &Entry, last: &Wanted) -> Option<Wanted> {
        let mut interim = Wanted::default();
        let (mut mode, last_mode) = (present.attributes.mode, last.mode?);
        if self.settings.preserves_rights {
            let Attributes { owner, group, .. } = *present.attributes;
            let changes =
                |now: Option<u32>, then: Option<u32>| then.is_some_and(|then| then != now.unwrap_or(0));
            mode = mode_within_source(mode, last_mode);
            if changes(group, last.group) {
                mode = mode_for_other_group(mode);
            }
            interim.owner = (changes(owner, last.owner) && !self.settings.is_plain_user).then_some(0);
        }
        interim.mode = Some(mode | if self.settings.is_plain_user { OWNER_BITS } else { 0 });
        Some(interim).filter(|interim| !interim.is_met_by(&present.attributes, self.settings.time_window))
    }

    /// This comes last, because each new or removed name changes the time of a directory.
    pub(super) async fn finish_directory(self: &Arc<Self>, open: &OpenDirectory) -> Result<()> {
        self.check_not_stopped()?;
        let is_due = open.last != Wanted::default() && !self.settings.is_dry_run;
        let Some(directory) = open.directory.as_ref().filter(|_| is_due) else { return Ok(()) };
        let present = self.unless_stopped(directory.own_entry()).await?;
        if open.last.is_met_by(&present.attributes, self.settings.time_window) || !self.may_change().await? {
            return Ok(());
        }
        // Guard opened_before_deletion: what is still to be deleted in it may be private.
        let opens = self
            .interim_rights(&present, &Wanted { mode: Some(present.attributes.mode), ..open.last.clone() })
            .is_some()
            || open.last.mode.is_some_and(|mode| mode & !present.attributes.mode & 0o077 != 0);
        if opens && self.has_deletions_to_come(&open.place) {
            self.closed_until_deletions.lock().insert(open.place.path.clone(), open.last.clone());
            return Ok(());
        }
        self.give_attributes(&open.place, &present, &open.last).await
    }

    pub(super) async fn give_attributes(
        &self,
        place: &Place,
        directory: &Entry,
        wanted: &Wanted,
    ) -> Result<()> {
        self.policy.confirm_change().await?;
        match self.unless_stopped(directory.set_attributes(wanted)).await {
            Ok(changed) => self.report_what_is_missing(place, &changed, wanted),
            // Another user's directory can still be filled.
            Err(error) if is_refusal(&error) && self.settings.overwriting == Overwriting::Mirroring => {
                let missing = wanted.missing_in(&directory.attributes, self.settings.time_window);
                self.policy.record_loss(place, missing.first().unwrap_or(&"extended_attributes"));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether a directory of the target lets in users whom its original keeps out.
    pub(super) fn is_exposed(&self, copy: &Entry, original: &Entry) -> bool {
        let mode = original.mode_without_acl();
        let has_other_group =
            original.attributes.group.is_some_and(|group| group != copy.attributes.group.unwrap_or(0));
        let allowed = if has_other_group { mode_for_other_group(mode) } else { mode };
        self.settings.preserves_rights
            && !self.settings.is_dry_run
            && copy.attributes.mode & SEARCH_BITS & !allowed != 0
    }

    /// Reports what the target has silently left out of a change.
    pub(super) fn report_what_is_missing(&self, place: &Place, copy: &Entry, wanted: &Wanted) {
        let lacks_extended = wanted.extended.keys().any(|name| !copy.attributes.extended.contains_key(name));
        let extended = (lacks_extended && copy.parent.cluster().is_none()).then_some("extended_attributes");
        for what in wanted.missing_in(&copy.attributes, self.settings.time_window).into_iter().chain(extended)
        {
            self.policy.record_loss(place, what);
        }
    }
}

/// Returns the entry as it is afterwards.
pub(super) async fn set_unless_refused(directory: &Entry, wanted: &Wanted) -> Result<Entry> {
    match directory.set_attributes(wanted).await {
        Err(error) if is_refusal(&error) => Ok(directory.clone()),
        changed => changed,
    }
}
