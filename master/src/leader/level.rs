//! Checks and raises the cluster version, which decides which commands the leader may propose.

use gfs_proto::Result;

use super::seams::Log;
use crate::state::{Command, read};

/// Checks that the cluster version is at least `version`. The error names what keeps it lower: a master with an
/// older release, a silent master, or an operator.
pub(super) fn check_level(log: &dyn Log, version: u32) -> Result<()> {
    if read::cluster_level(&*log.view())? >= version {
        Ok(())
    } else {
        Err(log.version_too_low_error(version))
    }
}

/// Raises the cluster version to the highest one that every master allows, as after an upgrade.
pub(super) async fn raise_level(log: &dyn Log) -> Result<()> {
    let level = log.common_level();
    if level > read::cluster_level(&*log.view())? {
        log.propose(Command::RaiseLevel { level }).await??;
        tracing::info!(version = level, "raised the cluster version: all masters support it");
    }
    Ok(())
}
