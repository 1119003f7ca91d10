//! Measures the replicas that take another space than their length says: those with holes, and those that share a file
//! (docs/develop/decisions/0116). The masters need this to add up space, and to keep replicas that share a file together.
//!
//! Nothing here is stored. After a start one pass measures all replicas, and later only those that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use gfs_proto::coding::usual_shard_bytes;
use gfs_proto::id::ChunkHandle;
use gfs_proto::pb::Footprint;
use gfs_proto::size::{BLOCK_BYTES, PAGE_BYTES};
use parking_lot::Mutex;
use rustix::fs::SeekFrom;

use super::chunk::State;
use super::chunk_table::Slot;
use super::state::Disk;
use crate::store::files::{File, Open};
use crate::store::types::error::Result;

/// Maximum number of replicas that one step measures.
const STEP_REPLICAS: usize = 2048;
/// A replica takes its usual space if the difference is below this part of it. So the masters remember only a few replicas.
const TOLERANCE_PARTS: u32 = 16;
/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

#[derive(Default)]
pub(crate) struct Footprints {
    index: Mutex<Index>,
    /// Whether the index has any file. Until then, changes of small replicas are not even noted.
    is_used: AtomicBool,
}

#[derive(Default)]
struct Index {
    files: BTreeMap<ChunkHandle, MeasuredFile>,
    /// The inode, length and handle of each entry of `files`. So the longest replica of a file comes last.
    names: BTreeSet<(u64, u32, ChunkHandle)>,
    due: BTreeSet<ChunkHandle>,
    /// The replicas whose footprint the masters don't know yet.
    changed: BTreeSet<ChunkHandle>,
    first_pass: FirstPass,
}

#[derive(Clone, Copy, Default)]
enum FirstPass {
    #[default]
    Due,
    At(ChunkHandle),
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct MeasuredFile {
    inode: u64,
    length: u32,
    data_bytes: u32,
}

impl Index {
    fn names_of(&self, inode: u64) -> impl DoubleEndedIterator<Item = ChunkHandle> {
        let all = (inode, 0, ChunkHandle::default())..=(inode, u32::MAX, ChunkHandle::from_raw(u64::MAX));
        self.names.range(all).map(|(_, _, handle)| *handle)
    }

    fn record(&mut self, handle: ChunkHandle, now: Option<MeasuredFile>) {
        let before = self.files.get(&handle).copied();
        if before == now {
            return;
        }
        self.changed.insert(handle);
        if let Some(before) = before {
            self.files.remove(&handle);
            self.names.remove(&(before.inode, before.length, handle));
            // The longest of the others may now count for the file, or be alone in it.
            let longest = self.names_of(before.inode).next_back();
            self.changed.extend(longest);
            self.due.extend(longest.filter(|_| now.is_none_or(|now| now.inode != before.inode)));
        }
        if let Some(now) = now {
            let longest = self.names_of(now.inode).next_back();
            self.changed.extend(longest);
            self.files.insert(handle, now);
            self.names.insert((now.inode, now.length, handle));
        }
    }
}

impl Footprints {
    /// Has a locked replica measured soon, because it has changed.
    pub(crate) fn note_change(&self, handle: ChunkHandle, state: &mut State) {
        if !state.is_measure_due && (state.length() > BLOCK_BYTES || self.is_used.load(Ordering::Relaxed)) {
            state.is_measure_due = true;
            self.measure_soon(handle);
        }
    }

    pub(crate) fn measure_soon(&self, handle: ChunkHandle) {
        self.index.lock().due.insert(handle);
    }

    pub(crate) fn take_changed(&self) -> BTreeSet<ChunkHandle> {
        std::mem::take(&mut self.index.lock().changed)
    }

    /// The longest replica in the file of this one, as of the last measurement.
    pub(crate) fn longest_in_file_of(&self, handle: ChunkHandle) -> Option<ChunkHandle> {
        let index = self.index.lock();
        index.names_of(index.files.get(&handle)?.inode).next_back()
    }
}

impl Disk {
    /// `None` if the replica takes the usual space for its length. Waits for no disk.
    pub(crate) fn footprint_of(&self, handle: ChunkHandle) -> Option<Footprint> {
        if !self.footprints.is_used.load(Ordering::Relaxed) {
            return None;
        }
        let index = self.footprints.index.lock();
        let file = index.files.get(&handle)?;
        let is_shared = index.names_of(file.inode).nth(1).is_some();
        // Two disks of a server can have the same inode number.
        let disk = u64::from(crc32fast::hash(self.directory.as_os_str().as_encoded_bytes())) << 32;
        (is_shared || is_unusual(handle, file)).then(|| Footprint {
            data_bytes: file.data_bytes,
            shared_file: if is_shared { (disk ^ file.inode).max(1) } else { 0 },
            covered: index.names_of(file.inode).next_back() != Some(handle),
        })
    }

