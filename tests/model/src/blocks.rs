//! A small model of damaged blocks (docs/develop/protocol.md, Damaged blocks): three replicas of two blocks, disks that
//! damage a block or fail to read for a while, an overwrite that is not committed, and grants. The overwrite keeps the
//! checksum of its block. No step of the protocol may give up the last intact copy of a block.

use crate::small;

const SERVERS: usize = 3;
const BLOCKS: usize = 2;

pub(crate) const BUGS: &[(&str, &str)] = &[
    ("whole_replica_refused", "a replica with a bad block serves none of its blocks"),
    ("error_is_damage", "a block that could not be read stays refused"),
    ("damaged_joins", "a damaged member joins the next grant, and so drops its content"),
    ("one_source", "the primary takes all blocks from one member"),
    ("left_out_unverified", "a grant leaves out a live member, and nobody verifies the replicas that stay"),
    ("gap_left_out", "a grant is confirmed although it lacks a block that a member outside it may have"),
    ("gap_overwritten", "a member replaces its replica although it can't read a block that nobody else has"),
    (
        "donor_lacks_request",
        "a block comes from a member that lacks a write to it, because the checksums are equal",
    ),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
enum Bytes {
    #[default]
    Old,
    /// Block 0 after the overwrite.
    New,
    Garbage,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct Replica {
    is_member: bool,
    has_request: bool,
    blocks: [Bytes; BLOCKS],
    /// The disk fails all reads for now.
    is_unreadable: bool,
    /// The blocks that the server knows to be bad.
    marked: [bool; BLOCKS],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Grant {
    members: [bool; SERVERS],
    base: [bool; SERVERS],
    primary: usize,
    /// Once the primary has adopted: the blocks that it lacks.
    gaps: Option<[bool; BLOCKS]>,
    adopted: [bool; SERVERS],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    replicas: [Replica; SERVERS],
    grant: Option<Grant>,
    corruptions: u8,
    outages: u8,
    grants: u8,
    is_bad: bool,
}

impl Replica {
    fn can_read(&self, block: usize) -> bool {
        !self.is_unreadable && self.blocks[block] != Bytes::Garbage
    }
    fn verify(&mut self, bug: &str) {
        let stays = |block: usize| bug == "error_is_damage" && self.marked[block];
        self.marked = std::array::from_fn(|block| !self.can_read(block) || stays(block));
    }
    fn is_marked(&self) -> bool {
        self.marked.contains(&true)
    }
    fn serves(&self, block: usize, bug: &str) -> bool {
        let refuses = match bug {
            "whole_replica_refused" => self.is_marked(),
            "error_is_damage" => self.marked[block],
            _ => false,
        };
        self.can_read(block) && !refuses
    }
}

impl State {
    fn has_intact(&self, block: usize) -> bool {
        self.replicas.iter().any(|replica| replica.is_member && replica.blocks[block] != Bytes::Garbage)
    }

    fn begin_grant(&mut self, members: [bool; SERVERS], primary: usize, bug: &str) {
        let joins = |replica: &Replica| !replica.is_member || bug == "damaged_joins" && replica.is_marked();
        let base: [bool; SERVERS] = std::array::from_fn(|i| members[i] && !joins(&self.replicas[i]));
        if !base[primary] {
            return;
        }
        for i in (0..SERVERS).filter(|&i| members[i] && !base[i]) {
            self.replicas[i].blocks = [Bytes::Garbage; BLOCKS];
        }
        self.grants += 1;
        self.grant = Some(Grant { members, base, primary, gaps: None, adopted: [false; SERVERS] });
    }

    /// The member from which a block of the content of `source` can be taken.
    fn donor(&self, grant: &Grant, source: usize, block: usize, bug: &str) -> Option<usize> {
        let has_request = self.replicas[source].has_request;
        let lacks_write = |i: usize| block == 0 && has_request && !self.replicas[i].has_request;
        let mut donors = (0..SERVERS).filter(|&i| {
            grant.base[i]
                && !self.replicas[i].marked[block]
                && (!lacks_write(i) || bug == "donor_lacks_request")
                && (i == source || bug != "one_source")
        });
        donors.clone().find(|&i| self.replicas[i].has_request == has_request).or_else(|| donors.next())
    }

    /// Grant steps 3 and 4 at the primary. Leaves the grant as it is if they fail.
    fn assemble(&mut self, mut grant: Grant, bug: &str) {
        let base = || (0..SERVERS).filter(|&i| grant.base[i]);
        let leaves_out = (0..SERVERS).any(|i| self.replicas[i].is_member && !grant.members[i]);
        if leaves_out && bug != "left_out_unverified" {
            self.replicas[grant.primary].verify(bug);
        }
        if base().any(|i| self.replicas[i].is_marked()) {
            base().for_each(|i| self.replicas[i].verify(bug));
        }
        let gaps_of = |i| std::array::from_fn::<_, BLOCKS, _>(|b| self.donor(&grant, i, b, bug).is_none());
        let rank = |i: &usize| {
            let gaps = gaps_of(*i).iter().filter(|gap| **gap).count();
            (gaps, !self.replicas[*i].has_request, *i != grant.primary)
        };
        let Some(source) = base().min_by_key(rank) else { return };
        let (gaps, has_request) = (gaps_of(source), self.replicas[source].has_request);
        let differs = |i: usize| self.replicas[i].has_request != has_request;
        let is_in_doubt = base().any(|i| differs(i) && self.replicas[i].is_unreadable);
        if gaps.contains(&true)
            && (leaves_out && bug != "gap_left_out" || is_in_doubt && bug != "gap_overwritten")
        {
            return;
        }
        let donors = std::array::from_fn(|block| self.donor(&grant, source, block, bug));
        if self.adopt(grant.primary, !differs(grant.primary), has_request, donors) {
            grant.gaps = Some(gaps);
            grant.adopted[grant.primary] = true;
            self.grant = Some(grant);
        }
    }

    /// A member with the same history fetches only its bad blocks, and keeps those that have no donor. Returns false if
    /// a donor can't read its block.
    fn adopt(&mut self, i: usize, is_same: bool, has_request: bool, donors: [Option<usize>; BLOCKS]) -> bool {
        let mut new = Replica { has_request, ..self.replicas[i] };
        for (block, donor) in donors.into_iter().enumerate() {
            (new.blocks[block], new.marked[block]) = match donor {
                _ if is_same && (!new.marked[block] || donor.is_none()) => continue,
                None => (Bytes::Garbage, true),
                Some(donor) if self.replicas[donor].can_read(block) => {
                    (self.replicas[donor].blocks[block], false)
                }
                Some(donor) => {
                    self.replicas[donor].marked[block] = true;
                    return false;
                }
            };
        }
        self.replicas[i] = new;
        true
    }

    fn adopt_from_primary(&mut self, mut grant: Grant, gaps: [bool; BLOCKS], i: usize) {
        let has_request = self.replicas[grant.primary].has_request;
        let is_same = grant.base[i] && self.replicas[i].has_request == has_request;
        if self.adopt(i, is_same, has_request, gaps.map(|gap| (!gap).then_some(grant.primary))) {
            grant.adopted[i] = true;
            self.grant = Some(grant);
        }
    }
}

fn successors(s: &State, bug: &str) -> Vec<(String, State)> {
    let mut all = Vec::new();
    let mut step = |is_possible: bool, name: &dyn Fn() -> String, change: &dyn Fn(&mut State)| {
        if !is_possible {
            return;
        }
        let mut t = *s;
        change(&mut t);
        let is_fault = t.corruptions > s.corruptions;
        t.is_bad |= !is_fault && (0..BLOCKS).any(|block| s.has_intact(block) && !t.has_intact(block));
        // A repeated request would be acknowledged, although its bytes are missing.
        t.is_bad |= t.replicas.iter().any(|it| it.is_member && it.has_request && it.blocks[0] == Bytes::Old);
        if t != *s {
            all.push((name(), t));
        }
    };
    let is_idle = s.grant.is_none();
    for (i, replica) in s.replicas.iter().enumerate() {
        for block in 0..BLOCKS {
            step(is_idle && s.corruptions < 3, &|| format!("block {block} of s{i} is damaged"), &|t| {
                t.replicas[i].blocks[block] = Bytes::Garbage;
                t.corruptions += 1;
            });
        }
        step(s.outages < 1, &|| format!("the disk of s{i} fails its reads"), &|t| {
            t.replicas[i].is_unreadable = true;
            t.outages += 1;
        });
        step(true, &|| format!("the disk of s{i} works again"), &|t| t.replicas[i].is_unreadable = false);
        step(is_idle, &|| format!("s{i} verifies its replica"), &|t| t.replicas[i].verify(bug));
        let can_write = s.grants == 0 && replica.can_read(0);
        step(can_write, &|| format!("s{i} applies the overwrite"), &|t| {
            (t.replicas[i].blocks[0], t.replicas[i].has_request) = (Bytes::New, true);
        });
        for set in 1..1 << SERVERS {
            let members: [bool; SERVERS] = std::array::from_fn(|j| set >> j & 1 == 1);
            let name = || format!("a grant to {members:?} with the primary s{i}");
            step(is_idle && s.grants < 2, &name, &|t| t.begin_grant(members, i, bug));
        }
    }
    for block in 0..BLOCKS {
        step(true, &|| format!("a client reads block {block}"), &|t| {
            let members = || s.replicas.iter().filter(|replica| replica.is_member);
            t.is_bad = members().any(|it| it.can_read(block)) && !members().any(|it| it.serves(block, bug));
        });
    }
    if let Some(grant) = s.grant {
        step(grant.gaps.is_none(), &|| "the primary reconciles".into(), &|t| t.assemble(grant, bug));
        for i in (0..SERVERS).filter(|&i| grant.members[i] && !grant.adopted[i]) {
            let Some(gaps) = grant.gaps else { break };
            step(true, &|| format!("s{i} adopts"), &|t| t.adopt_from_primary(grant, gaps, i));
        }
        step(grant.adopted == grant.members, &|| "the grant is confirmed".into(), &|t| {
            (0..SERVERS).for_each(|i| t.replicas[i].is_member = grant.members[i]);
            t.grant = None;
        });
        step(true, &|| "the grant is abandoned".into(), &|t| t.grant = None);
    }
    all
}

/// Visits every state. Returns their number, and the steps to the first one that breaks the promise.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    let first =
        State { replicas: [Replica { is_member: true, ..Replica::default() }; SERVERS], ..State::default() };
    small::explore(first, |state| successors(state, bug), |state| state.is_bad)
}
