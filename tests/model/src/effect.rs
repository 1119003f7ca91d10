//! How the larger steps of `step.rs` change the state.

use crate::chunk_content::{DRAFT, bit, has, length, prefix};
use crate::config::{Config, bug, variant};
use crate::state::{Draft, Grant, Role, SERVERS, Server, State, VERSIONS};

pub(crate) fn fence_runs_out(t: &mut State, i: usize) {
    t.out |= bit(i);
    t.servers[i].valid = false;
    t.servers[i].answer = false;
}

impl Grant {
    pub(crate) fn applied_by_all(&self, all_but_one: bool) -> u8 {
        let mut applied: Vec<u8> =
            (0..SERVERS).filter(|&j| has(self.members, j)).map(|j| self.applied[j]).collect();
        applied.sort_unstable();
        applied[usize::from(all_but_one && applied.len() > 1)]
    }
}

impl Server {
    pub(crate) fn restart(&mut self, flags: u64) {
        let survives = flags & bug::primary_survives_restart != 0 && self.role == Role::Active;
        self.role = if survives { Role::Active } else { Role::None };
        self.plan = if survives { self.log } else { 0 };
        self.was_primary = false;
        self.valid = false;
        self.answer = false;
        if flags & bug::restart_is_clean != 0 {
            self.commit = length(self.log);
        }
        if flags & bug::version_not_durable != 0 && self.previous > 0 {
            self.version = self.previous;
            self.adopted = self.adopted.min(self.version);
        }
    }
}

impl State {
    /// A member that has no replica stores the content of a draft. A client can read it only after the file
    /// is published, so all of the content counts as committed.
    pub(crate) fn keep_draft(&mut self, i: usize, flags: u64) {
        let synced = u8::from(flags & bug::draft_unsynced == 0);
        self.servers[i] =
            Server { version: 1, adopted: 1, log: DRAFT, synced, commit: 1, ..Server::default() };
        self.draft.kept |= bit(i);
        if flags & bug::draft_repeated == 0 {
            self.draft.sent &= !bit(i);
        }
    }

    /// Publishes a draft: the commit that creates its file also confirms a grant that allows no mutations.
    pub(crate) fn publish(&mut self) {
        let members = self.draft.members;
        self.draft = Draft { sent: self.draft.sent, ..Draft::default() };
        (self.version, self.confirmed, self.members, self.cached) = (1, 1, members, bit(1));
        self.grants[1] = Grant {
            members,
            base: members,
            primary: SERVERS as u8,
            adopt: DRAFT,
            adopted: members,
            reconciled: true,
            confirmed: true,
            ..Grant::default()
        };
    }

    pub(crate) fn confirm(&mut self, version: u8, c: &Config) {
        // Collect the points (version and number of records) at which older replicas have the same content as
        // this grant. The first one is the point from which this grant took its content. If the grant of that
        // point was never confirmed and got no records, it still has the content that it took from an earlier
        // point: collect that one too, and so on.
        let mut points = [0; VERSIONS];
        let [mut from, at] = self.grants[version as usize].source;
        while from > 0 && points[from as usize] == 0 {
            points[from as usize] = at + 1;
            let earlier = &self.grants[from as usize];
            let is_same = !earlier.confirmed && earlier.source[1] == at;
            from = if is_same { earlier.source[0] } else { 0 };
        }
        let same = (0..VERSIONS).any(|v| points[v] > 0 && self.equal[v] == points[v]);
        points[version as usize] = at + 1;
        for (equal, point) in self.equal.iter_mut().zip(points) {
            *equal = if point > 0 {
                point
            } else if same {
                *equal
            } else {
                0
            };
        }
        if !c.unasked || c.flags & bug::older_forgotten != 0 {
            self.equal = [0; VERSIONS];
        }
        let grant = &mut self.grants[version as usize];
        grant.asked = !c.unasked;
        grant.confirmed = true;
        self.confirmed = version;
        self.members = grant.members;
        self.out = 0;
        if self.snapshot < 2 {
            self.cached |= bit(version as usize);
        }
    }

