//! The attributes and settings that a copy shares with its original.

use std::collections::BTreeMap;

use bytes::Bytes;
use gfs_client::fs::{Attributes, Changes, EntryId, Gfs, Result};

pub(super) type Extended = BTreeMap<String, Bytes>;

/// The limits of a directory. They are set last, because an original may exceed them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Quota {
    entries_max: Option<u64>,
    bytes_max: Option<u64>,
}

impl Quota {
    pub(super) async fn of(fs: &Gfs, directory: EntryId) -> Result<Option<Self>> {
        let usage = fs.own_usage(directory).await?;
        let quota = Self { entries_max: usage.entries_max, bytes_max: usage.bytes_max };
        Ok(Some(quota).filter(|quota| *quota != Self::default()))
    }

    pub(super) fn to_changes(self) -> Changes {
        Changes::new().entries_max(self.entries_max).bytes_max(self.bytes_max)
    }
}

pub(super) fn with_extended(changes: Changes, extended: &Extended) -> Changes {
    extended.iter().fold(changes, |changes, (name, value)| changes.extended(name, value.clone()))
}

/// The attributes of a new copy.
pub(super) fn changes_for_copy(original: &Attributes, extended: &Extended) -> Changes {
    let changes = original.replication.into_iter().fold(Changes::like(original), Changes::replication);
    let changes = original.coding.into_iter().fold(changes, Changes::coding);
    with_extended(original.trash.into_iter().fold(changes, Changes::trash), extended)
}

/// Whether changes of attributes can make an entry like the original. None takes an owner or an access time away.
pub(super) fn can_be_adjusted(copy: &Attributes, original: &Attributes) -> bool {
    (copy.kind, &copy.target, copy.device) == (original.kind, &original.target, original.device)
        && (copy.owner.is_none() || original.owner.is_some())
        && (copy.group.is_none() || original.group.is_some())
        && (copy.accessed.is_none() || original.accessed.is_some())
}

/// What makes a copy like its original.
pub(super) struct Adjustment {
    changes: Changes,
    removed_names: Vec<String>,
}

impl Adjustment {
    /// `None` if they are alike.
    pub(super) async fn find(fs: &Gfs, copy: &Attributes, original: &Attributes) -> Result<Option<Self>> {
        let (present, wanted) = tokio::try_join!(fs.extended(copy.id), fs.extended(original.id))?;
        let mut changes = changes_for_copy(original, &wanted);
        if changes == changes_for_copy(copy, &present) {
            return Ok(None);
        }
        if copy.replication != original.replication {
            changes = changes.replication(original.replication);
        }
        if copy.coding != original.coding {
            changes = changes.coding(original.coding);
        }
        if copy.trash != original.trash {
            changes = changes.trash(original.trash);
        }
        let removed_names = present.into_keys().filter(|name| !wanted.contains_key(name)).collect();
        Ok(Some(Self { changes, removed_names }))
    }

    pub(super) async fn apply(self, fs: &Gfs, copy: EntryId) -> Result<()> {
        for name in &self.removed_names {
            fs.remove_extended(copy, name).await?;
        }
        fs.change(copy, self.changes).await.map(drop)
    }
}
