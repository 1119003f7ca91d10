//! Access control: finds the access key of each request, and checks its rights.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use gfs_client::fs::{Error, Gfs, Identity};
use gfs_proto::cache::BoundedCache;
use hyper::{HeaderMap, Method, Uri};
use parking_lot::Mutex;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::path::S3Path;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

use crate::auth::audit::Audit;
use crate::auth::decision::Asked;
use crate::auth::operations::Operation;
use crate::auth::request_context::{RequestContext, access_denied, unsigned_refusal};
use crate::auth::ruling::KnownKey;
use crate::auth::signed_headers::parameters_of;
use crate::auth::user_connections::UserConnections;
use crate::error::{bucket_exists, failed_with, no_such_key, to_s3_error};
use crate::mapping::volumes;
use crate::policy::actions::Action;
use crate::policy::network::Network;
use crate::{access_keys, unsupported_headers};

/// How long a key is cached. A removed key is still accepted for this time.
const KNOWN_FOR: Duration = Duration::from_secs(5);
/// How long the gateway remembers that an id has no key.
const UNKNOWN_FOR: Duration = Duration::from_secs(1);
/// Maximum number of access key ids in the cache.
const KNOWN_MAX: usize = 10_000;

/// The name of a request's operation. It is set once the request has been parsed.
#[derive(Clone, Debug, Default)]
pub(crate) struct OperationName(Arc<OnceLock<String>>);

impl OperationName {
    /// The first name stays: a form is not counted as the `PutObject` that it becomes.
    pub(crate) fn set(&self, name: &str) {
        self.0.get_or_init(|| name.to_owned());
    }
    pub(crate) fn name(&self) -> &str {
        self.0.get().map_or("unknown", String::as_str)
    }
}

/// What the masters had for an id.
#[derive(Clone)]
enum Lookup {
    Valid(Arc<KnownKey>),
    Expired,
    Unknown,
}

impl Lookup {
    /// A key that has expired in the cache is looked up again, because it may have been renewed.
    fn is_current(&self, age: Duration) -> bool {
        match self {
            Self::Valid(key) => age < KNOWN_FOR && !key.full.has_expired(),
            Self::Expired | Self::Unknown => age < UNKNOWN_FOR,
        }
    }

    fn into_key(self) -> S3Result<Arc<KnownKey>> {
        let why = match self {
            Self::Valid(key) => return Ok(key),
            Self::Expired => "this access key has expired: ask an administrator to run `gfs key renew`",
            Self::Unknown => "The AWS Access Key Id you provided does not exist in our records.",
        };
        Err(S3Error::with_message(S3ErrorCode::InvalidAccessKeyId, why))
    }
}

/// The time of a lookup, and its result.
type CachedKey = (Instant, Lookup);

#[derive(Clone)]
pub(crate) struct KeyCache {
    fs: Gfs,
    /// Whether the gateway has a token. If so, errors reveal nothing about the cluster to unauthenticated clients.
    has_token: bool,
    /// Looked-up keys by id. Locked briefly, never across `.await`.
    cache: Arc<Mutex<BoundedCache<String, CachedKey, KNOWN_MAX>>>,
}

impl KeyCache {
    pub(crate) fn new(fs: &Gfs, identity: &Identity) -> Self {
        Self { fs: fs.clone(), has_token: identity.user.is_some(), cache: Arc::default() }
    }

    pub(crate) async fn find_key(&self, id: &str) -> S3Result<Arc<KnownKey>> {
        let cache = self.cache.lock().get(id).cloned();
        if let Some((since, key)) = cache
            && key.is_current(since.elapsed())
        {
            return key.into_key();
        }
        // The age counts from the question, so that a slow answer does not prolong it.
        let asked = Instant::now();
        let key = access_keys::find_even_if_expired(&self.fs, id)
            .await
            .map_err(|error| self.lookup_error(error))?;
        let key = key.map(KnownKey::new).transpose().map_err(|_| {
            s3_error!(
                ServiceUnavailable,
                "the policy of this access key needs a newer release: upgrade this gateway"
            )
        })?;
        let key = match key {
            Some(key) if key.full.has_expired() => Lookup::Expired,
            Some(key) => Lookup::Valid(Arc::new(key)),
            None => Lookup::Unknown,
        };
        self.cache.lock().insert(id.to_owned(), (asked, key.clone()));
        key.into_key()
    }

    /// The S3 error for a failed lookup of an access key. If the gateway has a token, the error hides details,
    /// because the S3 client is not authenticated yet.
    fn lookup_error(&self, error: Error) -> S3Error {
        if failed_with!(error, NotLoggedIn | Denied) {
            return s3_error!(
                ServiceUnavailable,
                "the cluster refuses this gateway, which lacks a valid token"
            );
        }
        if !self.has_token {
            return to_s3_error(error);
        }
        tracing::debug!(%error, "can't look up an access key");
        s3_error!(ServiceUnavailable, "the cluster does not answer")
    }
}

#[async_trait::async_trait]
impl S3Auth for KeyCache {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        Ok(SecretKey::from(self.find_key(id).await?.secret()))
    }
}

/// What the decisions of all requests share.
pub(crate) struct Authorizer {
    pub(crate) users: Arc<UserConnections>,
    pub(super) proxies: Vec<Network>,
    pub(super) audit: Audit,
}

impl Authorizer {
    pub(crate) fn new(users: Arc<UserConnections>, proxies: Vec<Network>) -> Self {
        Self { users, proxies, audit: Audit::default() }
    }
}

/// Decides each request before its body is read, and puts the gateway that serves it into its context.
pub(crate) struct RequestCheck;

