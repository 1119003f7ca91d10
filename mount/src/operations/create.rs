//! Makes files, directories and links. Files in a delegated directory are made without waiting for the masters.

use std::ffi::OsStr;
use std::sync::Arc;

use fuser::{Errno, FileType, Owner};
use gfs_client::fs::{Attributes, Cause, Changes, Claim, EntryId, New, Result};
use parking_lot::Mutex;
use rustix::fs::OFlags;
use tokio::time::Instant;

use super::tree::{KernelEntry, Tree, Validity};
use crate::attributes::conversion::{MODE, SET_GID, split_device, utf8_name};
use crate::attributes::update::AttributeUpdate;
use crate::caches::kernel_names::Caller;
use crate::caches::timeouts::FRESH;
use crate::errno::{
    KernelResult, cause_of_refusal, into_errno, into_errno_of_owner, is_not_found, is_too_large, to_errno,
};
use crate::open_files::deferred_create::UnannouncedFile;
use crate::open_files::handles::Access;
use crate::open_files::visible_attributes::AttributeReport;

const STICKY: u32 = 0o1000;
/// The owner may write, and all may read.
const PUBLIC: u32 = 0o644;
const GROUP_WRITE: u32 = 0o020;

#[derive(Debug)]
pub(crate) struct NewEntry {
    pub(crate) kind: FileType,
    pub(crate) mode: u32,
    pub(crate) owner: Owner,
    /// The device number; only used for devices.
    pub(crate) device: u32,
}

