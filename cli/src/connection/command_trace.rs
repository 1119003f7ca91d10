//! The trace of a command: all its calls share it, and the command names it if it was slow or the cluster failed.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use gfs_client::fs;
use gfs_proto::text::show_precise_duration;
use gfs_proto::trace::{self, Failure, Timing};

use crate::exit::{self, PartialFailure, print_to_stderr};

/// Commands that run until they are stopped, or only watch. What they wait for is no news.
const WITHOUT_TRACE: [&str; 7] = ["mount", "lock", "top", "notify", "ui", "slow", "watch-chunkserver"];
/// A command on a terminal says that it was slow if it took this long, and one of its calls took that long.
const SLOW_COMMAND: Duration = Duration::from_secs(1);
const SLOW_CALL: Duration = Duration::from_millis(250);

pub(crate) struct CommandTrace {
    pub(crate) timing: Timing,
    began: Instant,
}

impl CommandTrace {
    pub(crate) fn begin(command: &str) -> Self {
        let timing = if WITHOUT_TRACE.contains(&command) {
            Timing::of_nobody()
        } else {
            Timing::of_operation(format!("gfs {command}").leak())
        };
        Self { timing, began: Instant::now() }
    }

    /// Prints the trace id after the command's own output. Scripts get it only with an error.
    pub(crate) fn print_if_useful(&self, error: Option<&anyhow::Error>) {
        let Some(trace_id) = self.timing.trail() else { return };
        let took = self.began.elapsed();
        if error.and_then(fault_of).is_some() {
            print_to_stderr(&format!("     `gfs slow {trace_id}` shows the calls of this command"));
        } else if let Some((_, time)) = self.timing.slowest_call()
            && time >= SLOW_CALL
            && took >= SLOW_COMMAND
            && std::io::stderr().is_terminal()
        {
            let (took, time) = (show_precise_duration(took), show_precise_duration(time));
            // The server that was called is not named: it may have waited for another one.
            print_to_stderr(&format!("gfs: this took {took}, and its slowest call {time}"));
            print_to_stderr(&format!("     `gfs slow {trace_id}` says why"));
        }
    }
}

/// Records the span of the current command, so that closing its connection tells the masters.
pub(crate) fn end(error: Option<&anyhow::Error>) {
    error.and_then(fault_of).into_iter().for_each(trace::fail);
    trace::with_timing(Timing::end);
}

/// `None` unless the cluster is at fault.
fn fault_of(error: &anyhow::Error) -> Option<Failure> {
    let failure = error.chain().find_map(|cause| {
        if let Some(some) = cause.downcast_ref::<PartialFailure>() {
            return matches!(some.code, exit::UNAVAILABLE | exit::CORRUPTION)
                .then(|| Failure::fault("in part"));
        }
        let timeout = cause.downcast_ref().filter(|error| fs::Error::is_timeout(error));
        timeout
            .map(|_| Failure::fault("timeout"))
            .or_else(|| cause.downcast_ref::<fs::Cause>().map(Failure::from))
    });
    failure.filter(|failure| failure.is_fault)
}
