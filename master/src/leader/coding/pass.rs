//! One pass of the leader over the chunks of all files, and its totals.

use gfs_plan::coding::Wait;
use gfs_proto::coding::Layout;
use gfs_proto::id::{ChunkHandle, ChunkIndex};
use gfs_proto::pb::{CodingOverview, CodingWait};
use gfs_proto::time::Moment;
use gfs_state::lookup::chunk_rows::ChunkRows;
use gfs_state::lookup::read::{self, FileChunk};
use gfs_state::{Rejected, View};

use crate::leader::shared::interfaces::SoftState;

/// Rows of each table in one step. Heartbeats wait while these chunks are judged.
pub(super) const STEP_ROWS: usize = 250;

#[derive(Default)]
pub(super) struct Pass {
    pub(super) begins_at: Moment,
    /// Rules belong to files, and a chunk does not know its files.
    pub(super) next_place: Option<FileChunk>,
    /// The totals come from the table of chunks, so that a shared chunk counts once.
    next_chunk: Option<ChunkHandle>,
    totals: CodingOverview,
    /// Each step reuses the memory of these rows.
    pub(super) buffer: ChunkRows,
}

impl Pass {
    pub(super) fn beginning_at(begins_at: Moment) -> Self {
        let (next_place, next_chunk) = (Some(FileChunk::default()), Some(ChunkHandle::default()));
        Self { begins_at, next_place, next_chunk, ..Self::default() }
    }

    pub(super) fn count_next_chunks(&mut self, view: &dyn View, soft: &SoftState) -> Result<(), Rejected> {
        let Some(from) = self.next_chunk else { return Ok(()) };
        self.next_chunk = self.buffer.read_page(view, from, STEP_ROWS)?;
        soft.with(|cluster, _, _| {
            for chunk in self.buffer.as_slice() {
                let Some(coded) = chunk.coded() else { continue };
                let data_bytes = cluster.servers.data_bytes_of_shards(chunk).unwrap_or(coded.length);
                self.totals.chunks += 1;
                self.totals.bytes += u64::from(coded.length);
                self.totals.stored_bytes +=
                    Layout::new(coded.code, coded.length).stored_bytes_with_holes(data_bytes);
                self.totals.replicated_bytes += u64::from(data_bytes) * u64::from(chunk.goal);
            }
        });
        Ok(())
    }

    pub(super) fn count_wait(&mut self, wait: &Wait) {
        if let Some(known) = self.totals.waiting.iter_mut().find(|known| known.reason == wait.name()) {
            known.chunks += 1;
            return;
        }
        let mut first = CodingWait::default();
        (first.reason, first.text) = (wait.name().to_owned(), wait.to_string());
        (first.chunks, first.blocked) = (1, wait.is_blocked());
        self.totals.waiting.push(first);
    }

    pub(super) fn totals_if_finished(&self) -> Option<CodingOverview> {
        (self.next_place.is_none() && self.next_chunk.is_none()).then(|| {
            let mut totals = self.totals.clone();
            totals.counted = true;
            totals
        })
    }
}

/// Reads the chunks of one step from `cursor` on, and advances it. It is `None` after the last file.
pub(super) fn next_rows(
    view: &dyn View,
    cursor: &mut Option<FileChunk>,
) -> Result<Vec<(FileChunk, ChunkHandle)>, Rejected> {
    let Some(from) = *cursor else { return Ok(Vec::new()) };
    let rows = read::chunks_of_files(view, from, STEP_ROWS)?;
    *cursor =
        rows.get(STEP_ROWS - 1).map(|((file, index), _)| (*file, ChunkIndex::from_raw(index.raw() + 1)));
    Ok(rows)
}
