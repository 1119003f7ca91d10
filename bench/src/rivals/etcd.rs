//! Starts three members of etcd. An append is a `Put` of a new key.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, bail};
use bytes::Bytes;
use futures::FutureExt;
use gfs_tests::eventually;
use prost::Message;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use super::{LogRival, command, three_free_addresses};
use crate::s3::{Process, START_TIMEOUT};

const QUOTA_BYTES: u64 = 8 << 30;

#[derive(Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Message)]
struct StatusReply {
    #[prost(message, required, tag = "1")]
    header: ReplyHeader,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Message)]
struct ReplyHeader {
    #[prost(uint64, tag = "2")]
    member: u64,
}

pub(super) async fn start() -> Result<LogRival> {
    let directory = tempfile::tempdir()?;
    let (peers, endpoints) = (three_free_addresses()?, three_free_addresses()?);
    let members: Vec<_> =
        peers.iter().enumerate().map(|(name, peer)| format!("{name}=http://{peer}")).collect();
    let mut processes = Vec::new();
    for (name, (peer, endpoint)) in peers.iter().zip(&endpoints).enumerate() {
        let line = format!(
            "etcd --name {name} --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
             --listen-client-urls http://{endpoint} --advertise-client-urls http://{endpoint} --log-level error \
             --quota-backend-bytes {QUOTA_BYTES} --initial-cluster {}",
            members.join(",")
        );
        processes.push(Process(command(&directory, &line).spawn()?));
    }
    let leader =
        eventually("etcd has a leader", START_TIMEOUT, async || connect_to_leader(&endpoints).await).await?;
    let keys = AtomicU64::new(0);
    let append = Box::new(move |value| {
        let key = keys.fetch_add(1, Ordering::Relaxed).to_be_bytes().into();
        call(leader.clone(), "/etcdserverpb.KV/Put", PutRequest { key, value }).boxed()
    });
    let promise = "two of three copies, synced";
    Ok(LogRival { name: "etcd", promise, append, _processes: processes, _directory: directory })
}

async fn connect_to_leader(addresses: &[String]) -> Result<Channel> {
    for address in addresses {
        let member =
            Endpoint::from_shared(format!("http://{address}"))?.timeout(START_TIMEOUT).connect().await?;
        let status: StatusReply = call(member.clone(), "/etcdserverpb.Maintenance/Status", ()).await?;
        if status.leader == status.header.member {
            return Ok(member);
        }
    }
    bail!("no member leads")
}

async fn call<Reply: Message + Default + 'static>(
    member: Channel,
    method: &'static str,
    request: impl Message + 'static,
) -> Result<Reply> {
    let mut client = tonic::client::Grpc::new(member);
    client.ready().await?;
    Ok(client.unary(tonic::Request::new(request), method.parse()?, ProstCodec::default()).await?.into_inner())
}
