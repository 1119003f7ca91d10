//! Makes an object from the parts of a multipart upload.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gfs_client::fs::{Changes, File};
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::{CompleteMultipartUploadInput, CompleteMultipartUploadOutput, CompletedPart, ETag};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use tokio::task::JoinError;

use crate::auth::request_context::{Gateway, RequestContext};
use crate::auth::signed_headers::unsigned_header_error;
use crate::config::CLIENT_TIMEOUT;
use crate::error::to_s3_error;
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{CONTENT, ContentRecord, PARTS, RequestId, random_id, to_hex};
use crate::mapping::versions::version_header;
use crate::operations::multipart::part_files::{StoredPart, Upload, UploadParts};
use crate::operations::object_attributes::encode_part_checksums;
use crate::s3s_fixes::responses::to_xml_safe;
use crate::storage::object_store::{
    ContentSource, HeadersAndTags, ObjectWrite, StoredObject, WriteCondition,
};
use crate::transfer::checksums::{Algorithm, S3Checksum, set_checksum};
use crate::transfer::upload::writer_for_reserved_memory;

/// Minimum length of all parts except the last, as in S3.
const PART_BYTES_MIN: u64 = 5 << 20;

/// The response starts after this time, even if the object is not complete.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
const _: () = assert!(ANSWER_WITHIN.as_secs() < CLIENT_TIMEOUT.as_secs());

/// A part of the object, and where its bytes are.
struct SelectedPart {
    stored: StoredPart,
    offset: u64,
    /// The offset of the part in the upload's shared file `data`; `None` if the part has a file of its own.
    data: Option<u64>,
}

/// The file in which the parts of an object are joined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum JoinTarget {
    /// The file `data`, to which the parts were written.
    InPlace,
    /// A copy of that file.
    Copy,
    /// A new file, which is empty at first.
    New,
}

impl Gateway {
    /// Completes an upload. If this takes long, the answer begins before the object is complete, so that the
    /// client keeps waiting.
    pub(crate) async fn complete_upload_with_keepalive(
        self: Arc<Self>,
        input: CompleteMultipartUploadInput,
        context: Arc<RequestContext>,
    ) -> S3Result<CompleteMultipartUploadOutput> {
        let mut completing =
            tokio::spawn(gfs_proto::trace::inherit(
                async move { self.complete_upload(input, &context).await },
            ));
        let joined =
            |done: Result<_, JoinError>| done.unwrap_or_else(|error| Err(S3Error::internal_error(error)));
        match tokio::time::timeout(ANSWER_WITHIN, &mut completing).await {
            Ok(done) => joined(done),
            Err(_) => Ok(CompleteMultipartUploadOutput {
                future: Some(Box::pin(async move { joined(completing.await) })),
                ..CompleteMultipartUploadOutput::default()
            }),
        }
    }

    async fn complete_upload(
        &self,
        mut input: CompleteMultipartUploadInput,
        context: &RequestContext,
    ) -> S3Result<CompleteMultipartUploadOutput> {
        let address = self.store.root.address_of(&input.bucket, &input.key);
        let condition = context.write_condition()?;
        let request_id = RequestId::new(Some(&input.upload_id));
        let content = match self.find_upload(&input.bucket, &input.key, &input.upload_id).await {
            Ok(upload) => {
                let condition = condition_of_upload(&upload, condition, context)?;
                let lock = upload.record.lock.without_ended_retention(SystemTime::now());
                let write =
                    ObjectWrite { address: &address, condition: &condition, request_id: &request_id, lock };
                self.assemble_object(write, &upload, &mut input).await
            }
            Err(error) => Err(error),
        };
        let StoredObject { content, version } = match content {
            // An earlier attempt of this request may have completed the upload.
            Err(error) if *error.code() == S3ErrorCode::NoSuchUpload => {
                self.content_of_completed_upload(&address, &request_id, error).await?
            }
            content => content?,
        };
        let mut output = CompleteMultipartUploadOutput {
            location: Some(context.location.clone()),
            bucket: Some(input.bucket),
            key: Some(to_xml_safe(&input.key)),
            e_tag: Some(ETag::Strong(content.etag)),
            version_id: version_header(version),
            ..CompleteMultipartUploadOutput::default()
        };
        set_checksum!(output, &content.sum);
        output.checksum_type = content.sum.as_ref().map(S3Checksum::checksum_type);
        Ok(output)
    }

