//! Checks linearizability by search, with the algorithm of Wing and Gong, and Lowe's cache. The search uses
//! only calls, returns and answers, no log index.
//!
//! The search tries operations in every order that real time allows. A configuration is the set of placed
//! operations and the resulting state. The search visits each configuration once, and compares configurations
//! in full, not by hash. An operation of unknown outcome may be placed at any time after its call, or never.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use crate::history::Operation;
use crate::history::outcome::Outcome;

/// What the caller knows about the outcome.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Response<'a, R> {
    /// The operation succeeded with this answer.
    Answer(&'a R),
    /// The system refused the operation.
    Refusal,
    /// The outcome is unknown.
    Unknown,
}

impl<R> Clone for Response<'_, R> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<R> Copy for Response<'_, R> {}

/// The result of placing an operation next.
pub(crate) enum Step<S> {
    /// Impossible: the operation would have had another outcome.
    Misfit,
    /// The operation is possible and changes nothing.
    Same,
    /// The operation is possible and leads to this state.
    To(S),
}

/// The sequential specification of the object.
pub(crate) trait Model {
    /// The state of the object.
    type State: Clone + Eq + Hash + Default;
    /// An operation.
    type Call;
    /// An answer.
    type Reply;
    /// Applies an operation to a state, given what is known about the outcome.
    fn step(state: &Self::State, call: &Self::Call, response: Response<'_, Self::Reply>)
    -> Step<Self::State>;
}

/// One operation.
pub(crate) struct Item<'a, M: Model> {
    pub(crate) call: &'a M::Call,
    pub(crate) response: Response<'a, M::Reply>,
    pub(crate) called: u64,
    /// Time of the return; `None` for an unknown outcome.
    pub(crate) returned: Option<u64>,
}

impl<'a, C, R, M: Model<Call = Operation<C, R>, Reply = R>> Item<'a, M> {
    /// `None` for an operation that failed without a refusal: it says nothing about the state.
    pub(crate) fn of(operation: &'a Operation<C, R>) -> Option<Self> {
        let response = match &operation.outcome {
            Outcome::Ok { value } => Response::Answer(value),
            Outcome::Fail { refusal, .. } => refusal.map(|_| Response::Refusal)?,
            Outcome::Info { .. } => Response::Unknown,
        };
        Some(Self {
            call: operation,
            response,
            called: operation.called_at_ns,
            returned: operation.returned_at_ns,
        })
    }
}

/// Limits of a search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Maximum number of steps. Each step tries to place an operation, or takes one back.
    pub(crate) steps: u64,
    /// Maximum number of configurations and states remembered; limits the memory.
    pub(crate) remembered: usize,
}

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists.
    Illegal {
        /// The longest valid sequence of operations that was found, as indices.
        prefix: Vec<usize>,
        /// The operations that real time allows next, but whose answers contradict the state. The one that
        /// returned first is listed first: it must come before all later calls.
        blocking: Vec<usize>,
    },
    /// The search reached a limit before its end.
    GaveUp,
}

/// Marks the absence of a link, before the first and after the last entry.
const END: usize = usize::MAX;

/// Calls and returns ordered by time, as a linked list from which placed operations are removed. Entry 0 is
/// its head.
struct Line {
    next: Vec<usize>,
    previous: Vec<usize>,
    /// For each entry, the index of its operation.
    operation: Vec<usize>,
    is_return: Vec<bool>,
    /// The call and return entries of each operation.
    entries: Vec<(usize, usize)>,
}

impl Line {
    fn new<M: Model>(items: &[Item<'_, M>]) -> Self {
        let mut events: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * items.len());
        for (index, item) in items.iter().enumerate() {
            events.push((item.called, false, index));
            // At equal times calls come before returns: such operations are concurrent.
            events.push((item.returned.unwrap_or(u64::MAX), true, index));
        }
        events.sort_unstable();
        let count = events.len();
        let mut entries = vec![(0, 0); items.len()];
        for (at, (_, is_return, index)) in events.iter().enumerate() {
            let entry = at + 1;
            if *is_return { entries[*index].1 = entry } else { entries[*index].0 = entry }
        }
        Self {
            next: (0..=count).map(|at| if at < count { at + 1 } else { END }).collect(),
            previous: (0..=count).map(|at| at.checked_sub(1).unwrap_or(END)).collect(),
            operation: std::iter::once(END).chain(events.iter().map(|(_, _, index)| *index)).collect(),
            is_return: std::iter::once(false)
                .chain(events.iter().map(|(_, is_return, _)| *is_return))
                .collect(),
            entries,
        }
    }

