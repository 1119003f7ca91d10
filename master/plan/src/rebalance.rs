//! Decides which chunkservers give replicas to others (GFS §4.3). A server's share of all bytes depends on
//! its size, so that all disks become equally full.

use gfs_proto::id::ServerId;

/// A server's load may differ from its share by 1/`TOLERANCE_PARTS` of the share. If this holds for all
/// servers, they count as evenly filled.
const TOLERANCE_PARTS: u64 = 10;
/// The tolerance is at least this many chunks: with little data, a few chunks are a large part of a share.
const TOLERANCE_CHUNKS: u64 = 4;
/// Once rebalancing has begun, the tolerance is divided by this factor. If the moves stopped right at the
/// tolerance, the next new file would start them again.
const FINISH_FACTOR: u64 = 2;

/// How much data a server holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerLoad {
    pub server: ServerId,
    pub rack: String,
    pub replica_bytes: u64,
    pub free_bytes: u64,
}

/// The loads of all servers, compared with their shares.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Imbalance {
    servers: Vec<ServerShare>,
    has_left_out_receivers: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct ServerShare {
    load: ServerLoad,
    share: u64,
    /// The load is close enough to the share if they differ by at most this many bytes.
    tolerance: u64,
}

impl ServerShare {
    fn excess_bytes(&self) -> u64 {
        self.load.replica_bytes.saturating_sub(self.share)
    }
    fn missing_bytes(&self) -> u64 {
        self.share.saturating_sub(self.load.replica_bytes)
    }
    /// Bytes that have to leave or reach this server until its load is close enough to its share.
    fn bytes_to_move(&self) -> u64 {
        self.excess_bytes().max(self.missing_bytes()).saturating_sub(self.tolerance)
    }
}

impl Imbalance {
    /// Compares the loads of the servers with their shares; `None` if the servers are evenly filled.
    /// `is_moving` is true if rebalancing is under way, which makes the tolerance smaller.
    pub fn measure(loads: Vec<ServerLoad>, chunk_bytes: u32, is_moving: bool) -> Option<Self> {
        let size = |load: &ServerLoad| u128::from(load.replica_bytes) + u128::from(load.free_bytes);
        let all: u128 = loads.iter().map(size).sum();
        let held: u128 = loads.iter().map(|load| u128::from(load.replica_bytes)).sum();
        let factor = if is_moving { FINISH_FACTOR } else { 1 };
        let entry = |load: ServerLoad| {
            let share = held.saturating_mul(size(&load)).checked_div(all).unwrap_or_default();
            let share = u64::try_from(share).unwrap_or(u64::MAX);
            let tolerance = (share / TOLERANCE_PARTS).max(TOLERANCE_CHUNKS * u64::from(chunk_bytes)) / factor;
            ServerShare { load, share, tolerance }
        };
        let imbalance =
            Self { servers: loads.into_iter().map(entry).collect(), has_left_out_receivers: false };
        (imbalance.bytes_to_move() > 0).then_some(imbalance)
    }

    /// Bytes that have to move until the servers are evenly filled.
    pub fn bytes_to_move(&self) -> u64 {
        let sum = |servers: &mut dyn Iterator<Item = &ServerShare>| {
            servers.map(ServerShare::bytes_to_move).fold(0, u64::saturating_add)
        };
        let out = sum(&mut self.servers.iter().filter(|entry| entry.excess_bytes() > 0));
        out.max(sum(&mut self.servers.iter().filter(|entry| entry.missing_bytes() > 0)))
    }

    /// The servers with more than their share, the greatest excess first.
    pub fn overfull_servers(&self) -> Vec<ServerId> {
        let mut overfull: Vec<&ServerShare> =
            self.servers.iter().filter(|entry| entry.excess_bytes() > 0).collect();
        overfull.sort_by_key(|entry| (std::cmp::Reverse(entry.excess_bytes()), entry.load.server));
        overfull.into_iter().map(|entry| entry.load.server).collect()
    }

