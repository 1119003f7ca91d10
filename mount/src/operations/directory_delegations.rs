//! Directories that are delegated to this mount, because programs make many files there. The mount answers at once when
//! a program makes a file in such a directory, and tells the masters when the program closes the file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::{Claim, EntryId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A directory is delegated when this many files were created in it within [`PERIOD`]. One file is enough if the
/// directory itself was just created.
const FILES: u32 = 3;
const PERIOD: Duration = Duration::from_secs(1);
/// For this long after a directory's creation, one new file is enough to request the delegation.
const NEW: Duration = Duration::from_secs(10);
/// The delegation of a directory is released when no file was created there for this time.
const IDLE: Duration = Duration::from_secs(5);
/// After another host has asked for a delegation to end, the directory is not delegated again for this time.
const PAUSE: Duration = Duration::from_secs(30);
/// Maximum number of delegations at a time.
const DELEGATIONS_MAX: usize = 1000;
/// Maximum number of directories to remember.
const DIRECTORIES_MAX: usize = 2 * DELEGATIONS_MAX;

/// The directories in which programs make files. Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct Delegations {
    directories: Mutex<Directories>,
    /// When a program last made a file under a delegation.
    last_file: Mutex<Option<Instant>>,
}

type Directories = BTreeMap<EntryId, DirectoryActivity>;

#[derive(Debug)]
struct DirectoryActivity {
    delegation: Option<(Arc<Claim>, Instant)>,
    /// When a file was last made.
    used: Instant,
    /// Number of files made since `counted`.
    files: u32,
    counted: Instant,
    /// The directory is not delegated before this time.
    not_before: Instant,
}

impl DirectoryActivity {
    fn new(now: Instant) -> Self {
        Self { delegation: None, used: now, files: 0, counted: now, not_before: now }
    }
}

impl Delegations {
    pub(crate) fn record_new_directory(&self, id: EntryId, now: Instant) {
        let mut directories = self.directories.lock();
        evict_unclaimed(&mut directories);
        directories.insert(id, DirectoryActivity { files: FILES, ..DirectoryActivity::new(now) });
    }
    pub(crate) fn record_delegated_file(&self, now: Instant) {
        *self.last_file.lock() = Some(now);
    }
    /// Whether a program seems to make a tree, so that a new directory will get files at once.
    pub(crate) fn expects_files(&self, now: Instant) -> bool {
        self.last_file.lock().is_some_and(|last| now.duration_since(last) < PERIOD)
            && has_room(&self.directories.lock())
    }
    /// Notes that a program makes a file, or a directory of a tree. Returns whether to request the delegation now.
    pub(crate) fn count_file_and_check_delegation_due(&self, directory: EntryId, now: Instant) -> bool {
        let mut directories = self.directories.lock();
        evict_unclaimed(&mut directories);
        let is_room = has_room(&directories);
        let known = directories.entry(directory).or_insert_with(|| DirectoryActivity::new(now));
        known.used = now;
        let period = if known.files >= FILES { NEW } else { PERIOD };
        if now.duration_since(known.counted) >= period {
            (known.files, known.counted) = (0, now);
        }
        known.files += 1;
        let is_due = known.files >= FILES && known.delegation.is_none() && known.not_before <= now && is_room;
        if is_due {
            // Block a second delegation request while the masters' answer to this one is pending.
            known.not_before = now + PAUSE;
        }
        is_due
    }

    /// The delegation of a directory, if there is one, and since when it is valid.
    pub(crate) fn find(&self, directory: EntryId, now: Instant) -> Option<(Arc<Claim>, Instant)> {
        let mut directories = self.directories.lock();
        let known = directories.get_mut(&directory)?;
        let delegation = known.delegation.clone().filter(|(delegation, _)| delegation.is_valid())?;
        known.used = now;
        Some(delegation)
    }
    /// Since when this mount has held the delegation of a directory, if it has.
    pub(crate) fn delegated_since(&self, directory: EntryId) -> Option<Instant> {
        let directories = self.directories.lock();
        let (delegation, since) = directories.get(&directory)?.delegation.as_ref()?;
        delegation.is_valid().then_some(*since)
    }
    pub(crate) fn insert(&self, delegation: &Arc<Claim>, now: Instant) {
        let mut directories = self.directories.lock();
        let known = directories.entry(delegation.directory()).or_insert_with(|| DirectoryActivity::new(now));
        known.delegation = Some((delegation.clone(), now));
    }
    /// Stops creating files under a directory's delegation. The delegation itself ends later, when the directory is
    /// idle or another host needs it.
    pub(crate) fn stop_using(&self, directory: EntryId) {
        if let Some(known) = self.directories.lock().get_mut(&directory) {
            known.delegation = None;
        }
    }
    /// Waits until another host needs the delegated directory, or it becomes idle. Then forgets the delegation.
    pub(crate) async fn release_when_wanted_or_idle(&self, delegation: &Claim) {
        let is_wanted = loop {
            if tokio::time::timeout(IDLE, delegation.wait_until_wanted()).await.is_ok() {
                break true;
            }
            let used = self.directories.lock().get(&delegation.directory()).map(|known| known.used);
            if used.is_none_or(|used| used.elapsed() >= IDLE) {
                break false;
            }
        };
        if let Some(known) = self.directories.lock().get_mut(&delegation.directory()) {
            known.delegation = None;
            let now = Instant::now();
            known.not_before = if is_wanted { now + PAUSE } else { now };
        }
    }
}

fn has_room(directories: &Directories) -> bool {
    directories.values().filter(|known| known.delegation.is_some()).count() < DELEGATIONS_MAX
}

/// Forgets the directories that are not delegated if there are too many.
fn evict_unclaimed(directories: &mut Directories) {
    if directories.len() >= DIRECTORIES_MAX {
        directories.retain(|_, known| known.delegation.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: EntryId = EntryId::ROOT;

    #[tokio::test(start_paused = true)]
    async fn directories_are_delegated_when_many_files_are_made() {
        let delegations = Delegations::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let makes = |millis| delegations.count_file_and_check_delegation_due(ID, at(millis));
        assert_eq!([0, 500, 1000, 1100].map(makes), [false; 4], "one file in half a second");
        assert!(makes(1200));
        assert!(!makes(1300), "the directory was asked for a moment ago");
    }

    #[tokio::test(start_paused = true)]
    async fn new_directories_are_delegated_with_the_first_file() {
        let delegations = Delegations::default();
        let start = Instant::now();
        delegations.record_new_directory(ID, start);
        assert!(delegations.count_file_and_check_delegation_due(ID, start + Duration::from_secs(9)));
        delegations.record_new_directory(ID, start);
        assert!(!delegations.count_file_and_check_delegation_due(ID, start + NEW));
    }
}
