//! `gfs notify` and `gfs top`, with the token of a monitor.

use anyhow::ensure;
use gfs_tests::{Cluster, Shape, eventually};

use super::seen::{PATIENCE, see_green};
use super::{operate, store};
use crate::{json_lines, until_printed};

#[tokio::test(flavor = "multi_thread")]
async fn notifier_outlives_the_cluster_and_a_broken_receiver() {
    let mut cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    let token = cluster.directory().join("monitor.token");
    let added = json_lines(&cluster.run_gfs(&["user", "add", "watcher", "--monitor", "--json"]).unwrap());
    std::fs::write(&token, added[0]["token"].as_str().unwrap()).unwrap();
    see_green(&cluster).await;
    let as_monitor = |arguments: &[&str]| {
        let mut command = cluster.gfs(arguments).unwrap();
        command.env("GFS_TOKEN_FILE", &token).current_dir(cluster.directory());
        command
    };
    eventually("the monitor sees traffic", PATIENCE, async || {
        store(&cluster, "/file", 1000, 3).await;
        let top = json_lines(&as_monitor(&["top", "--json", "-n", "1"]).output()?);
        ensure!(top[0]["traffic"]["written_bytes_per_second"].as_f64() > Some(0.0), "{top:?}");
        Ok(())
    })
    .await
    .unwrap();
    let top = format!("top -n 1 --token-file {}", token.display());
    until_printed(&cluster, &top, &["All files can be read."]).await;
    assert_eq!(as_monitor(&["df", "--quotas"]).output().unwrap().status.code(), Some(7));

    // The first report fails.
    let receiver = "test -e tried || { touch tried; exit 1; }; echo \"$GFS_TEXT\" >> reports";
    let mut notifier = as_monitor(&["notify", "--after", "0s", "--run", receiver]).spawn().unwrap();
    let reports = cluster.directory().join("reports");
    let reported = async |part: &str| {
        let has_it = async || {
            let text = std::fs::read_to_string(&reports)?;
            ensure!(text.contains(part), "{text}");
            Ok(())
        };
        eventually(part, PATIENCE, has_it).await
    };
    cluster.kill("master-1").unwrap();
    let mut outcome = reported("problem: No leader of the masters answers").await;
    cluster.restart("master-1").unwrap();
    outcome = outcome.and(reported("over: No leader").await);
    operate(&cluster, "user remove watcher");
    outcome = outcome.and(reported("The masters refuse to answer").await);
    notifier.kill().unwrap();
    notifier.wait().unwrap();
    outcome.unwrap();
}
