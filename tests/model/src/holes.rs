//! A small model of one block that a write beyond the end has skipped (decision 0121). A write to it bypasses the log while it is
//! a hole. The disk may keep any part of what was not synced.

use crate::small;

pub(crate) const BUGS: &[(&str, &str)] = &[
    ("torn_fill_kept", "a recovery leaves the bytes of a hole as they are"),
    (
        "hole_older_than_table",
        "a block stays a hole although a checkpoint has dropped the record that shows it",
    ),
    ("overwrite_as_fill", "a block stays a hole after it was written"),
    ("fill_unsynced", "a fill is acknowledged when its record is durable"),
];

const WRITES_MAX: u8 = 2;
/// Neither zeros nor the bytes of any write, which have its number.
const TORN: u8 = u8::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct State {
    on_disk: u8,
    /// The write whose checksum the table or the durable log has, apart from an unproven fill.
    expected: u8,
    /// Whether a replay of the log would find the hole, and whether the running server takes the block for one.
    is_hole_in_log: bool,
    is_hole: bool,
    /// The fill in progress, and whether its record is durable.
    fill: Option<(u8, bool)>,
    writes: u8,
    acknowledged: u8,
    has_just_recovered: bool,
}

impl State {
    fn is_damaged_or_old(&self) -> bool {
        self.has_just_recovered && (self.on_disk != self.expected || self.expected < self.acknowledged)
    }
}

fn recovered(s: State, bug: &str) -> State {
    let s = match s.fill {
        Some((write, true)) if s.on_disk == write => State { expected: write, is_hole_in_log: false, ..s },
        _ if s.is_hole_in_log && bug != "torn_fill_kept" => State { on_disk: 0, ..s },
        _ => s,
    };
    // A start ends with a checkpoint.
    State { fill: None, is_hole_in_log: false, is_hole: false, has_just_recovered: true, ..s }
}

fn successors(s: &State, bug: &str) -> Vec<(&'static str, State)> {
    let s = State { has_just_recovered: false, ..*s };
    let mut all = vec![("the power fails, and the server recovers", recovered(s, bug))];
    let next = s.writes + 1;
    match s.fill {
        Some((write, has_record)) => {
            all.push(("the record of the fill is synced", State { fill: Some((write, true)), ..s }));
            if s.on_disk != write {
                all.push(("some bytes of the fill reach the disk", State { on_disk: TORN, ..s }));
                all.push(("all bytes of the fill reach the disk", State { on_disk: write, ..s }));
            }
            if has_record && s.on_disk == write {
                let done =
                    State { fill: None, expected: write, is_hole_in_log: false, acknowledged: write, ..s };
                all.push(("the fill is proven and acknowledged", done));
            } else if has_record && bug == "fill_unsynced" {
                all.push(("the fill is acknowledged", State { acknowledged: write, ..s }));
            }
        }
        None => {
            let is_hole = s.is_hole && bug == "hole_older_than_table";
            all.push(("a checkpoint replaces the log", State { is_hole_in_log: false, is_hole, ..s }));
            if next <= WRITES_MAX && s.is_hole {
                let is_hole = bug == "overwrite_as_fill";
                all.push(("a fill begins", State { fill: Some((next, false)), writes: next, is_hole, ..s }));
            } else if next <= WRITES_MAX {
                let written = State { on_disk: next, expected: next, writes: next, acknowledged: next, ..s };
                all.push(("a write goes through the log", written));
            }
        }
    }
    all
}

/// Visits every state. Returns their number, and the steps to the first recovery with a damaged block, or without an
/// acknowledged write.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    let hole = State {
        on_disk: 0,
        expected: 0,
        is_hole_in_log: true,
        is_hole: true,
        fill: None,
        writes: 0,
        acknowledged: 0,
        has_just_recovered: false,
    };
    small::explore(hole, |state| successors(state, bug), State::is_damaged_or_old)
}
