//! A small model of reports (docs/develop/protocol.md, Reports): one server, one chunk, and a master that may restart. A batch
//! or its answer may be lost. No answer may validate a replica on a server that is no member, and the master must not rely on
//! a replica that was gone before the server's present epoch.

use crate::small;

const BATCHES_MAX: u8 = 4;
pub(crate) const BUGS: &[(&str, &str)] = &[
    ("answered_unexamined", "a heartbeat is answered before the scan has examined the full report"),
    ("former_member_unseen", "a changed row is compared only with the reports of its new members"),
    ("batch_rebuilt", "a batch is repeated under its number, but with newer changes"),
    ("continued_after_restart", "a new process continues the reports of the last one"),
    ("continued_before_catch_up", "the master relies on continued reports at once"),
    ("old_batch_catches_up", "a repeated batch from the last epoch counts as catching up"),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Batch {
    has_replica: bool,
    is_full: bool,
    catches_up: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    is_member: bool,
    // the server
    has_replica: bool,
    has_change: bool,
    has_begun_reports: bool,
    sent: u8,
    unanswered: Option<Batch>,
    // the master
    taken: u8,
    knows_replica: bool,
    denies: bool,
    is_unexamined: bool,
    relies_on_reports: bool,
    // history that only the safety checks read
    was_gone_before_epoch: bool,
    was_validated_wrongly: bool,
}

impl State {
    fn examine(&mut self) {
        self.denies = self.knows_replica && !self.is_member;
    }

    fn begin_epoch(&mut self) {
        (self.was_gone_before_epoch, self.relies_on_reports) = (!self.has_replica, false);
    }

    fn forget_reports(&mut self) {
        (self.has_begun_reports, self.sent, self.unanswered) = (false, 0, None);
        (self.taken, self.knows_replica, self.denies, self.relies_on_reports) = (0, false, false, false);
    }
}

fn successors(s: &State, bug: &str) -> Vec<(String, State)> {
    let mut all = Vec::new();
    let mut step = |is_possible: bool, name: &str, change: &dyn Fn(&mut State)| {
        if is_possible {
            let mut t = *s;
            change(&mut t);
            all.push((name.to_owned(), t));
        }
    };
    step(!s.has_replica, "the server gets a replica", &|t| {
        (t.has_replica, t.has_change, t.was_gone_before_epoch) = (true, true, false);
    });
    step(s.has_replica, "the server loses its replica", &|t| (t.has_replica, t.has_change) = (false, true));
    step(s.is_member, "a grant leaves the server out", &|t| {
        t.is_member = false;
        if bug != "former_member_unseen" {
            t.examine();
        }
    });

    step(s.unanswered.is_none() && s.sent < BATCHES_MAX, "the server sends a batch", &|t| {
        t.unanswered =
            Some(Batch { has_replica: s.has_replica, is_full: !s.has_begun_reports, catches_up: true });
        (t.sent, t.has_change, t.has_begun_reports) = (s.sent + 1, false, true);
    });
    if let Some(batch) = s.unanswered {
        step(bug == "batch_rebuilt", "the server builds the batch again", &|t| {
            (t.unanswered, t.has_change) = (Some(Batch { has_replica: s.has_replica, ..batch }), false);
        });
        step(s.taken < s.sent, "the master takes the batch", &|t| {
            (t.taken, t.knows_replica) = (s.sent, batch.has_replica);
            t.relies_on_reports |= batch.catches_up;
            if batch.is_full { t.is_unexamined = true } else { t.examine() }
        });
        step(s.taken == s.sent, "the answer to the batch arrives", &|t| t.unanswered = None);
    }
    step(s.is_unexamined, "the scan examines the chunk", &|t| {
        t.is_unexamined = false;
        t.examine();
    });

    step(true, "the validation lapses, and the server continues its reports", &|t| {
        t.begin_epoch();
        t.relies_on_reports = s.relies_on_reports && bug == "continued_before_catch_up";
        t.unanswered.iter_mut().for_each(|batch| batch.catches_up &= bug == "old_batch_catches_up");
    });
    step(true, "the server restarts", &|t| {
        t.begin_epoch();
        t.has_change = false;
        if bug != "continued_after_restart" {
            t.forget_reports();
        }
    });
    step(true, "the master restarts", &State::forget_reports);

    let is_reported = s.has_begun_reports && !s.has_change && s.unanswered.is_none();
    let answers = !s.is_unexamined || bug == "answered_unexamined";
    step(s.has_replica && is_reported && answers && !s.denies, "an answer validates the replica", &|t| {
        t.was_validated_wrongly = !s.is_member;
    });
    all
}

/// Visits every state. Returns their number, and the steps to the first one that breaks a rule.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    let first = State { is_member: true, has_replica: true, ..State::default() };
    let is_bad = |s: &State| {
        s.was_validated_wrongly || (s.relies_on_reports && s.knows_replica && s.was_gone_before_epoch)
    };
    small::explore(first, |state| successors(state, bug), is_bad)
}
