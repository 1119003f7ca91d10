//! The replicas that a server may not serve. Many of them in a row, such as the orphans after a restore, are sent as a range.

use std::collections::BTreeMap;

use gfs_proto::id::ChunkHandle;

use super::server::Server;

/// Ranges are kept while a server has more denied replicas than this. Fewer make a short list.
const LISTED_MAX: usize = 4096;

/// The last handle of each range, by its first. They cover all denied replicas, and no other that was examined.
pub(super) type DeniedRanges = BTreeMap<ChunkHandle, ChunkHandle>;

/// What a heartbeat answer forbids.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Denials {
    pub(crate) handles: Vec<u64>,
    /// The first and the last handle of each.
    pub(crate) ranges: Vec<u64>,
}

fn next(handle: ChunkHandle) -> ChunkHandle {
    ChunkHandle::from_raw(handle.raw().saturating_add(1))
}

impl Server {
    pub(super) fn deny(&mut self, handle: ChunkHandle) {
        if !self.denied.insert(handle) {
            return;
        }
        if !self.denied_ranges.is_empty() {
            self.cover(handle);
        } else if self.denied.len() > LISTED_MAX {
            self.denied.clone().into_iter().for_each(|handle| self.cover(handle));
        }
    }

    pub(super) fn allow(&mut self, handle: ChunkHandle) {
        if self.denied.is_empty() && self.denied_ranges.is_empty() {
            return;
        }
        self.denied.remove(&handle);
        let Some((first, last)) = self.range_with(handle) else { return };
        self.denied_ranges.remove(&first);
        if first < handle {
            self.keep_range_if_needed(first, ChunkHandle::from_raw(handle.raw() - 1));
        }
        if handle < last {
            self.keep_range_if_needed(next(handle), last);
        }
    }

    /// For a replica that is gone. Its range need not be split.
    pub(super) fn forget_denial(&mut self, handle: ChunkHandle) {
        if self.denied.remove(&handle)
            && let Some((first, last)) = self.range_with(handle)
        {
            self.denied_ranges.remove(&first);
            self.keep_range_if_needed(first, last);
        }
    }

    fn range_with(&self, handle: ChunkHandle) -> Option<(ChunkHandle, ChunkHandle)> {
        self.denied_ranges
            .range(..=handle)
            .next_back()
            .map(|(first, last)| (*first, *last))
            .filter(|(_, last)| handle <= *last)
    }

    fn keep_range_if_needed(&mut self, first: ChunkHandle, last: ChunkHandle) {
        if self.denied.range(first..=last).next().is_some() {
            self.denied_ranges.insert(first, last);
        }
    }

    fn cover(&mut self, handle: ChunkHandle) {
        if self.range_with(handle).is_some() {
            return;
        }
        let has_none_between =
            |low, high| self.replicas.iter_from(next(low)).next().is_none_or(|(held, _)| held >= high);
        let below = self
            .denied_ranges
            .range(..handle)
            .next_back()
            .filter(|(_, last)| has_none_between(**last, handle));
        let first = below.map_or(handle, |(first, _)| *first);
        let above = self
            .denied_ranges
            .range(handle..)
            .next()
            .map(|(first, _)| *first)
            .filter(|first| has_none_between(handle, *first));
        let last = above.and_then(|first| self.denied_ranges.remove(&first)).unwrap_or(handle);
        self.denied_ranges.insert(first, last);
    }

    /// `None` if there would be more than `limit` numbers.
    pub(super) fn denials(&self, takes_ranges: bool, limit: usize) -> Option<Denials> {
        if takes_ranges && (1..self.denied.len() / 2).contains(&self.denied_ranges.len()) {
            let ranges = self.denied_ranges.iter().flat_map(|(first, last)| [first.raw(), last.raw()]);
            return (2 * self.denied_ranges.len() <= limit)
                .then(|| Denials { ranges: ranges.collect(), ..Denials::default() });
        }
        let handles = self.denied.iter().map(|handle| handle.raw());
        (self.denied.len() <= limit).then(|| Denials { handles: handles.collect(), ..Denials::default() })
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::random::{Random, SeededRandom};

    use super::*;
    use crate::cluster::server::ReportedReplica;

    #[test]
    fn ranges_deny_exactly_the_denied_replicas() {
        let (mut server, random) = (Server::default(), SeededRandom::new(1));
        for handle in (0..30_000).step_by(3).map(ChunkHandle::from_raw) {
            server.record_replica(handle, ReportedReplica::default());
            server.deny(handle);
        }
        assert_eq!(server.denials(true, 2).unwrap().ranges, [0, 29_997]);
        assert_eq!(server.denials(false, 9_999), None);
        for _ in 0..20_000 {
            let handle = ChunkHandle::from_raw(random.below(30_000));
            server.record_replica(handle, ReportedReplica::default());
            match random.below(8) {
                0 => server.allow(handle),
                1 | 2 => server.drop_replica(handle),
                _ => server.deny(handle),
            }
        }
        assert!(
            server
                .replicas
                .handles()
                .all(|handle| server.range_with(handle).is_some() == server.denied.contains(&handle))
        );
        server.denied.clone().into_iter().for_each(|handle| server.drop_replica(handle));
        assert!(server.denied_ranges.is_empty());
    }
}
