//! The S3 interface: passes each call on to the module that handles it.

use std::sync::Arc;

use s3s::dto::*;
use s3s::{S3, S3Request, S3Response, S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext, access_denied};
use crate::auth::signed_headers::parameters_of;
use crate::error::repeat_if_replaced;
use crate::operations::buckets::{check_acl_is_unchanged, full_control_acl};
use crate::operations::list_objects::fixed_owner;
use crate::settings::cors_rules::CorsRules;
use crate::settings::encryption::DefaultEncryption;

/// Fails if the request was not decided.
fn context_of<T>(request: &S3Request<T>) -> S3Result<Arc<RequestContext>> {
    request.extensions.get().cloned().ok_or_else(access_denied)
}

fn gateway_of<T>(request: &S3Request<T>) -> S3Result<Arc<Gateway>> {
    Ok(context_of(request)?.gateway.clone())
}

/// Implements the S3 interface of the library s3s.
pub(crate) struct S3Api {
    pub(crate) disks_encrypted: bool,
}

type Answer<T> = S3Result<S3Response<T>>;

fn ok_response<T>(output: T) -> Answer<T> {
    Ok(S3Response::new(output))
}

#[gfs_proto::boxed]
impl S3 for S3Api {
    async fn list_buckets(&self, request: S3Request<ListBucketsInput>) -> Answer<ListBucketsOutput> {
        ok_response(gateway_of(&request)?.list_buckets(&*context_of(&request)?, request.input).await?)
    }
    async fn create_bucket(&self, request: S3Request<CreateBucketInput>) -> Answer<CreateBucketOutput> {
        ok_response(gateway_of(&request)?.create_bucket(&*context_of(&request)?, request.input).await?)
    }
    async fn delete_bucket(&self, request: S3Request<DeleteBucketInput>) -> Answer<DeleteBucketOutput> {
        gateway_of(&request)?.delete_bucket(&*context_of(&request)?, &request.input.bucket).await?;
        ok_response(DeleteBucketOutput::default())
    }
    async fn head_bucket(&self, request: S3Request<HeadBucketInput>) -> Answer<HeadBucketOutput> {
        let context = context_of(&request)?;
        check_bucket(&request, &request.input.bucket).await?;
        // Echo the client's region, since any region works. Some programs read it here and use it from then on.
        ok_response(HeadBucketOutput { bucket_region: context.region.clone(), ..HeadBucketOutput::default() })
    }
    async fn get_bucket_location(
        &self,
        request: S3Request<GetBucketLocationInput>,
    ) -> Answer<GetBucketLocationOutput> {
        check_bucket(&request, &request.input.bucket).await?;
        ok_response(GetBucketLocationOutput::default())
    }

    async fn list_objects(&self, request: S3Request<ListObjectsInput>) -> Answer<ListObjectsOutput> {
        ok_response(gateway_of(&request)?.list_objects(&*context_of(&request)?, request.input).await?)
    }
    async fn list_objects_v2(&self, request: S3Request<ListObjectsV2Input>) -> Answer<ListObjectsV2Output> {
        let wants_metadata =
            parameters_of(&request.uri).any(|(name, value)| name == "metadata" && value == "true");
        gateway_of(&request)?.list_objects_v2(&*context_of(&request)?, request.input, wants_metadata).await
    }
    async fn list_object_versions(
        &self,
        request: S3Request<ListObjectVersionsInput>,
    ) -> Answer<ListObjectVersionsOutput> {
        ok_response(gateway_of(&request)?.list_object_versions(&*context_of(&request)?, request.input).await?)
    }

    async fn get_object(&self, request: S3Request<GetObjectInput>) -> Answer<GetObjectOutput> {
        let (context, input) = (&*context_of(&request)?, &request.input);
        repeat_if_replaced(|| context.gateway.get_object(context, input)).await
    }
    async fn head_object(&self, request: S3Request<HeadObjectInput>) -> Answer<HeadObjectOutput> {
        let (context, input) = (&*context_of(&request)?, &request.input);
        repeat_if_replaced(|| context.gateway.head_object(context, input)).await
    }
    async fn get_object_attributes(
        &self,
        request: S3Request<GetObjectAttributesInput>,
    ) -> Answer<GetObjectAttributesOutput> {
        let (context, input) = (&*context_of(&request)?, &request.input);
        ok_response(repeat_if_replaced(|| context.gateway.get_object_attributes(context, input)).await?)
    }