    pub(crate) fn store(&mut self, i: usize, version: u8, c: &Config) {
        let flags = c.flags;
        let grant = &mut self.grants[version as usize];
        let x = &mut self.servers[i];
        x.previous = if flags & bug::version_not_durable != 0 { x.version } else { 0 };
        x.was_primary |= x.role == Role::Active && x.commit < length(x.log);
        x.version = version;
        x.role = Role::None;
        x.plan = 0;
        if !has(grant.base, i) {
            // A server that joins starts without content, and its replica is partial until it adopts.
            let partial = flags & bug::partial_forgotten == 0;
            let adopted = if has(self.members, i) { x.adopted } else { 0 };
            *x = Server {
                version,
                adopted,
                previous: x.previous,
                answer: x.answer,
                partial,
                ..Server::default()
            };
        }
        let is_member = has(self.members, i) || flags & bug::former_member_keeps_readers != 0;
        if c.replaces_chunk() && !(has(grant.base, i) && (grant.writer || grant.keeps && is_member)) {
            x.readable = version;
        }
        if flags & bug::no_reconcile != 0 {
            x.adopted = version;
            grant.adopted |= bit(i);
            grant.applied[i] = length(x.log);
        }
        if grant.primary as usize == i && (!x.partial || flags & bug::power_cut_ignored != 0) {
            x.role = Role::Collecting;
            grant.collected |= bit(i);
            grant.adopt = x.log;
            grant.source = [x.adopted, length(x.log)];
            self.send_content(i, flags);
        }
    }

    pub(crate) fn collect(&mut self, i: usize, j: usize, flags: u64) {
        let y = self.servers[j];
        let grant = &mut self.grants[self.servers[i].version as usize];
        let counts = has(grant.base, j) && (!y.partial || flags & bug::power_cut_ignored != 0);
        let shortest = flags & variant::shortest != 0;
        let theirs = [y.adopted, length(y.log)];
        let better = if shortest { theirs[1] < length(grant.adopt) } else { theirs > grant.source };
        if counts && better && flags & variant::own_content == 0 {
            grant.adopt = y.log;
            grant.source = theirs;
        }
        grant.collected |= bit(j);
        self.send_content(i, flags);
    }

    /// After the primary has collected the content of every member, it settles on one content, stores it
    /// durably, and sends it to all members.
    pub(crate) fn send_content(&mut self, i: usize, flags: u64) {
        let x = &mut self.servers[i];
        let grant = &mut self.grants[x.version as usize];
        if grant.collected != grant.members || flags & bug::no_reconcile != 0 {
            return;
        }
        if flags & bug::truncate_to_commit != 0 {
            grant.adopt = prefix(grant.adopt, x.commit);
        }
        x.log = grant.adopt;
        x.adopted = x.version;
        x.synced = length(x.log);
        x.was_primary = false;
        x.commit = x.commit.min(length(x.log));
        // The primary tells the members if it knows that all of the content is committed.
        if x.commit == length(x.log) {
            grant.commit = x.commit;
        }
        grant.sent = true;
        if !self.unasked {
            grant.source = [0; 2];
        }
        self.reply_adopted(i);
    }

    pub(crate) fn adopt(&mut self, i: usize) {
        let x = &mut self.servers[i];
        x.log = self.grants[x.version as usize].adopt;
        x.adopted = x.version;
        x.synced = length(x.log);
        x.partial = false;
        x.was_primary = false;
        x.commit = x.commit.min(length(x.log));
        self.reply_adopted(i);
    }

    /// A member stores a version and adopts in one step. The content is that of a confirmed grant, so it is committed.
    pub(crate) fn take_part_in_bulk(&mut self, i: usize, version: u8, c: &Config) {
        let (grant, x) = (self.grants[version as usize], &mut self.servers[i]);
        if !has(grant.base, i) {
            let readable = if c.replaces_chunk() { version } else { 0 };
            *x = Server { answer: x.answer, readable, ..Server::default() };
        }
        (x.version, x.role, x.plan, x.commit) = (version, Role::None, 0, length(grant.adopt));
        self.adopt(i);
    }

    pub(crate) fn reply_adopted(&mut self, i: usize) {
        let grant = &mut self.grants[self.servers[i].version as usize];
        grant.adopted |= bit(i);
        grant.applied[i] = grant.applied[i].max(length(grant.adopt));
    }
}
