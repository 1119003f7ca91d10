//! The addresses of the members. Only a leader can change the addresses in the membership, but masters that have moved
//! can't reach each other to elect one. So masters without a leader exchange their addresses directly.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use gfs_proto::id::MasterId;
use parking_lot::Mutex;

use super::membership::{Members, list_members};
use super::storage::types::Metrics;
use super::{Node, StartMode};

#[derive(Clone, PartialEq, Eq, Debug)]
struct MemberAddress {
    /// The address in the membership.
    listed: String,
    /// The member's new address, if it has moved and the membership still lists the old one.
    moved_to: Option<String>,
}

/// The current address of each member. Locked for a few instructions only.
#[derive(Debug, Default)]
pub(crate) struct Addresses(Mutex<BTreeMap<u64, MemberAddress>>);

impl Addresses {
    /// Sets the members and their addresses in the membership.
    pub(super) fn set_members(&self, members: impl Iterator<Item = (u64, String)>) {
        let mut places = self.0.lock();
        let place = |(id, listed)| {
            let before = places.get(&id).filter(|place| place.listed == listed);
            (id, MemberAddress { moved_to: before.and_then(|place| place.moved_to.clone()), listed })
        };
        let members = members.map(place).collect();
        *places = members;
    }

    /// Records where a member is. Ignored if the membership does not contain it.
    pub(super) fn record_address(&self, id: u64, address: &str) {
        if let Some(place) = self.0.lock().get_mut(&id) {
            let moved_to = (place.listed != address).then(|| address.to_owned());
            if moved_to.is_some() && place.moved_to != moved_to {
                tracing::info!(id = %MasterId::from_raw(id).name(), address, before = place.listed, "another master has moved");
            }
            place.moved_to = moved_to;
        }
    }

    /// Where a member is; `None` if the membership does not contain it.
    pub(super) fn address_of(&self, id: u64) -> Option<String> {
        let places = self.0.lock();
        places.get(&id).map(|place| place.moved_to.as_ref().unwrap_or(&place.listed).clone())
    }
}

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
                    tracing::debug!(address, %error, "can't find out which master is at this address")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_address_counts_until_the_membership_changes() {
        let addresses = Addresses::default();
        let list =
            |second: &str| addresses.set_members([(1, "a".to_owned()), (2, second.to_owned())].into_iter());
        addresses.record_address(2, "too early");
        list("b");
        assert_eq!(addresses.address_of(2).as_deref(), Some("b"));
        addresses.record_address(2, "c");
        addresses.record_address(3, "no member");
        list("b");
        assert_eq!([1, 2, 3].map(|id| addresses.address_of(id)), [Some("a".into()), Some("c".into()), None]);
        addresses.record_address(2, "b");
        assert_eq!(addresses.address_of(2).as_deref(), Some("b"), "the member has returned");
        addresses.record_address(2, "c");
        list("d");
        assert_eq!(addresses.address_of(2).as_deref(), Some("d"));
    }
}
