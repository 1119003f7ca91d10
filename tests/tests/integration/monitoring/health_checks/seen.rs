//! Looks for a failing health check in all places where operators do.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_tests::{Cluster, Need, Prerequisite, Role, eventually};
use serde_json::{Value, json};

use crate::monitoring::metrics::{alerts, http_get};
use crate::web_ui::visitor::Visitor;

/// Longer than the 150 s for which the leader remembers a gateway whose last report was lost.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(180);

/// A series of a metric with its labels, as Prometheus would store it, and its value.
type Series = (String, f64);

/// The series in a server's answer to `/metrics` whose names begin with one of `starts`.
fn parse_series(metrics: &str, instance: &str, starts: &[&str]) -> Result<Vec<Series>> {
    let parse = |line: &str| {
        let (name_and_labels, value) = line.rsplit_once(' ').context("no value")?;
        let (metric, labels) = name_and_labels.split_once('{').unwrap_or((name_and_labels, "}"));
        Ok((format!("{metric}{{instance=\"{instance}\",{labels}"), value.parse()?))
    };
    metrics.lines().filter(|line| starts.iter().any(|start| line.starts_with(start))).map(parse).collect()
}

fn failing_checks(cluster: &Cluster) -> Result<Vec<Value>> {
    let top: Value = serde_json::from_slice(&cluster.run_gfs(&["top", "--json", "--count", "1"])?.stdout)?;
    top["findings"].as_array().cloned().context("no health checks")
}

/// What the shell, the running masters' web UIs and their metrics show now.
struct Views {
    checks: Vec<Value>,
    status: String,
    /// Of each running master; in a secured cluster, of `gfs ui`.
    pages: Vec<String>,
    series: Vec<Series>,
}

impl Views {
    async fn of(cluster: &Cluster) -> Result<Self> {
        let checks = failing_checks(cluster)?;
        let status = cluster.run_gfs(&["cluster", "status", "--timeout", "3s"])?;
        let status = String::from_utf8([status.stdout, status.stderr].concat())?;
        let (mut pages, mut series) = (Vec::new(), Vec::new());
        for name in cluster.names(Role::Master) {
            let is_up = cluster.process_id(&name).is_some();
            series.push((format!("up{{job=\"gfs\",instance=\"{name}\"}}"), f64::from(u8::from(is_up))));
            let Some(address) = cluster.address_of(&name).filter(|_| is_up) else { continue };
            if cluster.token_file().is_none() {
                pages.push(http_get(&address, "/").await?.1);
            }
            let (_, metrics) = http_get(&address, "/metrics").await?;
            // What a former leader has measured stays for a minute, and not for the hours that the alerts get here.
            let leads = metrics.contains("\ngfs_master_leads 1");
            let lasting = if leads { &["gfs_"][..] } else { &["gfs_finding", "gfs_master_"] };
            series.extend(parse_series(&metrics, &name, lasting)?);
        }
        series.retain(|(series, _)| !series.starts_with("gfs_request"));
        if cluster.token_file().is_some() {
            pages.push(Visitor::enter(cluster.gfs(&["page"])?).get("").body);
        }
        ensure!(!pages.is_empty(), "no master runs");
        Ok(Self { checks, status, pages, series })
    }

    /// The health checks that are not green in the metrics.
    fn checks_in_metrics(&self) -> Vec<&str> {
        let lit =
            self.series.iter().filter(|(series, value)| series.starts_with("gfs_finding{") && *value > 0.0);
        lit.filter_map(|(series, _)| series.split("light=\"").nth(1)?.split('"').next()).collect()
    }

    fn count_pages_with(&self, kind: &str) -> usize {
        self.pages.iter().filter(|page| page.contains(&format!("data-light=\"{kind}\""))).count()
    }
}

/// Waits until the health check fails everywhere, and these alerts would fire if that lasted.
pub(crate) async fn see(cluster: &Cluster, kind: &str, alerts: &[&str]) {
    eventually(kind, REPORT_TIMEOUT, async || try_to_see(cluster, kind, alerts).await).await.unwrap();
}

/// One look of [`see`].
pub(super) async fn try_to_see(cluster: &Cluster, kind: &str, alerts: &[&str]) -> Result<()> {
    let views = Views::of(cluster).await?;
    let check = views.checks.iter().find(|check| check["light"] == kind);
    let advice = check.with_context(|| views.status.clone())?["advice"].as_str().unwrap();
    // Without a leader, the status is an error that names the silent masters.
    let shown = if kind == "no_leader" { "masters answer" } else { advice };
    ensure!(views.status.contains(shown), "{}", views.status);
    ensure!(views.count_pages_with(kind) == views.pages.len(), "a page lacks the health check");
    let words: String =
        advice.chars().take_while(|letter| letter.is_alphanumeric() || *letter == ' ').collect();
    ensure!(views.pages.iter().all(|page| page.contains(&words)), "a page lacks {words:?}");
    ensure!(views.checks_in_metrics().contains(&kind), "the metrics have {:?}", views.checks_in_metrics());
    check_alerts_fire(cluster, &views.series, alerts)
}

