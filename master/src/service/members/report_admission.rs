//! Admits the reports that this master can finish (docs/develop/decisions/0077). Only the beginning of a long report waits or is
//! refused: an older chunkserver starts all over if a later batch fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::cluster::Report;

/// Number of long reports at a time. Each waits for the answer to its last batch, so a few would not keep the master busy.
const LONG_REPORTS_MAX: usize = 64;
/// A report loses its place if it pauses for this long. It may still go on, so this must be longer than the pauses that an
/// overload causes: otherwise the limit would end just when it is needed.
const PAUSE_MAX: Duration = Duration::from_secs(10);
const WAIT: Duration = Duration::from_secs(1);
/// How often a first batch waits for [`WAIT`]. Then it is refused, well before its server gives up.
const WAITS_MAX: usize = 6;
/// Smaller batches, such as those that make a new chunk readable, wait for no other.
const SMALL_BATCH: usize = 64;

pub(crate) struct ReportAdmission {
    places: Arc<Semaphore>,
    /// With the time of each report's last batch.
    running: Mutex<BTreeMap<ServerId, (OwnedSemaphorePermit, Instant)>>,
    /// Large batches wait here, and not for the soft state, where they would block the threads that run Raft.
    turn: Semaphore,
}

impl Default for ReportAdmission {
    fn default() -> Self {
        Self {
            places: Arc::new(Semaphore::new(LONG_REPORTS_MAX)),
            running: Mutex::default(),
            turn: Semaphore::new(1),
        }
    }
}

impl ReportAdmission {
    /// Waits until the batch may be applied. Keep the result meanwhile.
    pub(crate) async fn admit(
        &self,
        server: ServerId,
        report: &Report,
    ) -> Result<Option<SemaphorePermit<'_>>> {
        let mut place = self.running.lock().remove(&server).map(|(place, _)| place);
        if let Some(part) = report.full.filter(|part| !part.last) {
            if part.first && place.is_none() {
                place = Some(self.wait_for_place().await?);
            }
            self.running.lock().extend(place.map(|place| (server, (place, Instant::now()))));
        }
        if report.replicas.len() + report.removed.len() <= SMALL_BATCH {
            return Ok(None);
        }
        let turn = self.turn.acquire().await.ok();
        tokio::task::yield_now().await;
        Ok(turn)
    }

    async fn wait_for_place(&self) -> Result<OwnedSemaphorePermit> {
        let mut place = std::pin::pin!(self.places.clone().acquire_owned());
        for _ in 0..WAITS_MAX {
            self.running.lock().retain(|_, (_, last_batch)| last_batch.elapsed() < PAUSE_MAX);
            if let Ok(Ok(place)) = timeout(WAIT, &mut place).await {
                return Ok(place);
            }
        }
        Err(Error::Busy { what: "other chunkservers are reporting their chunks, so the master".to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::cluster::ReportPart;

    fn part(first: bool, last: bool) -> Report {
        Report {
            epoch: Default::default(),
            sequence: 1,
            full: Some(ReportPart { first, last }),
            replicas: Vec::new(),
            bad_blocks: Vec::new(),
            footprints: Default::default(),
            removed: Vec::new(),
            catches_up: false,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_beginning_of_a_long_report_waits() {
        let admission = ReportAdmission::default();
        let is_taken_at_once =
            |server, report| admission.admit(ServerId::from_raw(server), &report).now_or_never().is_some();
        assert!((1..=64).all(|server| is_taken_at_once(server, part(true, false))));
        assert!(!is_taken_at_once(90, part(true, false)));
        assert!(is_taken_at_once(91, part(true, true)) && is_taken_at_once(92, part(false, false)));
        assert!(is_taken_at_once(1, part(false, true)) && is_taken_at_once(90, part(true, false)));
        // The others are slow, and keep their places.
        assert!(admission.admit(ServerId::from_raw(93), &part(true, false)).await.is_err());
        // The others have died in the middle of their reports.
        assert!(admission.admit(ServerId::from_raw(93), &part(true, false)).await.is_ok());
    }
}
