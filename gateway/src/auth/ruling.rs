//! What the grants of a key and the policies say about a request. This is pure: `decision` adds what the modes say.

use std::sync::Arc;

use crate::access_keys::FullKey;
use crate::auth::operations::{Need, Operation};
use crate::policy::actions::{Action, Actions};
use crate::policy::condition::Facts;
use crate::policy::document::{self, Refusal, Subject};
use crate::policy::statement::{Policy, Question, Statement};
use crate::policy::stored::BucketPolicy;
use crate::settings::Settings;
use crate::storage::rights::Rights;

/// A bucket's `Deny` does not keep its managers from these: nobody could mend the policy.
const ON_POLICY: Actions =
    Actions::of(&[Action::GetBucketPolicy, Action::PutBucketPolicy, Action::DeleteBucketPolicy]);

/// An access key that is ready for requests.
#[derive(Debug)]
pub(crate) struct KnownKey {
    pub(crate) full: FullKey,
    pub(crate) rights: Arc<Rights>,
    pub(crate) policy: Option<Policy>,
}

impl KnownKey {
    pub(crate) fn new(full: FullKey) -> Result<Self, Refusal> {
        let policy = full.policy.as_ref().map(|text| document::parse(text, Subject::Key)).transpose()?;
        Ok(Self { rights: Arc::new(Rights::new(full.key.grants.clone())), policy, full })
    }
    pub(crate) fn secret(&self) -> &str {
        &self.full.key.secret
    }
}

/// A caller in a bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Case<'a> {
    /// `None` for an unsigned request.
    pub(crate) key: Option<&'a KnownKey>,
    pub(crate) bucket: &'a str,
    pub(crate) bucket_path: &'a str,
    pub(crate) settings: Option<&'a Settings>,
    /// Whether the key has no user, or its user is known to own the bucket.
    pub(crate) is_owner: bool,
    /// Whether the bucket has another owner than when its policy was stored. Each `Allow` is off then.
    pub(crate) has_new_owner: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Ruling<'a> {
    DeniedByKey(&'a Statement),
    DeniedByBucket(&'a Statement),
    Open {
        /// Whether the key's own grants or policy allow the request.
        has_right: bool,
        /// The `Allow` of the bucket that lends the right; one that names the caller, if there is any.
        lent_by: Option<&'a Statement>,
    },
}

impl Ruling<'_> {
    pub(crate) fn is_own_right(self) -> bool {
        matches!(self, Self::Open { has_right: true, .. })
    }
    pub(crate) fn is_allowed(self) -> bool {
        self.is_own_right() || matches!(self, Self::Open { lent_by: Some(_), .. })
    }
    /// Whether nothing allows the request, and no `Deny` refuses it.
    pub(crate) fn is_implicit_denial(self) -> bool {
        matches!(self, Self::Open { has_right: false, lent_by: None })
    }
}

