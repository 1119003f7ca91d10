//! A file's attributes as programs see them: the masters' newest answer plus this mount's unsaved changes.
//!
//! The masters' answers enter through [`FileState::apply_report`], local changes through [`FileState::record_write`]
//! and [`FileState::record_update`]. [`FileState::mark_saved`] clears the local changes after a save. Programs see only
//! [`FileState::visible_attributes`].
//!
//! The masters set all timestamps. Until they do, programs see the old time, and the kernel doesn't cache it.

use std::time::{Duration, SystemTime};

use gfs_client::Attributes;
use tokio::time::Instant;

use crate::attributes::conversion::PRIVILEGES;
use crate::attributes::update::AttributeUpdate;
use crate::caches::timeouts::FRESH;

/// An answer of the masters about an entry.
#[derive(Clone, Debug)]
pub(crate) struct AttributeReport {
    pub(crate) entry: Attributes,
    /// The time just before the masters were asked.
    pub(crate) asked: Instant,
}

impl AttributeReport {
    /// How long the kernel may use this answer.
    pub(crate) fn valid_for(&self) -> Duration {
        FRESH.saturating_sub(self.asked.elapsed())
    }
}

/// Identifies a state of a file's content: two values differ if the content was changed in between.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ContentVersion {
    modified: SystemTime,
    length: Option<u64>,
}

impl ContentVersion {
    pub(crate) fn from_attributes(entry: &Attributes) -> Self {
        Self { modified: entry.modified, length: entry.length }
    }
}

/// How an answer of the masters differs from the one before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AttributeDifference {
    None,
    /// The length or the modification time has changed. The kernel drops its pages when it sees that.
    Content,
    /// Only the change counter shows that the content may have changed. The kernel does not notice that.
    Hidden,
}

#[derive(Debug)]
pub(crate) struct FileState {
    /// The masters' newest answer.
    stored: Attributes,
    /// When the masters were asked for it; `None` if it is known to be outdated.
    asked: Option<Instant>,
    /// Answers to questions up to this time may lack what the last holder of a lock wrote.
    distrusted: Option<Instant>,
    unsaved: UnsavedChanges,
    /// Rises whenever the content changes, here or on another host.
    epoch: u64,
}

/// Changes of a file that the masters don't know yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UnsavedChanges {
    /// The file position after the last byte that was written at an offset.
    end: u64,
    /// Number of appended bytes. The cluster chooses their offsets.
    pub(crate) appended: u64,
    /// Whether some of the content is not on the cluster's disks.
    pub(crate) has_data: bool,
    /// Whether the content was changed.
    pub(crate) is_written: bool,
    /// Attributes that programs have set.
    pub(crate) update: AttributeUpdate,
}

impl UnsavedChanges {
    pub(crate) fn has_changes(&self) -> bool {
        self.is_written || !self.update.is_empty()
    }
}

impl FileState {
    pub(crate) fn new(report: AttributeReport) -> Self {
        let AttributeReport { entry, asked } = report;
        Self {
            stored: entry,
            asked: Some(asked),
            distrusted: None,
            unsaved: UnsavedChanges::default(),
            epoch: 0,
        }
    }

    /// Takes an answer of the masters, unless a newer one is known.
    pub(crate) fn apply_report(&mut self, report: &AttributeReport) -> AttributeDifference {
        let AttributeReport { entry, asked } = report;
        let is_older = match entry.change {
            // Masters of an older release don't count changes.
            0 => self.asked.is_some_and(|known| *asked < known),
            change => change < self.stored.change,
        };
        if is_older {
            return AttributeDifference::None;
        }
        let length = entry.length.or(self.stored.length);
        let is_alike = (length, entry.modified) == (self.stored.length, self.stored.modified);
        let is_changed = !is_alike || entry.change != self.stored.change;
        self.epoch += u64::from(is_changed);
        self.stored.clone_from(entry);
        self.stored.length = length;
        self.asked = self.asked.max(Some(*asked));
        match (is_changed, is_alike) {
            (false, _) => AttributeDifference::None,
            (true, false) => AttributeDifference::Content,
            (true, true) => AttributeDifference::Hidden,
        }
    }
    /// Notes that the masters no longer serve the file. Programs that have it open see its last attributes.
    pub(crate) fn mark_deleted(&mut self, asked: Instant) {
        (self.stored.links, self.asked) = (0, Some(asked));
    }
    pub(crate) fn is_deleted(&self) -> bool {
        self.stored.links == 0
    }
    pub(crate) fn mark_outdated(&mut self) {
        self.asked = None;
    }

    pub(crate) fn distrust_answers_before(&mut self, time: Instant) {
        self.distrusted = self.distrusted.max(Some(time));
        self.epoch += 1;
    }
    pub(crate) fn is_distrusted(&self) -> bool {
        self.distrusted.is_some() && self.asked <= self.distrusted
    }

    /// Notes a write. `end` is the file position after it, or 0 if the data was appended. `appended` is the number of
    /// appended bytes that have no offset yet.
    pub(crate) fn record_write(&mut self, end: u64, appended: u64) {
        let unsaved = &mut self.unsaved;
        (unsaved.end, unsaved.appended) = (unsaved.end.max(end), appended);
        (unsaved.has_data, unsaved.is_written) = (true, true);
        unsaved.update.modified = None;
        self.epoch += 1;
    }
    pub(crate) fn record_update(&mut self, update: &AttributeUpdate) {
        self.unsaved.update.merge(update);
    }

