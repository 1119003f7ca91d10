//! How many lost servers or racks a coded chunk survives.
//!
//! Its *margin* is the number of further servers that it can lose. It counts as having one more live replica than that, so that
//! repair, `ok-to-stop` and the health checks compare both forms by one number.

use gfs_proto::blocks::BadBlocks;
use gfs_proto::coding::{Code, SHARDS_MAX};
use gfs_proto::id::ServerId;

/// All shards have the same description in this block, so one good copy of it is enough.
pub const HEADER_BLOCK: u32 = 0;

/// A shard that can be read. No two in a list may have the same index.
#[derive(Clone, Copy, Debug)]
pub struct LiveShard<'a> {
    pub server: ServerId,
    pub bad_blocks: Option<&'a BadBlocks>,
}

/// The number of shards in each server or rack, the highest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Spread([u8; SHARDS_MAX as usize]);

impl Spread {
    /// Takes the server or the rack of each shard.
    pub fn of<T: Copy + PartialEq + Default>(places: impl Iterator<Item = T>) -> Self {
        let (mut seen, mut counts, mut used) = ([T::default(); SHARDS_MAX as usize], Self::default().0, 0);
        for place in places.take(SHARDS_MAX.into()) {
            let at = seen[..used].iter().position(|other| *other == place).unwrap_or(used);
            seen[at] = place;
            counts[at] += 1;
            used = used.max(at + 1);
        }
        counts[..used].sort_unstable_by(|one, other| other.cmp(one));
        Self(counts)
    }

    /// How many shards the largest racks can take, given the number of servers in each rack.
    pub fn capacity(mut servers: Vec<usize>) -> Self {
        servers.sort_unstable_by(|one, other| other.cmp(one));
        let limited = |count: &usize| u8::try_from(*count).unwrap_or(u8::MAX).min(SHARDS_MAX);
        Self(std::array::from_fn(|rack| servers.get(rack).map_or(0, limited)))
    }

    /// The most even spread of a code's shards within this capacity.
    pub fn best_for(self, code: Code) -> Self {
        self.best_for_count(code.shards().into())
    }

    pub fn best_for_count(self, shards: usize) -> Self {
        let (mut counts, mut left) = (Self::default().0, shards);
        for round in 0..self.0[0] {
            if left == 0 {
                break;
            }
            let racks = self.0.iter().take_while(|size| **size > round).count().min(left);
            counts[..racks].fill(round + 1);
            left -= racks;
        }
        Self(counts)
    }

    /// How many places must be lost, in the worst case, until fewer than k shards are left.
    pub(crate) fn fatal_losses(self, code: Code) -> u32 {
        let (mut left, mut losses) = (self.0.iter().sum::<u8>(), 0);
        for count in self.0 {
            if left < code.data() {
                break;
            }
            (left, losses) = (left - count, losses + 1);
        }
        losses
    }

    pub fn survived_losses(self, code: Code) -> u32 {
        self.fatal_losses(code).saturating_sub(1)
    }
}

/// The margin of the weakest block plus one; 0 if a block is in fewer than k shards.
// Guard members_are_not_margin: six shards of 4+2 are worth three replicas.
pub fn equivalent_copies(code: Code, shards: &[LiveShard<'_>]) -> u32 {
    let copies = |block: Option<u32>| {
        let has_it = |shard: &&LiveShard<'_>| {
            shard.bad_blocks.zip(block).is_none_or(|(bad, block)| !bad.contains(block))
        };
        let spread = Spread::of(shards.iter().filter(has_it).map(|shard| shard.server));
        match block {
            Some(HEADER_BLOCK) => spread.0.iter().map(|count| u32::from(*count > 0)).sum(),
            Some(_) | None => spread.fatal_losses(code),
        }
    };
    let bad_blocks = shards.iter().filter_map(|shard| shard.bad_blocks).flat_map(|bad| bad.iter());
    bad_blocks.map(|block| copies(Some(block))).fold(copies(None), u32::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code() -> Code {
        Code::new(4, 2).unwrap()
    }
    /// The first shards have one bad block each.
    fn copies(servers: &[u64], bad: &[u32]) -> u32 {
        let one = |block: &u32| BadBlocks { corrupt: [*block].into_iter().collect(), ..BadBlocks::default() };
        let bad: Vec<BadBlocks> = bad.iter().map(one).collect();
        let shard = |(at, raw): (usize, &u64)| LiveShard {
            server: ServerId::from_raw(*raw),
            bad_blocks: bad.get(at),
        };
        equivalent_copies(code(), &servers.iter().enumerate().map(shard).collect::<Vec<_>>())
    }

    #[test]
    fn margin_counts_servers_and_not_shards() {
        let all = [1, 2, 3, 4, 5, 6];
        assert_eq!([6, 5, 4, 3, 0].map(|live| copies(&all[..live], &[])), [3, 2, 1, 0, 0]);
        assert_eq!(copies(&[1, 2, 3, 4, 5, 5], &[]), 2);
        assert_eq!(copies(&[1, 2, 5, 5], &[]), 1);
    }

    #[test]
    fn only_damage_in_the_same_block_adds_up() {
        assert_eq!(copies(&[1, 2, 3, 4, 5], &[1, 2, 3, 4]), 1);
        assert_eq!(copies(&[1, 2, 3, 4, 5], &[2, 2]), 0);
        assert_eq!([3, 4, 5].map(|bad| copies(&[1, 2, 3, 4, 5], &[HEADER_BLOCK; 5][..bad])), [2, 1, 0]);
    }

    #[test]
    fn small_racks_limit_the_best_spread() {
        let survived =
            |sizes: &[usize]| Spread::capacity(sizes.to_vec()).best_for(code()).survived_losses(code());
        assert_eq!(
            [survived(&[900]), survived(&[1, 9, 9]), survived(&[2, 2, 2]), survived(&[1; 40])],
            [0, 0, 1, 2]
        );
    }
}
