//! Checks, before a master creates a cluster, that no cluster has a master at its address. That happens if a
//! master's disk is not mounted, or its directory was lost. Without this check the master would create a second,
//! empty cluster, and clients would use it without any error.
//!
//! The master asks the other masters that it knows of. It also listens for a moment, because the servers of a
//! cluster call each of its masters several times a second.

use std::io;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::response::Response;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gfs_proto::access::is_handshake_of_a_server;
use gfs_proto::id::ClusterId;
use gfs_proto::net::{self, Connection, Listener};
use gfs_proto::pb::master_client::MasterClient;
use gfs_proto::{Environment, Error, Result, pb};
use prost::Message;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::service::Routes;

/// How long to listen, and to wait for answers. A leader calls all masters ten times a second, a chunkserver
/// twice a second, and masters without a leader call each other about once a second.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for running calls when the check ends.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of connections that wait to be served.
const CONNECTIONS_MAX: usize = 64;
/// Larger requests are ignored. That is enough, because every server also sends small ones with its cluster's id.
const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// Size of the buffer for the first message of a TLS handshake; large enough for the whole message.
const HANDSHAKE_BYTES: usize = 2048;
/// Size of the prefix of each gRPC message: compression flag and length.
const HEAD_BYTES: usize = 5;
/// The services that only servers of a cluster call. The first field of each request is the cluster's id.
const SERVICES: [&str; 3] = ["/gfs.v1.Raft/", "/gfs.v1.Peer/", "/gfs.v1.Registry/"];

/// A cluster that has a master at the address of this one.
#[derive(Debug)]
struct ExistingCluster {
    /// `None` if the cluster was recognised by a TLS handshake, which doesn't contain the id.
    cluster: Option<ClusterId>,
    /// Describes the server through which the cluster was found.
    server: String,
}

/// The first field of any request from a server.
#[derive(Message)]
struct RequestWithCluster {
    #[prost(string, tag = "1")]
    cluster: String,
}

/// Checks that no cluster has a master at `address`, on which `listener` listens. `known` lists masters that may
/// belong to such a cluster.
pub(crate) async fn check_no_cluster_at_address(
    listener: &mut dyn Listener,
    address: &str,
    known: &[String],
    environment: &Environment,
) -> Result<()> {
    let (found_sender, mut found_receiver) = mpsc::channel(1);
    let (connections, incoming) = mpsc::channel(CONNECTIONS_MAX);
    let stop = CancellationToken::new();
    let router = Router::new()
        .fallback(move |request: Request| refuse_and_report_caller(request, found_sender.clone()));
    let serving = tonic::transport::Server::builder()
        .add_routes(Routes::from(router))
        .serve_with_incoming_shutdown(ReceiverStream::new(incoming), stop.clone().cancelled_owned());
    let serving = tokio::spawn(serving);
    let found = tokio::select! {
        found = found_receiver.recv() => found,
        found = ask_known_masters(address, known, environment) => Some(found),
        found = accept_connections(listener, connections) => Some(found),
        () = sleep(TIMEOUT) => None,
    };
    // Close the connections: later calls must reach the master itself.
    stop.cancel();
    if timeout(CLOSE_TIMEOUT, serving).await.is_err() {
        tracing::debug!("a caller does not close its connection");
    }
    let Some(ExistingCluster { cluster, server }) = found else { return Ok(()) };
    let cluster =
        cluster.map_or_else(|| "a secured cluster".to_owned(), |cluster| format!("cluster {cluster}"));
    Err(Error::bad_argument(format!(
        "a cluster exists already: {server} belongs to {cluster}, which has a master at {address}. If the disk of this \
         master is not mounted, mount it. If this master's data is lost, start it with --join and the address of another master instead \
         of --bootstrap. To create a new cluster, first stop all servers of the old one"
    )))
}

/// Sends connections without TLS to `connections`. Returns when a TLS handshake shows a server of a cluster.
async fn accept_connections(
    listener: &mut dyn Listener,
    connections: mpsc::Sender<io::Result<Connection>>,
) -> ExistingCluster {
    let mut silent = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(connection) if silent.len() < CONNECTIONS_MAX => silent.push(sort_connection(connection, &connections)),
                // If too many connections wait, drop this one: the caller tries again.
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "could not accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(found) = silent.next() => if let Some(found) = found {
                return found;
            }
        }
    }
}

async fn sort_connection(
    mut connection: Connection,
    plain: &mpsc::Sender<io::Result<Connection>>,
) -> Option<ExistingCluster> {
    if connection.sniff().await.ok()? == *b"PRI " {
        drop(plain.try_send(Ok(connection)));
        return None;
    }
    let mut first = [0; HANDSHAKE_BYTES];
    let mut length = 0;
    while !is_handshake_of_a_server(&first[..length]) {
        length += connection.read(&mut first[length..]).await.ok().filter(|count| *count > 0)?;
    }
    Some(ExistingCluster { cluster: None, server: describe_caller(connection.peer()) })
}

fn describe_caller(address: Option<std::net::SocketAddr>) -> String {
    address.map_or_else(
        || "a server".to_owned(),
        |address| format!("a server at {}", address.ip().to_canonical()),
    )
}

