//! New storage for the whole content of a replica, which no log record names yet: a file, or a place in a pack. The
//! replica keeps its old storage while this one is written.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use gfs_proto::id::ChunkHandle;

use crate::store::disk::chunk::{LentBlocks, State};
use crate::store::disk::early_sync::EarlySync;
use crate::store::disk::free_space::Reservation;
use crate::store::disk::pack::Occupant;
use crate::store::disk::state::Disk;
use crate::store::files::{File, Open};
use crate::store::formats::records::PackPlace;
use crate::store::log::AppendOptions;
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
        disk.check_space(length.into())?;
        Ok(Self::Packed { occupant: Occupant { handle, length }, place: None, data: Bytes::new() })
    }

    /// Writes whole blocks, each of them once.
    pub(crate) fn write(&mut self, disk: &Disk, offset: u32, blocks: &[u8]) -> Result<()> {
        match self {
            Self::File(file) => {
                // Reserve space piece by piece, not once at the start: otherwise parallel copies would each see the
                // same free space, and together overfill the disk (trap T34).
                disk.reserve_space(blocks.len() as u64)?;
                file.write(disk, offset, blocks)
            }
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
        let Self::File(file) = self else { return };
        let early_sync = disk.work.early_syncs.lock().record_write(handle, bytes);
        if early_sync == EarlySync::Now {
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
        state.writes_synced = state.writes;
        match self {
            Self::File(file) => {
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
            Self::File(file) => disk.remove_file(&file.path),
            Self::Packed { occupant, place, .. } => {
                place.map_or(Ok(()), |place| disk.free_place(place, occupant.length))
            }
        }
    }
}

pub(crate) struct ReplacementFile {
    pub(crate) generation: u64,
    pub(crate) path: PathBuf,
    name_change: u64,
    file: Arc<dyn File>,
}

impl ReplacementFile {
    /// Fails if the disk has no space for a file of `length` bytes.
    pub(crate) fn create(disk: &Disk, handle: ChunkHandle, length: u32) -> Result<Self> {
        disk.check_space(length.into())?;
        disk.check_inodes(Reservation::Replica)?;
        let generation = disk.next_generation();
        let path = disk.path_of(handle, generation);
        let file = disk.open_file(&path, Open::Create);
        let file = file.map_err(|error| disk.handle_write_error("creating a chunk", &error))?;
        Ok(Self { generation, path, name_change: disk.count_name_change(), file })
    }

    pub(crate) fn write(&self, disk: &Disk, offset: u32, data: &[u8]) -> Result<()> {
        let written = self.file.write_at(data, offset.into());
        written.map_err(|error| disk.handle_write_error("writing a chunk", &error))
    }

    /// Makes the file and its name durable.
    pub(crate) fn sync(&self, disk: &Disk) -> Result<()> {
        self.file.sync_all().map_err(|error| disk.fail("syncing a chunk", &error))?;
        disk.sync_chunk_directory(self.name_change)
    }
}
