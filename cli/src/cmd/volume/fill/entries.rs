//! Makes one name in the volume like its original: a file, a link or a special file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Result, ensure};
use gfs_client::fs::{At, Attributes, EntryId};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::Named;
use super::attributes::{Adjustment, can_be_adjusted, changes_for_copy};
use super::round::Round;
use crate::copy::content::{IfTaken, MeasuredFile};
use crate::copy::preserve::new_special_like;

/// Maximum number of entries that are remembered as equal, in about 600 MB. Each round compares the others again.
const EQUAL_MAX: usize = 12_000_000;
/// Maximum number of files with several names, in about 2 GB.
const LINKED_MAX: usize = 12_000_000;

/// The change counters that an original and its copy had when they were compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Compared {
    original_change: u64,
    copy_change: u64,
}

/// The entries that earlier rounds have found equal, by the ids of the original and the copy.
#[derive(Default)]
pub(super) struct EqualEntries(Mutex<BTreeMap<(EntryId, EntryId), Compared>>);

impl EqualEntries {
    /// `None` while a program writes the original: its counter is behind then.
    fn counters(original: &Attributes, copy: &Attributes) -> Option<Compared> {
        let is_exact = original.settled || !original.is_file();
        is_exact.then_some(Compared { original_change: original.change, copy_change: copy.change })
    }

    fn contains(&self, original: &Attributes, copy: &Attributes) -> bool {
        Self::counters(original, copy)
            .is_some_and(|now| self.0.lock().get(&(original.id, copy.id)) == Some(&now))
    }

    fn try_insert(&self, original: &Attributes, copy: &Attributes) -> bool {
        let mut equal = self.0.lock();
        let counters = Self::counters(original, copy).filter(|_| equal.len() < EQUAL_MAX);
        counters.map(|counters| equal.insert((original.id, copy.id), counters)).is_some()
    }
}

/// The files with several names that a round has met.
#[derive(Default)]
pub(super) struct HardLinks {
    /// The copy of each original.
    copies: BTreeMap<EntryId, Arc<OnceCell<EntryId>>>,
    /// The existing copies that stand for an original already.
    taken: BTreeSet<EntryId>,
}

impl Round<'_> {
    /// `present` is what has the name in the volume's `directory` now.
    pub(super) async fn mirror_entry(
        &self,
        original: &Named,
        directory: EntryId,
        present: Option<&Attributes>,
    ) -> Result<()> {
        if original.entry.links <= 1 {
            let may_keep = present.is_some_and(|copy| copy.links <= 1);
            return self.keep_or_copy(original, directory, present, may_keep).await.map(drop);
        }
        let cell = {
            let mut links = self.links.lock();
            ensure!(links.copies.len() < LINKED_MAX, "more than {LINKED_MAX} files have several names");
            links.copies.entry(original.entry.id).or_default().clone()
        };
        let mut is_first_name = false;
        let first = || {
            is_first_name = true;
            let may_keep = present.is_some_and(|copy| self.links.lock().taken.insert(copy.id));
            self.keep_or_copy(original, directory, present, may_keep)
        };
        let copy = *cell.get_or_try_init(first).await?;
        if is_first_name || present.is_some_and(|present| present.id == copy) {
            return Ok(());
        }
        self.free_name(&original.path, directory, present).await?;
        self.fs.hard_link(copy, (directory, original.entry.name.as_str())).await?;
        Ok(())
    }

    /// Returns the id of the copy.
    async fn keep_or_copy(
        &self,
        original: &Named,
        directory: EntryId,
        present: Option<&Attributes>,
        may_keep: bool,
    ) -> Result<EntryId> {
        if let Some(copy) = present.filter(|copy| may_keep && can_be_adjusted(copy, &original.entry))
            && self.try_keep(original, copy).await?
        {
            return Ok(copy.id);
        }
        self.free_name(&original.path, directory, present).await?;
        let (fs, entry) = (self.fs, &original.entry);
        let changes = changes_for_copy(entry, &fs.extended(entry.id).await?);
        let at = At::from((directory, entry.name.as_str()));
        let (copy, bytes) = if entry.is_file() {
            let file = MeasuredFile::open(fs, entry).await?;
            (file.copy_to(fs, at, changes, IfTaken::Fail, &self.meter).await?, file.length)
        } else {
            (fs.make(at, new_special_like(entry)?.changes(changes)).await?, 0)
        };
        let mut found = self.found.lock();
        found.copied_files += 1;
        found.copied_bytes += bytes;
        Ok(copy.id)
    }

    /// Adjusts the attributes of a copy, unless its content differs.
    async fn try_keep(&self, original: &Named, copy: &Attributes) -> Result<bool> {
        let (fs, entry) = (self.fs, &original.entry);
        if self.equal.contains(entry, copy) {
            return Ok(true);
        }
        // Guard fill_trusts_times: a writer can put the modification time back.
        if entry.is_file() {
            let (ours, theirs) =
                tokio::try_join!(MeasuredFile::open(fs, entry), MeasuredFile::open(fs, copy))?;
            if !ours.is_equal_to(&theirs, &self.meter).await? {
                return Ok(false);
            }
        }
        if self.adjust(original, copy).await? && self.equal.try_insert(entry, copy) {
            self.found.lock().has_compared_new = true;
        }
        Ok(true)
    }

    /// Gives a copy the attributes of its original. Returns whether it had them already.
    pub(super) async fn adjust(&self, original: &Named, copy: &Attributes) -> Result<bool> {
        let Some(adjustment) = Adjustment::find(self.fs, copy, &original.entry).await? else {
            return Ok(true);
        };
        // The time of a directory differs after each new copy in it. That name says more.
        self.found.lock().last_change.get_or_insert_with(|| original.path.clone());
        self.top.check_still_ours().await?;
        adjustment.apply(self.fs, copy.id).await?;
        Ok(false)
    }

    /// Notes a change at `path` in the source, and removes what has that name in the volume.
    pub(super) async fn free_name(
        &self,
        path: &str,
        directory: EntryId,
        present: Option<&Attributes>,
    ) -> Result<()> {
        self.note_change(path);
        if let Some(present) = present {
            self.top.check_still_ours().await?;
            self.fs
                .remove((directory, present.name.as_str()))
                .recursive()
                .forever()
                .if_id(present.id)
                .await?;
        }
        Ok(())
    }
}
