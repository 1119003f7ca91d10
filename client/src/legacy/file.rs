//! The older calls for open files and delegated directories.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use gfs_types::Result;
use gfs_types::id::{ChunkIndex, EntryId, ServerId};

use crate::admin::compare_replicas::{Comparison, ReplicaBytes};
use crate::file::hold_open::HoldGuard;
use crate::file::open_file::OpenFile;
use crate::file::read::Reader;
use crate::file::unpadded_append::Appending;
use crate::file::write::Writer;
use crate::record::{RecordId, RecordReader};
use crate::transfer::delegated_directory::DirectoryDelegation;
use crate::values::attributes::Attributes;
use crate::values::changes::Changes;
use crate::values::entry::{Chunk, Server};

/// An open file, with the calls of older releases. Clones refer to the same file; calls may run concurrently. New
/// programs use [`fs::File`](crate::fs::File).
#[derive(Clone, Debug)]
pub struct File {
    inner: OpenFile,
}

impl File {
    pub(super) fn new(inner: OpenFile) -> Self {
        Self { inner }
    }

    /// Does the same as [`Claim::store`], also after the delegation was dropped.
    #[deprecated(note = "use `fs::File::publish`")]
    pub async fn store_new(
        &self,
        at: (EntryId, &str),
        changes: &Changes,
        content: &Bytes,
    ) -> Result<Attributes> {
        self.inner.publish_with_content_or_empty(&at.into(), changes, content).await
    }
    /// The file's id, never reused.
    #[deprecated(note = "use `fs::File::id`")]
    pub fn id(&self) -> EntryId {
        self.inner.id()
    }
    /// The path at which the file was opened.
    #[deprecated(note = "use `fs::File::path`")]
    pub fn path(&self) -> &str {
        self.inner.path()
    }
    /// The chunk size of the cluster.
    #[deprecated(note = "use `fs::File::chunk_bytes`")]
    pub fn chunk_bytes(&self) -> gfs_types::size::ChunkBytes {
        self.inner.core.chunk_bytes
    }
    /// Streams a range that the caller knows to be inside the file, for example from its attributes. No
    /// master is asked for the length.
    #[deprecated(note = "use `fs::File::reader_within`")]
    pub fn reader_within(&self, range: std::ops::Range<u64>) -> Reader {
        self.inner.reader_within(range)
    }
    /// A stream that writes from `offset` on.
    #[deprecated(note = "use `fs::File::writer`")]
    pub fn writer(&self, offset: u64) -> Writer {
        self.inner.writer(offset)
    }
    /// Waits until the masters know the length of the data written through this file. [`File::flush`] also
    /// reports the length, but does not wait long: if the masters don't answer, other clients see the old
    /// length for some seconds.
    #[deprecated(note = "use `fs::File::report_length`")]
    pub async fn settle_attributes(&self) -> Result<()> {
        self.inner.report_length().await.map(drop)
    }
    /// Maximum number of bytes for [`File::append_unpadded`]: a quarter of a chunk, at most 1 MiB.
    #[deprecated(note = "use `fs::File::append_bytes_max`")]
    pub fn appended_bytes_max(&self) -> usize {
        self.inner.appended_bytes_max()
    }
    /// Appends data in one piece directly at the end of the file, and returns its offset. Unlike
    /// [`File::append`], this leaves no padding. Several clients may append at the same time if all of them
    /// use this function.
    #[deprecated(note = "use `fs::File::append`")]
    pub async fn append_unpadded(&self, data: Bytes) -> Result<u64> {
        self.inner.try_append(&mut Appending::new(data)).await
    }
    /// Reads the records from `position` on. Pass 0, or [`Record::next`](crate::record::Record::next) of the last record that was read.
    #[deprecated(note = "use `Log::read_from`")]
    pub fn record_reader(&self, position: u64) -> RecordReader {
        self.inner.record_reader(position)
    }
    /// Keeps this file readable and writable until the result is dropped, even if its last name is deleted.
    #[deprecated(note = "use `fs::File::hold`")]
    pub async fn hold(&self) -> Result<Held> {
        Ok(Held { hold: self.inner.hold().await?, file: self.clone() })
    }

