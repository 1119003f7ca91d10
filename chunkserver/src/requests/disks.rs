//! An operator's orders about disks: scrub, drain, undrain.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use gfs_proto::{Error, Result, pb};

use crate::state::server::Chunkserver;

/// How long an order waits until a disk has stored it.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn control_disk(
    server: &Arc<Chunkserver>,
    request: pb::ControlDiskRequest,
) -> Result<pb::ControlDiskReply> {
    server.check_order_and_note_term(request.head.clone())?;
    let action = request.action();
    if action == pb::DiskAction::Unspecified {
        return Err(Error::bad_argument("this chunkserver can't do this disk operation: upgrade it"));
    }
    let directory = Some(request.directory.as_str()).filter(|directory| !directory.is_empty());
    if let Some(name) =
        server.store.find_read_only_disk(directory).filter(|_| action == pb::DiskAction::Undrain)
    {
        return Err(Error::bad_argument(format!(
            "the disk {name} of {} can't be written: repair its file system, and restart the chunkserver",
            server.own_id()
        )));
    }
    let disks = server.store.control_disks(directory, action, server.environment.clock.wall());
    if let Some(directory) = directory.filter(|_| disks.is_empty()) {
        let what = format!("{} has no working disk {directory:?}: see `gfs disk list`", server.own_id());
        return Err(Error::bad_argument(what));
    }
    try_join_all(disks.iter().map(|(index, name)| save_order(server, *index, name))).await?;
    server.leader.request_heartbeat();
    Ok(pb::ControlDiskReply { directories: disks.into_iter().map(|(_, name)| name).collect() })
}

/// A disk that can't store the order follows it all the same, and stores it when it can: bad disks are the ones to drain.
async fn save_order(server: &Chunkserver, index: usize, name: &str) -> Result<()> {
    if server.store.stuck_call(index, SAVE_TIMEOUT).is_some() {
        return Ok(());
    }
    let store = server.store.clone();
    let saved =
        tokio::time::timeout(SAVE_TIMEOUT, server.environment.workers.run(move || store.save_health(index)));
    if let Some(Err(error)) = saved.await.ok().transpose()? {
        tracing::warn!(disk = name, %error, "could not save an operator's request for this disk: a restart may cancel it");
    }
    Ok(())
}
