//! Makes one name in the target like its source: a file, a link or a special file.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use gfs_client::fs::{self, Attributes, ErrorKind, VersionRule};

use super::Run;
use super::content::{Content, PIECE_BYTES};
use super::hard_links::FirstCopy;
use super::policy::{Action, Overwriting, Pair, Verdict};
use super::tree::wanted::Wanted;
use super::tree::{
    Directory, Entry, IfTaken, Inode, Spelling, has_too_many_links, is_local_disk_full, is_name_taken,
    is_refusal,
};
use crate::exit;

/// How often an entry is tried while other programs replace or truncate it, or take its name in the target.
pub(super) const ATTEMPTS_MAX: u32 = 5;
/// How many pieces the reader of one file fetches ahead.
const FILE_PIECES_MAX: u64 = 8;

fn has_changed(before: &Entry, after: &Entry) -> bool {
    let state = |it: &Attributes| (it.kind, it.length, it.modified, it.mode, it.owner, it.group);
    before.fingerprint() != after.fingerprint() || state(&before.attributes) != state(&after.attributes)
}

impl Run {
    /// Reports a failure itself.
    pub(super) async fn copy_entry(self: &Arc<Self>, mut pair: Pair) {
        let mut attempts = 1..ATTEMPTS_MAX;
        let outcome = loop {
            let error = match Box::pin(self.link_or_copy(&mut pair)).await {
                Ok(()) => return,
                Err(error) if matches!(exit::code_of(&error), exit::INTERRUPTED | exit::UNAVAILABLE) => {
                    break error;
                }
                Err(error) if error.is::<super::Unrepeatable>() => break error,
                Err(error) => error,
            };
            match Box::pin(self.prepare_retry(&mut pair, &error)).await {
                Ok(Some(true)) if attempts.next().is_some() => {}
                Ok(None) if self.policy.expects_changes() => {
                    return self.policy.record_concurrent_change(&pair.place);
                }
                Ok(_) => break error,
                Err(other) => break if is_name_taken(&error) { other } else { error },
            }
        };
        self.report(&pair.place, Err(outcome)).await;
    }

    /// Examines both entries again. Returns whether another attempt may succeed; `None` if the source has vanished.
    async fn prepare_retry(&self, pair: &mut Pair, error: &anyhow::Error) -> Result<Option<bool>> {
        let Some(source) = pair.source.look_again().await?.filter(|now| !now.is_directory()) else {
            return Ok(None);
        };
        // What was read from a pipe can't be read again.
        let is_repeatable =
            source.attributes.is_file() || !self.settings.reads_to_end || !source.is_followed();
        let mut may_succeed = is_repeatable && has_changed(&pair.source, &source);
        pair.source = source;
        if let Some(directory) =
            pair.directory.as_ref().filter(|_| is_local_disk_full(error) && is_repeatable)
        {
            may_succeed |= directory.remove_abandoned_files().await;
        } else if is_name_taken(error) || exit::code_of(error) == exit::NOT_FOUND {
            let before = pair.present.as_ref().map(Entry::fingerprint);
            self.examine_target_again(pair).await?;
            may_succeed |= is_repeatable && pair.present.as_ref().map(Entry::fingerprint) != before;
        }
        Ok(Some(may_succeed))
    }

    /// Finds out what has the name now. A file system that ignores case may answer with an entry that is spelled differently.
    // Guard name_taken_for_identity: two names of the source must not become one file.
    pub(super) async fn examine_target_again(&self, pair: &mut Pair) -> Result<()> {
        let Some(directory) = &pair.directory else { return Ok(()) };
        pair.present = directory.look_up(&pair.name).await?;
        if pair.present.is_none() || pair.place.is_top() {
            return Ok(());
        }
        let Spelling::Other(other) = directory.spelling_of(&pair.name).await else { return Ok(()) };
        match &other {
            Some(other) if pair.source.parent.look_up_exactly(other).await?.is_none() => {
                if self.settings.deletion.is_some() {
                    directory.respell(other, &pair.name).await?;
                    self.respelled.lock().insert(pair.place.path.with_file_name(other));
                    pair.present = directory.look_up(&pair.name).await?;
                }
                Ok(())
            }
            other => {
                let other = other.as_ref().map_or("another one".into(), |other| format!("{other:?}"));
                bail!(
                    "the target's file system can't tell this name from {other}, for example because it ignores case: rename or exclude one of them"
                )
            }
        }
    }

