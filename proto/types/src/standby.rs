//! Where `gfs standby` keeps its copies, and what the leader reads there for its metrics.

use std::fmt;

use crate::time::UnixMs;

/// The directory with the copies, which only administrators can enter.
pub const DIRECTORY: &str = "/.gfs/standby";
/// The extended attribute of that directory with a [`Freshness`]. A promotion removes it.
pub const FRESHNESS_ATTRIBUTE: &str = "trusted.gfs.standby.freshness";

/// How old the last complete copy is, and may become. It is stored as two decimal numbers with a space between them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Freshness {
    /// The moment that the copy shows; 0 while a directory has no complete copy.
    pub taken: UnixMs,
    pub age_max_ms: u64,
}

impl Freshness {
    /// Ignores further words, which a later release may add.
    pub fn parse(stored: &[u8]) -> Option<Self> {
        let mut numbers = std::str::from_utf8(stored).ok()?.split(' ').map(|word| word.parse().ok());
        Some(Self { taken: UnixMs::from_raw(numbers.next()??), age_max_ms: numbers.next()?? })
    }
}

impl fmt::Display for Freshness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.taken.raw(), self.age_max_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freshness_encoding_is_stable() {
        let freshness = Freshness { taken: UnixMs::from_raw(17), age_max_ms: 300 };
        assert_eq!(freshness.to_string(), "17 300");
        let parse = |text: &str| Freshness::parse(text.as_bytes());
        assert_eq!(
            ["17 300", "17 300 x", "17", "", "a 1"].map(parse),
            [Some(freshness), Some(freshness), None, None, None]
        );
    }
}
