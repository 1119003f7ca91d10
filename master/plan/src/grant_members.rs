//! Chooses the members, the base and the primary of a new grant.

use std::collections::BTreeSet;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::{Error, Result};

use super::placement::{self, Candidate, Urgency};
use super::tie_break_hash;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WantedMembers {
    /// The members that have the content. New members join only if a write needs them, so that writes rarely
    /// wait for a copy. Repair adds the others later.
    #[default]
    Survivors,
    /// Adds one new member, so that every chunk with too few replicas gets its second before any gets its third.
    /// Members on servers that are being drained don't count as replicas.
    Next,
    /// As many members as the chunk's wanted number of replicas. New members copy the content during the grant.
    Goal,
    /// As [`WantedMembers::Goal`]. If there are enough members already, one in a rack with several replicas is
    /// replaced by a server in a rack without a replica. The old member stays confirmed, and keeps its
    /// replica, until the new one has everything.
    Spread,
}

#[derive(Debug)]
pub struct GrantInputs<'a> {
    pub handle: ChunkHandle,
    /// Number of replicas wanted.
    pub goal: u32,
    /// A write needs this many replicas, or `goal` if that is lower.
    pub min_replicas: u32,
    /// Whether the chunk has no acknowledged content yet: all members start empty.
    pub fresh: bool,
    /// Whether this grant would replace a pending one.
    pub pending: bool,
    /// Confirmed members that are alive and current as far as is known, with their racks.
    pub current: &'a [(ServerId, String)],
    /// Current members that are to leave. Each one stays until another server can take its place.
    pub leaving: &'a [ServerId],
    /// Live servers with room for a new replica; may contain current members.
    pub candidates: &'a [Candidate],
    /// The current primary. It stays primary if possible, because clients know it.
    pub primary: Option<ServerId>,
    /// A server that clients can't reach, or that is busy. If possible, another member becomes the primary.
    pub avoid_as_primary: Option<ServerId>,
    /// Whether mutations will be allowed.
    pub writer: bool,
    pub wanted_members: WantedMembers,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChosenMembers {
    /// All members, in order of their ids.
    pub members: Vec<ServerId>,
    /// The members that have the current content; none if the chunk has no acknowledged content yet.
    pub base: Vec<ServerId>,
    /// The server that orders mutations.
    pub primary: ServerId,
}

impl ChosenMembers {
    /// Adds a current member to the base.
    pub fn keep(&mut self, server: ServerId) {
        for servers in [&mut self.members, &mut self.base] {
            *servers = sort_ids(servers.iter().copied().chain([server]).collect());
        }
    }

    /// The members that copy the content during the grant. For a chunk without content yet, all members start empty.
    pub fn joiners(&self) -> Vec<ServerId> {
        self.members.iter().filter(|server| !self.base.contains(server)).copied().collect()
    }
}

/// Chooses the members of a new grant. Fails with [`Error::Busy`] if new replicas are wanted and no server can take one.
pub fn choose_members(inputs: &GrantInputs<'_>) -> Result<ChosenMembers> {
    let goal = usize::try_from(inputs.goal).unwrap_or(usize::MAX);
    let enough = inputs.goal.min(inputs.min_replicas);
    let least = usize::try_from(enough).unwrap_or(usize::MAX);
    let not_enough = |alive: usize| Error::NotEnoughServers {
        wanted: enough,
        alive: u32::try_from(alive).unwrap_or(u32::MAX),
    };
    let salt = inputs.handle.raw();
    if inputs.fresh {
        let members =
            placement::pick_for_new_chunk(inputs.candidates, placement::Wanted { goal, least }, salt);
        // Fewer members than the goal are enough to begin: repair adds the others (docs/develop/decisions/0009).
        let Some(primary) = members.first().copied().filter(|_| members.len() >= least) else {
            return Err(not_enough(members.len()));
        };
        return Ok(ChosenMembers { members: sort_ids(members), base: Vec::new(), primary });
    }
    let (mut base, mut leaving, primary) = split_current_members(inputs)?;
    let present = inputs.current.len();
    let missing = match (inputs.wanted_members, inputs.writer) {
        (WantedMembers::Next, _) => usize::from(base.len() < goal),
        // If all members are to leave, one of them stays until another server has the content.
        (WantedMembers::Goal | WantedMembers::Spread, _) if leaving.contains(&primary) => goal.max(2) - 1,
        (WantedMembers::Goal | WantedMembers::Spread, _) => goal.saturating_sub(base.len()),
        (WantedMembers::Survivors, true) => least.saturating_sub(present),
        (WantedMembers::Survivors, false) => 0,
    };
    leaving.retain(|server| !base.contains(server));
    let is_new = |candidate: &&Candidate| !inputs.current.iter().any(|(at, _)| *at == candidate.server);
    let others: Vec<Candidate> = inputs.candidates.iter().filter(is_new).cloned().collect();
    let stays: Vec<(ServerId, String)> =
        inputs.current.iter().filter(|(server, _)| base.contains(server)).cloned().collect();
    let moved = (inputs.wanted_members == WantedMembers::Spread && missing == 0)
        .then(|| placement::choose_move_to_new_rack(&stays, &others, primary, salt))
        .flatten();
    let joiners = if let Some((leaves, joins)) = moved {
        base.retain(|server| *server != leaves);
        vec![joins]
    } else {
        // A chunk with a single replica gets the next one at once. It doesn't wait for a busy server in a better rack.
        let urgency = if present > 1 { Urgency::Patient } else { Urgency::Now };
        let racks: Vec<&str> = stays.iter().map(|(_, rack)| rack.as_str()).collect();
        let mut joiners = placement::pick_servers(&others, &racks, missing, urgency, salt);
        let lacking = least.saturating_sub(present + joiners.len()).min(missing - joiners.len());
        joiners.extend(placement::pick_failing_servers(&others, lacking, salt));
        joiners
    };
    // Members that are to leave stay if no server replaces them yet.
    leaving.truncate(goal.saturating_sub(base.len() + joiners.len()));
    base.append(&mut leaving);
    if inputs.writer && base.len() + joiners.len() < least {
        return Err(not_enough(base.len() + joiners.len()));
    }
    // Refuse a repair grant that changes no member: it would waste a version and two commits at every attempt. The
    // exception is a grant that replaces a pending one.
    let is_same = joiners.is_empty() && base.len() == present;
    if inputs.wanted_members != WantedMembers::Survivors && is_same && !inputs.pending {
        return Err(Error::Busy {
            what: "no chunkserver can take another replica right now, so the cluster".into(),
        });
    }
    let members = sort_ids(base.iter().chain(&joiners).copied().collect());
    Ok(ChosenMembers { members, base: sort_ids(base), primary })
}