    async fn put_object(&self, request: S3Request<PutObjectInput>) -> Answer<PutObjectOutput> {
        ok_response(Box::pin(gateway_of(&request)?.put_object(&*context_of(&request)?, request.input)).await?)
    }
    async fn copy_object(&self, request: S3Request<CopyObjectInput>) -> Answer<CopyObjectOutput> {
        let (context, input) = (&*context_of(&request)?, &request.input);
        ok_response(repeat_if_replaced(|| context.gateway.copy_object(context, input)).await?)
    }
    async fn delete_object(&self, request: S3Request<DeleteObjectInput>) -> Answer<DeleteObjectOutput> {
        ok_response(gateway_of(&request)?.delete_object(&*context_of(&request)?, request.input).await?)
    }
    async fn delete_objects(&self, request: S3Request<DeleteObjectsInput>) -> Answer<DeleteObjectsOutput> {
        ok_response(gateway_of(&request)?.delete_objects(&*context_of(&request)?, request.input).await?)
    }

    async fn get_object_tagging(
        &self,
        request: S3Request<GetObjectTaggingInput>,
    ) -> Answer<GetObjectTaggingOutput> {
        let gateway = gateway_of(&request)?;

        let address = gateway.store.root.address_of(&request.input.bucket, &request.input.key);
        ok_response(gateway.get_tags(&address, request.input.version_id.as_deref()).await?)
    }
    async fn put_object_tagging(
        &self,
        request: S3Request<PutObjectTaggingInput>,
    ) -> Answer<PutObjectTaggingOutput> {
        let gateway = gateway_of(&request)?;
        let input = request.input;

        let address = gateway.store.root.address_of(&input.bucket, &input.key);
        let version_id =
            gateway.put_tags(&address, input.version_id.as_deref(), input.tagging.tag_set).await?;
        ok_response(PutObjectTaggingOutput { version_id })
    }
    async fn delete_object_tagging(
        &self,
        request: S3Request<DeleteObjectTaggingInput>,
    ) -> Answer<DeleteObjectTaggingOutput> {
        let gateway = gateway_of(&request)?;

        let address = gateway.store.root.address_of(&request.input.bucket, &request.input.key);
        let version_id = gateway.put_tags(&address, request.input.version_id.as_deref(), Vec::new()).await?;
        ok_response(DeleteObjectTaggingOutput { version_id })
    }

    async fn get_bucket_tagging(
        &self,
        request: S3Request<GetBucketTaggingInput>,
    ) -> Answer<GetBucketTaggingOutput> {
        let tag_set = gateway_of(&request)?.get_bucket_tags(&request.input.bucket).await?;
        ok_response(GetBucketTaggingOutput { tag_set })
    }
    async fn put_bucket_tagging(
        &self,
        request: S3Request<PutBucketTaggingInput>,
    ) -> Answer<PutBucketTaggingOutput> {
        gateway_of(&request)?.put_bucket_tags(&request.input.bucket, request.input.tagging.tag_set).await?;
        ok_response(PutBucketTaggingOutput::default())
    }
    async fn delete_bucket_tagging(
        &self,
        request: S3Request<DeleteBucketTaggingInput>,
    ) -> Answer<DeleteBucketTaggingOutput> {
        gateway_of(&request)?.put_bucket_tags(&request.input.bucket, Vec::new()).await?;
        ok_response(DeleteBucketTaggingOutput::default())
    }

