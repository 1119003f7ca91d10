//! Sorts the failures of the stores by what has to happen next. Our own errors carry their kind; RocksDB and openraft
//! pass theirs on only as text.

use std::fs::File;
use std::io;
use std::path::Path;

use gfs_proto::Error;

/// RocksDB's words, in lower case, for calls that leave the content of files as it is (`env/fs_posix.cc`, `env/io_posix.cc`). Any
/// other of its I/O errors counts as a failed write, so that new words of a later release are on the safe side.
const ACCESSES: [&str; 22] = [
    "while open",
    "while reopen",
    "cannot open",
    "while read",
    "while pread",
    "while prefetching",
    "while fseek",
    "while stat",
    "while fstat",
    "while doing stat",
    "stat file",
    "accessing file",
    "while mkdir",
    "file rmdir",
    "while closedir",
    "while closing directory",
    "while renam",
    "while link",
    "while unlink",
    "while lock",
    "lock hold by",
    "no such file",
];
const ROCKSDB_IO_ERROR: &str = "IO error";
/// How the standard library and RocksDB's check of its files quote an error of the system.
const SYSTEM_ERRORS: [&str; 2] = ["(os error ", "Can't access"];
const ROCKSDB_DAMAGE: &str = "Corruption";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreFailure {
    /// A database could not write or sync, so the content of the disk is unknown. The process ends.
    Write,
    /// A file could not be opened, read, listed, renamed or removed. That may pass.
    Access,
    /// Stored bytes are wrong.
    Damage,
    /// A panic, or data of a later release.
    Other,
}

impl StoreFailure {
    /// The kind of an error of RocksDB, openraft or the system.
    pub fn of(error: &str) -> Self {
        if error.contains(ROCKSDB_IO_ERROR) {
            let error = error.to_lowercase();
            if ACCESSES.iter().any(|call| error.contains(call)) { Self::Access } else { Self::Write }
        } else if SYSTEM_ERRORS.iter().any(|part| error.contains(part)) {
            Self::Access
        } else if error.contains(ROCKSDB_DAMAGE) {
            Self::Damage
        } else {
            Self::Other
        }
    }
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("{what}")]
pub(crate) struct StoreError {
    pub(crate) kind: StoreFailure,
    what: String,
    /// Whether `what` says what to do.
    has_next_step: bool,
}

/// Why a master has stopped, or could not start.
#[derive(Debug)]
pub struct NodeFailure {
    pub error: Error,
    pub kind: StoreFailure,
}

impl From<Error> for NodeFailure {
    fn from(error: Error) -> Self {
        Self { kind: StoreFailure::of(&error.to_string()), error }
    }
}

impl StoreError {
    pub(crate) fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        if let Some(inner) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            return Self::of(inner);
        }
        let what = error.to_string();
        let foreign = || Self { kind: StoreFailure::of(&what), what, has_next_step: false };
        error.downcast_ref().cloned().unwrap_or_else(foreign)
    }

    pub(crate) fn with_context(self, context: &str) -> Self {
        Self { what: format!("{context}: {self}"), ..self }
    }

    /// Adds the next step for the stores in the data directory `dir`.
    pub(crate) fn into_node_failure(self, dir: &Path) -> NodeFailure {
        let dir = dir.display();
        let replace = format!(
            "move {dir} aside, and start this master with an empty directory, its address and --join (not --bootstrap): it \
             copies the state from the other masters. If there are none, `gfs restore` a backup"
        );
        let what = match self.kind {
            _ if self.has_next_step => self.what,
            StoreFailure::Damage => format!(
                "{self}: this master's files are damaged, and a restart does not help. Check the disk, {replace}"
            ),
            StoreFailure::Access => format!(
                "{self}: check the disk, the mount and the modes of {dir}, and the limit of open files. Only if files are lost \
                 for good, {replace}"
            ),
            StoreFailure::Write => {
                format!("{self}: check the disk of {dir} and its free space, and start this master again")
            }
            StoreFailure::Other => self.what,
        };
        NodeFailure { error: Error::unavailable(what), kind: self.kind }
    }
}

pub(crate) fn damage_error(what: impl Into<String>) -> io::Error {
    let error = StoreError { kind: StoreFailure::Damage, what: what.into(), has_next_step: false };
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The error for a log that has lost synced entries, and perhaps votes.
pub(crate) fn damaged_log_error(what: impl std::fmt::Display) -> io::Error {
    let what = format!(
        "{what}: acknowledged changes are lost here, in this master's copy of the log. Check the disk, and start this master with an empty directory and --join \
         (not --bootstrap); if no other master is left, restore a backup"
    );
    io::Error::new(
        io::ErrorKind::InvalidData,
        StoreError { kind: StoreFailure::Damage, what, has_next_step: true },
    )
}

/// Syncs a file of the stores. Its error ends the process, as those of RocksDB's syncs do.
pub(crate) fn sync_file(file: &File) -> io::Result<()> {
    file.sync_all().map_err(|error| {
        let what = format!("a sync has failed: {error}");
        io::Error::new(error.kind(), StoreError { kind: StoreFailure::Write, what, has_next_step: false })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_step_keeps_the_kind_of_a_failure() {
        for (error, kind) in [
            ("IO error: While fdatasync: /d/log/000004.log: Input/output error", StoreFailure::Write),
            ("IO error: No space left on device: While appending to file: /d/log/4.log", StoreFailure::Write),
            (
                "IO error: While open a file for appending: /d/log/9.log: Too many open files",
                StoreFailure::Access,
            ),
            (
                "IO error: While pread offset 0 len 9: /d/state/live-0/8.sst: Input/output error",
                StoreFailure::Access,
            ),
            (
                "Corruption: IO error: No such file or directory: While open a file for random read",
                StoreFailure::Access,
            ),
            ("when Write Snapshot: Permission denied (os error 13)", StoreFailure::Access),
            ("Corruption: block checksum mismatch: stored = 1, computed = 2", StoreFailure::Damage),
            ("IO error: Writer has previous error.", StoreFailure::Write),
            ("IO error: While msync: /d/log/4.log: Input/output error", StoreFailure::Write),
            ("a thread panicked", StoreFailure::Other),
        ] {
            let failure = StoreError::of(&io::Error::other(error)).into_node_failure(Path::new("/d"));
            assert_eq!([StoreFailure::of(error), failure.kind], [kind; 2], "{}", failure.error);
        }
    }

    #[test]
    fn own_errors_keep_their_kind_whatever_they_say() {
        let (_reader, unsyncable) = io::pipe().unwrap();
        for (error, kind, next_steps) in [
            (sync_file(&std::os::fd::OwnedFd::from(unsyncable).into()).unwrap_err(), StoreFailure::Write, 0),
            (damage_error("/d/IO error: no such file (os error 2)"), StoreFailure::Damage, 1),
            (damaged_log_error("a record"), StoreFailure::Damage, 1),
        ] {
            let failure = StoreError::of(&error).with_context("stopped").into_node_failure(Path::new("/d"));
            assert_eq!(
                (failure.kind, failure.error.to_string().matches("--join").count()),
                (kind, next_steps)
            );
        }
    }
}
