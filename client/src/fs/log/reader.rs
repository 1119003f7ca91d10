//! Reads the records of a log, also after it was rotated, truncated or restored.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use gfs_types::Error as Cause;
use gfs_types::id::{ClusterId, EntryId};
use gfs_types::limits::COMMIT_WAIT;
use gfs_types::pacing::ExponentialBackoff;
use gfs_types::time::Moment;

use super::LOOK_AGAIN;
use super::bookmark::{Bookmark, CreationOrder, FileProgress};
use super::files::{LogFile, list_files};
use super::poll_file::{LogFileReader, NextRecord, progress_at_end, record_id_at};
use crate::file::open_file::OpenFile;
use crate::fs::{Error, ErrorKind, Gfs, Result, run_read};
use crate::record::Record;
use crate::values::durations::to_epoch_ms;

use crate::values::attributes::Attributes;

/// Pauses between polls for new records, if no replica can wait for them. They grow while there are none.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How many files a bookmark names. If there are more, the oldest ones are left out once they are read.
const FILES_MAX: usize = 32;

/// Reads the records of a [`Log`](super::Log), each once: oldest file first, and in the order of the file.
///
/// ```no_run
/// # use gfs_client::fs::{self, Records};
/// # async fn demo(mut records: Records) -> fs::Result<()> {
/// loop {
///     while let Some(record) = records.next().await? {
///         println!("{:?}", record.payload);
///     }
///     let stored = records.bookmark().to_string(); // Store it with the results.
///     records.wait().await?;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Records {
    fs: Gfs,
    path: String,
    bookmark: Bookmark,
    /// The file that is read now; its id is that of one of the bookmark's files.
    reading: Option<(EntryId, LogFileReader)>,
    /// Files that may have unread records, oldest first.
    waiting: VecDeque<EntryId>,
    /// Rotated files to which writers may still append, oldest first.
    growing: Vec<CreationOrder>,
    /// For each file, the position up to which its records were there when the older files were last looked at.
    ordered_until: BTreeMap<EntryId, u64>,
    /// A record that was read but not returned yet.
    ready: Option<Record>,
    /// When the directory was last listed.
    listed: Option<Moment>,
    /// The position up to which each file was scanned when it had no more records.
    scanned: BTreeMap<EntryId, u64>,
    /// Files that are deleted, or were moved away and can't change any more.
    gone: BTreeSet<EntryId>,
}

/// The files of a log as they are now.
struct LogFiles {
    parts: Vec<FileProgress>,
    /// The files that may have unread records.
    waiting: VecDeque<EntryId>,
    growing: Vec<CreationOrder>,
    gone: BTreeSet<EntryId>,
}

impl Records {
    pub(super) fn new(fs: &Gfs, path: &str, bookmark: Bookmark) -> Self {
        Self {
            fs: fs.clone(),
            path: path.to_owned(),
            bookmark,
            reading: None,
            waiting: VecDeque::new(),
            growing: Vec::new(),
            ordered_until: BTreeMap::new(),
            ready: None,
            listed: None,
            scanned: BTreeMap::new(),
            gone: BTreeSet::new(),
        }
    }

    /// The next record; `None` if there is none now. A later call returns records that were appended since. Nothing is
    /// lost if the call is dropped.
    ///
    /// # Errors
    /// [`Changed`](ErrorKind::Changed) if the log was replaced by an older copy, and the bookmark can't tell which of its
    /// records are new; [`InvalidInput`](ErrorKind::InvalidInput) if the bookmark is of another cluster, and the log is no copy of the one there;
    /// [`Unavailable`](ErrorKind::Unavailable), [`Damaged`](ErrorKind::Damaged). After an error, the next call continues
    /// at the same record.
    pub async fn next(&mut self) -> Result<Option<Record>> {
        if self.ready.is_none() {
            self.ready = self.find_new_record().await?;
        }
        let record = self.ready.take();
        if let Some(record) = &record {
            self.mark_returned(record);
        }
        Ok(record)
    }

    /// Waits until there is another record, without a time limit. A chunkserver answers as soon as one is committed.
    /// This is cheap: about two short requests a second.
    ///
    /// # Errors
    /// As [`Records::next`].
    pub async fn wait(&mut self) -> Result<()> {
        let mut backoff = ExponentialBackoff::new(PAUSE_MIN, PAUSE_MAX);
        while self.ready.is_none() {
            self.ready = self.find_new_record().await?;
            if self.ready.is_some() || self.try_wait_at_replica().await {
                backoff.reset();
            } else {
                tokio::time::sleep(backoff.next_pause()).await;
            }
        }
        Ok(())
    }

