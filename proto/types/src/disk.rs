//! The disks of chunkservers, as the SDK, the commands and the web UI show them.

use std::fmt;
use std::path::{Component, Path};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::id::ServerId;
use crate::text::escape_controls;
use crate::{Error, Result, pb};

/// A chunkserver with its disks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ServerDisks {
    /// The chunkserver.
    pub server: ServerId,
    /// Whether it sends heartbeats. If not, `disks` is its last report.
    pub alive: bool,
    /// Empty if the leader has got no report from it.
    pub disks: Vec<Disk>,
}

/// One data directory of a chunkserver.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Disk {
    /// The path of the directory on the server.
    pub directory: String,
    /// Size of the filesystem: the sum of the free, reserved and used bytes. 0 if the disk has failed.
    pub total_bytes: u64,
    /// Bytes that are free for chunks.
    pub free_bytes: u64,
    /// Free bytes that chunks never use: some are reserved by the filesystem for the administrator, others by
    /// the chunkserver.
    pub reserved_bytes: u64,
    /// Bytes in use, by chunks or by anything else.
    pub used_bytes: u64,
    /// Number of chunks.
    pub chunks: u64,
    /// Why the disk has failed or does not answer.
    pub failure: Option<String>,
    /// `None` if the chunkserver or the leader is too old to report it.
    pub health: Option<DiskHealth>,
}

/// What a chunkserver has seen of one disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct DiskHealth {
    /// The disk completes no I/O, but may answer again.
    pub hangs: bool,
    /// The disk has had too many errors, and is emptied.
    pub failing: bool,
    /// An operator has drained the disk. It is emptied, and gets no new data.
    pub draining: bool,
    /// Failed file operations.
    pub io_errors: u64,
    /// Blocks that did not match their checksums. A bad block counts once.
    pub checksum_errors: u64,
    /// The last of these errors, if there was one since the server started.
    pub last_error: Option<String>,
    /// When that was, by the chunkserver's clock.
    pub last_error_at: Option<SystemTime>,
    /// Replicas with blocks that are corrupt, or can't be read now.
    pub damaged_replicas: u64,
    /// Moving average of the time of a read from the device; `None` before the first one.
    pub read_latency: Option<Duration>,
    /// The same for syncs.
    pub sync_latency: Option<Duration>,
    /// The disk's scrubber.
    pub scrub: ScrubStatus,
}

/// The scrubber of one disk. Its times are by the chunkserver's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ScrubStatus {
    /// Every byte is to be verified within this time.
    pub period: Duration,
    /// When the last complete pass began.
    pub last_began: Option<SystemTime>,
    /// When it ended.
    pub last_ended: Option<SystemTime>,
    /// When the running pass began.
    pub began: Option<SystemTime>,
    /// What the running pass has verified.
    pub verified_bytes: u64,
    /// An estimate of all that it has to verify.
    pub total_bytes: u64,
    /// Whether an operator has started the running pass.
    pub requested: bool,
    /// Whether no pass has ended within the period.
    pub overdue: bool,
}

/// What matters most about a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DiskState {
    /// The disk works, and gets new data.
    Ok,
    /// An operator has drained it, and it still has replicas.
    Draining,
    /// An operator has drained it, and it is empty.
    Drained,
    /// It has had too many errors.
    Failing,
    /// It completes no I/O, but may answer again.
    Hanging,
    /// The server does not use it until a restart.
    Failed,
}

impl DiskState {
    /// The word for it in tables and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Failing => "failing",
            Self::Hanging => "hanging",
            Self::Failed => "failed",
        }
    }
}

impl fmt::Display for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl ServerDisks {
    /// A chunkserver with the disks that it has reported.
    pub fn new(server: ServerId, alive: bool, disks: Vec<Disk>) -> Self {
        Self { server, alive, disks }
    }

    /// The disk with this directory. A slash at the end does not matter.
    ///
    /// # Errors
    /// [`Error::NotFound`], with the directories that the server has.
    pub fn find(&self, directory: &str) -> Result<&Disk> {
        fn parts(path: &str) -> impl Iterator<Item = Component<'_>> {
            Path::new(path).components().filter(|part| *part != Component::CurDir)
        }
        let is_meant = |disk: &&Disk| !directory.is_empty() && parts(&disk.directory).eq(parts(directory));
        self.disks.iter().find(is_meant).ok_or_else(|| {
            let known: Vec<&str> = self.disks.iter().map(|disk| &*disk.directory).collect();
            let known = if known.is_empty() { "reported none".to_owned() } else { known.join(", ") };
            let what = format!("disk {directory} of {} (it has {known})", self.server);
            Error::NotFound { what: escape_controls(&what) }
        })
    }

    /// Whether the server reports the health of its disks. Older releases don't, and neither drain nor scrub on request.
    pub fn reports_health(&self) -> bool {
        self.disks.iter().any(|disk| disk.health.is_some())
    }
}

