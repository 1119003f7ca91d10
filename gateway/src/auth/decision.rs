//! Decides a request, and chooses the connection that serves it.
//!
//! 1. A `Deny` refuses it.
//! 2. If the key and its user's modes allow it, it runs with their rights.
//! 3. Otherwise an `Allow` of the bucket lends it the rights of the bucket's owner.

use std::sync::Arc;

use gfs_client::fs::Attributes;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use crate::access_keys::{Grant, KeyUser};
use crate::auth::audit::{Event, Line};
use crate::auth::operations::{Need, Operation};
use crate::auth::origin::add_upload_facts;
use crate::auth::request_context::{Gateway, RequestContext, access_denied, unsigned_refusal};
use crate::auth::ruling::{Case, KnownKey, Ruling, Way};
use crate::error::{failed_with, to_s3_error};
use crate::mapping::object_paths::ObjectAddress;
use crate::policy::actions::Action;
use crate::policy::condition::{ConditionKey, Fact, Facts};
use crate::policy::statement::{Question, Statement};
use crate::settings::cache::Bucket;
use crate::storage::confinement::{Audience, Borrower, Confinement};
use crate::storage::file_permissions::Right;
use crate::storage::rights::Rights;

/// An operation on a bucket, or on one object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked<'a> {
    pub(crate) operation: Operation,
    pub(crate) bucket: &'a str,
    pub(crate) object: Option<&'a str>,
    /// Both are empty unless the operation is a list.
    pub(crate) prefix: &'a str,
    pub(crate) delimiter: &'a str,
}

impl Asked<'_> {
    /// The object, or the directory at which a list begins.
    fn address(&self, bucket_path: &str) -> ObjectAddress {
        let directory = || &self.prefix[..self.prefix.rfind('/').map_or(0, |slash| slash + 1)];
        ObjectAddress {
            bucket: bucket_path.to_owned(),
            key: self.object.unwrap_or_else(directory).to_owned(),
        }
    }
}

/// How an allowed request runs.
pub(crate) struct Decision {
    pub(crate) gateway: Arc<Gateway>,
    /// What a list may show; `None` if that is what the key's grants say.
    pub(crate) rights: Option<Arc<Rights>>,
}

impl RequestContext {
    fn case<'a>(&'a self, bucket: &'a str, bucket_path: &'a str, known: Option<&'a Bucket>) -> Case<'a> {
        let is_owner = self.user().is_none() || self.caller.owns_bucket.get() == Some(&true);
        Case::new(self.caller.key.as_deref(), bucket, bucket_path, known, is_owner)
    }
    fn user(&self) -> Option<&KeyUser> {
        self.caller.key.as_ref()?.full.key.user.as_ref()
    }
    fn key_id(&self) -> Option<&str> {
        self.caller.key.as_ref().map(|key| key.full.key.id.as_str())
    }
    fn facts(&self) -> Facts {
        let facts = KnownKey::facts_of(self.caller.key.as_deref());
        self.caller.peer.add_facts(facts, &self.caller.authorizer.proxies, &self.headers)
    }
    fn facts_of(&self, asked: Asked<'_>) -> Facts {
        add_upload_facts(self.facts(), asked.operation, &self.headers)
            .with(ConditionKey::Prefix, Fact::Text(asked.prefix.to_owned()))
            .with(ConditionKey::Delimiter, Fact::Text(asked.delimiter.to_owned()))
    }

    /// Decides an object that a request names in its body or a header. Returns the gateway that may use it.
    pub(crate) async fn decide_object(
        &self,
        operation: &str,
        bucket: &str,
        key: &str,
        version: Option<&str>,
    ) -> S3Result<Arc<Gateway>> {
        let operation = Operation::named(operation).ok_or_else(access_denied)?;
        let known = match bucket == self.bucket {
            true => self.settings.clone(),
            false => self.caller.gateway.settings.of_bucket(bucket).await?,
        };
        let asked = Asked { operation, bucket, object: Some(key), prefix: "", delimiter: "" };
        Ok(self.decide_version(asked, version, known.as_ref()).await?.gateway)
    }

