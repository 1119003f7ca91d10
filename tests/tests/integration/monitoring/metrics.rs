//! The HTTP endpoints that servers have for monitoring systems, and the alerts that use them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use gfs_tests::{Cluster, Need, Prerequisite, Role, Shape, TIMEOUT, eventually, free_address, require};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::printed;

/// The status line and the text of a page.
async fn page(cluster: &Cluster, server: &str, path: &str) -> Result<(String, String)> {
    http_get(&cluster.address_of(server).unwrap(), path).await
}

pub(crate) async fn http_get(address: &str, path: &str) -> Result<(String, String)> {
    let mut connection = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    let (head, text) = answer.split_once("\r\n\r\n").unwrap_or_default();
    Ok((head.lines().next().unwrap_or_default().to_owned(), text.to_owned()))
}

/// The metrics of a gateway that has answered one request.
async fn metrics_of_a_gateway(cluster: &Cluster) -> String {
    let [s3, metrics] = [(); 2].map(|()| free_address().unwrap());
    let mut gateway = cluster.gfs(&["gateway", "--s3", &s3, "--metrics", &metrics]).unwrap().spawn().unwrap();
    let shown = eventually("the gateway counts a request", TIMEOUT, async || {
        http_get(&s3, "/").await?;
        let (_, text) = http_get(&metrics, "/metrics").await?;
        ensure!(text.contains("gfs_s3_request_seconds_count{"), "{text}");
        Ok(text)
    })
    .await;
    gateway.kill().unwrap();
    gateway.wait().unwrap();
    shown.unwrap()
}

pub(crate) fn alerts() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/monitoring/alerts.yml"))
}

pub(crate) fn names_of_alerts() -> Vec<String> {
    let text = std::fs::read_to_string(alerts()).unwrap();
    text.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).map(str::to_owned).collect()
}

/// All names of metrics in a text.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("gfs_")).collect()
}

/// Each metric has a HELP line, and Prometheus finds nothing else wrong.
fn check_format(cluster: &Cluster, metrics: &str) {
    for name in metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()) {
        assert!(metrics.contains(&format!("# HELP {name} ")), "{name} has no HELP line");
    }
    if Need::Program("promtool").is_met() {
        let path = cluster.directory().join("metrics.txt");
        std::fs::write(&path, metrics).unwrap();
        let input = std::fs::File::open(path).unwrap();
        let checked = Command::new("promtool").args(["check", "metrics"]).stdin(input).output().unwrap();
        assert!(checked.status.success(), "{checked:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_answer_monitoring_systems() {
    let mut cluster = Cluster::start(Shape { shadows: 1, ..Shape::default() }).await.unwrap();
    cluster
        .connect()
        .await
        .unwrap()
        .create("/log")
        .replication(3)
        .await
        .unwrap()
        .append_padded("record")
        .await
        .unwrap();
    cluster.connect().await.unwrap().create("/log").replication(3).await.unwrap_err();
    let all: Vec<String> = [Role::Master, Role::Shadow, Role::Chunkserver]
        .into_iter()
        .flat_map(|role| cluster.names(role))
        .collect();
    // The leader's metrics of the cluster can be a second old.
    eventually("the leader shows its chunkservers", TIMEOUT, async || {
        let (_, metrics) = page(&cluster, "master-1", "/metrics").await?;
        let parts = ["gfs_chunkserver_free_bytes{", "\ngfs_replicas_counted 1", "\ngfs_master_free_bytes"];
        ensure!(parts.iter().all(|part| metrics.contains(part)), "{metrics}");
        Ok(())
    })
    .await
    .unwrap();
    let mut shown = String::new();
    for server in &all {
        assert_eq!(page(&cluster, server, "/healthz").await.unwrap().1, "ok\n");
        eventually("the server is ready", TIMEOUT, async || {
            let (status, why) = page(&cluster, server, "/readyz").await?;
            ensure!(status.contains("200"), "{server}: {why}");
            Ok(())
        })
        .await
        .unwrap();
        let (_, metrics) = page(&cluster, server, "/metrics").await.unwrap();
        assert!(metrics.contains("gfs_info{version="), "{server}: {metrics}");
        check_format(&cluster, &metrics);
        shown.push_str(&metrics);
    }
    for request in ["Files/Make", "apply"] {
        assert!(shown.contains(&format!("gfs_request_seconds_count{{request=\"{request}\"}}")), "{shown}");
    }
    assert!(shown.contains("gfs_request_errors_total{request=\"Files/Make\",code="), "{shown}");
    let of_gateway = metrics_of_a_gateway(&cluster).await;
    check_format(&cluster, &of_gateway);
    shown.push_str(&of_gateway);
    let used = std::fs::read_to_string(alerts()).unwrap();
    let mut missing: Vec<&str> = names(&used).difference(&names(&shown)).copied().collect();
    // This cluster has no volumes. `volumes/monitoring.rs` fires their alert.
    missing.retain(|name| !name.starts_with("gfs_volume_"));
    assert_eq!(missing, Vec::<&str>::new(), "metrics in {} that no server has", alerts().display());

    cluster.kill("chunkserver-3").unwrap();
    eventually("the leader shows the lost chunkserver", TIMEOUT, async || {
        let (_, metrics) = page(&cluster, "master-1", "/metrics").await?;
        let lost =
            metrics.lines().filter(|line| line.starts_with("gfs_chunkserver_alive{") && line.ends_with(" 0"));
        ensure!(lost.count() == 1, "{metrics}");
        Ok(())
    })
    .await
    .unwrap();
    cluster.kill("master-1").unwrap();
    for server in ["chunkserver-1", "shadow-1"] {
        eventually("a server without a leader is not ready", TIMEOUT, async || {
            let (status, why) = page(&cluster, server, "/readyz").await?;
            ensure!(status.contains("503") && why.contains("no lead"), "{server}: {status} {why}");
            Ok(())
        })
        .await
        .unwrap();
    }
}

#[test]
fn each_alert_fires_for_its_problem() {
    let tests = alerts().with_file_name("alerts.test.yml");
    let tested = std::fs::read_to_string(&tests).unwrap();
    for alert in names_of_alerts() {
        assert!(tested.contains(&format!("- alertname: {alert}\n")), "{alert} has no test");
    }
    require!(Need::Program("promtool"));
    printed(&Command::new("promtool").args(["test", "rules"]).arg(&tests).output().unwrap());
}
