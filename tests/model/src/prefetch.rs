//! A small model of a prefetch (docs/develop/protocol.md, Prefetch). The source has one whole block, which clients overwrite. Orders to
//! fetch it may arrive late, and so may the fetched bytes. At the end the joiner adopts the source's content.

use crate::small;

pub(crate) const BUGS: &[(&str, &str)] = &[
    ("overwritten_after_prefetch", "the joiner keeps a block that was overwritten since the offer"),
    ("prefetch_of_other_offer", "the joiner keeps blocks that it has fetched under an earlier offer"),
    ("offer_survives_adoption", "an offer goes on after the source has taken another content"),
];

const OFFERS_MAX: u8 = 3;
const CHANGES_MAX: u8 = 3;

/// A copy of the block. `bytes` stands for its content: a counter that rises with each change of the source.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Fetched {
    offer: u8,
    bytes: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
struct State {
    bytes: u8,
    /// The number of offers so far. Only the last one can be open.
    offers: u8,
    is_open: bool,
    is_overwritten: bool,
    in_flight: Option<Fetched>,
    prefetched: Option<Fetched>,
    adopted: Option<u8>,
}

fn successors(s: &State, bug: &str) -> Vec<(String, State)> {
    let mut all = Vec::new();
    if s.adopted.is_some() {
        return all;
    }
    let mut go = |name: String, state: State| all.push((name, state));
    if s.offers < OFFERS_MAX {
        let offers = s.offers + 1;
        go(
            format!("the source makes offer {offers}"),
            State { offers, is_open: true, is_overwritten: false, ..*s },
        );
    }
    go("the source restarts".into(), State { is_open: false, is_overwritten: false, ..*s });
    go("the joiner restarts".into(), State { in_flight: None, prefetched: None, ..*s });
    if s.bytes < CHANGES_MAX {
        let bytes = s.bytes + 1;
        go("a client overwrites the block".into(), State { bytes, is_overwritten: s.is_open, ..*s });
        let is_open = s.is_open && bug == "offer_survives_adoption";
        go("the source adopts another content".into(), State { bytes, is_open, ..*s });
    }
    // The source does not know under which offer the joiner fetches.
    for offer in (1..=s.offers).filter(|_| s.is_open) {
        let in_flight = Some(Fetched { offer, bytes: s.bytes });
        go(format!("the joiner fetches under offer {offer}"), State { in_flight, ..*s });
    }
    if s.in_flight.is_some() {
        go("the bytes arrive".into(), State { in_flight: None, prefetched: s.in_flight, ..*s });
    }
    let kept = s.prefetched.filter(|fetched| {
        s.is_open
            && (fetched.offer == s.offers || bug == "prefetch_of_other_offer")
            && (!s.is_overwritten || bug == "overwritten_after_prefetch")
    });
    go("the joiner adopts".into(), State { adopted: Some(kept.map_or(s.bytes, |kept| kept.bytes)), ..*s });
    all
}

/// Visits every state. Returns their number, and the steps to the first one with unequal replicas.
pub(crate) fn explore(bug: &str) -> (usize, Option<Vec<String>>) {
    let is_unequal = |state: &State| state.adopted.is_some_and(|bytes| bytes != state.bytes);
    small::explore(State::default(), |state| successors(state, bug), is_unequal)
}
