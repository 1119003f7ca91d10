//! The network interface: accepts and opens connections. No other code opens a socket.
//!
//! gRPC and data frames share one port: a server reads the first bytes of a connection
//! ([`Connection::sniff`]) to tell them apart.

mod channel_task;

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use channel_task::ChannelTask;
use futures::future::BoxFuture;
use gfs_types::access::{Credential, Role};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::page_cache::is_probably_cached;
use crate::trace::{self, Place};

const LOG_TARGET: &str = "gfs_proto::net";

/// How long connecting may take.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Connections that may wait to be accepted: those of all chunkservers after a master's start. TCP repeats others only a second later.
const LISTEN_BACKLOG: i32 = 4096;
/// A gRPC connection with an unanswered call pings its peer after this long.
const PING_AFTER: Duration = Duration::from_millis(500);
/// A gRPC connection is closed when a ping stays unanswered for this long, so that callers turn to another
/// server before a new leader is elected. A paused process looks the same as a lost machine.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// TCP closes a connection whose bytes stay unacknowledged for this long. Without the limit, a connection to a
/// lost machine stays half open for 15 minutes, and after a short outage TCP's backoff would delay retransmission.
///
/// TCP also closes the connection if the peer reads nothing for this long while more is sent. So the limit
/// must be longer than the pauses of a server with a slow disk. Calls have shorter deadlines of their own.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(4);
/// Like [`UNACKNOWLEDGED_MAX`], for data connections between peers that exchange signs of life.
const UNREAD_MAX: Duration = Duration::from_secs(120);
/// Interval of TCP keepalive probes on an idle connection.
const PROBE: Duration = Duration::from_secs(1);
/// An idle connection is closed after this many unanswered probes; [`UNACKNOWLEDGED_MAX`] may close it earlier.
const PROBES: u32 = 3;
/// HTTP/2 flow-control window of a call, set by the receiver. With the default, sending the masters' state to a distant
/// master would be slow.
pub const WINDOW_BYTES: u32 = 4 << 20;
/// Limit on the headers of an answer. The headers can contain an error with two paths, of which every byte
/// may be escaped.
const HEADER_BYTES_MAX: u32 = 128 << 10;
/// A longer call of `sendfile` would hold up the other tasks of its thread.
const SENDFILE_BYTES_MAX: usize = 1 << 20;
/// Buffer for sending a file where `sendfile` is not available.
const COPY_BYTES: usize = 256 * 1024;
/// Maximum number of copy buffers kept for reuse. Each read over TLS needs one, and a new one has to be zeroed.
const COPY_BUFFERS_MAX: usize = 16;

static COPY_BUFFERS: parking_lot::Mutex<Vec<Vec<u8>>> = parking_lot::Mutex::new(Vec::new());

/// Opens and accepts connections.
pub trait Net: Send + Sync {
    /// Connects to `host:port`.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>>;
    /// Connects without TLS, even if this network has credentials.
    fn connect_plain<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.connect(address)
    }
    /// Looks for newer credentials, after the masters have refused the present ones. Returns whether the refused
    /// call is worth repeating.
    fn log_in_again(&self) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }
    /// Listens on `host:port` (port 0: any).
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
}

pub trait Listener: Send {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>>;
    fn local_address(&self) -> io::Result<SocketAddr>;
}

/// The bytes of one connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// The TCP socket below this stream, if there is one. Files are then sent by `sendfile`.
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
    /// The TCP socket below this stream, also if TLS lies between them: only for its options.
    fn socket(&self) -> Option<&TcpStream> {
        self.tcp()
    }
    /// Splits the stream into both directions, for two tasks.
    fn halves(self: Box<Self>) -> (Box<dyn AsyncRead + Send + Unpin>, Box<dyn WriteStream>)
    where
        Self: 'static,
    {
        let (reader, writer) = tokio::io::split(self);
        (Box::new(reader), Box::new(writer))
    }
}
impl Stream for TcpStream {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self)
    }
    fn halves(self: Box<Self>) -> (Box<dyn AsyncRead + Send + Unpin>, Box<dyn WriteStream>) {
        let (reader, writer) = self.into_split();
        (Box::new(reader), Box::new(writer))
    }
}

/// The writing direction of a [`Stream`].
pub trait WriteStream: AsyncWrite + Send + Unpin {
    /// The TCP socket below, if there is one.
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
}
impl WriteStream for OwnedWriteHalf {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self.as_ref())
    }
}
impl<T: AsyncWrite + Send> WriteStream for tokio::io::WriteHalf<T> {}

