//! Counts the failed logins of the last minute, for each address.

use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub(super) const WINDOW: Duration = Duration::from_secs(60);
/// Enough for typing mistakes.
const OF_ONE_PEER_MAX: usize = 10;
/// Limits the memory, and guesses from many addresses.
const OF_ALL_PEERS_MAX: usize = 300;

struct Attempt {
    network: IpAddr,
    failed: Instant,
}

#[derive(Default)]
pub(super) struct FailedLogins(Mutex<Vec<Attempt>>);

fn network_of(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        // One machine can choose among all addresses of its /64.
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
        address @ IpAddr::V4(_) => address,
    }
}

fn is_full(attempts: &mut Vec<Attempt>, network: IpAddr, now: Instant) -> bool {
    attempts.retain(|attempt| attempt.failed + WINDOW > now);
    let own = attempts.iter().filter(|attempt| attempt.network == network).count();
    own >= OF_ONE_PEER_MAX || attempts.len() >= OF_ALL_PEERS_MAX
}

impl FailedLogins {
    pub(super) fn are_too_many(&self, peer: IpAddr, now: Instant) -> bool {
        is_full(&mut self.0.lock(), network_of(peer), now)
    }

    /// Counts a failure. Returns false if there are too many already.
    pub(super) fn count(&self, peer: IpAddr, now: Instant) -> bool {
        let (mut attempts, network) = (self.0.lock(), network_of(peer));
        let has_room = !is_full(&mut attempts, network, now);
        attempts.extend(has_room.then_some(Attempt { network, failed: now }));
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_stop_one_network_for_a_minute() {
        let (failed, now) = (FailedLogins::default(), Instant::now());
        let is_stopped = |peer: &str, at| failed.are_too_many(peer.parse().unwrap(), at);
        for _ in 0..OF_ONE_PEER_MAX {
            assert!(!is_stopped("2001:db8::1", now) && failed.count("2001:db8::1".parse().unwrap(), now));
        }
        assert!(is_stopped("2001:db8::2", now));
        assert!(!is_stopped("2001:db8:1::1", now));
        assert!(!is_stopped("2001:db8::1", now + WINDOW));
    }

    #[test]
    fn many_peers_share_a_limit() {
        let (failed, now) = (FailedLogins::default(), Instant::now());
        let counted = (0..1000_u32).filter(|peer| failed.count(peer.to_be_bytes().into(), now));
        assert_eq!(counted.count(), OF_ALL_PEERS_MAX);
    }
}
