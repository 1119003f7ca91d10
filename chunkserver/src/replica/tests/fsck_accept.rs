//! An operator's decision about a partial replica (docs/develop/decisions/0020).

use super::*;

/// A replica that was whole at v4 and has lost power.
fn after_power_cut() -> Replica {
    let end = ChunkPosition { serial: serial(3), length: 30, sealed: false };
    let held =
        ReplicaSummary { version: version(4), adopted: version(4), end, partial: true, restored: false };
    Replica::from_disk(server(1), CHUNK, held, CommitState::Unknown, ChunkValidation::default())
}

/// A grant of v5 to these members, with the first as the primary.
fn grant(members: &[u64], base: &[u64], accepted: bool) -> Grant {
    let peer = |id: &u64| Peer { server: server(*id), address: format!("host:{id}") };
    Grant {
        version: version(5),
        members: members.iter().map(peer).collect(),
        base: base.iter().copied().map(server).collect(),
        primary: server(members[0]),
        writer: false,
        keeps_readers: false,
        fresh: false,
        accepted,
        chunk_bytes: ChunkBytes::DEFAULT,
    }
}

/// Stores a grant. Returns `None` if the replica may not lead the reconciliation, otherwise the server whose
/// content is chosen.
fn leads(mut replica: Replica, grant: Grant) -> Option<Option<ServerId>> {
    let held = ReplicaSummary { version: grant.version, ..replica.summary() };
    let participation = Replica::decide_participation(server(1), CHUNK, Some(version(4)), &grant).unwrap();
    replica.on_version_stored(grant, participation, held, at(1));
    assert_eq!(replica.summary().partial, held.partial, "the flag stays until it has adopted");
    match replica.grant_to_reconcile(version(5)) {
        Ok(Step::Pending(grant)) => {
            Some(most_advanced_member(&grant, &[Candidate { server: server(1), held }]))
        }
        Ok(Step::Done) => panic!("no reconciliation has taken place"),
        Err(_) => None,
    }
}

#[test]
fn partial_replica_leads_a_grant_only_if_accepted() {
    // Guard partial_forgotten, power_cut_ignored: without a decision, a partial replica can't be in the base.
    assert_eq!(leads(after_power_cut(), grant(&[1], &[1], false)), None);
    assert_eq!(leads(after_power_cut(), grant(&[1, 2], &[1, 2], false)), None);
    assert_eq!(leads(after_power_cut(), grant(&[1], &[1], true)), Some(Some(server(1))));
    // A decision is about one server: with several base members it is unclear whose content was accepted.
    assert_eq!(leads(after_power_cut(), grant(&[1, 2], &[1, 2], true)), None);
}

#[test]
fn operator_decision_does_not_cover_other_members() {
    let end = ChunkPosition { serial: serial(9), length: 90, sealed: false };
    let held =
        ReplicaSummary { version: version(5), adopted: version(4), end, partial: true, restored: false };
    let other = Candidate { server: server(2), held };
    assert_eq!(most_advanced_member(&grant(&[1, 2], &[1], true), &[other]), None);
}

#[test]
fn operator_decision_ends_with_its_version_or_a_restart() {
    let mut replica = after_power_cut();
    let held = ReplicaSummary { version: version(5), ..replica.summary() };
    replica.on_version_stored(grant(&[1], &[1], true), Participation::Base, held, at(1));
    // Before the replica has adopted, it serves no reads and reports that it is partial.
    assert!(replica.summary().partial && replica.activate(version(5)).is_err());
    let later = Grant { version: version(6), ..grant(&[1], &[1], false) };
    replica.on_version_stored(
        later,
        Participation::Base,
        ReplicaSummary { version: version(6), ..held },
        at(2),
    );
    assert!(replica.grant_to_reconcile(version(6)).is_err());
    let restarted =
        Replica::from_disk(server(1), CHUNK, held, CommitState::Unknown, ChunkValidation::default());
    assert!(restarted.grant_to_reconcile(version(5)).is_err(), "guard primary_survives_restart");
}
