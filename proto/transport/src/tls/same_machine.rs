//! Lets the processes of one `gfs single` leave out the encryption after the handshake (decision 0123).
//!
//! They share a secret that is new at each start. A client sends, inside of TLS, a hash of it and of both addresses of its
//! connection. If the server computes the same, the kernel links them directly: no other user can read or change the bytes.

use std::net::SocketAddr;
use std::sync::OnceLock;

use gfs_types::access::Fingerprint;

use crate::net::Connection;

/// The variable in which `gfs single` gives the secret to its chunkservers.
pub const SECRET_VARIABLE: &str = "GFS_SINGLE_SECRET";

static SECRET: OnceLock<Option<String>> = OnceLock::new();

/// Gives this process a secret. Call this before it makes a connection.
pub fn set_secret(secret: String) {
    SECRET.get_or_init(|| Some(secret));
}

/// The secret of this process, if it is a part of `gfs single`.
pub fn secret() -> Option<&'static str> {
    SECRET.get_or_init(|| std::env::var(SECRET_VARIABLE).ok().filter(|secret| !secret.is_empty())).as_deref()
}

/// Which end of a connection this process is.
#[derive(Clone, Copy)]
pub(super) enum End {
    Client,
    Server,
}

/// A value that is equal at both ends if they have the same secret and nothing lies between them. `None` if the connection may
/// leave the machine.
pub(super) fn proof(secret: &str, connection: &Connection, end: End) -> Option<Fingerprint> {
    let socket = connection.socket()?;
    // A server that listens on IPv6 sees the addresses of IPv4 in another form.
    let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let (own, peer) = (canonical(socket.local_addr().ok()?), canonical(socket.peer_addr().ok()?));
    let is_local = own.ip() == peer.ip() || (own.ip().is_loopback() && peer.ip().is_loopback());
    let (client, server) = match end {
        End::Client => (own, peer),
        End::Server => (peer, own),
    };
    is_local.then(|| Fingerprint::of(format!("{client} {server} {secret}").as_bytes()))
}
