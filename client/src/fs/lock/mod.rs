//! Locks that hold between all clients and mounts.
//!
//! May use: `error`, `file`, `namespace`.

mod host;

use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use gfs_types::locks::ranges::{LockMode, Span};
use gfs_types::locks::{LockKind, LockRange, LockTarget};
use gfs_types::pb::LockList;
use gfs_types::time::Moment;

pub use host::{HostGrant, HostLocks, HostRecall, LockAnswer};

use crate::connect::open_and_close::with_own_session;
use crate::fs::file::reader::start_of;
use crate::fs::{At, Cause, EntryId, Error, ErrorKind, Gfs, Result, impl_into_future, run_change, run_read};
use crate::namespace::locks::lock_request;
use crate::state::core::Core;
use crate::state::reporter::host_name;
use crate::state::session::scope::Fence;

/// How often a lock is taken again because its file was deleted or replaced meanwhile.
const REPLACEMENTS_MAX: u32 = 100;

/// [`Gfs::lock`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct TakeLock {
    fs: Gfs,
    at: At,
    mode: LockMode,
    range: Option<(u64, u64)>,
    wait: Duration,
    parents: bool,
}

impl TakeLock {
    setters! {
        /// Lets others have shared locks at the same time.
        pub fn shared(self) => self.mode = LockMode::Shared;
        /// Gives up after this time; with zero, at once if the lock is in use. If not set, the call waits until the lock is free,
        /// also through an outage of the cluster.
        pub fn wait(self, time: Duration) => self.wait = time;
        /// Makes the directories above the file if they are missing.
        pub fn parents(self) => self.parents = true;
    }
    /// Locks only these bytes, which need not exist. That is a lock of `fcntl`: as on Linux, it does not meet the locks without a
    /// range, which are those of `flock`.
    pub fn range(mut self, bytes: impl RangeBounds<u64>) -> Self {
        let start = start_of(bytes.start_bound().cloned());
        let end = match bytes.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => Span::END,
        };
        self.range = Some((start, end));
        self
    }

    async fn run(self) -> Result<Lock> {
        let (kind, span) = match self.range {
            Some((start, end)) => (LockKind::Fcntl, Span::new(start, end)),
            None => (LockKind::Flock, Some(Span::WHOLE)),
        };
        let span = span.ok_or_else(|| {
            Error::invalid_input("a lock's range must end after its start, and must start below 2^63")
        })?;
        let began = self.fs.core().now();
        for _ in 0..REPLACEMENTS_MAX {
            let open = self.fs.open_or_create(self.at.clone());
            let file = if self.parents { open.parents().await? } else { open.await? }.id();
            let lock = match self
                .take(LockTarget { file, kind }, LockRange { span, mode: self.mode }, began)
                .await
            {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                lock => lock?,
            };
            // The last holder may have removed the file. The next client would then lock a new one with this name.
            match self.fs.attributes(self.at.clone()).await {
                Ok(named) if named.id == file => return Ok(lock),
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Ok(_) | Err(_) => lock.release().await?,
            }
        }
        let what = format!(
            "other clients keep replacing {} while this client tries to lock it, so the file",
            self.at
        );
        Err(Error::from(Cause::Busy { what }).with_path(&self.at))
    }

    async fn take(&self, target: LockTarget, range: LockRange, began: Moment) -> Result<Lock> {
        let path = self.at.to_string();
        let group = self.fs.group_of(target.file);
        let fs = Gfs::new(with_own_session(self.fs.core(), Fence { group, lock_path: path.as_str().into() }));
        let (core, mut is_queued) = (run_read(&path, fs.core().core_of(group)).await?, false);
        loop {
            let waited = core.now().since(began);
            let mut request = lock_request(target, range, self.wait.saturating_sub(waited), waited);
            let is_last = request.wait_ms == 0;
            request.name = format!("client {}/{}", host_name(), std::process::id());
            let reply = match core.masters.request_lock_in_any_session(request).await {
                // A program that stands by must still be there after an outage.
                Err(Cause::DeadlineExceeded { .. }) if is_queued && core.now().since(began) < self.wait => {
                    continue;
                }
                reply => reply.map_err(|cause| Error::from(cause).without_effect().with_path(&path))?,
            };
            is_queued = true;
            if let Some(grant) = reply.grant {
                self.fs.core_of_id(target.file).masters.observe_rev(grant.rev);
                return Ok(Lock {
                    fs,
                    held: Some(core.clone()),
                    core,
                    _parent: self.fs.clone(),
                    target,
                    token: grant.token,
                    path,
                });
            }
            if is_last {
                let holder =
                    reply.obstacle.map_or_else(|| "another client".to_owned(), |obstacle| obstacle.name);
                return Err(Error::from(Cause::Locked { what: path.clone(), holder }).with_path(&path));
            }
        }
    }
}
impl_into_future!(TakeLock -> Lock);

