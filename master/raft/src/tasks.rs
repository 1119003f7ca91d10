//! Background tasks of a node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use gfs_proto::Error;
use gfs_proto::id::MasterId;
use gfs_proto::tasks::Task;
use gfs_state::lookup::read;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Leadership;
use super::catch_up::CatchUp;
use super::membership::{CHECK_PERIOD, Members, MembershipObservations};
use super::reports::disk_space::FreeSpace;
use super::reports::safe_ids::IdSkipState;
use super::storage::log;
use super::storage::store::StateStore;
use super::storage::types::{Metrics, Raft, TypeConfig, Vote, is_leader};
use super::transport::network::Network;

const LOG_TARGET: &str = "gfs_master::raft::tasks";

/// How often the size of the log is checked.
const SHORTEN_PERIOD: Duration = Duration::from_secs(1);
/// How often the states that are kept for comparisons grow older.
const KEPT_STATES_PERIOD: Duration = Duration::from_secs(5);

/// The leader according to openraft's metrics. After a restart of all masters, a new leader may first have to
/// skip ids (docs/develop/decisions/0026). Until then, it does not count as the leader.
fn leadership_from_metrics(metrics: &Metrics, restart: &IdSkipState) -> Leadership {
    let term = restart.term_for_chunkservers(metrics.current_term);
    if metrics.current_leader == Some(metrics.id) && !restart.ids_are_safe() {
        return Leadership { leader: None, term, leading: false };
    }
    let leader = metrics.current_leader.and_then(|id| {
        let node = metrics.membership_config.get_node(&id)?;
        Some((MasterId::from_raw(id), node.address.clone()))
    });
    Leadership { leader, term, leading: is_leader(metrics) }
}

/// The leader with this vote, if openraft has not taken note of it. A former leader whose disk hangs would otherwise go on
/// telling clients that it leads.
fn newer_leadership(vote: Option<Vote>, metrics: &Metrics, restart: &IdSkipState) -> Option<Leadership> {
    let leader = vote.filter(|vote| *vote > metrics.vote)?.leader_id;
    let node = metrics.membership_config.get_node(&leader.voted_for);
    Some(Leadership {
        leader: node.map(|node| (MasterId::from_raw(leader.voted_for), node.address.clone())),
        term: restart.term_for_chunkservers(leader.term),
        leading: false,
    })
}

/// Whether openraft's full `metrics` already show the role, leader, vote and membership of `change`.
fn includes_change(metrics: &Metrics, change: &RaftServerMetrics<TypeConfig>) -> bool {
    (metrics.state, metrics.current_leader, &metrics.vote)
        == (change.state, change.current_leader, &change.vote)
        && metrics.membership_config == change.membership_config
}

/// Waits for another role, leader, vote or membership than that of `seen`. Returns false if openraft has stopped.
async fn until_role_changes(
    changes: &mut WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    seen: &RaftServerMetrics<TypeConfig>,
) -> bool {
    while changes.changed().await.is_ok() {
        let now = changes.borrow_watched();
        // A follower also notes the time of each message there.
        if (now.state, now.current_leader, now.vote, &now.membership_config)
            != (seen.state, seen.current_leader, seen.vote, &seen.membership_config)
        {
            return true;
        }
    }
    false
}

