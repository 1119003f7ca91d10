//! Caches directories briefly, so that programs that create or look up many files in one directory don't wait for a
//! master each time.
//!
//! Cached data is less than [`FRESH`] old. A change through this mount invalidates the masters' earlier answers about
//! the changed entry.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use gfs_client::{Attributes, EntryId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::caches::timeouts::{FRESH, MISSING};

/// Maximum number of directories to remember.
const DIRECTORIES_MAX: usize = 512;
/// Maximum number of names to fetch and remember of one directory.
pub(crate) const NAMES_MAX: usize = 1000;
/// Maximum number of directories whose names are remembered.
const LISTED_MAX: usize = 16;
/// After this number of lookups in one directory within [`FRESH`], its names are fetched.
const LOOKS: u32 = 4;
/// Each directory with that many lookups earns two early listings, up to this number. The next directories are then listed at their
/// first lookup, because a program seems to be walking a tree.
const EARLY_LISTINGS_MAX: u32 = 32;
/// The records of this mount's changes are pruned of expired ones when there are more than this number.
const CHANGES: usize = 10_000;

#[derive(Debug)]
pub(crate) enum CachedLookup {
    /// There was no such name when the directory was listed, less than a second ago. Another host may have made it since.
    Missing,
    /// The entry with this name. The attributes can be used for the given time.
    Found(Box<Attributes>, Duration),
    /// Nothing is known about this name: ask a master.
    Ask,
    /// Fetch the names of the directory, and pass them to [`DirectoryCache::finish_listing`] with this time.
    List(Instant),
}

/// The remembered directories. The lock is held briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct DirectoryCache(Mutex<CachedDirectories>);

#[derive(Debug, Default)]
struct CachedDirectories {
    directories: BTreeMap<EntryId, CachedDirectory>,
    /// When this mount last changed an entry, or the names in a directory.
    changed: BTreeMap<EntryId, Instant>,
    /// For each name that this mount has changed: when, and which entry has the name now, if known.
    renamed: BTreeMap<(EntryId, String), (Instant, Option<EntryId>)>,
    /// When `changed` and `renamed` have more entries than this, the old ones are removed.
    enough: usize,
    /// Answers to questions from before this time are not cached.
    distrusted: Option<Instant>,
    /// How many directories may be listed at their first lookup, and when the last of these listings was earned.
    early_listings: Option<(u32, Instant)>,
}

#[derive(Debug)]
struct CachedDirectory {
    attributes: Option<CachedAttributes>,
    names: Option<CachedNames>,
    /// Number of lookups since `counted`.
    looks: u32,
    counted: Instant,
}

#[derive(Debug)]
struct CachedAttributes {
    attributes: Attributes,
    /// When a master was asked.
    asked: Instant,
    /// The attributes include all changes through this mount until this time.
    covers: Instant,
}

#[derive(Debug)]
struct CachedNames {
    /// When a master was asked.
    asked: Instant,
    /// The listing has all names that existed at this time. If the directory has been delegated since then or
    /// earlier, no other host can have added a name.
    current: Instant,
    /// `None` while the answer is awaited.
    entries: Option<BTreeMap<String, Attributes>>,
    /// The last name in `entries`, if the directory has more names.
    end: Option<String>,
}

impl DirectoryCache {
    /// Remembers the attributes of a directory. `asked` is the time before the master was asked.
    pub(crate) fn cache_attributes(&self, attributes: &Attributes, asked: Instant) {
        if attributes.is_directory() {
            let seen = CachedAttributes { attributes: attributes.clone(), asked, covers: asked };
            let mut state = self.0.lock();
            if state.distrusted < Some(asked) {
                state.directory_mut(attributes.id, asked).attributes = Some(seen);
            }
        }
    }
    /// Forgets all answers of the masters, also those that are under way.
    pub(crate) fn distrust_answers_before(&self, now: Instant) {
        let mut state = self.0.lock();
        state.directories.clear();
        state.renamed.values_mut().for_each(|(_, entry)| *entry = None);
        state.distrusted = Some(now);
    }
    /// The attributes of a directory, and how long they can still be used.
    pub(crate) fn attributes(&self, id: EntryId, now: Instant) -> Option<(Attributes, Duration)> {
        let state = self.0.lock();
        let seen = state.directories.get(&id)?.attributes.as_ref()?;
        let is_current = state.changed.get(&id).is_none_or(|changed| *changed <= seen.covers);
        Some((seen.attributes.clone(), time_left_valid(seen.asked, now).filter(|_| is_current)?))
    }

