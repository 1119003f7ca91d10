//! Prepares requests for the library s3s once their signatures have been verified.
//!
//! s3s refuses or misreads some requests that S3 accepts, and their headers can't be corrected before, because
//! the signature covers them. So two services of s3s work one after the other. The first verifies signatures,
//! and passes every request to [`CorrectingRoute`]. The second one parses the corrected request and calls the gateway.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http_body_util::LengthLimitError;
use hyper::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_RANGE,
    CONTENT_TYPE, EXPIRES, HOST, HeaderName, HeaderValue, RANGE,
};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use s3s::dto::Range;
use s3s::route::S3Route;
use s3s::service::S3Service;
use s3s::{
    Body, HttpRequest, S3Error, S3ErrorCode, S3Request, S3Response, S3Result, TrailingHeaders, s3_error,
};

use crate::auth::access_check::{Authorizer, KeyCache};
use crate::auth::bucket_domains::BucketDomains;
use crate::auth::request_context::{Caller, FromForm, RequestContext, access_denied, unsigned_refusal};
use crate::auth::signed_headers::{SignedHeaders, VerifiedSignature, parameters_of};
use crate::mapping::stored_metadata::RequestId;
use crate::s3s_fixes::date_header;
use crate::s3s_fixes::xml_bodies::{SETTING_XML_BYTES_MAX, expected_bodies};
use crate::transfer::checksums::BodyHasher;
use crate::transfer::upload::to_body_error;

/// Maximum size of a request body in XML. A list of 10,000 parts with their checksums fits.
pub(crate) const XML_BYTES_MAX: usize = 4 << 20;
/// Headers that are stored with an object. s3s refuses some of their values, so the gateway reads them itself
/// ([`crate::mapping::stored_metadata::StoredHeaders::from_request`]).
const STORED: [HeaderName; 6] =
    [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES];
const DATED_CONDITIONS: [&str; 4] = [
    "if-modified-since",
    "if-unmodified-since",
    "x-amz-copy-source-if-modified-since",
    "x-amz-copy-source-if-unmodified-since",
];

/// Receives all requests with a valid signature, or without any.
pub(crate) struct CorrectingRoute {
    pub(crate) keys: KeyCache,
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) domains: BucketDomains,
    /// Executes the requests.
    pub(crate) service: S3Service,
    /// `http` or `https`: what the gateway's port speaks.
    pub(crate) scheme: &'static str,
}

impl CorrectingRoute {
    async fn identify(&self, key_id: Option<&str>, extensions: &Extensions) -> S3Result<Caller> {
        let key = match key_id {
            Some(id) => Some(self.keys.find_key(id).await?),
            None => None,
        };
        let gateway = self.authorizer.users.gateway_for_key(key.as_ref().map(|key| &key.full)).await?;
        if key.as_ref().is_some_and(|key| key.full.is_hidden) && !gateway.store.guarded.is_active() {
            gateway.store.guarded.activate();
        }
        let (peer, in_use) =
            extensions.get().copied().zip(extensions.get().cloned()).ok_or_else(access_denied)?;
        let caller = Caller {
            key,
            gateway,
            peer,
            authorizer: self.authorizer.clone(),
            in_use,
            owns_bucket: OnceLock::new(),
        };
        caller.in_use.hold(&caller.gateway);
        Ok(caller)
    }

    /// Refuses a stranger before any body is read, unless the bucket allows something to everybody.
    async fn check_unsigned(&self, caller: &Caller, uri: &Uri, headers: &HeaderMap) -> S3Result<()> {
        let target = self.domains.target_in(uri, headers).ok_or_else(unsigned_refusal)?;
        let known = caller.gateway.settings.of_bucket(&target.bucket).await?;
        let policy =
            known.as_ref().and_then(|known| known.settings.policy.as_ref()).ok_or_else(unsigned_refusal)?;
        if !policy.rules.statements.iter().any(|statement| statement.is_allow_for_everybody()) {
            return Err(unsigned_refusal());
        }
        // s3s decodes chunks only after a signature. They would be stored as the content.
        let has = |name, part: &str| {
            headers.get_all(name).iter().any(|value| value.to_str().is_ok_and(|text| text.contains(part)))
        };
        if has("x-amz-content-sha256", "STREAMING-") || has("content-encoding", "aws-chunked") {
            return Err(s3_error!(
                NotImplemented,
                "unsigned uploads in aws-chunked encoding are not supported: in the client's environment, set AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
            ));
        }
        Ok(())
    }
}