    async fn link_or_copy(self: &Arc<Self>, pair: &mut Pair) -> Result<()> {
        if let Some(action) = self.unless_stopped(self.policy.divert(pair)).await? {
            self.policy.record(&pair.place, action);
            return Ok(());
        }
        let Pair { place, source, .. } = &*pair;
        if source.attributes.links <= 1 || self.settings.hard_link_bytes_max == 0 {
            return self.keep_or_copy(pair).await.map(drop);
        }
        let _turn = self.links.wait_for_turn(source.inode).await;
        let first = self.links.copy_of(source.inode);
        let linked = match &first {
            Some(first) => Box::pin(self.try_link(pair, first)).await,
            None => Ok(false),
        };
        // The further names then go to a second file.
        let is_first_full = linked.as_ref().is_err_and(has_too_many_links);
        if !linked.as_ref().is_err_and(is_refusal) && !is_first_full && linked? {
            return Ok(());
        }
        let inode = self.keep_or_copy(pair).await?;
        let is_in_cluster = pair.directory.as_ref().is_some_and(|directory| directory.cluster().is_some());
        let path = if is_in_cluster { Path::new("") } else { place.path.as_path() };
        let copy = FirstCopy { inode, path: path.into(), source_modified: source.attributes.modified };
        let is_remembered = (first.is_none() || is_first_full) && self.links.try_remember(source.inode, copy);
        if first.is_some() || !is_remembered {
            self.policy.record_loss(place, "hard_link");
        }
        Ok(())
    }

    async fn try_link(self: &Arc<Self>, pair: &Pair, first: &FirstCopy) -> Result<bool> {
        if pair.present.as_ref().is_some_and(|present| Some(present.inode) == first.inode) {
            self.policy.record(&pair.place, Action::Keep);
            return Ok(true);
        }
        // The source has changed since, or a new file has got its inode. Or the first copy would be open at this name.
        if pair.source.attributes.modified != first.source_modified || pair.is_exposed {
            return Ok(false);
        }
        if let (Some(directory), Some(top), Some(inode)) = (&pair.directory, &pair.tops.target, first.inode)
            && self.may_change().await?
        {
            let Some(file) = top.find_again(&first.path, inode).await? else { return Ok(false) };
            directory.make_hard_link(&pair.name, &file, self.claim_name(pair).await?).await?;
        }
        self.policy.record(&pair.place, Action::Link);
        Ok(true)
    }

