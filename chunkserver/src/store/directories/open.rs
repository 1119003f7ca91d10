//! Opens a store: checks which directories may be used together, and starts their disks.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use gfs_proto::id::{ChunkHandle, ChunkVersion, Uuid};
use gfs_proto::random::Random;
use gfs_proto::work::Workers;
use parking_lot::{Mutex, RwLock};

use super::late::lock_those_that_answer;
use super::overlay::OverlayFiles;
use super::read_only::why_read_only;
use super::recover::{RecoveredDisk, Recovery};
use super::volumes::MergedVolumes;
use crate::disk_calls::AdaptiveDiskCalls;
use crate::store::Inner;
use crate::store::background::threads;
use crate::store::disk::chunk::Chunk;
use crate::store::disk::chunk_table::Slot;
use crate::store::disk::damage::DamagedReplicas;
use crate::store::disk::footprints::Footprints;
use crate::store::disk::health::Health;
use crate::store::disk::open_files::{OpenFileLimits, OpenFiles};
use crate::store::disk::pack::{Occupant, Packs, Usage};
use crate::store::disk::sharing::SharedFiles;
use crate::store::disk::state::Disk;
use crate::store::disk::watched_files::{DiskCalls, WatchedFiles};
use crate::store::disk::work_queue::WorkQueue;
use crate::store::files::{Files, Lock};
use crate::store::formats::health::HealthRecord;
use crate::store::formats::identity::IdentityFile;
use crate::store::formats::records::Meta;
use crate::store::formats::stamp_history::History;
use crate::store::formats::table;
use crate::store::log::sizes::{SEGMENT_BYTES_MIN, SegmentSizes};
use crate::store::log::{InlineHooks, Log, LogOptions};
use crate::store::parallel::for_each_in_parallel;
use crate::store::paths::{chunk_directory, pack_directory};
use crate::store::replicas::life_cycle;
use crate::store::types::content::DiskSpaceReport;
use crate::store::types::error::{Error, Result};
use crate::store::types::options::Options;

pub(crate) const LOCK_NAME: &str = "lock";
/// Files that show that a directory belongs to a master (`master/raft/src/identity.rs`).
const MASTER_IDENTITY: &str = "identity.json";
const MASTER_LOCK: &str = "LOCK";
/// Maximum number of disks that are recovered at the same time. Each recovery reads segments of a log into memory.
const RECOVERIES: usize = 4;

const OTHER_SERVER: &str = "it belongs to another server than the other --data directories: if its disk has moved here for \
                            good, run `gfs detach-disk` on it first";

/// A directory that this process has locked.
pub(super) struct LockedDirectory {
    path: PathBuf,
    lock: Box<dyn Lock>,
    /// The files of this disk, and what watches them.
    files: Arc<dyn Files>,
    calls: Arc<DiskCalls>,
    pub(super) unwatched_files: Arc<dyn Files>,
    /// Why the directory can't be written. Its files then keep all changes in memory.
    why_read_only: Option<io::Error>,
    pub(super) identity: Option<IdentityFile>,
    history: History,
}

/// A directory that may be used, and the result of its recovery.
struct DirectoryRecovery {
    directory: LockedDirectory,
    identity: IdentityFile,
    life: u64,
    recovered: Result<RecoveredDisk>,
}

