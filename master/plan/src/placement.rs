//! Decides where new replicas go (GFS §4.2): on different machines and racks, on servers with below-average
//! disk use, and not too many at a time on one server.

use std::collections::BTreeSet;

use gfs_proto::id::ServerId;
use gfs_proto::size::ROOM_CHUNKS;

use super::tie_break_hash;

/// Disk use is compared in steps of this many percent. Servers within one step count as equally full.
const FILL_STEP_PERCENT: u64 = 5;
/// Compared with an average server, one that recently got twice as many replicas ranks as if it were this
/// many steps fuller.
const RECENT_WEIGHT: u64 = 8;
/// Added to the average number of recently placed replicas, so that the first few replicas weigh little.
const RECENT_FLOOR: u64 = 4;

/// What a nearly full server keeps free beside a repaired replica. Its reports are a little old, and lengths are rounded.
const SPARE_BYTES: u64 = 1 << 20;

/// A live server that may take a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate {
    pub server: ServerId,
    /// The server's rack; servers without a rack count as one rack.
    pub rack: String,
    pub free_bytes: u64,
    pub total_bytes: u64,
    /// Number of replicas placed on the server recently.
    pub recent: u64,
    /// Whether the server is receiving as many copies as it may, and gets no further one now.
    pub busy: bool,
    /// Whether the server is far slower than its peers: it gets a replica only if the chunk would otherwise have fewer
    /// replicas or racks.
    pub slow: bool,
    /// Whether all its disks are failing. Only [`pick_failing_servers`] picks it.
    pub failing: bool,
}

impl Candidate {
    /// Free bytes that a server needs to get a new chunk.
    pub fn required_free_bytes(chunk_bytes: u32) -> u64 {
        ROOM_CHUNKS * u64::from(chunk_bytes)
    }
    /// The chunk size to ask for, if a server needs room only for one replica of this size that no client writes.
    pub fn chunk_bytes_for(replica_bytes: u32) -> u32 {
        u32::try_from((u64::from(replica_bytes) + SPARE_BYTES).div_ceil(ROOM_CHUNKS)).unwrap_or(u32::MAX)
    }

    pub fn has_room(&self, chunk_bytes: u32) -> bool {
        self.free_bytes >= Self::required_free_bytes(chunk_bytes)
    }

    /// How full the server is, in steps of [`FILL_STEP_PERCENT`].
    fn fullness(&self) -> u64 {
        let used = self.total_bytes.saturating_sub(self.free_bytes);
        used.saturating_mul(100 / FILL_STEP_PERCENT).checked_div(self.total_bytes).unwrap_or(0)
    }

    fn placement_cost(&self, recent_total: u64, count: u64) -> u64 {
        // The server's recent replicas in relation to the average: recent / (total / count).
        let recent = (self.recent * RECENT_WEIGHT * count)
            .checked_div(recent_total + RECENT_FLOOR * count)
            .unwrap_or(0);
        self.fullness() + recent
    }
}

/// Whether a new replica waits for a busy server in a rack that has fewer replicas of the chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// Take any server now.
    Now,
    /// Wait rather than put more replicas into one rack than necessary.
    Patient,
}

/// Picks up to `count` of `candidates` for a chunk that has replicas in the racks `used_racks` already. Prefers,
/// in this order: racks without a replica, servers that are not slow, racks with the fewest replicas, a low
/// `placement_cost`. A hash of `salt` breaks ties. Busy servers are not picked.
pub fn pick_servers(
    candidates: &[Candidate],
    used_racks: &[&str],
    count: usize,
    urgency: Urgency,
    salt: u64,
) -> Vec<ServerId> {
    let recent_total = candidates.iter().map(|candidate| candidate.recent).sum();
    let mut racks: Vec<&str> = used_racks.to_vec();
    let mut picked: Vec<ServerId> = Vec::new();
    while picked.len() < count {
        let in_rack = |candidate: &Candidate| racks.iter().filter(|rack| **rack == candidate.rack).count();
        let rank = |candidate: &Candidate| {
            let replicas = in_rack(candidate);
            (replicas > 0, candidate.slow, replicas)
        };
        let left = || {
            candidates.iter().filter(|candidate| !candidate.failing && !picked.contains(&candidate.server))
        };
        let best = left().filter(|candidate| !candidate.busy).min_by_key(|candidate| {
            let cost = candidate.placement_cost(recent_total, candidates.len() as u64);
            (rank(candidate), cost, tie_break_hash(salt, candidate.server.raw()))
        });
        let Some(best) = best else { break };
        if urgency == Urgency::Patient && left().any(|candidate| rank(candidate) < rank(best)) {
            break;
        }
        racks.push(&best.rack);
        picked.push(best.server);
    }
    picked
}

