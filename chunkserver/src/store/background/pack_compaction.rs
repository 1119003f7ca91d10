//! Frees the space of deleted replicas in packs, in the background (docs/develop/decisions/0042). Each round
//!
//! - makes the holes that a crash has missed, or that a copy of the directory has filled, and
//! - moves the replicas out of packs that are at least half empty. Not every filesystem has holes, and Btrfs frees an
//!   extent only when none of it is used.
//!
//! A replica is written to its new place, that pack is synced, and then the log names the place. The old place is
//! freed when this record is durable. So a crash leaves each replica whole in one of the two.

use std::path::PathBuf;
use std::sync::Arc;

use gfs_proto::id::ChunkHandle;

use crate::store::Store;
use crate::store::disk::chunk::Chunk;
use crate::store::disk::free_space::Reservation;
use crate::store::disk::pack::Occupant;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::files::File;
use crate::store::formats::records::{PackPlace, Record};
use crate::store::log::AppendOptions;
use crate::store::replicas::read;
use crate::store::types::error::{Error, Result};

/// When a round has moved this many bytes on a disk, it compacts no further pack, so that clients are hardly slowed down.
const MOVED_BYTES_MAX: u64 = 8 << 20;
/// Maximum number of packs of a disk that one round compacts. Each costs three syncs.
const COMPACTED_MAX: usize = 16;
/// When a round has opened this many packs and made this many holes on a disk, counted together, it opens no further one.
const HOLE_STEPS_MAX: usize = 1024;

/// What one round has done.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CompactionReport {
    /// Packs that were emptied and removed.
    pub packs: u64,
    pub moved_bytes: u64,
    /// Replicas that stay where they are, because their checksum does not match.
    pub corrupt: Vec<ChunkHandle>,
}

/// The packs of one disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PackTotals {
    pub directory: PathBuf,
    pub packs: u64,
    /// The size of the freed places in them. These take no space if the filesystem frees that of holes.
    pub freed_bytes: u64,
}

/// A replica whose content is in two places of a disk's packs.
struct Move {
    chunk: Arc<Chunk>,
    from: PackPlace,
    to: PackPlace,
    length: u32,
}

impl Store {
    pub fn pack_totals(&self) -> Vec<PackTotals> {
        let totals = |disk: &Arc<Disk>| {
            let usage = disk.packs.usage.lock();
            PackTotals {
                directory: disk.directory.clone(),
                packs: usage.pack_count(),
                freed_bytes: usage.freed_bytes(),
            }
        };
        self.inner.disks.iter().map(totals).collect()
    }

    /// Does one round on each disk. A pack in which a place was freed since the last round is left alone.
    pub fn compact_packs(&self) -> CompactionReport {
        let mut report = CompactionReport::default();
        self.responsive_disks().for_each(|disk| do_round(disk, &mut report));
        report
    }

    /// Like [`Self::compact_packs`], for one disk.
    pub(crate) fn compact_packs_of(&self, disk: usize) -> CompactionReport {
        let mut report = CompactionReport::default();
        self.disk_with_time(disk).into_iter().for_each(|disk| do_round(disk, &mut report));
        report
    }
}

fn do_round(disk: &Arc<Disk>, report: &mut CompactionReport) {
    if let Err(error) = make_missing_holes(disk).and_then(|()| compact_disk(disk, report)) {
        tracing::debug!(disk = %disk.name(), %error, "could not compact packs: trying again later");
    }
}

fn make_missing_holes(disk: &Disk) -> Result<()> {
    let mut steps = 0;
    while steps < HOLE_STEPS_MAX {
        let Some(pack) = disk.packs.usage.lock().take_and_hold_lacking_holes() else { break };
        // A pack that can't be opened has damaged replicas, and goes when they are repaired.
        let sizes = disk.open_pack(pack).and_then(|file| Ok((file.len()?, allocated_bytes(&*file))));
        let gaps =
            sizes.map(|(length, allocated)| disk.packs.usage.lock().gaps_to_free(pack, length, allocated));
        steps += 1 + gaps.into_iter().flatten().take_while(|gap| disk.make_hole(pack, gap.clone())).count();
        disk.release_pack(pack)?;
    }
    Ok(())
}