    /// The content that an upload has stored, if it is completed already. Otherwise returns `error`.
    async fn content_of_completed_upload(
        &self,
        address: &ObjectAddress,
        request_id: &RequestId,
        error: S3Error,
    ) -> S3Result<StoredObject> {
        let looked = self.store.fs.attributes_with_extended(address.path(), &[CONTENT]).await;
        let stored = looked.ok().filter(|file| request_id.has_written(file));
        let describe = |file| {
            Some(StoredObject { content: ContentRecord::stored_with(&file)?, version: file.version_id })
        };
        stored.and_then(describe).ok_or(error)
    }

    async fn assemble_object(
        &self,
        write: ObjectWrite<'_>,
        upload: &Upload,
        input: &mut CompleteMultipartUploadInput,
    ) -> S3Result<StoredObject> {
        let wanted = input.multipart_upload.take().and_then(|upload| upload.parts).unwrap_or_default();
        let parts = self.read_stored_parts(upload, 0).await?;
        let has_unfinished = parts.has_unfinished;
        let pieces = select_listed_parts(wanted, parts, upload.part_bytes)?;
        let length = pieces.last().map_or(0, |last| last.offset + last.stored.part.length);
        let expected = input.mpu_object_size.and_then(|size| u64::try_from(size).ok());
        if expected.is_some_and(|expected| expected != length) {
            return Err(s3_error!(
                InvalidRequest,
                "The provided 'x-amz-mp-object-size' header does not match the total size of the listed parts"
            ));
        }
        let content = content_record_from_parts(&pieces, upload, write.request_id)?;
        verify_object_checksum(input, content.sum.as_ref())?;
        self.store.check_condition_early(write).await?;
        let staging = self.store.staging_for(write.address).await?;
        self.store.check_quotas(&staging, Some(upload.attributes.id), length).await?;
        let (file, is_copy) = self.join_parts(upload, &pieces, length, has_unfinished).await?;
        let description =
            HeadersAndTags { headers: upload.record.headers.clone(), tags: upload.record.tags.clone() };
        let changes = description.add_to(content.add_to(Changes::new().replication(None)));
        let sums = pieces.iter().map(|piece| piece.stored.part.sum.as_ref());
        let has_part_sums = content.sum.as_ref().is_some_and(|sum| sum.parts > 0);
        let sums = if has_part_sums { encode_part_checksums(sums) } else { None };
        let changes = sums.into_iter().fold(changes, |changes, sums| changes.extended(PARTS, sums));
        let published =
            self.store.publish_object(write, ContentSource::Assembled(&file, length), changes).await;
        if published.is_err() && is_copy {
            self.store.remove_hidden_best_effort(&file).await;
        }
        let version = published?.version_id;
        self.store.remove_hidden_best_effort(&upload.path).await;
        Ok(StoredObject { content, version })
    }

