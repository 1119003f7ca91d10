//! Mounts and unmounts a cluster.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fuser::{Config, Errno, MountOption, Notifier, Session, SessionACL};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use gfs_client::Error;
use gfs_client::fs::Gfs;
use rustix::mount::MountFlags;
use tokio::runtime::Handle;
use tokio::sync::SetOnce;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tokio_util::sync::DropGuard;
use tokio_util::task::AbortOnDropHandle;

use crate::attributes::conversion::{IdSwap, KernelView};
use crate::attributes::token_rights::Rights;
use crate::errno::KernelResult;
use crate::fuse::dispatch::FuseHandler;
use crate::lifecycle::attach;
use crate::lifecycle::mount_point::{self, MountPoint};
use crate::locks::{LockTable, Locks};
use crate::mount_table::MountTableEntry;
use crate::open_files::handles::UnstoredChanges;
use crate::open_files::inode::Inode;
use crate::operations::tree::Tree;
use crate::options::MountOptions;
use crate::statistics::MountStatistics;
use crate::unsaved_on_disk::format::{self, KeptChanges};
use crate::unsaved_on_disk::restore::store_and_remove_kept_changes;

/// Number of threads that receive calls from the kernel. Other threads answer the calls.
const THREADS: usize = 4;
/// How often old unsaved writes are searched for and saved.
const TICK: Duration = Duration::from_secs(1);
/// How long to wait for the last calls after a file system was unmounted.
const LAST_CALLS: Duration = Duration::from_secs(2);
/// After the process is told to exit, failed saves are retried for this long. It is short because the last attempt
/// can take a call's whole timeout, and systemd kills the process after [`KILLED_AFTER`].
const HURRY: Duration = Duration::from_secs(30);
/// How long the last attempt may run after [`HURRY`].
const LAST_ATTEMPT: Duration = Duration::from_secs(45);
/// How long systemd waits by default for a process that it has told to exit.
const KILLED_AFTER: Duration = Duration::from_secs(90);
// The mount waits for the last calls, and as long again for their changes and for those that it keeps on the local disk.
const _: () =
    assert!(HURRY.as_secs() + LAST_ATTEMPT.as_secs() + 3 * LAST_CALLS.as_secs() < KILLED_AFTER.as_secs());
/// How long a kernel call waits for the mount to finish starting, if the cluster was reached before mounting.
const READY: Duration = Duration::from_secs(10);
/// Pause between two attempts to find the directory to mount.
const PAUSE: Duration = Duration::from_secs(1);

/// An error of mounting or unmounting.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MountError {
    /// An error of the cluster.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// Something is mounted at the directory.
    #[error(
        "{mounted} is mounted at {} already: {}", .point.display(),
        if *is_gfs { "use --replace to take over that mount without an outage, or remove it with `umount`" } else { "it is not a mount of gfs" }
    )]
    Occupied {
        /// The mount point.
        point: PathBuf,
        /// The source of the mount that is there.
        mounted: String,
        /// Whether it is a mount of gfs.
        is_gfs: bool,
    },
    /// An error of the operating system.
    #[error("can't mount at {}: {error}{}", .point.display(), advice_for(.error))]
    System {
        /// The mount point.
        point: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// An error of the operating system after the start of the mount.
    #[error("the mount at {} ended with an error: {error}", .point.display())]
    Ended {
        /// The mount point.
        point: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// Some writes did not reach the cluster. They are on the local disk.
    #[error(
        "the cluster did not store all writes: the unstored writes are kept in {}, and will be stored by the next mount of this cluster for the same user", .directory.display()
    )]
    Kept {
        /// The directory with the writes.
        directory: PathBuf,
    },
    /// Some writes did not reach the cluster.
    #[error("writes were lost: the cluster did not store them")]
    Lost,
}

