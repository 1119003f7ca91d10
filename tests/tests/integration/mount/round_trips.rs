//! How often common programs wait for the cluster. The counts hold only while caches of one second last, so they need an idle machine.

use std::process::Command;
use std::time::Duration;

use gfs_tests::{Cluster, Mounted, Need, Shape, require};

use crate::{json_lines, printed};

const DIRECTORIES: u32 = 30;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_programs_that_walk_or_make_a_tree_take_few_round_trips() {
    require!(Need::Fuse, Need::Program("git"));
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let mounted = Mounted::new(&cluster, "mount", &[]).unwrap();
    let calls = || {
        let stats =
            json_lines(&cluster.run_gfs(&["stats", "--json", mounted.point().to_str().unwrap()]).unwrap());
        stats[0]["requests"]
            .as_array()
            .unwrap()
            .iter()
            .map(|row| row["cluster_calls"].as_f64().unwrap())
            .sum::<f64>()
    };
    let calls_after = async |pause: Duration, script: &str| {
        tokio::time::sleep(pause).await;
        let (before, mut shell) = (calls(), Command::new("sh"));
        shell
            .args(["-euc", script])
            .current_dir(mounted.point())
            .env("GIT_DIR", cluster.directory().join("git"));
        printed(&shell.env("GIT_WORK_TREE", ".").output().unwrap());
        (calls() - before) / f64::from(DIRECTORIES + 1)
    };
    // Caches and delegations end in the pause.
    let calls_for_each = async |script: &str| calls_after(Duration::from_secs(11), script).await;
    calls_for_each(&format!(
        "for d in $(seq {DIRECTORIES}); do mkdir $d; for f in $(seq 10); do seq $f >$d/$f; done; done"
    ))
    .await;
    calls_for_each("git init -q && git add . && git -c user.name=a -c user.email=a@b commit -qm a").await;
    let (listing, status) = (calls_for_each("ls -lR").await, calls_for_each("git status").await);
    assert!(listing <= 1.1 && status <= 3.0, "ls -lR: {listing}, git status: {status}");

    calls_for_each("mkdir ../local && cp -r . ../local && tar cf ../tree.tar -C .. local").await;
    // A file's draft goes to three servers at once.
    let trips_per_file = |calls: f64| calls * f64::from(DIRECTORIES + 1) / f64::from(10 * DIRECTORIES) - 2.0;
    let untar = trips_per_file(calls_for_each("tar xf ../tree.tar").await);
    let copy = trips_per_file(calls_for_each("cp -r ../local copy").await);
    assert!(untar <= 2.5 && copy <= 2.2, "untar: {untar}, cp -r: {copy}");
    let listing = calls_after(Duration::ZERO, "ls -lR copy").await;
    assert!(listing <= 1.1, "ls -lR of directories that are still delegated: {listing}");
}
