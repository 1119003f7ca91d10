//! The address of an existing or new entry: a path, an id, or a name in a directory.

use std::fmt;

use gfs_types::id::EntryId;
use gfs_types::path::FilePath;
use gfs_types::{Error, Result, pb};

use crate::values::attributes::Attributes;
use crate::values::entry::Entry;

/// The address of an existing or new entry. Calls take anything that can be turned into an `At`:
///
/// | given | means |
/// |---|---|
/// | `"/logs/today"` | the entry at this path |
/// | an [`EntryId`], an [`&Attributes`](Attributes) or an [`&Entry`](Entry) | this entry, even if it was moved |
/// | `(directory, "name")` with the [`EntryId`] of a directory | the name in this directory, even if the directory was moved |
///
/// If the last name of a path is a symbolic link, calls behave as in POSIX: `remove`, `rename`, `make` and `hard_link` act
/// on the link, all others on its target. An id, or a name in a directory, always means the entry itself, as FUSE mounts
/// need it. [`At::itself`] and [`At::followed`] override this.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct At {
    /// Where `path` starts; `None` for the root.
    base: Option<EntryId>,
    /// The path as the caller wrote it. It may be invalid until [`At::to_request_address`] checks it.
    path: String,
    /// Whether to follow a symbolic link; `None` if each call uses its default.
    follow: Option<bool>,
}

impl At {
    /// The same address, but a symbolic link at its end is not followed.
    #[must_use]
    pub fn itself(self) -> Self {
        Self { follow: Some(false), ..self }
    }
    /// The same address, but a symbolic link at its end is followed.
    #[must_use]
    pub fn followed(self) -> Self {
        Self { follow: Some(true), ..self }
    }

    /// The address for a request. `follows` says whether the call follows symbolic links by default.
    pub(crate) fn to_request_address(&self, follows: bool) -> Result<pb::Address> {
        let path = parse_path(&self.path)?.to_string();
        let base = self.base.map_or(0, EntryId::raw);
        Ok(pb::Address { base, path, follow: self.follow.unwrap_or(follows) })
    }

    /// Another name in the same directory. Fails if this address has no name.
    pub(crate) fn sibling(&self, name: &str) -> Result<Self> {
        let path = parse_path(&self.path)?;
        let (directory, _) = path.split().ok_or_else(|| Error::IsADirectory { path: self.to_string() })?;
        let path = directory.join(name).map_err(|reason| Error::bad_path(&self.path, reason))?;
        Ok(Self { base: self.base, path: path.to_string(), follow: self.follow })
    }

    /// The directory that contains the last name; `None` if the address has no name.
    pub(crate) fn directory(&self) -> Result<Option<Self>> {
        let path = parse_path(&self.path)?;
        Ok(path.split().map(|(directory, _)| Self { path: directory.to_string(), ..self.clone() }))
    }

    /// The path from the root, which older masters need; `None` if the address starts at an id.
    pub(crate) fn full_path(&self) -> Option<&str> {
        self.base.is_none().then_some(&self.path)
    }
    /// Whether the caller has asked to follow a symbolic link at the end.
    pub(crate) fn is_followed(&self) -> bool {
        self.follow == Some(true)
    }
    /// The entry at which the address starts; `None` for the root.
    pub(crate) fn base(&self) -> Option<EntryId> {
        self.base
    }
    /// Whether the path is that of this directory, or begins with it.
    pub(crate) fn is_within(&self, directory: &FilePath) -> bool {
        self.path
            .strip_prefix(directory.as_str())
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
    /// Replaces the address by a path from the root that leads to the same place.
    pub(crate) fn continue_at(&mut self, path: String) {
        (self.base, self.path) = (None, path);
    }
    /// The id, if the address is only an id.
    pub(crate) fn id(&self) -> Option<EntryId> {
        self.base.filter(|_| self.path == "/")
    }
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.base {
            None => f.write_str(&self.path),
            Some(id) if self.path == "/" => id.fmt(f),
            Some(id) => write!(f, "{id}{}", self.path),
        }
    }
}

conversions! {
    into At:
    (path: String) => Self { base: None, path, follow: None };
    (path: &str) => path.to_owned().into();
    (path: &String) => path.clone().into();
    (id: EntryId) => Self { base: Some(id), path: "/".to_owned(), follow: Some(false) };
    (attributes: &Attributes) => attributes.id.into();
    (entry: &Entry) => entry.id.into();
    (at: &Self) => at.clone();
}
impl From<(EntryId, &str)> for At {
    fn from((directory, name): (EntryId, &str)) -> Self {
        // The path "/" would mean the directory itself. Use the invalid "//", so that an empty name is refused.
        let path = if name.is_empty() { "//".to_owned() } else { format!("/{name}") };
        Self { base: Some(directory), path, follow: Some(false) }
    }
}

pub(crate) fn parse_path(path: &str) -> Result<FilePath> {
    FilePath::parse(path).map_err(|reason| Error::bad_path(path, reason))
}

#[cfg(test)]
mod tests {
    use gfs_types::path::PathError;

    use super::*;

    const DIRECTORY: EntryId = EntryId::from_raw(7);

    #[test]
    fn addresses_consist_of_a_base_and_a_path() {
        let address = |at: At| at.to_request_address(true).map(|at| (at.base, at.path, at.follow)).unwrap();
        assert_eq!(address("/a/b".into()), (0, "/a/b".into(), true));
        assert_eq!(address(At::from("/a/b").itself()), (0, "/a/b".into(), false));
        assert_eq!(address(DIRECTORY.into()), (7, "/".into(), false));
        assert_eq!(address((DIRECTORY, "b").into()), (7, "/b".into(), false));
        assert_eq!(address(At::from((DIRECTORY, "b")).followed()), (7, "/b".into(), true));
    }

    #[test]
    fn empty_name_in_a_directory_is_refused() {
        let refused = At::from((DIRECTORY, "")).to_request_address(false);
        assert!(matches!(refused, Err(Error::BadPath { reason: PathError::EmptyName, .. })), "{refused:?}");
        assert!(
            At::from("").to_request_address(false).is_err()
                && At::from((DIRECTORY, "..")).to_request_address(false).is_err()
        );
    }

    #[test]
    fn sibling_address_differs_only_in_its_last_name() {
        let sibling = |at: At| at.sibling("x").map(|at| at.to_string());
        assert_eq!(sibling("/a/b".into()), Ok("/a/x".into()));
        assert_eq!(sibling((DIRECTORY, "b").into()), Ok("e7/x".into()));
        assert!(matches!(sibling(DIRECTORY.into()), Err(Error::IsADirectory { .. })));
    }
}
