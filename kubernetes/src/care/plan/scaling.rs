//! Brings the number of servers to what the chart wants. A StatefulSet can only drop its last pod, so servers leave one
//! at a time, from the end.
//!
//! A chunkserver is drained, stopped, revoked and forgotten; a master is removed, then stopped. The claim is deleted last,
//! and before the set grows again: a new pod must not start with the disk of a server that has left.

#[cfg(test)]
mod tests;

use super::budgets::masters_obstacle;
use super::{Facts, Step};
use crate::care::objects::{Group, Removal};
use crate::release::Role;

pub(in crate::care) fn plan(facts: &Facts, role: Role) -> Vec<Step> {
    let group = facts.groups.of(role);
    if !group.is_sized {
        return Vec::new();
    }
    clean_up(facts, group).or_else(|| take_back(facts, group)).unwrap_or_else(|| {
        let replicas = group.wanted.max(servers_with_data(facts, group));
        if replicas > group.replicas {
            vec![
                Step::Resize { replicas },
                Step::Tell(format!("growing from {} to {replicas} pods", group.replicas)),
            ]
        } else if group.replicas > group.wanted.max(1) {
            shrink(facts, group, group.replicas - 1)
        } else {
            Vec::new()
        }
    })
}

fn is_unneeded(group: &Group, ordinal: u32) -> bool {
    group.claims.get(&ordinal).is_some_and(|claim| claim.removal == Some(Removal::Unneeded))
}

/// How many pods it takes to run all servers that have not left in order, as after `kubectl scale`.
fn servers_with_data(facts: &Facts, group: &Group) -> u32 {
    let mut ordinals = group.claims.iter().filter(|(_, claim)| !claim.is_ending).map(|(ordinal, _)| *ordinal);
    let last = ordinals.rfind(|at| facts.status.has_server(group.role, *at) && !is_unneeded(group, *at));
    last.map_or(0, |last| last.saturating_add(1))
}

/// Finishes the removal of a server whose pod is no longer part of the set.
fn clean_up(facts: &Facts, group: &Group) -> Option<Vec<Step>> {
    let status = &facts.status;
    let ordinals = status.masters.iter().map(|master| master.ordinal);
    let ordinals = ordinals.chain(status.chunkservers.iter().map(|server| server.ordinal)).flatten();
    let without_claim = ordinals.filter(|at| {
        *at >= group.wanted && !group.claims.contains_key(at) && status.has_server(group.role, *at)
    });
    let unneeded = group.claims.iter().filter(|(at, claim)| claim.is_ending || is_unneeded(group, **at));
    let ordinal =
        unneeded.map(|(at, _)| *at).chain(without_claim).filter(|at| *at >= group.replicas).min()?;

    let pod = group.pod_name(ordinal);
    let wait = |reason: &str| Some(vec![Step::Wait(format!("the removal of {pod} waits: {reason}"))]);
    if group.pods.contains_key(&ordinal) || status.hears(group.role, ordinal) {
        return wait("its pod has not terminated; if its node is gone for good, run `kubectl delete node`");
    }
    let mut steps: Vec<Step> = match group.role {
        Role::Master => {
            status.masters_of(ordinal).map(|master| Step::RemoveMaster { master: master.id }).collect()
        }
        Role::Chunkserver
            if status.is_whole() || status.chunkservers_of(ordinal).all(|server| server.is_drained()) =>
        {
            status
                .chunkservers_of(ordinal)
                .map(|server| Step::RevokeAndForget { server: server.id })
                .collect()
        }
        // The pod is wanted again, and its disk may help.
        Role::Chunkserver if ordinal < group.wanted && status.chunks_below_goal.is_some() => return None,
        Role::Chunkserver => return wait("chunks may lack replicas; see `gfs fsck`"),
    };
    match group.claims.get(&ordinal) {
        Some(claim) if claim.is_ending && steps.is_empty() => {
            return wait("Kubernetes is deleting its claim");
        }
        Some(claim) if !claim.is_ending => steps.push(Step::DeleteClaim { ordinal }),
        Some(_) | None => {}
    }
    steps.push(Step::Tell(format!("{pod} has left the cluster, and its claim is deleted")));
    Some(steps)
}

/// Ends the removal of a server that is wanted again.
fn take_back(facts: &Facts, group: &Group) -> Option<Vec<Step>> {
    let mut claims = group.claims.range(..group.replicas.min(group.wanted));
    let (&ordinal, _) = claims.find(|(_, claim)| claim.removal.is_some())?;
    if is_unneeded(group, ordinal)
        && !facts.status.has_server(group.role, ordinal)
        && ordinal + 1 == group.replicas
    {
        // It has left already, so it needs a new disk.
        return Some(vec![Step::Resize { replicas: ordinal }]);
    }
    let draining = facts
        .status
        .chunkservers_of(ordinal)
        .filter(|server| group.role == Role::Chunkserver && server.draining);
    let mut steps: Vec<Step> = draining.map(|server| Step::CancelDrain { server: server.id }).collect();
    steps.push(Step::NoteRemoval { ordinal, removal: None });
    steps.push(Step::Tell(format!("{} stays", group.pod_name(ordinal))));
    Some(steps)
}

fn shrink(facts: &Facts, group: &Group, ordinal: u32) -> Vec<Step> {
    let pod = group.pod_name(ordinal);
    let wait = |reason: &str| Step::Wait(format!("the removal of {pod} waits: {reason}"));
    let note =
        |removal| group.claims.get(&ordinal).map(|_| Step::NoteRemoval { ordinal, removal: Some(removal) });
    let stop = Step::Resize { replicas: ordinal };

    if !facts.status.has_server(group.role, ordinal) {
        let claim = group.claims.get(&ordinal).filter(|_| !is_unneeded(group, ordinal));
        return match claim {
            // Nothing says whose data is on this disk.
            Some(claim) if claim.has_disk => {
                vec![
                    stop,
                    Step::Tell(format!(
                        "{pod} was not a member of the cluster, so its claim data-{pod} is kept"
                    )),
                ]
            }
            Some(_) => note(Removal::Unneeded).into_iter().chain([stop]).collect(),
            None => vec![stop],
        };
    }
    let unneeded = note(Removal::Unneeded).into_iter();
    let Some(server) = facts.status.chunkserver(ordinal).filter(|_| group.role == Role::Chunkserver) else {
        if let Some(obstacle) = masters_obstacle(facts, group.wanted) {
            return vec![wait(&obstacle)];
        }
        if facts.leads(ordinal) {
            return facts.successor(ordinal).map(|master| Step::HandOver { master }).into_iter().collect();
        }
        let removals =
            facts.status.masters_of(ordinal).map(|master| Step::RemoveMaster { master: master.id });
        return unneeded.chain(removals).chain([stop]).collect();
    };
    if server.is_drained() || (server.is_long_silent() && facts.status.is_whole()) {
        unneeded.chain([stop]).collect()
    } else if !server.alive {
        let end = server
            .maintenance_ms
            .filter(|_| server.is_long_silent())
            .map(|_| Step::EndMaintenance { server: server.id });
        end.into_iter()
            .chain([wait("it is down, and its replicas are not replaced yet; see `gfs fsck`")])
            .collect()
    } else if !server.draining {
        note(Removal::Draining).into_iter().chain([Step::Drain { server: server.id }]).collect()
    } else {
        let left = server.chunks_left.map_or_else(|| "its".to_owned(), |chunks| chunks.to_string());
        let lacks =
            server.drain_waits_for.as_ref().map(|what| format!(", which needs {what}")).unwrap_or_default();
        vec![wait(&format!("{left} chunks have to move{lacks}"))]
    }
}
