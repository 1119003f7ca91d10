//! Lists the entries of open directories.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, EntryId, Gfs};

use crate::errno::{KernelResult, into_errno};

/// Maximum number of names fetched at once.
const ENTRIES_MAX: usize = 1000;
/// A listing keeps every `KEPT`th name as a point to resume from.
const KEPT: u64 = 1000;
/// A listing remembers the hashes of at most this many returned names (8 MiB), to resume after a seek back.
/// Beyond them it resumes by counting names, and so can miss some if others were deleted meanwhile.
const HASHES_MAX: usize = 1 << 20;

/// A directory that a program lists. Attributes are fetched again for each answer, because old attributes could
/// overwrite newer ones in the kernel.
#[derive(Debug)]
pub(crate) struct OpenDirectory {
    pub(crate) id: EntryId,
    positions: tokio::sync::Mutex<NamePositions>,
}

impl OpenDirectory {
    pub(crate) fn new(id: EntryId) -> Self {
        Self { id, positions: tokio::sync::Mutex::default() }
    }

    /// Returns up to `count` entries from a `readdir` position on, and for each the position of the next entry.
    /// Position 0 restarts the listing.
    pub(crate) async fn read_from(
        &self,
        fs: &Gfs,
        position: u64,
        count: usize,
    ) -> KernelResult<(Vec<Attributes>, Vec<u64>)> {
        let mut positions = self.positions.lock().await;
        if position == 0 {
            *positions = NamePositions::default();
        }
        let ResumePoint { after, skipped, passed } = positions.resume_point(position);
        let count = count.clamp(1, ENTRIES_MAX);
        let page = skipped.saturating_add(passed.len()).saturating_add(count).min(ENTRIES_MAX);
        let entries: Vec<Attributes> = fs
            .list(self.id)
            .after(after)
            .page_size(u32::try_from(page).unwrap_or(0))
            .stream()
            .try_filter(|entry| std::future::ready(!passed.contains(&hash_of_name(&entry.name))))
            .enumerate()
            .filter_map(|(at, entry)| std::future::ready((at >= skipped || entry.is_err()).then_some(entry)))
            .take(count)
            .try_collect()
            .await
            .map_err(into_errno)?;
        let mut at = position;
        let mut behind = Vec::with_capacity(entries.len());
        for entry in &entries {
            at = positions.assign_position(at, &entry.name);
            behind.push(at);
        }
        Ok((entries, behind))
    }
}

/// Maps `readdir` positions to the names that were returned. A position is the number of names returned before it.
/// After a seek back, a name keeps its position even if other names were deleted.
#[derive(Debug, Default)]
struct NamePositions {
    /// For some positions, the last name returned before that position. A listing can resume after this name.
    before: BTreeMap<u64, String>,
    /// The hashes of the returned names, in their order.
    hashes: Vec<u64>,
}

/// Where to continue a listing.
#[derive(PartialEq, Eq, Debug)]
struct ResumePoint {
    after: String,
    /// How many more names after `after` to skip, besides those in `passed`.
    skipped: usize,
    /// Hashes of the names after `after` that were already returned, and are left out.
    passed: BTreeSet<u64>,
}

