//! The widths of the first columns in lists of servers.

use gfs_client::MasterStatus;
use gfs_proto::id::{MasterId, ServerId};

/// Minimum widths. Most ids and addresses fit, so that the lists of most clusters look the same.
const NAME: usize = 6;
const ADDRESS: usize = 22;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ColumnWidths {
    /// The width of names such as `m1`.
    pub(crate) name: usize,
    pub(crate) address: usize,
}

impl ColumnWidths {
    /// The widths for chunkservers with these ids and addresses.
    pub(crate) fn fitting<'a>(servers: impl Iterator<Item = (u64, &'a str)>) -> Self {
        Self::fitting_names(servers.map(|(id, address)| (ServerId::from_raw(id).to_string(), address)))
    }

    pub(crate) fn fitting_masters(masters: &[MasterStatus]) -> Self {
        let name = |master: &MasterStatus| MasterId::from_raw(master.id).name().to_string();
        Self::fitting_names(masters.iter().map(|master| (name(master), master.address.as_str())))
    }

    fn fitting_names<'a>(servers: impl Iterator<Item = (String, &'a str)>) -> Self {
        servers.fold(Self { name: NAME, address: ADDRESS }, |widths, (name, address)| Self {
            name: widths.name.max(name.len()),
            address: widths.address.max(address.chars().count()),
        })
    }
}
