//! The attributes and settings that a copy shares with its original.

use gfs_client::fs::{Attributes, Changes, EntryId, Gfs, Result};

use crate::copy::tree::Entry;
use crate::copy::tree::wanted::Wanted;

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

/// The settings that an entry has of its own. Where it has none, a copy keeps the one that it inherits.
pub(super) fn settings_of(original: &Attributes) -> Changes {
    let changes = original.replication.into_iter().fold(Changes::new(), Changes::replication);
    let changes = original.coding.into_iter().fold(changes, Changes::coding);
    original.trash.into_iter().fold(changes, Changes::trash)
}

/// The attributes of a new copy.
pub(super) async fn wanted_for_copy(original: &Entry) -> anyhow::Result<Wanted> {
    let (extended, settings) = (original.read_xattrs().await?, settings_of(&original.attributes));
    Ok(Wanted { extended, settings, ..Wanted::like(&original.attributes) })
}

/// Whether changes of attributes can make an entry like the original. None takes an owner or an access time away.
pub(super) fn can_be_adjusted(copy: &Attributes, original: &Attributes) -> bool {
    (copy.kind, &copy.target, copy.device) == (original.kind, &original.target, original.device)
        && (copy.owner.is_none() || original.owner.is_some())
        && (copy.group.is_none() || original.group.is_some())
        && (copy.accessed.is_none() || original.accessed.is_some())
}

/// What makes a copy like its original.
pub(super) async fn changes_for_existing(original: &Entry, copy: &Entry) -> anyhow::Result<Wanted> {
    let (wanted, present) = tokio::try_join!(wanted_for_copy(original), copy.read_xattrs())?;
    let (original, copy, mut settings) = (&original.attributes, &copy.attributes, Changes::new());
    if copy.replication != original.replication {
        settings = settings.replication(original.replication);
    }
    if copy.coding != original.coding {
        settings = settings.coding(original.coding);
    }
    if copy.trash != original.trash {
        settings = settings.trash(original.trash);
    }
    Ok(Wanted { settings, ..wanted }.replacing_extended(&present))
}
