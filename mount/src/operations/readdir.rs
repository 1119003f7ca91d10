//! Lists the entries of open directories.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::iter::once;

use futures::{Stream, StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, EntryId, Gfs, Result};
use rustix::fs::Access as Wanted;
use tokio::time::Instant;

use super::tree::{KernelEntry, Tree};
use crate::caches::kernel_names::Caller;
use crate::caches::timeouts::MISSING;
use crate::errno::{KernelResult, into_errno};
use crate::open_files::visible_attributes::AttributeReport;

/// Maximum number of names fetched at once.
const ENTRIES_MAX: usize = 1000;
/// How many names are fetched when a directory is opened. Not every program lists it then.
const FIRST_ENTRIES: u16 = 64;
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
    /// For the first answer.
    first_page: parking_lot::Mutex<Option<FirstPage>>,
}

/// The first entries of a directory, which came with the check of its path.
#[derive(Debug)]
struct FirstPage {
    entries: Vec<Attributes>,
    asked: Instant,
}

impl OpenDirectory {
    /// Returns up to `count` entries from a `readdir` position on, each with the position of the next entry.
    /// Position 0 restarts the listing. The entries `known` for that position are not fetched again.
    async fn read_from(
        &self,
        fs: &Gfs,
        position: u64,
        count: usize,
        known: Option<Vec<Attributes>>,
    ) -> KernelResult<Vec<(Attributes, u64)>> {
        let is_all_known = known.as_ref().is_some_and(|known| known.len() < FIRST_ENTRIES.into());
        let list = |after, page: usize| {
            let known = known.unwrap_or_default();
            let after = known.last().map_or(after, |last| last.name.clone());
            let rest = fs.list(self.id).after(after).page_size(u32::try_from(page).unwrap_or(0)).stream();
            futures::stream::iter(known).map(Ok).chain(rest.take(if is_all_known { 0 } else { usize::MAX }))
        };
        let mut positions = self.positions.lock().await;
        positions.read(position, count, list, |entry: &Attributes| &entry.name).await.map_err(into_errno)
    }
}

/// Maps `readdir` positions to names. A position is the number of names that were fetched before it. The kernel may take only
/// a part of an answer, and programs may seek back: a name keeps its position even if other names were deleted.
#[derive(Debug, Default)]
struct NamePositions {
    /// For some positions, the last name before that position. A listing can resume after this name.
    before: BTreeMap<u64, String>,
    /// The hashes of the fetched names, in their order.
    hashes: Vec<u64>,
    /// The name with the last of these hashes.
    last_hashed: String,
    /// The position after the last answer, if the directory had no more names.
    end: Option<u64>,
}

/// Where to continue a listing.
#[derive(Debug)]
struct ResumePoint {
    after: String,
    /// How many more names after `after` to skip, besides those in `passed`.
    skipped: usize,
    /// Hashes of the names after `after` that were already returned, and are left out.
    passed: BTreeSet<u64>,
}

impl NamePositions {
    /// `list` streams the entries after a name, in the order of their names and in pages of the given size.
    async fn read<T, S: Stream<Item = Result<T>>>(
        &mut self,
        position: u64,
        count: usize,
        list: impl FnOnce(String, usize) -> S,
        name_of: fn(&T) -> &str,
    ) -> Result<Vec<(T, u64)>> {
        if position == 0 {
            *self = Self::default();
        }
        if self.end.take() == Some(position) {
            return Ok(Vec::new());
        }
        let ResumePoint { after, mut skipped, passed } = self.resume_point(position);
        let count = count.clamp(1, ENTRIES_MAX);
        let page = skipped.saturating_add(passed.len()).saturating_add(count).min(ENTRIES_MAX);
        let mut at = position;
        let mut place = |name: &str| {
            if passed.contains(&hash_of_name(name)) {
                return None;
            }
            if skipped > 0 && name > self.last_hashed.as_str() {
                skipped -= 1;
                return None;
            }
            at = self.assign_position(at, name)?;
            Some(at)
        };
        let placed = list(after, page)
            .try_filter_map(|entry| ready(Ok(place(name_of(&entry)).map(|next| (entry, next)))));
        let entries: Vec<(T, u64)> = placed.take(count).try_collect().await?;
        self.end = entries.last().filter(|_| entries.len() < count).map(|(_, next)| *next);
        Ok(entries)
    }
    fn resume_point(&mut self, position: u64) -> ResumePoint {
        if gfs_proto::fault::has_bug("listing") {
            *self = Self::default();
        }
        let start = self.before.range(..=position).next_back();
        let (known, after) = start.map(|(known, name)| (*known, name.clone())).unwrap_or_default();
        self.before.retain(|kept, _| kept % KEPT == 0 || *kept == position);
        let index = |position: u64| usize::try_from(position).unwrap_or(usize::MAX).min(self.hashes.len());
        let passed = self.hashes.get(index(known)..index(position)).unwrap_or_default();
        let skipped = usize::try_from(position - known).unwrap_or(usize::MAX) - passed.len();
        ResumePoint { after, skipped, passed: passed.iter().copied().collect() }
    }
    /// Records the name that follows `position`, and returns the position after that name. `None` if the name was made
    /// after the listing first passed this place: no position is left for it, and POSIX lets a listing leave it out.
    fn assign_position(&mut self, position: u64, name: &str) -> Option<u64> {
        let hash = hash_of_name(name);
        let hashed = self.hashes.len() as u64;
        let next = if name <= self.last_hashed.as_str() {
            let behind = self.hashes.get(usize::try_from(position).ok()?..)?;
            position + behind.iter().position(|known| *known == hash)? as u64 + 1
        } else {
            // After a seek beyond the fetched names, don't store the hash: it would land at the wrong index.
            if position <= hashed && self.hashes.len() < HASHES_MAX {
                self.hashes.push(hash);
                name.clone_into(&mut self.last_hashed);
            }
            position.max(hashed) + 1
        };
        self.before.insert(next, name.to_owned());
        Some(next)
    }
}

