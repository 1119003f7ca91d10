//! Checks that no replica or shard disappears while its own group counts on it, as it would after an order of another group.

use std::collections::{BTreeMap, BTreeSet};

use gfs_chunkserver::store::Store;
use gfs_master::raft::ReadView;
use gfs_master::state::lookup::read;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::volume::Group;

use crate::hosts::{Role, Servers};

/// The replicas of each chunkserver at the last look.
#[derive(Default)]
pub(crate) struct KeptReplicas {
    seen: BTreeMap<String, Seen>,
    /// Replicas that are gone, until the state of their group can say whether that is right.
    gone: Vec<(ServerId, String, ChunkHandle)>,
    /// How many replicas were rightly deleted, by group.
    pub(crate) deleted: BTreeMap<Group, u64>,
}

struct Seen {
    /// A crash may take replicas that were not synced, so each start is looked at alone.
    life: u64,
    handles: BTreeSet<ChunkHandle>,
}

fn handles_in(store: &Store) -> BTreeSet<ChunkHandle> {
    store.list().into_iter().map(|replica| replica.handle).collect()
}

impl KeptReplicas {
    /// Notes what each server has at its start, before any master hears of it.
    pub(crate) fn note_starts(&mut self, servers: &Servers) {
        for server in servers.of(Role::Chunkserver) {
            let life = server.life();
            if let Some(store) = &*server.store.borrow()
                && self.seen.get(&server.name).is_none_or(|seen| seen.life != life)
            {
                self.seen.insert(server.name.clone(), Seen { life, handles: handles_in(store) });
            }
        }
    }

    /// Returns the violations. `views` has the newest state that was ever applied, of each group that shows it now.
    pub(crate) fn check(&mut self, servers: &Servers, views: &BTreeMap<Group, ReadView>) -> Vec<String> {
        for server in servers.of(Role::Chunkserver) {
            let store = server.store.borrow();
            let (Some(store), Some(seen)) = (&*store, self.seen.get_mut(&server.name)) else { continue };
            let before = std::mem::replace(&mut seen.handles, handles_in(store));
            let Some((_, id)) = store.identity().registered else { continue };
            if store.failed_disk_count() == 0 && !server.files.is_dead() {
                self.gone.extend(
                    before.difference(&seen.handles).map(|handle| (id, server.name.clone(), *handle)),
                );
            }
        }
        let mut violations = Vec::new();
        self.gone.retain(|(id, name, handle)| {
            let group = Group::of_id(handle.raw());
            let Some(view) = views.get(&group) else { return true };
            // The server may have got the chunk again since.
            let is_back = self.seen.get(name).is_some_and(|seen| seen.handles.contains(handle));
            let is_named = read::chunk(view, handle.chunk()).is_ok_and(|chunk| {
                match (chunk.coded(), handle.shard_index()) {
                    (Some(coded), Some(index)) => coded.names(index, *id),
                    (None, None) => chunk.members.contains(id),
                    (Some(_), None) | (None, Some(_)) => false,
                }
            });
            if !is_back && is_named {
                violations
                    .push(format!("{name} has deleted its replica of {handle}, which {group} counts on"));
            } else {
                *self.deleted.entry(group).or_default() += 1;
            }
            false
        });
        violations
    }
}
