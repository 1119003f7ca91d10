//! Looks for a finding in all places where operators do.

use std::process::Command;
use std::sync::Once;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_tests::{Cluster, Role, eventually};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::printed;

pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// The whole answer, with its head.
async fn http_get(address: &str, path: &str) -> Result<String> {
    let mut connection = TcpStream::connect(address).await?;
    connection
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())
        .await?;
    let mut answer = String::new();
    tokio::time::timeout(PATIENCE, connection.read_to_string(&mut answer)).await??;
    Ok(answer)
}

/// What the shell, the running masters' pages and their metrics show now.
struct Views {
    findings: Vec<Value>,
    status: String,
    /// Empty in a closed cluster, whose masters have no page.
    pages: Vec<String>,
    /// The series of all masters with their values, as Prometheus would store them.
    series: Vec<(String, f64)>,
}

impl Views {
    async fn of(cluster: &Cluster) -> Result<Self> {
        let top: Value =
            serde_json::from_slice(&cluster.run_gfs(&["top", "--json", "--count", "1"])?.stdout)?;
        let status = cluster.run_gfs(&["cluster", "status", "--timeout", "3s"])?;
        let status = String::from_utf8([status.stdout, status.stderr].concat())?;
        let (mut pages, mut series) = (Vec::new(), Vec::new());
        for name in cluster.names(Role::Master) {
            let is_up = cluster.process_id(&name).is_some();
            series.push((format!("up{{job=\"gfs\",instance=\"{name}\"}}"), f64::from(u8::from(is_up))));
            let Some(address) = cluster.address_of(&name).filter(|_| is_up) else { continue };
            if cluster.token_file().is_none() {
                pages.push(http_get(&address, "/").await?);
            }
            let metrics = http_get(&address, "/metrics").await?;
            // What a former leader has measured stays for a minute, and not for the hours that the alerts get here.
            let lasts = if metrics.contains("\ngfs_master_leads 1") {
                &["gfs_"][..]
            } else {
                &["gfs_finding", "gfs_master_"]
            };
            for line in metrics.lines().filter(|line| lasts.iter().any(|start| line.starts_with(start))) {
                let (name_and_labels, value) = line.rsplit_once(' ').context("no value")?;
                let (metric, labels) = name_and_labels.split_once('{').unwrap_or((name_and_labels, "}"));
                if !metric.starts_with("gfs_request") {
                    series.push((format!("{metric}{{instance=\"{name}\",{labels}"), value.parse()?));
                }
            }
        }
        Ok(Self {
            findings: top["findings"].as_array().context("no findings")?.clone(),
            status,
            pages,
            series,
        })
    }

    /// The lights that the metrics show as a warning or a problem.
    fn lights(&self) -> Vec<&str> {
        let lit =
            self.series.iter().filter(|(series, value)| series.starts_with("gfs_finding{") && *value >= 2.0);
        lit.filter_map(|(series, _)| series.split("light=\"").nth(1)?.split('"').next()).collect()
    }
}

/// Waits until the finding is everywhere, checks that these alerts would fire if it stayed, and returns it.
pub(crate) async fn see(cluster: &Cluster, light: &str, alerts: &[&str]) -> Value {
    let (finding, views) = eventually(light, PATIENCE, async || {
        let views = Views::of(cluster).await?;
        let finding = views.findings.iter().find(|finding| finding["light"] == light).cloned();
        let finding = finding.with_context(|| views.status.clone())?;
        let advice = finding["advice"].as_str().unwrap();
        // Without a leader, the status is an error that names the silent masters.
        ensure!(
            views.status.contains(if light == "no_leader" { "masters answer" } else { advice }),
            "{}",
            views.status
        );
        let words: String =
            advice.chars().take_while(|letter| letter.is_alphanumeric() || *letter == ' ').collect();
        ensure!(views.pages.iter().all(|page| page.contains(&words)), "a page lacks {words:?}");
        ensure!(views.lights().contains(&light), "the metrics have {:?}", views.lights());
        Ok((finding, views))
    })
    .await
    .unwrap();
    check_alerts_fire(cluster, &views, alerts);
    finding
}

/// Waits until the finding is nowhere.
pub(crate) async fn see_no_more(cluster: &Cluster, light: &str) {
    let is_gone = async || {
        let views = Views::of(cluster).await?;
        let is_there = |finding: &Value| finding["light"] == light || finding["color"] == "grey";
        ensure!(!views.findings.iter().any(is_there) && !views.lights().contains(&light), "{}", views.status);
        Ok(())
    };
    eventually("the finding ends", PATIENCE, is_gone).await.unwrap();
}

/// Waits until all is well everywhere. If this machine's own disk is nearly full, that finding stays.
pub(crate) async fn see_green(cluster: &Cluster) {
    let disk = rustix::fs::statvfs(cluster.directory()).unwrap();
    let stays = |light: &str| {
        light == "chunkservers_full" && disk.f_bavail < disk.f_blocks / 8 && !cluster.has_disks()
    };
    let is_green = async || {
        let views = Views::of(cluster).await?;
        ensure!(
            views.findings.iter().all(|finding| stays(finding["light"].as_str().unwrap())),
            "{}",
            views.status
        );
        ensure!(views.lights().into_iter().all(stays), "the metrics have {:?}", views.lights());
        let headline = if views.findings.is_empty() { "Nothing to do." } else { "1 thing to do." };
        ensure!(
            views.pages.iter().chain([&views.status]).all(|view| view.contains(headline)),
            "{}",
            views.status
        );
        Ok(())
    };
    eventually("all is green", PATIENCE, is_green).await.unwrap();
}

/// Lets Prometheus judge seven hours of these metrics.
fn check_alerts_fire(cluster: &Cluster, views: &Views, alerts: &[&str]) {
    let series =
        |(series, value): &(String, f64)| json!({"series": series, "values": format!("{value}x110")});
    let fires = |alert: &&str| {
        json!({"expr": format!("max(ALERTS{{alertname=\"{alert}\",alertstate=\"firing\"}})"), "eval_time": "7h",
               "exp_samples": [{"labels": "{}", "value": 1}]})
    };
    let test = json!({
        "rule_files": [crate::tidy::workspace().join("deploy/monitoring/alerts.yml")],
        "evaluation_interval": "4m",
        "tests": [{"interval": "4m", "input_series": views.series.iter().map(series).collect::<Vec<_>>(),
                   "promql_expr_test": alerts.iter().map(fires).collect::<Vec<_>>()}],
    });
    let path = cluster.directory().join("alerts.test.yml");
    std::fs::write(&path, test.to_string()).unwrap();
    static SKIPPED: Once = Once::new();
    match Command::new("promtool").args(["test", "rules"]).arg(&path).output() {
        Ok(output) => drop(printed(&output)),
        Err(_) => SKIPPED.call_once(|| {
            eprintln!("skipped the alerts: promtool is not installed (Debian's package prometheus)")
        }),
    }
}
