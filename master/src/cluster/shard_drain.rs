//! What is special about draining shards: the racks that a chunk needs, and chunks that can't be decoded in full.

use std::collections::BTreeMap;

use gfs_plan::margin::Spread;
use gfs_proto::coding::Code;
use gfs_proto::id::{ChunkHandle, EntryId, ServerId};
use gfs_proto::text::count_of;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use gfs_state::lookup::coding_rules::CodingRules;
use gfs_state::lookup::read;
use gfs_state::{Chunk, Rejected, View};

use super::{Cluster, ReportedShard, Server};

/// Maximum number of files whose settings are read before a drain.
const FILES_MAX: usize = 10_000;

/// Finds files whose shards would survive fewer lost racks after a drain.
pub(crate) struct RackCheck {
    server: ServerId,
    capacity_after: Spread,
    /// How many lost racks each code can survive with that capacity.
    survived_after: BTreeMap<Code, u32>,
    /// How many lost racks each of these files would still survive.
    weakened: BTreeMap<EntryId, u32>,
}

impl RackCheck {
    pub(crate) fn new(cluster: &Cluster, server: ServerId, now: Moment) -> Self {
        let mut racks = BTreeMap::<&str, usize>::new();
        for (id, other) in cluster.servers.iter() {
            let is_present = other.is_alive(now) || cluster.plans.maintained().contains(id);
            if is_present && *id != server && !cluster.plans.is_draining(*id) && !other.has_only_bad_disks() {
                *racks.entry(&other.rack).or_default() += 1;
            }
        }
        Self {
            server,
            capacity_after: Spread::capacity(racks.into_values().collect()),
            survived_after: BTreeMap::new(),
            weakened: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, cluster: &Cluster, chunk: &Chunk) {
        let Some(form) = chunk.coded().filter(|_| chunk.members.contains(&self.server)) else { return };
        let before = Spread::of(form.shards.iter().map(|(_, id)| cluster.servers.rack_of(*id)))
            .survived_losses(form.code);
        let best = || self.capacity_after.best_for(form.code).survived_losses(form.code);
        let after = *self.survived_after.entry(form.code).or_insert_with(best);
        // As in coding, shards need not survive more than replicas would.
        if after < before.min(chunk.goal.saturating_sub(1)) && self.weakened.len() < FILES_MAX {
            self.weakened.insert(chunk.file, after);
        }
    }

    /// Fails if a weakened file is in a directory with a code, unless its setting `racks` accepts the result.
    pub(crate) fn check_accepted(&self, view: &dyn View) -> Result<()> {
        let mut rules = CodingRules::default();
        for (&id, &after) in &self.weakened {
            let file = match read::entry(view, id) {
                Err(Rejected::NoSuchEntry { .. }) => continue,
                file => file?,
            };
            let rule = rules.of_file(view, &file)?;
            if rule.is_some_and(|rule| rule.code.is_some() && rule.racks.is_none_or(|wanted| after < wanted))
            {
                let path = read::path_of_entry(view, &file)?.unwrap_or_else(|| format!("file {id}"));
                return Err(Error::bad_argument(format!(
                    "without {}, the shards of {path:?} would not survive the loss of {}: first add a chunkserver to that server's rack, or accept \
                     the weaker protection with `gfs set DIRECTORY racks={after}` on the directory where the erasure code is set",
                    self.server,
                    count_of(u64::from(after) + 1, "rack"),
                )));
            }
        }
        Ok(())
    }
}

impl Server {
    /// Whether all its pieces of a chunk are shards of which `live` has a whole copy.
    pub(super) fn has_only_copies_of(&self, handle: ChunkHandle, live: &[ReportedShard]) -> bool {
        let mut own = self.replicas.shards_of(handle);
        !self.replicas.contains(handle)
            && own.all(|(index, _)| live.iter().any(|shard| shard.index == index && !shard.report.damaged))
    }
}

impl Cluster {
    /// Whether a server's shard can be neither rebuilt nor copied. A copy must match the hash, and its grant needs k shards.
    pub(super) fn is_shard_stuck(&self, id: ServerId, handle: ChunkHandle) -> bool {
        let is_whole = |server: &Server| server.replicas.shards_of(handle).all(|(_, shard)| !shard.damaged);
        self.counted.weak().get(handle).is_some_and(|weak| weak.is_coded && weak.live == 0)
            && !self.on_bad_disks.has_repairable_blocks(handle)
            && !(self.on_bad_disks.with_gaps().contains(&handle)
                && self.servers.get(&id).is_some_and(is_whole))
    }
}