    fn unlink(&mut self, entry: usize) {
        let previous = self.previous[entry];
        let next = self.next[entry];
        self.next[previous] = next;
        if next != END {
            self.previous[next] = previous;
        }
    }

    fn link(&mut self, entry: usize) {
        let previous = self.previous[entry];
        let next = self.next[entry];
        self.next[previous] = entry;
        if next != END {
            self.previous[next] = entry;
        }
    }

    fn lift(&mut self, operation: usize) {
        let (call, end) = self.entries[operation];
        self.unlink(call);
        self.unlink(end);
    }

    fn put_back(&mut self, operation: usize) {
        let (call, end) = self.entries[operation];
        self.link(end);
        self.link(call);
    }

    /// The operations that could be placed next: those called before the first remaining return.
    fn candidates(&self) -> Vec<usize> {
        let mut found = Vec::new();
        let mut entry = self.next[0];
        while entry != END && !self.is_return[entry] {
            found.push(self.operation[entry]);
            entry = self.next[entry];
        }
        if entry != END {
            // The operation that returns first is listed first: it must come before all later calls.
            let due = self.operation[entry];
            found.retain(|operation| *operation != due);
            found.insert(0, due);
        }
        found
    }
}

/// Gives each state a number, so that a configuration stores only this number.
struct States<S> {
    numbers: HashMap<S, u32>,
    all: Vec<S>,
}

impl<S: Clone + Eq + Hash> States<S> {
    fn number(&mut self, state: S) -> u32 {
        if let Some(number) = self.numbers.get(&state) {
            return *number;
        }
        let number = u32::try_from(self.all.len()).unwrap_or(u32::MAX);
        self.all.push(state.clone());
        self.numbers.insert(state, number);
        number
    }
}

/// The state of a search.
struct Search<'a, M: Model> {
    items: &'a [Item<'a, M>],
    line: Line,
    states: States<M::State>,
    /// The placed operations, as a bit set.
    placed: Vec<u64>,
    state: u32,
    /// Each placed operation with the state before it.
    path: Vec<(usize, u32)>,
    seen: HashSet<(Box<[u64]>, u32)>,
    /// Number of operations that still must be placed.
    left: usize,
    best: Option<(Vec<usize>, Vec<usize>)>,
}

impl<M: Model> Search<'_, M> {
    /// Places an operation if the state allows its answer, and if this leads to a new configuration.
    fn place(&mut self, operation: usize) -> bool {
        let item = &self.items[operation];
        let next = match M::step(&self.states.all[self.state as usize], item.call, item.response) {
            Step::Misfit => return false,
            // An operation of unknown outcome that changes nothing need not be placed.
            Step::Same if matches!(item.response, Response::Unknown) => return false,
            Step::Same => self.state,
            Step::To(state) => self.states.number(state),
        };
        let word = operation / 64;
        let bit = 1 << (operation % 64);
        self.placed[word] |= bit;
        if !self.seen.insert((self.placed.clone().into_boxed_slice(), next)) {
            self.placed[word] &= !bit;
            return false;
        }
        self.path.push((operation, self.state));
        self.state = next;
        self.line.lift(operation);
        self.left -= usize::from(item.returned.is_some());
        true
    }

    /// Removes the last placed operation; returns the entry to continue with.
    fn take_back(&mut self) -> Option<usize> {
        if self.best.as_ref().is_none_or(|(prefix, _)| prefix.len() < self.path.len()) {
            let prefix = self.path.iter().map(|(operation, _)| *operation).collect();
            self.best = Some((prefix, self.line.candidates()));
        }
        let (operation, before) = self.path.pop()?;
        self.state = before;
        self.placed[operation / 64] &= !(1 << (operation % 64));
        self.left += usize::from(self.items[operation].returned.is_some());
        self.line.put_back(operation);
        Some(self.line.next[self.line.entries[operation].0])
    }

    fn run(&mut self, limits: Limits, steps: &mut u64) -> Judgement {
        let mut entry = self.line.next[0];
        while self.left > 0 {
            *steps += 1;
            if *steps > limits.steps || self.seen.len() + self.states.all.len() > limits.remembered {
                return Judgement::GaveUp;
            }
            if entry != END && !self.line.is_return[entry] {
                let placed = self.place(self.line.operation[entry]);
                entry = self.line.next[if placed { 0 } else { entry }];
                continue;
            }
            // This entry is the first remaining return, or the end of the list: backtrack.
            let Some(next) = self.take_back() else {
                let (prefix, blocking) = self.best.take().unwrap_or_default();
                return Judgement::Illegal { prefix, blocking };
            };
            entry = next;
        }
        Judgement::Linearizable
    }
}