    forwarded! {
        /// The chunks and the locations of their replicas, fresh from the master.
        chunks() -> Vec<Chunk> => inner.chunks, deprecated "use `Admin::chunks`";
        /// The exact current length of the file in bytes: the end of the acknowledged data.
        len() -> u64 => inner.len, deprecated "use `fs::File::len`";
        /// Reads up to `length` bytes at `offset`; fewer only at the end of the file.
        read_at(offset: u64, length: u64) -> Bytes => inner.read_at, deprecated "use `fs::File::read_at`";
        /// Streams the file from `offset` to its current end.
        reader(offset: u64) -> Reader => inner.reader, deprecated "use `fs::File::reader`";
        /// Writes at `offset`. The file grows as needed; gaps read as zeros.
        write_at(offset: u64, data: Bytes) -> () => inner.write_at, deprecated "use `fs::File::write_at`";
        /// Syncs the data that was written through this file with [`crate::Durability::Replicated`], and reports
        /// the file's length to the masters.
        flush() -> () => inner.flush, deprecated "use `fs::File::flush`";
        /// Like [`File::settle_attributes`], but returns the new attributes. `None` if there was nothing to report, or the
        /// masters are of an older release.
        report_length() -> Option<Attributes>
            => inner.report_length, deprecated "use `fs::File::report_length`";
        /// Shortens the file, or lengthens it with zeros, and returns its attributes.
        truncate(length: u64) -> Attributes => inner.truncate, deprecated "use `fs::File::truncate`";
        /// Fetches the file's attributes. Also caches its length and first chunk locations for later reads.
        attributes() -> Attributes => inner.attributes, deprecated "use `fs::File::attributes`";
        /// Stores the whole content of an empty file with one entry in the masters' log; a first [`File::write_at`]
        /// needs about four. Afterwards the data is on the disks of all replicas.
        write_whole(content: Bytes) -> Option<Attributes>
            => inner.write_whole, deprecated "use `fs::File::try_write_whole`";
        /// Appends one record whole and exactly once, at an offset that the system chooses (GFS §3.3). Returns
        /// this offset. The record may be at most a quarter of a chunk long. Several clients may append at the
        /// same time. Don't mix appends with writes at offsets in one file.
        append(record: Bytes) -> u64 => inner.append, deprecated "use `fs::File::append_padded`";
        /// Appends data as [`File::append_unpadded`] does. After an error, the call can be repeated.
        try_append(append: &mut Appending) -> u64
            => inner.try_append, deprecated "use `fs::File::append_repeatable`";
        /// Appends a payload as a record with a new id; returns the id and the position in the file.
        append_record(payload: &[u8]) -> (RecordId, u64)
            => inner.append_record, deprecated "use `Log::append`";
        /// Appends a payload as a record with this id, and returns its position in the file. If the outcome is
        /// unknown, append the record again with the same id: readers return only one copy.
        append_record_as(id: RecordId, payload: &[u8]) -> u64
            => inner.append_record_as, deprecated "use `Log::append_as`";
        /// Reads from one server's replica. The range must lie within one chunk and fit into one frame.
        read_from(server: ServerId, offset: u64, length: u32) -> Bytes
            => inner.read_from, deprecated "use `Admin::read_replica`";
        /// Reads from this server's replica of a chunk, at most as much as fits into one frame. The server reads
        /// the data from its disk and verifies the checksums. This client verifies them again.
        read_replica(chunk: &Chunk, server: &Server, offset: u32, length: u32) -> ReplicaBytes
            => inner.core.read_replica, deprecated "use `Admin::read_replica`";
        /// Reads all live replicas of a chunk and compares them. Differences that disappear when the replicas are
        /// read again are not reported: they come from a write in progress.
        compare_replicas(index: ChunkIndex) -> Comparison
            => inner.compare_replicas, deprecated "use `Admin::compare_replicas`";
    }
}

/// A [`File`] that can still be read and written after its last name is deleted. The masters keep it until the last
/// clone of this value is dropped, or until the client's session ends.
#[derive(Clone, Debug)]
pub struct Held {
    file: File,
    hold: Arc<HoldGuard>,
}

impl Deref for Held {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl Held {
    /// Drops the value, and waits until the masters know this.
    #[deprecated(note = "use `fs::File::release`")]
    pub async fn release(self) -> Result<()> {
        self.hold.release().await
    }
}

/// A directory to which only this client can add names. Dropping the value gives the directory back. New programs use
/// [`fs::Claim`](crate::fs::Claim).
#[derive(Debug)]
pub struct Claim {
    pub(super) inner: DirectoryDelegation,
}

impl Claim {
    /// The delegated directory.
    #[deprecated(note = "use `fs::Claim::directory`")]
    pub fn directory(&self) -> EntryId {
        self.inner.directory
    }
    /// Whether the directory had no entries when it was delegated.
    #[deprecated(note = "use `fs::Claim::was_empty`")]
    pub fn was_empty(&self) -> bool {
        self.inner.was_empty
    }
    /// Whether the delegation still holds, and no other client is waiting to add a name.
    #[deprecated(note = "use `fs::Claim::is_valid`")]
    pub fn is_valid(&self) -> bool {
        self.inner.is_valid()
    }
    /// Waits until another client wants to add a name to the directory, or the delegation is lost.
    #[deprecated(note = "use `fs::Claim::wait_until_wanted`")]
    pub async fn wanted(&self) {
        self.inner.wait_until_wanted().await;
    }
    /// Makes a file that the masters don't know before [`Claim::store`]. `None` if the delegation is not valid any
    /// more.
    #[deprecated(note = "use `fs::Claim::create_unpublished`")]
    pub fn draw(&self, name: &str, changes: &Changes) -> Result<Option<(File, Attributes)>> {
        let created = self.inner.create_unpublished(name, changes)?;
        Ok(created.map(|(file, attributes)| (File::new(file), attributes)))
    }
    /// Gives a file from [`Claim::draw`] its name, attributes and content in one step.
    #[deprecated(note = "use `fs::File::publish`")]
    pub async fn store(
        &self,
        (file, name): (&File, &str),
        changes: &Changes,
        content: &Bytes,
    ) -> Result<Attributes> {
        file.store_new((self.directory(), name), changes, content).await
    }
}
