//! The way of a request to the library s3s. Preflights end before it; forms and URLs of version 2 are verified here.

use std::sync::Arc;
use std::time::SystemTime;

use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use s3s::service::S3Service;
use s3s::{Body, HttpRequest, HttpResponse, S3Error, S3ErrorCode, S3Result, s3_error};

use crate::auth::access_check::{KeyCache, OperationName};
use crate::auth::bucket_domains::{BucketDomains, Target};
use crate::auth::signature_v2::{UrlV2, not_covered};
use crate::auth::signed_headers::{PRESIGNED_SECONDS_MAX, check_amz_headers, parameters_of};
use crate::config::CorsDefault;
use crate::forms::form::Form;
use crate::http::cors::{CrossOrigin, Permission};
use crate::s3s_fixes::date_header;
use crate::settings::cache::{Bucket, SettingsCache};
use crate::settings::cors_rules::CorsRules;
use crate::unsupported_headers::{AES256, ENCRYPTION};

/// The operations whose answers say how an object is encrypted.
const SHOW_ENCRYPTION: [&str; 9] = [
    "CompleteMultipartUpload",
    "CopyObject",
    "CreateMultipartUpload",
    "GetObject",
    "HeadObject",
    "PostObject",
    "PutObject",
    "UploadPart",
    "UploadPartCopy",
];

pub(crate) struct Router {
    pub(crate) service: S3Service,
    pub(crate) keys: KeyCache,
    pub(crate) settings: SettingsCache,
    pub(crate) domains: BucketDomains,
    pub(crate) cors: CorsDefault,
    pub(crate) disks_encrypted: bool,
    /// `http` or `https`: what the gateway's port speaks.
    pub(crate) scheme: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RequestKind {
    Form,
    PresignedV2,
    Ordinary,
}

impl Router {
    /// Answers a request, and says what the website that has sent it may see of the answer.
    pub(crate) async fn answer(
        &self,
        request: HttpRequest,
        operation: &OperationName,
    ) -> (HttpResponse, Option<Permission>) {
        if request.method() == Method::OPTIONS {
            operation.set("Preflight");
            let target = self.domains.target_of(&request);
            return match self.check_preflight(CrossOrigin::of(&request, target.as_ref()), target).await {
                Ok(permission) => (HttpResponse::new(Body::empty()), Some(permission)),
                Err(error) => (error_to_response(error), None),
            };
        }
        let mut cross_origin = CrossOrigin::of(&request, None);
        let target = cross_origin.as_ref().and_then(|_| self.domains.target_of(&request));
        // Together, so that a request does not wait twice for a cluster that is down.
        let (answer, bucket) =
            tokio::join!(self.execute(request, operation, cross_origin.as_mut()), self.bucket_of(target));
        let mut answer = answer.unwrap_or_else(error_to_response);
        if self.disks_encrypted && answer.status().is_success() && SHOW_ENCRYPTION.contains(&operation.name())
        {
            answer.headers_mut().insert(ENCRYPTION, HeaderValue::from_static(AES256));
        }
        // If the rules can't be read, they might forbid this website.
        let asked = cross_origin.zip(bucket.ok());
        (
            answer,
            asked.and_then(|(asked, bucket)| asked.permission(cors_rules_of(bucket.as_deref()), self.cors)),
        )
    }

    async fn check_preflight(
        &self,
        asked: Option<CrossOrigin>,
        target: Option<Target>,
    ) -> S3Result<Permission> {
        let asked = asked.ok_or_else(|| {
            s3_error!(
                InvalidRequest,
                "a CORS preflight request (OPTIONS) needs the headers Origin and Access-Control-Request-Method"
            )
        })?;
        asked.check_preflight(cors_rules_of(self.bucket_of(target).await?.as_deref()), self.cors)
    }

    /// A missing bucket is like one without settings, so that a script can make it, or read `NoSuchBucket`.
    async fn bucket_of(&self, target: Option<Target>) -> S3Result<Option<Arc<Bucket>>> {
        match target {
            Some(target) => self.settings.of_bucket(&target.bucket).await,
            None => Ok(None),
        }
    }

