//! Takes a replica out of its pack before its first mutation: the bytes in a pack never change.

use std::sync::Arc;

use crate::store::disk::chunk::Chunk;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::formats::records::Record;
use crate::store::log::AppendOptions;
use crate::store::replicas::read::{self, ReadFrom};
use crate::store::replicas::replacement::ReplacementFile;
use crate::store::types::error::Result;

impl Disk {
    /// Moves a replica from its pack to a file of its own, durably. Waits for the disk.
    pub(crate) fn unpack(&self, chunk: &Arc<Chunk>) -> Result<()> {
        let bytes = chunk.state.lock().meta.content.encoded_bytes() + SMALL_RECORD_BYTES;
        let mut permit = self.log.reserve(bytes)?;
        let mut state = chunk.state.lock();
        let Some(place) = state.meta.packed.filter(|_| !state.removed) else { return Ok(()) };
        let data = read::read_locked_blocks(self, chunk, &mut state, 0..1, ReadFrom::Cache)?;
        let length = state.length();
        let mut file = ReplacementFile::create(self, chunk.handle, length)?;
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
