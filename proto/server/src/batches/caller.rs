//! Collects the calls to a chunkserver while many are under way.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use gfs_transport::trace::{self, TracedChannel};
use gfs_types::access::table::Allowed;
use gfs_types::pb::batches_client::BatchesClient;
use gfs_types::pb::bulk_grants_client::BulkGrantsClient;
use gfs_types::pb::chunkserver_client::ChunkserverClient;
use gfs_types::pb::shards_client::ShardsClient;
use gfs_types::size::MESSAGE_BYTES_MAX;
use gfs_types::{Error, Result, pb};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::{CALLS_MAX, GrantStep};

/// While no more calls than this are under way, each leaves at once.
pub(super) const ALONE_MAX: usize = 4;
/// How long the first call of a batch waits for further ones.
const LINGER: Duration = Duration::from_millis(2);
/// A larger request gains nothing from a batch.
const REQUEST_BYTES_MAX: usize = 4096;
/// How long a server that takes no batches is not asked again. It may be upgraded meanwhile.
const REFUSAL_MEMORY: Duration = Duration::from_secs(60);

/// Dropping it makes the caller send its request alone.
type Waiter = oneshot::Sender<Result<Bytes>>;

/// Calls one chunkserver, either as the leader or as a primary.
#[derive(Debug)]
pub struct BatchingClient {
    channel: TracedChannel,
    /// Each call under way has a clone.
    under_way: Arc<()>,
    /// The leader's limit on grants bounds this queue.
    waiting: Mutex<Vec<(pb::BatchedCall, Waiter)>>,
    refused_at: Mutex<Option<Instant>>,
}

impl BatchingClient {
    pub fn new(channel: TracedChannel) -> Arc<Self> {
        Arc::new(Self {
            channel,
            under_way: Arc::default(),
            waiting: Mutex::default(),
            refused_at: Mutex::default(),
        })
    }

    /// For the calls that are never part of a batch.
    pub fn single(&self) -> ChunkserverClient<TracedChannel> {
        ChunkserverClient::new(self.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// For the orders about coded chunks, on the same connection.
    pub fn shards(&self) -> ShardsClient<TracedChannel> {
        ShardsClient::new(self.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// For bulk grants, on the same connection.
    pub fn bulk_grants(&self) -> BulkGrantsClient<TracedChannel> {
        BulkGrantsClient::new(self.channel.clone())
    }

    /// The caller sets the timeout. A call with a trace leaves at once, because a client waits for it.
    pub async fn call<R: GrantStep>(self: Arc<Self>, request: R) -> Result<R::Reply> {
        let under_way = self.under_way.clone();
        let joins_batch = Arc::strong_count(&under_way) - 1 > ALONE_MAX
            && trace::current().is_none()
            && request.encoded_len() <= REQUEST_BYTES_MAX
            && self.refused_at.lock().is_none_or(|at| at.elapsed() >= REFUSAL_MEMORY);
        if joins_batch {
            let call = pb::BatchedCall {
                method: R::METHOD.name().to_owned(),
                request: request.encode_to_vec().into(),
            };
            if let Ok(answer) = self.enqueue(call, R::METHOD.allowed()).await {
                return Message::decode(answer?).map_err(Error::internal);
            }
        }
        request.send_alone(self.single()).await
    }

    fn enqueue(self: &Arc<Self>, call: pb::BatchedCall, caller: Allowed) -> oneshot::Receiver<Result<Bytes>> {
        let ((waiter, answer), mut waiting) = (oneshot::channel(), self.waiting.lock());
        if waiting.len().is_multiple_of(CALLS_MAX) {
            tokio::spawn(self.clone().send_next_batch(caller));
        }
        waiting.push((call, waiter));
        answer
    }

    async fn send_next_batch(self: Arc<Self>, caller: Allowed) {
        sleep(LINGER).await;
        let (calls, waiters): (Vec<_>, Vec<_>) = {
            let mut waiting = self.waiting.lock();
            let count = waiting.len().min(CALLS_MAX);
            let wanted = waiting.drain(..count).filter(|(_, waiter)| !waiter.is_closed());
            wanted.map(|(call, waiter)| (call, Some(waiter))).unzip()
        };
        let waiters = Mutex::new(waiters);
        // Once all have their answers, the end of the stream is awaited: servers limit how many streams may be reset.
        let all_gave_up = std::future::poll_fn(|cx| {
            let mut waiters = waiters.lock();
            let mut left = waiters.iter_mut().flatten().peekable();
            let have_left = left.peek().is_some() && left.all(|waiter| waiter.poll_closed(cx).is_ready());
            if have_left { Poll::Ready(()) } else { Poll::Pending }
        });
        let error = tokio::select! {
            biased;
            ended = self.exchange(pb::CallBatch { calls }, caller, &waiters) => match ended {
                Err(status) if status.code() == Code::Unimplemented => {
                    *self.refused_at.lock() = Some(Instant::now());
                    return;
                }
                Err(status) => Error::from(status),
                Ok(()) => Error::unavailable("the server finished a batch of calls without answering this one"),
            },
            () = all_gave_up => return,
        };
        for waiter in waiters.into_inner().into_iter().flatten() {
            waiter.send(Err(error.clone())).ok();
        }
    }

    async fn exchange(
        &self,
        batch: pb::CallBatch,
        caller: Allowed,
        waiters: &Mutex<Vec<Option<Waiter>>>,
    ) -> Result<(), Status> {
        let mut client =
            BatchesClient::new(self.channel.clone()).max_decoding_message_size(2 * MESSAGE_BYTES_MAX);
        let response = if caller == Allowed::Masters {
            client.from_leader(batch).await
        } else {
            client.from_primary(batch).await
        };
        let mut stream = response?.into_inner();
        while let Some(message) = stream.message().await? {
            for pb::BatchedAnswer { index, reply, error } in message.answers {
                if let Some(waiter) = waiters.lock().get_mut(index as usize).and_then(Option::take) {
                    waiter
                        .send(if error.is_empty() { Ok(reply) } else { Err(Error::from_wire(&error)) })
                        .ok();
                }
            }
        }
        Ok(())
    }
}
