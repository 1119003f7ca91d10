//! What a disk and its replicas remember about shared files (`replicas/shared_files.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gfs_proto::id::ChunkHandle;
use parking_lot::Mutex;

use super::chunk::Chunk;
use super::state::Disk;
use crate::store::files::Open;
use crate::store::types::error::Result;

/// What a replica knows about other names of its file. Only in memory: the file system tells it again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Sharing {
    #[default]
    Unknown,
    Alone,
    /// The replica has appended to a file that others may share.
    OwnsTail,
}

pub(crate) struct SharedFiles {
    /// Whether the disk has the format that allows them.
    pub(crate) may_exist: AtomicBool,
    /// Locked from checking a shared file's length until the first append to it, and while a shared file is replaced by a copy.
    /// The value numbers the last such replacement, so that a writer can sync the directory up to it.
    pub(crate) turn: Mutex<u64>,
    /// For each shared file whose replicas are moving to other disks, by inode: the longest one so far, with its length.
    pub(crate) moved: Mutex<BTreeMap<u64, (u32, ChunkHandle)>>,
}

impl SharedFiles {
    pub(crate) fn new(may_exist: bool) -> Self {
        Self { may_exist: may_exist.into(), turn: Mutex::new(0), moved: Mutex::default() }
    }
}

impl Disk {
    /// Cuts a file to the longest of these replicas. Does nothing unless they are all of its names, and none of them is busy.
    pub(crate) fn cut_unused_end(&self, handles: &[ChunkHandle]) -> Result<()> {
        let chunks: Vec<Arc<Chunk>> = handles.iter().filter_map(|handle| self.chunk(*handle)).collect();
        // With all these locks nobody can write to the file, or give it another name.
        let states: Option<Vec<_>> = chunks.iter().map(|chunk| chunk.state.try_lock()).collect();
        let Some(mut states) = states else { return Ok(()) };
        let mut inodes = Vec::new();
        for (chunk, state) in chunks.iter().zip(&states) {
            let is_settled = state.meta.adopted == state.meta.version && !state.meta.partial;
            if state.removed || !state.created || state.meta.packed.is_some() || !is_settled {
                return Ok(());
            }
            let file = self.files.open(&self.path_of(chunk.handle, state.meta.generation), Open::Existing);
            let Ok(inode) = file.and_then(|file| file.inode_number()) else { return Ok(()) };
            inodes.push(inode);
        }
        let longest = chunks.iter().zip(&mut states).max_by_key(|(_, state)| state.length());
        let Some((chunk, state)) = longest else { return Ok(()) };
        let file = self.open_chunk_file(chunk, state)?;
        // Guard shared_file_cut: the further bytes may be those of a replica that is not among these.
        let has_all_names = inodes.iter().all(|inode| *inode == inodes[0])
            && file.link_count().is_ok_and(|links| links == inodes.len() as u64);
        if has_all_names && file.len().is_ok_and(|found| found > state.length().into()) {
            // A power cut could bring back the name of a longer replica that has just got a file of its own.
            let last_replaced = *self.shared_files.turn.lock();
            self.sync_chunk_directory(last_replaced)?;
            self.truncate_file(chunk, &*file, state.length())?;
        }
        Ok(())
    }
}
