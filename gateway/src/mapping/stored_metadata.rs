//! The records that the gateway stores with files and directories, in extended attributes (docs/develop/formats.md).
//!
//! Other programs can change the same files. To notice this, the gateway sets a modification time that no
//! other program sets by chance. As long as a file has this time, its content is the one that the gateway has
//! stored, and the stored ETag and headers are valid. A program can also restore that time after a write, so from
//! cluster version 9 on the masters remove these records with each write.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use gfs_client::fs::{Attributes, Changes, EntryId};
use gfs_proto::random::{Random, SystemRandom};
use hyper::HeaderMap;
use hyper::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES, HeaderName,
};
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::{ETag, Metadata, Timestamp, TimestampFormat};
use s3s::{S3Result, s3_error};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::transfer::checksums::{BodyDigest, S3Checksum};

/// Extended attribute that describes a file's content. It is short, because it is fetched for every entry of a list.
pub(crate) const CONTENT: &str = "trusted.gfs.s3";
/// Extended attribute with the headers and metadata of an object.
pub(crate) const HEADERS: &str = "trusted.gfs.s3.headers";
pub(crate) const TAGS: &str = "trusted.gfs.s3.tags";
/// Extended attribute of a directory that says how S3 clients see it.
pub(crate) const DIRECTORY: &str = "trusted.gfs.s3.directory";

/// Extended attribute with the checksums of an object's parts, one after the other, in their binary form.
pub(crate) const PARTS: &str = "trusted.gfs.s3.parts";

/// The header that redirects visitors of a website. It is stored, but the gateway serves no websites.
pub(crate) const REDIRECT: &str = "x-amz-website-redirect-location";
/// Maximum size of an object's metadata, as in S3.
const METADATA_BYTES_MAX: usize = 2048;
/// The MD5 of an empty object.
pub(crate) const EMPTY_MD5: &str = "d41d8cd98f00b204e9800998ecf8427e";
/// Maximum length of the request id that is stored with an object (`ContentRecord::call`).
const CALL_BYTES_MAX: usize = 64;

pub(crate) fn encode_record(record: &impl Serialize) -> Bytes {
    // Encoding can only fail for maps whose keys are not text. The records have no such maps.
    serde_json::to_vec(record).unwrap_or_default().into()
}
/// Decodes a record that is stored with an entry. A damaged record, or one of a newer release, counts as missing.
pub(crate) fn decode_record<T: DeserializeOwned>(of: &Attributes, name: &str) -> Option<T> {
    serde_json::from_slice(of.extended.get(name)?).ok()
}

/// Describes the content of a file that the gateway has written.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ContentRecord {
    /// The ETag, without quotes.
    pub(crate) etag: String,
    /// A modification time in nanoseconds since 1970. This record is valid as long as the file has this time.
    pub(crate) modified: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sum: Option<S3Checksum>,
    /// The length of the parts of a multipart upload, if all parts except the last have the same length.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) part: Option<u64>,
    /// The id of the request or upload that has stored the content. It is used to recognize repeated requests.
    pub(crate) call: String,
}

impl ContentRecord {
    /// Describes content that one request has uploaded.
    pub(crate) fn new(hashed: BodyDigest, call: &RequestId) -> Self {
        Self::with_etag(to_hex(&hashed.md5), hashed.sum, None, call)
    }
    pub(crate) fn with_etag(
        etag: String,
        sum: Option<S3Checksum>,
        part: Option<u64>,
        call: &RequestId,
    ) -> Self {
        Self { etag, modified: now_with_random_nanos(), sum, part, call: call.0.clone() }
    }
    pub(crate) fn for_copy(self, call: &RequestId) -> Self {
        Self { modified: now_with_random_nanos(), call: call.0.clone(), ..self }
    }
    /// The stored description of a file's content, if it is still valid.
    pub(crate) fn stored_with(file: &Attributes) -> Option<Self> {
        let known: Self = decode_record(file, CONTENT)?;
        // A file that is not settled is being written, and the masters set its time only a little later.
        (UNIX_EPOCH + Duration::from_nanos(known.modified) == file.modified && file.settled).then_some(known)
    }
    /// Whether another program has written the file since the gateway has stored it.
    pub(crate) fn is_outdated(file: &Attributes) -> bool {
        decode_record::<Self>(file, CONTENT).is_some() && Self::stored_with(file).is_none()
    }
    /// Adds the change that makes a file's record count as missing.
    pub(crate) fn clear(changes: Changes) -> Changes {
        changes.extended(CONTENT, encode_record(&None::<Self>))
    }
    /// Adds this record to the changes of a file, together with the modification time that makes the record valid.
    pub(crate) fn add_to(&self, changes: Changes) -> Changes {
        changes
            .modified(UNIX_EPOCH + Duration::from_nanos(self.modified))
            .extended(CONTENT, encode_record(self))
    }
}

