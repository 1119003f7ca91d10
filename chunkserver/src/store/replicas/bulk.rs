//! A replica stores a version and adopts its content with one log record (docs/develop/protocol.md, Bulk grants). Nothing here waits
//! for the log, so that many replicas share a sync.

use bytes::Bytes;
use gfs_proto::id::{ChunkVersion, Serial};

use super::adopt::check_content;
use super::copy::VersionedChunk;
use super::draft::create_in_pack;
use crate::store::Store;
use crate::store::disk::state::SMALL_RECORD_BYTES;
use crate::store::formats::records::{Meta, Record};
use crate::store::log::AppendOptions;
use crate::store::types::content::{Content, ReplicaState};
use crate::store::types::error::{Error, Result};
use crate::store::types::ticket::{Completion, Ticket};

impl Store {
    /// Raises a replica from the `confirmed` version to a later one, keeps its bytes, and marks them as committed. Fails without a
    /// change if the replica has another version, may lack data, has unsynced writes, or is empty or longer than one block.
    pub(crate) fn keep_content(
        &self,
        VersionedChunk { handle, version }: VersionedChunk,
        confirmed: ChunkVersion,
    ) -> Result<(ReplicaState, Ticket)> {
        let (disk, chunk) = self.find_on_working_disk(handle)?;
        let is_doubted = self.may_lack_last_mutations(handle) || !disk.damaged.of(handle).is_empty();
        let record_bytes = chunk.state.lock().meta.content.encoded_bytes() + SMALL_RECORD_BYTES;
        let mut permit = disk.log.reserve(record_bytes)?;
        let mut state = chunk.state.lock();
        let (here, length) = (state.meta.version, state.length());
        if here != confirmed || version <= here {
            return Err(Error::VersionMismatch { handle, asked: confirmed, here });
        }
        let is_whole = !state.removed && !state.meta.partial && !state.restored && !is_doubted;
        if !is_whole || state.meta.adopted != confirmed || !state.is_at_rest() {
            return Err(Error::BadContent {
                handle,
                what: "this replica may differ from the other replicas, so it must be repaired separately, and not in a batch with other small chunks",
            });
        }
        if state.meta.content.block_crcs.len() != 1 {
            return Err(Error::BadContent {
                handle,
                what: "the chunk has a size that is not allowed when small chunks are copied in a batch",
            });
        }
        let content = std::mem::take(&mut state.meta.content);
        adopt_as_committed(&mut state.meta, version, content);
        state.adoption += 1;
        state.unsynced = false;
        let completion = Completion::default();
        let ticket = Ticket::new(0, length, completion.clone());
        let done = Box::new(move |result| completion.finish(result));
        let options = AppendOptions { done: Some(done), ..AppendOptions::with_sync() };
        let record = Record::Full { handle, meta: state.meta.clone() };
        disk.log_record(&chunk, &mut state, &mut permit, &record, options);
        Ok((state.replica_state(handle), ticket))
    }

    /// Makes a replica in a pack, with a content that is committed. Fails if there is a replica, or the content fits no pack.
    pub(crate) fn join_with_content(
        &self,
        VersionedChunk { handle, version }: VersionedChunk,
        content: Content,
        data: Bytes,
    ) -> Result<(ReplicaState, Ticket)> {
        if let Ok((_, chunk)) = self.find(handle) {
            return Err(Error::VersionMismatch {
                handle,
                asked: version,
                here: chunk.replica_state().version,
            });
        }
        let disk = self.disk_for_new_replica()?;
        check_content(handle, &content, disk.options.chunk_bytes_max.raw())?;
        if !disk.packs.accepts(content.length) || data.len() != content.length as usize {
            return Err(Error::BadContent {
                handle,
                what: "the chunk has a size that is not allowed when small chunks are copied in a batch",
            });
        }
        if content.block_crcs != [crc32fast::hash(&data)] {
            return Err(Error::Corrupt { handle, block: 0 });
        }
        let mut meta = Meta::empty(version, disk.next_generation());
        adopt_as_committed(&mut meta, version, content);
        create_in_pack(disk, handle, meta, data)
    }
}

fn adopt_as_committed(meta: &mut Meta, version: ChunkVersion, content: Content) {
    meta.version = version;
    meta.adopt(version, content);
    meta.commit_mark = Some(Serial::default());
}