/// Picks servers for a new chunk: `goal` of them if possible, and with failing disks only to reach `least`.
pub fn pick_for_new_chunk(
    candidates: &[Candidate],
    Wanted { goal, least }: Wanted,
    salt: u64,
) -> Vec<ServerId> {
    let mut members = pick_servers(candidates, &[], goal, Urgency::Now, salt);
    members.extend(pick_failing_servers(candidates, least.saturating_sub(members.len()), salt));
    members
}

/// Marks the servers that a client has found late as slow, and returns those that it has marked. `late` begins with the
/// slowest. At least `goal` of the good candidates, and more than half, stay unmarked: they get all the load.
pub fn mark_late_servers(candidates: &mut [Candidate], late: &[ServerId], goal: usize) -> Vec<ServerId> {
    let is_good = |candidate: &Candidate| !candidate.slow && !candidate.failing;
    let good = candidates.iter().filter(|candidate| is_good(candidate)).count();
    let spare = good.saturating_sub(goal.max(good / 2 + 1));
    let mut marked = Vec::new();
    for server in late {
        if marked.len() < spare
            && let Some(candidate) = candidates.iter_mut().find(|it| it.server == *server && is_good(it))
        {
            candidate.slow = true;
            marked.push(*server);
        }
    }
    marked
}

/// Numbers of replicas.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    pub goal: usize,
    /// With fewer, writes are refused.
    pub least: usize,
}

/// For a chunk that would otherwise have too few replicas to be written. One fault can make all disks count as failing.
pub fn pick_failing_servers(candidates: &[Candidate], count: usize, salt: u64) -> Vec<ServerId> {
    let failing = candidates.iter().filter(|candidate| candidate.failing);
    let failing: Vec<Candidate> =
        failing.map(|candidate| Candidate { failing: false, ..candidate.clone() }).collect();
    pick_servers(&failing, &[], count, Urgency::Now, salt)
}

/// Chooses a replica that moves to a rack without one. Returns the server that loses the replica and the
/// server that gets it. `None` if no candidate is in such a rack, or no rack has two replicas.
pub(crate) fn choose_move_to_new_rack(
    current: &[(ServerId, String)],
    candidates: &[Candidate],
    primary: ServerId,
    salt: u64,
) -> Option<(ServerId, ServerId)> {
    let replicas = |rack: &str| current.iter().filter(|(_, other)| other == rack).count();
    let is_better = |candidate: &&Candidate| replicas(&candidate.rack) == 0;
    let others: Vec<Candidate> = candidates.iter().filter(is_better).cloned().collect();
    let joins = pick_servers(&others, &[], 1, Urgency::Now, salt).first().copied()?;
    // The primary stays, because clients know it.
    let movable = current.iter().filter(|(server, rack)| *server != primary && replicas(rack) > 1);
    let (leaves, _) =
        movable.max_by_key(|(server, rack)| (replicas(rack), tie_break_hash(salt, server.raw())))?;
    Some((*leaves, joins))
}

