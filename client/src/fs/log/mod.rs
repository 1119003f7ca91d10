//! Logs: files of records that many clients append and read, each record once.
//!
//! May use: `content`, `error`.

mod bookmark;
mod deduplication;
mod files;
mod poll_file;
mod reader;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gfs_types::Error as Cause;
use gfs_types::time::Moment;
use parking_lot::Mutex;

use super::{Error, ErrorKind, Gfs, Result, attribute_options, impl_into_future, run_change};
use crate::file::open_file::OpenFile;
use crate::record::RecordId;
use crate::values::changes::Changes;

pub use bookmark::Bookmark;
use files::LogFile;
pub use reader::Records;

/// How long a log uses its open file before looking up the name again, in case the file was rotated.
const LOOK_AGAIN: Duration = Duration::from_secs(10);
/// How many times an append starts again because the file was deleted, or the client's session has expired.
const ROUNDS_MAX: u32 = 8;

/// [`Gfs::log`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct OpenLog {
    fs: Gfs,
    path: String,
    parents: bool,
    changes: Changes,
}

impl OpenLog {
    /// Also makes the missing directories of the path.
    pub fn parents(mut self) -> Self {
        self.parents = true;
        self
    }
    attribute_options!();

    async fn run(self) -> Result<Log> {
        let core = self.fs.core();
        let random = &core.environment.random;
        let file = self.open(None).await?;
        let current = CurrentFile { file, looked: core.now() };
        let producer = random.bits64();
        let next = AtomicU64::new(1);
        Ok(Log(Arc::new(SharedLog { producer, next, current: Mutex::new(current), opening: self })))
    }

    /// Opens the file that has the log's name now, or makes one. `earlier` is the file that had the name when the caller
    /// last looked.
    async fn open(&self, earlier: Option<&OpenFile>) -> Result<OpenFile> {
        match self.fs.open(&self.path).await {
            Err(missing) if missing.kind() == ErrorKind::NotFound => {}
            opened => return Ok(opened?.inner),
        }
        let create = async |changes: Changes| {
            let open = self.fs.open_or_create(&self.path).changes(changes);
            Ok::<_, Error>(if self.parents { open.parents() } else { open }.await?.inner)
        };
        match create(self.changes_for_new_file(earlier).await?).await {
            // Masters of the first release store no attributes.
            Err(error) if error.kind() == ErrorKind::Unsupported => create(self.changes.clone()).await,
            created => created,
        }
    }

    // Guard rotation_opens_log: `chmod` has changed the earlier file, not the options of its writers.
    async fn changes_for_new_file(&self, earlier: Option<&OpenFile>) -> Result<Changes> {
        let rotated = match files::list_files(&self.fs, &self.path).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
            listed => listed?.pop(),
        };
        let now_ms = self.fs.core().environment.clock.wall().raw();
        let order = rotated.as_ref().map_or(now_ms, |file| now_ms.max(file.age.created_ms.saturating_add(1)));
        let own = self.changes.clone().extended(files::ORDER, order.to_string());
        if let Some(earlier) = earlier {
            match self.fs.attributes(earlier.id()).await {
                Ok(earlier) => return Ok(own.and(files::inherited_from(&earlier))),
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                Err(_) => {}
            }
        }
        let Some(LogFile { entry, .. }) = rotated else { return Ok(own) };
        // Where everybody may make files, this one may be a stranger's.
        let is_open_to_all = match entry.parent {
            Some(directory) => self.fs.attributes(directory).await?.mode & 0o002 != 0,
            None => false,
        };
        let mode = if is_open_to_all { entry.mode & 0o644 } else { entry.mode };
        Ok(files::inherited_from(&entry).mode(mode).and(own))
    }
}
impl_into_future!(OpenLog -> Log);

/// A log: a file to which many clients append records at the same time. Each record is there once, and readers
/// find where it begins and ends. Clones share the open file and the counter for record ids.
///
/// Other programs may rotate the log: rename the file to a name that continues with `.`, `-` or `_` and a digit, such as
/// `events.1` or `events-2026-12-24`. Within ten seconds, the log continues in a new file with the same mode, group
/// and settings, and readers find both.
#[derive(Clone, Debug)]
pub struct Log(Arc<SharedLog>);

