//! Open files.

use std::ops::{Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use futures::TryFutureExt;
use gfs_types::Error as Cause;
use gfs_types::id::EntryId;
use gfs_types::size::ChunkBytes;

use crate::chunk::leases::CUTS_MAX;
use crate::file::hold_open::HoldGuard;
use crate::file::open_file::OpenFile;
use crate::file::read::read_range;
use crate::file::unpadded_append::{AppendAttempt, Appending};
use crate::fs::{
    Content, Error, ErrorKind, Gfs, Reader, RecordId, RecordReader, Result, Writer, run_change, run_read,
};
use crate::state::core::Core;
use crate::tree::route::Effect;
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// An open file. Clones refer to the same file, and calls may run at the same time. It is the same file after it was
/// renamed.
///
/// A file that was deleted or replaced stays readable while it is in the trash; in a secured cluster only for its
/// owner. Otherwise a read fails with [`Changed`](ErrorKind::Changed) if another file has the name
/// ([`Error::is_replaced`]), and with [`NotFound`](ErrorKind::NotFound) if none has. [`File::hold`] prevents both.
#[derive(Clone, Debug)]
pub struct File {
    pub(in crate::fs) inner: OpenFile,
    path: Arc<str>,
    /// Where a file that replaces this one would be.
    name: Option<Arc<At>>,
    seen: Option<Arc<Attributes>>,
    held: Option<Arc<HoldGuard>>,
    /// For a file in a volume: the root group's `Core`, which keeps the login fresh.
    root: Option<Arc<Core>>,
}

impl File {
    pub(in crate::fs) fn new(file: OpenFile, at: &At, seen: Attributes) -> Self {
        let name = at.id().is_none().then(|| Arc::new(at.clone()));
        Self { seen: Some(Arc::new(seen)), name, ..Self::without_attributes(file, &at.to_string()) }
    }
    pub(in crate::fs) fn without_attributes(file: OpenFile, path: &str) -> Self {
        let root = file.core.volume_cores.root();
        Self { inner: file, path: path.into(), name: None, seen: None, held: None, root }
    }
    pub(in crate::fs) fn from_attributes(fs: &Gfs, seen: Attributes, at: &At) -> Result<Self> {
        let core = fs.core_of_id(seen.id);
        let file = core.file_from_attributes(&seen).map_err(|cause| Error::from(cause).with_path(at))?;
        let name =
            seen.parent.filter(|_| !seen.name.is_empty()).map(|parent| At::from((parent, &*seen.name)));
        Ok(Self { name: name.map(Arc::new), ..Self::new(file, at, seen) })
    }

    /// The path at which the file was opened.
    pub fn path(&self) -> &str {
        &self.path
    }
    /// The file's id. It is never used again, and calls take it in place of a path.
    pub fn id(&self) -> EntryId {
        self.inner.id()
    }
    /// The size of the cluster's chunks.
    pub fn chunk_bytes(&self) -> ChunkBytes {
        self.inner.core.chunk_bytes
    }

    /// The attributes that the file had when it was opened. `None` for a [`NewFile`](crate::fs::NewFile), and if the file was
    /// opened by its id or in a delegated directory.
    pub fn seen(&self) -> Option<&Attributes> {
        self.seen.as_deref()
    }

    /// The exact length in bytes, also while other clients write.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the file is deleted.
    pub async fn len(&self) -> Result<u64> {
        self.run_read(self.inner.len()).await
    }
    /// The attributes of the file.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the file is deleted.
    pub async fn attributes(&self) -> Result<Attributes> {
        self.run_read(self.inner.attributes()).await
    }

    /// Reads the whole file into memory.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the file is deleted; [`Damaged`](ErrorKind::Damaged).
    pub async fn read(&self) -> Result<Bytes> {
        self.run_read(self.read_whole(None)).await
    }
    /// Reads the whole file, whose length has just been learned.
    pub(in crate::fs) async fn read_with_length(&self, length: u64) -> Result<Bytes> {
        self.run_read(self.read_whole(Some(length))).await
    }
    async fn read_whole(&self, length: Option<u64>) -> Result<Bytes, Cause> {
        let file = &self.inner;
        let mut known = length;
        for _ in 0..CUTS_MAX {
            let end = match known.take() {
                Some(length) => length,
                None => file.len().await?,
            };
            match read_range(&file.core, &file.state, 0..end).await {
                // Another client has truncated the file: retry. If the file was deleted instead, `len` fails next.
                Err(Cause::NotFound { .. }) => file.state.forget_end(),
                read => return read,
            }
        }
        Err(Cause::Busy {
            what: format!("other clients keep changing the size of {}, so the file", self.path),
        })
    }
    /// Reads up to `length` bytes from `offset` on; fewer only at the end of the file. At most 256 MiB at a time.
    ///
    /// # Errors
    /// As [`File::read`].
    pub async fn read_at(&self, offset: u64, length: u64) -> Result<Bytes> {
        self.run_read(self.inner.read_at(offset, length)).await
    }
    /// Reads a part of the file as a stream, several MiB ahead: `..` for all, `100..` from byte 100 on.
    pub fn reader(&self, range: impl RangeBounds<u64>) -> Reader {
        Reader::new(self, (range.start_bound().cloned(), range.end_bound().cloned()))
    }
    /// Reads a range that the caller knows to be inside the file, as [`File::reader`] does, but without asking for the
    /// file's length first.
    pub fn reader_within(&self, range: Range<u64>) -> Reader {
        Reader::for_known_range(self, range)
    }
    /// Reads the records of this one file from a position on: 0, or [`Record::next`](crate::fs::Record::next). To continue
    /// after a restart or a rotation, use a [`Log`](crate::fs::Log).
    pub fn record_reader(&self, position: u64) -> RecordReader {
        RecordReader::new(self, position)
    }

    /// Writes at an offset. The file grows as needed, and gaps read as zeros.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the file was deleted or replaced; [`Full`](ErrorKind::Full),
    /// [`TooFewServers`](ErrorKind::TooFewServers). If [`Error::may_have_happened`], a part may have been written.
    pub async fn write_at(&self, offset: u64, content: impl Into<Content>) -> Result<()> {
        let content = content.into().0;
        self.run_change(self.inner.write_at(offset, content)).await
    }
    /// Stores the whole content of an empty file with one entry in the masters' log; a first [`File::write_at`]
    /// needs about four. Returns `None` and changes nothing if that is not possible: the file is not empty, the
    /// content is empty or longer than 1 MiB, or a server fails or is too old.
    ///
    /// # Errors
    /// As [`File::write_at`].
    pub async fn try_write_whole(&self, content: impl Into<Content>) -> Result<Option<Attributes>> {
        let content = content.into().0;
        self.run_change(self.inner.write_whole(content)).await
    }
    /// Writes a stream from an offset on.
    pub fn writer(&self, offset: u64) -> Writer {
        Writer::new(self, offset)
    }
    /// Writes at the end of the file, in one piece, and returns the offset. Several clients may do this at the same
    /// time, and each piece is there once. It may be at most a quarter of a chunk and 1 MiB long.
    ///
    /// For records, a [`Log`](crate::fs::Log) is better: readers find where each one ends, and can continue.
    ///
    /// # Errors
    /// As [`File::write_at`]; [`InvalidInput`](ErrorKind::InvalidInput) if the content is empty or too long.
    pub async fn append(&self, content: impl Into<Content>) -> Result<u64> {
        let content = content.into().0;
        self.append_repeatable(&mut Appending::new(content)).await
    }
    /// Appends as [`File::append`] does. After an error, call it again with the same value: the data is stored once.
    ///
    /// # Errors
    /// As [`File::append`]. The cause is [`SessionExpired`](Cause::SessionExpired) if the client was cut off for minutes:
    /// then nobody knows any more whether an earlier attempt has stored the data.
    pub async fn append_repeatable(&self, append: &mut Appending) -> Result<u64> {
        self.run_change(self.inner.try_append(append)).await
    }
    /// Completes the append of a process that has ended, and returns its offset. The data is stored once, whether or not the
    /// [attempt](Appending::unanswered_attempt) has succeeded. Resume one append at a time on a connection.
    ///
    /// # Errors
    /// As [`File::append_repeatable`]. The cause is `SessionExpired` if the attempt's session has ended, or belongs to another token.
    pub async fn resume_append(&self, content: impl Into<Content>, attempt: AppendAttempt) -> Result<u64> {
        self.run_change(self.inner.resume_append(content.into().0, attempt)).await
    }
    /// Waits until each append that chunkservers have received for the file from `offset` on is readable, or has failed for good.
    /// That takes a call for each chunk.
    ///
    /// # Errors
    /// As [`File::append`].
    pub async fn wait_for_appends_from(&self, offset: u64) -> Result<()> {
        self.run_change(self.inner.wait_for_appends_from(offset)).await
    }
    /// The maximum number of bytes for one [`File::append`].
    pub fn append_bytes_max(&self) -> usize {
        self.inner.appended_bytes_max()
    }
    /// The record append of GFS: writes up to a quarter of a chunk at the end of the file, and returns the offset. If the
    /// content does not fit into the last chunk, the rest of that chunk stays unused and reads as zeros.
    ///
    /// # Errors
    /// As [`File::append`].
    pub async fn append_padded(&self, content: impl Into<Content>) -> Result<u64> {
        let content = content.into().0;
        self.run_change(self.inner.append(content)).await
    }
    /// Appends a record to this one file, and returns its id and position. A [`Log`](crate::fs::Log) also follows rotations,
    /// and can repeat a record after an error.
    ///
    /// # Errors
    /// As [`Log::append_as`](crate::fs::Log::append_as).
    pub async fn append_record(&self, payload: &[u8]) -> Result<(RecordId, u64)> {
        self.run_change(self.inner.append_record(payload)).await
    }
    /// Makes the file shorter, or longer with zeros at its end. A longer file gets all its chunks at once, which takes
    /// time if there are thousands.
    ///
    /// # Errors
    /// As [`File::write_at`].
    pub async fn truncate(&self, length: u64) -> Result<Attributes> {
        self.run_change(self.inner.truncate(length)).await
    }
    /// Makes the file longer, with zeros, if it is shorter than `length`. It never cuts off or changes what other clients write.
    ///
    /// # Errors
    /// As [`File::write_at`].
    pub async fn extend(&self, length: u64) -> Result<Attributes> {
        self.run_change(self.inner.extend(length)).await
    }

    /// Waits until the writes through this file are on the disks of all replicas, and its attributes are exact. Data is
    /// on the disks when a write returns, unless the connection was made with another
    /// [`Durability`](crate::fs::Durability).
    ///
    /// # Errors
    /// As [`File::write_at`]; [`Unavailable`](ErrorKind::Unavailable) also if acknowledged data may be lost, because all
    /// replicas of a chunk have lost power and an operator had to choose one.
    pub async fn flush(&self) -> Result<()> {
        self.run_change(self.inner.flush()).await
    }
    /// Waits until the masters know the length of the data written through this file, and returns the new attributes.
    /// [`File::flush`] waits only a second for this. Returns `None` if there was nothing to report, or the masters are
    /// too old.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the file is deleted.
    pub async fn report_length(&self) -> Result<Option<Attributes>> {
        self.run_change(self.inner.report_length()).await
    }

    /// Like [`File::report_length`], for a file that is still being written: watchers get no event yet.
    ///
    /// # Errors
    /// As [`File::report_length`].
    pub async fn report_progress(&self) -> Result<Option<Attributes>> {
        self.run_change(self.inner.report_progress()).await
    }

    /// Returns a handle that holds the file: until it is dropped, the file can be read and written even if its
    /// last name is deleted or replaced.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the file is deleted already.
    pub async fn hold(&self) -> Result<Self> {
        let held = self.run_change(self.inner.hold()).await?;
        Ok(Self { held: Some(held), ..self.clone() })
    }
    /// Ends a hold from [`File::hold`], and waits until the masters know this. A clone keeps the hold alive.
    ///
    /// # Errors
    /// [`Unavailable`](ErrorKind::Unavailable).
    pub async fn release(self) -> Result<()> {
        let Some(held) = self.held else { return Ok(()) };
        run_change(&self.path, held.release()).await
    }

    fn run_change<'a, T: 'a>(
        &'a self,
        call: impl Future<Output = Result<T, Cause>> + Send + 'a,
    ) -> impl Future<Output = Result<T>> {
        run_change(&self.path, call).map_err(|error| self.explain_not_found(error))
    }
    pub(in crate::fs) fn run_read<'a, T: 'a>(
        &'a self,
        call: impl Future<Output = Result<T, Cause>> + Send + 'a,
    ) -> impl Future<Output = Result<T>> {
        run_read(&self.path, call)
            .or_else(|error| Box::pin(async { Err(self.explain_failed_read(error).await) }))
    }
    /// Tells a replaced file from a deleted one: programs take "not found" for a missing file, and go on without it.
    pub(in crate::fs) async fn explain_failed_read(&self, error: Error) -> Error {
        let error = self.explain_not_found(error);
        let is_gone = error.kind() == ErrorKind::NotFound && !error.is_timeout();
        let Some(name) = self.name.as_deref().filter(|_| is_gone) else { return error };
        let root = self.root.as_ref().unwrap_or(&self.inner.core);
        let look =
            root.route(name, Effect::Reads, |core, at| async move { core.masters.attributes(at).await });
        match run_read(&self.path, look).await {
            Ok(there) if there.id == self.id() => error,
            Err(missing) if matches!(missing.kind(), ErrorKind::NotFound | ErrorKind::WrongType) => error,
            Ok(_) | Err(_) => error.of_replaced_file(),
        }
    }
    /// Rewords "not found" to name the path and the cause. The masters' error has only the file's id.
    pub(in crate::fs) fn explain_not_found(&self, error: Error) -> Error {
        if let Some(Cause::Elsewhere { .. }) = error.cause() {
            return self.explain_unknown_volume();
        }
        if error.kind() != ErrorKind::NotFound || error.is_timeout() {
            return error;
        }
        let what = format!("{}, which was deleted or replaced after it was opened", self.path);
        Error::from(Cause::NotFound { what }).with_path(&self.path)
    }
    /// The error of a file that was opened without a message, in a volume that is newer than the connection's list.
    fn explain_unknown_volume(&self) -> Error {
        let core = self.inner.core.clone();
        self.inner.core.runtime.spawn(async move { core.refresh_volumes().await });
        let why = "the volume was added or removed after this client last fetched the list of volumes: reopen the file".to_owned();
        let volume = format!("of {}", self.path);
        Error::from(Cause::VolumeUnavailable { volume, why }).without_effect().with_path(&self.path)
    }
}
