//! A webhook's receiver that can be dead for a while.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_tests::eventually;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

/// Longer than the duty of a killed sender and the longest pause of the next one.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// What the tests need of a message. A hundred thousand whole ones would take a gigabyte.
#[derive(Clone, Debug)]
pub(super) struct Message {
    /// The last part of the event's name, such as `Put`.
    pub(super) event: String,
    pub(super) key: String,
    pub(super) object: Value,
}

impl Message {
    fn parse(body: &[u8]) -> Option<Self> {
        let mut all: Value = serde_json::from_slice(body).ok()?;
        Some(Self {
            event: all["EventName"].as_str()?.rsplit(':').next()?.to_owned(),
            key: all["Key"].as_str()?.to_owned(),
            object: all["Records"][0]["s3"]["object"].take(),
        })
    }
}

#[derive(Default)]
struct Shared {
    is_dead: AtomicBool,
    messages: Mutex<Vec<Message>>,
}

pub(super) struct Receiver {
    pub(super) url: String,
    shared: Arc<Shared>,
    _accepting: AbortOnDropHandle<()>,
}

impl Receiver {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, shared) =
            (format!("http://{}/secret", listener.local_addr().unwrap()), Arc::<Shared>::default());
        let for_connections = shared.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(socket, for_connections.clone()));
            }
        });
        Self { url, shared, _accepting: AbortOnDropHandle::new(accepting) }
    }

    /// A dead receiver ends each connection without an answer. It keeps its port, which another test could take.
    pub(super) fn set_dead(&self, is_dead: bool) {
        self.shared.is_dead.store(is_dead, Ordering::Relaxed);
    }

    pub(super) fn count(&self) -> usize {
        self.shared.messages.lock().unwrap().len()
    }

    /// All messages so far, once one about this key has come.
    pub(super) async fn messages_until(&self, key: &str, timeout: Duration) -> Vec<Message> {
        let has_come = async || {
            let messages = self.shared.messages.lock().unwrap();
            let is_there = messages.iter().rev().take(1000).any(|message| message.key == key);
            ensure!(is_there, "{} messages, the last is {:?}", messages.len(), messages.last());
            Ok(messages.clone())
        };
        eventually(key, timeout, has_come).await.unwrap()
    }
}

async fn serve(socket: TcpStream, shared: Arc<Shared>) -> Result<()> {
    let mut socket = BufReader::new(socket);
    loop {
        let mut length = 0;
        loop {
            let mut line = String::new();
            ensure!(socket.read_line(&mut line).await? > 0, "the connection has ended");
            match line.trim().split_once(": ") {
                Some(("content-length", value)) => length = value.parse()?,
                None if line.trim().is_empty() => break,
                Some(_) | None => {}
            }
        }
        let mut body = vec![0; length];
        socket.read_exact(&mut body).await?;
        ensure!(!shared.is_dead.load(Ordering::Relaxed), "dead");
        shared.messages.lock().unwrap().push(Message::parse(&body).context("no message")?);
        socket.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
    }
}
