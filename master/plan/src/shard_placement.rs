//! Decides where shards go: each on a server of its own, and as evenly over the racks as possible.

use gfs_proto::coding::Code;
use gfs_proto::id::ServerId;

use super::margin::Spread;
use super::placement::{Candidate, Urgency, pick_servers};

/// Why the shards of a chunk get no servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unplaceable {
    /// Only this many servers can take a shard.
    TooFewServers { have: usize },
    /// The shards would survive the loss of fewer racks than wanted.
    FewerRacks { survived: u32, wanted: u32 },
    /// The servers that are needed are busy with other copies.
    Busy,
}

pub fn best_spread(candidates: &[Candidate], code: Code) -> Spread {
    let mut racks: Vec<&str> = candidates.iter().map(|candidate| candidate.rack.as_str()).collect();
    racks.sort_unstable();
    Spread::capacity(racks.chunk_by(|one, other| one == other).map(|rack| rack.len()).collect())
        .best_for(code)
}

/// How many lost racks the shards survive on these servers.
fn racks_survived(candidates: &[Candidate], code: Code) -> Result<u32, Unplaceable> {
    if candidates.len() < usize::from(code.shards()) {
        return Err(Unplaceable::TooFewServers { have: candidates.len() });
    }
    Ok(best_spread(candidates, code).survived_losses(code))
}

/// The candidates in the racks with the fewest shards. `used_racks` has the rack of each shard.
pub fn in_emptiest_racks(candidates: &[Candidate], used_racks: &[&str]) -> Vec<Candidate> {
    let shards = |candidate: &Candidate| used_racks.iter().filter(|rack| **rack == candidate.rack).count();
    let fewest = candidates.iter().map(shards).min();
    candidates.iter().filter(|candidate| Some(shards(candidate)) == fewest).cloned().collect()
}

/// The server for each shard, by index. The `holders` of replicas are preferred, and get the parity: computing it needs the
/// whole chunk.
pub fn pick_for_shards(
    candidates: &[Candidate],
    code: Code,
    holders: &[ServerId],
    wanted_racks: u32,
    salt: u64,
) -> Result<Vec<ServerId>, Unplaceable> {
    // Guard fewer_racks: in three racks, replicas survive the loss of two, but 4+2 only of one.
    let survived = racks_survived(candidates, code)?;
    if survived < wanted_racks {
        return Err(Unplaceable::FewerRacks { survived, wanted: wanted_racks });
    }
    let (mut left, mut picked) = (candidates.to_vec(), Vec::<Candidate>::new());
    for _ in code.indexes() {
        let racks: Vec<&str> = picked.iter().map(|candidate| candidate.rack.as_str()).collect();
        let mut best = in_emptiest_racks(&left, &racks);
        let is_preferred = |it: &Candidate| holders.contains(&it.server) && !it.slow;
        if best.iter().any(is_preferred) {
            best.retain(is_preferred);
        }
        let server = pick_servers(&best, &[], 1, Urgency::Patient, salt).pop().ok_or(Unplaceable::Busy)?;
        picked.extend(left.extract_if(.., |candidate| candidate.server == server));
    }
    let mut servers: Vec<ServerId> = picked.iter().map(|candidate| candidate.server).collect();
    servers.sort_by_key(|server| (holders.contains(server), super::tie_break_hash(salt, server.raw())));
    Ok(servers)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Servers 1, 2 and so on, with one letter for the rack of each.
    fn servers(racks: &str) -> Vec<Candidate> {
        let candidate = |(raw, rack): (u64, char)| Candidate {
            server: ServerId::from_raw(raw),
            rack: rack.to_string(),
            free_bytes: 100,
            total_bytes: 100,
            recent: 0,
            busy: false,
            slow: false,
            failing: false,
        };
        (1..).zip(racks.chars()).map(candidate).collect()
    }
    fn place(candidates: &[Candidate], wanted_racks: u32) -> Result<Vec<u64>, Unplaceable> {
        let holders = [1, 2, 3].map(ServerId::from_raw);
        let picked = pick_for_shards(candidates, Code::new(4, 2).unwrap(), &holders, wanted_racks, 7)?;
        Ok(picked.into_iter().map(ServerId::raw).collect())
    }

    #[test]
    fn shards_must_survive_the_wanted_racks() {
        assert_eq!(place(&servers("abcabcabc"), 2), Err(Unplaceable::FewerRacks { survived: 1, wanted: 2 }));
        assert_eq!(place(&servers("abcababab"), 1), Err(Unplaceable::FewerRacks { survived: 0, wanted: 1 }));
        assert_eq!(place(&servers("abcde"), 0), Err(Unplaceable::TooFewServers { have: 5 }));
        assert!(place(&servers("abcdef"), 2).is_ok());
    }

    #[test]
    fn slow_or_busy_server_costs_no_rack() {
        let mut all = servers("abcaaabbbc");
        all[9].slow = true;
        assert!(place(&all, 1).unwrap().contains(&10));
        all[9].busy = true;
        assert_eq!(place(&all, 1), Err(Unplaceable::Busy));
    }

    #[test]
    fn holders_of_replicas_get_the_parity() {
        assert!(place(&servers("aaaaaaaaaaaa"), 0).unwrap()[3..].iter().all(|server| *server <= 3));
    }
}
