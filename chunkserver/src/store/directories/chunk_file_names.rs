//! The file names in the directory of chunks, read once by a recovery.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use gfs_proto::id::ChunkHandle;

use crate::store::files::Files;
use crate::store::formats::records::COUNT_MAX;
use crate::store::paths::{chunk_directory, chunk_file_name};
#[cfg(test)]
use crate::store::tests::tally::Tally;

/// The names of a disk's chunk files. There may be a million, and each is looked up, so they are sorted.
pub(crate) struct ChunkFileNames(BTreeSet<Name>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    #[cfg(test)]
    looks: Tally,
    text: String,
}

impl From<String> for Name {
    fn from(text: String) -> Self {
        Self {
            #[cfg(test)]
            looks: Tally,
            text,
        }
    }
}

impl ChunkFileNames {
    pub(crate) fn list(files: &dyn Files, directory: &Path) -> io::Result<Self> {
        let names = files.list(&chunk_directory(directory))?;
        Ok(Self(names.into_iter().map(Name::from).collect()))
    }

    /// Whether a chunk has a file with this generation in its name.
    pub(crate) fn contains(&self, handle: ChunkHandle, generation: u64) -> bool {
        self.0.contains(&chunk_file_name(handle, generation).into())
    }

    /// Calls `discard` for the files that no chunk uses. Returns the next unused generation, the number in the name of a
    /// chunk's file.
    pub(crate) fn discard_unused(
        &self,
        chunks: impl Iterator<Item = (ChunkHandle, u64)>,
        directory: &Path,
        discard: impl Fn(&Path) -> io::Result<()>,
    ) -> io::Result<u64> {
        let mut next = 1;
        let mut used = BTreeSet::new();
        for (handle, generation) in chunks {
            // Millions of packed replicas have no file.
            if self.contains(handle, generation) {
                used.insert(chunk_file_name(handle, generation));
            }
            next = next.max(generation + 1);
        }
        for Name { text: name, .. } in &self.0 {
            if let Some((_, number)) = name.split_once('-')
                && let Ok(number) = u64::from_str_radix(number, 16)
                // Ignore files with a generation above `COUNT_MAX`: this program never creates them.
                && number <= COUNT_MAX
            {
                next = next.max(number + 1);
                if !used.contains(name) {
                    discard(&chunk_directory(directory).join(name))?;
                }
            }
        }
        Ok(next)
    }
}
