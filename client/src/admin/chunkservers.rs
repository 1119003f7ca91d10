//! Calls for operators of chunkservers: draining, maintenance, and checking whether servers can be stopped.

use std::time::Duration;

use gfs_transport::leader::Master;
use gfs_types::id::{EntryId, ServerId};
use gfs_types::time::to_millis;
use gfs_types::{Error, Result, pb};

use crate::state::master_group::MasterGroup;
use crate::state::session::Answer;

/// A chunkserver in the cluster's list.
#[derive(Clone, PartialEq, Debug, Default)]
#[non_exhaustive]
pub struct ListedServer {
    /// The state of the chunkserver as the leader knows it.
    pub status: pb::ServerStatus,
    /// Release and commit, if they are known.
    pub release: Option<String>,
    /// How far the drain is, if the chunkserver is being drained.
    pub drain: Option<Drain>,
    /// How much longer the maintenance lasts, if the chunkserver is in maintenance.
    pub maintenance: Option<Duration>,
    /// How long the chunkserver may be silent before its replicas are replaced.
    pub lost_after: Duration,
    /// What the drain waits for, if no other chunkserver can take the chunks that are left.
    pub drain_waits_for: Option<String>,
}

/// How far the drain of a chunkserver is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Drain {
    /// Number of chunks that still need a replica on the chunkserver; `None` while the leader counts them.
    pub chunks_left: Option<u64>,
}

impl Drain {
    /// Whether the chunkserver can be removed without losing a needed replica.
    pub fn is_safe_to_remove(&self) -> bool {
        self.chunks_left == Some(0)
    }
}

/// What would happen if some chunkservers were stopped.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct StopCheck {
    /// Number of chunks that could no longer be read without these chunkservers.
    pub unreadable: u64,
    /// Number of chunks that could still be read, but would have too few replicas.
    pub below: u64,
    /// The affected files. Files with unreadable chunks come first. Only the first thousand are named.
    pub files: Vec<AffectedFile>,
    /// Whether more files are affected than `files` names.
    pub more: bool,
}

/// A file that would have too few replicas if some chunkservers were stopped.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct AffectedFile {
    /// The file's id.
    pub id: EntryId,
    /// One of the file's paths; `None` if it is in the trash.
    pub path: Option<String>,
    /// Number of the file's chunks that could no longer be read without these chunkservers.
    pub unreadable: u32,
    /// Number of the file's chunks that could still be read, but would have too few replicas.
    pub below: u32,
}

/// How several chunkservers are stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    Together,
    OneAtATime,
}

impl StopCheck {
    /// Maximum number of files that are named.
    pub(crate) const FILES_MAX: usize = 1000;

    /// Adds the result for other chunks, which may belong to the same files.
    pub(crate) fn add(&mut self, other: Self) {
        self.unreadable += other.unreadable;
        self.below += other.below;
        for file in other.files {
            match self.files.iter_mut().find(|known| known.id == file.id) {
                Some(known) => {
                    (known.unreadable, known.below) = (
                        known.unreadable.saturating_add(file.unreadable),
                        known.below.saturating_add(file.below),
                    )
                }
                None => self.files.push(file),
            }
        }
        self.files.sort_by(|one, other| {
            (one.unreadable == 0, &one.path).cmp(&(other.unreadable == 0, &other.path))
        });
        self.more |= other.more || self.files.len() > Self::FILES_MAX;
        self.files.truncate(Self::FILES_MAX);
    }

    /// Whether all files would keep the replicas that they need.
    pub fn is_ok(&self) -> bool {
        self.unreadable == 0 && self.below == 0
    }
}

impl MasterGroup {
    requests! { change_setting:
        drain_server(server: ServerId, cancel: bool) -> () =
            servers.drain(pb::DrainRequest { server: server.raw(), cancel });
        maintain_server(server: ServerId, duration: Duration) -> () =
            servers.maintain(pb::MaintainRequest { server: server.raw(), duration_ms: to_millis(duration) });
        set_lost_after(time: Duration) -> () =
            servers.set_lost_after(pb::SetLostAfterRequest { lost_after_ms: to_millis(time) });
        set_repair_rate(bytes_per_second: u64) -> () =
            servers.set_repair_rate(pb::SetRepairRateRequest { bytes_per_second });
    }

    /// Asks the leader to change a setting. Repeating such a request does no harm, so it needs no request id.
    pub(super) async fn change_setting<F: Answer<pb::RevReply>>(
        &self,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> Result<()> {
        self.observe_rev(self.ask_upgraded_leader(call).await?.rev);
        Ok(())
    }

    #[gfs_transport::boxed]
    pub(crate) async fn list_servers(&self) -> Result<Vec<ListedServer>> {
        let reply = self.ask_upgraded_leader(rpc!(servers.list(pb::ListServersRequest {}))).await?;
        self.observe_rev(reply.rev);
        let listed = |server: pb::ListedServer| {
            let status = server.status.ok_or_else(|| {
                Error::internal("a master's answer lacks the status of the requested chunkserver")
            })?;
            let release = Some(server.release).filter(|release| !release.is_empty());
            let drain = server.drains.then_some(Drain { chunks_left: server.chunks_left });
            let maintenance = server.maintenance_ms.map(Duration::from_millis);
            let lost_after = Duration::from_millis(server.lost_after_ms);
            let drain_waits_for = Some(server.drain_waits_for).filter(|awaited| !awaited.is_empty());
            Ok(ListedServer { status, release, drain, maintenance, lost_after, drain_waits_for })
        };
        reply.servers.into_iter().map(listed).collect()
    }

    #[gfs_transport::boxed]
    pub(crate) async fn check_stop(
        &self,
        servers: &[ServerId],
        enough: Option<u32>,
        stop: Stop,
    ) -> Result<StopCheck> {
        let servers: Vec<u64> = servers.iter().map(|server| server.raw()).collect();
        let (mut all, mut next) = (StopCheck::default(), Some(0));
        while let Some(from) = next {
            let request = pb::CheckStopRequest {
                servers: servers.clone(),
                enough: enough.unwrap_or(0),
                from: Some(from),
                one_at_a_time: stop == Stop::OneAtATime,
            };
            let reply = self.ask_upgraded_leader(rpc!(servers.check_stop(request))).await?;
            self.observe_rev(reply.rev);
            let file = |file: pb::AffectedFile| AffectedFile {
                id: EntryId::from_raw(file.id),
                path: Some(file.path).filter(|path| !path.is_empty()),
                unreadable: file.unreadable,
                below: file.below,
            };
            let files = reply.files.into_iter().map(file).collect();
            all.add(StopCheck { unreadable: reply.unreadable, below: reply.below, files, more: reply.more });
            next = reply.next;
        }
        Ok(all)
    }
}
