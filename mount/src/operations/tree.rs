//! Carries out the kernel's calls for names and attributes.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;

use fuser::{Errno, FileAttr, FileType, Owner, RenameFlags, TimeOrNow};
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, Cause, Changes, EntryId, Gfs, New, Remove};
use parking_lot::Mutex;
use rustix::fs::{Access as Wanted, OFlags};
use tokio::time::Instant;

use crate::attributes::conversion::{
    FRESH, KernelView, MODE, SET_GID, split_device, utf8_name, without_set_id_bits,
};
use crate::attributes::token_rights::Rights;
use crate::attributes::update::AttributeUpdate;
use crate::caches::directory_cache::{CachedLookup, DirectoryCache, NAMES_MAX};
use crate::caches::kernel_names::{Caller, KernelNames};
use crate::caches::pinned_files::Pins;
use crate::caches::recent_map::RecentMap;
use crate::errno::{
    KernelResult, cause_of_refusal, into_errno, into_errno_of_owner, is_not_found, is_too_large, to_errno,
};
use crate::open_files::deferred_create::UnannouncedFile;
use crate::open_files::handles::{Access, OpenFiles};
use crate::open_files::inode::{Inode, truncate};
use crate::open_files::visible_attributes::AttributeReport;
use crate::operations::directory_claims::Claims;
use crate::operations::free_space::{BLOCK_BYTES, SpaceCache};
use crate::operations::readdir::OpenDirectory;
use crate::options::MountOptions;
use crate::unsaved_on_disk::format::KeptFileInfo;

/// Maximum number of directories whose settings are remembered. The masters are asked about others.
const DIRECTORIES_MAX: usize = 50_000;
/// Maximum number of symbolic links whose targets are remembered.
const TARGETS_MAX: usize = 500;
/// How often a lookup starts again because the file was replaced before its length was known.
const LOOKUP_ATTEMPTS: u32 = 32;

/// A mounted directory tree.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) fs: Gfs,
    /// The path of the mounted directory in the cluster.
    path: String,
    pub(crate) view: KernelView,
    pub(crate) files: OpenFiles,
    pub(crate) space: SpaceCache,
    pub(crate) rights: Rights,
    claims: Claims,
    pub(super) kernel_names: KernelNames,
    pub(crate) pins: Pins,
    /// Locked briefly, never across `.await`.
    pub(super) directories: Mutex<RecentMap<EntryId, DirectorySettings>>,
    /// The targets of symbolic links, which never change. A link can be replaced between its lookup and `readlink`.
    /// Locked briefly, never across `.await`.
    targets: Mutex<RecentMap<EntryId, String>>,
    /// Whether `close` returns before the data is saved.
    pub(crate) closes_fast: bool,
}

/// What a directory passes on to its entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct DirectorySettings {
    /// The group of new entries, if the directory has a set-gid bit.
    group: Option<u32>,
    pub(super) trash: Option<Duration>,
    pub(super) parent: Option<EntryId>,
    pub(super) seen: Instant,
}

/// An entry with the attributes that are reported to the kernel.
#[derive(Debug)]
pub(crate) struct KernelEntry {
    pub(crate) entry: Attributes,
    pub(crate) attributes: FileAttr,
    pub(crate) validity: Validity,
}

/// How long the kernel may use the parts of an answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    pub(crate) attributes: Duration,
    pub(crate) name: Duration,
}

impl Validity {
    fn both(time: Duration) -> Self {
        Self { attributes: time, name: time }
    }
}

#[derive(Debug)]
pub(crate) struct NewEntry {
    pub(crate) kind: FileType,
    pub(crate) mode: u32,
    pub(crate) owner: Owner,
    /// The device number; only used for devices.
    pub(crate) device: u32,
}

impl Tree {
    pub(crate) fn new(fs: Gfs, path: &str, view: KernelView, rights: Rights, options: &MountOptions) -> Self {
        Self {
            files: OpenFiles::new(fs.clone(), view, options),
            fs,
            path: path.trim_end_matches('/').to_owned(),
            view,
            space: SpaceCache::default(),
            rights,
            claims: Claims::default(),
            kernel_names: KernelNames::default(),
            pins: Pins::default(),
            directories: Mutex::new(RecentMap::new(DIRECTORIES_MAX)),
            targets: Mutex::new(RecentMap::new(TARGETS_MAX)),
            closes_fast: options.closes_fast,
        }
    }
    pub(super) fn directory_cache(&self) -> &DirectoryCache {
        &self.files.shared.directories
    }

