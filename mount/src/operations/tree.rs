//! The state that all operations of a mount share. Also converts entries to what the kernel gets.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fuser::FileAttr;
use gfs_client::fs::{Attributes, Door, EntryId, Gfs};
use gfs_proto::cache::BoundedCache;
use gfs_proto::volume::Group;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::attributes::conversion::{KernelView, SET_GID};
use crate::attributes::token_rights::Rights;
use crate::caches::directory_cache::DirectoryCache;
use crate::caches::kernel_names::KernelNames;
use crate::caches::pinned_files::Pins;

use crate::errno::KernelResult;
use crate::groups::{Groups, PerGroup};
use crate::killed::KillableCalls;
use crate::open_files::handles::OpenFiles;
use crate::open_files::inode::Inode;
use crate::open_files::visible_attributes::AttributeReport;
use crate::operations::directory_delegations::Delegations;
use crate::operations::distrust::DistrustedNames;
use crate::operations::free_space::SpaceCache;
use crate::operations::volume_tops::VolumeTops;
use crate::options::MountOptions;
use crate::unsaved_on_disk::format::KeptFileInfo;
use crate::unsaved_on_disk::restore::name_for_unsaved_copy;

/// Maximum number of directories whose settings are remembered. The masters are asked about others.
const DIRECTORIES_MAX: usize = 50_000;
/// Maximum number of symbolic links whose targets are remembered.
const TARGETS_MAX: usize = 500;

/// A mounted directory tree.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) fs: Gfs,
    /// The path of the mounted directory in the cluster.
    path: String,
    pub(crate) view: KernelView,
    pub(crate) files: OpenFiles,
    calls: PerGroup<KillableCalls>,
    pub(super) space: PerGroup<SpaceCache>,
    pub(super) tops: VolumeTops,
    pub(crate) rights: Rights,
    pub(super) delegations: Delegations,
    pub(super) kernel_names: KernelNames,
    pub(crate) pins: Pins,
    /// Locked briefly, never across `.await`.
    pub(super) directories: Mutex<BoundedCache<EntryId, DirectorySettings, DIRECTORIES_MAX>>,
    /// The targets of symbolic links, which never change. A link can be replaced between its lookup and `readlink`.
    /// Locked briefly, never across `.await`.
    pub(super) targets: Mutex<BoundedCache<EntryId, String, TARGETS_MAX>>,
    /// Locked briefly, never across `.await`.
    pub(super) distrusted_names: Mutex<DistrustedNames>,
    /// Held while the kernel's caches of a group are emptied.
    pub(super) distrusting: PerGroup<tokio::sync::Mutex<()>>,
    /// Whether `close` returns before the data is saved.
    pub(crate) closes_fast: bool,
    /// See [`MountOptions::group_write`].
    pub(super) adds_group_write: bool,
    /// `None` for the usual place.
    pub(crate) unsaved_directory: Option<PathBuf>,
}

/// What a directory passes on to its entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct DirectorySettings {
    /// The group of new entries, if the directory has a set-gid bit.
    pub(super) group: Option<u32>,
    pub(super) mode: u32,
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
    pub(super) fn both(time: Duration) -> Self {
        Self { attributes: time, name: time }
    }
}

impl Tree {
    pub(crate) fn new(fs: Gfs, path: &str, view: KernelView, rights: Rights, options: &MountOptions) -> Self {
        Self {
            files: OpenFiles::new(fs.clone(), view, options),
            fs,
            path: path.trim_end_matches('/').to_owned(),
            view,
            calls: PerGroup::default(),
            space: PerGroup::default(),
            tops: VolumeTops::default(),
            rights,
            unsaved_directory: options.unsaved_directory.clone(),
            delegations: Delegations::default(),
            kernel_names: KernelNames::default(),
            pins: Pins::default(),
            directories: Mutex::default(),
            targets: Mutex::default(),
            distrusted_names: Mutex::default(),
            distrusting: PerGroup::default(),
            closes_fast: options.closes_fast,
            adds_group_write: options.adds_group_write,
        }
    }
    pub(crate) fn door(&self) -> &Door {
        &self.files.shared.door
    }
    pub(super) fn directory_cache(&self) -> &DirectoryCache {
        &self.files.shared.directories
    }