    async fn execute(
        &self,
        mut request: HttpRequest,
        operation: &OperationName,
        cross_origin: Option<&mut CrossOrigin>,
    ) -> S3Result<HttpResponse> {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        if self.disks_encrypted && is_read && request.headers().contains_key(ENCRYPTION) {
            return Err(s3_error!(
                InvalidArgument,
                "the header {ENCRYPTION} is only for uploads: leave it out"
            ));
        }
        match classify(&request)? {
            RequestKind::Ordinary => {
                check_amz_headers(&mut request)?;
                date_header::copy_for_signature(&mut request);
            }
            RequestKind::PresignedV2 => {
                let target = self.domains.target_of(&request);
                let url = UrlV2::take_from(&mut request, target.as_ref(), SystemTime::now())?;
                let key = self.keys.find_key(&url.key_id).await?;
                request.extensions_mut().insert(url.verify(key.secret())?);
            }
            RequestKind::Form => {
                operation.set("PostObject");
                return Box::pin(self.upload_form(request, cross_origin)).await;
            }
        }
        self.call_service(request).await
    }

    async fn upload_form(
        &self,
        request: HttpRequest,
        cross_origin: Option<&mut CrossOrigin>,
    ) -> S3Result<HttpResponse> {
        let target = self.domains.target_of(&request);
        let form = Form::read_fields(request, target).await;
        if let Some(cross_origin) = cross_origin {
            // The error of a form that can't be read reveals nothing, and its author needs it.
            cross_origin.is_signed = !form.as_ref().is_ok_and(|form| matches!(form.key_id(), Ok(None)));
        }
        let form = form?;
        let key = match form.key_id()?.map(str::to_owned) {
            Some(id) => Some(self.keys.find_key(&id).await?),
            None => None,
        };
        let secret = key.as_ref().map(|key| key.secret());
        let (upload, answer) = form.into_upload(secret, self.scheme, SystemTime::now())?;
        Ok(answer.finish(self.call_service(upload).await?))
    }

