//! One connection to a peer: one task writes whole frames, another reads the answers and matches them by
//! request number.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use gfs_types::access::chunk_token::{Challenge, ChunkToken};
use gfs_types::error::{Error, Result};
use gfs_types::frame::{self, Frame, Kind};
use gfs_types::pb;
use gfs_types::time::to_millis;
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::Environment;
use crate::link::byte_counter::{CountingHalf, TransferCounter};
use crate::link::forward::PieceReceiver;
use crate::link::greeting::connect_and_greet;
use crate::link::{IDLE_CLOSE, Identity, Peer, Route};
use crate::net::{Connection, ReadHalf};

const LOG_TARGET: &str = "gfs_proto::link::connection";

/// Maximum number of calls in flight on one connection. Further calls wait.
pub const CALLS_MAX: usize = 256;
/// If a call times out and the peer has sent nothing for this long, the connection is closed as dead.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How often a chunkserver sends a sign of life while it works on a call.
pub const SIGN_OF_LIFE_PERIOD: Duration = Duration::from_secs(1);
const _: () = assert!(3 * SIGN_OF_LIFE_PERIOD.as_millis() <= SILENCE_MAX.as_millis());
/// Frames up to this size are combined into one write. A whole block fits, with its head.
const GATHER_BYTES: usize = 68 * 1024;
/// Size of the read buffer: large enough for several small answers. It is not larger, because buffered bytes
/// of large answers are copied twice.
const READ_AHEAD_BYTES: usize = 16 * 1024;

pub(super) struct Link {
    queue: mpsc::Sender<OutgoingFrame>,
    slots: Arc<Semaphore>,
    next_request: AtomicU64,
    /// The challenge from the peer's greeting; `None` if the peer's release doesn't support chunk access tokens.
    challenge: Option<Challenge>,
    shared: Arc<Shared>,
}

struct Shared {
    environment: Environment,
    peer: Peer,
    /// Behind a lock, because callers, reader and writer share it. The lock is never held across an await.
    waiting: Mutex<PendingCalls>,
    /// When the peer last sent anything, in milliseconds on the clock.
    last_received_ms: AtomicU64,
    /// Whether the peer sends signs of life while it works on a request.
    sends_signs_of_life: bool,
    /// Whether the peer knows `Draft` frames. Older peers would close the connection.
    takes_drafts: bool,
    transferred: TransferCounter,
    /// Payload bytes of the calls in flight, in both directions.
    in_flight_bytes: AtomicU64,
    /// Closes the connection.
    stop: CancellationToken,
}

#[derive(Default)]
struct PendingCalls {
    calls: HashMap<u64, oneshot::Sender<Result<(Frame, Bytes)>>>,
    closed: bool,
}

/// An outgoing frame. The queue owns it, so that a cancelled caller leaves no partial frame behind.
struct OutgoingFrame {
    request: u64,
    head: Bytes,
    length: u32,
    body: Body,
    /// This call's place among the `CALLS_MAX` of the connection. Released when the frame is written and the call
    /// is over.
    _slot: Arc<OwnedSemaphorePermit>,
}

/// The payload of an outgoing frame.
pub(super) enum Body {
    Whole(Vec<Bytes>),
    Pieces(PieceReceiver),
}

/// Why a frame was not sent.
pub(super) enum SendError {
    /// The connection has closed: use another connection.
    Closed,
    /// The frame can't be sent at all.
    Refused(Error),
}

/// A call whose frame is queued. Dropping it discards the answer.
pub(super) struct Call {
    sent: SentRequest,
    answer: oneshot::Receiver<Result<(Frame, Bytes)>>,
}

/// A queued frame, with the time and byte counts that show whether the peer still responds.
struct SentRequest {
    shared: Arc<Shared>,
    request: u64,
    sent_ms: u64,
    /// For a peer that sends no `Working` frames (signs of life): whether transferred bytes count as such a sign.
    is_slow_link: bool,
    /// Bytes that the connection had transferred before this call.
    transferred_before: u64,
    /// Payload bytes that this call sends or asks for.
    length: u64,
    /// Payload bytes of all calls in flight when this one was sent, including this one.
    in_flight_bytes: u64,
    _slot: Arc<OwnedSemaphorePermit>,
}