#[derive(Debug)]
struct SharedLog {
    /// How to find the file again, or to make a new one.
    opening: OpenLog,
    /// The random producer id in the ids of all records that this `Log` appends.
    producer: u64,
    next: AtomicU64,
    /// Locked briefly, never across `.await`.
    current: Mutex<CurrentFile>,
}

#[derive(Debug)]
struct CurrentFile {
    file: OpenFile,
    /// When the file was last found under the log's name.
    looked: Moment,
}

impl Log {
    /// The path of the log.
    pub fn path(&self) -> &str {
        &self.0.opening.path
    }

    /// Appends a record, and returns its id. It is on the disks of all replicas then.
    ///
    /// # Errors
    /// As [`Log::append_as`]. [`Error::record_id`] returns the id to use for a repeat.
    pub async fn append(&self, record: impl AsRef<[u8]>) -> Result<RecordId> {
        let id = self.new_id();
        self.append_as(id, record).await.map(|()| id)
    }

    /// A new id for [`Log::append_as`].
    pub fn new_id(&self) -> RecordId {
        self.reserve_ids(1)
    }

    /// Appends a record with this id. However often this is repeated with the same id, also by another process,
    /// [`Records`] returns the record once. So after an error, repeat the call.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Log};
    /// # async fn demo(log: Log) -> fs::Result<()> {
    /// let id = log.new_id();
    /// // Store the id with the event first, if the event must survive a crash of this program.
    /// while let Err(error) = log.append_as(id, "an event").await {
    ///     eprintln!("{error}: trying again");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`InvalidInput`](ErrorKind::InvalidInput) if the record is too long: a quarter of a chunk, at most 16 MiB;
    /// [`Full`](ErrorKind::Full), [`TooFewServers`](ErrorKind::TooFewServers),
    /// [`Unavailable`](ErrorKind::Unavailable).
    pub async fn append_as(&self, id: RecordId, record: impl AsRef<[u8]>) -> Result<()> {
        self.append_in_one_piece(&[(id, record.as_ref())]).await.map_err(|error| error.with_record_id(id))
    }

    /// Appends many records in their order, and returns their ids. This is much faster than one call for each. Records of
    /// other calls may lie between them.
    ///
    /// # Errors
    /// As [`Log::append_all_as`]. [`Error::record_id`] returns the id to use for a repeat.
    pub async fn append_all(&self, records: &[impl AsRef<[u8]>]) -> Result<Vec<RecordId>> {
        self.append_all_as(self.reserve_ids(records.len()), records).await
    }

    /// Reserves consecutive ids for [`Log::append_all_as`], and returns the first.
    pub fn reserve_ids(&self, count: usize) -> RecordId {
        RecordId {
            producer: self.0.producer,
            sequence: self.0.next.fetch_add(count as u64, Ordering::Relaxed),
        }
    }

    /// Appends many records with consecutive ids, and returns these. After an error the first records may be in the log.
    /// Repeat the whole call then: [`Records`] returns each record once.
    ///
    /// # Errors
    /// As [`Log::append_as`]. If a record is too long, none is appended. [`InvalidInput`](ErrorKind::InvalidInput) also
    /// if `first` is of this `Log`, and the last id was never reserved.
    pub async fn append_all_as(
        &self,
        first: RecordId,
        records: &[impl AsRef<[u8]>],
    ) -> Result<Vec<RecordId>> {
        let file = self.0.current.lock().file.clone();
        let numbered = self.check_and_number(&file, first, records);
        let numbered = numbered.map_err(|cause| Error::from(cause).with_path(self.path()))?;
        let mut rest = &numbered[..];
        while !rest.is_empty() {
            let (piece, later) = rest.split_at(file.count_joinable(rest));
            if let Err(error) = self.append_in_one_piece(piece).await {
                let error = if rest.len() < numbered.len() { error.with_partial_effect() } else { error };
                return Err(error.with_record_id(first));
            }
            rest = later;
        }
        Ok(numbered.iter().map(|(id, _)| *id).collect())
    }

