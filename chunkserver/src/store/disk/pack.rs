//! Packs: files that hold the content of many small replicas, so that these need no files of their own
//! (docs/develop/decisions/0042).
//!
//! A content that arrives whole enters a pack: a draft, or a copy from another server or disk. Its bytes go to the
//! pack's page cache and to the log, and the next checkpoint syncs the pack. They never change there: the first mutation
//! moves the replica to a file of its own. No place in a pack is used twice. A freed one becomes a hole, and a pack
//! without replicas is removed. `background/pack_compaction.rs` frees the space that holes don't.

mod usage;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::free_space::Reservation;
use super::state::Disk;
use crate::store::files::{File, Files, Open};
use crate::store::formats::records::{CONTENT_BYTES_MAX, PackPlace};
use crate::store::paths::{pack_directory, pack_path};
use crate::store::types::error::Result;

pub(crate) use usage::{Occupant, Usage};

/// Size of a full pack.
pub(crate) const PACK_BYTES: u32 = 16 << 20;
/// Contents begin at multiples of this. So each has its own blocks of the disk: they can be freed, and a torn write
/// can't damage a neighbour.
const ALIGN_BYTES: u32 = 4096;
const _: () = assert!(CONTENT_BYTES_MAX <= PACK_BYTES && PACK_BYTES.is_multiple_of(ALIGN_BYTES));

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
    pub(crate) usage: Mutex<Usage>,
}

impl Packs {
    pub(crate) fn new(is_allowed: bool, usage: Usage) -> Self {
        Self { is_allowed: is_allowed.into(), usage: Mutex::new(usage) }
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.is_allowed.load(Ordering::Acquire)
    }
    pub(crate) fn allow(&self) {
        self.is_allowed.store(true, Ordering::Release);
    }
    /// Whether a content of this length goes into a pack.
    pub(crate) fn accepts(&self, length: u32) -> bool {
        (1..=CONTENT_BYTES_MAX).contains(&length) && self.is_allowed()
    }
}

impl Disk {
    /// Writes a content to a new place, into the page cache. The caller logs it, or frees the place.
    pub(crate) fn write_to_pack(
        &self,
        occupant: Occupant,
        data: &[u8],
        reservation: Reservation,
    ) -> Result<PackPlace> {
        match reservation {
            Reservation::Replica => self.reserve_space(occupant.place_bytes().into())?,
            Reservation::Compaction => self.check_space_for_compaction(occupant.place_bytes().into())?,
        }
        let in_open_pack = self.packs.usage.lock().take_place_in_open_pack(occupant);
        let (place, full) = match in_open_pack {
            Some(place) => (place, None),
            None => {
                self.quick.run(|| self.check_inodes(reservation))?;
                self.packs.usage.lock().take_place(occupant, self.next_generation())
            }
        };
        let written = self.quick.run(|| {
            full.map_or(Ok(()), |full| self.release_pack(full))?;
            let pack = self.open_file(&pack_path(&self.directory, place.pack), Open::Create);
            let written = pack.and_then(|pack| pack.write_at(data, place.offset.into()));
            written.map_err(|error| self.handle_write_error("writing a pack file of small chunks", &error))
        });
        if let Err(error) = written {
            self.quick.run(|| self.free_place(place, occupant.length))?;
            return Err(error);
        }
        self.packs.usage.lock().mark_unsynced(place.pack);
        Ok(place)
    }

    pub(crate) fn open_pack(&self, pack: u64) -> io::Result<Arc<dyn File>> {
        self.open_file(&pack_path(&self.directory, pack), Open::Existing)
    }

    /// Gives the space of a content back. No durable record may name its place any more.
    pub(crate) fn free_place(&self, place: PackPlace, length: u32) -> Result<()> {
        let start = u64::from(place.offset);
        self.make_hole(place.pack, start..start + u64::from(length.next_multiple_of(ALIGN_BYTES)));
        self.vacate_place(place)
    }

    /// Like [`Self::free_place`], but makes no hole.
    pub(crate) fn vacate_place(&self, place: PackPlace) -> Result<()> {
        let is_unused = self.packs.usage.lock().vacate(place);
        if is_unused { self.remove_file(&pack_path(&self.directory, place.pack)) } else { Ok(()) }
    }

    /// Returns whether the hole was made.
    pub(crate) fn make_hole(&self, pack: u64, range: Range<u64>) -> bool {
        let made =
            self.open_pack(pack).and_then(|file| file.punch_hole(range.start, range.end - range.start));
        if let Err(error) = &made {
            tracing::debug!(%error, "could not make a hole in a pack: compaction frees the space");
        }
        made.is_ok()
    }

    /// Ends a hold on a pack, and removes the pack if nothing else needs it.
    pub(crate) fn release_pack(&self, pack: u64) -> Result<()> {
        let is_unused = self.packs.usage.lock().release(pack);
        if is_unused { self.remove_file(&pack_path(&self.directory, pack)) } else { Ok(()) }
    }

    /// Makes all that was written to packs durable, with their names. Only checkpoints call this, one at a time.
    pub(crate) fn sync_packs(&self) -> Result<()> {
        let packs = self.packs.usage.lock().take_and_hold_unsynced();
        let synced = self.sync_held_packs(&packs);
        if synced.is_err() {
            packs.iter().for_each(|pack| self.packs.usage.lock().mark_unsynced(*pack));
        }
        packs.iter().try_for_each(|pack| self.release_pack(*pack)).and(synced)
    }

    /// Makes some packs and their names durable. The caller has a hold on each, or a place in it.
    pub(crate) fn sync_held_packs(&self, packs: &BTreeSet<u64>) -> Result<()> {
        if packs.is_empty() {
            return Ok(());
        }
        for pack in packs {
            let file = self
                .open_pack(*pack)
                .map_err(|error| self.handle_error("opening a pack file of small chunks", &error))?;
            file.sync_data().map_err(|error| self.fail("syncing a pack file of small chunks", &error))?;
        }
        let synced = self.files.sync_directory(&pack_directory(&self.directory));
        synced.map_err(|error| self.handle_error("syncing a directory", &error))
    }
}
