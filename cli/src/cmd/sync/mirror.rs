//! The policy that makes a tree like another one: what a copy gets, when it is current, and what it can't get.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use gfs_client::fs::{Attributes, EntryId, ErrorKind, Gfs, Versioning};
use gfs_gateway::settings;
use gfs_proto::versions::UPLOADS_DIRECTORY;

use super::report::Report;
use crate::copy::Run;
use crate::copy::meter::Meter;
use crate::copy::policy::{Action, DirectoryPlan, Overwriting, Pair, Place, Policy, Settings, Verdict};
use crate::copy::tree::wanted::{TargetUser, Wanted, are_within};
use crate::copy::tree::{Directory, Entry, ExtendedAttributes};
use crate::exit::print_to_stderr;

/// Prefix of the extended attributes with the ETag, headers and tags of an S3 object.
const OBJECT_PREFIX: &str = "trusted.gfs.s3";
/// The directory in the root of a cluster that has its S3 keys and webhooks.
const SYSTEM_DIRECTORY: &str = ".gfs";
/// Enough for about 500,000 files with several names.
const HARD_LINK_BYTES_MAX: usize = 100 << 20;

/// What a command decides differently from `gfs sync`.
pub(crate) trait Variant: Send + Sync {
    /// Whether two files with the same length and time are equal. If not, their bytes are compared.
    fn are_known_equal(&self, _source: &Attributes, _copy: &Attributes) -> bool {
        true
    }

    /// Whether an extended attribute is copied, beside those of users and S3 objects.
    fn copies_xattr(&self, _name: &str) -> bool {
        false
    }

    /// Adds extended attributes of the command's own. They must be among those that are copied.
    fn add_xattrs(&self, _source: &Attributes, _extended: &mut ExtendedAttributes) {}

    /// Whether the command carries this over by itself, or says once that it doesn't.
    fn takes_care_of(&self, _place: &Place, _loss: &str) -> bool {
        false
    }

    /// Whether the user is told when the owner or mode of the target directory changes.
    fn announces_rights_of_top(&self) -> bool {
        true
    }
}

pub(crate) struct Mirror {
    pub(crate) report: Report,
    variant: Box<dyn Variant>,
    meter: Meter,
    user: TargetUser,
    is_between_clusters: bool,
    has_cluster_root: bool,
    buckets_with_settings: BTreeSet<EntryId>,
    /// Whether the bytes of files with the same length are compared, whatever their times are.
    pub(super) compares_content: bool,
    pub(super) time_window: Duration,
    /// Whether the root of a cluster gets the owner and mode of the source.
    pub(super) changes_root: bool,
}

fn is_cluster_root(entry: &Entry) -> bool {
    entry.parent.cluster().is_some() && entry.attributes.id == EntryId::ROOT
}

/// The directories that have a policy or other settings of S3. Only the report needs them, so a failure stops no copy.
async fn find_buckets_with_settings(source: Option<&Gfs>) -> BTreeSet<EntryId> {
    let Some(fs) = source else { return BTreeSet::new() };
    let found = Box::pin(settings::bucket_ids(fs)).await;
    if let Err(error) = &found
        && !matches!(error.kind(), ErrorKind::PermissionDenied)
    {
        print_to_stderr(&format!("gfs: can't report the settings of buckets, which are not copied: {error}"));
    }
    found.unwrap_or_default().into_iter().collect()
}

fn loss_of_xattr(name: &str) -> Option<&'static str> {
    Some(match name {
        // They only describe the content.
        OBJECT_PREFIX | "trusted.gfs.s3.parts" | "trusted.gfs.s3.directory" => return None,
        "trusted.gfs.bucket.policy" => "bucket_policy",
        _ if name.starts_with("trusted.gfs.standby.") => return None,
        _ if name.starts_with("trusted.gfs.bucket.") => "bucket_settings",
        _ if name.starts_with(OBJECT_PREFIX) => "s3_headers_or_tags",
        _ if name.starts_with("system.") && name.contains("acl") => "acl",
        _ => "extended_attributes",
    })
}

