//! The health of a chunk, judged by what is known of its replicas; `gfs fsck` shows it.

/// State of one server's replica of a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaState {
    /// The replica is current: it has everything.
    Whole,
    /// The server joined a grant and has not adopted the content yet, or its replica may have lost data in a power cut.
    Partial,
    /// The server has an older version than the confirmed one, or is not a confirmed member.
    Stale,
    /// A checksum does not match.
    Corrupt,
    /// The server is alive and has no replica.
    Missing,
    /// The server is silent.
    Away,
    /// The server has not sent its full report yet.
    Unreported,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Health {
    /// At least as many replicas as wanted are current.
    Healthy,
    /// Some replicas are current, but fewer than wanted; repair makes new ones.
    BelowGoal,
    /// No replica is known to be whole, but a server that is silent or has not reported may have one.
    Away,
    /// No member has a whole replica, but some have partial ones: an operator has to decide (docs/develop/decisions/0020).
    Waiting,
    /// No replica is left, not even a partial one that an operator could accept.
    Lost,
}

/// The health of a confirmed chunk, by the states of its members' replicas.
pub(crate) fn judge_health(goal: u32, members: &[ReplicaState]) -> Health {
    let count = |state: ReplicaState| members.iter().filter(|member| **member == state).count();
    let whole = count(ReplicaState::Whole);
    if whole >= goal as usize {
        return Health::Healthy;
    }
    if whole > 0 {
        return Health::BelowGoal;
    }
    // No operator has to decide while a whole replica may still come back.
    if count(ReplicaState::Away) + count(ReplicaState::Unreported) > 0 {
        return Health::Away;
    }
    if count(ReplicaState::Partial) > 0 { Health::Waiting } else { Health::Lost }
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
}
