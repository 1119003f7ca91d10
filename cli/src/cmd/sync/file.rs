//! Makes one name in the target like its source: a file, a link or a special file.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use gfs_client::fs::Attributes;

use super::attributes::{first_difference, is_refusal};
use super::report::Action;
use super::{Pair, Run};
use crate::copy::content::{IfTaken, PIECE_BYTES};
use crate::copy::hard_links::FirstCopy;
use crate::copy::tree::{Entry, Inode};
use crate::copy::xattrs::ExtendedAttributes;
use crate::exit;

/// How often a file is tried while other programs replace or truncate it.
const ATTEMPTS_MAX: u32 = 3;
/// How many pieces the reader of one file, and all readers together, fetch ahead.
const FILE_PIECES_MAX: u64 = 8;
pub(super) const PIECES_MAX: usize = 64;
/// File systems take their times from a coarse clock.
const CLOCK_STEP: Duration = Duration::from_millis(20);

fn has_changed(before: &Attributes, after: &Attributes) -> bool {
    (before.id, before.kind, before.length, before.modified)
        != (after.id, after.kind, after.length, after.modified)
}

impl Pair {
    fn if_taken(&self) -> IfTaken {
        if self.present.is_some() { IfTaken::Replace } else { IfTaken::Fail }
    }
}

impl Run {
    pub(super) async fn sync_file(&self, mut pair: Pair) {
        for attempt in 1..=ATTEMPTS_MAX {
            let Err(error) = Box::pin(self.link_or_copy(&pair)).await else { return };
            if matches!(exit::code_of(&error), exit::INTERRUPTED | exit::UNAVAILABLE) {
                return self.report.record_failure(&pair.path, &error);
            }
            let now = pair.source.parent.look_up(&pair.source.name).await;
            match now.map(|now| now.filter(|now| !now.is_directory())) {
                Ok(None) => return self.report.record_concurrent_change(&pair.path),
                Ok(Some(now))
                    if attempt < ATTEMPTS_MAX && has_changed(&pair.source.attributes, &now.attributes) =>
                {
                    pair.source = now
                }
                Ok(Some(_)) | Err(_) => return self.report.record_failure(&pair.path, &error),
            }
        }
    }

    async fn link_or_copy(&self, pair: &Pair) -> Result<()> {
        let Pair { path, source, .. } = pair;
        if source.attributes.links <= 1 {
            return self.keep_or_copy(pair).await.map(drop);
        }
        let _turn = self.links.wait_for_turn(source.inode).await;
        let is_preserved = match self.links.copy_of(source.inode) {
            Some(first) => {
                let is_linked = Box::pin(self.try_link(pair, &first)).await?;
                if !is_linked {
                    self.keep_or_copy(pair).await?;
                }
                is_linked
            }
            None => {
                let inode = self.keep_or_copy(pair).await?;
                let path = if self.is_to_cluster { Path::new("") } else { path.as_path() };
                self.links.try_remember(
                    source.inode,
                    FirstCopy { inode, path: path.into(), source_modified: source.attributes.modified },
                )
            }
        };
        if !is_preserved {
            self.report.record_loss("hard_link", path);
        }
        Ok(())
    }

    async fn try_link(&self, pair: &Pair, first: &FirstCopy) -> Result<bool> {
        if pair.present.as_ref().is_some_and(|present| Some(present.inode) == first.inode) {
            self.report.record(Action::Keep, &pair.path);
            return Ok(true);
        }
        // The source has changed since, or a new file has got its inode.
        if pair.source.attributes.modified != first.source_modified {
            return Ok(false);
        }
        if let (Some(directory), Some(top), Some(inode)) = (&pair.writable, &self.target, first.inode) {
            let Some(file) = top.parent.find_again(&first.path, inode).await? else { return Ok(false) };
            match directory.make_hard_link(&pair.source.name, &file, pair.if_taken()).await {
                Err(error) if is_refusal(&error) => return Ok(false),
                linked => linked?,
            }
        }
        self.report.record(Action::Link, &pair.path);
        Ok(true)
    }

    /// Returns the copy; `None` if a dry run has not made it.
    async fn keep_or_copy(&self, pair: &Pair) -> Result<Option<Inode>> {
        let wanted = self.inspect_source(&pair.path, &pair.source).await?;
        ensure!(
            !wanted.is_symlink() || !wanted.target.is_empty(),
            "the target of the link is not UTF-8: change it, or use --exclude"
        );
        if let Some(present) = &pair.present
            // A change of attributes must not reach other names, such as those of a backup made with `cp -al`.
            && (present.attributes.links <= wanted.links || first_difference(&present.attributes, &wanted).is_none())
            && self.has_same_content(&pair.source, present).await?
            && (present.attributes.links <= 1 || self.links.try_claim(present.inode))
        {
            match self.update_attributes(pair, present, &wanted).await {
                Err(error) if is_refusal(&error) => {}
                updated => return updated.map(|()| Some(present.inode)),
            }
        }
        Box::pin(self.copy(pair, &wanted)).await
    }

