//! A small model of the end of a file (docs/develop/protocol.md, Appends without padding). The first chunk has room for one more byte.
//! Two clients append two bytes each without padding, one appends a record, one a single byte, and one makes the file longer.
//! Requests to the leader may arrive late, and a client may give up waiting at any time.

use crate::small;

pub(crate) const BUGS: &[(&str, &str)] = &[
    ("crossing_in_two_steps", "the bytes before the border are visible before those after it"),
    ("crossing_unchecked", "the leader appends without checking that the file still ends there"),
    (
        "crossing_not_asked_again",
        "a client that finds the file longer goes on without asking whether that is its own append",
    ),
    ("append_before_successor", "a chunk takes appends although a later one has data"),
    ("extension_overwrites", "making a file longer writes its last byte whatever is there"),
];

/// The bytes of the clients. Those that append without padding are 1 and 2.
const RECORD: u8 = 3;
const SINGLE: u8 = 4;
const ZERO: u8 = 5;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
enum Next {
    #[default]
    AskFirstChunk,
    AskLength,
    AppendToSecond,
    Nothing,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct Appender {
    next: Next,
    has_tried: bool,
    /// A request to the leader is on its way.
    is_sent: bool,
    /// Only with the bug `crossing_in_two_steps`.
    lacks_tail: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    /// The last byte of the first chunk; 0 if it is not written.
    last: u8,
    is_sealed: bool,
    second: [u8; 12],
    length: usize,
    appenders: [Appender; 2],
    has_record: bool,
    has_single: bool,
    has_seen_short_file: bool,
    is_extended: bool,
    is_inside: bool,
}

impl State {
    fn push(&mut self, bytes: &[u8]) {
        self.second[self.length..][..bytes.len()].copy_from_slice(bytes);
        self.length += bytes.len();
    }

    /// Whether an append is torn, doubled, lost, or in the middle of the file.
    fn is_broken(&self) -> bool {
        let file = [&[self.last], &self.second[..self.length]].concat();
        let is_wrong =
            |byte: u8, is_acknowledged: bool| match file.iter().filter(|found| **found == byte).count() {
                0 => is_acknowledged,
                2 => !file.windows(2).any(|pair| pair == [byte; 2]),
                _ => true,
            };
        self.is_inside
            || is_wrong(RECORD, self.has_record)
            || (1..)
                .zip(self.appenders)
                .any(|(byte, appender)| is_wrong(byte, appender.next == Next::Nothing))
    }
}

fn successors(s: &State, bug: &str) -> Vec<(String, State)> {
    let mut all = Vec::new();
    let mut go = |name: String, change: &dyn Fn(&mut State)| {
        let mut t = *s;
        change(&mut t);
        all.push((name, t));
    };
    let ends_in_first = s.last == 0 && s.length == 0;
    for (i, (byte, appender)) in (1..).zip(s.appenders).enumerate() {
        let after_asking = |otherwise| if s.last == byte { Next::Nothing } else { otherwise };
        match appender.next {
            Next::AskFirstChunk => go(format!("{byte} appends to the first chunk"), &|t| {
                (t.is_sealed, t.appenders[i].next) = (true, after_asking(Next::AskLength));
            }),
            Next::AskLength if ends_in_first => {
                go(format!("{byte} calls the leader, and may give up"), &|t| {
                    t.appenders[i] =
                        Appender { next: Next::AskFirstChunk, has_tried: true, is_sent: true, ..appender };
                })
            }
            Next::AskLength => go(format!("{byte} finds the file longer"), &|t| {
                let asks = appender.has_tried && bug != "crossing_not_asked_again";
                t.appenders[i].next =
                    if asks { after_asking(Next::AppendToSecond) } else { Next::AppendToSecond };
            }),
            Next::AppendToSecond => go(format!("{byte} appends to the second chunk"), &|t| {
                t.push(&[byte; 2]);
                t.appenders[i].next = Next::Nothing;
            }),
            Next::Nothing => {}
        }
        if appender.is_sent {
            go(format!("the leader gets the call of {byte}"), &|t| {
                t.appenders[i].is_sent = false;
                if ends_in_first || bug == "crossing_unchecked" {
                    (t.last, t.length, t.appenders[i].lacks_tail) = (byte, 0, bug == "crossing_in_two_steps");
                    if !t.appenders[i].lacks_tail {
                        t.push(&[byte]);
                    }
                }
            });
        }
    }
    if !s.has_record {
        go("a record seals the first chunk".into(), &|t| t.is_sealed = true);
    }
    if !s.has_record && s.is_sealed {
        go("the record goes to the second chunk".into(), &|t| {
            t.push(&[RECORD; 2]);
            t.has_record = true;
        });
    }
    if !s.has_single && !s.is_sealed && s.last == 0 {
        go("a byte is appended under an old lease".into(), &|t| {
            (t.last, t.has_single, t.is_inside) = (SINGLE, true, s.length > 0)
        });
    }
    if s.length == 0 && !s.has_seen_short_file {
        go("a client finds the file too short, and adds a chunk".into(), &|t| {
            (t.has_seen_short_file, t.is_sealed) = (true, s.is_sealed || bug != "append_before_successor");
        });
    }
    if s.has_seen_short_file && !s.is_extended {
        go("it makes the file longer".into(), &|t| {
            t.is_extended = true;
            if s.length == 0 || bug == "extension_overwrites" {
                (t.second[0], t.length) = (ZERO, s.length.max(1));
            }
        });
    }
    all
}

/// Visits every state. Returns their number, and the steps to the first broken one.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    small::explore(State::default(), |state| successors(state, bug), State::is_broken)
}
