//! Tests of forms, from their bytes to the upload and the answer, and their fuzz target.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures::{FutureExt, stream};
use gfs_fuzz::{Change, Dice, mutated};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::{HeaderMap, Request};
use ring::hmac;
use s3s::{Body, HttpResponse, S3Error, StdError};

use crate::auth::bucket_domains::Target;
use crate::auth::signed_headers::VerifiedSignature;
use crate::forms::form::Form;
use crate::forms::reader::FIELDS_BYTES_MAX;
use crate::forms::signature::signing_key;

const SECRET: &str = "secret";
const END: &str = "--B--\r\n";

/// The `PutObject` of a form, and the answer to the form.
#[derive(PartialEq, Debug)]
struct Upload {
    path: String,
    headers: HeaderMap,
    is_signed: bool,
    content: Bytes,
    status: u16,
    location: String,
    document: Bytes,
}

/// In the year 2027.
fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_800_000_000)
}

/// Sends a form in pieces of this size. An error is its code.
fn send_in_pieces(body: &[u8], piece_bytes: usize) -> Result<Upload, String> {
    let code = |error: &S3Error| error.code().as_str().to_owned();
    let (whole, length) = (Bytes::copy_from_slice(body), body.len());
    let piece =
        move |at: usize| Ok::<_, StdError>(Frame::data(whole.slice(at..length.min(at + piece_bytes))));
    let pieces = stream::iter((0..length).step_by(piece_bytes).map(piece));
    let request = Request::post("/pics").header("host", "s3.test").header("content-length", length);
    let request = request.header("content-type", "multipart/form-data; boundary=B");
    let request = request.header("x-amz-copy-source", "pics/private").header("cache-control", "max-age=0");
    let request = request.body(Body::http_body_unsync(StreamBody::new(pieces))).unwrap();
    let target = Target { bucket: "pics".into(), is_in_host: false, is_object: false };
    let form =
        Form::read_fields(request, Some(target)).now_or_never().unwrap().map_err(|error| code(&error))?;
    let (upload, pending) = form.into_upload(Some(SECRET), "http", now()).map_err(|error| code(&error))?;
    let (mut upload, mut body) = upload.into_parts();
    let content = body.store_all_limited(usize::MAX).now_or_never().unwrap();
    let content = content.map_err(|error| code(error.downcast_ref().unwrap()))?;
    let most: usize = upload.headers.remove("content-length").unwrap().to_str().unwrap().parse().unwrap();
    assert!(content.len() <= most && upload.headers.remove("host").is_some());
    let mut stored = HttpResponse::new(Body::empty());
    stored.headers_mut().insert("etag", "\"1\"".parse().unwrap());
    let answer = pending.finish(stored);
    Ok(Upload {
        path: upload.uri.to_string(),
        headers: upload.headers,
        is_signed: upload.extensions.get::<VerifiedSignature>().is_some(),
        content,
        status: answer.status().as_u16(),
        location: answer.headers()["location"].to_str().unwrap().to_owned(),
        document: answer.body().bytes().unwrap_or_default(),
    })
}

fn send(body: &str) -> Result<Upload, String> {
    send_in_pieces(body.as_bytes(), 1000)
}

