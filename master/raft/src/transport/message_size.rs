//! Sizes the messages with entries to what a member's link carries in time. On a slow link, heartbeats queue behind a large
//! message. The member then counts as silent, and would get the same message again and again.

use std::time::Duration;

const BYTES_MIN: usize = 16 << 10;
/// More than the log gives out at a time.
const BYTES_MAX: usize = 4 << 20;
/// Messages double while full ones are answered within this time.
const QUICK: Duration = Duration::from_millis(400);
/// Up to this time they grow in small steps, because the delay may be that of the member's disk.
const SLOW: Duration = Duration::from_millis(800);

pub(super) struct MessageSize(usize);

impl Default for MessageSize {
    fn default() -> Self {
        Self(BYTES_MAX)
    }
}

impl MessageSize {
    /// How many of the entries with these sizes go into the next message, and their bytes. The first one always does.
    pub(super) fn fit(&self, sizes: impl Iterator<Item = usize>) -> (usize, usize) {
        let (mut count, mut bytes) = (0, 0);
        for size in sizes {
            if count > 0 && bytes + size > self.0 {
                break;
            }
            (count, bytes) = (count + 1, bytes + size);
        }
        (count, bytes)
    }

    pub(super) fn note_failure(&mut self, bytes: usize, took: Duration) {
        // A small message, or a member that is down, says nothing about the link's speed.
        if bytes > BYTES_MIN && took >= QUICK {
            self.0 = (bytes / 4).max(BYTES_MIN);
        }
    }

    pub(super) fn note_answer(&mut self, bytes: usize, took: Duration) {
        if took < SLOW {
            let next = if took < QUICK { 2 * bytes } else { bytes + bytes / 4 };
            self.0 = self.0.max(next).min(BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_catches_up_on_any_link() {
        let timeout = Duration::from_secs(2);
        for bytes_per_second in [20_000, 100_000, 900_000, 100_000_000] {
            let (mut size, mut left, mut failures) = (MessageSize::default(), 20_000, 0);
            while left > 0 && failures <= 4 {
                let (count, bytes) = size.fit(std::iter::repeat_n(1000, left.min(2000)));
                let took = Duration::from_micros(bytes as u64 * 1_000_000 / bytes_per_second);
                if took > timeout {
                    size.note_failure(bytes, timeout);
                    failures += 1;
                } else {
                    size.note_answer(bytes, took);
                    left -= count;
                }
            }
            assert_eq!(left, 0, "{bytes_per_second}");
        }
    }

    #[test]
    fn member_with_a_slow_disk_gets_large_messages() {
        let mut size = MessageSize::default();
        size.note_failure(BYTES_MAX, Duration::from_millis(1));
        assert_eq!(size.0, BYTES_MAX, "the member was down");
        size.note_failure(2 * BYTES_MIN, Duration::from_secs(2));
        (0..30).for_each(|_| size.note_answer(size.0, Duration::from_millis(600)));
        assert_eq!(size.0, BYTES_MAX);
    }
}
