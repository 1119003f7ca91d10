//! Forgets the request ids of a client some time after its session has ended (decision 0012).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::ClientId;
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::pb::registry_client::RegistryClient;
use gfs_proto::size::ASKED_SESSIONS_MAX;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, fault, pb};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::state::server::Chunkserver;

/// How often the leader is asked for expired sessions within `keep`, the time that request ids outlive a session.
const ROUNDS_PER_KEEP: u32 = 8;
/// Bounds of the time between two rounds of questions to the leader.
const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(60);
/// How long the leader may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of clients in one round.
const CLIENTS_MAX: usize = 4096;
const _: () = assert!(CLIENTS_MAX <= ASKED_SESSIONS_MAX);
/// Pause after a round that did not get to all clients. The next round continues with the others.
const NEXT_CLIENTS_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of expired sessions that are remembered, in order to refuse their late requests until their
/// request ids are forgotten. Enough for nearly 200 expired sessions a second, if a session lasts ten minutes.
const EXPIRED_MAX: usize = 262_144;

/// Sessions that have ended, and when this server learned it.
#[derive(Debug, Default)]
pub(super) struct ExpiredSessions {
    learned_at: BTreeMap<ClientId, Moment>,
    /// The clients of `learned_at`, oldest first.
    order: VecDeque<ClientId>,
}

impl ExpiredSessions {
    /// Refuses requests of a client whose session has ended: its request ids will soon be forgotten, and then
    /// a repeated request would be executed again.
    pub(crate) fn check_not_expired(&self, client: ClientId) -> Result<()> {
        if self.contains(client) { Err(Error::SessionExpired { client }) } else { Ok(()) }
    }

    /// Records that a session has ended; its request ids may be forgotten `keep` later. If the list is full, skips
    /// this client until a later round. Evicting another client instead would restart that client's wait of `keep`,
    /// so that its ids might never be forgotten.
    fn mark_expired_if_room(&mut self, client: ClientId, keep: Duration, now: Moment) {
        if self.contains(client) {
            return;
        }
        if self.order.len() >= EXPIRED_MAX {
            // Make room by dropping the oldest entry, but only if it is twice as old as `keep`. By then, the periodic
            // `run_expiry_round` has certainly forgotten the request ids of that client.
            let keep = keep.saturating_mul(2);
            let is_old =
                |first: &mut ClientId| self.learned_at.get(first).is_none_or(|at| now.since(*at) >= keep);
            let Some(first) = self.order.pop_front_if(is_old) else { return };
            self.learned_at.remove(&first);
        }
        self.learned_at.insert(client, now);
        self.order.push_back(client);
    }

    fn contains(&self, client: ClientId) -> bool {
        self.learned_at.contains_key(&client)
    }

    /// Whether the request ids of this client have been kept long enough after the end of its session.
    fn may_forget(&self, client: ClientId, keep: Duration, now: Moment) -> bool {
        self.learned_at.get(&client).is_some_and(|at| now.since(*at) >= keep)
    }
}

impl Chunkserver {
    pub(crate) fn check_session_not_expired(&self, client: ClientId) -> Result<()> {
        self.expired_sessions.lock().check_not_expired(client)
    }
}

/// Forgets the request ids of ended sessions, until `stop`.
pub(crate) async fn run_request_id_expiry(server: Arc<Chunkserver>, stop: CancellationToken) {
    let mut backoff = ExponentialBackoff::new(PERIOD_MIN, PERIOD_MAX);
    let mut period = backoff.next_pause();
    let mut after = ClientId::default();
    let task = server.shared.tasks.task("sessions", "forgets the request ids of ended sessions", &stop);
    while task.pause(period).await {
        // Just after the start no leader is known, which is no failure.
        let round = match server.leader.client() {
            Some(leader) => task.step(run_expiry_round(&server, leader, after)).await,
            None => None,
        };
        if let Some(RoundResult { next, keep }) = round {
            (after, period) = (next, pause_before_next_round(next, keep));
            backoff.reset();
        } else {
            period = backoff.next_pause().max(period);
        }
    }
}

/// The pause before the leader is asked for expired sessions again: short if clients remain (`next` is not 0).
fn pause_before_next_round(next: ClientId, keep: Duration) -> Duration {
    let pause = (keep / ROUNDS_PER_KEEP).clamp(PERIOD_MIN, PERIOD_MAX);
    if next == ClientId::default() { pause } else { pause.min(NEXT_CLIENTS_PAUSE) }
}

struct RoundResult {
    /// The next round continues after this client.
    next: ClientId,
    /// How long request ids have to be kept after the end of a session.
    keep: Duration,
}