fn parts(fields: &[(&str, &str)]) -> String {
    let part = |(name, value): &(&str, &str)| {
        format!("--B\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    };
    fields.iter().map(part).collect()
}

/// `name` is the rest of the part's header.
fn file(name: &str, content: &str) -> String {
    format!(
        "--B\r\ncontent-disposition: form-data; name=file; {name}\r\nContent-Type: a/b\r\n\r\n{content}\r\n"
    )
}

fn unsigned(fields: &[(&str, &str)]) -> String {
    format!("{}{}{END}", parts(fields), file("filename=\"a.png\"", "12345"))
}

fn with_policy(policy: &[u8], fields: &[(&str, &str)]) -> String {
    let policy = BASE64.encode(policy);
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET.as_bytes());
    let signature = BASE64.encode(hmac::sign(&key, policy.as_bytes()));
    parts(&[("AWSAccessKeyId", "K"), ("Policy", &policy), ("signature", &signature)]) + &unsigned(fields)
}

fn policy_of(conditions: &str) -> String {
    format!(r#"{{"expiration":"2030-01-01T00:00:00.000Z","conditions":[{conditions}]}}"#)
}

/// A form for keys below `in/`, with further conditions.
fn signed(conditions: &str, fields: &[(&str, &str)]) -> String {
    let policy = policy_of(&format!(r#"{{"bucket":"pics"}},["starts-with","$key","in/"]{conditions}"#));
    with_policy(policy.as_bytes(), fields)
}

/// A form has the same result however it arrives. It names an object in its bucket, never a copy, and a signed one
/// keeps to its policy. The input serves as a form, as a policy, and as a change of valid ones.
pub(crate) fn fuzz(data: &[u8]) {
    let mut dice = Dice::new(data);
    let piece_bytes = dice.index(16) + 1;
    let fields = [
        ("key", "in/${filename}"),
        ("redirect", "http://a/${filename}"),
        ("tagging", "<Tagging><TagSet/></Tagging>"),
    ];
    let more =
        r#",["starts-with","$redirect",""],["starts-with","$tagging",""],["content-length-range",1,9]"#;
    let change = Change {
        kind: dice.byte(),
        at: u32::from_le_bytes([dice.byte(), dice.byte(), 0, 0]),
        value: dice.small_number(),
    };
    let rest = dice.rest();
    let changed = |text: String| mutated(text.into_bytes(), rest, [change]);
    let changed_form = changed(signed(more, &fields));
    if let Ok(upload) = send_in_pieces(&changed_form, piece_bytes) {
        assert!(!upload.is_signed || (upload.path.starts_with("/pics/in/") && upload.content.len() <= 9));
    }
    let changed_policy = changed(policy_of(&format!(r#"{{"bucket":"pics"}},{{"key":"in/a.png"}}{more}"#)));
    let with_policies = [rest, &changed_policy].map(|policy| with_policy(policy, &fields).into_bytes());
    let changed_unsigned = changed(unsigned(&fields));
    for body in [rest, &changed_unsigned, &with_policies[0], &with_policies[1]] {
        let upload = send_in_pieces(body, piece_bytes).ok();
        assert_eq!(upload, send_in_pieces(body, body.len().max(1)).ok());
        if let Some(upload) = upload {
            assert!(
                upload.path.strip_prefix("/pics/").is_some_and(|key| !key.is_empty() && !key.contains('?'))
            );
            assert!(!upload.headers.contains_key("x-amz-copy-source"));
        }
    }
}

#[test]
fn file_arrives_unchanged_in_pieces_of_any_size() {
    let content = "\r\n--\r\n--b\r--B\n--B\r\n-";
    let body = format!(
        "preamble\r\n{}{}{}{END}",
        parts(&[("key", "k")]),
        file("", content),
        parts(&[("submit", "Go")])
    );
    for piece_bytes in 1..=body.len() {
        assert_eq!(send_in_pieces(body.as_bytes(), piece_bytes).unwrap().content, content);
    }
    assert_eq!(send(&format!("{}{}{END}", parts(&[("key", "k")]), file("", ""))).unwrap().content, "");
}

#[test]
fn form_that_is_cut_off_anywhere_fails() {
    let body = format!("{}{}{}--B--", parts(&[("key", "k")]), file("", "12345"), parts(&[("submit", "Go")]));
    assert!(send(&body).is_ok());
    for length in 0..body.len() {
        assert_eq!(send(&body[..length]).unwrap_err(), "MalformedPOSTRequest", "{length}");
    }
}

#[test]
fn only_fields_become_headers() {
    let tags = "<Tagging><TagSet><Tag><Key>a b</Key><Value>&amp;</Value></Tag></TagSet></Tagging>";
    let fields =
        [("Key", "a b?/${filename}"), ("X-Amz-Meta-Name", "${filename}"), ("tagging", tags), ("utf8", "1")];
    let upload = send(&unsigned(&fields)).unwrap();
    assert_eq!((&*upload.path, upload.is_signed), ("/pics/a%20b%3F/a.png", false));
    let headers: Vec<_> =
        upload.headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
    assert_eq!(headers, ["x-amz-tagging: a%20b=%26", "x-amz-meta-name: a.png"]);
    for wrong in [
        &[("key", "")][..],
        &[("acl", "private")],
        &[("key", "a"), ("key", "b")],
        &[("key", "a"), ("bucket", "other")],
        &[("key", "a"), ("x-amz-copy-source", "pics/private")],
        &[("key", "a"), ("x-amz-meta-a", "b\r\nx-amz-acl: public-read")],
        &[("key", "a"), ("acl", "private"), ("x-amz-acl", "public-read")],
        &[("key", "a"), ("policy", "e30=")],
    ] {
        assert_eq!(send(&unsigned(wrong)).unwrap_err(), "InvalidArgument", "{wrong:?}");
    }
}

#[test]
fn type_of_the_file_counts_unless_it_can_run_scripts() {
    let stored = |field: &str, of_file: &str| {
        let upload =
            send(&unsigned(&[("key", "k"), ("content-type", field)]).replace("a/b", of_file)).unwrap();
        upload.headers.get("content-type").map(|kind| kind.to_str().unwrap().to_owned())
    };
    assert_eq!(stored("", "Image/PNG; a=b").as_deref(), Some("image/png"));
    assert_eq!(stored("text/html", "image/png").as_deref(), Some("text/html"));
    for active in ["text/html", "image/svg+xml", "image/png,text/html", "text/javascript", ""] {
        assert_eq!(stored("", active), None, "{active}");
    }
}

#[test]
fn file_names_lose_their_directories() {
    for (name, key) in [
        (r#"filename="C:\Users\ann\a;b.png""#, "a%3Bb.png"),
        (r#"filename="../../a \"b\".png""#, "a%20%22b%22.png"),
        ("filename=\"=?utf-8?B?w6Q=?=\"; filename*=utf-8''..%2F%C3%A4", "%C3%A4"),
        ("filename=\"${filename}\"", "%24%7Bfilename%7D"),
    ] {
        let body = format!("{}{}{END}", parts(&[("key", "in/${filename}")]), file(name, ""));
        assert_eq!(send(&body).unwrap().path, format!("/pics/in/{key}"));
    }
}

#[test]
fn fields_after_the_file_change_nothing_or_fail() {
    let with_late = |late: String| send(&signed("", &[("key", "in/a")]).replace(END, &(late + END)));
    let upload = with_late(parts(&[("key", "out/a"), ("content-type", "text/html")])).unwrap();
    assert!(upload.path == "/pics/in/a" && upload.headers.is_empty() && upload.content == "12345");
    assert_eq!(with_late(parts(&[("x-amz-checksum-crc32", "AAAAAA==")])).unwrap_err(), "InvalidArgument");
    assert_eq!(with_late(file("", "6")).unwrap_err(), "IncorrectNumberOfFilesInPostRequest");
}

#[test]
fn fields_have_a_limited_size() {
    let long = "x".repeat(FIELDS_BYTES_MAX);
    let names = "${filename}".repeat(100);
    for body in [
        unsigned(&[("key", "k"), ("x-ignore-a", &long)]),
        unsigned(&[("key", "k"), (&long, "")]),
        unsigned(&vec![("key", "k"); 500]),
        format!("{long}\r\n{}", unsigned(&[("key", "k")])),
        unsigned(&[("key", "k")]).replace(END, &(parts(&[("submit", &long)]) + END)),
        unsigned(&[("key", &names)]).replace("a.png", &long[..1000]),
    ] {
        assert_eq!(send(&body).unwrap_err(), "MaxPostPreDataLengthExceededError");
    }
}

#[test]
fn every_field_needs_a_condition_that_holds() {
    let key = ("key", "in/${filename}");
    let image = r#",["Starts-With","$Content-Type","image/"]"#;
    for (conditions, fields, refusal) in [
        ("", &[key, ("x-ignore-a", "1"), ("x-amz-checksum-crc32", "AAAAAA==")][..], None),
        (r#",{"key":"in/a.png"},{"key":"in/${filename}"}"#, &[key], None),
        (r#",["starts-with","$x-amz-meta-a",""]"#, &[key], None),
        (image, &[key, ("content-type", "image/png")], None),
        (r#",["content-length-range","5",5]"#, &[key], None),
        ("", &[("key", "out/a")], Some("AccessDenied")),
        ("", &[key, ("x-amz-meta-a", "1")], Some("AccessDenied")),
        ("", &[key, ("success_action_redirect", "http://a")], Some("AccessDenied")),
        (r#",["eq","$key","in/b"]"#, &[key], Some("AccessDenied")),
        (r#",{"bucket":"other"}"#, &[key, ("bucket", "other")], Some("AccessDenied")),
        (image, &[key], Some("AccessDenied")),
        (image, &[key, ("content-type", "image/png, text/html")], Some("AccessDenied")),
        (r#",["content-length-range",0,4],["content-length-range",0,9]"#, &[key], Some("EntityTooLarge")),
        (r#",["content-length-range",6,9]"#, &[key], Some("EntityTooSmall")),
        (r#",["content-length-range",-1,9]"#, &[key], Some("InvalidPolicyDocument")),
        (r#",["ends-with","$key",".png"]"#, &[key], Some("InvalidPolicyDocument")),
        (",{}", &[key], Some("InvalidPolicyDocument")),
    ] {
        assert_eq!(send(&signed(conditions, fields)).err().as_deref(), refusal, "{conditions} {fields:?}");
    }
    let any_bucket = policy_of(r#"{"key":"k"}"#);
    let expired = policy_of(r#"{"key":"k","bucket":"pics"}"#).replace("2030", "2026");
    for policy in [any_bucket, expired] {
        assert_eq!(send(&with_policy(policy.as_bytes(), &[("key", "k")])).unwrap_err(), "AccessDenied");
    }
}

#[test]
fn signatures_of_both_versions_cover_the_policy() {
    let other = signed("", &[("key", "in/a")]).replace("eyJl", "eyJF");
    assert_eq!(send(&other).unwrap_err(), "SignatureDoesNotMatch");

    // A form that was signed long ago is valid until its policy ends.
    let scope = "20260101/gfs/s3/aws4_request";
    let credential = format!("K/{scope}");
    let fields = [
        ("key", "k"),
        ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
        ("x-amz-credential", &credential),
        ("x-amz-date", "20260101T000000Z"),
    ];
    let conditions = fields.map(|(name, value)| format!(r#"{{"{name}":"{value}"}}"#)).join(",");
    let policy = BASE64.encode(policy_of(&format!(r#"{{"bucket":"pics"}},{conditions}"#)));
    let signed_with = |secret| {
        let tag = hmac::sign(&signing_key(secret, scope), policy.as_bytes());
        let signature: String = tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        send(&(parts(&[("policy", &policy), ("x-amz-signature", &signature)]) + &unsigned(&fields)))
    };
    assert!(signed_with(SECRET).is_ok_and(|upload| upload.is_signed && upload.headers.is_empty()));
    assert_eq!(signed_with("other").unwrap_err(), "SignatureDoesNotMatch");
}

#[test]
fn answer_is_what_the_form_asks_for() {
    let answer = |field| send(&unsigned(&[("key", "<a>&"), field])).unwrap();
    let statuses = ["200", "201", "404"].map(|status| answer(("success_action_status", status)).status);
    assert_eq!(statuses, [200, 201, 204]);
    let created = answer(("success_action_status", "201"));
    assert_eq!(created.location, "http://s3.test/pics/%3Ca%3E%26");
    assert!(
        String::from_utf8_lossy(&created.document).contains("<Key>&lt;a&gt;&amp;</Key><ETag>\"1\"</ETag>")
    );
    let moved = answer(("success_action_redirect", "https://app.test/?a\r\nset-cookie:b#top"));
    let url = "https://app.test/?a%0D%0Aset-cookie:b&bucket=pics&key=%3Ca%3E%26&etag=%221%22#top";
    assert_eq!((moved.status, &*moved.location), (303, url));
    assert_eq!(answer(("redirect", "javascript://%0Aalert(1)")).status, 204);
}
