//! The list of masters that this server sends heartbeats to, and whether any of them answers. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::time::Moment;
use tokio_util::sync::CancellationToken;

/// Maximum number of masters that get heartbeats.
const MASTERS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) enum MasterList {
    /// Some of the masters; there may be others.
    Partial(Vec<String>),
    /// The complete list, from a leader.
    Complete(Vec<String>),
    /// The masters of a volume, from the root group. They take the place of the configured ones.
    Listed(Vec<String>),
}

#[derive(Debug)]
pub(crate) struct KnownMasters {
    configured: Vec<String>,
    known: BTreeSet<String>,
    connected: BTreeMap<String, CancellationToken>,
}

impl KnownMasters {
    /// Starts with the masters that the operator configured. These are never removed from the list.
    pub(crate) fn new(configured: Vec<String>) -> Self {
        Self { known: configured.iter().cloned().collect(), configured, connected: BTreeMap::new() }
    }

    pub(crate) fn update(&mut self, list: MasterList) {
        match list {
            MasterList::Partial(some) => {
                let room = MASTERS_MAX.saturating_sub(self.known.len());
                self.known.extend(some.into_iter().take(room));
            }
            MasterList::Complete(all) => {
                self.known = self.configured.iter().cloned().chain(all).take(MASTERS_MAX).collect()
            }
            MasterList::Listed(listed) => {
                // Keep the masters that only the volume itself has named: they may have just joined.
                let others = self.known.iter().filter(|address| !self.configured.contains(address));
                self.known = listed.iter().chain(others).take(MASTERS_MAX).cloned().collect();
                self.configured = listed;
            }
        }
    }

    /// Cancels the tokens of removed masters. Returns the new masters, each with a token that will end its heartbeats.
    pub(crate) fn cancel_old_and_list_new(
        &mut self,
        stop: &CancellationToken,
    ) -> Vec<(String, CancellationToken)> {
        // Drop removed masters first, to make room for new ones.
        self.connected
            .extract_if(.., |address, _| !self.known.contains(address))
            .for_each(|(_, end)| end.cancel());
        let room = MASTERS_MAX.saturating_sub(self.connected.len());
        let new = self.known.iter().filter(|address| !self.connected.contains_key(*address)).take(room);
        let new: Vec<_> = new.map(|address| (address.clone(), stop.child_token())).collect();
        self.connected.extend(new.iter().cloned());
        new
    }
}

/// If no master answers for `SILENCE`, a warning is logged, and repeated every `REPEAT`.
const SILENCE: Duration = Duration::from_secs(5);
const REPEAT: Duration = Duration::from_secs(60);

/// Decides when to log that no master answers. Otherwise the log of a server that can't work would be empty.
#[derive(Debug)]
pub(crate) struct SilenceMonitor {
    answered_at: Moment,
    warned_at: Option<Moment>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum SilenceNotice {
    /// No master has answered for this long. The text is the last error.
    Silent(Duration, String),
    Back,
}

impl SilenceMonitor {
    pub(crate) fn new(now: Moment) -> Self {
        Self { answered_at: now, warned_at: None }
    }

    /// Records whether a master answered a heartbeat. Returns a notice if one should be logged.
    pub(crate) fn record_heartbeat(
        &mut self,
        outcome: Result<(), String>,
        now: Moment,
    ) -> Option<SilenceNotice> {
        match outcome {
            Ok(()) => {
                self.answered_at = now;
                self.warned_at.take().map(|_| SilenceNotice::Back)
            }
            Err(error) => {
                let silence = now.since(self.answered_at);
                let is_due = self.warned_at.is_none_or(|reported| now.since(reported) >= REPEAT);
                (silence >= SILENCE && is_due).then(|| {
                    self.warned_at = Some(now);
                    SilenceNotice::Silent(silence, error)
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_of_all_masters_is_reported_once_a_minute() {
        let at = |seconds| Moment::from_start(Duration::from_secs(seconds));
        let mut silence_monitor = SilenceMonitor::new(at(0));
        let failed = || Err("refused".to_owned());
        let reported: Vec<u64> = (0..130)
            .filter(|second| silence_monitor.record_heartbeat(failed(), at(*second)).is_some())
            .collect();
        assert_eq!(reported, [5, 65, 125]);
        assert_eq!(silence_monitor.record_heartbeat(Ok(()), at(130)), Some(SilenceNotice::Back));
        assert_eq!(silence_monitor.record_heartbeat(Ok(()), at(131)), None);
        assert_eq!(silence_monitor.record_heartbeat(failed(), at(135)), None);
        assert!(matches!(
            silence_monitor.record_heartbeat(failed(), at(136)),
            Some(SilenceNotice::Silent(..))
        ));
    }

    fn addresses(numbers: std::ops::Range<usize>) -> Vec<String> {
        numbers.map(|number| format!("m{number}:1")).collect()
    }

    #[test]
    fn configured_masters_stay_when_the_list_is_too_long() {
        let mut masters = KnownMasters::new(vec!["given:1".into()]);
        for round in 0..100 {
            masters.update(MasterList::Partial(addresses(10 * round..10 * round + 10)));
            assert!(masters.known.len() <= MASTERS_MAX, "{}", masters.known.len());
        }
        masters.update(MasterList::Complete(addresses(0..1000)));
        assert!(masters.known.len() <= MASTERS_MAX && masters.known.contains("given:1"));
    }

    #[test]
    fn removed_masters_make_room_for_new_ones() {
        let stop = CancellationToken::new();
        let mut masters = KnownMasters::new(vec!["given:1".into()]);
        masters.update(MasterList::Complete(addresses(0..MASTERS_MAX)));
        let old = masters.cancel_old_and_list_new(&stop);
        assert_eq!(old.len(), MASTERS_MAX);
        masters.update(MasterList::Complete(vec!["new:1".into()]));
        let new: Vec<_> =
            masters.cancel_old_and_list_new(&stop).into_iter().map(|(address, _)| address).collect();
        assert_eq!(new, ["new:1"]);
        let still: Vec<_> = old.iter().filter(|(_, end)| !end.is_cancelled()).collect();
        assert!(matches!(&still[..], [(address, _)] if address == "given:1"), "{still:?}");
        assert!(masters.cancel_old_and_list_new(&stop).is_empty());
    }
}
