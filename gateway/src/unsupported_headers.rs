//! What the gateway does with each header and parameter of a request that changes something.
//!
//! The library s3s skips what it does not know, and the gateway supports only a part of what s3s knows. If a
//! skipped header was a condition, a lock or a key for encryption, data would be lost or unprotected although
//! the request succeeds. So each header has a row in [`HEADERS`], and a request with an unknown one is refused.
//! Requests that only read are not checked: skipping a part of them changes no data.

use hyper::{HeaderMap, Method};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

#[derive(Clone, Copy, Debug)]
enum HeaderRule {
    /// The gateway or s3s does what the header asks for.
    Served,
    /// The header is a condition that these operations check. In all others, the request is refused.
    ServedIn(&'static [&'static str]),
    /// The header asks for a lock, which these operations set. In all others, the request is refused.
    LockIn(&'static [&'static str]),
    /// The header is ignored, because this changes nothing for the data.
    Harmless,
    /// The request is refused, unless the header has one of these values: they ask for what the gateway does anyway.
    Refused(RefusalReason, &'static [&'static str]),
}

#[derive(Clone, Copy, Debug)]
enum RefusalReason {
    Condition,
    Part,
    Encryption,
    Lock,
    Rights,
    Purge,
    Unpacking,
}

use HeaderRule::{Harmless, LockIn, Refused, Served, ServedIn};
use RefusalReason::{Condition, Encryption, Lock, Part, Purge, Rights, Unpacking};

pub(crate) const ENCRYPTION: &str = "x-amz-server-side-encryption";
/// The one accepted encryption: that of the disks.
pub(crate) const AES256: &str = "AES256";

/// Operations whose headers describe a new object.
const BEGINNING: &[&str] = &["PutObject", "CopyObject", "CreateMultipartUpload"];
/// Operations that give an object its content.
const STORING: &[&str] = &["PutObject", "CopyObject", "CreateMultipartUpload", "CompleteMultipartUpload"];
const STORING_OR_DELETING: &[&str] =
    &["PutObject", "CopyObject", "CreateMultipartUpload", "CompleteMultipartUpload", "DeleteObject"];

