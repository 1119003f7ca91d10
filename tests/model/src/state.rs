//! The state of the model: the master log, the leader's soft state, the chunkservers, the messages under way.

use crate::chunk_content::{Log, SEAL, compatible, has, is_prefix, length, position, prefix, record};
use crate::config::{Config, bug};

/// Number of chunkservers in the model.
pub(crate) const SERVERS: usize = 3;
/// Versions are 1..VERSIONS.
pub(crate) const VERSIONS: usize = 7;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) enum Role {
    #[default]
    None,
    Collecting, // primary of a prepared grant; collects the members' content
    Reconciled, // every member holds the agreed content; waits for the confirm
    Active,     // orders mutations, knows the committed position
}

/// The content of a small file before the log has its chunk.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Draft {
    pub(crate) members: u8, // none: the file is published, or the chunk did not begin as a draft
    pub(crate) given_up: bool,
    pub(crate) sent: u8, // members to which the content is on its way
    pub(crate) kept: u8, // members that have answered
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Server {
    // on disk, kept in a restart
    pub(crate) version: u8,
    pub(crate) adopted: u8, // the version at which this replica last took the reconciled content
    pub(crate) log: Log,
    pub(crate) synced: u8, // number of records that survive a power cut (used only with `power`)
    // The replica is not whole: its server has joined and not adopted yet, or lost power with unsynced
    // records. A partial replica serves no reads and is no base.
    pub(crate) partial: bool,
    pub(crate) commit: u8, // the records before this position are committed; written lazily, so it may lag
    pub(crate) previous: u8, // the version that was stored before `version` (only for the bug "version not durable")
    // The earliest version that a reader may name. A real restart raises it to `version`, which only leaves fewer reads
    // to check. It stays 0 in scenarios in which the chunk keeps its place in the file.
    pub(crate) readable: u8,
    pub(crate) dead: bool,
    // The replica was lost with its disk, and there is no new one yet. `version` keeps its value, so the
    // server still ignores late orders for older versions.
    pub(crate) lost: bool,
    pub(crate) is_heir: bool, // has taken over the disk of another server
    // in memory, lost in a restart
    pub(crate) role: Role,
    pub(crate) plan: Log, // the content with which the primary started, then all records that it has ordered
    pub(crate) was_primary: bool, // had uncommitted records as the active primary, and has adopted nothing since
    pub(crate) valid: bool,       // validated: may serve reads
    pub(crate) answer: bool,      // a heartbeat answer that validates this server is under way
}

/// One prepared grant, with every message ever sent about it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Grant {
    pub(crate) members: u8,
    pub(crate) base: u8, // the members whose content counts: confirmed members when the grant was prepared; the others join
    pub(crate) primary: u8,
    pub(crate) writer: bool,
    pub(crate) keeps: bool, // the grant has no writer, and confirmed members go on serving readers of earlier versions
    pub(crate) bulk: bool,  // the members may store the version and adopt in one step
    pub(crate) collected: u8,
    pub(crate) sent: bool, // the Adopt message exists, with `adopt` as the content every member must take
    pub(crate) adopt: Log, // the content to adopt; before the Adopt message is sent, the best content collected so far
    pub(crate) source: [u8; 2], // where `adopt` comes from: the version that its holder had adopted, and the number of records
    pub(crate) asked: bool,     // clients may have the lease of this grant
    pub(crate) adopted: u8,     // the members that have answered the Adopt message
    pub(crate) reconciled: bool,
    pub(crate) confirmed: bool,
    pub(crate) fenced: bool, // all excluded servers were fenced at some time (used only by the bug "confirm is not a compare-and-set")
    pub(crate) applied: [u8; SERVERS], // the greatest "applied up to" reply of each server
    pub(crate) commit: u8,   // the greatest commit notice of this grant's primary
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct State {
    // the chunk in the log
    pub(crate) version: u8,
    pub(crate) confirmed: u8,
    pub(crate) members: u8,
    pub(crate) out: u8, // the leader's soft state: servers excluded by the pending grant that have certainly stopped serving
    pub(crate) unasked: bool, // whether the scenario has grants without a client (`Config::unasked`)
    // Which older replicas also have the confirmed content. For each version that a replica may have adopted:
    // 1 + the number of records that it must have, or 0 if no replica that adopted this version counts.
    pub(crate) equal: [u8; VERSIONS],
    pub(crate) grants: [Grant; VERSIONS],
    pub(crate) forwards: u128, // Forward messages: a bit per (version, index, record)
    pub(crate) servers: [Server; SERVERS],
    // the requests of clients
    pub(crate) acked: u8,
    pub(crate) begun: u8, // number of accepted requests; the requests are alike, so they get their numbers when they are accepted
    pub(crate) next: u8,  // requests that went to the next chunk
    // State of the snapshot: 0 none, 1 taken, 2 the file's entry is mapped to the copy, 3 an append to the
    // copy was acknowledged. 4 means that the file was truncated: it has lost the chunk, or has a copy of the
    // chunk's first records.
    pub(crate) snapshot: u8,
    pub(crate) frozen: Log,
    pub(crate) mark: u8,
    pub(crate) cached: u8, // versions under which some client has cached "file -> this chunk"
    pub(crate) draft: Draft,
    pub(crate) deaths: u8,
    pub(crate) cuts: u8,
    pub(crate) losses: u8,
    pub(crate) old: [u8; 3], // what a deposed leader knows (only for the bug "answers without a quorum"): confirmed, members, pending members
    pub(crate) seen: Log,    // only for the checks: the longest content acknowledged or returned to a reader
}

