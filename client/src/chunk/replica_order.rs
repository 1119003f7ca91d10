//! The order in which the replicas of a chunk are read, and in which data is pushed through them (GFS §3.2).

use std::net::Ipv4Addr;

use gfs_transport::link::Peer;
use gfs_types::Error;
use gfs_types::id::ChunkHandle;

use crate::state::core::Core;
use crate::state::location_cache::{Lease, Location};
use crate::values::entry::Server;

impl Core {
    /// The order in which data is pushed through the members of a lease. Unresponsive servers come last: the
    /// server before them in the chain then reports whether it can reach them.
    pub(crate) fn push_order(&self, lease: &Lease) -> Vec<Peer> {
        let servers = self.replica_choice.shuffle(lease.handle, &lease.replicas);
        let host = self.options.host.as_deref().unwrap_or_default();
        let mut chain = chain_by_distance(host, servers);
        self.cache.move_avoided_last(&mut chain, self.now());
        chain.iter().map(Server::to_peer).collect()
    }

    /// Converts the error of a push. If the first server of the chain did not answer, the new error names it: a
    /// plain `Unavailable` would make the caller report the primary to the master as failed.
    pub(crate) fn blame_first_in_chain(&self, lease: &Lease, chain: &[Peer], error: Error) -> Error {
        match (error, chain.first()) {
            (Error::Unavailable { .. }, Some(first)) if first.server != lease.primary.server => {
                self.cache.avoid(first.server, self.now());
                Error::MemberFailed { handle: lease.handle, server: first.server }
            }
            (error, _) => error,
        }
    }

    /// The order in which the replicas of a chunk are read. Replicas on the same host come first,
    /// unresponsive servers last. The order of the others is random, but fixed for each chunk, so that one
    /// server's read-ahead serves a whole stream.
    pub(crate) fn read_order(&self, handle: ChunkHandle, replicas: &[Server]) -> Vec<Server> {
        let mut servers = self.replica_choice.shuffle(handle, replicas);
        match &self.options.host {
            Some(host) => servers.sort_by_key(|server| server.host() != host),
            None => servers.sort_by_key(|server| !self.replica_choice.is_local(server.host())),
        }
        self.cache.move_avoided_last(&mut servers, self.now());
        servers
    }

    /// Like [`Core::read_order`], for a read at this offset of the chunk. Servers that this client has found slow come just
    /// before the unresponsive ones.
    pub(crate) fn read_order_at(&self, location: &Location, offset: u32) -> Vec<Server> {
        let (mut servers, now) = (self.read_order(location.handle, &location.replicas), self.now());
        let holder = location.data_shards.as_ref().and_then(|shards| shards.holder_of(offset));
        if let Some(shards) = &location.data_shards {
            // If the holder fails, a server with parity decodes the range, because it has no other readers.
            servers.sort_by_key(|server| (Some(server.id) != holder, shards.is_holder(server.id)));
        }
        self.replica_choice.latencies().move_slow_last(&mut servers, holder, now);
        self.cache.move_avoided_last(&mut servers, now);
        servers
    }
}

impl Server {
    pub(crate) fn to_peer(&self) -> Peer {
        Peer { server: self.id, address: self.address.clone() }
    }
    pub(crate) fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }
}

/// Orders servers into a chain: each server forwards to the closest one that does not have the data yet (GFS
/// §3.2). Among equally close servers the given order is kept.
pub(crate) fn chain_by_distance(from_host: &str, mut servers: Vec<Server>) -> Vec<Server> {
    let mut chain: Vec<Server> = Vec::with_capacity(servers.len());
    loop {
        let (host, rack) = match chain.last() {
            Some(last) => (last.host(), last.rack.as_str()),
            None => (from_host, ""),
        };
        let closest = servers.iter().enumerate().min_by_key(|(_, server)| distance(host, rack, server));
        let Some((at, _)) = closest else { return chain };
        chain.push(servers.remove(at));
    }
}