/// Waits until these alerts would fire if the gateway with this address for metrics went on as it has.
pub(super) async fn see_at_gateway(cluster: &Cluster, address: &str, alerts: &[&str]) {
    let fire = async || {
        let (_, metrics) = http_get(address, "/metrics").await?;
        check_alerts_fire(cluster, &parse_series(&metrics, "gateway", &["gfs_"])?, alerts)
    };
    eventually("the alerts of the gateway fire", REPORT_TIMEOUT, fire).await.unwrap();
}

/// Waits for a failing health check of this kind that meets a condition, and returns it. A busy machine may cause others of the kind.
pub(crate) async fn until_check_fails(
    cluster: &Cluster,
    kind: &str,
    holds: impl Fn(&Value) -> bool,
) -> Value {
    let find = async || {
        let checks = failing_checks(cluster)?;
        let found = checks.iter().find(|check| check["light"] == kind && holds(check));
        found.cloned().with_context(|| format!("{checks:?}"))
    };
    eventually(kind, REPORT_TIMEOUT, find).await.unwrap()
}

/// Waits until the health check fails nowhere.
pub(crate) async fn see_no_more(cluster: &Cluster, kind: &str) {
    let is_gone = async || {
        let views = Views::of(cluster).await?;
        // These hide other health checks.
        for kind in [kind, "unmeasured", "no_leader"] {
            ensure!(views.checks.iter().all(|check| check["light"] != kind), "{}", views.status);
            ensure!(views.count_pages_with(kind) == 0, "a page has {kind}");
            ensure!(!views.checks_in_metrics().contains(&kind), "the metrics have {kind}");
        }
        Ok(())
    };
    eventually("the health check passes", REPORT_TIMEOUT, is_gone).await.unwrap();
}

/// Waits until all is well everywhere. If this machine's own disk is nearly full, that check keeps failing.
pub(crate) async fn see_green(cluster: &Cluster) {
    let disk = rustix::fs::statvfs(cluster.directory()).unwrap();
    let stays =
        |kind: &str| kind == "chunkservers_full" && disk.f_bavail < disk.f_blocks / 8 && !cluster.has_disks();
    let is_green = async || {
        let views = Views::of(cluster).await?;
        ensure!(views.checks.iter().all(|check| stays(check["light"].as_str().unwrap())), "{}", views.status);
        ensure!(
            views.checks_in_metrics().into_iter().all(stays),
            "the metrics have {:?}",
            views.checks_in_metrics()
        );
        let headline = if views.checks.is_empty() { "Nothing to do." } else { "1 thing to do." };
        ensure!(
            views.pages.iter().chain([&views.status]).all(|view| view.contains(headline)),
            "{}",
            views.status
        );
        Ok(())
    };
    eventually("all is green", REPORT_TIMEOUT, is_green).await.unwrap();
}

/// Lets Prometheus judge seven hours of these metrics. Gauges keep their values, and counters rise by theirs.
fn check_alerts_fire(cluster: &Cluster, series: &[Series], wanted: &[&str]) -> Result<()> {
    if wanted.is_empty() || !Need::Program("promtool").is_met() {
        return Ok(());
    }
    let input = |(series, value): &Series| {
        let is_counter = series.contains("_count{");
        json!({"series": series, "values": format!("{}{value}x110", if is_counter { "0+" } else { "" })})
    };
    let fires = |alert: &&str| {
        json!({"expr": format!("max(ALERTS{{alertname=\"{alert}\",alertstate=\"firing\"}})"), "eval_time": "7h",
               "exp_samples": [{"labels": "{}", "value": 1}]})
    };
    let test = json!({
        "rule_files": [alerts()],
        "evaluation_interval": "4m",
        "tests": [{"interval": "4m", "input_series": series.iter().map(input).collect::<Vec<_>>(),
                   "promql_expr_test": wanted.iter().map(fires).collect::<Vec<_>>()}],
    });
    let path = cluster.directory().join("alerts.test.yml");
    std::fs::write(&path, test.to_string())?;
    let output = Command::new("promtool").args(["test", "rules"]).arg(&path).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}
