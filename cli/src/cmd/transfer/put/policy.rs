//! What `gfs put` compares, overwrites and preserves.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use async_trait::async_trait;
use gfs_client::fs::{self, At, Attributes, Cause, EntryId, Gfs};
use gfs_proto::path::UNFINISHED_PREFIX;
use parking_lot::Mutex;

use super::stream::owner_and_mode_of_copy;
use crate::cmd::transfer::progress::Progress;
use crate::cmd::transfer::resume::marker_name;
use crate::connection::reachability::are_servers_reachable;
use crate::copy::Run;
use crate::copy::meter::Meter;
use crate::copy::policy::{Action, DirectoryPlan, Pair, Place, Policy, Verdict};
use crate::copy::tree::Entry;
use crate::copy::tree::wanted::{TargetUser, Wanted};
use crate::exit::{self, failed_with};
use crate::files::entry_json::fill_in_length;
use crate::files::umask::{FILE_MODE, NewModes, OWNER_BITS, mode_until_preserved};

/// A source that the command line names.
pub(super) struct Root {
    pub(super) local: PathBuf,
    pub(super) remote: String,
    /// The start time of an earlier, unfinished run of this command.
    pub(super) begun: OnceLock<SystemTime>,
}

pub(super) struct Store {
    pub(super) fs: Gfs,
    pub(super) progress: Progress,
    pub(super) timeout: Duration,
    pub(super) roots: Vec<Root>,
    /// The files that mark directories as incomplete (see `resume.rs`). They are removed at the end.
    pub(super) markers: Mutex<Vec<(At, EntryId)>>,
    pub(super) modes: NewModes,
    /// `None` for the default of the directory.
    pub(super) replication: Option<u32>,
    pub(super) force: bool,
    /// Set if modes, owners and times are kept.
    pub(super) preserving: Option<TargetUser>,
    /// Store links, FIFOs, sockets and devices themselves, not the files that links lead to.
    pub(super) archive: bool,
}

/// The marker has the prefix of the files that are still being uploaded.
pub(super) fn resume_marker_name(local: &Path) -> Result<String> {
    let local = local.canonicalize()?;
    let host = rustix::system::uname();
    Ok(marker_name(UNFINISHED_PREFIX, &[host.nodename().to_bytes(), local.as_os_str().as_bytes()]))
}

impl Store {
    fn local_path(&self, place: &Place) -> String {
        place.below(&self.roots[place.top].local).display().to_string()
    }

    fn remote_path(&self, place: &Place) -> String {
        place.below(&self.roots[place.top].remote).display().to_string()
    }

    /// Whether an earlier, unfinished run of this command has made the entry.
    fn is_of_earlier_run(&self, pair: &Pair, present: &Attributes) -> bool {
        self.roots[pair.place.top].begun.get().is_some_and(|begun| present.created >= *begun)
    }

    /// Marks a remote directory as incomplete, or finds the mark of an earlier run.
    async fn mark_as_incomplete(&self, root: &Root, directory: &Entry) -> Result<()> {
        let at = directory.address_of_child(&resume_marker_name(&root.local)?);
        let id = match self.fs.create(&at).changes(self.modes.for_file(FILE_MODE).await?).replication(1).await
        {
            Ok(file) => file.id(),
            Err(error) if failed_with!(error, AlreadyExists) => {
                let marker = self.fs.attributes(&at).await?;
                root.begun.get_or_init(|| marker.created);
                marker.id
            }
            Err(error) => return Err(error.into()),
        };
        self.markers.lock().push((at, id));
        Ok(())
    }

    async fn preserved(&self, user: &TargetUser, source: &Entry) -> Result<Wanted> {
        let mut wanted = user.preserving(source);
        if self.archive {
            wanted.extended =
                source.read_user_xattrs().await.context("can't read the extended attributes")?;
        }
        Ok(wanted)
    }

    async fn changes_for_existing(&self, wanted: Wanted, present: &Entry) -> Result<Wanted> {
        Ok(if self.archive { wanted.replacing_extended(&present.read_user_xattrs().await?) } else { wanted })
    }

    /// `None` if the present file is no copy of the source, as far as this command can tell.
    async fn compare_files(&self, pair: &Pair, present: &Entry, new: &Wanted) -> Result<Option<Verdict>> {
        let (local, mut stored) = (&pair.source.attributes, present.attributes.clone());
        let continues = self.is_of_earlier_run(pair, &stored);
        let has_time = self.preserving.is_some() && stored.modified == local.modified;
        if !continues && !has_time {
            return Ok(None);
        }
        fill_in_length(&self.fs, &mut stored).await?;
        let has_length = stored.length == local.length;
        // With `-p`, a file with the same length and time counts as unchanged, as for `rsync`.
        if has_time && has_length {
            let update = Wanted { accessed: None, settings: fs::Changes::new(), ..new.clone() };
            let update = self.changes_for_existing(update, present).await?;
            return Ok(Some(if update.is_met_by(&stored, Duration::ZERO) {
                Verdict::Keep
            } else {
                Verdict::Update(update.into())
            }));
        }
        let is_current = self.preserving.is_none() && has_length && local.changed < stored.created;
        Ok(continues.then_some(if is_current { Verdict::Keep } else { Verdict::Replace }))
    }
}

