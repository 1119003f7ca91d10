//! Files in memory, for tests and the simulation. They can simulate a power cut: each unsynced change is then
//! kept, lost or torn (written in part), at random.

mod fault;
mod file;
mod gate;
mod inode;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gfs_proto::files::{File, Files, Lock, Open, Space};
use gfs_proto::random::Random;
use parking_lot::Mutex;
use rustix::io::Errno;

use fault::Faults;
use file::MemoryFile;
use gate::Gate;
use inode::Inode;

pub use fault::{Fault, FileOperation};
pub use gate::BlockedOperations;

/// The files of one machine. Clones share them. Names become durable when their directory is synced, and
/// bytes when their file is synced.
#[derive(Clone)]
pub struct MemoryFiles {
    machine: Arc<Mutex<Machine>>,
}

#[derive(Clone)]
struct Machine {
    nodes: BTreeMap<u64, Inode>,
    next_node: u64,
    names: BTreeMap<PathBuf, u64>,
    names_durable: BTreeMap<PathBuf, u64>,
    /// Unsynced changes of names, in order.
    name_changes: Vec<(PathBuf, Option<u64>)>,
    directories: BTreeSet<PathBuf>,
    locks: BTreeSet<PathBuf>,
    boot: u64,
    /// Identifies the current simulated process. A process can't use file handles that an earlier one has opened.
    process: u64,
    capacity_bytes: u64,
    /// Quota: writes beyond it fail, but the free space does not show it.
    quota_bytes: u64,
    /// Maximum number of files, if there is one.
    inodes: Option<u64>,
    /// Number of further file changes after which the simulated process dies.
    changes_until_death: Option<u64>,
    syncs_fail: bool,
    /// The next sync of a file whose path contains this text fails.
    sync_fails_once: Option<String>,
    space_fails: bool,
    /// The next open of a file whose path contains this text fails with this error.
    refused: Option<(String, Errno)>,
    /// The next read of a file whose path contains this text fails with this error.
    unreadable: Option<(String, Errno)>,
    faults: Faults,
    gate: Option<Arc<Gate>>,
    /// The lowest free space so far.
    free_bytes_min: u64,
    /// Number of syncs of files.
    syncs: u64,
    /// The offset and length of each range for which writeback was started.
    written_back: Vec<(u64, u64)>,
}

impl MemoryFiles {
    pub fn new(capacity_bytes: u64) -> Self {
        let machine = Machine {
            nodes: BTreeMap::new(),
            next_node: 1,
            names: BTreeMap::new(),
            names_durable: BTreeMap::new(),
            name_changes: Vec::new(),
            directories: BTreeSet::new(),
            locks: BTreeSet::new(),
            boot: 1,
            process: 1,
            capacity_bytes,
            quota_bytes: u64::MAX,
            inodes: None,
            changes_until_death: None,
            syncs_fail: false,
            sync_fails_once: None,
            space_fails: false,
            refused: None,
            unreadable: None,
            faults: Faults::default(),
            gate: None,
            free_bytes_min: capacity_bytes,
            syncs: 0,
            written_back: Vec::new(),
        };
        Self { machine: Arc::new(Mutex::new(machine)) }
    }

