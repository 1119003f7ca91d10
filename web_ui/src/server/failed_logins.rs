//! Limits the rate of failed logins. An attempt counts as failed until it succeeds, so parallel attempts gain nothing.

use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub(super) const WINDOW: Duration = Duration::from_secs(60);
/// Enough for typing mistakes.
const OF_ONE_PEER_MAX: usize = 10;
/// Limits the memory, and guesses from many addresses.
const OF_ALL_PEERS_MAX: usize = 300;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Attempt {
    network: IpAddr,
    began: Instant,
}

#[derive(Default)]
pub(super) struct FailedLogins(Mutex<Vec<Attempt>>);

impl FailedLogins {
    /// `None` if this peer has to wait.
    pub(super) fn begin(&self, peer: IpAddr, now: Instant) -> Option<Attempt> {
        let network = match peer.to_canonical() {
            // One machine can choose among all addresses of its /64.
            IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
            address @ IpAddr::V4(_) => address,
        };
        let mut failed = self.0.lock();
        failed.retain(|attempt| attempt.began + WINDOW > now);
        let own = failed.iter().filter(|attempt| attempt.network == network).count();
        let attempt = (own < OF_ONE_PEER_MAX && failed.len() < OF_ALL_PEERS_MAX)
            .then_some(Attempt { network, began: now });
        failed.extend(attempt);
        attempt
    }

    pub(super) fn note_success(&self, attempt: Attempt) {
        let mut failed = self.0.lock();
        if let Some(index) = failed.iter().position(|other| *other == attempt) {
            failed.remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_stop_one_network_for_a_minute() {
        let (failed, now) = (FailedLogins::default(), Instant::now());
        let begin = |peer: &str, at| failed.begin(peer.parse().unwrap(), at);
        for _ in 0..OF_ONE_PEER_MAX {
            failed.note_success(begin("2001:db8::1", now).unwrap());
            begin("2001:db8::1", now).unwrap();
        }
        assert!(begin("2001:db8::2", now).is_none());
        assert!(begin("2001:db8:1::1", now).is_some());
        assert!(begin("2001:db8::1", now + WINDOW).is_some());
    }

    #[test]
    fn many_peers_share_a_limit() {
        let (failed, now) = (FailedLogins::default(), Instant::now());
        let begun = (0..1000_u32).filter_map(|peer| failed.begin(peer.to_be_bytes().into(), now));
        assert_eq!(begun.count(), OF_ALL_PEERS_MAX);
    }
}
