//! Tickets, with which a thread or a future waits until a mutation is durable.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{Condvar, Mutex};

use super::error::Result;

/// Completes when an applied mutation is durable. Dropping the ticket does not undo the mutation.
#[derive(Debug)]
#[must_use = "the mutation is not durable yet"]
pub struct Ticket {
    offset: u32,
    length: u32,
    completion: Completion,
}

impl Ticket {
    pub(crate) fn new(offset: u32, length: u32, completion: Completion) -> Self {
        Self { offset, length, completion }
    }

    pub fn offset(&self) -> u32 {
        self.offset
    }
    /// Length of the chunk after the mutation.
    pub fn length(&self) -> u32 {
        self.length
    }
    /// Blocks until the mutation is durable. After an error, it is unknown whether the mutation is durable.
    pub fn wait(self) -> Result<()> {
        let mut state = self.completion.0.state.lock();
        loop {
            if let Some(result) = &state.result {
                return result.clone();
            }
            self.completion.0.done.wait(&mut state);
        }
    }
}

impl Future for Ticket {
    type Output = Result<()>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        let mut state = self.completion.0.state.lock();
        if let Some(result) = &state.result {
            return Poll::Ready(result.clone());
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

#[derive(Default)]
struct State {
    /// `None` while the mutation is not durable.
    result: Option<Result<()>>,
    waker: Option<Waker>,
}

#[derive(Default)]
struct Inner {
    state: Mutex<State>,
    done: Condvar,
}

/// Completes a ticket. All clones complete the same ticket. Only the first result counts.
#[derive(Clone, Default)]
pub(crate) struct Completion(Arc<Inner>);

impl Completion {
    pub(crate) fn finish(&self, result: Result<()>) {
        let mut state = self.0.state.lock();
        state.result.get_or_insert(result);
        let waker = state.waker.take();
        drop(state);
        self.0.done.notify_all();
        waker.into_iter().for_each(Waker::wake);
    }
}

impl std::fmt::Debug for Completion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Completion({:?})", self.0.state.lock().result)
    }
}
