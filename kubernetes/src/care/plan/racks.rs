//! Replaces the outdated chunkservers of a rack together (docs/develop/decisions/0064).

use std::collections::BTreeSet;

use super::{Facts, Step, maintenance};
use crate::care::status::Chunkserver;

/// Chunks keep at least this many replicas without the rack, whatever is allowed for the stop of one server.
const KEEP_REPLICAS_MIN: u32 = 2;
/// Up to this many chunkservers are replaced one by one. That is quick enough, and clients notice it least.
const SMALL_CLUSTER_MAX: u32 = 50;

/// A plan that may be followed only if `gfs ok-to-stop` agrees.
#[derive(PartialEq, Eq, Debug)]
pub(in crate::care) struct RackPlan {
    pub(in crate::care) servers: Vec<u64>,
    pub(in crate::care) keep_replicas: u32,
    pub(in crate::care) steps: Vec<Step>,
}

/// Widens the plan that evicts one chunkserver to at most `pods_max` of its rack. `None` if that one must go alone.
pub(in crate::care) fn plan(facts: &Facts, for_one: &[Step], pods_max: usize) -> Option<RackPlan> {
    let (group, status) = (&facts.groups.chunkservers, &facts.status);
    let first = for_one
        .iter()
        .find_map(|step| if let Step::Evict { ordinal } = step { Some(*ordinal) } else { None })?;
    // A mistake in the values must cost one pod at most, so the first goes alone.
    let is_proven = (0..group.replicas).any(|ordinal| !group.is_outdated(ordinal));
    let is_healthy = status.is_whole() && (0..group.replicas).all(|ordinal| group.is_ready(ordinal));
    // Scaling may stop a pod in the same tick, and a missing budget would hold up no drain.
    let is_undisturbed = group.replicas == group.wanted && group.budget.is_some();
    let rack = &status.chunkserver(first)?.rack;
    let keep_replicas = facts.settings.keep_replicas.max(status.min_replicas).max(KEEP_REPLICAS_MIN);
    if group.replicas <= SMALL_CLUSTER_MAX
        || !is_proven
        || !is_healthy
        || !is_undisturbed
        || rack.is_empty()
        || !can_write_without(facts, rack, keep_replicas)
    {
        return None;
    }
    let ordinals = [first].into_iter().chain(group.outdated().filter(|ordinal| *ordinal != first));
    let pods = ordinals.filter_map(|ordinal| Some((ordinal, status.chunkserver(ordinal)?)));
    let pods: Vec<_> = pods.filter(|(_, server)| server.rack == *rack).take(pods_max).collect();
    if pods.len() < 2 {
        return None;
    }
    let mut steps: Vec<_> =
        pods.iter().flat_map(|(ordinal, server)| maintenance::begin(facts, *ordinal, server)).collect();
    // The eviction fails if a drain has stopped a pod. Otherwise it uses up the budget, so that no drain can stop one.
    steps.push(Step::Evict { ordinal: first });
    steps.extend(pods.iter().skip(1).map(|&(ordinal, _)| Step::DeletePod { ordinal }));
    steps.push(Step::Tell(format!("replacing {} outdated pods of the rack {rack}", pods.len())));
    Some(RackPlan { servers: pods.iter().map(|(_, server)| server.id).collect(), keep_replicas, steps })
}

