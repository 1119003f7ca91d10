//! What the root group's leader knows about volumes, and the health checks about those that are silent or not listed.
//! `figures.rs` adds the volumes' numbers to the overview, and `reported.rs` their health checks.
//!
//! May use: nothing beside it.

pub(super) mod figures;
mod reported;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};
use gfs_proto::text::{shell_quote, show_rough_duration};
use gfs_proto::volume::{Volume, VolumeState};

use super::{Facts, Found, list_names};

/// A volume answers once a second. After this long, its last answer no longer says how it is.
const CURRENT_FOR: Duration = Duration::from_secs(4);
/// A volume is silent after this long. An election, and the first update after it, take far less.
const SILENT_AFTER: Duration = Duration::from_secs(10);

/// A volume in the tree, as the root group's leader has heard it.
#[derive(Clone, Debug)]
pub struct HeardVolume {
    pub volume: Volume,
    /// Time since its last answer; `None` if it has not answered this leader.
    pub silence: Option<Duration>,
    /// How long this leader has known the volume.
    pub known_for: Duration,
    /// Of its last answer.
    pub overview: Option<Arc<ClusterOverview>>,
    /// Why the last update failed; empty if it did not.
    pub problem: String,
}

impl HeardVolume {
    pub fn answers(&self) -> bool {
        self.volume.state != VolumeState::Leaving && self.silence.is_some_and(|silence| silence < CURRENT_FOR)
    }

    /// Its overview, if that says how it is now.
    pub fn current(&self) -> Option<&ClusterOverview> {
        self.overview.as_deref().filter(|_| self.answers())
    }
}

/// The volume of a leader that is not the root group's.
#[derive(Clone, Debug)]
pub struct ServedVolume {
    pub path: String,
    pub may_serve: bool,
}

/// Call this after the other judges: it adds a failed health check about chunkservers only if they have not.
pub(super) fn judge(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    for heard in facts.volumes.iter().filter(|heard| heard.current().is_none()) {
        // Guard volume_unknown: the cluster is never green while the state of a group is unknown.
        found.add(about_volume(&heard.volume, unknown_state(heard, &facts.earlier)));
    }
    for volume in &facts.unlisted_volumes {
        found.add(about_volume(volume, unlisted(volume)));
    }
    reported::add_health_checks(overview, facts, found);
    if facts.served_volume.as_ref().is_some_and(|served| !served.may_serve) {
        let text = "This volume has no recent update from the root group, so it serves no clients.";
        let advice =
            "Start the masters of the root group, and let them reach this one. This shows what they see:";
        found.add(Finding::new(Light::VolumeSilent, Color::Red, text).advise(advice, "gfs volume list"));
    }
}

fn about_volume(volume: &Volume, mut finding: Finding) -> Finding {
    finding.volume = volume.path.to_string();
    finding.about(volume.path.as_str())
}

fn unknown_state(heard: &HeardVolume, earlier: &[Finding]) -> Finding {
    let path = heard.volume.path.as_str();
    let grey = |light, text: String| {
        Finding::new(light, Color::Grey, text).advise("Look again in a moment:", "gfs cluster status")
    };
    if heard.answers() {
        return grey(Light::Unmeasured, format!("The volume {path} answers, but has sent no health report."));
    }
    let was_silent =
        |old: &Finding| old.is(Light::VolumeSilent) && old.volume == path && old.color() == Color::Red;
    // Guard volume_election: a short silence is no fault. But a new root leader does not end one that has lasted.
    let is_short = heard.silence.unwrap_or(heard.known_for) < SILENT_AFTER
        && heard.volume.state != VolumeState::Leaving
        && (heard.silence.is_some() || !earlier.iter().any(was_silent));
    match heard.silence {
        _ if !is_short => silent(heard),
        None => grey(Light::VolumeSilent, format!("The volume {path} has not answered the leader yet.")),
        Some(_) => grey(Light::VolumeSilent, format!("The volume {path} is late with its answer.")),
    }
}

fn silent(heard: &HeardVolume) -> Finding {
    let Volume { path, masters, state, .. } = &heard.volume;
    let (masters, red) = (list_names(masters), |text| Finding::new(Light::VolumeSilent, Color::Red, text));
    match state {
        VolumeState::New => red(format!("The volume {path} was created, but has never answered at {masters}."))
            .advise(
                "Start its first master with `gfs master --data DIR`. If you don't want the volume:",
                format!("gfs volume remove {} --lost", shell_quote(path.as_str())),
            ),
        VolumeState::Leaving => red(format!("The volume {path} was given up, but its path is not free yet.")).advise(
            "Wait: the path is free once no master of the volume can serve any more. This shows its state:",
            "gfs volume list",
        ),
        VolumeState::Serving | VolumeState::Removed | VolumeState::Lost => {
            let time = heard
                .silence
                .map_or_else(|| "this leader".to_owned(), |time| format!("for {}", show_rough_duration(time)));
            let why = if heard.problem.is_empty() { String::new() } else { format!(" The last error: {}.", heard.problem) };
            red(format!("The volume {path} has not answered {time}, so its files may be unavailable.{why}")).advise(
                format!(
                    "Start its masters at {masters}, until more than half of them run. If others have replaced them, use \
                     `gfs volume attach`; if they are lost, `gfs restore` with its backup. This shows the volumes:"
                ),
                "gfs volume list",
            )
        }
    }
}

fn unlisted(volume: &Volume) -> Finding {
    let path = volume.path.as_str();
    let text = format!(
        "Chunkservers know the volume {path}, but the root group does not, so its files are not visible."
    );
    Finding::new(Light::VolumeUnlisted, Color::Red, text).advise(
        "The root group was restored from a backup that is older than the volume. Start the masters of the volume, then:",
        format!("gfs volume attach {}", shell_quote(path)),
    )
}
