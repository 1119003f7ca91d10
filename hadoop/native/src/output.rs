//! Files that are open to write.

use std::time::Duration;

use bytes::Bytes;
use gfs_client::fs::{ErrorKind, File, Gfs, Lock, Writer};

use crate::connection::without_reply;
use crate::failure::{Failure, Result};
use crate::handles::{self, Object};
use crate::message::{Arguments, Reply};

pub(crate) struct Output {
    fs: Gfs,
    file: File,
    writer: Writer,
    /// Keeps appenders out. Most new files are closed soon, so they are locked only at their first sync.
    lock: Option<Lock>,
}

impl Output {
    pub(crate) async fn write(&mut self, data: Bytes) -> Result<()> {
        Ok(self.writer.write_bytes(data).await?)
    }

    pub(crate) async fn sync(&mut self) -> Result<Reply> {
        if self.lock.is_none() {
            let lock = self.fs.lock(self.file.id()).wait(Duration::ZERO).await;
            self.lock = Some(lock.map_err(|error| error.named(self.file.path()))?);
        }
        self.writer.flush_data().await?;
        without_reply(self.file.report_progress().await)
    }

    pub(crate) async fn finish(&mut self, last: Bytes) -> Result<()> {
        let is_whole = self.writer.position() == 0;
        if !is_whole || self.file.try_write_whole(last.clone()).await?.is_none() {
            self.write(last).await?;
            self.writer.flush_data().await?;
            // `Writer::finish` waits only a second for this. Spark would skip the end of a file that is listed too short.
            self.file.report_length().await?;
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

fn register(fs: &Gfs, file: File, offset: u64, lock: Option<Lock>) -> Reply {
    let output = Output { fs: fs.clone(), writer: file.writer(offset), file, lock };
    Reply::new().number(handles::add(Object::Output(Box::new(output.into())))).number(offset)
}

pub(crate) async fn create(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let (mode, may_replace) = (arguments.number()?, arguments.flag()?);
    let file = match fs.create(path).mode(mode).await {
        Err(error) if may_replace && error.kind() == ErrorKind::AlreadyExists => {
            let mut made = fs.write(path, "").fresh().mode(mode).await?;
            // Errors of the file then name its whole path.
            (made.name, made.parent) = (path.to_owned(), None);
            fs.file_from_attributes(&made)?
        }
        created => created?,
    };
    Ok(register(fs, file, 0, None))
}

/// Opens a file under its lock, so that its changes land only while the lock is held.
async fn open_locked(fs: &Gfs, path: &str) -> Result<(File, Lock)> {
    // By its id, because a lock on a path would create a missing file.
    let id = fs.open(path).await?.id();
    let lock = fs.lock(id).wait(Duration::ZERO).await.map_err(|error| error.named(path))?;
    let file = lock.fs().open(path).await?;
    if file.id() != id {
        return Err(Failure::other(format!("{path} was replaced while it was opened: try again")));
    }
    Ok((file, lock))
}

pub(crate) async fn append(fs: &Gfs, path: &str) -> Result<Reply> {
    let (file, lock) = open_locked(fs, path).await?;
    let end = file.len().await?;
    Ok(register(fs, file, end, Some(lock)))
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