/// Searches for an order of the operations that explains every answer. Adds the number of steps taken to
/// `steps`.
pub(crate) fn search<M: Model>(items: &[Item<'_, M>], limits: Limits, steps: &mut u64) -> Judgement {
    let mut states = States { numbers: HashMap::new(), all: Vec::new() };
    let state = states.number(M::State::default());
    let mut search = Search {
        items,
        line: Line::new(items),
        states,
        placed: vec![0; items.len().div_ceil(64)],
        state,
        path: Vec::new(),
        seen: HashSet::new(),
        left: items.iter().filter(|item| item.returned.is_some()).count(),
        best: None,
    };
    let mut here = 0;
    let judgement = search.run(limits, &mut here);
    *steps += here;
    judgement
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A register that starts with 0: `w` writes, `r` reads.
    struct Register;
    impl Model for Register {
        type State = u64;
        type Call = Option<u64>;
        type Reply = u64;
        fn step(state: &u64, call: &Option<u64>, response: Response<'_, u64>) -> Step<u64> {
            match (call, response) {
                (Some(value), _) if value == state => Step::Same,
                (Some(value), _) => Step::To(*value),
                (None, Response::Answer(read)) if read != state => Step::Misfit,
                (None, _) => Step::Same,
            }
        }
    }

    /// Judges lines of `called returned w value` or `called returned r value`. A `-` stands for an operation
    /// that never returned.
    fn judge(script: &str, limits: Limits) -> Judgement {
        let lines: Vec<(u64, Option<u64>, Option<u64>, u64)> = script
            .lines()
            .map(|line| {
                let words: Vec<&str> = line.split_whitespace().collect();
                let value = words[3].parse().unwrap();
                let call = (words[2] == "w").then_some(value);
                (words[0].parse().unwrap(), words[1].parse().ok(), call, value)
            })
            .collect();
        let items: Vec<Item<'_, Register>> = lines
            .iter()
            .map(|(called, returned, call, value)| Item {
                call,
                response: if returned.is_some() { Response::Answer(value) } else { Response::Unknown },
                called: *called,
                returned: *returned,
            })
            .collect();
        search(&items, limits, &mut 0)
    }
    const ROOM: Limits = Limits { steps: 1_000_000, remembered: 1_000_000 };

    #[test]
    fn correct_histories_are_linearizable() {
        for script in [
            "1 2 w 5\n3 4 r 5",
            // These operations are concurrent, so either order is valid.
            "1 9 w 5\n2 3 r 0\n4 5 r 5",
            "1 9 w 5\n1 9 w 6\n10 11 r 5",
            // Equal times count as concurrent.
            "1 2 w 5\n2 3 r 0",
            // A write of unknown outcome may take effect late or never.
            "1 - w 5\n2 3 r 0\n4 5 r 5",
            "1 - w 5\n2 3 r 0\n4 5 r 0",
        ] {
            assert_eq!(judge(script, ROOM), Judgement::Linearizable, "{script}");
        }
    }

    #[test]
    fn an_illegal_history_names_its_blocking_operation() {
        let judgement = judge("1 2 w 5\n3 4 r 5\n5 6 r 0\n5 7 w 6", ROOM);
        let Judgement::Illegal { prefix, blocking } = judgement else { panic!("{judgement:?}") };
        assert_eq!((&prefix[..2], blocking[0]), (&[0, 1][..], 2));
        for script in
            ["1 2 r 5", "1 2 w 5\n3 4 r 0", "1 9 w 5\n2 3 r 5\n4 5 r 0", "1 - w 5\n2 3 r 5\n4 5 r 0"]
        {
            assert!(matches!(judge(script, ROOM), Judgement::Illegal { .. }), "{script}");
        }
    }

    #[test]
    fn a_search_gives_up_at_its_limits() {
        let writes: Vec<String> = (1..=12).map(|value| format!("1 100 w {value}")).collect();
        let script = format!("{}\n101 102 r 77", writes.join("\n"));
        for limits in [Limits { steps: 1000, ..ROOM }, Limits { remembered: 1000, ..ROOM }] {
            assert_eq!(judge(&script, limits), Judgement::GaveUp);
        }
        assert!(matches!(judge(&script, ROOM), Judgement::Illegal { .. }));
    }
}