/// A value that is dropped when the connection closes.
type KeptUntilClose = Option<Box<dyn Send>>;

/// The reading half of a [`Connection`]; begins with the sniffed bytes.
pub type ReadHalf = tokio::io::Chain<io::Cursor<Vec<u8>>, Box<dyn AsyncRead + Send + Unpin>>;

pub struct WriteHalf {
    writer: Box<dyn WriteStream>,
    _held: KeptUntilClose,
}

impl WriteHalf {
    /// Sends as much of a range as is possible without waiting for the disk or the peer. Returns the number of bytes.
    pub fn try_send_file(&mut self, file: BorrowedFd<'_>, offset: u64, length: u64) -> io::Result<u64> {
        let Some(tcp) = self.writer.tcp() else { return Ok(0) };
        let piece = usize::try_from(length).unwrap_or(usize::MAX).min(SENDFILE_BYTES_MAX);
        let _waiting = trace::waiting(Place::Disk);
        if !is_probably_cached(file, offset..offset + piece as u64) {
            return Ok(0);
        }
        let mut from = offset;
        let send = || rustix::fs::sendfile(tcp, file, Some(&mut from), piece).map_err(io::Error::from);
        match tcp.try_io(tokio::io::Interest::WRITABLE, send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            sent => sent.map(|count| count as u64),
        }
    }

    /// Sends a part of a file, like [`Connection::send_file`].
    pub async fn send_file(&mut self, file: impl AsFd, offset: u64, length: u64) -> io::Result<()> {
        match self.writer.tcp() {
            Some(tcp) => send_file_tcp(tcp, file.as_fd(), offset, length).await,
            None => send_file_copying(&mut self.writer, file.as_fd(), offset, length).await,
        }
    }
}
impl AsyncWrite for WriteHalf {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(cx)
    }
}
impl std::fmt::Debug for WriteHalf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WriteHalf")
    }
}

/// The other side of a connection.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    pub address: Option<SocketAddr>,
    pub credential: Credential,
    pub is_encrypted: bool,
    /// Cancelled when the connection is dropped or split.
    pub closed: CancellationToken,
}

/// A signal after which reads from a connection fail.
#[derive(Default)]
struct EndSignal(Option<Pin<Box<WaitForCancellationFutureOwned>>>);

impl EndSignal {
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.0.as_mut().is_some_and(|signal| signal.as_mut().poll(cx).is_ready()) {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the connection was closed because the cluster's security settings have changed",
            ));
        }
        Ok(())
    }
}

/// The reading half of a connection that has an [`EndSignal`].
struct EndingReader(Box<dyn AsyncRead + Send + Unpin>, EndSignal);

impl AsyncRead for EndingReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.1.check(cx)?;
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

/// One connection, opened or accepted.
pub struct Connection {
    stream: Box<dyn Stream>,
    origin: Origin,
    end: EndSignal,
    /// Bytes read by [`Connection::sniff`], still to be delivered.
    sniffed: Vec<u8>,
    held: KeptUntilClose,
    _signals_close: DropGuard,
}

impl Connection {
    pub fn new(stream: Box<dyn Stream>, peer: Option<SocketAddr>) -> Self {
        let origin = Origin { address: peer, ..Origin::default() };
        let _signals_close = origin.closed.clone().drop_guard();
        Self { stream, origin, end: EndSignal::default(), sniffed: Vec::new(), held: None, _signals_close }
    }

    /// A connection inside of TLS, whose other side has shown this credential.
    pub fn encrypted(stream: Box<dyn Stream>, peer: Option<SocketAddr>, credential: Credential) -> Self {
        let plain = Self::new(stream, peer);
        Self { origin: Origin { credential, is_encrypted: true, ..plain.origin }, ..plain }
    }

    /// A connection that counts as encrypted, because a handshake has shown that it runs only through the kernel.
    pub(crate) fn proved_private(self, credential: Credential) -> Self {
        Self { origin: Origin { credential, is_encrypted: true, ..self.origin }, ..self }
    }

    #[cfg(test)]
    pub(crate) fn can_send_files_directly(&self) -> bool {
        self.stream.tcp().is_some()
    }

    /// Makes reads fail when `group` is cancelled.
    pub fn ending_with(self, group: &CancellationToken) -> Self {
        // Use a child token: otherwise all connections of a group would take the same lock at each read.
        Self { end: EndSignal(Some(Box::pin(group.child_token().cancelled_owned()))), ..self }
    }

    pub fn credential(&self) -> &Credential {
        &self.origin.credential
    }
    pub fn is_encrypted(&self) -> bool {
        self.origin.is_encrypted
    }

