//! Which servers may have reported a replica of each chunk, in four bytes for each replica. Without this index, each look at a
//! chunk would search the replicas of all servers.

use std::collections::BTreeMap;
use std::ops::Range;

use gfs_proto::id::{ChunkHandle, ServerId};

/// So many servers have no entries, and are searched for every chunk. So a small cluster needs no memory for this index.
const SEARCHED_SERVERS: usize = 6;
/// An entry has the last byte of a handle, and then the number of a server in this many bits.
const SERVER_BITS: u32 = 24;
/// A full page grows by this many entries. Doubling would waste a quarter of the memory.
const GROWTH: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Holders {
    /// Sorted entries, by the other bytes of their handles.
    pages: BTreeMap<u64, Vec<u32>>,
    /// The position is the server's number.
    servers: Vec<ServerId>,
    numbers: BTreeMap<ServerId, u32>,
}

/// The page of a handle, and its lowest possible entry.
fn locate(handle: ChunkHandle) -> (u64, u32) {
    (handle.raw() >> u8::BITS, u32::from(handle.raw().to_le_bytes()[0]) << SERVER_BITS)
}

fn entries_of(page: &[u32], lowest: u32) -> Range<usize> {
    let first = page.partition_point(|entry| *entry < lowest);
    first..first + page[first..].iter().take_while(|entry| (*entry ^ lowest) >> SERVER_BITS == 0).count()
}

impl Holders {
    /// The servers to search for a chunk, in the order of their ids.
    pub(super) fn of(&self, handle: ChunkHandle) -> Vec<ServerId> {
        let (key, lowest) = locate(handle);
        let page = self.pages.get(&key).map_or(&[][..], Vec::as_slice);
        let server = |entry: &u32| self.servers[(entry - lowest) as usize];
        let searched = self.servers.iter().take(SEARCHED_SERVERS).copied();
        let mut servers: Vec<ServerId> =
            searched.chain(page[entries_of(page, lowest)].iter().map(server)).collect();
        servers.sort_unstable();
        servers
    }

    pub(super) fn insert(&mut self, handle: ChunkHandle, server: ServerId) {
        let number = *self.numbers.entry(server).or_insert_with(|| {
            self.servers.push(server);
            u32::try_from(self.servers.len() - 1).unwrap_or(u32::MAX)
        });
        assert!(number >> SERVER_BITS == 0, "no master has the memory for so many servers");
        if (number as usize) < SEARCHED_SERVERS {
            return;
        }
        let (key, lowest) = locate(handle);
        let page = self.pages.entry(key).or_default();
        if let Err(at) = page.binary_search(&(lowest | number)) {
            if page.len() == page.capacity() {
                page.reserve_exact(page.len().clamp(4, GROWTH));
            }
            page.insert(at, lowest | number);
        }
    }

    pub(super) fn remove(&mut self, handle: ChunkHandle, server: ServerId) {
        let (key, lowest) = locate(handle);
        let (Some(page), Some(number)) = (self.pages.get_mut(&key), self.numbers.get(&server)) else {
            return;
        };
        if let Ok(at) = page.binary_search(&(lowest | number)) {
            page.remove(at);
        }
        if page.is_empty() {
            self.pages.remove(&key);
        } else if page.capacity() > page.len() + 2 * GROWTH {
            page.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn agrees_with_a_set_of_pairs() {
        let handles = [0, 1, 254, 255, 256, 70_000, u64::MAX].map(ChunkHandle::from_raw);
        let servers = [9, 1, u64::MAX, 1 << 40].map(ServerId::from_raw);
        let (mut holders, mut model, mut random) = (Holders::default(), BTreeSet::new(), 1_usize);
        for searched in (10..).take(SEARCHED_SERVERS).map(ServerId::from_raw) {
            holders.insert(handles[0], searched);
            model.extend(handles.map(|handle| (handle, searched)));
        }
        assert!(holders.pages.is_empty());
        for _ in 0..5000 {
            random = random * 48_271 % 0x7fff_ffff;
            let (handle, server) = (handles[random % 7], servers[random / 7 % 4]);
            if random / 28 % 3 == 0 {
                holders.insert(handle, server);
                model.insert((handle, server));
            } else {
                holders.remove(handle, server);
                model.remove(&(handle, server));
            }
            let found = handles
                .into_iter()
                .flat_map(|handle| holders.of(handle).into_iter().map(move |server| (handle, server)));
            assert!(found.eq(model.iter().copied()));
        }
    }

    #[test]
    fn replica_takes_less_than_five_bytes() {
        let mut holders = Holders::default();
        for replica in 0..300_000 {
            holders.insert(ChunkHandle::from_raw(replica / 3), ServerId::from_raw(replica % 1000));
        }
        let bytes: usize = holders.pages.values().map(|page| 64 + 4 * page.capacity()).sum();
        assert!(bytes < 5 * 300_000, "{bytes}");
    }
}
