//! The metrics of a chunkserver, and whether it is ready.

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_proto::id::ClusterId;
use gfs_proto::monitor::{Monitored, gauge_value};
use gfs_proto::process::Described;
use gfs_proto::{Result, pb};
use metrics::gauge;

use crate::state::groups::Groups;
use crate::state::server::Chunkserver;
use crate::state::upkeep::disk_reports;

fn reason_not_ready(server: &Chunkserver) -> Option<String> {
    if !server.is_validated() {
        let text = "no leading master has answered within 3 s: is one running, and is --masters right?";
        return Some(text.to_owned());
    }
    let failures = disk_reports(server)
        .into_iter()
        .map(|(disk, _)| disk.failure.map(|failure| format!("{}: {failure}", disk.directory.display())));
    let failures: Option<Vec<String>> = failures.collect();
    failures.map(|failures| format!("no disk works: {}", failures.join("; ")))
}

fn publish_health(directory: &str, health: &pb::DiskHealth) {
    let count = |name: &'static str, value| {
        metrics::counter!(name, "directory" => directory.to_owned()).absolute(value)
    };
    let set = |name: &'static str, value: u64, unit: f64| {
        gauge!(name, "directory" => directory.to_owned()).set(gauge_value(value) / unit);
    };
    let scrub = health.scrub.unwrap_or_default();
    count("gfs_disk_io_errors_total", health.io_errors);
    count("gfs_disk_checksum_errors_total", health.checksum_errors);
    set("gfs_disk_damaged_replicas", health.damaged_replicas, 1.0);
    set("gfs_disk_hangs", health.hangs.into(), 1.0);
    set("gfs_disk_failing", health.failing.into(), 1.0);
    set("gfs_disk_draining", health.draining.into(), 1.0);
    set("gfs_disk_read_latency_seconds", health.read_latency_us, 1e6);
    set("gfs_disk_sync_latency_seconds", health.sync_latency_us, 1e6);
    set("gfs_disk_last_scrub_timestamp_seconds", scrub.last_ended_at, 1e3);
    set("gfs_disk_scrub_progress_ratio", scrub.verified_bytes, gauge_value(scrub.total_bytes.max(1)));
    set("gfs_disk_scrub_overdue", scrub.overdue.into(), 1.0);
}

impl Described for Groups {
    fn cluster_and_id(&self) -> Result<(ClusterId, String)> {
        self.root.identity().map(|(cluster, server)| (cluster, server.to_string()))
    }
}

impl Monitored for Groups {
    fn update_gauges(&self) -> BoxFuture<'_, ()> {
        let measure = || {
            let root = &self.root;
            for (disk, health) in disk_reports(root) {
                let directory = disk.directory.display().to_string();
                let set = |name: &'static str, value: u64| {
                    gauge!(name, "directory" => directory.clone()).set(gauge_value(value));
                };
                set("gfs_disk_total_bytes", disk.total_bytes);
                set("gfs_disk_free_bytes", disk.free_bytes);
                set("gfs_disk_chunks", disk.chunks);
                set("gfs_disk_failed", disk.failure.is_some().into());
                if let Some(inodes) = disk.free_inodes {
                    set("gfs_disk_free_inodes", inodes);
                }
                health.iter().for_each(|health| publish_health(&directory, health));
            }
            for totals in root.store.pack_totals() {
                let directory = totals.directory.display().to_string();
                gauge!("gfs_disk_packs", "directory" => directory.clone()).set(gauge_value(totals.packs));
                gauge!("gfs_disk_pack_freed_bytes", "directory" => directory)
                    .set(gauge_value(totals.freed_bytes));
            }
            let traffic = root.shared.traffic.totals();
            metrics::counter!("gfs_read_bytes_total").absolute(traffic.read_bytes);
            metrics::counter!("gfs_written_bytes_total").absolute(traffic.written_bytes);
            gauge!("gfs_chunkserver_ready").set(gauge_value(reason_not_ready(root).is_none().into()));
            // Of several volumes that have had the same path, the last one counts.
            for volume in self.volumes() {
                let path = volume.listed.borrow().path.to_string();
                let is_ready = volume.server.is_validated();
                gauge!("gfs_chunkserver_volume_ready", "volume" => path.clone())
                    .set(gauge_value(is_ready.into()));
                gauge!("gfs_chunkserver_volume_chunks", "volume" => path)
                    .set(gauge_value(volume.server.chunk_count()));
            }
        };
        async move { measure() }.boxed()
    }

    /// A volume that is down does not count: the server is of use to all other groups.
    fn check_ready(&self) -> BoxFuture<'_, std::result::Result<(), String>> {
        futures::future::ready(reason_not_ready(&self.root).map_or(Ok(()), Err)).boxed()
    }
}
