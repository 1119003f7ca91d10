//! The options of a grant, and the choice of its members.

use std::collections::BTreeSet;

use gfs_plan::grant_members::{ChosenMembers, GrantInputs, WantedMembers, choose_members};
use gfs_plan::placement::Candidate;
use gfs_proto::Result;
use gfs_proto::id::{ChunkVersion, ServerId};
use gfs_proto::time::Moment;
use gfs_state::Chunk;

use super::forms::WantedForm;
use crate::cluster::Cluster;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct GrantOptions {
    /// Whether clients may write after the grant. If not, the grant only makes the members equal and readable.
    pub(crate) writer: bool,
    pub(crate) wanted_members: WantedMembers,
    /// Servers that are not to be members.
    pub(crate) avoid: BTreeSet<ServerId>,
    /// The only servers that may join; `None` for any.
    pub(crate) joiners: Option<BTreeSet<ServerId>>,
    /// Members to remove from the chunk. They stay members until there are enough others.
    pub(crate) leaves: BTreeSet<ServerId>,
    /// Whether a client waits for the lease, and may write at once. If no client waits, the replicas that the grant
    /// leaves out still have all data, and a later grant can use them again.
    pub(crate) for_client: bool,
    /// A member that must not be the primary if another can: clients can't reach it, or it is busy sending copies.
    pub(crate) avoid_as_primary: Option<ServerId>,
    pub(crate) form: WantedForm,
    /// Whether somebody needs the outcome of unacknowledged writes, even if only one member is left.
    pub(crate) decides_writes: bool,
}

impl GrantOptions {
    /// A grant to the servers that already hold the content.
    pub(crate) fn new(writer: bool) -> Self {
        Self { writer, ..Self::default() }
    }
    /// A grant that allows no writes. It revokes the lease, and makes the members equal and readable.
    pub(crate) fn read_only() -> Self {
        Self { decides_writes: true, ..Self::new(false) }
    }
    pub(crate) fn writable() -> Self {
        Self::new(true)
    }

    pub(crate) fn avoiding(mut self, avoid: BTreeSet<ServerId>) -> Self {
        self.avoid = avoid;
        self
    }

    /// Lets other servers join in place of these members, if there are any.
    pub(crate) fn replacing(mut self, members: &BTreeSet<ServerId>) -> Self {
        if !members.is_empty() {
            self.leaves.extend(members);
            self.wanted_members = WantedMembers::Goal;
        }
        self
    }
}

/// The servers that a grant can use.
pub(crate) struct AvailableServers<'a> {
    /// Servers that must not be members.
    pub(crate) avoid: &'a BTreeSet<ServerId>,
    /// Servers that are no confirmed members but hold all acknowledged data, with their racks.
    pub(crate) older: &'a [(ServerId, String)],
    /// Servers that can take a new replica.
    pub(crate) candidates: &'a [Candidate],
}

/// Chooses the members of a grant by what is known of the servers now.
pub(crate) fn plan_grant(
    cluster: &Cluster,
    chunk: &Chunk,
    options: &GrantOptions,
    servers: &AvailableServers<'_>,
    min_replicas: u32,
    now: Moment,
) -> Result<ChosenMembers> {
    let mut choice = choose_wanted_members(cluster, chunk, options, servers, min_replicas, now)?;
    // Guard gap_left_out: a member stays while the others need its blocks, even if it has failed or is to leave.
    if cluster.servers.count_gaps(&choice.base, chunk.handle) > 0 {
        for (server, _) in cluster.usable_current_members(chunk, &BTreeSet::new(), now) {
            let with_it: Vec<ServerId> = choice.base.iter().copied().chain([server]).collect();
            if cluster.servers.count_gaps(&with_it, chunk.handle)
                < cluster.servers.count_gaps(&choice.base, chunk.handle)
            {
                choice.keep(server);
            }
        }
    }
    Ok(choice)
}

fn choose_wanted_members(
    cluster: &Cluster,
    chunk: &Chunk,
    options: &GrantOptions,
    servers: &AvailableServers<'_>,
    min_replicas: u32,
    now: Moment,
) -> Result<ChosenMembers> {
    let AvailableServers { avoid, older, candidates } = *servers;
    let mut current = cluster.base_members(chunk, avoid, now);
    if options.wanted_members != WantedMembers::Survivors {
        // Drop members whose full report lacks the replica: a live server may have lost it with one disk. Without this
        // check, only a write would notice the loss.
        current.retain(|(server, _)| cluster.servers.may_have_replica(*server, chunk.handle));
    }
    // Without a current member the chunk is unreadable until this grant ends, so don't spend time on clones.
    // But an older replica that has to leave needs a joiner.
    let is_urgent = current.is_empty() && !older.iter().any(|(server, _)| options.leaves.contains(server));
    let wanted_members = if is_urgent { WantedMembers::Survivors } else { options.wanted_members };
    let handle = chunk.handle;
    let has_gaps =
        cluster.servers.count_gaps(&current.iter().map(|(server, _)| *server).collect::<Vec<_>>(), handle)
            > 0;
    let may_join =
        |candidate: &&Candidate| !cluster.servers.keeps_its_replica(candidate.server, handle, has_gaps);
    let candidates: Vec<Candidate> = candidates.iter().filter(may_join).cloned().collect();
    let leaves = |server: ServerId| {
        cluster.plans.is_draining(server)
            || cluster.is_leaving(server, handle)
            || options.leaves.contains(&server)
    };
    // Take only as many older replicas (of former members) as the chunk lacks. Any of them may fill a gap.
    let staying = current.iter().filter(|(server, _)| !leaves(*server)).count();
    let missing = (chunk.goal as usize).saturating_sub(staying);
    let older = older.get(..missing).filter(|_| !has_gaps).unwrap_or(older);
    current.extend_from_slice(older);
    let leaving: Vec<ServerId> =
        current.iter().map(|(server, _)| *server).filter(|server| leaves(*server)).collect();
    choose_members(&GrantInputs {
        handle,
        goal: chunk.goal,
        min_replicas,
        fresh: chunk.confirmed == ChunkVersion::NONE,
        pending: chunk.pending.is_some() || !older.is_empty(),
        current: &current,
        leaving: &leaving,
        candidates: &candidates,
        primary: chunk.lease.as_ref().map(|lease| lease.primary),
        avoid_as_primary: options.avoid_as_primary,
        // Former members may have missed the revocation of a lease. A grant that takes them back allows no writes,
        // so that they refuse readers with an outdated chunk location before the data changes (trap T15).
        writer: options.writer && older.is_empty(),
        wanted_members,
    })
}
