//! What a gateway would answer to `GetObject` of a file, or to a list of a directory, without such a request.
//!
//! `Case` rules and chooses the way, and an `ObjectStore` walks to the entry, as for a request. In place of a connection
//! for each user stands what the masters say about that user.

use std::sync::Arc;

use gfs_client::fs::{Attributes, Cause, Error, Gfs, UserAccess};
use s3s::{S3ErrorCode, S3Result};

use super::{Finding, Verdict};
use crate::access_keys::{self, KeyUser};
use crate::auth::operations::{Need, Operation};
use crate::auth::ruling::{Case, KnownKey, Ruling, Way};
use crate::auth::user_connections::why_refused;
use crate::error::to_s3_error;
use crate::mapping::object_paths::{BucketRoot, ObjectAddress, is_bucket_name};
use crate::policy::actions::Action;
use crate::policy::condition::{ConditionKey, Fact, Facts};
use crate::policy::statement::Statement;
use crate::settings::cache::Bucket;
use crate::settings::{self, SettingsError};
use crate::storage::confinement::{Audience, Borrower, Confinement};
use crate::storage::file_permissions::Right;
use crate::storage::object_store::ObjectStore;
use crate::transfer::memory_pool::{MEMORY_BYTES_MIN, MemoryPool};

/// A file or directory as an object or prefix of a bucket.
pub(super) struct S3Name {
    name: String,
    address: ObjectAddress,
    bucket: Bucket,
    is_directory: bool,
    /// What stops a request that follows symbolic links, whatever its rights.
    free_obstacle: Option<String>,
    /// The same for a request that is confined to the bucket.
    confined_obstacle: Option<String>,
    /// The same for a request by an `Allow` for `*`.
    public_obstacle: Option<String>,
}

impl S3Name {
    /// `None` if S3 has no name for the entry at this path.
    pub(super) async fn look_up(
        fs: &Gfs,
        root: &BucketRoot,
        path: &str,
        entry: &Attributes,
    ) -> Result<Option<Self>, SettingsError> {
        let Some(below) = path.strip_prefix(&root.bucket_path("")) else { return Ok(None) };
        let (name, key) = below.split_once('/').unwrap_or((below, ""));
        let is_directory = entry.is_directory();
        let key = if is_directory && !key.is_empty() { format!("{key}/") } else { key.to_owned() };
        let address = root.address_of(name, &key);
        let is_named = if key.is_empty() { is_directory } else { address.can_exist() };
        if !is_bucket_name(name) || !is_named || !(is_directory || entry.is_file()) {
            return Ok(None);
        }
        let directory = fs.attributes(&address.bucket).await?;
        let settings = settings::read(fs, directory.id).await?;
        let store = ObjectStore::new(root.clone(), fs.clone(), fs.clone(), MemoryPool::new(MEMORY_BYTES_MIN));
        if access_keys::are_hidden(fs).await? {
            store.guarded.activate();
        }
        let confined = |borrower| {
            let confinement: Arc<Confinement> =
                Confinement::new(&address.bucket, directory.clone(), borrower);
            ObjectStore { confinement: Some(confinement), ..store.share() }
        };
        let audience = Audience::everybody(settings.policy.as_ref().map(|policy| &policy.record));
        let (own, public) = (confined(None), confined(Some(Borrower { key_id: None, audience })));
        Ok(Some(Self {
            name: name.to_owned(),
            is_directory,
            free_obstacle: obstacle_for(&store, &address).await?,
            confined_obstacle: obstacle_for(&own, &address).await?,
            public_obstacle: obstacle_for(&public, &address).await?,
            address,
            bucket: Bucket { directory, settings },
        }))
    }

    /// `key` is `None` for an unsigned request. `users` is what the masters say about this path.
    pub(super) fn find_for(&self, key: Option<&KnownKey>, users: &[UserAccess]) -> Finding {
        let full = key.map(|key| &key.full);
        if full.is_some_and(|full| full.has_expired()) {
            return Finding::no("has expired");
        }
        let user = match full.and_then(|full| full.key.user.as_ref()).map(|user| acting_as(user, users)) {
            Some(Ok(user)) => Some(user),
            Some(Err(why)) => return Finding::no(format!("its user {why}")),
            None => None,
        };
        if let Some(access) = user
            && full.is_some_and(|full| full.has_expired_with(access.user.expires))
        {
            return Finding::no(format!("has expired with its user {}", access.user.name));
        }
        let case = Case::new(key, &self.name, &self.address.bucket, Some(&self.bucket), false);
        let question = Question { place: self, case, user, users };
        // The first value meets each `Deny` and no `Allow`, and the second the other way round.
        let [worst, best] = [Fact::Unknown, Fact::TestedBefore].map(|fact| question.find_with(&fact));
        if best.verdict <= worst.verdict {
            return if worst.verdict == Verdict::No { best } else { worst };
        }
        Finding::only_if(format!("{}; then it {}", question.conditions().join(", and "), best.reason))
    }