/// Distance to a server, estimated from addresses (GFS §3.2). The same host is closest, then the same rack,
/// then the address with the fewest differing bits.
fn distance(host: &str, rack: &str, to: &Server) -> u32 {
    if host == to.host() {
        return 0;
    }
    if !rack.is_empty() && rack == to.rack {
        return 1;
    }
    match (host.parse::<Ipv4Addr>(), to.host().parse::<Ipv4Addr>()) {
        (Ok(here), Ok(there)) => 34 - (here.to_bits() ^ there.to_bits()).leading_zeros(),
        _ => 35,
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::id::ServerId;
    use gfs_types::pb;

    use super::*;
    use crate::fake::Fake;
    use crate::state::replica_choice::shuffle_by_seed;
    use crate::values::client_options::Options;
    use crate::values::data_shards::DataShards;

    fn server(id: u64, address: &str, rack: &str) -> Server {
        Server { id: ServerId::from_raw(id), address: address.into(), rack: rack.into() }
    }
    fn ids(servers: &[Server]) -> Vec<u64> {
        servers.iter().map(|server| server.id.raw()).collect()
    }

    #[test]
    fn chain_goes_to_the_closest_server_next() {
        let servers = vec![
            server(1, "10.1.0.1:1", "a"),
            server(2, "10.0.0.9:1", "b"),
            server(3, "10.1.0.2:1", "a"),
            server(4, "10.0.0.5:1", "c"),
        ];
        assert_eq!(ids(&chain_by_distance("10.0.0.5", servers.clone())), [4, 2, 1, 3]);
        assert_eq!(ids(&chain_by_distance("10.1.0.2", servers.clone())), [3, 1, 2, 4]);
        assert_eq!(ids(&chain_by_distance("", servers))[0], 1, "without a host the given order decides");
        assert!(chain_by_distance("x", Vec::new()).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn reads_spread_over_the_local_replicas() {
        let core = Fake::start().client(Options::default()).await.core;
        let servers =
            [server(1, "far.invalid:1", ""), server(2, "127.0.0.2:1", ""), server(3, "127.0.0.3:1", "")];
        let orders: std::collections::BTreeSet<Vec<u64>> =
            (1..100).map(|handle| ids(&core.read_order(ChunkHandle::from_raw(handle), &servers))).collect();
        assert_eq!(Vec::from_iter(orders), [[2, 3, 1], [3, 2, 1]]);
    }

    #[tokio::test(start_paused = true)]
    async fn coded_range_is_read_from_its_holder_then_from_parity() {
        let core = Fake::start().client(Options::default()).await.core;
        let location = Location {
            handle: ChunkHandle::from_raw(1),
            version: Default::default(),
            replicas: vec![
                server(1, "127.0.0.1:1", ""),
                server(2, "127.0.0.2:1", ""),
                server(3, "127.0.0.3:1", ""),
            ],
            lacks_some: false,
            passes: Default::default(),
            data_shards: DataShards::parse(&pb::DataShards {
                code: 0x21,
                length: 2 << 20,
                holders: vec![3, 1],
            }),
        };
        assert_eq!(ids(&core.read_order_at(&location, 0)), [3, 2, 1]);
        assert_eq!(ids(&core.read_order_at(&location, 1 << 20)), [1, 2, 3]);
        for (waited_ms, order) in [(30, [1, 2, 3]), (100, [2, 3, 1])] {
            let waited = std::time::Duration::from_millis(waited_ms);
            core.replica_choice.latencies().mark_slow(ServerId::from_raw(1), waited, core.now());
            assert_eq!(ids(&core.read_order_at(&location, 1 << 20)), order, "the holder took {waited:?}");
        }
        core.cache.avoid(ServerId::from_raw(3), core.now());
        assert_eq!(ids(&core.read_order_at(&location, 0)), [2, 1, 3]);
    }

    #[test]
    fn replica_order_is_random_but_fixed_for_a_chunk() {
        let servers = [server(1, "a:1", ""), server(2, "b:1", ""), server(3, "c:1", "")];
        let orders: std::collections::BTreeSet<Vec<u64>> =
            (0..200).map(|seed| ids(&shuffle_by_seed(&servers, seed))).collect();
        assert_eq!(orders.len(), 6);
        let mut turned = servers.clone();
        turned.rotate_left(1);
        assert_eq!(shuffle_by_seed(&servers, 5), shuffle_by_seed(&turned, 5));
    }
}
