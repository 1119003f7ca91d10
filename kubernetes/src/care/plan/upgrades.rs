//! Replaces outdated pods one at a time, in the order of `docs/run/upgrades.md`: followers, the leader, chunkservers.
//! `racks.rs` adds other chunkservers of the same rack.

use super::budgets::Verdict;
use super::{Facts, Step, maintenance};
use crate::care::objects::Group;
use crate::release::Role;

/// `verdict` is the budget of this role.
pub(in crate::care) fn plan(facts: &Facts, role: Role, verdict: &Verdict) -> Vec<Step> {
    let group = facts.groups.of(role);
    let left = group.outdated().count();
    if left == 0 || facts.groups.both().iter().any(|group| group.revision.is_none()) {
        return Vec::new();
    }
    let wait = |reason: &str| vec![Step::Wait(format!("{left} outdated pods wait: {reason}"))];
    let tell = |ordinal| Step::Tell(format!("replacing the outdated pod {}", group.pod_name(ordinal)));

    // A mistake in the values must cost one pod at most, even in a cluster that could do without more.
    let unproven = facts.groups.both().into_iter().find_map(describe_unready_new_pod);
    if let Some(ordinal) =
        group.outdated().find(|ordinal| is_stuck(facts, group, *ordinal, unproven.is_some()))
    {
        return vec![Step::DeletePod { ordinal }, tell(ordinal)];
    }
    if let Some(reason) = unproven {
        return wait(&reason);
    }
    if role == Role::Chunkserver && facts.groups.masters.outdated().next().is_some() {
        return wait("the masters are upgraded first");
    }
    if let Some(obstacle) = verdict.obstacle() {
        return wait(obstacle);
    }
    let running = group.outdated().filter(|ordinal| group.is_ready(*ordinal));
    let Some(ordinal) = running.min_by_key(|ordinal| role == Role::Master && facts.leads(*ordinal)) else {
        return group
            .outdated()
            .next()
            .map_or_else(Vec::new, |ordinal| wait(&group.describe_unready(ordinal)));
    };
    if group.budget.as_ref().is_some_and(|budget| !budget.allows_eviction) {
        return wait("the disruption budget allows no eviction yet");
    }
    let mut steps = Vec::new();
    match role {
        Role::Master if !facts.status.version_held => return wait("the cluster version is not held yet"),
        Role::Master if group.replicas > group.wanted => return wait("masters are being removed"),
        // The controller of the next leader replaces this pod.
        Role::Master if facts.leads(ordinal) => {
            if let Some(master) = facts.successor(ordinal) {
                return vec![Step::HandOver { master }];
            }
        }
        Role::Master => {}
        Role::Chunkserver => {
            if let Some(server) = facts.status.chunkserver(ordinal) {
                steps.push(Step::CheckStop { server: server.id });
                steps.extend(maintenance::begin(facts, ordinal, server));
            }
        }
    }
    steps.extend([Step::Evict { ordinal }, tell(ordinal)]);
    steps
}

fn describe_unready_new_pod(group: &Group) -> Option<String> {
    let mut pods = 0..group.replicas;
    let ordinal = pods.find(|ordinal| !group.is_outdated(*ordinal) && !group.is_ready(*ordinal))?;
    Some(group.describe_unready(ordinal))
}