    /// Looks up a name, and counts the lookup. After many lookups, tells the caller to list the directory.
    pub(crate) fn look_up(&self, directory: EntryId, name: &str, now: Instant) -> CachedLookup {
        let mut state = self.0.lock();
        let found = state.directory_mut(directory, now);
        let mut is_busy = false;
        let counted = now.saturating_duration_since(found.counted);
        if counted >= FRESH {
            is_busy = found.looks >= LOOKS && counted < 2 * FRESH;
            (found.looks, found.counted) = (0, now);
        }
        found.looks += 1;
        let is_listed = found.names.as_ref().is_some_and(|names| time_left_valid(names.asked, now).is_some());
        let looks = found.looks;
        if looks == LOOKS + 1 {
            state.early_listings = Some(((state.early_listings_left(now) + 2).min(EARLY_LISTINGS_MAX), now));
        }
        if is_listed {
            return state.look_up(directory, name, now);
        }
        if !is_busy && looks <= LOOKS && !(looks == 1 && state.take_early_listing(now)) {
            return CachedLookup::Ask;
        }
        state.begin_listing(directory, now);
        CachedLookup::List(now)
    }
    /// Call this before fetching a listing. Pass the result and the same time to [`DirectoryCache::finish_listing`].
    pub(crate) fn begin_listing(&self, directory: EntryId, now: Instant) {
        self.0.lock().begin_listing(directory, now);
    }
    /// Remembers the first names of a directory.
    pub(crate) fn finish_listing(&self, directory: EntryId, asked: Instant, entries: Vec<Attributes>) {
        let mut state = self.0.lock();
        let names = state.directories.get_mut(&directory).and_then(|directory| directory.names.as_mut());
        if let Some(names) = names.filter(|names| names.asked == asked) {
            names.end = entries.last().filter(|_| entries.len() >= NAMES_MAX).map(|entry| entry.name.clone());
            names.entries = Some(entries.into_iter().map(|entry| (entry.name.clone(), entry)).collect());
        }
    }
    /// The entry that has a name: `Some(None)` if there is no such name, `None` if that is not known.
    pub(crate) fn entry_with_name(
        &self,
        (directory, name): (EntryId, &str),
        now: Instant,
    ) -> Option<Option<EntryId>> {
        let state = self.0.lock();
        match state.renamed.get(&(directory, name.to_owned())) {
            Some((at, Some(id))) if time_left_valid(*at, now).is_some() => Some(Some(*id)),
            Some(_) | None => match state.look_up(directory, name, now) {
                CachedLookup::Missing => Some(None),
                CachedLookup::Found(entry, _) => Some(Some(entry.id)),
                CachedLookup::Ask | CachedLookup::List(_) => None,
            },
        }
    }

    /// Notes that a directory was empty when it was delegated to this mount. `asked` is the time before the master was
    /// asked.
    pub(crate) fn record_empty_delegation(&self, directory: EntryId, asked: Instant, delegated: Instant) {
        let names = CachedNames { asked, current: delegated, entries: Some(BTreeMap::new()), end: None };
        self.0.lock().directory_mut(directory, asked).names = Some(names);
    }
    /// Whether a name certainly doesn't exist in a directory that was delegated to this mount at the time `delegated`.
    pub(crate) fn is_free(
        &self,
        (directory, name): (EntryId, &str),
        delegated: Instant,
        now: Instant,
    ) -> bool {
        let state = self.0.lock();
        let names = state.directories.get(&directory).and_then(|directory| directory.names.as_ref());
        names.is_some_and(|names| names.current >= delegated)
            && matches!(state.look_up(directory, name, now), CachedLookup::Missing)
    }

