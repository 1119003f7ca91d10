//! Which servers share a machine.

/// The chunks that can't be read without a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DependentChunks {
    pub all: u64,
    /// Those with enough replicas or shards that another placement would help.
    pub misplaced: u64,
}

/// The host of an address. Servers with the same one count as one machine.
pub fn machine_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