    async fn get_bucket_versioning(
        &self,
        request: S3Request<GetBucketVersioningInput>,
    ) -> Answer<GetBucketVersioningOutput> {
        ok_response(gateway_of(&request)?.get_versioning(&request.input.bucket).await?)
    }
    async fn put_bucket_versioning(
        &self,
        request: S3Request<PutBucketVersioningInput>,
    ) -> Answer<PutBucketVersioningOutput> {
        gateway_of(&request)?
            .put_versioning(&request.input.bucket, request.input.versioning_configuration)
            .await?;
        ok_response(PutBucketVersioningOutput::default())
    }
    async fn get_object_lock_configuration(
        &self,
        request: S3Request<GetObjectLockConfigurationInput>,
    ) -> Answer<GetObjectLockConfigurationOutput> {
        let lock = gateway_of(&request)?.get_lock_configuration(&request.input.bucket).await?;
        ok_response(GetObjectLockConfigurationOutput { object_lock_configuration: Some(lock) })
    }
    async fn put_object_lock_configuration(
        &self,
        request: S3Request<PutObjectLockConfigurationInput>,
    ) -> Answer<PutObjectLockConfigurationOutput> {
        let (context, input) = (context_of(&request)?, request.input);
        let lock = input.object_lock_configuration.unwrap_or_default();
        context.gateway.put_lock_configuration(&context, &input.bucket, lock).await?;
        ok_response(PutObjectLockConfigurationOutput::default())
    }
    async fn get_object_retention(
        &self,
        request: S3Request<GetObjectRetentionInput>,
    ) -> Answer<GetObjectRetentionOutput> {
        let retention = gateway_of(&request)?.get_retention(request.input).await?;
        ok_response(GetObjectRetentionOutput { retention: Some(retention) })
    }
    async fn put_object_retention(
        &self,
        request: S3Request<PutObjectRetentionInput>,
    ) -> Answer<PutObjectRetentionOutput> {
        gateway_of(&request)?.put_retention(&*context_of(&request)?, request.input).await?;
        ok_response(PutObjectRetentionOutput::default())
    }
    async fn get_object_legal_hold(
        &self,
        request: S3Request<GetObjectLegalHoldInput>,
    ) -> Answer<GetObjectLegalHoldOutput> {
        let legal_hold = gateway_of(&request)?.get_legal_hold(request.input).await?;
        ok_response(GetObjectLegalHoldOutput { legal_hold: Some(legal_hold) })
    }
    async fn put_object_legal_hold(
        &self,
        request: S3Request<PutObjectLegalHoldInput>,
    ) -> Answer<PutObjectLegalHoldOutput> {
        gateway_of(&request)?.put_legal_hold(request.input).await?;
        ok_response(PutObjectLegalHoldOutput::default())
    }

    async fn create_multipart_upload(
        &self,
        request: S3Request<CreateMultipartUploadInput>,
    ) -> Answer<CreateMultipartUploadOutput> {
        ok_response(gateway_of(&request)?.create_upload(&*context_of(&request)?, request.input).await?)
    }
    async fn upload_part(&self, request: S3Request<UploadPartInput>) -> Answer<UploadPartOutput> {
        ok_response(gateway_of(&request)?.upload_part(&*context_of(&request)?, request.input).await?)
    }
    async fn upload_part_copy(
        &self,
        request: S3Request<UploadPartCopyInput>,
    ) -> Answer<UploadPartCopyOutput> {
        let (context, input) = (&*context_of(&request)?, &request.input);
        ok_response(repeat_if_replaced(|| context.gateway.upload_part_copy(context, input)).await?)
    }
    async fn complete_multipart_upload(
        &self,
        request: S3Request<CompleteMultipartUploadInput>,
    ) -> Answer<CompleteMultipartUploadOutput> {
        let context = context_of(&request)?;
        ok_response(gateway_of(&request)?.complete_upload_with_keepalive(request.input, context).await?)
    }
    async fn abort_multipart_upload(
        &self,
        request: S3Request<AbortMultipartUploadInput>,
    ) -> Answer<AbortMultipartUploadOutput> {
        gateway_of(&request)?.abort_upload(request.input).await?;
        ok_response(AbortMultipartUploadOutput::default())
    }
    async fn list_parts(&self, request: S3Request<ListPartsInput>) -> Answer<ListPartsOutput> {
        ok_response(gateway_of(&request)?.list_parts(request.input).await?)
    }
    async fn list_multipart_uploads(
        &self,
        request: S3Request<ListMultipartUploadsInput>,
    ) -> Answer<ListMultipartUploadsOutput> {
        ok_response(gateway_of(&request)?.list_uploads(&*context_of(&request)?, request.input).await?)
    }