/// Publishes the current leader, according to openraft's metrics.
pub(super) async fn publish_leadership(
    raft: Raft,
    network: Arc<Network>,
    state: Weak<StateStore>,
    sender: watch::Sender<Leadership>,
    stop: CancellationToken,
) {
    let mut metrics = raft.metrics();
    let mut changes = raft.server_metrics();
    let mut ids_are_safe = network.restart.subscribe();
    let mut leader_during_hang = network.disks.leader_during_hang.subscribe();
    let mut applied_term = None;
    loop {
        // Clone at once: openraft blocks while the reference is held.
        let change = changes.borrow_watched().clone();
        let seen = metrics.borrow_watched().clone();
        // A `SkipIds` command may be in the log but not applied yet. It changes the first id after the skipped
        // range, so read that id again in each iteration, until an entry of this term is applied.
        if applied_term != Some(seen.current_term)
            && let Some(state) = state.upgrade()
            && let Ok(first_id) = read::first_id_after_skip(&state.view())
        {
            network.restart.set_first_id(first_id);
            let applied = seen.last_applied.filter(|applied| applied.leader_id.term == seen.current_term);
            applied_term = applied.map(|applied| applied.leader_id.term);
        }
        let heard = *leader_during_hang.borrow_and_update();
        let now = newer_leadership(heard, &seen, &network.restart)
            .unwrap_or_else(|| leadership_from_metrics(&seen, &network.restart));
        sender.send_if_modified(|old| {
            let changed = *old != now;
            if changed {
                let leader = now.leader.as_ref().map(|(id, address)| (id.name(), address));
                tracing::info!(target: LOG_TARGET, ?leader, term = %now.term, leading = now.leading, "leadership changed");
                *old = now;
            }
            changed
        });
        // openraft sends the full metrics several times per commit. Wait for them only if they don't include the
        // latest change of the leader or the members yet, or if no entry of this term is applied yet.
        let is_complete = includes_change(&seen, &change) && applied_term == Some(seen.current_term);
        let alive = tokio::select! {
            () = stop.cancelled() => false,
            is_alive = until_role_changes(&mut changes, &change) => is_alive,
            changed = metrics.changed(), if !is_complete => changed.is_ok(),
            changed = leader_during_hang.changed() => changed.is_ok(),
            changed = ids_are_safe.changed() => {
                applied_term = None;
                changed.is_ok()
            }
        };
        if !alive {
            sender.send_modify(|last| *last = Leadership { leader: None, leading: false, term: last.term });
            return;
        }
    }
}

/// Keeps the log within `bytes_max` until `stop`, because openraft only limits the number of entries. Entries
/// are purged only if a checkpoint covers them.
///
/// openraft never purges entries that it is still sending to a follower. So if the log reaches twice the
/// limit, slow followers get a checkpoint instead. A log within the limit is shortened only for [`CatchUp`].
pub(super) async fn limit_log_size(
    raft: Raft,
    log: Weak<log::SharedLog>,
    network: Arc<Network>,
    room: Arc<FreeSpace>,
    catch_up: CatchUp,
    bytes_max: u64,
    task: Task,
) {
    let (raft, log, network, room, catch_up) = (&raft, &log, &network, &room, &catch_up);
    let tick = move || async move {
        let bytes_max = room.log_bytes_max(bytes_max);
        let Some(log) = log.upgrade() else { return Ok(()) };
        let excess = log.purge_index_if_too_large(bytes_max);
        let snapshot = raft.metrics().borrow_watched().snapshot;
        let covered = excess.filter(|last| snapshot.is_some_and(|covered| covered.index >= *last));
        let is_urgent = log.purge_index_if_too_large(2 * bytes_max).is_some();
        network.stop_sending_up_to(covered.filter(|_| is_urgent).unwrap_or_default());
        if let Some(last) = covered {
            raft.trigger().purge_log(last).await.map_err(Error::unavailable)
        } else if excess.is_none() {
            catch_up.prepare_for_absent_members().await
        } else {
            raft.trigger().snapshot().await.map_err(Error::unavailable)
        }
    };
    task.every(SHORTEN_PERIOD, tick).await;
}

/// Drops the states that were kept for comparisons when the leader has had time to ask about them.
pub(super) async fn drop_compared_states(state: Weak<StateStore>, task: Task) {
    let tick = || {
        if let Some(state) = state.upgrade() {
            state.comparisons.drop_old_states();
        }
        std::future::ready(Ok(()))
    };
    task.every(KEPT_STATES_PERIOD, tick).await;
}

/// Runs [`Members::check_and_repair_membership`] regularly until `stop`.
pub(super) async fn check_membership_regularly(members: Arc<Members>, task: Task) {
    let (members, observations) = (&members, &tokio::sync::Mutex::new(MembershipObservations::default()));
    task.every(CHECK_PERIOD, move || async move {
        members.check_and_repair_membership(&mut *observations.lock().await).await
    })
    .await;
}
