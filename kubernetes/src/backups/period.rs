//! Tells the cluster how often a backup is due, so that a late one fails a health check, and raises an alert.

use std::time::Duration;

use crate::error::Result;
use crate::topic::{Context, Topic};

#[derive(Default)]
pub(crate) struct BackupPeriod {
    /// What this leader has set last. No command shows the cluster's setting.
    set: Option<String>,
}

impl Topic for BackupPeriod {
    const NAME: &'static str = "BackupPeriod";
    const PERIOD: Duration = Duration::from_secs(20);

    async fn tick(&mut self, context: &Context) -> Result<()> {
        let wanted: String = context.wanted().await?.value("backupPeriod")?;
        // Without the chart's backups, the setting is the operator's.
        if !wanted.is_empty() && self.set.as_ref() != Some(&wanted) {
            context.gfs.run(&["cluster", "set", "--backup-every", &wanted]).await?;
        }
        self.set = Some(wanted);
        Ok(())
    }
}
