//! Visits all states of a small model.

use std::collections::HashMap;
use std::hash::Hash;

/// Visits every state, breadth first. Returns their number, and the steps to the first bad state.
/// `successors` returns each possible step with its description.
pub(crate) fn explore<S: Copy + Eq + Hash, Name: ToString>(
    first: S,
    successors: impl Fn(&S) -> Vec<(Name, S)>,
    is_bad: impl Fn(&S) -> bool,
) -> (usize, Option<Vec<String>>) {
    let mut reached: HashMap<S, Option<S>> = HashMap::from([(first, None)]);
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
