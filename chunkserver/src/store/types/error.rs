//! Errors of the store, grouped by what the caller does next.

use std::io;
use std::path::Path;

use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial, ServerId};
use rustix::io::Errno;

use super::permission_hint;

/// The `what` of [`Error::Busy`] if the process or the machine has too many open files.
pub(crate) const OPEN_FILES: &str = "the table of open files";
/// How often [`with_retries`] makes a call.
const ATTEMPTS: usize = 3;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of the store. Nothing was changed, unless a variant says otherwise.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    // ---- about one chunk ----
    /// This server has no replica of the chunk.
    #[error("{handle}: this chunkserver has no replica of this chunk")]
    NoSuchChunk { handle: ChunkHandle },
    /// The stored version is not the requested one, or it is newer than the version to store.
    #[error("{handle}: the request is for chunk version {asked}, but this chunkserver stores version {here}")]
    VersionMismatch {
        handle: ChunkHandle,
        asked: ChunkVersion,
        /// The version that is stored here.
        here: ChunkVersion,
    },
    /// The replica has not adopted the content of its version, so it can't be changed.
    #[error("{handle}: the replica is not up to date with chunk version {version} yet")]
    NotAdopted { handle: ChunkHandle, version: ChunkVersion },
    /// The replica has adopted the content of this version before. It does so only once per version.
    #[error("{handle}: the replica already has chunk version {version}, and needs no resynchronization")]
    AlreadyAdopted { handle: ChunkHandle, version: ChunkVersion },
    /// A newer version or another adoption replaced this adoption.
    #[error("{handle}: the resynchronization of this replica was cancelled, because a newer one has started")]
    AdoptionOvertaken { handle: ChunkHandle },
    /// The mutation is not the next one.
    #[error("{handle}: write {asked} arrived out of order: this replica expects write {expected} next")]
    Gap {
        handle: ChunkHandle,
        asked: Serial,
        /// The serial that must come next.
        expected: Serial,
    },
    /// A request with this id was applied before.
    #[error("{handle}: this write request is a duplicate: it was already applied, at offset {offset}")]
    DuplicateRequest { handle: ChunkHandle, offset: u32, length: u32 },
    /// The chunk takes no more appends.
    #[error("{handle}: the chunk is sealed and takes no more appends")]
    Sealed { handle: ChunkHandle },
    /// The range ends past the end of the chunk or of its content.
    #[error("{handle}: can't access {length} bytes at offset {offset}: the chunk ends at {end}")]
    OutOfRange {
        handle: ChunkHandle,
        offset: u64,
        length: u64,
        /// The highest end that a range may have.
        end: u64,
    },
    /// A block does not match its checksum.
    #[error("{handle}: checksum mismatch in block {block}")]
    Corrupt {
        handle: ChunkHandle,
        /// Index of the 64 KiB block.
        block: u32,
    },
    /// A block could not be read, which says nothing about its bytes.
    #[error("{handle}: can't read block {block} now: {cause}")]
    Unreadable { handle: ChunkHandle, block: u32, cause: String },
    /// The content to adopt is inconsistent, or blocks of it are missing at the commit.
    #[error("can't store {handle}: {what}")]
    BadContent { handle: ChunkHandle, what: &'static str },
    /// The range can't be sent directly from the file now. Read it instead.
    #[error(
        "{handle}: these bytes can't be sent directly from the chunk file now, so the chunkserver must read them into memory first"
    )]
    NotFromFile { handle: ChunkHandle },
    /// A limit of the store is reached. Try again later.
    #[error("{what} is full or busy")]
    Busy { what: &'static str },

    // ---- about a disk ----
    /// The disk is full, except for the space that is kept free for the log and its checkpoints.
    #[error("no space left on {disk}")]
    DiskFull { disk: String },
    /// The disk failed and stays stopped until the server restarts. Its chunks are not served.
    #[error("disk {disk} failed: {cause}")]
    DiskFailed {
        disk: String,
        /// The first failure.
        cause: String,
    },
    /// A call to the disk failed, but no write or sync did. The disk goes on, and the call may succeed later.
    #[error("disk {disk}: {cause}")]
    Io { disk: String, cause: String },
    /// The disk does not answer. It may answer again later.
    #[error("disk {disk} does not answer")]
    DiskHangs { disk: String },
    #[error("the chunkserver's storage is closed: the server is stopping, or has no working disk")]
    Closed,

    // ---- a directory that must not be opened ----
    /// Another process uses the directory.
    #[error("{disk}: in use by another process")]
    Locked { disk: String },
    /// The user of this server may not use the directory.
    #[error("{disk}: {reason}")]
    NoAccess {
        disk: String,
        /// Which user owns what, and what to do.
        reason: String,
    },
    /// The directory was written by a newer version of this program.
    #[error(
        "{disk}: has format {found}, but this gfs reads only formats up to {known}: start a newer version"
    )]
    NewerFormat {
        disk: String,
        found: u32,
        /// The newest format that this version knows.
        known: u32,
    },
    /// The directory must not be used here: it was emptied, or belongs to another server.
    #[error("{disk}: {reason}")]
    WrongDirectory { disk: String, reason: String },
    /// A metadata file of the store is damaged.
    #[error("{disk}: {what} is damaged")]
    Damaged { disk: String, what: String },
}

