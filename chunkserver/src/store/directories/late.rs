//! Disks that the store goes on without: they could not be opened at the start, or have hung for minutes. Finds out when
//! they work again.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use gfs_proto::random::Random;
use tokio::time::Instant;

use super::open::{LockedDirectory, lock_directory};
use super::recover::Recovery;
use crate::store::Store;
use crate::store::disk::state::Disk;
use crate::store::disk::watched_files::STALLED;
use crate::store::files::Files;
use crate::store::formats::table;
use crate::store::log::sizes::SegmentSizes;
use crate::store::types::error::{Error, Result};
use crate::store::types::options::Options;

/// How long a start waits for a directory when another one has answered. A sleeping disk needs about 10 s to spin up.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 2 } else { 15 });

/// Locks the directories in parallel. One that hangs gives [`Error::DiskFailed`], unless the server is new or has no
/// other. Its thread stays behind, and frees the directory when the disk answers.
pub(super) fn lock_those_that_answer(
    files: &Arc<dyn Files>,
    directories: &[PathBuf],
) -> Vec<Result<LockedDirectory>> {
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    let (sender, answers) = mpsc::sync_channel(directories.len());
    let mut all = Vec::new();
    for (index, path) in directories.iter().enumerate() {
        let (files, own, sender) = (files.clone(), path.clone(), sender.clone());
        let lock = move || drop(sender.send((index, lock_directory(&files, &own))));
        all.push(Err(match std::thread::Builder::new().name("gfs-open".into()).spawn(lock) {
            Ok(_) => Error::DiskFailed {
                disk: path.display().to_string(),
                cause: "it did not respond while the chunkserver was starting".into(),
            },
            Err(error) => Error::failed(path, "starting a thread", &error),
        }));
    }
    drop(sender);
    loop {
        let answer = if all.iter().flatten().any(|directory: &LockedDirectory| directory.identity.is_some()) {
            answers.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok()
        } else {
            answers.recv().ok()
        };
        let Some((index, locked)) = answer else { return all };
        all[index] = locked;
    }
}

impl Store {
    /// Whether the store has opened without a directory, or has given one up that hung. Waits for no disk.
    pub(crate) fn lacks_disks(&self) -> bool {
        !self.inner.lost.is_empty() || self.has_given_up_a_disk()
    }

    fn has_given_up_a_disk(&self) -> bool {
        let has_only_hung =
            |disk: &Arc<Disk>| disk.is_given_up.load(Ordering::Relaxed) && !disk.calls.may_have_lost_bytes();
        self.inner.disks.iter().any(has_only_hung)
    }

    /// Whether the store would have one more disk if it were closed and opened. Recovers that disk to find out. May
    /// wait for a disk that hangs.
    pub(crate) fn can_open_more(
        &self,
        options: &Options,
        files: Arc<dyn Files>,
        random: &dyn Random,
    ) -> bool {
        let own = self.identity();
        let opens = |path: &PathBuf| -> Result<bool> {
            let directory = lock_directory(&files, path)?;
            // An empty mount point, or another server's disk, would end the start with an error.
            let is_own = directory.identity.as_ref().is_some_and(|identity| identity.uuid == own.uuid);
            let files = &directory.unwatched_files;
            if !is_own || table::load(&**files, path, |_, _| ())?.is_none() {
                return Ok(false);
            }
            let recovery = Recovery {
                files: &**files,
                directory: path,
                segment_sizes: SegmentSizes::new(options),
                boot_id: files
                    .boot_id()
                    .map_err(|error| Error::failed(path, "reading the machine's boot id", &error))?,
                life: random.bits64(),
                single_threaded: false,
                failures: Default::default(),
                has_links: directory.identity.as_ref().is_some_and(|identity| identity.has_links),
            };
            recovery.recover().map(|_| true)
        };
        // A disk that hangs can't be closed.
        let answers = |disk: &Arc<Disk>| !disk.is_hanging() && disk.calls.stuck_call(STALLED).is_none();
        self.inner.disks.iter().all(answers)
            && (self.has_given_up_a_disk()
                || self.inner.lost.iter().any(|lost| opens(&lost.directory).unwrap_or_default()))
    }
}
