//! The current address of each master: the one in the membership, or a newer one that the master has announced.

use std::collections::BTreeMap;

use gfs_proto::id::MasterId;
use parking_lot::Mutex;

const LOG_TARGET: &str = "gfs_master::raft::transport::address_book";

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
    pub(crate) fn set_members(&self, members: impl Iterator<Item = (u64, String)>) {
        let mut places = self.0.lock();
        let place = |(id, listed)| {
            let before = places.get(&id).filter(|place| place.listed == listed);
            (id, MemberAddress { moved_to: before.and_then(|place| place.moved_to.clone()), listed })
        };
        let members = members.map(place).collect();
        *places = members;
    }

    /// Records where a member is. Ignored if the membership does not contain it.
    pub(crate) fn record_address(&self, id: u64, address: &str) {
        if let Some(place) = self.0.lock().get_mut(&id) {
            let moved_to = (place.listed != address).then(|| address.to_owned());
            if moved_to.is_some() && place.moved_to != moved_to {
                tracing::info!(target: LOG_TARGET, id = %MasterId::from_raw(id).name(), address, before = place.listed, "another master has moved");
            }
            place.moved_to = moved_to;
        }
    }

    /// Where a member is; `None` if the membership does not contain it.
    pub(crate) fn address_of(&self, id: u64) -> Option<String> {
        let places = self.0.lock();
        places.get(&id).map(|place| place.moved_to.as_ref().unwrap_or(&place.listed).clone())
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