    pub(crate) fn groups(&self) -> &Groups {
        &self.files.shared.groups
    }

    /// Guard abandoned_in_volume: no change concerns two groups, so one that waits for a volume must not stop the others.
    pub(crate) fn calls_on(&self, id: EntryId) -> Arc<KillableCalls> {
        self.calls.of(self.groups().of(id))
    }
    /// For the calls of `ls -l`, which must get past the top directory of a volume.
    pub(crate) fn calls_that_describe(&self, id: EntryId) -> Arc<KillableCalls> {
        if self.tops.contains(id) { self.calls.of(Group::ROOT) } else { self.calls_on(id) }
    }
    /// Waits for the changes of killed programs in the group `own`, and in the other groups that answer.
    pub(crate) async fn wait_for_abandoned_changes(&self, own: Group) {
        for (group, calls) in self.calls.all() {
            self.groups().unless_other_is_silent(own, group, calls.wait_for_abandoned_changes()).await;
        }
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

    /// The directory and the name under which programs last found or made an entry.
    pub(crate) fn name_of(&self, id: EntryId) -> Option<(EntryId, String)> {
        self.files.shared.names.find(id).or_else(|| self.kernel_names.name_of(id))
    }

    /// The metadata to keep on the local disk with a file's unsaved changes, so that a later mount can store them.
    pub(crate) fn kept_file_info(&self, id: EntryId) -> KeptFileInfo {
        let places = &self.files.shared.names;
        let path = places.path(id, self.view.root);
        // The later mount may show another directory.
        let path = if path.starts_with('/') { format!("{}{path}", self.path) } else { path };
        // The locks pass on before the next mount starts, so that one must store the changes beside the file.
        let had_locks = self.files.shared.locks_for(id).is_ok_and(|locks| locks.has_or_had_locks());
        let is_new = self.files.find(id).is_some_and(|file| file.is_unannounced());
        let kept_name = |name: String| if had_locks && is_new { name_for_unsaved_copy(&name) } else { name };
        let place = self.name_of(id).map(|(directory, name)| (directory.raw(), kept_name(name)));
        let about = KeptFileInfo { file: id.raw(), path, place, ..KeptFileInfo::default() };
        let Some(file) = self.files.find(id) else { return about };
        let (seen, _) = file.visible_attributes();
        let change = if had_locks { 0 } else { seen.change };
        KeptFileInfo { change, is_new, mode: seen.mode, owner: seen.owner, group: seen.group, ..about }
    }

    /// Converts an answer of the masters to the form that the kernel gets.
    pub(super) fn report_to_kernel_entry(&self, report: AttributeReport) -> KernelEntry {
        let is_distrusted = Some(report.asked) <= *self.files.shared.distrusted.lock();
        let left = if is_distrusted { Duration::ZERO } else { report.valid_for() };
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
    pub(super) fn inode_to_kernel_entry(&self, file: &Inode, named: Duration) -> KernelEntry {
        let (seen, fresh) = file.visible_attributes();
        self.to_kernel_entry(seen, Validity { attributes: fresh, name: named })
    }
    pub(super) fn to_kernel_entry(&self, entry: Attributes, validity: Validity) -> KernelEntry {
        let is_inner_top = entry.is_volume_top() && entry.id != self.view.root;
        let (entry, validity) =
            if is_inner_top { self.shown_top(entry, validity) } else { (entry, validity) };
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
            mode: directory.mode,
            trash: directory.trash,
            // A volume inherits nothing from the directories above it.
            parent: directory.parent.filter(|_| !directory.is_volume_top()),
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
}
