//! Answers batches: each call gets a task, so that a slow copy or a hanging disk delays no other.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use gfs_types::access::table::Method;
use gfs_types::pb::batches_server::{Batches, BatchesServer};
use gfs_types::pb::chunkserver_server::{Chunkserver, ChunkserverServer};
use gfs_types::size::MESSAGE_BYTES_MAX;
use gfs_types::{Error, pb};
use tokio::task::JoinSet;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{CALLS_MAX, dispatch};
use crate::access::current_call;
use crate::call_log;

/// How long an answer is held back, so that several are sent in one message.
const LINGER: Duration = Duration::from_millis(1);

type Answers = BoxStream<'static, Result<pb::BatchAnswers, Status>>;

/// The routes of a chunkserver's calls, single and in batches.
pub fn with_batches(handlers: impl Chunkserver) -> Routes {
    let handlers = Arc::new(handlers);
    let single = ChunkserverServer::from_arc(handlers.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    Routes::new(single).add_service(BatchesServer::new(BatchService(handlers)))
}

struct BatchService<T>(Arc<T>);

impl<T: Chunkserver> BatchService<T> {
    fn answer(&self, method: Method, batch: pb::CallBatch) -> Result<Response<Answers>, Status> {
        if call_log::running().is_some() {
            return Err(Status::unimplemented(
                "this server runs with --call-log, so it accepts only single calls and no batches",
            ));
        }
        if batch.calls.len() > CALLS_MAX {
            let (size, limit) = (batch.calls.len() as u64, CALLS_MAX as u64);
            return Err(Error::TooLarge { what: "the batch".into(), size, limit }.into());
        }
        let start = |(index, call)| {
            let handlers = self.0.clone();
            current_call().scope(async move {
                match dispatch(&*handlers, method, call).await {
                    Ok(reply) => pb::BatchedAnswer { index, reply: reply.into(), ..Default::default() },
                    Err(error) => {
                        pb::BatchedAnswer { index, error: error.to_wire().into(), ..Default::default() }
                    }
                }
            })
        };
        let running: JoinSet<_> = (0..).zip(batch.calls).map(start).collect();
        let next = |mut running| async { Some((Ok(next_answers(&mut running).await?), running)) };
        Ok(Response::new(stream::unfold(running, next).boxed()))
    }
}

/// A call whose task has panicked gets no answer.
async fn next_answers(running: &mut JoinSet<pb::BatchedAnswer>) -> Option<pb::BatchAnswers> {
    let mut answers = Vec::from_iter(running.join_next().await?);
    let add_more = async {
        // A large reply ends the message, which has a limit.
        while answers.last().is_none_or(|last| last.reply.len() < MESSAGE_BYTES_MAX / CALLS_MAX / 2)
            && let Some(answer) = running.join_next().await
        {
            answers.extend(answer);
        }
    };
    tokio::time::timeout(LINGER, add_more).await.ok();
    Some(pb::BatchAnswers { answers })
}

#[tonic::async_trait]
impl<T: Chunkserver> Batches for BatchService<T> {
    type FromLeaderStream = Answers;
    type FromPrimaryStream = Answers;

    async fn from_leader(&self, request: Request<pb::CallBatch>) -> Result<Response<Answers>, Status> {
        self.answer(Method::BatchesFromLeader, request.into_inner())
    }

    async fn from_primary(&self, request: Request<pb::CallBatch>) -> Result<Response<Answers>, Status> {
        self.answer(Method::BatchesFromPrimary, request.into_inner())
    }
}
