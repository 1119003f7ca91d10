//! Reads and changes the lifecycle of a bucket, and tells clients when their objects expire.

use s3s::dto::{
    GetBucketLifecycleConfigurationOutput, PutBucketLifecycleConfigurationInput,
    PutBucketLifecycleConfigurationOutput,
};
use s3s::{S3Result, s3_error};

use crate::auth::request_context::Gateway;
use crate::lifecycle::{Calendar, Lifecycle, Object, Rule, s3_form};
use crate::operations::get_object;

impl Gateway {
    pub(crate) async fn get_lifecycle(
        &self,
        bucket: &str,
    ) -> S3Result<GetBucketLifecycleConfigurationOutput> {
        let lifecycle = self.read_settings(bucket).await?.lifecycle.ok_or_else(|| {
            s3_error!(NoSuchLifecycleConfiguration, "The lifecycle configuration does not exist")
        })?;
        Ok(GetBucketLifecycleConfigurationOutput {
            rules: Some(lifecycle.rules.iter().map(Rule::to_s3_form).collect()),
            transition_default_minimum_object_size: Some(lifecycle.transition_minimum().into()),
        })
    }

    pub(crate) async fn put_lifecycle(
        &self,
        input: PutBucketLifecycleConfigurationInput,
    ) -> S3Result<PutBucketLifecycleConfigurationOutput> {
        let minimum = input.transition_default_minimum_object_size.as_ref().map(|sent| sent.as_str());
        let lifecycle = s3_form::parse(input.lifecycle_configuration.unwrap_or_default().rules, minimum)?;
        let transition_default_minimum_object_size = Some(lifecycle.transition_minimum().into());
        self.replace_lifecycle(&input.bucket, Some(lifecycle)).await?;
        Ok(PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size })
    }

    pub(crate) async fn replace_lifecycle(&self, bucket: &str, lifecycle: Option<Lifecycle>) -> S3Result<()> {
        self.change_settings(bucket, |_, settings| {
            settings.lifecycle.clone_from(&lifecycle);
            Ok(())
        })
        .await
    }

    /// The header `x-amz-expiration`. It is computed each time, so that it follows the rules.
    pub(crate) async fn expiration_of(&self, bucket: &str, object: &Object<'_>) -> Option<String> {
        // The header is only a hint: an object that was stored must not be answered with an error.
        let bucket = self.settings.of_bucket(bucket).await.ok()??;
        let (date, rule) = bucket.settings.lifecycle.as_ref()?.expiry_of(object, Calendar::UTC)?;
        rule.expiration_header(date.into())
    }

    pub(crate) async fn expiration_of_opened(
        &self,
        bucket: &str,
        key: &str,
        opened: &get_object::Object,
    ) -> Option<String> {
        self.settings.of_bucket(bucket).await.ok()??.settings.lifecycle.as_ref()?;
        let since = opened.attributes.changed;
        self.expiration_of(bucket, &Object { key, length: Some(opened.length), tags: &opened.tags(), since })
            .await
    }
}
