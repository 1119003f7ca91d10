//! Files that a program holds open: they can be read and written even after their last name is deleted.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use gfs_transport::leader::Master;
use gfs_types::id::EntryId;
use gfs_types::{Error, Result, Retry, pb};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::file::open_file::OpenFile;
use crate::state::core::Core;
use crate::state::session::acquire_within;

/// Maximum attempts to hold a file. An attempt is repeated if the client's session changed during it.
const ATTEMPTS: u32 = 3;
/// The pause before a failed release is repeated.
const RELEASE_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// Keeps a file at the masters until it is dropped, or until the client's session ends.
#[derive(Debug)]
pub(crate) struct HoldGuard {
    id: EntryId,
    /// `None` after the file was released explicitly.
    core: Option<Arc<Core>>,
}

impl HoldGuard {
    /// Drops the guard. If that ends the last hold of the file, waits until the masters know this.
    pub(crate) async fn release(self: Arc<Self>) -> Result<()> {
        let Some(mut guard) = Arc::into_inner(self) else { return Ok(()) };
        match guard.core.take() {
            Some(core) if core.holds.decrement(guard.id) => {
                request_release(&core, guard.id).await.inspect_err(|_| release_in_background(&core, guard.id))
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Drop for HoldGuard {
    fn drop(&mut self) {
        if let Some(core) = self.core.take().filter(|core| core.holds.decrement(self.id)) {
            release_in_background(&core, self.id);
        }
    }
}

/// Repeats the release of a file for as long as the masters can't be reached. Otherwise a deleted file would keep its space until
/// the session ends, which for a mount can be months.
fn release_in_background(core: &Arc<Core>, id: EntryId) {
    // Without a tokio runtime the program is ending. The masters release the file when the session expires.
    let Ok(runtime) = Handle::try_current() else { return };
    let (weak, mut core) = (Arc::downgrade(core), Some(core.clone()));
    runtime.spawn(async move {
        while let Some(present) = core.take() {
            let Err(error) = request_release(&present, id).await else { return };
            tracing::debug!(%id, %error, "can't release a file yet");
            if error.retry() == Retry::Never && !matches!(error, Error::DeadlineExceeded { .. }) {
                return;
            }
            // The repeats must not keep a client alive that the program has dropped.
            drop(present);
            tokio::time::sleep(RELEASE_PAUSE).await;
            core = weak.upgrade();
        }
    });
}

impl OpenFile {
    /// Keeps this file readable and writable until the result is dropped, even if its last name is deleted.
    pub(crate) async fn hold(&self) -> Result<Arc<HoldGuard>> {
        let core = &self.core;
        let id = self.id();
        let turn = core.holds.turn_of(id).lock_owned();
        let (_one_at_a_time, _) = acquire_within(&*core.environment.clock, turn, core.timeout()).await?;
        if !core.holds.contains(id) {
            request_hold(core, id).await?;
        }
        core.holds.increment(id);
        Ok(Arc::new(HoldGuard { id, core: Some(core.clone()) }))
    }
}

/// Asks the masters to keep a file as long as this client's session exists.
#[gfs_transport::boxed]
async fn request_hold(core: &Core, id: EntryId) -> Result<()> {
    for _ in 0..ATTEMPTS {
        let session = AtomicU64::new(0);
        let call = |master: Master, request: pb::RequestId| {
            session.store(request.client, Ordering::Relaxed);
            let request = pb::HoldRequest { request: Some(request), file: id.raw() };
            async move { master.files().hold(request).await }
        };
        let reply = core.masters.change_via_files_service(core.timeout(), call).await?;
        core.masters.attributes_from_reply(reply)?;
        if core.masters.sessions.is_current(session.into_inner()) {
            return Ok(());
        }
    }
    Err(Error::unavailable("can't hold the file open: the client's session with the masters kept ending"))
}

#[gfs_transport::boxed]
async fn request_release(core: &Arc<Core>, id: EntryId) -> Result<()> {
    let turn = core.holds.turn_of(id).lock_owned();
    let (_one_at_a_time, _) = acquire_within(&*core.environment.clock, turn, core.timeout()).await?;
    if core.holds.contains(id) {
        // Meanwhile another call has asked to hold the file: don't release it.
        return Ok(());
    }
    let call = change_rpc!(files.release(pb::HoldRequest { request: None, file: id.raw() }));
    let reply = core.masters.change_via_files_service(core.timeout(), call).await?;
    core.masters.observe_rev(reply.rev);
    Ok(())
}

/// Holds all files again in each new session, because holds end with their session.
pub(crate) async fn renew_holds(core: Weak<Core>, mut sessions: watch::Receiver<std::time::Duration>) {
    while sessions.changed().await.is_ok() {
        let Some(core) = core.upgrade() else { return };
        for id in core.holds.ids() {
            if core.holds.contains(id)
                && let Err(error) = request_hold(&core, id).await
            {
                tracing::warn!(%id, %error, "can't tell the masters that a file is open: if it is deleted, it becomes unreadable");
            }
        }
    }
}