    /// Looks up a name, perhaps in the directory cache.
    pub(super) async fn look_up_cached(&self, directory: EntryId, name: &str) -> KernelResult<KernelEntry> {
        let new = self.files.shared.unannounced.find((directory, name));
        if let Some(new) = new.filter(|new| new.is_unannounced()) {
            return Ok(self.inode_to_kernel_entry(&new, FRESH));
        }
        let mut look = self.directory_cache().look_up(directory, name, Instant::now());
        if let CachedLookup::List(asked) = look {
            match self.fetch_and_cache_listing(directory, asked).await {
                // Names can be looked up in a directory that may be searched, but not listed.
                Err(Errno::EACCES) => return self.fetch_named((directory, name)).await,
                listed => listed?,
            }
            look = self.directory_cache().look_up(directory, name, Instant::now());
        }
        match look {
            CachedLookup::Missing if self.is_free((directory, name)) => Err(Errno::ENOENT),
            CachedLookup::Found(entry, left) if !self.pins.contains(entry.id) => {
                match self.files.find(entry.id) {
                    None => Ok(self.to_kernel_entry(*entry, Validity::both(left))),
                    Some(file) if file.is_current() => Ok(self.inode_to_kernel_entry(&file, left)),
                    Some(_) => self.fetch_named((directory, name)).await,
                }
            }
            CachedLookup::Missing | CachedLookup::Found(..) | CachedLookup::Ask | CachedLookup::List(_) => {
                self.fetch_named((directory, name)).await
            }
        }
    }
    /// Whether there is certainly no entry with this name, because only this mount can add names to the directory.
    pub(super) fn is_free(&self, at: (EntryId, &str)) -> bool {
        let claimed = self.claims.claimed_since(at.0);
        claimed.is_some_and(|claimed| self.directory_cache().is_free(at, claimed, Instant::now()))
    }
    /// Fetches and caches the first names of a directory. `asked` is the time given to `begin_listing`.
    async fn fetch_and_cache_listing(&self, directory: EntryId, asked: Instant) -> KernelResult<()> {
        let list = self.fs.list(directory).page_size(u32::try_from(NAMES_MAX).unwrap_or(u32::MAX));
        let entries = list.stream().take(NAMES_MAX).try_collect();
        self.directory_cache().finish_listing(directory, asked, entries.await.map_err(into_errno)?);
        Ok(())
    }
    /// The attributes of an entry for the kernel. Saves unsaved changes first, because the masters set the timestamps.
    /// Skips that if `is_for_read`: a read or seek needs only the length.
    pub(crate) async fn attributes(&self, id: EntryId, is_for_read: bool) -> KernelResult<KernelEntry> {
        if let Some(file) = self.files.find(id) {
            if !is_for_read {
                file.save_before_stat().await;
            }
            if !file.is_current() {
                file.refresh_attributes().await.map_err(into_errno)?;
            }
            file.wait_for_appends().await;
            return Ok(self.inode_to_kernel_entry(&file, FRESH));
        }
        match self.directory_cache().attributes(id, Instant::now()) {
            Some((entry, left)) => Ok(self.to_kernel_entry(entry, Validity::both(left))),
            None => self.fetch_entry(id).await,
        }
    }

    /// The attributes of an entry for `stat`.
    pub(crate) async fn stat(
        &self,
        caller: Caller,
        id: EntryId,
        is_for_read: bool,
    ) -> KernelResult<KernelEntry> {
        let began = Instant::now();
        let stat = async {
            let shown = self.attributes(id, is_for_read).await?;
            // The call may be an `fstat`, which the kernel does not repeat. The mount only knows which files are open.
            if shown.entry.is_file() && !self.files.find(id).is_some_and(|file| file.is_open()) {
                self.check_still_named(&shown.entry, began)?;
            }
            Ok(shown)
        };
        self.refuse_if_gone(caller, id, stat.await)
    }
    pub(crate) async fn read_link(&self, id: EntryId) -> KernelResult<String> {
        if let Some(target) = self.targets.lock().find(&id) {
            return Ok(target.clone());
        }
        let link = self.fs.attributes(id).await.map_err(into_errno)?;
        if link.is_symlink() { Ok(link.target) } else { Err(Errno::EINVAL) }
    }

