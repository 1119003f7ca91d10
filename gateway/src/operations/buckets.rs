//! Creates, lists and deletes buckets.

use futures::StreamExt;
use gfs_client::fs::{At, Attributes, ObjectLock};
use s3s::dto::{
    AccessControlPolicy, Bucket, CreateBucketInput, CreateBucketOutput, Grant, Grantee, ListBucketsInput,
    ListBucketsOutput, Permission, Type,
};
use s3s::{S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{bucket_exists, failed_with, to_s3_error};
use crate::mapping::empty_directories::{Contents, contents_of};
use crate::mapping::object_paths::is_bucket_name;
use crate::mapping::stored_metadata::Tags;
use crate::mapping::volumes;
use crate::operations::list_objects::fixed_owner;
use crate::operations::tagging::parse_tags_of_new_bucket;
use crate::storage::file_permissions::{Right, may};

/// Maximum number of buckets on a page, as in S3.
const PAGE_MAX: i32 = 10_000;

impl Gateway {
    pub(crate) async fn list_buckets(
        &self,
        context: &RequestContext,
        input: ListBucketsInput,
    ) -> S3Result<ListBucketsOutput> {
        let count = usize::try_from(input.max_buckets.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX)).unwrap_or(1);
        let prefix = input.prefix.clone().unwrap_or_default();
        if !prefix.is_empty() && gfs_proto::path::Name::parse(&prefix).is_err() {
            return Ok(ListBucketsOutput { owner: Some(fixed_owner()), ..ListBucketsOutput::default() });
        }
        let after = input.continuation_token.unwrap_or_default();
        let mut entries = self.store.fs.list(self.store.root.path()).prefix(prefix).after(after).stream();
        let mut buckets: Vec<Bucket> = Vec::new();
        let mut next = None;
        while let Some(entry) = entries.next().await.transpose().map_err(to_s3_error)? {
            let is_known =
                context.rights.has_rights_above_or_below(&self.store.root.bucket_path(&entry.name))
                    && may(self.store.user(), &entry, Right::Search);
            if !entry.is_directory() || !is_bucket_name(&entry.name) || !is_known {
                continue;
            }
            if buckets.len() == count {
                next = buckets.last().and_then(|last| last.name.clone());
                break;
            }
            let creation_date = Some(entry.created.into());
            buckets.push(Bucket { creation_date, name: Some(entry.name), ..Bucket::default() });
        }
        Ok(ListBucketsOutput {
            buckets: Some(buckets),
            continuation_token: next,
            owner: Some(fixed_owner()),
            prefix: input.prefix,
        })
    }

    pub(crate) async fn create_bucket(
        &self,
        context: &RequestContext,
        input: CreateBucketInput,
    ) -> S3Result<CreateBucketOutput> {
        let is_locked = input.object_lock_enabled_for_bucket == Some(true);
        if is_locked {
            context.check_may_lock_bucket()?;
        }
        let tags = parse_tags_of_new_bucket(&context.bucket_body)?;
        if !tags.is_empty() {
            context.check_may_tag_new_bucket()?;
        }
        let made = self.store.fs.create_dir(self.store.root.bucket_path(&input.bucket)).await;
        // An earlier bucket of this name may have had settings.
        self.settings.forget(&input.bucket);
        match made {
            Ok(bucket) => {
                if let Err(error) = Box::pin(self.set_up_bucket(&bucket, tags, is_locked)).await {
                    self.remove_unfinished_bucket(&bucket).await;
                    return Err(error);
                }
                Ok(CreateBucketOutput { location: Some(format!("/{}", input.bucket)), bucket_arn: None })
            }
            Err(error) if failed_with!(error, AlreadyExists) => Err(bucket_exists()),
            Err(error) if failed_with!(error, NotFound) => {
                let root = self.store.root.path();
                Err(s3_error!(
                    InternalError,
                    "the directory of the buckets is missing: create it with `gfs mkdir -p {root}`"
                ))
            }
            Err(error) => Err(to_s3_error(error)),
        }
    }

    async fn set_up_bucket(&self, bucket: &Attributes, tags: Tags, is_locked: bool) -> S3Result<()> {
        // The lock first: another client's object would make it impossible.
        if is_locked {
            self.store.fs.set_object_lock(bucket.id, ObjectLock::new()).await.map_err(to_s3_error)?;
        }
        if !tags.is_empty() {
            self.replace_setting(&bucket.name, |settings| &mut settings.tags, Some(tags)).await?;
        }
        Ok(())
    }

    /// The client of a failed request must not find a bucket that lacks its lock or its tags.
    async fn remove_unfinished_bucket(&self, bucket: &Attributes) {
        let at = At::from(self.store.root.bucket_path(&bucket.name)).itself();
        if let Err(error) = self.store.fs.remove(at).only_directory().await {
            tracing::warn!(bucket = bucket.name, %error, "a new bucket was created without its object lock or tags");
        }
    }

    /// Deletes a bucket with its directories and unfinished uploads. Fails if it contains an object or a version.
    pub(crate) async fn delete_bucket(&self, context: &RequestContext, name: &str) -> S3Result<()> {
        let fs = &self.store.fs;
        let path = self.store.root.bucket_path(name);
        let bucket = self.store.check_bucket(&path).await?;
        // Guard volume_bucket_emptied: the last step would fail, after its directories and uploads are gone.
        if bucket.is_volume_top() {
            return Err(volumes::bucket_holds_volume(&path));
        }
        volumes::check_holds_no_volume(fs, &path)?;
        let not_empty = || s3_error!(BucketNotEmpty, "The bucket you tried to delete is not empty");
        if self.store.user().is_some() {
            // Try to remove the bucket as the user. The masters check permissions before emptiness, so `NotEmpty`
            // proves that this user may delete the bucket, and with it the unfinished uploads of all users.
            match fs.remove(At::from(&path).itself()).only_directory().await {
                Err(error) if failed_with!(error, NotEmpty) => {}
                removed => return removed.map_err(to_s3_error),
            }
        }
        if self.store.own_fs().own_usage(bucket.id).await.map_err(to_s3_error)?.versions > 0 {
            return Err(s3_error!(
                BucketNotEmpty,
                "The bucket you tried to delete is not empty: delete all its versions"
            ));
        }
        let directories = match contents_of(fs, bucket.id).await.map_err(to_s3_error)? {
            Contents::Directories(directories) => directories,
            Contents::Special(key) => {
                // A policy may keep the key from seeing names.
                let may_see = context.rights.may_read(&path) && !self.store.is_confined();
                let which = if may_see { format!("{key:?}") } else { "an entry".to_owned() };
                return Err(s3_error!(
                    BucketNotEmpty,
                    "The bucket you tried to delete is not empty: {which} is a symbolic link or a special file. Remove it with \
                     `gfs rm`"
                ));
            }
            Contents::Other => return Err(not_empty()),
        };
        // Remove directories one by one, so that an object that another client stores meanwhile survives.
        for directory in directories.into_iter().rev() {
            let at = (directory.parent.unwrap_or(bucket.id), directory.name.as_str());
            let mut removed = fs.remove(at).only_directory().await;
            if removed.as_ref().is_err_and(|error| failed_with!(error, NotEmpty)) {
                self.store.remove_all_uploads(directory.id).await;
                removed = fs.remove(at).only_directory().await;
            }
            match removed {
                Err(error) if failed_with!(error, NotFound) => {}
                Err(error) if failed_with!(error, NotEmpty) => return Err(not_empty()),
                removed => removed.map_err(to_s3_error)?,
            }
        }
        self.store.remove_all_uploads(bucket.id).await;
        match fs.remove(At::from(&path).itself()).only_directory().await {
            Err(error) if failed_with!(error, NotEmpty) => Err(not_empty()),
            removed => removed.map_err(to_s3_error),
        }
    }
}