    /// Returns the copy; `None` if there is none.
    async fn keep_or_copy(self: &Arc<Self>, pair: &Pair) -> Result<Option<Inode>> {
        let source = &pair.source.attributes;
        ensure!(
            !source.is_symlink() || !source.target.is_empty(),
            "the target of the symbolic link is not UTF-8, so the link can't be copied: change the link's target"
        );
        let mut wanted = self.unless_stopped(self.policy.new_entry(pair)).await?;
        if pair.is_exposed && !source.is_symlink() && wanted.close() {
            self.policy.record_loss(&pair.place, "mode");
        }
        if let Some(present) = &pair.present {
            let verdict = self.unless_stopped(self.policy.compare(self, pair, present, &wanted)).await?;
            if self.try_keep(pair, present, verdict).await? {
                return Ok(Some(present.inode));
            }
        }
        let Some(directory) = pair.directory.as_ref().filter(|_| !self.settings.is_dry_run) else {
            self.may_change().await?;
            let bytes = source.length.filter(|_| source.is_file()).unwrap_or(0);
            self.policy.record(&pair.place, Action::Copy { bytes });
            return Ok(None);
        };
        self.may_change().await?;
        if source.is_file() || (self.settings.reads_to_end && pair.source.is_followed()) {
            return Box::pin(self.copy_file(pair, directory, &wanted)).await.map(Some);
        }
        match Box::pin(directory.make_special(&pair.name, source, &wanted, self.claim_name(pair).await?))
            .await
        {
            Ok(made) => Ok(Some(self.record_copy(pair, &made, &wanted, 0))),
            Err(error)
                if self.settings.overwriting == Overwriting::Mirroring && is_only_for_files(&error) =>
            {
                self.policy.record_loss(&pair.place, "link_or_special_file");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn try_keep(self: &Arc<Self>, pair: &Pair, present: &Entry, verdict: Verdict) -> Result<bool> {
        let (links, has_links) = (present.attributes.links, self.settings.hard_link_bytes_max > 0);
        let update = match verdict {
            Verdict::Replace => return Ok(false),
            // A change of attributes must not reach other names, such as those of a backup made with `cp -al`.
            Verdict::Update(_) if has_links && links > pair.source.attributes.links => return Ok(false),
            Verdict::Update(update) => Some(update),
            Verdict::Keep => None,
        };
        if has_links && links > 1 && !self.links.try_claim(present.inode) {
            return Ok(false);
        }
        if let Some(update) = &update
            && self.may_change().await?
        {
            self.policy.confirm_change().await?;
            match self.unless_stopped(Box::pin(present.set_attributes(update))).await {
                Err(error) if is_refusal(&error) && self.settings.overwriting == Overwriting::Mirroring => {
                    return Ok(false);
                }
                changed => self.report_what_is_missing(&pair.place, &changed?, update),
            }
        }
        self.policy.record(&pair.place, if update.is_some() { Action::Update } else { Action::Keep });
        Ok(true)
    }

    /// What the new entry does about the present one. That is removed first if it must not go to the trash.
    async fn claim_name(&self, pair: &Pair) -> Result<IfTaken> {
        let is_forced = self.settings.overwriting == Overwriting::Forced;
        Ok(match &pair.present {
            Some(present) if self.settings.removes_for_good => {
                self.remove(present).await?;
                IfTaken::Fail
            }
            Some(_) if is_forced => IfTaken::ReplaceAny,
            Some(present) => IfTaken::Replace(present.fingerprint()),
            None if is_forced && pair.source.is_followed() && !pair.source.attributes.is_file() => {
                IfTaken::ReplaceAny
            }
            None => IfTaken::Fail,
        })
    }

    async fn copy_file(&self, pair: &Pair, directory: &Directory, wanted: &Wanted) -> Result<Inode> {
        let Pair { place, source, name, .. } = pair;
        let if_taken = self.claim_name(pair).await?;
        if self.settings.shares_chunks
            && let Some(made) = Box::pin(directory.try_snapshot_file(name, source, wanted, if_taken)).await?
        {
            return Ok(self.record_copy(pair, &made, wanted, 0));
        }
        let _memory = self.reserve_pieces(source).await?;
        // The copy gets the time from before the first read, so that the next run sees each later write.
        let mut content = self.unless_stopped(source.open_content(self.settings.reads_to_end)).await?;
        if self.settings.keeps_padding {
            content = content.with_padding();
        }
        let meter = self.policy.meter(pair, content.length);
        let write = Box::pin(directory.write_file(name, &content, wanted, if_taken, &meter));
        // An upload notices a stop by itself, and then removes its unfinished file.
        let made =
            if directory.cluster().is_some() { write.await } else { self.unless_stopped(write).await }?;
        if content.has_lost_padding().await? {
            self.policy.record_loss(place, "padding");
        }
        let inode = self.record_copy(pair, &made, wanted, made.attributes.length.unwrap_or(content.length));
        // A smaller file was read in one piece.
        if self.policy.expects_changes()
            && (content.length > PIECE_BYTES || source.attributes.length != Some(content.length))
            && source.look_again().await?.is_none_or(|now| has_changed(source, &now))
        {
            self.policy.record_concurrent_change(place);
        }
        Ok(inode)
    }

    fn record_copy(&self, pair: &Pair, made: &Entry, wanted: &Wanted, bytes: u64) -> Inode {
        self.report_what_is_missing(&pair.place, made, wanted);
        self.policy.record(&pair.place, Action::Copy { bytes });
        made.inode
    }

    /// Compares the bytes of two files. A copy that can't be read counts as different.
    pub(crate) async fn has_equal_content(&self, pair: &Pair, present: &Entry) -> Result<bool> {
        let compare = async {
            let _memory = self.reserve_pieces(&pair.source).await?;
            let (ours, theirs): (Content, _) =
                tokio::try_join!(pair.source.open_content(false), present.open_content(false))?;
            let meter = self.policy.meter(pair, ours.length);
            ours.with_padding().is_equal_to(&theirs, &meter).await
        };
        match Box::pin(compare).await {
            // If the source is the unreadable one, the copy fails too.
            Err(error) if is_refusal(&error) || exit::code_of(&error) == exit::CORRUPTION => Ok(false),
            compared => compared,
        }
    }

    /// Only the readers of a cluster fetch ahead.
    async fn reserve_pieces(&self, source: &Entry) -> Result<tokio::sync::SemaphorePermit<'_>> {
        let is_limited =
            source.parent.cluster().is_some() || self.settings.overwriting == Overwriting::Mirroring;
        let length = if is_limited { source.attributes.length.unwrap_or(u64::MAX) } else { 0 };
        Ok(self.pieces.acquire_many(u32::try_from((length / PIECE_BYTES).min(FILE_PIECES_MAX))?).await?)
    }

    pub(super) async fn remove(&self, entry: &Entry) -> Result<()> {
        self.policy.confirm_change().await?;
        entry.remove(self.settings.removes_for_good).await
    }
}

/// Whether the target can never hold a link or a special file: it is locked, or its file system has none.
fn is_only_for_files(error: &anyhow::Error) -> bool {
    use rustix::io::Errno;
    let is_locked = |error: &fs::Error| {
        error.kind() == ErrorKind::Protected || error.version_rule() == Some(VersionRule::OnlyUploads)
    };
    let local = error.downcast_ref::<std::io::Error>().and_then(Errno::from_io_error);
    error.downcast_ref().is_some_and(is_locked)
        || matches!(local, Some(Errno::NOSYS | Errno::NOTSUP | Errno::PERM))
}
