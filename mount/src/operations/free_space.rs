//! The size and free space of the mounted directory, or of a volume in it, for `df`.

use std::time::Duration;

use gfs_client::ServerStatus;
use gfs_client::fs::{EntryId, Gfs, Result};
use tokio::time::Instant;

use super::tree::Tree;

/// The sizes are fetched again only after this time, because programs ask for them often.
const FRESH: Duration = Duration::from_secs(1);
/// After this time without an answer the last known sizes are reported. `df` asks for those of all mounts, one after the
/// other, and must not hang because of one.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Number of replicas that is assumed if the masters don't report one.
const REPLICAS: u32 = 3;
/// The block size in which sizes are reported.
pub(crate) const BLOCK_BYTES: u32 = 4096;
/// The number of files that `df -i` shows without a quota. In fact the number is not limited, but programs expect one.
const FILES_MAX: u64 = 1 << 32;

/// Usable sizes in blocks: divided by the number of replicas, and limited by quotas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct BlockCounts {
    pub(crate) all: u64,
    pub(crate) free: u64,
    pub(crate) entries: EntryCounts,
}

/// What `df -i` shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EntryCounts {
    pub(crate) all: u64,
    pub(crate) free: u64,
}

impl Default for EntryCounts {
    fn default() -> Self {
        Self { all: FILES_MAX, free: FILES_MAX }
    }
}

/// The last known sizes, and when they were fetched.
#[derive(Debug, Default)]
pub(crate) struct SpaceCache(tokio::sync::Mutex<Option<(Instant, BlockCounts)>>);

impl Tree {
    /// The sizes where an entry is. They come from its own group of masters alone.
    pub(crate) async fn block_counts_at(&self, id: EntryId) -> Result<BlockCounts> {
        let group = self.groups().of(id);
        let is_mounted_group = group == self.groups().of(self.view.root);
        let directory = if is_mounted_group { self.view.root } else { group.top_directory() };
        self.space.of(group).block_counts(&self.fs, directory).await
    }
}

impl SpaceCache {
    /// The sizes for a directory. Fails only if the masters fail and no earlier sizes are cached.
    async fn block_counts(&self, fs: &Gfs, directory: EntryId) -> Result<BlockCounts> {
        let mut last = self.0.lock().await;
        let Some((at, known)) = *last else {
            let blocks = fetch_block_counts(fs, directory).await?;
            *last = Some((Instant::now(), blocks));
            return Ok(blocks);
        };
        if at.elapsed() < FRESH {
            return Ok(known);
        }
        let blocks = match tokio::time::timeout(TIMEOUT, fetch_block_counts(fs, directory)).await {
            // While no chunkserver answers, the space is unknown, not zero.
            Ok(Ok(blocks)) if blocks.all > 0 => blocks,
            _ => known,
        };
        *last = Some((Instant::now(), blocks));
        Ok(blocks)
    }
}

async fn fetch_block_counts(fs: &Gfs, directory: EntryId) -> Result<BlockCounts> {
    let (servers, usage) = tokio::join!(fs.own_disk_free(directory), fs.own_usage(directory));
    // Masters of an older release don't know the usage.
    let usage = usage.ok();
    let replicas = usage.and_then(|usage| usage.replication).unwrap_or(REPLICAS);
    let quota = usage.and_then(|usage| {
        Some(Quota { used: usage.bytes.saturating_add(usage.version_bytes), left: usage.bytes_left? })
    });
    let entries = usage.and_then(|usage| {
        let free = usage.entries_left?;
        let used = [usage.directories, usage.versions, usage.trash_entries]
            .into_iter()
            .fold(usage.files, u64::saturating_add);
        let all = used.saturating_add(free);
        Some(EntryCounts { all: usage.entries_max.map_or(all, |limit| all.min(limit)), free })
    });
    Ok(BlockCounts { entries: entries.unwrap_or_default(), ..count_blocks(&servers?, replicas, quota) })
}

/// The bytes below a directory, and those that its quotas still allow.
#[derive(Clone, Copy, Debug)]
struct Quota {
    used: u64,
    left: u64,
}

fn count_blocks(servers: &[ServerStatus], replicas: u32, quota: Option<Quota>) -> BlockCounts {
    // A disk of unknown size reports `u64::MAX`, so add with saturation.
    let sum = |bytes: fn(&ServerStatus) -> u64| {
        let alive = servers.iter().filter(|server| server.alive);
        alive.map(bytes).fold(0, u64::saturating_add) / u64::from(replicas.max(1))
    };
    let used = sum(|server| server.used_bytes);
    let free = sum(|server| server.free_bytes);
    let (used, free) = quota.map_or((used, free), |quota| (quota.used, free.min(quota.left)));
    let block = u64::from(BLOCK_BYTES);
    BlockCounts {
        all: used.saturating_add(free) / block,
        free: free / block,
        entries: EntryCounts::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(alive: bool) -> ServerStatus {
        let used_bytes = 3 << 20;
        let free_bytes = 6 << 20;
        ServerStatus { alive, used_bytes, free_bytes, total_bytes: 20 << 20, ..ServerStatus::default() }
    }

    #[test]
    fn free_space_is_divided_by_the_replica_count() {
        let servers = [server(true), server(true), server(true), server(false)];
        assert_eq!(
            count_blocks(&servers, 3, None),
            BlockCounts { all: 9 << 8, free: 6 << 8, ..Default::default() }
        );
        assert_eq!(
            count_blocks(&servers, 1, None),
            BlockCounts { all: 27 << 8, free: 18 << 8, ..Default::default() }
        );
    }

    #[test]
    fn quota_is_the_size_if_the_disks_have_room_for_it() {
        let servers = [server(true), server(true)];
        let with = |used, left| count_blocks(&servers, 2, Some(Quota { used, left }));
        assert_eq!(with(1 << 20, 4 << 20), BlockCounts { all: 5 << 8, free: 4 << 8, ..Default::default() });
        assert_eq!(with(1 << 20, 90 << 20), BlockCounts { all: 7 << 8, free: 6 << 8, ..Default::default() });
    }
}
