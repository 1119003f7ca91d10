//! The one bounded cache of gfs. When it is full, it drops the entry that was used least recently.
//!
//! Its order depends only on the calls, never on hashes, so the pure modules and the simulation may use it.

use std::borrow::Borrow;
use std::fmt;
use std::hash::Hash;

use foldhash::fast::RandomState;
use lru::LruCache;

/// Holds at most `LIMIT` entries, and takes memory only for those that it has.
// foldhash is faster than the standard hasher, and masters use this cache for every row that a command reads. `LIMIT` bounds the
// cost of hash collisions.
pub struct BoundedCache<K, V, const LIMIT: usize>(LruCache<K, V, RandomState>);

impl<K: Hash + Eq, V, const LIMIT: usize> Default for BoundedCache<K, V, LIMIT> {
    fn default() -> Self {
        Self(LruCache::unbounded_with_hasher(RandomState::default()))
    }
}

impl<K: Hash + Eq, V, const LIMIT: usize> fmt::Debug for BoundedCache<K, V, LIMIT> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BoundedCache({} of {LIMIT} entries)", self.len())
    }
}

impl<K: Hash + Eq, V, const LIMIT: usize> BoundedCache<K, V, LIMIT> {
    /// Counts as a use of the entry.
    pub fn get<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.0.get_mut(key)
    }

    /// Does not count as a use of the entry.
    pub fn peek<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.peek(key)
    }

    /// Returns the value that the key had before.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.make_room_for(&key);
        self.0.put(key, value)
    }

    pub fn get_or_insert_with(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        self.make_room_for(&key);
        self.0.get_or_insert_mut(key, make)
    }

    fn make_room_for(&mut self, key: &K) {
        if self.len() >= LIMIT && !self.0.contains(key) {
            self.remove_oldest();
        }
    }

    pub fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.0.pop(key)
    }

    pub fn remove_oldest(&mut self) -> Option<V> {
        self.0.pop_lru().map(|(_, value)| value)
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &V) -> bool) {
        self.0.retain(|key, value| keeps(key, value));
    }

    /// Also frees the memory.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// The least recently used entry comes first.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().rev()
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<K: Hash + Eq, V, const LIMIT: usize> Extend<(K, V)> for BoundedCache<K, V, LIMIT> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        entries.into_iter().for_each(|(key, value)| drop(self.insert(key, value)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_entries_are_forgotten() {
        let mut recent = BoundedCache::<u32, u32, 10>::default();
        for number in 0..35 {
            recent.insert(number, number);
            assert!((number.max(9) - 9..=number).all(|kept| recent.peek(&kept) == Some(&kept)));
        }
        assert_eq!((recent.peek(&15), recent.len()), (None, 10));
        recent.remove(&30);
        assert_eq!(recent.peek(&30), None);
    }

    #[test]
    fn entry_in_use_survives_a_flood_of_others() {
        let mut cache = BoundedCache::<u32, u32, 3>::default();
        for number in 0..100 {
            assert_eq!(*cache.get_or_insert_with(0, || number), 0);
            cache.insert(number + 1, number);
        }
        assert_eq!(cache.iter().map(|(key, _)| *key).collect::<Vec<_>>(), [99, 0, 100]);
    }
}
