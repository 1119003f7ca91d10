//! Fuzz targets of this crate: what S3 clients send, the records that users can write with their files, and the
//! corrections of answers. `fuzz/src/lib.rs` explains how they run.

use std::fmt::Debug;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use futures::FutureExt;
use gfs_fuzz::{Dice, Target};
use http_body_util::BodyExt;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, Uri};
use s3s::dto::{BucketLifecycleConfiguration, CORSConfiguration, NotificationConfiguration};
use s3s::xml::Deserialize as _;
use s3s::{S3Error, S3ErrorCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access_keys::KeyRecord;
use crate::auth::bucket_domains::BucketDomains;
use crate::auth::signature_v2::UrlV2;
use crate::auth::signed_headers::{SignedHeaders, parameters_of};
use crate::expiry::Runs;
use crate::http::routing;
use crate::http::sandbox::Sandbox;
use crate::lifecycle::{Calendar, Rule, s3_form};
use crate::mapping::object_paths::{BucketRoot, is_hidden_name};
use crate::mapping::stored_metadata::{ContentRecord, DirectoryKind, StoredHeaders, Tags, encode_record};
use crate::mapping::versions::NewLock;
use crate::notification_rules::Notifications;
use crate::operations::multipart::part_files::{PartRecord, UploadRecord, upload_directory};
use crate::operations::multipart::uploads;
use crate::operations::versions::page_marker::PageMarker;
use crate::operations::{get_object, list_objects, object_attributes, tagging};
use crate::s3s_fixes::aws_chunked::ChunkSplitter;
use crate::s3s_fixes::xml_bodies::{BODIES, NEW_BUCKET};
use crate::s3s_fixes::{requests, responses};
use crate::settings::cors_rules::CorsRules;
use crate::settings::fields::{LIMITS, Settings};
use crate::storage::object_store::WriteCondition;
use crate::storage::rights::Rights;
use crate::storage::staging;
use crate::transfer::checksums::{BodyHasher, S3Checksum};
use crate::unsupported_headers;
use crate::webhooks::Webhook;
use crate::webhooks::skips::Skip;

const TARGETS: &[Target] = &[
    Target::new("s3_chunks", chunks),
    Target::new("s3_requests", requests),
    Target::new("s3_forms", crate::forms::tests::fuzz),
    Target::new("s3_records", records),
    Target::new("s3_answers", answers),
    Target::new("s3_policies", crate::policy::tests::fuzz_policies).holding(4 << 20),
    Target::new("s3_settings", stored_settings),
    Target::new("s3_xml", xml_of_settings),
];

/// Converts a body in pieces of this size, and joins the chunks that this has split.
fn split_and_join(body: &[u8], piece_bytes: usize) -> Result<Vec<u8>, &'static str> {
    let mut splitter = ChunkSplitter::default();
    let mut joined = Vec::new();
    for piece in body.chunks(piece_bytes) {
        let piece = Bytes::copy_from_slice(piece);
        let converted = splitter.split_chunks(piece.clone())?;
        // A line that was read ends the same way in all cases, but the lines of split chunks are new.
        let is_received = |part: &Bytes| piece.as_ptr_range().contains(&part.as_ptr());
        let mut parts = converted.iter().peekable();
        while let Some(part) = parts.next() {
            let is_line_of = |data: &&Bytes| is_received(data) && *part == format!("{:x}\r\n", data.len());
            match parts.next_if(|data| !is_received(part) && is_line_of(data)) {
                Some(data) => {
                    joined.extend_from_slice(data);
                    assert_eq!(parts.next().unwrap(), "\r\n");
                }
                None => joined.extend_from_slice(part),
            }
        }
    }
    Ok(joined)
}

/// A body in `aws-chunked` has the same content, or the same error, however it arrives.
fn chunks(data: &[u8]) {
    let mut dice = Dice::new(data);
    let (piece_bytes, body) = (dice.index(16) + 1, dice.rest());
    assert_eq!(split_and_join(body, piece_bytes), split_and_join(body, body.len().max(1)));
}