/// All known headers that can matter to data, sorted. A name that ends with `*` stands for all names with this
/// beginning.
const HEADERS: &[(&str, HeaderRule)] = &[
    ("cache-control", Served),
    ("content-disposition", Served),
    ("content-encoding", Served),
    ("content-language", Served),
    ("content-md5", Served),
    ("content-range", Refused(Part, &[])),
    ("content-type", Served),
    ("expires", Served),
    ("if-match", ServedIn(STORING_OR_DELETING)),
    ("if-modified-since", Refused(Condition, &[])),
    ("if-none-match", ServedIn(STORING)),
    // Applies only to downloads with a Range header.
    ("if-range", Harmless),
    ("if-unmodified-since", Refused(Condition, &[])),
    ("x-amz-acl", Refused(Rights, &["private", "bucket-owner-full-control", "bucket-owner-read"])),
    ("x-amz-api-version", Harmless),
    ("x-amz-bucket-object-lock-enabled", LockIn(&["CreateBucket"])),
    ("x-amz-bypass-governance-retention", Served),
    ("x-amz-cf-*", Harmless),
    // A copy has the checksum of its source.
    ("x-amz-checksum-algorithm", Served),
    ("x-amz-checksum-crc32", Served),
    ("x-amz-checksum-crc32c", Served),
    ("x-amz-checksum-crc64nvme", Served),
    ("x-amz-checksum-mode", Harmless),
    ("x-amz-checksum-sha1", Served),
    ("x-amz-checksum-sha256", Served),
    ("x-amz-checksum-type", Served),
    ("x-amz-content-sha256", Served),
    ("x-amz-copy-source", Served),
    ("x-amz-copy-source-if-match", Served),
    ("x-amz-copy-source-if-modified-since", Served),
    ("x-amz-copy-source-if-none-match", Served),
    ("x-amz-copy-source-if-unmodified-since", Served),
    ("x-amz-copy-source-range", ServedIn(&["UploadPartCopy"])),
    // The gateway encrypts no object with a client's key, so it needs no such key to read the source.
    ("x-amz-copy-source-server-side-encryption-customer-*", Harmless),
    ("x-amz-date", Served),
    ("x-amz-decoded-content-length", Served),
    // All buckets have the same owner.
    ("x-amz-expected-bucket-owner", Harmless),
    ("x-amz-grant-*", Refused(Rights, &[])),
    ("x-amz-id-2", Harmless),
    ("x-amz-if-match-*", Refused(Condition, &[])),
    ("x-amz-meta-snowball-auto-extract", Refused(Unpacking, &["false"])),
    ("x-amz-meta-*", Served),
    ("x-amz-metadata-directive", Served),
    // The multi-factor code only confirms a deletion, and deleted objects can be restored from the trash.
    ("x-amz-mfa", Harmless),
    ("x-amz-mp-object-size", Served),
    ("x-amz-object-annotation-directive", Harmless),
    ("x-amz-object-lock-legal-hold", LockIn(BEGINNING)),
    ("x-amz-object-lock-mode", LockIn(BEGINNING)),
    ("x-amz-object-lock-retain-until-date", LockIn(BEGINNING)),
    ("x-amz-object-lock-*", Refused(Lock, &[])),
    ("x-amz-object-ownership", Harmless),
    ("x-amz-region-set", Harmless),
    ("x-amz-request-id", Harmless),
    ("x-amz-request-payer", Harmless),
    ("x-amz-s3session-token", Harmless),
    ("x-amz-sdk-checksum-algorithm", Served),
    ("x-amz-security-token", Harmless),
    // Some clients always send it. The answer confirms it only with `--disks-encrypted`.
    (ENCRYPTION, Refused(Encryption, &[AES256])),
    // Matters only with a KMS key, whose header is refused.
    ("x-amz-server-side-encryption-bucket-key-enabled", Harmless),
    ("x-amz-server-side-encryption-*", Refused(Encryption, &[])),
    ("x-amz-source-expected-bucket-owner", Harmless),
    ("x-amz-storage-class", Harmless),
    ("x-amz-tagging", Served),
    ("x-amz-tagging-directive", Served),
    ("x-amz-te", Harmless),
    ("x-amz-trailer", Served),
    ("x-amz-transition-default-minimum-object-size", Served),
    ("x-amz-user-agent", Harmless),
    ("x-amz-website-redirect-location", Served),
    ("x-amz-write-offset-bytes", Refused(Part, &[])),
    ("x-minio-force-delete", Refused(Purge, &["false"])),
];

/// The operations that s3s falls back to if it recognizes none of a request's parameters.
const PLAIN: &[&str] = &["PutObject", "CopyObject", "DeleteObject", "CreateBucket", "DeleteBucket"];

/// Refuses a request if ignoring one of its headers or parameters could lose, change, reveal or fail to protect data.
pub(crate) fn refuse_unsupported(
    operation: &str,
    method: &Method,
    headers: &HeaderMap,
    query: Option<&str>,
) -> S3Result<()> {
    if matches!(*method, Method::GET | Method::HEAD) {
        return Ok(());
    }
    check_encryption_is_possible(headers)?;
    for (name, value) in headers {
        // s3s treats an empty header as a missing one.
        if !value.is_empty() {
            check_header(operation, name.as_str(), value.to_str().unwrap_or("?").trim())?;
        }
    }
    if PLAIN.contains(&operation) { check_parameters(query.unwrap_or_default()) } else { Ok(()) }
}

/// Refuses as invalid what no server could do, so that the client does not look for a missing feature.
fn check_encryption_is_possible(headers: &HeaderMap) -> S3Result<()> {
    let Some(algorithm) = headers.get(ENCRYPTION).filter(|value| !value.is_empty()) else { return Ok(()) };
    if algorithm != AES256 && !algorithm.as_bytes().starts_with(b"aws:") {
        return Err(s3_error!(InvalidArgument, "{ENCRYPTION} names an unknown method: use {AES256}"));
    }
    let kms_key = (algorithm == AES256).then_some("x-amz-server-side-encryption-aws-kms-key-id");
    let mut others = kms_key.into_iter().chain(["x-amz-server-side-encryption-customer-algorithm"]);
    match others.find(|name| headers.get(*name).is_some_and(|value| !value.is_empty())) {
        Some(name) => Err(s3_error!(InvalidArgument, "{name} contradicts {ENCRYPTION}: send only one")),
        None => Ok(()),
    }
}

