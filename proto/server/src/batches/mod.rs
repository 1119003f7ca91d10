//! Sends the steps of many grants to a chunkserver in one call (docs/develop/decisions/0084).
//!
//! May use: `access`, `call_log`.

mod caller;
mod service;
#[cfg(test)]
mod tests;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use gfs_transport::trace::TracedChannel;
use gfs_types::access::table::Method;
use gfs_types::pb::chunkserver_client::ChunkserverClient;
use gfs_types::pb::chunkserver_server::Chunkserver;
use gfs_types::{Error, Result, pb};
use prost::Message;
use tonic::{Request, Response};

pub use self::caller::BatchingClient;
pub use self::service::with_batches;

/// Maximum number of calls in a batch. Each may take a thread of the server while it waits for a sync.
const CALLS_MAX: usize = 128;

/// Maximum number of bulk grants in one call, and the size of their contents. Writers of these chunks wait for the whole call.
pub const BULK_GRANTS_MAX: usize = 256;
pub const BULK_BYTES_MAX: u32 = 1 << 20;

/// A request that may be part of a batch.
pub trait GrantStep: Message + Clone + 'static {
    type Reply: Message + Default;
    const METHOD: Method;

    fn send_alone(self, client: ChunkserverClient<TracedChannel>) -> BoxFuture<'static, Result<Self::Reply>>;
}

macro_rules! grant_steps {
    ($($method:ident: $call:ident($request:ident) -> $reply:ident;)*) => {
        $(impl GrantStep for pb::$request {
            type Reply = pb::$reply;
            const METHOD: Method = Method::$method;

            fn send_alone(self, mut client: ChunkserverClient<TracedChannel>) -> BoxFuture<'static, Result<pb::$reply>> {
                async move { client.$call(self).await }.map_ok(Response::into_inner).err_into().boxed()
            }
        })*

        /// Passes a call to its handler, and returns the encoded reply. `batch` is the method by which it has come.
        async fn dispatch(handlers: &impl Chunkserver, batch: Method, call: pb::BatchedCall) -> Result<Vec<u8>> {
            // Guard order_in_peers_batch: the access check covers only the batch. Without this comparison, a chunkserver
            // could send orders that only masters may give.
            $(if call.method == Method::$method.name() && Method::$method.allowed() == batch.allowed() {
                let request = Message::decode(call.request).map_err(Error::bad_argument)?;
                return Ok(handlers.$call(Request::new(request)).await?.into_inner().encode_to_vec());
            })*
            Err(Error::bad_argument(format!("this kind of call can't be sent in a batch of type {}", batch.name())))
        }
    };
}

grant_steps! {
    ChunkserverStoreVersion: store_version(StoreVersionRequest) -> StoreVersionReply;
    ChunkserverReconcile: reconcile(ReconcileRequest) -> ReconcileReply;
    ChunkserverActivate: activate(ActivateRequest) -> ActivateReply;
    ChunkserverExclude: exclude(ExcludeRequest) -> ExcludeReply;
    ChunkserverCollect: collect(CollectRequest) -> CollectReply;
    ChunkserverAdopt: adopt(AdoptRequest) -> AdoptReply;
}
