//! Decides which changes of health checks have lasted long enough to be reported.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_client::fs::{Color, Finding, FindingChange, Light};
use gfs_proto::overview::with_unjudged;
use gfs_proto::time::{Moment, UnixMs};

use crate::args::Mute;

pub(super) struct LastingChanges {
    after: Duration,
    muted: Vec<Mute>,
    /// The health checks that the receiver knows.
    reported: Vec<Finding>,
    /// Since when each fault has differed from what was reported, by its health check and subject.
    differing: BTreeMap<(String, String), Moment>,
}

impl LastingChanges {
    pub(super) fn new(after: Duration, muted: Vec<Mute>, mut reported: Vec<Finding>) -> Self {
        reported.retain(|known| !muted.iter().any(|mute| mute.covers(known)));
        Self { after, muted, reported, differing: BTreeMap::new() }
    }

    pub(super) fn reported(&self) -> &[Finding] {
        &self.reported
    }

    /// Whether the receiver wants to hear of this health check.
    fn is_wanted(&self, finding: &Finding) -> bool {
        !finding.planned && !self.muted.iter().any(|mute| mute.covers(finding))
    }

    /// Takes the failing checks of this moment. Returns those to report, and counts them as reported.
    /// One that has recovered is green.
    pub(super) fn update(&mut self, findings: &[Finding], now: Moment) -> Vec<Finding> {
        let mut present = with_unjudged(&self.reported, findings);
        // A fault that was reported before its maintenance was announced is not over.
        present
            .retain(|new| self.is_wanted(new) || self.reported.iter().any(|known| known.is_same_fault(new)));
        let changes = FindingChange::between(&self.reported, &present, UnixMs::default());
        let before = std::mem::take(&mut self.differing);
        let mut due = Vec::new();
        for finding in changes.into_iter().filter_map(|change| change.finding) {
            let key = (finding.light.clone(), finding.subject.clone());
            let since = before.get(&key).copied().unwrap_or(now);
            // The leader has watched a crash loop for a while already.
            let has_lasted = finding.is(Light::CrashLoop) && finding.color() != Color::Green;
            if !has_lasted && now.since(since) < self.after {
                self.differing.insert(key, since);
                continue;
            }
            self.reported.retain(|known| !known.is_same_fault(&finding));
            self.reported.extend(present.iter().find(|new| new.is_same_fault(&finding)).cloned());
            due.push(finding);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is reported each second, with a wait of two seconds, if these health checks fail.
    fn reports(seconds: &[&[Light]]) -> Vec<String> {
        let mut changes = LastingChanges::new(Duration::from_secs(2), Vec::new(), Vec::new());
        let mut reports = Vec::new();
        for (second, lights) in (0..).zip(seconds) {
            let findings: Vec<_> = lights.iter().map(|light| Finding::new(*light, Color::Red, "")).collect();
            let due = changes.update(&findings, Moment::from_start(Duration::from_secs(second)));
            reports.extend(
                due.iter().map(|finding| format!("{second} {} {}", finding.light, finding.color().name())),
            );
        }
        reports
    }

    const ON: &[Light] = &[Light::DiskFailed];
    const OFF: &[Light] = &[];

    #[test]
    fn short_faults_and_short_recoveries_are_not_reported() {
        assert_eq!(reports(&[ON, ON, OFF, ON, ON, OFF]), [""; 0]);
        assert_eq!(
            reports(&[ON, ON, ON, OFF, ON, ON, OFF, OFF, OFF, OFF]),
            ["2 disk_failed red", "8 disk_failed green"]
        );
    }

    #[test]
    fn crash_loop_is_reported_at_once() {
        assert_eq!(
            reports(&[&[Light::CrashLoop], OFF, OFF, OFF]),
            ["0 crash_loop red", "3 crash_loop green"]
        );
    }

    #[test]
    fn planned_and_muted_checks_are_not_reported() {
        let muted = ["quota", "chunkserver_silent:s1"].map(|mute| Mute::parse(mute).unwrap());
        let quota = Finding::new(Light::Quota, Color::Yellow, "");
        let silent = |server: &str| Finding::new(Light::ChunkserverSilent, Color::Yellow, "").about(server);
        let mut changes = LastingChanges::new(Duration::ZERO, muted.to_vec(), vec![quota.clone()]);
        let mut update = |findings: &[Finding]| changes.update(findings, Moment::default());
        assert_eq!(update(&[silent("s1"), silent("s2").planned_if(true)]), []);
        assert_eq!(update(&[quota, silent("s1"), silent("s2")]), [silent("s2")]);
        assert_eq!(update(&[silent("s2").planned_if(true)]), []);
        assert_eq!(update(&[])[0].color(), Color::Green);
        assert!(Mute::parse("qouta").unwrap_err().contains("quota"));
    }

    #[test]
    fn loss_of_the_leader_mends_nothing() {
        const SILENT: &[Light] = &[Light::NoLeader];
        let seen = reports(&[ON, ON, ON, SILENT, SILENT, SILENT, SILENT, ON, ON, ON]);
        assert_eq!(seen, ["2 disk_failed red", "5 no_leader red", "9 no_leader green"]);
    }
}
