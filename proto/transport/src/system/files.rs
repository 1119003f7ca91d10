//! Files and directories behind an interface, and the atomic replacement of a small file.
//!
//! Chunkservers do all their disk access through [`Files`], so that tests can use files in memory that lose power.

use std::fs;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags, FlockOperation};
use rustix::fs::{AtFlags, StatxFlags};

use crate::random::{Random, SystemRandom};

const LOG_TARGET: &str = "gfs_proto::files";

/// How to open a file. It is always opened for reading and writing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Open {
    /// The file must exist.
    Existing,
    /// The file is created if needed.
    Create,
}

/// Size and free space of a filesystem.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    pub total_bytes: u64,
    /// Bytes that this process may still use.
    pub free_bytes: u64,
    /// Free bytes that the filesystem reserves for the administrator.
    pub reserved_bytes: u64,
    /// How many more files this process may make. `None` if the filesystem has no limit.
    pub free_inodes: Option<u64>,
}

/// A held lock. Dropping this value releases the lock.
pub trait Lock: Send + Sync {}

/// Directories and files. Changes of names are durable only after [`Files::sync_directory`].
pub trait Files: Send + Sync {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file for reading only, which a read-only filesystem allows too.
    fn open_read_only(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open(path, Open::Existing)
    }
    /// Like [`File::read_at`], but from the device and not from the page cache, which it leaves as it is. The offset is a
    /// multiple of 4 KiB.
    fn read_from_device(&self, path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.open(path, Open::Existing)?.read_at(buffer, offset)
    }
    /// Renames a file, replacing any other file at the new path.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a further name, a hard link.
    fn link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes a file. Processes that have the file open can still read it.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// The names in a directory.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;
    /// Creates a directory and its parents, if needed.
    fn create_directory(&self, directory: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;
    /// The same, with two kinds of errors. The outer one is that of opening the directory, which loses nothing.
    fn open_and_sync_directory(&self, directory: &Path) -> io::Result<io::Result<()>> {
        Ok(self.sync_directory(directory))
    }
    /// Locks a file, created if needed. `None` if the file is locked already.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>>;
    /// The space of the directory's filesystem.
    fn space(&self, directory: &Path) -> io::Result<Space>;
    /// Whether a directory is on another disk than the root directory.
    fn has_own_disk(&self, directory: &Path) -> io::Result<bool>;
    /// Identifies the current boot: while it stays the same, the page cache has survived.
    fn boot_id(&self) -> io::Result<String>;
    /// How many reads and writes the disk of a directory has completed. `None` if the system does not say.
    fn completed_io_count(&self, _directory: &Path) -> Option<u64> {
        None
    }
}

/// Creates an empty file, which the caller renames when it is complete. An existing file at this path is removed,
/// not truncated: after a power cut during an earlier rename, it may still be a hard link to the valid target.
pub fn create_temporary(files: &dyn Files, path: &Path) -> io::Result<Arc<dyn File>> {
    match files.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Err(_) | Ok(()) => {}
    }
    files.open(path, Open::Create)
}

/// Replaces a small file of this machine, atomically and durably. The temporary file has the extension `tmp`.
pub fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_file_in(&RealFiles, path, &path.with_extension("tmp"), |_| Ok(content.to_vec()), || Ok(()))
}

/// Like [`replace_file`], for a secret: others can't read it at any moment. The new file gets the owner and mode of
/// `model`, or else is readable only by this user. Several programs may replace the file at the same time.
pub fn replace_private_file(path: &Path, content: &[u8], model: Option<&fs::Metadata>) -> io::Result<()> {
    let temporary = path.with_file_name(format!(".new-{:016x}", SystemRandom.bits64()));
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let mut fill_and_rename = || {
        if let Some(model) = model {
            fchown(&file, Some(model.uid()), Some(model.gid()))?;
            file.set_permissions(model.permissions())?;
        }
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    fill_and_rename().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    RealFiles.sync_directory(directory.unwrap_or(Path::new(".")))
}

/// Tells a file that does not exist from one that can't be reached just now. `result` is that of an access to `path`.
/// `ENOENT` gives `None` only if a listing agrees: a failing disk or mount returns it for files that are there.
pub fn none_if_absent<T>(path: &Path, result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !is_listed(path)? => Ok(None),
        result => result.map(Some),
    }
}

fn is_listed(path: &Path) -> io::Result<bool> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(false) };
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    // A link whose target is missing, as to a disk that is not mounted.
    if path.is_symlink() {
        return Ok(false);
    }
    match fs::read_dir(parent) {
        Ok(mut items) => items.try_fold(false, |found, item| Ok(found || item?.file_name() == name)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => is_listed(parent),
        // A directory above the data may let this user enter it, but not list it.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
        Err(error) => Err(error),
    }
}

/// Makes a directory that only its owner can enter, and its missing parents with the usual mode. An existing
/// directory keeps its mode.
pub fn create_private_directory(directory: &Path) -> io::Result<()> {
    directory.parent().map_or(Ok(()), fs::create_dir_all)?;
    std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(directory)
}

/// Replaces a small file atomically and durably: after a power cut it has either its old or its new content.
///
/// `temporary` must be in the same directory as `path`. `content` gets the new, empty file, because the content
/// may depend on its inode number. `before_rename` is the place for a fail point.
pub fn replace_file_in(
    files: &dyn Files,
    path: &Path,
    temporary: &Path,
    content: impl FnOnce(&dyn File) -> io::Result<Vec<u8>>,
    before_rename: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let file = create_temporary(files, temporary)?;
    file.write_at(&content(&*file)?, 0)?;
    file.sync_all()?;
    before_rename()?;
    files.rename(temporary, path)?;
    path.parent().map_or(Ok(()), |directory| files.sync_directory(directory))
}

