//! What is known about a request once it is authenticated: its rights, its headers, and the connection that serves it.

use std::sync::Arc;

use hyper::HeaderMap;
use s3s::{S3Error, S3Result, TrailingHeaders, s3_error};

use crate::access_keys::Key;
use crate::auth::signed_headers::SignedHeaders;
use crate::mapping::stored_metadata::RequestId;
use crate::metrics::Metrics;
use crate::settings::cache::SettingsCache;
use crate::storage::object_store::{ObjectStore, WriteCondition};

/// Serves the requests of one user, or those of all access keys that have no user.
pub(crate) struct Gateway {
    pub(crate) store: ObjectStore,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) settings: SettingsCache,
}

/// In the extensions of a `PutObject` that a form has become. Its `Content-Length` is only an upper limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FromForm;

/// The rights and headers of a request, without its parameters.
pub(crate) struct RequestContext {
    pub(crate) rights: Arc<Key>,
    /// The gateway whose connection to the cluster acts for the user of the request's access key.
    pub(crate) gateway: Arc<Gateway>,
    /// The headers as the client has sent them.
    pub(crate) headers: HeaderMap,
    pub(crate) signed: SignedHeaders,
    pub(crate) trailers: Option<TrailingHeaders>,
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
    /// Checks the right to read a path that the request names, such as the source of a copy.
    pub(crate) fn check_may_read(&self, path: &str) -> S3Result<()> {
        if self.rights.may_read(path) { Ok(()) } else { Err(access_denied()) }
    }
    /// Checks the right to write a path that the request names, such as an object in `DeleteObjects`.
    pub(crate) fn check_may_write(&self, path: &str) -> S3Result<()> {
        if self.rights.may_write(path) { Ok(()) } else { Err(access_denied()) }
    }
}

pub(crate) fn access_denied() -> S3Error {
    s3_error!(AccessDenied, "the access key lacks the right to do this: `gfs key list` shows its rights")
}