    /// Decides an operation that may name a version. A caller who may read an object may also name its current version, as
    /// mc does.
    pub(super) async fn decide_version(
        &self,
        plain: Asked<'_>,
        version: Option<&str>,
        known: Option<&Arc<Bucket>>,
    ) -> S3Result<Decision> {
        let operation = plain.operation.of_version(version);
        let is_only_current = operation != plain.operation && operation.need == Need::Read && {
            let path = self.caller.gateway.store.root.bucket_path(plain.bucket);
            let (case, facts) =
                (self.case(plain.bucket, &path, known.map(Arc::as_ref)), self.facts_of(plain));
            case.rule(operation, plain.object, &facts).is_implicit_denial()
                && case.rule(plain.operation, plain.object, &facts).is_allowed()
        };
        let asked = if is_only_current { plain } else { Asked { operation, ..plain } };
        let mut decision = self.decide(asked, known).await?;
        if is_only_current {
            let missing_version_action = Some(operation.allowed_by);
            decision.gateway = Arc::new(Gateway { missing_version_action, ..decision.gateway.share() });
        }
        Ok(decision)
    }

    async fn decide(&self, asked: Asked<'_>, known: Option<&Arc<Bucket>>) -> S3Result<Decision> {
        let (own, need) = (&self.caller.gateway, asked.operation.need);
        let path = own.store.root.bucket_path(asked.bucket);
        if matches!(need, Need::Manage | Need::ReadPolicy) || asked.operation.is(Action::DeleteObjectVersion)
        {
            Box::pin(self.learn_ownership(&path)).await?;
        }
        let case = self.case(asked.bucket, &path, known.map(Arc::as_ref));
        let decision = if case.has_policy() {
            Box::pin(self.decide_by_policies(asked, case, known)).await?
        } else if case.has_grant(need, asked.object) {
            Decision { gateway: own.clone(), rights: None }
        } else {
            return Err(self.no_right(asked.operation));
        };
        if decision.gateway.store.has_limits() {
            Box::pin(check_reach(&decision.gateway, asked, &path)).await?;
        }
        if need == Need::Manage {
            self.audit(Event::Managed, asked, None);
        }
        Ok(decision)
    }

    async fn learn_ownership(&self, bucket_path: &str) -> S3Result<()> {
        let Some(user) = self.user().filter(|_| self.caller.owns_bucket.get().is_none()) else {
            return Ok(());
        };
        // The operation itself says that a bucket is missing.
        let owns = self.directory_at(bucket_path).await?.is_none_or(|bucket| bucket.owner == Some(user.uid));
        self.caller.owns_bucket.get_or_init(|| owns);
        Ok(())
    }

