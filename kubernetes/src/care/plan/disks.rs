//! Larger disks, and disks that were lost.

use super::{Facts, Step};
use crate::care::objects::{Claim, Group};
use crate::release::Role;

/// The claims whose disks are smaller than the chart wants.
pub(in crate::care) fn small_claims(group: &Group) -> impl Iterator<Item = (u32, &Claim)> {
    let claims =
        group.claims.range(..group.replicas.min(group.wanted)).map(|(ordinal, claim)| (*ordinal, claim));
    claims.filter(|(_, claim)| {
        !claim.is_ending && claim.capacity.as_ref().is_some_and(|size| size.bytes < group.wanted_size.bytes)
    })
}

pub(in crate::care) fn describe_small_claim(group: &Group, ordinal: u32) -> String {
    let pod = group.pod_name(ordinal);
    format!(
        "the disk of {pod} has not grown to {} yet; see `kubectl describe pvc data-{pod}`",
        group.wanted_size
    )
}

/// A StatefulSet can't change the size in its template, so each claim is enlarged, also that of a later pod.
pub(in crate::care) fn plan_sizes(facts: &Facts, role: Role) -> Vec<Step> {
    let group = facts.groups.of(role);
    let unasked = small_claims(group).filter(|(_, claim)| claim.request.bytes < group.wanted_size.bytes);
    let mut steps: Vec<Step> = unasked.map(|(ordinal, _)| Step::EnlargeClaim { ordinal }).collect();
    steps.extend(
        small_claims(group).next().map(|(ordinal, _)| Step::Wait(describe_small_claim(group, ordinal))),
    );
    steps
}

/// A pod that starts with an empty disk is a new chunkserver at the same address. The former one is forgotten when all
/// its replicas are replaced. A master needs nothing of the kind: the new one takes over the vote.
pub(in crate::care) fn plan_lost_disks(facts: &Facts) -> Vec<Step> {
    let (group, status) = (&facts.groups.chunkservers, &facts.status);
    let mut steps = Vec::new();
    for ordinal in (0..group.replicas).filter(|ordinal| status.hears(Role::Chunkserver, *ordinal)) {
        for former in status.chunkservers_of(ordinal).filter(|server| !server.alive) {
            let (server, pod) = (former.id, group.pod_name(ordinal));
            steps.extend(former.maintenance_ms.map(|_| Step::EndMaintenance { server }));
            if former.is_long_silent() && status.is_whole() {
                steps.push(Step::RevokeAndForget { server });
                steps.push(Step::Tell(format!(
                    "s{server}, the former disk of {pod}, is revoked and forgotten"
                )));
            } else {
                steps.push(Step::Wait(format!(
                    "{pod} has a new disk; its former server s{server} is forgotten when `gfs fsck` finds no replica missing"
                )));
            }
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::care::plan::example::{assert_waits, changes, cluster};
    use crate::care::status::Chunkserver;

    #[test]
    fn only_bound_claims_that_are_too_small_grow() {
        let mut facts = cluster(3, 4);
        facts.groups.chunkservers.wanted_size = "20Gi".parse().unwrap();
        facts.claim(Role::Chunkserver, 0).capacity = "1Ti".parse().ok();
        facts.claim(Role::Chunkserver, 1).capacity = None;
        facts.claim(Role::Chunkserver, 2).request = "20Gi".parse().unwrap();
        assert_eq!(changes(plan_sizes(&facts, Role::Chunkserver)), [Step::EnlargeClaim { ordinal: 3 }]);
        facts.groups.chunkservers.wanted = 3;
        assert_waits(&plan_sizes(&facts, Role::Chunkserver), "chunkserver-2 has not grown to 20Gi");
    }

    #[test]
    fn smaller_size_changes_nothing() {
        let mut facts = cluster(3, 3);
        facts.groups.masters.wanted_size = "1Gi".parse().unwrap();
        assert_eq!(plan_sizes(&facts, Role::Master), []);
    }

    #[test]
    fn server_of_a_lost_disk_is_forgotten_after_repair() {
        let mut facts = cluster(3, 3);
        facts.stop_chunkserver(1, 60);
        assert_eq!(plan_lost_disks(&facts), []);

        facts.status.chunkservers.push(Chunkserver {
            server: gfs_output::Chunkserver { id: 20, alive: true, ..Default::default() },
            ordinal: Some(1),
        });
        facts.status.chunks_below_goal = Some(4);
        facts.status.chunkservers[1].maintenance_ms = Some(60_000);
        assert_eq!(changes(plan_lost_disks(&facts)), [Step::EndMaintenance { server: 11 }]);
        facts.status.chunkservers[1].maintenance_ms = None;
        assert_waits(&plan_lost_disks(&facts), "former server s11");
        facts.status.chunks_below_goal = Some(0);
        assert_eq!(changes(plan_lost_disks(&facts)), [Step::RevokeAndForget { server: 11 }]);
    }
}
