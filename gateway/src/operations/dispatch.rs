//! The S3 interface: passes each call on to the module that handles it.

use std::sync::Arc;

use hyper::Method;
use s3s::dto::*;
use s3s::{S3, S3Request, S3Response, S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext, access_denied};
use crate::auth::signed_headers::parameters_of;
use crate::error::repeat_if_replaced;
use crate::operations::buckets::{check_acl_is_unchanged, full_control_acl};
use crate::operations::list_objects::fixed_owner;
use crate::s3s_fixes::responses::{ChosenHeaders, prepare_error};
use crate::settings::cors_rules::CorsRules;
use crate::settings::encryption::DefaultEncryption;

/// Fails if the request was not decided.
fn context_of<T>(request: &S3Request<T>) -> S3Result<Arc<RequestContext>> {
    request.extensions.get().cloned().ok_or_else(access_denied)
}

/// Implements the S3 interface of the library s3s.
pub(crate) struct S3Api {
    pub(crate) disks_encrypted: bool,
}

type Answer<T> = S3Result<S3Response<T>>;

fn ok_response<T>(output: T) -> Answer<T> {
    Ok(S3Response::new(output))
}

/// The answer to an operation that only succeeds or fails.
fn empty_response<T: Default>(outcome: S3Result<()>) -> Answer<T> {
    outcome.map(|()| S3Response::new(T::default()))
}

/// Implements [`S3`] from a table with one row for each operation. The first line names the values that every row may use.
macro_rules! operations {
    (
        |$api:ident, $request:ident, $input:ident, $context:ident, $gateway:ident|
        $(fn $name:ident($takes:ty) -> $returns:ty $body:block)+
    ) => {
        #[gfs_proto::boxed]
        impl S3 for S3Api {
            $(async fn $name(&self, $request: S3Request<$takes>) -> Answer<$returns> {
                let is_head = $request.method == Method::HEAD;
                let $context = &context_of(&$request)?;
                let $gateway = &$context.gateway;
                let $input = $request.input;
                #[allow(unused_variables, reason = "few rows need the settings of the interface")]
                let $api = self;
                let answer: Answer<$returns> = async { $body }.await;
                answer.map_err(|error| prepare_error(error, is_head))
            })+
        }
    };
}

