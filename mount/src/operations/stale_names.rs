//! Answers `ESTALE` to calls that the kernel has made with an outdated name, so that it looks the path up again
//! (see `caches/kernel_names.rs`).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fuser::{Errno, FileAttr};
use gfs_client::fs::{Attributes, Cause, EntryId};
use gfs_proto::volume::Group;
use tokio::time::Instant;

use super::tree::{KernelEntry, Tree, Validity};
use crate::caches::kernel_names::{Caller, Lookup};
use crate::caches::pinned_files::{Hold, try_hold};
use crate::callers::{SystemCall, system_call_of};
use crate::errno::{KernelResult, cause_of_refusal, is_not_found};

/// How often a lookup starts again because the file was replaced before it could be pinned.
const PIN_ATTEMPTS: u32 = 32;

/// No entry has one of this many last ids of its group. They are used in turn, so the two names of a rename get different ones.
const UNUSED_IDS: u64 = 1 << 20;

/// An id that no entry has, of the group that has given out `id`.
fn next_unused_id_in_group_of(id: EntryId) -> EntryId {
    static TURN: AtomicU64 = AtomicU64::new(0);
    let turn = TURN.fetch_add(1, Ordering::Relaxed) % UNUSED_IDS;
    EntryId::from_raw(Group::of_id(id.raw()).ids().end - 1 - turn)
}

fn is_unused_id(id: EntryId) -> bool {
    id.raw() >= Group::of_id(id.raw()).ids().end - UNUSED_IDS
}

impl Tree {
    /// Looks up a name for the kernel.
    pub(crate) async fn look_up(&self, caller: Caller, at: (EntryId, &str)) -> KernelResult<KernelEntry> {
        self.confirm_stand_in(at.0).await?;
        let lookup = self.kernel_names.begin_lookup(caller, at);
        let mut found =
            self.look_up_or_refuse(&lookup).await.inspect_err(|_| self.kernel_names.remove(at))?;
        let valid = self.unless_pinned(found.entry.id, found.validity.name);
        found.validity.name = self.kernel_names.finish_lookup(&lookup, &found.entry, valid);
        if self.kernel_names.has_unused_answer(caller) {
            // Make the kernel send `getattr` for a `stat`. That tells the mount that the retry is over, so the thread's
            // next system call, which may be a rename, is not mistaken for a part of it.
            found.validity.attributes = Duration::ZERO;
        }
        self.files.shared.names.insert(found.entry.id, at);
        Ok(found)
    }
    /// Notes that the kernel learns that a name is missing. Returns how long it may rely on that.
    pub(crate) fn record_missing(&self, at: (EntryId, &str), began: Instant) -> Duration {
        self.kernel_names.record_missing(at, began)
    }
    async fn look_up_or_refuse(&self, lookup: &Lookup<'_>) -> KernelResult<KernelEntry> {
        let Lookup { caller, at, revalidated, began, .. } = *lookup;
        let is_revalidation = revalidated.is_some();
        // A name may be missing only because its directory was replaced. If a miss is likely, ask both at once.
        let is_replaced = || async { !self.is_free(at) && self.is_replaced(at.0, began).await };
        let (found, is_replaced) = if self.directory_cache().entry_with_name(at, began) == Some(None) {
            futures::future::join(self.find_and_pin_if_contended(lookup), is_replaced()).await
        } else {
            let found = self.find_and_pin_if_contended(lookup).await;
            let is_replaced = matches!(found, Err(Errno::ENOENT)) && is_replaced().await;
            (found, is_replaced)
        };
        let is_refused = match &found {
            Err(Errno::ENOENT) if is_replaced => {
                self.kernel_names.mark_outdated(at.0);
                self.is_in_replacement(at, began).await
                    && self.try_refuse_entry(caller, at.0, is_revalidation)
            }
            Err(Errno::ENOENT) => {
                self.kernel_names.end_call(caller);
                false
            }
            // If the kernel had both names of a file, it would report success for a rename from the old one to the new one,
            // without asking the mount (decision 0119).
            Ok(found) if self.kernel_names.has_other_name(lookup, &found.entry) => {
                self.directory_cache().record_change(found.entry.id);
                match system_call_of(caller).await {
                    SystemCall::Other => false,
                    // A directory or a symbolic link may be a step on the way to the renamed entry, and needs its real id.
                    SystemCall::Rename if found.entry.is_file() => return Ok(self.with_unused_id(found)),
                    _ if self.kernel_names.may_be_second_attempt(lookup, &found.entry) => false,
                    _ if self.kernel_names.may_be_target_of_repeated_rename(lookup, &found.entry) => {
                        return Ok(self.with_unused_id(found));
                    }
                    SystemCall::Rename | SystemCall::Unknown => {
                        self.try_refuse_name(caller, at, is_revalidation)
                    }
                }
            }
            Ok(_) | Err(_) => false,
        };
        if is_refused { Err(Errno::ESTALE) } else { found }
    }
    /// Gives a found file an id that no entry has. Unlike `ESTALE`, this costs a rename none of its two attempts.
    ///
    /// In a rename, the kernel then sees two different inodes, and sends the rename, which the masters decide by the names.
    /// Any other call is a first attempt: it gets `ESTALE` when it uses the id, and its retry finds the real file.
    fn with_unused_id(&self, found: &KernelEntry) -> KernelEntry {
        let mut entry = found.entry.clone();
        entry.id = next_unused_id_in_group_of(entry.id);
        let attributes = FileAttr { ino: self.view.inode(entry.id), ..found.attributes };
        KernelEntry { entry, attributes, validity: Validity::both(Duration::ZERO) }
    }
    async fn find_and_pin_if_contended(&self, lookup: &Lookup<'_>) -> KernelResult<KernelEntry> {
        let at = lookup.at;
        if !lookup.is_contended || self.files.shared.unannounced.find(at).is_some() {
            return self.look_up_cached(at.0, at.1).await;
        }
        for _ in 0..PIN_ATTEMPTS {
            let found = self.fetch_named(at).await?;
            if !found.entry.is_file() {
                return Ok(found);
            }
            match try_hold(self.fs.file_by_id(found.entry.id)).await {
                Hold::Held(held) => self.pins.insert(held),
                Hold::Late(_) | Hold::Failed => {}
                Hold::Deleted => continue,
            }
            return Ok(found);
        }
        self.fetch_named(at).await
    }
    fn unless_pinned(&self, id: EntryId, valid: Duration) -> Duration {
        if self.pins.contains(id) { Duration::ZERO } else { valid }
    }