    async fn get_bucket_lifecycle_configuration(
        &self,
        request: S3Request<GetBucketLifecycleConfigurationInput>,
    ) -> Answer<GetBucketLifecycleConfigurationOutput> {
        ok_response(gateway_of(&request)?.get_lifecycle(&request.input.bucket).await?)
    }
    async fn put_bucket_lifecycle_configuration(
        &self,
        request: S3Request<PutBucketLifecycleConfigurationInput>,
    ) -> Answer<PutBucketLifecycleConfigurationOutput> {
        ok_response(gateway_of(&request)?.put_lifecycle(request.input).await?)
    }
    async fn delete_bucket_lifecycle(
        &self,
        request: S3Request<DeleteBucketLifecycleInput>,
    ) -> Answer<DeleteBucketLifecycleOutput> {
        gateway_of(&request)?.replace_lifecycle(&request.input.bucket, None).await?;
        ok_response(DeleteBucketLifecycleOutput::default())
    }

    async fn get_bucket_cors(&self, request: S3Request<GetBucketCorsInput>) -> Answer<GetBucketCorsOutput> {
        let rules = gateway_of(&request)?.read_settings(&request.input.bucket).await?.cors;
        let rules = rules
            .ok_or_else(|| s3_error!(NoSuchCORSConfiguration, "The CORS configuration does not exist"))?;
        ok_response(GetBucketCorsOutput { cors_rules: Some(rules.into_s3()) })
    }
    async fn put_bucket_cors(&self, request: S3Request<PutBucketCorsInput>) -> Answer<PutBucketCorsOutput> {
        let (gateway, input) = (gateway_of(&request)?, request.input);
        let rules = CorsRules::from_s3(input.cors_configuration.cors_rules)?;
        gateway.replace_setting(&input.bucket, |settings| &mut settings.cors, Some(rules)).await?;
        ok_response(PutBucketCorsOutput::default())
    }
    async fn delete_bucket_cors(
        &self,
        request: S3Request<DeleteBucketCorsInput>,
    ) -> Answer<DeleteBucketCorsOutput> {
        gateway_of(&request)?
            .replace_setting(&request.input.bucket, |settings| &mut settings.cors, None)
            .await?;
        ok_response(DeleteBucketCorsOutput::default())
    }

    async fn get_bucket_encryption(
        &self,
        request: S3Request<GetBucketEncryptionInput>,
    ) -> Answer<GetBucketEncryptionOutput> {
        let stored = gateway_of(&request)?.read_settings(&request.input.bucket).await?.encryption;
        let stored = stored.filter(|_| self.disks_encrypted).ok_or_else(|| {
            s3_error!(
                ServerSideEncryptionConfigurationNotFoundError,
                "The server side encryption configuration was not found"
            )
        })?;
        ok_response(GetBucketEncryptionOutput { server_side_encryption_configuration: Some(stored.to_s3()) })
    }
    async fn put_bucket_encryption(
        &self,
        request: S3Request<PutBucketEncryptionInput>,
    ) -> Answer<PutBucketEncryptionOutput> {
        let (gateway, input) = (gateway_of(&request)?, request.input);
        let encryption = DefaultEncryption::from_s3(&input.server_side_encryption_configuration)?;
        if !self.disks_encrypted {
            return Err(s3_error!(
                NotImplemented,
                "the gateway can't encrypt objects: encrypt the cluster's disks, then start it with --disks-encrypted"
            ));
        }
        gateway.replace_setting(&input.bucket, |settings| &mut settings.encryption, Some(encryption)).await?;
        ok_response(PutBucketEncryptionOutput::default())
    }
    async fn delete_bucket_encryption(
        &self,
        request: S3Request<DeleteBucketEncryptionInput>,
    ) -> Answer<DeleteBucketEncryptionOutput> {
        let (gateway, input) = (gateway_of(&request)?, request.input);
        gateway.replace_setting(&input.bucket, |settings| &mut settings.encryption, None).await?;
        ok_response(DeleteBucketEncryptionOutput::default())
    }

    async fn get_bucket_notification_configuration(
        &self,
        request: S3Request<GetBucketNotificationConfigurationInput>,
    ) -> Answer<GetBucketNotificationConfigurationOutput> {
        ok_response(gateway_of(&request)?.get_notifications(&request.input.bucket).await?)
    }
    async fn put_bucket_notification_configuration(
        &self,
        request: S3Request<PutBucketNotificationConfigurationInput>,
    ) -> Answer<PutBucketNotificationConfigurationOutput> {
        gateway_of(&request)?.put_notifications(request.input).await?;
        ok_response(PutBucketNotificationConfigurationOutput::default())
    }

