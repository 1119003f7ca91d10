//! A small model of a replica on a read-only disk, which stores versions only in memory (docs/develop/protocol.md, Read-only disks).
//! The replica is a member of version 1, whose primary stays active because the leader can't reach it. Version 2 leaves that
//! primary out, and may copy the replica to a joiner.

use crate::small;

pub(crate) const BUGS: &[(&str, &str)] = &[
    ("applied_in_memory", "a replica on a read-only disk applies mutations"),
    ("confirmed_in_memory", "a grant is confirmed although all its members have read-only disks"),
    ("stored_before_stamp", "it stores a version before the masters know the stamp of this start"),
    (
        "applied_before_stamp",
        "after a restart, a replica applies mutations before the leader has checked its stamps",
    ),
];

const MUTATIONS_MAX: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct Replica {
    has_new_version: bool,
    mutations: u8,
    is_restored: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    on_disk: Replica,
    in_memory: Replica,
    is_read_only: bool,
    /// Whether the leader has checked the stamps of this process.
    is_checked: bool,
    /// Whether the masters know a stamp that is not on the disk.
    lacks_stamp: bool,
    acknowledged: u8,
    /// The mutations that the joiner has adopted.
    copied: Option<u8>,
    is_confirmed: bool,
}

impl State {
    fn with(self, replica: Replica) -> Self {
        Self { in_memory: replica, on_disk: if self.is_read_only { self.on_disk } else { replica }, ..self }
    }

    /// Whether no disk has a current replica with all acknowledged mutations.
    fn has_lost_a_mutation(&self) -> bool {
        let is_current = self.on_disk.has_new_version || !self.is_confirmed;
        self.copied.or(is_current.then_some(self.on_disk.mutations)) < Some(self.acknowledged)
    }
}

fn successors(s: &State, bug: &str) -> Vec<(&'static str, State)> {
    let replica = s.in_memory;
    let restarted = |is_read_only| State { in_memory: s.on_disk, is_read_only, is_checked: false, ..*s };
    let mut all = vec![
        ("the server starts with its disk read-only", restarted(true)),
        ("the server starts with its disk writable", restarted(false)),
    ];
    if !s.is_checked {
        let checked = s.with(Replica { is_restored: replica.is_restored || s.lacks_stamp, ..replica });
        all.push((
            "the leader checks the stamps",
            State { is_checked: true, lacks_stamp: s.is_read_only, ..checked },
        ));
    }
    if s.is_checked || !s.is_read_only || bug == "stored_before_stamp" {
        all.push(("the replica stores version 2", s.with(Replica { has_new_version: true, ..replica })));
    }
    if replica.has_new_version && s.copied.is_none() {
        all.push(("the joiner adopts its content", State { copied: Some(replica.mutations), ..*s }));
    }
    if replica.has_new_version && (s.copied.is_some() || !s.is_read_only || bug == "confirmed_in_memory") {
        all.push(("the leader confirms version 2", State { is_confirmed: true, ..*s }));
    }
    if !replica.has_new_version
        && !replica.is_restored
        && replica.mutations == s.acknowledged
        && replica.mutations < MUTATIONS_MAX
        && (!s.is_read_only || bug == "applied_in_memory")
        && (s.is_checked || bug == "applied_before_stamp")
    {
        let mutations = replica.mutations + 1;
        let applied = s.with(Replica { mutations, ..replica });
        all.push(("the old primary commits a mutation", State { acknowledged: mutations, ..applied }));
    }
    all
}

/// Visits every state. Returns their number, and the steps to the first one that lacks an acknowledged mutation.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    small::explore(State::default(), |state| successors(state, bug), State::has_lost_a_mutation)
}
