//! After a restart of all masters, their state may have been restored from an older copy. With such a state,
//! the masters would give out the same ids again. So before the first leader serves requests, it skips all
//! ids that may be in use already (docs/develop/decisions/0026).
//!
//! A master's ids are *safe* if it need not skip any. That is so if it has created the cluster, has skipped ids as the
//! leader, or has all committed entries of a leader whose ids are safe. Any other master skips ids when it is elected.
//! As long as one master keeps running, restarted masters learn from the leader that their ids are safe.

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::time::UnixMs;
use gfs_proto::{Error, Result};
use gfs_state::{Command, Proposal};
use openraft::async_runtime::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::node::propose;
use super::reports::clock::GroupClock;
use super::storage::types::{Raft, is_leader};
use super::transport::network::Network;

const LOG_TARGET: &str = "gfs_master::raft::id_skip";

/// How long a new leader waits for all members to report that they know `SkipIds`. A dead member never does.
const TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);

/// Skips ids as soon as this master leads, unless its ids are safe. `all_know_skip_ids` tells whether all masters know
/// the command `SkipIds`.
pub(super) async fn skip_ids_when_leading(
    raft: Raft,
    network: Arc<Network>,
    clock: Arc<GroupClock>,
    all_know_skip_ids: impl Fn() -> bool,
    stop: CancellationToken,
) {
    let restart = &network.restart;
    let skipping = async {
        let mut metrics = raft.metrics();
        loop {
            // Clone at once: openraft blocks while the reference is held.
            let now = metrics.borrow_watched().clone();
            if is_leader(&now) {
                // Don't skip ids if a newly founded group has taken over the cluster: that would raise this
                // master's term, and chunkservers would then obey this master instead of the new group.
                if network.ask_if_group_superseded().await {
                    return std::future::pending().await;
                }
                match skip_ids(&raft, &clock, &all_know_skip_ids).await {
                    Ok(()) => return,
                    Err(error) => {
                        tracing::debug!(target: LOG_TARGET, %error, "could not skip ids that may be in use: retrying")
                    }
                }
                tokio::time::sleep(PAUSE).await;
            } else if metrics.changed().await.is_err() {
                return;
            }
        }
    };
    let mut ids_are_safe = restart.subscribe();
    tokio::select! {
        () = stop.cancelled() => {}
        _ = ids_are_safe.wait_for(|ids_are_safe| *ids_are_safe) => {}
        () = skipping => restart.mark_ids_safe(),
    }
}

async fn skip_ids(raft: &Raft, clock: &GroupClock, all_know_skip_ids: &impl Fn() -> bool) -> Result<()> {
    let all_reported = async {
        while !all_know_skip_ids() {
            tokio::time::sleep(PAUSE).await;
        }
    };
    if tokio::time::timeout(TIMEOUT, all_reported).await.is_err() {
        // Go on without skipping. Assume a rolling upgrade, in which no state was restored from an older copy.
        tracing::warn!(
            target: LOG_TARGET,
            "can't skip ids that may be in use: a master is down, runs an older release or holds the cluster version"
        );
        return Ok(());
    }
    let date = clock.date().await;
    if date == UnixMs::default() {
        return Err(Error::unavailable("the masters have not agreed on the current time yet"));
    }
    propose(raft, &Proposal::internal(date, Command::SkipIds {})).await?.1?;
    tracing::info!(
        target: LOG_TARGET,
        "all masters have restarted, perhaps with an older copy of their data: skipped ids that may be in use"
    );
    Ok(())
}