pub(crate) fn open(
    directories: &[PathBuf],
    options: Options,
    files: &Arc<dyn Files>,
    random: &dyn Random,
) -> Result<Inner> {
    let options = Options {
        segment_bytes: options.segment_bytes.max(SEGMENT_BYTES_MIN).next_multiple_of(4096),
        segments: options.segments.max(2),
        ..options
    };
    let mut failed = Vec::new();
    let mut locked = Vec::new();
    let results = if directories.len() > 1 && matches!(options.workers, Workers::Threads) {
        lock_those_that_answer(files, directories)
    } else {
        directories.iter().map(|path| lock_directory(files, path)).collect()
    };
    for (path, result) in directories.iter().zip(results) {
        match result {
            Ok(directory) => locked.push(directory),
            Err(error) => failed.push((path.clone(), error)),
        }
    }
    // A new server fails unless all its directories work. If it started without one, later starts would refuse
    // that directory as empty.
    let is_new = !locked.is_empty() && locked.iter().all(|directory| directory.identity.is_none());
    let lose = |path: PathBuf, error| {
        let is_denied_all = directories.len() == 1 && matches!(error, Error::NoAccess { .. });
        if is_new || is_denied_all { Err(error) } else { tolerate_only_disk_failure(&path, error) }
    };
    let mut lost = failed.into_iter().map(|(path, error)| lose(path, error)).collect::<Result<Vec<_>>>()?;
    let identities = check_or_create_identities(&**files, &mut locked, options.add_directories, random)?;
    let boot_id = files
        .boot_id()
        .map_err(|error| Error::failed(Path::new("/proc"), "reading the machine's boot id", &error))?;
    let open_files = OpenFileLimits::per_disk(options.open_files, directories.len());
    let found = locked.into_iter().zip(identities);
    let found = found.map(|(directory, identity)| DirectoryRecovery {
        directory,
        identity,
        life: random.bits64(),
        recovered: Err(Error::Closed),
    });
    let mut all = Vec::new();
    for DirectoryRecovery { directory, identity, life, recovered } in
        recover_disks(found.collect(), &options, &boot_id)
    {
        match recovered {
            Ok(recovered) => all.push((directory, identity, recovered, life)),
            Err(error) => lost.push(lose(directory.path, error)?),
        }
    }
    let mut disks = Vec::new();
    let mut threads = Vec::new();
    let mut kept = Vec::new();
    let stamp = Uuid::from_bytes(random.bits128());
    for (mut directory, identity, mut recovered, life) in all {
        let path = directory.path.clone();
        // Write the identity files only after every directory has its first checkpoint. A directory with an
        // identity but no checkpoint must then have been emptied; an interrupted first start can't leave it like
        // that.
        let saved = identity.save_if_changed(&*directory.unwatched_files, &path);
        let saved = saved.and_then(|()| directory.mark_restored_and_add_stamp(&mut recovered, stamp));
        let started =
            saved.and_then(|()| start_disk(directory, options.clone(), recovered, open_files, life));
        match started {
            Ok((disk, working)) => {
                threads.push((disk.clone(), working));
                kept.push((disks.len(), identity));
                disks.push(disk);
            }
            Err(error @ Error::NoAccess { .. }) => lost.push(lose(path, error)?),
            Err(error) => lost.push(tolerate_only_disk_failure(&path, error)?),
        }
    }
    let inner = Inner {
        disks,
        any_hangs: AtomicBool::new(false),
        allows_links: AtomicBool::new(false),
        lost,
        identities: Mutex::new(kept),
        identity_writer: Mutex::default(),
        threads: Mutex::new(threads),
        relocated: Mutex::default(),
        prefetched: Mutex::default(),
    };
    if inner.disks.is_empty() {
        let cause = inner.lost.first().and_then(|lost| lost.failure.clone()).unwrap_or_default();
        return Err(Error::DiskFailed { disk: "all directories".into(), cause });
    }
    remove_duplicate_replicas(&inner.disks);
    Ok(inner)
}

/// Recovers several disks in parallel, or one by one in a simulation (`Workers::Inline`).
fn recover_disks(
    mut found: Vec<DirectoryRecovery>,
    options: &Options,
    boot_id: &str,
) -> Vec<DirectoryRecovery> {
    let alone = matches!(options.workers, Workers::Inline(_));
    let threads = if alone { 1 } else { found.len().min(RECOVERIES) };
    let Ok(()) = for_each_in_parallel(found.iter_mut(), threads, |found| {
        let opening = Recovery {
            files: &*found.directory.files,
            directory: &found.directory.path,
            segment_sizes: SegmentSizes::new(options),
            boot_id: boot_id.to_owned(),
            life: found.life,
            single_threaded: alone,
            has_links: found.identity.has_links,
            failures: Mutex::default(),
        };
        found.recovered = opening.recover();
        Ok::<_, Infallible>(())
    });
    found
}

/// If `error` is a disk failure, returns the state of that disk, and the store opens without it. Any other error is
/// passed on, and the store does not open.
fn tolerate_only_disk_failure(path: &Path, error: Error) -> Result<DiskSpaceReport> {
    if !matches!(
        error,
        Error::DiskFailed { .. } | Error::Damaged { .. } | Error::DiskFull { .. } | Error::NoAccess { .. }
    ) {
        return Err(error);
    }
    tracing::error!(disk = %path.display(), %error, "opening disk failed: starting without it");
    let failure = Some(error.to_string());
    Ok(DiskSpaceReport { directory: path.to_owned(), failure, ..DiskSpaceReport::default() })
}

