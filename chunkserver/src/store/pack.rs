//! Packs: files that hold the content of many small replicas, so that these need no files of their own
//! (docs/decisions/0042).
//!
//! Only a draft enters a pack. Its bytes go to the pack's page cache and to the log, and the next checkpoint syncs the
//! pack. They never change there: the first mutation moves the replica to a file of its own. No place in a pack is used
//! twice. A freed one becomes a hole, and a pack without replicas is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gfs_proto::size::BLOCK_BYTES;
use parking_lot::Mutex;

use super::adopt::ReplacementFile;
use super::chunk::Chunk;
use super::disk::{Disk, SMALL_RECORD_BYTES};
use super::error::{Error, Result};
use super::files::{File, Files, Open};
use super::format::{PackPlace, Record};
use super::log::AppendOptions;
use super::read;

/// Largest content in a pack: one block, with one checksum.
pub(crate) const CONTENT_BYTES_MAX: u32 = BLOCK_BYTES;
/// Size of a full pack. On a filesystem without holes, one replica can keep this much space in use.
pub(crate) const PACK_BYTES: u32 = 16 << 20;
/// Contents begin at multiples of this. So each has its own blocks of the disk: they can be freed, and a torn write
/// can't damage a neighbour.
const ALIGN_BYTES: u32 = 4096;

pub(crate) fn pack_directory(directory: &Path) -> PathBuf {
    directory.join("packs")
}
pub(crate) fn pack_path(directory: &Path, pack: u64) -> PathBuf {
    pack_directory(directory).join(format!("{pack:x}"))
}

/// The numbers of the packs on a disk.
pub(crate) fn list_packs(files: &dyn Files, directory: &Path) -> io::Result<Vec<u64>> {
    let names = match files.list(&pack_directory(directory)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names?,
    };
    let number =
        |name: &String| u64::from_str_radix(name, 16).ok().filter(|pack| format!("{pack:x}") == *name);
    Ok(names.iter().filter_map(number).collect())
}

/// The packs of one disk.
pub(crate) struct Packs {
    /// Whether the disk has a format that may have packs.
    is_allowed: AtomicBool,
    /// Held only briefly, never while waiting for the disk or another lock.
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    /// The first free place of the pack that is being filled.
    next: Option<PackPlace>,
    /// For each pack, how many need it: its replicas, a running sync, and `next`.
    users: BTreeMap<u64, u64>,
    unsynced: BTreeSet<u64>,
}

impl Packs {
    /// `places` has the place of each packed replica.
    pub(crate) fn new(is_allowed: bool, places: impl Iterator<Item = PackPlace>) -> Self {
        let mut usage = Usage::default();
        places.for_each(|place| *usage.users.entry(place.pack).or_default() += 1);
        Self { is_allowed: is_allowed.into(), usage: Mutex::new(usage) }
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.is_allowed.load(Ordering::Acquire)
    }
    pub(crate) fn allow(&self) {
        self.is_allowed.store(true, Ordering::Release);
    }
}

impl Disk {
    /// Writes a content to a new place, into the page cache. The caller logs it, or frees the place.
    pub(crate) fn write_to_pack(&self, data: &[u8], length: u32) -> Result<PackPlace> {
        let bytes = length.next_multiple_of(ALIGN_BYTES);
        self.reserve_space(bytes.into())?;
        let (place, full) = {
            let mut usage = self.packs.usage.lock();
            let full = usage.next.take_if(|next| next.offset + bytes > PACK_BYTES);
            let place = usage.next.unwrap_or_else(|| PackPlace { pack: self.next_generation(), offset: 0 });
            *usage.users.entry(place.pack).or_insert(1) += 1;
            usage.next = Some(PackPlace { offset: place.offset + bytes, ..place });
            (place, full)
        };
        let written = self.quick.run(|| {
            full.map_or(Ok(()), |full| self.release_pack(full.pack))?;
            let pack = self.open_file(&pack_path(&self.directory, place.pack), Open::Create);
            let written = pack.and_then(|pack| pack.write_at(data, place.offset.into()));
            written.map_err(|error| self.stop_disk_unless_full("writing a pack", &error))
        });
        if let Err(error) = written {
            self.quick.run(|| self.free_place(place, length))?;
            return Err(error);
        }
        self.packs.usage.lock().unsynced.insert(place.pack);
        Ok(place)
    }

