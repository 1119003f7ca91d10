//! The connections of the data plane: greets peers, reads frames and passes them to the [`Handler`].
//!
//! Memory is bounded: by limits on connections, on requests per connection, on payloads in progress, on answers waiting
//! to be sent, and on the buffer for pushed data. At a limit the server stops reading from that connection.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use gfs_proto::access::Mode;
use gfs_proto::access::chunk_token::Challenge;
use gfs_proto::call_log::{self, LoggedFrames};
use gfs_proto::frame::{self, Frame, Head, Kind, Payload};
use gfs_proto::id::{ChunkHandle, DataId};
use gfs_proto::limits::COMMIT_WAIT;
use gfs_proto::link::{GREETING_TIMEOUT, IDLE_CLOSE, Links};
use gfs_proto::net::{Connection, ReadHalf};
use gfs_proto::random::Random;
use gfs_proto::size::{BLOCK_BYTES, PAYLOAD_BYTES_MAX};
use gfs_proto::trace::{self, Backlog, Place, Timing};
use gfs_proto::{Environment, Error, Result, fault, pb};
use tokio::io::BufReader;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::authorization::{Guard, Newcomers, Standing};
use super::connection_limit::{ConnectionLimit, OpenConnection, connections_max};
use super::handler::Handler;
use super::push::{self, Purpose, Push, ReceivedPush};
use super::push_buffer::PushBuffer;
use super::push_limit::{PushAdmission, PushPermit};
use super::read::ReadPlan;
use super::request::{
    DraftPart, ReadRequest, awaited_length, carries_bytes, parse_apply, parse_draft, parse_expected_shard,
    parse_greeting, parse_outcome_request, parse_read, parse_write,
};
use super::send::{self, Answer};
use super::signs_of_life::{REQUESTS_MAX, RequestTracker, StallTimeoutReader};

/// Answers of one connection waiting to be sent.
const ANSWERS_MAX: usize = REQUESTS_MAX;
/// Requests of one connection that wait for a commit. Further ones are answered at once, so that others have room.
pub(super) const WAITS_MAX: usize = REQUESTS_MAX / 2;
/// Memory for payloads from clients. Payloads from chunkservers have a separate budget, so that servers can't
/// deadlock: a client's write holds its memory while it waits for other servers.
const CLIENT_PAYLOAD_BYTES: usize = 64 << 20;
/// Memory for payloads of mutations from primaries.
const MEMBER_PAYLOAD_BYTES: usize = 64 << 20;
// Otherwise the largest frame would wait for memory for ever.
const _: () = assert!(
    CLIENT_PAYLOAD_BYTES >= PAYLOAD_BYTES_MAX as usize && MEMBER_PAYLOAD_BYTES >= PAYLOAD_BYTES_MAX as usize
);
/// Memory for answers to all clients together. The same amount again is reserved for chunkservers, so that
/// slow clients never delay them.
const ANSWER_BYTES: usize = 64 << 20;
/// Memory for answers on one connection, so that a few slow readers can't hold all of it.
const CONNECTION_ANSWER_BYTES: usize = PAYLOAD_BYTES_MAX as usize;
const _: () = assert!(CONNECTION_ANSWER_BYTES <= ANSWER_BYTES);
/// The memory semaphores count pages of this size, not bytes, so that the limits fit their counters.
const PAGE_BYTES: usize = 4096;
/// A connection without requests is closed after this long; our own clients close it much earlier.
const IDLE_MAX: Duration = Duration::from_secs(5 * IDLE_CLOSE.as_secs());
/// Minimum deadline, in milliseconds, for requests of a peer that gets signs of life (a "still working" frame
/// every second). That peer keeps waiting as long as these frames arrive.
const TIMEOUT_MS: u32 = 60_000;
/// How long a client's push may wait for its turn and for room in the buffer.
const CLIENT_PUSH_WAIT: Duration = Duration::from_secs(60);
/// How long a push that another chunkserver forwards may wait. Short, because it delays other requests on its
/// connection.
const MEMBER_PUSH_WAIT: Duration = Duration::from_secs(5);
/// How long a push may wait if its client is too old to understand signs of life: it gives up after five seconds.
const OLD_CLIENT_PUSH_WAIT: Duration = Duration::from_secs(2);
/// Size of the read buffer: room for several small requests. Payload bytes that land in this buffer have to be
/// copied once more, so a larger one would cost time.
const READ_AHEAD_BYTES: usize = 16 * 1024;