    async fn directory_at(&self, path: &str) -> S3Result<Option<Attributes>> {
        match self.caller.gateway.store.own_fs().attributes(path).await {
            Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath) => Ok(None),
            found => Ok(Some(found.map_err(to_s3_error)?).filter(Attributes::is_directory)),
        }
    }

    async fn decide_by_policies(
        &self,
        asked: Asked<'_>,
        case: Case<'_>,
        known: Option<&Arc<Bucket>>,
    ) -> S3Result<Decision> {
        let (own, facts) = (&self.caller.gateway, self.facts_of(asked));
        let (has_right, lent_by) = self.authorize_with_headers(asked, case, &facts)?;
        let address = asked.address(case.bucket_path);
        let need = asked.operation.need;
        let is_enough = has_right && lent_by.is_some() && self.is_enough(need, &address, case).await?;
        let (lent_by, is_confined) = match case.way(has_right, lent_by, is_enough) {
            Way::Refused => return Err(self.no_right(asked.operation)),
            Way::Own { is_confined } => (None, is_confined),
            Way::Lent(statement) => (Some(statement), true),
        };
        let directory = if is_confined { self.directory_at(case.bucket_path).await? } else { None };
        let lent = match (lent_by, known, &directory) {
            (Some(statement), Some(known), Some(directory)) => {
                self.borrow(asked, statement, known, directory).await?
            }
            _ => None,
        };
        let sees_all = lent.is_some() || case.key_policy().is_some();
        let gateway = match (lent, directory) {
            (Some((lender, borrower)), Some(directory)) => {
                lender.confined(Confinement::new(case.bucket_path, directory, Some(borrower)))
            }
            _ if !has_right => return Err(self.no_right(asked.operation)),
            (_, Some(directory)) => own.confined(Confinement::new(case.bucket_path, directory, None)),
            (_, None) => own.clone(),
        };
        let rights = need.is_list().then(|| Arc::new(self.rights_in_list(asked, known, sees_all, facts)));
        Ok(Decision { gateway, rights })
    }

    /// Authorizes the operation, and the tags and locks that the headers of an upload set.
    fn authorize_with_headers<'a>(
        &self,
        asked: Asked<'_>,
        case: Case<'a>,
        facts: &Facts,
    ) -> S3Result<(bool, Option<&'a Statement>)> {
        let rule = |operation: Operation| {
            let (whose, statement) = match case.rule(operation, asked.object, facts) {
                Ruling::Open { has_right, lent_by } => return Ok((has_right, lent_by)),
                Ruling::DeniedByKey(statement) => ("access key", statement),
                Ruling::DeniedByBucket(statement) => ("bucket", statement),
            };
            self.caller.gateway.metrics.denied.increment(1);
            self.audit(Event::Denied, asked, Some(statement));
            let action = operation.allowed_by;
            Err(s3_error!(
                AccessDenied,
                "this request needs the permission {action}, and a Deny statement in the policy of the {whose} refuses it"
            ))
        };
        let (mut has_right, mut lent_by) = rule(asked.operation)?;
        if asked.operation.is(Action::PutObject) {
            if self.headers.get("x-amz-tagging").is_some_and(|tags| !tags.is_empty()) {
                rule(Operation::further(Action::PutObjectTagging, Need::Write))?;
            }
            for action in self.lock_actions() {
                let further = Operation::further(action, Need::Write);
                let (has_further, lends_further) = rule(further)?;
                let was_allowed = has_right || lent_by.is_some();
                (has_right, lent_by) = (has_right && has_further, lends_further.and(lent_by));
                if was_allowed && !has_right && lent_by.is_none() {
                    return Err(self.no_right(further));
                }
            }
        }
        Ok((has_right, lent_by))
    }

    /// The actions of the locks that the headers set.
    pub(crate) fn lock_actions(&self) -> impl Iterator<Item = Action> {
        self.headers.iter().filter(|(_, value)| !value.is_empty()).filter_map(|(name, value)| {
            match name.as_str().strip_prefix("x-amz-object-lock-")? {
                "legal-hold" => (value != "OFF").then_some(Action::PutObjectLegalHold),
                _ => Some(Action::PutObjectRetention),
            }
        })
    }

    /// Whether a key that has the right needs no lent one: its user's modes allow the request, and a list shows all.
    async fn is_enough(&self, need: Need, address: &ObjectAddress, case: Case<'_>) -> S3Result<bool> {
        let store = &self.caller.gateway.store;
        let path = if address.key.is_empty() { address.bucket.clone() } else { address.path() };
        if need == Need::List && !case.lists_all_of(&path) {
            return Ok(false);
        }
        let right = match need {
            _ if self.user().is_none() => return Ok(true),
            Need::ListUploads | Need::WholeBucket | Need::Manage | Need::ReadPolicy => return Ok(true),
            Need::Write | Need::ReadUpload => {
                return match store.nearest_directory_above(address).await {
                    Ok(directory) => Ok(store.may(&directory, Right::AddNames)),
                    Err(error) if *error.code() == S3ErrorCode::ServiceUnavailable => Err(error),
                    Err(error) => Ok(*error.code() != S3ErrorCode::AccessDenied),
                };
            }
            Need::Bucket | Need::EachKey => Right::Search,
            Need::List => Right::List,
            Need::Read => Right::Read,
            Need::WriteAttributes => Right::Write,
        };
        match store.fs.attributes(path).await {
            Ok(entry) => Ok(store.may(&entry, right)),
            Err(error) if failed_with!(error, Denied) => Ok(false),
            Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath | BadArgument) => Ok(true),
            Err(error) => Err(to_s3_error(error)),
        }
    }

    /// The gateway of the bucket's owner; `None` if the policy was stored for another directory or owner.
    async fn borrow(
        &self,
        asked: Asked<'_>,
        statement: &Statement,
        known: &Bucket,
        directory: &Attributes,
    ) -> S3Result<Option<(Arc<Gateway>, Borrower)>> {
        // Guard new_owner: nobody's rights are lent without consent, and the settings may be some seconds old.
        let record = known.settings.policy.as_ref().map(|policy| &policy.record);
        let Some(record) = record.filter(|record| {
            directory.id == known.directory.id && directory.owner.unwrap_or(0) == record.owner
        }) else {
            return Ok(None);
        };
        let owner = KeyUser::lender_of(record);
        let lender = self.caller.authorizer.users.gateway_for(owner.as_ref()).await.map_err(|error| {
            match *error.code() == S3ErrorCode::AccessDenied {
                true => s3_error!(
                    AccessDenied,
                    "the bucket's owner is disabled or was removed, so the bucket's policy allows nothing"
                ),
                false => error,
            }
        })?;
        self.caller.in_use.hold(&lender);
        if asked.operation.need != Need::EachKey {
            lender.metrics.lent.increment(1);
            if asked.operation.need.is_change() {
                self.audit(Event::Lent, asked, Some(statement));
            }
        }
        let key_id = self.key_id().map(str::to_owned);
        let audience =
            if statement.is_for_everybody() { Audience::everybody(Some(record)) } else { Audience::Named };
        Ok(Some((lender, Borrower { key_id, audience })))
    }

    fn rights_in_list(
        &self,
        asked: Asked<'_>,
        known: Option<&Arc<Bucket>>,
        sees_all: bool,
        facts: Facts,
    ) -> Rights {
        let path = self.caller.gateway.store.root.bucket_path(asked.bucket);
        let grants = match &self.caller.key {
            Some(key) if !sees_all => key.full.key.grants.clone(),
            Some(_) | None => vec![Grant { path: path.clone(), write: false }],
        };
        let (key, known, bucket, list) =
            (self.caller.key.clone(), known.cloned(), asked.bucket.to_owned(), asked.operation);
        Rights::new(grants).hiding(move |shown| {
            let settings = known.as_ref().map(|known| &known.settings);
            let case = Case {
                key: key.as_deref(),
                bucket: &bucket,
                bucket_path: &path,
                settings,
                is_owner: false,
                has_new_owner: false,
            };
            let object = shown.strip_prefix(&path).and_then(|rest| rest.strip_prefix('/'));
            object.is_some_and(|object| case.hides_from_list(list, object, &facts))
        })
    }

    /// The buckets that `ListBuckets` shows; `None` if the key's grants say that.
    pub(crate) fn decide_list_of_buckets(&self) -> S3Result<Option<Arc<Rights>>> {
        let key = self.caller.key.clone().ok_or_else(unsigned_refusal)?;
        let Some(policy) = &key.policy else { return Ok(None) };
        let (facts, listing) = (self.facts(), Action::ListAllMyBuckets.into());
        let question = Question { allowed_by: listing, denied_by: listing, resource: "*", facts: &facts };
        if policy.denial(question).is_some() {
            return Err(s3_error!(
                AccessDenied,
                "this request needs the permission s3:ListAllMyBuckets, and a Deny statement in the policy of the access key refuses it"
            ));
        }
        let sees_all = policy.permissions(question).next().is_some();
        let all = Rights::new(vec![Grant { path: "/".to_owned(), write: false }]);
        Ok(Some(Arc::new(all.hiding(move |path| {
            let bucket = path.rsplit('/').next().unwrap_or_default();
            !sees_all && !key.policy.as_ref().is_some_and(|policy| policy.allows_something_in(bucket, &facts))
        }))))
    }

    /// Whether a caller who may not read an object may list its key, and there is no such object. S3 then says so.
    pub(crate) async fn may_know_it_is_missing(&self, bucket: &str, key: &str) -> bool {
        let Some(operation) = Operation::named("ListObjects") else { return false };
        let asked = Asked { operation, bucket, object: None, prefix: key, delimiter: "" };
        let address = self.caller.gateway.store.root.address_of(bucket, key);
        let case = self.case(bucket, &address.bucket, self.settings.as_deref());
        // Rule first, so that no audit line tells of a list that nobody has asked for.
        if !case.has_policy()
            || !matches!(case.rule(operation, None, &self.facts_of(asked)), Ruling::Open { .. })
        {
            return false;
        }
        let Ok(Decision { gateway, rights: Some(rights) }) = self.decide(asked, self.settings.as_ref()).await
        else {
            return false;
        };
        let (store, path) = (&gateway.store, address.path());
        let found = async { store.fs.attributes(store.at(&path).await?).await };
        rights.may_read(&path) && found.await.is_err_and(|error| failed_with!(error, NotFound))
    }

    fn no_right(&self, operation: Operation) -> S3Error {
        let action = operation.allowed_by;
        if !self.is_signed() {
            return s3_error!(
                AccessDenied,
                "requests must be signed, unless the bucket's policy allows {action} for anonymous users: sign the request with an access key (`gfs key create` makes one)"
            );
        }
        if !matches!(operation.need, Need::Manage | Need::ReadPolicy) {
            return s3_error!(
                AccessDenied,
                "the access key lacks the right {action} for this bucket or object: `gfs key list` shows its rights"
            );
        }
        s3_error!(
            AccessDenied,
            "the access key does not manage this bucket: `gfs key create --manage PATH` makes a key that does. If the key has \
             a user, that user must own the bucket. If the key has a policy, the policy must allow {action}"
        )
    }

    fn audit(&self, event: Event, asked: Asked<'_>, statement: Option<&Statement>) {
        let (peer, authorizer) = (self.caller.peer, &self.caller.authorizer);
        let line = Line {
            event,
            operation: asked.operation.name,
            bucket: asked.bucket,
            object: asked.object,
            key: self.key_id(),
            user: self.user().map(|user| user.name.as_str()),
            address: peer.client(&authorizer.proxies, &self.headers).unwrap_or(peer.address),
            statement: statement.map(|statement| statement.name.as_str()),
        };
        authorizer.audit.write(&line, &self.caller.gateway.metrics);
    }
}

