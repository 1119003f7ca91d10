//! Decides which attributes a copy gets, and reports those that it can't get.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use anyhow::Result;
use gfs_client::fs::{self, Attributes, EntryId, ErrorKind, Gfs, UserKind, Versioning};
use gfs_gateway::settings;
use rustix::process::{getegid, geteuid, getgroups};

use super::Run;
use crate::copy::preserve::SET_ID;
use crate::copy::tree::Entry;
use crate::copy::xattrs::ExtendedAttributes;
use crate::exit::print_to_stderr;

/// Prefix of the extended attributes with the ETag, headers and tags of an S3 object.
const OBJECT_PREFIX: &str = "trusted.gfs.s3";

/// A user of the target who can't give files to others.
pub(super) struct PlainUser {
    uid: u32,
    groups: Vec<u32>,
}

impl PlainUser {
    pub(super) async fn of_target(fs: Option<&Gfs>) -> Result<Option<Self>> {
        let Some(fs) = fs else {
            let groups = getgroups()?.into_iter().chain([getegid()]).map(|group| group.as_raw()).collect();
            return Ok((!geteuid().is_root()).then_some(Self { uid: geteuid().as_raw(), groups }));
        };
        let user = fs
            .identity()
            .await?
            .user
            .filter(|user| matches!(user.kind, UserKind::User | UserKind::Host) && !user.root);
        Ok(user.map(|user| Self { uid: user.uid, groups: [user.groups, vec![user.gid]].concat() }))
    }
}

/// The directories that have a policy or other settings of S3. Only the report needs them, so a failure stops no copy.
pub(super) async fn find_buckets_with_settings(source: Option<&Gfs>) -> BTreeSet<EntryId> {
    let Some(fs) = source else { return BTreeSet::new() };
    let found = Box::pin(settings::bucket_ids(fs)).await;
    if let Err(error) = &found
        && !matches!(error.kind(), ErrorKind::PermissionDenied)
    {
        print_to_stderr(&format!("gfs: can't report the settings of buckets, which are not copied: {error}"));
    }
    found.unwrap_or_default().into_iter().collect()
}

/// Whether the target forbids a change of attributes or a hard link, so that only a new copy can help.
pub(super) fn is_refusal(error: &anyhow::Error) -> bool {
    use io::ErrorKind::{CrossesDevices, PermissionDenied, TooManyLinks, Unsupported};
    let (remote, local) =
        (error.downcast_ref().map(fs::Error::kind), error.downcast_ref().map(io::Error::kind));
    matches!(remote, Some(ErrorKind::PermissionDenied | ErrorKind::Protected | ErrorKind::CrossesVolumes))
        || matches!(local, Some(PermissionDenied | CrossesDevices | TooManyLinks | Unsupported))
}

/// The first wanted attribute that a copy lacks, apart from extended ones.
pub(super) fn first_difference(copy: &Attributes, wanted: &Attributes) -> Option<&'static str> {
    if wanted.owner.or(copy.owner) != copy.owner || wanted.group.or(copy.group) != copy.group {
        Some("owner_or_group")
    } else if copy.mode != wanted.mode && !wanted.is_symlink() {
        Some("mode")
    } else {
        (copy.modified != wanted.modified).then_some("exact_time")
    }
}

fn loss_of_xattr(name: &str) -> Option<&'static str> {
    Some(match name {
        // They only describe the content.
        OBJECT_PREFIX | "trusted.gfs.s3.parts" | "trusted.gfs.s3.directory" => return None,
        "trusted.gfs.bucket.policy" => "bucket_policy",
        _ if name.starts_with("trusted.gfs.bucket.") => "bucket_settings",
        _ if name.starts_with(OBJECT_PREFIX) => "s3_headers_or_tags",
        _ if name.starts_with("system.") && name.contains("acl") => "acl",
        _ => "extended_attributes",
    })
}

impl Run {
    fn is_copied_xattr(&self, name: &str) -> bool {
        name.starts_with("user.") || (self.is_between_clusters && name.starts_with(OBJECT_PREFIX))
    }

    pub(super) async fn read_copied_xattrs(&self, entry: &Entry) -> Result<ExtendedAttributes> {
        let mut xattrs = entry.read_xattrs().await?;
        xattrs.retain(|name, _| self.is_copied_xattr(name));
        Ok(xattrs)
    }

    pub(super) fn attributes_for_copy(
        &self,
        source: &Attributes,
        extended: ExtendedAttributes,
    ) -> Box<Attributes> {
        let mut wanted = Box::new(source.clone());
        (wanted.extended, wanted.accessed) = (extended, None);
        wanted.extended.retain(|name, _| self.is_copied_xattr(name));
        if let Some(user) = &self.plain_user {
            wanted.owner = source.owner.filter(|owner| *owner == user.uid);
            wanted.group = source.group.filter(|group| user.groups.contains(group));
        }
        // A program must not come to run with the rights of the user who copies it.
        if !wanted.is_directory() && (wanted.owner.is_none() || wanted.group.is_none()) {
            wanted.mode &= !SET_ID;
        }
        wanted
    }

    /// Returns the attributes for a copy, and reports what else the source has.
    pub(super) async fn inspect_source(&self, path: &Path, entry: &Entry) -> Result<Box<Attributes>> {
        let (source, xattrs) = (&entry.attributes, entry.read_xattrs().await?);
        let mut losses: Vec<_> = xattrs
            .iter()
            // An empty attribute of the gateway holds nothing.
            .filter(|(name, value)| {
                !(self.is_copied_xattr(name) || (value.is_empty() && name.starts_with("trusted.gfs.")))
            })
            .filter_map(|(name, _)| loss_of_xattr(name))
            .collect();
        let wanted = self.attributes_for_copy(source, xattrs);
        losses.extend(first_difference(&wanted, source));
        losses.extend((source.retention.is_some() || source.legal_hold == Some(true)).then_some("retention"));
        losses.extend(source.trash.is_some().then_some("trash_time"));
        if let Some(fs) = entry.parent.cluster().filter(|_| entry.is_directory()) {
            let usage = fs.own_usage(source.id).await?;
            losses.extend(usage.entries_max.or(usage.bytes_max).is_some().then_some("quota"));
            losses.extend((usage.versioning != Versioning::Off).then_some("versions"));
            losses.extend(usage.object_lock.is_some().then_some("object_lock"));
            losses.extend(source.replication.is_some().then_some("replication"));
            losses.extend(source.coding.is_some().then_some("erasure_code"));
            losses.extend(source.is_volume_top().then_some("metadata_volume"));
            if self.buckets_with_settings.contains(&source.id) {
                let names = Box::pin(settings::stored_names(fs, source.id)).await?;
                losses.extend(names.iter().map(String::as_str).filter_map(loss_of_xattr));
            }
        }
        losses.sort_unstable();
        losses.dedup();
        for what in losses {
            self.report.record_loss(what, path);
        }
        Ok(wanted)
    }

    /// Reports what the target has silently left out of a change.
    pub(super) fn inspect_copy(&self, path: &Path, copy: &Entry, wanted: &Attributes) {
        if let Some(what) = first_difference(&copy.attributes, wanted) {
            self.report.record_loss(what, path);
        }
        if copy.parent.cluster().is_none() && copy.attributes.extended != wanted.extended {
            self.report.record_loss("extended_attributes", path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_control_lists_are_reported_by_name() {
        for name in ["system.posix_acl_access", "system.posix_acl_default", "system.nfs4_acl"] {
            assert_eq!(loss_of_xattr(name), Some("acl"));
        }
        assert_eq!(loss_of_xattr("security.capability"), Some("extended_attributes"));
    }
}