    async fn has_same_content(&self, source: &Entry, present: &Entry) -> Result<bool> {
        let (ours, theirs) = (&source.attributes, &present.attributes);
        if !ours.is_file() || !theirs.is_file() {
            return Ok((ours.kind, &ours.target, ours.device) == (theirs.kind, &theirs.target, theirs.device));
        }
        // The masters learn of a write a little later.
        let is_exact = ours.settled && theirs.settled && ours.length.and(theirs.length).is_some();
        if (is_exact && ours.length != theirs.length)
            || (!self.args.checksum && ours.modified != theirs.modified)
        {
            return Ok(false);
        }
        if is_exact && !self.args.checksum {
            return Ok(true);
        }
        match Box::pin(self.compare_content(source, present)).await {
            // If the source is the unreadable one, the copy fails too.
            Err(error) if is_refusal(&error) || exit::code_of(&error) == exit::CORRUPTION => Ok(false),
            compared => compared,
        }
    }

    async fn compare_content(&self, source: &Entry, present: &Entry) -> Result<bool> {
        let (ours, _) = source.open_file().await?;
        let (theirs, _) = present.open_file().await?;
        let _memory = self.reserve_pieces(ours.length).await?;
        ours.is_equal_to(&theirs, &self.meter).await
    }

    async fn reserve_pieces(&self, length: u64) -> Result<tokio::sync::SemaphorePermit<'_>> {
        let count = u32::try_from((length / PIECE_BYTES).min(FILE_PIECES_MAX))?;
        Ok(self.pieces.acquire_many(count).await?)
    }

    async fn update_attributes(&self, pair: &Pair, present: &Entry, wanted: &Attributes) -> Result<()> {
        let differs = first_difference(&present.attributes, wanted).is_some();
        // Saves a request for most files: a local file can't have lost an attribute without a new change time.
        let has_none = pair.source.parent.cluster().is_none()
            && wanted.extended.is_empty()
            && present.attributes.changed.duration_since(wanted.changed).is_ok_and(|age| age > CLOCK_STEP);
        let xattrs = if has_none && !differs && !self.args.checksum {
            ExtendedAttributes::new()
        } else {
            self.read_copied_xattrs(present).await?
        };
        if !differs && xattrs == wanted.extended {
            self.report.record(Action::Keep, &pair.path);
            return Ok(());
        }
        if pair.writable.is_some() {
            let changed = Box::pin(present.set_attributes(wanted, &xattrs)).await?;
            self.inspect_copy(&pair.path, &changed, wanted);
        }
        self.report.record(Action::Update, &pair.path);
        Ok(())
    }

    async fn copy(&self, pair: &Pair, wanted: &Attributes) -> Result<Option<Inode>> {
        let Pair { path, source, .. } = pair;
        let Some(directory) = &pair.writable else {
            self.report.record(
                Action::Copy { bytes: wanted.length.filter(|_| wanted.is_file()).unwrap_or(0) },
                path,
            );
            return Ok(None);
        };
        if !wanted.is_file() {
            let made = Box::pin(directory.make_special(&source.name, wanted, pair.if_taken())).await?;
            self.inspect_copy(path, &made, wanted);
            self.report.record(Action::Copy { bytes: 0 }, path);
            return Ok(Some(made.inode));
        }
        let _memory = self.reserve_pieces(wanted.length.unwrap_or(u64::MAX)).await?;
        // The copy gets the time from before the first read, so that the next run sees each later write.
        let (content, opened) = source.open_file().await?;
        let wanted = self.attributes_for_copy(&opened, wanted.extended.clone());
        let made = directory
            .write_file(&source.name, &content, &wanted, pair.present.is_none(), &self.meter)
            .await?;
        self.inspect_copy(path, &made, &wanted);
        self.report.record(Action::Copy { bytes: content.length }, path);
        // A smaller file was read in one piece.
        if content.length > PIECE_BYTES {
            let now = source.parent.look_up(&source.name).await?;
            if now.is_none_or(|now| has_changed(&opened, &now.attributes)) {
                self.report.record_concurrent_change(path);
            }
        }
        Ok(Some(made.inode))
    }
}
