//! Removes versions, and adds delete markers to keys without an object.

use gfs_client::fs::{VersionId, VersionRule};
use s3s::S3Result;
use s3s::dto::ETagCondition;

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{failed_with, no_such_version, precondition_failed, to_s3_error};
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{DIRECTORY, DirectoryKind, encode_record, etag_of};
use crate::operations::versions::open::is_missing;
use crate::storage::object_store::etag_matches;

/// What a request wants to delete.
pub(crate) struct Deletion<'a> {
    pub(crate) address: &'a ObjectAddress,
    pub(crate) version: Option<VersionId>,
    pub(crate) condition: Option<&'a ETagCondition>,
    /// Whether the request asks to bypass a governance retention.
    pub(crate) wants_bypass: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deleted {
    /// Whether an entry was removed, so that its directories may be empty.
    pub(crate) has_removed: bool,
    /// The delete marker that was added or removed.
    pub(crate) marker: Option<VersionId>,
}

impl Gateway {
    /// In a bucket with versions, S3 adds a marker even if the key has no object.
    pub(crate) async fn mark_missing_object(&self, address: &ObjectAddress) -> S3Result<Option<VersionId>> {
        if !address.can_exist() {
            return Ok(None);
        }
        match async { self.store.fs.mark_deleted(self.store.at(&address.path()).await?).await }.await {
            Err(error) if is_missing(&error) || failed_with!(error, HoldsVolume) => Ok(None),
            marked => marked.map(Some).map_err(to_s3_error),
        }
    }

    /// In S3 it is no error to remove a version that is gone.
    pub(crate) async fn remove_version(
        &self,
        context: &RequestContext,
        deletion: &Deletion<'_>,
        id: VersionId,
    ) -> S3Result<Deleted> {
        let address = deletion.address;
        // Guard version_removal: a stolen key of an application must not destroy the history.
        context.check_may_remove_version(&address.key)?;
        if address.is_directory() || !address.can_exist() {
            return Ok(Deleted::default());
        }
        let mut marker = matches!(id, VersionId::Marker(_)).then_some(id);
        let mut target = id;
        if id == VersionId::Null || deletion.condition.is_some() || self.store.has_limits() {
            let Some(found) = self.find_version(address, Some(id)).await? else {
                return Ok(Deleted::default());
            };
            marker = found.is_marker().then_some(id);
            let is_met =
                |wanted| found.file.as_ref().is_some_and(|file| etag_matches(wanted, &etag_of(file)));
            if !deletion.condition.is_none_or(is_met) {
                return Err(precondition_failed());
            }
            // Another file may become the version `null` meanwhile.
            target = found.file.map_or(id, |file| VersionId::File(file.id));
        }
        let mut remove = self.store.fs.remove_version(address.path(), target);
        remove = remove.extended_for_directories(DIRECTORY, encode_record(&DirectoryKind::Implied));
        if deletion.wants_bypass && context.may_bypass_governance(&address.key) {
            remove = remove.bypass_governance();
        }
        match remove.await {
            Ok(()) => Ok(Deleted { has_removed: true, marker }),
            Err(error) if error.version_rule() == Some(VersionRule::NoVersions) => Err(no_such_version()),
            Err(error) if error.version_rule() == Some(VersionRule::NoSuchVersion) => Ok(Deleted::default()),
            Err(error) if failed_with!(error, NotFound) => Ok(Deleted::default()),
            Err(error) => Err(to_s3_error(error)),
        }
    }
}