#[async_trait::async_trait]
impl S3Route for CorrectingRoute {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }
    /// Lets every request pass here: `call` checks the access key itself.
    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
        Ok(())
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let S3Request { input: mut body, method, uri, mut headers, mut extensions, trailing_headers, .. } =
            request;
        date_header::remove_copy(&mut headers, &mut extensions);
        let signature = match request.credentials {
            Some(credentials) => Some(VerifiedSignature {
                key_id: credentials.access_key,
                signed: SignedHeaders::of_request(&uri, &headers)?,
            }),
            None => extensions.remove(),
        };
        let (key_id, signed) = signature.map(|signature| (signature.key_id, signature.signed)).unzip();
        if let Some(signed) = &signed {
            // Guard unsigned_headers: before anything reads a header.
            signed.enforce(&mut headers)?;
        }
        let caller = self.identify(key_id.as_deref(), &extensions).await?;
        headers.remove(AUTHORIZATION);
        let uri = move_parameters_to_headers(&uri, &mut headers)?;
        if signed.is_none() {
            Box::pin(self.check_unsigned(&caller, &uri, &headers)).await?;
        }
        if needs_xml_checksum_check(&method, &uri) {
            verify_xml_checksums(&mut body, &headers, trailing_headers.clone(), XML_BYTES_MAX).await?;
        }
        for expected in expected_bodies(&method, &uri) {
            let trailers = trailing_headers.clone();
            expected
                .check(&verify_xml_checksums(&mut body, &headers, trailers, SETTING_XML_BYTES_MAX).await?)?;
        }
        let is_for_bucket = || self.domains.target_in(&uri, &headers).is_some_and(|target| !target.is_object);
        let bucket_body = match method == Method::PUT && is_for_bucket() {
            true => {
                verify_xml_checksums(&mut body, &headers, trailing_headers.clone(), XML_BYTES_MAX).await?
            }
            false => Bytes::new(),
        };
        let context = RequestContext {
            rights: caller.key.as_ref().map(|key| key.rights.clone()).unwrap_or_default(),
            gateway: caller.gateway.clone(),
            caller,
            bucket: String::new(),
            settings: None,
            request_id: RequestId::new(headers.get("amz-sdk-invocation-id").and_then(|id| id.to_str().ok())),
            trailers: trailing_headers,
            bucket_body,
            is_form: extensions.get::<FromForm>().is_some(),
            region: request.region.map(|region| region.as_str().to_owned()),
            location: url_without_query(self.scheme, &uri, &headers),
            headers: headers.clone(),
            signed: signed.unwrap_or_else(|| SignedHeaders::of_names(std::iter::empty())),
        };
        remove_headers_s3s_refuses(&method, &mut headers);
        correct_dates_of_conditions(&method, &mut headers);

        let mut prepared = HttpRequest::new(body);
        *prepared.method_mut() = method;
        *prepared.uri_mut() = uri;
        *prepared.headers_mut() = headers;
        *prepared.extensions_mut() = extensions;
        prepared.extensions_mut().insert(Arc::new(context));
        let answer = self.service.call(prepared).await;
        let answer =
            answer.map_err(|error| S3Error::with_source(S3ErrorCode::InternalError, error.into()))?;
        let (mut parts, body) = answer.into_parts();
        // s3s answers a HEAD for a range with 200. Caches would take the length of the range for that of the object.
        if parts.headers.contains_key(CONTENT_RANGE) {
            parts.status = StatusCode::PARTIAL_CONTENT;
        }
        let mut answer = S3Response::with_headers(body, parts.headers);
        (answer.status, answer.extensions) = (Some(parts.status), parts.extensions);
        Ok(answer)
    }
}