pub(crate) fn forward_bit(version: u8, index: u8, record: u32) -> u128 {
    let record = if record == SEAL { 3 } else { record - 1 };
    1 << ((u32::from(version) - 1) * 20 + u32::from(index) * 4 + record)
}
pub(crate) fn forward_at(forwards: u128, version: u8, index: u8) -> impl Iterator<Item = u32> {
    let bits = (forwards >> ((u32::from(version) - 1) * 20 + u32::from(index) * 4)) as u8 & 15;
    [1, 2, 3, SEAL].into_iter().enumerate().filter(move |(i, _)| has(bits, *i)).map(|(_, r)| r)
}

impl State {
    pub(crate) fn initial(config: &Config) -> State {
        let mut state =
            State { version: 1, confirmed: 1, members: config.members, cached: 2, ..State::default() };
        state.unasked = config.unasked;
        state.deaths = config.deaths;
        state.cuts = config.cuts;
        state.losses = config.losses;
        let members = config.members;
        if config.draft {
            state.draft = Draft { members, sent: members, ..Draft::default() };
            (state.version, state.confirmed, state.members, state.cached) = (0, 0, 0, 0);
            return state; // every server may join
        }
        state.grants[1] = Grant {
            members,
            base: members,
            adopted: members,
            writer: true,
            asked: true,
            reconciled: true,
            confirmed: true,
            ..Grant::default()
        };
        for (i, server) in state.servers.iter_mut().enumerate() {
            if has(members, i) {
                *server = Server { version: 1, adopted: 1, valid: true, ..Server::default() };
            } else {
                server.dead = !config.join;
            }
        }
        state.servers[0].role = Role::Active;
        state
    }

    pub(crate) fn pending(&self) -> Option<&Grant> {
        (self.version > self.confirmed).then(|| &self.grants[self.version as usize])
    }

    /// Whether a server holds all that was ever acknowledged or read, as far as the master can know. Such a
    /// server is a whole member of the last confirmed grant, or has an older replica with the same content.
    pub(crate) fn is_current(&self, j: usize, flags: u64) -> bool {
        let x = &self.servers[j];
        let least = self.equal[x.adopted as usize];
        let enough = length(x.log) + 1 >= least || flags & bug::older_by_version != 0;
        let whole = !x.partial || flags & bug::power_cut_ignored != 0;
        // Content that was adopted after the last confirm comes from a current replica. Nothing can be
        // written until the next confirm.
        let newer = self.unasked && x.adopted > self.confirmed;
        let was_a_members = x.is_heir && x.adopted == self.confirmed;
        whole && (has(self.members, j) || newer || was_a_members || least > 0 && enough)
    }