pub(crate) struct DataPlane<H> {
    handler: Arc<H>,
    links: Links,
    random: Arc<dyn Random>,
    newcomers: Newcomers,
    buffer: Arc<PushBuffer>,
    admission: PushAdmission,
    connections: ConnectionLimit,
    client_payloads: Arc<Semaphore>,
    member_payloads: Arc<Semaphore>,
    client_answers: Arc<Semaphore>,
    member_answers: Arc<Semaphore>,
}

/// State shared by the requests of one connection.
struct PeerState {
    /// Whether the peer says that it is a chunkserver. In a secured cluster, the [`Guard`] then requires a certificate.
    is_member: bool,
    signs: Arc<RequestTracker>,
    answers: mpsc::Sender<Answer>,
    answer_bytes: Arc<Semaphore>,
    waits: Semaphore,
    logged: Option<LoggedFrames>,
}

impl<H: Handler> DataPlane<H> {
    pub(crate) fn new(
        environment: &Environment,
        handler: Arc<H>,
        links: Links,
        buffer_bytes: usize,
    ) -> Arc<Self> {
        let bytes = |bytes: usize| Arc::new(Semaphore::new(bytes / PAGE_BYTES));
        Arc::new(Self {
            handler,
            links,
            random: environment.random.clone(),
            newcomers: Newcomers::default(),
            buffer: PushBuffer::new(environment.clock.clone(), buffer_bytes),
            admission: PushAdmission::new(),
            connections: ConnectionLimit::new(connections_max()),
            client_payloads: bytes(CLIENT_PAYLOAD_BYTES),
            member_payloads: bytes(MEMBER_PAYLOAD_BYTES),
            client_answers: bytes(ANSWER_BYTES),
            member_answers: bytes(ANSWER_BYTES),
        })
    }

    /// The buffer for pushed data. Call [`PushBuffer::drop_expired`] periodically.
    pub(crate) fn buffer(&self) -> &Arc<PushBuffer> {
        &self.buffer
    }

