//! The names that the kernel may use without asking, so that the mount can expire them when it gets a lock (decision 0051).

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use gfs_client::EntryId;
use tokio::time::Instant;

use crate::caches::kernel_invalidation::DELAY_MAX;

/// Maximum number of names. If there are more, a lock waits until the oldest ones have expired by themselves.
const NAMES_MAX: usize = 200_000;

#[derive(Debug, Default)]
pub(crate) struct SentNames {
    /// The oldest first.
    names: VecDeque<SentName>,
    /// Until when the kernel may use names that are not listed.
    unlisted_until: Option<Instant>,
    /// Until when the kernel gets no names to keep.
    uncached_until: Option<Instant>,
}

#[derive(Debug)]
struct SentName {
    directory: EntryId,
    name: Box<str>,
    until: Instant,
}

/// What the kernel may still use.
#[derive(Debug)]
pub(crate) struct NamesInUse {
    pub(crate) listed: BTreeSet<(EntryId, Box<str>)>,
    /// When all listed names have expired.
    pub(crate) listed_until: Option<Instant>,
    pub(crate) unlisted_until: Option<Instant>,
}

impl SentNames {
    /// Notes that the kernel gets a name, or learns that it is missing.
    pub(crate) fn record(&mut self, (directory, name): (EntryId, &str), valid: Duration) {
        if valid.is_zero() {
            return;
        }
        let now = Instant::now();
        while self.names.pop_front_if(|oldest| oldest.until <= now).is_some() {}
        if self.names.len() >= NAMES_MAX {
            self.unlisted_until = self.unlisted_until.max(self.names.pop_front().map(|oldest| oldest.until));
        }
        self.names.push_back(SentName { directory, name: name.into(), until: now + valid + DELAY_MAX });
    }

    /// How long the kernel may keep a name: at most `valid`.
    pub(crate) fn limit(&self, valid: Duration) -> Duration {
        if self.uncached_until.is_some_and(|until| Instant::now() < until) { Duration::ZERO } else { valid }
    }

    pub(crate) fn send_uncached_for(&mut self, time: Duration) {
        self.uncached_until = Some(Instant::now() + time);
    }

    /// Empties the list. The caller expires these names, or waits until they have expired.
    pub(crate) fn take(&mut self) -> NamesInUse {
        let now = Instant::now();
        let names = std::mem::take(&mut self.names).into_iter().filter(|name| name.until > now);
        let mut listed_until = None;
        let listed = names.map(|SentName { directory, name, until }| {
            listed_until = listed_until.max(Some(until));
            (directory, name)
        });
        NamesInUse { listed: listed.collect(), listed_until, unlisted_until: self.unlisted_until }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caches::timeouts::FRESH;

    #[tokio::test(start_paused = true)]
    async fn only_names_that_the_kernel_may_use_are_listed() {
        let mut names = SentNames::default();
        names.record((EntryId::ROOT, "old"), FRESH);
        tokio::time::advance(FRESH + DELAY_MAX).await;
        for (name, valid) in [("new", FRESH), ("uncached", Duration::ZERO), ("new", FRESH)] {
            names.record((EntryId::ROOT, name), valid);
        }
        let taken = names.take();
        assert_eq!((taken.listed, taken.unlisted_until), ([(EntryId::ROOT, "new".into())].into(), None));
        (0..=NAMES_MAX).for_each(|_| names.record((EntryId::ROOT, "many"), FRESH));
        assert_eq!(names.take().unlisted_until, Some(Instant::now() + FRESH + DELAY_MAX));
    }
}
