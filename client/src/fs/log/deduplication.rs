//! The ids of the records that a reader has returned.
//!
//! Producers number their records, so the numbers of each producer form a few ranges. A single highest number would
//! not do: record 5 can land before record 4.

use std::collections::BTreeMap;

use crate::record::RecordId;

/// Maximum number of ranges of all producers together. A producer whose numbers have no gaps needs only one.
pub(super) const RANGES_MAX: usize = 65_536;

/// First and last number of a range.
pub(super) type Range = (u64, u64);

/// The records that were returned, by producer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct SeenRecords {
    producers: BTreeMap<u64, Producer>,
    ranges: usize,
    /// Counts the records seen. Each producer stores the count at its last record, which shows who is silent
    /// longest.
    turn: u64,
    /// Whether there were too many ranges, and the oldest were dropped.
    pub(super) has_forgotten: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Producer {
    /// Sorted, with gaps between them.
    ranges: Vec<Range>,
    last_turn: u64,
}

impl SeenRecords {
    pub(super) fn contains(&self, id: RecordId) -> bool {
        let ranges = self.producers.get(&id.producer).map_or(&[][..], |producer| &producer.ranges);
        let after = ranges.partition_point(|range| range.0 <= id.sequence);
        after > 0 && ranges[after - 1].1 >= id.sequence
    }

    pub(super) fn insert(&mut self, id: RecordId) {
        if self.contains(id) {
            return;
        }
        self.turn += 1;
        let producer = self.producers.entry(id.producer).or_default();
        producer.last_turn = self.turn;
        let ranges = &mut producer.ranges;
        let number = id.sequence;
        let before = ranges.len();
        let at = ranges.partition_point(|range| range.0 <= number);
        let extends_last = at > 0 && ranges[at - 1].1.checked_add(1) == Some(number);
        let extends_next = at < ranges.len() && number.checked_add(1) == Some(ranges[at].0);
        match (extends_last, extends_next) {
            (true, true) => ranges[at - 1].1 = ranges.remove(at).1,
            (true, false) => ranges[at - 1].1 = number,
            (false, true) => ranges[at].0 = number,
            (false, false) => ranges.insert(at, (number, number)),
        }
        self.ranges = self.ranges + ranges.len() - before;
        if self.ranges > RANGES_MAX {
            self.forget_oldest();
        }
    }

    /// Drops a quarter of the ranges: from the longest silent producers first, and each producer's lowest first.
    fn forget_oldest(&mut self) {
        self.has_forgotten = true;
        let mut oldest: Vec<(u64, u64)> =
            self.producers.iter().map(|(id, producer)| (producer.last_turn, *id)).collect();
        oldest.sort_unstable();
        let mut excess = self.ranges - RANGES_MAX / 4 * 3;
        for (_, id) in oldest {
            let Some(producer) = self.producers.get_mut(&id).filter(|_| excess > 0) else { break };
            let dropped = producer.ranges.len().min(excess);
            producer.ranges.drain(..dropped);
            excess -= dropped;
            self.ranges -= dropped;
            if producer.ranges.is_empty() {
                self.producers.remove(&id);
            }
        }
    }

    /// The ranges of each producer. The one that has been silent for longest comes first.
    pub(super) fn producers(&self) -> Vec<(u64, &[Range])> {
        let mut all: Vec<_> = self.producers.iter().collect();
        all.sort_by_key(|(_, producer)| producer.last_turn);
        all.into_iter().map(|(id, producer)| (*id, &*producer.ranges)).collect()
    }

    /// Adds a producer with its ranges. Returns false if they are not sorted, or too many.
    pub(super) fn add_producer(&mut self, id: u64, ranges: Vec<Range>) -> bool {
        let is_sorted = ranges.iter().all(|range| range.0 <= range.1)
            && ranges.windows(2).all(|pair| pair[0].1.checked_add(1).is_some_and(|next| next < pair[1].0));
        self.ranges += ranges.len();
        self.turn += 1;
        let producer = Producer { ranges, last_turn: self.turn };
        let is_new = !producer.ranges.is_empty() && self.producers.insert(id, producer).is_none();
        is_sorted && is_new && self.ranges <= RANGES_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn id(producer: u64, sequence: u64) -> RecordId {
        RecordId { producer, sequence }
    }

    #[test]
    fn late_record_is_not_taken_for_a_repeat() {
        let mut seen = SeenRecords::default();
        seen.insert(id(1, 5));
        assert!(!seen.contains(id(1, 4)) && !seen.contains(id(2, 5)));
        seen.insert(id(1, 4));
        seen.insert(id(1, 6));
        assert_eq!(seen.producers(), [(1, &[(4, 6)][..])]);
    }

    #[test]
    fn producers_that_are_silent_for_longest_are_forgotten_first() {
        let mut seen = SeenRecords::default();
        seen.insert(id(7, 1));
        for producer in 100..100 + RANGES_MAX as u64 {
            seen.insert(id(producer, 1));
            seen.insert(id(8, producer * 2));
        }
        assert!(seen.has_forgotten && seen.ranges <= RANGES_MAX);
        assert!(!seen.contains(id(7, 1)) && seen.contains(id(99 + RANGES_MAX as u64, 1)));
        assert_eq!(seen.ranges, seen.producers().iter().map(|(_, ranges)| ranges.len()).sum::<usize>());
    }

    proptest! {
        #[test]
        fn ranges_are_a_set_of_numbers(numbers in prop::collection::vec(0u64..60, 0..100)) {
            let (mut seen, mut set) = (SeenRecords::default(), BTreeSet::new());
            for number in numbers {
                prop_assert_eq!(seen.contains(id(1, number)), !set.insert(number));
                seen.insert(id(1, number));
            }
            prop_assert!((0..60).all(|number| seen.contains(id(1, number)) == set.contains(&number)));
            let mut read = SeenRecords::default();
            for (producer, ranges) in seen.producers() {
                prop_assert!(read.add_producer(producer, ranges.to_vec()));
            }
            prop_assert_eq!(read.producers(), seen.producers());
        }
    }
}
