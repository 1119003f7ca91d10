//! The retry policy of all callers: repeat until a deadline, with growing pauses and jitter.

use std::time::Duration;

use gfs_types::error::{Error, RETRY_PAUSE_MIN, Result};
use gfs_types::pacing::ExponentialBackoff;
use gfs_types::time::{Moment, to_millis};

use crate::Environment;
use crate::outcome;
use crate::trace::{self, Place};

/// Longest pause between two attempts. It is short, so that a new leader is found soon after its election
/// (promise P10).
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// When to give up, and how long to pause before each repeat.
#[derive(Clone, Debug)]
pub struct Backoff {
    environment: Environment,
    started: Moment,
    /// Time that the caller had waited before the start.
    waited: Duration,
    timeout: Duration,
    pauses: ExponentialBackoff,
}

impl Backoff {
    /// Starts now and gives up after `timeout`.
    pub fn new(environment: &Environment, timeout: Duration) -> Self {
        Self {
            environment: environment.clone(),
            started: environment.clock.moment(),
            waited: Duration::ZERO,
            timeout,
            pauses: ExponentialBackoff::new(RETRY_PAUSE_MIN, PAUSE_MAX),
        }
    }

    /// Adds time that the caller has already waited.
    #[must_use]
    pub fn with_time_waited(self, waited: Duration) -> Self {
        Self { waited, ..self }
    }

    /// Time left before giving up.
    pub fn remaining(&self) -> Duration {
        self.timeout.saturating_sub(self.elapsed())
    }
    fn elapsed(&self) -> Duration {
        self.waited + self.environment.clock.moment().since(self.started)
    }

    /// Extends the deadline by a time in which the call made progress.
    pub fn extend_deadline(&mut self, time: Duration) {
        self.timeout = self.timeout.saturating_add(time);
    }

    /// Starts the time limit again, because the call makes progress.
    pub fn restart_deadline(&mut self) {
        self.started = self.environment.clock.moment();
        self.waited = Duration::ZERO;
    }

    /// Pauses before the next attempt: twice as long each time, with jitter. Fails with [`Error::DeadlineExceeded`],
    /// which quotes `last`, if the time would run out during the pause.
    pub async fn pause(&mut self, last: &Error) -> Result<()> {
        let pause = self.pauses.next_pause();
        let pause = pause / 2 + pause.mul_f64(jitter(&self.environment)) / 2;
        // Whatever the server asks for, keep time for another attempt.
        let pause = pause.max(last.retry_after().unwrap_or_default().min(self.remaining() / 2));
        if pause >= self.remaining() {
            return Err(self.deadline_error(last));
        }
        let _waiting = trace::waiting(Place::Retries);
        tokio::time::sleep(pause).await;

        Ok(())
    }

    /// The error of a caller whose time has run out.
    pub fn deadline_error(&self, last: &Error) -> Error {
        let waited_ms = to_millis(self.elapsed());
        // If the last error is also an exceeded deadline, show only the error inside it.
        let last = if let Error::DeadlineExceeded { last, .. } = last {
            last.clone()
        } else {
            outcome::record_last_error(last);
            last.to_string()
        };
        Error::DeadlineExceeded { waited_ms, last }
    }
}

/// A random number from 0 to 1.
fn jitter(environment: &Environment) -> f64 {
    f64::from(u32::try_from(environment.random.bits64() >> 32).unwrap_or(0)) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pause_that_the_server_asks_for_leaves_time_for_another_attempt() {
        let mut backoff = Backoff::new(&Environment::real(), Duration::from_secs(11));
        for expected in [5, 3] {
            let began = tokio::time::Instant::now();
            backoff.pause(&Error::overloaded(Duration::from_secs(5))).await.unwrap();
            assert_eq!(began.elapsed(), Duration::from_secs(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_until_the_deadline() {
        let mut backoff = Backoff::new(&Environment::real(), Duration::from_secs(3));
        let mut attempts = 0;
        let end = loop {
            attempts += 1;
            if let Err(end) = backoff.pause(&Error::unavailable("x")).await {
                break end;
            }
        };
        assert!((12..30).contains(&attempts), "{attempts}");
        assert!(matches!(end, Error::DeadlineExceeded { last, .. } if last == "unavailable: x"));
    }
}
