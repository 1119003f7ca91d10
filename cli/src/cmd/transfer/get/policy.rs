//! What `gfs get` compares, overwrites and preserves.

use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::sync::{Once, OnceLock};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use async_trait::async_trait;
use gfs_client::fs::{Attributes, Gfs};
use parking_lot::Mutex;

use super::salvage::{MissingRanges, Salvaged, Sink};
use crate::cmd::transfer::progress::Progress;
use crate::cmd::transfer::resume::marker_name;
use crate::connection::reachability::are_servers_reachable;
use crate::copy::Run;
use crate::copy::content::Content;
use crate::copy::holes::Zeros;
use crate::copy::meter::Meter;
use crate::copy::policy::{Action, DirectoryPlan, Pair, Place, Policy, Verdict};
use crate::copy::tree::local_attributes::attributes_of;
use crate::copy::tree::wanted::{TargetUser, Wanted};
use crate::copy::tree::{Directory, Entry, IfTaken, NewLocalFile};
use crate::exit::{self, usage_error};
use crate::files::entry_json::fill_in_length;
use crate::files::local_temp_file::already_exists_error;
use crate::files::umask::{COPIED_BITS, OWNER_BITS, mode_until_preserved};

/// Prefix of the marker file that shows that a local directory is not completely fetched yet (see `resume.rs`).
const MARKER_PREFIX: &str = ".gfs-resume-";
/// The modification time of a copy with missing ranges, so that neither `gfs get` nor `rsync` takes it for complete.
const TIME_OF_INCOMPLETE: SystemTime = SystemTime::UNIX_EPOCH;

/// A source that the command line names.
pub(super) struct Root {
    pub(super) remote: String,
    pub(super) local: PathBuf,
    pub(super) source: Entry,
    /// The start time of an earlier, unfinished run of this command.
    pub(super) begun: OnceLock<SystemTime>,
}

pub(super) struct Fetch {
    pub(super) fs: Gfs,
    pub(super) progress: Progress,
    pub(super) roots: Vec<Root>,
    /// The files that mark directories as incomplete (see `resume.rs`). They are removed at the end.
    pub(super) markers: Mutex<Vec<PathBuf>>,
    pub(super) force: bool,
    /// Set if modes, owners and times are kept.
    pub(super) preserving: Option<TargetUser>,
    /// Copy links, FIFOs, sockets and devices themselves, not the files that links lead to.
    pub(super) archive: bool,
    /// Set with `--salvage`.
    pub(super) missing: Option<MissingRanges>,
}

pub(super) fn resume_marker_name(fs: &Gfs, remote: &str) -> String {
    marker_name(MARKER_PREFIX, &[fs.cluster_id().to_string().as_bytes(), remote.as_bytes()])
}

impl Fetch {
    fn local_path(&self, place: &Place) -> PathBuf {
        place.below(&self.roots[place.top].local)
    }

    fn remote_path(&self, place: &Place) -> String {
        place.below(&self.roots[place.top].remote).display().to_string()
    }

    /// Whether an earlier, unfinished run of this command had begun at this time.
    fn had_begun_at(&self, pair: &Pair, time: SystemTime) -> bool {
        self.roots[pair.place.top].begun.get().is_some_and(|begun| time >= *begun)
    }

    /// Whether an earlier run has salvaged this file, and left gaps in it.
    fn has_gaps(&self, pair: &Pair, local: &Attributes) -> bool {
        local.is_file() && local.modified == TIME_OF_INCOMPLETE && self.had_begun_at(pair, local.changed)
    }