/// A lock on a file. Dropping it releases the lock in the background; a program that is about to end calls [`Lock::release`].
///
/// The lock is lost if this program can't reach the masters for 33 seconds while another client wants it, or if an administrator
/// ends it. A check before a write proves nothing, because the program can freeze between the two. So make the changes that the lock
/// protects through [`Lock::fs`], and give [`Lock::token`] to other systems.
#[derive(Debug)]
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    fs: Gfs,
    /// That of the file's group, which has the session.
    core: Arc<Core>,
    /// `None` after the release.
    held: Option<Arc<Core>>,
    /// Keeps the login fresh.
    _parent: Gfs,
    target: LockTarget,
    token: u64,
    path: String,
}

impl Lock {
    /// A connection whose changes land only while this lock is held. After its loss or release they fail with
    /// [`LockLost`](ErrorKind::LockLost). Changes through other connections are not stopped.
    ///
    /// It refuses changes in another [volume](super::Volume) than the lock's with [`CrossesVolumes`](ErrorKind::CrossesVolumes), because
    /// the masters there know nothing of the lock.
    pub fn fs(&self) -> &Gfs {
        &self.fs
    }
    /// The fencing token: higher than that of every earlier lock in the same volume, or outside of volumes, also after a
    /// restore from a backup. Another system
    /// stops a former holder if it refuses tokens below the highest that it has seen.
    pub fn token(&self) -> u64 {
        self.token
    }
    /// The id of the locked file.
    pub fn file(&self) -> EntryId {
        self.target.file
    }
    /// Whether the leader has confirmed the lock within the last 30 seconds, and it is not known to be lost. This asks no server.
    pub fn is_held(&self) -> bool {
        !self.core.masters.sessions.locks_valid_for().is_zero()
    }
    /// Waits until [`Lock::is_held`] is false: the lock is lost, or may be soon. The future does not keep the lock.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let sessions = self.core.masters.sessions.clone();
        async move {
            loop {
                let left = sessions.locks_valid_for();
                if left.is_zero() || tokio::time::timeout(left, sessions.wait_until_lost()).await.is_ok() {
                    return;
                }
            }
        }
    }

    /// Releases the lock. If a change through [`Lock::fs`] is under way or got no answer, the next holder waits some seconds more, until
    /// that change can no longer land.
    ///
    /// # Errors
    /// [`LockLost`](ErrorKind::LockLost) if the lock was lost before. After [`Unavailable`](ErrorKind::Unavailable) the masters
    /// end the lock when another client has waited for it for 33 seconds.
    pub async fn release(mut self) -> Result<()> {
        let Some(held) = self.held.take() else { return Ok(()) };
        let (target, path) = (self.target, self.path.clone());
        // A task of its own finishes the release if this future is dropped.
        let releasing = tokio::spawn(async move {
            run_change(&path, held.masters.end_session_with_locks(&[target], held.timeout())).await
        });
        releasing.await.map_err(|error| Error::from(Cause::internal(error)))?
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let Some(held) = self.held.take() else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            // Without a session the client stops watching, and the masters end the lock.
            held.masters.sessions.abandon();
            return;
        };
        let target = self.target;
        runtime.spawn(async move {
            if let Err(error) = held.masters.end_session_with_locks(&[target], held.timeout()).await {
                tracing::debug!(%target, %error, "can't release a lock");
            }
        });
    }
}

impl Gfs {
    /// Locks a file against all other clients and mounts, and against other calls of this program. It makes the file if it is missing.
    /// The lock is advisory: it only keeps others from locking. Without options it is the exclusive lock of `flock`.
    ///
    /// ```no_run
    /// # async fn demo(fs: gfs_client::fs::Gfs) -> gfs_client::fs::Result<()> {
    /// let lock = fs.lock("/jobs/nightly.lock").await?;
    /// lock.fs().write("/jobs/report", "done").await?;
    /// lock.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Locked`](ErrorKind::Locked) after the time of [`TakeLock::wait`]; [`WrongType`](ErrorKind::WrongType) for a directory;
    /// [`NotFound`](ErrorKind::NotFound) if the directory of the file is missing; [`Unsupported`](ErrorKind::Unsupported) below
    /// cluster version 11.
    pub fn lock(&self, at: impl Into<At>) -> TakeLock {
        TakeLock {
            fs: self.clone(),
            at: at.into(),
            mode: LockMode::Exclusive,
            range: None,
            wait: Duration::MAX,
            parents: false,
        }
    }

    /// Who holds and who waits for locks: on one file, or with `None` on all files that the caller may read or write. A mount is
    /// listed as one holder. It keeps a lock for ten seconds after its last use, and may hold more of a file than its programs do.
    ///
    /// # Errors
    /// [`Unsupported`](ErrorKind::Unsupported) below cluster version 11.
    pub async fn locks(&self, file: Option<EntryId>) -> Result<LockList> {
        run_read("", self.core().locks_in_tree(file)).await
    }
}