    pub(crate) async fn parent_of(&self, id: EntryId) -> KernelResult<KernelEntry> {
        let above = self.fs.attributes(id).await.map_err(into_errno)?.parent;
        self.attributes(above.filter(|_| id != self.view.root).ok_or(Errno::ENOENT)?, false).await
    }

    /// Asks the masters for an entry. The result includes unsaved changes of this mount.
    async fn fetch_entry(&self, id: EntryId) -> KernelResult<KernelEntry> {
        let asked = Instant::now();
        let entry = self.fs.attributes(id).await.map_err(into_errno)?;
        self.complete_report(AttributeReport { entry, asked }).await
    }
    /// Like [`Tree::fetch_entry`], for the entry that has a name.
    pub(super) async fn fetch_named(&self, at: (EntryId, &str)) -> KernelResult<KernelEntry> {
        for _ in 0..LOOKUP_ATTEMPTS {
            let asked = Instant::now();
            let entry = self.fs.attributes(at).await.map_err(into_errno)?;
            match self.complete_report(AttributeReport { entry, asked }).await {
                Err(Errno::ENOENT) => {}
                found => return found,
            }
        }
        Err(Errno::ESTALE)
    }
    /// Adds the length of a file if the masters don't know it.
    async fn complete_report(&self, report: AttributeReport) -> KernelResult<KernelEntry> {
        let AttributeReport { mut entry, asked } = report;
        self.directory_cache().cache_attributes(&entry, asked);
        if entry.is_file() && entry.length.is_none() {
            entry.length = Some(self.fs.file_by_id(entry.id).len().await.map_err(into_errno)?);
        }
        Ok(self.report_to_kernel_entry(AttributeReport { entry, asked }))
    }
    pub(crate) async fn list(
        &self,
        listing: &OpenDirectory,
        position: u64,
        count: usize,
    ) -> KernelResult<impl Iterator<Item = (KernelEntry, u64)>> {
        self.files.announce_new_files(Some(listing.id)).await;
        let asked = Instant::now();
        let entries = listing.read_from(&self.fs, position, count).await?.into_iter();
        Ok(entries
            .map(move |(entry, next)| (self.report_to_kernel_entry(AttributeReport { entry, asked }), next)))
    }
    pub(crate) async fn check_may_list(&self, caller: Caller, directory: EntryId) -> KernelResult<()> {
        self.refuse_if_replaced(caller, directory, Instant::now()).await?;
        if self.rights.is_full() {
            return Ok(());
        }
        self.rights.check(&self.attributes(directory, true).await?.entry, Wanted::READ_OK)
    }
    /// Removes the set-uid and set-gid bits of another user's file. While they are set, the masters refuse writes by
    /// anyone but the owner.
    pub(super) async fn clear_set_id_bits_of_other(&self, entry: &mut Attributes) -> KernelResult<()> {
        let mode = without_set_id_bits(entry.mode);
        if mode != entry.mode && !self.rights.owns(entry) {
            let changed = self.fs.change(entry.id, Changes::new().mode(mode)).await.map_err(into_errno)?;
            self.directory_cache().record_change(entry.id);
            *entry = changed;
        }
        Ok(())
    }
    /// Notes that the kernel gets these attributes.
    pub(crate) fn record_answer(&self, shown: &KernelEntry) {
        self.files.shared.notices.record_answer(&shown.attributes, shown.validity.attributes);
    }
    /// Invalidates the kernel's cached attributes of an open file if they differ from the current ones.
    pub(crate) fn invalidate_if_different(&self, id: EntryId) {
        if let Some(file) = self.files.find(id) {
            let (seen, _) = file.visible_attributes();
            let attributes = self.view.to_file_attr(&seen, seen.length.unwrap_or(0));
            self.files.shared.notices.invalidate_if_different(&attributes);
        }
    }
    pub(crate) async fn create(
        self: &Arc<Self>,
        caller: Caller,
        (directory, new_name): (EntryId, &OsStr),
        wanted: &NewEntry,
        flags: OFlags,
    ) -> KernelResult<(KernelEntry, u64)> {
        let update = self.initial_attributes(directory, wanted).await?;
        if let Some(created) = self.try_create_locally((directory, utf8_name(new_name)?), update).await? {
            return Ok(created);
        }
        if self.claims.count_file_and_check_claim_due(directory, Instant::now()) {
            tokio::spawn(self.clone().claim(directory));
        }
        match self.make_entry((directory, new_name), wanted, None).await {
            Ok(made) => {
                let file = self.fs.file_from_attributes(&made.entry).map_err(into_errno)?;
                let (handle, _) = self.files.open(file, &made, Access::Write);
                Ok((self.report_to_kernel_entry(made), handle))
            }
            // Another host has created the file. After `ESTALE` the kernel looks the name up, checks the user's rights
            // and opens the file. The kernel would skip that check if we reported the file as just created.
            Err(Errno::EEXIST) if !flags.contains(OFlags::EXCL) => {
                self.directory_cache().record_name_change((directory, utf8_name(new_name)?), None);
                self.try_refuse_name(caller, (directory, utf8_name(new_name)?), false);
                Err(Errno::ESTALE)
            }
            Err(error) => Err(error),
        }
    }

