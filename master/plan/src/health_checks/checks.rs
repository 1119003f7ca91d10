//! Health checks about the masters' self-checks, about backups, and about the copies of a standby.

use gfs_proto::id::MasterId;
use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};
use gfs_proto::standby::Freshness;

use super::{Facts, Found, list_names, show_millis};

pub(super) fn judge(overview: &mut ClusterOverview, facts: &Facts, found: &mut Found) {
    let checks = &facts.checks;
    (overview.compared_at_ms, overview.backup_at_ms) = (checks.compared_equal_ms, checks.last_backup_ms);
    if let Some(since_ms) = checks.deletions_stopped_ms {
        let odd: Vec<String> =
            checks.odd_masters.iter().map(|id| MasterId::from_raw(*id).name().to_string()).collect();
        odd.iter().for_each(|name| found.mark(name, Color::Red));
        let alarm = |color, text: String| Finding::new(Light::StatesDiffer, color, text);
        let mut finding = match (checks.faults.first(), odd.first()) {
            (None, _) => alarm(
                Color::Yellow,
                "An operator has stopped all deletions, so no space is freed.".to_owned(),
            )
            .advise("To resume deletions:", "gfs cluster set --deletions true"),
            (Some(fault), Some(name)) => {
                let text = format!(
                    "The state of {} differs from the others, so nothing is deleted: {fault}.",
                    list_names(&odd)
                );
                let advice = "Remove that master, and join it again with an empty directory. Then `gfs cluster set --deletions true`.";
                alarm(Color::Red, text).advise(advice, facts.master_command(&format!("remove {name}")))
            }
            (Some(fault), None) => alarm(
                Color::Red,
                format!("The masters have found a fault in their state, so nothing is deleted: {fault}."),
            )
            .advise(
                "If their states match again, `gfs cluster set --deletions true` resumes deletions. To find out:",
                "gfs cluster compare",
            ),
        };
        finding.since_ms = since_ms;
        found.add(finding);
    }
    if checks.backup_due_ms.is_some_and(|due_ms| due_ms <= overview.measured_at_ms) {
        let text = checks.last_backup_ms.map_or_else(
            || "No backup of the masters was made yet.".to_owned(),
            |at_ms| {
                format!(
                    "The last backup of the masters is {} old.",
                    show_millis(overview.measured_at_ms.saturating_sub(at_ms))
                )
            },
        );
        let advice = "Make one, and see why the regular ones fail; `gfs cluster set --backup-every` says how often one is due:";
        found.add(Finding::new(Light::OldBackup, Color::Yellow, text).advise(advice, "gfs backup FILE"));
    }
    if let Some(finding) =
        facts.standby.and_then(|standby| old_standby_copy(standby, overview.measured_at_ms))
    {
        found.add(finding);
    }
}

fn old_standby_copy(standby: Freshness, now_ms: u64) -> Option<Finding> {
    let age_ms = now_ms.saturating_sub(standby.taken.raw());
    let text = match standby.taken.raw() {
        0 => "This standby has no complete copy of a directory yet.".to_owned(),
        _ if age_ms > standby.age_max_ms => {
            format!("The last complete copy on this standby is {} old.", show_millis(age_ms))
        }
        _ => return None,
    };
    let advice = "Start `gfs standby run`, or see in its log why it fails. This shows each directory:";
    Some(Finding::new(Light::StandbyBehind, Color::Yellow, text).advise(advice, "gfs standby status"))
}