fn check_header(operation: &str, name: &str, value: &str) -> S3Result<()> {
    match rule_for_header(name) {
        Some(Served | Harmless) => Ok(()),
        Some(ServedIn(operations) | LockIn(operations)) if operations.contains(&operation) => Ok(()),
        Some(LockIn(_)) if matches!(value, "OFF" | "false" | "False") => Ok(()),
        Some(LockIn(_)) => Err(refusal_error(Lock, name)),
        Some(ServedIn(_)) => Err(refusal_error(Condition, name)),
        Some(Refused(_, allowed)) if allowed.contains(&value) => Ok(()),
        // A bucket that is not empty is refused anyway, with a better message.
        Some(Refused(Purge, _)) if operation == "DeleteBucket" => Ok(()),
        Some(Refused(why, _)) => Err(refusal_error(why, name)),
        None if !name.starts_with("x-amz-") => Ok(()),
        None => Err(s3_error!(NotImplemented, "the gateway does not know the header {name}: leave it out")),
    }
}

/// The rule for a header; `None` if it is unknown. An exact name takes precedence over a beginning.
fn rule_for_header(name: &str) -> Option<HeaderRule> {
    let exact = HEADERS.iter().find(|(known, _)| *known == name);
    let begins = |known: &str| known.strip_suffix('*').is_some_and(|beginning| name.starts_with(beginning));
    exact.or_else(|| HEADERS.iter().find(|(known, _)| begins(known))).map(|(_, rule)| *rule)
}

fn refusal_error(why: RefusalReason, name: &str) -> S3Error {
    match why {
        Condition => s3_error!(
            NotImplemented,
            "{name} is not supported in this request: conditional writes use If-None-Match or \
             If-Match, and conditional deletes use If-Match"
        ),
        Part => s3_error!(
            NotImplemented,
            "{name} is not supported, because an object is always written as a whole: use a multipart upload, or \
             `gfs append`"
        ),
        Encryption => s3_error!(
            NotImplemented,
            "{name} is not supported, because the gateway can't encrypt objects: encrypt them before the upload"
        ),
        Lock => s3_error!(
            InvalidRequest,
            "{name} is not supported in this request: send a retention or a legal hold with the request that begins \
             an upload"
        ),
        Purge => s3_error!(
            NotImplemented,
            "{name} is not supported: delete each version, as `mc rm --recursive --versions --force` does"
        ),
        Unpacking => s3_error!(
            NotImplemented,
            "{name} is not supported, because the gateway can't unpack archives: upload each object"
        ),
        Rights => s3_error!(
            AccessControlListNotSupported,
            "The bucket does not allow ACLs to change who has access. So {name} is only accepted as `private` or `bucket-owner-full-control`, or \
             as `public-read` for an object that is already public. \
             To make a whole bucket public, run `gfs set /BUCKET public=read`. To make only some objects public, use a bucket policy"
        ),
    }
}