impl Link {
    pub(super) async fn connect(
        environment: &Environment,
        peer: &Peer,
        identity: Option<Identity>,
        route: Route,
    ) -> Result<Arc<Self>> {
        let (connection, theirs) = connect_and_greet(&*environment.net, peer, identity, route).await?;
        if theirs.signs_of_life {
            connection.raise_tcp_timeout();
        }
        Ok(Self::start(environment, peer, connection, &theirs))
    }

    fn start(
        environment: &Environment,
        peer: &Peer,
        connection: Connection,
        theirs: &pb::HelloMeta,
    ) -> Arc<Self> {
        // The queue is as long as the semaphore has permits, so a caller with a permit never finds the queue full.
        let (queue, outgoing) = mpsc::channel(CALLS_MAX);
        let slots = Arc::new(Semaphore::new(CALLS_MAX));
        let shared = Arc::new(Shared {
            environment: environment.clone(),
            peer: peer.clone(),
            waiting: Mutex::default(),
            last_received_ms: AtomicU64::new(0),
            sends_signs_of_life: theirs.signs_of_life,
            takes_drafts: theirs.drafts,
            transferred: TransferCounter::default(),
            in_flight_bytes: AtomicU64::new(0),
            stop: CancellationToken::new(),
        });
        let challenge = Challenge::from_greeting(theirs);
        tokio::spawn(shared.clone().run(connection, outgoing));
        Arc::new(Self { queue, slots, next_request: AtomicU64::new(1), challenge, shared })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.shared.stop.is_cancelled() || self.shared.waiting.lock().closed
    }

    pub(super) fn calls_in_flight(&self) -> usize {
        CALLS_MAX.saturating_sub(self.slots.available_permits())
    }

    /// Queues a frame as soon as there is room.
    pub(super) async fn send(
        &self,
        frame: &Frame,
        chunk_token: Option<&ChunkToken>,
        body: Body,
    ) -> Result<Call, SendError> {
        if frame.head.kind == Kind::Draft && !self.shared.takes_drafts {
            let older =
                format!("{} runs an older release: upgrade it to upload files this way", self.shared.peer);
            return Err(SendError::Refused(Error::unavailable(older)));
        }
        let slot = self.slots.clone().acquire_owned().await.map_err(|_| SendError::Closed)?;
        let slot = Arc::new(slot);
        let request = self.next_request.fetch_add(1, Ordering::Relaxed);
        let mut frame = frame.clone();
        frame.head.request = request;
        if let Some((chunk_token, challenge)) = chunk_token.zip(self.challenge) {
            frame.meta = chunk_token.add_to(&frame.meta, challenge);
        }
        let head = frame
            .encode_with_trail(crate::trace::current())
            .map_err(|error| SendError::Refused(Error::bad_argument(error)))?;
        let (sender, answer) = oneshot::channel();
        {
            let mut waiting = self.shared.waiting.lock();
            if waiting.closed {
                return Err(SendError::Closed);
            }
            waiting.calls.insert(request, sender);
        }
        let sent_ms = self.shared.now_ms();
        let transferred_before = self.shared.transferred.bytes();
        let length = u64::from(frame.head.length);
        let in_flight_bytes = self.shared.in_flight_bytes.fetch_add(length, Ordering::Relaxed) + length;
        let shared = self.shared.clone();
        let _slot = slot.clone();
        let is_slow_link = false;
        let sent = SentRequest {
            shared,
            request,
            sent_ms,
            is_slow_link,
            transferred_before,
            length,
            in_flight_bytes,
            _slot,
        };
        let call = Call { sent, answer };
        let length = frame.head.payload_length();
        let outgoing = OutgoingFrame { request, head, length, body, _slot: slot };
        self.queue.try_send(outgoing).map_err(|_| SendError::Closed)?;
        Ok(call)
    }
}

impl Call {
    /// Lets the call continue while the connection transfers bytes, even if the peer sends no signs of life.
    /// This is for large frames of clients, whose links may be slow.
    pub(super) fn allow_slow_link(mut self) -> Self {
        self.sent.is_slow_link = true;
        self
    }

