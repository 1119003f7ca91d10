//! Checks the cluster version, which decides which commands the leader may propose.

use gfs_proto::Result;
use gfs_state::lookup::read;

use super::interfaces::Log;

/// Checks that the cluster version is at least `version`. The error names what keeps it lower: a master with an
/// older release, a silent master, or an operator.
pub(crate) fn check_cluster_version(log: &dyn Log, version: u32) -> Result<()> {
    if read::cluster_level(&*log.view())? >= version {
        Ok(())
    } else {
        Err(log.version_too_low_error(version))
    }
}
