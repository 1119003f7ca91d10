//! Answers for the top directory of a volume that is silent, with a *stand-in*: its last known attributes, or its stub.
//!
//! The kernel locks a directory while it looks a name up. A lookup that waited for the volume would stop all changes in
//! the directory above it, and `ls -l` would hang there.

use std::collections::BTreeMap;
use std::time::Duration;

use fuser::Errno;
use futures::TryStreamExt;
use gfs_client::fs::{Attributes, EntryId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::tree::{KernelEntry, Tree, Validity};
use crate::caches::timeouts::FRESH;
use crate::errno::KernelResult;

/// How long a volume may be silent before its top directory gets a stand-in.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The top directories that the kernel was shown: at most one for each volume. Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(super) struct VolumeTops(Mutex<BTreeMap<EntryId, ShownTop>>);

#[derive(Debug)]
struct ShownTop {
    entry: Attributes,
    /// Whether the kernel got `entry` as a stand-in, and the volume has not answered since.
    is_unconfirmed: bool,
    /// Until when calls may arrive that the kernel has allowed because a stand-in had the wrong owner or mode.
    refuses_until: Option<Instant>,
}

impl VolumeTops {
    /// Takes the volume's answer, or replaces a stub with the last known attributes.
    fn show(&self, mut entry: Attributes) -> Attributes {
        let mut tops = self.0.lock();
        let new = || ShownTop { entry: entry.clone(), is_unconfirmed: false, refuses_until: None };
        let top = tops.entry(entry.id).or_insert_with(new);
        if entry.name.is_empty() {
            entry.name.clone_from(&top.entry.name);
        }
        if entry.is_stub {
            top.is_unconfirmed = true;
            top.entry.name = entry.name;
            top.entry.is_stub = true;
            return top.entry.clone();
        }
        let rights = |entry: &Attributes| (entry.mode, entry.owner, entry.group);
        // A stub admits only its owner, so the rights of the group and of others don't matter then.
        let is_harmless = rights(&top.entry) == rights(&entry)
            || (top.entry.mode, top.entry.owner) == (entry.mode & 0o700, entry.owner);
        if std::mem::take(&mut top.is_unconfirmed) && !is_harmless {
            top.refuses_until = Some(Instant::now() + FRESH);
        }
        top.entry.clone_from(&entry);
        entry
    }

    fn find(&self, id: EntryId) -> Option<Attributes> {
        self.0.lock().get(&id).map(|top| top.entry.clone())
    }
    /// The newest volume with this name: an earlier one may have been removed.
    fn find_named(&self, (directory, name): (EntryId, &str)) -> Option<EntryId> {
        let has_name = |top: &&ShownTop| top.entry.parent == Some(directory) && top.entry.name == name;
        self.0.lock().values().rfind(has_name).map(|top| top.entry.id)
    }
    pub(super) fn contains(&self, id: EntryId) -> bool {
        self.0.lock().contains_key(&id)
    }
    pub(super) fn is_unconfirmed(&self, id: EntryId) -> bool {
        self.0.lock().get(&id).is_some_and(|top| top.is_unconfirmed)
    }
}

impl Tree {
    /// What the kernel gets for the top directory of a volume below the mounted directory.
    pub(super) fn shown_top(&self, entry: Attributes, validity: Validity) -> (Attributes, Validity) {
        if !entry.is_stub {
            return (self.tops.show(entry), validity);
        }
        self.groups().probe(self.groups().of(entry.id));
        (self.tops.show(entry), Validity { attributes: Duration::ZERO, ..validity })
    }

    /// Returns only if this is the top directory of a volume that is silent.
    pub(super) async fn stand_in_for(&self, id: EntryId) -> KernelEntry {
        if self.tops.contains(id) {
            self.groups().until_silent(self.groups().of(id), TIMEOUT).await;
        }
        let Some(mut entry) = self.tops.find(id) else { return std::future::pending().await };
        entry.is_stub = true;
        self.to_kernel_entry(entry, Validity::both(FRESH))
    }

    /// Like [`Tree::stand_in_for`], for a name.
    pub(super) async fn stand_in_at(&self, at: (EntryId, &str)) -> KernelEntry {
        if let Some(id) = self.tops.find_named(at) {
            tokio::select! {
                biased;
                shown = self.stand_in_for(id) => return shown,
                // The name may belong to a newer volume.
                () = tokio::time::sleep(2 * TIMEOUT) => {}
            }
        }
        tokio::time::sleep(TIMEOUT).await;
        match Box::pin(self.stub_at(at)).await {
            Some(stub) => self.to_kernel_entry(stub, Validity::both(FRESH)),
            None => std::future::pending().await,
        }
    }

    /// Only listings show a stub.
    async fn stub_at(&self, (directory, name): (EntryId, &str)) -> Option<Attributes> {
        self.fs.known_volumes().iter().find(|volume| volume.path.rsplit('/').next() == Some(name))?;
        let first = self.fs.list(directory).prefix(name).page_size(1).stream().try_next().await.ok()??;
        Some(first).filter(|entry| entry.is_stub && entry.name == name)
    }

    /// Whether a listing of this directory would wait for a volume.
    pub(super) fn holds_silent_volume(&self, directory: EntryId) -> bool {
        let tops = self.tops.0.lock();
        let mut inside = tops.values().filter(|top| top.entry.parent == Some(directory));
        inside.any(|top| self.groups().is_silent_for(self.groups().of(top.entry.id), Duration::ZERO))
    }

    /// Call this before a name is removed or replaced: the kernel has locked its directory.
    pub(super) async fn refuse_if_silent_volume(&self, at: (EntryId, &str)) -> KernelResult<()> {
        match self.tops.find_named(at) {
            Some(id) if !self.groups().answers_within(self.groups().of(id), TIMEOUT).await => {
                Err(Errno::EBUSY)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Call this before a call that the kernel has allowed by the owner and the mode of `id`.
    pub(super) async fn confirm_stand_in(&self, id: EntryId) -> KernelResult<()> {
        if self.tops.is_unconfirmed(id) {
            // The kernel may hold other locks for this call: one rename stops all others.
            if self.groups().is_down(self.groups().of(id)) {
                return Err(Errno::EIO);
            }
            Box::pin(self.fetch_entry(id)).await?;
        }
        // Guard stand_in_admits: the volume may be back, with a mode that shuts this user out.
        let refuses_until = self.tops.0.lock().get(&id).and_then(|top| top.refuses_until);
        if refuses_until.is_some_and(|until| Instant::now() < until) { Err(Errno::EIO) } else { Ok(()) }
    }
}