impl<'a> Case<'a> {
    pub(crate) fn bucket_policy(self) -> Option<&'a BucketPolicy> {
        self.settings?.policy.as_ref()
    }
    pub(crate) fn key_policy(self) -> Option<&'a Policy> {
        self.key?.policy.as_ref()
    }
    pub(crate) fn has_policy(self) -> bool {
        self.bucket_policy().is_some() || self.key_policy().is_some()
    }
    pub(crate) fn has_deny(self) -> bool {
        self.bucket_policy().is_some_and(|policy| policy.rules.has_deny())
            || self.key_policy().is_some_and(Policy::has_deny)
    }
    pub(crate) fn manages(self) -> bool {
        self.is_owner && self.key.is_some_and(|key| key.full.manages(self.bucket_path))
    }

    /// Whether the key's grants meet the need.
    pub(crate) fn has_grant(self, need: Need, object: Option<&str>) -> bool {
        let Some(rights) = self.key.map(|key| &key.rights) else { return false };
        let path = || {
            let key = object.unwrap_or_default();
            format!("{}/{}", self.bucket_path, key.strip_suffix('/').unwrap_or(key))
        };
        match need {
            Need::ReadPolicy if self.bucket_policy().is_some() => self.manages(),
            Need::Bucket | Need::List | Need::ListUploads | Need::EachKey | Need::ReadPolicy => {
                rights.has_rights_above_or_below(self.bucket_path)
            }
            Need::WholeBucket => rights.may_write(self.bucket_path),
            Need::Manage => self.manages(),
            Need::Read | Need::ReadUpload => rights.may_read(&path()),
            Need::Write | Need::WriteAttributes => rights.may_write(&path()),
        }
    }

    pub(crate) fn rule(self, operation: Operation, object: Option<&str>, facts: &Facts) -> Ruling<'a> {
        let Operation { need, allowed_by, denied_by, .. } = operation;
        if need == Need::EachKey {
            return self.rule_on_batch(facts);
        }
        let resource =
            |bucket: &str| object.map_or_else(|| bucket.to_owned(), |key| format!("{bucket}/{key}"));
        let mut has_right = self.has_grant(need, object);
        if let Some(policy) = self.key_policy() {
            let question = Question { allowed_by, denied_by, resource: &resource(self.bucket), facts };
            // MinIO lets `BUCKET/*` stand for the bucket too, and many policies of users rely on that.
            let inside = object.is_none().then(|| format!("{}/", self.bucket));
            let inside = inside.as_deref().map(|resource| Question { resource, ..question });
            if let Some(statement) = policy.denial(question).or_else(|| policy.denial(inside?)) {
                return Ruling::DeniedByKey(statement);
            }
            let mut questions =
                inside.filter(|_| need == Need::Bucket || need.is_list()).into_iter().chain([question]);
            has_right = questions.any(|question| policy.permissions(question).next().is_some())
                && (self.is_owner || need != Need::Manage);
        }
        let Some(policy) = self.bucket_policy() else { return Ruling::Open { has_right, lent_by: None } };
        let question = Question { allowed_by, denied_by, resource: &resource(&policy.record.bucket), facts };
        let may_mend = self.manages() && allowed_by.overlaps(ON_POLICY);
        if let Some(statement) = policy.rules.denial(question).filter(|_| !may_mend) {
            return Ruling::DeniedByBucket(statement);
        }
        let lending = policy.rules.permissions(question).filter(|statement| self.is_in_force(statement));
        Ruling::Open { has_right, lent_by: lending.min_by_key(|statement| statement.is_for_everybody()) }
    }

    /// Lets `DeleteObjects` begin if the caller might delete some object.
    fn rule_on_batch(self, facts: &Facts) -> Ruling<'a> {
        let deleting = Actions::of(&[Action::DeleteObject, Action::DeleteObjectVersion]);
        let mut allows =
            self.bucket_policy().into_iter().flat_map(|policy| policy.rules.allowing(deleting, facts));
        let has_right = self.has_grant(Need::EachKey, None)
            || self.key_policy().is_some_and(|policy| policy.allows_something_in(self.bucket, facts));
        Ruling::Open { has_right, lent_by: allows.find(|statement| self.is_in_force(statement)) }
    }

    fn is_in_force(self, statement: &Statement) -> bool {
        let is_restricted =
            statement.is_public() && self.settings.is_some_and(Settings::restricts_public_access);
        !is_restricted && !self.has_new_owner
    }

    /// Whether a policy allows the action, or the key manages the bucket. A `Deny` goes before both.
    pub(crate) fn may_as_manager(self, action: Action, object: Option<&str>, facts: &Facts) -> bool {
        let need = if self.key_policy().is_some() && object.is_some() { Need::Write } else { Need::Manage };
        self.rule(Operation::further(action, need), object, facts).is_allowed()
    }

    /// Whether a list must leave out this key.
    pub(crate) fn hides_from_list(self, list: Operation, key: &str, facts: &Facts) -> bool {
        let Operation { allowed_by, denied_by, .. } = list;
        let hides = |policy: &Policy, resource: &str| {
            policy.hides_from_list(Question { allowed_by, denied_by, resource, facts }, key)
        };
        self.key_policy()
            .is_some_and(|policy| hides(policy, self.bucket) || hides(policy, &format!("{}/", self.bucket)))
            || self.bucket_policy().is_some_and(|policy| hides(&policy.rules, &policy.record.bucket))
    }
}

#[cfg(test)]
mod tests;
