//! Finds orphans (docs/develop/decisions/0026): replicas whose chunk or version the masters never gave out, because
//! their state was restored from an older copy.

use std::collections::BTreeSet;
use std::collections::btree_set::Range;

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::time::Moment;
use gfs_state::lookup::read;
use gfs_state::{Chunk, Rejected, View};

use super::server_table::ServerTable;
use super::{Cluster, ReportedReplica, Server, stored_handle};

/// Maximum number of denied chunks whose rows are read while the soft state is locked.
const PAGE_CHUNKS: usize = 1000;

#[derive(Default)]
pub(crate) struct OrphanPage {
    /// Each orphan with the servers that hold a replica or a shard.
    pub(crate) orphans: Vec<(ChunkHandle, Vec<ServerId>)>,
    /// Where the next page begins; `None` after the last one.
    pub(crate) next: Option<ChunkHandle>,
}

/// Like [`Cluster::version_newer_than_state`], for a caller that has already looked up all replicas of the chunk.
pub(super) fn newest_beyond(chunk: &Chunk, replicas: impl Iterator<Item = ReportedReplica>) -> ChunkVersion {
    let whole = replicas.filter(|replica| replica.version > chunk.version && replica.has_content());
    whole.map(|replica| replica.version).max().unwrap_or_default()
}

impl ServerTable {
    /// The denied pieces of all servers from a chunk on, in runs that are in the order of chunks.
    fn denied_runs(&self, from: ChunkHandle) -> impl Iterator<Item = (&Server, Range<'_, ChunkHandle>)> {
        self.values().flat_map(move |server| {
            server.replicas.ranges_from(from).map(move |range| (server, server.denied.range(range)))
        })
    }

    /// The denied chunk that follows the first [`PAGE_CHUNKS`] of all servers.
    fn end_of_denied_page(&self, from: ChunkHandle) -> Option<ChunkHandle> {
        let mut lowest = BTreeSet::<ChunkHandle>::new();
        for (_, run) in self.denied_runs(from) {
            for handle in run.map(|stored| stored.chunk()) {
                if lowest.len() > PAGE_CHUNKS && lowest.last().is_some_and(|last| handle >= *last) {
                    break;
                }
                lowest.insert(handle);
                if lowest.len() > PAGE_CHUNKS + 1 {
                    lowest.pop_last();
                }
            }
        }
        lowest.into_iter().nth(PAGE_CHUNKS)
    }
}

impl Cluster {
    /// The highest version of a whole replica, if it is newer than the chunk's version in the state;
    /// otherwise [`ChunkVersion::NONE`]. Replicas are newer than the state if the masters lost their latest
    /// state. Older replicas may then lack acknowledged data.
    pub(super) fn version_newer_than_state(&self, chunk: &Chunk) -> ChunkVersion {
        newest_beyond(chunk, self.replicas_of(chunk).map(|(.., replica)| replica))
    }

    /// Whether a whole replica has a newer version than the masters know, as after their restore from a backup. The
    /// chunk then needs a grant. Until that grant, servers may refuse readers, who ask for the masters' older version.
    pub(crate) fn has_version_newer_than_state(&self, chunk: &Chunk) -> bool {
        self.version_newer_than_state(chunk) != ChunkVersion::NONE
    }

    /// The silent servers, if they may have all replicas of a chunk of the lost period. Restored masters wait for them: the file of
    /// such a chunk would be cut short, or have chunks of different times.
    pub(crate) fn awaited_by_restore(&self, view: &dyn View, now: Moment) -> Result<Vec<ServerId>, Rejected> {
        let rows = read::servers(view)?.into_iter().filter(|row| !row.is_forgotten());
        let silent: Vec<ServerId> =
            rows.map(|row| row.server).filter(|server| !self.servers.is_alive(*server, now)).collect();
        let lowest_goal = if self.scan.has_scanned_all { self.lowest_goal.lowest() } else { Some(1) };
        let fewest_replicas = lowest_goal.unwrap_or(u32::MAX).min(read::min_replicas(view)?);
        Ok(if lowest_goal.is_some() && silent.len() >= fewest_replicas as usize {
            silent
        } else {
            Vec::new()
        })
    }

    /// The orphans among the next denied chunks. An empty page need not be the last one.
    pub(crate) fn orphan_page(&self, view: &dyn View, from: ChunkHandle) -> Result<OrphanPage, Rejected> {
        // Without skipped handles, skipped versions make no orphans either.
        if read::skipped_ranges_after(view, ChunkHandle::default())?.is_empty() {
            return Ok(OrphanPage::default());
        }
        let next = self.servers.end_of_denied_page(from);
        let mut found = BTreeSet::new();
        for (server, run) in self.servers.denied_runs(from) {
            for handle in run.take_while(|it| next.is_none_or(|next| it.chunk() < next)) {
                let replica = server.replicas.get(*handle).map(|replica| replica.version);
                if read::may_be_orphaned(view, *handle, replica.unwrap_or_default())? {
                    found.insert(handle.chunk());
                }
            }
        }
        let holders = |handle: ChunkHandle| {
            let mut holders = Vec::new();
            let members = read::chunk(view, handle).map(|chunk| chunk.members).unwrap_or_default();
            for (id, _, replica) in self.replicas_with(handle, &members) {
                if read::may_be_orphaned(view, handle, replica.version)? {
                    holders.push(id);
                }
            }
            for shard in self.shards_of(handle, &members) {
                let stored = stored_handle(handle, Some(shard.index));
                if !holders.contains(&shard.server)
                    && read::may_be_orphaned(view, stored, shard.report.version)?
                {
                    holders.push(shard.server);
                }
            }
            Ok((handle, holders))
        };
        let orphans = found.into_iter().map(holders).collect::<Result<_, Rejected>>()?;
        Ok(OrphanPage { orphans, next })
    }
}
