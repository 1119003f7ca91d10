//! `PutObject`.

use gfs_client::fs::{Attributes, Cause, Changes, New};
use s3s::dto::{ETag, PutObjectInput, PutObjectOutput, StreamingBlob};
use s3s::{S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{failed_with, if_present, retry_on_conflict, to_s3_error};
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{DIRECTORY, DirectoryKind, StoredHeaders, etag_of};
use crate::mapping::versions::version_header;
use crate::operations::tagging::parse_tags;
use crate::storage::object_store::{
    ATTEMPTS, HeadersAndTags, ObjectWrite, StoredObject, WriteCondition, too_many_conflicts,
};
use crate::transfer::checksums::{Algorithm, BodyHasher, set_checksum};
use crate::transfer::upload::UploadBody;

/// Maximum length of an object in a single upload, as in S3.
pub(crate) const PUT_BYTES_MAX: u64 = 5 << 30;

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
    Ok(UploadBody { may_be_shorter: context.is_form, ..UploadBody::new(stream, length, hasher) })
}

impl Gateway {
    pub(crate) async fn put_object(
        &self,
        context: &RequestContext,
        mut input: PutObjectInput,
    ) -> S3Result<PutObjectOutput> {
        let address = self.store.root.address_of(&input.bucket, &input.key);
        address.validate_key()?;
        let condition = context.write_condition()?;
        let lock = self.new_lock_for(context, &address).await?;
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
        let write =
            ObjectWrite { address: &address, condition: &condition, request_id: &context.request_id, lock };
        let length = (!body.may_be_shorter).then_some(body.length);
        let StoredObject { content, version } = self.store.store_object(write, body, &description).await?;
        let mut output =
            PutObjectOutput { e_tag: Some(ETag::Strong(content.etag)), ..PutObjectOutput::default() };
        output.version_id = version_header(version);
        output.expiration =
            self.expiration_of_new(&input.bucket, &input.key, length, &description.tags).await;
        set_checksum!(output, &content.sum);
        output.checksum_type =
            content.sum.as_ref().map(crate::transfer::checksums::S3Checksum::checksum_type);
        Ok(output)
    }

    pub(crate) async fn put_directory_object(
        &self,
        address: &ObjectAddress,
        description: &HeadersAndTags,
        condition: &WriteCondition,
    ) -> S3Result<Attributes> {
        let fs = &self.store.fs;
        let path = address.path();
        let marked = || DirectoryKind::Object.add_to(Changes::new());
        retry_on_conflict(ATTEMPTS, too_many_conflicts, || async {
            let at = || self.store.at(&path);
            let looked = async { fs.attributes_with_extended(at().await?, &[DIRECTORY]).await };
            let existing = if_present(looked.await).map_err(to_s3_error)?;
            condition.check(
                existing
                    .as_ref()
                    .filter(|existing| DirectoryKind::stored_with(existing) == Some(DirectoryKind::Object)),
            )?;
            let stored = match &existing {
                None => {
                    let parent = self.store.create_parent_directories(address).await?;
                    let changes =
                        self.store.changes_for_directory_in(&parent).and(description.add_to(marked()));
                    async { fs.make(at().await?, New::directory().changes(changes)).await }.await
                }
                Some(existing) if !existing.is_directory() => {
                    return Err(to_s3_error(Cause::AlreadyExists { path: path.clone() }));
                }
                Some(_) if *condition == WriteCondition::Always => {
                    async { fs.change(at().await?, description.replace_in(marked())).await }.await
                }
                Some(existing) => {
                    async {
                        fs.change(at().await?, description.replace_in(marked())).if_unchanged(existing).await
                    }
                    .await
                }
            };
            match stored {
                // Another client has made, changed or removed the directory. Check the condition again.
                Err(error) if failed_with!(error, AlreadyExists | Changed | NotFound) => Ok(None),
                stored => stored.map(Some).map_err(to_s3_error),
            }
        })
        .await
    }
}