    /// Notes that this mount has made an entry. `asked` is the time before the master was asked.
    pub(crate) fn record_creation(
        &self,
        (directory, name): (EntryId, &str),
        entry: &Attributes,
        asked: Instant,
    ) {
        let now = Instant::now();
        let mut state = self.0.lock();
        let before = state.changed.get(&directory).copied();
        state.record_name_change((directory, name), Some(entry.id), now);
        if !entry.is_directory() {
            state.update_times_for_new_file(directory, before, now, Some(entry.created));
        } else if state.distrusted < Some(asked) {
            let seen = CachedAttributes { attributes: entry.clone(), asked, covers: now };
            let names = CachedNames { asked, current: asked, entries: Some(BTreeMap::new()), end: None };
            let made = state.directory_mut(entry.id, now);
            (made.attributes, made.names) = (Some(seen), Some(names));
        }
    }
    /// Notes that this mount has made a file that the masters don't know yet. The times of the directory change only when
    /// the masters know the file.
    pub(crate) fn record_unannounced(&self, (directory, name): (EntryId, &str), file: EntryId) {
        let now = Instant::now();
        let mut state = self.0.lock();
        let before = state.changed.get(&directory).copied();
        state.record_name_change((directory, name), Some(file), now);
        state.update_times_for_new_file(directory, before, now, None);
    }
    /// Notes that this mount has changed a name in a directory. `entry` is the one that has the name now, if it is
    /// known.
    pub(crate) fn record_name_change(&self, at: (EntryId, &str), entry: Option<EntryId>) {
        self.0.lock().record_name_change(at, entry, Instant::now());
    }
    /// Notes that this mount has removed or replaced a directory: its own attributes have changed, too.
    pub(crate) fn forget_directory_attributes(&self, (parent, name): (EntryId, &str)) {
        // Attributes fetched by id have an empty name, so they may belong to this directory: drop them too.
        let is_it = |seen: &CachedAttributes| {
            let Attributes { parent: found, name: known, .. } = &seen.attributes;
            *found == Some(parent) && (known.is_empty() || known == name)
        };
        for directory in self.0.lock().directories.values_mut() {
            directory.attributes.take_if(|seen| is_it(seen));
        }
    }
    /// Whether this mount may have changed one of these entries, or the names in it, since a master was asked.
    pub(crate) fn has_changed_any(&self, mut entries: impl Iterator<Item = EntryId>, asked: Instant) -> bool {
        let state = self.0.lock();
        state.distrusted >= Some(asked)
            || entries.any(|id| state.changed.get(&id).is_some_and(|changed| *changed >= asked))
    }

    /// Notes that this mount has changed the attributes of an entry.
    pub(crate) fn record_change(&self, id: EntryId) {
        self.0.lock().record_change(id, Instant::now());
    }
}

impl CachedDirectories {
    fn early_listings_left(&self, now: Instant) -> u32 {
        let earned = self.early_listings.filter(|(_, earned)| now.saturating_duration_since(*earned) < FRESH);
        earned.map_or(0, |(left, _)| left)
    }

    fn take_early_listing(&mut self, now: Instant) -> bool {
        let left = self.early_listings_left(now);
        self.early_listings = self.early_listings.map(|(_, earned)| (left.saturating_sub(1), earned));
        left > 0
    }

    fn begin_listing(&mut self, directory: EntryId, now: Instant) {
        let names = CachedNames { asked: now, current: now, entries: None, end: None };
        self.directory_mut(directory, now).names = Some(names);
        self.evict_oldest_listing();
    }
    /// Finds or inserts a directory. Evicts the oldest one if the cache is full.
    fn directory_mut(&mut self, id: EntryId, now: Instant) -> &mut CachedDirectory {
        if self.directories.len() >= DIRECTORIES_MAX && !self.directories.contains_key(&id) {
            let oldest = self.directories.iter().min_by_key(|(_, directory)| directory.counted);
            if let Some(oldest) = oldest.map(|(id, _)| *id) {
                self.directories.remove(&oldest);
            }
        }
        let new = || CachedDirectory { attributes: None, names: None, looks: 0, counted: now };
        self.directories.entry(id).or_insert_with(new)
    }
    /// Drops the oldest cached listing if more than `LISTED_MAX` are cached. Listings of empty directories don't count.
    fn evict_oldest_listing(&mut self) {
        let is_long = |names: &&CachedNames| names.entries.as_ref().is_none_or(|entries| !entries.is_empty());
        let listed = || {
            let names = |directory: &CachedDirectory| {
                directory.names.as_ref().filter(is_long).map(|names| names.asked)
            };
            self.directories.iter().filter_map(move |(id, directory)| Some((names(directory)?, *id)))
        };
        if listed().count() > LISTED_MAX
            && let Some((_, oldest)) = listed().min()
            && let Some(directory) = self.directories.get_mut(&oldest)
        {
            directory.names = None;
        }
    }