    /// Another machine with a copy of all files.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        Self { machine: Arc::new(Mutex::new(self.machine.lock().clone())) }
    }

    /// Kills the process after this many more changes. Every later call fails.
    pub fn die_after(&self, changes: u64) {
        self.machine.lock().changes_until_death = Some(changes);
    }
    pub fn is_dead(&self) -> bool {
        self.machine.lock().changes_until_death == Some(0)
    }
    /// Adds a transient fault. It outlasts the process.
    pub fn inject(&self, fault: Fault) {
        self.machine.lock().faults.active.push(fault);
    }
    /// Ends all faults of [`MemoryFiles::inject`].
    pub fn end_faults(&self) {
        self.machine.lock().faults.active.clear();
    }
    /// How many calls of each kind the faults of [`MemoryFiles::inject`] have failed so far.
    pub fn injected_failures(&self) -> BTreeMap<FileOperation, u64> {
        self.machine.lock().faults.failures.clone()
    }
    /// Makes all syncs fail, or work again.
    pub fn fail_syncs(&self, fail: bool) {
        self.machine.lock().syncs_fail = fail;
    }
    /// Makes the next sync of a file whose path contains this text fail once, as on Linux: the unsynced bytes
    /// can still be read and count as written, but no later sync writes them to the disk.
    pub fn fail_sync_once(&self, part: &str) {
        self.machine.lock().sync_fails_once = Some(part.to_owned());
    }
    /// Loses the unsynced bytes of files whose paths contain this text, as when the kernel fails to write
    /// them. The next sync reports the loss if the file stays open until then.
    pub fn fail_writeback(&self, part: &str) {
        let mut machine = self.machine.lock();
        let names = machine.names.clone();
        for (_, node) in names.iter().filter(|(path, _)| path.to_string_lossy().contains(part)) {
            if let Some(node) = machine.nodes.get_mut(node) {
                node.changes.clear();
                node.unwritten = node.opened > 0;
            }
        }
    }
    /// Blocks an operation on every file whose path contains this text, until the returned value is dropped.
    pub fn block_operation(&self, step: FileOperation, part: &str) -> BlockedOperations {
        let gate = Arc::new(Gate::new(step, part));
        self.machine.lock().gate = Some(gate.clone());
        BlockedOperations(gate)
    }
    /// Makes reading the free space fail, or work again.
    pub fn fail_space(&self, fail: bool) {
        self.machine.lock().space_fails = fail;
    }
    /// Makes the next open of a file whose path contains this text fail.
    pub fn refuse_open(&self, part: &str, error: Errno) {
        self.machine.lock().refused = Some((part.to_owned(), error));
    }
    /// Makes the next read of a file whose path contains this text fail.
    pub fn refuse_read(&self, part: &str, error: Errno) {
        self.machine.lock().unreadable = Some((part.to_owned(), error));
    }
    pub fn resize(&self, capacity_bytes: u64) {
        let mut machine = self.machine.lock();
        machine.capacity_bytes = capacity_bytes;
        machine.free_bytes_min = machine.free_bytes();
    }
    /// The lowest free space since the last resize.
    pub fn free_bytes_min(&self) -> u64 {
        self.machine.lock().free_bytes_min
    }
    pub fn sync_count(&self) -> u64 {
        self.machine.lock().syncs
    }
    /// The offset and length of each range for which [`File::start_writeback`] was called.
    pub fn writeback_ranges(&self) -> Vec<(u64, u64)> {
        self.machine.lock().written_back.clone()
    }
    /// Kills the process. The page cache survives.
    pub fn kill(&self) {
        self.machine.lock().end_process();
    }
    /// Cuts the power: each unsynced change is kept, lost or torn.
    pub fn cut_power(&self, random: &dyn Random) {
        let mut machine = self.machine.lock();
        machine.end_process();
        machine.boot += 1;
        let kept = usize::try_from(random.below(machine.name_changes.len() as u64 + 1)).unwrap_or(0);
        let changes = std::mem::take(&mut machine.name_changes);
        for (path, node) in changes.into_iter().take(kept) {
            set_name(&mut machine.names_durable, path, node);
        }
        machine.names = machine.names_durable.clone();
        machine.nodes.values_mut().for_each(|node| node.apply_power_cut(random));
    }
    /// Makes the 4 KiB around this byte of a file unreadable, until they are overwritten.
    pub fn break_sector(&self, path: &Path, byte: usize) {
        const SECTOR_BYTES: usize = 4096;
        let mut machine = self.machine.lock();
        let node = machine.names.get(path).copied();
        if let Some(node) = node.and_then(|node| machine.nodes.get_mut(&node)) {
            let start = byte - byte % SECTOR_BYTES;
            node.bad_sectors.push(start..node.now.len().min(start + SECTOR_BYTES));
        }
    }
    /// Flips one bit of a file, in memory and on the disk.
    pub fn flip_bit(&self, path: &Path, bit: u64) {
        let mut machine = self.machine.lock();
        let node = machine.names.get(path).copied();
        if let Some(node) = node.and_then(|node| machine.nodes.get_mut(&node)) {
            let byte = usize::try_from(bit / 8).unwrap_or(usize::MAX);
            let mask = 1 << (bit % 8);
            for bytes in [&mut node.now, &mut node.durable] {
                if let Some(byte) = bytes.get_mut(byte) {
                    *byte ^= mask;
                }
            }
        }
    }
    pub fn file_content(&self, path: &Path) -> Option<Vec<u8>> {
        let machine = self.machine.lock();
        machine.names.get(path).and_then(|node| machine.nodes.get(node)).map(|node| node.now.clone())
    }
    pub fn paths(&self) -> Vec<PathBuf> {
        self.machine.lock().names.keys().cloned().collect()
    }
    /// Copies a directory like `cp -a`. The copies have other inode numbers.
    pub fn copy_directory(&self, from: &Path, to: &Path) {
        let mut machine = self.machine.lock();
        let copied: Vec<(PathBuf, Vec<u8>)> = machine
            .names
            .iter()
            .filter_map(|(path, node)| {
                Some((to.join(path.strip_prefix(from).ok()?), machine.nodes.get(node)?.now.clone()))
            })
            .collect();
        for (path, bytes) in copied {
            let node = machine.create(&path);
            if let Some(node) = machine.nodes.get_mut(&node) {
                node.now = bytes;
            }
        }
        machine.directories.insert(to.to_owned());
        machine.directories.insert(to.join("chunks"));
    }
    /// Removes all files below a directory except those with these names.
    pub fn empty_directory(&self, directory: &Path, but: &[&str]) {
        let mut machine = self.machine.lock();
        let keep = |path: &Path| {
            !path.starts_with(directory)
                || path.file_name().is_some_and(|name| but.iter().any(|but| name == *but))
        };
        machine.names.retain(|path, _| keep(path));
        machine.names_durable.retain(|path, _| keep(path));
        machine.name_changes.retain(|(path, _)| keep(path));
    }

    /// Sets a quota: writes beyond it fail, although the disk reports free space.
    pub fn set_quota(&self, quota_bytes: u64) {
        self.machine.lock().quota_bytes = quota_bytes;
    }

    /// Limits the number of files.
    pub fn set_inodes(&self, inodes: u64) {
        self.machine.lock().inodes = Some(inodes);
    }

    /// Waits if a test blocks the operation, and fails if a fault hits it.
    fn begin(&self, operation: FileOperation, path: &Path) -> io::Result<()> {
        let path_contains = |part: &str| fault::has_part(path, part);
        let gate = self.machine.lock().gate.clone();
        if let Some(gate) = gate
            && gate.blocked_path_part(operation).is_some_and(path_contains)
        {
            gate.wait_until_open();
        }
        self.machine.lock().faults.check(operation, path_contains)
    }

    fn open_node(&self, node: u64, process: u64) -> Arc<dyn File> {
        if let Some(node) = self.machine.lock().nodes.get_mut(&node) {
            node.opened += 1;
        }
        Arc::new(MemoryFile { machine: self.machine.clone(), node, process })
    }
}

