//! A small model of a draft that is sent in two parts to two servers, and then published (docs/develop/protocol.md, Small files).
//! Parts arrive in any order, or never. Servers lose power, and the file may be deleted.

use crate::small;

pub(crate) const BUGS: &[(&str, &str)] = &[
    ("draft_part_lost", "the client publishes when every part has been answered"),
    ("draft_unsynced", "a server calls the draft complete before it is on the disk"),
    ("draft_published_early", "the client publishes when one server is complete"),
    ("draft_published_twice", "the client publishes again after a lost answer, with a new request"),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct Server {
    /// The parts that were delivered and answered.
    answered: [bool; 2],
    /// The parts in the file that no log record names.
    staged: [bool; 2],
    replica: Replica,
    has_said_complete: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
enum Replica {
    #[default]
    None,
    Unsynced,
    Durable,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    servers: [Server; 2],
    was_published: bool,
    has_file: bool,
}

impl State {
    fn lacks_a_replica(&self) -> bool {
        self.has_file && self.servers.iter().any(|server| server.replica == Replica::None)
    }
}

fn steps_of(server: Server, bug: &str) -> Vec<(&'static str, Server)> {
    let kept = if server.replica == Replica::Durable { Replica::Durable } else { Replica::None };
    let mut all = vec![
        ("a server drops its idle draft", Server { staged: [false; 2], ..server }),
        ("a server loses power", Server { staged: [false; 2], replica: kept, ..server }),
    ];
    for part in (0..2).filter(|part| !server.answered[*part]) {
        let mut next = server;
        (next.answered[part], next.staged[part]) = (true, true);
        if next.staged == [true; 2] {
            next.replica = Replica::Unsynced;
            next.has_said_complete = bug == "draft_unsynced";
        }
        all.push(("a server writes a part", next));
    }
    if server.replica == Replica::Unsynced {
        let synced = Server { replica: Replica::Durable, has_said_complete: true, ..server };
        all.push(("a server syncs the draft, and says that it is complete", synced));
    }
    all
}

fn successors(s: &State, bug: &str) -> Vec<(&'static str, State)> {
    let mut all = Vec::new();
    for (index, server) in s.servers.into_iter().enumerate() {
        for (step, next) in steps_of(server, bug) {
            let mut state = *s;
            state.servers[index] = next;
            all.push((step, state));
        }
    }
    let is_stored = match bug {
        "draft_part_lost" => {
            s.servers.iter().all(|it| it.answered == [true; 2] && it.replica != Replica::Unsynced)
        }
        "draft_published_early" => s.servers.iter().any(|server| server.has_said_complete),
        _ => s.servers.iter().all(|server| server.has_said_complete),
    };
    if is_stored && !s.has_file && (!s.was_published || bug == "draft_published_twice") {
        all.push(("the masters make the file", State { was_published: true, has_file: true, ..*s }));
    }
    if s.has_file {
        let servers = s.servers.map(|server| Server { replica: Replica::None, ..server });
        all.push(("the file and its replicas are deleted", State { servers, has_file: false, ..*s }));
    }
    all
}

/// Visits every state. Returns their number, and the steps to the first one in which a server of a file lacks its replica.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    small::explore(State::default(), |state| successors(state, bug), State::lacks_a_replica)
}