#[expect(clippy::len_without_is_empty, reason = "not needed")]
pub trait File: Send + Sync {
    /// Reads until the buffer is full or the file ends. Returns the number of bytes.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, bytes: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    /// Makes the bytes durable, and the length if it is needed to read them.
    fn sync_data(&self) -> io::Result<()>;
    /// Makes bytes, length and attributes durable.
    fn sync_all(&self) -> io::Result<()>;
    /// Hints that a range should be written to the disk soon. Does not wait. Pass only bytes that were just written:
    /// clean pages in the range may be dropped from the page cache.
    fn start_writeback(&self, offset: u64, bytes: u64);
    /// Frees the space of a range, which then reads as zeros. Fails on filesystems without holes.
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()>;
    fn inode_number(&self) -> io::Result<u64>;
    /// The number of its names.
    fn link_count(&self) -> io::Result<u64> {
        Ok(1)
    }
    /// The descriptor, for `sendfile`. `None` for files in memory.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RealFiles;

impl Files for RealFiles {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let create = how == Open::Create;
        let file = fs::OpenOptions::new().read(true).write(true).create(create).truncate(false).open(path)?;
        Ok(Arc::new(RealFile(file)))
    }
    fn open_read_only(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(RealFile(fs::File::open(path)?)))
    }
    fn read_from_device(&self, path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        match read_directly(path, buffer, offset) {
            // The filesystem has no direct I/O, or none of this size: drop the cached pages instead.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                let file = RealFile(fs::File::open(path)?);
                file.start_writeback(offset, buffer.len() as u64);
                file.read_at(buffer, offset)
            }
            read => read,
        }
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }
    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }
    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        create_private_directory(directory).map_err(|error| match fs::metadata(directory) {
            // On a broken disk, an existing directory fails with `AlreadyExists`: return the real error.
            Err(broken) if error.kind() == io::ErrorKind::AlreadyExists => broken,
            Ok(_) | Err(_) => error,
        })
    }
    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.open_and_sync_directory(directory)?
    }
    fn open_and_sync_directory(&self, directory: &Path) -> io::Result<io::Result<()>> {
        Ok(fs::File::open(directory)?.sync_all())
    }
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let file = fs::OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Box::new(RealLock { _file: file }))),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
    fn space(&self, directory: &Path) -> io::Result<Space> {
        let space = rustix::fs::statvfs(directory)?;
        Ok(Space {
            total_bytes: space.f_blocks.saturating_mul(space.f_frsize),
            free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
            reserved_bytes: space.f_bfree.saturating_sub(space.f_bavail).saturating_mul(space.f_frsize),
            free_inodes: (space.f_files > 0).then_some(space.f_favail),
        })
    }
    fn has_own_disk(&self, directory: &Path) -> io::Result<bool> {
        Ok(fs::metadata(directory)?.dev() != fs::metadata("/")?.dev())
    }
    fn boot_id(&self) -> io::Result<String> {
        Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
    }
    fn completed_io_count(&self, directory: &Path) -> Option<u64> {
        let device = fs::metadata(directory).ok()?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let numbers = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
        let numbers: Vec<u64> = numbers.split_whitespace().map_while(|number| number.parse().ok()).collect();
        // The first number counts completed reads, the fifth completed writes.
        Some(numbers.first()?.wrapping_add(*numbers.get(4)?))
    }
}

/// Reads with `O_DIRECT`, which wants the address, the offset and the length aligned.
fn read_directly(path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    const ALIGN: usize = 4096;
    let direct = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    let file = fs::OpenOptions::new().read(true).custom_flags(direct).open(path)?;
    // Some filesystems take the flag and still use the page cache, as ext4 does with `data=journal`.
    let about = rustix::fs::statx(&file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN);
    if about.is_ok_and(|about| {
        about.stx_mask & StatxFlags::DIOALIGN.bits() != 0 && about.stx_dio_offset_align == 0
    }) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let length = buffer.len().next_multiple_of(ALIGN);
    let mut memory = vec![0; length + ALIGN];
    let start = memory.as_ptr().addr().wrapping_neg() % ALIGN;
    let aligned = &mut memory[start..start + length];
    let mut done = 0;
    // Only the end of the file makes a read end within a sector.
    while done < length && done.is_multiple_of(ALIGN) {
        match file.read_at(&mut aligned[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    let done = done.min(buffer.len());
    buffer[..done].copy_from_slice(&aligned[..done]);
    Ok(done)
}

/// The lock lasts as long as the file is open.
struct RealLock {
    _file: fs::File,
}
impl Lock for RealLock {}

struct RealFile(fs::File);

impl File for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.0.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }
    fn start_writeback(&self, offset: u64, bytes: u64) {
        // DONTNEED starts writing dirty pages, and can't drop them before they are clean. So for a range that
        // was just written, it works like sync_file_range(WRITE), but without unsafe code. It drops clean
        // pages. This call is only a hint, so errors are ignored.
        let result = rustix::fs::fadvise(&self.0, offset, NonZeroU64::new(bytes), Advice::DontNeed);
        if let Err(error) = result {
            tracing::debug!(target: LOG_TARGET, %error, "starting writeback failed");
        }
    }
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let mode = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        Ok(rustix::fs::fallocate(&self.0, mode, offset, bytes)?)
    }
    fn inode_number(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.ino())
    }
    fn link_count(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.nlink())
    }
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }
}
