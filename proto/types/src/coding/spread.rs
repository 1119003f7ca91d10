//! How the shards of a chunk are spread over servers or racks, and how many lost ones it survives.

use super::code::{Code, SHARDS_MAX};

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

    /// The same for any number of shards.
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
    pub fn fatal_losses(self, code: Code) -> u32 {
        let (mut left, mut losses) = (self.0.iter().sum::<u8>(), 0);
        for count in self.0 {
            if left < code.data() {
                break;
            }
            (left, losses) = (left - count, losses + 1);
        }
        losses
    }

    /// How many places may be lost, whichever they are.
    pub fn survived_losses(self, code: Code) -> u32 {
        self.fatal_losses(code).saturating_sub(1)
    }

    /// The number of places that have a shard.
    pub fn places(self) -> u32 {
        self.0.iter().map(|count| u32::from(*count > 0)).sum()
    }
}
