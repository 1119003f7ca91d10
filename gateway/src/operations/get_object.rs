//! `GetObject` and `HeadObject`: conditions, ranges, and the body.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::{Attributes, File};
use hyper::HeaderMap;
use hyper::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, ETAG, EXPIRES,
    HeaderValue, IF_RANGE, LAST_MODIFIED,
};
use s3s::dto::{
    ETag, ETagCondition, GetObjectInput, GetObjectOutput, HeadObjectInput, HeadObjectOutput, StreamingBlob,
    Timestamp, TimestampFormat,
};
use s3s::header::X_AMZ_WEBSITE_REDIRECT_LOCATION;
use s3s::{S3Error, S3ErrorCode, S3Response, S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{
    failed_with, no_such_key, precondition_failed, repeat_if_replaced, to_no_such_key_or_s3_error,
    to_replaced_or_s3_error,
};
use crate::mapping::content_type;
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{
    CONTENT, ContentRecord, DIRECTORY, DirectoryKind, HEADERS, StoredHeaders, TAGS, Tags, decode_record,
    etag_of, truncate_to_seconds,
};
use crate::mapping::versions::{legal_hold_name, mode_name, version_header};
use crate::policy::actions::Action;
use crate::transfer::checksums::{S3Checksum, set_checksum};
use crate::transfer::download::Download;

pub(crate) struct Object {
    /// The content; `None` if the object represents a directory.
    pub(crate) file: Option<File>,
    pub(crate) attributes: Attributes,
    pub(crate) length: u64,
    pub(crate) content: Option<ContentRecord>,
    /// The id of the version, if answers name it.
    pub(crate) version: Option<String>,
}

impl Object {
    pub(crate) async fn of_file(file: File, attributes: Attributes) -> S3Result<Self> {
        let length = match attributes.length.filter(|_| attributes.settled) {
            Some(length) => length,
            None => file.len().await.map_err(to_replaced_or_s3_error)?,
        };
        let content = ContentRecord::stored_with(&attributes);
        Ok(Self {
            file: Some(file),
            version: version_header(attributes.version_id),
            attributes,
            length,
            content,
        })
    }
    pub(crate) fn headers(&self) -> StoredHeaders {
        StoredHeaders::stored_with(&self.attributes)
    }
    pub(crate) fn tags(&self) -> Tags {
        decode_record(&self.attributes, TAGS).unwrap_or_default()
    }
    /// The checksum of the whole object. Answers name its type also beside the checksum of a part.
    pub(super) fn checksum(&self) -> Option<&S3Checksum> {
        self.content.as_ref()?.sum.as_ref()
    }
    fn tag_count(&self) -> Option<i32> {
        i32::try_from(self.tags().len()).ok().filter(|count| *count > 0)
    }
    /// Guesses the type from the name, but only for files that were not stored through the gateway.
    pub(super) fn default_content_type(&self) -> &'static str {
        let guess = content_type::from_extension(&self.attributes.name).filter(|_| self.content.is_none());
        guess.unwrap_or(content_type::UNKNOWN)
    }
    fn modified_in_whole_seconds(&self) -> SystemTime {
        truncate_to_seconds(self.attributes.modified)
    }
    /// Whether this is the version that the header `If-Range` names. A client that continues the download of
    /// another version must get the whole object.
    fn matches_if_range(&self, if_range: Option<&str>) -> bool {
        let Some(wanted) = if_range else { return true };
        let date = || Timestamp::parse(TimestampFormat::HttpDate, wanted).ok();
        match wanted.parse::<ETag>() {
            Ok(wanted) => wanted.strong_cmp(&etag_of(&self.attributes)),
            Err(_) => date() == Some(self.modified_in_whole_seconds().into()),
        }
    }

    /// The answer 304, with the object's own headers: HTTP caches copy them to their cached object, so the content
    /// type of an S3 error must not appear.
    fn not_modified_error(&self) -> S3Error {
        let mut error = S3Error::new(S3ErrorCode::NotModified);
        let stored = self.headers();
        let value =
            |text: Option<String>| text.and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok());
        let headers = [
            (ETAG, etag_of(&self.attributes).to_http_header().ok()),
            (LAST_MODIFIED, value(http_date(self.modified_in_whole_seconds()))),
            (CACHE_CONTROL, value(stored.cache_control)),
            (EXPIRES, value(stored.expires_text).or_else(|| value(http_date_from_seconds(stored.expires?)))),
        ];
        error.set_headers(headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect());
        error
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ReadConditions {
    pub(crate) matching: Option<ETagCondition>,
    pub(crate) none: Option<ETagCondition>,
    pub(crate) modified: Option<Timestamp>,
    pub(crate) unmodified: Option<Timestamp>,
}

impl ReadConditions {
    /// Checks whether an object meets the conditions, in the order of RFC 9110, section 13.2.2.
    pub(crate) fn check(&self, object: &Object) -> S3Result<()> {
        let etag = etag_of(&object.attributes);
        let modified = Timestamp::from(object.modified_in_whole_seconds());
        let is = |condition: &ETagCondition| condition.as_etag().is_none_or(|wanted| wanted.weak_cmp(&etag));
        let is_met = match (&self.matching, &self.unmodified) {
            (Some(condition), _) => is(condition),
            (None, since) => since.as_ref().is_none_or(|since| modified <= *since),
        };
        if !is_met {
            return Err(precondition_failed());
        }
        let is_new = match (&self.none, &self.modified) {
            (Some(condition), _) => !is(condition),
            (None, since) => since.as_ref().is_none_or(|since| modified > *since),
        };
        if is_new { Ok(()) } else { Err(object.not_modified_error()) }
    }
}

/// Opens the object of a GET or HEAD. Returns the answer without a body, the object, the range, and the number of tags.
/// This is a macro, because both have the same fields, but different types.
macro_rules! open_with_response {
    ($gateway:ident, $context:ident, $input:ident, $output:ident) => {{
        let address = $gateway.store.root.address_of(&$input.bucket, &$input.key);
        let object = $gateway.open_version(&address, $input.version_id.as_deref()).await?;
        let conditions = ReadConditions {
            matching: $input.if_match.clone(),
            none: $input.if_none_match.clone(),
            modified: $input.if_modified_since.clone(),
            unmodified: $input.if_unmodified_since.clone(),
        };
        conditions.check(&object)?;
        let part = RequestedRange::new(&object, $input.range, $input.part_number, $context)?;
        let sum = $gateway.checksum_to_send(&object, &part, $input.checksum_mode.is_some()).await?;
        let may_read = |action| $context.may_also_read(action, &$input.key, $input.version_id.as_deref());
        let mut headers = object.headers();
        let retention = object.attributes.retention.filter(|_| may_read(Action::GetObjectRetention));
        let legal_hold = object.attributes.legal_hold.filter(|_| may_read(Action::GetObjectLegalHold));
        let mut output = $output {
            accept_ranges: Some("bytes".to_owned()),
            content_length: i64::try_from(part.range.end - part.range.start).ok(),
            content_range: part.header,
            checksum_type: sum.as_ref().and(object.checksum()).map(S3Checksum::checksum_type),
            e_tag: Some(etag_of(&object.attributes)),
            last_modified: Some(object.modified_in_whole_seconds().into()),
            metadata: Some(std::mem::take(&mut headers.metadata).into_iter().collect()),
            object_lock_legal_hold_status: legal_hold.map(|is_on| legal_hold_name(is_on).to_owned().into()),
            object_lock_mode: retention.map(|retention| mode_name(retention.mode).to_owned().into()),
            object_lock_retain_until_date: retention.map(|retention| retention.until.into()),
            parts_count: part.count,
            version_id: object.version.clone(),
            ..$output::default()
        };
        set_checksum!(output, &sum);
        output.expiration = $gateway.expiration_of_opened(&$input.bucket, &$input.key, &object).await;
        let answer = S3Response::with_headers(output, text_headers(headers, object.default_content_type()));
        let tag_count = object.tag_count().filter(|_| may_read(Action::GetObjectTagging));
        (answer, object, part.range, tag_count)
    }};
}

/// An object's stored free-text headers. They are encoded here, because s3s fails on non-ASCII characters.
fn text_headers(stored: StoredHeaders, default_type: &str) -> HeaderMap {
    let headers = [
        (CACHE_CONTROL, stored.cache_control),
        (CONTENT_DISPOSITION, stored.content_disposition),
        (CONTENT_ENCODING, stored.content_encoding),
        (CONTENT_LANGUAGE, stored.content_language),
        (CONTENT_TYPE, stored.content_type.or_else(|| Some(default_type.to_owned()))),
        (EXPIRES, stored.expires_text.or_else(|| http_date_from_seconds(stored.expires?))),
        (X_AMZ_WEBSITE_REDIRECT_LOCATION, stored.redirect),
    ];
    let encode =
        |(name, text): (_, Option<String>)| Some((name, HeaderValue::from_bytes(text?.as_bytes()).ok()?));
    headers.into_iter().filter_map(encode).collect()
}

struct RequestedRange {
    range: Range<u64>,
    /// The header `Content-Range`; `None` if the whole object was requested.
    header: Option<String>,
    /// The number of the part, if the client has requested a part of a multipart upload.
    number: Option<i32>,
    /// The object's number of parts, if the client has requested a part.
    count: Option<i32>,
}

impl RequestedRange {
    fn new(
        object: &Object,
        range: Option<s3s::dto::Range>,
        part: Option<i32>,
        context: &RequestContext,
    ) -> S3Result<Self> {
        let length = object.length;
        let range = range.filter(|_| object.matches_if_range(context.header(IF_RANGE.as_str())));
        let (range, count) = match (range, part) {
            (None, None) => return Ok(Self { range: 0..length, header: None, number: None, count: None }),
            (Some(_), Some(_)) => {
                return Err(s3_error!(
                    InvalidRequest,
                    "Cannot specify both Range header and partNumber query parameter"
                ));
            }
            (Some(range), None) => {
                let unsatisfiable = || s3_error!(InvalidRange, "The requested range is not satisfiable");
                (range.check(length).map_err(|_| unsatisfiable())?, None)
            }
            (None, Some(number)) => part_range(object.content.as_ref(), length, number)?,
        };
        let header = (!range.is_empty()).then(|| format!("bytes {}-{}/{length}", range.start, range.end - 1));
        Ok(Self { range, header, number: part, count })
    }
}

/// The range of a part of a multipart upload, and the number of parts.
pub(crate) fn part_range(
    content: Option<&ContentRecord>,
    length: u64,
    number: i32,
) -> S3Result<(Range<u64>, Option<i32>)> {
    let part = content.and_then(|content| content.part);
    let is_whole = content.is_none_or(|content| !content.etag.contains('-'));
    let Some(bytes) = part.or(is_whole.then_some(length)) else {
        return Err(s3_error!(
            NotImplemented,
            "partNumber is not supported for this object, because its parts have different lengths: request a range of bytes instead"
        ));
    };
    let count = length.div_ceil(bytes.max(1)).max(1);
    let index =
        u64::try_from(number).ok().and_then(|number| number.checked_sub(1)).filter(|index| *index < count);
    let index =
        index.ok_or_else(|| s3_error!(InvalidRange, "The requested partnumber is not satisfiable"))?;
    let count = part.and_then(|_| i32::try_from(count).ok());
    Ok((index * bytes..(index + 1).saturating_mul(bytes).min(length), count))
}

impl Gateway {
    pub(crate) async fn open_object(&self, address: &ObjectAddress) -> S3Result<Object> {
        repeat_if_replaced(|| self.try_open_object(address)).await
    }

    /// `None` if there is no such object, or if the caller may not read it.
    pub(crate) async fn open_if_visible(&self, address: &ObjectAddress) -> S3Result<Option<Object>> {
        match self.open_object(address).await {
            Err(error) if matches!(error.code(), S3ErrorCode::NoSuchKey | S3ErrorCode::AccessDenied) => {
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }

    async fn try_open_object(&self, address: &ObjectAddress) -> S3Result<Object> {
        if !address.can_exist() {
            return Err(no_such_key());
        }
        let at = match self.store.at(&address.path()).await {
            Err(error) if failed_with!(error, NotFound) => {
                return Err(self.explain_missing_object(address).await);
            }
            at => at.map_err(to_no_such_key_or_s3_error)?,
        };
        if address.is_directory() {
            let looked = self.store.fs.attributes_with_extended(at, &[DIRECTORY, HEADERS, TAGS]).await;
            let attributes = looked.map_err(to_no_such_key_or_s3_error)?;
            if !attributes.is_directory()
                || DirectoryKind::stored_with(&attributes) != Some(DirectoryKind::Object)
            {
                return Err(no_such_key());
            }
            self.store.check_may_open(&address.bucket, &attributes).await?;
            return Ok(Object { file: None, attributes, length: 0, content: None, version: None });
        }
        let opened = self.store.fs.open_with_attributes(at, &[CONTENT, HEADERS, TAGS]).await;
        let (file, attributes) = match opened {
            Ok(opened) => opened,
            // The entry is a FIFO, a device, or a link that is not followed: not an object.
            Err(error) if failed_with!(error, BadArgument) => return Err(no_such_key()),
            Err(error) if failed_with!(error, NotFound) => {
                return Err(self.explain_missing_object(address).await);
            }
            Err(error) => return Err(to_no_such_key_or_s3_error(error)),
        };
        self.store.check_may_open(&address.bucket, &attributes).await?;
        Object::of_file(file, attributes).await
    }

    pub(crate) async fn get_object(
        &self,
        context: &RequestContext,
        input: &GetObjectInput,
    ) -> S3Result<S3Response<GetObjectOutput>> {
        let (mut answer, object, range, tag_count) =
            open_with_response!(self, context, input, GetObjectOutput);
        answer.output.tag_count = tag_count;
        answer.output.body = Some(match object.file {
            Some(file) => {
                Download::begin(file, range, self.store.memory.clone(), Some(self.metrics.clone())).await?
            }
            None => StreamingBlob::from(s3s::Body::empty()),
        });
        if input.response_expires.is_some() {
            answer.headers.remove(EXPIRES);
        }
        Ok(answer)
    }

    pub(crate) async fn head_object(
        &self,
        context: &RequestContext,
        input: &HeadObjectInput,
    ) -> S3Result<S3Response<HeadObjectOutput>> {
        let (mut answer, _, _, tag_count) = open_with_response!(self, context, input, HeadObjectOutput);
        if let Some(count) = tag_count {
            answer.headers.insert("x-amz-tagging-count", count.into());
        }
        Ok(answer)
    }

    async fn checksum_to_send(
        &self,
        object: &Object,
        part: &RequestedRange,
        is_wanted: bool,
    ) -> S3Result<Option<S3Checksum>> {
        match part.number {
            _ if !is_wanted => Ok(None),
            Some(number) => self.checksum_of_part(object, number).await,
            // The stored checksum is for the whole object, so it is not sent with a range.
            None if part.header.is_some() => Ok(None),
            None => Ok(object.checksum().cloned()),
        }
    }
}

/// `None` outside of the years that an HTTP date can have. Users can store any number with their files.
pub(crate) fn http_date_from_seconds(seconds: i64) -> Option<String> {
    const YEARS_0_TO_9999: Range<i64> = -62_167_219_200..253_402_300_800;
    let distance = Duration::from_secs(YEARS_0_TO_9999.contains(&seconds).then_some(seconds)?.unsigned_abs());
    http_date(if seconds < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance })
}

fn http_date(time: SystemTime) -> Option<String> {
    let mut text = Vec::new();
    Timestamp::from(time).format(TimestampFormat::HttpDate, &mut text).ok()?;
    String::from_utf8(text).ok()
}
