//! The scripts that run tests and release checks never report more than has happened.
#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

use std::process::Command;

/// Runs a script in an empty folder, where `$tests` is the folder `tests/`. Returns its exit code and its stdout.
fn bash(script: &str) -> (i32, String) {
    let folder = tempfile::tempdir().unwrap();
    let mut bash = Command::new("bash");
    bash.args(["-c", script]).current_dir(&folder).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    let output = bash.env("tests", concat!(env!("CARGO_MANIFEST_DIR"), "/..")).output().unwrap();
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn summary_after(script: &str) -> (i32, String) {
    bash(&format!("work=$PWD; source \"$tests/runner/results.sh\"; {{ {script}; }} >&2; summarise"))
}

#[test]
fn skipped_test_does_not_count_as_passed() {
    let script = r#"record passed a; record passed b; "$tests/prerequisites/skip" b "needs root""#;
    assert_eq!(
        summary_after(script),
        (0, "skipped: needs root\n    b\n1 passed, 0 failed, 1 skipped\n".into())
    );
}

#[test]
fn skip_fails_in_ci() {
    assert_eq!(bash(r#"CI=true "$tests/prerequisites/skip" b "needs root""#).0, 1);
}

#[test]
fn suite_fails_if_it_breaks_or_runs_nothing() {
    let expected = "FAILED: broken\nFAILED: empty: no test ran\n0 passed, 2 failed, 0 skipped\n";
    assert_eq!(summary_after("suite broken false; suite empty true"), (1, expected.into()));
}

#[test]
fn hanging_test_fails_at_its_timeout() {
    let script =
        r#"printf '#!/bin/sh\nsleep 100' >hang; chmod +x hang; "$tests/runner/one-test" 0.1 . ./hang a"#;
    assert_eq!(summary_after(script), (1, "FAILED: a\n0 passed, 1 failed, 0 skipped\n".into()));
}

/// Runs a script in a project with three checks. `bad` fails once, and `partial` skips something.
fn in_project(script: &str) -> String {
    let project = r#"
        mkdir -p tests/runner && cp "$tests/release-check" tests/ && echo /target >.gitignore
        printf '%s 1 %s\n' good good bad bad partial partial >tests/runner/release-checks.txt
        cat >Makefile <<'END'
good: ; echo ran >>target/count
bad: ; ! mkdir target/failed
partial: ; "$$tests/prerequisites/skip" a "needs root"
END
        commit() { git add . && git -c user.name=test -c user.email=test@example.com commit -qm test; }
        check() { tests/release-check "$@" | awk 'rows && !/minutes after/ { printf "%s ", $2 } /^check / { rows = 1 }'; echo "${PIPESTATUS[0]}"; }
        git init -q && commit
    "#;
    bash(&format!("{project}\n{script}")).1
}

#[test]
fn release_check_resumes_and_remembers_failures() {
    let expected = [
        "passed pending pending 0",
        "passed failed incomplete 1",
        "passed failed incomplete 1",
        "passed flaky incomplete 1",
        "ran",
    ];
    let printed = in_project("check good; check; check; check bad; cat target/count");
    assert_eq!(printed.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn quick_results_do_not_count_for_the_full_check() {
    let printed = in_project("QUICK=1 check good; check partial; QUICK=1 check good; cat target/count");
    let expected =
        "passed pending pending 0\npending pending incomplete 1\npassed pending pending 0\nran\nran\n";
    assert_eq!(printed, expected);
}

#[test]
fn release_check_draws_and_prints_a_new_seed() {
    let script = r#"
        sed -i 's/echo ran/echo $(SEED)/' Makefile && commit
        for seed in '' '' 5; do SEED=$seed tests/release-check good | awk '$1 == "good" { print $4 }'; done
        cat target/count"#;
    let printed = in_project(script);
    let seeds: Vec<&str> = printed.lines().collect();
    assert_eq!(seeds[..3], seeds[3..], "the table shows the seeds that the checks got");
    assert!(seeds[0] != seeds[1] && seeds[2] == "5", "{seeds:?}");
}

#[test]
fn samples_of_seeds_in_a_row_have_each_item_once() {
    let samples = |one_in, seeds| {
        let script = format!(
            r#"for s in {seeds}; do SEED=$s SAMPLE={one_in} "$tests/runner/sample" a b c | xargs; done"#
        );
        bash(&script).1
    };
    assert_eq!(samples("", "7"), "a b c\n");
    assert_eq!(samples("2", "8 9"), "a c\nb\n");
    assert_eq!(samples("50", "3 4 5"), "a\nc\nb\n");
}

#[test]
fn release_check_counts_results_of_one_commit_only() {
    let printed = in_project("check good; touch new; check; commit; check partial");
    assert_eq!(printed, "passed pending pending 0\n2\npending pending incomplete 1\n");
}