    /// Notes that all content is on the cluster's disks. The masters don't know its length yet. `end` is the file position
    /// after the last appended byte, or 0.
    pub(crate) fn mark_data_stored(&mut self, end: u64) {
        let unsaved = &mut self.unsaved;
        (unsaved.end, unsaved.appended, unsaved.has_data) = (unsaved.end.max(end), 0, false);
        self.epoch += 1;
    }
    /// Notes that the masters know all changes. Their answer already contains them.
    pub(crate) fn mark_saved(&mut self, report: &AttributeReport) {
        self.unsaved = UnsavedChanges::default();
        self.apply_report(report);
        self.epoch += 1;
    }
    /// Notes that the unsaved changes are lost.
    pub(crate) fn discard_unsaved(&mut self) {
        self.unsaved = UnsavedChanges::default();
        self.mark_outdated();
        self.epoch += 1;
    }

    /// The attributes as programs see them. The length is always known.
    pub(crate) fn visible_attributes(&self) -> Attributes {
        let mut entry = self.stored.clone();
        entry.length = Some(self.length());
        self.unsaved.update.apply_to(&mut entry);
        entry
    }
    pub(crate) fn length(&self) -> u64 {
        self.stored.length.unwrap_or(0).max(self.unsaved.end) + self.unsaved.appended
    }
    /// How much longer the cached attributes are valid: zero if fetched over [`FRESH`] ago, or before `since`.
    pub(crate) fn time_left_valid(&self, since: Option<Instant>) -> Duration {
        let asked =
            self.asked.filter(|asked| !self.is_distrusted() && since.is_none_or(|since| *asked >= since));
        asked.map_or(Duration::ZERO, |asked| FRESH.saturating_sub(asked.elapsed()))
    }
    pub(crate) fn report_age(&self) -> Duration {
        self.asked.map_or(Duration::MAX, |asked| asked.elapsed())
    }

    pub(crate) fn unsaved(&self) -> &UnsavedChanges {
        &self.unsaved
    }
    /// The file's change counter; 0 if the masters don't count changes, or don't know the last writes.
    pub(crate) fn change_counter(&self) -> u64 {
        if self.unsaved.is_written { 0 } else { self.stored.change }
    }
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }
    /// The version of the content in the masters' newest answer.
    pub(crate) fn content_version(&self) -> ContentVersion {
        ContentVersion::from_attributes(&self.stored)
    }
    /// Whether the file has a set-uid or set-gid bit. A write removes these bits.
    pub(crate) fn has_set_id_bits(&self) -> bool {
        self.unsaved.update.mode.unwrap_or(self.stored.mode) & PRIVILEGES != 0
    }
}

#[cfg(test)]
mod tests {
    use gfs_client::{Entry, EntryId, EntryKind};
    use gfs_proto::time::UnixMs;
    use proptest::prelude::*;

    use super::*;

    /// What the masters answer after a number of changes: each makes the file longer and younger.
    fn report(change: u64) -> AttributeReport {
        let mut entry = Attributes::from(Entry {
            id: EntryId::from_raw(7),
            kind: EntryKind::File,
            name: "log".to_owned(),
            created: UnixMs::from_raw(0),
            modified: UnixMs::from_raw(0),
            replication: 3,
            chunk_count: 1,
        });
        (entry.change, entry.length) = (change, Some(10 * change));
        entry.modified = SystemTime::UNIX_EPOCH + Duration::from_secs(change);
        AttributeReport { entry, asked: Instant::now() }
    }

    proptest! {
        #[test]
        fn newest_answer_counts_in_whatever_order_they_arrive(changes in prop::collection::vec(1..9_u64, 1..20)) {
            let mut state = FileState::new(report(1));
            for (index, change) in changes.iter().enumerate() {
                state.apply_report(&report(*change));
                let newest = changes[..=index].iter().max().copied().unwrap_or(1);
                prop_assert_eq!((state.length(), state.visible_attributes().change), (10 * newest, newest));
            }
        }
    }

    #[test]
    fn old_answers_do_not_hide_unsaved_changes() {
        let mut state = FileState::new(report(1));
        state.record_write(0, 5);
        state.apply_report(&report(1));
        assert_eq!(state.length(), 15, "appended bytes count");
        state.record_write(12, 5);
        assert_eq!((state.length(), state.visible_attributes().modified), (17, report(1).entry.modified));
        state.mark_saved(&report(2));
        state.apply_report(&report(1));
        assert_eq!((state.length(), state.visible_attributes().modified), (20, report(2).entry.modified));
        assert!(!state.unsaved().has_changes());
    }

    #[test]
    fn epoch_rises_with_the_content() {
        let mut state = FileState::new(report(1));
        let mut last = state.epoch();
        let mut rises = |state: &FileState| std::mem::replace(&mut last, state.epoch()) < state.epoch();
        assert!(state.apply_report(&report(1)) == AttributeDifference::None && !rises(&state));
        assert!(
            state.apply_report(&report(2)) == AttributeDifference::Content && rises(&state),
            "the kernel sees the new length"
        );
        let mut hidden = report(2);
        hidden.entry.change = 3;
        assert!(
            state.apply_report(&hidden) == AttributeDifference::Hidden && rises(&state),
            "the kernel must be told"
        );
        state.record_write(1, 0);
        assert!(rises(&state));
        state.mark_saved(&report(4));
        assert!(rises(&state));
    }

    #[tokio::test(start_paused = true)]
    async fn answers_are_used_for_a_second_unless_a_name_was_removed() {
        let state = FileState::new(report(1));
        tokio::time::advance(FRESH / 4).await;
        assert_eq!(
            (state.time_left_valid(None), state.time_left_valid(Some(Instant::now()))),
            (FRESH * 3 / 4, Duration::ZERO)
        );
        tokio::time::advance(FRESH).await;
        assert_eq!(state.time_left_valid(None), Duration::ZERO);
    }
}