    /// Creates a file in a claimed directory, without waiting for the masters. Returns `None` if that is not possible.
    async fn try_create_locally(
        &self,
        at: (EntryId, &str),
        update: AttributeUpdate,
    ) -> KernelResult<Option<(KernelEntry, u64)>> {
        let asked = Instant::now();
        let Some((claim, claimed)) = self.claims.find(at.0, asked) else { return Ok(None) };
        if self.files.shared.unannounced.find(at).is_some() {
            return Ok(None);
        }
        let is_free = self.directory_cache().is_free(at, claimed, asked)
            || self.fs.attributes(at).await.is_err_and(|error| is_not_found(&error));
        let drawn = if is_free {
            claim.create_unpublished(at.1, &update.to_changes(update.mode)).map_err(into_errno)?
        } else {
            None
        };
        let Some((file, entry)) = drawn else { return Ok(None) };
        self.directory_cache().record_unannounced(at, entry.id);
        self.files.shared.names.insert(entry.id, at);
        self.kernel_names.record_made(at, &entry);
        let directory = at.0;
        let name = at.1.to_owned();
        let claim = Mutex::new(Some(claim));
        let unannounced = UnannouncedFile { directory, name, claim, update };
        let report = AttributeReport { entry, asked };
        let handle = self.files.create(file, &report, unannounced);
        // Many programs call `fstat` before they write: the kernel answers that from these attributes.
        Ok(Some((self.to_kernel_entry(report.entry, Validity::both(FRESH)), handle)))
    }
    /// The metadata to keep on the local disk with a file's unsaved changes, so that a later mount can store them.
    pub(crate) fn kept_file_info(&self, id: EntryId) -> KeptFileInfo {
        let places = &self.files.shared.names;
        let path = places.path(id, self.view.root);
        // The later mount may show another directory.
        let path = if path.starts_with('/') { format!("{}{path}", self.path) } else { path };
        let place = places.find(id).or_else(|| self.kernel_names.name_of(id));
        let place = place.map(|(directory, name)| (directory.raw(), name));
        let about = KeptFileInfo { file: id.raw(), path, place, ..KeptFileInfo::default() };
        let Some(file) = self.files.find(id) else { return about };
        let ((seen, _), is_new) = (file.visible_attributes(), file.is_unannounced());
        let change = seen.change;
        let mode = seen.mode;
        let owner = seen.owner;
        let group = seen.group;
        KeptFileInfo { change, is_new, mode, owner, group, ..about }
    }
    /// Claims a directory, until another host wants to add names or no more files are made there.
    async fn claim(self: Arc<Self>, directory: EntryId) {
        let asked = Instant::now();
        let claim = match self.fs.claim(directory).await {
            Ok(Some(claim)) => Arc::new(claim),
            Ok(None) => return,
            Err(error) => return tracing::debug!(%directory, %error, "can't claim a directory"),
        };
        let claimed = Instant::now();
        if claim.was_empty() {
            self.directory_cache().record_empty_claim(directory, asked, claimed);
        } else {
            self.directory_cache().begin_listing(directory, claimed);
            if let Err(error) = self.fetch_and_cache_listing(directory, claimed).await {
                tracing::debug!(%directory, ?error, "can't list a claimed directory");
            }
        }
        self.claims.insert(&claim, claimed);
        self.claims.release_when_wanted_or_idle(&claim).await;
        // Each file that the masters don't know yet keeps the claim alive, so create these files at the masters.
        self.files.announce_new_files(Some(directory)).await;
    }

