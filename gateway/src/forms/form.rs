//! A form from its first byte to its answer.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use futures::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Uri};
use s3s::{Body, HttpRequest, S3Error, S3Result, s3_error};

use crate::auth::bucket_domains::Target;
use crate::auth::request_context::FromForm;
use crate::auth::signed_headers::{SignedHeaders, VerifiedSignature};
use crate::forms::answer::FormAnswer;
use crate::forms::fields::Fields;
use crate::forms::policy::FormPolicy;
use crate::forms::reader::{FIELDS_BYTES_MAX, FormReader, late_field};
use crate::forms::signature::FormSignature;
use crate::mapping::content_type::is_passive;
use crate::operations::put_object::PUT_BYTES_MAX;
use crate::s3s_fixes::requests::url_without_query;

/// The headers of the request that the upload keeps, beside `x-forwarded-..`. No signature covers any header of a
/// form, so all others are dropped.
const KEPT_HEADERS: [&str; 6] = ["forwarded", "host", "origin", "referer", "user-agent", "x-real-ip"];

/// A form that was read up to its file.
pub(crate) struct Form {
    request: Parts,
    target: Target,
    fields: Fields,
    /// The content type for a form without that field.
    file_type: Option<HeaderValue>,
    reader: FormReader,
}

impl Form {
    pub(crate) async fn read_fields(request: HttpRequest, target: Option<Target>) -> S3Result<Self> {
        let target = target.filter(|target| !target.is_object).ok_or_else(|| {
            s3_error!(
                MethodNotAllowed,
                "a form upload must be sent to the URL of a bucket, with the object's name in the form field `key`"
            )
        })?;
        let (request, body) = request.into_parts();
        let content_type = request.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let mut reader = FormReader::new(content_type.unwrap_or_default(), body)?;
        let head = reader.read_head().await?;
        // No signature covers this type, so it must not turn the upload into a web page.
        let file_type =
            HeaderValue::from_bytes(head.file_type.as_bytes()).ok().filter(|_| is_passive(&head.file_type));
        Ok(Self { request, target, fields: Fields::new(head)?, file_type, reader })
    }

    /// The access key that the form names; `None` if it is not signed.
    pub(crate) fn key_id(&self) -> S3Result<Option<&str>> {
        Ok(FormSignature::of(&self.fields)?.map(|signature| signature.key_id))
    }

    /// Checks the signature and the policy, and returns the `PutObject` that the form asks for. Its body fails unless
    /// the file is whole and has an allowed length. `secret` is that of [`Self::key_id`].
    pub(crate) fn into_upload(
        self,
        secret: Option<&str>,
        scheme: &str,
        now: SystemTime,
    ) -> S3Result<(HttpRequest, FormAnswer)> {
        let Self { mut request, target, fields, file_type, reader } = self;
        let key = fields.value("key").ok_or_else(|| late_field("key"))?;
        // Without a key, the upload would be a `CreateBucket`. An input without a file has an empty name.
        if key.is_empty() || key.ends_with('/') {
            return Err(s3_error!(
                InvalidArgument,
                "the form's key is empty or ends with a slash: choose a file to upload, or put a file name into the field `key`"
            ));
        }
        let mut lengths = 0..=PUT_BYTES_MAX;
        let signature = FormSignature::of(&fields)?;
        if let Some(signature) = &signature {
            signature.verify(secret.ok_or_else(|| s3_error!(InvalidAccessKeyId))?)?;
            let policy = FormPolicy::parse(signature.policy)?;
            policy.check(&fields, &target.bucket, now)?;
            lengths = *policy.lengths.start()..=PUT_BYTES_MAX.min(*policy.lengths.end());
        }
        if fields.value("bucket").is_some_and(|named| named != target.bucket) {
            return Err(s3_error!(InvalidArgument, "the field `bucket` differs from the URL's bucket"));
        }

        let mut headers = fields.to_headers()?;
        if let Some(file_type) = file_type {
            headers.entry(CONTENT_TYPE).or_insert(file_type);
        }
        if let Some(signature) = signature {
            let signed =
                SignedHeaders::of_names(headers.keys().map(HeaderName::as_str).chain([HOST.as_str()]));
            request.extensions.insert(VerifiedSignature { key_id: signature.key_id.to_owned(), signed });
        }
        headers.insert(CONTENT_LENGTH, file_bytes_max(&request, &reader, &lengths)?.into());
        for (name, value) in &request.headers {
            if KEPT_HEADERS.contains(&name.as_str()) || name.as_str().starts_with("x-forwarded-") {
                headers.append(name, value.clone());
            }
        }
        (request.method, request.uri, request.headers) = (Method::PUT, uri_of(&target, key)?, headers);
        request.extensions.insert(FromForm);
        let location = url_without_query(scheme, &request.uri, &request.headers);
        let answer = FormAnswer::new(&fields, &target.bucket, key, location);
        Ok((HttpRequest::from_parts(request, file_as_body(reader, lengths)), answer))
    }
}

fn uri_of(target: &Target, key: &str) -> S3Result<Uri> {
    let key = urlencoding::encode(key).replace("%2F", "/");
    let path = if target.is_in_host { format!("/{key}") } else { format!("/{}/{key}", target.bucket) };
    Uri::try_from(path).map_err(|error| s3_error!(error, KeyTooLongError))
}

/// The most that the file can have. Fails early if the length of the request shows that the file is too large.
fn file_bytes_max(request: &Parts, reader: &FormReader, lengths: &RangeInclusive<u64>) -> S3Result<u64> {
    let announced = request.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let Some(most) = announced.map(|length| reader.file_bytes_max(length)) else { return Ok(*lengths.end()) };
    // Fields may follow the file.
    if most.saturating_sub(2 * FIELDS_BYTES_MAX as u64) > *lengths.end() {
        return Err(too_large(lengths));
    }
    Ok(most.min(*lengths.end()))
}

fn file_as_body(reader: FormReader, lengths: RangeInclusive<u64>) -> Body {
    let frames = stream::try_unfold((reader, 0_u64), move |(mut reader, before)| {
        let lengths = lengths.clone();
        async move {
            let piece = reader.read_file_piece().await?;
            let length = before + piece.as_ref().map_or(0, |piece| piece.len() as u64);
            if length > *lengths.end() {
                return Err(too_large(&lengths));
            }
            if piece.is_none() && length < *lengths.start() {
                let least = lengths.start();
                return Err(s3_error!(
                    EntityTooSmall,
                    "the file is too small: it needs at least {least} bytes"
                ));
            }
            Ok(piece.map(|piece| (Frame::data(piece), (reader, length))))
        }
    });
    Body::http_body_unsync(StreamBody::new(frames))
}

fn too_large(lengths: &RangeInclusive<u64>) -> S3Error {
    s3_error!(EntityTooLarge, "the file is too large: this form takes at most {} bytes", lengths.end())
}