/// The access control list that all buckets and objects have: the owner may do everything.
pub(crate) fn full_control_acl() -> Vec<Grant> {
    let grantee = Grantee {
        display_name: fixed_owner().display_name,
        email_address: None,
        id: fixed_owner().id,
        type_: Type::from_static(Type::CANONICAL_USER),
        uri: None,
    };
    vec![Grant {
        grantee: Some(grantee),
        permission: Some(Permission::from_static(Permission::FULL_CONTROL)),
    }]
}

/// Accepts only the list that everything has. `unsupported_headers` has refused the canned ACLs that are another one.
pub(crate) fn check_acl_is_unchanged(is_canned: bool, sent: Option<&AccessControlPolicy>) -> S3Result<()> {
    let is_of_owner = |grant: &Grant| {
        let grantee = grant.grantee.as_ref().filter(|grantee| grantee.type_.as_str() == Type::CANONICAL_USER);
        grantee.is_some_and(|grantee| grantee.id == fixed_owner().id)
            && grant.permission.as_ref().is_some_and(|right| right.as_str() == Permission::FULL_CONTROL)
    };
    let is_unchanged = sent.map_or(is_canned, |sent| {
        sent.owner.as_ref().is_none_or(|owner| owner.id == fixed_owner().id)
            && matches!(sent.grants.as_deref(), Some([grant]) if is_of_owner(grant))
    });
    if is_unchanged {
        return Ok(());
    }
    Err(s3_error!(NotImplemented, "only the ACL `private` is supported: use a bucket policy for sharing"))
}
