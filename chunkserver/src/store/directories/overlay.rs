//! Files that can be changed although their disk can't: the changes stay in memory, and nothing is written to the disk.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::store::files::{File, Files, Lock, Open, Space};

pub(super) struct OverlayFiles {
    disk: Arc<dyn Files>,
    /// The names that were opened or changed. `None` for one that was removed.
    names: Mutex<BTreeMap<PathBuf, Option<Arc<Node>>>>,
}

struct Node {
    /// The file on the disk. `None` for a new one.
    original: Option<PathBuf>,
    /// `None` while the file is as on the disk.
    changes: Mutex<Option<Changes>>,
}

#[derive(Default)]
struct Changes {
    length: u64,
    /// From here on, bytes that were not written are zeros.
    original_end: u64,
    /// The written bytes by their offsets. They don't overlap.
    extents: BTreeMap<u64, Vec<u8>>,
}

impl Node {
    fn of_original(path: &Path) -> Arc<Self> {
        Arc::new(Self { original: Some(path.to_owned()), changes: Mutex::new(None) })
    }
}

impl OverlayFiles {
    pub(super) fn new(disk: Arc<dyn Files>) -> Self {
        Self { disk, names: Mutex::default() }
    }

    /// Does not ask the disk whether it has the file.
    fn node(&self, path: &Path) -> io::Result<Arc<Node>> {
        let known = self.names.lock().get(path).cloned();
        known.unwrap_or_else(|| Some(Node::of_original(path))).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn open_existing(&self, path: &Path) -> io::Result<OverlayFile> {
        let node = self.node(path)?;
        let original = node.original.as_ref().map(|path| self.disk.open_read_only(path)).transpose()?;
        let node = self.names.lock().entry(path.to_owned()).or_insert(Some(node)).clone();
        Ok(OverlayFile { node: node.ok_or(io::ErrorKind::NotFound)?, original })
    }
}

impl Files for OverlayFiles {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        match self.open_existing(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && how == Open::Create => {
                let node = Arc::new(Node { original: None, changes: Mutex::new(Some(Changes::default())) });
                self.names.lock().insert(path.to_owned(), Some(node.clone()));
                Ok(Arc::new(OverlayFile { node, original: None }))
            }
            opened => Ok(Arc::new(opened?)),
        }
    }
    fn read_from_device(&self, path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let node = self.node(path)?;
        match node.original.as_ref().filter(|_| node.changes.lock().is_none()) {
            Some(original) => self.disk.read_from_device(original, buffer, offset),
            None => self.open_existing(path)?.read_at(buffer, offset),
        }
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let node = self.node(from)?;
        self.names.lock().extend([(from.to_owned(), None), (to.to_owned(), Some(node))]);
        Ok(())
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.names.lock().insert(path.to_owned(), None);
        Ok(())
    }
    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let mut listed = self.disk.list(directory)?;
        let names = self.names.lock();
        listed.retain(|name| !names.contains_key(&directory.join(name)));
        let known = names.iter().filter(|(path, node)| node.is_some() && path.parent() == Some(directory));
        listed.extend(known.filter_map(|(path, _)| Some(path.file_name()?.to_string_lossy().into_owned())));
        Ok(listed)
    }
    fn create_directory(&self, _directory: &Path) -> io::Result<()> {
        Ok(())
    }
    fn sync_directory(&self, _directory: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Goes on without a lock if the file can't be opened. The masters still refuse a second process.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let file = self.disk.open_read_only(path).ok();
        let descriptor = file.as_ref().and_then(|file| file.descriptor());
        match descriptor.map(|descriptor| flock(descriptor, FlockOperation::NonBlockingLockExclusive)) {
            Some(Err(Errno::WOULDBLOCK)) => Ok(None),
            Some(_) | None => Ok(Some(Box::new(OverlayLock { _file: file }))),
        }
    }
    fn space(&self, directory: &Path) -> io::Result<Space> {
        self.disk.space(directory)
    }
    fn has_own_disk(&self, directory: &Path) -> io::Result<bool> {
        self.disk.has_own_disk(directory)
    }
    fn boot_id(&self) -> io::Result<String> {
        self.disk.boot_id()
    }
    fn completed_io_count(&self, directory: &Path) -> Option<u64> {
        self.disk.completed_io_count(directory)
    }
}

struct OverlayLock {
    _file: Option<Arc<dyn File>>,
}
impl Lock for OverlayLock {}

struct OverlayFile {
    node: Arc<Node>,
    original: Option<Arc<dyn File>>,
}

impl OverlayFile {
    fn change(&self, change: impl FnOnce(&mut Changes)) -> io::Result<()> {
        let length = self.len()?;
        let unchanged = || Changes { length, original_end: length, extents: BTreeMap::new() };
        change(self.node.changes.lock().get_or_insert_with(unchanged));
        Ok(())
    }

    fn read_original(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.original.as_ref().map_or(Ok(0), |original| original.read_at(buffer, offset))
    }

    fn has_bytes(&self, data: &[u8], offset: u64) -> bool {
        let mut found = vec![0; data.len()];
        self.read_at(&mut found, offset).is_ok_and(|read| read == data.len()) && found == data
    }
}

