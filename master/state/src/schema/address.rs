//! How commands and lookups name an entry: a path from the root, or from another entry.

use std::fmt;

use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;

use crate::schema::codec::record;

record! {
    /// Where an entry is, or will be.
    pub struct Address {
        /// The directory that the path starts from; 0 is the root.
        base: EntryId,
        /// The path, relative to the base. `/` is the base itself, which may be a file.
        path: FilePath,
        /// Whether to follow a symbolic link at the end of the path. Commands that change names ignore this,
        /// and use the link itself.
        follow: bool,
    }
}

impl From<&FilePath> for Address {
    fn from(path: &FilePath) -> Self {
        Self { base: EntryId::default(), path: path.clone(), follow: false }
    }
}

impl Address {
    /// The address of an entry by its id alone.
    pub fn of_id(id: EntryId) -> Self {
        Self { base: id, path: FilePath::root(), follow: false }
    }
    pub fn start_directory(&self) -> EntryId {
        if self.base == EntryId::default() { EntryId::ROOT } else { self.base }
    }
    /// The same address, but a symbolic link at its end is followed.
    #[must_use]
    pub fn following_links(self) -> Self {
        Self { follow: true, ..self }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.start_directory() {
            EntryId::ROOT => self.path.fmt(f),
            base => write!(f, "{base}:{}", self.path),
        }
    }
}
