//! Replaces a group of masters by `gfs restore` or `gfs master recover`, under running mounts, lock holders and appenders.
//!
//! One of three masters is killed and founds the new group. The other two are only paused, and wake up later as a majority
//! of the old one.

mod load;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_tests::{Cluster, Mounted, ROOT_GROUP, Shape, TIMEOUT, eventually};
use tokio::time::sleep;

use self::load::{History, Load};

const VOLUME: &str = "/volume";
/// How long clients work before the backup, and after it.
const PHASE: Duration = Duration::from_secs(3);
/// How long it may take until each kind of client works again. Locks wait for the leases of their former holders.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// Results of all rounds.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LostMastersReport {
    /// Broken promises, as sentences.
    pub findings: Vec<String>,
    /// The cluster's directory, which is kept if there are violations.
    pub kept: Option<PathBuf>,
}

/// Restores and recovers the root group and a volume, each in a new cluster. `progress` gets a line for each round.
///
/// # Errors
/// The test itself fails, for example because this user can't mount.
pub async fn lost_masters(mut progress: impl FnMut(&str) -> Result<()>) -> Result<LostMastersReport> {
    for (group, way) in
        [ROOT_GROUP, VOLUME].into_iter().flat_map(|group| [(group, Way::Restore), (group, Way::Recover)])
    {
        let masters = if group == ROOT_GROUP { 3 } else { 1 };
        let mut cluster =
            Cluster::start(Shape { masters, chunk_bytes: 256 << 10, ..Shape::default() }).await?;
        cluster.judge_elsewhere();
        if group == VOLUME {
            cluster.add_volume(VOLUME, 3).await?;
        }
        let (history, mut findings) = Box::pin(round(&mut cluster, group, way)).await?;
        findings.extend(cluster.logged("panicked at"));
        progress(&format!("{way:?} of the group {group}: {history}; {} findings", findings.len()))?;
        if !findings.is_empty() {
            return Ok(LostMastersReport { findings, kept: Some(cluster.keep()) });
        }
    }
    Ok(LostMastersReport::default())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Way {
    Restore,
    Recover,
}

async fn round(cluster: &mut Cluster, group: &str, way: Way) -> Result<(History, Vec<String>)> {
    let directory = format!("{}/work", group.trim_end_matches('/'));
    let fs = cluster.connect().await?;
    let mounts = [Mounted::new(cluster, "one", &[])?, Mounted::new(cluster, "two", &[])?];
    let load = Load::start(&fs, &mounts, &directory).await?;
    sleep(PHASE).await;
    let backup = cluster.directory().join("backup").display().to_string();
    let backed_up = Instant::now();
    operate(cluster, &["backup", &backup, "--unencrypted"])?;
    sleep(PHASE).await;

    let former = replace_group(cluster, group, way, &backup)?;
    let replaced = Instant::now();
    let mut findings = Vec::new();
    let works_again = async |since| {
        let check = async || load.check_all_worked_since(since);
        eventually("all clients work again", RECOVERY_TIMEOUT, check)
            .await
            .err()
            .map(|error| format!("{error:#}"))
    };
    findings.extend(works_again(replaced).await);
    for name in &former {
        cluster.resume(name)?;
    }
    for name in &former {
        findings.extend(
            cluster
                .wait_for_end(name)
                .await
                .err()
                .map(|_| format!("the former master {name} goes on running")),
        );
    }
    findings.extend(works_again(Instant::now()).await);

    let history = load.stop().await?;
    findings.extend(history.find_overlapping_holders());
    findings.extend(history.find_lost_appends(&fs, &directory, backed_up..replaced).await?);
    Ok((history, findings))
}

/// Returns the paused masters.
fn replace_group(cluster: &mut Cluster, group: &str, way: Way, backup: &str) -> Result<Vec<String>> {
    let mut former = cluster.masters_of(group);
    let founder = former.remove(0);
    cluster.pause_group(group)?;
    cluster.kill(&founder)?;
    for name in &former {
        cluster.excuse(name)?;
    }
    let data = cluster.data_of(&founder).display().to_string();
    match way {
        Way::Restore => {
            cluster.empty_data(&founder, false)?;
            let backup = if group == VOLUME { format!("{backup}.volume-1") } else { backup.to_owned() };
            let address = cluster.address_of(&founder).context("the master has no address")?;
            operate(cluster, &["restore", &backup, "--data", &data, "--listen", &address])?;
        }
        Way::Recover => operate(cluster, &["master", "recover", "--data", &data, "--give-up"])?,
    }
    cluster.restart(&founder)?;
    Ok(former)
}

fn operate(cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    let output = gfs_tests::output_within(&mut cluster.gfs(arguments)?, TIMEOUT)?;
    ensure!(output.status.success(), "gfs {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