/// Whether an outdated pod serves nobody. It is replaced out of turn, because the new values may be what it lacks.
fn is_stuck(facts: &Facts, group: &Group, ordinal: u32, is_new_pod_unready: bool) -> bool {
    let Some(pod) = group.pods.get(&ordinal).filter(|pod| !pod.is_ready && !pod.is_ending) else {
        return false;
    };
    // One that has started may recover by itself, which it might not with the new values.
    !facts.status.hears(group.role, ordinal) && (pod.is_pending || !is_new_pod_unready)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::care::plan::budgets::{judge_chunkservers, judge_masters};
    use crate::care::plan::example::{assert_waits, changes, cluster};
    use crate::release::Role::{Chunkserver, Master};

    fn plan_of(facts: &Facts, role: Role) -> Vec<Step> {
        plan(facts, role, &if role == Master { judge_masters(facts) } else { judge_chunkservers(facts) })
    }

    fn outdated(masters: u32) -> Facts {
        let mut facts = cluster(masters, 4);
        facts.change_chart("b");
        facts
    }

    fn with_new_masters() -> Facts {
        let mut facts = outdated(3);
        (0..3).for_each(|ordinal| facts.pod(Master, ordinal).revision = "b".to_owned());
        facts
    }

    #[test]
    fn followers_go_first_and_chunkservers_last() {
        let (mut facts, mut done) = (outdated(3), Vec::new());
        for _ in 0..20 {
            let steps = Role::ALL.map(|role| changes(plan_of(&facts, role)).pop().map(|step| (role, step)));
            assert!(steps.iter().flatten().count() <= 1, "{steps:?}");
            for (role, step) in steps.into_iter().flatten() {
                if let Step::Evict { ordinal } = step {
                    facts.pod(role, ordinal).revision = "b".to_owned();
                    done.push(facts.groups.of(role).pod_name(ordinal));
                } else if let Step::HandOver { master } = step {
                    facts.status.masters.iter_mut().for_each(|one| one.leader = one.id == master);
                    done.push(format!("m{master} leads"));
                }
            }
        }
        assert_eq!(done[..5], ["master-1", "master-2", "m11 leads", "master-0", "chunkserver-0"]);
        assert_eq!(done.len(), 8);
    }

    #[test]
    fn only_master_replaces_its_own_pod() {
        assert_eq!(changes(plan_of(&outdated(1), Master)), [Step::Evict { ordinal: 0 }]);
    }

    #[test]
    fn no_master_is_replaced_before_the_version_is_held() {
        let mut facts = outdated(3);
        facts.status.version_held = false;
        assert_waits(&plan_of(&facts, Master), "not held");
    }

    #[test]
    fn chunkserver_is_checked_and_announced_first() {
        let mut facts = with_new_masters();
        let steps = [
            Step::CheckStop { server: 10 },
            Step::NoteMaintenance { ordinal: 0, is_ours: true },
            Step::BeginMaintenance { server: 10, minutes: 30 },
            Step::Evict { ordinal: 0 },
        ];
        assert_eq!(changes(plan_of(&facts, Chunkserver)), steps);
        facts.status.chunks_below_goal = Some(2);
        assert_waits(&plan_of(&facts, Chunkserver), "4 outdated pods wait: 2 chunks lack replicas");
    }

    #[test]
    fn bad_values_cost_one_pod_and_better_ones_mend_it() {
        let mut facts = with_new_masters();
        facts.stop_chunkserver(0, 3600);
        facts.pod(Chunkserver, 0).revision = "b".to_owned();
        facts.pod(Chunkserver, 0).trouble = Some("CrashLoopBackOff".to_owned());
        assert_eq!(judge_chunkservers(&facts), Verdict::Open { down: 1 });
        assert_waits(&plan_of(&facts, Chunkserver), "chunkserver-0 is not ready (CrashLoopBackOff)");

        facts.change_chart("a");
        facts.status.chunks_below_goal = Some(9);
        assert_eq!(changes(plan_of(&facts, Chunkserver)), [Step::DeletePod { ordinal: 0 }]);
    }

    #[test]
    fn crashed_pod_is_spared_values_that_may_be_bad() {
        let mut facts = outdated(3);
        facts.stop_master(1);
        facts.pod(Master, 1).revision = "b".to_owned();
        facts.stop_chunkserver(2, 4);
        assert_waits(&plan_of(&facts, Chunkserver), "master-1 is not ready");
    }

    #[test]
    fn unready_pod_whose_server_works_is_not_stuck() {
        let mut facts = outdated(3);
        facts.pod(Master, 2).is_ready = false;
        assert_waits(&plan_of(&facts, Master), "master-2 is not ready");
    }

    #[test]
    fn nothing_happens_until_kubernetes_knows_the_revision() {
        let mut facts = outdated(3);
        facts.groups.masters.revision = None;
        assert_eq!(Role::ALL.map(|role| plan_of(&facts, role)), [[], []]);
    }
}