/// The space that a file takes on its disk, if that is known.
fn allocated_bytes(file: &dyn File) -> Option<u64> {
    let blocks = rustix::fs::fstat(file.descriptor()?).ok()?.st_blocks;
    u64::try_from(blocks).ok()?.checked_mul(512)
}

fn compact_disk(disk: &Arc<Disk>, report: &mut CompactionReport) -> Result<()> {
    let sparse = disk.packs.usage.lock().begin_round();
    let limit = report.moved_bytes + MOVED_BYTES_MAX;
    for pack in sparse.into_iter().take(COMPACTED_MAX) {
        if report.moved_bytes >= limit {
            break;
        }
        let Some(places) = disk.packs.usage.lock().begin_compaction(pack) else { continue };
        let moved = move_replicas(disk, &places, report);
        report.packs += u64::from(disk.packs.usage.lock().end_compaction(pack));
        disk.release_pack(pack).and(moved)?;
    }
    Ok(())
}

fn move_replicas(
    disk: &Arc<Disk>,
    places: &[(PackPlace, Occupant)],
    report: &mut CompactionReport,
) -> Result<()> {
    let mut moves = Vec::new();
    let copied = places.iter().try_for_each(|(from, occupant)| {
        match copy_to_new_place(disk, *from, *occupant) {
            Err(Error::Corrupt { handle, .. }) => report.corrupt.push(handle),
            Err(Error::Unreadable { .. }) => {}
            copy => moves.extend(copy?),
        }
        Ok(())
    });
    // Guard moved_unsynced: the records don't have the contents, so these must be durable first.
    let mut outcome =
        copied.and_then(|()| disk.sync_held_packs(&moves.iter().map(|one| one.to.pack).collect()));
    let mut last_sequence = 0;
    let (moved, unused): (Vec<Move>, Vec<Move>) = moves.into_iter().partition(|one| {
        match outcome.clone().and_then(|()| switch_to_new_place(disk, one)) {
            Ok(sequence) => sequence.inspect(|sequence| last_sequence = *sequence).is_some(),
            Err(error) => {
                outcome = Err(error);
                false
            }
        }
    });
    unused.iter().try_for_each(|one| disk.free_place(one.to, one.length))?;
    // Guard hole_too_early: until its record is durable, a crash leaves a replica in the old pack.
    disk.log.wait_durable(last_sequence)?;
    for one in moved {
        report.moved_bytes += u64::from(one.length);
        disk.vacate_place(one.from)?;
    }
    outcome
}

/// Copies a content, verified. `None` if its replica has left the place, or is not there yet.
fn copy_to_new_place(disk: &Arc<Disk>, from: PackPlace, occupant: Occupant) -> Result<Option<Move>> {
    let Occupant { handle, length } = occupant;
    let Some(chunk) = disk.chunk(handle).filter(|chunk| chunk.state.lock().meta.packed == Some(from)) else {
        return Ok(None);
    };
    let data = match read::read(disk, &chunk, 0, length) {
        Err(Error::OutOfRange { .. } | Error::NoSuchChunk { .. }) => return Ok(None),
        read => read?.data,
    };
    let to = disk.write_to_pack(occupant, &data, Reservation::Compaction)?;
    Ok(Some(Move { chunk, from, to, length }))
}

/// Logs the new place, and returns the sequence of the record. `None` if the replica has left the old place. If it is
/// still there, the copy is right: a content never changes in its place, and no replica returns to a place.
fn switch_to_new_place(disk: &Disk, one: &Move) -> Result<Option<u64>> {
    let Move { chunk, from, to, .. } = one;
    let bytes = chunk.state.lock().meta.content.encoded_bytes() + SMALL_RECORD_BYTES;
    let mut permit = disk.log.reserve(bytes)?;
    let mut state = chunk.state.lock();
    if state.removed || state.meta.packed != Some(*from) {
        return Ok(None);
    }
    state.meta.packed = Some(*to);
    let record = Record::Full { handle: chunk.handle, meta: state.meta.clone() };
    Ok(Some(disk.log_record(chunk, &mut state, &mut permit, &record, AppendOptions::with_sync())))
}
