//! Watches the disks that are being emptied, to tell a drain that advances from one that is stuck.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::pb::ServerDetails;
use gfs_proto::time::Moment;

/// A master that has not looked for this long did not lead meanwhile, and starts over.
const GAP_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct DiskDrains {
    /// The key is the server's id and the disk's directory.
    disks: BTreeMap<(u64, String), Progress>,
    updated_at: Moment,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    replicas: u64,
    /// When that number last fell.
    at: Moment,
}

impl DiskDrains {
    /// Returns, for each disk that is being emptied, how long no replica has left it.
    pub(crate) fn update(
        &mut self,
        servers: &[ServerDetails],
        now: Moment,
    ) -> BTreeMap<(u64, String), Duration> {
        let before = std::mem::take(&mut self.disks);
        let is_recent = now.since(std::mem::replace(&mut self.updated_at, now)) < GAP_MAX;
        for server in servers {
            let disks = server.disks.iter();
            for disk in disks.filter(|disk| disk.health.as_ref().is_some_and(|it| it.draining || it.failing))
            {
                let key = (server.id, disk.directory.clone());
                let idle = before.get(&key).filter(|known| is_recent && disk.chunks >= known.replicas);
                self.disks
                    .insert(key, Progress { replicas: disk.chunks, at: idle.map_or(now, |known| known.at) });
            }
        }
        self.disks.iter().map(|(key, progress)| (key.clone(), now.since(progress.at))).collect()
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::pb::{DiskHealth, DiskReport};

    use super::*;

    #[test]
    fn drain_is_idle_until_a_replica_leaves() {
        let mut drains = DiskDrains::default();
        let idle_seconds = [(0, 9), (2, 9), (4, 10), (6, 8), (8, 8), (99, 8)].map(|(second, chunks)| {
            let health = Some(DiskHealth { draining: true, ..DiskHealth::default() });
            let disks = vec![DiskReport { chunks, health, ..DiskReport::default() }, DiskReport::default()];
            let server = ServerDetails { disks, ..ServerDetails::default() };
            let idle = drains.update(&[server], Moment::from_start(Duration::from_secs(second)));
            idle.into_values().map(|idle| idle.as_secs()).sum::<u64>()
        });
        assert_eq!(idle_seconds, [0, 2, 4, 0, 2, 0]);
    }
}