impl NamePositions {
    fn resume_point(&mut self, position: u64) -> ResumePoint {
        let start = self.before.range(..=position).next_back();
        let (known, after) = start.map(|(known, name)| (*known, name.clone())).unwrap_or_default();
        self.before.retain(|kept, _| kept % KEPT == 0 || *kept == position);
        let index = |position: u64| usize::try_from(position).unwrap_or(usize::MAX).min(self.hashes.len());
        let passed = self.hashes.get(index(known)..index(position)).unwrap_or_default();
        let skipped = usize::try_from(position - known).unwrap_or(usize::MAX) - passed.len();
        ResumePoint { after, skipped, passed: passed.iter().copied().collect() }
    }
    /// Records the name that follows `position`, and returns the position after that name.
    fn assign_position(&mut self, position: u64, name: &str) -> u64 {
        let hash = hash_of_name(name);
        let index = usize::try_from(position).unwrap_or(usize::MAX);
        let behind = self.hashes.get(index..).unwrap_or_default();
        let position = match behind.iter().take(ENTRIES_MAX).position(|known| *known == hash) {
            Some(passed) => position + passed as u64 + 1,
            None if behind.is_empty() => {
                // After a seek beyond the returned names, don't store the hash: it would land at the wrong index.
                if index == self.hashes.len() && index < HASHES_MAX {
                    self.hashes.push(hash);
                }
                position + 1
            }
            // The name was created after the listing first passed this place. It gets no position of its own.
            None => position,
        };
        self.before.insert(position, name.to_owned());
        position
    }
}

fn hash_of_name(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads names in order from a position on, as [`OpenDirectory::read_from`] does. Returns them with their positions.
    fn read(
        positions: &mut NamePositions,
        names: &BTreeSet<String>,
        position: u64,
        count: usize,
    ) -> Vec<(String, u64)> {
        let ResumePoint { after, skipped, passed } = positions.resume_point(position);
        let rest = names.iter().filter(|name| **name > after);
        let next = rest.filter(|name| !passed.contains(&hash_of_name(name))).skip(skipped).take(count);
        let mut at = position;
        let mut place = |name: &String| {
            at = positions.assign_position(at, name);
            (name.clone(), at)
        };
        next.map(&mut place).collect()
    }

    #[test]
    fn names_keep_their_positions_when_others_are_deleted() {
        let mut names: BTreeSet<String> = (0..2500).map(|number| format!("{number:04}")).collect();
        let mut positions = NamePositions::default();
        let mut all = Vec::new();
        let mut position = 0;
        while position < 2500 {
            all.extend(read(&mut positions, &names, position, 100));
            position = all.last().unwrap().1;
        }
        assert_eq!(all.len(), 2500);
        for gone in ["0040", "0041", "1200", "2100"] {
            names.remove(gone);
        }
        names.insert("0150-new".to_owned());
        for place in [102, 1999, 1201, 7, 300] {
            let (name, _) = &all[place];
            let found = read(&mut positions, &names, place as u64, 50);
            let first = found.iter().find(|(name, _)| !name.ends_with("new"));
            assert_eq!(first, Some(&(name.clone(), place as u64 + 1)), "{place}");
            let known: BTreeSet<_> = all.iter().collect();
            assert!(found.iter().all(|place| place.0.ends_with("new") || known.contains(place)));
        }
    }

    #[test]
    fn positions_of_an_earlier_listing_hold_after_a_rewind() {
        let names: BTreeSet<String> = (0..4000).map(|number| format!("{number:04}")).collect();
        let mut positions = NamePositions::default();
        for position in [0, 3055, 12, 700, 30, 3999, 1000, 55] {
            let expected = (position..4000).take(20).map(|at| (format!("{at:04}"), at + 1));
            assert_eq!(read(&mut positions, &names, position, 20), expected.collect::<Vec<_>>());
        }
    }

    #[test]
    fn listing_ends_although_names_are_added_between_others() {
        let mut names: BTreeSet<String> = (0..20).map(|number| format!("{number:02}")).collect();
        let mut positions = NamePositions::default();
        read(&mut positions, &names, 0, 20);
        names.extend((0..5).map(|number| format!("10-{number}")));
        let mut position = 5;
        let mut found = Vec::new();
        loop {
            let next = read(&mut positions, &names, position, 2);
            let Some((_, last)) = next.last() else { break };
            position = *last;
            found.extend(next.into_iter().map(|(name, _)| name));
            assert!(found.len() <= 20, "{found:?}");
        }
        assert_eq!(found, names.into_iter().skip(5).collect::<Vec<_>>());
    }
}