    /// Waits for the answer. `timeout` limits the silence of the peer: the call continues as long as the peer
    /// sends signs of life. A peer of release 0.1 sends none, so it has to answer within `timeout`.
    pub(super) async fn wait_for_answer(self, timeout: Duration) -> Result<(Frame, Bytes)> {
        let Self { sent, answer } = self;
        match sent.wait(timeout, answer).await {
            Some(answer) => answer.map_err(|_| sent.shared.connection_lost_error())?,
            None => Err(sent.close_if_silent_and_error(timeout)),
        }
    }

    /// Waits for `awaited`. `None` if the peer was silent for longer than `timeout`.
    pub(super) async fn wait<T>(&self, timeout: Duration, awaited: impl Future<Output = T>) -> Option<T> {
        self.sent.wait(timeout, awaited).await
    }
}

impl SentRequest {
    async fn wait<T>(&self, timeout: Duration, awaited: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(awaited);
        let began_ms = self.shared.now_ms();
        let mut left = timeout;
        loop {
            if let Ok(done) = tokio::time::timeout(left, &mut awaited).await {
                return Some(done);
            }
            let last_received_ms = self.last_sign_ms()?.max(began_ms);
            let silence = Duration::from_millis(self.shared.now_ms().saturating_sub(last_received_ms));
            left = timeout.checked_sub(silence).filter(|left| !left.is_zero())?;
        }
    }

    /// When the peer last showed that it is alive, by any frame or by progress on a slow link; `None` if unknown.
    fn last_sign_ms(&self) -> Option<u64> {
        if self.shared.sends_signs_of_life {
            return Some(self.shared.last_received_ms.load(Ordering::Relaxed));
        }
        let transferred = || {
            self.shared
                .transferred
                .last_progress_ms(self.transferred_before, self.in_flight_bytes)
                .unwrap_or_default()
        };
        self.is_slow_link.then(transferred)
    }

    fn close_if_silent_and_error(&self, timeout: Duration) -> Error {
        self.shared.close_if_silent(self.sent_ms);
        Error::unavailable(format!("{}: no answer within {} ms", self.shared.peer, timeout.as_millis()))
    }
}
impl Drop for SentRequest {
    fn drop(&mut self) {
        self.shared.in_flight_bytes.fetch_sub(self.length, Ordering::Relaxed);
        self.shared.waiting.lock().calls.remove(&self.request);
    }
}

impl Shared {
    fn now_ms(&self) -> u64 {
        let since = self.environment.clock.moment().since(gfs_types::time::Moment::default());
        to_millis(since)
    }

    fn connection_lost_error(&self) -> Error {
        Error::unavailable(format!("the connection to {} is lost", self.peer))
    }

    /// Checks the connection after a call has timed out. If the peer has sent nothing for [`SILENCE_MAX`],
    /// closes the connection and drops its queue.
    fn close_if_silent(&self, sent_ms: u64) {
        let last = self.last_received_ms.load(Ordering::Relaxed).max(sent_ms);
        if u128::from(self.now_ms().saturating_sub(last)) >= SILENCE_MAX.as_millis() {
            tracing::debug!(target: LOG_TARGET, peer = %self.peer, "closing connection: peer does not respond");
            self.stop.cancel();
        }
    }

    /// Reads and writes until the connection closes; then all waiting calls fail.
    async fn run(self: Arc<Self>, connection: Connection, queue: mpsc::Receiver<OutgoingFrame>) {
        let (reader, writer) = connection.split();
        let mut writer = CountingHalf {
            half: writer,
            transferred: &self.transferred,
            last_received_ms: None,
            now_ms: || self.now_ms(),
        };
        let end = tokio::select! {
            end = self.read_answers(reader) => end,
            end = self.write_frames(&mut writer, queue) => end,
            () = self.stop.cancelled() => Err(io::ErrorKind::TimedOut.into()),
        };
        if let Err(error) = end {
            tracing::debug!(target: LOG_TARGET, peer = %self.peer, %error, "the connection to a chunkserver failed");
        }
        let calls = {
            let mut waiting = self.waiting.lock();
            waiting.closed = true;
            std::mem::take(&mut waiting.calls)
        };
        for sender in calls.into_values() {
            sender.send(Err(self.connection_lost_error())).ok();
        }
    }

