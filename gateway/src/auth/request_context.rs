//! What is known about a request once it is authenticated: its rights, its headers, and the connection that serves it.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use hyper::HeaderMap;
use parking_lot::Mutex;
use s3s::{S3Error, S3Result, TrailingHeaders, s3_error};

use crate::auth::access_check::Authorizer;
use crate::auth::origin::Peer;
use crate::auth::ruling::KnownKey;
use crate::auth::signed_headers::SignedHeaders;
use crate::mapping::stored_metadata::RequestId;
use crate::metrics::Metrics;
use crate::policy::actions::Actions;
use crate::settings::cache::{Bucket, SettingsCache};
use crate::storage::confinement::Confinement;
use crate::storage::object_store::{ObjectStore, WriteCondition};
use crate::storage::rights::Rights;

/// Serves the requests of one user, or those of all access keys that have no user.
pub(crate) struct Gateway {
    pub(crate) store: ObjectStore,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) settings: SettingsCache,
    /// Set for one request that may name only the current version: the action that it lacks for the others.
    pub(crate) missing_version_action: Option<Actions>,
}

impl Gateway {
    /// A gateway with the same connection, for one request.
    pub(super) fn confined(&self, confinement: Arc<Confinement>) -> Arc<Self> {
        let mut gateway = self.share();
        gateway.store.confinement = Some(confinement);
        Arc::new(gateway)
    }
    pub(super) fn share(&self) -> Self {
        Self {
            store: self.store.share(),
            metrics: self.metrics.clone(),
            settings: self.settings.clone(),
            missing_version_action: self.missing_version_action,
        }
    }
}

/// Keeps the connections of a request's user and lenders open until the answer has been sent.
#[derive(Clone, Default)]
pub(crate) struct GatewaysInUse(Arc<Mutex<Vec<Arc<Gateway>>>>);

impl GatewaysInUse {
    pub(crate) fn hold(&self, gateway: &Arc<Gateway>) {
        let mut held = self.0.lock();
        if gateway.store.user().is_some() && !held.iter().any(|one| Arc::ptr_eq(one, gateway)) {
            held.push(gateway.clone());
        }
    }
}

/// Who sends a request.
pub(crate) struct Caller {
    /// `None` for an unsigned request.
    pub(crate) key: Option<Arc<KnownKey>>,
    /// The gateway whose connection to the cluster acts for the key's user.
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) peer: Peer,
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) in_use: GatewaysInUse,
    /// Whether the key's user owns the request's bucket. It is set if a decision needs it.
    pub(crate) owns_bucket: OnceLock<bool>,
}

/// In the extensions of a `PutObject` that a form has become. Its `Content-Length` is only an upper limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FromForm;

/// The rights and headers of a request, without its parameters.
pub(crate) struct RequestContext {
    pub(crate) caller: Caller,
    /// What the request's lists may show.
    pub(crate) rights: Arc<Rights>,
    /// The gateway that serves the request: the caller's, or that of the bucket's owner.
    pub(crate) gateway: Arc<Gateway>,
    /// The name and the settings of the request's bucket. Both are set when the request is decided.
    pub(crate) bucket: String,
    pub(crate) settings: Option<Arc<Bucket>>,
    /// The headers as the client has sent them.
    pub(crate) headers: HeaderMap,
    pub(crate) signed: SignedHeaders,
    pub(crate) trailers: Option<TrailingHeaders>,
    /// The body of a `PUT` to a bucket, and else empty. s3s drops the tags in that of `CreateBucket`.
    pub(crate) bucket_body: Bytes,
    /// See [`FromForm`].
    pub(crate) is_form: bool,
    pub(crate) request_id: RequestId,
    /// The region for which the request was signed.
    pub(crate) region: Option<String>,
    /// The URL of the bucket or object.
    pub(crate) location: String,
}

impl RequestContext {
    /// `None` if the header is missing, empty or not ASCII.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok()).filter(|text| !text.is_empty())
    }
    pub(crate) fn write_condition(&self) -> S3Result<WriteCondition> {
        WriteCondition::parse(self.header("if-match"), self.header("if-none-match"))
    }
    pub(crate) fn is_signed(&self) -> bool {
        self.caller.key.is_some()
    }
}

pub(crate) fn access_denied() -> S3Error {
    s3_error!(AccessDenied, "the access key lacks the right to do this: `gfs key list` shows its rights")
}

pub(crate) fn unsigned_refusal() -> S3Error {
    s3_error!(
        AccessDenied,
        "requests must be signed, unless a bucket's policy allows anonymous access: sign the request with an access key (`gfs key create` makes one)"
    )
}
