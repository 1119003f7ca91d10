//! The answer to a form whose file was stored: a redirect, a document, or nothing.

use std::borrow::Cow;

use hyper::StatusCode;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderValue, LOCATION};
use s3s::{Body, HttpResponse};

use crate::forms::fields::Fields;
use crate::s3s_fixes::responses::to_xml_safe;

/// Turns the answer to a form's `PutObject` into the answer to the form.
#[derive(Debug)]
pub(crate) struct FormAnswer {
    bucket: String,
    key: String,
    /// The URL of the object.
    location: String,
    redirect: Option<String>,
    status: StatusCode,
}

impl FormAnswer {
    /// As in S3, a redirect that is no URL and an unknown status count as missing.
    pub(super) fn new(fields: &Fields, bucket: &str, key: &str, location: String) -> Self {
        let is_url = |text: &&str| {
            text.split_once("://")
                .is_some_and(|(scheme, _)| matches!(&*scheme.to_ascii_lowercase(), "http" | "https"))
        };
        let redirect = fields.value("success_action_redirect").or(fields.value("redirect")).filter(is_url);
        let status = match fields.value("success_action_status") {
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            Some(_) | None => StatusCode::NO_CONTENT,
        };
        Self {
            bucket: bucket.into(),
            key: key.into(),
            location,
            redirect: redirect.map(encode_odd_bytes),
            status,
        }
    }

    pub(crate) fn finish(self, answer: HttpResponse) -> HttpResponse {
        if answer.status().is_success() { self.replace(answer) } else { answer }
    }

    /// Keeps the headers of the answer to `PutObject`, such as the version and the checksum.
    fn replace(self, stored: HttpResponse) -> HttpResponse {
        let (mut parts, _) = stored.into_parts();
        let etag = parts.headers.get(ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default();
        let (status, location) = match &self.redirect {
            Some(url) => (StatusCode::SEE_OTHER, self.with_object_in_query(url, etag)),
            None => (self.status, self.location.clone()),
        };
        let mut body = Body::empty();
        if status == StatusCode::CREATED {
            body = self.to_xml(etag).into();
            parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        }
        if let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) {
            parts.headers.insert(LOCATION, location);
        }
        parts.headers.remove(CONTENT_LENGTH);
        parts.status = status;
        HttpResponse::from_parts(parts, body)
    }

    fn with_object_in_query(&self, url: &str, etag: &str) -> String {
        let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
        let separator = if url.contains('?') { '&' } else { '?' };
        let (key, etag) = (urlencoding::encode(&self.key), urlencoding::encode(etag));
        format!("{url}{separator}bucket={}&key={key}&etag={etag}{fragment}", self.bucket)
    }

    fn to_xml(&self, etag: &str) -> String {
        let element = |(name, text): (&str, &str)| {
            let text = quick_xml::escape::partial_escape(to_xml_safe(text));
            format!("<{name}>{text}</{name}>")
        };
        let texts =
            [("Location", &*self.location), ("Bucket", &self.bucket), ("Key", &self.key), ("ETag", etag)];
        let elements = texts.map(element).concat();
        format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?><PostResponse>{elements}</PostResponse>")
    }
}

/// Encodes what a URL in a header can't contain, such as line ends.
fn encode_odd_bytes(url: &str) -> String {
    let encode = |letter: char| match letter.is_ascii_graphic() {
        true => letter.to_string(),
        false => Cow::into_owned(urlencoding::encode(&letter.to_string())),
    };
    url.chars().map(encode).collect()
}
