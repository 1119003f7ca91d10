//! Whether the leader reaches each chunkserver at the address that the server advertises. Heartbeats don't show
//! that: the server sends them itself.

use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;

use super::server_table::ServerTable;

/// A server counts as unreachable after this many failed probes in a row: a single one may fail by chance.
const TRIES: u32 = 3;

/// What the leader knows of a server's address.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Reachability {
    /// The server has not answered at its address since it registered, or since an order failed.
    #[default]
    Unproven,
    /// The server has answered at its address.
    Proven,
    /// This many attempts have failed, the last one with this error.
    Failed(u32, String),
}

impl Reachability {
    /// Why the server can't be reached; `None` if it can, or if that is not certain yet.
    pub(crate) fn unreachable_reason(&self) -> Option<&str> {
        let Self::Failed(tries, error) = self else { return None };
        (*tries >= TRIES).then_some(error)
    }
}

impl ServerTable {
    /// Live servers that have not answered at their address yet, at most `limit`.
    pub(crate) fn servers_to_probe(&self, limit: usize, now: Moment) -> Vec<ServerId> {
        let alive = self.iter().filter(|(_, server)| server.is_alive(now));
        let unproven = alive.filter(|(_, server)| server.reach != Reachability::Proven);
        unproven.map(|(id, _)| *id).take(limit).collect()
    }

    pub(crate) fn record_probe(&mut self, id: ServerId, address: &str, answer: Result<(), String>) {
        let Some(server) = self.get_mut(&id).filter(|server| server.address == address) else {
            return;
        };
        let before = server.reach.unreachable_reason().is_some();
        server.reach = match (answer, &server.reach) {
            (Ok(()), _) => Reachability::Proven,
            (Err(error), Reachability::Failed(tries, _)) => {
                Reachability::Failed(tries.saturating_add(1), error)
            }
            (Err(error), Reachability::Unproven | Reachability::Proven) => Reachability::Failed(1, error),
        };
        match (before, server.reach.unreachable_reason()) {
            (false, Some(error)) => tracing::warn!(
                server = %id,
                address,
                error,
                "chunkserver can't be reached at the address that it advertises, so it gets no chunks: check --advertise"
            ),
            (true, None) => tracing::info!(server = %id, address, "chunkserver can be reached"),
            _ => {}
        }
    }
}