    /// Fails if the other side has the certificate of another kind of server.
    pub fn expect_role(self, role: Role) -> io::Result<Self> {
        match self.credential() {
            Credential::Server(server) if server.role != role => Err(io::Error::other(format!(
                "a {} answers at this address, not a {}",
                server.role.name(),
                role.name()
            ))),
            Credential::Server(_) | Credential::None | Credential::Secret { .. } => Ok(self),
        }
    }

    pub(crate) fn socket(&self) -> Option<&TcpStream> {
        self.stream.socket()
    }

    /// Keeps a value until the connection closes, for example a permit that limits the number of connections.
    pub fn holding(self, what: impl Send + 'static) -> Self {
        Self { held: Some(Box::new(what)), ..self }
    }

    /// Raises the TCP timeout, for a peer that sends signs of life. Such a peer may leave a request's data unread for
    /// long, and missing signs of life reveal a lost peer sooner than the timeout does.
    pub fn raise_tcp_timeout(&self) {
        let Some(tcp) = self.socket() else { return };
        let unread_ms = u32::try_from(UNREAD_MAX.as_millis()).unwrap_or(u32::MAX);
        if let Err(error) = rustix::net::sockopt::set_tcp_user_timeout(tcp, unread_ms) {
            tracing::debug!(target: LOG_TARGET, %error, "can't set the timeout of a connection");
        }
    }

    /// The other side's address, if it has one.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.origin.address
    }

    /// Reads the first four bytes from the peer without consuming them. Fails if the connection closes earlier.
    pub async fn sniff(&mut self) -> io::Result<[u8; 4]> {
        let mut first = [0; 4];
        self.read_exact(&mut first).await?;
        self.sniffed = first.to_vec();
        Ok(first)
    }

    /// Splits the connection, so that one task can read while another writes.
    pub fn split(self) -> (ReadHalf, WriteHalf) {
        let (reader, writer) = self.stream.halves();
        let reader = if self.end.0.is_some() { Box::new(EndingReader(reader, self.end)) } else { reader };
        (io::Cursor::new(self.sniffed).chain(reader), WriteHalf { writer, _held: self.held })
    }

    /// Sends `length` bytes of `file` from `offset`, by `sendfile` if possible. `UnexpectedEof` if the file is too
    /// short.
    pub async fn send_file(&mut self, file: impl AsFd, offset: u64, length: u64) -> io::Result<()> {
        match self.stream.tcp() {
            Some(tcp) => send_file_tcp(tcp, file.as_fd(), offset, length).await,
            None => send_file_copying(&mut self.stream, file.as_fd(), offset, length).await,
        }
    }
}

async fn send_file_tcp(tcp: &TcpStream, file: BorrowedFd<'_>, offset: u64, length: u64) -> io::Result<()> {
    let mut at = offset;
    let end = offset + length;
    while at < end {
        tcp.writable().await?;
        let piece = usize::try_from(end - at).unwrap_or(usize::MAX).min(SENDFILE_BYTES_MAX);
        let sent = tcp.try_io(tokio::io::Interest::WRITABLE, || {
            let mut from = at;
            let _waiting = trace::waiting(Place::Disk);
            let send = || rustix::fs::sendfile(tcp, file, Some(&mut from), piece);
            blocking_unless_cached(file, at..at + piece as u64, send).map_err(io::Error::from)
        });
        match sent {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(sent) => at += sent as u64,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn send_file_copying(
    stream: &mut (impl AsyncWrite + Unpin),
    file: BorrowedFd<'_>,
    offset: u64,
    length: u64,
) -> io::Result<()> {
    let kept = COPY_BUFFERS.lock().pop();
    let mut buffer = kept.unwrap_or_else(|| vec![0; COPY_BYTES]);
    let mut at = offset;
    let end = offset + length;
    while at < end {
        let piece = usize::try_from((end - at).min(COPY_BYTES as u64)).unwrap_or(COPY_BYTES);
        let waiting = trace::waiting(Place::Disk);
        let read = || rustix::io::pread(file, &mut buffer[..piece], at);
        let count = blocking_unless_cached(file, at..at + piece as u64, read)?;
        drop(waiting);
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        stream.write_all(&buffer[..count]).await?;
        at += count as u64;
    }
    let mut kept = COPY_BUFFERS.lock();
    if kept.len() < COPY_BUFFERS_MAX {
        kept.push(buffer);
    }
    Ok(())
}

fn blocking_unless_cached<T>(
    file: BorrowedFd<'_>,
    range: std::ops::Range<u64>,
    read: impl FnOnce() -> T,
) -> T {
    if is_probably_cached(file, range) { read() } else { blocking(read) }
}

/// Runs a short blocking call on this thread. If the runtime has other threads, they take over the other tasks.
pub fn blocking<T>(call: impl FnOnce() -> T) -> T {
    match tokio::runtime::Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(tokio::runtime::RuntimeFlavor::MultiThread) => tokio::task::block_in_place(call),
        _ => call(),
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.end.check(cx)?;
        if self.sniffed.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let count = self.sniffed.len().min(buf.remaining());
        buf.put_slice(&self.sniffed[..count]);
        self.sniffed.drain(..count);
        Poll::Ready(Ok(()))
    }
}
impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
impl tonic::transport::server::Connected for Connection {
    type ConnectInfo = Origin;
    fn connect_info(&self) -> Self::ConnectInfo {
        self.origin.clone()
    }
}
impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({:?})", self.peer())
    }
}