/// The first line is a URL, and the others are headers. No unsigned `x-amz-copy-source` passes, and the URL that
/// s3s gets has the parameters that were signed.
fn requests(data: &[u8]) {
    let mut lines = data.split(|byte| *byte == b'\n');
    let Some(Ok(uri)) = lines.next().map(Uri::try_from) else { return };
    let header = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((HeaderName::from_bytes(name).ok()?, HeaderValue::from_bytes(&value[1..]).ok()?))
    };
    let mut headers: HeaderMap = lines.take(100).filter_map(header).collect();
    let mut request = Request::post(&uri).body(()).unwrap();
    request.headers_mut().clone_from(&headers);
    drop(routing::classify(&request));
    check_sandbox(&uri, &headers);
    let target = BucketDomains::new(&["s3.test".into()]).target_of(&request);
    if let Ok(url) = UrlV2::take_from(&mut request, target.as_ref(), UNIX_EPOCH) {
        assert!(url.verify("secret").is_err());
        assert!(
            parameters_of(request.uri()).all(|(name, _)| !name.to_ascii_lowercase().contains("signature"))
        );
    }
    if let Ok(signed) = SignedHeaders::of_request(&uri, &headers)
        && signed.enforce(&mut headers).is_ok()
    {
        let sources = headers.get_all("x-amz-copy-source").iter().count();
        assert!(sources <= usize::from(signed.contains("x-amz-copy-source")));
    }
    if let Ok(rest) = requests::move_parameters_to_headers(&uri, &mut headers) {
        let kept = parameters_of(&uri).filter(|(name, _)| !name.to_ascii_lowercase().starts_with("x-amz-"));
        assert!(kept.eq(parameters_of(&rest)), "{uri} became {rest}");
    }
    drop(unsupported_headers::refuse_unsupported("PutObject", &Method::PUT, &headers, uri.query()));
    drop(BodyHasher::for_request(&headers, None, None).map(BodyHasher::finish_and_verify));
    if let Ok(stored) = StoredHeaders::from_request(&headers, None) {
        assert_eq!(read_back(&encode_record(&stored)), Some(stored));
    }
    if let Ok(lock) = NewLock::from_request(&headers) {
        assert_eq!(read_back(&encode_record(&lock)), Some(lock));
    }
    let values = headers.values().filter_map(|value| value.to_str().ok().map(str::to_owned));
    values.chain(parameters_of(&uri).map(|(_, value)| value)).for_each(|value| parse_as_anything(&value));
}

/// No other header takes the sandbox from a request for the host of a web UI.
fn check_sandbox(uri: &Uri, headers: &HeaderMap) {
    let domains = ["s3.test".to_owned()];
    if let Ok(sandbox) = Sandbox::new(&[uri.to_string()], &domains) {
        sandbox.is_needed_for(headers);
    }
    let sandbox = Sandbox::new(&["https://ui.test".to_owned()], &domains).unwrap();
    sandbox.is_needed_for(headers);
    let mut headers = headers.clone();
    headers.append("host", HeaderValue::from_static("ui.test"));
    assert!(sandbox.is_needed_for(&headers), "{headers:?}");
}

fn parse_as_anything(text: &str) {
    drop(WriteCondition::parse(Some(text), None));
    drop(WriteCondition::parse(None, Some(text)));
    drop(tagging::parse_tags(Some(text)));
    drop(list_objects::parse_continuation_token(text));
    if let Ok(marker) = PageMarker::parse(text) {
        assert_eq!(PageMarker::parse(&marker.to_string()).unwrap(), marker);
    }
    if let Ok(range) = uploads::parse_copy_range(Some(text), 1000) {
        assert!(range.start < range.end && range.end <= 1000, "{text}");
    }
    if let Ok(path) = upload_directory("", text) {
        assert_eq!(path.matches('/').count(), 1, "{text}");
    }
    let address = BucketRoot::new(gfs_proto::path::FilePath::root()).address_of("b", text);
    if address.can_exist() {
        assert!(!address.path().split('/').any(|name| name == ".." || is_hidden_name(name)), "{text}");
    }
}

/// Reads a record, and checks that it is the same after it was written and read again.
fn read_back<T: Serialize + DeserializeOwned + PartialEq + Debug>(data: &[u8]) -> Option<T> {
    let record: T = serde_json::from_slice(data).ok()?;
    assert_eq!(serde_json::from_slice::<T>(&encode_record(&record)).unwrap(), record);
    Some(record)
}