/// Whether new chunks, which `gfs ok-to-stop` has not seen, get enough replicas in other racks, with a server to spare.
fn can_write_without(facts: &Facts, rack: &str, replicas: u32) -> bool {
    let stays = |server: &&Chunkserver| server.alive && !server.draining && server.rack != rack;
    let others = facts.status.chunkservers.iter().filter(stays);
    let racks: BTreeSet<_> = others.clone().map(|server| &server.rack).collect();
    racks.len() >= replicas as usize && others.count() > replicas as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::care::plan::budgets::judge_chunkservers;
    use crate::care::plan::example::{changes, cluster};
    use crate::care::plan::upgrades;
    use crate::release::Role::Chunkserver;

    fn outdated(racks: usize) -> Facts {
        outdated_of(SMALL_CLUSTER_MAX + 1, racks)
    }

    /// The first chunkserver is replaced already. Pod N is in the rack N modulo `racks`.
    fn outdated_of(servers: u32, racks: usize) -> Facts {
        let mut facts = cluster(3, servers);
        facts.group(Chunkserver).revision = Some("b".to_owned());
        facts.pod(Chunkserver, 0).revision = "b".to_owned();
        for (ordinal, server) in facts.status.chunkservers.iter_mut().enumerate() {
            server.rack = format!("rack{}", ordinal % racks);
        }
        facts
    }

    fn plan_of(facts: &Facts, pods_max: usize) -> Option<RackPlan> {
        plan(facts, &upgrades::plan(facts, Chunkserver, &judge_chunkservers(facts)), pods_max)
    }

    #[test]
    fn racks_are_replaced_one_after_the_other() {
        let mut facts = outdated(3);
        for first in 1..=3 {
            let ordinals: Vec<u32> = (first..=SMALL_CLUSTER_MAX).step_by(3).collect();
            let servers: Vec<_> = ordinals.iter().map(|ordinal| 10 + u64::from(*ordinal)).collect();
            assert_eq!(plan_of(&facts, 40).unwrap().servers, servers);
            ordinals.iter().for_each(|ordinal| facts.pod(Chunkserver, *ordinal).revision = "b".to_owned());
        }
        assert_eq!(plan_of(&facts, 40), None);
    }

    #[test]
    fn small_clusters_replace_one_pod_at_a_time() {
        for servers in 1..=SMALL_CLUSTER_MAX {
            assert_eq!(plan_of(&outdated_of(servers, 3), 40), None);
        }
    }

    #[test]
    fn nothing_else_stops_until_the_whole_rack_is_back() {
        let mut facts = outdated(3);
        facts.pod(Chunkserver, 1).revision = "b".to_owned();
        let last = facts.pod(Chunkserver, 4);
        (last.is_ready, last.is_ending) = (false, true);
        for revision in ["a", "b"] {
            facts.pod(Chunkserver, 4).revision = revision.to_owned();
            let verdict = judge_chunkservers(&facts);
            assert_eq!(verdict.max_unavailable(), 0);
            assert!(changes(upgrades::plan(&facts, Chunkserver, &verdict)).is_empty());
            assert_eq!(plan_of(&facts, 40), None);
        }
    }

    #[test]
    fn no_pod_is_deleted_before_maintenance_and_eviction() {
        let steps = [
            Step::NoteMaintenance { ordinal: 1, is_ours: true },
            Step::BeginMaintenance { server: 11, minutes: 30 },
            Step::NoteMaintenance { ordinal: 4, is_ours: true },
            Step::BeginMaintenance { server: 14, minutes: 30 },
            Step::Evict { ordinal: 1 },
            Step::DeletePod { ordinal: 4 },
        ];
        assert_eq!(changes(plan_of(&outdated(3), 2).unwrap().steps), steps);
    }

    #[test]
    fn rack_must_leave_two_replicas_whatever_is_set() {
        let mut facts = outdated(3);
        (facts.settings.keep_replicas, facts.status.min_replicas) = (0, 1);
        assert_eq!(plan_of(&facts, 40).unwrap().keep_replicas, 2);
        facts.status.chunks_below_goal = Some(1);
        assert_eq!(plan_of(&facts, 40), None);
    }

    #[test]
    fn pod_goes_alone_unless_the_rack_can_be_spared() {
        assert_eq!([1, 2, 51].map(|racks| plan_of(&outdated(racks), 40)), [None, None, None]);
        assert_eq!(plan_of(&outdated(3), 1), None);
        let obstacles: [fn(&mut Facts); 6] = [
            |facts| facts.group(Chunkserver).budget = None,
            |facts| facts.group(Chunkserver).wanted -= 1,
            |facts| facts.pod(Chunkserver, 0).revision = "a".to_owned(),
            |facts| facts.stop_chunkserver(0, 3600),
            |facts| facts.status.chunkservers[..48].iter_mut().for_each(|server| server.draining = true),
            |facts| facts.group(Chunkserver).budget.as_mut().unwrap().allows_eviction = false,
        ];
        for (number, obstacle) in obstacles.into_iter().enumerate() {
            let mut facts = outdated(3);
            obstacle(&mut facts);
            assert_eq!(plan_of(&facts, 40), None, "obstacle {number}");
        }
    }
}