fn hash_of_name(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

impl Tree {
    pub(crate) async fn list(
        &self,
        listing: &OpenDirectory,
        position: u64,
        count: usize,
    ) -> KernelResult<impl Iterator<Item = (KernelEntry, u64)>> {
        self.files.announce_new_files(Some(listing.id)).await;
        // The kernel must not get older attributes than it has.
        let first_page = listing.first_page.lock().take().filter(|FirstPage { entries, asked }| {
            let ids = once(listing.id).chain(entries.iter().map(|entry| entry.id));
            position == 0 && asked.elapsed() < MISSING && !self.directory_cache().has_changed_any(ids, *asked)
        });
        let asked = first_page.as_ref().map_or_else(Instant::now, |page| page.asked);
        let known = first_page.map(|page| page.entries);
        let entries = listing.read_from(&self.fs, position, count, known).await?.into_iter();
        Ok(entries
            .map(move |(entry, next)| (self.report_to_kernel_entry(AttributeReport { entry, asked }), next)))
    }

    pub(crate) async fn open_directory(&self, caller: Caller, id: EntryId) -> KernelResult<OpenDirectory> {
        self.refuse_if_gone(caller, id, self.confirm_stand_in(id).await)?;
        let began = Instant::now();
        let first_page = self.list_by_cached_path(id, began).await;
        if first_page.is_none() {
            self.refuse_if_replaced(caller, id, began).await?;
        }
        if !self.rights.is_full() {
            self.rights.check(&self.attributes(id, true).await?.entry, Wanted::READ_OK)?;
        }
        Ok(OpenDirectory { id, positions: tokio::sync::Mutex::default(), first_page: first_page.into() })
    }

    /// Lists the path by which the kernel may have reached a directory without asking. `None` unless the entries show that the path
    /// still leads there.
    async fn list_by_cached_path(&self, id: EntryId, asked: Instant) -> Option<FirstPage> {
        let (start, path) = self.kernel_names.cached_path(id, asked)?;
        // A listing would wait for the volume, or lack the new files.
        if self.holds_silent_volume(id) || !self.files.shared.unannounced.files_in(Some(id)).is_empty() {
            return None;
        }
        let list = self.fs.list((start, path.as_str())).page_size(FIRST_ENTRIES.into());
        let entries: Vec<Attributes> = list.stream().take(FIRST_ENTRIES.into()).try_collect().await.ok()?;
        let is_it =
            !entries.is_empty() && entries.iter().all(|entry| entry.parent == Some(id) && entry.id != id);
        is_it.then_some(FirstPage { entries, asked })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use proptest::prelude::*;

    use super::*;

    /// Reads names in order from a position on. Returns them with their positions.
    fn read(
        positions: &mut NamePositions,
        names: &BTreeSet<String>,
        position: u64,
        count: usize,
    ) -> Vec<(String, u64)> {
        let list = |after: String, _| {
            futures::stream::iter(names.iter().filter(move |name| **name > after).cloned().map(Ok))
        };
        positions.read(position, count, list, String::as_str).now_or_never().unwrap().unwrap()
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
    fn names_follow_a_long_run_of_deleted_ones() {
        let mut names: BTreeSet<String> = (0..2500).map(|number| format!("{number:04}")).collect();
        let mut positions = NamePositions::default();
        for position in [0, 1000, 2000] {
            read(&mut positions, &names, position, 1000);
        }
        names.retain(|name| !("0010".."2400").contains(&name.as_str()));
        assert_eq!(read(&mut positions, &names, 10, 1), [("2400".to_owned(), 2401)]);
    }

    proptest! {
        /// In each step the kernel takes a part of an answer, and other programs make and delete names.
        #[test]
        fn lasting_names_are_listed_exactly_once(
            steps in prop::collection::vec((1..30_usize, 1..30_usize, prop::collection::vec(0..200_u32, 0..40)), 1..20)
        ) {
            let name = |number: u32| format!("{number:03}");
            let mut names: BTreeSet<String> = (0..200).step_by(2).map(name).collect();
            let mut lasting = names.clone();
            let mut positions = NamePositions::default();
            let (mut listed, mut position) = (Vec::new(), 0);
            for (count, taken, changed) in steps.into_iter().chain(std::iter::repeat((7, 5, Vec::new()))) {
                let answer = read(&mut positions, &names, position, count);
                if answer.is_empty() {
                    break;
                }
                for (name, next) in answer.into_iter().take(taken) {
                    prop_assert!(next > position);
                    listed.push(name);
                    position = next;
                }
                for changed in changed.into_iter().map(name) {
                    lasting.remove(&changed);
                    if !names.remove(&changed) {
                        names.insert(changed);
                    }
                }
            }
            prop_assert!(listed.is_sorted_by(|one, next| one < next));
            prop_assert!(lasting.iter().all(|name| listed.contains(name)));
        }
    }
}
