//! The chunks of a disk while it is recovered: what the log says about each, and how much of that its file has.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use gfs_proto::id::{ChunkHandle, ClientId, Serial};
use gfs_proto::size::{BLOCK_BYTES, CHUNK_BYTES_MAX};

use crate::store::disk::chunk::State;
use crate::store::disk::chunk_table::PAGE_CHUNKS;
use crate::store::disk::holes::Holes;
use crate::store::disk::idle_chunk::IdleChunk;
use crate::store::files::File;
use crate::store::formats::checksums;
use crate::store::formats::records::{Change, Meta, PackPlace, Record};
use crate::store::types::content::Content;
use crate::store::types::error::with_retries;

/// Which data is known to have survived the end of the previous process.
#[derive(Clone, Copy)]
pub(super) struct SurvivedData {
    /// Whether bytes that were written but not synced have survived.
    pub(super) page_cache: bool,
    /// Whether the whole log has survived. If not, its last records may be lost. They may have been durable,
    /// and may belong to any chunk.
    pub(super) log: bool,
    /// Whether a durable record is missing for certain.
    pub(super) lacks_record: bool,
}

#[derive(Default)]
pub(super) struct ReplayedChunk {
    pub(super) meta: Meta,
    as_of: u64,
    pub(super) pending: Vec<Change>,
    /// Those of `meta`. Changes that were lost may have written to them.
    pub(super) holes: Holes,
    has_unsynced_acks: bool,
    /// Log records whose data may be missing in the file.
    pub(super) logged: Vec<u64>,
    /// The file was changed or has unsynced bytes.
    pub(super) touched: bool,
    pub(super) created: bool,
    /// The file is missing, too short, or could not be opened.
    pub(super) unreadable: bool,
    /// A record of this chunk is lost, so its later changes can't be applied.
    lacks_record: bool,
}

/// Applies one record. `None` if it is invalid although its checksum matches.
fn replay_record(
    chunks: &mut BTreeMap<ChunkHandle, ReplayedChunk>,
    sequence: u64,
    record: Record,
) -> Option<()> {
    // Ignore a record that a table already includes. Also ignore a record of an unknown chunk: that chunk was deleted
    // later, and a table was written after the deletion.
    let is_behind = |chunk: &&mut ReplayedChunk| chunk.as_of < sequence;
    match record {
        Record::Full { handle, meta } => {
            if chunks.get(&handle).is_none_or(|chunk| chunk.as_of < sequence) {
                let mut replayed = ReplayedChunk::new(meta, sequence);
                if replayed.meta.packed.is_some() {
                    // This record or an earlier one with the same place may have content that is missing in the pack.
                    let earlier =
                        chunks.remove(&handle).filter(|earlier| earlier.meta.packed == replayed.meta.packed);
                    replayed.logged = earlier.map(|earlier| earlier.logged).unwrap_or_default();
                    replayed.logged.push(sequence);
                }
                chunks.insert(handle, replayed);
            }
        }
        Record::Version { handle, version } => {
            if let Some(chunk) = chunks.get_mut(&handle).filter(is_behind) {
                chunk.meta.version = chunk.meta.version.max(version);
            }
        }
        Record::Change(change) => {
            if let Some(chunk) = chunks.get_mut(&change.handle).filter(is_behind) {
                chunk.replay_change(sequence, change)?;
            }
        }
        Record::Synced { handle, through, promised } => {
            if let Some(chunk) = chunks.get_mut(&handle).filter(is_behind) {
                chunk.replay_sync(through, promised);
            }
        }
        Record::Mark { handle, adopted, commit_mark, corrupt } => {
            if let Some(chunk) = chunks.get_mut(&handle).filter(is_behind)
                && chunk.meta.adopted == adopted
            {
                chunk.meta.commit_mark = chunk.meta.commit_mark.max(commit_mark);
                chunk.meta.corrupt = corrupt;
            }
        }
        Record::Delete { handle } => {
            if chunks.get_mut(&handle).filter(is_behind).is_some() {
                chunks.remove(&handle);
            }
        }
        Record::Forget { clients } if clients.is_empty() => {}
        Record::Forget { clients } => {
            chunks.values_mut().filter(is_behind).for_each(|chunk| chunk.forget_clients(&clients))
        }
    }
    Some(())
}

