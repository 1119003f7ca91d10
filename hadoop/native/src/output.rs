//! Files that are open to write.

use std::time::Duration;

use bytes::Bytes;
use gfs_client::fs::{self, Cause, ErrorKind, File, Gfs, Lock, Writer};

use crate::connection::without_reply;
use crate::failure::{Failure, Result};
use crate::handles::{self, Object};
use crate::message::{Arguments, Reply};
use crate::namespace::mode_and_group;

pub(crate) struct Output {
    fs: Gfs,
    file: File,
    writer: Writer,
    /// Keeps appenders out. A new file is locked before its first bytes are sent, unless these are all and go in one step.
    lock: Option<Lock>,
    /// The file as it was written before the lock. Its last report ends those writes for watchers.
    before_lock: Option<File>,
}

impl Output {
    pub(crate) async fn write(&mut self, mut data: Bytes) -> Result<()> {
        if self.writer.position() == 0 && !data.is_empty() {
            if self.lock.is_none() {
                self.lock_empty_file().await?;
            } else {
                // The creator of the file needs no lock to store it in one step, so an empty file may not be empty any more.
                self.writer = self.file.writer(self.file.append(data.split_to(1)).await? + 1);
            }
        }
        self.writer.write_bytes(data).await.map_err(Failure::of_write)
    }

    async fn take_lock(&self) -> fs::Result<Lock> {
        let lock = self.fs.lock(self.file.id()).wait(Duration::ZERO).await;
        if lock.as_ref().is_err_and(|error| matches!(error.cause(), Some(Cause::Busy { .. }))) {
            // A lock tries to create a missing file, and calls it busy if that fails. This call says that it was deleted.
            self.file.attributes().await?;
        }
        lock.map_err(|error| error.named(self.file.path()))
    }

    async fn lock_empty_file(&mut self) -> Result<()> {
        match self.take_lock().await {
            Ok(lock) => self.continue_under(lock).await?,
            // An older cluster has no locks, and so no appenders either.
            Err(error) if error.kind() == ErrorKind::Unsupported => {}
            Err(error) => return Err(error.into()),
        }
        if self.file.len().await? > 0 {
            let path = self.file.path();
            return Err(Failure::other(format!(
                "another program has appended to {path} since it was created"
            )));
        }
        Ok(())
    }

    pub(crate) async fn sync(&mut self) -> Result<Reply> {
        if self.lock.is_none() {
            self.continue_under(self.take_lock().await?).await?;
        }
        self.writer.flush_data().await.map_err(Failure::of_write)?;
        without_reply(self.file.report_progress().await)
    }

    /// Only writes through the lock's connection are refused once another writer has taken the file over.
    async fn continue_under(&mut self, lock: Lock) -> Result<()> {
        self.writer.flush_data().await.map_err(Failure::of_write)?;
        let mut seen = match self.file.report_progress().await? {
            Some(seen) => seen,
            None => self.file.attributes().await?,
        };
        // Errors of the file then name its whole path.
        (seen.name, seen.parent) = (self.file.path().to_owned(), None);
        self.before_lock = Some(std::mem::replace(&mut self.file, lock.fs().file_from_attributes(&seen)?));
        self.writer = self.file.writer(self.writer.position());
        self.lock = Some(lock);
        Ok(())
    }

    pub(crate) async fn finish(&mut self, last: Bytes) -> Result<()> {
        let is_whole = self.writer.position() == 0;
        if !is_whole || self.file.try_write_whole(last.clone()).await?.is_none() {
            self.write(last).await?;
            self.writer.flush_data().await.map_err(Failure::of_write)?;
            // `Writer::finish` waits only a second for this. Spark would skip the end of a file that is listed too short.
            if self.file.report_length().await?.is_none()
                && let Some(earlier) = &self.before_lock
            {
                earlier.report_length().await?;
            }
            if self.writer.position() > self.fs.chunk_bytes().raw().into() {
                // Records the writes to earlier chunks. Their heartbeats would change the modification time later, and YARN compares it.
                self.fs.exact_version(self.file.id()).await?;
            }
        }
        if let Some(lock) = self.lock.take() {
            // The data is stored. An exception would make the program append it again.
            drop(lock.release().await);
        }
        Ok(())
    }
}

fn register(fs: &Gfs, file: File, offset: u64, lock: Option<Lock>) -> Result<Reply> {
    let output = Output { fs: fs.clone(), writer: file.writer(offset), file, lock, before_lock: None };
    Ok(Reply::new().number(handles::add(Object::Output(Box::new(output.into())))?).number(offset))
}

pub(crate) async fn create(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let (changes, may_replace) = (mode_and_group(&mut arguments)?, arguments.flag()?);
    let file = match fs.create(path).changes(changes.clone()).await {
        Err(error) if may_replace && error.kind() == ErrorKind::AlreadyExists => {
            let mut made = fs.write(path, "").fresh().changes(changes).await?;
            // Errors of the file then name its whole path.
            (made.name, made.parent) = (path.to_owned(), None);
            fs.file_from_attributes(&made)?
        }
        created => created?,
    };
    register(fs, file, 0, None)
}

/// Opens a file under its lock, so that its changes land only while the lock is held.
async fn open_locked(fs: &Gfs, path: &str) -> Result<(File, Lock)> {
    // By its id, because a lock on a path would create a missing file.
    let id = fs.open(path).await?.id();
    let lock = fs.lock(id).wait(Duration::ZERO).await.map_err(|error| error.named(path))?;
    let file = lock.fs().open(path).await?;
    if file.id() != id {
        return Err(Failure::other(format!("{path} was replaced while it was being opened: try again")));
    }
    Ok((file, lock))
}

pub(crate) async fn append(fs: &Gfs, path: &str) -> Result<Reply> {
    let (file, lock) = open_locked(fs, path).await?;
    let end = file.len().await?;
    register(fs, file, end, Some(lock))
}

/// Returns the old length. Never extends the file: the Java side reports that request as an error.
pub(crate) async fn truncate(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let wanted = arguments.number()?;
    let (file, lock) = open_locked(fs, path).await?;
    let length = file.len().await?;
    if wanted < length {
        file.truncate(wanted).await?;
    }
    lock.release().await?;
    Ok(Reply::new().number(length))
}
