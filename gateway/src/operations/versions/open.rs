//! Opens a version of an object, and reports delete markers.

use gfs_client::fs::{Error, FileVersion, VersionId, VersionRule, Versioning};
use hyper::HeaderMap;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, LAST_MODIFIED};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use crate::auth::request_context::Gateway;
use crate::error::{failed_with, no_such_key, no_such_version, to_s3_error};
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{CONTENT, HEADERS, TAGS};
use crate::mapping::symlinks::select_symlinks;
use crate::mapping::versions::parse_version_id;
use crate::operations::get_object::Object;
use crate::operations::versions::old_versions::visible_old_versions;

/// How many times a version is looked up if other clients keep making it current or old.
const LOOKUPS_MAX: u32 = 16;

impl Gateway {
    /// Opens the version that a request names, or else the current object.
    pub(crate) async fn open_version(&self, address: &ObjectAddress, id: Option<&str>) -> S3Result<Object> {
        match parse_version_id(id)? {
            None => self.open_object(address).await,
            Some(id) => Box::pin(self.open_named_version(address, id)).await,
        }
    }

    async fn open_named_version(&self, address: &ObjectAddress, id: VersionId) -> S3Result<Object> {
        // Guard only_current_version: open it by its key, so that no race can give an old version.
        if let Some(action) = self.missing_version_action {
            return match self.open_object(address).await {
                Ok(object) if object.attributes.version_id == id => {
                    Ok(Object { version: Some(id.to_string()), ..object })
                }
                Err(error) if *error.code() != S3ErrorCode::NoSuchKey => Err(error),
                Ok(_) | Err(_) => Err(s3_error!(
                    AccessDenied,
                    "the requested version is not the current version: to access older versions, the policy must allow {action}"
                )),
            };
        }
        let mut missing = no_such_version();
        // Directories and links have no versions, but are objects with the id `null`.
        if id == VersionId::Null {
            match self.open_object(address).await {
                Ok(object) if object.attributes.version_id == id => {
                    return Ok(Object { version: Some(id.to_string()), ..object });
                }
                Err(error) if *error.code() == S3ErrorCode::NoSuchKey => missing = no_such_key(),
                Err(error) if *error.code() != S3ErrorCode::AccessDenied => return Err(error),
                Err(denied) => missing = denied,
                Ok(_) => {}
            }
        }
        let Some(version) = self.find_version(address, Some(id)).await? else {
            if let Some(object) = self.open_link_as_version(address, id).await? {
                return Ok(Object { version: Some(id.to_string()), ..object });
            }
            self.store.check_bucket(&address.bucket).await?;
            return Err(missing);
        };
        let Some(attributes) = version.file else {
            let error =
                s3_error!(MethodNotAllowed, "this version is a delete marker: it can only be deleted");
            return Err(with_marker_headers(error, &version));
        };
        self.store.check_readable(&attributes)?;
        let file = self.store.fs.file_from_attributes(&attributes).map_err(to_s3_error)?;
        Ok(Object { version: Some(id.to_string()), ..Object::of_file(file, attributes).await? })
    }

    /// The target of a key that is a symbolic link, if `id` stands for it. A link has no versions, but lists and `HEAD` show it with
    /// the id of its target.
    pub(crate) async fn open_link_as_version(
        &self,
        address: &ObjectAddress,
        id: VersionId,
    ) -> S3Result<Option<Object>> {
        let is_file_key = address.can_exist() && !address.is_directory();
        if !is_file_key || select_symlinks(&self.store.fs, [address.path()].into()).await?.is_empty() {
            return Ok(None);
        }
        let object = self.open_if_visible(address).await?;
        Ok(object.filter(|object| [VersionId::Null, object.attributes.version_id].contains(&id)))
    }

    /// A version of a key, or with `None` the latest one.
    pub(super) async fn find_version(
        &self,
        address: &ObjectAddress,
        id: Option<VersionId>,
    ) -> S3Result<Option<FileVersion>> {
        if address.is_directory() || !address.can_exist() {
            return Ok(None);
        }
        let mut unreached = None;
        for _ in 0..LOOKUPS_MAX {
            let look = self.store.fs.file_version(address.path(), id);
            let version = match look.extended(CONTENT).extended(HEADERS).extended(TAGS).await {
                Err(error) if is_missing(&error) || failed_with!(error, NotUpgraded) => return Ok(None),
                found => found.map_err(to_s3_error)?,
            };
            if !self.store.has_limits() {
                return Ok(Some(version));
            }
            // Guard promoted_version: it is out of reach only if it has not become current or old during the check.
            let place = Some((version.id, version.order, version.old_since));
            if unreached == place {
                return Ok(None);
            }
            match self.is_in_reach(address, &version).await {
                Ok(true) => return Ok(Some(version)),
                Err(error) if !is_missing(&error) => return Err(to_s3_error(error)),
                Ok(false) | Err(_) => unreached = place,
            }
        }
        Err(s3_error!(ServiceUnavailable, "other clients keep changing the versions of this key: try again"))
    }

    /// Whether a policy lets the request reach a version. The lookup by path follows links, and the directories of an old
    /// version may be gone. So this finds the version again, in the bucket's own list.
    async fn is_in_reach(&self, address: &ObjectAddress, version: &FileVersion) -> Result<bool, Error> {
        let store = &self.store;
        // Guard version_behind_link
        if let Some(file) = version.file.as_ref().filter(|file| !file.is_old_version) {
            let found = store.fs.attributes(store.at(&address.path()).await?).await?;
            return Ok(found.id == file.id && !store.is_behind_deny(&address.bucket, &found).await?);
        }
        let list = visible_old_versions(store, &address.bucket).key(&address.key).page_size(1);
        let page = list.after_order(&address.key, version.order.saturating_add(1)).page().await?;
        Ok(page
            .versions
            .first()
            .is_some_and(|listed| listed.id == version.id && listed.order <= version.order))
    }

    /// Why a key has no object: its bucket is missing, a marker has deleted it, or it never had one.
    pub(crate) async fn explain_missing_object(&self, address: &ObjectAddress) -> S3Error {
        let versions = match self.versions_of_bucket(&address.bucket).await {
            Ok(bucket) => bucket.versioning,
            Err(error) => return error,
        };
        if versions != Versioning::Off
            && let Ok(Some(latest)) = Box::pin(self.find_version(address, None)).await
            && latest.is_marker()
        {
            return with_marker_headers(no_such_key(), &latest);
        }
        no_such_key()
    }
}

pub(super) fn is_missing(error: &Error) -> bool {
    failed_with!(error, NotFound | NotADirectory | IsADirectory)
        || matches!(error.version_rule(), Some(VersionRule::NoSuchVersion | VersionRule::NoVersions))
}

fn with_marker_headers(mut error: S3Error, marker: &FileVersion) -> S3Error {
    let is_named = *error.code() == S3ErrorCode::MethodNotAllowed;
    // s3s drops its own headers if an error has any.
    let headers = [
        (CONTENT_TYPE, Some("application/xml".to_owned())),
        (HeaderName::from_static("x-amz-delete-marker"), Some("true".to_owned())),
        (HeaderName::from_static("x-amz-version-id"), Some(marker.id.to_string())),
        (LAST_MODIFIED, is_named.then(|| httpdate::fmt_http_date(marker.modified))),
        (ALLOW, is_named.then(|| "DELETE".to_owned())),
    ];
    let headers =
        headers.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::try_from(text?).ok()?)));
    error.set_headers(headers.collect::<HeaderMap>());
    error
}
