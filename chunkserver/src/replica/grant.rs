//! A grant as its members see it: how each server takes part, and whose content is adopted (docs/develop/protocol.md, Grant).

use gfs_proto::id::{ChunkVersion, ServerId};
use gfs_proto::link::Peer;
use gfs_proto::size::ChunkBytes;

use super::ChunkPosition;

/// A prepared grant, as the leader sent it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Grant {
    pub(crate) version: ChunkVersion,
    pub(crate) members: Vec<Peer>,
    /// The members that hold the content already; the others join.
    pub(crate) base: Vec<ServerId>,
    /// The server that orders mutations.
    pub(crate) primary: ServerId,
    /// Whether mutations are allowed. If not, this grant revokes the lease.
    pub(crate) writer: bool,
    /// Whether this server goes on serving readers of earlier versions, although the grant has no writer.
    pub(crate) keeps_readers: bool,
    /// Whether the chunk is new: all members start empty.
    pub(crate) fresh: bool,
    /// An operator has accepted the primary's content, although it may have lost data.
    pub(crate) accepted: bool,
    pub(crate) chunk_bytes: ChunkBytes,
}

impl Grant {
    pub(crate) fn primary(&self) -> Option<&Peer> {
        self.members.iter().find(|member| member.server == self.primary)
    }

    /// Whether the members may copy their content from this server's replica. It may be
    /// partial only if its directory was restored from an older copy, or if an operator accepted it for this grant.
    pub(crate) fn accepts_as_source(&self, server: ServerId, held: &ReplicaSummary) -> bool {
        // Guard partial_forgotten, power_cut_ignored: a partial replica must not be the source until it has
        // adopted. An operator can override this, for this version and this server only (docs/develop/decisions/0020).
        let decided = self.accepted && self.base == [server] && self.primary == server;
        !held.partial || held.restored || decided
    }
}

/// The state of a replica on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReplicaSummary {
    /// The last version stored.
    pub(crate) version: ChunkVersion,
    /// The version whose content was last adopted.
    pub(crate) adopted: ChunkVersion,
    /// Position after the last applied mutation. Its serial counts the mutations since the last adoption.
    pub(crate) end: ChunkPosition,
    /// The replica has joined but not adopted yet, or may have lost data. It serves nothing and is not in the base.
    pub(crate) partial: bool,
    /// The replica is partial only because its data directory was restored from an older copy. It may still be in
    /// the base: it may lack recent mutations, but then a member that has them is chosen as the source.
    pub(crate) restored: bool,
}

/// How a server takes part in a grant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Participation {
    AlreadyStored,
    /// The chunk is new: the server creates an empty replica, which needs no content from other members.
    Fresh,
    /// The server keeps its content.
    Base,
    /// The server drops its content.
    Joiner,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step<T> {
    Pending(T),
    Done,
}

/// One member's answer, for the choice of the content that all adopt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    pub(crate) server: ServerId,
    pub(crate) held: ReplicaSummary,
}

/// Grant step 3: chooses the member whose content all members adopt: the whole base replica with the most mutations.
/// Length is ignored, because an overwrite adds no bytes. In a tie the contents are equal, and the primary wins.
pub(crate) fn most_advanced_member(grant: &Grant, candidates: &[Candidate]) -> Option<ServerId> {
    candidates
        .iter()
        .filter(|candidate| grant.base.contains(&candidate.server))
        .filter(|candidate| grant.accepts_as_source(candidate.server, &candidate.held))
        // Guard truncate_to_commit: compare all mutations that a member holds, not only those that it knows
        // to be committed.
        .max_by_key(|candidate| {
            let held = candidate.held;
            (held.adopted, held.end.serial, candidate.server == grant.primary)
        })
        .map(|candidate| candidate.server)
}