    /// Returns false if no replica has waited, as for an empty file or with chunkservers of an older release.
    async fn try_wait_at_replica(&mut self) -> bool {
        let Some((_, file)) = &mut self.reading else { return false };
        let began = self.fs.core().now();
        Box::pin(file.wait_for_bytes()).await || self.fs.core().now().since(began) >= COMMIT_WAIT / 2
    }

    /// The records as a `Stream` that waits for new ones and never ends. When it is dropped, [`Records::bookmark`] is
    /// after the last record that it has returned. Its errors are those of [`Records::next`].
    pub fn stream(&mut self) -> BoxStream<'_, Result<Record>> {
        let items = stream::unfold(self, |records| async {
            let next = match records.wait().await {
                Ok(()) => records.next().await,
                Err(error) => Err(error),
            };
            Some((next.transpose()?, records))
        });
        items.boxed()
    }

    /// Where [`Log::read_from`](super::Log::read_from) continues after the records that were returned so far.
    pub fn bookmark(&self) -> Bookmark {
        self.bookmark.clone()
    }

    /// Moves the bookmark past a record that is returned now, or that is skipped as a duplicate.
    fn mark_returned(&mut self, record: &Record) {
        let current = self.reading.as_ref().map(|(id, _)| *id);
        if let Some(part) = self.bookmark.files.iter_mut().find(|part| Some(part.age.id) == current) {
            part.position = record.next;
            part.last = Some((record.position, record.id));
            if record.position == 0 {
                part.first = Some(record.id);
            }
        }
        self.bookmark.seen.insert(record.id);
    }

    /// Reads the next record that was not returned yet.
    async fn find_new_record(&mut self) -> Result<Option<Record>> {
        loop {
            let found = self.next_unseen_in_current_file().await?;
            if !self.turn_to_older_files(found.as_ref()).await? && found.is_some() {
                return Ok(found);
            }
            let now = self.fs.core().now();
            if self.waiting.is_empty() && self.listed.is_none_or(|listed| now.since(listed) >= LOOK_AGAIN) {
                self.refresh_files().await?;
            }
            let Some(next) = self.waiting.pop_front() else { return Ok(None) };
            if self.reading.as_ref().is_none_or(|(id, _)| *id != next)
                && let Some(part) = self.bookmark.files.iter().find(|part| part.age.id == next)
            {
                self.reading = Some((next, LogFileReader::new(&self.fs.core_of_id(part.age.id), part)));
            }
        }
    }

    /// If rotated files have grown, puts them before the file that is read now, and returns true. A writer appends to the new
    /// file only after its last record in the old one, so this keeps its records in order.
    async fn turn_to_older_files(&mut self, found: Option<&Record>) -> Result<bool> {
        let Some((id, file)) = self.reading.as_ref().filter(|_| !self.growing.is_empty()) else {
            return Ok(false);
        };
        let (id, scanned_until) = (*id, file.scanned_until());
        if found.is_some_and(|record| self.ordered_until.get(&id).is_some_and(|until| record.next <= *until))
        {
            return Ok(false);
        }
        // If this call is dropped or fails, the file is read again from the bookmark.
        let reading = self.reading.take();
        self.waiting.push_front(id);
        let mut grown = Vec::new();
        for older in self
            .bookmark
            .files
            .iter()
            .take_while(|part| part.age.id != id)
            .filter(|part| self.growing.contains(&part.age))
        {
            let scanned = self.scanned.get(&older.age.id).copied().unwrap_or(0).max(older.position);
            match run_read(&self.path, OpenFile::by_id(&self.fs.core_of_id(older.age.id), older.age.id).len())
                .await
            {
                Ok(length) if length > scanned => grown.push(older.age.id),
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        self.ordered_until.retain(|other, _| self.bookmark.files.iter().any(|part| part.age.id == *other));
        self.ordered_until.insert(id, scanned_until);
        if grown.is_empty() {
            self.waiting.pop_front();
            self.reading = reading;
        }
        grown.iter().rev().for_each(|older| self.waiting.push_front(*older));
        Ok(!grown.is_empty())
    }

    async fn next_unseen_in_current_file(&mut self) -> Result<Option<Record>> {
        while let Some((id, file)) = &mut self.reading {
            let id = *id;
            let Some(part) = self.bookmark.files.iter().find(|part| part.age.id == id) else { break };
            match run_read(&self.path, file.next(part)).await {
                Ok(NextRecord::Record(record)) if self.bookmark.seen.contains(record.id) => {
                    self.mark_returned(&record)
                }
                Ok(NextRecord::Record(record)) => return Ok(Some(record)),
                Ok(NextRecord::Nothing) => {
                    self.scanned.insert(id, file.scanned_until());
                    return Ok(None);
                }
                Ok(NextRecord::Truncated) => self.reread_truncated_file(id).await?,
                // The file was deleted.
                Err(error) if error.kind() == ErrorKind::NotFound => self.mark_gone(id),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn mark_gone(&mut self, id: EntryId) {
        self.gone.insert(id);
        self.reading = None;
    }

    /// Reads a truncated file from its start again. Records that were already returned are skipped by their ids.
    async fn reread_truncated_file(&mut self, id: EntryId) -> Result<()> {
        let Some((_, file)) = &self.reading else { return Ok(()) };
        let head = match run_read(&self.path, record_id_at(file.file(), 0)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.mark_gone(id);
                return Ok(());
            }
            head => head?,
        };
        let Some(part) = self.bookmark.files.iter_mut().find(|part| part.age.id == id) else { return Ok(()) };
        if self.bookmark.seen.has_forgotten && head.is_some() && head == part.first {
            return Err(self.ambiguous_records_error());
        }
        *part = FileProgress { age: part.age, ..FileProgress::default() };
        self.ordered_until.remove(&id);
        self.reading = Some((id, LogFileReader::new(&self.fs.core_of_id(part.age.id), part)));
        Ok(())
    }

    /// The error for a log that was rolled back, if the bookmark has forgotten the ids of some returned records.
    fn ambiguous_records_error(&self) -> Error {
        let what = format!(
            "{} was replaced by an older copy, so it is unknown which of its records are new: start reading from \
             another bookmark. The log",
            self.path
        );
        Error::from(Cause::Changed { what }).with_path(&self.path)
    }

    /// Lists the files of the log: the current one, which has the log's name, and the rotated ones.
    async fn refresh_files(&mut self) -> Result<()> {
        let cluster = self.fs.core().masters.cluster;
        let found = list_files(&self.fs, &self.path).await?;
        if let Some(theirs) = self.bookmark.cluster.filter(|theirs| *theirs != cluster) {
            Box::pin(self.adopt_bookmark_of(theirs, &found)).await?;
        }
        if let Some(position) = self.bookmark.position {
            self.start_at_position(position, &found).await?;
        }
        let LogFiles { parts, waiting, growing, gone } = self.compare_with_bookmark(&found).await?;
        self.bookmark.cluster = Some(cluster);
        (self.bookmark.files, self.waiting, self.gone) = (parts, waiting, gone);
        self.growing = growing;
        self.listed = Some(self.fs.core().now());
        self.forget_old_files();
        Ok(())
    }

    /// Continues in a copy of the log that the bookmark's cluster has, such as that of a standby. The ids of files mean nothing
    /// here, so files are recognised by their first records.
    async fn adopt_bookmark_of(&mut self, theirs: ClusterId, found: &[LogFile]) -> Result<()> {
        let (cluster, known) = (self.fs.core().masters.cluster, &self.bookmark.files);
        let done = CreationOrder { id: EntryId::from_raw(u64::MAX), ..self.bookmark.done };
        let (mut files, mut is_copy) = (Vec::new(), known.iter().all(|part| part.first.is_none()));
        for LogFile { age, .. } in found.iter().filter(|file| file.is_current || file.age > done) {
            let file = OpenFile::by_id(&self.fs.core_of_id(age.id), age.id);
            let head = run_read(&self.path, record_id_at(&file, 0)).await?;
            is_copy |= head.is_some_and(|head| {
                self.bookmark.seen.contains(head) || known.iter().any(|part| part.first == Some(head))
            });
            files.push(self.progress_for_unknown_file(*age).await?);
        }
        if !is_copy {
            return Err(Error::from(Cause::wrong_cluster(cluster, &theirs.to_string())).with_path(&self.path));
        }
        if self.bookmark.done != CreationOrder::default() {
            self.bookmark.done = done;
        }
        (self.bookmark.cluster, self.bookmark.files) = (Some(cluster), files);
        Ok(())
    }

    /// Merges the listed files with those of the bookmark, and finds the ones with unread data.
    async fn compare_with_bookmark(&self, found: &[LogFile]) -> Result<LogFiles> {
        let known = &self.bookmark.files;
        let is_found = |id: EntryId| found.iter().any(|file| file.entry.id == id);
        let mut gone = self.gone.clone();
        let mut parts = Vec::new();
        let (mut waiting, mut growing) = (Vec::new(), Vec::new());
        // Keep following known files that are no longer listed: writers may still append to a file that was moved.
        for part in known.iter().filter(|part| !is_found(part.age.id)) {
            parts.push(*part);
            if gone.contains(&part.age.id) {
                continue;
            }
            match self.fs.attributes(part.age.id).await {
                Ok(moved)
                    if moved.links > 0 && (self.may_have_more(&moved, part) || self.may_grow(&moved)) =>
                {
                    waiting.push(part.age);
                    growing.push(part.age);
                }
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Ok(_) | Err(_) => {
                    gone.insert(part.age.id);
                }
            }
        }
        for LogFile { entry, age, is_current } in found {
            let mut part = match known.iter().find(|part| part.age.id == entry.id) {
                Some(part) => *part,
                None if *age <= self.bookmark.done && !is_current => continue,
                None => self.progress_for_unknown_file(*age).await?,
            };
            // After a rotation that copies, the file with the log's name is older than its copy.
            if let Some(newest) =
                parts.iter().map(|other| other.age).max().filter(|newest| *is_current && *newest > part.age)
            {
                part.age.created_ms = newest.created_ms.saturating_add(1);
            }
            // Always poll the newest file: its length at the masters lags behind.
            if found.last().is_some_and(|last| last.entry.id == entry.id) {
                waiting.push(part.age);
            } else {
                waiting.extend(self.may_have_more(entry, &part).then_some(part.age));
                growing.extend(self.may_grow(entry).then_some(part.age));
            }
            parts.push(part);
        }
        parts.sort_by_key(|part| part.age);
        waiting.sort();
        growing.sort();
        Ok(LogFiles { parts, waiting: waiting.into_iter().map(|age| age.id).collect(), growing, gone })
    }

    /// A writer goes on with a rotated file until it looks up the name again. The rotation has set the time of change.
    fn may_grow(&self, entry: &Attributes) -> bool {
        let now_ms = self.fs.core().environment.clock.wall().raw();
        !entry.settled
            || u128::from(now_ms.saturating_sub(to_epoch_ms(entry.changed))) < 3 * LOOK_AGAIN.as_millis()
    }

    fn may_have_more(&self, entry: &Attributes, part: &FileProgress) -> bool {
        let scanned = self.scanned.get(&entry.id).copied().unwrap_or(0).max(part.position);
        !entry.settled || entry.length.is_none_or(|length| length > scanned)
    }

    /// Where to start in a file that is not in the bookmark. The file may be a copy of a known one, made by a restore
    /// or by a rotation that copies.
    async fn progress_for_unknown_file(&self, age: CreationOrder) -> Result<FileProgress> {
        let new = FileProgress { age, ..FileProgress::default() };
        if self.bookmark.files.iter().all(|part| part.first.is_none()) {
            return Ok(new);
        }
        let file = OpenFile::by_id(&self.fs.core_of_id(age.id), age.id);
        let Some(head) = run_read(&self.path, record_id_at(&file, 0)).await? else { return Ok(new) };
        let Some(twin) = self.bookmark.files.iter().find(|part| part.first == Some(head)) else {
            return Ok(new);
        };
        if let Some((place, id)) = twin.last
            && run_read(&self.path, record_id_at(&file, place)).await? == Some(id)
        {
            return Ok(FileProgress { age: new.age, ..*twin });
        }
        if self.bookmark.seen.has_forgotten { Err(self.ambiguous_records_error()) } else { Ok(new) }
    }

    /// Begins at a position in the file that has the log's name.
    async fn start_at_position(&mut self, position: u64, found: &[LogFile]) -> Result<()> {
        let Some(LogFile { entry, age, .. }) = found.iter().find(|file| file.is_current) else {
            return Ok(());
        };
        let length =
            run_read(&self.path, OpenFile::by_id(&self.fs.core_of_id(entry.id), entry.id).len()).await?;
        if position > length {
            let what = format!("{} has shrunk from {position} to {length} bytes, so the log", self.path);
            return Err(Error::from(Cause::Changed { what }).with_path(&self.path));
        }
        let older = found.iter().filter(|file| !file.is_current).map(|file| file.age).max();
        self.bookmark.done = older.unwrap_or_default();
        self.bookmark.files = vec![FileProgress { age: *age, position, ..FileProgress::default() }];
        self.bookmark.position = None;
        Ok(())
    }

    /// Moves the bookmark to the current end of the log, so that only later records are returned.
    pub(super) async fn skip_all(&mut self) -> Result<()> {
        self.refresh_files().await?;
        for part in &mut self.bookmark.files {
            let file = OpenFile::by_id(&self.fs.core_of_id(part.age.id), part.age.id);
            *part = run_read(&self.path, progress_at_end(&file, part.age)).await?;
        }
        Ok(())
    }

    /// Drops the oldest finished files from the bookmark while it has more than [`FILES_MAX`].
    fn forget_old_files(&mut self) {
        let files = &mut self.bookmark.files;
        while files.len() > FILES_MAX && !self.waiting.contains(&files[0].age.id) {
            self.bookmark.done = files.remove(0).age;
        }
    }
}