impl Mirror {
    pub(crate) async fn new(
        top: &Pair,
        variant: Box<dyn Variant>,
        report: Report,
        bytes_per_second: Option<u64>,
    ) -> Result<Self> {
        let (source, target) =
            (top.source.parent.cluster(), top.directory.as_ref().and_then(Directory::cluster));
        let user = match target {
            Some(fs) => TargetUser::of_cluster(fs).await?,
            None => TargetUser::local()?,
        };
        let system = OsStr::new(SYSTEM_DIRECTORY);
        if is_cluster_root(&top.source)
            && top.source.parent.look_up(system).await.is_ok_and(|found| found.is_some())
        {
            report.record_loss("s3_keys_and_webhooks", Path::new(system));
        }
        Ok(Self {
            meter: Meter::new(&report.bar, bytes_per_second.and_then(NonZeroU64::new), report.stop.clone()),
            report,
            user,
            is_between_clusters: source.is_some() && target.is_some(),
            has_cluster_root: is_cluster_root(&top.source)
                || top.present.as_ref().is_some_and(is_cluster_root),
            buckets_with_settings: find_buckets_with_settings(
                source.filter(|_| !variant.takes_care_of(&top.place, "bucket_policy")),
            )
            .await,
            variant,
            compares_content: false,
            time_window: Duration::ZERO,
            changes_root: false,
        })
    }

    /// The settings of the engine that belong to this policy.
    pub(crate) fn settings(&self, jobs: u16) -> Settings {
        Settings {
            jobs,
            overwriting: Overwriting::Mirroring,
            preserves_rights: true,
            is_plain_user: self.user.is_plain(),
            hard_link_bytes_max: HARD_LINK_BYTES_MAX,
            time_window: self.time_window,
            keeps_padding: true,
            ..Settings::default()
        }
    }

    fn is_copied_xattr(&self, name: &str) -> bool {
        name.starts_with("user.")
            || (self.is_between_clusters && name.starts_with(OBJECT_PREFIX))
            || self.variant.copies_xattr(name)
    }

