//! The right that each operation needs: its actions in a policy, and what it needs of a key's grants.

use crate::policy::actions::{Action, Actions};

/// What an operation needs of a key's grants, and of the modes if the key has a user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    /// Any right in the bucket.
    Bucket,
    /// Any right in the bucket. The list leaves out what the key may not read.
    List,
    /// As `List`, without a right to any directory.
    ListUploads,
    /// Any right in the bucket. Each key is decided by itself.
    EachKey,
    /// To write the bucket's path.
    WholeBucket,
    Manage,
    /// As `Manage` if the bucket has a policy, else as `Bucket`.
    ReadPolicy,
    Read,
    /// To read the object's path, and to add names to its directory.
    ReadUpload,
    /// To write the object's path, and to add names to its directory.
    Write,
    /// To write the object's path and its file.
    WriteAttributes,
}

impl Need {
    pub(crate) fn is_change(self) -> bool {
        matches!(self, Self::EachKey | Self::WholeBucket | Self::Manage | Self::Write | Self::WriteAttributes)
    }
    pub(crate) fn is_list(self) -> bool {
        matches!(self, Self::List | Self::ListUploads)
    }
}

/// The operations about a bucket or an object. All others are refused, except `ListBuckets`.
const OPERATIONS: &[(&str, Action, Need)] = &[
    ("AbortMultipartUpload", Action::AbortMultipartUpload, Need::Write),
    ("CompleteMultipartUpload", Action::PutObject, Need::Write),
    ("CopyObject", Action::PutObject, Need::Write),
    ("CreateBucket", Action::CreateBucket, Need::WholeBucket),
    ("CreateMultipartUpload", Action::PutObject, Need::Write),
    ("DeleteBucket", Action::DeleteBucket, Need::WholeBucket),
    ("DeleteBucketCors", Action::PutBucketCors, Need::Manage),
    ("DeleteBucketEncryption", Action::PutEncryptionConfiguration, Need::Manage),
    ("DeleteBucketLifecycle", Action::PutLifecycleConfiguration, Need::Manage),
    ("DeleteBucketPolicy", Action::DeleteBucketPolicy, Need::Manage),
    ("DeleteBucketTagging", Action::PutBucketTagging, Need::Manage),
    ("DeleteObject", Action::DeleteObject, Need::Write),
    ("DeleteObjectTagging", Action::DeleteObjectTagging, Need::WriteAttributes),
    ("DeleteObjects", Action::DeleteObject, Need::EachKey),
    ("DeletePublicAccessBlock", Action::PutBucketPublicAccessBlock, Need::Manage),
    ("GetBucketAcl", Action::GetBucketAcl, Need::Bucket),
    ("GetBucketCors", Action::GetBucketCors, Need::Bucket),
    ("GetBucketEncryption", Action::GetEncryptionConfiguration, Need::Bucket),
    ("GetBucketLifecycleConfiguration", Action::GetLifecycleConfiguration, Need::Bucket),
    ("GetBucketLocation", Action::GetBucketLocation, Need::Bucket),
    ("GetBucketNotificationConfiguration", Action::GetBucketNotification, Need::Bucket),
    ("GetBucketPolicy", Action::GetBucketPolicy, Need::ReadPolicy),
    ("GetBucketPolicyStatus", Action::GetBucketPolicyStatus, Need::Bucket),
    ("GetBucketTagging", Action::GetBucketTagging, Need::Bucket),
    ("GetBucketVersioning", Action::GetBucketVersioning, Need::Bucket),
    ("GetObject", Action::GetObject, Need::Read),
    ("GetObjectAcl", Action::GetObjectAcl, Need::Read),
    ("GetObjectAttributes", Action::GetObject, Need::Read),
    ("GetObjectLegalHold", Action::GetObjectLegalHold, Need::Read),
    ("GetObjectLockConfiguration", Action::GetBucketObjectLockConfiguration, Need::Bucket),
    ("GetObjectRetention", Action::GetObjectRetention, Need::Read),
    ("GetObjectTagging", Action::GetObjectTagging, Need::Read),
    ("GetPublicAccessBlock", Action::GetBucketPublicAccessBlock, Need::Bucket),
    ("HeadBucket", Action::ListBucket, Need::Bucket),
    ("HeadObject", Action::GetObject, Need::Read),
    ("ListMultipartUploads", Action::ListBucketMultipartUploads, Need::ListUploads),
    ("ListObjectVersions", Action::ListBucketVersions, Need::List),
    ("ListObjects", Action::ListBucket, Need::List),
    ("ListObjectsV2", Action::ListBucket, Need::List),
    ("ListParts", Action::ListMultipartUploadParts, Need::ReadUpload),
    ("PutBucketAcl", Action::PutBucketAcl, Need::WholeBucket),
    ("PutBucketCors", Action::PutBucketCors, Need::Manage),
    ("PutBucketEncryption", Action::PutEncryptionConfiguration, Need::Manage),
    ("PutBucketLifecycleConfiguration", Action::PutLifecycleConfiguration, Need::Manage),
    ("PutBucketNotificationConfiguration", Action::PutBucketNotification, Need::Manage),
    ("PutBucketPolicy", Action::PutBucketPolicy, Need::Manage),
    ("PutBucketTagging", Action::PutBucketTagging, Need::Manage),
    ("PutBucketVersioning", Action::PutBucketVersioning, Need::Manage),
    ("PutObject", Action::PutObject, Need::Write),
    ("PutObjectAcl", Action::PutObjectAcl, Need::WriteAttributes),
    ("PutObjectLegalHold", Action::PutObjectLegalHold, Need::WriteAttributes),
    ("PutObjectLockConfiguration", Action::PutBucketObjectLockConfiguration, Need::Manage),
    ("PutObjectRetention", Action::PutObjectRetention, Need::WriteAttributes),
    ("PutObjectTagging", Action::PutObjectTagging, Need::WriteAttributes),
    ("PutPublicAccessBlock", Action::PutBucketPublicAccessBlock, Need::Manage),
    ("UploadPart", Action::PutObject, Need::Write),
    ("UploadPartCopy", Action::PutObject, Need::Write),
];