impl Error {
    /// Makes an [`Error::DiskFailed`] from an I/O error, or [`Error::NoAccess`] if the cause is "permission
    /// denied".
    pub(crate) fn failed(disk: &Path, doing: &str, cause: &io::Error) -> Self {
        if cause.kind() == io::ErrorKind::PermissionDenied {
            let reason = permission_hint::explain_permission_denied(disk);
            return Self::NoAccess { disk: disk.display().to_string(), reason };
        }
        Self::DiskFailed { disk: disk.display().to_string(), cause: format!("{doing}: {cause}") }
    }

    /// [`Error::Busy`] if the cause is too many open files, which says nothing about the disk. Only opening a
    /// file fails this way, and a failed attempt has changed nothing.
    pub(crate) fn busy_if_too_many_files(cause: &io::Error) -> Option<Self> {
        let too_many = matches!(Errno::from_io_error(cause), Some(Errno::MFILE | Errno::NFILE));
        too_many.then_some(Self::Busy { what: OPEN_FILES })
    }

    /// Converts to an error of the protocol. `server` is this server.
    pub fn to_wire(&self, server: ServerId) -> gfs_proto::Error {
        use gfs_proto::Error as Wire;
        match self {
            Self::NoSuchChunk { handle } => Wire::NoSuchChunk { handle: *handle },
            Self::VersionMismatch { handle, asked, here } => {
                Wire::VersionMismatch { handle: *handle, asked: *asked, here: *here }
            }
            Self::NotAdopted { handle, .. } => Wire::NotValidated { handle: *handle, damaged: false },
            Self::Sealed { handle } => Wire::Sealed { handle: *handle },
            Self::Corrupt { handle, block } => Wire::Corrupt { handle: *handle, block: *block },
            Self::Unreadable { handle, block, cause } => {
                Wire::Unreadable { handle: *handle, block: *block, cause: cause.clone() }
            }
            Self::OutOfRange { .. } | Self::BadContent { .. } => Wire::bad_argument(self),
            Self::Busy { what } => Wire::Busy { what: (*what).to_owned() },
            Self::DiskFull { .. } => Wire::DiskFull { server },
            Self::AlreadyAdopted { .. }
            | Self::AdoptionOvertaken { .. }
            | Self::Gap { .. }
            | Self::DuplicateRequest { .. }
            | Self::NotFromFile { .. }
            | Self::DiskFailed { .. }
            | Self::Io { .. }
            | Self::DiskHangs { .. }
            | Self::Closed
            | Self::Locked { .. }
            | Self::NoAccess { .. }
            | Self::NewerFormat { .. }
            | Self::WrongDirectory { .. }
            | Self::Damaged { .. } => Wire::unavailable(self),
        }
    }
}

impl From<Error> for gfs_proto::Error {
    /// Like [`Error::to_wire`], without the server's id.
    fn from(error: Error) -> Self {
        error.to_wire(ServerId::default())
    }
}

/// Whether the device or its filesystem is at fault, and not modes, names, space or the limits of this process.
pub(crate) fn is_device_error(error: &io::Error) -> bool {
    let is_other = matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::NotFound);
    !is_other && !is_disk_full(error) && Error::busy_if_too_many_files(error).is_none()
}

/// Whether the disk is full, or the quota used up.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Repeats a call that fails, because a failing disk often answers the next attempt.
pub(crate) fn with_retries<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    (1..ATTEMPTS).fold(call(), |result, _| match result {
        Err(error) if is_device_error(&error) => call(),
        other => other,
    })
}
