//! Attributes that programs set.

use fuser::TimeOrNow;
use gfs_client::{Attributes, Changes};

use crate::attributes::conversion::{MODE, PRIVILEGES};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AttributeUpdate {
    pub(crate) length: Option<u64>,
    pub(crate) mode: Option<u32>,
    pub(crate) owner: Option<u32>,
    pub(crate) group: Option<u32>,
    pub(crate) accessed: Option<TimeOrNow>,
    pub(crate) modified: Option<TimeOrNow>,
    /// Whether to remove the set-uid and set-gid bits.
    pub(crate) unprivileged: bool,
}

impl AttributeUpdate {
    /// The attributes to set, except for the length. `mode` replaces the mode of this update.
    pub(crate) fn to_changes(self, mode: Option<u32>) -> Changes {
        let mut changes = Changes::new();
        if let Some(mode) = mode {
            changes = changes.mode(mode & MODE);
        }
        if let Some(owner) = self.owner {
            changes = changes.owner(owner);
        }
        if let Some(group) = self.group {
            changes = changes.group(group);
        }
        changes = match self.accessed {
            Some(TimeOrNow::SpecificTime(time)) => changes.accessed(time),
            Some(TimeOrNow::Now) => changes.accessed_now(),
            None => changes,
        };
        match self.modified {
            Some(TimeOrNow::SpecificTime(time)) => changes.modified(time),
            Some(TimeOrNow::Now) => changes.modified_now(),
            None => changes,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        let Self { length, mode, owner, group, accessed, modified, unprivileged: _ } = self;
        [
            length.is_none(),
            mode.is_none(),
            owner.is_none(),
            group.is_none(),
            accessed.is_none(),
            modified.is_none(),
        ] == [true; 6]
    }
    /// Whether this update may be saved later, together with others. Not if it sets the length or a set-id bit.
    /// Nor if it sets a time to "now" (the masters would use the time of the save), unless `is_unannounced`.
    pub(crate) fn can_be_deferred(&self, is_unannounced: bool) -> bool {
        let is_now = |time: Option<TimeOrNow>| matches!(time, Some(TimeOrNow::Now));
        self.length.is_none()
            && self.mode.is_none_or(|mode| mode & PRIVILEGES == 0)
            && (is_unannounced || !(is_now(self.accessed) || is_now(self.modified)))
    }
    /// Leaves out the mode, owner and group if the masters have the same.
    pub(crate) fn without_unchanged(self, entry: &Attributes) -> Self {
        Self {
            mode: self.mode.filter(|mode| mode & MODE != entry.mode),
            owner: self.owner.filter(|owner| Some(*owner) != entry.owner),
            group: self.group.filter(|group| Some(*group) != entry.group),
            ..self
        }
    }
    /// Adds attributes that a program has set later. They replace earlier values.
    pub(crate) fn merge(&mut self, later: &Self) {
        self.mode = later.mode.or(self.mode);
        self.owner = later.owner.or(self.owner);
        self.group = later.group.or(self.group);
        self.accessed = later.accessed.or(self.accessed);
        self.modified = later.modified.or(self.modified);
    }
    /// Applies this update to the masters' attributes. Skips a time of "now", which only the masters can resolve.
    pub(crate) fn apply_to(&self, entry: &mut Attributes) {
        entry.mode = self.mode.map_or(entry.mode, |mode| mode & MODE);
        entry.owner = self.owner.or(entry.owner);
        entry.group = self.group.or(entry.group);
        if let Some(TimeOrNow::SpecificTime(time)) = self.accessed {
            entry.accessed = Some(time);
        }
        if let Some(TimeOrNow::SpecificTime(time)) = self.modified {
            entry.modified = time;
        }
    }
}
