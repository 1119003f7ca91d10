//! Files that this mount has made in delegated directories, and that the masters don't know yet.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use gfs_client::fs::{Attributes, Claim, EntryId, File, Result};
use parking_lot::Mutex;

use crate::attributes::update::AttributeUpdate;
use crate::errno::is_conflict;
use crate::open_files::inode::Inode;

#[derive(Debug)]
pub(crate) struct UnannouncedFile {
    pub(crate) directory: EntryId,
    pub(crate) name: String,
    /// Keeps the directory delegated until the first attempt to create this file at the masters. A failed attempt
    /// releases the delegation too, so that other hosts don't wait.
    pub(crate) delegation: Mutex<Option<Arc<Claim>>>,
    /// The attributes that the program has given the file.
    pub(crate) update: AttributeUpdate,
}

impl UnannouncedFile {
    /// Creates the file at the masters, with `content` and with the attributes set since its creation (`later`).
    /// Returns its attributes, and whether `content` was stored: if not, the caller must write it.
    pub(crate) async fn announce(
        &self,
        file: &File,
        later: &AttributeUpdate,
        content: &Bytes,
    ) -> Result<(Attributes, bool)> {
        let mut update = self.update;
        update.merge(later);
        let stored =
            file.publish(self.directory, &self.name, &update.to_changes(update.mode), content.clone()).await;
        *self.delegation.lock() = None;
        match stored {
            Ok(entry) => {
                let is_stored = entry.length == Some(content.len() as u64);
                Ok((entry, is_stored))
            }
            // An earlier attempt may have made the file although its answer was lost.
            Err(taken) if is_conflict(&taken) => {
                file.attributes().await.map(|entry| (entry, false)).map_err(|_| taken)
            }
            Err(error) => Err(error),
        }
    }
}

/// The unannounced files of a mount by their names.
#[derive(Debug, Default)]
pub(crate) struct UnannouncedFiles(Mutex<BTreeMap<(EntryId, String), Weak<Inode>>>);

impl UnannouncedFiles {
    pub(crate) fn insert(&self, at: (EntryId, &str), file: &Arc<Inode>) {
        self.0.lock().insert((at.0, at.1.to_owned()), Arc::downgrade(file));
    }
    pub(crate) fn remove(&self, at: (EntryId, &str)) {
        self.0.lock().remove(&(at.0, at.1.to_owned()));
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
    pub(crate) fn find(&self, at: (EntryId, &str)) -> Option<Arc<Inode>> {
        let names = self.0.lock();
        if names.is_empty() {
            return None;
        }
        names.get(&(at.0, at.1.to_owned())).and_then(Weak::upgrade)
    }
    /// The files in one directory; with `None` in all.
    pub(crate) fn files_in(&self, directory: Option<EntryId>) -> Vec<Arc<Inode>> {
        let names = self.0.lock();
        let is_in = |at: &(EntryId, String)| directory.is_none_or(|directory| directory == at.0);
        names.iter().filter(|(at, _)| is_in(at)).filter_map(|(_, file)| file.upgrade()).collect()
    }
}
