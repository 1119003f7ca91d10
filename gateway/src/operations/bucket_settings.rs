//! What the operations that read or change a setting of a bucket have in common.

use gfs_client::fs::Attributes;
use s3s::{S3Result, s3_error};

use crate::auth::request_context::Gateway;
use crate::settings::{self, Settings};

impl Gateway {
    /// The settings as they are now, not those of the cache.
    pub(crate) async fn read_settings(&self, bucket: &str) -> S3Result<Settings> {
        let directory = self.store.check_bucket(&self.store.root.bucket_path(bucket)).await?;
        Ok(settings::read(self.store.own_fs(), directory.id).await?)
    }

    /// Stores one setting, or removes it.
    pub(crate) async fn replace_setting<T: Clone>(
        &self,
        bucket: &str,
        field: fn(&mut Settings) -> &mut Option<T>,
        value: Option<T>,
    ) -> S3Result<()> {
        self.change_settings(bucket, |_, settings| {
            field(settings).clone_from(&value);
            Ok(())
        })
        .await
    }

    /// Changes settings. `edit` also gets the bucket's directory, and runs again if another program was faster.
    pub(crate) async fn change_settings(
        &self,
        bucket: &str,
        mut edit: impl FnMut(&Attributes, &mut Settings) -> S3Result<()>,
    ) -> S3Result<()> {
        let directory = self.store.check_bucket(&self.store.root.bucket_path(bucket)).await?;
        // Guard settings_of_others: the gateway writes them with its own rights, so the masters don't check the user.
        if let Some(user) = self.store.user().filter(|user| directory.owner != Some(user.uid)) {
            let name = &user.name;
            return Err(s3_error!(AccessDenied, "{name} can't change the settings of another user's bucket"));
        }
        let edit = |settings: &mut Settings| edit(&directory, settings);
        let changed = Box::pin(settings::change(self.store.own_fs(), directory.id, edit)).await;
        // Also after a failure: the change may have happened.
        self.settings.forget(bucket);
        changed.map(drop)
    }
}