operations! {
    |api, request, input, context, gateway|

    fn list_buckets(ListBucketsInput) -> ListBucketsOutput {
        ok_response(gateway.list_buckets(context, input).await?)
    }
    fn create_bucket(CreateBucketInput) -> CreateBucketOutput {
        ok_response(gateway.create_bucket(context, input).await?)
    }
    fn delete_bucket(DeleteBucketInput) -> DeleteBucketOutput {
        empty_response(gateway.delete_bucket(context, &input.bucket).await)
    }
    fn head_bucket(HeadBucketInput) -> HeadBucketOutput {
        check_bucket(gateway, &input.bucket).await?;
        // Echo the client's region, since any region works. Some programs read it here and use it from then on.
        ok_response(HeadBucketOutput { bucket_region: context.region.clone(), ..HeadBucketOutput::default() })
    }
    fn get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput {
        empty_response(check_bucket(gateway, &input.bucket).await)
    }

    fn list_objects(ListObjectsInput) -> ListObjectsOutput {
        ok_response(gateway.list_objects(context, input).await?)
    }
    fn list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output {
        let wants_metadata =
            parameters_of(&request.uri).any(|(name, value)| name == "metadata" && value == "true");
        gateway.list_objects_v2(context, input, wants_metadata).await
    }
    fn list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput {
        ok_response(gateway.list_object_versions(context, input).await?)
    }

    fn get_object(GetObjectInput) -> GetObjectOutput {
        let mut answer = repeat_if_replaced(|| gateway.get_object(context, &input)).await?;
        if let Some(ChosenHeaders(headers)) = request.extensions.get().cloned() {
            answer.headers.extend(headers);
        }
        Ok(answer)
    }
    fn head_object(HeadObjectInput) -> HeadObjectOutput {
        repeat_if_replaced(|| gateway.head_object(context, &input)).await
    }
    fn get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput {
        ok_response(repeat_if_replaced(|| gateway.get_object_attributes(context, &input)).await?)
    }

    fn put_object(PutObjectInput) -> PutObjectOutput {
        ok_response(Box::pin(gateway.put_object(context, input)).await?)
    }
    fn copy_object(CopyObjectInput) -> CopyObjectOutput {
        ok_response(repeat_if_replaced(|| gateway.copy_object(context, &input)).await?)
    }
    fn delete_object(DeleteObjectInput) -> DeleteObjectOutput {
        ok_response(gateway.delete_object(context, input).await?)
    }
    fn delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput {
        ok_response(gateway.delete_objects(context, input).await?)
    }

    fn get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput {
        let address = gateway.store.root.address_of(&input.bucket, &input.key);
        ok_response(gateway.get_tags(&address, input.version_id.as_deref()).await?)
    }
    fn put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput {
        let address = gateway.store.root.address_of(&input.bucket, &input.key);
        let version_id =
            gateway.put_tags(&address, input.version_id.as_deref(), input.tagging.tag_set).await?;
        ok_response(PutObjectTaggingOutput { version_id })
    }
    fn delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput {
        let address = gateway.store.root.address_of(&input.bucket, &input.key);
        let version_id = gateway.put_tags(&address, input.version_id.as_deref(), Vec::new()).await?;
        ok_response(DeleteObjectTaggingOutput { version_id })
    }

    fn get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput {
        let tag_set = gateway.get_bucket_tags(&input.bucket).await?;
        ok_response(GetBucketTaggingOutput { tag_set })
    }
    fn put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput {
        empty_response(gateway.put_bucket_tags(&input.bucket, input.tagging.tag_set).await)
    }
    fn delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput {
        empty_response(gateway.put_bucket_tags(&input.bucket, Vec::new()).await)
    }

    fn get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput {
        ok_response(gateway.get_versioning(&input.bucket).await?)
    }
    fn put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput {
        empty_response(gateway.put_versioning(&input.bucket, input.versioning_configuration).await)
    }
    fn get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput {
        let lock = gateway.get_lock_configuration(&input.bucket).await?;
        ok_response(GetObjectLockConfigurationOutput { object_lock_configuration: Some(lock) })
    }
    fn put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput {
        let lock = input.object_lock_configuration.unwrap_or_default();
        empty_response(gateway.put_lock_configuration(context, &input.bucket, lock).await)
    }
    fn get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput {
        let retention = gateway.get_retention(input).await?;
        ok_response(GetObjectRetentionOutput { retention: Some(retention) })
    }
    fn put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput {
        empty_response(gateway.put_retention(context, input).await)
    }
    fn get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput {
        let legal_hold = gateway.get_legal_hold(input).await?;
        ok_response(GetObjectLegalHoldOutput { legal_hold: Some(legal_hold) })
    }
    fn put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput {
        empty_response(gateway.put_legal_hold(input).await)
    }

    fn create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput {
        ok_response(gateway.create_upload(context, input).await?)
    }
    fn upload_part(UploadPartInput) -> UploadPartOutput {
        ok_response(gateway.upload_part(context, input).await?)
    }
    fn upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput {
        ok_response(repeat_if_replaced(|| gateway.upload_part_copy(context, &input)).await?)
    }
    fn complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput {
        ok_response(gateway.clone().complete_upload_with_keepalive(input, context.clone()).await?)
    }
    fn abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput {
        empty_response(gateway.abort_upload(input).await)
    }
    fn list_parts(ListPartsInput) -> ListPartsOutput {
        ok_response(gateway.list_parts(input).await?)
    }
    fn list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput {
        ok_response(gateway.list_uploads(context, input).await?)
    }

    fn get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput)
        -> GetBucketLifecycleConfigurationOutput {
        ok_response(gateway.get_lifecycle(&input.bucket).await?)
    }
    fn put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput)
        -> PutBucketLifecycleConfigurationOutput {
        ok_response(gateway.put_lifecycle(input).await?)
    }
    fn delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput {
        empty_response(gateway.replace_setting(&input.bucket, |settings| &mut settings.lifecycle, None).await)
    }

    fn get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput {
        let rules = gateway.read_settings(&input.bucket).await?.cors;
        let rules = rules
            .ok_or_else(|| s3_error!(NoSuchCORSConfiguration, "The CORS configuration does not exist"))?;
        ok_response(GetBucketCorsOutput { cors_rules: Some(rules.into_s3()) })
    }
    fn put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput {
        let rules = CorsRules::from_s3(input.cors_configuration.cors_rules)?;
        gateway.replace_setting(&input.bucket, |settings| &mut settings.cors, Some(rules)).await?;
        ok_response(PutBucketCorsOutput::default())
    }
    fn delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput {
        empty_response(gateway.replace_setting(&input.bucket, |settings| &mut settings.cors, None).await)
    }

    fn get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput {
        let stored = gateway.read_settings(&input.bucket).await?.encryption;
        let stored = stored.filter(|_| api.disks_encrypted).ok_or_else(|| {
            s3_error!(
                ServerSideEncryptionConfigurationNotFoundError,
                "The server side encryption configuration was not found"
            )
        })?;
        ok_response(GetBucketEncryptionOutput { server_side_encryption_configuration: Some(stored.to_s3()) })
    }
    fn put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput {
        let encryption = DefaultEncryption::from_s3(&input.server_side_encryption_configuration)?;
        if !api.disks_encrypted {
            return Err(s3_error!(
                NotImplemented,
                "the gateway can't encrypt objects: encrypt the cluster's disks, then start it with --disks-encrypted"
            ));
        }
        gateway.replace_setting(&input.bucket, |settings| &mut settings.encryption, Some(encryption)).await?;
        ok_response(PutBucketEncryptionOutput::default())
    }
    fn delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput {
        gateway.replace_setting(&input.bucket, |settings| &mut settings.encryption, None).await?;
        ok_response(DeleteBucketEncryptionOutput::default())
    }

    fn get_bucket_notification_configuration(GetBucketNotificationConfigurationInput)
        -> GetBucketNotificationConfigurationOutput {
        ok_response(gateway.get_notifications(&input.bucket).await?)
    }
    fn put_bucket_notification_configuration(PutBucketNotificationConfigurationInput)
        -> PutBucketNotificationConfigurationOutput {
        empty_response(gateway.put_notifications(input).await)
    }

    fn put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput {
        empty_response(Box::pin(gateway.put_policy(&input.bucket, &input.policy, api.disks_encrypted)).await)
    }
    fn get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput {
        ok_response(GetBucketPolicyOutput { policy: Some(gateway.get_policy(&input.bucket).await?) })
    }
    fn delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput {
        empty_response(gateway.delete_policy(&input.bucket).await)
    }
    fn get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput {
        let status = gateway.policy_status(&input.bucket).await?;
        ok_response(GetBucketPolicyStatusOutput { policy_status: Some(status) })
    }
    fn put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput {
        let block = Some(&input.public_access_block_configuration);
        empty_response(gateway.put_public_access_block(&input.bucket, block).await)
    }
    fn get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput {
        let block = gateway.get_public_access_block(&input.bucket).await?;
        ok_response(GetPublicAccessBlockOutput { public_access_block_configuration: Some(block) })
    }
    fn delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput {
        empty_response(gateway.put_public_access_block(&input.bucket, None).await)
    }

    // Buckets and objects have one fixed ACL. Clients ask for it, and store it again.

    fn get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput {
        check_bucket(gateway, &input.bucket).await?;
        ok_response(GetBucketAclOutput { grants: Some(full_control_acl()), owner: Some(fixed_owner()) })
    }
    fn get_object_acl(GetObjectAclInput) -> GetObjectAclOutput {
        let address = gateway.store.root.address_of(&input.bucket, &input.key);
        gateway.open_version(&address, input.version_id.as_deref()).await?;
        let grants = Some(full_control_acl());
        ok_response(GetObjectAclOutput { grants, owner: Some(fixed_owner()), request_charged: None })
    }
    fn put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput {
        check_acl_is_unchanged(input.acl.is_some(), input.access_control_policy.as_ref())?;
        empty_response(check_bucket(gateway, &input.bucket).await)
    }
    fn put_object_acl(PutObjectAclInput) -> PutObjectAclOutput {
        check_acl_is_unchanged(input.acl.is_some(), input.access_control_policy.as_ref())?;
        let address = gateway.store.root.address_of(&input.bucket, &input.key);
        gateway.open_version(&address, input.version_id.as_deref()).await?;
        ok_response(PutObjectAclOutput::default())
    }
}

async fn check_bucket(gateway: &Gateway, name: &str) -> S3Result<()> {
    gateway.store.check_bucket(&gateway.store.root.bucket_path(name)).await.map(drop)
}
