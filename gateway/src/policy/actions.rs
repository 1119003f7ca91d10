//! The actions that a policy can name.

use std::fmt;

macro_rules! actions {
    (buckets: $($bucket:ident)*; objects: $($object:ident)*;) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Action {
            $($bucket,)*
            $($object,)*
        }
        /// Each action with its name, without `s3:`.
        pub(super) const NAMES: &[(Action, &str)] =
            &[$((Action::$bucket, stringify!($bucket)),)* $((Action::$object, stringify!($object)),)*];
        impl Actions {
            /// The actions whose resource is an object. That of the others is a bucket.
            pub(super) const OF_OBJECTS: Self = Self::of(&[$(Action::$object),*]);
        }
    };
}

// Some belong to operations that the gateway lacks. Policies that were written for S3 or MinIO list them.
actions! {
    buckets:
        CreateBucket DeleteBucket DeleteBucketCors DeleteBucketOwnershipControls DeleteBucketPolicy DeleteBucketWebsite
        ForceDeleteBucket GetAccelerateConfiguration GetAnalyticsConfiguration GetBucketAcl GetBucketCors
        GetBucketLocation GetBucketLogging GetBucketNotification GetBucketObjectLockConfiguration
        GetBucketOwnershipControls GetBucketPolicy GetBucketPolicyStatus GetBucketPublicAccessBlock
        GetBucketRequestPayment GetBucketTagging GetBucketVersioning GetBucketWebsite GetEncryptionConfiguration
        GetIntelligentTieringConfiguration GetInventoryConfiguration GetLifecycleConfiguration GetMetricsConfiguration
        GetReplicationConfiguration HeadBucket ListAllMyBuckets ListBucket ListBucketMultipartUploads ListBucketVersions
        ListenBucketNotification ListenNotification PutAccelerateConfiguration PutAnalyticsConfiguration PutBucketAcl
        PutBucketCors PutBucketLogging PutBucketNotification PutBucketObjectLockConfiguration PutBucketOwnershipControls
        PutBucketPolicy PutBucketPublicAccessBlock PutBucketRequestPayment PutBucketTagging PutBucketVersioning
        PutBucketWebsite PutEncryptionConfiguration PutIntelligentTieringConfiguration PutInventoryConfiguration
        PutLifecycleConfiguration PutMetricsConfiguration PutReplicationConfiguration;
    objects:
        AbortMultipartUpload BypassGovernanceRetention DeleteObject DeleteObjectTagging DeleteObjectVersion
        DeleteObjectVersionTagging GetObject GetObjectAcl GetObjectAttributes GetObjectLegalHold GetObjectRetention
        GetObjectTagging GetObjectTorrent GetObjectVersion GetObjectVersionAcl GetObjectVersionAttributes
        GetObjectVersionForReplication GetObjectVersionTagging GetObjectVersionTorrent ListMultipartUploadParts PutObject
        PutObjectAcl PutObjectLegalHold PutObjectRetention PutObjectTagging PutObjectVersionAcl PutObjectVersionTagging
        ReplicateDelete ReplicateObject ReplicateTags RestoreObject;
}
const _: () = assert!(NAMES.len() <= u128::BITS as usize);

/// A set of actions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Actions(u128);

impl Actions {
    pub(crate) const NONE: Self = Self(0);
    pub(super) const ALL: Self = Self(u128::MAX);
    pub(super) const OF_BUCKETS: Self = Self::ALL.without(Self::OF_OBJECTS);
    pub(super) const LISTS: Self =
        Self::of(&[Action::ListBucket, Action::ListBucketVersions, Action::ListBucketMultipartUploads]);
    /// No bucket's policy gives these: they need the rights of the access key itself.
    pub(super) const NEVER_LENT: Self = Self::of(&[
        Action::BypassGovernanceRetention,
        Action::CreateBucket,
        Action::DeleteBucket,
        Action::DeleteBucketCors,
        Action::DeleteBucketPolicy,
        Action::PutBucketCors,
        Action::PutBucketNotification,
        Action::PutBucketObjectLockConfiguration,
        Action::PutBucketPolicy,
        Action::PutBucketPublicAccessBlock,
        Action::PutBucketTagging,
        Action::PutBucketVersioning,
        Action::PutEncryptionConfiguration,
        Action::PutLifecycleConfiguration,
    ]);
    /// A bucket's policy gives these only by their names, not by a wildcard: they reveal the policy, or can't be undone.
    pub(super) const LENT_BY_NAME: Self = Self::of(&[
        Action::DeleteObjectVersion,
        Action::GetBucketPolicy,
        Action::PutObjectLegalHold,
        Action::PutObjectRetention,
    ]);

    pub(crate) const fn of(actions: &[Action]) -> Self {
        match actions {
            [] => Self::NONE,
            [first, rest @ ..] => Self(1 << *first as u32 | Self::of(rest).0),
        }
    }
    pub(crate) const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
    pub(super) const fn within(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
    pub(crate) const fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl fmt::Display for Actions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = NAMES.iter().filter(|(action, _)| self.overlaps((*action).into()));
        f.write_str(&named.map(|(_, name)| format!("s3:{name}")).collect::<Vec<_>>().join(" or "))
    }
}

impl From<Action> for Actions {
    fn from(action: Action) -> Self {
        Self::of(&[action])
    }
}
