//! The stored forms of a bucket's policy and of its public access block (docs/develop/formats.md).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::document::{self, RESOURCE_PREFIX, Refusal, Subject};
use super::statement::Policy;

/// An entry of [`PolicyRecord::users`] that no principal can have. Older gateways skip it, and keep the bucket hidden. A
/// new field would make them refuse all requests to the bucket.
const CLOSED_BUCKET: &str = "*";

/// A policy, and what its names meant when it was stored.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyRecord {
    /// The document as it was sent.
    pub(crate) text: String,
    /// The name that the bucket had. Resources are compared under it, so that a `Deny` survives `gfs mv`.
    pub(crate) bucket: String,
    /// The uid of the bucket's owner. While it has another one, each `Allow` is off.
    pub(crate) owner: u32,
    /// The name of that owner; `None` if an `Allow` lends the gateway's own rights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lender: Option<String>,
    /// The uids of the principals that are users. The entry [`CLOSED_BUCKET`] is a flag, not a user.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) users: BTreeMap<String, u32>,
}

impl PolicyRecord {
    /// Whether an `Allow` for `*` was stored while the bucket's directory was closed to others, and so is meant to pass it.
    pub(crate) fn publishes_closed_bucket(&self) -> bool {
        self.users.contains_key(CLOSED_BUCKET)
    }
    pub(crate) fn set_publishes_closed_bucket(&mut self, is_so: bool) {
        self.users.remove(CLOSED_BUCKET);
        self.users.extend(is_so.then(|| (CLOSED_BUCKET.to_owned(), 0)));
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "PolicyRecord", into = "PolicyRecord")]
pub(crate) struct BucketPolicy {
    pub(crate) record: PolicyRecord,
    pub(crate) rules: Policy,
}

impl TryFrom<PolicyRecord> for BucketPolicy {
    type Error = Refusal;

    fn try_from(record: PolicyRecord) -> Result<Self, Refusal> {
        let rules = document::parse(&record.text, Subject::Bucket(&record.bucket))?;
        Ok(Self { rules: Policy { users: record.users.clone(), ..rules }, record })
    }
}

impl From<BucketPolicy> for PolicyRecord {
    fn from(policy: BucketPolicy) -> Self {
        policy.record
    }
}

impl BucketPolicy {
    /// The document, with the name that the bucket has now. So it can be stored again.
    pub(crate) fn text_for(&self, bucket: &str) -> String {
        let resource = |bucket: &str, next: &str| format!("\"{RESOURCE_PREFIX}{bucket}{next}");
        ["\"", "/", "\\/", "*"].iter().fold(self.record.text.clone(), |text, next| {
            text.replace(&resource(&self.record.bucket, next), &resource(bucket, next))
        })
    }
}

/// S3's four switches against public access.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublicAccessBlock {
    /// Public ACLs are refused anyway. This changes the error to `AccessDenied`.
    pub block_acls: bool,
    /// No ACL gives a right anyway.
    pub ignore_acls: bool,
    /// A public policy can't be stored.
    pub block_policy: bool,
    /// The public statements of the policy are off.
    pub restrict: bool,
}