/// Chooses the members to remove from a chunk with more than `goal` members: first those in a rack with
/// several members, then those on full servers. The primary stays, because clients know it.
pub fn choose_surplus_members(
    current: &[(ServerId, String)],
    candidates: &[Candidate],
    goal: u32,
    primary: Option<ServerId>,
    salt: u64,
) -> BTreeSet<ServerId> {
    let fill = |server: ServerId| {
        let known = candidates.iter().find(|candidate| candidate.server == server);
        // A server that is not a candidate is full or being drained, so its replica goes first.
        known.map_or(u64::MAX, Candidate::fullness)
    };
    let mut staying: Vec<&(ServerId, String)> = current.iter().collect();
    let mut leaves = BTreeSet::new();
    // Guard last_good_replica: one replica stays, whatever the goal is.
    while staying.len() > goal.max(1) as usize {
        let in_rack = |rack: &str| staying.iter().filter(|(_, other)| other == rack).count();
        let movable = staying.iter().enumerate().filter(|(_, (server, _))| Some(*server) != primary);
        let worst = movable.max_by_key(|(_, (server, rack))| {
            (in_rack(rack), fill(*server), tie_break_hash(salt, server.raw()))
        });
        let Some((at, _)) = worst else { break };
        leaves.insert(staying.swap_remove(at).0);
    }
    leaves
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn candidate(server: u64, rack: &str, free_percent: u64, recent: u64) -> Candidate {
        let rack = rack.to_owned();
        let server = ServerId::from_raw(server);
        let (free_bytes, total_bytes) = (free_percent * 1000, 100_000);
        Candidate { server, rack, free_bytes, total_bytes, recent, busy: false, slow: false, failing: false }
    }
    fn raw(picked: &[ServerId]) -> Vec<u64> {
        picked.iter().map(|server| server.raw()).collect()
    }

    #[test]
    fn rack_matters_more_than_disk_use() {
        let all = [
            candidate(1, "a", 90, 0),
            candidate(2, "a", 90, 0),
            candidate(3, "b", 10, 50),
            candidate(4, "b", 5, 90),
        ];
        let picked = pick_servers(&all, &[], 3, Urgency::Now, 7);
        assert!(picked.contains(&ServerId::from_raw(3)), "{picked:?}");
        // A chunk that is in rack a already gets its next replica in b.
        assert_eq!(raw(&pick_servers(&all, &["a"], 1, Urgency::Now, 7)), [3]);
    }

    #[test]
    fn emptier_servers_with_few_recent_replicas_come_first() {
        let all = [candidate(1, "", 20, 0), candidate(2, "", 80, 0), candidate(3, "", 80, 30)];
        for salt in 0..20 {
            assert_eq!(raw(&pick_servers(&all, &[], 1, Urgency::Now, salt)), [2]);
        }
    }

    #[test]
    fn slow_server_is_the_last_choice() {
        let slow = Candidate { slow: true, ..candidate(1, "a", 90, 0) };
        let all = [slow.clone(), candidate(2, "a", 50, 0), candidate(3, "a", 50, 0)];
        for salt in 0..20 {
            assert!(!pick_servers(&all, &[], 2, Urgency::Now, salt).contains(&slow.server));
            assert!(pick_servers(&all, &[], 3, Urgency::Now, salt).contains(&slow.server));
        }
    }

    #[test]
    fn late_servers_are_avoided_while_enough_others_remain() {
        let late = [99, 2, 2, 1, 3, 4, 5].map(ServerId::from_raw);
        for (servers, goal, marked) in
            [(3, 3, vec![]), (4, 3, vec![2]), (5, 3, vec![2, 1]), (6, 1, vec![2, 1])]
        {
            let mut all: Vec<Candidate> = (1..=servers).map(|server| candidate(server, "", 50, 0)).collect();
            assert_eq!(raw(&mark_late_servers(&mut all, &late, goal)), marked);
            let picked = raw(&pick_servers(&all, &[], goal, Urgency::Now, 7));
            assert!(picked.len() == goal && picked.iter().all(|server| !marked.contains(server)));
        }
    }

    #[test]
    fn slowness_costs_no_rack() {
        let slow = Candidate { slow: true, ..candidate(1, "b", 90, 0) };
        let all = [slow, candidate(2, "a", 50, 0), candidate(3, "a", 10, 0)];
        assert_eq!(raw(&pick_servers(&all, &[], 2, Urgency::Now, 1)), [2, 1], "it is not the primary");
        assert_eq!(raw(&pick_servers(&all, &["a", "a", "b"], 1, Urgency::Patient, 1)), [2]);
        let current = [2, 3].map(|server| (ServerId::from_raw(server), "a".to_owned()));
        assert_eq!(
            choose_move_to_new_rack(&current, &all, ServerId::from_raw(2), 1),
            Some((all[2].server, all[0].server))
        );
    }

    #[test]
    fn equal_servers_share_the_load() {
        let all: Vec<Candidate> = (1..=4).map(|server| candidate(server, "", 50, 0)).collect();
        let mut count: BTreeMap<ServerId, u32> = BTreeMap::new();
        for salt in 0..400 {
            for server in pick_servers(&all, &[], 3, Urgency::Now, salt) {
                *count.entry(server).or_default() += 1;
            }
        }
        assert!(count.values().all(|times| (250..350).contains(times)), "{count:?}");
        assert_eq!(pick_servers(&all, &[], 3, Urgency::Now, 9), pick_servers(&all, &[], 3, Urgency::Now, 9));
    }

    #[test]
    fn too_few_candidates_are_each_picked_once() {
        let all = [candidate(1, "", 50, 0), candidate(2, "", 50, 0)];
        assert_eq!(pick_servers(&all, &[], 3, Urgency::Now, 1).len(), 2);
        assert!(pick_servers(&[], &[], 3, Urgency::Now, 1).is_empty());
        assert!(!candidate(1, "", 1, 0).has_room(64 << 20));
    }

    #[test]
    fn copy_waits_for_a_busy_server_in_a_better_rack() {
        let far = Candidate { busy: true, ..candidate(3, "b", 50, 0) };
        let all = [candidate(1, "a", 50, 0), candidate(2, "a", 50, 0), far];
        assert!(pick_servers(&all, &["a"], 1, Urgency::Patient, 1).is_empty());
        assert_ne!(pick_servers(&all, &["a"], 1, Urgency::Now, 1), []);
        // With a replica in each rack already, no rack is better.
        assert_ne!(pick_servers(&all, &["a", "b"], 1, Urgency::Patient, 1), []);
    }

    #[test]
    fn surplus_replica_leaves_a_shared_rack_or_a_full_server() {
        let current = |racks: [&str; 4]| -> Vec<(ServerId, String)> {
            (1..).map(ServerId::from_raw).zip(racks.map(str::to_owned)).collect()
        };
        let all = [candidate(1, "", 10, 0), candidate(2, "", 50, 0), candidate(4, "", 90, 0)];
        let check = |racks, goal, primary: u64| -> Vec<u64> {
            let primary = Some(ServerId::from_raw(primary)).filter(|server| server.raw() > 0);
            let leaves = choose_surplus_members(&current(racks), &all, goal, primary, 1);
            leaves.into_iter().map(ServerId::raw).collect()
        };
        // Server 3 is not in `all`, as if it had no room for new replicas.
        assert_eq!(check(["a", "b", "c", "d"], 3, 0), [3]);
        assert_eq!(check(["a", "b", "c", "d"], 1, 0), [1, 2, 3]);
        assert_eq!(check(["a", "b", "c", "d"], 1, 3), [1, 2, 4]);
        assert_eq!(check(["a", "b", "c", "b"], 3, 0), [2], "the spread over racks comes first");
        assert_eq!(check(["a", "b", "c", "d"], 0, 0).len(), 3, "one stays in any case");
        assert!(check(["a", "b", "c", "d"], 4, 0).is_empty());
    }

    #[test]
    fn replica_moves_from_a_shared_rack_to_an_unused_one() {
        let current = |racks: [&str; 3]| -> Vec<(ServerId, String)> {
            (1..).map(ServerId::from_raw).zip(racks.map(str::to_owned)).collect()
        };
        let others = [candidate(4, "a", 90, 0), candidate(5, "b", 10, 9)];
        let primary = ServerId::from_raw(1);
        for salt in 0..20 {
            let (leaves, joins) =
                choose_move_to_new_rack(&current(["a", "a", "a"]), &others, primary, salt).unwrap();
            assert!(leaves != primary && joins == ServerId::from_raw(5), "{leaves} to {joins}");
        }
        assert_eq!(
            choose_move_to_new_rack(&current(["a", "a", "b"]), &others, primary, 1),
            None,
            "both racks have a replica"
        );
        assert_eq!(
            choose_move_to_new_rack(&current(["a", "a", "a"]), &others[..1], primary, 1),
            None,
            "no other rack"
        );
    }

    #[test]
    fn failing_disks_get_replicas_only_if_a_write_would_be_refused() {
        let failing = |raw| Candidate { failing: true, ..candidate(raw, "b", 90, 0) };
        let wanted = Wanted { goal: 3, least: 2 };
        let two_good = [failing(1), candidate(2, "a", 50, 0), candidate(3, "a", 10, 0)];
        assert_eq!(raw(&pick_for_new_chunk(&two_good, wanted, 7)), [2, 3]);
        let one_good = pick_for_new_chunk(&[failing(1), failing(2), candidate(3, "a", 10, 0)], wanted, 7);
        assert_eq!((one_good.len(), one_good[0].raw()), (2, 3));
    }
}
