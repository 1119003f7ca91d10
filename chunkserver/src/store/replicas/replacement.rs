//! New storage for the whole content of a replica, which no log record names yet: a file, or a place in a pack. The
//! replica keeps its old storage while this one is written.
//!
//! A file takes no more space than it must: pages of zeros stay holes, and it may share the file of another replica for as long as
//! their bytes are equal.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use gfs_proto::id::ChunkHandle;
use gfs_proto::size::PAGE_BYTES;

use crate::store::disk::chunk::{LentBlocks, State};
use crate::store::disk::early_sync::EarlySync;
use crate::store::disk::free_space::Reservation;
use crate::store::disk::pack::Occupant;
use crate::store::disk::sharing::Sharing;
use crate::store::disk::state::Disk;
use crate::store::files::{File, Open};
use crate::store::formats::records::PackPlace;
use crate::store::log::AppendOptions;
use crate::store::replicas::shared_files::Link;
use crate::store::types::error::Result;

pub(crate) enum Replacement {
    File(ReplacementFile),
    /// The place and the content are known after the write.
    Packed {
        occupant: Occupant,
        place: Option<PackPlace>,
        data: Bytes,
    },
}

impl Replacement {
    /// Fails if the disk has no space for `length` bytes.
    pub(crate) fn create(disk: &Disk, handle: ChunkHandle, length: u32) -> Result<Self> {
        if !disk.packs.accepts(length) {
            return ReplacementFile::create(disk, handle, length).map(Self::File);
        }
        disk.check_space_for(handle, length.into())?;
        Ok(Self::Packed { occupant: Occupant { handle, length }, place: None, data: Bytes::new() })
    }

    /// Writes whole blocks, each of them once.
    pub(crate) fn write(&mut self, disk: &Disk, offset: u32, blocks: &[u8]) -> Result<()> {
        match self {
            Self::File(file) => file.write(disk, offset, blocks),
            Self::Packed { occupant, place, data } => {
                assert!(place.is_none() && blocks.len() == occupant.length as usize);
                *place = Some(disk.write_to_pack(*occupant, blocks, Reservation::Replica)?);
                *data = Bytes::copy_from_slice(blocks);
                Ok(())
            }
        }
    }

    /// Begins to write these bytes of a file to the disk, and doesn't wait for that.
    pub(crate) fn start_writeback(&self, offset: u32, bytes: usize) {
        if let Self::File(file) = self {
            file.file.start_writeback(offset.into(), bytes as u64);
        }
    }

    /// Counts written bytes, and begins an early sync of the file if one is due.
    pub(crate) fn sync_early_if_due(&self, disk: &Disk, handle: ChunkHandle, bytes: usize) {
        let is_file = matches!(self, Self::File(_));
        if is_file && disk.work.early_syncs.lock().record_write(handle, bytes) == EarlySync::Now {
            self.sync_early(disk);
        }
    }

    /// Begins a sync of a file, and doesn't wait for it.
    pub(crate) fn sync_early(&self, disk: &Disk) {
        if let Self::File(file) = self {
            disk.work.queue_early_sync_staged(file.file.clone());
        }
    }

    /// Makes a file durable. A packed content becomes durable with its record.
    pub(crate) fn sync(&self, disk: &Disk) -> Result<()> {
        match self {
            Self::File(file) => file.sync(disk),
            Self::Packed { .. } => Ok(()),
        }
    }

    /// The options of the record that names this storage.
    pub(crate) fn append_options(&self) -> AppendOptions {
        match self {
            Self::File(_) => AppendOptions::with_sync(),
            Self::Packed { data, .. } => AppendOptions { data: data.clone(), ..AppendOptions::with_sync() },
        }
    }

    /// Makes this the storage of a replica. The caller logs the replica's metadata with [`Self::append_options`].
    pub(crate) fn install(&self, disk: &Disk, state: &mut State) {
        state.lent_blocks = LentBlocks::None;
        (state.sharing, state.needs_truncation) = (Sharing::Unknown, false);
        state.writes_synced = state.writes;
        match self {
            Self::File(file) => {
                if let Some(link) = &file.link {
                    state.lent_blocks = link.lent_blocks.clone();
                }
                state.meta.packed = None;
                state.meta.generation = file.generation;
                state.created = true;
                state.name_change = file.name_change;
            }
            Self::Packed { place, .. } => {
                state.meta.packed = *place;
                // A start removes a file of the old generation, if a crash has left one.
                state.meta.generation = disk.next_generation();
                state.created = false;
            }
        }
    }

    /// Frees the storage, which was not installed.
    pub(crate) fn discard(&self, disk: &Disk) -> Result<()> {
        match self {
            Self::File(file) => {
                let removed = disk.remove_file(&file.path);
                // This frees what was added to the end of the shared file.
                file.link.iter().for_each(|link| disk.footprints.measure_soon(link.source));
                removed
            }
            Self::Packed { occupant, place, .. } => {
                place.map_or(Ok(()), |place| disk.free_place(place, occupant.length))
            }
        }
    }
}

pub(crate) struct ReplacementFile {
    pub(crate) generation: u64,
    pub(crate) path: PathBuf,
    handle: ChunkHandle,
    name_change: u64,
    file: Arc<dyn File>,
    /// The end of the bytes that this replica has so far.
    written: u32,
    /// Set while the file is that of another replica, too. Its length includes what this one has appended.
    link: Option<Link>,
}