impl Changes {
    /// Forgets the bytes that were written to a range.
    fn erase(&mut self, range: Range<u64>) {
        for at in [range.start, range.end] {
            if let Some((start, bytes)) = self.extents.range_mut(..at).next_back()
                && at - start < bytes.len() as u64
            {
                let rest = bytes.split_off(to_index(at - start));
                bytes.shrink_to_fit();
                self.extents.insert(at, rest);
            }
        }
        self.extents.extract_if(range, |_, _| true).for_each(drop);
    }

    /// Copies the written bytes into `buffer`. Returns the parts of `buffer` that the original file must supply.
    fn copy_to(&self, buffer: &mut [u8], offset: u64) -> Vec<Range<usize>> {
        let (length, end) = (buffer.len(), offset + buffer.len() as u64);
        let index = |at: u64| to_index(at.saturating_sub(offset)).min(length);
        let first = self.extents.range(..offset).next_back();
        let (mut gaps, mut done) = (Vec::new(), 0);
        buffer.fill(0);
        for (start, bytes) in first.into_iter().chain(self.extents.range(offset..end)) {
            let part = index(*start)..index(start + bytes.len() as u64);
            let skipped = to_index(offset.saturating_sub(*start)).min(bytes.len());
            buffer[part.clone()].copy_from_slice(&bytes[skipped..][..part.len()]);
            gaps.push(done..part.start);
            done = part.end;
        }
        gaps.push(done..length);
        let gaps = gaps.into_iter().map(|gap| gap.start..gap.end.min(index(self.original_end)));
        gaps.filter(|gap| !gap.is_empty()).collect()
    }
}

fn to_index(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

impl File for OverlayFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let copied = self.node.changes.lock().as_ref().map(|changes| {
            let length = to_index(changes.length.saturating_sub(offset)).min(buffer.len());
            (length, changes.copy_to(&mut buffer[..length], offset))
        });
        let Some((length, gaps)) = copied else { return self.read_original(buffer, offset) };
        for gap in gaps {
            self.read_original(&mut buffer[gap.clone()], offset + gap.start as u64)?;
        }
        Ok(length)
    }
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        // A recovery writes many bytes again that the file has already. They need no memory.
        if self.has_bytes(data, offset) {
            return Ok(());
        }
        let end = offset + data.len() as u64;
        self.change(|changes| {
            changes.erase(offset..end);
            changes.extents.insert(offset, data.to_vec());
            changes.length = changes.length.max(end);
        })
    }
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.change(|changes| {
            changes.erase(bytes..u64::MAX);
            (changes.length, changes.original_end) = (bytes, changes.original_end.min(bytes));
        })
    }
    fn len(&self) -> io::Result<u64> {
        let changed = self.node.changes.lock().as_ref().map(|changes| changes.length);
        changed.map_or_else(|| self.original.as_ref().map_or(Ok(0), |original| original.len()), Ok)
    }
    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }
    fn start_writeback(&self, offset: u64, bytes: u64) {
        self.original.iter().for_each(|original| original.start_writeback(offset, bytes));
    }
    fn punch_hole(&self, _offset: u64, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn inode_number(&self) -> io::Result<u64> {
        self.original.as_ref().map_or(Ok(0), |original| original.inode_number())
    }
    fn link_count(&self) -> io::Result<u64> {
        self.original.as_ref().map_or(Ok(1), |original| original.link_count())
    }
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.original.as_ref().filter(|_| self.node.changes.lock().is_none())?.descriptor()
    }
}

#[cfg(test)]
mod tests {
    use gfs_memory_files::MemoryFiles;
    use gfs_proto::random::{Random, SeededRandom};

    use super::*;

    #[test]
    fn overlay_acts_like_a_copy_and_changes_nothing() {
        let directory = Path::new("/disk");
        let paths = ["a", "b", "c"].map(|name| directory.join(name));
        let disk = MemoryFiles::new(1 << 20);
        let original: Vec<u8> = (1..=60).collect();
        disk.open(&paths[0], Open::Create).unwrap().write_at(&original, 0).unwrap();
        for seed in 0..300 {
            let (overlay, copy) = (OverlayFiles::new(Arc::new(disk.clone())), disk.duplicate());
            let run = |files: &dyn Files| {
                let random = SeededRandom::new(seed);
                let below = |end: u64| random.bits64() % end;
                let mut seen = Vec::new();
                for step in 100..140 {
                    let [path, other] = [(); 2].map(|()| &paths[to_index(below(6).saturating_sub(3))]);
                    let file = files.open(path, Open::Create).unwrap();
                    let (offset, mut bytes) = (below(80), vec![step; 1 + to_index(below(30))]);
                    match below(40) {
                        0 => files.remove(path).unwrap(),
                        1 => files.rename(path, other).unwrap(),
                        2..6 => file.set_len(offset).unwrap(),
                        6..20 => file.write_at(&bytes, offset).unwrap(),
                        _ => {
                            let read = files.read_from_device(path, &mut bytes, offset).unwrap();
                            bytes.truncate(read);
                        }
                    }
                    let mut names = files.list(directory).unwrap();
                    names.sort();
                    seen.push((bytes, file.len().unwrap(), names));
                }
                seen
            };
            assert_eq!(run(&overlay), run(&copy), "seed {seed}");
        }
        assert_eq!((disk.paths().len(), disk.file_content(&paths[0])), (1, Some(original)));
    }
}