/// Removes headers whose values s3s would refuse, although S3 accepts them.
fn remove_headers_s3s_refuses(method: &Method, headers: &mut HeaderMap) {
    for name in STORED {
        headers.remove(name);
    }
    // S3 ignores a range that makes no sense, or asks for several ranges.
    let is_range = |value: &HeaderValue| value.to_str().is_ok_and(|text| Range::parse(text).is_ok());
    if matches!(*method, Method::GET | Method::HEAD) && !headers.get(RANGE).is_none_or(is_range) {
        headers.remove(RANGE);
    }
}

/// Writes the dates of conditions in the one form that s3s reads. HTTP has two older forms, and some programs send days with
/// one digit.
fn correct_dates_of_conditions(method: &Method, headers: &mut HeaderMap) {
    let parse = |text: &str| {
        let with_longer_day = || httpdate::parse_http_date(&text.replacen(", ", ", 0", 1));
        httpdate::parse_http_date(text).or_else(|_| with_longer_day()).ok()
    };
    for name in DATED_CONDITIONS {
        let date = headers.get(name).and_then(|value| parse(value.to_str().ok()?));
        if let Some(Ok(date)) = date.map(|date| httpdate::fmt_http_date(date).try_into()) {
            headers.insert(name, date);
        } else if matches!(*method, Method::GET | Method::HEAD) {
            // Reads ignore a condition without a valid date (RFC 9110, 13.1.3). Writes are refused.
            headers.remove(name);
        }
    }
}

/// Turns the parameters `x-amz-..` into headers, and returns the URL without them. Some programs put the
/// headers of a request into its presigned URL, where s3s ignores them. The result has each parameter in its
/// one usual encoding.
pub(crate) fn move_parameters_to_headers(uri: &Uri, headers: &mut HeaderMap) -> S3Result<Uri> {
    let mut kept = Vec::new();
    for (name, value) in parameters_of(uri) {
        let header = name.to_ascii_lowercase();
        if !header.starts_with("x-amz-") {
            kept.push(format!("{}={}", urlencoding::encode(&name), urlencoding::encode(&value)));
        } else if !is_signature_or_checksum_param(&header) {
            let bad =
                || s3_error!(InvalidArgument, "the parameter {} is invalid", urlencoding::encode(&name));
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| bad())?;
            let header = HeaderName::from_bytes(header.as_bytes()).map_err(|_| bad())?;
            headers.entry(header).or_insert(value);
        }
    }
    let path = uri.path();
    let query = kept.join("&");
    let address = if query.is_empty() { Cow::Borrowed(path) } else { format!("{path}?{query}").into() };
    Uri::try_from(&*address).map_err(|error| s3_error!(error, InvalidURI))
}

/// Whether a parameter belongs to the signature of a presigned URL, or is a checksum. Neither becomes a header:
/// programs compute such a checksum when they sign the URL, before they know the content, so it would be wrong.
fn is_signature_or_checksum_param(name: &str) -> bool {
    let is_checksum = name.starts_with("x-amz-checksum-") || name == "x-amz-sdk-checksum-algorithm";
    is_checksum
        || matches!(
            name,
            "x-amz-algorithm"
                | "x-amz-credential"
                | "x-amz-date"
                | "x-amz-expires"
                | "x-amz-signature"
                | "x-amz-signedheaders"
                | "x-amz-security-token"
                | "x-amz-content-sha256"
        )
}

pub(crate) fn url_without_query(own_scheme: &str, uri: &Uri, headers: &HeaderMap) -> String {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let scheme = text("x-forwarded-proto").filter(|scheme| *scheme == "https").unwrap_or(own_scheme);
    format!("{scheme}://{}{}", text(HOST.as_str()).unwrap_or_default(), uri.path())
}

/// Whether the request has an XML body whose checksum headers the gateway must verify: s3s does not.
fn needs_xml_checksum_check(method: &Method, uri: &Uri) -> bool {
    let is = |wanted: &str| parameters_of(uri).any(|(name, _)| name == wanted);
    (*method == Method::POST && is("delete")) || (*method == Method::PUT && (is("tagging") || is("policy")))
}