/// Asks the caller of any gRPC method to try again later. If the caller belongs to a cluster, reports that cluster.
async fn refuse_and_report_caller(request: Request, found_sender: mpsc::Sender<ExistingCluster>) -> Response {
    let is_server = SERVICES.iter().any(|service| request.uri().path().starts_with(service));
    let caller = request.extensions().get::<net::Origin>().and_then(|origin| origin.address);
    if is_server
        && let Ok(body) = to_bytes(request.into_body(), REQUEST_BYTES_MAX).await
        && let Some(cluster) = cluster_of_request(&body)
    {
        drop(
            found_sender
                .try_send(ExistingCluster { cluster: Some(cluster), server: describe_caller(caller) }),
        );
    }
    Status::from(Error::unavailable("this master is about to create a cluster, and accepts no requests yet"))
        .into_http()
}

/// The cluster of the server that sent this request; `None` if the server has not joined one yet.
fn cluster_of_request(body: &[u8]) -> Option<ClusterId> {
    let sender = RequestWithCluster::decode(body.get(HEAD_BYTES..)?).ok()?;
    ClusterId::from_hex(&sender.cluster)
}

/// Asks the known masters for their cluster. Returns a cluster that has a member at `address`, or any cluster if
/// `address` itself is in `known`. Never returns if there is none.
async fn ask_known_masters(address: &str, known: &[String], environment: &Environment) -> ExistingCluster {
    let others = known.iter().filter(|master| *master != address);
    let asked = others.map(|master| async move {
        let channel = net::channel(environment.net.clone(), master, TIMEOUT).ok()?;
        let server = format!("the master at {master}");
        let is_sought = known.iter().any(|master| master == address);
        let reply = match MasterClient::new(channel).leader(pb::LeaderRequest {}).await.map_err(Error::from) {
            Err(Error::NotLoggedIn { .. }) if is_sought => {
                return Some(ExistingCluster { cluster: None, server });
            }
            reply => reply.ok()?.into_inner(),
        };
        let is_member = reply.members.iter().any(|member| member.address == address);
        let cluster = ClusterId::from_hex(&reply.cluster).filter(|_| is_member || is_sought)?;
        Some(ExistingCluster { cluster: Some(cluster), server })
    });
    let mut answers = pin!(asked.collect::<FuturesUnordered<_>>().filter_map(std::future::ready));
    match answers.next().await {
        Some(existing) => existing,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gfs_proto::net::{Net, TcpNet};
    use gfs_proto::pb::registry_client::RegistryClient;

    use super::*;
    use crate::{MasterConfig, Start, run};

    async fn listen() -> (Box<dyn Listener>, String) {
        let listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        (listener, address)
    }

    /// The outcome while a chunkserver of this cluster sends a heartbeat; it has no cluster yet if the name is empty.
    async fn with_heartbeats_of(cluster: String) -> Result<()> {
        let (mut listener, address) = listen().await;
        let channel = net::channel(Arc::new(TcpNet), &address, Duration::from_secs(20)).unwrap();
        let heartbeat = async {
            let request = pb::HeartbeatRequest { cluster, server: 7, ..Default::default() };
            let refused = RegistryClient::new(channel).heartbeat(request).await.unwrap_err();
            assert!(matches!(Error::from(refused), Error::Unavailable { .. }), "the server must try again");
        };
        let environment = Environment::real();
        let checking = check_no_cluster_at_address(&mut *listener, &address, &[], &environment);
        tokio::join!(checking, heartbeat).0
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn cluster_whose_servers_still_call_is_not_replaced() {
        let cluster = ClusterId::from_bytes([7; 16]).to_string();
        let refused = with_heartbeats_of(cluster.clone()).await.unwrap_err().to_string();
        assert!(refused.contains(&cluster) && refused.contains("--join"), "{refused}");
        with_heartbeats_of(String::new()).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn known_masters_are_asked_for_their_cluster() {
        let (listener, other) = listen().await;
        let (dir, stop) = (tempfile::tempdir().unwrap(), CancellationToken::new());
        let config = MasterConfig::new(dir.path(), Start::Bootstrap);
        let running = tokio::spawn(run(config, Environment::real(), listener, stop.clone()));
        let environment = Environment::real();
        let leads = async {
            let channel = net::channel(Arc::new(TcpNet), &other, Duration::from_secs(20)).unwrap();
            while MasterClient::new(channel.clone()).leader(pb::LeaderRequest {}).await.is_err() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(60), leads).await.unwrap();
        let (mut own, address) = listen().await;
        // Clients look for masters of one cluster at both addresses.
        let both = [address.clone(), other.clone()];
        let refused =
            check_no_cluster_at_address(&mut *own, &address, &both, &environment).await.unwrap_err();
        assert!(refused.to_string().contains(&other), "{refused}");
        // The other master has nothing to do with this address.
        check_no_cluster_at_address(&mut *own, &address, &both[1..], &environment).await.unwrap();
        stop.cancel();
        timeout(Duration::from_secs(60), running).await.unwrap().unwrap().unwrap();
    }
}
