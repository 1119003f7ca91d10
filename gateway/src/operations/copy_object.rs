//! `CopyObject`. Source and copy share their data until one of them is written. Between volumes, from old
//! versions, and with lent rights, the data is streamed.

use gfs_client::fs::{self, Attributes, Changes, File, New, Versioning};
use s3s::dto::{
    CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopySource, ETag, MetadataDirective,
    TaggingDirective,
};
use s3s::{S3ErrorCode, S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{
    failed_with, no_such_key, object_replaced, precondition_failed, to_replaced_or_s3_error, to_s3_error,
};
use crate::mapping::object_paths::{ObjectAddress, normalize_key};
use crate::mapping::stored_metadata::{
    CONTENT, ContentRecord, HEADERS, PARTS, REDIRECT, RequestId, StoredHeaders, TAGS, Tags, etag_of,
    random_id, truncate_to_seconds,
};
use crate::mapping::versions::version_header;
use crate::operations::get_object::{Object, ReadConditions};
use crate::operations::put_object::PUT_BYTES_MAX;
use crate::operations::tagging::parse_tags;
use crate::storage::object_store::{ContentSource, HeadersAndTags, ObjectWrite, mode_without_set_id};
use crate::storage::staging::Staging;
use crate::transfer::checksums::BodyHasher;
use crate::transfer::download::Download;
use crate::transfer::upload::{LengthReport, UploadBody, write_body_to_file};

pub(crate) struct Source {
    address: ObjectAddress,
    /// Whether it is read with the rights of its bucket's owner.
    is_lent: bool,
    /// Whether the request names a version.
    has_version: bool,
}

/// How the masters have found the source of a snapshot.
#[derive(PartialEq, Eq)]
enum CopiedBy {
    Id,
    Path,
}

/// What a request wants of its source, and what it changes in the copy.
struct CopyRequest {
    conditions: ReadConditions,
    sent: StoredHeaders,
    replaces_headers: bool,
    /// `None` keeps the tags of the source.
    tags: Option<Tags>,
}

impl CopyRequest {
    fn parse(input: &CopyObjectInput, context: &RequestContext) -> S3Result<Self> {
        let replaces_tags =
            input.tagging_directive.as_ref().is_some_and(|one| one.as_str() == TaggingDirective::REPLACE);
        Ok(Self {
            conditions: ReadConditions {
                matching: input.copy_source_if_match.clone(),
                none: input.copy_source_if_none_match.clone(),
                modified: input.copy_source_if_modified_since.clone(),
                unmodified: input.copy_source_if_unmodified_since.clone(),
            },
            sent: StoredHeaders::from_request(&context.headers, input.metadata.clone())?,
            replaces_headers: input
                .metadata_directive
                .as_ref()
                .is_some_and(|one| one.as_str() == MetadataDirective::REPLACE),
            tags: replaces_tags.then(|| parse_tags(input.tagging.as_deref())).transpose()?,
        })
    }

    fn has_conditions(&self) -> bool {
        let ReadConditions { matching, none, modified, unmodified } = &self.conditions;
        matching.is_some() || none.is_some() || modified.is_some() || unmodified.is_some()
    }

    fn description_for(&self, source: &Object) -> HeadersAndTags {
        let mut headers = if self.replaces_headers { self.sent.clone() } else { source.headers() };
        headers.redirect = self.sent.redirect.clone().or(headers.redirect);
        HeadersAndTags { headers, tags: self.tags.clone().unwrap_or_else(|| source.tags()) }
    }

    /// The changes that give the file of `source`, or a copy of it, its new headers and tags.
    fn changes_for(&self, source: &Object, request_id: &RequestId) -> Changes {
        let changes = self.description_for(source).replace_in(Changes::new());
        match &source.content {
            Some(content) => content.clone().for_copy(request_id).add_to(changes),
            // An outdated record would hide the new headers.
            None if ContentRecord::is_outdated(&source.attributes) => {
                ContentRecord::clear(changes).modified_now()
            }
            None => changes.modified_now(),
        }
    }
}

/// Asks no master, because another client may have replaced the copy already.
fn result_of_copy(source: &Object, stored: &Attributes) -> CopyObjectOutput {
    let known = source.content.as_ref().map(|content| ETag::Strong(content.etag.clone()));
    let result = CopyObjectResult {
        e_tag: known.or_else(|| Some(etag_of(stored))),
        last_modified: Some(truncate_to_seconds(stored.modified).into()),
        ..CopyObjectResult::default()
    };
    CopyObjectOutput {
        copy_object_result: Some(result),
        copy_source_version_id: source.version.clone(),
        version_id: version_header(stored.version_id),
        ..CopyObjectOutput::default()
    }
}

impl Gateway {
    pub(crate) async fn copy_object(
        &self,
        context: &RequestContext,
        input: &CopyObjectInput,
    ) -> S3Result<CopyObjectOutput> {
        let target = self.store.root.address_of(&input.bucket, &input.key);
        target.validate_key()?;
        let condition = context.write_condition()?;
        let request = CopyRequest::parse(input, context)?;
        let lock = self.new_lock_for(context, &target).await?;
        let (source, object) = self.open_copy_source(&input.copy_source, context).await?;
        // A copy can't be answered with "not modified": every unmet condition is a failed precondition.
        request.conditions.check(&object).map_err(|_| precondition_failed())?;
        let is_to_itself = source.address == target;
        let keeps_versions = is_to_itself && self.keeps_versions_of(&object.attributes).await?;
        if is_to_itself && !(keeps_versions && (source.has_version || !lock.is_none())) {
            // Clients copy an object to itself with one of these headers to update its date, so each counts as a
            // change.
            let is_change = ["x-amz-storage-class", "x-amz-server-side-encryption", REDIRECT];
            let is_changed = is_change.iter().any(|name| context.header(name).is_some());
            if !request.replaces_headers && request.tags.is_none() && !is_changed {
                return Err(s3_error!(
                    InvalidRequest,
                    "This copy request is illegal because it is trying to copy an object to itself without changing the \
                     object's metadata"
                ));
            }
        }
        let output = if is_to_itself && !keeps_versions {
            condition.check(Some(&object.attributes))?;
            let at = self.store.at(&target.path()).await.map_err(to_replaced_or_s3_error)?;
            let change = self.store.fs.change(at, request.changes_for(&object, &context.request_id));
            result_of_copy(
                &object,
                &change.if_unchanged(&object.attributes).await.map_err(to_replaced_or_s3_error)?,
            )
        } else if target.is_directory() || source.address.is_directory() {
            if object.length > 0 || !target.is_directory() {
                return Err(s3_error!(
                    InvalidArgument,
                    "can't copy between a key that ends with a slash and one that does not"
                ));
            }
            let description = request.description_for(&object);
            result_of_copy(&object, &self.put_directory_object(&target, &description, &condition).await?)
        } else {
            let write = ObjectWrite {
                address: &target,
                condition: &condition,
                request_id: &context.request_id,
                lock,
            };
            self.copy_file(&source, object, write, &request).await?
        };
        Ok(output)
    }

    /// Whether a copy of this entry onto itself makes a version, instead of changing the entry.
    async fn keeps_versions_of(&self, entry: &Attributes) -> S3Result<bool> {
        let Some(directory) = entry.parent.filter(|_| entry.is_file() && !entry.is_old_version) else {
            return Ok(entry.is_old_version);
        };
        let usage = self.store.own_fs().own_usage(directory).await.map_err(to_replaced_or_s3_error)?;
        Ok(usage.versioning != Versioning::Off)
    }

    /// The source of a copy, if the access key may read it.
    pub(crate) async fn open_copy_source(
        &self,
        source: &CopySource,
        context: &RequestContext,
    ) -> S3Result<(Source, Object)> {
        let opened = self.open_source_if_allowed(source, context).await;
        // Some programs encode the key like a web form, with a plus instead of a space.
        let plain = context.header("x-amz-copy-source").filter(|text| text.contains('+'));
        match (opened, plain) {
            (Err(error), Some(plain))
                if matches!(error.code(), S3ErrorCode::NoSuchKey | S3ErrorCode::NoSuchVersion) =>
            {
                let source = CopySource::parse(&plain.replace('+', "%20")).map_err(|_| no_such_key())?;
                self.open_source_if_allowed(&source, context).await
            }
            (opened, _) => opened,
        }
    }

    async fn open_source_if_allowed(
        &self,
        source: &CopySource,
        context: &RequestContext,
    ) -> S3Result<(Source, Object)> {
        let CopySource::Bucket { bucket, key, version_id } = source else {
            return Err(s3_error!(NotImplemented, "copies from access points are not supported"));
        };

        let address = self.store.root.address_of(bucket, &normalize_key(key));
        if !address.can_exist() {
            return Err(no_such_key());
        }
        // Guard copy_source: the source is decided in its own bucket, and read with the rights that it gets there.
        let reader = context.decide_object("GetObject", bucket, &address.key, version_id.as_deref()).await?;
        let object = match reader.open_version(&address, version_id.as_deref()).await {
            Err(error) if *error.code() == S3ErrorCode::MethodNotAllowed => {
                return Err(s3_error!(InvalidRequest, "the source of a copy can't be a delete marker"));
            }
            opened => opened?,
        };
        let has_version = version_id.as_deref().is_some_and(|id| !id.is_empty());
        Ok((Source { address, has_version, is_lent: reader.store.borrower().is_some() }, object))
    }

    async fn copy_file(
        &self,
        source: &Source,
        mut object: Object,
        write: ObjectWrite<'_>,
        request: &CopyRequest,
    ) -> S3Result<CopyObjectOutput> {
        let fs = &self.store.fs;
        self.store.check_condition_early(write).await?;
        let staging = self.store.staging_for(write.address).await?;
        // The copy has the mode of its source, but not the directories that hide it: make it in a private one.
        let name = format!("copy-{}", random_id());
        let private = New::directory().changes(Changes::new().mode(0o700));
        let (directory, _) = self.store.create_staged(&staging, &name, private).await?;
        let hidden = format!("{directory}/data");
        let copied = async {
            let mut kept = Changes::new();
            // A snapshot may find its source by the path, through links, and with the rights of the target.
            let is_lent = source.is_lent || self.store.borrower().is_some();
            let snapshot = if is_lent || object.attributes.is_old_version {
                None
            } else {
                Some(self.snapshot_source(source, &object, &hidden).await)
            };
            match snapshot
                .filter(|made| !made.as_ref().is_err_and(|error| failed_with!(error, CrossesVolumes)))
            {
                None => kept = Box::pin(self.stream_content(&object, &staging, &hidden)).await?,
                Some(Err(error)) => return Err(to_replaced_or_s3_error(error)),
                Some(Ok(copied_by)) => {
                    let opened = fs.open_with_attributes(&hidden, &[CONTENT, HEADERS, TAGS]).await;
                    let (file, copy) = opened.map_err(to_s3_error)?;
                    // A link or directory in the path can be replaced and put back, which only the chunks reveal.
                    let is_of_object = copied_by == CopiedBy::Id || self.has_chunks_of(&object, &file).await;
                    // Guard copy_of_another: an id is never used again, and each change raises the counter. Times can be set.
                    let identity = |file: &Attributes| (file.id, file.change);
                    let present = fs.attributes(source.address.path()).await;
                    if !is_of_object
                        || !present.is_ok_and(|present| identity(&present) == identity(&object.attributes))
                    {
                        // The source may have been replaced before the snapshot. The newer object is as good, unless it is another version or
                        // there are conditions.
                        if request.has_conditions() || object.version.is_some() {
                            return Err(object_replaced());
                        }
                        object = Object::of_file(file, copy).await?;
                    }
                }
            }
            let changes = kept.and(request.changes_for(&object, write.request_id)).replication(None);
            let changes = changes.mode(mode_without_set_id(&object.attributes));
            let stored =
                self.store.publish_object(write, ContentSource::Hidden(&hidden, object.length), changes);
            Ok(result_of_copy(&object, &stored.await?))
        };
        let copied = copied.await;
        self.store.remove_hidden_best_effort(&directory).await;
        copied
    }

    /// Copies by id. The path serves if the object has gone since its lookup, is too large for that call, or the
    /// masters lack it.
    async fn snapshot_source(&self, source: &Source, object: &Object, hidden: &str) -> fs::Result<CopiedBy> {
        match self.store.fs.copy_file(object.attributes.id, hidden).await {
            Err(error) if failed_with!(error, NotFound | Denied | TooLarge | NotUpgraded) => {
                self.store.fs.copy(source.address.path(), hidden).await.map(|()| CopiedBy::Path)
            }
            made => made.map(|_| CopiedBy::Id),
        }
    }

    /// Whether `copy` is known to share all its chunks with the object, and so to have its content.
    async fn has_chunks_of(&self, object: &Object, copy: &File) -> bool {
        let (Some(source), admin) = (&object.file, self.store.fs.admin()) else { return false };
        let Ok((ours, theirs)) = tokio::try_join!(admin.chunks(copy), admin.chunks(source)) else {
            return false;
        };
        ours.iter().map(|chunk| chunk.handle).eq(theirs.iter().map(|chunk| chunk.handle))
    }

    /// Copies the content to a new file. Returns the records of the source that describe the copy, too.
    async fn stream_content(&self, source: &Object, staging: &Staging, hidden: &str) -> S3Result<Changes> {
        let (store, length) = (&self.store, source.length);
        if length > PUT_BYTES_MAX {
            return Err(s3_error!(
                InvalidRequest,
                "The specified copy source is larger than the maximum allowable size for this copy, which is \
                 {PUT_BYTES_MAX} bytes: use a multipart upload"
            ));
        }
        store.check_quotas(staging, None, length).await?;
        let copy =
            store.fs.create(store.at(hidden).await.map_err(to_s3_error)?).await.map_err(to_s3_error)?;
        let file = source.file.clone().ok_or_else(no_such_key)?;
        let stream = Download::begin(file, 0..length, store.memory.clone(), None).await?;
        let body = UploadBody::new(stream, length, BodyHasher::new(None));
        write_body_to_file(&copy, 0, body, &store.memory, LengthReport::AfterWriting).await?;
        store.check_quotas(staging, Some(copy.id()), length).await?;
        let parts = store
            .own_fs()
            .extended_value(source.attributes.id, PARTS)
            .await
            .map_err(to_replaced_or_s3_error)?;
        Ok(parts.map_or_else(Changes::new, |parts| Changes::new().extended(PARTS, parts)))
    }
}