    /// Clears values that have no effect any more, and sorts the servers, so that equivalent states become
    /// one.
    pub(crate) fn canonical(&self) -> State {
        let mut s = *self;
        for server in &mut s.servers {
            if server.dead {
                *server = Server { dead: true, ..Server::default() };
            }
            if server.role != Role::Active {
                server.plan = 0;
            }
        }
        if s.version > 0 {
            (s.draft.members, s.draft.given_up, s.draft.kept) = (0, false, 0);
        }
        for v in 1..VERSIONS as u8 {
            let grant = s.grants[v as usize];
            let reachable =
                |x: &Server, i: usize| !x.dead && (x.version == v || x.version < v && has(grant.members, i));
            if s.version == s.confirmed
                && !s.servers.iter().any(|x| !x.dead && (x.adopted == v || x.version == v))
            {
                s.equal[v as usize] = 0;
            }
            if grant.confirmed || v < s.confirmed && grant.sent {
                s.grants[v as usize].source = [0; 2];
            }
            let counts = s.unasked && v >= s.confirmed;
            if v > s.version
                || (v < s.version && !counts && !s.servers.iter().enumerate().any(|(i, x)| reachable(x, i)))
            {
                s.grants[v as usize] = Grant::default();
                s.forwards &= !(0xF_FFFF << ((u32::from(v) - 1) * 20));
            }
        }
        let key = |i: usize| {
            let mut bits = u128::from(s.members >> i & 1) | u128::from(s.out >> i & 1) << 1;
            for m in s.old[1..].iter().chain([&s.draft.members, &s.draft.sent, &s.draft.kept]) {
                bits = bits << 1 | u128::from(*m >> i & 1);
            }
            for g in &s.grants[1..] {
                let of = |m: u8| u128::from(m >> i & 1);
                let primary = u128::from(g.members != 0 && g.primary as usize == i);
                bits = bits << 8
                    | of(g.members)
                    | of(g.base) << 1
                    | of(g.collected) << 2
                    | of(g.adopted) << 3
                    | primary << 4
                    | u128::from(g.applied[i]) << 5;
            }
            (s.servers[i], bits)
        };
        let keys = [key(0), key(1), key(2)];
        let mut order = [0, 1, 2];
        order.sort_by(|&a, &b| keys[a].cmp(&keys[b]));
        // Most steps keep the order.
        if order == [0, 1, 2] { s } else { s.permuted(order) }
    }

    /// The same state with renumbered servers: server `order[i]` becomes server `i`.
    pub(crate) fn permuted(&self, order: [usize; SERVERS]) -> State {
        let mask = |m: u8| (0..SERVERS).fold(0, |acc, i| acc | (m >> order[i] & 1) << i);
        let mut s = *self;
        s.members = mask(self.members);
        s.out = mask(self.out);
        s.old = [self.old[0], mask(self.old[1]), mask(self.old[2])];
        s.draft.members = mask(self.draft.members);
        s.draft.sent = mask(self.draft.sent);
        s.draft.kept = mask(self.draft.kept);
        for (i, &from) in order.iter().enumerate() {
            s.servers[i] = self.servers[from];
            for (g, was) in s.grants.iter_mut().zip(&self.grants) {
                g.applied[i] = was.applied[from];
                if was.members != 0 && was.primary as usize == from {
                    g.primary = i as u8;
                }
            }
        }
        for g in &mut s.grants {
            g.members = mask(g.members);
            g.base = mask(g.base);
            g.collected = mask(g.collected);
            g.adopted = mask(g.adopted);
        }
        s
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        let mut h = 0x9E37_79B9_7F4A_7C15u64;
        let mut mix = |x: u64| {
            h = (h ^ x).wrapping_mul(0xD6E8_FEB8_6659_FD93);
            h ^= h >> 32;
        };
        let pack = |bytes: &[u8]| bytes.iter().fold(0u64, |acc, &b| acc << 8 | u64::from(b));
        mix(pack(&[
            self.version,
            self.confirmed,
            self.members,
            self.out,
            self.acked,
            self.next,
            self.snapshot,
            self.mark,
        ]));
        mix(pack(&[self.cached, self.deaths, self.cuts, self.old[0], self.old[1], self.old[2], self.begun]));
        mix(u64::from(self.frozen) << 32 | u64::from(self.seen));
        mix(pack(&self.equal));
        let Draft { members, given_up, sent, kept } = self.draft;
        mix(pack(&[members, u8::from(given_up), sent, kept, self.losses]));
        mix(self.forwards as u64);
        mix((self.forwards >> 64) as u64);
        for x in &self.servers {
            mix(u64::from(x.log) << 32 | u64::from(x.plan));
            let flags = [x.partial, x.dead, x.lost, x.is_heir, x.was_primary, x.valid, x.answer]
                .iter()
                .fold(0, |acc, &f| acc << 1 | u8::from(f));
            mix(pack(&[
                x.version,
                x.adopted,
                x.synced,
                x.commit,
                x.previous,
                x.role as u8,
                flags,
                x.readable,
            ]));
        }
        for (v, g) in self.grants.iter().enumerate().filter(|(_, g)| g.members != 0) {
            let flags = [g.writer, g.sent, g.reconciled, g.confirmed, g.fenced, g.asked, g.keeps, g.bulk]
                .iter()
                .fold(0, |acc, &f| acc << 1 | u8::from(f));
            mix(pack(&[g.members, g.base, g.primary, g.collected, g.adopted, flags, g.commit, v as u8]));
            mix(u64::from(g.adopt) << 32 | pack(&[g.applied[0], g.applied[1], g.applied[2]]));
            mix(pack(&g.source));
        }
        mix(1);
        h
    }

