//! A build of one crate uses the dependencies that the whole workspace is built with (`tests/features`).

use std::collections::BTreeSet;

use crate::tidy::workspace;

/// The crates that a build compiles for these arguments, each with its features.
fn crates_with_features(edges: &str, packages: &[&str]) -> BTreeSet<String> {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--prefix=none", "--format={p} {f}", "--edges", edges]).args(packages);
    let output = cargo.current_dir(workspace()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

#[test]
fn no_crate_compiles_a_dependency_a_second_time() {
    let shared = &crates_with_features("normal,build", &[]) | &crates_with_features("normal,build,dev", &[]);
    let tested = [
        "gfs-types",
        "gfs-state",
        "gfs-master",
        "gfs-chunkserver",
        "gfs-client",
        "gfs-gateway",
        "gfs-mount",
        "gfs-tests",
    ];
    let builds = tested
        .map(|package| (package, "normal,build,dev"))
        .into_iter()
        .chain([("gfs-python", "normal,build")]);
    for (package, edges) in builds {
        let others = &crates_with_features(edges, &["--package", package]) - &shared;
        assert!(
            others.is_empty(),
            "{package}: give these the workspace's features in tests/features: {others:#?}"
        );
    }
}
