//! Runs the futures that tonic and hyper spawn for a gRPC channel, called its parts, in one task, and joins their writes.
//!
//! By default a call passes four tasks, each of which may wake a thread, and its headers and its message are written
//! separately, which wakes the server twice.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};
use tokio::sync::mpsc;

/// How often the parts may wake each other before the runtime's other tasks get a turn.
const ROUNDS_MAX: u32 = 16;

type Part = BoxFuture<'static, ()>;

/// The task ends when all these handles are dropped, and all parts have ended.
#[derive(Clone)]
pub(super) struct ChannelTask {
    /// Each call spawns at most two futures, so the limits on concurrent calls bound this queue.
    new_parts: mpsc::UnboundedSender<Part>,
    signals: Arc<Signals>,
}

impl ChannelTask {
    pub(super) fn start() -> Self {
        let (new_parts, receiver) = mpsc::unbounded_channel();
        let signals = Arc::<Signals>::default();
        tokio::spawn(run_parts(receiver, signals.clone()));
        Self { new_parts, signals }
    }

    /// Only parts of this task may write to the result.
    pub(super) fn join_writes<S: AsyncWrite>(&self, stream: S) -> JoinedWrites<S> {
        JoinedWrites { stream: BufWriter::new(stream), signals: self.signals.clone(), held_at: None }
    }
}

impl hyper::rt::Executor<Part> for ChannelTask {
    fn execute(&self, part: Part) {
        // This fails only while the runtime ends.
        self.new_parts.send(part).ok();
    }
}

/// The waker of the parts. While the task is running, a wake only sets `is_woken`: tokio's waker would wake another thread.
#[derive(Default)]
struct Signals(Mutex<SignalState>);

#[derive(Default)]
struct SignalState {
    sleeping_task: Option<Waker>,
    is_woken: bool,
    /// The parts that wait to flush.
    held: Vec<Waker>,
    /// Counts the calls of [`Signals::release_flushes`].
    releases: u64,
}

impl Wake for Signals {
    fn wake(self: Arc<Self>) {
        let mut state = self.0.lock();
        state.is_woken = true;
        let task = state.sleeping_task.take();
        drop(state);
        task.into_iter().for_each(Waker::wake);
    }
}

impl Signals {
    fn release_flushes(&self) {
        let mut state = self.0.lock();
        state.releases += 1;
        let held = std::mem::take(&mut state.held);
        drop(state);
        held.into_iter().for_each(Waker::wake);
    }
}

async fn run_parts(mut new_parts: mpsc::UnboundedReceiver<Part>, signals: Arc<Signals>) {
    let mut parts = FuturesUnordered::new();
    let waker = Waker::from(signals.clone());
    let poll = |task: &mut Context<'_>| {
        let cx = &mut Context::from_waker(&waker);
        for _ in 0..ROUNDS_MAX {
            signals.0.lock().is_woken = false;
            while let Poll::Ready(Some(part)) = new_parts.poll_recv(cx) {
                parts.push(part);
            }
            while parts.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
            if parts.is_empty() && new_parts.is_closed() && new_parts.is_empty() {
                return Poll::Ready(());
            }
            let mut state = signals.0.lock();
            if state.is_woken {
                continue;
            }
            if state.held.is_empty() {
                state.sleeping_task = Some(task.waker().clone());
                return Poll::Pending;
            }
            drop(state);
            signals.release_flushes();
        }
        signals.release_flushes();
        task.waker().wake_by_ref();
        Poll::Pending
    };
    std::future::poll_fn(poll).await;
}

/// A stream whose flush waits until no part of its task has more to do.
pub(super) struct JoinedWrites<S> {
    stream: BufWriter<S>,
    signals: Arc<Signals>,
    /// The value of `SignalState::releases` when this flush began. The flush waits until that value changes.
    held_at: Option<u64>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for JoinedWrites<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for JoinedWrites<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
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
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, signals, held_at } = self.get_mut();
        if !stream.buffer().is_empty() {
            let mut state = signals.0.lock();
            if *held_at.get_or_insert(state.releases) == state.releases {
                state.held.push(cx.waker().clone());
                return Poll::Pending;
            }
        }
        let flushed = ready!(Pin::new(stream).poll_flush(cx));
        *held_at = None;
        Poll::Ready(flushed)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::rt::Executor;
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Adds a part that says "flushed" after a write.
    fn add_writer(task: &ChannelTask, said: mpsc::UnboundedSender<&'static str>) {
        let mut stream = task.join_writes(tokio::io::sink());
        task.execute(Box::pin(async move {
            stream.write_all(b"headers").await.unwrap();
            stream.flush().await.unwrap();
            said.send("flushed").unwrap();
        }));
    }

    #[tokio::test(start_paused = true)]
    async fn flush_waits_for_parts_that_begin_meanwhile() {
        let (task, (said, mut heard)) = (ChannelTask::start(), mpsc::unbounded_channel());
        add_writer(&task, said.clone());
        let (same, signals) = (task.clone(), Arc::downgrade(&task.signals));
        task.execute(Box::pin(async move {
            same.execute(Box::pin(async move { said.send("message").unwrap() }))
        }));
        drop(task);
        assert_eq!([heard.recv().await, heard.recv().await], [Some("message"), Some("flushed")]);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(signals.strong_count(), 0, "the task has ended");
    }

    #[tokio::test]
    async fn part_that_is_always_busy_holds_up_no_flush() {
        let (task, (said, mut heard)) = (ChannelTask::start(), mpsc::unbounded_channel());
        task.execute(Box::pin(std::future::poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::Pending
        })));
        add_writer(&task, said);
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), heard.recv()).await, Ok(Some("flushed")));
    }
}