    async fn read_answers(&self, reader: ReadHalf) -> io::Result<()> {
        let last_received_ms = Some(&self.last_received_ms);
        let reader = CountingHalf {
            half: reader,
            transferred: &self.transferred,
            last_received_ms,
            now_ms: || self.now_ms(),
        };
        let mut reader = BufReader::with_capacity(READ_AHEAD_BYTES, reader);
        while let Some(frame) = frame::read_frame(&mut reader).await? {
            let payload = frame::read_and_verify_payload(&mut reader, &frame).await?;
            let Some(call) = self.waiting.lock().calls.remove(&frame.head.request) else {
                continue;
            };
            let handle = frame.head.handle;
            let answer = payload
                .map_err(|block| Error::Corrupt { handle, block })
                .and_then(|payload| Ok((frame.into_result()?, payload)));
            // This fails only if the caller no longer waits for the answer.
            call.send(answer).ok();
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    async fn write_frames(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        mut queue: mpsc::Receiver<OutgoingFrame>,
    ) -> io::Result<()> {
        let mut gathered = BytesMut::with_capacity(GATHER_BYTES);
        loop {
            let Some(first) = self.next_frame(&mut queue).await else { return Ok(()) };
            if self.waiting.lock().calls.len() > 1 {
                // Let the tasks that are ready queue their frames, too: one write costs much less than several.
                tokio::task::yield_now().await;
            }
            let mut next = Some(first);
            while let Some(outgoing) = next {
                self.write_frame_buffered(writer, &mut gathered, outgoing).await?;
                next = if gathered.len() < GATHER_BYTES { queue.try_recv().ok() } else { None };
            }
            writer.write_all(&gathered).await?;
            // Flush, because the TLS layer buffers the last bytes if the socket is full.
            writer.flush().await?;
            gathered.clear();
        }
    }

    /// The next frame; `None` when the link is dropped or has been idle for too long.
    async fn next_frame(&self, queue: &mut mpsc::Receiver<OutgoingFrame>) -> Option<OutgoingFrame> {
        loop {
            if let Ok(next) = tokio::time::timeout(IDLE_CLOSE, queue.recv()).await {
                return next;
            }
            let mut waiting = self.waiting.lock();
            if waiting.calls.is_empty() {
                // Set under the lock, so that a new caller uses another connection instead of losing its frame.
                waiting.closed = true;
                return None;
            }
        }
    }

    /// Adds a small frame to the gathered bytes. For a large frame, writes the gathered bytes and then the frame.
    async fn write_frame_buffered(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        gathered: &mut BytesMut,
        outgoing: OutgoingFrame,
    ) -> io::Result<()> {
        if !self.waiting.lock().calls.contains_key(&outgoing.request) {
            // The caller has gone, and no part of the frame is written yet: skip the frame.
            return Ok(());
        }
        gathered.extend_from_slice(&outgoing.head);
        match outgoing.body {
            Body::Whole(payload) if gathered.len() + outgoing.length as usize <= GATHER_BYTES => {
                payload.iter().for_each(|bytes| gathered.extend_from_slice(bytes));
            }
            Body::Whole(payload) => {
                writer.write_all(gathered).await?;
                gathered.clear();
                for bytes in payload {
                    writer.write_all(&bytes).await?;
                }
            }
            Body::Pieces(pieces) => {
                writer.write_all(gathered).await?;
                gathered.clear();
                if !pieces.write(writer, outgoing.length as usize).await? {
                    self.fail_incomplete_forward(outgoing.request);
                }
            }
        }
        Ok(())
    }

    /// Fails the call of a forwarded frame whose payload ended early. The connection stays usable.
    fn fail_incomplete_forward(&self, request: u64) {
        if let Some(call) = self.waiting.lock().calls.remove(&request) {
            call.send(Err(Error::unavailable("the data to pass on to the next chunkserver was cut off")))
                .ok();
        }
    }
}
