//! Connects the data plane to the code that serves its requests.

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::access::Gate;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClusterId, RequestId, ServerId, Uuid};
use gfs_proto::monitor::{REQUEST_ERRORS, REQUEST_SECONDS};
use gfs_proto::{Error, Result, fault, pb};

use super::{coded_read, draft, prefetch, read, waiting_read, write};
use crate::data::{
    ApplyRequest, DraftPart, DraftRequest, ExpectedShard, Handler, PushBuffer, ReadPlan, ReadRequest,
    WriteRequest,
};
use crate::state::groups::Groups;
use crate::state::server::Chunkserver;
use crate::store::ReadFrom;

/// Serves the requests of the data plane from this server's replicas. The greeting is the root group's.
pub(crate) struct ReplicaHandler(pub(crate) Arc<Groups>);

impl ReplicaHandler {
    /// The stored handles of the pieces that may serve a frame with this handle.
    fn pieces_behind(&self, handle: ChunkHandle) -> Vec<ChunkHandle> {
        let owner = self.0.owner_of(handle).filter(|_| !handle.is_shard());
        let shards = owner.map(|owner| owner.serving_shards(handle)).unwrap_or_default();
        if shards.is_empty() {
            vec![handle]
        } else {
            shards.into_iter().map(|shard| shard.stored()).collect()
        }
    }
}

/// Checks and plans a client's read. `None` if it must be repeated with `request.verify`, to read into memory.
async fn read_chunk(
    server: &Chunkserver,
    request: &ReadRequest,
    buffer: &Arc<PushBuffer>,
) -> Result<Option<ReadPlan>> {
    fault::try_reach("replica::read_received").await?;
    let plan = match coded_read::admit_coded_read(server, request)? {
        Some(read) => coded_read::finish_coded_read(server, read, request, buffer).await?,
        None => read::plan_replica_read(server, request).await?,
    };
    fault::reach("replica::before_read_served").await;
    Ok(plan)
}

async fn run_with_request_metrics<T>(
    server: &Chunkserver,
    request: &'static str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let started = server.now();
    let result = work.await;
    let seconds = server.now().since(started).as_secs_f64();
    metrics::histogram!(REQUEST_SECONDS, "request" => request).record(seconds);
    server.shared.traffic.count_call(result.as_ref().is_err_and(Error::is_fault));
    if let Err(error) = &result {
        metrics::counter!(REQUEST_ERRORS, "request" => request, "code" => format!("{:?}", error.grpc_code()))
            .increment(1);
    }
    result
}

impl Handler for ReplicaHandler {
    fn identity(&self) -> Result<(ClusterId, ServerId)> {
        self.0.root.identity()
    }

    fn gate(&self) -> &Gate {
        &self.0.root.gate
    }

    fn check_member(&self, server: Uuid, handle: ChunkHandle, version: ChunkVersion) -> Result<()> {
        let chunk = self.0.for_frame(handle)?.find_chunk(handle);
        chunk.ok_or(Error::NoSuchChunk { handle })?.check_member(server, version)
    }

    async fn mutate(&self, request: WriteRequest, payload: Result<Payload>) -> Result<pb::WriteReplyMeta> {
        let server = self.0.for_frame(request.handle)?;
        server.shared.traffic.count_written(request.length.into());
        run_with_request_metrics(server, "write", write::mutate_chunk(server, request, payload)).await
    }

    async fn apply(&self, request: ApplyRequest, payload: Result<Payload>) -> Result<()> {
        let server = self.0.for_frame(request.handle)?;
        run_with_request_metrics(server, "apply", write::apply_ordered(server, request, payload)).await
    }

    async fn store_draft(&self, request: DraftRequest, payload: Payload) -> Result<()> {
        let server = self.0.for_frame(request.handle)?;
        if !request.is_from_member {
            server.shared.traffic.count_written(payload.bytes.len() as u64);
        }
        run_with_request_metrics(
            server,
            "draft",
            draft::store_and_replicate_draft(server, &request, &payload),
        )
        .await
    }

    async fn store_draft_part(&self, part: DraftPart, payload: Payload) -> Result<Option<pb::CompleteDraft>> {
        let server = self.0.for_frame(part.handle)?;
        if !part.is_from_member {
            server.shared.traffic.count_written(payload.bytes.len() as u64);
        }
        run_with_request_metrics(server, "draft", draft::store_part(server, part, &payload)).await
    }

    fn record_draft_times(&self, handle: ChunkHandle, complete: &[pb::CompleteDraft]) {
        let Ok(server) = self.0.for_frame(handle) else { return };
        let time =
            |it: &pb::CompleteDraft| (ServerId::from_raw(it.server), Duration::from_micros(it.took_us));
        server.paces.record_mutation(&complete.iter().map(time).collect::<Vec<_>>(), server.now());
    }

    async fn read(&self, request: ReadRequest, buffer: &Arc<PushBuffer>) -> Result<Option<ReadPlan>> {
        let server = self.0.for_frame(request.handle)?;
        let plan = run_with_request_metrics(server, "read", read_chunk(server, &request, buffer)).await;
        if let Ok(Some(plan)) = &plan {
            let length = request.length.min(plan.committed_length.saturating_sub(request.offset));
            server.shared.traffic.count_read(length.into());
        }
        plan
    }

    fn read_shard(&self, request: &ReadRequest, expected: &ExpectedShard) -> Result<Option<ReadPlan>> {
        coded_read::read_for_sibling(self.0.for_frame(request.handle)?, request, expected)
    }

    async fn until_longer_than(&self, handle: ChunkHandle, length: u32) {
        if let Ok(server) = self.0.for_frame(handle) {
            waiting_read::until_longer_than(server, handle, length).await;
        }
    }

    async fn fetch(&self, request: ReadRequest) -> Result<ReadPlan> {
        let server = self.0.for_frame(request.handle)?;
        if request.version == ChunkVersion::NONE {
            prefetch::fetch_offered(server, &request)
        } else {
            read::fetch_chunk(server, &request)
        }
    }

    async fn committed_position(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Result<pb::CommittedReplyMeta> {
        read::committed_position(self.0.for_frame(handle)?, handle, version)
    }

    async fn request_outcome(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        request: RequestId,
    ) -> Result<pb::OutcomeReplyMeta> {
        write::request_outcome(self.0.for_frame(handle)?, handle, version, request).await
    }

    fn check_disk_responds(&self, handle: ChunkHandle) -> Result<()> {
        let root = &self.0.root;
        if !root.store.has_hanging_disk() {
            return Ok(());
        }
        let checked =
            self.pieces_behind(handle).into_iter().try_for_each(|piece| root.check_disk_responds(piece));
        checked.map_err(|_| Error::MemberFailed { handle, server: root.own_id() })
    }

    fn schedule_verification(&self, handle: ChunkHandle) {
        let Some(server) = self.0.owner_of(handle).cloned() else { return };
        let pieces = self.pieces_behind(handle);
        self.0.root.environment.workers.start(move || {
            for handle in pieces {
                if let Err(error) = server.verify_replica(handle, ReadFrom::Cache) {
                    tracing::debug!(%handle, %error, "could not verify a chunk");
                }
            }
        });
    }
}