/// The current time in nanoseconds, but never a whole number of milliseconds. When another program writes the
/// file, the masters set a time in whole milliseconds, so the two times always differ.
fn now_with_random_nanos() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let ms = u64::try_from(now.as_millis()).unwrap_or_default();
    ms * 1_000_000 + 1 + SystemRandom.below(999_999)
}

/// The id of a client's request. Repeats of the request have the same id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RequestId(String);

impl RequestId {
    /// Uses the request id that clients with an AWS SDK send. Creates a new id if there is none.
    pub(crate) fn new(sent: Option<&str>) -> Self {
        let sent = sent.filter(|id| (16..=CALL_BYTES_MAX).contains(&id.len()));
        Self(sent.map_or_else(random_id, str::to_owned))
    }
    /// Whether this request has stored the content of a file.
    pub(crate) fn has_written(&self, file: &Attributes) -> bool {
        ContentRecord::stored_with(file).is_some_and(|content| content.call == self.0)
    }
}

/// 128 random bits in hexadecimal digits.
pub(crate) fn random_id() -> String {
    to_hex(&SystemRandom.bits128())
}

pub(crate) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The ETag of an object. If another program has written the file, the ETag looks like that of a multipart
/// upload, so that clients don't take it for the MD5 of the content.
pub(crate) fn etag_of(of: &Attributes) -> ETag {
    if of.is_directory() {
        return ETag::Strong(EMPTY_MD5.to_owned());
    }
    ETag::Strong(
        ContentRecord::stored_with(of)
            .map_or_else(|| etag_of_foreign_file(of.id, of.modified, of.length), |content| content.etag),
    )
}

/// The ETag of a file that another program has written: a hash of its id, modification time and length. It does
/// not use [`Attributes::change`], which also rises when only the mode or a tag changes.
pub(crate) fn etag_of_foreign_file(id: EntryId, modified: SystemTime, length: Option<u64>) -> String {
    let since = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut digest = Md5::new();
    digest.update(&id.raw().to_be_bytes());
    digest.update(&since.as_nanos().to_be_bytes());
    digest.update(&length.unwrap_or(u64::MAX).to_be_bytes());
    format!("{}-1", to_hex(&digest.finalize()))
}

/// A time in whole seconds, as S3 shows it everywhere.
pub(crate) fn truncate_to_seconds(time: SystemTime) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
}

/// Headers that a client has stored with an object. They are returned when the object is read.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredHeaders {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content_encoding: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content_disposition: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content_language: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cache_control: Option<String>,
    /// The header `Expires`, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<i64>,
    /// The text of the header `Expires` if it is not a date, such as the common value `0`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires_text: Option<String>,
    /// The header `x-amz-website-redirect-location`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) redirect: Option<String>,
    /// The headers `x-amz-meta-..`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) metadata: BTreeMap<String, String>,
}

impl StoredHeaders {
    /// Headers describe content, often with its encoding, time or MD5. So they end with that content.
    pub(crate) fn stored_with(file: &Attributes) -> Self {
        decode_record(file, HEADERS).filter(|_| !ContentRecord::is_outdated(file)).unwrap_or_default()
    }

    /// The headers of a request that are stored with its object.
    pub(crate) fn from_request(headers: &HeaderMap, metadata: Option<Metadata>) -> S3Result<Self> {
        let text = |name: HeaderName| {
            let value = headers.get(name)?.as_bytes();
            // Some clients send Latin-1 instead of UTF-8.
            let latin = || value.iter().copied().map(char::from).collect();
            let text = std::str::from_utf8(value).map_or_else(|_| latin(), str::to_owned);
            Some(text).filter(|text| !text.is_empty())
        };
        let metadata: BTreeMap<String, String> = metadata.into_iter().flatten().collect();
        let bytes: usize = metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes > METADATA_BYTES_MAX {
            return Err(s3_error!(
                MetadataTooLarge,
                "Your metadata headers exceed the maximum allowed metadata size of {METADATA_BYTES_MAX} bytes"
            ));
        }
        let expires = text(EXPIRES);
        let date = expires.as_ref().and_then(|text| Timestamp::parse(TimestampFormat::HttpDate, text).ok());
        Ok(Self {
            content_type: text(CONTENT_TYPE),
            content_encoding: text(CONTENT_ENCODING).and_then(strip_aws_chunked),
            content_disposition: text(CONTENT_DISPOSITION),
            content_language: text(CONTENT_LANGUAGE),
            cache_control: text(CACHE_CONTROL),
            expires_text: expires.filter(|_| date.is_none()),
            expires: date.map(to_unix_seconds),
            redirect: text(HeaderName::from_static(REDIRECT)),
            metadata,
        })
    }
    pub(crate) fn add_unless_empty(&self, changes: Changes) -> Changes {
        if *self == Self::default() { changes } else { self.add_to(changes) }
    }
    /// Adds these headers to the changes of an existing file. They replace all headers stored with it.
    pub(crate) fn add_to(&self, changes: Changes) -> Changes {
        changes.extended(HEADERS, encode_record(self))
    }
}

