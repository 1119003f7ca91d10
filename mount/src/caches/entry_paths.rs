//! Remembers the paths of entries, for messages.

use gfs_client::EntryId;
use gfs_proto::cache::BoundedCache;
use parking_lot::Mutex;

/// Number of entries to remember.
const PLACES_MAX: usize = 20_000;
/// Maximum depth of a path.
const DEPTH_MAX: usize = gfs_proto::path::PATH_DEPTH_MAX;

/// The directories and names of the entries that programs have looked up or made.
#[derive(Debug, Default)]
pub(crate) struct EntryNames(Mutex<BoundedCache<EntryId, (EntryId, String), PLACES_MAX>>);

impl EntryNames {
    pub(crate) fn insert(&self, id: EntryId, (directory, name): (EntryId, &str)) {
        self.0.lock().insert(id, (directory, name.to_owned()));
    }
    /// The directory that contains an entry, and the entry's name.
    pub(crate) fn find(&self, id: EntryId) -> Option<(EntryId, String)> {
        self.0.lock().peek(&id).cloned()
    }
    /// The path of an entry below the mounted directory `root`. Starts with an id if the upper part is unknown.
    pub(crate) fn path(&self, id: EntryId, root: EntryId) -> String {
        let mut path = String::new();
        let mut at = id;
        for _ in 0..DEPTH_MAX {
            if at == root {
                return path;
            }
            let Some((directory, name)) = self.find(at) else { break };
            path = format!("/{name}{path}");
            at = directory;
        }
        format!("{at}{path}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_directories_are_named_by_their_id() {
        let places = EntryNames::default();
        let id = EntryId::from_raw;
        places.insert(id(9), (id(5), "letter"));
        assert_eq!(places.path(id(9), id(1)), "e5/letter");
        places.insert(id(5), (id(1), "home"));
        assert_eq!(places.path(id(9), id(1)), "/home/letter");
        assert_eq!(places.path(id(8), id(1)), "e8");
    }
}
