//! Masters and chunkservers fail, restart and are replaced, and the cluster goes on.

pub(crate) mod failover;
pub(crate) mod killed_clients;
pub(crate) mod kills_under_load;
pub(crate) mod last_member;
pub(crate) mod maintenance;
pub(crate) mod master_disks;
pub(crate) mod masters;
pub(crate) mod pauses;
pub(crate) mod reboots;
pub(crate) mod restarts;
pub(crate) mod restores;
pub(crate) mod self_checks;
pub(crate) mod simulation;

use anyhow::ensure;
use gfs_tests::{Cluster, TIMEOUT, eventually};
use serde_json::Value;

/// Waits until the row of a master in `gfs master list` meets a condition.
async fn until_master_is(cluster: &Cluster, name: &str, what: &str, holds: impl Fn(&Value) -> bool) {
    let address = cluster.address_of(name).unwrap();
    let is_listed = async || {
        let output = cluster.run_gfs(&["--json", "master", "list"])?;
        ensure!(output.status.success(), "{output:?}");
        let masters = crate::json_lines(&output);
        ensure!(masters.iter().any(|master| master["address"] == address && holds(master)), "{masters:?}");
        Ok(())
    };
    eventually(&format!("{name} is {what}"), TIMEOUT, is_listed).await.unwrap();
}
