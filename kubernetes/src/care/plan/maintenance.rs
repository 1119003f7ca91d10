//! Maintenance keeps the replicas of a chunkserver from being copied while its node is drained or its pod is replaced.
//!
//! It is never prolonged for a silent server: if the node doesn't return, repair begins.

use super::{Facts, Step};
use crate::care::objects::Claim;
use crate::care::status::Chunkserver;

/// The maintenance of a live server is renewed when less than this part of it is left.
const RENEWED_BELOW_PERCENT: u64 = 90;

pub(in crate::care) fn plan(facts: &Facts) -> Vec<Step> {
    let group = &facts.groups.chunkservers;
    let mut steps = Vec::new();
    for (&ordinal, claim) in group.claims.range(..group.replicas) {
        let node = group.pods.get(&ordinal).and_then(|pod| pod.node.as_ref());
        if let Some(node) = node.filter(|node| Some(*node) != claim.node.as_ref()) {
            steps.push(Step::NoteNode { ordinal, node: node.clone() });
        }
        let Some(server) = facts.status.chunkserver(ordinal) else { continue };
        let name = group.pod_name(ordinal);
        // With a network disk, an evicted pod can have its next node before a tick has seen the drain.
        let former = claim.node.as_ref().filter(|_| !group.is_ready(ordinal));
        match node.into_iter().chain(former).find(|node| facts.cordoned_nodes.contains(*node)) {
            Some(node) if needs_maintenance(facts, claim, server) => {
                steps.extend(begin(facts, ordinal, server));
                steps.push(Step::Tell(format!(
                    "{node} is cordoned or being drained: the replicas of {name} are not replaced in the first {} minutes of its absence",
                    facts.settings.maintenance_minutes
                )));
            }
            None if claim.has_maintenance && server.alive && group.is_ready(ordinal) => steps.extend([
                Step::EndMaintenance { server: server.id },
                Step::NoteMaintenance { ordinal, is_ours: false },
                Step::Tell(format!("the maintenance of {name} has ended")),
            ]),
            Some(_) | None => {}
        }
    }
    steps
}

fn needs_maintenance(facts: &Facts, claim: &Claim, server: &Chunkserver) -> bool {
    let whole_ms = u64::from(facts.settings.maintenance_minutes) * 60_000;
    match (claim.has_maintenance, server.maintenance_ms) {
        (true, left_ms) => server.alive && left_ms.unwrap_or(0) < whole_ms / 100 * RENEWED_BELOW_PERCENT,
        (false, Some(_)) => false,
        // A drain may stop the pod before the cordon is seen. But a node that was cordoned after it had died must not
        // halt the repair.
        (false, None) => !server.is_long_silent(),
    }
}

/// Leaves alone a maintenance that an operator has begun.
pub(super) fn begin(facts: &Facts, ordinal: u32, server: &Chunkserver) -> Vec<Step> {
    let Some(claim) = facts.groups.chunkservers.claims.get(&ordinal) else { return Vec::new() };
    let begin = Step::BeginMaintenance { server: server.id, minutes: facts.settings.maintenance_minutes };
    match (claim.has_maintenance, server.maintenance_ms) {
        (true, _) => vec![begin],
        (false, None) => vec![Step::NoteMaintenance { ordinal, is_ours: true }, begin],
        (false, Some(_)) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::care::plan::example::{changes, cluster};
    use crate::release::Role::Chunkserver;

    const NOTE: Step = Step::NoteMaintenance { ordinal: 1, is_ours: true };
    const BEGIN: Step = Step::BeginMaintenance { server: 11, minutes: 30 };

    fn cordoned() -> Facts {
        Facts { cordoned_nodes: ["node1".to_owned()].into(), ..cluster(3, 4) }
    }

    #[test]
    fn cordon_begins_maintenance_and_uncordon_ends_it() {
        assert_eq!(plan(&cluster(3, 4)), []);
        let mut facts = cordoned();
        assert_eq!(changes(plan(&facts)), [NOTE, BEGIN]);
        facts.claim(Chunkserver, 1).has_maintenance = true;
        facts.status.chunkservers[1].maintenance_ms = Some(29 * 60_000);
        assert_eq!(plan(&facts), []);
        facts.cordoned_nodes.clear();
        let ended =
            [Step::EndMaintenance { server: 11 }, Step::NoteMaintenance { ordinal: 1, is_ours: false }];
        assert_eq!(changes(plan(&facts)), ended);
        facts.stop_chunkserver(1, 5);
        assert_eq!(plan(&facts), []);
    }

    #[test]
    fn claim_remembers_the_node_of_an_evicted_pod() {
        let mut facts = cordoned();
        facts.stop_chunkserver(1, 2);
        facts.pod(Chunkserver, 1).node = None;
        assert_eq!(changes(plan(&facts)), [NOTE, BEGIN]);
        facts.pod(Chunkserver, 1).node = Some("node7".to_owned());
        let moved = Step::NoteNode { ordinal: 1, node: "node7".to_owned() };
        assert_eq!(changes(plan(&facts)), [moved.clone(), NOTE, BEGIN]);
        facts.pod(Chunkserver, 1).is_ready = true;
        assert_eq!(plan(&facts), [moved]);
    }

    #[test]
    fn maintenance_is_renewed_only_for_a_live_server() {
        let mut facts = cordoned();
        facts.claim(Chunkserver, 1).has_maintenance = true;
        facts.status.chunkservers[1].maintenance_ms = Some(20 * 60_000);
        assert_eq!(changes(plan(&facts)), [BEGIN]);
        facts.stop_chunkserver(1, 5);
        assert_eq!(plan(&facts), []);
        facts.status.chunkservers[1].maintenance_ms = None;
        assert_eq!(plan(&facts), []);
    }

    #[test]
    fn cordon_of_a_dead_node_does_not_halt_repair() {
        let mut facts = cordoned();
        facts.stop_chunkserver(1, 300);
        assert_eq!(plan(&facts), []);
    }

    #[test]
    fn maintenance_of_an_operator_is_left_alone() {
        for mut facts in [cordoned(), cluster(3, 4)] {
            facts.status.chunkservers[1].maintenance_ms = Some(60_000);
            assert_eq!(plan(&facts), []);
            assert_eq!(begin(&facts, 1, &facts.status.chunkservers[1]), []);
        }
    }
}
