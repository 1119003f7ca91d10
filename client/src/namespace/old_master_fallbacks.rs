//! The fallbacks for masters without the service `Files`. Each gets the error of the newer call as `refused`, and returns
//! it if the service `Master` can't do the job.

use std::time::Duration;

use gfs_types::id::EntryId;
use gfs_types::{Error, Result, pb};

use crate::state::master_group::MasterGroup;
use crate::values::address::{At, parse_path};
use crate::values::attributes::{Attributes, Kind, LookupReply};
use crate::values::changes::{Changes, MoveOptions, New, RemoveOptions};

impl MasterGroup {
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
        Ok(LookupReply { attributes: entry.into(), chunks: Vec::new(), details: Default::default(), rev })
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
        timeout: Duration,
        refused: Error,
    ) -> Result<()> {
        let is_plain = options == RemoveOptions { recursive: options.recursive, ..RemoveOptions::new() };
        let path = at.full_path().filter(|_| is_plain).ok_or(refused)?;
        self.delete_entry(path, options.recursive, timeout).await
    }

    /// Removes an unfinished file for good: deletes it, then removes it from the trash. If the second step
    /// fails, the file stays in the trash until it expires.
    pub(crate) async fn remove_forever_on_old_masters(
        &self,
        at: &At,
        id: Option<EntryId>,
        timeout: Duration,
        refused: Error,
    ) -> Result<()> {
        self.delete_entry(at.full_path().ok_or(refused)?, false, timeout).await?;
        if let Some(id) = id
            && let Err(error) = self.remove_from_trash(id, timeout).await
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
