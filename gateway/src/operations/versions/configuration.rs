//! Reads and sets whether a bucket has versions and an object lock.

use std::time::Duration;

use gfs_client::fs::{Attributes, DefaultRetention, EntryId, ObjectLock, Versioning};
use s3s::dto::{
    self, BucketVersioningStatus, GetBucketVersioningOutput, MFADelete, ObjectLockConfiguration,
    ObjectLockEnabled, ObjectLockRule, VersioningConfiguration,
};
use s3s::{S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{custom_error, to_s3_error};
use crate::mapping::versions::{mode_name, parse_mode};

const DAY_SECONDS: u64 = 86_400;
const YEAR_SECONDS: u64 = 365 * DAY_SECONDS;

/// The settings that hold in a bucket: its own, or those of a directory above it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BucketVersions {
    pub(crate) versioning: Versioning,
    pub(crate) lock: Option<ObjectLock>,
}

impl Gateway {
    pub(crate) async fn versions_in(&self, bucket: &Attributes) -> S3Result<BucketVersions> {
        // The root of the cluster can't have versions, and the top of a volume inherits none.
        let parent = bucket.parent.filter(|_| self.store.root.path() != "/" && !bucket.is_volume_top());
        let may_inherit = |parent: &EntryId| {
            bucket.versioning == Versioning::Off && !self.settings.is_without_versions(*parent)
        };
        let Some(parent) = parent.filter(may_inherit) else {
            return Ok(BucketVersions { versioning: bucket.versioning, lock: bucket.object_lock });
        };
        let usage = self.store.own_fs().own_usage(bucket.id).await.map_err(to_s3_error)?;
        if usage.versioning == Versioning::Off {
            self.settings.note_without_versions(parent);
        }
        Ok(BucketVersions { versioning: usage.versioning, lock: usage.object_lock })
    }
    pub(crate) async fn versions_of_bucket(&self, path: &str) -> S3Result<BucketVersions> {
        self.versions_in(&self.store.check_bucket(path).await?).await
    }

    pub(crate) async fn get_versioning(&self, bucket: &str) -> S3Result<GetBucketVersioningOutput> {
        let status = match self.versions_of_bucket(&self.store.root.bucket_path(bucket)).await?.versioning {
            Versioning::Off => None,
            Versioning::On => Some(BucketVersioningStatus::ENABLED),
            Versioning::Suspended => Some(BucketVersioningStatus::SUSPENDED),
        };
        Ok(GetBucketVersioningOutput {
            status: status.map(BucketVersioningStatus::from_static),
            mfa_delete: None,
        })
    }

    pub(crate) async fn put_versioning(&self, bucket: &str, wanted: VersioningConfiguration) -> S3Result<()> {
        if wanted.mfa_delete.is_some_and(|delete| delete.as_str() != MFADelete::DISABLED) {
            return Err(s3_error!(
                NotImplemented,
                "MfaDelete is not supported: leave it out. Even without it, only access keys with the right to manage a bucket can remove its versions"
            ));
        }
        let versioning = match wanted.status.as_ref().map(BucketVersioningStatus::as_str) {
            Some(BucketVersioningStatus::ENABLED) => Versioning::On,
            Some(BucketVersioningStatus::SUSPENDED) => Versioning::Suspended,
            _ => return Err(s3_error!(MalformedXML, "Status must be Enabled or Suspended")),
        };
        let bucket = self.store.check_bucket(&self.store.root.bucket_path(bucket)).await?;
        self.store.fs.set_versioning(bucket.id, versioning).await.map(drop).map_err(to_s3_error)
    }

    pub(crate) async fn get_lock_configuration(&self, bucket: &str) -> S3Result<ObjectLockConfiguration> {
        let Some(lock) = self.versions_of_bucket(&self.store.root.bucket_path(bucket)).await?.lock else {
            return Err(s3_error!(
                ObjectLockConfigurationNotFoundError,
                "Object Lock configuration does not exist for this bucket"
            ));
        };
        Ok(ObjectLockConfiguration {
            object_lock_enabled: Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED)),
            rule: lock.default.map(|default| ObjectLockRule { default_retention: Some(to_s3_form(default)) }),
        })
    }

    pub(crate) async fn put_lock_configuration(
        &self,
        context: &RequestContext,
        bucket: &str,
        wanted: ObjectLockConfiguration,
    ) -> S3Result<()> {
        context.check_may_lock_bucket()?;
        if wanted.object_lock_enabled.is_none_or(|enabled| enabled.as_str() != ObjectLockEnabled::ENABLED) {
            return Err(s3_error!(MalformedXML, "ObjectLockEnabled must be Enabled"));
        }
        let default = wanted.rule.and_then(|rule| rule.default_retention).map(parse_default).transpose()?;
        let bucket = self.store.check_bucket(&self.store.root.bucket_path(bucket)).await?;
        if self.versions_in(&bucket).await?.versioning != Versioning::On {
            return Err(s3_error!(
                InvalidBucketState,
                "an object lock needs versioning: enable versioning first"
            ));
        }
        let lock = ObjectLock::new().with_default(default);
        let set = self.store.fs.set_object_lock(bucket.id, lock).await;
        set.map(drop).map_err(|error| to_s3_error(error.named(&self.store.root.bucket_path(&bucket.name))))
    }
}

fn parse_default(sent: dto::DefaultRetention) -> S3Result<DefaultRetention> {
    let mode = sent.mode.and_then(|mode| parse_mode(mode.as_str()));
    let mode = mode.ok_or_else(|| s3_error!(MalformedXML, "Mode must be GOVERNANCE or COMPLIANCE"))?;
    let positive = |number: i32| {
        u32::try_from(number).ok().filter(|number| *number > 0).ok_or_else(|| {
            let text = "the default retention must be at least one day or year";
            custom_error("InvalidRetentionPeriod", hyper::StatusCode::BAD_REQUEST, text)
        })
    };
    match (sent.days, sent.years) {
        (Some(days), None) => {
            Ok(DefaultRetention::new(mode, Duration::from_secs(u64::from(positive(days)?) * DAY_SECONDS)))
        }
        (None, Some(years)) => Ok(DefaultRetention::years(mode, positive(years)?)),
        _ => Err(s3_error!(MalformedXML, "a default retention must have either Days or Years")),
    }
}

/// `gfs set` also takes periods of hours, which S3 can show only as whole days.
fn to_s3_form(default: DefaultRetention) -> dto::DefaultRetention {
    let count = |unit: u64| i32::try_from(default.period.as_secs().div_ceil(unit)).ok();
    dto::DefaultRetention {
        days: count(DAY_SECONDS).filter(|_| !default.is_in_years),
        years: count(YEAR_SECONDS).filter(|_| default.is_in_years),
        mode: Some(mode_name(default.mode).to_owned().into()),
    }
}
