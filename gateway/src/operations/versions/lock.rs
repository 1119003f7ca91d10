//! The retention and the legal hold of objects.

use std::time::SystemTime;

use gfs_client::fs::{ObjectLock, Retain, Retention, RetentionMode, VersionId};
use s3s::dto::{
    GetObjectLegalHoldInput, GetObjectRetentionInput, ObjectLockLegalHold, ObjectLockRetention,
    PutObjectLegalHoldInput, PutObjectRetentionInput,
};
use s3s::{S3Error, S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{bucket_has_no_lock, to_no_such_key_or_s3_error};
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::versions::{
    NewLock, directory_has_no_lock, legal_hold_name, mode_name, parse_legal_hold, parse_mode, to_system_time,
};
use crate::operations::get_object::Object;

impl Gateway {
    /// The lock that the headers of a request ask for. Fails before content is sent; the masters check it again.
    pub(crate) async fn new_lock_for(
        &self,
        context: &RequestContext,
        address: &ObjectAddress,
    ) -> S3Result<NewLock> {
        let lock = NewLock::from_request(&context.headers);
        if lock.as_ref().is_ok_and(NewLock::is_none) {
            return lock;
        }
        let Some(allowed) = Box::pin(self.versions_of_bucket(&address.bucket)).await?.lock else {
            let name = context.headers.keys().find(|name| name.as_str().starts_with("x-amz-object-lock-"));
            return Err(s3_error!(
                InvalidRequest,
                "Bucket is missing Object Lock Configuration: leave out {}, or create a bucket with \
                 x-amz-bucket-object-lock-enabled",
                name.map_or("the lock", |name| name.as_str())
            ));
        };
        let lock = lock?;
        if address.is_directory() {
            return Err(directory_has_no_lock());
        }
        lock.retention().map_or(Ok(()), |retention| check_date(retention, allowed))?;
        Ok(lock)
    }

    async fn open_in_locked_bucket(&self, address: &ObjectAddress, id: Option<&str>) -> S3Result<Object> {
        self.versions_of_bucket(&address.bucket).await?.lock.ok_or_else(bucket_has_no_lock)?;
        self.open_version(address, id).await
    }

    /// Begins a change of the lock of a version.
    async fn retain(&self, address: &ObjectAddress, id: Option<&str>) -> S3Result<Retain> {
        let file = self.open_in_locked_bucket(address, id).await?.attributes;
        if file.is_directory() {
            return Err(directory_has_no_lock());
        }
        Ok(self.store.fs.retain(address.path()).version(VersionId::File(file.id)))
    }

    pub(crate) async fn get_retention(
        &self,
        input: GetObjectRetentionInput,
    ) -> S3Result<ObjectLockRetention> {
        let address = self.store.root.address_of(&input.bucket, &input.key);
        let object = self.open_in_locked_bucket(&address, input.version_id.as_deref()).await?;
        let retention = object.attributes.retention.ok_or_else(object_has_no_lock)?;
        Ok(ObjectLockRetention {
            mode: Some(mode_name(retention.mode).to_owned().into()),
            retain_until_date: Some(retention.until.into()),
        })
    }

    pub(crate) async fn put_retention(
        &self,
        context: &RequestContext,
        input: PutObjectRetentionInput,
    ) -> S3Result<()> {
        let sent = input.retention.unwrap_or_default();
        let retention = match (sent.mode.map(|mode| parse_mode(mode.as_str())), sent.retain_until_date) {
            (None, None) => None,
            (Some(Some(mode)), Some(until)) => Some(Retention::new(mode, to_system_time(until))),
            _ => {
                return Err(s3_error!(
                    MalformedXML,
                    "a retention must have a RetainUntilDate, and the Mode GOVERNANCE or COMPLIANCE"
                ));
            }
        };
        let address = self.store.root.address_of(&input.bucket, &input.key);
        let mut retain = self.retain(&address, input.version_id.as_deref()).await?.retention(retention);
        if input.bypass_governance_retention == Some(true) && context.may_bypass_governance(&input.key) {
            retain = retain.bypass_governance();
        }
        retain.await.map(drop).map_err(to_no_such_key_or_s3_error)
    }

    pub(crate) async fn get_legal_hold(
        &self,
        input: GetObjectLegalHoldInput,
    ) -> S3Result<ObjectLockLegalHold> {
        let address = self.store.root.address_of(&input.bucket, &input.key);
        let object = self.open_in_locked_bucket(&address, input.version_id.as_deref()).await?;
        let is_on = object.attributes.legal_hold.ok_or_else(object_has_no_lock)?;
        Ok(ObjectLockLegalHold { status: Some(legal_hold_name(is_on).to_owned().into()) })
    }

    pub(crate) async fn put_legal_hold(&self, input: PutObjectLegalHoldInput) -> S3Result<()> {
        let is_on = input.legal_hold.and_then(|hold| parse_legal_hold(hold.status?.as_str()));
        let is_on = is_on.ok_or_else(|| s3_error!(MalformedXML, "Status must be ON or OFF"))?;
        let address = self.store.root.address_of(&input.bucket, &input.key);
        let retain = self.retain(&address, input.version_id.as_deref()).await?;
        retain.legal_hold(is_on).await.map(drop).map_err(to_no_such_key_or_s3_error)
    }
}

fn check_date(retention: Retention, allowed: ObjectLock) -> S3Result<()> {
    let Ok(period) = retention.until.duration_since(SystemTime::now()) else {
        return Err(s3_error!(InvalidArgument, "The retain until date must be in the future"));
    };
    match allowed.longest.filter(|_| retention.mode == RetentionMode::Compliance) {
        Some(longest) if period > longest => Err(s3_error!(
            InvalidArgument,
            "a COMPLIANCE retention in this bucket can last at most {} days: an administrator can raise this limit with `gfs set /BUCKET longest-retention=TIME`",
            longest.as_secs() / 86_400
        )),
        _ => Ok(()),
    }
}

fn object_has_no_lock() -> S3Error {
    s3_error!(NoSuchObjectLockConfiguration, "The specified object does not have a ObjectLock configuration")
}
