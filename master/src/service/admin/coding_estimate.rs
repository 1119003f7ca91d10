//! `gfs fsck --code`: adds up what an erasure code would save, by the rules that choose the chunks to code.

use std::collections::BTreeSet;

use gfs_plan::coding::{ReplicaSpace, Wait, check_worth_coding};
use gfs_proto::coding::{Code, Layout};
use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::{Error, Result, pb};
use gfs_raft::ReadView;
use gfs_state::lookup::read::{self, FileChunk};
use gfs_state::lookup::small_trees;
use gfs_state::{Chunk, Rejected, View};

use super::AdminService;
use super::fsck_scan::SurveyScope;
use super::servers::PAGE_TIME;
use crate::service::messages::attributes::parse_code;

/// Number of chunks in one step. A step locks the soft state, so heartbeats wait for it.
const STEP_CHUNKS: usize = 1024;

struct Estimator {
    code: Code,
    scope: SurveyScope,
    /// No other file can be in the scope. `None` if there are many.
    files: Option<BTreeSet<EntryId>>,
    next: Option<FileChunk>,
    sum: pb::CodingEstimate,
}

/// A chunk of a file, and its length if the file has no holes.
struct FoundChunk {
    chunk: Chunk,
    length_in_file: u32,
}

impl AdminService {
    pub(super) async fn estimate_coding_page(
        &self,
        request: pb::EstimateCodingRequest,
    ) -> Result<pb::EstimateCodingReply> {
        self.context.require_leadership()?;
        let (code, top) = (parse_code(request.code)?, EntryId::from_raw(request.entry));
        let (files, _) = self.context.read_state(None, |view: &ReadView| few_files_at(view, top)).await?;
        if !self.context.soft.has_all_reports()? {
            return Err(Error::unavailable(
                "the chunkservers are still reporting their chunks to the leader: try again in a minute",
            ));
        }
        let after = request.after.unwrap_or_default();
        let next = Some((EntryId::from_raw(after.file), ChunkIndex::from_raw(after.index)));
        let mut estimator = Estimator {
            code,
            scope: SurveyScope::below(top),
            files,
            next,
            sum: pb::CodingEstimate::default(),
        };
        let (clock, chunk_bytes) =
            (&self.context.environment.clock, read::settings(&self.context.view())?.chunk_bytes.raw());
        let began = clock.moment();
        while let Some(from) = estimator.next.filter(|_| clock.moment().since(began) < PAGE_TIME) {
            let found = estimator.read_chunks(&self.context.view(), from, chunk_bytes)?;
            let wall = clock.wall();
            self.context.soft.with(|cluster, _, _| {
                for FoundChunk { chunk, length_in_file } in &found {
                    // Reports lag behind a writer.
                    let is_leased = chunk.lease.as_ref().is_some_and(|lease| lease.expires_at > wall);
                    let length = if is_leased {
                        *length_in_file
                    } else {
                        cluster.servers.chunk_length(chunk).min(*length_in_file)
                    };
                    let space = match cluster.servers.data_bytes_of_shards(chunk) {
                        Some(data_bytes) => Some(ReplicaSpace::unshared(data_bytes)),
                        None => cluster.servers.replica_space(chunk),
                    };
                    estimator.add(chunk, length, space, chunk_bytes);
                }
            });
            tokio::task::yield_now().await;
        }
        let next =
            estimator.next.map(|(file, index)| pb::SurveyCursor { file: file.raw(), index: index.raw() });
        Ok(pb::EstimateCodingReply { estimate: Some(estimator.sum), next })
    }
}

fn few_files_at(view: &dyn View, top: EntryId) -> Result<Option<BTreeSet<EntryId>>, Rejected> {
    if top <= EntryId::ROOT {
        Ok(None)
    } else if read::entry(view, top)?.is_directory() {
        small_trees::files_ever_below(view, top)
    } else {
        Ok(Some(BTreeSet::from([top])))
    }
}

impl Estimator {
    fn read_chunks(
        &mut self,
        view: &dyn View,
        from: FileChunk,
        chunk_bytes: u32,
    ) -> Result<Vec<FoundChunk>, Rejected> {
        let rows = match &self.files {
            Some(files) => small_trees::chunks_of(view, files, from, STEP_CHUNKS)?,
            None => read::chunks_of_files(view, from, STEP_CHUNKS)?,
        };
        self.next = rows
            .get(STEP_CHUNKS - 1)
            .map(|((file, index), _)| (*file, ChunkIndex::from_raw(index.raw() + 1)));
        let mut found = Vec::new();
        for rows in rows.chunk_by(|((one, _), _), ((other, _), _)| one == other) {
            let ((file, _), _) = rows[0];
            let file = read::entry(view, file)?;
            if !self.scope.contains_file(view, &file)? {
                continue;
            }
            for ((_, index), handle) in rows {
                found.push(FoundChunk {
                    chunk: read::chunk(view, *handle)?,
                    length_in_file: file.length_of_chunk(*index, chunk_bytes),
                });
            }
        }
        Ok(found)
    }

    fn add(&mut self, chunk: &Chunk, length: u32, space: Option<ReplicaSpace>, chunk_bytes: u32) {
        let (sum, layout) = (&mut self.sum, Layout::new(self.code, length));
        let ReplicaSpace { data_bytes, own_bytes } = space.unwrap_or(ReplicaSpace::unshared(length));
        let present = chunk.coded().map_or(u64::from(own_bytes) * u64::from(chunk.goal), |coded| {
            Layout::new(coded.code, coded.length).stored_bytes_with_holes(data_bytes)
        });
        let (count, estimated) = match check_worth_coding(layout, space, chunk.goal, chunk_bytes) {
            Ok(()) if chunk.coded().is_none_or(|coded| coded.code != self.code) => {
                (&mut sum.codable_chunks, layout.stored_bytes_with_holes(data_bytes))
            }
            _ if chunk.coded().is_some() => (&mut sum.coded_chunks, present),
            Err(Wait::SaferAsReplicas { .. }) => (&mut sum.safer_chunks, present),
            _ => (&mut sum.short_chunks, present),
        };
        *count += 1;
        let sharers = u64::from(chunk.references.max(1));
        sum.bytes += u64::from(length) / sharers;
        sum.present_bytes += present / sharers;
        sum.estimated_bytes += estimated / sharers;
    }
}
