//! The version of an entry, for changes that must fail if the entry was modified meanwhile.

use std::fmt;
use std::str::FromStr;

use gfs_types::Error as Cause;
use gfs_types::id::EntryId;

use super::{Error, Result};
use crate::values::attributes::Attributes;
use crate::values::changes::Condition;

/// An entry and the state in which a program has seen it. Calls with `if_unchanged` fail with
/// [`Changed`](super::ErrorKind::Changed) if another entry is there, or if the content or an attribute has changed.
///
/// Its text form can be stored, or sent as an HTTP ETag.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Version {
    id: EntryId,
    change: u64,
}

impl Version {
    pub(super) fn condition(self) -> Result<Condition> {
        if self.change == 0 {
            // Older masters report the change counter as 0, and in a condition 0 would mean "any version".
            let what = "the masters are too old for conditional changes (those that require an entry to be unchanged): upgrade the masters";
            return Err(Cause::NotUpgraded { what: what.to_owned() }.into());
        }
        Ok(Condition(gfs_types::pb::Condition { id: self.id.raw(), change: self.change }))
    }
}

/// What a call expects of the entry that it changes.
#[derive(Clone, Copy, Debug)]
pub(super) enum ExpectedEntry {
    Id(EntryId),
    Version(Version),
}

impl ExpectedEntry {
    pub(super) fn condition(self) -> Result<Condition> {
        match self {
            Self::Id(id) => Ok(Condition::is(id)),
            Self::Version(seen) => seen.condition(),
        }
    }
}

impl Attributes {
    /// The version of the entry, for calls that depend on it.
    pub fn version(&self) -> Version {
        self.into()
    }
}

impl From<&Attributes> for Version {
    fn from(seen: &Attributes) -> Self {
        Self { id: seen.id, change: seen.change }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.id.raw(), self.change)
    }
}
impl FromStr for Version {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parsed = text.split_once('-').and_then(|(id, change)| {
            Some(Self { id: EntryId::from_raw(id.parse().ok()?), change: change.parse().ok()? })
        });
        parsed.ok_or_else(|| Error::invalid_input(format!("{text:?} is not a valid entry version")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::ErrorKind;

    #[test]
    fn version_is_stored_as_text() {
        let version = Version { id: EntryId::from_raw(7), change: 81 };
        assert_eq!((version.to_string().as_str(), "7-81".parse::<Version>().unwrap()), ("7-81", version));
        for text in ["", "7", "7-", "-1-2", "7-81-"] {
            assert_eq!(text.parse::<Version>().unwrap_err().kind(), ErrorKind::InvalidInput, "{text}");
        }
    }

    #[test]
    fn version_of_older_masters_is_no_condition() {
        let version = Version { id: EntryId::from_raw(7), change: 0 };
        assert_eq!(version.condition().unwrap_err().kind(), ErrorKind::Unsupported);
    }
}
