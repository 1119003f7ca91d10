//! `gfs notify` and `gfs top`, with the token of a monitor.

use anyhow::ensure;
use gfs_tests::{Cluster, Shape, eventually};

use super::seen::{REPORT_TIMEOUT, see_green};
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
        command
            .env("GFS_TOKEN_FILE", &token)
            .env("XDG_STATE_HOME", cluster.directory())
            .current_dir(cluster.directory());
        command
    };
    eventually("the monitor sees traffic", REPORT_TIMEOUT, async || {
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
        eventually(part, REPORT_TIMEOUT, has_it).await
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

#[tokio::test(flavor = "multi_thread")]
async fn warning_that_ends_during_a_restart_is_reported() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let directory = cluster.directory();
    // Runs a notifier until it has reported this, and its file has the warning or has lost it.
    let notify_until = async |part: &str, is_kept: bool| {
        let mut command =
            cluster.gfs(&["notify", "--after", "0s", "--run", "echo \"$GFS_TEXT\" >> reports"])?;
        let mut notifier = command.env("XDG_STATE_HOME", directory).current_dir(directory).spawn()?;
        let outcome = eventually(part, REPORT_TIMEOUT, async || {
            let reports = std::fs::read_to_string(directory.join("reports"))?;
            ensure!(
                reports.lines().any(|line| line.starts_with(part) && line.contains("backup")),
                "{reports}"
            );
            let mut files = std::fs::read_dir(directory.join("gfs"))?.flatten();
            let has_warning = |file: std::fs::DirEntry| {
                file.file_name().to_string_lossy().starts_with("notify-")
                    && std::fs::read_to_string(file.path()).is_ok_and(|text| text.contains("old_backup"))
            };
            ensure!(files.any(has_warning) == is_kept);
            Ok(())
        })
        .await;
        notifier.kill()?;
        notifier.wait()?;
        outcome
    };
    operate(&cluster, "cluster set --backup-every 1s");
    notify_until("warning: ", true).await.unwrap();
    operate(&cluster, "cluster set --backup-every 0s");
    see_green(&cluster).await;
    notify_until("over: ", false).await.unwrap();

    assert_eq!(cluster.run_gfs(&["notify", "--test", "--run", " "]).unwrap().status.code(), Some(2));
    let mut both = cluster.gfs(&["notify", "--test", "--run", "true"]).unwrap();
    let both = both.env("GFS_NOTIFY_URL", format!("http://{}/", cluster.masters()[0])).output().unwrap();
    assert!(both.status.success() && crate::complaint(&both).contains("GFS_NOTIFY_URL"), "{both:?}");
}