    /// Serves one connection that began with [`frame::MAGIC`], until it closes or `stop` is cancelled.
    pub(crate) async fn serve(self: Arc<Self>, mut connection: Connection, stop: CancellationToken) {
        let peer = connection.peer();
        let (stop, standing) = (stop.child_token(), Standing::default());
        let newcomer = (self.handler.gate().mode() == Mode::Closed).then(|| self.newcomers.add(&stop));
        let challenge = Challenge(self.random.bits128());
        let mut guard = Guard::new(&*self.handler, &connection, challenge, &standing, newcomer);
        let greeting = tokio::time::timeout(GREETING_TIMEOUT, answer_greeting(&mut connection, &mut guard));
        let Some(greeting) = stop.run_until_cancelled(greeting).await else { return };
        let hello = match greeting.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(Some(hello)) => hello,
            Ok(None) => return,
            Err(error) => {
                tracing::info!(?peer, %error, "closed a data connection: no valid greeting arrived");
                return;
            }
        };
        if hello.signs_of_life {
            connection.raise_tcp_timeout();
        }
        let is_member = hello.from != 0;
        let signs = RequestTracker::new(hello.signs_of_life);
        let Some(_admitted) = self.connections.admit(OpenConnection {
            is_member,
            requests: signs.clone(),
            close: stop.clone(),
        }) else {
            gfs_proto::monitor::count_refused_connection();
            tracing::warn!(?peer, "too many busy data connections: closing a new one");
            return;
        };
        let (reader, writer) = connection.split();
        let (answers, ready) = mpsc::channel(ANSWERS_MAX);
        let answer_bytes = Arc::new(Semaphore::new(CONNECTION_ANSWER_BYTES / PAGE_BYTES));
        // A separate task: signs of life must go out while the reading task waits for a disk.
        let sending = tokio::spawn(send::send_answers(self.handler.clone(), writer, ready, signs.clone()));
        let sending = AbortOnDropHandle::new(sending);
        let logged = call_log::running().map(|log| LoggedFrames::new(log, peer));
        let waits = Semaphore::new(WAITS_MAX);
        let shared = Arc::new(PeerState { is_member, signs, answers, answer_bytes, waits, logged });
        let end = tokio::select! {
            end = self.receive_requests(reader, &shared, guard) => end,
            () = standing.wait_until_overdue(self.handler.gate()) => Err(io::ErrorKind::PermissionDenied.into()),
            end = sending => end.unwrap_or_else(|error| Err(io::Error::other(error))),
            () = stop.cancelled() => Ok(()),
        };
        match end {
            // Not a frame: another protocol, or damage in transit. The server is not affected.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(?peer, %error, "closed a data connection that sent an invalid frame");
            }
            Err(error) => tracing::debug!(?peer, %error, "data connection ended"),
            Ok(()) => {}
        }
    }

    async fn receive_requests(
        self: &Arc<Self>,
        reader: ReadHalf,
        peer: &Arc<PeerState>,
        mut guard: Guard<'_, H>,
    ) -> io::Result<()> {
        let mut reader = BufReader::with_capacity(READ_AHEAD_BYTES, reader);
        let mut backlog = Backlog::default();
        loop {
            peer.signs.receiving.store(false, Ordering::Relaxed);
            let slot = peer.signs.requests.clone().acquire_owned().await.map_err(io::Error::other)?;
            let frame = tokio::time::timeout(IDLE_MAX, frame::read_frame(&mut reader))
                .await
                .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            let Some(mut frame) = frame else { return Ok(()) };
            peer.signs.receiving.store(true, Ordering::Relaxed);
            peer.signs.note_request();
            if let Some(logged) = &peer.logged {
                logged.note_request(&frame);
            }
            // Guard pass_after_memory: a refused frame gets no memory for its payload or its answer.
            if let Err(refusal) = guard.check(&frame)? {
                let length = frame.head.payload_length();
                push::read_and_discard_payload(&mut StallTimeoutReader::new(&mut reader), length).await?;
                peer.queue_answer(Answer::failed(frame.head.request, &refusal).with_permits([slot])).await;
                continue;
            }
            if peer.signs.peer_wants_signs && !matches!(frame.head.kind, Kind::Push | Kind::DraftPart) {
                frame.head.deadline_ms = frame.head.deadline_ms.max(TIMEOUT_MS);
            }
            let timing = self.begin_timing(&frame).inspect(|timing| backlog.hand_to(timing));
            trace::scope(timing.clone(), self.start_request(frame, &mut reader, peer, slot)).await?;
            timing.inspect(|timing| backlog.learn_from(timing));
        }
    }

    /// `None` for a request without a trace, which gets no span.
    fn begin_timing(&self, frame: &Frame) -> Option<Timing> {
        let timing = Timing::of_call(self.links.notebook()?, Some(frame.trail()?), frame.head.kind.name());
        timing.set_chunk(frame.head.handle, frame.head.length);
        Some(timing)
    }

    /// Reads the rest of a request, and leaves it to a task that answers it.
    async fn start_request(
        self: &Arc<Self>,
        frame: Frame,
        reader: &mut BufReader<ReadHalf>,
        peer: &Arc<PeerState>,
        slot: OwnedSemaphorePermit,
    ) -> io::Result<()> {
        match frame.head.kind {
            Kind::Push | Kind::DraftPart => self.receive_and_forward_push(frame, reader, peer, slot).await?,
            Kind::Write | Kind::Append | Kind::Apply | Kind::Draft => {
                self.receive_and_start_mutation(frame, reader, peer, slot).await?;
            }
            Kind::Read | Kind::Fetch | Kind::Committed | Kind::Outcome => {
                push::read_and_discard_payload(
                    &mut StallTimeoutReader::new(reader),
                    frame.head.payload_length(),
                )
                .await?;
                peer.signs.begin_request(&frame.head, slot, None);
                let data = self.clone();
                let peer = peer.clone();
                tokio::spawn(trace::inherit(async move {
                    let answer = data.answer_query(&frame, &peer).await;
                    peer.end_request_and_answer(frame.head.request, answer).await;
                }));
            }
            Kind::Hello
            | Kind::Done
            | Kind::Wrote
            | Kind::Applied
            | Kind::Data
            | Kind::CommittedIs
            | Kind::OutcomeIs
            | Kind::Working
            | Kind::PartStored
            | Kind::Failed => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "received a response frame where a request was expected",
                ));
            }
        }
        Ok(())
    }

    /// Answers a read, or a question about a chunk's state.
    async fn answer_query(&self, frame: &Frame, peer: &PeerState) -> Answer {
        let Head { kind, request, handle, version, .. } = frame.head;
        if let Some(length) = awaited_length(frame)
            && let Ok(_one_of_many) = peer.waits.try_acquire()
        {
            tokio::time::timeout(COMMIT_WAIT, Box::pin(self.handler.until_longer_than(handle, length)))
                .await
                .ok();
        }
        let answer = if matches!(kind, Kind::Read | Kind::Fetch) {
            self.answer_read(frame, peer).await
        } else if kind == Kind::Committed {
            let committed = self.handler.committed_position(handle, version).await;
            committed.map(|meta| Answer::new(Kind::CommittedIs, request, &meta))
        } else {
            self.look_up_outcome(frame).await.map(|meta| Answer::new(Kind::OutcomeIs, request, &meta))
        };
        answer.unwrap_or_else(|error| Answer::failed(request, &error))
    }

    async fn look_up_outcome(&self, frame: &Frame) -> Result<pb::OutcomeReplyMeta> {
        self.handler
            .request_outcome(frame.head.handle, frame.head.version, parse_outcome_request(frame)?)
            .await
    }

    async fn answer_read(&self, frame: &Frame, peer: &PeerState) -> Result<Answer> {
        let mut request = parse_read(frame)?;
        let ReadRequest { length, verify, timeout, .. } = request;
        // Reserve memory before reading: for the whole range with `verify`, else for a partial block at each end.
        let bytes = if verify { length } else { length.min(2 * BLOCK_BYTES) };
        let mut held = self.reserve_answer_memory(peer, bytes, timeout).await?;
        let mut plan = self.plan_read(frame, &request).await?;
        if plan.is_none() {
            // Release the memory before waiting for more, to avoid a deadlock with other reads.
            drop(held);
            held = self.reserve_answer_memory(peer, length, timeout).await?;
            request.verify = true;
            plan = self.plan_read(frame, &request).await?;
        }
        let plan = plan.ok_or_else(|| {
            Error::internal("the chunkserver read and verified the requested bytes, but then had no data to send to the client; this is a bug in gfs")
        })?;
        fault::try_reach("data::before_read_answer").await?;
        Ok(Answer::for_read(frame.head.request, &request, plan).with_permits(held))
    }

    async fn plan_read(&self, frame: &Frame, request: &ReadRequest) -> Result<Option<ReadPlan>> {
        if frame.head.kind == Kind::Fetch {
            self.handler.fetch(request.clone()).await.map(Some)
        } else if request.handle.is_shard() {
            self.handler.read_shard(request, &parse_expected_shard(frame)?)
        } else {
            self.handler.read(request.clone(), &self.buffer).await
        }
    }

    async fn reserve_answer_memory(
        &self,
        peer: &PeerState,
        bytes: u32,
        timeout: Duration,
    ) -> Result<[OwnedSemaphorePermit; 2]> {
        let bytes = bytes as usize;
        let room = async {
            // Take the connection's own share first: a slow connection then waits without holding shared memory.
            let own = reserve_memory(&peer.answer_bytes, bytes).await?;
            let all = if peer.is_member { &self.member_answers } else { &self.client_answers };
            Ok([own, reserve_memory(all, bytes).await?])
        };
        let _waiting = trace::waiting(Place::Queue);
        let in_time = tokio::time::timeout(timeout, room).await;
        in_time.unwrap_or_else(|_| Err(Error::Busy { what: "the chunkserver's memory for responses".into() }))
    }

    /// Receives the payload of a mutation, then passes it to the handler.
    async fn receive_and_start_mutation(
        self: &Arc<Self>,
        frame: Frame,
        reader: &mut BufReader<ReadHalf>,
        peer: &Arc<PeerState>,
        slot: OwnedSemaphorePermit,
    ) -> io::Result<()> {
        let request = frame.head.request;
        let budget = if peer.is_member { &self.member_payloads } else { &self.client_payloads };
        let waiting = (budget.available_permits() * PAGE_BYTES < frame.head.length as usize)
            .then(|| trace::waiting(Place::Queue));
        let room = reserve_memory(budget, frame.head.length as usize).await.map_err(io::Error::other)?;
        drop(waiting);
        let receiving = (reader.buffer().len() < frame.head.length as usize).then(trace::receiving);
        let payload =
            match frame::read_and_verify_payload(&mut StallTimeoutReader::new(reader), &frame).await? {
                Ok(payload) => payload,
                Err(block) => {
                    let error = Error::Corrupt { handle: frame.head.handle, block };
                    peer.queue_answer(Answer::failed(request, &error).with_permits([slot])).await;
                    return Ok(());
                }
            };
        drop(receiving);
        let in_order = frame.head.kind == Kind::Apply;
        peer.signs.begin_request(&frame.head, slot, Some(room));
        let data = self.clone();
        let for_task = peer.clone();
        let mut work = Box::pin(async move {
            let answer = data.run_mutation(frame, payload, for_task.is_member).await;
            let answer = answer.unwrap_or_else(|error| Answer::failed(request, &error));
            for_task.end_request_and_answer(request, answer).await;
        });
        // Poll a mutation from a primary once before spawning it, so that the handler sees them in arrival order.
        if in_order {
            peer.signs.set_request_blocking_reads(Some(request));
            let is_done = futures::poll!(&mut work).is_ready();
            peer.signs.set_request_blocking_reads(None);
            if is_done {
                return Ok(());
            }
        }
        tokio::spawn(trace::inherit(work));
        Ok(())
    }

    async fn run_mutation(&self, frame: Frame, payload: Bytes, is_from_member: bool) -> Result<Answer> {
        let Head { kind, request: id, handle, offset, .. } = frame.head;
        if kind == Kind::Draft {
            let request = parse_draft(&frame, is_from_member)?;
            self.handler.store_draft(request, Payload { offset, bytes: payload, crcs: frame.crcs }).await?;
            return Ok(Answer::new(Kind::Done, id, &()));
        }
        if kind == Kind::Apply {
            let request = parse_apply(&frame)?;
            let data = request.data;
            // A seal has no payload: its `length` is the size of the padding, which is not sent.
            let length = if carries_bytes(request.kind) { request.length } else { 0 };
            let payload = self.pushed_or_inline_payload(
                handle,
                data,
                Payload { offset, bytes: payload, crcs: frame.crcs },
                length,
            );
            let meta = pb::ApplyReplyMeta { serial: request.serial.raw() };
            self.handler.apply(request, payload).await?;
            self.drop_pushed_data(handle, data);
            return Ok(Answer::new(Kind::Applied, id, &meta));
        }
        let request = parse_write(&frame)?;
        let data = request.data;
        let payload = self.pushed_or_inline_payload(
            handle,
            data,
            Payload { offset, bytes: payload, crcs: frame.crcs },
            request.length,
        );
        let meta = self.handler.mutate(request, payload).await?;
        self.drop_pushed_data(handle, data);
        Ok(Answer::new(Kind::Wrote, id, &meta))
    }

    /// The bytes of a mutation, received with it or pushed before.
    fn pushed_or_inline_payload(
        &self,
        handle: ChunkHandle,
        data: Option<DataId>,
        inline: Payload,
        length: u32,
    ) -> Result<Payload> {
        let payload = match data {
            Some(data) => self.buffer.find(handle, data)?,
            None => inline,
        };
        if payload.length() == length {
            Ok(payload)
        } else {
            Err(Error::bad_argument(format!("expected {length} bytes of data, got {}", payload.length())))
        }
    }

    fn drop_pushed_data(&self, handle: ChunkHandle, data: Option<DataId>) {
        if let Some(data) = data {
            self.buffer.remove(handle, data);
        }
    }

    /// Receives pushed data in the task that reads this connection. A separate task waits for the rest of the chain.
    async fn receive_and_forward_push(
        self: &Arc<Self>,
        frame: Frame,
        reader: &mut BufReader<ReadHalf>,
        peer: &Arc<PeerState>,
        slot: OwnedSemaphorePermit,
    ) -> io::Result<()> {
        let request = frame.head.request;
        let length = frame.head.length;
        let wait = match (peer.is_member, peer.signs.peer_wants_signs) {
            (true, _) => MEMBER_PUSH_WAIT,
            (false, true) => CLIENT_PUSH_WAIT,
            (false, false) => OLD_CLIENT_PUSH_WAIT,
        };
        let accepted = async {
            let push = Push::parse(&frame)?;
            let _waiting = trace::waiting(Place::Queue);
            // The data stays unread in the socket until the push is admitted. If that takes longer than `wait`,
            // the push is received anyway.
            let place = match tokio::time::timeout(wait, self.admission.admit(length, peer.is_member)).await {
                Ok(place) => place?,
                Err(_) => None,
            };
            Ok((push, place, self.buffer.reserve_within(length as usize, wait).await?))
        };
        let reader = &mut StallTimeoutReader::new(reader);
        let received = match accepted.await {
            Ok((push, place, reservation)) => {
                let _receiving = trace::receiving();
                let received = push.receive(&self.links, reservation, reader).await?;
                place.into_iter().for_each(PushPermit::finish);
                received
            }
            Err(error) => {
                push::read_and_discard_payload(reader, length).await?;
                Err(error)
            }
        };
        let received = match received {
            Ok(received) => received,
            Err(error) => {
                peer.queue_answer(Answer::failed(request, &error).with_permits([slot])).await;
                return Ok(());
            }
        };
        let data = self.clone();
        let peer = peer.clone();
        tokio::spawn(trace::inherit(async move {
            let answer = data.finish_push(&frame.head, received, peer.is_member).await;
            let answer = answer.unwrap_or_else(|error| Answer::failed(request, &error));
            peer.queue_answer(answer.with_permits([slot])).await;
        }));
        Ok(())
    }

    async fn finish_push(&self, head: &Head, received: ReceivedPush, is_from_member: bool) -> Result<Answer> {
        let draft_length = match received.purpose() {
            Purpose::DraftPart { draft_length } => draft_length,
            Purpose::Write(data) => {
                received.await_chain_and_buffer(&self.links, data).await?;
                return Ok(Answer::new(Kind::Done, head.request, &()));
            }
        };
        let part = DraftPart { handle: head.handle, draft_length, is_from_member };
        let store = |payload| self.handler.store_draft_part(part, payload);
        let complete = received.store_along_chain(&self.links, store).await?;
        if !is_from_member {
            self.handler.record_draft_times(head.handle, &complete);
        }
        Ok(Answer::new(Kind::PartStored, head.request, &pb::PartReplyMeta { complete }))
    }
}