/// The chunks of a disk. Only those that the log names are unpacked all at once.
#[derive(Default)]
pub(super) struct ReplayedChunks {
    pub(super) changed: BTreeMap<ChunkHandle, ReplayedChunk>,
    pub(super) unchanged: BTreeMap<ChunkHandle, IdleChunk>,
    /// The clients whose requests were forgotten, each with the sequence of the last such record.
    forgotten: BTreeMap<ClientId, u64>,
}

impl ReplayedChunks {
    /// `follows_loss` says that an earlier record is missing.
    pub(super) fn replay(&mut self, sequence: u64, record: Record, follows_loss: bool) -> Option<()> {
        match &record {
            Record::Forget { clients } => {
                self.forgotten.extend(clients.iter().map(|client| (*client, sequence)))
            }
            Record::Full { handle, .. }
            | Record::Version { handle, .. }
            | Record::Change(Change { handle, .. })
            | Record::Synced { handle, .. }
            | Record::Mark { handle, .. }
            | Record::Delete { handle } => {
                if let Some(idle) = self.unchanged.remove(handle) {
                    self.changed.insert(*handle, self.unpack(&idle));
                }
                if let Some(chunk) =
                    self.changed.get_mut(handle).filter(|chunk| follows_loss && chunk.as_of < sequence)
                {
                    chunk.lacks_record |= chunk.lacks_one_before(&record);
                }
            }
        }
        replay_record(&mut self.changed, sequence, record)
    }

    /// Whether any mutation was acknowledged before its sync. A disk can lose power while its machine runs on.
    pub(super) fn has_unsynced_acks(&self) -> bool {
        self.changed.values().any(|chunk| chunk.has_unsynced_acks)
            || self.unchanged.values().any(|idle| idle.head().meta.has_unsynced_acks)
    }

    fn unpack(&self, idle: &IdleChunk) -> ReplayedChunk {
        let State { meta, last_sequence, .. } = idle.unpack();
        let mut clients = BTreeSet::new();
        meta.content.requests.collect_clients(ClientId::default(), usize::MAX, &mut clients);
        let is_forgotten =
            |client: &ClientId| self.forgotten.get(client).is_some_and(|sequence| last_sequence < *sequence);
        let mut chunk = ReplayedChunk::new(meta, last_sequence);
        chunk.forget_clients(&clients.into_iter().filter(is_forgotten).collect::<Vec<_>>());
        chunk
    }

    /// The generation and the place in a pack of each chunk.
    pub(super) fn storage(&self) -> impl Iterator<Item = (ChunkHandle, u64, Option<PackPlace>)> {
        let of = |handle: &ChunkHandle, meta: &Meta| (*handle, meta.generation, meta.packed);
        let unchanged = self.unchanged.iter().map(move |(handle, idle)| of(handle, &idle.head().meta));
        self.changed.iter().map(move |(handle, chunk)| of(handle, &chunk.meta)).chain(unchanged)
    }

    pub(super) fn take_page(&mut self) -> Option<Vec<(ChunkHandle, ReplayedChunk)>> {
        let next = || {
            self.changed
                .pop_first()
                .or_else(|| self.unchanged.pop_first().map(|(handle, idle)| (handle, self.unpack(&idle))))
        };
        Some(std::iter::from_fn(next).take(PAGE_CHUNKS).collect::<Vec<_>>()).filter(|page| !page.is_empty())
    }
}

impl ReplayedChunk {
    fn new(meta: Meta, as_of: u64) -> Self {
        Self { has_unsynced_acks: meta.has_unsynced_acks, meta, as_of, ..Self::default() }
    }

    fn forget_clients(&mut self, clients: &[ClientId]) {
        self.meta.content.requests.forget_clients(clients);
        for change in &mut self.pending {
            change.request = change.request.filter(|request| !clients.contains(&request.client));
        }
    }

