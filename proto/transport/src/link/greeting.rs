//! Opens a connection to a chunkserver, and checks who answers.

use std::io;

use gfs_types::access::Role;
use gfs_types::access::chunk_token::Challenge;
use gfs_types::error::{Error, Result};
use gfs_types::frame::{self, Frame, Head, Kind};
use gfs_types::id::{ClusterId, ServerId};
use gfs_types::pb;

use crate::link::{Identity, Peer, Route};
use crate::net::{Connection, Net};

/// Connects and exchanges greetings. Returns the connection with the peer's greeting.
pub(super) async fn connect_and_greet(
    net: &dyn Net,
    peer: &Peer,
    identity: Option<Identity>,
    route: Route,
) -> Result<(Connection, pb::HelloMeta)> {
    let failed = |error: io::Error| Error::unavailable(format!("{peer}: {error}"));
    let connection = connect(net, &peer.address, route).await.map_err(failed)?;
    let mut connection = connection.expect_role(Role::Chunkserver).map_err(failed)?;
    let ours = identity.map(|identity| identity.cluster);
    let hello = pb::HelloMeta {
        cluster: ours.map(|cluster| cluster.to_string()).unwrap_or_default(),
        server: peer.server.raw(),
        from: identity.and_then(|identity| identity.from).map_or(0, ServerId::raw),
        signs_of_life: true,
        drafts: true,
        passes: true,
        ..Default::default()
    };
    let hello = Frame::new(Head::new(Kind::Hello, 0), &hello);
    frame::write_frame(&mut connection, &hello, &[]).await.map_err(failed)?;
    let answer = frame::read_frame(&mut connection).await.map_err(failed)?;
    let answer = answer.ok_or_else(|| failed(io::ErrorKind::UnexpectedEof.into()))?.into_result()?;
    Ok((connection, check_greeting(&answer, peer, ours)?))
}

async fn connect(net: &dyn Net, address: &str, route: Route) -> io::Result<Connection> {
    match route {
        None | Some(pb::Transport::Tls) => net.connect(address).await,
        Some(pb::Transport::Plain) => net.connect_plain(address).await,
        // Falling back to plain TCP is safe: masters send `Either` only while the cluster is not secured.
        Some(pb::Transport::Either) => match net.connect(address).await {
            Ok(connection) => Ok(connection),
            Err(_) => net.connect_plain(address).await,
        },
    }
}

fn check_greeting(answer: &Frame, peer: &Peer, ours: Option<ClusterId>) -> Result<pb::HelloMeta> {
    if answer.head.kind != Kind::Hello {
        return Err(Error::unavailable(format!("{peer} answered the handshake with an unexpected message")));
    }
    let theirs: pb::HelloMeta = answer.meta()?;
    if theirs.cluster.is_empty() && Challenge::from_greeting(&theirs).is_some() {
        // A server of a secured cluster doesn't identify itself. If it is the wrong server, it will refuse our chunk
        // access tokens.
        return Ok(pb::HelloMeta { signs_of_life: true, drafts: true, ..theirs });
    }
    if let Some(ours) = ours
        && ours.to_string() != theirs.cluster
    {
        return Err(Error::WrongCluster { ours: theirs.cluster, theirs: ours.to_string() });
    }
    if peer.server.raw() != 0 && theirs.from != peer.server.raw() {
        return Err(Error::WrongServer { ours: theirs.from, theirs: peer.server.raw() });
    }
    Ok(theirs)
}
