//! The addresses of the members. Only a leader can change the addresses in the membership, but masters that have moved
//! can't reach each other to elect one. So masters without a leader exchange their addresses directly.

use std::collections::BTreeSet;

use futures::future::join_all;
use gfs_proto::id::MasterId;

use super::membership::{Members, list_members};
use super::storage::types::Metrics;
use super::{Node, StartMode};

const LOG_TARGET: &str = "gfs_master::raft::moved_masters";

impl Members {
    /// Sends this master's address to the other masters, and records which master answers at which address. Called
    /// while no leader contacts this master. Tries the addresses in the membership and those given with `--join`.
    pub(super) async fn exchange_addresses(&self, metrics: &Metrics) {
        let own_address = &self.own_address;
        let others = list_members(metrics).into_iter().filter(|member| member.id.raw() != metrics.id);
        let mut addresses: BTreeSet<String> = others.map(|member| member.address).collect();
        if let StartMode::Join { masters, .. } = &self.start_mode {
            addresses.extend(masters.iter().cloned());
        }
        addresses.remove(own_address);
        let asking = addresses.iter().map(|address| async move {
            match self.network.send_introduction(address, own_address).await {
                Ok(id) => self.network.addresses.record_address(id, address),
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, address, %error, "can't find out which master is at this address")
                }
            }
        });
        join_all(asking).await;
    }
}

impl Node {
    /// Answers `Peer.Introduce`: notes where another master is, and returns this node's id.
    pub fn answer_introduction(&self, master: MasterId, address: &str) -> MasterId {
        if master != self.id() {
            self.inner.network.addresses.record_address(master.raw(), address);
        }
        self.id()
    }
}
