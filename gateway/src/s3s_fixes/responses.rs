//! Fixes the responses of the library s3s: characters that XML can't contain, request ids and error messages.

use std::borrow::Cow;

use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, HeaderValue,
};
use hyper::{HeaderMap, Method, StatusCode};
use s3s::access::{S3Access, S3AccessContext};
use s3s::dto::GetObjectInput;
use s3s::{Body, HttpResponse, S3Error, S3ErrorCode, S3Request, S3Result, StdError, s3_error};

/// Stands for a character that XML can't contain.
const UNKNOWN: char = char::REPLACEMENT_CHARACTER;
/// How s3s begins each XML document.
const DECLARATION: &[u8] = b"<?xml";

/// Error messages, by error code, that replace the default messages of s3s.
const TEXTS: &[(&str, &str)] = &[
    (
        "InvalidBucketName",
        "The specified bucket is not valid: names of buckets have 3 to 63 lower-case letters, digits, dots and \
         hyphens. Directories with other names can't be buckets: `gfs mv` renames them",
    ),
    ("KeyTooLongError", "Your key is too long: it may have 1024 bytes"),
    (
        "SignatureDoesNotMatch",
        "The request signature we calculated does not match the signature you provided. Check your secret access \
         key, and that a proxy leaves the host and the path as they are",
    ),
];

/// A name as an answer shows it. Characters that XML can't contain are replaced, and all others stay.
pub(crate) fn to_xml_safe(name: &str) -> String {
    let show = |letter: char| match letter {
        '\t' | '\n' | '\r' => letter,
        '\0'..' ' | '\u{fffe}' | '\u{ffff}' => UNKNOWN,
        _ => letter,
    };
    name.chars().map(show).collect()
}

/// In the extensions of the answer to a list: further XML for each of its objects, which s3s can't write.
#[derive(Clone, Debug)]
pub(crate) struct ObjectElements(pub(crate) Vec<String>);

impl ObjectElements {
    fn insert_into(&self, list: &str) -> String {
        const END: &str = "</Contents>";
        let mut elements = self.0.iter();
        let extend = |part: &str| match part.strip_suffix(END).zip(elements.next()) {
            Some((object, more)) => format!("{object}{more}{END}"),
            None => part.to_owned(),
        };
        list.split_inclusive(END).map(extend).collect()
    }
}

/// Adds the id of the request, and corrects the XML of s3s.
pub(crate) fn finalize_response(
    answer: HttpResponse,
    operation: &str,
    id: &str,
) -> hyper::Response<UnsyncBoxBody<Bytes, StdError>> {
    let (mut parts, body) = answer.into_parts();
    if let Ok(id) = HeaderValue::from_str(id) {
        parts.headers.insert("x-amz-request-id", id);
    }
    let is_error = parts.status.is_client_error() || parts.status.is_server_error();
    // Only XML is in memory: the content of objects is a stream.
    let body = match body.bytes().filter(|bytes| bytes.starts_with(DECLARATION)) {
        Some(bytes) => {
            let text = String::from_utf8_lossy(&bytes);
            let text = match parts.extensions.remove::<ObjectElements>() {
                Some(elements) => Cow::Owned(elements.insert_into(&text)),
                None => text,
            };
            let text = if is_error { add_message_and_request_id(&text, id) } else { text };
            let text =
                if operation == "ListObjectVersions" { name_delete_markers(&text).into() } else { text };
            Body::from(text.into_owned())
        }
        None => body,
    };
    hyper::Response::from_parts(parts, body.boxed_unsync())
}

/// Prepares an error of the gateway for s3s, which can't send a control character, and sends no body for a HEAD.
pub(crate) fn prepare_error(mut error: S3Error, is_head: bool) -> S3Error {
    let Some(message) = error.message().map(to_xml_safe) else { return error };
    // MinIO's clients read the reason from this header.
    if is_head
        && error.status_code() == Some(StatusCode::FORBIDDEN)
        && let Ok(reason) = HeaderValue::from_bytes(message.as_bytes())
    {
        let mut headers = error.headers().cloned().unwrap_or_default();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        headers.insert("x-minio-error-desc", reason);
        error.set_headers(headers);
    }
    error.set_message(message);
    error
}

/// In the extensions of a `GetObject`: the headers that its `response-..` parameters ask for.
#[derive(Clone, Debug)]
pub(crate) struct ChosenHeaders(pub(crate) HeaderMap);

/// An access check, and the corrections that need its place between the parser of s3s and the operation.
pub(crate) struct CorrectingAccess<A>(pub(crate) A);

