//! `PutObject`, `CopyObject`, and the tags of objects.

use std::collections::BTreeMap;

use gfs_client::fs::{At, Attributes, Cause, Changes, New};
use s3s::dto::{
    CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopySource, ETag, MetadataDirective, PutObjectInput,
    PutObjectOutput, StreamingBlob, Tag, TaggingDirective,
};
use s3s::{S3ErrorCode, S3Result, s3_error};

use crate::error::{failed_with, precondition_failed, to_s3_error};
use crate::gateway::{Gateway, RequestContext};
use crate::names::{ObjectAddress, no_such_key};
use crate::read::{Object, ReadConditions, refuse_other_versions};
use crate::receive::UploadBody;
use crate::record::{
    ContentRecord, DIRECTORY, DirectoryKind, REDIRECT, RequestId, StoredHeaders, TAGS, Tags, encode_record,
    etag_of, truncate_to_seconds,
};
use crate::store::{
    ATTEMPTS, ContentSource, HeadersAndTags, ObjectWrite, WriteCondition, mode_without_set_id,
    too_many_conflicts,
};
use crate::sums::{Algorithm, BodyHasher, set_checksum};

/// Maximum length of an object in a single upload or copy, as in S3.
const PUT_BYTES_MAX: u64 = 5 << 30;
/// Limits on tags, as in S3.
const TAGS_MAX: usize = 10;
const TAG_NAME_MAX: usize = 128;
const TAG_VALUE_MAX: usize = 256;

/// Parses the tags in the header `x-amz-tagging`.
pub(crate) fn parse_tags(header: Option<&str>) -> S3Result<Tags> {
    let decode = |text: &str| {
        let decoded = urlencoding::decode(&text.replace('+', " ")).map(std::borrow::Cow::into_owned);
        decoded.map_err(|_| s3_error!(InvalidArgument, "The header x-amz-tagging is not URL encoded"))
    };
    let pairs = header.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode(name)?, decode(value)?))
    });
    validate_tags(pairs.collect::<S3Result<_>>()?)
}

pub(crate) fn validate_tags(pairs: Vec<(String, String)>) -> S3Result<Tags> {
    let count = pairs.len();
    let tags: Tags = pairs.into_iter().collect();
    if tags.len() < count {
        return Err(s3_error!(InvalidTag, "Cannot provide multiple Tags with the same key"));
    }
    if count > TAGS_MAX {
        return Err(s3_error!(InvalidTag, "an object can have at most {TAGS_MAX} tags"));
    }
    let is_long = |(name, value): (&String, &String)| {
        name.is_empty() || name.chars().count() > TAG_NAME_MAX || value.chars().count() > TAG_VALUE_MAX
    };
    if tags.iter().any(is_long) {
        return Err(s3_error!(InvalidTag, "A tag key has 1 to 128 characters, a tag value at most 256"));
    }
    Ok(tags)
}

/// Prepares the body of a request, with its length and checksums.
pub(crate) fn parse_upload_body(
    stream: Option<StreamingBlob>,
    length: Option<i64>,
    context: &RequestContext,
    default_algorithm: Option<Algorithm>,
    bytes_max: u64,
) -> S3Result<UploadBody> {
    let stream = stream.unwrap_or_else(|| StreamingBlob::from(s3s::Body::empty()));
    // If the body is sent with HTTP chunked encoding, only this header has the length.
    let decoded = || context.header("x-amz-decoded-content-length")?.parse().ok();
    let length = length.and_then(|length| u64::try_from(length).ok()).or_else(decoded);
    let length = length
        .ok_or_else(|| s3_error!(MissingContentLength, "You must provide the Content-Length HTTP header."))?;
    if length > bytes_max {
        return Err(s3_error!(
            EntityTooLarge,
            "Your proposed upload exceeds the maximum allowed size: use a multipart upload"
        ));
    }
    let hasher = BodyHasher::for_request(&context.headers, context.trailers.clone(), default_algorithm)?;
    Ok(UploadBody { stream, length, hasher })
}

impl Gateway {
    pub(crate) async fn put_object(
        &self,
        context: &RequestContext,
        mut input: PutObjectInput,
    ) -> S3Result<PutObjectOutput> {
        let address = self.store.root.address_of(&input.bucket, &input.key);
        address.validate_key()?;
        let condition = WriteCondition::from_request(context)?;
        let headers = StoredHeaders::from_request(&context.headers, input.metadata.take())?;
        let description = HeadersAndTags { headers, tags: parse_tags(input.tagging.as_deref())? };
        let body = parse_upload_body(input.body.take(), input.content_length, context, None, PUT_BYTES_MAX)?;
        if address.is_directory() {
            if body.length > 0 {
                return Err(s3_error!(
                    InvalidArgument,
                    "an object whose key ends with a slash must be empty"
                ));
            }
            let made = self.put_directory_object(&address, &description, &condition).await?;
            return Ok(PutObjectOutput { e_tag: Some(etag_of(&made)), ..PutObjectOutput::default() });
        }
        let write = ObjectWrite { address: &address, condition: &condition, request_id: &context.request_id };
        let content = self.store.store_object(write, body, &description).await?;
        let mut output =
            PutObjectOutput { e_tag: Some(ETag::Strong(content.etag)), ..PutObjectOutput::default() };
        set_checksum!(output, &content.sum);
        output.checksum_type = content.sum.as_ref().map(crate::sums::S3Checksum::checksum_type);
        Ok(output)
    }