/// Further rights that some operations ask about. All are about the request's own bucket.
impl RequestContext {
    /// Whether the answer to a GET or HEAD may show what this action reads. S3 leaves it out otherwise.
    pub(crate) fn may_also_read(&self, action: Action, key: &str, version: Option<&str>) -> bool {
        let path = self.caller.gateway.store.root.bucket_path(&self.bucket);
        let case = self.case(&self.bucket, &path, self.settings.as_deref());
        if !case.has_policy() {
            return true;
        }
        let is_lent = self.gateway.store.borrower().is_some();
        match case.rule(Operation::further(action, Need::Read).of_version(version), Some(key), &self.facts())
        {
            Ruling::Open { has_right, lent_by } => (has_right && !is_lent) || lent_by.is_some(),
            Ruling::DeniedByKey(_) | Ruling::DeniedByBucket(_) => false,
        }
    }

    fn rule_on(&self, operation: Operation, key: Option<&str>, test: fn(Ruling<'_>) -> bool) -> bool {
        let path = self.caller.gateway.store.root.bucket_path(&self.bucket);
        test(self.case(&self.bucket, &path, self.settings.as_deref()).rule(operation, key, &self.facts()))
    }

    /// Whether a list may show what this action reads of an object. Lent rights don't count: the list and the read could
    /// have them from different statements, which reach different files.
    pub(crate) fn may_read_in_list(&self, action: Action, key: &str) -> bool {
        self.gateway.store.borrower().is_none()
            && self.rule_on(Operation::further(action, Need::Read), Some(key), |ruling| ruling.is_own_right())
    }

    /// Whether the bucket exists, and the policy of a key that can't create it allows `HeadBucket`.
    pub(super) async fn may_know_bucket_exists(&self, creation: Operation) -> bool {
        let (store, head) = (&self.caller.gateway.store, Operation::named("HeadBucket"));
        self.caller.key.as_ref().is_some_and(|key| key.policy.is_some())
            && self.rule_on(creation, None, |ruling| ruling.is_implicit_denial())
            && head.is_some_and(|head| self.rule_on(head, None, |ruling| ruling.is_own_right()))
            && store.check_bucket(&store.root.bucket_path(&self.bucket)).await.is_ok()
    }

    /// Whether the bucket's policy lets anybody read this key.
    pub(super) fn is_public(&self, key: &str) -> bool {
        let path = self.caller.gateway.store.root.bucket_path(&self.bucket);
        let stranger = Case { key: None, ..self.case(&self.bucket, &path, self.settings.as_deref()) };
        stranger
            .rule(Operation::further(Action::GetObject, Need::Read), Some(key), &Facts::default())
            .is_allowed()
    }

    /// A key that may create a bucket may give it tags, unless its policy denies that.
    pub(crate) fn check_may_tag_new_bucket(&self) -> S3Result<()> {
        let path = self.caller.gateway.store.root.bucket_path(&self.bucket);
        let tagging = Operation::further(Action::PutBucketTagging, Need::WholeBucket);
        match self.case(&self.bucket, &path, None).rule(tagging, None, &self.facts()) {
            Ruling::Open { .. } => Ok(()),
            Ruling::DeniedByKey(_) | Ruling::DeniedByBucket(_) => Err(s3_error!(
                AccessDenied,
                "the policy of the access key denies s3:PutBucketTagging: create the bucket without tags"
            )),
        }
    }

    fn may_as_manager(&self, action: Action, object: Option<&str>) -> bool {
        let path = self.caller.gateway.store.root.bucket_path(&self.bucket);
        self.case(&self.bucket, &path, self.settings.as_deref()).may_as_manager(action, object, &self.facts())
    }

    pub(crate) fn check_may_remove_version(&self, key: &str) -> S3Result<()> {
        if self.may_as_manager(Action::DeleteObjectVersion, Some(key)) {
            return Ok(());
        }
        Err(s3_error!(
            AccessDenied,
            "removing a version needs a key that manages the bucket (`gfs key create --manage PATH`), or a policy that \
             allows s3:DeleteObjectVersion"
        ))
    }

    pub(crate) fn may_bypass_governance(&self, key: &str) -> bool {
        self.user().is_none() && self.may_as_manager(Action::BypassGovernanceRetention, Some(key))
    }

    pub(crate) fn check_may_lock_bucket(&self) -> S3Result<()> {
        if self.user().is_none() && self.may_as_manager(Action::PutBucketObjectLockConfiguration, None) {
            return Ok(());
        }
        Err(s3_error!(
            AccessDenied,
            "locking a bucket needs a key that manages the bucket and belongs to no user: `gfs key create --manage PATH` makes one. \
             If the key has a policy, the policy must allow s3:PutBucketObjectLockConfiguration"
        ))
    }
}

/// Refuses a request that leads through a link or to a hidden entry, before its body is read.
async fn check_reach(gateway: &Gateway, asked: Asked<'_>, bucket_path: &str) -> S3Result<()> {
    let (store, address) = (&gateway.store, asked.address(bucket_path));
    match asked.operation.need {
        // `open_object` checks the same, with one walk.
        Need::Read if asked.operation.is(Action::GetObject) => Ok(()),
        Need::Read | Need::ReadUpload | Need::Write | Need::WriteAttributes => {
            store.check_reach(&address).await
        }
        Need::List | Need::ListUploads | Need::WholeBucket => store.check_leads_into_no_deny(&address).await,
        Need::Bucket | Need::EachKey | Need::Manage | Need::ReadPolicy => Ok(()),
    }
}