    fn look_up(&self, directory: EntryId, name: &str, now: Instant) -> CachedLookup {
        let names = self.directories.get(&directory).and_then(|directory| directory.names.as_ref());
        let Some(names) = names else { return CachedLookup::Ask };
        let (Some(entries), Some(left)) = (&names.entries, time_left_valid(names.asked, now)) else {
            return CachedLookup::Ask;
        };
        let renamed = self.renamed.get(&(directory, name.to_owned()));
        if renamed.is_some_and(|(at, _)| *at >= names.asked)
            || names.end.as_ref().is_some_and(|end| name > end.as_str())
        {
            return CachedLookup::Ask;
        }
        let Some(entry) = entries.get(name) else { return CachedLookup::Missing };
        // Don't trust the listing for a file with several hard links: it may have changed through another link.
        let is_sure =
            entry.is_directory() || (entry.links == 1 && (entry.length.is_some() || !entry.is_file()));
        let is_changed = self.changed.get(&entry.id).is_some_and(|changed| *changed >= names.asked);
        if is_sure && !is_changed {
            CachedLookup::Found(Box::new(entry.clone()), left)
        } else {
            CachedLookup::Ask
        }
    }

    /// Updates a cached directory's times for a file that this mount created at `made`. `before` is the time of
    /// the mount's previous change there: cached attributes that lack it are left outdated.
    fn update_times_for_new_file(
        &mut self,
        directory: EntryId,
        before: Option<Instant>,
        now: Instant,
        made: Option<SystemTime>,
    ) {
        let seen = self.directories.get_mut(&directory).and_then(|found| found.attributes.as_mut());
        let Some(seen) = seen.filter(|seen| before.is_none_or(|before| before <= seen.covers)) else {
            return;
        };
        let parent = &mut seen.attributes;
        parent.modified = made.map_or(parent.modified, |made| parent.modified.max(made));
        parent.changed = made.map_or(parent.changed, |made| parent.changed.max(made));
        seen.covers = now;
    }
    fn record_name_change(
        &mut self,
        (directory, name): (EntryId, &str),
        entry: Option<EntryId>,
        now: Instant,
    ) {
        self.record_change(directory, now);
        self.renamed.insert((directory, name.to_owned()), (now, entry));
    }
    fn record_change(&mut self, id: EntryId, now: Instant) {
        self.changed.insert(id, now);
        if self.changed.len() + self.renamed.len() > self.enough {
            // Drop changes older than `FRESH`: the cached answers that they invalidate have expired anyway.
            self.changed.retain(|_, at| now.duration_since(*at) < FRESH);
            self.renamed.retain(|_, (at, _)| now.duration_since(*at) < FRESH);
            self.enough = CHANGES + 2 * (self.changed.len() + self.renamed.len());
        }
    }
}

/// How much longer an answer requested at `asked` may be cached; `None` if less than 100 ms (`MISSING`) are left.
fn time_left_valid(asked: Instant, now: Instant) -> Option<Duration> {
    FRESH.checked_sub(now.saturating_duration_since(asked)).filter(|left| *left >= MISSING)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes `lookups` lookups in a directory, and returns which of them, counted from 1, caused a listing.
    fn listed_at(cache: &DirectoryCache, directory: u64, lookups: u32, now: Instant) -> Option<u32> {
        let is_listing =
            |_: &u32| matches!(cache.look_up(EntryId::from_raw(directory), "a", now), CachedLookup::List(_));
        (1..=lookups).filter(is_listing).min()
    }

    #[test]
    fn walk_of_a_tree_lists_directories_at_their_first_lookup() {
        let (cache, now) = (DirectoryCache::default(), Instant::now());
        let walked: Vec<_> = (1..=4).map(|directory| listed_at(&cache, directory, 10, now)).collect();
        assert_eq!(walked, [Some(LOOKS + 1), Some(1), Some(1), Some(1)]);
        assert_eq!(listed_at(&cache, 5, 1, now + FRESH), None, "the walk has ended");
    }

    #[test]
    fn single_lookups_soon_list_nothing() {
        let (cache, now) = (DirectoryCache::default(), Instant::now());
        listed_at(&cache, 1, 1000, now);
        assert_eq!((2..100).filter_map(|directory| listed_at(&cache, directory, 1, now)).count(), 2);
    }
}
