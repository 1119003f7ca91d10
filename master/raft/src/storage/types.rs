//! The type parameters of openraft, and short names for its types.

use std::fmt;

use bytes::Bytes;
use gfs_state as state;
use openraft::alias;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::state_machine::StateMachine;

openraft::declare_raft_types!(
    /// The types that openraft uses for our data.
    pub(crate) TypeConfig:
        D = EncodedProposal,
        R = ApplyResult,
        NodeId = u64,
        Node = MasterNode,
        // Allow one leader per term, as in the Raft paper, because chunkservers only compare terms. With
        // openraft's default, a second candidate could lead later in the same term.
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub(crate) type LogLeader = alias::CommittedLeaderIdOf<TypeConfig>;
pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, MasterNode>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;

/// An encoded proposal, opaque to the log.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EncodedProposal(pub Bytes);

impl fmt::Debug for EncodedProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}
impl fmt::Display for EncodedProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
// openraft requires these serde traits. On disk and in messages, `codec` is used instead.
impl Serialize for EncodedProposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_ref().serialize(serializer)
    }
}
impl<'de> Deserialize<'de> for EncodedProposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(|bytes| Self(bytes.into()))
    }
}

/// The result of applying an entry. It never leaves the process, so it has no stable format.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ApplyResult {
    /// `None` for entries without a command (blank or membership).
    #[serde(skip)]
    pub state: Option<state::Reply>,
}

/// What openraft's membership stores about a member.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MasterNode {
    /// `host:port`.
    pub address: String,
    /// Whether the master is a shadow, which never votes.
    pub shadow: bool,
}

/// Whether this node is the leader according to openraft's metrics.
pub(crate) fn is_leader(metrics: &Metrics) -> bool {
    metrics.state.is_leader() && metrics.current_leader == Some(metrics.id)
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::LeaderId;

    #[test]
    fn only_one_candidate_can_lead_in_a_term() {
        // With openraft's default, the second candidate could lead after the first one, in the same term.
        let candidate = |node| LeaderId::new(7, node);
        assert_eq!(candidate(1).partial_cmp(&candidate(2)), None);
        assert!(LeaderId::new(8, 1) > candidate(2));
    }
}
