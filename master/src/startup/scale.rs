//! Reads `GFS_SCALE`, with which fault runs make a small cluster use the code for large ones.

use gfs_proto::{Error, Result};
use gfs_raft::ScaleThresholds;

pub(crate) fn scale_thresholds() -> Result<ScaleThresholds> {
    let Some(text) = std::env::var_os("GFS_SCALE").filter(|text| !text.is_empty()) else {
        return Ok(ScaleThresholds::default());
    };
    let chunkservers = text.to_str().and_then(|text| text.trim().parse().ok()).ok_or_else(|| {
        Error::bad_argument(format!("GFS_SCALE is {text:?}: set it to a number of chunkservers, or unset it"))
    })?;
    tracing::warn!(
        chunkservers,
        "acting like a larger cluster, because GFS_SCALE is set: this is only for tests"
    );
    Ok(ScaleThresholds::as_if(chunkservers))
}
