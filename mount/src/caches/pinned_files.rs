//! Files that the mount holds from a lookup until the kernel uses them.
//!
//! Another host can replace a file between its lookup and its `open`, and again when the kernel repeats both. So the lookup
//! of a contended name *pins* the file. The kernel never caches the name of a pinned file. Each call on the file therefore
//! began while the file had its name, and may use it even if it was replaced since.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_client::fs::{EntryId, File};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::caches::kernel_names::REPEATED_WITHIN;
use crate::errno::is_not_found;

/// Maximum number of pinned files. Beyond it, the oldest file loses its pin.
const PINS_MAX: usize = 1000;
/// How long a call waits for a hold. Files can be read while the masters can't change anything.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of an attempt to hold a file.
#[derive(Debug)]
pub(crate) enum Hold {
    Held(File),
    Deleted,
    /// The masters have not answered in time.
    Late(LateHold),
    /// The masters have refused.
    Failed,
}

/// A hold that is on its way. Once it has arrived, it keeps the file until this is dropped.
pub(crate) type LateHold = tokio::task::JoinHandle<gfs_client::fs::Result<File>>;

pub(crate) async fn try_hold(file: File) -> Hold {
    let id = file.id();
    let mut holding = tokio::spawn(async move { file.hold().await });
    match tokio::time::timeout(HOLD_TIMEOUT, &mut holding).await {
        Ok(Ok(Ok(held))) => Hold::Held(held),
        Ok(Ok(Err(error))) if is_not_found(&error) => Hold::Deleted,
        Ok(Ok(Err(error))) => {
            tracing::debug!(%id, %error, "can't hold a file");
            Hold::Failed
        }
        Ok(Err(_)) => Hold::Failed,
        Err(_) => Hold::Late(holding),
    }
}

/// Each pinned file with the time of its last lookup. Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct Pins(Mutex<BTreeMap<EntryId, (File, Instant)>>);

impl Pins {
    pub(crate) fn insert(&self, held: File) {
        let mut pins = self.0.lock();
        pins.insert(held.id(), (held, Instant::now()));
        if pins.len() > PINS_MAX
            && let Some((_, oldest)) = pins.iter().map(|(id, (_, at))| (*at, *id)).min()
        {
            pins.remove(&oldest);
        }
    }
    pub(crate) fn find(&self, id: EntryId) -> Option<File> {
        self.0.lock().get(&id).map(|(held, _)| held.clone())
    }
    pub(crate) fn contains(&self, id: EntryId) -> bool {
        self.0.lock().contains_key(&id)
    }
    pub(crate) fn release_old(&self) {
        self.0.lock().retain(|_, (_, at)| at.elapsed() < REPEATED_WITHIN);
    }
}
