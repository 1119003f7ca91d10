//! How many connections a chunkserver takes. When it is full, the client that has been idle longest makes room: it connects again
//! when it needs to.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio_util::sync::CancellationToken;

use super::signs_of_life::RequestTracker;

/// Connections may take this part of the machine's memory, if each takes `CONNECTION_BYTES`.
const MEMORY_PART: u64 = 8;
const CONNECTION_BYTES: u64 = 64 << 10;

/// Maximum number of incoming connections of all kinds. Chunk files and outgoing connections get the other half of the open files.
pub(crate) fn connections_max() -> usize {
    let system = rustix::system::sysinfo();
    let by_memory = system.totalram.saturating_mul(system.mem_unit.into()) / MEMORY_PART / CONNECTION_BYTES;
    let by_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 2;
    usize::try_from(by_memory.min(by_files)).unwrap_or(usize::MAX)
}

pub(super) struct OpenConnection {
    pub(super) is_member: bool,
    pub(super) requests: Arc<RequestTracker>,
    pub(super) close: CancellationToken,
}

pub(super) struct ConnectionLimit {
    /// Clients may have three quarters of all connections, and chunkservers an eighth more. The rest is for the leader's orders, and
    /// for connections that have not greeted yet.
    all_max: usize,
    open: Mutex<BTreeMap<u64, OpenConnection>>,
}

/// Gives the room back when it is dropped.
pub(super) struct Admitted<'a> {
    limit: &'a ConnectionLimit,
    number: u64,
    requests: Arc<RequestTracker>,
}

impl ConnectionLimit {
    pub(super) fn new(all_max: usize) -> Self {
        Self { all_max, open: Mutex::default() }
    }

    /// `None` if there is no room, and no client is idle.
    pub(super) fn admit(&self, new: OpenConnection) -> Option<Admitted<'_>> {
        let mut open = self.open.lock();
        if open.len() >= self.all_max / 8 * if new.is_member { 7 } else { 6 } {
            let clients = open.iter().filter(|(_, it)| !it.is_member);
            let (_, longest_idle) =
                clients.filter_map(|(number, it)| Some((it.requests.idle_since()?, *number))).min()?;
            open.remove(&longest_idle)?.close.cancel();
        }
        let number = open.last_key_value().map_or(0, |(last, _)| last + 1);
        let requests = new.requests.clone();
        open.insert(number, new);
        Some(Admitted { limit: self, number, requests })
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut open = self.limit.open.lock();
        // If this connection had to make room, another one may have its number.
        if open.get(&self.number).is_some_and(|it| Arc::ptr_eq(&it.requests, &self.requests)) {
            open.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn longest_idle_client_makes_room_and_chunkservers_always_get_in() {
        let limit = ConnectionLimit::new(8);
        let connect = |is_member| {
            let (requests, close) = (RequestTracker::new(false), CancellationToken::new());
            (
                limit.admit(OpenConnection { is_member, requests: requests.clone(), close: close.clone() }),
                requests,
                close,
            )
        };
        let mut clients: Vec<_> = (0..6).map(|_| connect(false)).collect();
        tokio::time::sleep(Duration::from_secs(1)).await;
        clients[0].1.note_request();
        clients.push(connect(false));
        let closed: Vec<bool> = clients.iter().map(|(.., close)| close.is_cancelled()).collect();
        assert_eq!(closed, [false, true, false, false, false, false, false]);

        clients.iter().for_each(|(_, requests, _)| requests.receiving.store(true, Ordering::Relaxed));
        assert!(connect(false).0.is_none() && connect(true).0.is_some());
        clients.remove(0);
        assert!(connect(false).0.is_some());
    }
}
