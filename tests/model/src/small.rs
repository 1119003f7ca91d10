//! Visits all states of a small model.

use std::collections::HashMap;
use std::fmt::{self, Display};
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// The name of a step and its time. Only the steps of a counterexample are ever formatted.
pub(crate) struct Timed<Name> {
    pub(crate) now: u8,
    pub(crate) name: Name,
}

impl<Name: Display> Display for Timed<Name> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:>2}: {}", self.now, self.name)
    }
}

/// A state has dozens of one-byte fields, for which the default hasher is slow.
#[derive(Default)]
struct StateHasher(u64);

impl Hasher for StateHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_usize(usize::from(*byte)));
    }
    fn write_usize(&mut self, value: usize) {
        self.0 = (self.0.rotate_left(23) ^ value as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    }
    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
}

/// Visits every state, breadth first. Returns their number, and the steps to the first bad state.
/// `successors` returns each possible step with its description.
pub(crate) fn explore<S: Copy + Eq + Hash, Name: ToString>(
    first: S,
    successors: impl Fn(&S) -> Vec<(Name, S)>,
    is_bad: impl Fn(&S) -> bool,
) -> (usize, Option<Vec<String>>) {
    let mut reached: HashMap<S, Option<S>, BuildHasherDefault<StateHasher>> = HashMap::default();
    reached.insert(first, None);
    let mut edge = vec![first];
    while !edge.is_empty() {
        let mut later = Vec::new();
        for from in edge {
            for (_, state) in successors(&from) {
                if reached.contains_key(&state) {
                    continue;
                }
                reached.insert(state, Some(from));
                if is_bad(&state) {
                    let mut counterexample = Vec::new();
                    let mut at = state;
                    while let Some(before) = reached[&at] {
                        let how = successors(&before)
                            .into_iter()
                            .find(|(_, s)| *s == at)
                            .map(|(name, _)| name.to_string());
                        counterexample.push(how.unwrap_or_default());
                        at = before;
                    }
                    counterexample.reverse();
                    return (reached.len(), Some(counterexample));
                }
                later.push(state);
            }
        }
        edge = later;
    }
    (reached.len(), None)
}
