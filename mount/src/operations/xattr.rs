//! Carries out the kernel's calls for extended attributes.

use std::ffi::OsStr;

use fuser::{Errno, XattrFlags};
use gfs_client::fs::EntryId;
use tokio::time::Instant;

use super::tree::Tree;
use crate::attributes::conversion::utf8_name;
use crate::errno::{
    KernelResult, into_errno, into_errno_of_owner, is_denied, is_not_found, is_too_large, to_errno,
};
use crate::open_files::visible_attributes::AttributeReport;

/// Prefixes of the extended attributes that the mount stores. Others, such as `security.`, are refused: this
/// host's kernel would act on them, but other hosts would not.
const NAMESPACES: [&str; 2] = ["user.", TRUSTED];
const TRUSTED: &str = "trusted.";

impl Tree {
    pub(crate) async fn extended_value(&self, id: EntryId, key: &OsStr) -> KernelResult<Vec<u8>> {
        let key = storable_xattr_name(key)?;
        self.confirm_stand_in(id).await?;
        self.files.announce_file(id).await;
        let value = self.fs.extended_value(id, key).await.map_err(into_errno)?;
        value.map(|value| value.to_vec()).ok_or(Errno::NO_XATTR)
    }
    /// The names of all extended attributes, each with a NUL at its end. Only root sees those of `trusted.`, as with any
    /// file system.
    pub(crate) async fn extended_names(&self, id: EntryId, is_root: bool) -> KernelResult<Vec<u8>> {
        self.files.announce_file(id).await;
        let all = tokio::select! {
            biased;
            all = self.fs.extended(id) => all,
            // `ls -l` asks for the names, and leaves out the mark for ACLs after this error.
            _ = self.stand_in_for(id) => return Err(Errno::ENOTSUP),
        };
        let all = match all {
            // On Linux, listing attribute names needs no permission, so `ls -l` doesn't expect an error.
            Err(error) if is_denied(&error) => return Ok(Vec::new()),
            all => all.map_err(into_errno)?,
        };
        let is_shown = |name: &str| is_root || !name.starts_with(TRUSTED);
        let names = all.keys().filter(|name| storable_xattr_name(OsStr::new(name)).is_ok() && is_shown(name));
        Ok(names.flat_map(|name| name.bytes().chain([0])).collect())
    }
    pub(crate) async fn set_extended(
        &self,
        id: EntryId,
        key: &OsStr,
        value: Vec<u8>,
        flags: XattrFlags,
    ) -> KernelResult<()> {
        let set = self.fs.set_extended(id, storable_xattr_name(key)?, value);
        let set = match (flags.contains(XattrFlags::XATTR_CREATE), flags.contains(XattrFlags::XATTR_REPLACE))
        {
            (false, false) => set,
            (true, false) => set.only_new(),
            (false, true) => set.only_existing(),
            (true, true) => return Err(Errno::EINVAL),
        };
        self.confirm_stand_in(id).await?;
        self.files.announce_file(id).await;
        let asked = Instant::now();
        let set = set.await;
        self.directory_cache().record_change(id);
        match set {
            Ok(entry) => self.finish_change(AttributeReport { entry, asked }).await,
            Err(error) if is_not_found(&error) && self.is_gone(id).await => Err(Errno::ENOENT),
            Err(error) if is_not_found(&error) && flags.contains(XattrFlags::XATTR_REPLACE) => {
                Err(Errno::NO_XATTR)
            }
            Err(error) if is_too_large(&error) => Err(Errno::ENOSPC),
            Err(error) if storable_xattr_name(key)?.starts_with(TRUSTED) => Err(into_errno_of_owner(error)),
            Err(error) => Err(to_errno(&error)),
        }
    }
    pub(crate) async fn remove_extended(&self, id: EntryId, key: &OsStr) -> KernelResult<()> {
        let key = storable_xattr_name(key)?;
        self.confirm_stand_in(id).await?;
        self.files.announce_file(id).await;
        let asked = Instant::now();
        let removed = self.fs.remove_extended(id, key).await;
        self.directory_cache().record_change(id);
        match removed {
            Ok(entry) => self.finish_change(AttributeReport { entry, asked }).await,
            Err(error) if is_not_found(&error) && self.is_gone(id).await => Err(Errno::ENOENT),
            Err(error) if is_not_found(&error) => Err(Errno::NO_XATTR),
            Err(error) => Err(to_errno(&error)),
        }
    }
    async fn finish_change(&self, report: AttributeReport) -> KernelResult<()> {
        self.check_still_named(&report.entry, report.asked)?;
        self.apply_own_change(report).await.map(drop)
    }
}

/// Checks that the cluster stores extended attributes of this name, and returns the name.
fn storable_xattr_name(key: &OsStr) -> KernelResult<&str> {
    let key = utf8_name(key)?;
    let is_stored = NAMESPACES.iter().any(|space| key.starts_with(space));
    if is_stored { Ok(key) } else { Err(Errno::ENOTSUP) }
}