/// The network of this machine.
#[derive(Debug)]
pub struct TcpNet;

impl Net for TcpNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let stream = tokio::time::timeout(CONNECT_TIMEOUT, connect_unpaced(address))
                .await
                .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            set_tcp_options(&stream)?;
            let peer = stream.peer_addr().ok();
            Ok(Connection::new(Box::new(stream), peer))
        })
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind(address).await?;
            avoid_pacing(&listener);
            rustix::net::listen(&listener, LISTEN_BACKLOG)?;
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }
}
impl Listener for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let (stream, peer) = TcpListener::accept(self).await?;
            set_tcp_options(&stream)?;
            Ok(Connection::new(Box::new(stream), Some(peer)))
        })
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

/// Tries each address of the name in turn.
async fn connect_unpaced(address: &str) -> io::Result<TcpStream> {
    let mut result =
        Err(io::Error::new(io::ErrorKind::InvalidInput, "the host name does not resolve to any address"));
    for address in tokio::net::lookup_host(address).await? {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        result = async { socket.inspect(avoid_pacing)?.connect(address).await }.await;
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Chooses CUBIC as the congestion control, if the kernel allows it. The pacing of BBR would halve the speed in a fast local
/// network (measured). Call this before the socket connects or accepts: pacing outlasts a later change.
fn avoid_pacing(socket: &impl AsFd) {
    if let Err(error) = rustix::net::sockopt::set_tcp_congestion(socket, "cubic") {
        tracing::trace!(target: LOG_TARGET, %error, "could not set the congestion control");
    }
}

/// Sets TCP options: no Nagle delay; keepalive and timeouts, so that both sides notice a lost peer.
fn set_tcp_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let unacknowledged_ms = u32::try_from(UNACKNOWLEDGED_MAX.as_millis()).map_err(io::Error::other)?;
    rustix::net::sockopt::set_tcp_user_timeout(stream, unacknowledged_ms)?;
    rustix::net::sockopt::set_tcp_keepidle(stream, PROBE)?;
    rustix::net::sockopt::set_tcp_keepintvl(stream, PROBE)?;
    rustix::net::sockopt::set_tcp_keepcnt(stream, PROBES)?;
    rustix::net::sockopt::set_socket_keepalive(stream, true)?;
    Ok(())
}

/// A gRPC channel to the master at `host:port`; connects at the first call and again after a failure.
pub fn channel(
    net: std::sync::Arc<dyn Net>,
    address: &str,
    request_timeout: Duration,
) -> gfs_types::Result<Channel> {
    channel_to(Role::Master, net, address, request_timeout)
}

/// Like [`channel`], but the connection lasts while the master is silent for `request_timeout`. For the many callers of a busy
/// master: their new handshakes would make it busier.
pub fn patient_channel(
    net: std::sync::Arc<dyn Net>,
    address: &str,
    request_timeout: Duration,
) -> gfs_types::Result<Channel> {
    channel_with_pings(
        Role::Master,
        net,
        address,
        request_timeout,
        Pings { after: request_timeout, timeout: request_timeout },
    )
}

/// Like [`channel`], for callers that turn to other masters by themselves. It keeps its connection to a slow master, which
/// would only get slower if all its clients sent pings and connected again.
pub(crate) fn client_channel(
    net: std::sync::Arc<dyn Net>,
    address: &str,
    request_timeout: Duration,
) -> gfs_types::Result<Channel> {
    let pings = Pings { after: request_timeout + PING_AFTER, timeout: UNACKNOWLEDGED_MAX };
    channel_with_pings(Role::Master, net, address, request_timeout, pings)
}

/// Like [`channel`], to a server of this kind.
pub fn channel_to(
    role: Role,
    net: std::sync::Arc<dyn Net>,
    address: &str,
    request_timeout: Duration,
) -> gfs_types::Result<Channel> {
    channel_with_pings(
        role,
        net,
        address,
        request_timeout,
        Pings { after: PING_AFTER, timeout: PING_TIMEOUT },
    )
}

struct Pings {
    after: Duration,
    timeout: Duration,
}

fn channel_with_pings(
    role: Role,
    net: std::sync::Arc<dyn Net>,
    address: &str,
    request_timeout: Duration,
    pings: Pings,
) -> gfs_types::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| gfs_types::Error::bad_argument(format!("{address:?} is not of the form host:port")))?
        .timeout(request_timeout)
        .http2_keep_alive_interval(pings.after)
        .keep_alive_timeout(pings.timeout)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(2 * WINDOW_BYTES);
    let address = address.to_owned();
    let task = ChannelTask::start();
    Ok(endpoint.executor(task.clone()).connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let (net, address, task) = (net.clone(), address.clone(), task.clone());
        async move {
            let connection = net.connect(&address).await?.expect_role(role)?;
            io::Result::Ok(TokioIo::new(task.join_writes(connection)))
        }
    })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[tokio::test]
    async fn held_value_is_dropped_with_the_connection() {
        let counted = std::sync::Arc::new(());
        let open = |counted: &std::sync::Arc<()>| {
            let (_, stream) = tokio::io::duplex(64);
            Connection::new(Box::new(stream), None).holding(counted.clone())
        };
        let whole = open(&counted);
        assert_eq!(std::sync::Arc::strong_count(&counted), 2);
        drop(whole);
        let (reader, writer) = open(&counted).split();
        drop(reader);
        assert_eq!(std::sync::Arc::strong_count(&counted), 2);
        drop(writer);
        assert_eq!(std::sync::Arc::strong_count(&counted), 1);
    }

    #[tokio::test]
    async fn call_to_an_unresponsive_server_fails_early() {
        let mut listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let silent = tokio::spawn(async move { listener.accept().await.unwrap() });
        let deadline = Duration::from_secs(60);
        let channel = channel(std::sync::Arc::new(TcpNet), &address, deadline).unwrap();
        let mut master = gfs_types::pb::master_client::MasterClient::new(channel);
        let call = tokio::time::timeout(deadline / 12, master.leader(gfs_types::pb::LeaderRequest {}));
        let status = call.await.expect("fails before the deadline").unwrap_err();
        let error = gfs_types::Error::from(status);
        assert!(
            matches!(error, gfs_types::Error::Unavailable { .. }),
            "callers must try another master: {error}"
        );
        drop(silent.await.unwrap());
    }

    #[tokio::test]
    async fn sockets_have_keepalive_and_user_timeout() {
        let mut listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let ends = tokio::join!(TcpStream::connect(&address), listener.accept());
        let (connecting, accepted) = (ends.0.unwrap(), ends.1.unwrap());
        set_tcp_options(&connecting).unwrap();
        for stream in [&connecting, accepted.stream.tcp().unwrap()] {
            assert!(rustix::net::sockopt::socket_keepalive(stream).unwrap());
            assert_eq!(rustix::net::sockopt::tcp_user_timeout(stream).unwrap(), 4000);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn sniffed_bytes_and_sent_files_arrive_completely() {
        let mut listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let sender = tokio::spawn(async move {
            let path = std::env::temp_dir().join(format!("gfs-net-test-{}", std::process::id()));
            std::fs::write(&path, vec![7; 3_000_000]).unwrap();
            let file = File::open(&path).unwrap();
            std::fs::remove_file(&path).unwrap();
            let mut connection = TcpNet.connect(&address).await.unwrap();
            connection.write_all(b"GFS!rest").await.unwrap();
            connection.send_file(&file, 1, 2_999_999).await.unwrap();
            connection.send_file(&file, 1, 3_000_000).await.unwrap_err().kind()
        });
        let mut connection = listener.accept().await.unwrap();
        assert_eq!(&connection.sniff().await.unwrap(), b"GFS!");
        let mut head = [0; 8];
        connection.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"GFS!rest");
        let mut body = Vec::new();
        connection.read_to_end(&mut body).await.unwrap();
        assert!(body.iter().all(|byte| *byte == 7) && body.len() >= 2_999_999);
        assert_eq!(sender.await.unwrap(), io::ErrorKind::UnexpectedEof);
    }
}