pub(super) fn lock_directory(files: &Arc<dyn Files>, path: &Path) -> Result<LockedDirectory> {
    let disk = || path.display().to_string();
    let failed = |error| Error::failed(path, "opening", &error);
    files.create_directory(path).map_err(failed)?;
    let lock = files.lock(&path.join(LOCK_NAME));
    let why_read_only = why_read_only(&**files, path, lock.as_ref().err());
    let unwatched_files: Arc<dyn Files> =
        if why_read_only.is_some() { Arc::new(OverlayFiles::new(files.clone())) } else { files.clone() };
    let files = &*unwatched_files;
    let lock =
        if lock.is_err() && why_read_only.is_some() { files.lock(&path.join(LOCK_NAME)) } else { lock };
    let lock = lock.map_err(failed)?.ok_or_else(|| Error::Locked { disk: disk() })?;
    let identity = IdentityFile::load(files, path)?;
    if identity.is_none() && belongs_to_a_master(files, path).map_err(failed)? {
        let reason = "it is a master's data directory: give the chunkserver a directory of its own".into();
        return Err(Error::WrongDirectory { disk: disk(), reason });
    }
    files.create_directory(&chunk_directory(path)).map_err(failed)?;
    // Some programs leave out empty directories when they copy.
    if identity.as_ref().is_some_and(|identity| identity.allows_packs) {
        files.create_directory(&pack_directory(path)).map_err(failed)?;
    }
    if has_chunks_without_table(files, path).map_err(failed)? {
        let cause =
            "it contains chunks, but its files `table-*` are missing. These files list the chunks, so put them back, and don't erase the disk".into();
        return Err(Error::DiskFailed { disk: disk(), cause });
    }
    files.sync_directory(path).map_err(failed)?;
    let history = History::load(files, path)?;
    let calls = Arc::new(DiskCalls::default());
    let files = Arc::new(WatchedFiles { files: unwatched_files.clone(), calls: calls.clone() });
    let path = path.to_owned();
    Ok(LockedDirectory { path, lock, files, calls, unwatched_files, why_read_only, identity, history })
}

impl LockedDirectory {
    /// Flags the replicas that come from an older copy of the directory as `restored`, unless a grant has since
    /// compared them with other members. Also adds this start's stamp to the directory's list of stamps, and saves it.
    fn mark_restored_and_add_stamp(&mut self, recovered: &mut RecoveredDisk, stamp: Uuid) -> Result<()> {
        let restored = self.history.restored_replicas();
        let mut left = Vec::new();
        for (handle, adopted) in restored {
            let Some(chunk) =
                recovered.chunks.load(handle).filter(|chunk| chunk.replica_state().adopted == adopted)
            else {
                continue;
            };
            (chunk.state.lock().restored, chunk.settled.lock().restored) = (true, true);
            drop(chunk);
            recovered.chunks.unload(handle);
            left.push((handle, adopted));
        }
        self.history.set_restored_replicas(left);
        self.history.may_have_lost_writes |= recovered.may_have_lost_writes;
        self.history.add_start_stamp(stamp);
        let saved = self.history.save(&*self.unwatched_files, &self.path);
        saved.map_err(|error| Error::failed(&self.path, "writing the data directory's history file", &error))
    }
}

/// A recovery would remove such chunks as unused.
fn has_chunks_without_table(files: &dyn Files, path: &Path) -> io::Result<bool> {
    if table::is_among(&files.list(path)?) {
        return Ok(false);
    }
    let has_packs = files.list(&pack_directory(path)).is_ok_and(|packs| !packs.is_empty());
    Ok(has_packs || !files.list(&chunk_directory(path))?.is_empty())
}

/// Whether a master has used this directory, or uses it now. A directory of an older release may belong to
/// both a master and a chunkserver. It then has both identities.
fn belongs_to_a_master(files: &dyn Files, path: &Path) -> io::Result<bool> {
    let names = files.list(path)?;
    let has = |name: &str| names.iter().any(|known| known == name);
    // Safe even if a master starts at the same time: each process takes its own lock first and then checks the
    // other's lock, so at least one of them notices the other.
    Ok(has(MASTER_IDENTITY) || (has(MASTER_LOCK) && files.lock(&path.join(MASTER_LOCK))?.is_none()))
}