/// Reads and answers the peer's greeting; `None` if it was refused.
async fn answer_greeting<H: Handler>(
    connection: &mut Connection,
    guard: &mut Guard<'_, H>,
) -> io::Result<Option<pb::HelloMeta>> {
    let Some(frame) = frame::read_frame(connection).await? else {
        return Ok(None);
    };
    let (answer, hello) = match parse_greeting(&frame).and_then(|hello| Ok((guard.greet(&hello)?, hello))) {
        Ok((answer, hello)) => (Frame::new(Head::new(Kind::Hello, frame.head.request), &answer), Some(hello)),
        Err(error) => {
            tracing::debug!(peer = ?connection.peer(), %error, "data connection refused");
            (Frame::failed(frame.head.request, &error), None)
        }
    };
    frame::write_frame(connection, &answer, &[]).await?;
    Ok(hello)
}

impl PeerState {
    /// Ends a request and queues its answer, unless the request has already failed because its disk hangs.
    async fn end_request_and_answer(&self, request: u64, answer: Answer) {
        if let Some(slot) = self.signs.end_request(request) {
            self.queue_answer(answer.with_permits([slot])).await;
        } else if let Some(logged) = &self.logged {
            logged.note_answer(&Frame::failed(
                request,
                &Error::unavailable("the request failed because the chunkserver's disk stopped responding"),
            ));
        }
    }

    /// Queues an answer for the writer; dropped if the connection has closed.
    async fn queue_answer(&self, mut answer: Answer) {
        trace::with_timing(|timing| answer.end_timing(timing));
        if let Some(logged) = &self.logged {
            logged.note_answer(answer.frame());
        }
        self.answers.send(answer).await.ok();
    }
}

async fn reserve_memory(budget: &Arc<Semaphore>, bytes: usize) -> Result<OwnedSemaphorePermit> {
    let pages = u32::try_from(bytes.div_ceil(PAGE_BYTES)).unwrap_or(u32::MAX);
    budget.clone().acquire_many_owned(pages).await.map_err(Error::internal)
}
