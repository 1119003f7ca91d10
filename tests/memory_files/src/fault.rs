//! Transient faults: chosen kinds of operation fail with an error, and the stored bytes stay intact.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rustix::io::Errno;

/// The kinds of operation of `Files` and `File`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FileOperation {
    Open,
    Read,
    /// A failed write stores nothing.
    Write,
    SetLength,
    PunchHole,
    /// As on Linux, the unsynced bytes can be read after a failed sync, but no later sync writes them to the disk.
    Sync,
    /// The length or the inode number of an open file.
    Stat,
    Rename,
    Remove,
    List,
    CreateDirectory,
    SyncDirectory,
    Lock,
    /// The space or the device of a directory.
    Space,
}

impl FileOperation {
    pub const ALL: [Self; 14] = [
        Self::Open,
        Self::Read,
        Self::Write,
        Self::SetLength,
        Self::PunchHole,
        Self::Sync,
        Self::Stat,
        Self::Rename,
        Self::Remove,
        Self::List,
        Self::CreateDirectory,
        Self::SyncDirectory,
        Self::Lock,
        Self::Space,
    ];

    /// Whether a server that sees this operation fail can't know what its disk holds, and may need a restart.
    pub fn is_write_or_sync(self) -> bool {
        matches!(self, Self::Write | Self::SetLength | Self::Sync | Self::SyncDirectory)
    }
}

/// A fault for `MemoryFiles::inject`. By default it hits every call of its operations, on every path, until it is ended.
#[derive(Clone, Debug)]
pub struct Fault {
    operations: Vec<FileOperation>,
    error: Errno,
    part: String,
    /// Matching calls that succeed before the next failure.
    calls_until_failure: u64,
    period: u64,
    failures_left: u64,
}

impl Fault {
    /// The errors that a disk or a host returns for a while.
    pub const ERRORS: [Errno; 5] = [Errno::IO, Errno::ACCESS, Errno::MFILE, Errno::NOENT, Errno::NOSPC];

    pub fn new(operations: &[FileOperation], error: Errno) -> Self {
        Self {
            operations: operations.to_vec(),
            error,
            part: String::new(),
            calls_until_failure: 0,
            period: 1,
            failures_left: u64::MAX,
        }
    }
    /// Hits only paths that contain this text, in which `$` is the end of the path. For a rename, that is the new path.
    #[must_use]
    pub fn in_paths(self, part: &str) -> Self {
        Self { part: part.to_owned(), ..self }
    }
    /// Lets this many matching calls succeed first.
    #[must_use]
    pub fn after(self, calls: u64) -> Self {
        Self { calls_until_failure: calls, ..self }
    }
    /// Fails only one of this many matching calls.
    #[must_use]
    pub fn one_in(self, calls: u64) -> Self {
        Self { period: calls.max(1), ..self }
    }
    /// Ends by itself after this many failures.
    #[must_use]
    pub fn times(self, failures: u64) -> Self {
        Self { failures_left: failures, ..self }
    }
}

pub(super) fn has_part(path: &Path, part: &str) -> bool {
    let path = path.to_string_lossy();
    part.strip_suffix('$').map_or_else(|| path.contains(part), |end| path.ends_with(end))
}

/// The faults of one machine.
#[derive(Clone, Default)]
pub(super) struct Faults {
    pub(super) active: Vec<Fault>,
    pub(super) failures: BTreeMap<FileOperation, u64>,
}

impl Faults {
    /// Counts a call, and fails if a fault hits it.
    pub(super) fn check(
        &mut self,
        operation: FileOperation,
        path_contains: impl Fn(&str) -> bool,
    ) -> io::Result<()> {
        for fault in &mut self.active {
            if fault.failures_left == 0
                || !fault.operations.contains(&operation)
                || !(fault.part.is_empty() || path_contains(&fault.part))
            {
                continue;
            }
            if fault.calls_until_failure > 0 {
                fault.calls_until_failure -= 1;
                continue;
            }
            fault.calls_until_failure = fault.period - 1;
            fault.failures_left -= 1;
            *self.failures.entry(operation).or_default() += 1;
            return Err(fault.error.into());
        }
        Ok(())
    }
}