    /// Converts an answer of the masters to the form that the kernel gets.
    fn report_to_kernel_entry(&self, report: AttributeReport) -> KernelEntry {
        let left = report.valid_for();
        let Some(file) = self.files.find(report.entry.id) else {
            // If the length is not known, the kernel has to ask for it.
            let is_known = report.entry.length.is_some() || !report.entry.is_file();
            let attributes = if is_known { left } else { Duration::ZERO };
            return self.to_kernel_entry(report.entry, Validity { attributes, name: left });
        };
        file.apply_report(&report);
        let mut shown = self.inode_to_kernel_entry(&file, left);
        shown.entry.name = report.entry.name;
        shown
    }
    fn inode_to_kernel_entry(&self, file: &Inode, named: Duration) -> KernelEntry {
        let (seen, fresh) = file.visible_attributes();
        self.to_kernel_entry(seen, Validity { attributes: fresh, name: named })
    }
    fn to_kernel_entry(&self, entry: Attributes, validity: Validity) -> KernelEntry {
        if entry.is_directory() {
            self.remember_directory(&entry);
        } else if entry.is_symlink() {
            self.targets.lock().insert(entry.id, entry.target.clone());
        }
        let attributes = self.view.to_file_attr(&entry, entry.length.unwrap_or(0));
        KernelEntry { entry, attributes, validity }
    }
    /// Applies the masters' answer to this mount's own change, and converts it for the kernel.
    pub(super) async fn apply_own_change(&self, report: AttributeReport) -> KernelResult<KernelEntry> {
        if report.entry.is_file() && report.entry.length.is_none() {
            return self.fetch_entry(report.entry.id).await;
        }
        if let Some(file) = self.files.find(report.entry.id) {
            file.apply_own_report(&report);
        }
        Ok(self.report_to_kernel_entry(report))
    }

    pub(super) fn remember_directory(&self, directory: &Attributes) -> DirectorySettings {
        let group = (directory.mode & SET_GID != 0).then(|| self.view.group_or_default(directory));
        let settings = DirectorySettings {
            group,
            trash: directory.trash,
            parent: directory.parent,
            seen: Instant::now(),
        };
        self.directories.lock().insert(directory.id, settings);
        settings
    }
    /// Called when the kernel has dropped `count` answers with an entry from its cache.
    pub(crate) fn forget(&self, id: EntryId, count: u64) {
        self.files.forget_pages(id);
        self.kernel_names.forget(id, count);
    }