    fn path(&self) -> String {
        if self.address.key.is_empty() { self.address.bucket.clone() } else { self.address.path() }
    }
    fn operation(&self) -> Operation {
        match self.is_directory {
            true => Operation::further(Action::ListBucket, Need::List),
            false => Operation::further(Action::GetObject, Need::Read),
        }
    }
    fn object(&self) -> Option<&str> {
        (!self.is_directory).then_some(self.address.key.as_str())
    }
}

/// The reason for which a store can't reach or read an entry, if there is one.
async fn obstacle_for(store: &ObjectStore, address: &ObjectAddress) -> Result<Option<String>, Error> {
    let Err(error) = Box::pin(check_reads(store, address)).await else { return Ok(None) };
    let message = error.message().unwrap_or_default().to_owned();
    if *error.code() == S3ErrorCode::AccessDenied {
        return Ok(Some(message));
    }
    Err(Cause::unavailable(format!("can't look up {}: {message}", address.path())).into())
}

async fn check_reads(store: &ObjectStore, address: &ObjectAddress) -> S3Result<()> {
    let path = if address.key.is_empty() { address.bucket.clone() } else { address.path() };
    let entry = async { store.fs.attributes(store.at(&path).await?).await }.await.map_err(to_s3_error)?;
    if entry.is_symlink() && store.is_confined() {
        return Err(s3s::s3_error!(
            AccessDenied,
            "this is a symbolic link, and the gateway doesn't follow links for requests that are allowed or restricted by a bucket policy or by an access key's policy"
        ));
    }
    store.check_may_open(&address.bucket, &entry).await?;
    if entry.is_directory() && !store.may(&entry, Right::List) {
        return Err(s3s::s3_error!(
            AccessDenied,
            "the mode of this directory (its permission bits) does not let the public list it"
        ));
    }
    Ok(())
}

/// The user for whom a gateway acts, or why the masters refuse that.
fn acting_as<'a>(wanted: &KeyUser, users: &'a [UserAccess]) -> Result<&'a UserAccess, String> {
    let found = users.iter().find(|access| access.user.name == wanted.name);
    match (why_refused(wanted, found.map(|access| &access.user)), found) {
        (None, Some(access)) => Ok(access),
        (why, _) => Err(format!("{} {}", wanted.name, why.unwrap_or_default())),
    }
}

/// Whether one caller can read one name.
struct Question<'a> {
    place: &'a S3Name,
    case: Case<'a>,
    /// The key's user.
    user: Option<&'a UserAccess>,
    users: &'a [UserAccess],
}