    /// Chooses the server that takes over a replica from `from`: the one with the most room among those without a
    /// replica of the chunk. The move must not leave the chunk in fewer racks, and must make the two servers' loads
    /// more even. `members` are all servers with a replica, and their racks.
    pub fn choose_receiver(
        &self,
        from: ServerId,
        members: &[(ServerId, String)],
        bytes: u64,
    ) -> Option<ServerId> {
        let stays_in = |rack: &str| members.iter().any(|(server, other)| *server != from && other == rack);
        let keeps_its_rack = members.iter().all(|(server, rack)| *server != from || stays_in(rack));
        self.choose_in_racks(from, members, bytes, &|rack| keeps_its_rack || !stays_in(rack))
    }

    /// Like [`Self::choose_receiver`], for a shard. The move must not make the chunk's spread over racks less even.
    pub fn choose_shard_receiver(
        &self,
        from: ServerId,
        members: &[(ServerId, String)],
        bytes: u64,
    ) -> Option<ServerId> {
        let staying =
            |rack: &str| members.iter().filter(|(server, other)| *server != from && other == rack).count();
        let (_, own) = members.iter().find(|(server, _)| *server == from)?;
        let in_own = staying(own);
        self.choose_in_racks(from, members, bytes, &|rack| staying(rack) <= in_own)
    }

    fn choose_in_racks(
        &self,
        from: ServerId,
        members: &[(ServerId, String)],
        bytes: u64,
        allows_rack: &dyn Fn(&str) -> bool,
    ) -> Option<ServerId> {
        let excess =
            self.servers.iter().find(|entry| entry.load.server == from).map(ServerShare::excess_bytes);
        let excess = excess.filter(|excess| *excess > 0)?;
        let fits = |entry: &&ServerShare| {
            entry.missing_bytes() > 0
                && bytes < excess.saturating_add(entry.missing_bytes())
                && members.iter().all(|(server, _)| *server != entry.load.server)
                && allows_rack(&entry.load.rack)
        };
        let fitting = self.servers.iter().filter(fits);
        Some(fitting.max_by_key(|entry| (entry.missing_bytes(), entry.load.server))?.load.server)
    }

    /// Chooses none of these servers as a receiver any more.
    pub fn leave_out_receivers(&mut self, is_busy: impl Fn(ServerId) -> bool) {
        let before = self.servers.len();
        self.servers.retain(|entry| entry.missing_bytes() == 0 || !is_busy(entry.load.server));
        self.has_left_out_receivers |= self.servers.len() < before;
    }

    pub fn has_left_out_receivers(&self) -> bool {
        self.has_left_out_receivers
    }

    pub fn has_receiver(&self) -> bool {
        self.servers.iter().any(|entry| entry.missing_bytes() > 0)
    }

