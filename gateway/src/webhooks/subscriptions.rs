//! Keeps a bucket's queues at the masters in line with its rules: it has one for each webhook that a rule names.

use std::collections::BTreeSet;

use gfs_client::fs::{EntryId, Gfs, WebhookQueues};

use crate::error::if_present;
use crate::settings::{self, Settings, SettingsError};
use crate::webhooks::registry::file_of;

async fn named_webhooks(fs: &Gfs, bucket: EntryId) -> Result<BTreeSet<String>, SettingsError> {
    Ok(settings::read(fs, bucket).await?.notifications.unwrap_or_default().webhooks())
}

/// Call this after the rules have changed. `former` has the webhooks that may have a queue.
pub(crate) async fn align_queues(
    fs: &Gfs,
    bucket: EntryId,
    former: &BTreeSet<String>,
) -> Result<(), SettingsError> {
    let queues = WebhookQueues(fs.clone());
    for webhook in former.difference(&named_webhooks(fs, bucket).await?) {
        queues.close(bucket, webhook).await?;
    }
    // Read again: another gateway may have stored a rule for a queue that was just closed.
    for webhook in named_webhooks(fs, bucket).await? {
        if_present(queues.open(bucket, &webhook).await)?;
    }
    Ok(())
}

/// Removes a webhook, the rules that name it, and its waiting events.
pub async fn remove(fs: &Gfs, name: &str) -> Result<(), SettingsError> {
    let file = file_of(name).map_err(gfs_client::fs::Error::from)?;
    let queues = WebhookQueues(fs.clone());
    for queue in queues.all().await?.into_iter().filter(|queue| queue.webhook == name) {
        let bucket = EntryId::from_raw(queue.directory);
        let drop_rules = |settings: &mut Settings| {
            let mut notifications = settings.notifications.take().unwrap_or_default();
            notifications.rules.retain(|rule| rule.webhook != name);
            settings.notifications = Some(notifications).filter(|kept| !kept.rules.is_empty());
            Ok::<_, SettingsError>(())
        };
        settings::change(fs, bucket, drop_rules).await?;
        queues.close(bucket, name).await?;
    }
    Ok(fs.remove(file).only_file().forever().await?)
}
