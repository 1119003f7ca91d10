//! What operators see of metadata volumes: in the overview, on the web UI, in the metrics and by alerts.

use anyhow::{Context, Result, ensure};
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually};
use serde_json::Value;

use crate::monitoring::health_checks::seen::{see, see_green, until_check_fails};
use crate::monitoring::metrics::http_get;
use crate::web_ui::visitor::Visitor;
use crate::{json_lines, printed, until_printed};

fn unsecured() -> Shape {
    Shape { closed: false, ..Shape::default() }
}

fn operate(cluster: &Cluster, line: &str) -> String {
    printed(&cluster.run_gfs(&line.split(' ').collect::<Vec<_>>()).unwrap())
}

fn top(cluster: &Cluster) -> Result<Value> {
    json_lines(&cluster.run_gfs(&["top", "--json", "--count", "1"])?).pop().context("no overview")
}

/// Waits until a page of a server has all these parts, and returns it.
async fn until_served(cluster: &Cluster, server: &str, path: &str, parts: &[&str]) -> String {
    let has_parts = async || {
        let (_, text) = http_get(&cluster.address_of(server).unwrap(), path).await?;
        ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(text)
    };
    eventually(&format!("{server} shows {parts:?}"), TIMEOUT, has_parts).await.unwrap()
}

async fn until_shown(visitor: &Visitor, screen: &str, parts: &[&str]) {
    let has_parts = async || {
        let text = visitor.get(screen).body;
        ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(())
    };
    eventually(&format!("{screen} shows {parts:?}"), TIMEOUT, has_parts).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_and_silence_of_a_volume_are_found() {
    let mut cluster = Cluster::start(unsecured()).await.unwrap();
    cluster.add_volume("/data/photos", 3).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.write("/outside", "text").await.unwrap();
    fs.write("/data/photos/private-name", "text").replication(2).await.unwrap();
    see_green(&cluster).await;
    until_printed(&cluster, "top -n 1", &["2 files", "/data/photos", "no master and 1 chunkserver"]).await;
    let sums = ["\ngfs_files 2\n", "\ngfs_directories 3\n", "gfs_volume_answers{volume=\"/data/photos\"} 1"];
    until_served(&cluster, "master-1", "/metrics", &sums).await;
    let leader = cluster.leader_of("/data/photos").await.unwrap();
    let own = ["gfs_volume_master_leads{volume=\"/data/photos\"}", "gfs_volume_update_age_seconds{"];
    let metrics = until_served(&cluster, &leader, "/metrics", &own).await;
    for of_the_root_group in ["\ngfs_master_leads", "\ngfs_finding", "\ngfs_files", "\ngfs_chunkserver_"] {
        assert!(!metrics.contains(of_the_root_group), "{metrics}");
    }
    until_served(&cluster, &leader, "/", &["This master serves only the metadata volume"]).await;
    until_served(&cluster, "master-1", "/", &["id=\"volumes\"", "/data/photos"]).await;

    let visitor = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    until_shown(&visitor, "files?path=/data", &[">volume<"]).await;
    let [file, above] =
        [fs.attributes("/outside").await, fs.attributes("/data").await].map(|found| found.unwrap().id.raw());
    let rename = format!("preview?do=rename&path=/outside&id={file}&to=/data/photos/");
    until_shown(&visitor, &rename, &["across the border of the volume"]).await;
    until_shown(
        &visitor,
        &format!("ask?do=delete&path=/data&id={above}"),
        &["while /data/photos is a volume"],
    )
    .await;

    cluster.kill(&leader).unwrap();
    let lost = until_check_fails(&cluster, "master_silent", |found| found["volume"] == "/data/photos").await;
    assert!(lost["text"].as_str().unwrap().starts_with("In the volume /data/photos: "), "{lost}");
    assert!(lost["command"].as_str().unwrap().ends_with(" --volume /data/photos"), "{lost}");

    cluster.kill_group("/data/photos").unwrap();
    until_shown(&visitor, "files?path=/data", &[">volume does not answer<"]).await;
    until_shown(&visitor, "files?path=/data/photos", &["The volume /data/photos does not answer"]).await;
    until_check_fails(&cluster, "volume_silent", |found| found["color"] == "red").await;
    see(&cluster, "volume_silent", &["GfsVolumeSilent"]).await;
    let silent = top(&cluster).unwrap();
    assert!(
        silent["spare_chunkservers"].is_null() && !silent.to_string().contains("private-name"),
        "{silent}"
    );
    // Silence has not mended the master.
    until_check_fails(&cluster, "master_silent", |found| found["subject"] == lost["subject"]).await;
    let report = printed(&cluster.run_gfs(&["notify", "--test"]).unwrap());
    assert!(report.contains("problem: The volume /data/photos has not answered"), "{report}");

    cluster.restart_group("/data/photos").unwrap();
    see_green(&cluster).await;
    let history = operate(&cluster, "cluster status --since 1h");
    assert!(
        history.lines().any(|line| line.contains("over") && line.contains("The volume /data/photos")),
        "{history}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_that_a_restored_root_group_lacks_is_found() {
    let mut cluster = Cluster::start(unsecured()).await.unwrap();
    let backup = cluster.directory().join("before").display().to_string();
    printed(&cluster.run_gfs(&["backup", &backup]).unwrap());
    let master = cluster.add_volume("/photos", 1).await.unwrap().remove(0);

    cluster.lose_group("/").unwrap();
    cluster.kill(&master).unwrap();
    cluster.restart(&master).unwrap();
    for path in ["/readyz", "/"] {
        until_served(&cluster, &master, path, &["no recent update from the root group"]).await;
    }
    let (data, address) = (cluster.data_of("master-1"), cluster.address_of("master-1").unwrap());
    let restore = ["restore", &backup, "--data", data.to_str().unwrap(), "--listen", &address];
    printed(&cluster.run_gfs(&restore).unwrap());
    cluster.restart("master-1").unwrap();
    see(&cluster, "volume_unlisted", &["GfsFinding"]).await;
    let unlisted = until_check_fails(&cluster, "volume_unlisted", |found| found["volume"] == "/photos").await;
    let incomplete = cluster.run_gfs(&["backup", &format!("{backup}-2")]).unwrap();
    assert!(
        incomplete.status.code() == Some(5)
            && crate::complaint(&incomplete).contains("lacks the volume /photos"),
        "{incomplete:?}"
    );
    operate(&cluster, unlisted["command"].as_str().unwrap().strip_prefix("gfs ").unwrap());
    see_green(&cluster).await;
    until_served(&cluster, &master, "/readyz", &["ready\n"]).await;
}