    /// Updates both servers' loads as if the move were finished. Called when the move is planned.
    pub fn record_move(&mut self, from: ServerId, to: ServerId, bytes: u64) {
        for entry in &mut self.servers {
            let held = &mut entry.load.replica_bytes;
            if entry.load.server == from {
                *held = held.saturating_sub(bytes);
            } else if entry.load.server == to {
                *held = held.saturating_add(bytes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: u32 = 1 << 20;

    fn server(raw: usize) -> ServerId {
        ServerId::from_raw(raw as u64)
    }
    /// Servers 1, 2 .. with these numbers of chunks. Each has room for 1000 chunks, or 2000 if its rack is
    /// `big`.
    fn loads(chunks: &[(u64, &str)]) -> Vec<ServerLoad> {
        let load = |(index, (chunks, rack)): (usize, &(u64, &str))| ServerLoad {
            server: server(index + 1),
            rack: (*rack).to_owned(),
            replica_bytes: chunks * u64::from(CHUNK),
            free_bytes: (if *rack == "big" { 2000 } else { 1000 } - chunks) * u64::from(CHUNK),
        };
        chunks.iter().enumerate().map(load).collect()
    }

    /// Moves chunks with a single replica until the servers are evenly filled. Returns the number of chunks
    /// on each server, and the number of moves.
    fn even_out(chunks: &[(u64, &str)]) -> (Vec<u64>, u32) {
        let (mut loads, mut moves) = (loads(chunks), 0);
        while let Some(mut imbalance) = Imbalance::measure(loads.clone(), CHUNK, moves > 0) {
            let from = imbalance.overfull_servers()[0];
            let rack =
                imbalance.servers.iter().find(|entry| entry.load.server == from).unwrap().load.rack.clone();
            let to = imbalance.choose_receiver(from, &[(from, rack)], CHUNK.into()).unwrap();
            let left = imbalance.bytes_to_move();
            imbalance.record_move(from, to, CHUNK.into());
            assert!(imbalance.bytes_to_move() <= left);
            for (load, entry) in loads.iter_mut().zip(imbalance.servers) {
                load.free_bytes = load.free_bytes + load.replica_bytes - entry.load.replica_bytes;
                load.replica_bytes = entry.load.replica_bytes;
            }
            moves += 1;
            assert!(moves < 10_000, "the moves never end: {loads:?}");
        }
        (loads.into_iter().map(|load| load.replica_bytes / u64::from(CHUNK)).collect(), moves)
    }

    #[test]
    fn new_server_fills_until_all_are_equally_full() {
        let (held, moves) = even_out(&[(500, ""), (500, ""), (500, ""), (0, "")]);
        // Each server's share is 375 chunks.
        assert!(held.iter().all(|chunks| (356..=394).contains(chunks)), "{held:?}");
        assert!(moves <= 375, "{moves}");
        // A server of twice the size gets twice the chunks.
        let (held, _) = even_out(&[(600, ""), (600, ""), (0, "big")]);
        assert!((285..=315).contains(&held[0]) && (570..=630).contains(&held[2]), "{held:?}");
    }

    #[test]
    fn small_differences_move_no_replicas() {
        for even in [&[(500, ""), (455, ""), (545, "")][..], &[(4, ""), (0, ""), (8, "")], &[(0, ""); 3], &[]]
        {
            assert_eq!(Imbalance::measure(loads(even), CHUNK, false), None, "{even:?}");
        }
        // The first of these loads start no moves. But moves that are under way go on, because then the
        // tolerance is smaller.
        assert!(Imbalance::measure(loads(&[(500, ""), (455, ""), (545, "")]), CHUNK, true).is_some());
        assert!(Imbalance::measure(loads(&[(10, ""), (10, ""), (0, "")]), CHUNK, false).is_some());
    }

    #[test]
    fn rebalancing_keeps_the_spread_over_racks() {
        let imbalance = Imbalance::measure(
            loads(&[(500, "a"), (500, "b"), (500, "c"), (0, "b"), (0, "a")]),
            CHUNK,
            false,
        );
        let imbalance = imbalance.unwrap();
        let on = |servers: &[(usize, &str)]| -> Vec<(ServerId, String)> {
            servers.iter().map(|(raw, rack)| (server(*raw), (*rack).to_owned())).collect()
        };
        let all = on(&[(1, "a"), (2, "b"), (3, "c")]);
        let taker = |from, members: &[(ServerId, String)]| {
            imbalance.choose_receiver(server(from), members, CHUNK.into())
        };
        assert_eq!([1, 2, 3].map(|from| taker(from, &all)), [Some(server(5)), Some(server(4)), None]);
        // A replica may move from a rack with two replicas to a rack without one.
        assert!(taker(1, &on(&[(1, "a"), (5, "a")])).is_some_and(|to| to == server(4)));
        assert_eq!(taker(1, &on(&[(1, "a"), (5, "a"), (4, "b")])), None, "each other server has a replica");
    }

    #[test]
    fn shard_does_not_move_to_a_rack_that_has_as_many() {
        let all = loads(&[(500, "a"), (500, "a"), (500, "b"), (500, "b"), (0, "b")]);
        let members: Vec<_> = all[..4].iter().map(|load| (load.server, load.rack.clone())).collect();
        let imbalance = Imbalance::measure(all, CHUNK, false).unwrap();
        let taker = |from| imbalance.choose_shard_receiver(server(from), &members, CHUNK.into());
        assert_eq!([1, 3].map(taker), [None, Some(server(5))]);
    }

    #[test]
    fn large_chunk_does_not_move_back_and_forth() {
        let imbalance = Imbalance::measure(loads(&[(100, ""), (50, "")]), CHUNK, false).unwrap();
        let members = [(server(1), String::new())];
        assert!(imbalance.choose_receiver(server(1), &members, 49 * u64::from(CHUNK)).is_some());
        assert_eq!(imbalance.choose_receiver(server(1), &members, 60 * u64::from(CHUNK)), None);
    }
}