    async fn put_bucket_policy(
        &self,
        request: S3Request<PutBucketPolicyInput>,
    ) -> Answer<PutBucketPolicyOutput> {
        let (gateway, input) = (gateway_of(&request)?, &request.input);
        Box::pin(gateway.put_policy(&input.bucket, &input.policy, self.disks_encrypted)).await?;
        ok_response(PutBucketPolicyOutput::default())
    }
    async fn get_bucket_policy(
        &self,
        request: S3Request<GetBucketPolicyInput>,
    ) -> Answer<GetBucketPolicyOutput> {
        ok_response(GetBucketPolicyOutput {
            policy: Some(gateway_of(&request)?.get_policy(&request.input.bucket).await?),
        })
    }
    async fn delete_bucket_policy(
        &self,
        request: S3Request<DeleteBucketPolicyInput>,
    ) -> Answer<DeleteBucketPolicyOutput> {
        gateway_of(&request)?.delete_policy(&request.input.bucket).await?;
        ok_response(DeleteBucketPolicyOutput::default())
    }
    async fn get_bucket_policy_status(
        &self,
        request: S3Request<GetBucketPolicyStatusInput>,
    ) -> Answer<GetBucketPolicyStatusOutput> {
        let status = gateway_of(&request)?.policy_status(&request.input.bucket).await?;
        ok_response(GetBucketPolicyStatusOutput { policy_status: Some(status) })
    }
    async fn put_public_access_block(
        &self,
        request: S3Request<PutPublicAccessBlockInput>,
    ) -> Answer<PutPublicAccessBlockOutput> {
        let block = Some(&request.input.public_access_block_configuration);
        gateway_of(&request)?.put_public_access_block(&request.input.bucket, block).await?;
        ok_response(PutPublicAccessBlockOutput::default())
    }
    async fn get_public_access_block(
        &self,
        request: S3Request<GetPublicAccessBlockInput>,
    ) -> Answer<GetPublicAccessBlockOutput> {
        let block = gateway_of(&request)?.get_public_access_block(&request.input.bucket).await?;
        ok_response(GetPublicAccessBlockOutput { public_access_block_configuration: Some(block) })
    }
    async fn delete_public_access_block(
        &self,
        request: S3Request<DeletePublicAccessBlockInput>,
    ) -> Answer<DeletePublicAccessBlockOutput> {
        gateway_of(&request)?.put_public_access_block(&request.input.bucket, None).await?;
        ok_response(DeletePublicAccessBlockOutput::default())
    }

    // Buckets and objects have one fixed ACL. Clients ask for it, and store it again.

    async fn get_bucket_acl(&self, request: S3Request<GetBucketAclInput>) -> Answer<GetBucketAclOutput> {
        check_bucket(&request, &request.input.bucket).await?;
        ok_response(GetBucketAclOutput { grants: Some(full_control_acl()), owner: Some(fixed_owner()) })
    }
    async fn get_object_acl(&self, request: S3Request<GetObjectAclInput>) -> Answer<GetObjectAclOutput> {
        let gateway = gateway_of(&request)?;
        let address = gateway.store.root.address_of(&request.input.bucket, &request.input.key);
        gateway.open_version(&address, request.input.version_id.as_deref()).await?;
        let grants = Some(full_control_acl());
        ok_response(GetObjectAclOutput { grants, owner: Some(fixed_owner()), request_charged: None })
    }
    async fn put_bucket_acl(&self, request: S3Request<PutBucketAclInput>) -> Answer<PutBucketAclOutput> {
        check_acl_is_unchanged(request.input.acl.is_some(), request.input.access_control_policy.as_ref())?;
        check_bucket(&request, &request.input.bucket).await?;
        ok_response(PutBucketAclOutput::default())
    }
    async fn put_object_acl(&self, request: S3Request<PutObjectAclInput>) -> Answer<PutObjectAclOutput> {
        let (gateway, input) = (gateway_of(&request)?, request.input);
        check_acl_is_unchanged(input.acl.is_some(), input.access_control_policy.as_ref())?;
        let address = gateway.store.root.address_of(&input.bucket, &input.key);
        gateway.open_version(&address, input.version_id.as_deref()).await?;
        ok_response(PutObjectAclOutput::default())
    }
}

async fn check_bucket<T>(request: &S3Request<T>, name: &str) -> S3Result<()> {
    let gateway = gateway_of(request)?;
    gateway.store.check_bucket(&gateway.store.root.bucket_path(name)).await.map(drop)
}
