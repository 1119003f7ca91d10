//! Tests of scaling.

use super::*;
use crate::care::plan::example::{assert_waits, changes, cluster};
use crate::release::Role::{Chunkserver, Master};

const UNNEEDED: Step = Step::NoteRemoval { ordinal: 3, removal: Some(Removal::Unneeded) };
const STOP: Step = Step::Resize { replicas: 3 };
const DELETE: Step = Step::DeleteClaim { ordinal: 3 };

/// Has four servers of each role, and wants three.
fn too_large() -> Facts {
    let mut facts = cluster(4, 4);
    Role::ALL.into_iter().for_each(|role| facts.group(role).wanted = 3);
    facts
}

/// Does what Kubernetes and the cluster do after a step, and checks that the step was safe.
fn take(facts: &mut Facts, role: Role, step: &Step) {
    let fresh = cluster(9, 9);
    if let Step::Resize { replicas } = *step {
        let before = std::mem::replace(&mut facts.group(role).replicas, replicas);
        for ordinal in replicas..before {
            facts.group(role).pods.remove(&ordinal);
            assert!(role == Chunkserver || !facts.status.has_server(Master, ordinal));
            for server in facts
                .status
                .chunkservers
                .iter_mut()
                .filter(|one| role == Chunkserver && one.ordinal == Some(ordinal))
            {
                assert!(server.is_drained());
                server.alive = false;
            }
        }
        for ordinal in before..replicas {
            let new = fresh.groups.of(role);
            facts.group(role).pods.insert(ordinal, new.pods[&ordinal].clone());
            assert!(facts.group(role).claims.insert(ordinal, new.claims[&ordinal].clone()).is_none());
            match role {
                Master => facts.status.masters.push(fresh.status.masters[ordinal as usize].clone()),
                Chunkserver => {
                    facts.status.chunkservers.push(fresh.status.chunkservers[ordinal as usize].clone())
                }
            }
        }
    } else if let Step::NoteRemoval { ordinal, removal } = *step {
        facts.claim(role, ordinal).removal = removal;
    } else if let Step::Drain { server } | Step::CancelDrain { server } = *step {
        let server = facts.status.chunkservers.iter_mut().find(|one| one.id == server).unwrap();
        (server.draining, server.chunks_left) = (matches!(step, Step::Drain { .. }), Some(0));
    } else if let Step::RevokeAndForget { server } = *step {
        facts.status.chunkservers.retain(|one| one.id != server || one.alive);
    } else if let Step::RemoveMaster { master } = *step {
        facts.status.masters.retain(|one| one.id != master);
    } else if let Step::DeleteClaim { ordinal } = *step {
        assert!(!facts.status.has_server(role, ordinal) && !facts.group(role).pods.contains_key(&ordinal));
        facts.group(role).claims.remove(&ordinal);
    }
}

/// Takes only the first step of each plan that is not a repetition, as if the controller were killed after each.
fn run(facts: &mut Facts, role: Role, steps_max: usize) -> Vec<Step> {
    let mut taken = Vec::new();
    for _ in 0..steps_max {
        for step in changes(plan(facts, role)) {
            let before = format!("{facts:?}");
            take(facts, role, &step);
            if before != format!("{facts:?}") {
                taken.push(step);
                break;
            }
        }
    }
    taken
}

#[test]
fn chunkserver_is_drained_first_and_its_claim_goes_last() {
    let draining = Step::NoteRemoval { ordinal: 3, removal: Some(Removal::Draining) };
    let steps =
        [draining, Step::Drain { server: 13 }, UNNEEDED, STOP, Step::RevokeAndForget { server: 13 }, DELETE];
    assert_eq!(run(&mut too_large(), Chunkserver, 20), steps);
}

#[test]
fn master_is_removed_before_it_is_stopped() {
    assert_eq!(
        run(&mut too_large(), Master, 20),
        [UNNEEDED, Step::RemoveMaster { master: 13 }, STOP, DELETE]
    );
}

#[test]
fn growing_at_any_step_of_a_removal_ends_well() {
    for role in Role::ALL {
        for steps in 0..8 {
            let mut facts = too_large();
            run(&mut facts, role, steps);
            facts.group(role).wanted = 5;
            run(&mut facts, role, 20);
            let group = facts.groups.of(role);
            assert_eq!((group.replicas, plan(&facts, role)), (5, vec![]), "{role:?} after {steps}");
            assert!((0..5).all(|ordinal| facts.status.hears(role, ordinal)), "{role:?} after {steps}");
            assert!(group.claims.values().all(|claim| claim.removal.is_none()));
            assert!(facts.status.chunkservers.iter().all(|server| !server.draining));
        }
    }
}

#[test]
fn pod_stays_while_chunks_have_to_move() {
    let mut facts = too_large();
    facts.status.chunkservers[3].draining = true;
    assert_waits(&plan(&facts, Chunkserver), "its chunks have to move");
    facts.status.chunkservers[3].chunks_left = Some(5);
    facts.status.chunkservers[3].drain_waits_for = Some("another chunkserver with room".to_owned());
    assert_waits(&plan(&facts, Chunkserver), "5 chunks have to move, which needs another");
}

#[test]
fn drain_of_an_operator_is_left_alone() {
    let mut facts = cluster(3, 4);
    (facts.status.chunkservers[3].draining, facts.status.chunkservers[3].chunks_left) = (true, Some(0));
    assert_eq!(plan(&facts, Chunkserver), []);
}

#[test]
fn dead_chunkserver_leaves_once_it_is_replaced() {
    let mut facts = too_large();
    facts.stop_chunkserver(3, 5);
    assert_waits(&plan(&facts, Chunkserver), "it is down");
    facts.stop_chunkserver(3, 600);
    assert_eq!(plan(&facts, Chunkserver), [UNNEEDED, STOP]);
    facts.status.chunks_below_goal = Some(1);
    assert_waits(&plan(&facts, Chunkserver), "it is down");
}

#[test]
fn claim_stays_while_chunks_may_need_it() {
    let mut facts = too_large();
    run(&mut facts, Chunkserver, 4);
    (facts.status.chunks_below_goal, facts.status.chunkservers[3].chunks_left) = (Some(1), Some(1));
    assert_waits(&plan(&facts, Chunkserver), "chunks may lack replicas");
    facts.groups.chunkservers.wanted = 4;
    assert_eq!(changes(plan(&facts, Chunkserver)), [Step::Resize { replicas: 4 }]);
}

#[test]
fn server_that_was_scaled_away_by_hand_comes_back() {
    for role in Role::ALL {
        let mut facts = too_large();
        facts.group(role).replicas = 2;
        facts.group(role).pods.retain(|ordinal, _| *ordinal < 2);
        assert_eq!(changes(plan(&facts, role)), [Step::Resize { replicas: 4 }]);
    }
}

#[test]
fn disk_of_a_stranger_is_never_deleted() {
    let mut facts = too_large();
    facts.status.chunkservers.pop();
    assert_eq!(run(&mut facts.clone(), Chunkserver, 20), [STOP]);
    facts.claim(Chunkserver, 3).has_disk = false;
    assert_eq!(run(&mut facts, Chunkserver, 20), [UNNEEDED, STOP, DELETE]);
}

#[test]
fn master_leaves_only_a_healthy_group_that_another_leads() {
    let mut facts = too_large();
    (facts.status.masters[0].leader, facts.status.masters[3].leader) = (false, true);
    assert_eq!(plan(&facts, Master), [Step::HandOver { master: 10 }]);
    facts.stop_master(1);
    assert_waits(&plan(&facts, Master), "master-1 is not ready");
}
