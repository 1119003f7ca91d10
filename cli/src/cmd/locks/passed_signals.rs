//! The signals that `gfs lock` passes on to its command, instead of ending.

use std::future::poll_fn;
use std::task::Poll;

use anyhow::Result;
use rustix::process::{Pid, Signal};
use tokio::signal::unix::{self, SignalKind};

use crate::process::stop_signal::is_ignored;

const PASSED: [Signal; 6] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];

pub(super) struct PassedSignals(Vec<(Signal, unix::Signal)>);

impl PassedSignals {
    /// Installs the handlers. An ignored signal, as under `nohup`, gets none, so that the command ignores it too.
    pub(super) fn listen() -> Result<Self> {
        let heeded = PASSED.into_iter().filter(|signal| !is_ignored(*signal));
        let listen = |signal: Signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        Ok(Self(heeded.map(listen).collect::<Result<_>>()?))
    }

    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut handlers = self.0.iter_mut();
            let received = handlers
                .find_map(|(signal, handler)| handler.poll_recv(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    pub(super) fn pass_on(signal: Signal, command: Pid) {
        // The terminal has sent these keys to the command too, and many programs skip their cleanup after a second Ctrl-C.
        if [Signal::INT, Signal::QUIT].contains(&signal) && is_in_foreground(command) {
            return;
        }
        if let Err(error) = rustix::process::kill_process(command, signal) {
            tracing::warn!(%error, ?signal, "can't pass a signal on to the command");
        }
    }
}

fn is_in_foreground(process: Pid) -> bool {
    let terminal = std::fs::File::open("/dev/tty").ok();
    let foreground = terminal.and_then(|terminal| rustix::termios::tcgetpgrp(terminal).ok());
    foreground.is_some() && foreground == rustix::process::getpgid(Some(process)).ok()
}
