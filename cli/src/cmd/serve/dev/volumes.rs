//! Starts the volumes of a dev cluster, after its root group is up.

use std::path::Path;

use anyhow::Result;
use gfs_client::fs::Admin;
use gfs_master::identity::has_started;

use super::child_processes::ServerProcesses;
use super::plan::{ClusterPlan, Server};
use super::{credentials, describe_missing_servers, wait_until_up};

pub(super) async fn start_volumes(
    dir: &Path,
    plan: &ClusterPlan,
    masters: Vec<Server>,
    children: &mut ServerProcesses,
) -> Result<()> {
    if masters.is_empty() {
        return Ok(());
    }
    let admin = credentials::log_in(dir, plan).await?.admin();
    let mut paths = Vec::new();
    for group in masters.chunk_by(|one, other| one.volume == other.volume) {
        let [first @ Server { volume: Some(path), .. }, others @ ..] = group else { continue };
        let is_new = !group.iter().any(|master| has_started(&dir.join(&master.name)));
        if !is_new && !is_listed(&admin, path).await? {
            tracing::info!(%path, "not starting a volume that was removed");
            continue;
        }
        children.add_and_start(dir, first.clone())?;
        // One after the other, so that /vol1 gets the number 1. Further masters can only join a volume that exists.
        let missing = async || Ok((!is_listed(&admin, path).await?).then(|| format!("the volume {path}")));
        wait_until_up(dir, children, missing).await?;
        others.iter().try_for_each(|master| children.add_and_start(dir, master.clone()))?;
        paths.push(path);
    }
    let of_volume = ClusterPlan { shadows: 0, ..plan.clone() };
    for path in paths {
        let missing = async || {
            let status = admin.of_volume(path).await?.cluster_status().await?;
            Ok(describe_missing_servers(&of_volume, &status).map(|missing| format!("{path}: {missing}")))
        };
        wait_until_up(dir, children, missing).await?;
    }
    Ok(())
}

async fn is_listed(admin: &Admin, path: &str) -> Result<bool> {
    Ok(admin.volumes().await?.iter().any(|volume| volume.path == path))
}