    pub(crate) fn open_pack(&self, pack: u64) -> io::Result<Arc<dyn File>> {
        self.open_file(&pack_path(&self.directory, pack), Open::Existing)
    }

    /// Gives the space of a content back. No durable record may name its place any more.
    pub(crate) fn free_place(&self, place: PackPlace, length: u32) -> Result<()> {
        let bytes = length.next_multiple_of(ALIGN_BYTES).into();
        if let Err(error) =
            self.open_pack(place.pack).and_then(|pack| pack.punch_hole(place.offset.into(), bytes))
        {
            tracing::debug!(%error, "could not make a hole in a pack: the space is freed with the whole pack");
        }
        self.release_pack(place.pack)
    }

    fn release_pack(&self, pack: u64) -> Result<()> {
        let mut usage = self.packs.usage.lock();
        let Some(users) = usage.users.get_mut(&pack) else { return Ok(()) };
        *users -= 1;
        if *users > 0 {
            return Ok(());
        }
        usage.users.remove(&pack);
        usage.unsynced.remove(&pack);
        drop(usage);
        self.remove_file(&pack_path(&self.directory, pack))
    }

    /// Makes all that was written to packs durable, with their names. Only checkpoints call this, one at a time.
    pub(crate) fn sync_packs(&self) -> Result<()> {
        let packs = {
            let mut usage = self.packs.usage.lock();
            let packs = std::mem::take(&mut usage.unsynced);
            packs.iter().for_each(|pack| *usage.users.entry(*pack).or_default() += 1);
            packs
        };
        if packs.is_empty() {
            return Ok(());
        }
        let sync = |pack: &u64| {
            let file = self
                .open_pack(*pack)
                .map_err(|error| self.stop_disk_unless_out_of_fds("opening a pack", &error))?;
            file.sync_data().map_err(|error| self.fail("syncing a pack", &error))
        };
        let synced = packs.iter().try_for_each(sync).and_then(|()| {
            let synced = self.files.sync_directory(&pack_directory(&self.directory));
            synced.map_err(|error| self.stop_disk_unless_out_of_fds("syncing a directory", &error))
        });
        if synced.is_err() {
            self.packs.usage.lock().unsynced.extend(&packs);
        }
        packs.iter().try_for_each(|pack| self.release_pack(*pack)).and(synced)
    }

    /// Moves a replica from its pack to a file of its own, durably. Waits for the disk.
    pub(crate) fn unpack(&self, chunk: &Arc<Chunk>) -> Result<()> {
        let bytes = chunk.state.lock().meta.content.encoded_bytes() + SMALL_RECORD_BYTES;
        let mut permit = self.log.reserve(bytes)?;
        let mut state = chunk.state.lock();
        let Some(place) = state.meta.packed.filter(|_| !state.removed) else { return Ok(()) };
        let data = read::read_verified_blocks(self, chunk, &state, 0..1).inspect_err(|error| {
            if matches!(error, Error::Corrupt { .. }) {
                read::mark_corrupt(self, chunk, &mut state);
            }
        })?;
        let length = state.length();
        let file = ReplacementFile::create(self, chunk.handle, length)?;
        if let Err(error) = file.write(self, 0, &data).and_then(|()| file.sync(self)) {
            return self.remove_file(&file.path).and(Err(error));
        }
        state.meta.packed = None;
        state.meta.generation = file.generation;
        state.created = true;
        let record = Record::Full { handle: chunk.handle, meta: state.meta.clone() };
        let sequence = self.log_record(chunk, &mut state, &mut permit, &record, AppendOptions::with_sync());
        drop(state);
        // Guard hole_too_early: until this record is durable, a crash leaves the replica in the pack.
        self.log.wait_durable(sequence)?;
        self.free_place(place, length)
    }
}