impl Tree {
    pub(crate) async fn create(
        self: &Arc<Self>,
        caller: Caller,
        (directory, new_name): (EntryId, &OsStr),
        wanted: &NewEntry,
        flags: OFlags,
    ) -> KernelResult<(KernelEntry, u64)> {
        let update = self.initial_attributes(directory, wanted).await?;
        // A file that stays empty takes one call either way, and its times would change when the masters learn of it.
        if flags.intersects(OFlags::WRONLY | OFlags::RDWR)
            && let Some(created) = self.try_create_locally((directory, utf8_name(new_name)?), update).await?
        {
            return Ok(created);
        }
        self.claim_if_due(directory);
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

    /// Creates a file in a delegated directory, without waiting for the masters. Returns `None` if that is not
    /// possible.
    async fn try_create_locally(
        &self,
        at: (EntryId, &str),
        update: AttributeUpdate,
    ) -> KernelResult<Option<(KernelEntry, u64)>> {
        let asked = Instant::now();
        let Some((delegation, delegated)) = self.delegations.find(at.0, asked) else { return Ok(None) };
        if self.files.shared.unannounced.find(at).is_some() {
            return Ok(None);
        }
        let is_free = self.directory_cache().is_free(at, delegated, asked)
            || self.fs.attributes(at).await.is_err_and(|error| is_not_found(&error));
        let drawn = if is_free {
            delegation.create_unpublished(at.1, &update.to_changes(update.mode)).map_err(into_errno)?
        } else {
            None
        };
        let Some((file, entry)) = drawn else { return Ok(None) };
        self.delegations.record_delegated_file(asked);
        self.directory_cache().record_unannounced(at, entry.id);
        self.files.shared.names.insert(entry.id, at);
        self.kernel_names.record_made(at, &entry);
        let directory = at.0;
        let name = at.1.to_owned();
        let delegation = Mutex::new(Some(delegation));
        let unannounced = UnannouncedFile { directory, name, delegation, update };
        let report = AttributeReport { entry, asked };
        let handle = self.files.create(file, &report, unannounced);
        // Many programs call `fstat` before they write: the kernel answers that from these attributes.
        Ok(Some((self.to_kernel_entry(report.entry, Validity::both(FRESH)), handle)))
    }

    fn claim_if_due(self: &Arc<Self>, directory: EntryId) {
        if self.delegations.count_file_and_check_delegation_due(directory, Instant::now()) {
            tokio::spawn(self.clone().claim(directory));
        }
    }

    /// Acquires the delegation of a directory, until another host wants to add names or no more files are made there.
    async fn claim(self: Arc<Self>, directory: EntryId) {
        let asked = Instant::now();
        let delegation = match self.fs.claim(directory).await {
            Ok(Some(delegation)) => Arc::new(delegation),
            Ok(None) => return,
            Err(error) => return tracing::debug!(%directory, %error, "can't get a directory delegation"),
        };
        let delegated = Instant::now();
        if delegation.was_empty() {
            self.directory_cache().record_empty_delegation(directory, asked, delegated);
        } else {
            self.directory_cache().begin_listing(directory, delegated);
            if let Err(error) = self.fetch_and_cache_listing(directory, delegated).await {
                tracing::debug!(%directory, ?error, "can't list a delegated directory");
            }
        }
        self.delegations.insert(&delegation, delegated);
        self.hold(delegation).await;
    }

    /// Makes a directory that will probably get files at once, with its delegation.
    async fn make_and_claim(
        self: &Arc<Self>,
        at: (EntryId, &str),
        changes: &Changes,
    ) -> Result<(Attributes, Option<Claim>)> {
        // With the parent's delegation, the next directories need no lookup.
        self.claim_if_due(at.0);
        let (made, delegation) = self.fs.make_and_claim(at, changes).await?;
        Ok((made, delegation.filter(Claim::was_empty)))
    }

    async fn hold(self: Arc<Self>, delegation: Arc<Claim>) {
        self.delegations.release_when_wanted_or_idle(&delegation).await;
        // Each file that the masters don't know yet keeps the delegation alive, so create these files at the masters.
        self.files.announce_new_files(Some(delegation.directory())).await;
    }

    async fn initial_attributes(
        &self,
        directory: EntryId,
        wanted: &NewEntry,
    ) -> KernelResult<AttributeUpdate> {
        let known = self.directories.lock().peek(&directory).copied();
        let parent = match known {
            Some(known) => known,
            None => self.remember_directory(&self.attributes(directory, false).await?.entry),
        };
        let mode =
            if self.adds_group_write { with_group_write(wanted.mode, parent.mode) } else { wanted.mode };
        let is_directory = wanted.kind == FileType::Directory;
        let set_gid = if is_directory && parent.group.is_some() { SET_GID } else { 0 };
        let uid = self.view.users.apply(wanted.owner.uid);
        let gid = self.view.groups.apply(wanted.owner.gid);
        let owner = self.rights.owner_of_new(Owner { uid, gid, ..wanted.owner });
        Ok(AttributeUpdate {
            mode: Some(mode & MODE | set_gid),
            owner: Some(owner.uid),
            group: Some(parent.group.unwrap_or(owner.gid)),
            ..AttributeUpdate::default()
        })
    }

    /// Creates an entry. `target` is the target of a symbolic link.
    pub(crate) async fn make(
        self: &Arc<Self>,
        at: (EntryId, &OsStr),
        wanted: &NewEntry,
        target: Option<&OsStr>,
    ) -> KernelResult<KernelEntry> {
        self.make_entry(at, wanted, target).await.map(|made| self.report_to_kernel_entry(made))
    }

    async fn make_entry(
        self: &Arc<Self>,
        (directory, new_name): (EntryId, &OsStr),
        wanted: &NewEntry,
        target: Option<&OsStr>,
    ) -> KernelResult<AttributeReport> {
        let update = self.initial_attributes(directory, wanted).await?;
        let at = (directory, utf8_name(new_name)?);
        self.files.announce_name(at).await;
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
        let (asked, changes) = (Instant::now(), update.to_changes(update.mode));
        let made = if wanted.kind == FileType::Directory && self.delegations.expects_files(asked) {
            self.make_and_claim(at, &changes).await
        } else {
            self.fs.make(at, new.changes(changes)).await.map(|entry| (entry, None))
        };
        match made {
            Ok((entry, delegation)) => {
                self.directory_cache().record_creation(at, &entry, asked);
                self.files.shared.names.insert(entry.id, at);
                self.kernel_names.record_made(at, &entry);
                if entry.is_directory() {
                    self.delegations.record_new_directory(entry.id, Instant::now());
                }
                if let Some(delegation) = delegation.map(Arc::new) {
                    let delegated = Instant::now();
                    self.directory_cache().record_empty_delegation(entry.id, asked, delegated);
                    self.delegations.insert(&delegation, delegated);
                    tokio::spawn(self.clone().hold(delegation));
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
        let at = (directory, utf8_name(new_name)?);
        let linked = self.fs.hard_link(id, at).await;
        self.directory_cache().record_name_change(at, linked.is_ok().then_some(id));
        self.directory_cache().record_change(id);
        match linked {
            Ok(entry) => {
                self.kernel_names.record_made(at, &entry);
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
}

/// Adds the right only where the group could replace the entry anyway. Private and read-only entries stay so: ssh and
/// PostgreSQL refuse keys and directories that a group may write.
fn with_group_write(mode: u32, parent_mode: u32) -> u32 {
    let is_shared = parent_mode & (SET_GID | GROUP_WRITE | STICKY) == SET_GID | GROUP_WRITE;
    if is_shared && mode & PUBLIC == PUBLIC { mode | GROUP_WRITE } else { mode }
}

#[cfg(test)]
mod tests {
    use super::with_group_write;

    #[test]
    fn group_write_spares_private_and_read_only_entries() {
        let modes = [0o644, 0o755, 0o750, 0o600, 0o700, 0o444].map(|mode| with_group_write(mode, 0o2775));
        assert_eq!(modes, [0o664, 0o775, 0o750, 0o600, 0o700, 0o444]);
    }

    #[test]
    fn group_write_needs_a_shared_directory() {
        assert_eq!([0o777, 0o2755, 0o3777].map(|parent| with_group_write(0o644, parent)), [0o644; 3]);
    }
}