impl Disk {
    /// The worst that can be said of the disk. A failing disk that was drained and is empty counts as drained.
    pub fn state(&self) -> DiskState {
        match &self.health {
            Some(health) if health.hangs => DiskState::Hanging,
            _ if self.failure.is_some() => DiskState::Failed,
            Some(health) if health.draining && self.chunks == 0 => DiskState::Drained,
            Some(health) if health.failing => DiskState::Failing,
            Some(health) if health.draining => DiskState::Draining,
            Some(_) | None => DiskState::Ok,
        }
    }
}

impl ScrubStatus {
    /// How far the running pass is, from 0 to 99: its total is only an estimate.
    pub fn percent(&self) -> u64 {
        self.verified_bytes.saturating_mul(100).checked_div(self.total_bytes).unwrap_or(0).min(99)
    }
}

/// Reports have 0 for "never".
fn time_of(unix_ms: u64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).filter(|_| unix_ms > 0)
}

impl From<pb::DiskReport> for Disk {
    fn from(disk: pb::DiskReport) -> Self {
        Self {
            directory: disk.directory,
            total_bytes: disk.total_bytes,
            free_bytes: disk.free_bytes,
            reserved_bytes: disk.reserved_bytes,
            used_bytes: disk.used_bytes,
            chunks: disk.chunks,
            failure: Some(disk.failure).filter(|failure| !failure.is_empty()),
            health: disk.health.map(DiskHealth::from),
        }
    }
}

impl From<pb::DiskHealth> for DiskHealth {
    fn from(health: pb::DiskHealth) -> Self {
        let latency = |us: u64| (us > 0).then(|| Duration::from_micros(us));
        Self {
            hangs: health.hangs,
            failing: health.failing,
            draining: health.draining,
            io_errors: health.io_errors,
            checksum_errors: health.checksum_errors,
            last_error: Some(health.last_error).filter(|error| !error.is_empty()),
            last_error_at: time_of(health.last_error_at),
            damaged_replicas: health.damaged_replicas,
            read_latency: latency(health.read_latency_us),
            sync_latency: latency(health.sync_latency_us),
            scrub: health.scrub.unwrap_or_default().into(),
        }
    }
}

impl From<pb::ScrubStatus> for ScrubStatus {
    fn from(scrub: pb::ScrubStatus) -> Self {
        Self {
            period: Duration::from_millis(scrub.period_ms),
            last_began: time_of(scrub.last_began_at),
            last_ended: time_of(scrub.last_ended_at),
            began: time_of(scrub.began_at),
            verified_bytes: scrub.verified_bytes,
            total_bytes: scrub.total_bytes,
            requested: scrub.requested,
            overdue: scrub.overdue,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_found_however_it_is_written() {
        let disk = |directory: &str| Disk { directory: directory.to_owned(), ..Disk::default() };
        let server =
            ServerDisks::new(ServerId::from_raw(2), true, vec![disk("/a/gfs/"), disk("./b"), disk(".")]);
        for (typed, found) in [("/a/gfs", "/a/gfs/"), ("/a//gfs//", "/a/gfs/"), ("b/", "./b"), (".", ".")] {
            assert_eq!(server.find(typed).unwrap().directory, found);
        }
        for typed in ["", "/a", "a/gfs", "/b"] {
            let error = server.find(typed).unwrap_err().to_string();
            assert_eq!(error, format!("disk {typed} of s2 (it has /a/gfs/, ./b, .): not found"));
        }
    }

    #[test]
    fn failed_or_hanging_disk_never_counts_as_drained() {
        let health = DiskHealth { draining: true, failing: true, ..DiskHealth::default() };
        let mut disk = Disk { chunks: 1, health: Some(health.clone()), ..Disk::default() };
        assert_eq!(disk.state(), DiskState::Failing);
        disk.chunks = 0;
        assert_eq!(disk.state(), DiskState::Drained);
        disk.failure = Some("no answer".to_owned());
        assert_eq!(disk.state(), DiskState::Failed);
        disk.health = Some(DiskHealth { hangs: true, ..health });
        assert_eq!(disk.state(), DiskState::Hanging);
    }
}