fn set_name(names: &mut BTreeMap<PathBuf, u64>, path: PathBuf, node: Option<u64>) {
    match node {
        Some(node) => names.insert(path, node),
        None => names.remove(&path),
    };
}

impl Machine {
    fn end_process(&mut self) {
        self.process += 1;
        self.locks.clear();
        self.changes_until_death = None;
    }
    fn check_alive(&self, process: u64) -> io::Result<()> {
        if process != self.process || self.changes_until_death == Some(0) {
            return Err(io::Error::other("the process is dead"));
        }
        Ok(())
    }
    /// Counts a change for [`MemoryFiles::die_after`]. Returns `false` if the process dies during this
    /// change.
    fn count_change(&mut self, process: u64) -> io::Result<bool> {
        self.check_alive(process)?;
        if let Some(fuel) = &mut self.changes_until_death {
            *fuel -= 1;
            return Ok(*fuel > 0);
        }
        Ok(true)
    }
    fn change_name(&mut self, path: &Path, node: Option<u64>) {
        set_name(&mut self.names, path.to_owned(), node);
        self.name_changes.push((path.to_owned(), node));
    }
    fn create(&mut self, path: &Path) -> u64 {
        let node = self.next_node;
        self.next_node += 1;
        self.nodes.insert(node, Inode::default());
        self.change_name(path, Some(node));
        node
    }
    /// Whether a path of the file contains `part`.
    fn path_contains(&self, node: u64, part: &str) -> bool {
        self.names.iter().any(|(path, other)| *other == node && fault::has_part(path, part))
    }
    fn used_bytes(&self) -> u64 {
        let used = |node| self.nodes.get(node).map_or(0, |node: &Inode| node.now.len() as u64);
        self.names.values().collect::<BTreeSet<_>>().into_iter().map(used).sum()
    }
    fn free_bytes(&self) -> u64 {
        self.capacity_bytes.saturating_sub(self.used_bytes())
    }
    fn free_inodes(&self) -> Option<u64> {
        self.inodes.map(|inodes| inodes.saturating_sub(self.names.len() as u64))
    }
    /// How many more bytes fit, and the error for a write beyond that: disk full, or quota exceeded.
    fn room_left(&self) -> (u64, io::ErrorKind) {
        let free = self.free_bytes();
        let quota = self.quota_bytes.saturating_sub(self.used_bytes());
        if quota < free { (quota, io::ErrorKind::QuotaExceeded) } else { (free, io::ErrorKind::StorageFull) }
    }
}