    async fn initial_attributes(
        &self,
        directory: EntryId,
        wanted: &NewEntry,
    ) -> KernelResult<AttributeUpdate> {
        let known = self.directories.lock().find(&directory).copied();
        let inherited = match known {
            Some(known) => known.group,
            None => self.remember_directory(&self.attributes(directory, false).await?.entry).group,
        };
        let is_directory = wanted.kind == FileType::Directory;
        let set_gid = if is_directory && inherited.is_some() { SET_GID } else { 0 };
        let uid = self.view.users.apply(wanted.owner.uid);
        let owner = self.rights.owner_of_new(Owner { uid, gid: self.view.groups.apply(wanted.owner.gid) });
        Ok(AttributeUpdate {
            mode: Some(wanted.mode & MODE | set_gid),
            owner: Some(owner.uid),
            group: Some(inherited.unwrap_or(owner.gid)),
            ..AttributeUpdate::default()
        })
    }
    /// Creates an entry. `target` is the target of a symbolic link.
    pub(crate) async fn make(
        &self,
        (directory, new_name): (EntryId, &OsStr),
        wanted: &NewEntry,
        target: Option<&OsStr>,
    ) -> KernelResult<KernelEntry> {
        self.make_entry((directory, new_name), wanted, target)
            .await
            .map(|made| self.report_to_kernel_entry(made))
    }
    async fn make_entry(
        &self,
        (directory, new_name): (EntryId, &OsStr),
        wanted: &NewEntry,
        target: Option<&OsStr>,
    ) -> KernelResult<AttributeReport> {
        let update = self.initial_attributes(directory, wanted).await?;
        self.files.announce_name((directory, utf8_name(new_name)?)).await;
        let (major, minor) = split_device(wanted.device);
        let new = match wanted.kind {
            FileType::RegularFile => New::file(),
            FileType::Directory => New::directory(),
            FileType::Symlink => New::symlink(utf8_name(target.unwrap_or_default())?),
            FileType::NamedPipe => New::fifo(),
            FileType::Socket => New::socket(),
            FileType::CharDevice => New::character_device(major, minor),
            FileType::BlockDevice => New::block_device(major, minor),
        };
        let asked = Instant::now();
        let made = self
            .fs
            .make((directory, utf8_name(new_name)?), new.changes(update.to_changes(update.mode)))
            .await;
        match made {
            Ok(entry) => {
                self.directory_cache().record_creation((directory, utf8_name(new_name)?), &entry, asked);
                self.files.shared.names.insert(entry.id, (directory, utf8_name(new_name)?));
                self.kernel_names.record_made((directory, utf8_name(new_name)?), &entry);
                if entry.is_directory() {
                    self.claims.record_new_directory(entry.id, Instant::now());
                }
                Ok(AttributeReport { entry, asked })
            }
            Err(error) if is_too_large(&error) => Err(Errno::ENAMETOOLONG),
            Err(error) if matches!(wanted.kind, FileType::CharDevice | FileType::BlockDevice) => {
                Err(into_errno_of_owner(error))
            }
            Err(error) => Err(to_errno(&error)),
        }
    }

    pub(crate) async fn link(
        &self,
        caller: Caller,
        id: EntryId,
        (directory, new_name): (EntryId, &OsStr),
    ) -> KernelResult<KernelEntry> {
        self.files.announce_file(id).await;
        let asked = Instant::now();
        let linked = self.fs.hard_link(id, (directory, utf8_name(new_name)?)).await;
        self.directory_cache()
            .record_name_change((directory, utf8_name(new_name)?), linked.is_ok().then_some(id));
        self.directory_cache().record_change(id);
        match linked {
            Ok(entry) => {
                self.kernel_names.record_made((directory, utf8_name(new_name)?), &entry);
                self.apply_own_change(AttributeReport { entry, asked }).await
            }
            Err(error) if is_not_found(&error) && self.is_gone(id).await => {
                self.refuse_if_gone(caller, id, Err(Errno::ENOENT))
            }
            Err(error) if is_too_large(&error) => Err(Errno::EMLINK),
            Err(error) if matches!(cause_of_refusal(&error), Some(Cause::IsADirectory { .. })) => {
                Err(Errno::EPERM)
            }
            Err(error) => Err(to_errno(&error)),
        }
    }

    /// Creates at the masters the unannounced file named `at`, or, if `at` is a directory, those inside it.
    async fn announce_name_and_children(&self, at: (EntryId, &str)) {
        self.files.announce_name(at).await;
        if self.files.shared.unannounced.is_empty() || self.is_free(at) {
            return;
        }
        let id = match self.directory_cache().entry_with_name(at, Instant::now()).flatten() {
            Some(known) => Some(known),
            None => self.fs.attributes(at).await.ok().map(|entry| entry.id),
        };
        if let Some(id) = id {
            self.files.announce_new_files(Some(id)).await;
        }
    }

