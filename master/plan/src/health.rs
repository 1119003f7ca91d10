//! The health of a chunk, judged by what is known of its replicas; `gfs fsck` shows it.

use gfs_proto::blocks::BadBlocks;

/// State of one server's replica of a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaState {
    /// The replica is current: it has everything.
    Whole,
    /// The server joined a grant and has not adopted the content yet, or its replica may have lost data in a power cut.
    Partial,
    /// The server has an older version than the confirmed one, or is not a confirmed member.
    Stale,
    /// A checksum does not match.
    Corrupt,
    /// The disk hangs, or can't read some blocks now.
    Unreadable,
    /// The server is alive and has no replica.
    Missing,
    /// The server is silent.
    Away,
    /// The server has not sent its full report yet.
    Unreported,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Health {
    /// At least as many replicas as wanted are current.
    Healthy,
    /// Some replicas are current, but fewer than wanted; repair makes new ones.
    BelowGoal,
    /// No replica is known to be whole, but a server that is silent or has not reported may have one, or a disk that
    /// can't read it now.
    Away,
    /// No member has a whole replica, but some have partial ones: an operator has to decide (docs/develop/decisions/0020).
    Waiting,
    /// No replica is left, or a block is corrupt in all. There is not even a partial one that an operator could accept.
    Lost,
}

/// The health of a confirmed chunk, by the states of its members' replicas.
pub fn judge_health(goal: u32, members: &[ReplicaState]) -> Health {
    let count = |state: ReplicaState| members.iter().filter(|member| **member == state).count();
    let whole = count(ReplicaState::Whole);
    if whole >= goal as usize {
        return Health::Healthy;
    }
    if whole > 0 {
        return Health::BelowGoal;
    }
    // No operator has to decide while a whole replica may still come back.
    if count(ReplicaState::Away) + count(ReplicaState::Unreported) + count(ReplicaState::Unreadable) > 0 {
        return Health::Away;
    }
    if count(ReplicaState::Partial) > 0 { Health::Waiting } else { Health::Lost }
}

/// Like [`judge_health`], for a chunk with these current but damaged members, and `others`.
pub fn judge_damaged(goal: u32, damaged: &[&BadBlocks], others: &[ReplicaState]) -> Health {
    let whole = others.iter().filter(|state| **state == ReplicaState::Whole).map(|_| None);
    let current: Vec<Option<&BadBlocks>> = damaged.iter().copied().map(Some).chain(whole).collect();
    let is_corrupt = |block: u32| damaged.iter().all(|bad| bad.corrupt.contains(block));
    match fewest_copies(&current) {
        0 if lost_blocks(&current).any(is_corrupt) => judge_health(goal, others),
        0 => Health::Away,
        copies if copies < goal => Health::BelowGoal,
        _ => Health::Healthy,
    }
}

/// How many of these replicas have the block that is worst off. `None` stands for a whole replica.
pub fn fewest_copies(replicas: &[Option<&BadBlocks>]) -> u32 {
    let damaged = || replicas.iter().flatten();
    let lacking = |block: u32| damaged().filter(|bad| bad.contains(block)).count();
    let most = damaged().flat_map(|bad| bad.iter()).map(lacking).max().unwrap_or(0);
    u32::try_from(replicas.len() - most).unwrap_or(u32::MAX)
}

/// The blocks that none of these replicas has.
pub fn lost_blocks<'a>(replicas: &'a [Option<&'a BadBlocks>]) -> impl Iterator<Item = u32> + 'a {
    let of_first = replicas.first().copied().flatten().into_iter().flat_map(BadBlocks::iter);
    of_first.filter(|block| replicas.iter().all(|bad| bad.is_some_and(|bad| bad.contains(*block))))
}

#[cfg(test)]
mod tests {
    use super::ReplicaState::{Away, Corrupt, Missing, Partial, Stale, Unreported, Whole};
    use super::*;

    #[test]
    fn operator_decides_only_if_no_whole_replica_is_left() {
        for (members, health) in [
            ([Whole, Whole, Whole], Health::Healthy),
            ([Whole, Whole, Corrupt], Health::BelowGoal),
            ([Whole, Partial, Away], Health::BelowGoal),
            ([Partial, Partial, Partial], Health::Waiting),
            ([Partial, Corrupt, Missing], Health::Waiting),
            ([Partial, Partial, Away], Health::Away),
            ([Partial, Unreported, Partial], Health::Away),
            ([Away, Missing, Corrupt], Health::Away),
            ([Corrupt, Missing, Stale], Health::Lost),
        ] {
            assert_eq!(judge_health(3, &members), health, "{members:?}");
        }
        assert_eq!(judge_health(2, &[Whole, Whole]), Health::Healthy);
        assert_eq!(judge_health(3, &[]), Health::Lost);
    }

    #[test]
    fn a_damaged_chunk_is_as_healthy_as_its_weakest_block() {
        let bad = |corrupt: &[u32], unreadable: &[u32]| BadBlocks {
            corrupt: corrupt.iter().copied().collect(),
            unreadable: unreadable.iter().copied().collect(),
        };
        let (first, second) = (&bad(&[0], &[]), &bad(&[1], &[]));
        assert_eq!(judge_damaged(3, &[first, second, &bad(&[2], &[])], &[]), Health::BelowGoal);
        assert_eq!(judge_damaged(2, &[first, second], &[Whole]), Health::Healthy);
        assert_eq!(judge_damaged(3, &[first, &bad(&[0, 1], &[])], &[Missing]), Health::Lost);
        assert_eq!(judge_damaged(3, &[first, first], &[Away]), Health::Away);
        assert_eq!(judge_damaged(2, &[first, &bad(&[], &[0])], &[]), Health::Away);
        assert_eq!(judge_health(1, &[ReplicaState::Unreadable]), Health::Away);
    }
}
