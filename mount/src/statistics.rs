//! What a mount has done, for `gfs stats` and `/metrics`. It has no names of files or users, because every user of the mount
//! may read it.

use std::fmt::Write;
use std::io;
use std::path::{Component, Path};
use std::time::Duration;

use gfs_client::fs::{Door, TraceId};
use gfs_proto::trace::keep_worst;
use serde::{Deserialize, Serialize};

use crate::mount_table;

/// The extended attribute that has the statistics as JSON. The kernel checks no permission for `system.`, so it does not ask
/// for the directory's mode, which would wait for the masters.
pub(crate) const STATISTICS_ATTRIBUTE: &str = "system.gfs.stats";
/// The kernel's limit for the value of an attribute.
const VALUE_BYTES_MAX: usize = 64 << 10;
/// How many slow or failed requests are listed, and of which time.
const SLOW_MAX: usize = 10;
const SLOW_WITHIN: Duration = Duration::from_secs(900);

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MountStatistics {
    /// As in the spans of `gfs slow`.
    pub name: String,
    pub release: String,
    /// Since the start, by kind.
    pub requests: Vec<RequestStatistics>,
    /// Errors of the last five minutes.
    pub recent_errors: u64,
    /// Files whose writes were lost, since the start.
    pub lost_files: u64,
    /// Reads sent to chunkservers, without hedges.
    pub replica_reads: u64,
    /// Extra reads sent because an answer was late.
    pub hedged_reads: u64,
    /// Hedged reads that were answered first.
    pub hedged_reads_won: u64,
    /// The slowest and the failed requests of the last 15 minutes.
    pub slow: Vec<SlowRequest>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestStatistics {
    pub request: String,
    pub count: u64,
    /// Those that failed with `EIO` or `ENOSPC`.
    pub errors: u64,
    pub bytes: u64,
    /// The calls to the cluster that they needed.
    pub cluster_calls: u64,
    pub total_us: u64,
    pub longest_us: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowRequest {
    pub trail: String,
    pub request: String,
    /// In microseconds since 1970.
    pub began_us: u64,
    pub took_us: u64,
    pub slowest_call: String,
    pub error: String,
}

impl MountStatistics {
    pub(crate) fn of(door: &Door) -> Self {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let mut counts = door.counts();
        counts.totals.sort_by_key(|totals| totals.request);
        let requests = counts.totals.iter().map(|totals| RequestStatistics {
            request: totals.request.to_owned(),
            count: totals.count,
            errors: totals.errors,
            bytes: totals.bytes,
            cluster_calls: totals.calls,
            total_us: micros(totals.time),
            longest_us: micros(totals.longest),
        });
        let mut notes = door.worst(SLOW_WITHIN);
        keep_worst(&mut notes, SLOW_MAX);
        let slow = notes.into_iter().map(|note| SlowRequest {
            trail: TraceId::from_raw(note.trail).map(|trail| trail.to_string()).unwrap_or_default(),
            request: note.call,
            began_us: note.began_us,
            took_us: note.took_us,
            slowest_call: note.slowest_call,
            error: note.error,
        });
        let reads = door.read_counts();
        Self {
            name: door.name(),
            release: Door::release().to_owned(),
            requests: requests.collect(),
            recent_errors: counts.recent_errors,
            lost_files: counts.lost_files,
            replica_reads: reads.requests,
            hedged_reads: reads.hedges,
            hedged_reads_won: reads.hedges_won,
            slow: slow.collect(),
        }
    }

    /// Asks the mount that has this path.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if that is no mount of gfs, or one of an older release; [`io::ErrorKind::WouldBlock`] if
    /// it has not reached its cluster yet.
    pub fn read(path: &Path) -> io::Result<Self> {
        let mut value = vec![0; VALUE_BYTES_MAX];
        // A path below the mount point would be looked up in the cluster, which may be down.
        let path = std::path::absolute(path)?;
        let mount_at = |point| Some((point, mount_table::mount_at(point).ok()??));
        let is_plain = path.components().all(|name| name != Component::ParentDir);
        let nearest = path.ancestors().find_map(mount_at).filter(|(_, mount)| is_plain && mount.is_gfs());
        match rustix::fs::getxattr(
            nearest.map_or(&*path, |(point, _)| point),
            STATISTICS_ATTRIBUTE,
            &mut value[..],
        ) {
            Ok(length) => Ok(serde_json::from_slice(&value[..length])?),
            Err(rustix::io::Errno::NODATA | rustix::io::Errno::NOTSUP) => {
                Err(io::ErrorKind::Unsupported.into())
            }
            Err(error) => Err(error.into()),
        }
    }

    pub fn to_prometheus_text(&self) -> String {
        let mut text = String::new();
        let mut by_request = |name: &str, help: &str, value: fn(&RequestStatistics) -> String| {
            writeln!(text, "# HELP {name} {help}\n# TYPE {name} counter").ok();
            for it in &self.requests {
                writeln!(text, "{name}{{request=\"{}\"}} {}", it.request, value(it)).ok();
            }
        };
        by_request("gfs_mount_requests_total", "Requests of the kernel.", |it| it.count.to_string());
        by_request("gfs_mount_errors_total", "Requests that failed with EIO or ENOSPC.", |it| {
            it.errors.to_string()
        });
        by_request("gfs_mount_bytes_total", "Bytes read and written.", |it| it.bytes.to_string());
        by_request("gfs_mount_cluster_calls_total", "Calls to the cluster.", |it| {
            it.cluster_calls.to_string()
        });
        by_request("gfs_mount_request_seconds_total", "Time of the requests.", |it| {
            Duration::from_micros(it.total_us).as_secs_f64().to_string()
        });
        for (name, help, value) in [
            ("gfs_mount_lost_files_total", "Files whose writes were lost.", self.lost_files),
            (
                "gfs_mount_replica_reads_total",
                "Reads sent to chunkservers, without hedges.",
                self.replica_reads,
            ),
            (
                "gfs_mount_hedged_reads_total",
                "Extra reads sent because an answer was late.",
                self.hedged_reads,
            ),
            (
                "gfs_mount_hedged_reads_won_total",
                "Hedged reads that were answered first.",
                self.hedged_reads_won,
            ),
        ] {
            writeln!(text, "# HELP {name} {help}\n# TYPE {name} counter\n{name} {value}").ok();
        }
        writeln!(
            text,
            "# HELP gfs_info The release.\n# TYPE gfs_info gauge\ngfs_info{{version={:?}}} 1",
            self.release
        )
        .ok();
        text
    }
}