    fn check_and_number<'a>(
        &self,
        file: &OpenFile,
        first: RecordId,
        records: &'a [impl AsRef<[u8]>],
    ) -> Result<Vec<(RecordId, &'a [u8])>, Cause> {
        let count = records.len();
        // Readers would skip the later records that get the same ids.
        let is_reserved =
            |end: &u64| first.producer != self.0.producer || *end <= self.0.next.load(Ordering::Relaxed);
        let end = first.sequence.checked_add(count as u64).filter(is_reserved).ok_or_else(|| {
            Cause::bad_argument(format!(
                "the {count} record ids that start at {first} are not reserved: call `reserve_ids({count})`, and use the id that it returns as the first id"
            ))
        })?;
        records.iter().try_for_each(|record| file.check_payload_fits(record.as_ref()))?;
        let ids = (first.sequence..end).map(|sequence| RecordId { sequence, ..first });
        Ok(ids.zip(records.iter().map(AsRef::as_ref)).collect())
    }

    async fn append_in_one_piece(&self, records: &[(RecordId, &[u8])]) -> Result<()> {
        let mut rounds = 0;
        loop {
            let appended = async {
                let file = self.current_file().await?;
                run_change(self.path(), file.append_records(records)).await
            };
            let error = match appended.await {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            rounds += 1;
            // Another attempt does no harm, because readers return the record once.
            let is_expired = matches!(error.cause(), Some(Cause::SessionExpired { .. }));
            let is_deleted = error.kind() == ErrorKind::NotFound;
            if rounds == ROUNDS_MAX || !(is_expired || is_deleted) {
                return Err(error);
            }
            if is_deleted {
                self.reopen_or_create_file().await?;
            }
        }
    }

    /// The file to append to. Looks up the log's name again after [`LOOK_AGAIN`].
    async fn current_file(&self) -> Result<OpenFile> {
        let core = self.0.opening.fs.core();
        {
            let mut current = self.0.current.lock();
            if core.now().since(current.looked) < LOOK_AGAIN {
                return Ok(current.file.clone());
            }
            // Other appends use the old file until this one has looked up the name.
            current.looked = core.now();
        }
        match self.reopen_or_create_file().await {
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                // The masters don't answer: keep using the old file. Appends need no master while the lease lasts.
                Ok(self.0.current.lock().file.clone())
            }
            found => found,
        }
    }

    /// Finds the file that has the log's name now.
    async fn reopen_or_create_file(&self) -> Result<OpenFile> {
        let earlier = self.0.current.lock().file.clone();
        let found = self.0.opening.open(Some(&earlier)).await?;
        let mut current = self.0.current.lock();
        // Keep the open file if it is the same one, because it has the cached chunks and length.
        if found.id() != current.file.id() {
            current.file = found;
        }
        Ok(current.file.clone())
    }

    /// Reads the log from its beginning: the oldest file that was rotated and is still there.
    pub fn read(&self) -> Records {
        self.read_from(Bookmark::default())
    }
    /// Reads the records that the reader with this bookmark has not returned.
    pub fn read_from(&self, bookmark: impl Into<Bookmark>) -> Records {
        Records::new(&self.0.opening.fs, self.path(), bookmark.into())
    }
    /// Reads the records that are appended from now on.
    ///
    /// # Errors
    /// [`Unavailable`](ErrorKind::Unavailable).
    pub async fn read_new(&self) -> Result<Records> {
        let mut records = self.read();
        records.skip_all().await?;
        Ok(records)
    }
}

impl Gfs {
    /// Opens a log, or makes an empty one.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Gfs};
    /// # async fn demo(fs: Gfs, stored: String) -> fs::Result<()> {
    /// let log = fs.log("/logs/events").parents().await?;
    /// log.append("an event").await?;
    ///
    /// let mut records = log.read_from(stored.parse::<fs::Bookmark>()?);
    /// while let Some(record) = records.next().await? {
    ///     println!("{:?}", record.payload);
    /// }
    /// let stored = records.bookmark().to_string();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the directory is missing, unless [`OpenLog::parents`] makes it;
    /// [`WrongType`](ErrorKind::WrongType) if a directory is there.
    pub fn log(&self, path: impl Into<String>) -> OpenLog {
        OpenLog { fs: self.clone(), path: path.into(), parents: false, changes: Changes::new() }
    }
}
