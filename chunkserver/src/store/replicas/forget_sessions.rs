//! Forgets the requests of expired sessions (decision 0012).

use std::collections::BTreeSet;
use std::sync::Arc;

use gfs_proto::id::{ChunkHandle, ClientId};

use crate::store::disk::chunk::Chunk;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::formats::records::Record;
use crate::store::log::AppendOptions;
use crate::store::types::error::Result;

/// Maximum number of sessions in one log record, so that records stay small.
const FORGET_CLIENTS_MAX: usize = 1024;

/// Forgets the requests of these clients on one disk, and adds the chunks that had such requests to `changed`.
pub(crate) fn forget_requests(
    disk: &Disk,
    clients: &[ClientId],
    changed: &mut BTreeSet<ChunkHandle>,
) -> Result<()> {
    for some in clients.chunks(FORGET_CLIENTS_MAX) {
        let mut permit = disk.log.reserve(8 * some.len() + SMALL_RECORD_BYTES)?;
        // Forget the requests in memory first, then log that. In the other order, a checkpoint in between could
        // save the requests and discard the log record that forgets them.
        let mut any = false;
        let mut forget = |chunk: Arc<Chunk>| {
            let mut state = chunk.state.lock();
            // Skip a removed chunk: inserting it into `dirty` could replace a new chunk with the same handle.
            if !state.removed && state.meta.content.requests.forget_clients(some) {
                disk.dirty.lock().insert(chunk.handle, chunk.clone());
                changed.insert(chunk.handle);
                any = true;
            }
        };
        // A chunk that is loaded just now keeps the requests until a later call.

        let loaded = disk.chunks.read().loaded();
        loaded.into_iter().for_each(&mut forget);
        for client in some {
            let next_page =
                || Some(disk.chunks.read().idle_chunks_of(*client)).filter(|page| !page.is_empty());
            std::iter::from_fn(next_page)
                .flatten()
                .filter_map(|handle| disk.chunk(handle))
                .for_each(&mut forget);
        }
        if any {
            let record = Record::Forget { clients: some.to_vec() }.encode();
            disk.log.append(&mut permit, record, AppendOptions::without_sync());
        }
    }
    Ok(())
}
