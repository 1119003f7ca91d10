//! The older calls for names and whole files.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use gfs_transport::Environment;
use gfs_types::id::{ClusterId, EntryId};
use gfs_types::size::ChunkBytes;
use gfs_types::{Error, Result};
use tokio::io::{AsyncRead, AsyncWrite};

use super::file::{Claim, File};
use crate::connect::login::connect_and_log_in;
use crate::connect::open_and_close::connect;
use crate::connect::tokens::TokenSource;
use crate::file::directory_usage::Usage;
use crate::file::open_file::OpenFile;
use crate::namespace::extended_attributes::Replace;
use crate::namespace::files_service::Names;
use crate::namespace::search::{Found, Search};
use crate::namespace::trash::{Deleted, PutBack, Trashed, newest_at, newest_below, not_in_trash};
use crate::state::handle::Client;
use crate::transfer::replace_plan::{PutOptions, UploadOptions};
use crate::transfer::whole_files::TransferError;
use crate::values::address::{At, parse_path};
use crate::values::attributes::Attributes;
use crate::values::changes::{Changes, Condition, MoveOptions, New, RemoveOptions};
use crate::values::client_options::Options;
use crate::values::entry::{Chunk, Entry};

impl Client {
    /// Connects through any of `masters` (`host:port` each). Finds its token like [`Gfs::connect`](crate::fs::Gfs::connect).
    #[deprecated(note = "use `Gfs::connect`")]
    pub async fn connect(masters: &[String], options: Options) -> Result<Self> {
        let tokens = TokenSource::of_this_machine();
        Ok(Self { core: connect_and_log_in(&Environment::real(), masters, options, &tokens, None).await? })
    }
    /// Connects over a given network, clock and source of randomness, without a token.
    #[deprecated(note = "use `Gfs::connect(..).environment(..)`")]
    pub async fn connect_with(
        environment: &Environment,
        masters: &[String],
        options: Options,
    ) -> Result<Self> {
        Ok(Self { core: connect(environment, masters, options).await? })
    }
    /// Closes this client's session at the masters. Call this before the program ends: otherwise the masters
    /// keep the session until it expires. The call takes a moment, or a second if no master answers.
    #[deprecated(note = "use `Gfs::close`")]
    pub async fn close(&self) {
        self.core.close().await;
    }
    /// The cluster's id.
    #[deprecated(note = "use `Gfs::cluster_id`")]
    pub fn cluster(&self) -> ClusterId {
        self.core.masters.cluster
    }
    /// The chunk size of the cluster.
    #[deprecated(note = "use `Gfs::chunk_bytes`")]
    pub fn chunk_bytes(&self) -> ChunkBytes {
        self.core.chunk_bytes
    }
    /// Creates a directory in an existing one.
    #[deprecated(note = "use `Gfs::create_dir`")]
    pub async fn mkdir(&self, path: &str) -> Result<Entry> {
        self.core.masters.make_directory(path, false).await
    }
    /// Creates a directory and its missing parents. If the directory exists already, that is no error.
    #[deprecated(note = "use `Gfs::create_dir(..).parents()`")]
    pub async fn mkdir_all(&self, path: &str) -> Result<Entry> {
        self.core.masters.make_directory(path, true).await
    }
    /// Creates an empty file with a replication goal (0 = the cluster's default).
    #[deprecated(note = "use `Gfs::create`")]
    pub async fn create(&self, path: &str, replication: u32) -> Result<File> {
        self.core.create_file(path, replication).await.map(File::new)
    }
    /// Deletes a file or an empty directory. The entry can be restored until it expires in the trash.
    #[deprecated(note = "use `Gfs::remove`")]
    pub async fn delete(&self, path: &str) -> Result<()> {
        self.core.masters.delete_entry(path, false, self.core.timeout()).await
    }
    /// Deletes a file or a whole directory tree at once. The entry can be restored until it expires in the
    /// trash.
    #[deprecated(note = "use `Gfs::remove(..).recursive()`")]
    pub async fn delete_tree(&self, path: &str) -> Result<()> {
        self.core.masters.delete_entry(path, true, self.core.timeout()).await
    }
    /// Copies a file or a tree at once: source and copy share all chunks until one of them is written (GFS
    /// §3.4). Clients can go on changing the source. The copy contains everything
    /// that was acknowledged before this call, and nothing that starts after its end. `target` must not
    /// exist.
    #[deprecated(note = "use `Gfs::copy`")]
    pub async fn snapshot(&self, source: &str, target: &str) -> Result<Entry> {
        self.core.masters.snapshot(source, target, &|_| {}).await
    }
    /// Renames a file or directory; `target` must not exist.
    #[deprecated(note = "use `Gfs::rename`")]
    pub async fn rename(&self, source: &str, target: &str) -> Result<()> {
        self.core.masters.rename_entry(source, target, false).await
    }
    /// Renames a file; an existing file at `target` goes to the trash in the same step.
    #[deprecated(note = "use `Gfs::rename(..).replace()`")]
    pub async fn replace(&self, source: &str, target: &str) -> Result<()> {
        self.core.masters.rename_entry(source, target, true).await
    }
    /// The file or directory at a path.
    #[deprecated(note = "use `Gfs::attributes`")]
    pub async fn stat(&self, path: &str) -> Result<Entry> {
        let path = parse_path(path)?.to_string();
        Ok(self.core.masters.stat_entry(path, 0, self.core.options.max_staleness).await?.0)
    }
    /// Whether a path exists.
    #[deprecated(note = "use `Gfs::exists`")]
    pub async fn exists(&self, path: &str) -> Result<bool> {
        match self.stat(path).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. } | Error::NotADirectory { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
    /// The entries of a directory, sorted by name and fetched page by page.
    #[deprecated(note = "use `Gfs::list`")]
    pub fn list(&self, path: &str) -> BoxStream<'static, Result<Entry>> {
        self.core.stream_pages(parse_path(path), String::new(), |core, path, after| async move {
            core.masters.list_page(&path, &after).await
        })
    }
    /// Opens a file.
    #[deprecated(note = "use `Gfs::open`")]
    pub async fn open(&self, path: &str) -> Result<File> {
        Ok(self.open_at(path).await?.0)
    }
    /// Opens the file of a listed entry without asking the master.
    #[deprecated(note = "use `Gfs::file_from_attributes`")]
    pub fn file(&self, entry: &Entry) -> Result<File> {
        OpenFile::new(&self.core, entry, &entry.name).map(File::new)
    }
    /// The chunks of a file and where their replicas are.
    #[deprecated(note = "use `Admin::chunks`")]
    pub async fn chunks(&self, path: &str) -> Result<Vec<Chunk>> {
        self.open(path).await?.chunks().await
    }
    /// The entries of a directory with their attributes, sorted by name and fetched page by page.
    #[deprecated(note = "use `Gfs::list`")]
    pub fn browse(&self, directory: impl Into<At>) -> BoxStream<'static, Result<Attributes>> {
        self.browse_with(directory, Names::new())
    }
    /// Some of the entries of a directory with their attributes, sorted by name and fetched page by page.
    #[deprecated(note = "use `Gfs::list`")]
    pub fn browse_with(
        &self,
        directory: impl Into<At>,
        names: Names,
    ) -> BoxStream<'static, Result<Attributes>> {
        self.core.stream_pages(Ok(directory.into()), names.first_after(), move |core, directory, after| {
            let names = names.clone().after(after);
            async move { core.masters.list_attributes_page(&directory, names).await }
        })
    }
    /// Makes a file, directory, symbolic link, FIFO, socket or device.
    #[deprecated(note = "use `Gfs::make`")]
    pub async fn make(&self, at: impl Into<At>, new: New) -> Result<Attributes> {
        self.core.masters.make_entry(at.into(), new).await
    }
    /// Gives a file another name (a hard link). The new name must be free.
    #[deprecated(note = "use `Gfs::hard_link`")]
    pub async fn link(&self, file: impl Into<At>, name: impl Into<At>) -> Result<Attributes> {
        self.core.masters.hard_link(file.into(), name.into()).await
    }
    /// Changes attributes.
    #[deprecated(note = "use `Gfs::change`")]
    pub async fn change(&self, at: impl Into<At>, changes: &Changes) -> Result<Attributes> {
        self.core.masters.change_attributes(at.into(), changes, None).await
    }
    /// Changes attributes if the entry meets a condition.
    #[deprecated(note = "use `Gfs::change(..).if_unchanged(..)`")]
    pub async fn change_if(
        &self,
        at: impl Into<At>,
        changes: &Changes,
        condition: Condition,
    ) -> Result<Attributes> {
        self.core.masters.change_attributes(at.into(), changes, Some(condition)).await
    }
    /// Opens a file, and returns its attributes too. This takes one request to a master, which also returns
    /// the locations of the first chunks.
    #[deprecated(note = "use `Gfs::open_with_attributes`")]
    pub async fn open_at(&self, at: impl Into<At>) -> Result<(File, Attributes)> {
        self.core.open_at(at).await.map(|(file, attributes)| (File::new(file), attributes))
    }
    /// Opens a file as [`Client::open_at`] does, and also returns up to four of its extended attributes.
    #[deprecated(note = "use `Gfs::open_with_attributes`")]
    pub async fn open_with(&self, at: impl Into<At>, extended: &[&str]) -> Result<(File, Attributes)> {
        let (file, attributes) = self.core.open_with_extended(at, extended).await?;
        Ok((File::new(file), attributes))
    }
    /// Opens the file with these attributes without asking a master.
    #[deprecated(note = "use `Gfs::file_from_attributes`")]
    pub fn file_of(&self, attributes: &Attributes) -> Result<File> {
        self.core.file_from_attributes(attributes).map(File::new)
    }
    /// Opens the file with this id without asking a master. If the id belongs to no file, the later calls on
    /// the file fail.
    #[deprecated(note = "use `Gfs::file_by_id`")]
    pub fn file_by_id(&self, id: EntryId) -> File {
        File::new(OpenFile::by_id(&self.core, id))
    }
    /// Shortens a file, or lengthens it with zeros.
    #[deprecated(note = "use `fs::File::truncate`")]
    pub async fn truncate(&self, at: impl Into<At>, length: u64) -> Result<Attributes> {
        self.open_at(at).await?.0.truncate(length).await
    }
    /// Searches a directory tree. Returns entries sorted by path, fetched page by page. The masters search
    /// names and attributes, not file contents.
    #[deprecated(note = "use `Gfs::find`")]
    pub fn find(&self, start: impl Into<At>, search: Search) -> BoxStream<'static, Result<Found>> {
        self.core.find(start, search)
    }
    /// Deleted entries at `path` or below it that can still be restored, ordered by expiry and fetched page
    /// by page. `/` lists everything.
    #[deprecated(note = "use `Gfs::trash`")]
    pub fn trash(&self, path: &str) -> BoxStream<'static, Result<Trashed>> {
        self.deleted_in_group(path, self.core.options.max_staleness).map_ok(|deleted| deleted.trashed).boxed()
    }
    fn deleted_in_group(&self, path: &str, max_staleness: Duration) -> BoxStream<'static, Result<Deleted>> {
        self.core.stream_pages(parse_path(path), None, move |core, path, after| async move {
            let (page, next) = core.masters.trash_page(&path, after, max_staleness).await?;
            // Guard part_for_whole: the root group answers a client that has the list, and expects it to ask the volumes.
            if core.known_volumes().iter().any(|volume| volume.path.is_within(&path)) {
                return Err(Error::HasVolumes {});
            }
            Ok((page, next.map(Some)))
        })
    }
    /// The entry that was deleted last at exactly this path, if it can still be restored. Reads the whole
    /// trash from the leader, because the caller will act on the result and needs the newest state.
    #[deprecated(note = "use `Gfs::trash(..).newest()`")]
    pub async fn last_trashed(&self, path: &str) -> Result<Option<Trashed>> {
        // From the leader, because the caller will act on the result and needs the newest state.
        Ok(newest_at(self.deleted_in_group(path, Duration::ZERO), path).await?.map(|last| last.trashed))
    }
    /// What was deleted last from each path below a directory, ordered by path. Like [`Client::last_trashed`], this
    /// reads the whole trash from the leader.
    #[deprecated(note = "use `Gfs::trash(..).newest_below(..)`")]
    pub async fn last_trashed_below(&self, directory: &str, paths_max: usize) -> Result<Vec<Trashed>> {
        newest_below(self.deleted_in_group(directory, Duration::ZERO), directory, paths_max).await
    }
    /// Restores the entry that was deleted last at this path.
    #[deprecated(note = "use `Gfs::restore`")]
    pub async fn undelete(&self, path: &str) -> Result<Entry> {
        let last = self.last_trashed(path).await?.ok_or_else(|| not_in_trash(path))?;
        self.undelete_entry(last.entry.id, path).await
    }
    /// Restores a deleted file or directory, with everything in it, to a path that does not exist.
    #[deprecated(note = "use `Gfs::restore(..).id(..)`")]
    pub async fn undelete_entry(&self, id: EntryId, target: &str) -> Result<Entry> {
        self.core.masters.put_back(id, target, PutBack::Plain).await
    }
    /// Deletes an entry from the trash. The entry can't be restored any more, and its space is freed soon.
    #[deprecated(note = "use `Gfs::remove_from_trash`")]
    pub async fn expedite(&self, id: EntryId) -> Result<()> {
        self.core.masters.remove_from_trash(id, self.core.timeout()).await
    }
    /// Stores all bytes of `source` in the file `target`, and returns their number. `target` is never incomplete.
    #[deprecated(note = "use `Gfs::upload`")]
    pub async fn put(
        &self,
        source: impl AsyncRead + Unpin,
        target: &str,
        options: PutOptions,
        progress: impl FnMut(u64),
    ) -> Result<u64, TransferError> {
        Ok(self.core.store_file(source, &target.into(), &options.into(), progress).await?.0)
    }
    /// Stores a file as [`Client::put`] does, sets its attributes, and returns them. If the target is a
    /// symbolic link, the link itself is replaced.
    #[deprecated(note = "use `Gfs::upload`")]
    pub async fn upload(
        &self,
        source: impl AsyncRead + Unpin,
        target: impl Into<At>,
        options: UploadOptions,
        progress: impl FnMut(u64),
    ) -> Result<Attributes, TransferError> {
        let target = target.into().itself();
        match self.core.store_file(source, &target, &options, progress).await? {
            (_, Some(stored)) => Ok(stored),
            (bytes, None) => {
                Ok(Attributes { length: Some(bytes), ..self.core.masters.attributes(target).await? })
            }
        }
    }
    /// Writes the file at `source` into `sink`, with several reads in flight and bounded memory; returns the
    /// number of bytes. `progress` is called with the number of bytes written so far.
    #[deprecated(note = "use `Gfs::download`")]
    pub async fn get(
        &self,
        source: &str,
        sink: impl AsyncWrite + Unpin,
        progress: impl FnMut(u64),
    ) -> Result<u64, TransferError> {
        let (file, attributes) = self.core.open_at(source).await?;
        Ok(file.copy_to(attributes, sink, progress).await?.length.unwrap_or(0))
    }
    /// Writes a file into `sink` as [`Client::get`] does. Returns the attributes that the file had at the
    /// start.
    #[deprecated(note = "use `Gfs::download`")]
    pub async fn download(
        &self,
        source: impl Into<At>,
        sink: impl AsyncWrite + Unpin,
        progress: impl FnMut(u64),
    ) -> Result<Attributes, TransferError> {
        let (file, attributes) = self.core.open_with_exact_version(&source.into()).await?;
        file.copy_to(attributes, sink, progress).await
    }
    /// Acquires the delegation of a directory: until the result is dropped, only this client can add names there.
    /// Returns `None` if another client holds the delegation of the directory.
    #[deprecated(note = "use `Gfs::claim`")]
    pub async fn claim(&self, directory: EntryId) -> Result<Option<Claim>> {
        Ok(self.core.claim(directory).await?.map(|inner| Claim { inner }))
    }

    forwarded! {
        /// Like [`Client::snapshot`]. While a large snapshot is made, calls `progress` with the number of names and
        /// chunks that are copied.
        snapshot_with(source: &str, target: &str, progress: &(dyn Fn(u64) + Send + Sync)) -> Entry
            => core.masters.snapshot, deprecated "use `Gfs::copy(..).progress(..)`";
        /// The attributes of a file, directory or link.
        attributes(at: impl Into<At>) -> Attributes
            => core.masters.attributes, deprecated "use `Gfs::attributes`";
        /// The attributes of an entry together with up to four of its extended attributes. This takes one request
        /// to a master.
        attributes_with(at: impl Into<At>, extended: &[&str]) -> Attributes
            => core.masters.attributes_with_extended, deprecated "use `Gfs::attributes_with_extended`";
        /// Deletes a name. When the last name of a file is deleted, the file goes to the trash.
        remove(at: impl Into<At>, options: RemoveOptions) -> ()
            => core.masters.remove, deprecated "use `Gfs::remove`";
        /// Moves a file, directory or link, and returns its new attributes.
        move_to(source: impl Into<At>, target: impl Into<At>, options: MoveOptions) -> Attributes
            => core.masters.move_to, deprecated "use `Gfs::rename`";
        /// All extended attributes of an entry.
        extended(at: impl Into<At>) -> BTreeMap<String, Bytes>
            => core.masters.extended_attributes, deprecated "use `Gfs::extended`";
        /// The value of one extended attribute; `None` if the entry does not have it.
        extended_value(at: impl Into<At>, name: &str) -> Option<Bytes>
            => core.masters.extended_value, deprecated "use `Gfs::extended_value`";
        /// Sets an extended attribute.
        set_extended(at: impl Into<At>, name: &str, value: impl Into<Bytes>, replace: Replace) -> Attributes
            => core.masters.set_extended, deprecated "use `Gfs::set_extended`";
        /// Removes an extended attribute.
        remove_extended(at: impl Into<At>, name: &str) -> Attributes
            => core.masters.remove_extended, deprecated "use `Gfs::remove_extended`";
        /// The number of files and directories below a directory, and their bytes. The call is cheap, because the
        /// masters keep these totals up to date. Only during an upgrade of the masters are the entries counted one by
        /// one.
        usage(at: impl Into<At>) -> Usage => core.usage, deprecated "use `Gfs::usage`";
    }
}
