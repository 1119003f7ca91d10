//! Appends across the border of a chunk while the cluster has a version below 21, or a chunkserver an earlier release. One client at
//! a time writes there, under a lock file. Such an append is two writes, so a reader can see half of it.

use std::time::Duration;

use bytes::Bytes;
use gfs_transport::outcome::mark_in_doubt;
use gfs_types::id::EntryId;
use gfs_types::limits::BORDER_LOCK_LIFE;
use gfs_types::time::Moment;
use gfs_types::{Error, Result};

use crate::file::open_file::OpenFile;
use crate::file::unpadded_append::Appending;
use crate::values::address::At;
use crate::values::changes::{Condition, New, RemoveOptions};
use crate::values::unfinished_names::unfinished_name;

/// How long a client may take to write across a chunk border before it gives up.
const CROSSING_MS_MAX: u64 = 10_000;
const _: () = assert!(2 * CROSSING_MS_MAX <= 1000 * BORDER_LOCK_LIFE.as_secs());

/// The right to write across a chunk border: a lock file in the cluster, which one client at a time can create.
struct BorderLock {
    at: At,
    id: EntryId,
}

impl OpenFile {
    /// Writes a record at the end of the file if that is still at `offset`.
    pub(super) async fn try_append_under_lock(
        &self,
        offset: u64,
        append: &mut Appending,
    ) -> Result<Option<u64>> {
        let crossing = async {
            let length = self.len().await?;
            if length != offset {
                return Ok(None);
            }
            append.written_under_lock = Some(length);
            self.write_at(length, append.data.clone()).await?;
            Ok(Some(length))
        };
        self.with_border_lock(crossing).await
    }
    /// Checks the outcome of an earlier, unanswered write across a chunk border, and completes it if it is partial.
    /// Returns its offset, or `None` if it did not happen.
    pub(super) async fn resume_border_write(&self, append: &mut Appending) -> Result<Option<u64>> {
        let Some(offset) = append.written_under_lock else { return Ok(None) };
        let data = append.data.clone();
        let size = append.data.len() as u64;
        let crossing = async {
            let length = self.len().await?;
            let present = if length > offset { self.read_at(offset, size).await? } else { Bytes::new() };
            if present == data {
                return Ok(Some(offset));
            }
            // Complete the write only if the file ends with a prefix of our data: other bytes there are another
            // client's.
            let is_ours = length >= offset && length - offset < size && data.starts_with(&present);
            if is_ours {
                self.write_at(offset, data).await?;
            }
            Ok(is_ours.then_some(offset))
        };
        let found = self.with_border_lock(crossing).await?;
        append.written_under_lock = found;
        Ok(found)
    }
    /// Runs a call while no other client writes across a chunk border of this file.
    async fn with_border_lock<T: Send>(&self, crossing: impl Future<Output = Result<T>> + Send) -> Result<T> {
        let turn = self.take_border_lock().await?;
        // Boxed to keep the callers' futures small.
        let crossed = tokio::time::timeout(Duration::from_millis(CROSSING_MS_MAX), Box::pin(crossing)).await;
        let mine = RemoveOptions::new().forever().only_if(Condition::is(turn.id));
        if let Err(error) = self.core.masters.remove(&turn.at, mine).await {
            tracing::debug!(path = %turn.at, %error, "can't remove the lock: appends wait until it expires");
        }
        crossed.unwrap_or_else(|_| {
            mark_in_doubt();
            let last = format!(
                "the write of a record that spans two chunks of file {} did not finish in time",
                self.id()
            );
            Err(Error::DeadlineExceeded { waited_ms: CROSSING_MS_MAX, last })
        })
    }

    /// Creates the file's lock file. Waits while another client has it, and breaks the lock after [`BORDER_LOCK_LIFE`].
    async fn take_border_lock(&self) -> Result<BorderLock> {
        let (name, group) = (unfinished_name(self.id().raw()), self.core.group);
        // Guard border_lock_in_volume: a volume takes no names in the root.
        let at = match group.is_root() {
            true => At::from(format!("/{name}")),
            false => At::from((group.top_directory(), name.as_str())),
        };
        let mut backoff = self.core.backoff();
        let mut holder: Option<(EntryId, Moment)> = None;
        loop {
            let taken = match self.core.masters.make_entry(at.clone(), New::file()).await {
                Ok(made) => return Ok(BorderLock { at, id: made.id }),
                Err(taken @ Error::AlreadyExists { .. }) => taken,
                Err(error) => return Err(error),
            };
            let now = self.core.now();
            match self.core.masters.attributes(&at).await {
                Ok(other) => {
                    let since = holder.filter(|(id, _)| *id == other.id).map_or(now, |(_, since)| since);
                    holder = Some((other.id, since));
                    if now.since(since) >= BORDER_LOCK_LIFE {
                        let old = RemoveOptions::new().forever().only_if(Condition::is(other.id));
                        match self.core.masters.remove(&at, old).await {
                            Ok(()) | Err(Error::NotFound { .. } | Error::Changed { .. }) => continue,
                            Err(error) => return Err(error),
                        }
                    }
                }
                Err(Error::NotFound { .. }) => continue,
                Err(error) => return Err(error),
            }
            backoff.pause(&taken).await?;
        }
    }
}