    /// Joins all parts in one file. Returns its path, and whether it is another file than the upload's `data`.
    /// Only another file may be removed after a failure: `data` still holds parts of the upload.
    async fn join_parts(
        &self,
        upload: &Upload,
        pieces: &[SelectedPart],
        length: u64,
        has_unfinished: bool,
    ) -> S3Result<(String, bool)> {
        let fs = &self.store.fs;
        let (path, data) = self.open_data_file(upload).await?;
        let is_in_place = |piece: &SelectedPart| piece.data.is_none_or(|offset| offset == piece.offset);
        // With lent rights no snapshot is made: it would follow links.
        let is_lent = self.store.borrower().is_some();
        let (path, file, kind) = if !pieces.iter().all(is_in_place) || (has_unfinished && is_lent) {
            // Some part numbers are missing, or a part in the middle is short: copy all parts to a new file.
            let path = format!("{}/whole-{}", upload.path, random_id());
            let at = self.store.at(&path).await.map_err(to_s3_error)?;
            (path, fs.create(at).await.map_err(to_s3_error)?, JoinTarget::New)
        } else if has_unfinished {
            // An unfinished request may still write to the file. Use a copy, which that request can't change.
            let copy = format!("{}/copy-{}", upload.path, random_id());
            fs.copy(&path, &copy).await.map_err(to_s3_error)?;
            (copy.clone(), fs.open(&copy).await.map_err(to_s3_error)?, JoinTarget::Copy)
        } else {
            (path, data.clone(), JoinTarget::InPlace)
        };
        let to_copy = pieces.iter().filter(|piece| kind == JoinTarget::New || piece.data.is_none());
        let mut copies = 0;
        for piece in to_copy {
            let part = piece.stored.part.length;
            let (from, start) = match piece.data {
                Some(start) => (data.clone(), start),
                None => (fs.file_from_attributes(&piece.stored.file).map_err(to_s3_error)?, 0),
            };
            self.copy_range(&from, start..start + part, &file, piece.offset).await?;
            copies += 1;
        }
        if copies > 0 {
            tracing::debug!(upload = %upload.id, copies, "copied parts to their place in the object");
        }
        if file.len().await.map_err(to_s3_error)? > length {
            file.truncate(length).await.map_err(to_s3_error)?;
        }
        Ok((path, kind != JoinTarget::InPlace))
    }

    async fn copy_range(
        &self,
        from: &File,
        range: std::ops::Range<u64>,
        to: &File,
        offset: u64,
    ) -> S3Result<()> {
        let reservation = self.store.memory.reserve_for_upload_or_time_out().await;
        let mut reader = from.reader_within(range);
        let mut writer = writer_for_reserved_memory(to, offset, reservation.as_ref());
        while let Some(data) = reader.next().await.map_err(to_s3_error)? {
            writer.write_slice(&data).await.map_err(to_s3_error)?;
        }
        writer.finish().await.map(drop).map_err(to_s3_error)
    }
}

/// The condition of the completing request, or else that with which the upload has begun. Only a signed
/// condition can replace another one.
fn condition_of_upload(
    upload: &Upload,
    sent: WriteCondition,
    context: &RequestContext,
) -> S3Result<WriteCondition> {
    let begun = WriteCondition::parse(upload.record.matching.as_deref(), upload.record.none.as_deref())?;
    let header = match sent {
        WriteCondition::Always => return Ok(begun),
        WriteCondition::New | WriteCondition::Unless(_) => "if-none-match",
        WriteCondition::Replacing(_) => "if-match",
    };
    let is_allowed = begun == WriteCondition::Always || begun == sent || context.signed.contains(header);
    if is_allowed { Ok(sent) } else { Err(unsigned_header_error(header)) }
}

