//! A map that forgets its oldest entries.

use std::collections::HashMap;
use std::hash::Hash;

/// Keeps the entries that were last inserted: at least `limit`, at most twice as many.
#[derive(Debug)]
pub(crate) struct RecentMap<K, V> {
    limit: usize,
    young: HashMap<K, V>,
    old: HashMap<K, V>,
}

impl<K: Hash + Eq, V> RecentMap<K, V> {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, young: HashMap::new(), old: HashMap::new() }
    }
    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.young.len() >= self.limit {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, value);
    }
    pub(crate) fn find(&self, key: &K) -> Option<&V> {
        self.young.get(key).or_else(|| self.old.get(key))
    }
    pub(crate) fn find_mut(&mut self, key: &K) -> Option<&mut V> {
        self.young.get_mut(key).or_else(|| self.old.get_mut(key))
    }
    pub(crate) fn remove(&mut self, key: &K) {
        self.young.remove(key);
        self.old.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_entries_are_forgotten() {
        let mut recent = RecentMap::new(10);
        for number in 0..35 {
            recent.insert(number, number);
            assert!((number.max(9) - 9..=number).all(|kept| recent.find(&kept) == Some(&kept)));
        }
        assert_eq!(recent.find(&15), None);
        recent.remove(&30);
        assert_eq!(recent.find(&30), None);
    }
}
