//! Takes the health checks that volumes have reported into the root group's overview.

use std::collections::BTreeMap;

use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};

use super::HeardVolume;
use crate::health_checks::{Facts, Found, OTHERS, list_names, name_of, verb};

/// Some health checks of a volume count only after this long. Groups see the same fault at slightly different times,
/// and a volume that starts needs a moment for its chunkservers and its first update.
const LASTING_MS: u64 = 10_000;
/// Kinds of health checks that each group makes about the same thing, or that one command mends in all groups.
const SHARED: [Light; 15] = [
    Light::TooFewChunkservers,
    Light::ChunkserverSilent,
    Light::DiskFailed,
    Light::DiskFailing,
    Light::DiskDraining,
    Light::ScrubOverdue,
    Light::ChunkserversFull,
    Light::ChunkserverUnreachable,
    Light::ChunkserverSlow,
    Light::DrainStuck,
    Light::Certificate,
    Light::GatewayErrors,
    Light::MountLostWrites,
    Light::OldBackup,
    Light::OlderRelease,
];

/// A shared health check in its worst color, and the volumes that have it.
struct Shared<'a> {
    worst: &'a Finding,
    volumes: Vec<String>,
}

pub(super) fn add_health_checks(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    let mut shared: BTreeMap<(&str, &str), Shared> = BTreeMap::new();
    for heard in &facts.volumes {
        let path = heard.volume.path.as_str();
        let Some(current) = heard.current() else {
            keep_last_known(path, &facts.earlier, found);
            continue;
        };
        for finding in &current.findings {
            let lasted_ms = current.measured_at_ms.saturating_sub(finding.since_ms);
            if finding.is(Light::VolumeSilent) {
                found.add(not_serving(heard, finding, lasted_ms));
            } else if !is_shared(finding, overview) {
                found.add(in_volume(path, finding));
            } else if finding.subject != OTHERS && lasted_ms >= LASTING_MS {
                let first = Shared { worst: finding, volumes: Vec::new() };
                let known = shared.entry((&finding.light, &finding.subject)).or_insert(first);
                known.volumes.push(path.to_owned());
                if finding.color() > known.worst.color() {
                    known.worst = finding;
                }
            }
        }
    }
    for shared in shared.into_values() {
        add_shared(&shared, found);
    }
}

fn is_shared(finding: &Finding, overview: &ClusterOverview) -> bool {
    let is_about_chunkserver =
        || overview.chunkservers.iter().any(|server| name_of(server.id) == finding.subject);
    SHARED.iter().any(|light| finding.is(*light))
        || ((finding.is(Light::TaskFailing) || finding.is(Light::CrashLoop)) && is_about_chunkserver())
}

fn in_volume(path: &str, reported: &Finding) -> Finding {
    let mut finding = reported.clone();
    // Guard volume_subject: the same fault in two groups is two failed health checks, each with its own beginning and
    // end.
    finding.subject = match &*reported.subject {
        "" => path.to_owned(),
        subject => format!("{subject} in {path}"),
    };
    finding.text = format!("In the volume {path}: {}", reported.text);
    path.clone_into(&mut finding.volume);
    finding
}

/// Guard answers_without_serving: a volume may answer each call, and still never complete an update.
fn not_serving(heard: &HeardVolume, reported: &Finding, lasted_ms: u64) -> Finding {
    let mut finding = in_volume(heard.volume.path.as_str(), reported);
    if lasted_ms < LASTING_MS {
        finding.set_color(Color::Grey);
    }
    if !heard.problem.is_empty() {
        finding.text = format!("{} The last update failed: {}.", finding.text, heard.problem);
    }
    finding
}

/// Guard silence_mends_nothing: a volume's health checks don't pass just because it has stopped reporting them.
fn keep_last_known(path: &str, earlier: &[Finding], found: &mut Found) {
    let is_reported = |old: &&Finding| {
        old.volume == path
            && old.color() >= Color::Yellow
            && !old.is(Light::VolumeSilent)
            && !old.is(Light::VolumeUnlisted)
    };
    for old in earlier.iter().filter(is_reported) {
        let advice = "This is from the volume's last answer. Look again when it answers:";
        found.add(old.clone().advise(advice, "gfs cluster status"));
    }
}

/// Guard shared_once: a fault that all groups see is one failed health check. One that only volumes see must not be
/// lost, though.
fn add_shared(Shared { worst, volumes }: &Shared, found: &mut Found) {
    if found.findings.iter().any(|own| own.is_same_fault(worst) && own.color() >= worst.color()) {
        return;
    }
    found.findings.retain(|own| !own.is_same_fault(worst));
    let mut finding = (*worst).clone();
    let noun = verb(volumes.len() as u64, "volume", "volumes");
    finding.text = format!("For the {noun} {}: {}", list_names(volumes), worst.text);
    if worst.is(Light::ChunkserverSilent) {
        let advice =
            "If it runs, upgrade it, and let it reach the masters of each volume. This shows where they are:";
        finding = finding.advise(advice, "gfs volume list");
    }
    found.add(finding);
}
