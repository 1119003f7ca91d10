//! Requests to skip an event that a receiver refuses. Only the sender of a queue moves its cursor, so an administrator
//! leaves the request in an extended attribute of the webhook's file.

use gfs_client::fs::{Changes, Gfs, Result, WebhookQueues};
use gfs_proto::pb::EventQueue;
use serde::{Deserialize, Serialize};

use crate::error::if_present;
use crate::mapping::stored_metadata::encode_record;
use crate::webhooks::registry::file_of;

/// A list with at most one request for each bucket.
const RECORD: &str = "trusted.gfs.key.webhook.skips";

/// Holds only while the cursor of the bucket's queue is at this position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Skip {
    directory: u64,
    number: u64,
    change: u64,
    /// Tells requests at one position apart: a moved tree gives many messages there.
    repeat: u64,
}

impl Skip {
    fn new(queue: &EventQueue, repeat: u64) -> Self {
        let first = queue.first.unwrap_or_default();
        Self { directory: queue.directory, number: first.number, change: first.change, repeat }
    }
    fn is_for(self, queue: &EventQueue) -> bool {
        self == Self::new(queue, self.repeat)
    }
}

/// A record that can't be decoded skips nothing.
async fn read_all(fs: &Gfs, webhook: &str) -> Result<Vec<Skip>> {
    let stored = if_present(fs.extended_value(file_of(webhook)?, RECORD).await)?.flatten();
    Ok(stored.and_then(|stored| serde_json::from_slice(&stored).ok()).unwrap_or_default())
}

pub(super) async fn find(fs: &Gfs, queue: &EventQueue) -> Result<Option<Skip>> {
    Ok(read_all(fs, &queue.webhook).await?.into_iter().find(|skip| skip.is_for(queue)))
}

/// Tells the sender of a queue to drop the message at which it fails.
pub async fn skip_failing_event(fs: &Gfs, queue: &EventQueue) -> Result<()> {
    let mut others = WebhookQueues(fs.clone()).all().await?;
    others.retain(|other| other.webhook == queue.webhook && other.directory != queue.directory);
    let mut skips = read_all(fs, &queue.webhook).await?;
    let repeat = skips.iter().find(|skip| skip.is_for(queue)).map_or(0, |skip| skip.repeat.wrapping_add(1));
    skips.retain(|skip| others.iter().any(|other| skip.is_for(other)));
    skips.push(Skip::new(queue, repeat));
    let changes = Changes::new().extended(RECORD, encode_record(&skips));
    fs.change(file_of(&queue.webhook)?, changes).await.map(drop)
}

#[cfg(test)]
mod tests {
    use gfs_proto::pb::EventPosition;

    use super::*;

    #[test]
    fn skip_keeps_its_format_and_holds_at_one_position() {
        let queue = |directory, number| EventQueue {
            directory,
            first: Some(EventPosition { number, change: 9 }),
            ..EventQueue::default()
        };
        let skip = Skip::new(&queue(7, 3), 1);
        assert_eq!(encode_record(&[skip]), r#"[{"directory":7,"number":3,"change":9,"repeat":1}]"#);
        assert!(skip.is_for(&queue(7, 3)) && !skip.is_for(&queue(7, 4)) && !skip.is_for(&queue(8, 3)));
    }
}