    /// Checks one answer to a reader, or one acknowledgement, against all earlier ones.
    pub(crate) fn show(&mut self, value: Log, is_read: bool) -> Verdict {
        if !compatible(value, self.seen) {
            return Some("two clients are shown contradicting contents");
        }
        if is_read && length(value) < length(self.seen) {
            return Some("a read misses a record that was acknowledged or read before this read began");
        }
        if length(value) > length(self.seen) {
            self.seen = value;
        }
        None
    }

    pub(crate) fn violation(&self, c: &Config) -> Verdict {
        let all = || 0..SERVERS;
        let server = |i: usize| &self.servers[i];
        let current = |i: usize| has(self.members, i) && !server(i).dead && !server(i).lost;
        let whole = |i: usize| current(i) && !server(i).partial;
        let twice = |log: Log, r: u32| (0..length(log)).filter(|&k| record(log, k) == r).count() > 1;
        let able = |i: usize| {
            let members = self.grants[server(i).version as usize].members;
            let all_there = all().all(|j| {
                !has(members, j)
                    || !server(j).dead && !server(j).lost && server(j).version == server(i).version
            });
            server(i).role == Role::Active && all_there && self.grants[server(i).version as usize].asked
        };
        let is_current = |i: usize| !server(i).dead && self.is_current(i, c.flags);
        // The content that readers may have seen on the members of the last confirmed grant, if nothing was
        // written since.
        let shown = if self.confirmed > 1 { self.grants[self.confirmed as usize].adopt } else { self.seen };
        let holds_all = |i: usize| {
            let x = server(i);
            !x.dead && !x.partial && x.adopted > 0 && is_prefix(shown, x.log)
        };
        let mut wholes = all().filter(|&i| whole(i)).map(|i| server(i).log);
        let serving = || self.servers.iter().filter(|x| x.valid && !x.partial);
        let takes_cached = |x: &Server| (x.readable..=x.version).any(|v| has(self.cached, v as usize));
        let bad = |is_bad: bool, text: &'static str| is_bad.then_some(text);
        bad(wholes.clone().any(|log| !is_prefix(self.seen, log)), "an acknowledged or read record is missing from a confirmed member")
            .or(bad(wholes.clone().any(|a| wholes.clone().any(|b| !compatible(a, b))), "two confirmed members differ at one position"))
            .or(bad(wholes.clone().any(|log| (1..4).any(|r| twice(log, r))), "a request id is twice in the chunk"))
            .or(bad(wholes.any(|log| (1..4).any(|r| has(self.next, r as usize) && position(log, r).is_some())), "a request id is in this chunk and in the next one"))
            .or(bad(serving().any(|x| !compatible(prefix(x.log, x.commit), self.seen)), "a serving replica treats uncommitted data as committed"))
            .or(bad(all().filter(|&i| able(i)).count() > 1, "two primaries can acknowledge"))
            .or(bad(all().any(current) && !all().any(|i| current(i) && server(i).version >= self.confirmed), "no live confirmed member has stored the confirmed version"))
            .or(bad(all().any(|i| current(i) && server(i).adopted < self.confirmed), "a confirmed member does not hold the reconciled content"))
            .or(bad(all().any(|i| is_current(i) && !is_prefix(self.seen, server(i).log)), "a replica that counts as current lacks an acknowledged or read record"))
            .or(bad(c.quiet && all().any(holds_all) && !all().any(is_current), "no replica counts as current although one holds everything"))
            .or(bad((1..=3).contains(&self.snapshot) && !is_prefix(self.seen, self.frozen), "a mutation was acknowledged or shown in a chunk that a snapshot shares"))
            .or(bad(self.snapshot == 3 && serving().any(takes_cached), "a reader with a cached location reads the old chunk after an append to its copy was acknowledged"))
            .or(bad(self.snapshot == 4 && serving().any(takes_cached), "a reader with a cached location reads what a truncation has cut off"))
    }
}

pub(crate) type Verdict = Option<&'static str>;
