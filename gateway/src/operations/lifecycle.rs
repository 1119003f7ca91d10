//! Reads and changes the lifecycle of a bucket, and tells clients when their objects expire.

use std::time::SystemTime;

use s3s::dto::{
    GetBucketLifecycleConfigurationOutput, PutBucketLifecycleConfigurationInput,
    PutBucketLifecycleConfigurationOutput,
};
use s3s::{S3Result, s3_error};

use crate::access_keys::KeyUser;
use crate::auth::request_context::Gateway;
use crate::lifecycle::{Calendar, Lifecycle, Object, Rule, s3_form, start_of_age};
use crate::mapping::stored_metadata::Tags;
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
        let mut lifecycle = s3_form::parse(input.lifecycle_configuration.unwrap_or_default().rules, minimum)?;
        lifecycle.user = self.store.user().map(|user| KeyUser { name: user.name.clone(), uid: user.uid });
        let transition_default_minimum_object_size = Some(lifecycle.transition_minimum().into());
        self.replace_setting(&input.bucket, |settings| &mut settings.lifecycle, Some(lifecycle)).await?;
        Ok(PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size })
    }

    /// The header `x-amz-expiration` of an object that was just stored.
    pub(crate) async fn expiration_of_new(
        &self,
        bucket: &str,
        key: &str,
        length: Option<u64>,
        tags: &Tags,
    ) -> Option<String> {
        // The header is only a hint: an object that was stored must not be answered with an error.
        let bucket = self.settings.of_bucket(bucket).await.ok()??;
        expiration_header(
            bucket.settings.lifecycle.as_ref()?,
            &Object { key, length, tags, since: SystemTime::now() },
        )
    }

    /// The header `x-amz-expiration` of an object that is read.
    pub(crate) async fn expiration_of_opened(
        &self,
        bucket: &str,
        key: &str,
        opened: &get_object::Object,
    ) -> Option<String> {
        let bucket = self.settings.of_bucket(bucket).await.ok()??;
        let lifecycle = bucket.settings.lifecycle.as_ref().filter(|_| !opened.attributes.is_old_version)?;
        let since = start_of_age(&opened.attributes);
        expiration_header(
            lifecycle,
            &Object { key, length: Some(opened.length), tags: &opened.tags(), since },
        )
    }
}

/// No date is stored with an object, so that it always follows the rules.
fn expiration_header(lifecycle: &Lifecycle, object: &Object<'_>) -> Option<String> {
    let (date, rule) = lifecycle.expiry_of(object, Calendar::UTC)?;
    rule.expiration_header(date.into())
}
