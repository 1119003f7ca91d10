//! The bounded table of sessions, which expire.

use std::time::Instant;

use parking_lot::Mutex;
use ring::digest::{Digest, SHA256, digest};

/// One user can fill only one such part of the table.
const PARTS: usize = 16;

struct Row<T> {
    /// A hash, so that the time of a lookup tells nothing about the secret.
    secret: Digest,
    user: String,
    ends: Instant,
    value: T,
}

pub(super) struct Sessions<T> {
    rows_max: usize,
    /// The oldest first.
    rows: Mutex<Vec<Row<T>>>,
}

impl<T: Clone> Sessions<T> {
    pub(super) fn new(rows_max: usize) -> Self {
        Self { rows_max, rows: Mutex::default() }
    }

    /// Returns false if the table is full. A user with too many rows loses the oldest one.
    #[must_use]
    pub(super) fn insert(&self, secret: &str, user: &str, ends: Instant, value: T) -> bool {
        let mut rows = self.rows.lock();
        if rows.iter().filter(|row| row.user == user).count() >= self.rows_max / PARTS
            && let Some(oldest) = rows.iter().position(|row| row.user == user)
        {
            rows.remove(oldest);
        }
        let has_room = rows.len() < self.rows_max;
        if has_room {
            rows.push(Row { secret: digest(&SHA256, secret.as_bytes()), user: user.to_owned(), ends, value });
        }
        has_room
    }

    pub(super) fn find(&self, secret: &str) -> Option<T> {
        let hash = digest(&SHA256, secret.as_bytes());
        self.rows.lock().iter().find(|row| row.secret.as_ref() == hash.as_ref()).map(|row| row.value.clone())
    }

    pub(super) fn matching(&self, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
        self.rows.lock().iter().map(|row| &row.value).filter(|value| is_wanted(value)).cloned().collect()
    }

    pub(super) fn remove(&self, has_ended: impl Fn(&T) -> bool) {
        self.rows.lock().retain(|row| !has_ended(&row.value));
    }

    pub(super) fn remove_expired(&self, now: Instant) {
        self.rows.lock().retain(|row| row.ends > now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn row_ends_at_its_time() {
        let (table, now) = (Sessions::new(2 * PARTS), Instant::now());
        assert!(
            table.insert("a", "ann", now, 1) && table.insert("b", "ann", now + Duration::from_secs(1), 2)
        );
        table.remove_expired(now);
        assert_eq!([table.find("a"), table.find("b")], [None, Some(2)]);
    }

    #[test]
    fn user_displaces_only_own_rows() {
        let (table, ends) = (Sessions::new(PARTS), Instant::now());
        for number in 0..PARTS {
            assert!(table.insert(&number.to_string(), &number.to_string(), ends, number));
        }
        assert!(!table.insert("late", "ann", ends, 0));
        assert!(table.insert("again", "1", ends, 7));
        assert_eq!(["0", "1", "again"].map(|secret| table.find(secret)), [Some(0), None, Some(7)]);
    }
}