    /// Marks a local directory as incomplete, or finds the mark of an earlier run.
    fn mark_as_incomplete(&self, root: &Root) -> io::Result<()> {
        let path = root.local.join(resume_marker_name(&self.fs, &root.remote));
        match std::fs::File::create_new(&path) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                root.begun.set(attributes_of(&path.metadata()?).changed).ok();
            }
            Err(error) => return Err(error),
        }
        self.markers.lock().push(path);
        Ok(())
    }

    async fn preserved(&self, user: &TargetUser, source: &Entry) -> Result<Wanted> {
        let extended = if self.archive { source.read_user_xattrs().await? } else { Default::default() };
        Ok(Wanted { extended, ..user.preserving(source) })
    }

    async fn changes_for_existing(&self, wanted: Wanted, present: &Entry) -> Result<Wanted> {
        Ok(if self.archive { wanted.replacing_extended(&present.read_user_xattrs().await?) } else { wanted })
    }

    /// Without `-p`, an earlier run of this command must have written the local file after the last change of the original.
    /// With `-p`, the modification times must be equal, as for `rsync`.
    async fn is_up_to_date(&self, pair: &Pair, local: &Attributes) -> Result<bool> {
        let mut original = pair.source.attributes.clone();
        let has_time = match self.preserving {
            Some(_) => original.modified == local.modified,
            None => {
                self.had_begun_at(pair, local.changed)
                    && original.modified < local.changed
                    && local.modified != TIME_OF_INCOMPLETE
            }
        };
        if !original.is_file() || !local.is_file() || !has_time {
            return Ok(false);
        }
        fill_in_length(&self.fs, &mut original).await?;
        Ok(original.length == local.length)
    }

    async fn write_into_device(&self, pair: &Pair) -> Result<u64> {
        let mut sink = tokio::fs::File::options().write(true).open(self.local_path(&pair.place)).await?;
        let length = match &self.missing {
            Some(missing) => self.salvage(pair, missing, Sink::Stream(&mut sink)).await?.length,
            None => {
                let content = Content::open(&self.fs, &pair.source.attributes).await?;
                content.copy_to_local(&mut sink, Zeros::Written, &self.meter(pair, content.length)).await?;
                content.length
            }
        };
        // Pipes and terminals can't be synced.
        if sink.metadata().await?.file_type().is_block_device() {
            sink.sync_data().await?;
        }
        Ok(length)
    }

    async fn salvage(&self, pair: &Pair, missing: &MissingRanges, sink: Sink<'_>) -> Result<Salvaged> {
        let file = self.fs.file_from_attributes(&pair.source.attributes)?;
        let meter = self.meter(pair, pair.source.attributes.length.unwrap_or(0));
        missing.salvage(&file, &self.remote_path(&pair.place), sink, |bytes| meter.count(bytes)).await
    }

    /// Returns `None` if the engine has to keep or refuse the present file.
    async fn salvage_to_file(&self, pair: &Pair, missing: &MissingRanges) -> Result<Option<Action>> {
        let had_gaps = pair.present.as_ref().is_some_and(|present| self.has_gaps(pair, &present.attributes));
        if let Some(present) = &pair.present
            && (!(self.force || had_gaps) || self.is_up_to_date(pair, &present.attributes).await?)
        {
            return Ok(None);
        }
        let mut wanted = self.new_entry(pair).await?;
        if pair.is_exposed {
            wanted.close();
        }
        let mut new =
            NewLocalFile::create(pair.directory.as_ref().context("can't create the directory")?, &wanted)?;
        let Salvaged { length, has_gaps } = self.salvage(pair, missing, Sink::File(&mut new.sink)).await?;
        // The earlier copy may have bytes that this one lacks.
        if has_gaps && had_gaps && !self.force {
            return Ok(Some(Action::Keep));
        }
        if has_gaps {
            wanted.modified = Some(TIME_OF_INCOMPLETE);
        }
        let if_taken =
            pair.present.as_ref().map_or(IfTaken::Fail, |present| IfTaken::Replace(present.fingerprint()));
        new.finish(&pair.name, &wanted, if_taken).await?;
        Ok(Some(Action::Copy { bytes: length }))
    }
}

#[async_trait]
impl Policy for Fetch {
    async fn select(&self, pair: &mut Pair) -> Result<bool> {
        let source = &pair.source.attributes;
        let reason = if gfs_client::is_unfinished(&source.name) && !source.is_directory() {
            "a `put` is writing it, or was interrupted"
        } else if self.archive || source.is_file() || source.is_directory() {
            return Ok(true);
        } else {
            match pair.source.followed().await? {
                Some(behind) if behind.attributes.is_file() => {
                    pair.source = behind;
                    return Ok(true);
                }
                Some(behind) if behind.is_directory() => "a link to a directory; -a copies the link",
                Some(_) => "neither a file nor a directory; -a copies it",
                None => "a link without a target; -a copies the link",
            }
        };
        self.progress.record_skip(&self.remote_path(&pair.place), reason);
        Ok(false)
    }

    async fn new_directory(&self, pair: &Pair) -> Result<Wanted> {
        let source = pair.source.attributes.mode;
        Ok(Wanted::with_mode(if self.preserving.is_some() {
            mode_until_preserved(source)
        } else {
            source & COPIED_BITS | OWNER_BITS
        }))
    }

    async fn plan_directory(&self, pair: &Pair, is_new: bool) -> Result<DirectoryPlan> {
        let present = pair.present.as_ref().context("can't create the directory")?;
        if pair.place.is_top() {
            self.mark_as_incomplete(&self.roots[pair.place.top])?;
        }
        let (mut last, mode) = (Wanted::default(), pair.source.attributes.mode);
        if let Some(user) = &self.preserving {
            last = self.changes_for_existing(self.preserved(user, &pair.source).await?, present).await?;
        } else if mode & OWNER_BITS != OWNER_BITS
            && (is_new || self.had_begun_at(pair, present.attributes.created))
        {
            last.mode = Some(present.attributes.mode & (mode | !OWNER_BITS));
        }
        // A directory that takes files need not let us list it.
        let lists_target =
            rustix::fs::access(self.local_path(&pair.place), rustix::fs::Access::READ_OK).is_ok();
        Ok(DirectoryPlan { last, lists_target })
    }