/// Any value of an extended attribute counts as missing, or can be used.
fn records(data: &[u8]) {
    read_back::<Tags>(data);
    read_back::<DirectoryKind>(data);
    // The id of the root key.
    read_back::<String>(data);
    read_back::<Vec<Skip>>(data);
    let upload = read_back::<UploadRecord>(data).map(|upload| upload.headers);
    for headers in [read_back::<StoredHeaders>(data), upload].into_iter().flatten() {
        if let Some(date) = headers.expires.and_then(get_object::http_date_from_seconds) {
            assert!(date.ends_with(" GMT"), "{date}");
        }
    }
    if let Some(content) = read_back::<ContentRecord>(data) {
        for number in [i32::MIN, 0, 1, 2, i32::MAX] {
            if let Ok((range, _)) = get_object::part_range(Some(&content), content.modified, number) {
                assert!(range.start <= range.end && range.end <= content.modified);
            }
            drop(
                content
                    .sum
                    .as_ref()
                    .map(|whole| object_attributes::decode_part_checksum(data, whole, number)),
            );
        }
    }
    if let Some(PartRecord { sum: Some(sum), length, .. }) = read_back(data) {
        for is_whole in [false, true] {
            S3Checksum::combine_parts([(Some(&sum), length); 2].into_iter(), sum.algorithm, is_whole);
        }
    }
    if let Some(KeyRecord { secret: path, grants, .. }) = read_back(data) {
        let rights = Rights::new(grants);
        assert!(!rights.may_write(&path) || rights.may_read(&path));
        assert!(rights.granted_names_in(&path).iter().all(|name| !name.contains('/')));
    }
    if let Ok(webhook) = Webhook::decode("a", data) {
        assert_eq!(Webhook::decode("a", &encode_record(&webhook)).unwrap(), webhook);
        assert!(!webhook.origin().contains(['@', '?']), "the origin shows a login or a query");
        webhook.is_for("/s3/in");
    }
    if let Some(runs) = read_back::<Runs>(data) {
        assert!(runs.is_due("r", UNIX_EPOCH, Calendar::UTC) || runs.current.is_none());
        assert!(runs.last.iter().chain(&runs.current).all(|run| run.to_string().contains(" removed")));
    }
    staging::place_of_pointer(&String::from_utf8_lossy(data));
}

/// An answer with any name in it has only characters that XML allows, and one id.
fn answers(data: &[u8]) {
    let name = responses::to_xml_safe(&String::from_utf8_lossy(data));
    for operation in ["GetObject", "GetObjectAttributes", "CompleteMultipartUpload"] {
        let answer = S3Error::with_message(S3ErrorCode::NoSuchKey, name.clone()).to_http_response().unwrap();
        let body = responses::finalize_response(answer, operation, "A1").into_body().collect();
        let text = String::from_utf8(body.now_or_never().unwrap().unwrap().to_bytes().to_vec()).unwrap();
        let is_allowed = |letter| matches!(letter, '\t' | '\n' | ' '..='\u{fffd}' | '\u{10000}'..);
        assert!(text.chars().all(is_allowed) && text.matches("<RequestId>").count() == 1, "{text:?}");
    }
}

/// Any stored setting is refused, or is the same after it was stored again.
fn stored_settings(data: &[u8]) {
    for (index, (name, _)) in LIMITS.iter().enumerate() {
        let (mut read, mut again) = (Settings::default(), Settings::default());
        if read.decode_field(name, data).is_some() {
            again.decode_field(name, &read.encode_fields()[index]).unwrap();
            assert_eq!(again.encode_fields(), read.encode_fields());
        }
    }
}

/// Any XML is refused, or has only supported elements. Rules that are accepted are the same after a client has
/// read them and sent them again.
fn xml_of_settings(data: &[u8]) {
    let is_accepted = BODIES.iter().filter(|body| body.check(data).is_ok()).count() > 0;
    assert!(tagging::parse_tags_of_new_bucket(data).is_err() || NEW_BUCKET.check(data).is_ok());
    let cors = CORSConfiguration::deserialize(&mut s3s::xml::Deserializer::new(data));
    if let Some(rules) = cors.ok().and_then(|sent| CorsRules::from_s3(sent.cors_rules).ok()) {
        let text = String::from_utf8_lossy(data);
        rules.rule_for(&text, "GET", &text);
        assert_eq!(CorsRules::from_s3(rules.clone().into_s3()).unwrap(), rules);
    }
    let notifications = NotificationConfiguration::deserialize(&mut s3s::xml::Deserializer::new(data));
    if let Some(rules) = notifications.ok().and_then(|sent| Notifications::parse(sent).ok()) {
        let text = String::from_utf8_lossy(data);
        rules.rule_for("a", &text, &text);
        let shown =
            NotificationConfiguration { queue_configurations: Some(rules.to_s3()), ..Default::default() };
        assert_eq!(Notifications::parse(shown).unwrap(), rules);
    }
    let sent = BucketLifecycleConfiguration::deserialize(&mut s3s::xml::Deserializer::new(data));
    let Some(sent) = sent.ok().filter(|_| is_accepted) else { return };
    assert!(sent.rules.iter().all(|rule| rule.transitions.is_none()));
    if let Ok(lifecycle) = s3_form::parse(sent.rules, None) {
        let shown = lifecycle.rules.iter().map(Rule::to_s3_form).collect();
        assert_eq!(s3_form::parse(shown, None).unwrap(), lifecycle);
    }
}

#[test]
fn fuzz_targets_pass_on_corpus_and_random_input() {
    TARGETS.iter().for_each(gfs_fuzz::check);
}

/// Runs without coverage: the targets of this crate exist only in its tests, so they can't be linked to libFuzzer.
#[test]
#[ignore = "runs for a while; make fuzz runs it"]
fn fuzz_targets_pass_a_long_run() {
    gfs_fuzz::drive(TARGETS);
}
