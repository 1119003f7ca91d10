//! Heartbeats without gRPC, for a master with many chunkservers (docs/develop/decisions/0085).
//!
//! Both sides begin with [`GREETING`]. Then requests and replies take turns, each as its length in four big-endian bytes and
//! its protobuf. There are no errors: the master closes the link, and the chunkserver repeats the heartbeat through gRPC.

use std::io;

use gfs_transport::net::{Connection, Net};
use gfs_types::access::Role;
use gfs_types::access::table::Method;
use gfs_types::size::MESSAGE_BYTES_MAX;
use gfs_types::{Result, pb};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tonic::transport::server::Connected;

use crate::access::CheckedRoutes;
use crate::call_log;

/// Its last byte is the version of this format.
pub const GREETING: [u8; 4] = *b"GFH1";
/// Several times what a heartbeat with the most leases, failures and disks needs.
pub(crate) const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Room for a usual message.
const BUFFER_BYTES: usize = 1024;

#[derive(Debug)]
pub struct HeartbeatLink(BufReader<Connection>);

impl HeartbeatLink {
    /// The caller limits the time: a master of an older release never answers.
    pub async fn connect(net: &dyn Net, address: &str) -> io::Result<Self> {
        Self::greet(net.connect(address).await?.expect_role(Role::Master)?).await
    }

    /// Sends a heartbeat. Consumes the link and returns it on success, so that no call reads the reply to a cancelled one.
    pub async fn call(mut self, request: &pb::HeartbeatRequest) -> io::Result<(Self, pb::HeartbeatReply)> {
        self.send(request).await?;
        let reply = self.receive(MESSAGE_BYTES_MAX).await?;
        Ok((self, reply))
    }

    /// Answers heartbeats until one fails. Each passes the access check of `routes`.
    pub async fn serve<F: Future<Output = Result<pb::HeartbeatReply>>>(
        connection: Connection,
        routes: &CheckedRoutes,
        answer: impl Fn(pb::HeartbeatRequest) -> F,
    ) -> io::Result<()> {
        // The call log has only calls through gRPC. Refuse before the greeting, so that the chunkserver backs off.
        if call_log::running().is_some() {
            return Err(io::Error::other(
                "this master runs with --call-log, so it accepts only single heartbeats and no heartbeat streams",
            ));
        }
        let (origin, method) = (connection.connect_info(), Method::RegistryHeartbeat);
        routes.check_without_grpc(&origin, method).await.map_err(io::Error::other)?;
        let mut link = Self::greet(connection).await?;
        loop {
            let request = link.receive(REQUEST_BYTES_MAX).await?;
            // Guard link_checked_once: the server's key may have been revoked since it has connected.
            let call = routes.check_without_grpc(&origin, method).await.map_err(io::Error::other)?;
            let reply = routes.measure(method, call.scope(answer(request))).await;
            link.send(&reply.map_err(io::Error::other)?).await?;
        }
    }

    async fn greet(mut connection: Connection) -> io::Result<Self> {
        connection.write_all(&GREETING).await?;
        connection.flush().await?;
        if connection.read_u32().await?.to_be_bytes() != GREETING {
            return Err(io::Error::other(
                "the other server does not accept heartbeats over a streaming connection",
            ));
        }
        Ok(Self(BufReader::with_capacity(BUFFER_BYTES, connection)))
    }

    async fn send(&mut self, message: &impl Message) -> io::Result<()> {
        let length = message.encoded_len();
        let mut frame = Vec::with_capacity(size_of::<u32>() + length);
        frame.extend(u32::try_from(length).map_err(io::Error::other)?.to_be_bytes());
        message.encode_raw(&mut frame);
        self.0.write_all(&frame).await?;
        self.0.flush().await
    }

    async fn receive<M: Message + Default>(&mut self, limit: usize) -> io::Result<M> {
        let length = self.0.read_u32().await? as usize;
        if length > limit {
            return Err(io::Error::other(format!("a message has {length} bytes, and the limit is {limit}")));
        }
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).await?;
        M::decode(&bytes[..]).map_err(io::Error::other)
    }
}