    /// Whether this record shows that an earlier one of the chunk is missing.
    fn lacks_one_before(&self, record: &Record) -> bool {
        match record {
            Record::Change(change) => {
                !(self.is_followed_by(change) && self.meta.version == self.meta.adopted)
            }
            Record::Synced { through, .. } => *through > self.last_serial(),
            Record::Mark { adopted, commit_mark, .. } => {
                *adopted == self.meta.adopted && *commit_mark > Some(self.last_serial())
            }
            Record::Full { .. } | Record::Version { .. } | Record::Delete { .. } | Record::Forget { .. } => {
                false
            }
        }
    }

    fn last_serial(&self) -> Serial {
        self.pending.last().map_or(self.meta.content.serial, |pending| pending.serial)
    }

    fn is_followed_by(&self, change: &Change) -> bool {
        let follows = change.serial == self.last_serial().next() && change.generation == self.meta.generation;
        let before = self.pending.last().map_or(self.meta.content.length, |pending| pending.chunk_length);
        follows && self.meta.packed.is_none() && is_consistent_change(change, before)
    }

    fn replay_change(&mut self, sequence: u64, change: Change) -> Option<()> {
        if self.lacks_record {
            return Some(());
        }
        if !self.is_followed_by(&change) {
            return None;
        }
        self.has_unsynced_acks |= change.acked_unsynced;
        if !change.in_file && change.length > 0 {
            self.logged.push(sequence);
        }
        if change.in_file || !self.pending.is_empty() {
            self.pending.push(change);
        } else {
            self.apply(&change);
        }
        Some(())
    }

    fn apply(&mut self, change: &Change) {
        self.holes.apply(change, self.meta.content.length);
        self.meta.apply(change);
    }

    fn replay_sync(&mut self, through: Serial, promised: bool) {
        let proven = self.pending.partition_point(|change| change.serial <= through);
        for change in self.pending.drain(..proven).collect::<Vec<_>>() {
            self.apply(&change);
        }
        self.has_unsynced_acks = promised;
    }

    /// Keeps the changes that may not have been synced, up to the first one whose checksums don't match the file,
    /// and drops the rest.
    pub(super) fn keep_valid_changes(
        &mut self,
        handle: ChunkHandle,
        file: Option<&dyn File>,
        survived: SurvivedData,
    ) -> io::Result<()> {
        let pending = self.pending.clone();
        self.touched |= !pending.is_empty() && file.is_some();
        let mut lost = 0;
        let mut kept = Self { meta: self.meta.clone(), holes: self.holes.clone(), ..Self::default() };
        pending.iter().for_each(|change| kept.apply(change));
        if pending.is_empty() || kept.verify_and_rewrite_blocks(&pending, file)? {
            (self.meta, self.holes) = (kept.meta, kept.holes);
        } else {
            // Check the changes one by one, each on a copy of the chunk's metadata. The copy leaves out the request
            // ids: there may be many, and checking blocks doesn't need them.
            let bare = |content: &Content| Content {
                length: content.length,
                block_crcs: content.block_crcs.clone(),
                ..Content::default()
            };
            for (index, change) in pending.iter().enumerate() {
                let meta = Meta { content: bare(&self.meta.content), ..Meta::default() };
                let mut next = Self { meta, holes: self.holes.clone(), ..Self::default() };
                next.apply(change);
                if !next.verify_and_rewrite_blocks(std::slice::from_ref(change), file)? {
                    lost = pending.len() - index;
                    break;
                }
                self.apply(change);
            }
            tracing::info!(%handle, lost, "dropping mutations lost from the page cache: none was acknowledged as synced");
        }
        self.pending.clear();
        self.set_flags(survived, lost > 0);
        Ok(())
    }

    /// For a file that can't be used. Its checksums tell later which blocks it has.
    pub(super) fn keep_changes_unverified(&mut self, survived: SurvivedData) {
        let applied = self.meta.content.serial;
        self.pending
            .iter()
            .filter(|change| change.serial > applied)
            .for_each(|change| self.meta.apply(change));
        self.unreadable = true;
        self.set_flags(survived, false);
    }

