//! The namespace calls of the service `Master`, which all releases have: plain files and directories, and snapshots.

use std::time::Duration;

use gfs_transport::leader::Master;
use gfs_types::id::EntryId;
use gfs_types::path::FilePath;
use gfs_types::{Error, Result, pb};

use crate::state::master_group::MasterGroup;
use crate::state::session::Answer;
use crate::values::address::parse_path;
use crate::values::entry::Entry;

impl MasterGroup {
    /// Makes a change exactly once, and returns the entry that it has made.
    pub(crate) async fn change_and_get_entry<F: Answer<pb::EntryReply>>(
        &self,
        change: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> Result<Entry> {
        let reply = self.sessions.change_once(self.timeout(), change).await?;
        self.observe_rev(reply.rev);
        Entry::parse(reply.entry)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn create_entry(&self, path: &str, replication: u32) -> Result<Entry> {
        let path = parse_path(path)?;
        let request = pb::CreateRequest { request: None, path: path.to_string(), replication };
        self.change_and_get_entry(change_rpc!(create(request))).await
    }
    #[gfs_transport::boxed]
    pub(crate) async fn make_directory(&self, path: &str, parents: bool) -> Result<Entry> {
        let path = parse_path(path)?;
        let request = pb::MkdirRequest { request: None, path: path.to_string(), parents };
        self.change_and_get_entry(change_rpc!(mkdir(request))).await
    }
    #[gfs_transport::boxed]
    pub(crate) async fn delete_entry(&self, path: &str, recursive: bool, timeout: Duration) -> Result<()> {
        let path = parse_path(path)?;
        let request = pb::DeleteRequest { request: None, path: path.to_string(), recursive };
        self.change_and_observe(timeout, change_rpc!(delete(request))).await
    }
    #[gfs_transport::boxed]
    pub(crate) async fn rename_entry(&self, source: &str, target: &str, replace: bool) -> Result<()> {
        let (source, target) = (parse_path(source)?.to_string(), parse_path(target)?.to_string());
        let request = pb::RenameRequest { request: None, source, target, replace };
        self.change_and_observe(self.timeout(), change_rpc!(rename(request))).await
    }
    #[gfs_transport::boxed]
    pub(crate) async fn list_page(
        &self,
        path: &FilePath,
        after: &str,
    ) -> Result<(Vec<Entry>, Option<String>)> {
        let freshness = self.freshness(self.max_staleness());
        let request = pb::ListRequest {
            path: path.to_string(),
            after: after.to_owned(),
            limit: 0,
            freshness: Some(freshness),
        };
        let reply = self.ask_master_with_freshness(freshness, self.timeout(), rpc!(list(request))).await?;
        self.observe_rev(reply.rev);
        let entries = reply.entries.into_iter().map(|entry| Entry::parse(Some(entry)));
        let entries: Vec<Entry> = entries.collect::<Result<_>>()?;
        // End the listing if a page does not advance: the same page would be requested for ever.
        let next = entries.last().filter(|last| reply.more && last.name.as_str() > after);
        let next = next.map(|last| last.name.clone());
        Ok((entries, next))
    }

    /// Copies a file or a tree (GFS §3.4). While a large one is copied, calls `progress` with the number of names and
    /// chunks that are done. The masters complete it even if this call gives up.
    #[gfs_transport::boxed]
    pub(crate) async fn snapshot(
        &self,
        source: &str,
        target: &str,
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<Entry> {
        let (source, target) = (parse_path(source)?.to_string(), parse_path(target)?.to_string());
        let change = |mut master: Master, id| {
            let message =
                pb::SnapshotRequest { request: Some(id), source: source.clone(), target: target.clone() };
            async move {
                let answer = master.snapshot(message).await;
                if let Err(Error::SnapshotRuns { copied, .. }) =
                    answer.as_ref().map_err(|it| it.clone().into())
                {
                    progress(copied);
                }
                answer
            }
        };
        self.change_and_get_entry(change).await
    }
    /// Looks up an entry by `path`, or by `id` if `path` is empty. Also returns the log index of the answer.
    #[gfs_transport::boxed]
    pub(crate) async fn stat_entry(
        &self,
        path: String,
        id: u64,
        max_staleness: Duration,
    ) -> Result<(Entry, u64)> {
        let freshness = self.freshness(max_staleness);
        let request = pb::StatRequest { path, freshness: Some(freshness), id };
        let reply = self.ask_master_with_freshness(freshness, self.timeout(), rpc!(stat(request))).await?;
        self.observe_rev(reply.rev);
        Ok((Entry::parse(reply.entry)?, reply.rev))
    }

    #[gfs_transport::boxed]
    pub(crate) async fn remove_from_trash(&self, id: EntryId, timeout: Duration) -> Result<()> {
        let request = pb::ExpediteRequest { request: None, id: id.raw() };
        self.change_and_observe(timeout, change_rpc!(expedite(request))).await
    }
}