    /// How long the kernel may use the name and the attributes of an entry in a listing.
    pub(crate) fn validity_of_listed(&self, directory: EntryId, shown: &KernelEntry) -> Duration {
        let valid = self.unless_pinned(shown.entry.id, shown.validity.attributes);
        self.kernel_names.validity_of_listed(directory, &shown.entry, valid)
    }
    /// Notes that the kernel gets an entry in a listing.
    pub(crate) fn record_listed(&self, directory: EntryId, shown: &KernelEntry, valid: Duration) {
        self.record_answer(shown);
        self.kernel_names.record_listed(directory, &shown.entry, valid);
    }

    /// Passes on the result of a call on one entry, but refuses the call if the entry has gone.
    pub(crate) fn refuse_if_gone<T>(
        &self,
        caller: Caller,
        id: EntryId,
        result: KernelResult<T>,
    ) -> KernelResult<T> {
        self.kernel_names.record_use(caller);
        match result {
            // An unused id always gets `ESTALE`, even twice in one call: before a `link`, the kernel asks for the file's
            // attributes, and ignores an error there.
            Err(Errno::ENOENT) if self.try_refuse_entry(caller, id, false) || is_unused_id(id) => {
                Err(Errno::ESTALE)
            }
            result => result,
        }
    }
    /// Makes a call that changes names in these directories. Refuses it if one of them turns out to be replaced.
    pub(crate) async fn change_names<T>(
        &self,
        caller: Caller,
        directories: &[EntryId],
        call: impl Future<Output = KernelResult<T>>,
    ) -> KernelResult<T> {
        let began = Instant::now();
        self.kernel_names.record_use(caller);
        for directory in directories {
            if self.kernel_names.is_contended(*directory) {
                self.refuse_if_replaced(caller, *directory, began).await?;
            }
        }
        let result = call.await;
        if matches!(result, Err(Errno::ENOENT)) {
            for directory in directories {
                self.refuse_if_replaced(caller, *directory, began).await?;
            }
        }
        result
    }
    /// Refuses a call that began at this time if the kernel may have reached the entry by an outdated path.
    pub(crate) async fn refuse_if_replaced(
        &self,
        caller: Caller,
        id: EntryId,
        began: Instant,
    ) -> KernelResult<()> {
        let is_refused = self.is_replaced(id, began).await && self.try_refuse_entry(caller, id, false);
        if is_refused { Err(Errno::ESTALE) } else { Ok(()) }
    }
    /// Whether the names by which the kernel may have reached an entry no longer lead to it.
    async fn is_replaced(&self, id: EntryId, began: Instant) -> bool {
        let Some((start, path)) = self.kernel_names.cached_path(id, began) else { return false };
        match self.fs.attributes((start, path.as_str())).await {
            Ok(present) => present.id != id,
            Err(error) => {
                matches!(cause_of_refusal(&error), Some(Cause::NotFound { .. } | Cause::NotADirectory { .. }))
            }
        }
    }
    /// Whether a name exists in the directory that has replaced `directory`.
    async fn is_in_replacement(&self, (directory, name): (EntryId, &str), began: Instant) -> bool {
        let Some((start, path)) = self.kernel_names.cached_path(directory, began) else { return false };
        let path = format!("{path}/{name}");
        self.fs.attributes((start, path.as_str())).await.is_ok()
    }
    /// Whether the masters say that an entry is deleted.
    pub(crate) async fn is_gone(&self, id: EntryId) -> bool {
        self.fs.attributes(id).await.map_or_else(|error| is_not_found(&error), |entry| entry.links == 0)
    }
    /// Fails with `ENOENT` if the entry is deleted, and a call that began at this time may have reached it by its name. The
    /// masters still serve such an entry: from the trash, or because a program has it open.
    pub(crate) fn check_still_named(&self, entry: &Attributes, began: Instant) -> KernelResult<()> {
        let id = entry.id;
        let is_outdated = entry.links == 0
            && !self.pins.contains(id)
            && self.kernel_names.is_named(id, began)
            && !self.files.find(id).is_some_and(|file| file.is_unlinked_here());
        if is_outdated { Err(Errno::ENOENT) } else { Ok(()) }
    }

    /// Prepares to refuse a call because the name of an entry is outdated. Returns false if the call must not be refused.
    pub(crate) fn try_refuse_entry(&self, caller: Caller, id: EntryId, is_revalidation: bool) -> bool {
        self.directory_cache().record_change(id);
        let name = self.kernel_names.name_of(id);
        name.is_some_and(|(directory, name)| {
            self.try_refuse_name(caller, (directory, &name), is_revalidation)
        })
    }
    pub(crate) fn try_refuse_name(&self, caller: Caller, at: (EntryId, &str), is_revalidation: bool) -> bool {
        // The second attempt must not get outdated names from the mount's own cache.
        for directory in self.kernel_names.directories_from(at.0) {
            self.directory_cache().record_change(directory);
        }
        self.kernel_names.try_refuse(caller, at, is_revalidation)
    }
}
