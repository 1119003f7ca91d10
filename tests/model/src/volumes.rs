//! A small model of a volume's life (docs/develop/metadata-volumes.md): a root group that removes a user and the volume, updates that
//! arrive late, a deposed leader, a restore, and a clock of a few ticks. The two groups must never both take a name, and the
//! volume must not serve the user for long.

use crate::small;

/// How long an update lets the volume serve, and how long it may be under way.
const SERVING: u8 = 2;
const DELAY: u8 = 1;
const END: u8 = 6;
pub(crate) const BUGS: &[(&str, &str)] = &[
    ("serves_without_update", "a volume serves on when its updates end"),
    ("serves_after_restore", "a restored volume trusts the date of the update in its backup"),
    ("serves_while_new", "a volume serves before the root group has committed that"),
    ("update_of_old_leader", "a volume takes an update that is older than its last one"),
    ("update_without_quorum", "a deposed leader sends updates without asking a quorum"),
    (
        "stub_freed_early",
        "the root group does not allow for a late update before it frees the stub of a lost volume",
    ),
    ("freed_before_retired", "the root group frees the stub of an empty volume that still takes names"),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
enum Listed {
    #[default]
    New,
    Serving,
    /// Given up at this time.
    Leaving(u8),
    Gone,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    now: u8,
    // the root group: the volume's state, when the user was removed, and whether the volume has confirmed that
    listed: Listed,
    removed_at: Option<u8>,
    is_confirmed: bool,
    /// Updates under way: by their age, whether they lack the user, and whether they let the volume serve.
    updates: u8,
    // the volume
    knows_removal: bool,
    updated_at: Option<u8>,
    is_retired: bool,
    has_file: bool,
    was_restored: bool,
    broken: bool,
}

fn update(age: u8, lacks_user: bool, may_serve: bool) -> u8 {
    1 << (age * 4 + u8::from(lacks_user) * 2 + u8::from(may_serve))
}

fn successors(s: &State, bug: &str) -> Vec<(String, State)> {
    let mut all = Vec::new();
    let mut go = |name: &str, change: &dyn Fn(&mut State)| {
        let mut t = *s;
        change(&mut t);
        all.push((format!("{:>2}: {name}", s.now), t));
    };
    if s.now < END {
        go("a tick", &|t| (t.now, t.updates) = (s.now + 1, s.updates << 4));
    }
    if matches!(s.listed, Listed::New | Listed::Serving) {
        let may_serve = s.listed == Listed::Serving || bug == "serves_while_new";
        go("the leader sends an update", &|t| t.updates |= update(0, s.removed_at.is_some(), may_serve));
    }
    if bug == "update_without_quorum" {
        go("a deposed leader sends an update", &|t| t.updates |= update(0, false, true));
    }
    for (age, kind) in (0..=DELAY).flat_map(|age| (0..4).map(move |kind| (age, kind))) {
        let (lacks_user, may_serve) = (kind & 2 != 0, kind & 1 != 0);
        let is_older = s.knows_removal && !lacks_user && bug != "update_of_old_leader";
        if s.updates & update(age, lacks_user, may_serve) != 0 && !is_older {
            go(&format!("an update of {} arrives", s.now - age), &|t| {
                (t.knows_removal, t.is_confirmed) = (lacks_user, s.is_confirmed || lacks_user);
                t.updated_at = may_serve.then_some(s.now).or(s.updated_at);
            });
        }
    }
    if s.removed_at.is_none() {
        go("the user is removed", &|t| t.removed_at = Some(s.now));
    }
    let wait = if bug == "stub_freed_early" { SERVING } else { SERVING + DELAY };
    match s.listed {
        Listed::New => {
            go("the root group commits that the volume serves", &|t| t.listed = Listed::Serving);
            go("the new volume is given up", &|t| t.listed = Listed::Gone);
        }
        Listed::Serving => go("the volume is given up", &|t| t.listed = Listed::Leaving(s.now)),
        Listed::Leaving(since) if s.now >= since + wait => {
            go("the stub is freed", &|t| t.listed = Listed::Gone)
        }
        Listed::Leaving(_) | Listed::Gone => {}
    }
    if !s.has_file {
        go("the volume retires", &|t| t.is_retired = true);
    }
    if s.is_retired || (bug == "freed_before_retired" && !s.has_file) {
        go("the stub of the empty volume is freed", &|t| t.listed = Listed::Gone);
    }
    if !s.was_restored && s.listed != Listed::Gone {
        go("the volume is restored from a backup with the user", &|t| {
            // Its connections end, too.
            (t.was_restored, t.knows_removal, t.updates) = (true, false, 0);
            t.updated_at = s.updated_at.filter(|_| bug == "serves_after_restore");
        });
    }
    let serves = s.updated_at.is_some_and(|at| s.now < at + SERVING || bug == "serves_without_update");
    if serves && !s.is_retired {
        go("the volume takes a name", &|t| (t.has_file, t.broken) = (true, s.listed == Listed::Gone));
    }
    if serves && !s.knows_removal {
        let is_late = s.removed_at.is_some_and(|at| s.now >= at + SERVING + DELAY);
        go("the volume serves the user", &|t| t.broken = s.is_confirmed || is_late);
    }
    all
}

/// Visits every state. Returns their number, and the steps to the first state in which a rule is broken.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    small::explore(State::default(), |state| successors(state, bug), |state| state.broken)
}
