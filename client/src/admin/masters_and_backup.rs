//! Calls for operators: change the group of masters, and back up its metadata.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gfs_transport::retry::Backoff;
use gfs_types::id::MasterId;
use gfs_types::pb::{self, BackupPart, MasterMember};
use gfs_types::{Error, Result, Retry};
use tonic::Streaming;

use crate::state::core::Core;
use crate::state::master_group::MasterGroup;

/// A stream with a backup of the metadata: the bytes of a file that `gfs restore` reads.
#[derive(Debug)]
pub struct Backup {
    core: Arc<Core>,
    parts: Streaming<BackupPart>,
    /// When to give up after a failure; `None` before the first one.
    deadline: Option<Backoff>,
    has_begun: bool,
    is_complete: bool,
}

impl Backup {
    /// The next bytes; `None` when the backup is complete.
    ///
    /// # Errors
    /// Errors of the master. The bytes so far can't be used: start another backup. Before the first bytes are returned,
    /// the call retries by itself, also with a new leader.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        while !self.is_complete {
            match self.next_part().await {
                // A part without bytes is a keepalive, or marks the end.
                Ok(part) if part.data.is_empty() => self.is_complete = part.last,
                Ok(part) => {
                    (self.has_begun, self.is_complete) = (true, part.last);
                    return Ok(Some(part.data));
                }
                Err(error) if self.has_begun || error.retry() == Retry::Never => return Err(error),
                Err(error) => {
                    let deadline = self.deadline.get_or_insert_with(|| self.core.backoff());
                    deadline.pause(&error).await?;
                    self.parts = self.core.masters.open_backup_stream(deadline.remaining()).await?;
                }
            }
        }
        Ok(None)
    }

    async fn next_part(&mut self) -> Result<BackupPart> {
        let part = tokio::time::timeout(self.core.timeout(), self.parts.message()).await;
        let part =
            part.map_err(|_| Error::unavailable("the master stopped responding during the backup"))??;
        part.ok_or_else(|| Error::unavailable("the master ended the backup before it was complete"))
    }
}

impl MasterGroup {
    requests! { ask_upgraded_leader:
        promote_master(master: MasterId) -> Vec<MasterMember> =
            masters.promote(pb::PromoteMasterRequest { master: master.raw() }).members;
        remove_master(master: MasterId) -> Vec<MasterMember> =
            masters.remove(pb::RemoveMasterRequest { master: master.raw() }).members;
    }

    #[gfs_transport::boxed]
    pub(crate) async fn transfer_leader(&self, master: Option<MasterId>) -> Result<String> {
        let master = match master {
            Some(master) => master.raw(),
            // Choose the master once, before the call: all repeats of the call must name the same master.
            None => self.choose_next_leader().await?,
        };
        let request = pb::TransferLeaderRequest { master };
        Ok(self.ask_upgraded_leader(rpc!(masters.transfer_leader(request))).await?.leader)
    }

    async fn choose_next_leader(&self) -> Result<u64> {
        let status = self.cluster_status().await?;
        let others = status.masters.iter().filter(|master| master.voter && master.address != status.leader);
        let nearest = others.filter_map(|master| Some((master.lag?, master.id))).min();
        let (_, id) = nearest.ok_or_else(|| {
            Error::bad_argument(
                "can't hand over leadership: no other voting master is responding; see `gfs master list`",
            )
        })?;
        Ok(id)
    }

    #[gfs_transport::boxed]
    async fn open_backup_stream(&self, timeout: Duration) -> Result<Streaming<BackupPart>> {
        self.ask_upgraded_leader_within(timeout, rpc!(masters.backup(pb::BackupRequest {}))).await
    }
}

impl Core {
    pub(crate) async fn backup(self: &Arc<Self>) -> Result<Backup> {
        let parts = self.masters.open_backup_stream(self.timeout()).await?;
        Ok(Backup { core: self.clone(), parts, deadline: None, has_begun: false, is_complete: false })
    }
}
