//! Writes local files under temporary names, and renames them when they are complete.

use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use gfs_client::Error;
use gfs_proto::random::{Random, SystemRandom};
use parking_lot::Mutex;
use rustix::fs::{CWD, FlockOperation, Mode, OFlags, RenameFlags, flock, renameat_with};
use tokio::io::AsyncWriteExt;

const TEMPORARY_PREFIX: &str = ".gfs-get-";
pub(crate) const PRIVATE_MODE: u32 = 0o600;

pub(crate) fn already_exists_error(local: &Path) -> anyhow::Error {
    Error::AlreadyExists { path: local.display().to_string() }.into()
}

/// A temporary path in the same directory as `local`. It is unique, because another `get` may fetch to the
/// same path at the same time.
pub(crate) fn temporary_path_beside(local: &Path) -> PathBuf {
    local.with_file_name(format!("{TEMPORARY_PREFIX}{:016x}", SystemRandom.bits64()))
}

pub(crate) fn is_temporary_name(name: &str) -> bool {
    let digits = name.strip_prefix(TEMPORARY_PREFIX).unwrap_or_default();
    digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// A temporary file beside the final path. Dropping this value removes the file if it was not renamed.
pub(crate) struct TemporaryFile(pub(crate) PathBuf);

impl TemporaryFile {
    /// Creates the temporary file with this mode, less the umask.
    pub(crate) fn create(local: &Path, mode: u32) -> io::Result<(Self, tokio::fs::File)> {
        let path = temporary_path_beside(local);
        // No `await` between the creation of the file and of `Self`: a cancelled call would leave the file behind.
        let sink = std::fs::File::options().write(true).create_new(true).mode(mode).open(&path)?;
        // This tells other runs that the file is not abandoned. Where there are no locks, they remove nothing.
        flock(&sink, FlockOperation::NonBlockingLockExclusive).ok();
        Ok((Self(path), tokio::fs::File::from_std(sink)))
    }

    /// Replaces `local` in one step by a new file with this mode and text.
    pub(crate) async fn replace(local: &Path, mode: u32, text: &str) -> Result<()> {
        let (temporary, mut sink) = Self::create(local, mode)?;
        sink.write_all(text.as_bytes()).await?;
        sink.flush().await?;
        temporary.sync_and_rename(&sink, local, true).await
    }

    /// Syncs the file and renames it to `local`; only `force` replaces an existing file. Syncs first, so that the old
    /// file survives errors that appear only then, such as a full disk.
    pub(crate) async fn sync_and_rename(
        &self,
        sink: &tokio::fs::File,
        local: &Path,
        force: bool,
    ) -> Result<()> {
        sink.sync_data().await?;
        self.rename_into_place(local, force)
    }

    /// Blocks. Only `force` replaces an existing file.
    pub(crate) fn rename_into_place(&self, local: &Path, force: bool) -> Result<()> {
        /// Two names that the file system takes for the same must not both be found free.
        static CHECK_AND_RENAME: Mutex<()> = Mutex::new(());
        if force {
            return Ok(std::fs::rename(&self.0, local)?);
        }
        // Not every file system has this kind of rename, or hard links.
        let renamed =
            renameat_with(CWD, &self.0, CWD, local, RenameFlags::NOREPLACE).map_err(io::Error::from);
        match renamed.or_else(|_| std::fs::hard_link(&self.0, local)) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(already_exists_error(local)),
            Err(_) => {
                let _turn = CHECK_AND_RENAME.lock();
                if local.symlink_metadata().is_ok() {
                    Err(already_exists_error(local))
                } else {
                    Ok(std::fs::rename(&self.0, local)?)
                }
            }
        }
    }
}

/// Removes a temporary file whose writer has ended. Returns whether it did.
pub(crate) fn remove_if_abandoned(path: &Path) -> bool {
    let is_temporary = path.file_name().and_then(|name| name.to_str()).is_some_and(is_temporary_name);
    // The writer of an empty file may be just about to lock it.
    let has_content =
        is_temporary && path.symlink_metadata().is_ok_and(|found| found.is_file() && found.len() > 0);
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = has_content.then(|| rustix::fs::open(path, flags, Mode::empty()).ok()).flatten();
    file.is_some_and(|file| {
        flock(&file, FlockOperation::NonBlockingLockShared).is_ok() && std::fs::remove_file(path).is_ok()
    })
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // Ignore the error: after a rename, there is no file left to remove.
        std::fs::remove_file(&self.0).ok();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn get_replaces_a_file_only_if_forced() {
        let dir = tempfile::tempdir().unwrap();
        let local = dir.path().join("out");
        let (first, _first_sink) = TemporaryFile::create(&local, PRIVATE_MODE).unwrap();
        let (second, mut sink) = TemporaryFile::create(&local, PRIVATE_MODE).unwrap();
        assert_ne!(first.0, second.0);
        sink.write_all(b"fetched").await.unwrap();
        sink.flush().await.unwrap();
        std::fs::write(&local, "another's").unwrap();
        let error = second.sync_and_rename(&sink, &local, false).await.unwrap_err();
        assert_eq!(crate::exit::code_of(&error), crate::exit::EXISTS);
        assert_eq!(std::fs::read(&local).unwrap(), b"another's");
        second.sync_and_rename(&sink, &local, true).await.unwrap();
        assert_eq!(std::fs::read(&local).unwrap(), b"fetched");
        drop((first, second));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn only_a_file_without_a_writer_is_abandoned() {
        let dir = tempfile::tempdir().unwrap();
        let (temporary, sink) = TemporaryFile::create(&dir.path().join("out"), PRIVATE_MODE).unwrap();
        std::fs::write(&temporary.0, "begun").unwrap();
        assert!(!remove_if_abandoned(&temporary.0));
        drop(sink);
        assert!(remove_if_abandoned(&temporary.0) && !temporary.0.exists());
    }

    #[tokio::test]
    async fn failed_sync_keeps_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let local = dir.path().join("out");
        std::fs::write(&local, "good").unwrap();
        let (temporary, _sink) = TemporaryFile::create(&local, PRIVATE_MODE).unwrap();
        // A pipe accepts writes but can't be synced.
        let (_reader, writer) = io::pipe().unwrap();
        let refuses = tokio::fs::File::from_std(std::os::fd::OwnedFd::from(writer).into());
        temporary.sync_and_rename(&refuses, &local, true).await.unwrap_err();
        assert_eq!(std::fs::read(&local).unwrap(), b"good");
    }
}