fn select_listed_parts(
    wanted: Vec<CompletedPart>,
    mut parts: UploadParts,
    part_bytes: Option<u64>,
) -> S3Result<Vec<SelectedPart>> {
    if wanted.is_empty() {
        return Err(s3_error!(MalformedXML, "You must specify at least one part"));
    }
    let numbers = || wanted.iter().map(|part| part.part_number.unwrap_or_default());
    if !numbers().zip(numbers().skip(1)).all(|(one, next)| one < next) {
        return Err(s3_error!(
            InvalidPartOrder,
            "The list of parts was not in ascending order. The parts list must be specified in order by part number."
        ));
    }
    let mut pieces = Vec::with_capacity(wanted.len());
    let mut offset = 0_u64;
    for part in wanted {
        let number = part.part_number.unwrap_or_default();
        let candidates = parts.complete.remove(&number).unwrap_or_default();
        let is_listed = |stored: &StoredPart| {
            let is_same = |sum: &S3Checksum| {
                sent_checksum!(part, sum.algorithm).is_none_or(|sent| *sent == sum.to_header_value())
            };
            part.e_tag.as_ref().is_none_or(|etag| etag.value() == stored.part.etag)
                && stored.part.sum.as_ref().is_none_or(is_same)
        };
        // If the part was sent several times, prefer the copy that needs no moving, then the newest.
        let found = candidates
            .into_iter()
            .filter(is_listed)
            .max_by_key(|stored| (stored.is_in_place, stored.file.change));
        let Some(stored) = found else {
            return Err(s3_error!(
                InvalidPart,
                "One or more of the specified parts could not be found. The part may not have been uploaded, or the \
                 specified entity tag may not match the part's entity tag."
            ));
        };
        let length = stored.part.length;
        let place = || part_bytes?.checked_mul(u64::from(number.unsigned_abs()) - 1);
        let data = if stored.is_in_place { place() } else { None };
        pieces.push(SelectedPart { stored, offset, data });
        offset =
            offset.checked_add(length).ok_or_else(|| s3_error!(EntityTooLarge, "the object is too large"))?;
    }
    let is_short = |piece: &SelectedPart| piece.stored.part.length < PART_BYTES_MIN;
    if pieces.split_last().is_some_and(|(_, others)| others.iter().any(is_short)) {
        return Err(s3_error!(
            EntityTooSmall,
            "Your proposed upload is smaller than the minimum allowed size: only the last part may have less than 5 MiB"
        ));
    }
    Ok(pieces)
}

/// The checksum of this algorithm in a request. A macro, because requests have the same fields, but different types.
macro_rules! sent_checksum {
    ($input:expr, $algorithm:expr) => {
        match $algorithm {
            Algorithm::Crc32 => $input.checksum_crc32.as_ref(),
            Algorithm::Crc32c => $input.checksum_crc32c.as_ref(),
            Algorithm::Crc64nvme => $input.checksum_crc64nvme.as_ref(),
            Algorithm::Sha1 => $input.checksum_sha1.as_ref(),
            Algorithm::Sha256 => $input.checksum_sha256.as_ref(),
        }
    };
}
use sent_checksum;

fn content_record_from_parts(
    pieces: &[SelectedPart],
    upload: &Upload,
    request_id: &RequestId,
) -> S3Result<ContentRecord> {
    let mut md5 = Md5::new();
    for piece in pieces {
        let digest =
            (0..32).step_by(2).map(|at| u8::from_str_radix(piece.stored.part.etag.get(at..at + 2)?, 16).ok());
        let digest: Option<Vec<u8>> = digest.collect();
        md5.update(&digest.ok_or_else(|| {
            s3_error!(InternalError, "the stored ETag of a part is damaged: upload the parts again")
        })?);
    }
    let etag = format!("{}-{}", to_hex(&md5.finalize()), pieces.len());
    let algorithm = upload.record.algorithm.or(pieces[0].stored.part.sum.as_ref().map(|sum| sum.algorithm));
    let parts = pieces.iter().map(|piece| (piece.stored.part.sum.as_ref(), piece.stored.part.length));
    let sum =
        algorithm.and_then(|algorithm| S3Checksum::combine_parts(parts, algorithm, upload.record.is_whole));
    let (last, others) = pieces.split_last().ok_or_else(|| s3_error!(MalformedXML))?;
    let lengths: BTreeSet<u64> = others.iter().map(|piece| piece.stored.part.length).collect();
    let longest = lengths.first().copied().unwrap_or(last.stored.part.length);
    let part = Some(longest).filter(|longest| lengths.len() <= 1 && last.stored.part.length <= *longest);
    Ok(ContentRecord::with_etag(etag, sum, part, request_id))
}

fn verify_object_checksum(input: &CompleteMultipartUploadInput, sum: Option<&S3Checksum>) -> S3Result<()> {
    let Some(sum) = sum else { return Ok(()) };
    match sent_checksum!(input, sum.algorithm) {
        Some(sent) if *sent != sum.to_header_value() && *sent != sum.value => {
            let name = sum.algorithm.name();
            Err(s3_error!(BadDigest, "The {name} you specified did not match the calculated checksum."))
        }
        Some(_) | None => Ok(()),
    }
}
