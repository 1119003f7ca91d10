//! Reads of new replicas that no heartbeat answer covers, and the search for a new leader.

use super::{Bench, at};

/// Server 1 has an answer from 600 ms, and makes a replica at 1000 ms.
fn new_replica(members: &str) -> Bench {
    let mut bench = Bench::new(1);
    bench.run("answer @600");
    bench.run(&format!("store v1 {members} fresh"));
    bench.replica.as_mut().unwrap().validation.early_since = bench.fence.valid_since();
    bench
}

fn written_primary() -> Bench {
    let mut bench = new_replica("s1,s2");
    assert!(!serves_after(&mut bench, &[]), "the grant is not confirmed");
    assert!(!serves_after(&mut bench, &["activate v1", "append r1 10", "ack s1 n1"]), "nothing is committed");
    assert!(serves_after(&mut bench, &["ack s2 n1"]));
    bench
}

fn draft() -> Bench {
    let mut bench = new_replica("s2,s1");
    let replica = bench.replica.as_mut().unwrap();
    replica.grant = None;
    replica.mark_as_draft();
    assert!(serves_after(&mut bench, &[]));
    bench
}

fn serves_after(bench: &mut Bench, lines: &[&str]) -> bool {
    for line in lines {
        assert!(!bench.run(line).starts_with("REFUSED"), "{line}");
    }
    bench.run("read v1 0 10").starts_with("up to")
}

#[test]
fn early_validation_ends_with_the_last_answer() {
    for mut bench in [written_primary(), draft()] {
        assert!(serves_after(&mut bench, &["wait 2599"]));
        assert!(!serves_after(&mut bench, &["wait 1"]));
    }
}

#[test]
fn later_answers_do_not_prolong_an_early_validation() {
    for mut bench in [written_primary(), draft()] {
        assert!(serves_after(&mut bench, &["wait 2000", "answer denied", "wait 599"]));
        assert!(!serves_after(&mut bench, &["wait 1"]));
    }
}

#[test]
fn replica_made_without_an_answer_is_not_validated_early() {
    let mut bench = draft();
    bench.replica.as_mut().unwrap().validation.early_since = Bench::new(1).fence.valid_since();
    assert!(!serves_after(&mut bench, &["wait 1", "answer denied"]));
}

#[test]
fn exclusion_or_next_grant_ends_an_early_validation() {
    for line in ["exclude v2", "store v2 s2,s1"] {
        for mut bench in [written_primary(), draft()] {
            assert!(!serves_after(&mut bench, &[line]), "{line}");
        }
    }
}

#[test]
fn shutdown_ends_an_early_validation() {
    for mut bench in [written_primary(), draft()] {
        bench.fence.end_for_shutdown();
        assert!(!serves_after(&mut bench, &[]));
    }
}

#[test]
fn new_leader_is_sought_only_while_the_fence_runs_out() {
    let mut bench = Bench::new(1);
    bench.run("answer @1000");
    let is_sought = [1749, 1750, 3999, 4000].map(|ms| bench.fence.is_running_out(at(ms)));
    assert_eq!(is_sought, [false, true, true, false]);
}
