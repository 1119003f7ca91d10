//! Reads and replaces the rules by which the events of a bucket go to webhooks.

use gfs_client::fs::{EntryId, ErrorKind, WebhookQueues};
use s3s::dto::{GetBucketNotificationConfigurationOutput, PutBucketNotificationConfigurationInput};
use s3s::{S3Result, s3_error};

use crate::auth::request_context::Gateway;
use crate::error::to_s3_error;
use crate::mapping::volumes::is_below;
use crate::notification_rules::Notifications;
use crate::webhooks;
use crate::webhooks::subscriptions::align_queues;

impl Gateway {
    pub(crate) async fn get_notifications(
        &self,
        bucket: &str,
    ) -> S3Result<GetBucketNotificationConfigurationOutput> {
        let queue_configurations = self.read_settings(bucket).await?.notifications.map(|rules| rules.to_s3());
        Ok(GetBucketNotificationConfigurationOutput { queue_configurations, ..Default::default() })
    }

    pub(crate) async fn put_notifications(
        &self,
        input: PutBucketNotificationConfigurationInput,
    ) -> S3Result<()> {
        let (bucket, wanted) = (&input.bucket, Notifications::parse(input.notification_configuration)?);
        // A change that changes nothing checks the rights.
        let mut directory = EntryId::default();
        self.change_settings(bucket, |found, _| {
            directory = found.id;
            Ok(())
        })
        .await?;
        let mut touched = wanted.webhooks();
        for name in &touched {
            self.check_webhook(name, bucket).await?;
        }
        let stored = async {
            // The queues first: a stored rule must never lack its events.
            self.open_queues(directory, &wanted).await?;
            self.change_settings(bucket, |found, settings| {
                if found.id != directory {
                    return Err(s3_error!(
                        OperationAborted,
                        "the bucket was deleted and created again during this request: try again"
                    ));
                }
                let new = Some(wanted.clone()).filter(|wanted| !wanted.rules.is_empty());
                let former = std::mem::replace(&mut settings.notifications, new);
                touched.extend(former.unwrap_or_default().webhooks());
                Ok(())
            })
            .await
        };
        let stored = Box::pin(stored).await;
        let aligned = Box::pin(align_queues(self.store.own_fs(), directory, &touched)).await;
        stored.and(aligned.map_err(Into::into))
    }

    /// Guard webhook_of_other_path: only administrators decide where the names in a bucket are sent.
    async fn check_webhook(&self, name: &str, bucket: &str) -> S3Result<()> {
        let (fs, path) = (self.store.own_fs(), self.store.root.bucket_path(bucket));
        if !webhooks::find(fs, name).await.map_err(to_s3_error)?.is_some_and(|webhook| webhook.is_for(&path))
        {
            return Err(s3_error!(
                InvalidArgument,
                "there is no webhook {name} for this bucket: an administrator can add one with `gfs webhook add NAME URL --for {path}`"
            ));
        }
        let volumes = fs.volumes().await.map_err(to_s3_error)?;
        match volumes.iter().find(|volume| is_below(&volume.path, &path)) {
            Some(volume) => Err(s3_error!(
                NotImplemented,
                "notifications are not supported for a bucket with a volume inside, and {} is a metadata volume",
                volume.path
            )),
            None => Ok(()),
        }
    }

    async fn open_queues(&self, bucket: EntryId, wanted: &Notifications) -> S3Result<()> {
        let queues = WebhookQueues(self.store.own_fs().clone());
        for name in wanted.webhooks() {
            queues.open(bucket, &name).await.map_err(|error| {
                if error.kind() == ErrorKind::Unsupported {
                    s3_error!(
                        NotImplemented,
                        "this cluster can't send notifications until it is upgraded: {error}"
                    )
                } else if error.kind() == ErrorKind::InvalidInput {
                    s3_error!(InvalidArgument, "{error}")
                } else {
                    to_s3_error(error)
                }
            })?;
        }
        Ok(())
    }
}