    async fn put_directory_object(
        &self,
        address: &ObjectAddress,
        description: &HeadersAndTags,
        condition: &WriteCondition,
    ) -> S3Result<Attributes> {
        let fs = &self.store.fs;
        let path = address.path();
        let changes = description.add_to(DirectoryKind::Object.add_to(Changes::new()));
        for _ in 0..ATTEMPTS {
            let existing = match fs.attributes_with_extended(&path, &[DIRECTORY]).await {
                Err(error) if failed_with!(error, NotFound) => None,
                looked => Some(looked.map_err(to_s3_error)?),
            };
            condition.check(
                existing
                    .as_ref()
                    .filter(|existing| DirectoryKind::stored_with(existing) == Some(DirectoryKind::Object)),
            )?;
            let stored = match &existing {
                None => {
                    self.store.create_parent_directories(address).await?;
                    fs.make(&path, New::directory().changes(changes.clone())).await
                }
                Some(existing) if !existing.is_directory() => {
                    return Err(to_s3_error(Cause::AlreadyExists { path }));
                }
                Some(_) if *condition == WriteCondition::Always => fs.change(&path, changes.clone()).await,
                Some(existing) => fs.change(&path, changes.clone()).if_unchanged(existing).await,
            };
            match stored {
                // Another client has made, changed or removed the directory. Check the condition again.
                Err(error) if failed_with!(error, AlreadyExists | Changed | NotFound) => {}
                stored => return stored.map_err(to_s3_error),
            }
        }
        Err(too_many_conflicts())
    }

    pub(crate) async fn copy_object(
        &self,
        context: &RequestContext,
        mut input: CopyObjectInput,
    ) -> S3Result<CopyObjectOutput> {
        let target = self.store.root.address_of(&input.bucket, &input.key);
        target.validate_key()?;
        let condition = WriteCondition::from_request(context)?;
        let (source, object) = self.open_copy_source(&input.copy_source, context).await?;
        let conditions = ReadConditions {
            matching: input.copy_source_if_match.take(),
            none: input.copy_source_if_none_match.take(),
            modified: input.copy_source_if_modified_since.take(),
            unmodified: input.copy_source_if_unmodified_since.take(),
        };
        // A copy can't be answered with "not modified": every unmet condition is a failed precondition.
        conditions.check(&object).map_err(|_| precondition_failed())?;
        let new_headers =
            input.metadata_directive.as_ref().is_some_and(|one| one.as_str() == MetadataDirective::REPLACE);
        let new_tags =
            input.tagging_directive.as_ref().is_some_and(|one| one.as_str() == TaggingDirective::REPLACE);
        let sent = StoredHeaders::from_request(&context.headers, input.metadata.take())?;
        let mut headers = if new_headers { sent.clone() } else { object.headers() };
        headers.redirect = sent.redirect.or(headers.redirect);
        let tags = if new_tags { parse_tags(input.tagging.as_deref())? } else { object.tags() };
        let description = HeadersAndTags { headers, tags };
        let stored = if source == target {
            // Clients copy an object to itself with one of these headers to update its date, so each counts as a
            // change.
            let is_change = ["x-amz-storage-class", "x-amz-server-side-encryption", REDIRECT];
            if !new_headers && !new_tags && is_change.iter().all(|name| context.header(name).is_none()) {
                return Err(s3_error!(
                    InvalidRequest,
                    "This copy request is illegal because it is trying to copy an object to itself without changing the \
                     object's metadata"
                ));
            }
            condition.check(Some(&object.attributes))?;
            self.replace_headers_and_tags(&target, &object, &description, &context.request_id).await?
        } else if target.is_directory() || source.is_directory() {
            if object.length > 0 || !target.is_directory() {
                return Err(s3_error!(
                    InvalidArgument,
                    "can't copy between a key that ends with a slash and one that does not"
                ));
            }
            self.put_directory_object(&target, &description, &condition).await?
        } else {
            let write =
                ObjectWrite { address: &target, condition: &condition, request_id: &context.request_id };
            self.copy_by_snapshot(&source, &object, write, &description).await?
        };
        let result = CopyObjectResult {
            e_tag: Some(etag_of(&stored)),
            last_modified: Some(truncate_to_seconds(stored.modified).into()),
            ..CopyObjectResult::default()
        };
        Ok(CopyObjectOutput { copy_object_result: Some(result), ..CopyObjectOutput::default() })
    }

