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
use crate::settings::cache::Bucket;
use crate::storage::rights::Rights;

/// A bucket's `Deny` does not keep its managers from these: nobody could mend the policy.
const ON_POLICY: Actions =
    Actions::of(&[Action::GetBucketPolicy, Action::PutBucketPolicy, Action::DeleteBucketPolicy]);

/// An access key that is ready for requests.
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
    /// The facts that say who sends a request; `None` stands for an unsigned one.
    pub(crate) fn facts_of(key: Option<&Self>) -> Facts {
        let key = key.map(|key| &key.full.key);
        let user = key.and_then(|key| key.user.as_ref()).map(|user| (user.name.clone(), user.uid));
        Facts::of_caller(key.map(|key| key.id.clone()), user)
    }
}

/// A caller in a bucket.
#[derive(Clone, Copy)]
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

/// With whose rights a request runs that no `Deny` refuses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Way<'a> {
    Refused,
    /// With those of the key and its user. If it is confined, it follows no symbolic links.
    Own {
        is_confined: bool,
    },
    /// With those of the bucket's owner, by this `Allow`. It is always confined.
    Lent(&'a Statement),
}

impl<'a> Case<'a> {
    pub(crate) fn new(
        key: Option<&'a KnownKey>,
        bucket: &'a str,
        bucket_path: &'a str,
        known: Option<&'a Bucket>,
        is_owner: bool,
    ) -> Self {
        let has_new_owner = known.is_some_and(|known| {
            let policy = known.settings.policy.as_ref();
            policy.is_some_and(|policy| policy.record.owner != known.directory.owner.unwrap_or(0))
        });
        Self {
            key,
            bucket,
            bucket_path,
            settings: known.map(|known| &known.settings),
            is_owner,
            has_new_owner,
        }
    }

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
        let resource = |bucket: &str| resource_of(bucket, object);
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

    /// Chooses the way after [`Ruling::Open`]. `is_enough` says whether the key's own right needs no lent one.
    pub(crate) fn way(self, has_right: bool, lent_by: Option<&'a Statement>, is_enough: bool) -> Way<'a> {
        match lent_by {
            Some(statement) if !(has_right && is_enough) => Way::Lent(statement),
            _ if has_right => Way::Own { is_confined: self.has_deny() },
            _ => Way::Refused,
        }
    }

    /// Whether a list by the key's own right shows all of this directory, and not only the paths of its grants.
    pub(crate) fn lists_all_of(self, path: &str) -> bool {
        self.key_policy().is_some() || self.key.is_some_and(|key| key.rights.may_read(path))
    }

    /// The statements about a request that apply with only one of two sets of facts.
    pub(crate) fn depending_on_request(
        self,
        operation: Operation,
        object: Option<&str>,
        one: &Facts,
        other: &Facts,
    ) -> Vec<&'a Statement> {
        let Operation { allowed_by, denied_by, .. } = operation;
        let mut asked: Vec<(&Policy, String)> = Vec::new();
        if let Some(policy) = self.key_policy() {
            asked.push((policy, resource_of(self.bucket, object)));
            asked.extend(object.is_none().then(|| (policy, format!("{}/", self.bucket))));
        }
        asked.extend(
            self.bucket_policy().map(|policy| (&policy.rules, resource_of(&policy.record.bucket, object))),
        );
        let mut found: Vec<&Statement> = Vec::new();
        for (policy, resource) in asked {
            let [one, other] = [one, other]
                .map(|facts| policy.applying(Question { allowed_by, denied_by, resource: &resource, facts }));
            for statement in one.iter().chain(&other) {
                if one.contains(statement) != other.contains(statement) && !found.contains(statement) {
                    found.push(statement);
                }
            }
        }
        found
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

fn resource_of(bucket: &str, object: Option<&str>) -> String {
    object.map_or_else(|| bucket.to_owned(), |key| format!("{bucket}/{key}"))
}

#[cfg(test)]
mod tests;
