//! Connects to a dev cluster, with the token of its administrator if it is secured.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{Connect, ErrorKind, Gfs};

use super::plan::ClusterPlan;
use crate::cmd::access::login::{make_administrator, save_token};

const ADMINISTRATOR: &str = "dev";
/// How long one attempt to log in may take.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn token_file(dir: &Path) -> PathBuf {
    dir.join("token")
}

/// Connects with the token in `dir`, or else without any token: the user's saved tokens are for other clusters.
pub(super) fn connect(dir: &Path, masters: &[String], timeout: Duration) -> Connect {
    let connect = Gfs::connect(masters).patience(timeout).environment(&gfs_proto::Environment::real());
    let file = token_file(dir);
    if file.exists() { connect.token_file(file) } else { connect }
}

/// Connects. If the cluster requires a token and `DIR/token` is missing or refused, makes a new token first.
pub(super) async fn log_in(dir: &Path, plan: &ClusterPlan) -> Result<Gfs> {
    let masters = plan.master_addresses();
    if !plan.closed || token_file(dir).exists() {
        match connect(dir, &masters, Duration::from_secs(1)).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            connected => return Ok(connected?),
        }
    }
    let token = make_administrator(&dir.join("master-1"), &masters, ADMINISTRATOR, TIMEOUT).await?.token;
    save_token(&token_file(dir), &token)?;
    Ok(connect(dir, &masters, TIMEOUT).await?)
}
