//! Reserves ports of the loopback interface among all test processes of this machine.
//!
//! A reservation is an abstract Unix socket. It has no file and no owner, and ends with its process.

use std::collections::VecDeque;
use std::net::TcpListener;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail};

/// Above the ports of the demo and of stored clusters, and below those of outgoing connections.
const PORTS: Range<u16> = 24_000..32_000;
/// Number of ports that a process reserves at a time.
const BLOCK_PORTS: u16 = 50;
const BLOCKS: u16 = (PORTS.end - PORTS.start) / BLOCK_PORTS;
/// A process with this many blocks uses its oldest one again, so that a long run leaves ports for others.
const OWN_BLOCKS_MAX: usize = 80;

/// Keeps other tests from reserving the block of ports that begins at the same port, until it is dropped.
#[derive(Debug)]
pub struct PortReservation {
    first: u16,
    _lock: UnixDatagram,
}

impl PortReservation {
    /// Reserves the block that begins at `first`. Only for servers that can't use [`free_address`].
    ///
    /// # Errors
    /// Another test has the block.
    pub fn new(first: u16) -> Result<Self> {
        let lock =
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("gfs-test-ports-{first}"))?);
        Ok(Self { first, _lock: lock.with_context(|| format!("can't reserve the ports from {first} on"))? })
    }
}

/// The ports of one process.
struct OwnPorts {
    /// The oldest first.
    blocks: VecDeque<PortReservation>,
    /// The rest of the newest block.
    unused: Range<u16>,
}

impl OwnPorts {
    const fn new() -> Self {
        Self { blocks: VecDeque::new(), unused: 0..0 }
    }

    fn take(&mut self, count: u16) -> Result<u16> {
        for _ in 0..BLOCKS {
            while self.unused.len() >= count.into() {
                let first = self.unused.start;
                self.unused.start += count;
                // Programs other than tests know nothing of reservations.
                if (first..first + count).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
                    return Ok(first);
                }
            }
            self.begin_block()?;
        }
        bail!("no {count} ports in a row are free")
    }

    fn begin_block(&mut self) -> Result<()> {
        let block = if self.blocks.len() < OWN_BLOCKS_MAX {
            // A random start mostly avoids the block of a test that has just ended, whose clients may still call.
            let start = rand::random_range(0..BLOCKS);
            let mut firsts = (0..BLOCKS).map(|step| PORTS.start + (start + step) % BLOCKS * BLOCK_PORTS);
            firsts.find_map(|first| PortReservation::new(first).ok())
        } else {
            self.blocks.pop_front()
        };
        let block = block.context("other tests have reserved all ports")?;
        self.unused = block.first..block.first + BLOCK_PORTS;
        self.blocks.push_back(block);
        Ok(())
    }
}

/// The first of `count` unused ports in a row, at most 50. No other test gets them while this process runs.
///
/// # Errors
/// Too few ports are free.
pub fn free_ports(count: u16) -> Result<u16> {
    static OWN: Mutex<OwnPorts> = Mutex::new(OwnPorts::new());
    OWN.lock().unwrap_or_else(PoisonError::into_inner).take(count)
}

/// An unused address of the loopback interface, with a port from [`free_ports`].
///
/// # Errors
/// No port is free.
pub fn free_address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", free_ports(1)?))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn two_owners_never_get_the_same_port() {
        let mut owners = [OwnPorts::new(), OwnPorts::new()];
        let ports: BTreeSet<u16> = (0..300).map(|turn| owners[turn % 2].take(1).unwrap()).collect();
        assert_eq!(ports.len(), 300);
        assert!(owners[0].blocks.iter().all(|block| PortReservation::new(block.first).is_err()));
    }
}