    /// The source of a copy, if the access key may read it.
    pub(crate) async fn open_copy_source(
        &self,
        source: &CopySource,
        context: &RequestContext,
    ) -> S3Result<(ObjectAddress, Object)> {
        let address = self.readable_source_address(source, context)?;
        let opened = self.open_object(&address).await;
        // Some programs encode the key like a web form, with a plus instead of a space.
        let plain = context.header("x-amz-copy-source").filter(|text| text.contains('+'));
        match (opened, plain) {
            (Err(error), Some(plain)) if *error.code() == S3ErrorCode::NoSuchKey => {
                let source = CopySource::parse(&plain.replace('+', "%20")).map_err(|_| no_such_key())?;
                let address = self.readable_source_address(&source, context)?;
                Ok((address.clone(), self.open_object(&address).await?))
            }
            (opened, _) => Ok((address, opened?)),
        }
    }
    fn readable_source_address(
        &self,
        source: &CopySource,
        context: &RequestContext,
    ) -> S3Result<ObjectAddress> {
        let CopySource::Bucket { bucket, key, version_id } = source else {
            return Err(s3_error!(NotImplemented, "copies from access points are not supported"));
        };
        refuse_other_versions(version_id.as_deref())?;
        let address = self.store.root.address_of(bucket, key);
        if !address.can_exist() {
            return Err(no_such_key());
        }
        context.check_may_read(&address.path())?;
        Ok(address)
    }

    async fn replace_headers_and_tags(
        &self,
        address: &ObjectAddress,
        object: &Object,
        description: &HeadersAndTags,
        request_id: &RequestId,
    ) -> S3Result<Attributes> {
        let changes = header_and_tag_changes(object, description, request_id);
        match self.store.fs.change(address.path(), changes).if_unchanged(&object.attributes).await {
            Err(error) if failed_with!(error, Changed) => {
                Err(s3_error!(ConditionalRequestConflict, "another client has changed the object: try again"))
            }
            changed => self.reload_with_content_record(changed.map_err(to_s3_error)?).await,
        }
    }

    /// Copies an object. Source and copy share their data until one of them is written.
    async fn copy_by_snapshot(
        &self,
        source: &ObjectAddress,
        object: &Object,
        write: ObjectWrite<'_>,
        description: &HeadersAndTags,
    ) -> S3Result<Attributes> {
        let ObjectWrite { address: target, request_id, .. } = write;
        self.store.check_condition_early(write).await?;
        let from = source.path();
        self.store.prepare_upload_of_user(target).await?;
        let hidden = self.store.new_hidden_path(&target.bucket, "copy");
        let copied = async {
            let snapshot = || self.store.fs.copy(&from, &hidden);
            match snapshot().await {
                Err(error) if failed_with!(error, NotFound) => {
                    self.store.create_uploads_directory(&target.bucket).await?;
                    snapshot().await.map_err(to_s3_error)?
                }
                copy => copy.map_err(to_s3_error)?,
            };
            let copy = self.store.fs.attributes(&hidden).await.map_err(to_s3_error)?;
            if copy.modified != object.attributes.modified {
                return Err(s3_error!(ServiceUnavailable, "the source was replaced meanwhile: try again"));
            }
            let changes = header_and_tag_changes(object, description, request_id).replication(None);
            let changes = changes.mode(mode_without_set_id(&object.attributes));
            let copy = ContentSource::Hidden(&hidden, object.length);
            self.store.publish_object(write, copy, changes).await
        };
        let copied = copied.await;
        if copied.is_err() {
            self.store.remove_hidden_best_effort(&hidden).await;
        }
        self.reload_with_content_record(copied?).await
    }

    /// Looks up an entry again, to get its attributes together with the gateway's `ContentRecord`.
    async fn reload_with_content_record(&self, stored: Attributes) -> S3Result<Attributes> {
        let looked =
            self.store.fs.attributes_with_extended(At::from(&stored), &[crate::record::CONTENT]).await;
        looked.map_err(to_s3_error)
    }

    pub(crate) async fn get_tags(&self, address: &ObjectAddress) -> S3Result<Vec<Tag>> {
        let tags = self.open_object(address).await?.tags();
        Ok(tags.into_iter().map(|(key, value)| Tag { key: Some(key), value: Some(value) }).collect())
    }
    pub(crate) async fn put_tags(&self, address: &ObjectAddress, tags: Vec<Tag>) -> S3Result<()> {
        let pairs = tags.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()));
        let tags: BTreeMap<_, _> = validate_tags(pairs.collect())?;
        let object = self.open_object(address).await?;
        let set = self.store.fs.set_extended(&object.attributes, TAGS, encode_record(&tags)).await;
        set.map(drop).map_err(to_s3_error)
    }
}

/// The changes that give an object new headers and tags. The record about its content is kept.
fn header_and_tag_changes(object: &Object, description: &HeadersAndTags, request_id: &RequestId) -> Changes {
    let changes = description.headers.add_to(Changes::new()).extended(TAGS, encode_record(&description.tags));
    match &object.content {
        Some(content) => ContentRecord::for_copy(content.clone(), request_id).add_to(changes),
        None => changes.modified_now(),
    }
}