    pub(crate) async fn remove_directory(&self, at: (EntryId, &OsStr)) -> KernelResult<()> {
        self.announce_name_and_children((at.0, utf8_name(at.1)?)).await;
        let removed = self.remove(at, Remove::only_directory).await;
        self.directory_cache().forget_directory_attributes((at.0, utf8_name(at.1)?));
        removed
    }
    pub(crate) async fn remove(
        &self,
        (directory, old): (EntryId, &OsStr),
        only_kind: fn(Remove) -> Remove,
    ) -> KernelResult<()> {
        let at = (directory, utf8_name(old)?);
        self.files.announce_name(at).await;
        self.hold_if_last_name(at).await?;
        let removed = only_kind(self.fs.remove(at)).await;
        self.directory_cache().record_name_change(at, None);
        self.files.invalidate_link_counts();
        if removed.as_ref().err().is_none_or(is_not_found) {
            self.kernel_names.remove(at);
        }
        removed.map_err(into_errno)
    }
    /// Called before a name is removed. If it is the last name of an open file, keeps the file usable.
    async fn hold_if_last_name(&self, at: (EntryId, &str)) -> KernelResult<()> {
        let find_open = |id: EntryId| self.files.find(id).filter(|file| file.is_open());
        if !self.files.is_any_open() || self.is_free(at) {
            return Ok(());
        }
        let holder = self.directory_cache().entry_with_name(at, Instant::now()).flatten();
        if holder.is_some_and(|id| find_open(id).is_none()) {
            return Ok(());
        }
        match self.fs.attributes(at).await {
            Ok(entry) => match find_open(entry.id).filter(|_| entry.links <= 1) {
                Some(open) => open.hold_for_unlink().await,
                None => Ok(()),
            },
            Err(error) if is_not_found(&error) => Ok(()),
            Err(error) => Err(to_errno(&error)),
        }
    }

    pub(crate) async fn rename(
        &self,
        (from, old): (EntryId, &OsStr),
        (to, new): (EntryId, &OsStr),
        flags: RenameFlags,
    ) -> KernelResult<()> {
        let replace = !flags.contains(RenameFlags::RENAME_NOREPLACE);
        if !(flags - RenameFlags::RENAME_NOREPLACE).is_empty() {
            return Err(Errno::EINVAL);
        }
        let source = (from, utf8_name(old)?);
        let target = (to, utf8_name(new)?);
        self.files.announce_name(source).await;
        self.announce_name_and_children(target).await;
        let is_free = self.is_free(target);
        if replace {
            self.hold_if_last_name(target).await?;
        }
        // Programs set the attributes of a new file before renaming it, so save them before the move.
        if self.files.is_any_closed_unsaved() {
            let moved = match self.directory_cache().entry_with_name(source, Instant::now()) {
                Some(moved) => moved,
                None => self.fs.attributes(source).await.ok().map(|entry| entry.id),
            };
            let is_saved = match moved {
                Some(moved) => self.files.try_save_if_closed(moved).await,
                None => true,
            };
            // Programs replace a file atomically by closing a new one and renaming it. Refuse the rename if the
            // new content isn't saved: a crash of this host would lose both the old and the new content.
            if self.closes_fast && replace && !is_free && !is_saved {
                return Err(Errno::EIO);
            }
        }
        let asked = Instant::now();
        let rename = self.fs.rename(source, target);
        let moved = if replace { rename.replace().await } else { rename.await };
        self.directory_cache().record_name_change(source, None);
        self.directory_cache().record_name_change(target, moved.as_ref().ok().map(|entry| entry.id));
        self.directory_cache().forget_directory_attributes(target);
        self.files.invalidate_link_counts();
        // The kernel also drops both names after `ENOENT`.
        if moved.as_ref().err().is_none_or(is_not_found) {
            self.kernel_names.remove(source);
            self.kernel_names.remove(target);
        }
        let entry = moved.map_err(into_errno)?;
        self.kernel_names.record_renamed(target, &entry);
        self.directory_cache().record_change(entry.id);
        self.files.shared.names.insert(entry.id, target);
        if let Some(file) = self.files.find(entry.id) {
            file.apply_own_report(&AttributeReport { entry, asked });
        }
        Ok(())
    }

