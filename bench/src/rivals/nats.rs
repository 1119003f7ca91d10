//! Starts three servers of NATS with one JetStream stream in files, and speaks as much of their protocol as an append needs.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::FutureExt;
use gfs_tests::eventually;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

use super::{LogRival, command, three_free_addresses};
use crate::s3::{Process, START_TIMEOUT};

const STREAM: &str = r#"{"name": "log", "subjects": ["log"], "storage": "file", "num_replicas": 3}"#;
/// Requests that wait to be sent. They share one write, as in the clients of NATS.
const QUEUE_MAX: usize = 256;
/// A server without a leader doesn't answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn start() -> Result<LogRival> {
    let directory = tempfile::tempdir()?;
    let (peers, endpoints) = (three_free_addresses()?, three_free_addresses()?);
    let mut processes = Vec::new();
    for (peer, endpoint) in peers.iter().zip(&endpoints) {
        let (host, port) = endpoint.rsplit_once(':').context("an address has no port")?;
        let line = format!(
            "nats-server --addr {host} --port {port} --name {port} --jetstream --store_dir {port} --cluster_name bench \
             --cluster nats://{peer} --routes nats://{}",
            peers.join(",nats://")
        );
        processes.push(Process(command(&directory, &line).spawn()?));
    }
    let connect_to_leader = async || {
        let made = Connection::open(&endpoints[0])
            .await?
            .request("$JS.API.STREAM.CREATE.log", STREAM.into())
            .await?;
        let made: serde_json::Value = serde_json::from_str(&made)?;
        let port = made["cluster"]["leader"].as_str().context("the stream has no leader")?;
        Connection::open(&format!("127.0.0.1:{port}")).await
    };
    let leader = eventually("NATS has a stream", START_TIMEOUT, connect_to_leader).await?;
    let append =
        Box::new(move |record| leader.clone().request("log", record).map(|answer| answer.map(drop)).boxed());
    let promise = "two of three copies, not synced";
    Ok(LogRival { name: "NATS JetStream", promise, append, _processes: processes, _directory: directory })
}

struct Request {
    subject: &'static str,
    body: Bytes,
    caller: oneshot::Sender<String>,
}

#[derive(Clone)]
struct Connection(mpsc::Sender<Request>);

impl Connection {
    async fn open(address: &str) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let (queue, requests) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(exchange_messages(socket, requests));
        Ok(Self(queue))
    }

    /// Returns the JSON of the answer.
    async fn request(self, subject: &'static str, body: Bytes) -> Result<String> {
        let (caller, answer) = oneshot::channel();
        self.0.send(Request { subject, body, caller }).await?;
        let answer =
            tokio::time::timeout(ANSWER_TIMEOUT, answer).await?.context("NATS has closed the connection")?;
        ensure!(!answer.contains(r#""error""#), "NATS answers {answer}");
        Ok(answer)
    }
}

async fn exchange_messages(mut socket: TcpStream, mut requests: mpsc::Receiver<Request>) -> Result<()> {
    let (reader, mut writer) = socket.split();
    writer.write_all(b"CONNECT {\"verbose\": false}\r\nSUB answer.* 1\r\n").await?;
    let mut lines = BufReader::new(reader).lines();
    let (mut callers, mut waiting, mut frames) = (HashMap::new(), Vec::new(), Vec::new());
    loop {
        tokio::select! {
            count = requests.recv_many(&mut waiting, QUEUE_MAX) => {
                if count == 0 {
                    return Ok(());
                }
                for Request { subject, body, caller } in waiting.drain(..) {
                    let inbox = format!("answer.{}", rand::random::<u64>());
                    let head = format!("PUB {subject} {inbox} {}\r\n", body.len());
                    [head.as_bytes(), &body, b"\r\n"].iter().for_each(|part| frames.extend_from_slice(part));
                    callers.insert(inbox, caller);
                }
                writer.write_all(&frames).await?;
                frames.clear();
            }
            line = lines.next_line() => match line?.context("closed")?.split(' ').collect::<Vec<_>>()[..] {
                ["PING"] => writer.write_all(b"PONG\r\n").await?,
                ["MSG", inbox, ..] => {
                    // JetStream answers in one line.
                    let answer = lines.next_line().await?.context("closed")?;
                    callers.remove(inbox).context("an answer without a request")?.send(answer).ok();
                }
                _ => {}
            },
        }
    }
}