    /// If the local path is a pipe or a device, the bytes are written into it. If it is a link, the file that it leads to is replaced.
    async fn divert(&self, pair: &mut Pair) -> Result<Option<Action>> {
        if !pair.source.attributes.is_file() {
            return if self.archive {
                Ok(None)
            } else {
                Err(usage_error("this is neither a file nor a directory: add -a to copy it"))
            };
        }
        let link = pair.present.as_ref().filter(|present| present.attributes.is_symlink());
        let behind = match link {
            Some(link) => link.followed().await.ok().flatten(),
            None => None,
        };
        if behind
            .as_ref()
            .or(pair.present.as_ref().filter(|_| link.is_none()))
            .is_some_and(|it| !it.attributes.is_file() && !it.is_directory())
        {
            // A second attempt would write into it again.
            let written = self.write_into_device(pair).await.map_err(crate::copy::without_retry)?;
            return Ok(Some(Action::Copy { bytes: written }));
        }
        if behind.is_some() {
            let real = tokio::fs::canonicalize(self.local_path(&pair.place)).await?;
            let (directory, name) = Directory::open_local_parent(&real)?;
            (pair.present, pair.name) = (directory.look_up(name).await?, name.to_owned());
            pair.directory = Some(directory);
        }
        match &self.missing {
            Some(missing) => Box::pin(self.salvage_to_file(pair, missing)).await,
            None => Ok(None),
        }
    }

    async fn new_entry(&self, pair: &Pair) -> Result<Wanted> {
        Ok(match (&self.preserving, pair.present.as_ref().map(|present| &present.attributes)) {
            (Some(user), _) => self.preserved(user, &pair.source).await?,
            (None, Some(replaced)) if replaced.is_file() => {
                Wanted { modified: None, accessed: None, ..Wanted::like(replaced) }
            }
            (None, _) => {
                Wanted { creation_mode: Some(pair.source.attributes.mode & COPIED_BITS), ..Wanted::default() }
            }
        })
    }

    async fn compare(&self, _: &Run, pair: &Pair, present: &Entry, new: &Wanted) -> Result<Verdict> {
        let local = &present.attributes;
        if self.is_up_to_date(pair, local).await? {
            let update = self.changes_for_existing(new.clone(), present).await?;
            let is_met = self.preserving.is_none() || update.is_met_by(local, Duration::ZERO);
            Ok(if is_met { Verdict::Keep } else { Verdict::Update(update.into()) })
        } else if present.is_same_special_as(&pair.source) {
            Ok(Verdict::Keep)
        } else if self.force || self.has_gaps(pair, local) {
            Ok(Verdict::Replace)
        } else {
            Err(already_exists_error(&self.local_path(&pair.place)))
        }
    }

    async fn end_walk(&self) -> bool {
        let is_complete = self.progress.is_complete()
            && self.missing.as_ref().is_none_or(|missing| missing.check_none().is_ok());
        for marker in self.markers.lock().iter().filter(|_| is_complete) {
            std::fs::remove_file(marker).ok();
        }
        is_complete || self.preserving.is_some()
    }

    fn meter(&self, pair: &Pair, length: u64) -> Meter {
        self.progress.start_file(&self.remote_path(&pair.place), length)
    }

    fn record(&self, _: &Place, action: Action) {
        self.progress.record(action);
    }

    fn record_loss(&self, place: &Place, what: &'static str) {
        static WARNED: Once = Once::new();
        if what == "extended_attributes" {
            let path = self.local_path(place).display().to_string();
            WARNED.call_once(|| {
                self.progress
                    .warn(&format!("{path}: extended attributes that this file system refuses are left out"))
            });
        }
    }

    async fn record_failure(&self, place: &Place, error: anyhow::Error) {
        let local = self.local_path(place);
        // The engine knows a local directory only by its descriptor.
        let error = match exit::code_of(&error) {
            exit::EXISTS => already_exists_error(&local),
            _ => exit::named(error, &self.remote_path(place)).context(local.display().to_string()),
        };
        // If only the replicas of one file are missing, the other files can still be fetched.
        if self.progress.record_failure(error).is_some() && !are_servers_reachable(&self.fs).await {
            self.progress.give_up();
        }
    }
}