/// The actions that are others if a request names a version.
const OF_VERSIONS: [(Action, Action); 8] = [
    (Action::DeleteObject, Action::DeleteObjectVersion),
    (Action::DeleteObjectTagging, Action::DeleteObjectVersionTagging),
    (Action::GetObject, Action::GetObjectVersion),
    (Action::GetObjectAcl, Action::GetObjectVersionAcl),
    (Action::GetObjectAttributes, Action::GetObjectVersionAttributes),
    (Action::GetObjectTagging, Action::GetObjectVersionTagging),
    (Action::PutObjectAcl, Action::PutObjectVersionAcl),
    (Action::PutObjectTagging, Action::PutObjectVersionTagging),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) need: Need,
    /// An `Allow` of one of these is enough.
    pub(crate) allowed_by: Actions,
    /// Unlike in S3, a `Deny` for an object or a list also holds for its versions: `?versionId=` must be no way around it.
    pub(crate) denied_by: Actions,
}

impl Operation {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let &(name, action, need) =
            OPERATIONS.get(OPERATIONS.binary_search_by_key(&name, |row| row.0).ok()?)?;
        let also = match name {
            "DeleteBucketCors" => Action::DeleteBucketCors,
            "GetObjectAttributes" => Action::GetObjectAttributes,
            "HeadBucket" => Action::HeadBucket,
            _ => action,
        };
        let allowed_by = Actions::of(&[action, also]);
        let denied_by = if need.is_list() { allowed_by.and(Action::ListBucket.into()) } else { allowed_by };
        Some(Self { name, need, allowed_by, denied_by })
    }

    /// A right that a request needs beside that of its operation.
    pub(crate) fn further(action: Action, need: Need) -> Self {
        Self { name: "", need, allowed_by: action.into(), denied_by: action.into() }
    }

    /// The operation on this version of an object.
    pub(crate) fn of_version(self, version: Option<&str>) -> Self {
        let changed = OF_VERSIONS.iter().filter(|(plain, _)| self.allowed_by.overlaps((*plain).into()));
        let actions = changed.fold(Actions::NONE, |all, (_, action)| all.and((*action).into()));
        if version.is_none_or(str::is_empty) || actions == Actions::NONE {
            return self;
        }
        Self { allowed_by: actions, denied_by: self.denied_by.and(actions), ..self }
    }

    pub(crate) fn is(self, action: Action) -> bool {
        self.allowed_by.overlaps(action.into())
    }
    /// Whether the operation goes on with an upload whose headers were tested when it began.
    pub(crate) fn continues_upload(self) -> bool {
        matches!(self.name, "UploadPart" | "UploadPartCopy" | "CompleteMultipartUpload")
    }

    #[cfg(test)]
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        OPERATIONS.iter().map(|(name, ..)| Self::named(name).unwrap())
    }
}
