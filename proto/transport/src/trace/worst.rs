//! Keeps the slowest and the failed spans of the last hour.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

const KEPT_FOR: Duration = Duration::from_secs(3600);
/// Spans compete only with those of the same period, so that one bad minute does not hide the rest of the hour.
const PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of slow spans of one period, and again of failed ones: for one owner, and for all.
const OWN_MAX: usize = 64;
const ALL_MAX: usize = 4 * OWN_MAX;

#[derive(Debug)]
pub struct Worst<T>(VecDeque<Period<T>>);

#[derive(Debug)]
struct Period<T> {
    began: Instant,
    slow: Vec<Entry<T>>,
    failed: Vec<Entry<T>>,
}

#[derive(Debug)]
struct Entry<T> {
    owner: u64,
    added: Instant,
    slowness: u64,
    span: T,
}

impl<T> Default for Worst<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Worst<T> {
    /// Adds a span. If there is no room, the least slow one goes: one of the same owner, if that owner has its share.
    pub fn add(&mut self, owner: u64, slowness: u64, is_failed: bool, span: T) {
        let now = Instant::now();
        self.0.retain(|period| now.duration_since(period.began) < KEPT_FOR + PERIOD);
        if self.0.back().is_none_or(|period| now.duration_since(period.began) >= PERIOD) {
            self.0.push_back(Period { began: now, slow: Vec::new(), failed: Vec::new() });
        }
        let Some(period) = self.0.back_mut() else { return };
        let entries = if is_failed { &mut period.failed } else { &mut period.slow };
        entries.push(Entry { owner, added: now, slowness, span });
        let has_share = entries.iter().filter(|entry| entry.owner == owner).count() > OWN_MAX;
        if has_share || entries.len() > ALL_MAX {
            let rivals = entries.iter().enumerate().filter(|(_, entry)| !has_share || entry.owner == owner);
            if let Some((least, _)) = rivals.min_by_key(|(_, entry)| (entry.slowness, entry.added)) {
                entries.swap_remove(least);
            }
        }
    }

    /// The spans that were added within this time. Zero asks for all.
    pub fn within(&self, age: Duration) -> impl Iterator<Item = &T> {
        let (now, age) = (Instant::now(), if age.is_zero() { KEPT_FOR } else { age.min(KEPT_FOR) });
        let entries = self.0.iter().flat_map(|period| period.slow.iter().chain(&period.failed));
        entries.filter(move |entry| now.duration_since(entry.added) <= age).map(|entry| &entry.span)
    }
}
