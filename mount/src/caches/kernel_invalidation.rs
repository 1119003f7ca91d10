//! Tells the kernel that attributes or pages which it remembers are outdated.
//!
//! The kernel uses attributes for up to a second ([`FRESH`]). If another host has changed the file since, a program that opens
//! the file would read the new content up to the old length.
//!
//! A *notice* is a FUSE invalidation message. It has a side effect: the kernel discards the replies to pending
//! attribute requests for the file, and the waiting programs use the old length. So the mount sends one notice
//! per change, and only while the kernel may still have wrong attributes cached.
//!
//! [`FRESH`]: crate::caches::timeouts::FRESH

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::OnceLock;
use std::time::Duration;

use fuser::{FileAttr, INodeNo, Notifier};
use gfs_proto::cache::BoundedCache;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of inodes whose last reported attributes are remembered: more than can be reported within their TTL.
const ANSWERS_MAX: usize = 100_000;
/// The kernel applies an answer only when the calling program runs again. On a busy machine that can take this long.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(250);

/// Tracks the attributes that the kernel has cached, and invalidates them.
#[derive(Debug, Default)]
pub(crate) struct KernelCacheInvalidator {
    /// Missing until the file system is mounted.
    notifier: OnceLock<Notifier>,
    /// Locked briefly, never across `.await`.
    answers: Mutex<BoundedCache<INodeNo, SentAttributes, ANSWERS_MAX>>,
}

/// The attributes of one entry that were sent to the kernel since its cache was last invalidated.
#[derive(Clone, Copy, Debug)]
struct SentAttributes {
    /// Checksum of the last attributes.
    checksum: u64,
    /// The length in the last attributes.
    length: u64,
    /// Until when the kernel may use the last attributes.
    last_until: Instant,
    /// Until when the kernel may still use earlier attributes that differ from the last ones.
    earlier_until: Option<Instant>,
}

impl SentAttributes {
    /// Until when the kernel may use attributes that don't have this checksum.
    fn different_until(&self, checksum: u64) -> Option<Instant> {
        self.earlier_until.max((self.checksum != checksum).then_some(self.last_until))
    }
}

impl KernelCacheInvalidator {
    pub(crate) fn set_notifier(&self, notifier: Notifier) {
        if self.notifier.set(notifier).is_err() {
            tracing::debug!("notices go to the first mount of this tree");
        }
    }

    /// Remembers that the kernel gets these attributes, and may use them for the time `valid_for`.
    pub(crate) fn record_answer(&self, attributes: &FileAttr, valid_for: Duration) {
        let checksum = checksum(attributes);
        let until = Instant::now() + valid_for + DELAY_MAX;
        let mut answers = self.answers.lock();
        let before = answers.peek(&attributes.ino).copied();
        let same = before.filter(|before| before.checksum == checksum);
        let last_until = same.map_or(until, |same| same.last_until.max(until));
        let earlier_until = before.and_then(|before| before.different_until(checksum));
        answers.insert(
            attributes.ino,
            SentAttributes { checksum, length: attributes.size, last_until, earlier_until },
        );
    }
    /// The length of a file in the last answer to the kernel.
    pub(crate) fn last_answered_length(&self, inode: INodeNo) -> Option<u64> {
        self.answers.lock().peek(&inode).map(|answers| answers.length)
    }
    /// Invalidates the kernel's cached attributes if they may differ from these. Doesn't block, so it can be called
    /// just before an answer. Returns whether a notice was sent.
    pub(crate) fn invalidate_if_different(&self, attributes: &FileAttr) -> bool {
        // Hold the lock while invalidating, so that a concurrent `open` can't return before that is done.
        let mut answers = self.answers.lock();
        let until =
            answers.peek(&attributes.ino).and_then(|known| known.different_until(checksum(attributes)));
        let is_different = until.is_some_and(|until| until > Instant::now());
        if is_different {
            answers.remove(&attributes.ino);
            // A negative offset invalidates only the attributes, not the cached pages.
            self.send(attributes.ino, -1);
        }
        is_different
    }
    /// Makes the kernel drop the pages of a file. This blocks until all reads and writes of the file are answered,
    /// so a reply to the kernel that waits for this call could deadlock.
    pub(crate) fn drop_pages(&self, inode: INodeNo) {
        self.send(inode, 0);
    }
    pub(crate) fn drop_attributes(&self, inode: INodeNo) {
        self.send(inode, -1);
    }
    /// Makes the kernel ask before it uses a name again. False if it can't, as before Linux 6.2. This blocks until the calls that
    /// change the directory are answered.
    pub(crate) fn try_expire_name(&self, directory: INodeNo, name: &str) -> bool {
        let expired = self.notifier.get().map(|notifier| notifier.expire_entry(directory, name.as_ref()));
        expired.is_some_and(|expired| {
            expired.err().is_none_or(|error| error.kind() == std::io::ErrorKind::NotFound)
        })
    }
    fn send(&self, inode: INodeNo, offset: i64) {
        let Some(notifier) = self.notifier.get() else { return };
        if let Err(error) = notifier.inval_inode(inode, offset, 0) {
            tracing::debug!(%inode, %error, "can't tell the kernel of a change");
        }
    }
}

fn checksum(attributes: &FileAttr) -> u64 {
    let FileAttr { size, mtime, ctime, perm, nlink, uid, gid, .. } = attributes;
    let mut hasher = DefaultHasher::new();
    (size, mtime, ctime, perm, nlink, uid, gid).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attributes::conversion::placeholder_attributes;
    use crate::caches::timeouts::FRESH;

    fn of_length(size: u64) -> FileAttr {
        FileAttr { size, ..placeholder_attributes(INodeNo(7)) }
    }

    #[tokio::test(start_paused = true)]
    async fn one_change_takes_one_notice() {
        let notices = KernelCacheInvalidator::default();
        notices.record_answer(&of_length(1), FRESH);
        assert!(!notices.invalidate_if_different(&of_length(1)));
        assert!(notices.invalidate_if_different(&of_length(2)));
        assert!(!notices.invalidate_if_different(&of_length(2)));
        notices.record_answer(&of_length(2), Duration::ZERO);
        notices.record_answer(&of_length(2), FRESH);
        assert!(!notices.invalidate_if_different(&of_length(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_answer_counts_until_it_has_expired() {
        let notices = KernelCacheInvalidator::default();
        for (waited, is_noticed) in [(DELAY_MAX / 2, true), (DELAY_MAX, false)] {
            notices.record_answer(&of_length(1), Duration::ZERO);
            notices.record_answer(&of_length(2), FRESH);
            tokio::time::advance(waited).await;
            assert_eq!(notices.invalidate_if_different(&of_length(2)), is_noticed, "after {waited:?}");
        }
        tokio::time::advance(FRESH).await;
        assert!(!notices.invalidate_if_different(&of_length(3)), "the kernel asks again by itself");
    }
}
