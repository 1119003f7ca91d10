//! Stores the body of a PUT in the cheapest way that its length allows: from memory, as a draft, or in a hidden file.

use futures::future::OptionFuture;
use gfs_client::fs::{Attributes, Changes, DraftWriter, New};
use gfs_proto::size::LONG_DRAFT_BYTES_MAX;
use s3s::S3Result;

use crate::error::to_s3_error;
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{ContentRecord, random_id};
use crate::storage::file_permissions::{Right, may};
use crate::storage::object_store::{ContentSource, HeadersAndTags, ObjectStore, ObjectWrite, StoredObject};
use crate::storage::staging::Staging;
use crate::transfer::checksums::BodyDigest;
use crate::transfer::draft::KeptBytes;
use crate::transfer::upload::{LengthReport, UploadBody, read_body_into_memory, write_body_to_file};

/// Objects of up to this size are stored in one step.
const SMALL_BYTES: u64 = 1 << 20;
/// The mode of new objects, and the default of the masters.
const FILE_MODE: u32 = 0o644;

/// What remains of a body after the bytes that were read for a draft.
enum Rest {
    Unread(Box<UploadBody>),
    Nothing(BodyDigest),
}

impl ObjectStore {
    #[gfs_proto::boxed]
    pub(crate) async fn store_object(
        &self,
        write: ObjectWrite<'_>,
        mut body: UploadBody,
        description: &HeadersAndTags,
    ) -> S3Result<StoredObject> {
        let describe = |digest| {
            let content = ContentRecord::new(digest, write.request_id);
            (description.add_to(content.add_to(Changes::new())), content)
        };
        let is_small = body.length <= SMALL_BYTES;
        if let Some(_memory) = is_small.then(|| self.memory.try_reserve_small_object(body.length)).flatten() {
            let (bytes, digest) = read_body_into_memory(body).await?;
            let (changes, content) = describe(digest);
            let stored = self.publish_object(write, ContentSource::Memory(&bytes), changes).await?;
            return Ok(StoredObject::new(&stored, content));
        }
        let fits_draft = !is_small && !body.may_be_shorter && body.length <= LONG_DRAFT_BYTES_MAX.into();
        let memory = fits_draft.then(|| self.memory.try_reserve_whole_object(body.length)).flatten();
        let begun =
            OptionFuture::from(memory.is_some().then(|| self.begin_draft(write.address, body.length)));
        let (checked, staging, writer) =
            tokio::join!(self.check_condition_early(write), self.staging_for(write.address), begun);
        let staging = checked.and(staging)?;
        // A quota must count unfinished uploads, and a hidden file gives the error for a missing bucket before the body is read.
        let writer = writer.flatten().filter(|_| staging.has_bucket && !staging.has_quota());
        let (mut kept, mut draft) = (KeptBytes::default(), None);
        if let Some((writer, memory)) = writer.zip(memory) {
            kept = KeptBytes::new(memory);
            draft = kept.send_as_draft(&mut body, writer).await?;
        }
        let rest = if kept.is_all {
            Rest::Nothing(body.hasher.finish_and_verify()?)
        } else {
            Rest::Unread(body.into())
        };
        if let (Some(draft), Rest::Nothing(digest)) = (&draft, &rest) {
            let (changes, content) = describe(digest.clone());
            if let Some(stored) =
                self.publish_unless_lost(write, ContentSource::Draft(draft), changes).await?
            {
                return Ok(StoredObject::new(&stored, content));
            }
        }
        let private = New::file().changes(Changes::new().mode(0o600));
        let (hidden, made) = self.create_staged(&staging, &format!("put-{}", random_id()), private).await?;
        let stored = async {
            let digest = self.fill_hidden_file(&staging, &made, kept, rest).await?;
            let source = ContentSource::Hidden(&hidden, digest.length);
            let (changes, content) = describe(digest);
            let stored =
                self.publish_object(write, source, changes.replication(None).mode(FILE_MODE)).await?;
            Ok(StoredObject::new(&stored, content))
        };
        let stored = stored.await;
        if stored.is_err() {
            self.remove_hidden_best_effort(&hidden).await;
        }
        stored
    }

    /// `None` also for a user who may not store the object: a hidden file gives the error before the body is read.
    async fn begin_draft(&self, address: &ObjectAddress, length: u64) -> Option<DraftWriter> {
        let is_allowed = async {
            let Some(user) = self.user() else { return true };
            let directory = self.nearest_directory_above(address).await;
            directory.is_ok_and(|directory| may(Some(user), &directory, Right::AddNames))
        };
        let (is_allowed, writer) = tokio::join!(is_allowed, self.fs.begin_draft(address.path(), length));
        writer.filter(|_| is_allowed)
    }

    async fn fill_hidden_file(
        &self,
        staging: &Staging,
        hidden: &Attributes,
        kept: KeptBytes,
        rest: Rest,
    ) -> S3Result<BodyDigest> {
        let file = self.fs.file_from_attributes(hidden).map_err(to_s3_error)?;
        let offset = kept.write_to(&file).await?;
        let body = match rest {
            Rest::Unread(body) => *body,
            Rest::Nothing(digest) => return Ok(digest),
        };
        self.check_quotas(staging, None, body.length_min()).await?;
        // Concurrent uploads must see each other's bytes when they check a quota.
        let report = if staging.has_quota() { LengthReport::AfterWriting } else { LengthReport::ByCaller };
        let digest = write_body_to_file(&file, offset, body, &self.memory, report).await?;
        self.check_quotas(staging, Some(hidden.id), digest.length).await?;
        Ok(digest)
    }
}