/// Refuses a parameter that selects an operation unknown to s3s. s3s would run the plain operation instead, and for
/// example delete an object rather than its annotation.
fn check_parameters(query: &str) -> S3Result<()> {
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let is_operation = value.is_empty() && name != "versionId" && !name.starts_with("x-");
        // A part needs both `uploadId` and `partNumber`. With only one, s3s would store it as the whole object.
        if is_operation || matches!(name, "uploadId" | "partNumber" | "append" | "position") {
            let text = format!("the gateway does not support the parameter {name:?} in this request");
            return Err(S3Error::with_message(S3ErrorCode::NotImplemented, text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(operation: &str, header: (&str, &str)) -> Result<(), String> {
        let (name, value) = header;
        let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
        let checked = refuse_unsupported(operation, &Method::PUT, &headers, None);
        checked.map_err(|error| {
            assert!(error.message().unwrap().contains(name), "{name}: the error must name the header");
            error.code().as_str().to_owned()
        })
    }
    fn refused(code: &str) -> Result<(), String> {
        Err(code.to_owned())
    }

    #[test]
    fn headers_that_protect_data_are_refused_by_name() {
        for (code, header) in [
            ("NotImplemented", ("x-amz-write-offset-bytes", "5")),
            ("NotImplemented", ("content-range", "bytes 5-9/10")),
            ("NotImplemented", ("if-unmodified-since", "Wed, 21 Oct 2015 07:28:00 GMT")),
            ("NotImplemented", ("x-amz-if-match-size", "1")),
            ("NotImplemented", ("x-minio-force-delete", "true")),
            ("NotImplemented", ("x-amz-meta-snowball-auto-extract", "true")),
            ("NotImplemented", ("x-amz-server-side-encryption", "aws:kms")),
            ("InvalidArgument", ("x-amz-server-side-encryption", "AES192")),
            ("NotImplemented", ("x-amz-server-side-encryption-customer-key", "AAAA")),
            ("InvalidRequest", ("x-amz-object-lock-event-hold", "ON")),
            ("AccessControlListNotSupported", ("x-amz-acl", "public-read")),
            ("AccessControlListNotSupported", ("x-amz-grant-read", "id=1")),
        ] {
            assert_eq!(checked("PutObject", header), refused(code), "{header:?}");
        }
    }

    #[test]
    fn conditions_are_accepted_only_where_they_are_checked() {
        let (new, same) = (("if-none-match", "*"), ("if-match", "\"a\""));
        for operation in ["PutObject", "CopyObject", "CreateMultipartUpload", "CompleteMultipartUpload"] {
            assert_eq!((checked(operation, new), checked(operation, same)), (Ok(()), Ok(())), "{operation}");
        }
        assert_eq!(checked("DeleteObject", same), Ok(()));
        for operation in ["DeleteObject", "UploadPart", "DeleteBucket", "PutObjectTagging"] {
            assert_eq!(checked(operation, new), refused("NotImplemented"), "{operation}");
        }
        assert_eq!(checked("PutObjectTagging", same), refused("NotImplemented"));
        assert_eq!(
            checked("CopyObject", ("x-amz-copy-source-range", "bytes=0-1")),
            refused("NotImplemented")
        );
    }

    #[test]
    fn locks_are_accepted_only_where_they_are_set() {
        for header in [("x-amz-object-lock-mode", "GOVERNANCE"), ("x-amz-object-lock-legal-hold", "ON")] {
            assert_eq!(checked("CreateMultipartUpload", header), Ok(()));
            assert_eq!(checked("CompleteMultipartUpload", header), refused("InvalidRequest"));
        }
    }

    #[test]
    fn harmless_headers_are_accepted() {
        for header in [
            ("x-amz-acl", "private"),
            ("x-amz-acl", "bucket-owner-full-control"),
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-storage-class", "GLACIER"),
            ("x-amz-object-lock-legal-hold", "OFF"),
            ("x-amz-expected-bucket-owner", "123"),
            ("x-amz-meta-anything", "x"),
            ("x-amz-write-offset-bytes", ""),
            ("x-forwarded-for", "10.0.0.1"),
            ("amz-sdk-request", "attempt=1"),
            ("x-amz-api-version", "2006-03-01"),
        ] {
            assert_eq!(checked("PutObject", header), Ok(()), "{header:?}");
        }
    }

    #[test]
    fn unknown_headers_are_refused_only_in_changes() {
        let unknown = ("x-amz-checksum-xxhash64", "AAAA");
        assert_eq!(checked("UploadPart", unknown), refused("NotImplemented"));
        assert_eq!(checked("PutObject", ("x-amz-rename-source", "/b/a")), refused("NotImplemented"));
        let headers = HeaderMap::from_iter([(unknown.0.parse().unwrap(), unknown.1.parse().unwrap())]);
        assert!(refuse_unsupported("GetObject", &Method::GET, &headers, Some("annotation")).is_ok());
    }

    #[test]
    fn unknown_operations_do_not_become_other_ones() {
        let checked = |operation, query| {
            refuse_unsupported(operation, &Method::PUT, &HeaderMap::new(), Some(query)).is_ok()
        };
        for query in ["annotation", "annotation=", "encryption", "renameObject", "uploadId=x", "partNumber=1"]
        {
            assert!(!checked("PutObject", query), "{query}");
        }
        assert!(!checked("DeleteObject", "annotation&annotationName=a") && !checked("DeleteBucket", "abac"));
        for query in ["", "x-id=PutObject", "versionId=", "x-cache", "a=b"] {
            assert!(checked("PutObject", query), "{query}");
        }
        assert!(
            checked("UploadPart", "partNumber=1&uploadId=x") && checked("CreateMultipartUpload", "uploads")
        );
    }

    #[test]
    fn table_has_each_header_once_in_order() {
        let key = |name: &str| name.replace('*', "~");
        assert!(HEADERS.windows(2).all(|pair| key(pair[0].0) < key(pair[1].0)));
    }
}
