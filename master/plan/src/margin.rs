//! How many lost servers or racks a coded chunk survives.
//!
//! Its *margin* is the number of further servers that it can lose. It counts as having one more live replica than that, so that
//! repair, `ok-to-stop` and the health checks compare both forms by one number.

use gfs_proto::blocks::BadBlocks;
use gfs_proto::coding::Code;
pub use gfs_proto::coding::Spread;
use gfs_proto::id::ServerId;

/// All shards have the same description in this block, so one good copy of it is enough.
pub const HEADER_BLOCK: u32 = 0;

/// A shard that can be read. No two in a list may have the same index.
#[derive(Clone, Copy, Debug)]
pub struct LiveShard<'a> {
    pub server: ServerId,
    pub bad_blocks: Option<&'a BadBlocks>,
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
            Some(HEADER_BLOCK) => spread.places(),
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
