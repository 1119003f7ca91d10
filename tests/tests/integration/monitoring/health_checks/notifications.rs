//! `gfs notify` and `gfs top`, with the token of a monitor.

use anyhow::ensure;
use gfs_tests::{Cluster, Shape, eventually};

use super::seen::{REPORT_TIMEOUT, see, see_green, until_check_fails};
use super::{operate, store, unsecured, until_all_have_a_replica};
use crate::monitoring::metrics::http_get;
use crate::{chunkserver_at, json_lines, until_printed};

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

/// Runs a notifier until its reports have all these parts, and returns them.
async fn reports_until(cluster: &Cluster, flags: &[&str], parts: &[&str]) -> String {
    let path = cluster.directory().join("reports");
    let mut command = cluster.gfs(&[&["notify"], flags].concat()).unwrap();
    let mut notifier = command.stdout(std::fs::File::create(&path).unwrap()).spawn().unwrap();
    let reports = eventually("the reports", REPORT_TIMEOUT, async || {
        let reports = std::fs::read_to_string(&path)?;
        ensure!(parts.iter().all(|part| reports.contains(part)), "{reports}");
        Ok(reports)
    })
    .await;
    notifier.kill().unwrap();
    notifier.wait().unwrap();
    reports.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_loops_are_reported_and_clean_restarts_are_not() {
    let mut cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    let until_ready = async |cluster: &Cluster, name: &str| {
        let is_ready = async || {
            ensure!(http_get(&cluster.address_of(name).unwrap(), "/readyz").await?.0.contains("200"));
            Ok(())
        };
        eventually("the server is ready", REPORT_TIMEOUT, is_ready).await.unwrap();
    };
    // The master goes first, because it forgets the crashes of chunkservers.
    for name in ["master-1", "chunkserver-1"] {
        // A new process is ready only when the present leader has answered it.
        cluster.restart_cleanly(name).await.unwrap();
        for _ in 0..3 {
            until_ready(&cluster, name).await;
            cluster.kill(name).unwrap();
            cluster.restart(name).unwrap();
        }
        until_ready(&cluster, name).await;
    }
    for _ in 0..3 {
        until_ready(&cluster, "chunkserver-2").await;
        cluster.restart_cleanly("chunkserver-2").await.unwrap();
    }
    see(&cluster, "crash_loop", &["GfsFinding"]).await;
    let [master, crashed, restarted] = ["master-1", "chunkserver-1", "chunkserver-2"]
        .map(|name| format!("{} has crashed", cluster.address_of(name).unwrap()));
    let reports = reports_until(&cluster, &["--after", "1h"], &[&master, &crashed]).await;
    assert!(!reports.contains(&restarted), "{reports}");
    for name in ["chunkserver-1", "master-1"] {
        cluster.restart_cleanly(name).await.unwrap();
    }
    see_green(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn maintenance_and_muted_checks_alert_nobody() {
    let mut cluster = Cluster::start(unsecured(Shape::default())).await.unwrap();
    store(&cluster, "/file", 100, 3).await;
    until_all_have_a_replica(&cluster).await;
    let server = chunkserver_at(&cluster, &cluster.address_of("chunkserver-1").unwrap()).await;
    operate(&cluster, &format!("server maintenance {server} 1h"));
    operate(&cluster, "cluster set --backup-every 1s");
    cluster.stop_cleanly("chunkserver-1").await.unwrap();
    until_check_fails(&cluster, "old_backup", |_| true).await;
    for kind in ["chunkserver_silent", "chunks_below_goal"] {
        until_check_fails(&cluster, kind, |found| found["planned"] == true).await;
    }
    let (_, metrics) = http_get(&cluster.masters()[0], "/metrics").await.unwrap();
    assert!(metrics.contains("gfs_finding{light=\"chunks_below_goal\"} 0"), "{metrics}");
    assert!(
        metrics.lines().any(|line| line.starts_with("gfs_chunkserver_maintenance{") && line.ends_with(" 1"))
    );

    let flags = ["--after", "0s", "--mute", "old_backup", "--mute", "chunkservers_full", "--heartbeat", "1h"];
    let reports = reports_until(&cluster, &flags, &["gfs notify is running."]).await;
    assert!(!reports.contains("warning:"), "{reports}");
}
