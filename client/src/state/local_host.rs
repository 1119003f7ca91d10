//! Tells whether a server runs on this machine, without DNS and without sending anything.

use std::net::{IpAddr, UdpSocket};

use gfs_transport::work::Workers;
use gfs_types::cache::BoundedCache;
use parking_lot::Mutex;

/// Maximum number of remembered addresses: more than a cluster has machines.
const ADDRESSES_MAX: usize = 16 * 1024;

#[derive(Debug)]
pub(crate) struct LocalHost {
    /// `None` in a simulation, which must not depend on the machine.
    name: Option<String>,
    /// Whether an address is local. Locked briefly, never across `.await`.
    addresses: Mutex<BoundedCache<IpAddr, bool, ADDRESSES_MAX>>,
}

impl LocalHost {
    pub(crate) fn new(workers: &Workers, name: String) -> Self {
        Self { name: matches!(workers, Workers::Threads).then_some(name), addresses: Mutex::default() }
    }

    /// `host` is a server's address without the port.
    pub(crate) fn is_local(&self, host: &str) -> bool {
        let Some(name) = &self.name else { return false };
        match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => address.is_loopback() || self.has_address(address),
            Err(_) => host == "localhost" || is_name_of(host, name) || is_name_of(name, host),
        }
    }

    fn has_address(&self, address: IpAddr) -> bool {
        let mut addresses = self.addresses.lock();
        // Only an address of this machine can be bound.
        *addresses.get_or_insert_with(address, || UdpSocket::bind((address, 0)).is_ok())
    }
}

/// Whether `name` is `full`, with or without its domain.
fn is_name_of(name: &str, full: &str) -> bool {
    name.eq_ignore_ascii_case(full)
        || full.split_once('.').is_some_and(|(short, _)| name.eq_ignore_ascii_case(short))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn loopback_and_own_name_are_local() {
        let local = LocalHost::new(&Workers::Threads, "web1.east".to_owned());
        for host in ["127.0.0.1", "127.0.0.4", "[::1]", "localhost", "web1", "WEB1.east"] {
            assert!(local.is_local(host), "{host}");
        }
        for host in ["web10", "web1.west", "east", ""] {
            assert!(!local.is_local(host), "{host}");
        }
        assert!(local.has_address(IpAddr::from([127_u8, 0, 0, 1])));
    }

    #[test]
    fn nothing_is_local_in_a_simulation() {
        let local = LocalHost::new(&Workers::Inline(Arc::new(|| Duration::ZERO)), "web1".to_owned());
        assert!(!local.is_local("web1") && !local.is_local("127.0.0.1"));
    }
}