    /// Like [`Tree::set_attributes`], for a call that may have named the entry by a path.
    pub(crate) async fn set_attributes_by_name(
        &self,
        id: EntryId,
        update: AttributeUpdate,
    ) -> KernelResult<KernelEntry> {
        let began = Instant::now();
        if update.length.is_some() {
            // Don't cut a replaced file: programs may still be reading it.
            self.files.announce_file(id).await;
            self.check_still_named(&self.fs.attributes(id).await.map_err(into_errno)?, began)?;
        }
        let changed = self.set_attributes(id, update).await?;
        self.check_still_named(&changed.entry, began).map(|()| changed)
    }
    /// Saves earlier writes, then sets attributes.
    pub(crate) async fn set_attributes(
        &self,
        id: EntryId,
        mut update: AttributeUpdate,
    ) -> KernelResult<KernelEntry> {
        let open = self.files.find(id);
        if !self.rights.is_full() {
            self.prepare_restricted_update(id, &update).await?;
        }
        if update.modified.is_some() && open.is_none() {
            // A new file changes the time of its directory when it reaches the masters.
            self.files.announce_new_files(Some(id)).await;
        }
        if let Some(length) = update.length {
            let is_changed = match &open {
                Some(file) => file.truncate(length).await?,
                None => {
                    let truncated = truncate(&self.fs.file_by_id(id), length).await;
                    self.directory_cache().record_change(id);
                    truncated?.is_some()
                }
            };
            if !is_changed {
                update.modified = update.modified.or(Some(TimeOrNow::Now));
            }
        } else if let Some(file) = &open {
            let is_allowed =
                self.rights.is_full() || self.rights.allows_update(&file.visible_attributes().0, &update);
            if is_allowed && file.try_defer_update(&update).await {
                return Ok(self.inode_to_kernel_entry(file, FRESH));
            }
            file.save_or_retry_later().await;
        }
        let mut mode = update.mode;
        if update.unprivileged {
            let present = match mode {
                Some(mode) => mode,
                None => self.fs.attributes(id).await.map_err(into_errno)?.mode,
            };
            let new = without_set_id_bits(present);
            mode = if new == present { mode } else { Some(new) };
        }
        let changes = update.to_changes(mode);
        if changes.is_empty() {
            return self.attributes(id, false).await;
        }
        let asked = Instant::now();
        let changed = self.fs.change(id, changes).await;
        self.directory_cache().record_change(id);
        self.apply_own_change(AttributeReport { entry: changed.map_err(into_errno_of_owner)?, asked }).await
    }
    /// Prepares a change of attributes so that the masters' permission checks pass: clears set-id bits before a
    /// truncation, and creates a directory's pending new files before its mode or owner changes.
    async fn prepare_restricted_update(&self, id: EntryId, update: &AttributeUpdate) -> KernelResult<()> {
        if update.length.is_some() {
            let mut entry = self.attributes(id, true).await?.entry;
            self.clear_set_id_bits_of_other(&mut entry).await?;
        }
        // Announce the new files of a directory first: its new mode or owner could make the masters refuse them.
        if update.mode.or(update.owner).or(update.group).is_some() && self.files.find(id).is_none() {
            self.claims.stop_using(id);
            self.files.announce_new_files(Some(id)).await;
        }
        Ok(())
    }
    /// Refuses more bytes than `df` shows as free. Programs call `fallocate` to fail early.
    pub(crate) async fn check_fits_free_space(&self, bytes: u64) -> KernelResult<()> {
        let blocks = self.space.block_counts(&self.fs, self.view.root).await.map_err(into_errno)?;
        let is_too_much = blocks.all > 0 && bytes.div_ceil(BLOCK_BYTES.into()) > blocks.free;
        if is_too_much { Err(Errno::ENOSPC) } else { Ok(()) }
    }
    /// Removes the set-uid and set-gid bits of an open file before a user without privileges changes its content.
    pub(crate) async fn clear_set_id_bits(&self, file: &Inode) -> KernelResult<()> {
        if file.has_set_id_bits() {
            self.set_attributes(
                file.id,
                AttributeUpdate { unprivileged: true, ..AttributeUpdate::default() },
            )
            .await?;
            self.invalidate_if_different(file.id);
        }
        Ok(())
    }
}
