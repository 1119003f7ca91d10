//! Holds the cluster version at all times, so that every upgrade can be rolled back. It rises when all pods have run the
//! new release for a while (docs/develop/decisions/0064).

use std::collections::BTreeSet;

use super::{Facts, Step};

/// The leader raises the version within a second or two once nobody holds it. The controller leaves it this long, also
/// after an operator's `gfs cluster set --hold-version false`.
const RISE_SECONDS: i64 = 15;

/// What this controller has seen of the hold. Each master keeps its own, on its disk.
#[derive(Default, Debug)]
pub(in crate::care) struct Hold {
    /// The masters that answered when the controller last held the version.
    holders: BTreeSet<u64>,
    free_since: Option<i64>,
}

impl Hold {
    pub(in crate::care) fn observe(&mut self, facts: &Facts) {
        self.free_since = (!facts.status.version_held).then(|| self.free_since.unwrap_or(facts.now));
    }

    pub(in crate::care) fn note_held(&mut self, facts: &Facts) {
        self.holders = answering_masters(facts);
    }
}

fn answering_masters(facts: &Facts) -> BTreeSet<u64> {
    facts.status.masters.iter().filter(|master| master.lag.is_some()).map(|master| master.id).collect()
}

pub(in crate::care) fn plan(facts: &Facts, hold: &Hold) -> Vec<Step> {
    let (status, groups) = (&facts.status, facts.groups.both());
    let noted = facts.groups.masters.upgraded.as_deref();
    let is_outdated = groups.iter().any(|group| group.outdated().next().is_some());
    let can_rise = status.version < status.version_known && !is_outdated;

    let mut steps = Vec::new();
    let is_left_to_rise = can_rise && hold.free_since.is_some_and(|since| facts.now - since < RISE_SECONDS);
    if !is_left_to_rise && (!status.version_held || !answering_masters(facts).is_subset(&hold.holders)) {
        steps.push(Step::HoldVersion(true));
    }
    if groups.iter().any(|group| group.revision.is_none()) {
        return steps;
    }
    if !can_rise {
        steps.extend(noted.map(|_| Step::NoteUpgrade(None)));
        if noted.is_some() && !is_outdated {
            steps.push(Step::Tell(format!(
                "the cluster has version {}; older releases can't run it",
                status.version
            )));
        }
        return steps;
    }

    let held = format!("the cluster version stays at {}, so `helm rollback` works", status.version);
    let unready = groups.iter().find_map(|group| {
        (0..group.replicas)
            .find(|ordinal| !group.is_ready(*ordinal))
            .map(|ordinal| group.describe_unready(ordinal))
    });
    let revisions = groups.map(|group| group.revision.as_deref().unwrap_or_default()).join(" ");
    let since = noted.and_then(|noted| noted.strip_prefix(&revisions)?.trim().parse::<i64>().ok());
    let due = since.map(|since| since.saturating_add(i64::from(facts.settings.hold_version_hours) * 3600));
    steps.push(match (unready, due) {
        (Some(reason), _) => Step::Wait(format!("{held}: {reason}")),
        (None, None) => Step::NoteUpgrade(Some(format!("{revisions} {}", facts.now))),
        (None, Some(due)) if facts.now < due => Step::Wait(format!(
            "{held}; it rises to {} within {} h, or at once with care.holdVersionHours=0",
            status.version_known,
            due.abs_diff(facts.now).div_ceil(3600)
        )),
        (None, Some(_)) if is_left_to_rise => return steps,
        (None, Some(_)) => Step::HoldVersion(false),
    });
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::care::plan::example::{assert_waits, changes, cluster};
    use crate::release::Role;

    const HOLD: Step = Step::HoldVersion(true);

    fn held(facts: &Facts) -> Hold {
        let mut hold = Hold::default();
        hold.note_held(facts);
        hold.observe(facts);
        hold
    }

    /// All pods have run a release with version 13 for these hours.
    fn upgraded(hours: i64) -> Facts {
        let mut facts = cluster(3, 3);
        facts.status.version_known = 13;
        let steps = plan(&facts, &held(&facts));
        let [Step::NoteUpgrade(note)] = &steps[..] else { panic!("{steps:?}") };
        facts.groups.masters.upgraded.clone_from(note);
        facts.now += hours * 3600;
        facts
    }

    #[test]
    fn every_master_is_told_to_hold_the_version() {
        let mut facts = cluster(3, 3);
        assert_eq!(plan(&facts, &Hold::default()), [HOLD]);
        let hold = held(&facts);
        assert_eq!(plan(&facts, &hold), []);
        facts.status.masters[2].id = 99;
        assert_eq!(plan(&facts, &hold), [HOLD]);
    }

    #[test]
    fn version_rises_after_a_day_and_is_held_again() {
        let facts = upgraded(23);
        assert_waits(&plan(&facts, &held(&facts)), "rises to 13 within 1 h");
        let mut facts = upgraded(24);
        assert_eq!(plan(&facts, &held(&facts)), [Step::HoldVersion(false)]);
        facts.status.version_held = false;
        assert_eq!(plan(&facts, &held(&facts)), []);
        facts.status.version = 13;
        assert_eq!(changes(plan(&facts, &held(&facts))), [HOLD, Step::NoteUpgrade(None)]);
    }

    #[test]
    fn rollback_keeps_the_version_from_rising() {
        let mut facts = upgraded(25);
        facts.change_chart("old");
        assert_eq!(plan(&facts, &held(&facts)), [Step::NoteUpgrade(None)]);
        facts.status.version_held = false;
        assert_eq!(plan(&facts, &held(&facts))[0], HOLD);
    }

    #[test]
    fn time_of_another_upgrade_does_not_count() {
        let mut facts = upgraded(25);
        facts.groups.masters.upgraded = Some("x y 5".to_owned());
        assert!(matches!(plan(&facts, &held(&facts))[..], [Step::NoteUpgrade(Some(_))]));
    }

    #[test]
    fn version_does_not_rise_while_a_pod_is_unready() {
        let mut facts = upgraded(25);
        facts.pod(Role::Chunkserver, 1).is_ready = false;
        assert_waits(&plan(&facts, &held(&facts)), "chunkserver-1 is not ready");
    }

    #[test]
    fn operator_may_let_the_version_rise_by_hand() {
        let mut facts = upgraded(1);
        facts.status.version_held = false;
        let hold = held(&facts);
        assert_eq!(changes(plan(&facts, &hold)), []);
        facts.now += RISE_SECONDS;
        assert_eq!(changes(plan(&facts, &hold)), [HOLD]);
    }
}