/// Removes `aws-chunked` from a content encoding, because it only applies to the transfer.
fn strip_aws_chunked(encoding: String) -> Option<String> {
    if !encoding.contains("aws-chunked") {
        return Some(encoding);
    }
    let kept: Vec<&str> =
        encoding.split(',').map(str::trim).filter(|one| !one.is_empty() && *one != "aws-chunked").collect();
    (!kept.is_empty()).then(|| kept.join(","))
}

pub(crate) fn to_unix_seconds(time: Timestamp) -> i64 {
    let mut text = Vec::new();
    // Writing to memory never fails.
    drop(time.format(TimestampFormat::EpochSeconds, &mut text));
    let text = String::from_utf8(text).unwrap_or_default();
    text.split('.').next().and_then(|seconds| seconds.parse().ok()).unwrap_or_default()
}

/// Tags of an object, in the order of their names.
pub(crate) type Tags = BTreeMap<String, String>;

/// How S3 clients see a directory. If this attribute is missing, another program has created the directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DirectoryKind {
    /// The directory was only created to hold objects. It is removed together with the last one.
    Implied,
    /// An empty object whose key ends with a slash.
    Object,
}

impl DirectoryKind {
    pub(crate) fn stored_with(directory: &Attributes) -> Option<Self> {
        decode_record(directory, DIRECTORY)
    }
    pub(crate) fn add_to(self, changes: Changes) -> Changes {
        changes.extended(DIRECTORY, encode_record(&self))
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;
    use crate::transfer::checksums::Algorithm;

    #[test]
    fn stored_records_keep_their_format() {
        let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let sum = S3Checksum { algorithm: Algorithm::Crc64nvme, value: "AA==".into(), parts: 3 };
        let content = ContentRecord {
            etag: "ab-3".into(),
            modified: 7,
            sum: Some(sum),
            part: Some(8),
            call: "c".into(),
        };
        let stored = r#"{"etag":"ab-3","modified":7,"sum":{"algorithm":"crc64nvme","value":"AA==","parts":3},"part":8,"call":"c"}"#;
        assert_eq!(text(encode_record(&content)), stored);
        assert_eq!(serde_json::from_str::<ContentRecord>(stored).unwrap(), content);
        let headers = StoredHeaders {
            content_type: Some("text/plain".into()),
            metadata: BTreeMap::from([("a".into(), "\u{e9}".into())]),
            ..StoredHeaders::default()
        };
        assert_eq!(
            text(encode_record(&headers)),
            "{\"content_type\":\"text/plain\",\"metadata\":{\"a\":\"\u{e9}\"}}"
        );
        assert_eq!(text(encode_record(&DirectoryKind::Implied)), r#""implied""#);
        assert_eq!(text(encode_record(&DirectoryKind::Object)), r#""object""#);
    }

    #[test]
    fn headers_are_stored_as_they_were_sent() {
        let sent = |name: &str, value: &[u8]| {
            let (name, value) =
                (name.parse::<HeaderName>().unwrap(), HeaderValue::from_bytes(value).unwrap());
            StoredHeaders::from_request(&HeaderMap::from_iter([(name, value)]), None).unwrap()
        };
        let disposition = "attachment; filename=\"\u{dc}bersicht.pdf\"";
        let stored = |value: &[u8]| sent("content-disposition", value).content_disposition.unwrap();
        assert_eq!(stored(disposition.as_bytes()), disposition);
        assert_eq!(stored(b"\xdcber"), "\u{dc}ber", "Latin-1");
        assert_eq!(sent("content-encoding", b"gzip, br").content_encoding.unwrap(), "gzip, br");
        assert_eq!(sent("content-encoding", b"aws-chunked, gzip").content_encoding.unwrap(), "gzip");
        assert_eq!(sent("content-encoding", b"aws-chunked"), StoredHeaders::default());
        let expires = sent("expires", b"Wed, 21 Oct 2015 07:28:00 GMT");
        assert_eq!((expires.expires, expires.expires_text), (Some(1_445_412_480), None));
        assert_eq!(sent("expires", b"0").expires_text.unwrap(), "0");
    }

    #[test]
    fn gateway_never_sets_a_time_in_whole_milliseconds() {
        assert!((0..100).all(|_| !now_with_random_nanos().is_multiple_of(1_000_000)));
    }
}