/// Checks that all directories belong to one server, and returns their identities. Makes an identity for each
/// new directory, and gives detached ones to this server. Each directory gets the volumes of all.
fn check_or_create_identities(
    files: &dyn Files,
    directories: &mut [LockedDirectory],
    add_directories: bool,
    random: &dyn Random,
) -> Result<Vec<IdentityFile>> {
    let identities = || directories.iter().filter_map(|directory| directory.identity.as_ref());
    let known = identities().min_by_key(|identity| identity.is_detached());
    let uuid = known.map_or_else(|| Uuid::from_bytes(random.bits128()), |known| known.uuid);
    // Take the registration from any directory that has it: an interrupted registration was stored only in
    // some directories.
    let registered = directories.iter().find_map(|directory| directory.identity.as_ref()?.registration());
    let cluster = identities().find_map(|identity| identity.cluster);
    let mut agreed: Vec<IdentityFile> = Vec::new();
    let mut volumes = MergedVolumes::default();
    for directory in &*directories {
        let disk = || directory.path.display().to_string();
        let wrong = |reason: &str| Err(Error::WrongDirectory { disk: disk(), reason: reason.to_owned() });
        let has_tables = files.list(&directory.path).map(|names| table::is_among(&names));
        let has_chunks = || matches!(table::load(files, &directory.path, |_, _| ()), Ok(Some(loaded)) if !loaded.chunks.is_empty());
        let identity = match (&directory.identity, has_tables) {
            (Some(_), Ok(false)) => {
                return wrong("the directory was emptied: it has an identity and nothing else");
            }
            (Some(identity), _) if identity.is_detached() => identity.clone().detached(uuid),
            (Some(identity), _) => identity.clone(),
            (None, _) if has_chunks() => {
                return wrong("it has chunks, but its file `identity` is missing");
            }
            (None, Ok(false)) if known.is_some() && !add_directories => {
                return wrong(
                    "the directory is empty, but others of this server have data: mount its disk, or start once with \
                     --add-disks if the disk is new",
                );
            }
            (None, _) => IdentityFile::new(uuid, Uuid::from_bytes(random.bits128()), registered),
        };
        if identity.cluster.is_some_and(|own| Some(own) != cluster) {
            return wrong(
                "it belongs to another server than the --data directories before it, in another cluster",
            );
        }
        if identity.uuid != uuid {
            return wrong(OTHER_SERVER);
        }
        if agreed.iter().any(|other| other.directory == identity.directory) {
            return wrong("another --data directory is the same one, or a copy of it");
        }
        let identity = match identity.registration() {
            None if registered.is_some() => identity.with_registration(registered),
            own if own == registered => identity,
            None | Some(_) => return wrong(OTHER_SERVER),
        };
        if let Err(volume) = volumes.add(&identity) {
            return wrong(&format!(
                "it records {} as {}, but earlier --data directories record another volume under this number: give it \
                 to a chunkserver of its own with `gfs detach-disk`",
                volume.group, volume.path
            ));
        }
        agreed.push(identity);
    }
    let volumes = volumes.into_list();
    agreed.iter_mut().for_each(|identity| identity.volumes.clone_from(&volumes));
    Ok(agreed)
}