#[async_trait::async_trait]
impl S3Access for RequestCheck {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let name = request.s3_op().name().to_owned();
        if let Some(operation) = request.extensions_mut().get::<OperationName>() {
            // Report the name of the operation to the metrics.
            operation.set(&name);
        }
        if name == "ListObjects" && parameters_of(request.uri()).any(|(name, _)| name == "events") {
            return Err(s3_error!(
                NotImplemented,
                "MinIO's stream of events is not supported: use bucket notifications"
            ));
        }
        let mut shared =
            request.extensions_mut().remove::<Arc<RequestContext>>().ok_or_else(access_denied)?;
        let context = Arc::get_mut(&mut shared).ok_or_else(access_denied)?;
        let refuse_unsupported = |headers: &HeaderMap| {
            unsupported_headers::refuse_unsupported(&name, request.method(), headers, request.uri().query())
        };
        match (request.s3_path().get_bucket_name(), Operation::named(&name)) {
            (None, _) if name == "ListBuckets" => {
                context.rights = context.decide_list_of_buckets()?.unwrap_or_else(|| context.rights.clone());
            }
            (Some(bucket), Some(operation)) => {
                admit(context, operation, bucket, request.s3_path().get_object_key(), request.uri()).await?;
            }
            _ if !context.is_signed() => return Err(unsigned_refusal()),
            _ => {
                refuse_unsupported(request.headers())?;
                return Err(s3_error!(NotImplemented, "{name} is not supported"));
            }
        }
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        if !is_read && let S3Path::Object { bucket, key } = request.s3_path() {
            let store = &context.gateway.store;
            volumes::check_changeable(&store.fs, &store.root.address_of(bucket, key))?;
        }
        let is_acl_redundant = context.header("x-amz-acl") == Some("public-read")
            && request.s3_path().get_object_key().is_some_and(|key| context.is_public(key));
        if is_acl_redundant {
            let mut others = request.headers().clone();
            others.remove("x-amz-acl");
            refuse_unsupported(&others)?;
        } else {
            refuse_unsupported(request.headers())?;
        }
        request.extensions_mut().insert(shared);
        Ok(())
    }
}

async fn admit(
    context: &mut RequestContext,
    operation: Operation,
    bucket: &str,
    object: Option<&str>,
    uri: &Uri,
) -> S3Result<()> {
    let (mut version, mut prefix, mut delimiter) = (None, None, None);
    for (name, value) in parameters_of(uri) {
        let parameter = match name.as_str() {
            "versionId" => &mut version,
            "prefix" if operation.need.is_list() => &mut prefix,
            "delimiter" if operation.need.is_list() => &mut delimiter,
            _ if name.starts_with("response-") && !context.is_signed() => {
                return Err(s3_error!(
                    InvalidRequest,
                    "only signed requests may use the response-* parameters"
                ));
            }
            _ => continue,
        };
        // Guard two_prefixes: the decision and the operation must see the same value.
        if parameter.replace(value).is_some() {
            return Err(s3_error!(InvalidArgument, "the parameter {name} is given twice"));
        }
    }
    let sets_lock = operation.is(Action::PutObjectRetention) || operation.is(Action::PutObjectLegalHold);
    if !context.is_signed() && (sets_lock || context.lock_actions().next().is_some()) {
        return Err(s3_error!(AccessDenied, "only signed requests may set object locks"));
    }
    context.settings = context.caller.gateway.settings.of_bucket(bucket).await?;
    bucket.clone_into(&mut context.bucket);
    let [prefix, delimiter] = [&prefix, &delimiter].map(|text| text.as_deref().unwrap_or_default());
    let asked = Asked { operation, bucket, object, prefix, delimiter };
    let version = version.as_deref();
    let decision = match (context.decide_version(asked, version, context.settings.as_ref()).await, object) {
        // rclone creates the bucket before it copies a file, and gives up if that is denied.
        (Err(error), None) if operation.is(Action::CreateBucket) => {
            let exists = Box::pin(context.may_know_bucket_exists(operation)).await;
            return Err(if exists { bucket_exists() } else { error });
        }
        (Err(error), Some(key))
            if operation.of_version(version).is(Action::GetObject)
                && *error.code() == S3ErrorCode::AccessDenied =>
        {
            return Err(if Box::pin(context.may_know_it_is_missing(bucket, key)).await {
                no_such_key()
            } else {
                error
            });
        }
        (decision, _) => decision?,
    };
    context.gateway = decision.gateway;
    if let Some(rights) = decision.rights {
        context.rights = rights;
    }
    let block = context.settings.as_ref().and_then(|known| known.settings.public_access_block);
    let is_public = |acl: &str| acl.starts_with("public-") || acl == "authenticated-read";
    if block.is_some_and(|block| block.block_acls) && context.header("x-amz-acl").is_some_and(is_public) {
        return Err(s3_error!(AccessDenied, "the bucket's public access block forbids public ACLs"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::access_keys::{FullKey, Key};

    #[test]
    fn cache_does_not_outlast_the_date_of_a_key() {
        for expires in [None, Some(UNIX_EPOCH)] {
            let (id, secret) = (String::new(), String::new());
            let key = Key { id, secret, grants: Vec::new(), user: None, created: UNIX_EPOCH };
            let full = FullKey {
                key,
                managed: Vec::new(),
                policy: None,
                expires,
                ends_with_user: false,
                is_hidden: false,
            };
            let cached = Lookup::Valid(Arc::new(KnownKey::new(full).unwrap()));
            assert_eq!(cached.is_current(Duration::ZERO), expires.is_none());
        }
    }
}