/// Says what the user can do about an error of the operating system.
#[expect(clippy::wildcard_enum_match_arm, reason = "other errors have no typical cause")]
fn advice_for(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; a plain user needs fusermount3 (package fuse3) and read access to /dev/fuse"
        }
        io::ErrorKind::NotFound => {
            "; make this local directory if it is missing, or load the kernel module fuse (a directory of the cluster comes before the \
             local one: gfs mount REMOTE DIR)"
        }
        io::ErrorKind::NotADirectory => "; name a local directory",
        io::ErrorKind::NotConnected => "; an earlier mount is still there: remove it with umount -l DIR",
        _ => "",
    }
}

/// A mounted directory of a cluster. It stays mounted until [`Mount::stop`] is called or a user unmounts it.
#[derive(Debug)]
pub struct Mount {
    /// Set when the cluster was reached.
    tree: Arc<SetOnce<Arc<Tree>>>,
    locks: Arc<LockTable>,
    place: MountPoint,
    notifier: Notifier,
    served: JoinHandle<io::Result<()>>,
    /// The result of `served`.
    over: Option<io::Result<()>>,
    tasks: Option<[AbortOnDropHandle<()>; 2]>,
    lock_tasks: Option<DropGuard>,
}

impl Mount {
    /// Mounts a directory of the cluster at a local directory.
    ///
    /// # Errors
    /// If the directory does not exist, or the operating system refuses the mount.
    pub async fn start(
        fs: impl Into<Gfs>,
        directory: &str,
        point: &Path,
        options: &MountOptions,
    ) -> Result<Self, MountError> {
        let tree = open_tree(&fs.into(), directory, options).await?;
        Self::serve(Box::pin(async { tree }), point, options, READY).await
    }

