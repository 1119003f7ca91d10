//! An open file in memory.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use gfs_proto::files::File;
use parking_lot::Mutex;
use rustix::io::Errno;

use super::inode::{Change, Inode};
use super::{FileOperation, Machine};

pub(super) struct MemoryFile {
    pub(super) machine: Arc<Mutex<Machine>>,
    pub(super) node: u64,
    pub(super) process: u64,
}

impl MemoryFile {
    fn with_node<T>(&self, act: impl FnOnce(&mut Inode) -> T) -> io::Result<T> {
        let mut machine = self.machine.lock();
        machine.check_alive(self.process)?;
        machine.nodes.get_mut(&self.node).map(act).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
    /// Waits if a test blocks this operation on this file.
    fn wait_if_blocked(&self, step: FileOperation) {
        let gate = self.machine.lock().gate.clone();
        if let Some(gate) = gate
            && gate
                .blocked_path_part(step)
                .is_some_and(|part| self.machine.lock().path_contains(self.node, part))
        {
            gate.wait_until_open();
        }
    }
    /// Waits if a test blocks the operation, and fails if a fault hits it.
    fn begin(&self, operation: FileOperation) -> io::Result<()> {
        self.wait_if_blocked(operation);
        let mut machine = self.machine.lock();
        let mut faults = std::mem::take(&mut machine.faults);
        let result = faults.check(operation, |part| machine.path_contains(self.node, part));
        machine.faults = faults;
        result
    }
    fn store(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        self.apply_change(offset + data.len(), |node, end| {
            let data = &data[..end.saturating_sub(offset).min(data.len())];
            if !data.is_empty() {
                node.bad_sectors.retain(|bad| bad.start < offset || offset + data.len() < bad.end);
                Inode::write(&mut node.now, offset, data);
                node.changes.push(Change::Write(offset, data.to_vec()));
            }
        })
    }
    /// Applies a change. It is cut short if the process dies or the disk is full.
    fn apply_change(&self, length: usize, act: impl FnOnce(&mut Inode, usize)) -> io::Result<()> {
        let mut machine = self.machine.lock();
        let alive = machine.count_change(self.process)?;
        let (free, full) = machine.room_left();
        let free = usize::try_from(free).unwrap_or(usize::MAX);
        let node = machine.nodes.get_mut(&self.node).ok_or(io::ErrorKind::NotFound)?;
        let end = if alive { length } else { length / 2 };
        let before = node.now.len();
        let room = before.saturating_add(free);
        act(node, end.min(room));
        let left = free.saturating_sub(node.now.len().saturating_sub(before));
        machine.free_bytes_min = machine.free_bytes_min.min(left as u64);
        if !alive {
            return Err(io::Error::other("the process died"));
        }
        if end > room { Err(full.into()) } else { Ok(()) }
    }
}

impl Drop for MemoryFile {
    fn drop(&mut self) {
        if let Some(node) = self.machine.lock().nodes.get_mut(&self.node) {
            node.opened -= 1;
            node.unwritten &= node.opened > 0;
        }
    }
}

impl File for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.begin(FileOperation::Read)?;
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        {
            let mut machine = self.machine.lock();
            if let Some((part, error)) = machine.unreadable.take() {
                if machine.path_contains(self.node, &part) {
                    return Err(error.into());
                }
                machine.unreadable = Some((part, error));
            }
        }
        self.with_node(|node| {
            let bytes = node.now.get(offset..).unwrap_or_default();
            let read = bytes.len().min(buffer.len());
            if node.bad_sectors.iter().any(|bad| bad.start < offset + read && offset < bad.end) {
                return Err(Errno::IO.into());
            }
            buffer[..read].copy_from_slice(&bytes[..read]);
            Ok(read)
        })?
    }
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.begin(FileOperation::Write)?;
        self.store(data, offset)
    }
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.begin(FileOperation::SetLength)?;
        let length = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.apply_change(0, |node, _| {
            node.now.resize(length, 0);
            node.changes.push(Change::Length(length));
        })
    }
    fn len(&self) -> io::Result<u64> {
        self.begin(FileOperation::Stat)?;
        self.with_node(|node| node.now.len() as u64)
    }
    fn sync_data(&self) -> io::Result<()> {
        if let Err(error) = self.begin(FileOperation::Sync) {
            self.with_node(|node| node.changes.clear())?;
            return Err(error);
        }
        let mut machine = self.machine.lock();
        machine.syncs += 1;
        if machine.syncs_fail {
            return Err(io::Error::other("injected"));
        }
        if !machine.count_change(self.process)? {
            return Err(io::Error::other("the process died"));
        }
        if machine.sync_fails_once.as_ref().is_some_and(|part| machine.path_contains(self.node, part)) {
            machine.sync_fails_once = None;
            if let Some(node) = machine.nodes.get_mut(&self.node) {
                node.changes.clear();
            }
            return Err(Errno::IO.into());
        }
        let node = machine.nodes.get_mut(&self.node).ok_or(io::ErrorKind::NotFound)?;
        if std::mem::take(&mut node.unwritten) {
            return Err(Errno::IO.into());
        }
        node.sync();
        Ok(())
    }
    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }
    fn start_writeback(&self, offset: u64, bytes: u64) {
        self.machine.lock().written_back.push((offset, bytes));
    }
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.begin(FileOperation::PunchHole)?;
        let inside = bytes.min(self.with_node(|node| node.now.len() as u64)?.saturating_sub(offset));
        self.store(&vec![0; usize::try_from(inside).unwrap_or_default()], offset)
    }
    fn inode_number(&self) -> io::Result<u64> {
        self.begin(FileOperation::Stat)?;
        Ok(self.node)
    }
    fn link_count(&self) -> io::Result<u64> {
        self.begin(FileOperation::Stat)?;
        Ok(self.machine.lock().names.values().filter(|node| **node == self.node).count() as u64)
    }
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
