//! What heartbeats have learned about access control, until the task that keeps the credentials takes it.

use std::sync::atomic::AtomicBool;

use gfs_proto::pb;
use gfs_proto::time::Moment;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Passes new access policies from the heartbeats to the `CredentialKeeper`, so that heartbeats don't wait for its
/// calls to disks and masters.
#[derive(Debug, Default)]
pub(crate) struct PolicyInbox {
    /// The newest policy, and the masters' addresses from the same heartbeat answer.
    pub(crate) latest: Mutex<Option<(pb::AccessPolicy, Vec<String>)>>,
    pub(crate) arrived: Notify,
    /// When the leader last answered a heartbeat.
    pub(crate) accepted_at: Mutex<Option<Moment>>,
    /// Whether the masters have refused this server's certificate since the keeper last looked.
    pub(crate) is_refused: AtomicBool,
}