#[async_trait]
impl Policy for Store {
    async fn select(&self, pair: &mut Pair) -> Result<bool> {
        if self.archive {
            return Ok(true);
        }
        let is_link = pair.source.attributes.is_symlink();
        if is_link {
            pair.source = pair
                .source
                .followed()
                .await?
                .ok_or_else(|| std::io::Error::from(rustix::io::Errno::NOENT))?;
        }
        let reason = match pair.source.is_directory() {
            // Following it could loop.
            true if is_link => "a link to a directory",
            false if !pair.source.attributes.is_file() => "neither file nor directory",
            true | false => return Ok(true),
        };
        self.progress.record_skip(&self.local_path(&pair.place), reason);
        Ok(false)
    }

    async fn new_directory(&self, pair: &Pair) -> Result<Wanted> {
        let source = pair.source.mode_without_acl();
        let mode = if self.preserving.is_some() {
            mode_until_preserved(source)
        } else {
            self.modes.of_copy(source) | OWNER_BITS
        };
        Ok(Wanted { settings: self.modes.for_directory(mode).await?, ..Wanted::default() })
    }

    async fn plan_directory(&self, pair: &Pair, is_new: bool) -> Result<DirectoryPlan> {
        let (root, present) =
            (&self.roots[pair.place.top], pair.present.as_ref().context("can't create the directory")?);
        if pair.place.is_top() {
            self.mark_as_incomplete(root, present).await?;
        }
        let (mut last, made) = (Wanted::default(), &present.attributes);
        let mode = self.modes.of_copy(pair.source.attributes.mode);
        if let Some(user) = &self.preserving {
            last = self.changes_for_existing(self.preserved(user, &pair.source).await?, present).await?;
        } else if mode & OWNER_BITS != OWNER_BITS
            && (is_new || self.is_of_earlier_run(pair, made))
            && made.change > 0
        {
            // The owner loses the rights that the source lacks. Masters that store no modes have no change counters either.
            last.mode = Some(made.mode & (mode | !OWNER_BITS));
        }
        Ok(DirectoryPlan {
            last,
            lists_target: self.preserving.is_some() || self.force || root.begun.get().is_some(),
        })
    }

    async fn new_entry(&self, pair: &Pair) -> Result<Wanted> {
        let mut wanted = match &self.preserving {
            Some(user) => self.preserved(user, &pair.source).await?,
            None => {
                let replaced = pair.present.as_ref().map(|present| &*present.attributes);
                Wanted {
                    settings: owner_and_mode_of_copy(&self.modes, replaced, pair.source.mode_without_acl())
                        .await?,
                    ..Wanted::default()
                }
            }
        };
        if let Some(replicas) = self.replication.filter(|_| pair.source.attributes.is_file() || !self.archive)
        {
            wanted.settings = wanted.settings.replication(replicas);
        }
        Ok(wanted)
    }

    async fn compare(&self, _: &Run, pair: &Pair, present: &Entry, new: &Wanted) -> Result<Verdict> {
        let (local, stored) = (&pair.source.attributes, &present.attributes);
        let is_special = self.archive && !local.is_file();
        if is_special && present.is_same_special_as(&pair.source) {
            return Ok(Verdict::Keep);
        }
        if local.is_file()
            && stored.is_file()
            && let Some(verdict) = self.compare_files(pair, present, new).await?
        {
            return Ok(verdict);
        }
        let path = self.remote_path(&pair.place);
        match (self.force, stored.is_directory()) {
            (true, false) => Ok(Verdict::Replace),
            (true, true) if !is_special => Err(Cause::IsADirectory { path }.into()),
            (_, _) => Err(Cause::AlreadyExists { path }.into()),
        }
    }

    /// Removes the files that mark directories as incomplete, and deletes them from the trash too.
    async fn end_walk(&self) -> bool {
        let markers =
            if self.progress.is_complete() { std::mem::take(&mut *self.markers.lock()) } else { Vec::new() };
        for (at, id) in markers {
            let removed = async {
                self.fs.remove(&at).await?;
                self.fs.remove_from_trash(id).await
            };
            if let Err(error) = removed.await {
                tracing::debug!(path = %at, %error, "can't remove the file that marks a directory as incomplete");
            }
        }
        self.progress.is_complete() || self.preserving.is_some()
    }

    fn meter(&self, pair: &Pair, length: u64) -> Meter {
        self.progress.start_file(&self.remote_path(&pair.place), length)
    }

    fn record(&self, _: &Place, action: Action) {
        self.progress.record(action);
    }

    async fn record_failure(&self, place: &Place, error: anyhow::Error) {
        let path = self.remote_path(place);
        // The masters name only the part of the path below the directory's id.
        let error = match exit::code_of(&error) {
            exit::EXISTS => Cause::AlreadyExists { path }.into(),
            _ => exit::named(error, &path),
        };
        // Give up if nothing was stored for most of the time limit: the next files would probably time out, too.
        if let Some(stalled) = self.progress.record_failure(error.context(self.local_path(place)))
            && (stalled >= self.timeout * 3 / 4 || !are_servers_reachable(&self.fs).await)
        {
            self.progress.give_up();
        }
    }
}
