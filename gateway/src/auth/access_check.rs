//! Access control: finds the access key of each request, and checks its rights.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use gfs_client::fs::{Error, Gfs, Identity};
use hyper::Method;
use parking_lot::Mutex;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::path::S3Path;
use s3s::{S3Error, S3Result, s3_error};

use crate::access_keys::{self, Key};
use crate::auth::request_context::{RequestContext, access_denied};
use crate::error::{failed_with, to_s3_error};
use crate::mapping::object_paths::BucketRoot;
use crate::mapping::volumes;
use crate::unsupported_headers;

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

/// The time of a lookup, and the key that it found, if any.
type CachedKey = (Instant, Option<Arc<Key>>);

#[derive(Clone)]
pub(crate) struct KeyCache {
    fs: Gfs,
    root: BucketRoot,
    /// Whether the gateway has a token. If so, errors reveal nothing about the cluster to unauthenticated clients.
    has_token: bool,
    /// Looked-up keys by id. Locked briefly, never across `.await`.
    cache: Arc<Mutex<BTreeMap<String, CachedKey>>>,
}

impl KeyCache {
    pub(crate) fn new(fs: &Gfs, root: &BucketRoot, identity: &Identity) -> Self {
        Self { fs: fs.clone(), root: root.clone(), has_token: identity.user.is_some(), cache: Arc::default() }
    }

    pub(crate) async fn find_key(&self, id: &str) -> S3Result<Arc<Key>> {
        let unknown = || {
            s3_error!(InvalidAccessKeyId, "The AWS Access Key Id you provided does not exist in our records.")
        };
        let cache = self.cache.lock().get(id).cloned();
        if let Some((since, key)) = cache
            && since.elapsed() < if key.is_some() { KNOWN_FOR } else { UNKNOWN_FOR }
        {
            return key.ok_or_else(unknown);
        }
        let key =
            access_keys::find(&self.fs, id).await.map_err(|error| self.lookup_error(error))?.map(Arc::new);
        let mut cache = self.cache.lock();
        if cache.len() >= KNOWN_MAX {
            cache.clear();
        }
        cache.insert(id.to_owned(), (Instant::now(), key.clone()));
        key.ok_or_else(unknown)
    }

    /// The S3 error for a failed lookup of an access key. If the gateway has a token, the error hides details,
    /// because the S3 client is not authenticated yet.
    fn lookup_error(&self, error: Error) -> S3Error {
        if failed_with!(error, NotLoggedIn | Denied) {
            return s3_error!(ServiceUnavailable, "the cluster refuses this gateway: it needs a valid token");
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
        Ok(SecretKey::from(self.find_key(id).await?.secret.as_str()))
    }
}

#[async_trait::async_trait]
impl S3Access for KeyCache {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let name = request.s3_op().name().to_owned();
        if let Some(operation) = request.extensions_mut().get::<OperationName>() {
            // Report the name of the operation to the metrics.
            operation.set(&name);
        }
        let context =
            request.extensions_mut().get::<Arc<RequestContext>>().cloned().ok_or_else(access_denied)?;
        let key = &context.rights;
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let is_allowed = match request.s3_path() {
            // Every key may list buckets. The list contains only those in which the key has rights.
            S3Path::Root => is_read,
            // Allow the request if the key has any rights in the bucket. Lists leave out objects that the key
            // may not read, and `DeleteObjects` checks each object itself.
            S3Path::Bucket { bucket } if is_read || name == "DeleteObjects" => {
                key.has_rights_above_or_below(&self.root.bucket_path(bucket))
            }
            S3Path::Bucket { bucket } => key.may_write(&self.root.bucket_path(bucket)),
            S3Path::Object { bucket, key: object } => {
                let path = self.root.address_of(bucket, object).path();
                if is_read { key.may_read(&path) } else { key.may_write(&path) }
            }
        };
        if !is_allowed {
            return Err(access_denied());
        }
        if !is_read && let S3Path::Object { bucket, key } = request.s3_path() {
            volumes::check_changeable(&context.gateway.store.fs, &self.root.address_of(bucket, key))?;
        }
        unsupported_headers::refuse_unsupported(
            &name,
            request.method(),
            request.headers(),
            request.uri().query(),
        )
    }
}