    async fn call_service(&self, request: HttpRequest) -> S3Result<HttpResponse> {
        let answer = self.service.call(request).await;
        answer.map_err(|error| S3Error::with_source(S3ErrorCode::InternalError, error.into()))
    }
}

fn cors_rules_of(bucket: Option<&Bucket>) -> Option<&CorsRules> {
    bucket?.settings.cors.as_ref()
}

pub(crate) fn error_to_response(error: S3Error) -> HttpResponse {
    error.to_http_response().unwrap_or_else(|_| {
        let mut response = HttpResponse::new(Body::empty());
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response
    })
}

/// Finds the requests that s3s must not see as they are, and refuses those that it would accept although S3 does not.
pub(crate) fn classify<B>(request: &Request<B>) -> S3Result<RequestKind> {
    // Look at all values of a header: s3s skips those that are not UTF-8.
    let begins_with = |name, beginning: &str| {
        let mut values =
            request.headers().get_all(name).iter().map(|value| value.as_bytes().trim_ascii_start());
        values.any(|value| {
            value.get(..beginning.len()).is_some_and(|first| first.eq_ignore_ascii_case(beginning.as_bytes()))
        })
    };
    if *request.method() == Method::POST && begins_with(CONTENT_TYPE, "multipart/form-data") {
        return Ok(RequestKind::Form);
    }
    // Otherwise `mc admin` would report that a bucket does not exist.
    let is_minio_admin = |agent: &HeaderValue| agent.to_str().is_ok_and(|agent| agent.contains("madmin-go"));
    if request.uri().path().starts_with("/minio/admin/")
        && request.headers().get(USER_AGENT).is_some_and(is_minio_admin)
    {
        return Err(s3_error!(
            NotImplemented,
            "this server is gfs, not MinIO, and does not support `mc admin`: use `gfs key`, `gfs webhook` and `gfs cluster status` (docs/from-minio.md)"
        ));
    }
    if begins_with(AUTHORIZATION, "aws ") {
        return Err(not_covered("an Authorization header"));
    }
    // Guard cors_of_strangers: s3s would take this request as unsigned, but it counts as signed for CORS.
    let mut signatures = request.headers().get_all(AUTHORIZATION).iter();
    if signatures.next().is_some_and(|first| first.to_str().is_err()) || signatures.next().is_some() {
        return Err(s3_error!(
            AccessDenied,
            "the request must have exactly one signature, made with AWS Signature Version 4"
        ));
    }
    let mut kind = RequestKind::Ordinary;
    for (name, value) in parameters_of(request.uri()) {
        match name.as_str() {
            "Signature" => kind = RequestKind::PresignedV2,
            "X-Amz-Expires" => {
                let seconds = value.parse::<u64>().ok();
                if seconds.is_none_or(|seconds| seconds > PRESIGNED_SECONDS_MAX) {
                    return Err(s3_error!(
                        AuthorizationQueryParametersError,
                        "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be \
                         less than {PRESIGNED_SECONDS_MAX} seconds"
                    ));
                }
            }
            _ => {}
        }
    }
    Ok(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(method: Method, uri: &str, headers: &[(&str, &str)]) -> Result<RequestKind, String> {
        let request = Request::builder().method(method).uri(uri);
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
        classify(&request.body(()).unwrap()).map_err(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn mc_admin_is_refused_by_name_and_a_bucket_minio_works() {
        let asked_by = |agent| kind(Method::GET, "/minio/admin/v3/info", &[("user-agent", agent)]);
        assert_eq!(asked_by("MinIO (linux; amd64) madmin-go/3.0.70 mc/1"), Err("NotImplemented".to_owned()));
        assert_eq!(asked_by("MinIO (linux; amd64) minio-go/v7.0.90 mc/1"), Ok(RequestKind::Ordinary));
    }

    #[test]
    fn no_form_or_signature_v2_is_left_to_s3s() {
        assert_eq!(kind(Method::GET, "/b/k?Signatur%65=x", &[]), Ok(RequestKind::PresignedV2));
        let old_header = Err("InvalidRequest".to_owned());
        assert_eq!(kind(Method::GET, "/b/k", &[("authorization", "AWS a:b")]), old_header);
        assert_eq!(
            kind(Method::GET, "/b/k", &[("authorization", "x"), ("authorization", "AWS a:b")]),
            old_header
        );
        assert_eq!(
            kind(Method::GET, "/b/k", &[("authorization", "AWS4-HMAC-SHA256 x")]),
            Ok(RequestKind::Ordinary)
        );
        let second =
            [("content-type", "text/plain"), ("content-type", "Multipart/Form-Data; boundary=\"\u{e9}\"")];
        assert_eq!(kind(Method::POST, "/b", &second), Ok(RequestKind::Form));
        let mail = [("content-type", "multipart/related; boundary=x")];
        assert_eq!(
            kind(Method::POST, "/b/k?uploads", &mail),
            Ok(RequestKind::Ordinary),
            "the type of an object"
        );
    }

    #[test]
    fn unreadable_signature_does_not_count_as_none() {
        for headers in [&[("authorization", "\u{e9}")][..], &[("authorization", "a"), ("authorization", "b")]]
        {
            assert_eq!(kind(Method::GET, "/b/k", headers), Err("AccessDenied".to_owned()));
        }
    }

    #[test]
    fn presigned_urls_are_valid_for_a_week_at_most() {
        assert_eq!(kind(Method::GET, "/b/k?X-Amz-Expires=604800", &[]), Ok(RequestKind::Ordinary));
        let long = Err("AuthorizationQueryParametersError".to_owned());
        assert_eq!(kind(Method::GET, "/b/k?X-Amz-Expires=604801", &[]), long);
        assert_eq!(kind(Method::GET, "/b/k?X-Amz-Expires=x", &[]), long);
    }
}