#[async_trait::async_trait]
impl<A: S3Access> S3Access for CorrectingAccess<A> {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let is_head = request.method() == Method::HEAD;
        self.0.check(request).await.map_err(|error| prepare_error(error, is_head))
    }

    /// Moves the `response-..` parameters into [`ChosenHeaders`], because s3s rejects non-ASCII characters in them.
    async fn get_object(&self, request: &mut S3Request<GetObjectInput>) -> S3Result<()> {
        let (input, mut headers) = (&mut request.input, HeaderMap::new());
        for (name, text) in [
            (CACHE_CONTROL, &mut input.response_cache_control),
            (CONTENT_DISPOSITION, &mut input.response_content_disposition),
            (CONTENT_ENCODING, &mut input.response_content_encoding),
            (CONTENT_LANGUAGE, &mut input.response_content_language),
            (CONTENT_TYPE, &mut input.response_content_type),
        ] {
            let Some(text) = text.take() else { continue };
            let invalid = |_| s3_error!(InvalidRequest, "response-{name} has a control character: remove it");
            headers.insert(&name, HeaderValue::from_bytes(text.as_bytes()).map_err(invalid)?);
        }
        request.extensions.insert(ChosenHeaders(headers));
        Ok(())
    }
}

/// Adds the request id to an XML error. If its message is the default one of s3s, replaces that with the entry in [`TEXTS`].
fn add_message_and_request_id<'a>(error: &str, id: &str) -> Cow<'a, str> {
    let error = error.replace("</Error>", &format!("<RequestId>{id}</RequestId></Error>"));
    let element = |name: &str| Some(error.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let replace = || {
        let (code, message) = (element("Code")?, element("Message")?);
        let (_, text) = TEXTS.iter().find(|(known, _)| *known == code)?;
        let general = S3ErrorCode::from_bytes(code.as_bytes())?.default_message()?;
        (quick_xml::escape::unescape(message).ok()? == general).then(|| error.replacen(message, text, 1))
    };
    replace().unwrap_or(error).into()
}

/// Turns each `Version` without a size into a `DeleteMarker`. Clients such as `mc` need both in one order, but s3s
/// writes two lists.
fn name_delete_markers(list: &str) -> String {
    let mut named = String::with_capacity(list.len());
    for part in list.split_inclusive("</Version>") {
        match part.strip_suffix("</Version>").and_then(|part| part.split_once("<Version>")) {
            Some((before, marker)) if !marker.contains("<Size>") => {
                named.extend([before, "<DeleteMarker>", marker, "</DeleteMarker>"]);
            }
            _ => named.push_str(part),
        }
    }
    named
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    async fn text(answer: hyper::Response<UnsyncBoxBody<Bytes, StdError>>) -> String {
        let bytes = answer.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    #[test]
    fn odd_letters_change_only_their_own_name() {
        assert_eq!(to_xml_safe("a b/\u{e9}<&>\t\n+%20"), "a b/\u{e9}<&>\t\n+%20");
        assert_eq!(to_xml_safe("a\u{1}\u{fffe}b"), "a\u{fffd}\u{fffd}b");
    }

    #[test]
    fn delete_markers_keep_their_place_among_the_versions() {
        let (file, marker) =
            ("<Version><Size>0</Size></Version>", "<Key>&lt;Size&gt;</Key><VersionId>d1</VersionId>");
        assert_eq!(
            name_delete_markers(&format!("<R>{file}<Version>{marker}</Version>{file}</R>")),
            format!("<R>{file}<DeleteMarker>{marker}</DeleteMarker>{file}</R>")
        );
    }

    #[tokio::test]
    async fn errors_have_a_text_and_an_id() {
        let error =
            |error: S3Error| text(finalize_response(error.to_http_response().unwrap(), "GetObject", "A1"));
        let found = error(s3_error!(SignatureDoesNotMatch)).await;
        assert!(found.contains("that a proxy leaves") && found.contains("<RequestId>A1</RequestId>"));
        let found = error(s3_error!(NoSuchKey, "own text")).await;
        assert!(found.contains("<Message>own text</Message><RequestId>A1</RequestId></Error>"), "{found}");
    }

    #[tokio::test]
    async fn content_of_objects_is_not_changed() {
        let object = "<?xml?><ETag>\"\u{fdd0}\"</ETag>";
        let frame = Ok::<_, StdError>(Frame::data(Bytes::from_static(object.as_bytes())));
        let body = Body::http_body_unsync(StreamBody::new(stream::iter([frame])));
        assert_eq!(text(finalize_response(HttpResponse::new(body), "GetObject", "A1")).await, object);
    }
}
