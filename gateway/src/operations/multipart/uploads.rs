//! The calls for multipart uploads.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::SystemTime;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, EntryId};
use s3s::dto::{
    AbortMultipartUploadInput, ChecksumType, CommonPrefix, CopyPartResult, CreateMultipartUploadInput,
    CreateMultipartUploadOutput, ETag, EncodingType, ListMultipartUploadsInput, ListMultipartUploadsOutput,
    ListPartsInput, ListPartsOutput, MultipartUpload, Part, Range, StreamingBlob, UploadPartCopyInput,
    UploadPartCopyOutput, UploadPartInput, UploadPartOutput,
};
use s3s::{S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{failed_with, precondition_failed, to_s3_error};
use crate::mapping::stored_metadata::{StoredHeaders, decode_record, truncate_to_seconds};
use crate::operations::get_object::ReadConditions;
use crate::operations::list_objects::{escape_name, fixed_owner};
use crate::operations::multipart::part_files::{UPLOAD, UPLOAD_PREFIX, UploadRecord};
use crate::operations::put_object::parse_upload_body;
use crate::operations::tagging::parse_tags;
use crate::s3s_fixes::responses::to_xml_safe;
use crate::storage::object_store::ObjectWrite;
use crate::transfer::checksums::{Algorithm, BodyHasher, set_checksum};
use crate::transfer::download::Download;
use crate::transfer::upload::UploadBody;

/// Maximum length of a part, as in S3.
const PART_BYTES_MAX: u64 = 5 << 30;
/// Maximum number of parts or uploads on a page, as in S3.
const PAGE_MAX: i32 = 1000;

impl Gateway {
    pub(crate) async fn create_upload(
        &self,
        context: &RequestContext,
        mut input: CreateMultipartUploadInput,
    ) -> S3Result<CreateMultipartUploadOutput> {
        let address = self.store.root.address_of(&input.bucket, &input.key);
        address.validate_key()?;
        if address.is_directory() {
            return Err(s3_error!(InvalidArgument, "an object whose key ends with a slash must be empty"));
        }
        let named = input.checksum_algorithm.as_ref().map(|name| Algorithm::parse(name.as_str()));
        let algorithm = named.transpose()?;
        let kind = input.checksum_type.as_ref().map(ChecksumType::as_str);
        let is_whole =
            kind.map_or(algorithm == Some(Algorithm::Crc64nvme), |kind| kind == ChecksumType::FULL_OBJECT);
        if is_whole && matches!(algorithm, Some(Algorithm::Sha1 | Algorithm::Sha256)) {
            return Err(s3_error!(
                InvalidRequest,
                "The FULL_OBJECT checksum type cannot be used with this algorithm (SHA1 or SHA256): use the type COMPOSITE, or a CRC algorithm"
            ));
        }
        let condition = &context.write_condition()?;
        let lock = self.new_lock_for(context, &address).await?;
        let write = ObjectWrite { address: &address, condition, request_id: &context.request_id, lock };
        self.store.check_condition_early(write).await?;
        let bucket = self.store.check_bucket(&address.bucket).await?;
        let staging = self.store.staging_for(&address).await?;
        let header = |name: &str| context.header(name).map(str::to_owned);
        let record = UploadRecord {
            key: input.key.clone(),
            lock,
            headers: StoredHeaders::from_request(&context.headers, input.metadata.take())?,
            tags: parse_tags(input.tagging.as_deref())?,
            algorithm,
            is_whole,
            matching: header("if-match"),
            none: header("if-none-match"),
            bucket: (!staging.is_in_bucket()).then_some(bucket.id.raw()),
            borrower: self.store.borrower().map(|borrower| borrower.name().to_owned()),
        };
        let id = self.create_upload_directory(&staging, &record).await?;
        Ok(CreateMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(to_xml_safe(&input.key)),
            upload_id: Some(id),
            checksum_algorithm: input.checksum_algorithm,
            checksum_type: input.checksum_type,
            ..CreateMultipartUploadOutput::default()
        })
    }

    pub(crate) async fn upload_part(
        &self,
        context: &RequestContext,
        mut input: UploadPartInput,
    ) -> S3Result<UploadPartOutput> {
        let upload = self.find_upload(&input.bucket, &input.key, &input.upload_id).await?;
        let algorithm = upload.record.algorithm;
        let body =
            parse_upload_body(input.body.take(), input.content_length, context, algorithm, PART_BYTES_MAX)?;
        let part = self.store_part(&upload, input.part_number, body).await?;
        let mut output =
            UploadPartOutput { e_tag: Some(ETag::Strong(part.etag)), ..UploadPartOutput::default() };
        set_checksum!(output, &part.sum);
        Ok(output)
    }

    pub(crate) async fn upload_part_copy(
        &self,
        context: &RequestContext,
        input: &UploadPartCopyInput,
    ) -> S3Result<UploadPartCopyOutput> {
        let upload = self.find_upload(&input.bucket, &input.key, &input.upload_id).await?;
        let (_, object) = self.open_copy_source(&input.copy_source, context).await?;
        let conditions = ReadConditions {
            matching: input.copy_source_if_match.clone(),
            none: input.copy_source_if_none_match.clone(),
            modified: input.copy_source_if_modified_since.clone(),
            unmodified: input.copy_source_if_unmodified_since.clone(),
        };
        conditions.check(&object).map_err(|_| precondition_failed())?;
        let range = parse_copy_range(input.copy_source_range.as_deref(), object.length)?;
        let length = range.end - range.start;
        let stream = match object.file {
            Some(file) => Download::begin(file, range, self.store.memory.clone(), None).await?,
            None => StreamingBlob::from(s3s::Body::empty()),
        };
        let body = UploadBody::new(stream, length, BodyHasher::new(upload.record.algorithm));
        let part = self.store_part(&upload, input.part_number, body).await?;
        let mut result = CopyPartResult {
            e_tag: Some(ETag::Strong(part.etag)),
            last_modified: Some(truncate_to_seconds(SystemTime::now()).into()),
            ..CopyPartResult::default()
        };
        set_checksum!(result, &part.sum);
        Ok(UploadPartCopyOutput {
            copy_part_result: Some(result),
            copy_source_version_id: object.version,
            ..UploadPartCopyOutput::default()
        })
    }

    pub(crate) async fn abort_upload(&self, input: AbortMultipartUploadInput) -> S3Result<()> {
        let upload = self.find_upload(&input.bucket, &input.key, &input.upload_id).await?;
        self.store.remove_hidden_best_effort(&upload.path).await;
        Ok(())
    }

    pub(crate) async fn list_parts(&self, input: ListPartsInput) -> S3Result<ListPartsOutput> {
        let upload = self.find_upload(&input.bucket, &input.key, &input.upload_id).await?;
        let count =
            usize::try_from(input.max_parts.unwrap_or(PAGE_MAX).clamp(0, PAGE_MAX)).unwrap_or_default();
        let marker = input.part_number_marker.unwrap_or_default();
        let stored = self.read_stored_parts(&upload, marker).await?.complete;
        let is_truncated = stored.len() > count;
        let parts = stored.into_iter().take(count).filter_map(|(number, mut stored)| {
            let stored = stored.pop()?;
            let mut part = Part {
                e_tag: Some(ETag::Strong(stored.part.etag)),
                last_modified: Some(truncate_to_seconds(stored.file.changed).into()),
                part_number: Some(number),
                size: i64::try_from(stored.part.length).ok(),
                ..Part::default()
            };
            set_checksum!(part, &stored.part.sum);
            Some(part)
        });
        let parts: Vec<Part> = parts.collect();
        Ok(ListPartsOutput {
            bucket: Some(input.bucket),
            key: Some(to_xml_safe(&input.key)),
            upload_id: Some(input.upload_id),
            is_truncated: Some(is_truncated),
            max_parts: Some(input.max_parts.unwrap_or(PAGE_MAX)),
            next_part_number_marker: parts.last().and_then(|part| part.part_number).filter(|_| is_truncated),
            part_number_marker: Some(marker),
            owner: Some(fixed_owner()),
            checksum_algorithm: upload.record.algorithm.map(|algorithm| algorithm.name().to_owned().into()),
            parts: Some(parts),
            ..ListPartsOutput::default()
        })
    }

    pub(crate) async fn list_uploads(
        &self,
        context: &RequestContext,
        input: ListMultipartUploadsInput,
    ) -> S3Result<ListMultipartUploadsOutput> {
        let bucket = self.store.root.bucket_path(&input.bucket);
        let bucket_id = self.store.check_bucket(&bucket).await?.id;
        let count = usize::try_from(input.max_uploads.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX)).unwrap_or(1);
        let prefix = input.prefix.clone().unwrap_or_default();
        let delimiter = input.delimiter.clone().unwrap_or_default();
        let marker = (
            input.key_marker.clone().unwrap_or_default(),
            input.upload_id_marker.clone().unwrap_or_default(),
        );
        let mut entries = self.staged_entries(&bucket, bucket_id).await?;
        // The first uploads in the order of keys and ids. They must be sorted here, because the directory
        // sorts them by id only.
        let mut first: BTreeMap<(String, String), Option<SystemTime>> = BTreeMap::new();
        while let Some((place, upload)) = entries.try_next().await.map_err(to_s3_error)? {
            let Some((record, id)) = self.record_and_id_of_upload(&upload).await? else { continue };
            // Unsigned callers can't be told apart, so each would see the uploads of the others.
            let is_shown = context.is_signed() && record.is_open_to(self.store.borrower());
            if !is_shown || record.bucket.unwrap_or(place.raw()) != bucket_id.raw() {
                continue;
            }
            let key = record.key;
            if !key.starts_with(&prefix) || !context.rights.may_read(&format!("{bucket}/{key}")) {
                continue;
            }
            let end = key[prefix.len()..].find(&delimiter).filter(|_| !delimiter.is_empty());
            let place = match end {
                Some(end) => ((key[..prefix.len() + end + delimiter.len()].to_owned(), String::new()), None),
                None => ((key, id), Some(upload.created)),
            };
            // If the client sends a key without an upload id, the page starts after all uploads of that key.
            let is_after = if marker.1.is_empty() { place.0.0 > marker.0 } else { place.0 > marker };
            if is_after || marker.0.is_empty() {
                first.insert(place.0, place.1);
            }
            if first.len() > count + 1 {
                first.pop_last();
            }
        }
        let is_truncated = first.len() > count;
        let page: Vec<_> = first.into_iter().take(count).collect();
        let next = page.last().map(|(place, _)| place.clone()).filter(|_| is_truncated);
        let is_encoded = input.encoding_type.is_some();
        let name = |name: &str| escape_name(name, is_encoded);
        let uploads = page.iter().filter_map(|((key, id), created)| {
            Some(MultipartUpload {
                initiated: Some(truncate_to_seconds((*created)?).into()),
                key: Some(name(key)),
                owner: Some(fixed_owner()),
                upload_id: Some(id.clone()),
                ..MultipartUpload::default()
            })
        });
        let prefixes = page.iter().filter(|(_, created)| created.is_none());
        Ok(ListMultipartUploadsOutput {
            bucket: Some(input.bucket),
            uploads: Some(uploads.collect()),
            common_prefixes: Some(
                prefixes.map(|((key, _), _)| CommonPrefix { prefix: Some(name(key)) }).collect(),
            ),
            delimiter: input.delimiter.filter(|delimiter| !delimiter.is_empty()).map(|text| name(&text)),
            encoding_type: is_encoded.then(|| EncodingType::from_static(EncodingType::URL)),
            is_truncated: Some(is_truncated),
            key_marker: input.key_marker.map(|key| name(&key)),
            upload_id_marker: input.upload_id_marker.as_deref().map(to_xml_safe),
            max_uploads: Some(input.max_uploads.unwrap_or(PAGE_MAX)),
            next_key_marker: next.as_ref().map(|(key, _)| name(key)),
            next_upload_id_marker: next.map(|(_, id)| id),
            prefix: input.prefix.map(|prefix| name(&prefix)),
            ..ListMultipartUploadsOutput::default()
        })
    }

    /// The entries of all directories in which uploads to a bucket are staged, each with its place.
    async fn staged_entries(
        &self,
        bucket: &str,
        bucket_id: EntryId,
    ) -> S3Result<BoxStream<'static, gfs_client::fs::Result<(EntryId, Attributes)>>> {
        let mut lists = Vec::new();
        for place in [vec![bucket_id], self.store.other_places(bucket).await?].concat() {
            let Some(directory) = self.store.uploads_directory_in(place).await? else { continue };
            let entries = self.store.fs.list(directory).prefix(UPLOAD_PREFIX).extended(UPLOAD).stream();
            let entries = entries
                .take_while(|entry| ready(!entry.as_ref().is_err_and(|error| failed_with!(error, NotFound))));
            lists.push(entries.map_ok(move |entry| (place, entry)).boxed());
        }
        Ok(stream::iter(lists).flatten().boxed())
    }

    /// The record and the id of an upload; `None` if the entry is no upload.
    async fn record_and_id_of_upload(&self, upload: &Attributes) -> S3Result<Option<(UploadRecord, String)>> {
        let Some(id) = upload.name.strip_prefix(UPLOAD_PREFIX) else { return Ok(None) };
        let record: Option<UploadRecord> = match decode_record(upload, UPLOAD) {
            Some(record) => Some(record),
            // Look up the record separately, because a listing leaves out long attributes.
            None => match self.store.fs.attributes_with_extended(upload, &[UPLOAD]).await {
                Err(error) if failed_with!(error, NotFound) => None,
                looked => decode_record(&looked.map_err(to_s3_error)?, UPLOAD),
            },
        };
        Ok(record.map(|record| (record, id.to_owned())))
    }
}

/// Parses the header `x-amz-copy-source-range`. Unlike the range of a download, it must be inside of the source.
pub(crate) fn parse_copy_range(header: Option<&str>, length: u64) -> S3Result<std::ops::Range<u64>> {
    let Some(header) = header else { return Ok(0..length) };
    match Range::parse(header) {
        Ok(Range::Int { first, last: Some(last) }) if last < length => Ok(first..last + 1),
        _ => Err(s3_error!(
            InvalidArgument,
            "Range specified is not valid for source object of size: {length}. It must be bytes=FIRST-LAST, with LAST less than that size"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_never_copied_shorter_than_asked_for() {
        assert_eq!(parse_copy_range(None, 5).unwrap(), 0..5);
        assert_eq!(parse_copy_range(Some("bytes=1-4"), 5).unwrap(), 1..5);
        for bad in ["bytes=0-5", "bytes=2-", "bytes=-2", "0-2", "bytes=4-1", ""] {
            assert_eq!(
                parse_copy_range(Some(bad), 5).unwrap_err().code().as_str(),
                "InvalidArgument",
                "{bad}"
            );
        }
    }
}
