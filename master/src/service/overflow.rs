//! A second runtime for the clients of a master that has many connections (docs/develop/decisions/0092).
//!
//! Handshakes, pings and the parsing of calls come before admission. Those of thousands of clients would fill the queue in
//! which Raft and heartbeats wait.

use std::io;
use std::sync::LazyLock;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use gfs_proto::{Error, Result};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc;

use super::queued_close::QueuedClose;

/// While all cores are busy, a thread for clients gets a third as much time as one for Raft.
const NICENESS: i32 = 5;

pub(super) type Incoming = BoxStream<'static, io::Result<QueuedClose>>;

/// Which connections go to the second runtime, and the way there.
pub(super) struct Overflow {
    /// With this many open connections or more, new clients go to the second runtime.
    pub(super) from: usize,
    pub(super) connections: mpsc::Sender<QueuedClose>,
}

#[cfg(test)]
impl Overflow {
    pub(super) fn never() -> Self {
        Self { from: usize::MAX, connections: mpsc::channel(1).0 }
    }
}

/// Starts at its first use and never stops, because calls start tasks that the whole master relies on.
pub(super) fn runtime() -> Handle {
    static RUNTIME: LazyLock<Option<Runtime>> = LazyLock::new(|| {
        let workers = Handle::current().metrics().num_workers();
        let built = Builder::new_multi_thread()
            .worker_threads(workers)
            .thread_name("clients")
            .on_thread_start(lower_priority)
            .enable_all()
            .build();
        built.inspect_err(|error| tracing::warn!(%error, "could not start separate threads for clients")).ok()
    });
    RUNTIME.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
}

fn lower_priority() {
    // On Linux this changes only the calling thread. Without it, clients merely get an equal share.
    rustix::process::nice(NICENESS).ok();
}

/// Runs `server` on the second runtime, once a connection arrives for it.
pub(super) async fn serve(
    mut connections: mpsc::Receiver<QueuedClose>,
    server: impl FnOnce(Incoming) -> BoxFuture<'static, Result<()>>,
) -> Result<()> {
    let Some(first) = connections.recv().await else { return Ok(()) };
    let all = stream::iter([first]).chain(stream::poll_fn(move |cx| connections.poll_recv(cx)));
    runtime().spawn(server(all.map(Ok).boxed())).await.map_err(Error::unavailable)?
}
