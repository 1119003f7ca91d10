//! Gives a small file the attributes of the file that it replaces, which saves its client two lookups. Clients handle all
//! other cases by the same rules (`client/src/transfer/replace_plan.rs`).

use gfs_proto::id::EntryId;
use gfs_proto::pb;
use gfs_raft::ReadView;
use gfs_state::lookup::{path_walk, read};
use gfs_state::metadata::extended_attributes::{S3_CONTENT_ATTRIBUTES, read_visible};
use gfs_state::schema::command::UNDO_LEVEL;
use gfs_state::{Address, Changes};

use super::FileService;
use crate::service::messages::refusal::Refusal;

impl FileService {
    /// Completes `changes` from the file at this address, and returns its id. `None` if the caller sees no regular file
    /// there, or if that has another number of replicas than the draft.
    pub(super) async fn inherit_attributes(
        &self,
        at: &Address,
        draft_replicas: usize,
        changes: &mut Changes,
    ) -> Result<Option<EntryId>, Refusal> {
        // Most names are new. If this state is outdated, the command finds the name taken.
        if path_walk::look_up(&self.context.caller_view(), at).is_err() {
            return Ok(None);
        }
        let inherit = |view: &ReadView| Ok(inherit_in(view, at, draft_replicas, changes));
        Ok(self.context.read_state(Some(pb::Freshness::default()), inherit).await?.0)
    }
}

fn inherit_in(
    view: &ReadView,
    at: &Address,
    draft_replicas: usize,
    changes: &mut Changes,
) -> Option<EntryId> {
    let old = path_walk::look_up(view, at).ok().filter(|old| old.is_file() && old.more.change != 0)?;
    let replication = changes.replication.unwrap_or(old.replication);
    // An empty file has no draft.
    if draft_replicas > 0 && draft_replicas != replication as usize {
        return None;
    }
    let mut extended = read_visible(view, at, "").ok()?;
    let is_set = |name: &String| changes.extended.iter().any(|(own, _)| own == name);
    extended.retain(|(name, _)| !S3_CONTENT_ATTRIBUTES.contains(&name.as_str()) && !is_set(name));
    changes.extended.extend(extended);
    changes.replication = Some(replication);
    if read::cluster_level(view).ok()? >= UNDO_LEVEL {
        changes.inherits_mode = changes.mode.is_none();
        changes.inherits_owner = changes.owner.is_none();
        changes.inherits_group = changes.group.is_none();
    }
    changes.mode = changes.mode.or(Some(old.mode()));
    changes.owner = changes.owner.or(old.more.owner);
    changes.group = changes.group.or(old.more.group);
    changes.trash_ms = changes.trash_ms.or(old.more.trash_ms);
    Some(old.id)
}