impl Files for MemoryFiles {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        self.begin(FileOperation::Open, path)?;
        let mut machine = self.machine.lock();
        let process = machine.process;
        machine.check_alive(process)?;
        if let Some((_, error)) =
            machine.refused.take_if(|(part, _)| path.to_string_lossy().contains(part.as_str()))
        {
            return Err(error.into());
        }
        let node = match machine.names.get(path).copied() {
            Some(node) => node,
            None if how == Open::Create && machine.free_inodes() == Some(0) => {
                return Err(io::ErrorKind::StorageFull.into());
            }
            None if how == Open::Create => {
                machine.count_change(process)?;
                machine.create(path)
            }
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        drop(machine);
        Ok(self.open_node(node, process))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.begin(FileOperation::Rename, to)?;
        if from == to {
            return Ok(());
        }
        let mut machine = self.machine.lock();
        let process = machine.process;
        machine.count_change(process)?;
        let node = machine.names.get(from).copied().ok_or(io::ErrorKind::NotFound)?;
        machine.change_name(to, Some(node));
        machine.change_name(from, None);
        Ok(())
    }
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.begin(FileOperation::Rename, to)?;
        let mut machine = self.machine.lock();
        let process = machine.process;
        machine.count_change(process)?;
        let node = machine.names.get(from).copied().ok_or(io::ErrorKind::NotFound)?;
        machine.change_name(to, Some(node));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.begin(FileOperation::Remove, path)?;
        let mut machine = self.machine.lock();
        let process = machine.process;
        machine.count_change(process)?;
        if !machine.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        machine.change_name(path, None);
        Ok(())
    }
    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.begin(FileOperation::List, directory)?;
        let machine = self.machine.lock();
        machine.check_alive(machine.process)?;
        let names = machine.names.keys().filter(|path| path.parent() == Some(directory));
        Ok(names.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect())
    }
    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        self.begin(FileOperation::CreateDirectory, directory)?;
        self.machine.lock().directories.insert(directory.to_owned());
        Ok(())
    }
    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.begin(FileOperation::SyncDirectory, directory)?;
        let mut machine = self.machine.lock();
        let process = machine.process;
        if !machine.count_change(process)? {
            return Err(io::Error::other("the process died"));
        }
        if machine.syncs_fail {
            return Err(io::Error::other("injected"));
        }
        let changes = std::mem::take(&mut machine.name_changes);
        for (path, node) in changes {
            if path.parent() == Some(directory) {
                set_name(&mut machine.names_durable, path, node);
            } else {
                machine.name_changes.push((path, node));
            }
        }
        Ok(())
    }
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.begin(FileOperation::Lock, path)?;
        let mut machine = self.machine.lock();
        if !machine.locks.insert(path.to_owned()) {
            return Ok(None);
        }
        let process = machine.process;
        Ok(Some(Box::new(MemoryLock { machine: self.machine.clone(), path: path.to_owned(), process })))
    }
    fn space(&self, directory: &Path) -> io::Result<Space> {
        self.begin(FileOperation::Space, directory)?;
        let machine = self.machine.lock();
        if machine.space_fails {
            return Err(io::Error::other("injected"));
        }
        Ok(Space {
            total_bytes: machine.capacity_bytes,
            free_bytes: machine.free_bytes(),
            reserved_bytes: 0,
            free_inodes: machine.free_inodes(),
        })
    }
    fn has_own_disk(&self, directory: &Path) -> io::Result<bool> {
        self.begin(FileOperation::Space, directory)?;
        Ok(false)
    }
    fn boot_id(&self) -> io::Result<String> {
        Ok(format!("boot-{}", self.machine.lock().boot))
    }
}

struct MemoryLock {
    machine: Arc<Mutex<Machine>>,
    path: PathBuf,
    process: u64,
}
impl Lock for MemoryLock {}
impl Drop for MemoryLock {
    fn drop(&mut self) {
        let mut machine = self.machine.lock();
        if machine.process == self.process {
            machine.locks.remove(&self.path);
        }
    }
}