    fn set_flags(&mut self, survived: SurvivedData, has_dropped_changes: bool) {
        // Guard power_cut_ignored: acknowledged bytes may have been lost with the page cache.
        self.meta.partial |= self.has_unsynced_acks && (!survived.page_cache || has_dropped_changes);
        self.meta.partial |= self.lacks_record;
        self.meta.has_unsynced_acks = false;
        self.meta.corrupt |= self.unreadable;
        let content = &self.meta.content;
        // Guard restart_is_clean: after a power cut, or if the end of the log is damaged, a committed
        // mutation may be missing without a trace. Then the commit mark proves nothing.
        let complete = survived.page_cache && survived.log && !has_dropped_changes && !self.has_unsynced_acks;
        self.meta.commit_mark = self.meta.commit_mark.filter(|mark| complete && *mark <= content.serial);
    }

    /// Cuts the file to the content's length, clears its holes, and syncs it.
    pub(super) fn cut_and_sync(
        &mut self,
        file: Option<&dyn File>,
        has_links: bool,
        survived: SurvivedData,
    ) -> io::Result<()> {
        let length = u64::from(self.meta.content.length);
        match file {
            Some(file) => {
                let found = with_retries(|| file.len())?;
                // Guard shared_file_cut: the further bytes may be those of another replica.
                if found > length && !(has_links && with_retries(|| file.link_count())? > 1) {
                    // The record of these bytes may be the lost one.
                    self.meta.partial |= survived.lacks_record;
                    file.set_len(length)?;
                    self.touched = true;
                }
                if !self.holes.is_empty() {
                    self.meta.partial |= survived.lacks_record && self.holes.have_data_in(file)?;
                    // Guard torn_fill_kept: a change that was lost may have left bytes there.
                    self.holes.clear_in(file)?;
                    self.touched = true;
                }
                // The file is too short: mark the replica as corrupt now, before a reader or the scrubber finds out.
                self.meta.corrupt |= found < length;
                if self.touched {
                    file.sync_all()?;
                }
            }
            None => self.meta.corrupt |= length > 0 && self.meta.packed.is_none(),
        }
        Ok(())
    }

    /// Whether the blocks that these changes touch match their checksums, except for holes. Matching blocks are
    /// written again: after a failed sync the page cache still has them, but the next sync does not write
    /// them to the disk (trap T32). Rewriting equal bytes can't damage what is on the disk.
    fn verify_and_rewrite_blocks(&self, changes: &[Change], file: Option<&dyn File>) -> io::Result<bool> {
        let meta = &self.meta;
        let touched: BTreeSet<u32> = changes
            .iter()
            .flat_map(|change| (change.first_block..).zip(&change.crcs).map(|(block, _)| block))
            .filter(|block| !self.holes.contains(*block))
            .collect();
        let mut buffer = vec![0; BLOCK_BYTES as usize];
        for index in touched {
            let crc = meta.content.block_crcs.get(index as usize);
            let (Some(file), Some(crc)) = (file, crc) else { return Ok(false) };
            let bytes = &mut buffer[..checksums::block_length(index, meta.content.length) as usize];
            let read = with_retries(|| file.read_at(bytes, checksums::start_of(index).into()))?;
            if read < bytes.len() || crc32fast::hash(bytes) != *crc {
                return Ok(false);
            }
            // Don't rewrite a block of zeros, except the last one: it may take no disk space yet.
            let is_last = checksums::start_of(index) + checksums::block_length(index, meta.content.length)
                == meta.content.length;
            if is_last || bytes.iter().any(|byte| *byte != 0) {
                file.write_at(bytes, checksums::start_of(index).into())?;
            }
        }
        Ok(true)
    }
}

/// Whether a chunk of `before` bytes has exactly one checksum for each of its blocks after `change`.
fn is_consistent_change(change: &Change, before: u32) -> bool {
    let [here, wanted] = [before, change.chunk_length].map(|length| u64::from(length.div_ceil(BLOCK_BYTES)));
    let end = u64::from(change.first_block) + change.crcs.len() as u64;
    let reached = if change.crcs.is_empty() { here } else { here.max(end) };
    (before..=CHUNK_BYTES_MAX).contains(&change.chunk_length)
        && u64::from(change.first_block) <= here
        && reached == wanted
        && u64::from(change.offset) + u64::from(change.length) <= u64::from(change.chunk_length)
}
