//! Tests of the whole state, each written as a script.

mod access;
mod checks;
pub(crate) mod chunks;
pub(crate) mod compatibility;
mod drain_plans;
mod events;
pub(crate) mod generated;
mod id_skip;
mod locks;
pub(crate) mod metadata;
mod model;
pub(crate) mod namespace;
mod script;
mod sessions;
mod share_links;
mod user_sessions;
mod versions;
mod volumes;

use expect_test::{Expect, expect};

pub(crate) use script::{Counting, World, config};

fn run(mut world: World, script: &str, expected: &Expect) {
    let mut transcript = String::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let outcome = world.line(line);
        transcript += format!("{line:<32} -> {outcome}").trim_end_matches([' ', '>', '-']).trim_end();
        transcript.push('\n');
    }
    expected.assert_eq(&transcript);
}

/// Runs a script on a cluster with chunkservers s1 to s4; the first line is at log index 6.
fn check(script: &str, expected: Expect) {
    run(World::with_servers(), script, &expected);
}

/// Like [`check`], at cluster version 2; the first line is at log index 8.
fn check_at_cluster_version_2(script: &str, expected: Expect) {
    run(World::with_attributes(), script, &expected);
}

#[test]
fn cluster_is_created_once_and_before_other_commands() {
    run(
        World::empty(),
        "mkdir /a
         open 1
         renew k1 #1:1
         stat /
         bootstrap
         bootstrap
         bootstrap 7
         stat /
         counters",
        &expect![[r#"
            mkdir /a                         -> rejected: there is no cluster yet
            open 1                           -> rejected: there is no cluster yet
            renew k1 #1:1                    -> rejected: there is no cluster yet
            stat /                           -> rejected: there is no cluster yet
            bootstrap                        -> done
            bootstrap                        -> done
            bootstrap 7                      -> rejected: there is already a cluster: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
            stat /                           -> directory e1
            counters                         -> 0 files, 1 directories, 0 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn clock_of_the_state_never_goes_back() {
    check(
        "now 500
         create /f
         now 100
         rm /f
         trash",
        expect![[r#"
            now 500
            create /f                        -> file e2 *3 0 chunks
            now 100
            rm /f                            -> e2 in the trash until 1500
            trash                            -> e2 /f until 1500;
        "#]],
    );
}

#[test]
fn server_keeps_its_id_at_a_new_address() {
    check(
        "server 2 elsewhere
         server 9
         master 1 m1:1
         master 2 m2:1
         master 1 m1:2",
        expect![[r#"
            server 2 elsewhere               -> chunkserver s2
            server 9                         -> chunkserver s5
            master 1 m1:1                    -> master m8
            master 2 m2:1                    -> master m9
            master 1 m1:2                    -> master m8
        "#]],
    );
}
