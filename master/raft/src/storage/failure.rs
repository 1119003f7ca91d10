//! Sorts the failures of the stores by what has to happen next. RocksDB and openraft pass errors on only as text.

use std::fs::File;
use std::io;
use std::path::Path;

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
const SYNC_FAILED: &str = "a sync has failed";
const DAMAGE: [&str; 3] = ["Corruption", "is damaged", "the log lacks entry"];
/// Part of every next step for a master whose files can't be used.
const JOIN: &str = "--join";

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
    pub fn of(error: &str) -> Self {
        let has_any = |parts: &[&str]| parts.iter().any(|part| error.contains(part));
        if error.contains(SYNC_FAILED) {
            Self::Write
        } else if error.contains(ROCKSDB_IO_ERROR) {
            let error = error.to_lowercase();
            if ACCESSES.iter().any(|call| error.contains(call)) { Self::Access } else { Self::Write }
        } else if has_any(&SYSTEM_ERRORS) {
            Self::Access
        } else if has_any(&DAMAGE) {
            Self::Damage
        } else {
            Self::Other
        }
    }
}

/// Syncs a file of the stores. Its error ends the process, as those of RocksDB's syncs do.
pub(crate) fn sync_file(file: &File) -> io::Result<()> {
    file.sync_all().map_err(|error| io::Error::new(error.kind(), format!("{SYNC_FAILED}: {error}")))
}

/// Adds the next step to the text of an error of the stores in the data directory `dir`.
pub(crate) fn with_next_step(error: &str, dir: &Path) -> String {
    let dir = dir.display();
    let replace = format!(
        "move {dir} aside, and start this master with an empty directory, its address and {JOIN} (not --bootstrap): it \
         copies the state from the other masters. If there are none, `gfs restore` a backup"
    );
    match StoreFailure::of(error) {
        _ if error.contains(JOIN) => error.to_owned(),
        StoreFailure::Damage => {
            format!(
                "{error}: this master's files are damaged, and a restart does not help. Check the disk, {replace}"
            )
        }
        StoreFailure::Access => format!(
            "{error}: check the disk, the mount and the modes of {dir}, and the limit of open files. Only if files are lost \
             for good, {replace}"
        ),
        StoreFailure::Write => {
            format!("{error}: check the disk of {dir} and its free space, and start this master again")
        }
        StoreFailure::Other => error.to_owned(),
    }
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
            ("a sync has failed: Input/output error (os error 5)", StoreFailure::Write),
            ("a thread panicked", StoreFailure::Other),
        ] {
            let advised = with_next_step(error, Path::new("/d"));
            assert_eq!([StoreFailure::of(error), StoreFailure::of(&advised)], [kind; 2], "{advised}");
            assert_eq!(
                with_next_step(&advised, Path::new("/d")).matches(JOIN).count(),
                advised.matches(JOIN).count()
            );
        }
    }
}