    /// Mounts a directory of a cluster that can't be reached yet. The future `fs` keeps trying until it has connected.
    /// Until then, each call of a program waits for at most `timeout`.
    ///
    /// # Errors
    /// If the operating system refuses the mount.
    pub async fn start_unconnected(
        fs: impl Future<Output = Gfs> + Send + 'static,
        directory: &str,
        point: &Path,
        options: &MountOptions,
        timeout: Duration,
    ) -> Result<Self, MountError> {
        let directory = directory.to_owned();
        let wanted = options.clone();
        let tree = async move {
            let fs = fs.await;
            loop {
                match open_tree(&fs, &directory, &wanted).await {
                    Ok(tree) => return tree,
                    Err(error) => tracing::warn!(%directory, %error, "can't mount this directory yet"),
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        Self::serve(Box::pin(tree), point, options, timeout).await
    }

    #[gfs_proto::boxed]
    async fn serve(
        tree: BoxFuture<'static, Arc<Tree>>,
        point: &Path,
        options: &MountOptions,
        timeout: Duration,
    ) -> Result<Self, MountError> {
        let found = Arc::new(SetOnce::new());
        let locks = Arc::new(LockTable::default());
        let kernel = FuseHandler::new(
            found.clone(),
            locks.clone(),
            options.has_local_locks,
            timeout,
            Handle::current(),
        );
        let closes_fast = options.closes_fast;
        let source = options.source.clone();
        let is_read_only = options.flags.contains(MountFlags::RDONLY);
        let finding = {
            let found = found.clone();
            tokio::spawn(async move {
                let tree = tree.await;
                if found.set(tree.clone()).is_err() {
                    tracing::error!("the directory of a mount was set twice");
                }
                if !is_read_only {
                    store_and_remove_kept_changes(
                        &tree.fs,
                        &tree.rights,
                        tree.groups(),
                        tree.unsaved_directory.as_deref(),
                    )
                    .await;
                }
            })
        };
        let finding = AbortOnDropHandle::new(finding);
        let given = point.to_owned();
        let mut options = options.clone();
        let attached = spawn_blocking(move || {
            let (point, old) = mount_point::prepare_mount_point(&given, &mut options)?;
            let attached = FuseSession::new(&point, kernel, &options, old.as_ref());
            attached
                .map_err(|error| MountError::System { point: given, error })
                .map(|attached| (point, attached))
        });
        let refused = |error| MountError::System { point: point.to_owned(), error };
        let (resolved, FuseSession { session, hidden }) =
            attached.await.map_err(|error| refused(io::Error::other(error)))??;
        let notifier = session.notifier();
        let served = spawn_blocking(move || session.run());
        let place = run_blocking(move || {
            if let Some(mount) = hidden {
                mount_point::sync_old_mount(&resolved);
                attach::replace_mount(&mount, &resolved)?;
            }
            let place = MountPoint::inspect(resolved)?;
            if closes_fast {
                place.register_umount_helper(&source);
            }
            Ok(place)
        });
        let place = place.await.map_err(refused)?;
        let ticks = AbortOnDropHandle::new(tokio::spawn(run_ticks(found.clone(), notifier.clone())));
        let tasks = Some([ticks, finding]);
        let lock_tasks = Some(locks.stop_on_drop());
        Ok(Self { tree: found, locks, place, notifier, served, over: None, tasks, lock_tasks })
    }

    /// The connection to the cluster, if it was reached.
    pub fn connection(&self) -> Option<&Gfs> {
        self.tree.get().map(|tree| &tree.fs)
    }

    /// Waits until the cluster is reached. Returns the connection, and a function that tells what the mount has done.
    pub fn watch(&self) -> impl Future<Output = (Gfs, impl Fn() -> MountStatistics + use<>)> + use<> {
        let tree = self.tree.clone();
        async move {
            let tree = tree.wait().await;
            let door = tree.door().clone();
            (tree.fs.clone(), move || MountStatistics::of(&door))
        }
    }

    /// Waits until a user unmounts the file system. Call [`Mount::stop`] then, which saves what is not stored yet.
    ///
    /// # Cancel safety
    /// Cancel safe: a later call continues to wait.
    pub async fn wait_until_unmounted(&mut self) {
        if self.over.is_none() {
            self.over = Some(flatten_join((&mut self.served).await));
        }
    }

    /// Waits until a user unmounts the file system, then tries once to save all unsaved writes.
    ///
    /// # Errors
    /// [`MountError::Lost`], or an error of the system.
    pub async fn ended(&mut self) -> Result<(), MountError> {
        self.wait_until_unmounted().await;
        if let Some(tree) = self.tree.get() {
            let saved = tree.files.save_all().await;
            Locks::end_all(tree, &self.locks, saved.is_ok()).await;
            saved.map_err(|_| MountError::Lost)?;
        }
        let served = self.over.replace(Ok(())).unwrap_or(Ok(()));
        served.map_err(|error| MountError::Ended { point: self.place.point.clone(), error })
    }

    /// Saves and unmounts as [`Mount::save_and_unmount`] does, but waits only about a minute for the cluster.
    pub async fn stop(self) -> Result<(), MountError> {
        self.save_and_unmount(std::future::ready(())).await
    }

    /// Saves all unsaved writes, and unmounts. If programs still have files open, their next calls fail.
    ///
    /// While the cluster can't be reached, this call keeps trying, until about a minute after the future `hurry`
    /// completes. Then it keeps the unsaved writes on the local disk.
    ///
    /// # Errors
    /// [`MountError::Kept`], [`MountError::Lost`], or an error of the system.
    pub async fn save_and_unmount(mut self, hurry: impl Future<Output = ()>) -> Result<(), MountError> {
        let late = async {
            hurry.await;
            tokio::time::sleep(HURRY).await;
        };
        let late = late.shared();
        // Stop the background tasks: they would lock the files that are saved below.
        drop(self.tasks.take());
        let tree = self.tree.get().cloned();
        let has_volumes = tree.as_ref().is_some_and(|tree| !tree.fs.known_volumes().is_empty());
        // While the mount waits for a volume, other hosts must get its locks outside of that volume.
        drop(self.lock_tasks.take_if(|_| !has_volumes));
        let is_mounted = self.over.is_none();
        let mut saved = Ok(());
        if let Some(tree) = &tree {
            if is_mounted {
                self.write_back_mapped_pages(tree, late.clone()).await;
            }
            saved = retry_saving_until_deadline(tree, late.clone()).await;
        }
        let place = self.place.clone();
        let ended = |error| MountError::Ended { point: self.place.point.clone(), error };
        if is_mounted {
            run_blocking(move || place.detach_if_ours()).await.map_err(ended)?;
        }
        if tokio::time::timeout(LAST_CALLS, self.wait_until_unmounted()).await.is_err() {
            tracing::warn!(point = %self.place.point.display(), "unmounted while programs use files there: their next calls fail");
        }
        if let Some(tree) = &tree {
            if saved.is_ok() {
                // Save again: programs may have written more since the first save.
                saved = retry_saving_until_deadline(tree, late).await;
            } else if has_volumes {
                tokio::time::timeout(LAST_CALLS, tree.files.save_outside_of_silent_volumes()).await.ok();
            }
            let kept = keep_on_local_disk(tree, saved).await;
            drop(self.lock_tasks.take());
            Locks::end_all(tree, &self.locks, saved.is_ok()).await;
            if matches!(kept, Err(MountError::Lost)) {
                tree.door().count_lost_file();
            }
            tree.door().close().await;
            kept?;
        }
        let ended = |error| MountError::Ended { point: self.place.point.clone(), error };
        self.over.unwrap_or(Ok(())).map_err(ended)
    }

    /// Makes the kernel send what programs have written to mapped pages.
    async fn write_back_mapped_pages(&self, tree: &Arc<Tree>, late: impl Future<Output = ()>) {
        let notifier = self.notifier.clone();
        let view = tree.view;
        let files = tree.files.open_for_writing();
        // Invalidating blocks until this mount has accepted the dirty pages, so run it on another thread.
        let fetching = spawn_blocking(move || {
            for file in files {
                if let Err(error) = notifier.inval_inode(view.inode(file), 0, 0) {
                    tracing::debug!(%file, %error, "can't fetch mapped pages");
                }
            }
        });
        tokio::select! {
            _ = fetching => {}
            () = late => {}
        }
    }
}

/// Saves all files. Retries while the cluster can't be reached, until `late` completes.
async fn retry_saving_until_deadline(
    tree: &Arc<Tree>,
    late: impl Future<Output = ()> + Clone,
) -> KernelResult<()> {
    loop {
        let files = tree.clone();
        // Spawn the attempt, so that a timeout doesn't drop data that is being sent.
        let mut attempt = tokio::spawn(async move { files.files.save_all().await });
        let last = async {
            late.clone().await;
            tokio::time::sleep(LAST_ATTEMPT).await;
        };
        let saved = tokio::select! {
            saved = &mut attempt => saved.unwrap_or(Err(Errno::EIO)),
            () = last => return Err(Errno::EIO),
        };
        if saved.is_ok() || tree.files.unstored_bytes().await.is_empty() {
            return saved;
        }
        tokio::select! {
            () = tokio::time::sleep(PAUSE) => {}
            () = late.clone() => return saved,
        }
    }
}

/// Writes unsaved changes to the local disk. `saved` is the result of the last attempt to save them.
async fn keep_on_local_disk(tree: &Tree, saved: KernelResult<()>) -> Result<(), MountError> {
    if saved.is_ok() {
        return Ok(());
    }
    let hand_over = async |file: Arc<Inode>| {
        // Read this before the changes are taken: the mount may then forget the file.
        let about = tree.kept_file_info(file.id);
        let changes = tokio::time::timeout(LAST_CALLS, file.hand_over_unstored()).await;
        changes.map(|changes| Some((about, changes?))).transpose()
    };
    let unstored = join_all(tree.files.unsaved_files().into_iter().map(&hand_over)).await;
    let unstored: Vec<_> = unstored.into_iter().flatten().collect();
    let directory = format::directory_for_cluster(tree.fs.cluster_id(), tree.unsaved_directory.as_deref())
        .filter(|_| !unstored.is_empty());
    let Some(directory) = directory else { return Err(MountError::Lost) };
    let directory = format::directory_for_user(&directory, tree.rights.restricted_name());
    let mut is_all_kept = unstored.iter().all(Result::is_ok);
    for (about, UnstoredChanges { writes, appended, unconfirmed, is_fenced }) in
        unstored.into_iter().flatten()
    {
        let about =
            format::KeptFileInfo { unconfirmed, change: if is_fenced { 0 } else { about.change }, ..about };
        let at = directory.clone();
        let file = about.path.clone();
        let kept = KeptChanges::new(about, writes, appended);
        match run_blocking(move || kept.write(&at)).await {
            Ok(kept) => {
                let kept = kept.display();
                tracing::error!(%file, %kept, "the cluster did not store changes of a file: the next mount of this cluster will store them");
            }
            Err(error) => {
                is_all_kept = false;
                tracing::error!(%file, %error, "changes of a file are lost: neither the cluster nor this machine has stored them");
            }
        }
    }
    Err(if is_all_kept { MountError::Kept { directory } } else { MountError::Lost })
}

#[gfs_proto::boxed]
async fn open_tree(fs: &Gfs, directory: &str, options: &MountOptions) -> Result<Arc<Tree>, Error> {
    let root = fs.attributes(directory).await?;
    if !root.is_directory() {
        return Err(Error::NotADirectory { path: directory.to_owned() });
    }
    let owner = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    let view =
        KernelView { root: root.id, owner, group, users: IdSwap::default(), groups: IdSwap::default() };
    let rights = Rights::of(fs.identity().await?.user);
    Ok(Arc::new(Tree::new(fs.clone(), directory, rights.adjust_view(view, options.others), rights, options)))
}

/// A file system whose calls this process receives.
struct FuseSession {
    session: Session<FuseHandler>,
    /// The new mount, not attached to a directory yet. Only set if it is to replace an existing mount.
    hidden: Option<OwnedFd>,
}

impl FuseSession {
    fn new(
        point: &Path,
        kernel: FuseHandler,
        options: &MountOptions,
        old: Option<&MountTableEntry>,
    ) -> io::Result<Self> {
        let prepared = old.map(|_| attach::create_detached(options));
        let (device, hidden) = match prepared {
            Some(Ok((device, mount))) => (device, Some(mount)),
            Some(Err(error)) => {
                tracing::debug!(%error, "programs will see the local directory for a moment");
                attach::detach(point)?;
                (attach::attach(point, options)?, None)
            }
            None => (attach::attach(point, options)?, None),
        };
        let mut config = Config::default();
        config.mount_options = vec![MountOption::DefaultPermissions];
        config.n_threads = Some(THREADS);
        config.clone_fd = true;
        // The kernel checks permissions, so answer requests of all users: another user's process may have
        // inherited an open file, such as redirected output.
        config.acl = SessionACL::All;
        let session = Session::from_fd(kernel, device, SessionACL::All, config);
        if session.is_err() && hidden.is_none() {
            attach::detach(point)?;
        }
        Ok(Self { session: session?, hidden })
    }
}

async fn run_blocking<T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    flatten_join(spawn_blocking(call).await)
}
fn flatten_join<T>(joined: Result<io::Result<T>, JoinError>) -> io::Result<T> {
    joined.map_err(io::Error::other)?
}

async fn run_ticks(tree: Arc<SetOnce<Arc<Tree>>>, notifier: Notifier) {
    let tree = tree.wait().await;
    tree.files.shared.notices.set_notifier(notifier);
    loop {
        tokio::time::sleep(TICK).await;
        tree.files.save_due_and_evict_idle();
        tree.files.hold_long_open_files();
        tree.pins.release_old();
    }
}