fn start_disk(
    directory: LockedDirectory,
    options: Options,
    recovered: RecoveredDisk,
    open_files: OpenFileLimits,
    life: u64,
) -> Result<(Arc<Disk>, threads::DiskThreads)> {
    let files = &directory.unwatched_files;
    let failure = Arc::new(OnceLock::new());
    let work = Arc::new(WorkQueue::default());
    let keeper = work.clone();
    let waker = work.clone();
    let inline = match &options.workers {
        Workers::Threads => None,
        Workers::Inline(_) => Some(InlineHooks {
            make_room: Box::new(move || waker.make_room_now()),
            wake: Box::new({
                let work = work.clone();
                move || work.wake_task()
            }),
        }),
    };
    let log = Log::start(LogOptions {
        life,
        next_sequence: recovered.next_sequence,
        segments: recovered.segments,
        sizes: SegmentSizes::new(&options),
        failure: failure.clone(),
        want_room: Box::new(move || keeper.request_log_room()),
        inline,
    })?;
    let path = directory.path.clone();
    let table_bytes = recovered.tables.full_bytes;
    let allows_packs = directory.identity.as_ref().is_some_and(|identity| identity.allows_packs);
    let place_of =
        |handle, meta: &Meta| Some((meta.packed?, Occupant { handle, length: meta.content.length }));
    let places = recovered.chunks.range(..).filter_map(|(handle, slot)| match slot {
        Slot::Idle(idle) => place_of(handle, &idle.head().meta),
        Slot::Loaded(chunk) => place_of(handle, &chunk.state.lock().meta),
    });
    let packs = Packs::new(allows_packs, Usage::recovered(places));
    let disk = Arc::new(Disk {
        health: Health::new(HealthRecord::load(&**files, &path), files.clone()),
        damaged: DamagedReplicas::after_start(
            recovered.chunks.range(..).map(|(handle, slot)| slot.settled_state(handle)),
        ),
        footprints: Footprints::default(),
        shared_files: SharedFiles::new(
            directory.identity.as_ref().is_some_and(|identity| identity.has_links),
        ),
        has_shards: directory.identity.as_ref().is_some_and(|identity| identity.has_shards).into(),
        recent_replicas: AtomicU64::new(0),
        last_space: Mutex::new(files.space(&path).map_err(|error| error.to_string())),
        directory: directory.path,
        options,
        files: directory.files.clone(),
        calls: directory.calls,
        failure,
        is_read_only: directory.why_read_only.is_some(),
        wants_probe: AtomicBool::new(false),
        allows_fills: AtomicBool::new(false),
        hangs: AtomicBool::new(false),
        is_given_up: AtomicBool::new(false),
        quick: AdaptiveDiskCalls::default(),
        log,
        work,
        chunks: RwLock::new(recovered.chunks),
        dirty: Mutex::default(),
        unlogged_marks: Mutex::default(),
        tables: Mutex::new(recovered.tables),
        table_bytes: AtomicU64::new(table_bytes),
        renewing: Mutex::default(),
        free_queue: Mutex::default(),
        generation: AtomicU64::new(recovered.generation),
        // One set of open files per disk: if opening a file on one disk hangs, the other disks go on.
        open_files: OpenFiles::new(directory.files, open_files),
        packs,
        name_changes: AtomicU64::new(0),
        names_synced: Mutex::new(0),
        space_granted: AtomicU64::new(0),
        lacks_inodes: AtomicBool::new(false),
        may_have_lost_writes: directory.history.may_have_lost_writes.into(),
        history: Mutex::new(directory.history),
        stamped_at: AtomicU64::new(recovered.next_sequence),
        lock: Mutex::new(Some(directory.lock)),
    });
    directory.why_read_only.iter().for_each(|cause| disk.drain_as_read_only(cause));
    disk.restore_marks_of_wrong_shards();
    let threads = threads::start(&disk).map_err(|error| Error::failed(&path, "starting threads", &error))?;
    Ok((disk, threads))
}

/// Removes one of two replicas of a chunk on different disks. Duplicates arise when a failed disk returns after
/// its replicas were made again on another disk, and when a disk comes from another server. The newer version stays. Equal versions mean that a disk failed
/// while the replica was being made, so the fuller replica stays. An error stops only the affected disk.
fn remove_duplicate_replicas(disks: &[Arc<Disk>]) {
    for (index, disk) in disks.iter().enumerate() {
        for other in &disks[index + 1..] {
            let duplicates: Vec<_> = {
                let (ours, theirs) = (disk.chunks.read(), other.chunks.read());
                let mut theirs = theirs.handles().peekable();
                let is_theirs = |handle: &ChunkHandle| {
                    while theirs.next_if(|other| other < handle).is_some() {}
                    theirs.peek() == Some(handle)
                };
                ours.handles().filter(is_theirs).collect()
            };
            for handle in duplicates {
                let (Some(ours), Some(theirs)) = (disk.chunk(handle), other.chunk(handle)) else { continue };
                if disk.check_not_failed().and(other.check_not_failed()).is_ok() {
                    remove_worse_replica([(disk, ours), (other, theirs)]);
                }
            }
        }
    }
}

fn remove_worse_replica(both: [(&Arc<Disk>, Arc<Chunk>); 2]) {
    let quality = |(disk, chunk): &(&Arc<Disk>, Arc<Chunk>)| {
        let it = chunk.replica_state();
        (it.version, !it.partial, it.adopted, it.serial, it.length, !disk.is_read_only, !it.corrupt)
    };
    let [one, other] = both;
    let [(worse, less), (better, more)] =
        if quality(&one) < quality(&other) { [one, other] } else { [other, one] };
    let fail = |disk: &Disk, error: Error| {
        // Stop the disk: if both replicas stayed, lookups could find either of them.
        drop(disk.fail("removing a duplicate replica", &io::Error::other(error.to_string())));
    };
    let old = less.replica_state();
    let new = more.replica_state();
    // The newer replica has joined a grant but adopted nothing, so it is empty. Keep the older one instead, which
    // may be the last copy of the content.
    if new.adopted == ChunkVersion::NONE && old.adopted > new.adopted {
        match life_cycle::raise_version_as_partial(worse, &less, new.version) {
            Ok(()) => {
                life_cycle::delete(better, &more, new.version).map_or_else(|error| fail(better, error), drop)
            }
            Err(error) => fail(worse, error),
        }
    } else if let Err(error) = life_cycle::delete(worse, &less, old.version) {
        fail(worse, error);
    }
}