/// The members that stay, the members that are to leave, and the primary.
fn split_current_members(inputs: &GrantInputs<'_>) -> Result<(Vec<ServerId>, Vec<ServerId>, ServerId)> {
    // Guard current_by_version: the base consists of confirmed whole members; a high version proves nothing.
    let current = inputs.current.iter().map(|(server, _)| *server);
    let (leaving, mut base): (Vec<ServerId>, Vec<ServerId>) =
        current.partition(|server| inputs.leaving.contains(server));
    let is_avoided = |server: &ServerId| inputs.avoid_as_primary == Some(*server);
    let is_other = |server: &ServerId| inputs.primary != Some(*server);
    let rank = |server: &ServerId| {
        (is_avoided(server), is_other(server), tie_break_hash(inputs.handle.raw(), server.raw()))
    };
    let candidates = if base.is_empty() { &leaving } else { &base };
    let primary = candidates.iter().copied().min_by_key(rank);
    let primary = primary.ok_or(Error::NoReplica { handle: inputs.handle })?;
    if base.is_empty() {
        base.push(primary);
    }
    Ok((base, leaving, primary))
}

fn sort_ids(servers: Vec<ServerId>) -> Vec<ServerId> {
    servers.into_iter().collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(raw: &[u64]) -> Vec<ServerId> {
        raw.iter().copied().map(ServerId::from_raw).collect()
    }

    /// Chooses the members for a goal of 3 among the live servers `alive`. A write needs 2 replicas.
    fn check(
        current: &[u64],
        alive: &[u64],
        writer: bool,
        wanted_members: WantedMembers,
        fresh: bool,
    ) -> Result<ChosenMembers> {
        check_leaving((3, current, &[]), alive, (writer, wanted_members, fresh))
    }

    fn check_leaving(
        (goal, current, leaving): (u32, &[u64], &[u64]),
        alive: &[u64],
        (writer, wanted_members, fresh): (bool, WantedMembers, bool),
    ) -> Result<ChosenMembers> {
        let leaving = &ids(leaving);
        let current: Vec<(ServerId, String)> =
            ids(current).into_iter().map(|server| (server, String::new())).collect();
        let candidates: Vec<Candidate> = ids(alive)
            .into_iter()
            .map(|server| Candidate {
                server,
                rack: String::new(),
                free_bytes: 1,
                total_bytes: 2,
                recent: 0,
                busy: false,
                slow: false,
                failing: false,
            })
            .collect();
        choose_members(&GrantInputs {
            handle: ChunkHandle::from_raw(1),
            goal,
            min_replicas: 2,
            fresh,
            pending: false,
            current: &current,
            leaving,
            candidates: &candidates,
            primary: Some(ServerId::from_raw(2)),
            avoid_as_primary: None,
            writer,
            wanted_members,
        })
    }

    #[test]
    fn new_chunk_starts_with_two_of_three_replicas() {
        assert_eq!(
            check(&[], &[1, 2, 3], true, WantedMembers::Survivors, true).unwrap().members,
            ids(&[1, 2, 3])
        );
        assert_eq!(check(&[], &[1, 2], true, WantedMembers::Survivors, true).unwrap().members, ids(&[1, 2]));
        let error = check(&[], &[1], true, WantedMembers::Survivors, true).unwrap_err();
        assert_eq!(
            error.to_string(),
            "not enough chunkservers; replicas wanted: 2; chunkservers that are alive and have room: 1"
        );
    }

    #[test]
    fn write_continues_with_two_survivors() {
        let choice = check(&[1, 2], &[1, 2, 4], true, WantedMembers::Survivors, false).unwrap();
        assert_eq!((choice.members, choice.base), (ids(&[1, 2]), ids(&[1, 2])));
        assert_eq!(choice.primary, ServerId::from_raw(2));
    }

    #[test]
    fn write_with_one_survivor_adds_a_second_member() {
        let choice = check(&[1], &[1, 4, 5], true, WantedMembers::Survivors, false).unwrap();
        assert_eq!((choice.members.len(), choice.base), (2, ids(&[1])));
        assert_eq!(choice.primary, ServerId::from_raw(1));
    }

    #[test]
    fn too_few_servers_prevent_writes_but_not_reads() {
        assert!(check(&[1], &[1], true, WantedMembers::Survivors, false).is_err());
        let choice = check(&[1], &[1], false, WantedMembers::Survivors, false).unwrap();
        assert_eq!(choice.members, ids(&[1]));
        let choice = check(&[1, 2], &[1, 2], true, WantedMembers::Survivors, false).unwrap();
        assert_eq!(choice.members, ids(&[1, 2]));
    }

    #[test]
    fn new_replicas_are_not_a_source_of_content() {
        let choice = check(&[1, 2], &[1, 2, 4, 5], false, WantedMembers::Goal, false).unwrap();
        assert_eq!((choice.members.len(), choice.base), (3, ids(&[1, 2])));
    }

    #[test]
    fn repair_without_joiner_is_refused() {
        let error = check(&[1, 2], &[1, 2], false, WantedMembers::Goal, false).unwrap_err();
        assert!(matches!(error, Error::Busy { .. }), "{error}");
    }

    #[test]
    fn stale_server_is_neither_base_nor_primary() {
        // Guard current_by_version: server 2 was the primary, but its replica is not current.
        let choice = check(&[1], &[1, 2, 3], true, WantedMembers::Goal, false).unwrap();
        assert_eq!((choice.primary, choice.base), (ServerId::from_raw(1), ids(&[1])));
        let nobody = check(&[], &[1, 2, 3], false, WantedMembers::Goal, false).unwrap_err();
        assert_eq!(nobody, Error::NoReplica { handle: ChunkHandle::from_raw(1) });
    }

    #[test]
    fn drained_server_is_left_out_once_replaced() {
        let drain = |goal, current: &[u64], leaving: &[u64], alive: &[u64]| {
            let choice =
                check_leaving((goal, current, leaving), alive, (false, WantedMembers::Spread, false));
            choice.map(|choice| (choice.members, choice.base, choice.primary.raw()))
        };
        // The primary stays the same, unless the primary itself is drained.
        assert_eq!(drain(3, &[1, 2, 3], &[3], &[1, 2, 4]).unwrap(), (ids(&[1, 2, 4]), ids(&[1, 2]), 2));
        let (members, base, primary) = drain(3, &[1, 2, 3], &[2], &[1, 3, 4]).unwrap();
        assert!(primary != 2 && (members, base) == (ids(&[1, 3, 4]), ids(&[1, 3])));
        // In the first case, no server can replace the drained server. In the second case, server 4 has
        // replaced it already.
        assert!(matches!(drain(3, &[1, 2, 3], &[3], &[1, 2]), Err(Error::Busy { .. })));
        assert_eq!(drain(3, &[1, 2, 3, 4], &[3], &[1, 2, 4]).unwrap().0, ids(&[1, 2, 4]));
        // The only replica is copied before it is left out.
        assert_eq!(drain(1, &[3], &[3], &[1]).unwrap(), (ids(&[1, 3]), ids(&[3]), 3));
        assert_eq!(drain(1, &[1, 3], &[3], &[1]).unwrap(), (ids(&[1]), ids(&[1]), 1));
        assert!(matches!(drain(1, &[3], &[3], &[]), Err(Error::Busy { .. })));
        // All members are leaving, and there are too few other servers.
        assert_eq!(drain(3, &[1, 2, 3], &[1, 2, 3], &[4]).unwrap().0.len(), 3);
        let (members, base, _) = drain(3, &[1, 2, 3], &[1, 2, 3], &[4, 5, 6]).unwrap();
        assert_eq!((members.len(), base), (3, ids(&[2])));
    }

    #[test]
    fn write_goes_on_with_drained_servers() {
        let write = |current: &[u64], leaving: &[u64]| {
            check_leaving((3, current, leaving), &[1, 2, 4], (true, WantedMembers::Survivors, false))
                .unwrap()
                .members
        };
        assert_eq!(write(&[1, 2, 3], &[3]), ids(&[1, 2, 3]));
        assert_eq!(write(&[2, 3], &[2, 3]), ids(&[2, 3]));
        assert_eq!(write(&[1, 2, 3, 4], &[3]), ids(&[1, 2, 4]), "server 3 isn't needed any more");
    }
}
