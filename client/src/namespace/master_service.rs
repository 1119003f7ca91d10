//! Namespace calls of the service `Master`, which all releases have: the fallbacks for masters without the service
//! `Files`. Each fallback gets the error of the newer call as `refused`, and returns it if the old call can't do the
//! job.

use std::time::Duration;

use gfs_proto::id::EntryId;
use gfs_proto::leader::Master;
use gfs_proto::path::FilePath;
use gfs_proto::{Error, Result, pb};

use crate::state::core::Core;
use crate::state::session::Answer;
use crate::values::address::{At, parse_path};
use crate::values::attributes::{Attributes, Kind, LookupReply};
use crate::values::changes::{Changes, MoveOptions, New, RemoveOptions};
use crate::values::entry::Entry;

impl Core {
    /// Makes a change exactly once, and returns the entry that it has made.
    pub(crate) async fn change_and_get_entry<F: Answer<pb::EntryReply>>(
        &self,
        change: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> Result<Entry> {
        let reply = self.sessions.change_once(self.patience(), change).await?;
        self.observe_rev(reply.rev);
        Entry::parse(reply.entry)
    }

    pub(crate) async fn create_entry(&self, path: &str, replication: u32) -> Result<Entry> {
        let path = parse_path(path)?;
        let change = |mut master: Master, request| {
            let message = pb::CreateRequest { request: Some(request), path: path.to_string(), replication };
            async move { master.create(message).await }
        };
        self.change_and_get_entry(change).await
    }
    pub(crate) async fn make_directory(&self, path: &str, parents: bool) -> Result<Entry> {
        let path = parse_path(path)?;
        let change = |mut master: Master, request| {
            let message = pb::MkdirRequest { request: Some(request), path: path.to_string(), parents };
            async move { master.mkdir(message).await }
        };
        self.change_and_get_entry(change).await
    }
    pub(crate) async fn delete_entry(&self, path: &str, recursive: bool, patience: Duration) -> Result<()> {
        let path = parse_path(path)?;
        let change = |mut master: Master, request| {
            let message = pb::DeleteRequest { request: Some(request), path: path.to_string(), recursive };
            async move { master.delete(message).await }
        };
        self.change_and_observe(patience, change).await
    }
    pub(crate) async fn rename_entry(&self, source: &str, target: &str, replace: bool) -> Result<()> {
        let source = parse_path(source)?;
        let target = parse_path(target)?;
        let change = |mut master: Master, request| {
            let source = source.to_string();
            let target = target.to_string();
            let message = pb::RenameRequest { request: Some(request), source, target, replace };
            async move { master.rename(message).await }
        };
        self.change_and_observe(self.patience(), change).await
    }
    pub(crate) async fn list_page(
        &self,
        path: &FilePath,
        after: &str,
    ) -> Result<(Vec<Entry>, Option<String>)> {
        let freshness = self.freshness(self.options.max_staleness);
        let request = pb::ListRequest {
            path: path.to_string(),
            after: after.to_owned(),
            limit: 0,
            freshness: Some(freshness),
        };
        let ask = |mut master: Master| {
            let request = request.clone();
            async move { master.list(request).await }
        };
        let reply = self.ask_master_with_freshness(freshness, self.patience(), ask).await?;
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
    pub(crate) async fn snapshot(
        &self,
        source: &str,
        target: &str,
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<Entry> {
        let source = parse_path(source)?;
        let target = parse_path(target)?;
        let change = |mut master: Master, request| {
            let source = source.to_string();
            let target = target.to_string();
            let message = pb::SnapshotRequest { request: Some(request), source, target };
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
    pub(crate) async fn stat_entry(
        &self,
        path: String,
        id: u64,
        max_staleness: Duration,
    ) -> Result<(Entry, u64)> {
        let freshness = self.freshness(max_staleness);
        let request = pb::StatRequest { path, freshness: Some(freshness), id };
        let ask = |mut master: Master| {
            let request = request.clone();
            async move { master.stat(request).await }
        };
        let reply = self.ask_master_with_freshness(freshness, self.patience(), ask).await?;
        self.observe_rev(reply.rev);
        Ok((Entry::parse(reply.entry)?, reply.rev))
    }

    pub(crate) async fn look_up_on_old_masters(
        &self,
        at: &At,
        max_staleness: Duration,
        refused: Error,
    ) -> Result<LookupReply> {
        let (path, id) = match at.id() {
            Some(id) => (String::new(), id.raw()),
            None => (at.full_path().ok_or(refused)?.to_owned(), 0),
        };
        let (entry, rev) = self.stat_entry(path, id, max_staleness).await?;
        Ok(LookupReply { attributes: entry.into(), chunks: Vec::new(), passes: Default::default(), rev })
    }

    pub(crate) async fn list_on_old_masters(
        &self,
        directory: &At,
        after: &str,
        prefix: &str,
        refused: Error,
    ) -> Result<(Vec<Attributes>, Option<String>)> {
        // Names with one prefix are adjacent in the sorted listing: fetch only that range.
        let after = after.max(name_before_prefix(prefix));
        let (entries, next) =
            self.list_page(&parse_path(directory.full_path().ok_or(refused)?)?, after).await?;
        let next = next.filter(|last| last.as_str() < prefix || last.starts_with(prefix));
        let wanted = entries.into_iter().filter(|entry| entry.name.starts_with(prefix));
        Ok((wanted.map(Attributes::from).collect(), next))
    }

    pub(crate) async fn make_on_old_masters(&self, at: &At, new: &New, refused: Error) -> Result<Attributes> {
        let Some(path) = at.full_path() else { return Err(refused) };
        let replication = new.changes.0.replication;
        let is_plain = Changes(pb::Changes { replication: None, ..new.changes.0.clone() }).is_empty();
        if new.kind == Kind::File && is_plain {
            if let Some(directory) = at.directory()?.filter(|_| new.parents) {
                self.make_directory(&directory.to_string(), true).await?;
            }
            let id = self.create_entry(path, replication.unwrap_or(0)).await?.id;
            return Ok(self.look_up_on_old_masters(&id.into(), Duration::ZERO, refused).await?.attributes);
        }
        if new.kind == Kind::Directory && is_plain && replication.is_none() {
            return Ok(self.make_directory(path, new.parents).await?.into());
        }
        Err(refused)
    }

    pub(crate) async fn remove_on_old_masters(
        &self,
        at: &At,
        options: RemoveOptions,
        patience: Duration,
        refused: Error,
    ) -> Result<()> {
        let is_plain = options == RemoveOptions { recursive: options.recursive, ..RemoveOptions::new() };
        let path = at.full_path().filter(|_| is_plain).ok_or(refused)?;
        self.delete_entry(path, options.recursive, patience).await
    }

    pub(crate) async fn remove_from_trash(&self, id: EntryId, patience: Duration) -> Result<()> {
        let change = |mut master: Master, request| {
            let message = pb::ExpediteRequest { request: Some(request), id: id.raw() };
            async move { master.expedite(message).await }
        };
        self.change_and_observe(patience, change).await
    }

    /// Removes an unfinished file for good: deletes it, then removes it from the trash. If the second step
    /// fails, the file stays in the trash until it expires.
    pub(crate) async fn remove_forever_on_old_masters(
        &self,
        at: &At,
        id: Option<EntryId>,
        patience: Duration,
        refused: Error,
    ) -> Result<()> {
        self.delete_entry(at.full_path().ok_or(refused)?, false, patience).await?;
        if let Some(id) = id
            && let Err(error) = self.remove_from_trash(id, patience).await
        {
            tracing::debug!(path = %at, %id, %error, "unfinished file stays in the trash until it expires");
        }
        Ok(())
    }

    pub(crate) async fn rename_on_old_masters(
        &self,
        source: &At,
        target: &At,
        options: &MoveOptions,
        refused: Error,
    ) -> Result<()> {
        let is_plain = options.changes.is_empty() && options.condition.or(options.source_condition).is_none();
        let paths = source.full_path().zip(target.full_path());
        let (source, target) = paths.filter(|_| is_plain).ok_or(refused)?;
        self.rename_entry(source, target, options.replace).await
    }
}

/// A name that sorts before all names with this prefix.
fn name_before_prefix(prefix: &str) -> &str {
    let last = prefix.char_indices().next_back().map_or(0, |(at, _)| at);
    &prefix[..last]
}
