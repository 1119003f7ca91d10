//! Connects the data plane to the code that serves its requests.

use std::sync::Arc;

use gfs_proto::access::Gate;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClusterId, RequestId, ServerId, Uuid};
use gfs_proto::{Error, Result, pb};

use crate::data::{ApplyRequest, DraftRequest, Handler, ReadPlan, ReadRequest, WriteRequest};
use crate::state::server::Chunkserver;

/// Serves the requests of the data plane from this server's replicas.
#[derive(Debug)]
pub(crate) struct ReplicaHandler(pub(crate) Arc<Chunkserver>);

impl Handler for ReplicaHandler {
    fn identity(&self) -> Result<(ClusterId, ServerId)> {
        self.0.identity()
    }

    fn gate(&self) -> &Gate {
        &self.0.gate
    }

    fn check_member(&self, server: Uuid, handle: ChunkHandle, version: ChunkVersion) -> Result<()> {
        self.0.find_chunk(handle).ok_or(Error::NoSuchChunk { handle })?.check_member(server, version)
    }

    async fn mutate(&self, request: WriteRequest, payload: Result<Payload>) -> Result<pb::WriteReplyMeta> {
        self.0.traffic.count_written(request.length.into());
        self.0.run_with_request_metrics("write", self.0.mutate_chunk(request, payload)).await
    }

    async fn apply(&self, request: ApplyRequest, payload: Result<Payload>) -> Result<()> {
        self.0.run_with_request_metrics("apply", self.0.apply_ordered(request, payload)).await
    }

    async fn store_draft(&self, request: DraftRequest, payload: Payload) -> Result<()> {
        if !request.is_from_member {
            self.0.traffic.count_written(payload.bytes.len() as u64);
        }
        self.0.run_with_request_metrics("draft", self.0.store_and_replicate_draft(&request, &payload)).await
    }

    async fn read(&self, request: ReadRequest) -> Result<Option<ReadPlan>> {
        let plan = self.0.run_with_request_metrics("read", self.0.read_chunk(&request)).await;
        if let Ok(Some(plan)) = &plan {
            self.0
                .traffic
                .count_read(request.length.min(plan.committed_length.saturating_sub(request.offset)).into());
        }
        plan
    }

    async fn fetch(&self, request: ReadRequest) -> Result<ReadPlan> {
        self.0.fetch_chunk(&request)
    }

    async fn committed_position(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Result<pb::CommittedReplyMeta> {
        self.0.committed_position(handle, version)
    }

    async fn request_outcome(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        request: RequestId,
    ) -> Result<pb::OutcomeReplyMeta> {
        self.0.request_outcome(handle, version, request).await
    }

    fn check_disk_responds(&self, handle: ChunkHandle) -> Result<()> {
        self.0.check_disk_responds(handle)
    }

    fn schedule_verification(&self, handle: ChunkHandle) {
        let server = self.0.clone();
        self.0.environment.workers.start(move || {
            if let Err(error) = server.verify_and_mark_if_corrupt(handle) {
                tracing::debug!(%handle, %error, "could not verify a chunk");
            }
        });
    }
}