    /// Measures some of the replicas that are due, and frees the ends of files that no replica uses any more.
    pub(crate) fn measure_footprints(&self) -> Result<()> {
        for handle in self.take_due_replicas() {
            let Some(found) = self.measure_and_record(handle).filter(|found| found.has_longer_file) else {
                continue;
            };
            let index = self.footprints.index.lock();
            let names: Vec<_> = match found.is_shared {
                false => vec![handle],
                true if index.names_of(found.file.inode).next_back() != Some(handle) => continue,
                true => index.names_of(found.file.inode).collect(),
            };
            drop(index);
            // Until the cut has succeeded, the file has names that are not measured yet, or one of its replicas is busy.
            self.footprints.measure_soon(handle);
            self.cut_unused_end(&names)?;
        }
        Ok(())
    }

    /// Measures replicas that have just begun to share a file, so that their next report says so. Otherwise a repair could copy
    /// both at the same time, and the new replicas would share no file.
    pub(crate) fn measure_now(&self, handles: [ChunkHandle; 2]) {
        for handle in handles {
            self.measure_and_record(handle);
            // Only the regular step frees an unused end.
            self.footprints.measure_soon(handle);
        }
    }

    fn measure_and_record(&self, handle: ChunkHandle) -> Option<Measurement> {
        let place = self.own_file_of(handle);
        // A file that can't be opened counts with its length. Reads and the scrubber deal with such errors.
        let found = place.and_then(|(path, length)| self.measure_file(handle, &path, length).ok());
        let file = found.as_ref().filter(|it| it.is_shared || is_unusual(handle, &it.file)).map(|it| it.file);
        self.footprints.is_used.fetch_or(file.is_some(), Ordering::Relaxed);
        self.footprints.index.lock().record(handle, file);
        found
    }

    fn take_due_replicas(&self) -> Vec<ChunkHandle> {
        let (mut due, first_pass) = {
            let mut index = self.footprints.index.lock();
            let due: Vec<_> = std::iter::from_fn(|| index.due.pop_first()).take(STEP_REPLICAS).collect();
            (due, index.first_pass)
        };
        let from = match first_pass {
            FirstPass::Due => ChunkHandle::default(),
            FirstPass::At(handle) => handle,
            FirstPass::Done => return due,
        };
        let chunks = self.chunks.read();
        // Most small replicas are skipped, which costs far less than a measurement.
        let mut page = chunks.range(from..);
        let (mut looked_at, limit) = (0, due.len() + STEP_REPLICAS);
        while due.len() < limit
            && looked_at < 16 * STEP_REPLICAS
            && let Some((handle, slot)) = page.next()
        {
            looked_at += 1;
            due.extend((slot.settled_state(handle).length > BLOCK_BYTES).then_some(handle));
        }
        let next = page.next().map_or(FirstPass::Done, |(handle, _)| FirstPass::At(handle));
        drop(page);
        drop(chunks);
        self.footprints.index.lock().first_pass = next;
        due
    }

    /// The path and the length of a replica that has a file. Does not load the replica.
    fn own_file_of(&self, handle: ChunkHandle) -> Option<(PathBuf, u32)> {
        let place = |state: &State| {
            let has_file = state.created && !state.removed && state.meta.packed.is_none();
            has_file.then(|| (self.path_of(handle, state.meta.generation), state.length()))
        };
        let chunk = match self.chunks.read().get(handle)? {
            Slot::Idle(idle) => return place(&idle.head()),
            Slot::Loaded(chunk) => chunk.clone(),
        };
        let mut state = chunk.state.lock();
        state.is_measure_due = false;
        if !state.overlays.is_empty() {
            self.footprints.note_change(handle, &mut state);
        }
        place(&state)
    }

    fn measure_file(&self, handle: ChunkHandle, path: &Path, length: u32) -> io::Result<Measurement> {
        let file = self.files.open(path, Open::Existing)?;
        let file_bytes = file.len()?;
        let may_share = self.shared_files.may_exist.load(Ordering::SeqCst);
        let allocated = allocated_if_sparse(&*file, file_bytes)?.and_then(|bytes| u32::try_from(bytes).ok());
        let whole =
            if handle.is_shard() && file.descriptor().is_none() { usual_shard_bytes(length) } else { length };
        let data_bytes = allocated.map_or(whole, |allocated| allocated.min(length));
        Ok(Measurement {
            file: MeasuredFile { inode: file.inode_number()?, length, data_bytes },
            is_shared: may_share && file.link_count()? > 1,
            has_longer_file: may_share && file_bytes > length.into(),
        })
    }
}

struct Measurement {
    file: MeasuredFile,
    is_shared: bool,
    has_longer_file: bool,
}

fn is_unusual(handle: ChunkHandle, file: &MeasuredFile) -> bool {
    let usual = if handle.is_shard() { usual_shard_bytes(file.length) } else { file.length };
    file.data_bytes.abs_diff(usual) > usual / TOLERANCE_PARTS + 2 * PAGE_BYTES
}

/// `None` for a file without holes. Its blocks would mislead: file systems compress, allocate ahead, or allocate late.
fn allocated_if_sparse(file: &dyn File, length: u64) -> io::Result<Option<u64>> {
    let Some(descriptor) = file.descriptor().filter(|_| length > 0) else { return Ok(None) };
    if rustix::fs::seek(descriptor, SeekFrom::Hole(0))? >= length {
        return Ok(None);
    }
    Ok(u64::try_from(rustix::fs::fstat(descriptor)?.st_blocks).ok().map(|blocks| blocks * SECTOR_BYTES))
}
