//! Limits how many clients' pushes are received at a time, so that each is finished soon.
//!
//! If many clients sent at once, a slow link would lose packets, and every push would take as long as all of
//! them together. So further pushes wait, with their data in the clients' connections. They are not refused,
//! because the clients would send the data again. Pushes that another chunkserver forwards never wait here:
//! the first server of the chain has admitted them, and servers that wait for each other could deadlock.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Maximum total size of the pushes being received: enough to fill a fast network (measured).
const BYTES_MAX: u32 = 8 << 20;
/// Number of pushes whose durations are remembered.
const RECENT: usize = 16;
/// An admitted push stops counting towards [`BYTES_MAX`] after this many times the duration of the fastest recent
/// push, so that a slow client doesn't keep others waiting.
const TIMES_FASTEST: u32 = 4;
/// Bounds of the time for which a push counts towards [`BYTES_MAX`].
const HOLD_MIN: Duration = Duration::from_millis(100);
const HOLD_MAX: Duration = Duration::from_secs(5);

/// Decides which client pushes may be received now. Each admitted push holds a [`PushPermit`].
#[derive(Debug)]
pub(super) struct PushAdmission {
    bytes: Arc<Semaphore>,
    /// How long recent pushes took. Locked for single operations only.
    recent: Mutex<VecDeque<Duration>>,
}

/// The permission to receive one push; dropped when its data has been received.
#[derive(Debug)]
pub(super) struct PushPermit<'a> {
    admission: &'a PushAdmission,
    began: Instant,
    /// Holds the permit until a time limit has passed or this `PushPermit` is dropped.
    _holding: AbortOnDropHandle<()>,
}

impl PushAdmission {
    pub(super) fn new() -> Self {
        Self { bytes: Arc::new(Semaphore::new(BYTES_MAX as usize)), recent: Mutex::default() }
    }

    /// Waits for a permit, first come, first served. A push forwarded by another chunkserver needs none.
    pub(super) async fn admit(&self, bytes: u32, is_forwarded: bool) -> Result<Option<PushPermit<'_>>> {
        if is_forwarded {
            return Ok(None);
        }
        let permit = self.bytes.clone().acquire_many_owned(bytes.min(BYTES_MAX)).await;
        let permit = permit.map_err(Error::internal)?;
        let hold = self.hold_limit();
        // Release the permit after `hold` at the latest, so that a slow client doesn't keep other pushes waiting.
        let holding = tokio::spawn(async move {
            tokio::time::sleep(hold).await;
            drop(permit);
        });
        Ok(Some(PushPermit {
            admission: self,
            began: Instant::now(),
            _holding: AbortOnDropHandle::new(holding),
        }))
    }

    fn hold_limit(&self) -> Duration {
        let fastest = self.recent.lock().iter().min().copied();
        fastest.map_or(HOLD_MAX, |fastest| (fastest * TIMES_FASTEST).clamp(HOLD_MIN, HOLD_MAX))
    }
}

impl PushPermit<'_> {
    /// Records how long the push took, after all its data has been received.
    pub(super) fn finish(self) {
        let mut recent = self.admission.recent.lock();
        if recent.len() >= RECENT {
            recent.pop_front();
        }
        recent.push_back(self.began.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u32 = 1 << 20;

    async fn enter(admission: &PushAdmission) -> PushPermit<'_> {
        admission.admit(MIB, false).await.unwrap().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn pushes_beyond_the_limit_wait_for_a_place() {
        let admission = PushAdmission::new();
        let mut places = Vec::new();
        for _ in 0..8 {
            places.push(enter(&admission).await);
        }
        let began = Instant::now();
        let ninth = async {
            enter(&admission).await.finish();
            began.elapsed()
        };
        let first = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            places.pop().unwrap().finish();
        };
        let (waited, ()) = tokio::join!(ninth, first);
        assert_eq!(waited, Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_do_not_keep_others_waiting() {
        let admission = PushAdmission::new();
        // After these fast pushes, a place is held for at most `HOLD_MIN`.
        for _ in 0..RECENT {
            let place = enter(&admission).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
            place.finish();
        }
        // Clients that send nothing take all places.
        let mut stalled = Vec::new();
        for _ in 0..8 {
            stalled.push(enter(&admission).await);
        }
        let began = Instant::now();
        enter(&admission).await.finish();
        assert_eq!(began.elapsed(), HOLD_MIN);
    }
}
