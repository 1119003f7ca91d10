//! Fixes the responses of the library s3s: characters that XML can't contain, request ids and error messages.

use std::borrow::Cow;

use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use s3s::{Body, HttpResponse, StdError};

/// Placeholder for a carriage return until the answer is complete. It has to be written as `&#13;`, because XML parsers
/// turn a plain one into a line feed, and s3s would escape the `&`.
const RETURN: char = '\u{fdd0}';
/// Stands for a character that XML can't contain.
const UNKNOWN: char = char::REPLACEMENT_CHARACTER;
/// How s3s begins each XML document.
const DECLARATION: &[u8] = b"<?xml";

/// Texts of errors that s3s sends without one.
const TEXTS: &[(&str, &str)] = &[
    (
        "InvalidBucketName",
        "The specified bucket is not valid: names of buckets have 3 to 63 lower-case letters, digits, dots and \
         hyphens. Directories with other names can't be buckets: `gfs mv` renames them",
    ),
    ("InvalidURI", "Couldn't parse the specified URI."),
    ("KeyTooLongError", "Your key is too long: it may have 1024 bytes"),
    (
        "MalformedXML",
        "The XML you provided was not well-formed or did not validate against our published schema",
    ),
    ("MaxMessageLengthExceeded", "Your request was too big."),
    ("MissingRequestBodyError", "Request body is empty."),
    (
        "SignatureDoesNotMatch",
        "The request signature we calculated does not match the signature you provided. Check your secret access \
         key, and that a proxy leaves the host and the path as they are",
    ),
];

/// A name as an answer shows it. Characters that XML can't contain are replaced, and all others stay.
pub(crate) fn to_xml_safe(name: &str) -> String {
    let show = |letter: char| match letter {
        '\r' => RETURN,
        '\t' | '\n' => letter,
        '\0'..' ' | RETURN | '\u{fffe}' | '\u{ffff}' => UNKNOWN,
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
            // The answer to a HEAD loses its body. MinIO's clients read the reason from this header.
            if parts.status == StatusCode::FORBIDDEN
                && operation.starts_with("Head")
                && let Some(message) = message_as_header(&text)
            {
                parts.headers.insert("x-minio-error-desc", message);
            }
            let text = match parts.extensions.remove::<ObjectElements>() {
                Some(elements) => Cow::Owned(elements.insert_into(&text)),
                None => text,
            };
            let text = if is_error { add_message_and_request_id(&text, id) } else { text };
            let text =
                if operation == "ListObjectVersions" { name_delete_markers(&text).into() } else { text };
            Body::from(fix_returns_and_etag_quotes(text, operation).into_owned())
        }
        None => body,
    };
    let body = if operation == "CompleteMultipartUpload" { without_second_declaration(body) } else { body };
    hyper::Response::from_parts(parts, body.boxed_unsync())
}

fn message_as_header(error: &str) -> Option<HeaderValue> {
    let (message, _) = error.split_once("<Message>")?.1.split_once("</Message>")?;
    HeaderValue::from_str(&quick_xml::escape::unescape(message).ok()?).ok()
}

/// Adds the id of the request to an error, and a text if it has none.
fn add_message_and_request_id<'a>(error: &str, id: &str) -> Cow<'a, str> {
    let code =
        error.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>")).map(|(code, _)| code);
    let text = TEXTS.iter().find(|(known, _)| Some(*known) == code).map(|(_, text)| *text);
    let text = text.filter(|_| !error.contains("<Message>"));
    let text = text.map(|text| format!("<Message>{text}</Message>")).unwrap_or_default();
    error.replace("</Error>", &format!("{text}<RequestId>{id}</RequestId></Error>")).into()
}

fn fix_returns_and_etag_quotes<'a>(text: Cow<'a, str>, operation: &str) -> Cow<'a, str> {
    let text = if text.contains(RETURN) { text.replace(RETURN, "&#13;").into() } else { text };
    if operation != "GetObjectAttributes" {
        return text;
    }
    // `GetObjectAttributes` is the only operation whose ETags have no quotes in S3.
    text.replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>").into()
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

/// Strips the second XML declaration that s3s sends if a slow `CompleteMultipartUpload` fails after the response has
/// started. Clients can't parse the error otherwise.
fn without_second_declaration(body: Body) -> Body {
    let mut is_later = false;
    let body = body.map_frame(move |frame| {
        let was_later = std::mem::replace(&mut is_later, true);
        frame.map_data(|mut data: Bytes| {
            let end = data.windows(2).position(|two| two == b"?>");
            if let Some(end) = end.filter(|_| was_later && data.starts_with(DECLARATION)) {
                data.advance(end + 2);
            }
            data
        })
    });
    Body::http_body_unsync(body)
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use s3s::s3_error;

    use super::*;

    const DECLARATION_TEXT: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>";

    async fn text(answer: hyper::Response<UnsyncBoxBody<Bytes, StdError>>) -> String {
        let bytes = answer.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    #[test]
    fn odd_letters_change_only_their_own_name() {
        assert_eq!(to_xml_safe("a b/\u{e9}<&>\t\n+%20"), "a b/\u{e9}<&>\t\n+%20");
        assert_eq!(to_xml_safe("a\u{1}\u{fffe}b"), "a\u{fffd}\u{fffd}b");
        assert_eq!(fix_returns_and_etag_quotes(to_xml_safe("Icon\r").into(), "ListObjects"), "Icon&#13;");
        // A name with the stand-in itself does not become another one.
        assert_eq!(fix_returns_and_etag_quotes(to_xml_safe("\u{fdd0}").into(), "ListObjects"), "\u{fffd}");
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
        let error = |error: s3s::S3Error| {
            text(finalize_response(error.to_http_response().unwrap(), "GetObject", "A1"))
        };
        let found = error(s3_error!(SignatureDoesNotMatch)).await;
        assert!(
            found.contains("<Message>The request signature") && found.contains("<RequestId>A1</RequestId>")
        );
        let found = error(s3_error!(NoSuchKey, "own text")).await;
        assert!(found.contains("<Message>own text</Message><RequestId>A1</RequestId></Error>"), "{found}");
    }

    #[tokio::test]
    async fn late_errors_are_valid_xml() {
        let frames = [DECLARATION_TEXT, " ", " ", "<?xml version=\"1.0\"?><Error><Code>A</Code></Error>"];
        let frames = frames.map(|text| Ok::<_, StdError>(Frame::data(Bytes::from_static(text.as_bytes()))));
        let body = Body::http_body_unsync(StreamBody::new(stream::iter(frames)));
        let found = text(finalize_response(HttpResponse::new(body), "CompleteMultipartUpload", "A1")).await;
        assert_eq!(found, format!("{DECLARATION_TEXT}  <Error><Code>A</Code></Error>"));
    }

    #[tokio::test]
    async fn content_of_objects_is_not_changed() {
        let object = "<?xml?><ETag>\"\u{fdd0}\"</ETag>";
        let frame = Ok::<_, StdError>(Frame::data(Bytes::from_static(object.as_bytes())));
        let body = Body::http_body_unsync(StreamBody::new(stream::iter([frame])));
        assert_eq!(text(finalize_response(HttpResponse::new(body), "GetObject", "A1")).await, object);
    }
}
