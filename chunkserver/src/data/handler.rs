//! The interface between the data plane and the rules of the chunk protocol.

use std::sync::Arc;

use gfs_proto::access::Gate;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClusterId, RequestId, ServerId, Uuid};
use gfs_proto::{Result, pb};

use super::push_buffer::PushBuffer;
use super::read::ReadPlan;
use super::request::{ApplyRequest, DraftPart, DraftRequest, ExpectedShard, ReadRequest, WriteRequest};

/// Carries out the requests that the data plane receives. All methods may be called concurrently and in any order.
///
/// The future of a method always runs to its end, even if the peer has disconnected. A request's `timeout` is the
/// peer's timeout for the answer, counted from the call.
///
/// A mutation's `payload` is [`gfs_proto::Error::DataUnknown`] if its pushed data has left the buffer, as it does
/// once the mutation is applied. A repeated mutation must still succeed, so look up the request id or serial
/// first, and use `payload?` only for a new mutation.
pub(crate) trait Handler: Send + Sync + 'static {
    /// The cluster and this server's id. Fails with [`gfs_proto::Error::Unavailable`] before the first registration.
    fn identity(&self) -> Result<(ClusterId, ServerId)>;

    fn gate(&self) -> &Gate;

    /// Checks that a chunkserver is a member of a chunk's grant of this version. Never blocks.
    fn check_member(&self, server: Uuid, handle: ChunkHandle, version: ChunkVersion) -> Result<()>;

    /// Handles a client's mutation at the primary: gives it a place in the order, sends it to the members,
    /// and returns when all have applied it.
    fn mutate(
        &self,
        request: WriteRequest,
        payload: Result<Payload>,
    ) -> impl Future<Output = Result<pb::WriteReplyMeta>> + Send;

    /// Applies a mutation that the primary has ordered and sent to this member. The futures of one connection
    /// are first polled in the order in which their frames arrived. Over several connections a later serial
    /// may arrive first and has to wait.
    fn apply(
        &self,
        request: ApplyRequest,
        payload: Result<Payload>,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Stores the content of a new file on this server and the other members. Returns when all have it on their disks.
    fn store_draft(&self, request: DraftRequest, payload: Payload)
    -> impl Future<Output = Result<()>> + Send;

    /// Stores a part of a long draft on this server. If it was the last missing one, returns when the draft is on the disk. This
    /// future is dropped if another server fails.
    fn store_draft_part(
        &self,
        part: DraftPart,
        payload: Payload,
    ) -> impl Future<Output = Result<Option<pb::CompleteDraft>>> + Send;

    /// Notes how long the servers of a chain took to complete a draft, so that the masters can avoid slow ones.
    fn record_draft_times(&self, handle: ChunkHandle, complete: &[pb::CompleteDraft]);

    /// Checks whether this replica may serve a client's read, and plans which bytes are sent from the file and which
    /// from memory, both under the chunk's lock. `None` if all of the data must be read into memory: the caller then
    /// reserves memory and repeats the call with `request.verify` set. The memory for decoding comes from `buffer`.
    fn read(
        &self,
        request: ReadRequest,
        buffer: &Arc<PushBuffer>,
    ) -> impl Future<Output = Result<Option<ReadPlan>>> + Send;

    /// Like `read`, for another chunkserver that reads a shard by its stored handle.
    fn read_shard(&self, request: &ReadRequest, expected: &ExpectedShard) -> Result<Option<ReadPlan>>;

    /// Waits until more than `length` bytes of the chunk are committed, or until waiting makes no sense. This future may
    /// be dropped.
    fn until_longer_than(&self, handle: ChunkHandle, length: u32) -> impl Future<Output = ()> + Send;

    /// Like `read`, but for another chunkserver that copies this replica to become a member of a grant.
    fn fetch(&self, request: ReadRequest) -> impl Future<Output = Result<ReadPlan>> + Send;

    /// Answers a secondary that asks this server, the chunk's active primary, how much of the chunk is committed.
    fn committed_position(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> impl Future<Output = Result<pb::CommittedReplyMeta>> + Send;

    /// Whether a client's request was applied.
    fn request_outcome(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        request: RequestId,
    ) -> impl Future<Output = Result<pb::OutcomeReplyMeta>> + Send;

    /// Fails if the chunk's disk hangs. Requests that wait for the disk then get this error. Never blocks.
    fn check_disk_responds(&self, handle: ChunkHandle) -> Result<()>;

    /// Starts verifying a chunk's checksums in the background, after sending from its file has failed.
    fn schedule_verification(&self, handle: ChunkHandle);
}
