//! The operations on the policy of a bucket, and on its public access block.

use s3s::dto::{PolicyStatus, PublicAccessBlockConfiguration};
use s3s::{S3Result, s3_error};

use crate::access_keys;
use crate::auth::request_context::Gateway;
use crate::error::{custom_error, to_s3_error};
use crate::policy::condition::ConditionKey;
use crate::policy::document::{self, Subject};
use crate::policy::stored::PublicAccessBlock;
use crate::public_access::{self, PolicyError, Target};

impl Gateway {
    pub(crate) async fn put_policy(&self, bucket: &str, text: &str, disks_encrypted: bool) -> S3Result<()> {
        let (fs, path) = (self.store.own_fs(), self.store.root.bucket_path(bucket));
        let directory = self.store.check_bucket(&path).await?;
        let rules = document::parse_new(text, Subject::Bucket(bucket)).map_err(PolicyError::from)?;
        if rules.tests(ConditionKey::Encryption) && !disks_encrypted {
            return Err(s3_error!(
                NotImplemented,
                "the condition key s3:x-amz-server-side-encryption would protect nothing, because the gateway does not \
                 encrypt objects: encrypt the cluster's disks, and start the gateway with --disks-encrypted"
            ));
        }
        let policy =
            public_access::prepare(fs, Target { path: &path, directory: &directory }, text, &rules).await?;
        if rules.has_deny() {
            // Guard older_gateways: before the `Deny` is stored, so that it is never without this.
            access_keys::hide_from_older_gateways(fs).await.map_err(to_s3_error)?;
            self.store.guarded.activate();
        }
        let stored = self.change_settings(bucket, |now, settings| {
            if now.id != directory.id {
                return Err(s3_error!(
                    OperationAborted,
                    "the bucket was deleted and created again during this request: try again"
                ));
            }
            if rules.is_public() && settings.public_access_block.is_some_and(|block| block.block_policy) {
                return Err(PolicyError::Blocked.into());
            }
            settings.policy = Some(policy.clone());
            Ok(())
        });
        let stored = stored.await;
        self.store.guarded.forget();
        stored
    }

    pub(crate) async fn get_policy(&self, bucket: &str) -> S3Result<String> {
        let policy = self.read_settings(bucket).await?.policy;
        let missing = || s3_error!(NoSuchBucketPolicy, "The bucket policy does not exist");
        policy.map(|policy| policy.text_for(bucket)).ok_or_else(missing)
    }

    pub(crate) async fn delete_policy(&self, bucket: &str) -> S3Result<()> {
        let deleted = self.replace_setting(bucket, |settings| &mut settings.policy, None).await;
        self.store.guarded.forget();
        deleted
    }

    pub(crate) async fn policy_status(&self, bucket: &str) -> S3Result<PolicyStatus> {
        let policy = self.read_settings(bucket).await?.policy;
        Ok(PolicyStatus { is_public: Some(policy.is_some_and(|policy| policy.rules.is_public())) })
    }

    /// `None` removes the block.
    pub(crate) async fn put_public_access_block(
        &self,
        bucket: &str,
        sent: Option<&PublicAccessBlockConfiguration>,
    ) -> S3Result<()> {
        let block = sent.map(|sent| PublicAccessBlock {
            block_acls: sent.block_public_acls == Some(true),
            ignore_acls: sent.ignore_public_acls == Some(true),
            block_policy: sent.block_public_policy == Some(true),
            restrict: sent.restrict_public_buckets == Some(true),
        });
        self.replace_setting(bucket, |settings| &mut settings.public_access_block, block).await
    }

    pub(crate) async fn get_public_access_block(
        &self,
        bucket: &str,
    ) -> S3Result<PublicAccessBlockConfiguration> {
        let block = self.read_settings(bucket).await?.public_access_block.ok_or_else(|| {
            let text = "The public access block configuration was not found";
            custom_error("NoSuchPublicAccessBlockConfiguration", hyper::StatusCode::NOT_FOUND, text)
        })?;
        Ok(PublicAccessBlockConfiguration {
            block_public_acls: Some(block.block_acls),
            ignore_public_acls: Some(block.ignore_acls),
            block_public_policy: Some(block.block_policy),
            restrict_public_buckets: Some(block.restrict),
        })
    }
}
