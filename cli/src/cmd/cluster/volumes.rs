//! What several commands say about volumes.

use std::time::Duration;

use anyhow::Result;
use gfs_client::ClusterDetails;
use gfs_client::fs::{Admin, Cause, ClusterOverview, Color, Error, Finding, Light};
use gfs_proto::pb::VolumeOverview;
use gfs_proto::text::{count_of, escape_controls, show_rough_duration};

use crate::exit;
use crate::files::remote_path::normalize_path;

const LIST_VOLUMES: &str = "`gfs volume list` shows the volumes";

pub(crate) fn unknown_volume_error(path: &str) -> anyhow::Error {
    exit::error_with_advice(exit::NOT_FOUND, Cause::NotFound { what: format!("volume {path}") }, LIST_VOLUMES)
}

pub(crate) fn explain_unknown_volume(error: Error) -> anyhow::Error {
    exit::advise!(error, NotFound => LIST_VOLUMES)
}

/// The calls for the group that `--volume` names.
pub(crate) async fn admin_of_volume(admin: &Admin, path: &str) -> Result<Admin> {
    admin.of_volume(&normalize_path(path)).await.map_err(explain_unknown_volume)
}

/// Who leads a volume and how many of its masters may fail, or for how long it has been silent.
pub(crate) fn describe_health(volume: &VolumeOverview) -> String {
    match (volume.silent_ms, volume.spare_masters) {
        (None, _) => "not heard from".to_owned(),
        (Some(ms), _) if volume.leader.is_empty() => {
            format!("down for {}", show_rough_duration(Duration::from_millis(ms)))
        }
        (_, None) => format!("{} leads", volume.leader),
        (_, Some(0)) => format!("{} leads, can't lose a master", volume.leader),
        (_, Some(spare)) => format!("{} leads, can lose {spare}", volume.leader),
    }
}

/// The error of the first volume that has not answered.
pub(crate) fn first_silence(details: &ClusterDetails) -> Option<Cause> {
    details.volumes.iter().find_map(|volume| volume.details.as_ref().err().cloned())
}

/// Adds a failing check for each volume that this command could not reach, if the root group has none. It notices a silence
/// only after some seconds, and may reach masters that this machine can't.
pub(crate) fn add_unreached_volumes(overview: &mut ClusterOverview, details: &ClusterDetails) {
    for volume in details.volumes.iter().filter(|volume| volume.details.is_err()) {
        let text = format!("The volume {} has not answered this command.", volume.path);
        let finding = Finding::new(Light::VolumeSilent, Color::Grey, text).about(&volume.path);
        if !overview.findings.iter().any(|known| known.is_same_fault(&finding)) {
            let mut finding =
                finding.advise("Start its masters, or let this machine reach them:", "gfs volume list");
            (finding.volume, finding.since_ms) = (volume.path.clone(), overview.measured_at_ms);
            overview.findings.push(finding);
            overview.chunks_unreadable = overview.chunks_unreadable.filter(|count| *count > 0);
        }
    }
}

/// The line above the masters of a volume in `gfs cluster status`.
pub(crate) fn describe_content(path: &str, details: &ClusterDetails) -> String {
    let (files, chunks) = (count_of(details.status.files, "file"), count_of(details.status.chunks, "chunk"));
    let held = if details.version_held == Some(true) { " (held)" } else { "" };
    let version = details.version.map(|version| format!(", version {version}{held}")).unwrap_or_default();
    format!("volume {}: {files}, {chunks}{version}", escape_controls(path))
}

/// The line that stands for the masters of a silent volume.
pub(crate) fn describe_silence(path: &str, addresses: &[String]) -> String {
    escape_controls(&format!("volume {path}: unavailable; its masters are at {}", addresses.join(", ")))
}
