//! Batches over loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use gfs_transport::net::{Net, TcpNet, patient_channel};
use gfs_transport::trace::Callee;
use gfs_types::id::{ChunkHandle, ServerId};
use gfs_types::pb::chunkserver_server::ChunkserverServer;
use tonic::Status;
use tonic::service::Routes;

use super::caller::ALONE_MAX;
use super::*;

const HANGS: u64 = 20;
const FAILS: u64 = 21;

/// Answers an exclusion with its handle, and counts those that have come alone.
#[derive(Clone, Default)]
struct Echo(Arc<AtomicUsize>);

macro_rules! echo_without {
    ($($call:ident($request:ident) -> $reply:ident;)*) => {
        #[tonic::async_trait]
        impl Chunkserver for Echo {
            async fn exclude(&self, request: Request<pb::ExcludeRequest>) -> Result<Response<pb::ExcludeReply>, Status> {
                self.0.fetch_add(usize::from(!request.metadata().is_empty()), Ordering::Relaxed);
                match request.into_inner().handle {
                    HANGS => std::future::pending().await,
                    FAILS => Err(Error::NoSuchChunk { handle: ChunkHandle::from_raw(FAILS) }.into()),
                    epoch => Ok(Response::new(pb::ExcludeReply { epoch })),
                }
            }
            $(async fn $call(&self, _: Request<pb::$request>) -> Result<Response<pb::$reply>, Status> {
                Err(Status::unimplemented(""))
            })*
        }
    };
}

echo_without! {
    store_version(StoreVersionRequest) -> StoreVersionReply;
    reconcile(ReconcileRequest) -> ReconcileReply;
    activate(ActivateRequest) -> ActivateReply;
    delete_replica(DeleteReplicaRequest) -> DeleteReplicaReply;
    copy_replica(CopyReplicaRequest) -> CopyReplicaReply;
    offer_replica(OfferReplicaRequest) -> OfferReplicaReply;
    prefetch(PrefetchRequest) -> PrefetchReply;
    inspect_replica(InspectReplicaRequest) -> InspectReplicaReply;
    probe(ProbeRequest) -> ProbeReply;
    control_disk(ControlDiskRequest) -> ControlDiskReply;
    calls(CallsRequest) -> CallsReply;
    collect(CollectRequest) -> CollectReply;
    adopt(AdoptRequest) -> AdoptReply;
}

/// Makes 300 calls at once, of which one hangs and one fails.
async fn check_answers(routes: Routes) {
    let listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    let incoming =
        futures::stream::unfold(listener, |mut listener| async { Some((listener.accept().await, listener)) });
    tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(routes, incoming));
    let channel = patient_channel(Arc::new(TcpNet), &address, Duration::from_secs(60)).unwrap();
    let client =
        BatchingClient::new(TracedChannel::new(channel, Callee::Chunkserver(ServerId::from_raw(1)), None));
    let start =
        |handle| tokio::spawn(client.clone().call(pb::ExcludeRequest { handle, ..Default::default() }));
    let mut calls: Vec<_> = (0..300).map(|handle| (handle, start(handle))).collect();
    calls.retain(|(handle, _)| *handle != HANGS);
    for (handle, answer) in
        join_all(calls.into_iter().map(async |(handle, call)| (handle, call.await.unwrap()))).await
    {
        let refusal = Error::NoSuchChunk { handle: ChunkHandle::from_raw(FAILS) };
        assert_eq!(answer.map(|reply| reply.epoch), if handle == FAILS { Err(refusal) } else { Ok(handle) });
    }
}

#[tokio::test]
async fn hanging_or_failing_call_does_not_affect_its_batch() {
    let echo = Echo::default();
    check_answers(with_batches(echo.clone())).await;
    assert_eq!(echo.0.load(Ordering::Relaxed), ALONE_MAX);
}

#[tokio::test]
async fn server_of_an_older_release_gets_single_calls() {
    check_answers(Routes::new(ChunkserverServer::new(Echo::default()))).await;
}

#[tokio::test]
async fn batch_of_a_primary_takes_no_order_of_the_leader() {
    let call = pb::BatchedCall { method: Method::ChunkserverExclude.name().to_owned(), ..Default::default() };
    assert!(dispatch(&Echo::default(), Method::BatchesFromLeader, call.clone()).await.is_ok());
    // Guard order_in_peers_batch.
    assert!(dispatch(&Echo::default(), Method::BatchesFromPrimary, call).await.is_err());
}
