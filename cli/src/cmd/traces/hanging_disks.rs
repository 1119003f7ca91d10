//! Asks which disks hang. The calls that wait for such a disk may not have ended, and so have left no spans.

use std::time::Duration;

use gfs_client::fs::Admin;
use gfs_client::{DiskState, ServerDisks};

use super::operation::HangingDisk;

/// How long to wait for the list of disks. It needs a leader, and the rest of the command must work without one.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Empty if the leader does not answer.
pub(super) async fn find_hanging_disks(admin: &Admin) -> Vec<HangingDisk> {
    let servers = tokio::time::timeout(TIMEOUT, admin.list_disks()).await.ok().and_then(Result::ok);
    let mut found = Vec::new();
    for ServerDisks { server, disks, .. } in servers.into_iter().flatten().filter(|server| server.alive) {
        let hanging = disks.into_iter().filter(|disk| disk.state() == DiskState::Hanging);
        found.extend(
            hanging.map(|disk| HangingDisk { server: server.to_string(), directory: disk.directory }),
        );
    }
    found
}