async fn run_expiry_round(
    server: &Arc<Chunkserver>,
    mut leader: RegistryClient<Channel>,
    after: ClientId,
) -> Result<RoundResult> {
    fault::try_reach("expiry::before_round").await?;

    let (store, handles) = (server.store.clone(), server.handles());
    let after = after.max(ClientId::from_raw(server.group.ids().start.saturating_sub(1)));
    let list = move || store.clients_with_requests(handles, after, CLIENTS_MAX);
    let mut clients = server.environment.workers.run(list).await?;
    // Guard foreign_session_expired: a leader doesn't know the sessions of other groups, and would call them ended.
    clients.retain(|client| server.owns(client.raw()));
    let next = clients.last().filter(|_| clients.len() >= CLIENTS_MAX).copied().unwrap_or_default();
    let (cluster, us) = server.identity()?;
    let unknown: Vec<u64> = {
        let expired = server.expired_sessions.lock();
        clients.iter().filter(|client| !expired.contains(**client)).map(|client| client.raw()).collect()
    };
    let request =
        pb::ExpiredClientsRequest { cluster: cluster.to_string(), server: us.raw(), clients: unknown };
    let answer = timeout(ASK_TIMEOUT, leader.expired_clients(request)).await;
    let answer = answer.map_err(|_| Error::unavailable("the master did not answer in time"))??.into_inner();
    let keep = Duration::from_millis(answer.keep_ms);
    forget_request_ids(server, note_expired_and_list_due(server, clients, answer.expired, keep)).await?;
    Ok(RoundResult { next, keep })
}

/// Records the sessions that the leader reports as `ended`. Returns the clients whose request ids may be forgotten.
pub(crate) fn note_expired_and_list_due(
    server: &Chunkserver,
    clients: BTreeSet<ClientId>,
    ended: Vec<u64>,
    keep: Duration,
) -> Vec<ClientId> {
    let now = server.now();
    let mut expired = server.expired_sessions.lock();
    // Ignore clients that were not asked about.
    for client in ended.into_iter().map(ClientId::from_raw).filter(|client| clients.contains(client)) {
        expired.mark_expired_if_room(client, keep, now);
    }
    clients.into_iter().filter(|client| expired.may_forget(*client, keep, now)).collect()
}

/// Forgets the request ids of these clients on this server. Other members do the same on their own.
async fn forget_request_ids(server: &Arc<Chunkserver>, clients: Vec<ClientId>) -> Result<()> {
    if clients.is_empty() {
        return Ok(());
    }
    let store = server.store.clone();
    let count = clients.len();
    let forgotten = server.environment.workers.run(move || store.forget_requests(&clients)).await?;
    let chunks = forgotten.map_err(server.to_wire_error())?;
    tracing::info!(clients = count, chunks = chunks.len(), "forgot the request ids of expired sessions");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn request_ids_outlive_their_session_but_late_requests_fail() {
        let (client, other) = (ClientId::from_raw(7), ClientId::from_raw(8));
        let keep = Duration::from_secs(100);
        let mut expired = ExpiredSessions::default();
        assert!(expired.check_not_expired(client).is_ok() && !expired.may_forget(client, keep, at(1000)));
        expired.mark_expired_if_room(client, keep, at(10));
        expired.mark_expired_if_room(client, keep, at(60));
        assert_eq!(expired.check_not_expired(client), Err(Error::SessionExpired { client }));
        assert!(expired.check_not_expired(other).is_ok());
        assert!(
            !expired.may_forget(client, keep, at(109)),
            "the client may not know yet that its session has ended"
        );
        assert!(expired.may_forget(client, keep, at(110)));
    }

    #[test]
    fn full_list_of_expired_sessions_drops_no_entry_early() {
        let keep = Duration::from_secs(100);
        let client = ClientId::from_raw;
        let mut expired = ExpiredSessions::default();
        for later in (1..=EXPIRED_MAX as u64).map(|number| client(number + 10)) {
            expired.mark_expired_if_room(later, keep, at(0));
        }
        // This session was opened before all the others, and ended after them.
        expired.mark_expired_if_room(client(1), keep, at(150));
        assert!(
            !expired.contains(client(1)) && expired.contains(client(11)),
            "no ids have been forgotten yet"
        );
        expired.mark_expired_if_room(client(1), keep, at(200));
        assert!(expired.contains(client(1)) && !expired.contains(client(11)));
        expired.mark_expired_if_room(client(2), keep, at(201));
        assert!(expired.contains(client(1)), "its ids are kept for the whole time");
        assert_eq!((expired.learned_at.len(), expired.order.len()), (EXPIRED_MAX, EXPIRED_MAX));
    }

    #[test]
    fn next_expiry_round_is_soon_if_clients_remain_unchecked() {
        let keep = Duration::from_secs(660);
        assert_eq!(pause_before_next_round(ClientId::default(), keep), PERIOD_MAX);
        assert_eq!(pause_before_next_round(ClientId::from_raw(7), keep), NEXT_CLIENTS_PAUSE);
        assert_eq!(pause_before_next_round(ClientId::from_raw(7), Duration::ZERO), PERIOD_MIN);
    }
}