impl Question<'_> {
    /// The facts of a request in which all that the caller can choose has this value.
    fn facts(&self, chosen: &Fact) -> Facts {
        let prefix = if self.place.is_directory { self.place.address.key.clone() } else { String::new() };
        let facts = KnownKey::facts_of(self.case.key).with(ConditionKey::Prefix, Fact::Text(prefix));
        ConditionKey::CHOSEN_BY_READER.into_iter().fold(facts, |facts, key| facts.with(key, chosen.clone()))
    }

    fn find_with(&self, chosen: &Fact) -> Finding {
        let (place, case) = (self.place, self.case);
        let denied = |whose: &str, statement: &Statement| {
            Finding::no(format!("is refused by the Deny {:?} of {whose} policy", statement.name))
        };
        let (has_right, lent_by) = match case.rule(place.operation(), place.object(), &self.facts(chosen)) {
            Ruling::DeniedByKey(statement) => return denied("its own", statement),
            Ruling::DeniedByBucket(statement) => return denied("the bucket's", statement),
            Ruling::Open { has_right, lent_by } => (has_right, lent_by),
        };
        let is_whole = !place.is_directory || case.lists_all_of(&place.path());
        let is_enough = is_whole && self.user.is_none_or(|user| user.may_read);
        match case.way(has_right, lent_by, is_enough) {
            Way::Refused => Finding::no(self.why_nothing_allows(chosen)),
            Way::Lent(statement) => self.find_as_borrower(statement),
            Way::Own { is_confined } => {
                let obstacle = if is_confined { &place.confined_obstacle } else { &place.free_obstacle };
                obstacle.as_ref().map_or_else(|| self.find_by_own_right(is_whole), Finding::no)
            }
        }
    }

    fn find_by_own_right(&self, is_whole: bool) -> Finding {
        let path = self.place.path();
        let grants = self.case.key.into_iter().flat_map(|key| &key.full.key.grants);
        let is_near = |grant: &&access_keys::Grant| match is_whole {
            true => access_keys::is_at_or_above(&grant.path, &path),
            false => access_keys::is_at_or_above(&path, &grant.path),
        };
        let near: Vec<String> = grants.filter(is_near).map(ToString::to_string).collect();
        let right = match self.case.key_policy() {
            Some(_) => "is allowed by its own policy".to_owned(),
            None if near.is_empty() => return Finding::no("has no right for this path"),
            None => format!("may {}", near.join(", ")),
        };
        let reason = match self.user {
            Some(UserAccess { user, may_read: false, reason, .. }) => {
                return Finding::no(format!("{right}, but its user {} {reason}", user.name));
            }
            Some(UserAccess { user, reason, .. }) => format!("{right}, and its user {} {reason}", user.name),
            None => right,
        };
        if is_whole {
            Finding::yes(reason)
        } else {
            Finding::only_if(format!("the entry is one of its own: it {reason}"))
        }
    }

    fn find_as_borrower(&self, statement: &Statement) -> Finding {
        let allowed = format!("is allowed by the statement {:?} of the bucket's policy", statement.name);
        let obstacle = if statement.is_for_everybody() {
            &self.place.public_obstacle
        } else {
            &self.place.confined_obstacle
        };
        if let Some(obstacle) = obstacle {
            return Finding::no(format!("{allowed}, but {obstacle}"));
        }
        let lender = self.case.bucket_policy().and_then(|policy| KeyUser::lender_of(&policy.record));
        match lender.map(|lender| acting_as(&lender, self.users)) {
            Some(Err(why)) => Finding::no(format!("{allowed}, but the bucket's owner {why}")),
            Some(Ok(UserAccess { user, may_read: false, reason, .. })) => {
                Finding::no(format!("{allowed}, but the bucket's owner {} {reason}", user.name))
            }
            Some(Ok(_)) | None => Finding::yes(allowed),
        }
    }

    fn why_nothing_allows(&self, chosen: &Fact) -> String {
        let (place, case) = (self.place, self.case);
        let mut unblocked = place.bucket.settings.clone();
        unblocked.public_access_block = None;
        let in_force = Case { settings: Some(&unblocked), has_new_owner: false, ..case };
        match in_force.rule(place.operation(), place.object(), &self.facts(chosen)) {
            Ruling::Open { lent_by: Some(statement), .. } => {
                let why = match case.has_new_owner {
                    true => "the bucket has another owner than when its policy was stored",
                    false => "the bucket's public access block turns it off",
                };
                format!("the statement {:?} of the bucket's policy would allow it, but {why}", statement.name)
            }
            Ruling::Open { .. } | Ruling::DeniedByKey(_) | Ruling::DeniedByBucket(_) => match case.key {
                None => "no policy of the bucket makes it public".to_owned(),
                Some(key) if key.policy.is_some() => "is not allowed by its own policy".to_owned(),
                Some(_) => "has no right for this path".to_owned(),
            },
        }
    }

    /// What a request must and must not be like.
    fn conditions(&self) -> Vec<String> {
        let (operation, object) = (self.place.operation(), self.place.object());
        let [worst, best] = [Fact::Unknown, Fact::TestedBefore].map(|fact| self.facts(&fact));
        let statements = self.case.depending_on_request(operation, object, &worst, &best);
        let describe = |statement: &Statement| {
            let verb = if statement.is_deny() { "does not meet" } else { "meets" };
            format!("the request {verb} {} (statement {:?})", statement.conditions_text(), statement.name)
        };
        let (denials, allows): (Vec<&Statement>, Vec<&Statement>) =
            statements.into_iter().partition(|statement| statement.is_deny());
        let allows: Vec<String> = allows.into_iter().map(describe).collect();
        let allows = (!allows.is_empty()).then(|| allows.join(", or "));
        allows.into_iter().chain(denials.into_iter().map(describe)).collect()
    }
}