/// Returns the body, which can be read again.
async fn verify_xml_checksums(
    body: &mut Body,
    headers: &HeaderMap,
    trailers: Option<TrailingHeaders>,
    bytes_max: usize,
) -> S3Result<Bytes> {
    let bytes = body.store_all_limited(bytes_max).await.map_err(|error| {
        if error.is::<LengthLimitError>() {
            return s3_error!(
                MaxMessageLengthExceeded,
                "the body has more than {bytes_max} bytes: shorten it"
            );
        }
        to_body_error(&*error)
    })?;
    let mut hasher = BodyHasher::for_request(headers, trailers, None)?;
    hasher.update(&bytes);
    hasher.finish_and_verify().map(|_| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_take_dates_in_all_forms_of_http() {
        let corrected = |method, date: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("if-unmodified-since", date.parse().unwrap());
            correct_dates_of_conditions(&method, &mut headers);
            headers.get("if-unmodified-since").map(|date| date.to_str().unwrap().to_owned())
        };
        let usual = "Sun, 06 Nov 1994 08:49:37 GMT";
        for date in [
            usual,
            "Sun, 6 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
        ] {
            assert_eq!(corrected(Method::GET, date).as_deref(), Some(usual), "{date}");
        }
        assert_eq!(corrected(Method::GET, "junk"), None);
        assert_eq!(corrected(Method::PUT, "junk").as_deref(), Some("junk"));
    }

    #[test]
    fn headers_in_a_presigned_url_count_like_sent_ones() {
        let uri = "/b/k?partNumber=1&X-Amz-Signature=s&x-amz-meta-a=b%20c&X-Amz-Acl=public-read\
                   &x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-tagging=a%3D1&x-id=PutObject";
        let mut headers =
            HeaderMap::from_iter([("x-amz-tagging".parse().unwrap(), "sent=1".parse().unwrap())]);
        let rest = move_parameters_to_headers(&uri.parse().unwrap(), &mut headers).unwrap();
        assert_eq!(rest, "/b/k?partNumber=1&x-id=PutObject");
        let found: Vec<_> =
            headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        let wanted = [("x-amz-tagging", "sent=1"), ("x-amz-meta-a", "b c"), ("x-amz-acl", "public-read")];
        assert_eq!(found, wanted);
    }

    #[test]
    fn encoding_of_a_parameter_changes_nothing() {
        let mut headers = HeaderMap::new();
        let uri = "/b?delet%65&%78-amz-meta-a=b+c&prefix=a+%2B".parse().unwrap();
        assert_eq!(move_parameters_to_headers(&uri, &mut headers).unwrap(), "/b?delete=&prefix=a%20%2B");
        assert_eq!(headers["x-amz-meta-a"], "b c");
        assert!(needs_xml_checksum_check(&Method::POST, &uri));
    }

    #[test]
    fn only_ranges_that_make_sense_are_kept() {
        for (range, is_kept) in [
            ("bytes=0-1", true),
            ("bytes=-5", true),
            ("bytes=3-1", false),
            ("bytes=0-1,4-5", false),
            ("0-9", false),
            ("items=0-1", false),
        ] {
            let mut headers = HeaderMap::from_iter([(RANGE, range.parse().unwrap())]);
            remove_headers_s3s_refuses(&Method::GET, &mut headers);
            assert_eq!(headers.contains_key(RANGE), is_kept, "{range}");
        }
    }

    #[test]
    fn location_is_the_url_of_the_object() {
        let mut headers = HeaderMap::from_iter([(HOST, "h:9000".parse().unwrap())]);
        let uri: Uri = "/b/a%20b?uploadId=1".parse().unwrap();
        assert_eq!(url_without_query("http", &uri, &headers), "http://h:9000/b/a%20b");
        assert_eq!(url_without_query("https", &uri, &headers), "https://h:9000/b/a%20b");
        headers.insert("x-forwarded-proto", "https".parse().unwrap());
        assert_eq!(url_without_query("http", &uri, &headers), "https://h:9000/b/a%20b");
    }
}