impl ReplacementFile {
    /// Fails if the disk has no space for a file with `data_bytes` outside its holes.
    pub(crate) fn create(disk: &Disk, handle: ChunkHandle, data_bytes: u32) -> Result<Self> {
        disk.check_space_for(handle, data_bytes.into())?;
        disk.check_inodes(Reservation::Replica)?;
        Self::open(disk, handle, disk.next_generation(), Open::Create)
    }

    pub(super) fn in_shared_file(disk: &Disk, handle: ChunkHandle, link: Link) -> Result<Self> {
        match Self::open(disk, handle, link.generation, Open::Existing) {
            Ok(file) => Ok(Self { link: Some(link), ..file }),
            Err(error) => disk.remove_file(&disk.path_of(handle, link.generation)).and(Err(error)),
        }
    }

    fn open(disk: &Disk, handle: ChunkHandle, generation: u64, how: Open) -> Result<Self> {
        let path = disk.path_of(handle, generation);
        let file = disk.open_file(&path, how);
        let file = file.map_err(|error| disk.handle_write_error("creating a chunk", &error))?;
        Ok(Self {
            generation,
            path,
            handle,
            name_change: disk.count_name_change(),
            file,
            written: 0,
            link: None,
        })
    }

    pub(crate) fn write(&mut self, disk: &Disk, offset: u32, data: &[u8]) -> Result<()> {
        let end = offset.saturating_add(u32::try_from(data.len()).unwrap_or(u32::MAX));
        if self.link.is_some() && !self.write_to_shared_file(disk, offset..end, data)? {
            self.take_own_file(disk)?;
        }
        if self.link.is_none() {
            // Zeros must really be written where they replace other bytes.
            let (again, new) = data.split_at(data.len().min(self.written.saturating_sub(offset) as usize));
            if !is_zero(again) || !self.has_bytes(disk, offset, again)? {
                disk.reserve_space_for(self.handle, again.len() as u64)?;
                self.file.write_at(again, offset.into()).map_err(|error| write_error(disk, &error))?;
            }
            self.extend(disk, offset.max(self.written).min(end)..end, new)?;
        }
        self.written = self.written.max(end);
        Ok(())
    }

    /// Writes past the end of the file.
    fn extend(&self, disk: &Disk, range: Range<u32>, data: &[u8]) -> Result<()> {
        let mut reached = 0;
        for run in runs_of_data(data) {
            // Reserve space piece by piece, not once at the start: otherwise parallel copies would each see the same free space,
            // and together overfill the disk (trap T34).
            disk.reserve_space_for(self.handle, run.len() as u64)?;
            let written = self.file.write_at(&data[run.clone()], u64::from(range.start) + run.start as u64);
            written.map_err(|error| write_error(disk, &error))?;
            reached = run.end;
        }
        if reached < data.len() {
            self.file.set_len(range.end.into()).map_err(|error| write_error(disk, &error))?;
        }
        Ok(())
    }

    /// Returns false, and changes nothing, unless the shared file has these bytes or can get them at its end.
    fn write_to_shared_file(&mut self, disk: &Disk, range: Range<u32>, data: &[u8]) -> Result<bool> {
        let Some(stable) = self.link.as_ref().map(|link| link.length) else { return Ok(false) };
        let (present, new) = data.split_at(data.len().min(stable.saturating_sub(range.start) as usize));
        if range.start > stable || !self.has_bytes(disk, range.start, present)? {
            return Ok(false);
        }
        if !new.is_empty() {
            // Guard shared_bytes_changed: further bytes of the file belong to another replica.
            let _turn = disk.shared_files.turn.lock();
            if self.file.len().map_err(|error| disk.handle_error("examining a chunk file", &error))?
                != u64::from(stable)
            {
                return Ok(false);
            }
            self.extend(disk, stable..range.end, new)?;
            self.link.iter_mut().for_each(|link| link.length = range.end);
        }
        Ok(true)
    }

    fn has_bytes(&self, disk: &Disk, offset: u32, data: &[u8]) -> Result<bool> {
        if data.is_empty() {
            return Ok(true);
        }
        let mut found = vec![0; data.len()];
        let read = self.file.read_at(&mut found, offset.into());
        Ok(read.map_err(|error| disk.handle_error("reading a chunk", &error))? == data.len() && found == data)
    }

    /// Ends the sharing, because the replicas differ.
    fn take_own_file(&mut self, disk: &Disk) -> Result<()> {
        let own = Self { written: self.written, ..Self::create(disk, self.handle, self.written)? };
        if let Err(error) = disk.copy_file(&*self.file, &own.path, self.written) {
            return disk.remove_file(&own.path).and(Err(write_error(disk, &error)));
        }
        Replacement::File(std::mem::replace(self, own)).discard(disk)
    }

    /// Makes the file and its name durable.
    pub(crate) fn sync(&self, disk: &Disk) -> Result<()> {
        self.file.sync_all().map_err(|error| disk.fail("syncing a chunk", &error))?;
        disk.sync_chunk_directory(self.name_change)
    }
}

fn write_error(disk: &Disk, error: &io::Error) -> crate::store::Error {
    disk.handle_write_error("writing a chunk", error)
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];
    bytes.chunks(ZEROS.len()).all(|page| *page == ZEROS[..page.len()])
}

/// The ranges between the pages of zeros.
pub(super) fn runs_of_data(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut pages = bytes.chunks(PAGE_BYTES as usize).map(is_zero).enumerate();
    std::iter::from_fn(move || {
        let (first, _) = pages.find(|(_, is_zero)| !is_zero)?;
        let end =
            pages.find(|(_, is_zero)| *is_zero).map_or(bytes.len(), |(page, _)| page * PAGE_BYTES as usize);
        Some(first * PAGE_BYTES as usize..end)
    })
}
