//! Which part of a file a request wants, and the headers of a download.

use std::ops::Range;

use gfs_proto::text::escape_controls;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};

use crate::responses::{self, header_of};

/// A file that a request may have.
pub(super) struct Offer<'a> {
    pub(super) name: &'a str,
    pub(super) content_type: &'static str,
    pub(super) length: u64,
    /// The `ETag` without its quotes. Another content has another tag.
    pub(super) tag: String,
}

/// What a request gets of a file.
#[derive(PartialEq, Eq, Debug)]
enum Wanted {
    Whole,
    Part(Range<u64>),
    BeyondEnd,
    OtherContent,
}

/// Whether the request goes on with a download, and names the content that it has begun with.
pub(super) fn has_condition(request: &Parts) -> bool {
    [header::IF_RANGE, header::IF_MATCH].iter().any(|name| request.headers.contains_key(name))
}

/// `None` for several ranges, and for a header that is not understood. HTTP then asks for the whole file.
fn parse_range(header: &str, length: u64) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.trim().split_once('-')?;
    if first.is_empty() {
        return Some(length.saturating_sub(last.parse().ok()?)..length);
    }
    let (first, last) = (first.parse().ok()?, if last.is_empty() { u64::MAX } else { last.parse().ok()? });
    (first <= last).then(|| first..last.saturating_add(1).min(length))
}

impl Offer<'_> {
    fn etag(&self) -> String {
        format!("\"{}\"", self.tag)
    }

    fn wanted_by(&self, request: &Parts) -> Wanted {
        let (etag, has) = (self.etag(), |name: &str| request.headers.contains_key(name));
        // Firefox resumes with `If-Match`, other browsers with `If-Range`.
        let mut accepted = header_of(request, "if-match").split(',').map(str::trim);
        if has("if-match") && !accepted.any(|tag| tag == "*" || tag == etag) {
            return Wanted::OtherContent;
        }
        match parse_range(header_of(request, "range"), self.length) {
            _ if has("if-range") && header_of(request, "if-range") != etag => Wanted::Whole,
            None => Wanted::Whole,
            Some(range) if range.is_empty() => Wanted::BeyondEnd,
            Some(range) => Wanted::Part(range),
        }
    }

    /// The head of the answer, with the range that its body must have; or else a refusal.
    pub(super) fn answer(&self, request: &Parts) -> Result<Response<Range<u64>>, Box<Response<String>>> {
        let (status, range) = match self.wanted_by(request) {
            Wanted::Whole => (StatusCode::OK, 0..self.length),
            Wanted::Part(range) => (StatusCode::PARTIAL_CONTENT, range),
            Wanted::BeyondEnd => {
                let mut refusal =
                    responses::text(StatusCode::RANGE_NOT_SATISFIABLE, "The file ends before this range.");
                let whole = format!("bytes */{}", self.length);
                responses::set_header(&mut refusal, header::CONTENT_RANGE, &whole);
                return Err(Box::new(refusal));
            }
            Wanted::OtherContent => {
                let text = "The file has changed meanwhile. Download it from its start.";
                return Err(Box::new(responses::text(StatusCode::PRECONDITION_FAILED, text)));
            }
        };
        let mut response = responses::response(status, self.content_type, range.clone());
        if status == StatusCode::PARTIAL_CONTENT {
            let part = format!("bytes {}-{}/{}", range.start, range.end - 1, self.length);
            responses::set_header(&mut response, header::CONTENT_RANGE, &part);
        }
        responses::set_header(&mut response, header::ETAG, &self.etag());
        responses::set_header(&mut response, header::CONTENT_DISPOSITION, &attachment(self.name));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_LENGTH, (range.end - range.start).into());
        headers.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(responses::SANDBOX));
        Ok(response)
    }
}

/// Browsers read `filename*`. curl reads only `filename`, which is ASCII.
fn attachment(name: &str) -> String {
    let name = escape_controls(name);
    let plain = name.replace(|letter: char| !letter.is_ascii() || "\"\\%;".contains(letter), "_");
    format!("attachment; filename=\"{plain}\"; filename*=UTF-8''{}", urlencoding::encode(&name))
}
