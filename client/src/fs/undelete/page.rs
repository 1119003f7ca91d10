//! Picks a range of paths of limited size from deletions that arrive in any order.
//!
//! The trash is listed by expiry, so each page reads the whole listing.

use super::PATHS_MAX;
use super::deletions::{Deletion, Deletions};

pub(super) struct Page {
    /// All deletions of the paths from `first` on, and before `next`.
    pub(super) deletions: Deletions,
    first: String,
    /// The first path of the next page.
    pub(super) next: Option<String>,
    /// Number of deletions that are left for later pages.
    pub(super) later: u64,
    count: usize,
    size: usize,
}

impl Page {
    pub(super) fn new(first: String, size: usize) -> Self {
        Self { deletions: Deletions::new(), first, next: None, later: 0, count: 0, size }
    }

    pub(super) fn offer(&mut self, key: &str, deletion: Deletion) {
        if key < self.first.as_str() {
            return;
        }
        if self.next.as_deref().is_some_and(|next| key >= next) {
            self.later += 1;
            return;
        }
        let of_path = self.deletions.entry(key.to_owned()).or_insert_with(|| Vec::with_capacity(1));
        of_path.push(deletion);
        self.count += 1;
        // A path is never split. A journal can be deleted millions of times, and its oldest deletions don't matter.
        if of_path.len() > PATHS_MAX {
            of_path.sort_unstable_by_key(|it| (it.deleted_ms, it.deleted_in));
            of_path.drain(..PATHS_MAX / 2);
            self.count -= PATHS_MAX / 2;
        }
        while self.count > self.size
            && self.deletions.len() > 1
            && let Some((last, dropped)) = self.deletions.pop_last()
        {
            self.count -= dropped.len();
            self.later += dropped.len() as u64;
            self.next = Some(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::id::EntryId;

    use super::*;
    use crate::fs::undelete::deletions::Remains;

    #[test]
    fn pages_are_bounded_and_have_each_path_once() {
        let deletion = Deletion {
            remains: Remains::File,
            id: EntryId::from_raw(2),
            deleted_ms: 1,
            deleted_in: 1,
            created_ms: 0,
            modified_ms: 0,
        };
        for size in 1..10 {
            let (mut next, mut found) = (Some(String::new()), String::new());
            while let Some(first) = next {
                let mut page = Page::new(first, size);
                for key in ["d", "b", "e", "b", "a", "d", "c", "b"] {
                    page.offer(key, deletion);
                    assert!(page.deletions.len() == 1 || page.deletions.values().flatten().count() <= size);
                }
                found.extend(page.deletions.iter().map(|(key, all)| key.repeat(all.len())));
                assert_eq!(found.len() as u64 + page.later, 8);
                next = page.next;
            }
            assert_eq!(found, "abbbcdde");
        }
    }
}