    /// Returns the attributes for a copy, and reports what else the source has.
    async fn inspect_source(&self, pair: &Pair) -> Result<Wanted> {
        let (source, mut extended) = (&pair.source.attributes, pair.source.read_xattrs().await?);
        let mut losses: Vec<_> = extended
            .iter()
            // An empty attribute of the gateway holds nothing.
            .filter(|(name, value)| {
                !(self.is_copied_xattr(name) || (value.is_empty() && name.starts_with("trusted.gfs.")))
            })
            .filter_map(|(name, _)| loss_of_xattr(name))
            .collect();
        extended.retain(|name, _| self.is_copied_xattr(name));
        self.variant.add_xattrs(source, &mut extended);
        let wanted = Wanted { extended, accessed: None, ..self.user.preserving(&pair.source) };
        let is_lost = |original: Option<u32>, kept| original.is_some() && original != kept;
        losses.extend(
            (is_lost(source.owner, wanted.owner) || is_lost(source.group, wanted.group))
                .then_some("owner_or_group"),
        );
        losses.extend(
            (source.is_file() && losses.is_empty() && wanted.mode != Some(source.mode)).then_some("mode"),
        );
        losses.extend((source.retention.is_some() || source.legal_hold == Some(true)).then_some("retention"));
        losses.extend(source.trash.is_some().then_some("trash_time"));
        if let Some(fs) = pair.source.parent.cluster().filter(|_| source.is_directory()) {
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
        losses.into_iter().for_each(|what| self.record_loss(&pair.place, what));
        Ok(wanted)
    }

    async fn changes_for_existing(&self, wanted: Wanted, present: &Entry) -> Result<Wanted> {
        let mut xattrs = present.read_xattrs().await?;
        xattrs.retain(|name, _| self.is_copied_xattr(name));
        Ok(self.user.for_existing(wanted, &present.attributes).replacing_extended(&xattrs))
    }

    async fn has_same_content(&self, run: &Run, pair: &Pair, present: &Entry) -> Result<bool> {
        let (ours, theirs) = (&pair.source.attributes, &present.attributes);
        if !ours.is_file() || !theirs.is_file() {
            return Ok(present.is_same_special_as(&pair.source));
        }
        // The masters learn of a write a little later.
        let is_exact = ours.settled && theirs.settled && ours.length.and(theirs.length).is_some();
        let has_time = are_within(ours.modified, theirs.modified, self.time_window);
        if (is_exact && ours.length != theirs.length) || (!self.compares_content && !has_time) {
            return Ok(false);
        }
        if is_exact && !self.compares_content && self.variant.are_known_equal(ours, theirs) {
            return Ok(true);
        }
        run.has_equal_content(pair, present).await
    }

    /// Says what happens to the rights of the directory that the user has named. Returns whether they change.
    fn announce_rights_of_top(&self, present: &Entry, last: &Wanted) -> bool {
        let differing = last.missing_in(&present.attributes, Duration::MAX);
        if is_cluster_root(present) && !self.changes_root {
            differing.iter().for_each(|what| self.report.record_loss(what, Path::new("")));
            if !differing.is_empty() {
                self.report.note("the root of the cluster keeps its owner and mode; --change-root gives it those of the source");
            }
            return false;
        }
        if !differing.is_empty() && self.variant.announces_rights_of_top() {
            let old = &present.attributes;
            let (owner, group) = (old.owner.unwrap_or(0), old.group.unwrap_or(0));
            let new = format!(
                "{}:{} {:o}",
                last.owner.unwrap_or(owner),
                last.group.unwrap_or(group),
                last.mode.unwrap_or(old.mode)
            );
            self.report.note(&format!("the target itself gets the owner and mode of the source: {new} instead of {owner}:{group} {:o}", old.mode));
        }
        true
    }
}

#[async_trait]
impl Policy for Mirror {
    fn ignores(&self, path: &Path) -> bool {
        path.ends_with(UPLOADS_DIRECTORY) || (self.has_cluster_root && path == Path::new(SYSTEM_DIRECTORY))
    }

    fn overlooks(&self, source: &Entry) -> bool {
        source.is_unfinished()
    }

    async fn plan_directory(&self, pair: &Pair, is_new: bool) -> Result<DirectoryPlan> {
        let mut last = self.inspect_source(pair).await?;
        if let Some(present) = &pair.present {
            last = self.changes_for_existing(last, present).await?;
            if pair.place.is_top() && !is_new && !self.announce_rights_of_top(present, &last) {
                (last.mode, last.owner, last.group) = (None, None, None);
            }
        }
        Ok(DirectoryPlan { last, lists_target: true })
    }

    async fn new_entry(&self, pair: &Pair) -> Result<Wanted> {
        self.inspect_source(pair).await
    }

    async fn compare(&self, run: &Run, pair: &Pair, present: &Entry, new: &Wanted) -> Result<Verdict> {
        if !self.has_same_content(run, pair, present).await? {
            return Ok(Verdict::Replace);
        }
        let update = self.changes_for_existing(new.clone(), present).await?;
        Ok(if update.is_met_by(&present.attributes, self.time_window) {
            Verdict::Keep
        } else {
            Verdict::Update(update.into())
        })
    }

    fn meter(&self, _: &Pair, _: u64) -> Meter {
        self.meter.clone()
    }

    fn record(&self, place: &Place, action: Action) {
        self.report.record(action, &place.path);
    }

    fn record_loss(&self, place: &Place, what: &'static str) {
        if !self.variant.takes_care_of(place, what) {
            self.report.record_loss(what, &place.path);
        }
    }

    fn record_concurrent_change(&self, place: &Place) {
        self.report.record_concurrent_change(&place.path);
    }

    fn expects_changes(&self) -> bool {
        true
    }

    async fn record_failure(&self, place: &Place, error: anyhow::Error) {
        self.report.record_failure(&place.path, &error);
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
