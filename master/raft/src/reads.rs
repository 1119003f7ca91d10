//! Makes sure that a master's state is the newest before it is read: Raft's read index.

use std::time::Duration;

use gfs_proto::id::{LogIndex, MasterId, Term};
use gfs_proto::time::UnixMs;
use gfs_proto::trace::{self, Place};
use gfs_proto::{Error, Result, fault, pb};
use gfs_state::lookup::read;
use gfs_state::schema::command::CONFIRMATIONS_LEVEL;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy};

use super::ReadIndex;
use super::node::{Node, not_leading_error, stopped_error};
use super::reports::cluster_version::VersionReport;
use super::transport::confirmation::{ROUTINE_AGE_MAX, Recency};
use super::transport::network;
use super::transport::shared_rounds::{RequestCoalescer, make_round_asking_leader};

/// Timeout for confirming a read index, and again for applying all entries up to this index.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// In a large cluster, the pause between two read index rounds for heartbeats, so that many heartbeats share each round.
pub(super) const CROWD_PAUSE: Duration = Duration::from_millis(30);

fn no_quorum_error() -> Error {
    Error::unavailable("too few masters answer: more than half of them must run")
}

impl Node {
    /// Waits until this node has applied all commands that any master acknowledged before this call. A
    /// [`Node::view`] taken afterwards is linearizable. Concurrent calls share one round trip.
    ///
    /// # Errors
    /// [`Error::NotLeader`] or [`Error::Unavailable`] if no leader with a quorum answers.
    #[gfs_proto::boxed]
    pub async fn read_index(&self) -> Result<LogIndex> {
        self.catch_up(Recency::Now).await
    }

    /// Like [`Node::read_index`], but usually without a round. Returns how old the state may have been at the call.
    #[gfs_proto::boxed]
    pub async fn catch_up_routinely(&self) -> Result<Duration> {
        self.catch_up(Recency::Routine).await.map(|_| ROUTINE_AGE_MAX)
    }

    async fn catch_up(&self, recency: Recency) -> Result<LogIndex> {
        let leadership = self.inner.leadership.borrow().clone();
        let waiting = trace::waiting(Place::Commit);
        let confirmed = match leadership.leader {
            _ if leadership.leading => self.own_read_index(recency).await?,
            Some(_) => self.ask_leader_for_read_index(recency).await?,
            None => return Err(Error::NotLeader { leader: None }),
        };
        let applied = self.until_applied(confirmed.index).await;
        self.end_wait_for_masters(waiting);
        applied
    }

    /// Like [`Node::read_index`], but a leader asks nobody if a majority has just confirmed it. This relies on the rate of
    /// clocks, so it is only for the lookups of clients: nothing may be granted or deleted because of it.
    pub async fn read_index_for_lookup(&self) -> Result<LogIndex> {
        let network = &self.inner.network;
        let now = network.environment.clock.moment();
        let confirmed = network.confirmation.lock().index_for_lookup(now);
        match confirmed.filter(|_| self.inner.leadership.borrow().leading) {
            Some(index) if read::cluster_level(&self.view())? >= CONFIRMATIONS_LEVEL => {
                let _waiting = trace::waiting(Place::Commit);
                self.until_applied(index).await
            }
            Some(_) | None => self.read_index().await,
        }
    }

    /// Waits until this node has applied the log up to `index`; returns the last applied index. Fails with
    /// [`Error::Unavailable`] after a timeout, or if the node has failed.
    pub async fn until_applied(&self, index: LogIndex) -> Result<LogIndex> {
        let applied = self.applied_index();
        if applied >= index {
            return Ok(applied);
        }
        // Box the rare wait: unboxed, it would enlarge the future of every lookup, which is copied several times.
        Box::pin(self.wait_until_applied(index)).await
    }

    async fn wait_until_applied(&self, index: LogIndex) -> Result<LogIndex> {
        let mut applied = self.watch_applied_index();
        let reached = applied.wait_for(|applied| *applied >= index);
        tokio::select! {
            biased;
            reached = tokio::time::timeout(READ_TIMEOUT, reached) => match reached {
                Ok(Ok(applied)) => Ok(*applied),
                Ok(Err(_)) => Err(Error::unavailable("this master is stopping")),
                Err(_) => Err(Error::unavailable(format!("this master is behind the leader: it has not applied log entry {index} yet"))),
            },
            error = self.until_failed() => Err(error),
        }
    }

    /// Confirms with a quorum that this node leads, and returns its commit index. Fails with [`Error::NotLeader`] if it
    /// doesn't lead, and with [`Error::Unavailable`] without a quorum.
    #[gfs_proto::boxed]
    pub async fn leader_read_index(&self) -> Result<ReadIndex> {
        self.own_read_index(Recency::Now).await
    }

    /// Like [`Node::leader_read_index`], for callers that are so many that the rounds would never pause.
    #[gfs_proto::boxed]
    pub async fn leader_read_index_for_crowd(&self) -> Result<ReadIndex> {
        self.confirm_read_index(Recency::Now, &self.inner.read_for_crowd).await
    }

    async fn own_read_index(&self, recency: Recency) -> Result<ReadIndex> {
        self.confirm_read_index(recency, &self.inner.read_here).await
    }

    async fn confirm_read_index(
        &self,
        recency: Recency,
        rounds: &RequestCoalescer<ReadIndex>,
    ) -> Result<ReadIndex> {
        let raft = self.inner.raft.clone();
        let network = self.inner.network.clone();
        let leader = self.inner.id;
        let round = move || {
            let raft = raft.clone();
            let network = network.clone();
            async move {
                fault::try_reach("raft::read_index::before").await?;
                let began = network.environment.clock.moment();
                let requested = (began, tokio::time::Instant::now());
                let recency = if network.confirmation.lock().trusts_heartbeats(requested) {
                    recency
                } else {
                    Recency::Now
                };
                // Don't use `LeaseRead`: an early election after a lost leader ignores its lease (`failover`).
                let policy = match recency {
                    Recency::Now => ReadPolicy::ReadIndex.into(),
                    Recency::Routine => LinearizerOption::new(Some(ROUTINE_AGE_MAX), true),
                };
                let confirmed = raft.get_read_linearizer(policy);
                let confirmed =
                    tokio::time::timeout(READ_TIMEOUT, confirmed).await.map_err(|_| no_quorum_error())?;
                let confirmed = confirmed.map_err(|error| match error {
                    RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
                        not_leading_error(&forward)
                    }
                    RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => no_quorum_error(),
                    RaftError::Fatal(error) => stopped_error(&error),
                })?;
                fault::try_reach("raft::read_index::confirmed").await?;
                let id = confirmed.read_log_id();
                let term = network.restart.term_for_chunkservers(id.committed_leader_id().term);
                let index = LogIndex::from_raw(id.index());
                network.confirmation.lock().note_confirmed_request(requested);
                if recency == Recency::Now {
                    network.confirmation.lock().renew(began, index);
                }
                Ok(ReadIndex { term, leader, index })
            }
        };
        match recency {
            Recency::Now => rounds.join_next_round(round).await,
            Recency::Routine => Box::pin(round()).await,
        }
    }

    async fn ask_leader_for_read_index(&self, recency: Recency) -> Result<ReadIndex> {
        let network = self.inner.network.clone();
        let clock = self.inner.clock.clone();
        let room = self.inner.room.clone();
        let own = self.inner.id;
        let applied = self.watch_applied_index();
        let ask = move |address: String| {
            let network = network.clone();
            let clock = clock.clone();
            let free_bytes = room.free_bytes(own);
            let applied = *applied.borrow();
            async move {
                let group = clock.common_time();
                let reply = network.ask_leader(&address, group, free_bytes, Some(applied), recency).await?;
                if let Some(group_ms) = reply.group_ms {
                    clock.set_common_time(UnixMs::from_raw(group_ms));
                }
                Ok(ReadIndex {
                    term: Term::from_raw(reply.term),
                    leader: MasterId::from_raw(reply.leader),
                    index: LogIndex::from_raw(reply.index),
                })
            }
        };
        let round = make_round_asking_leader(self.leadership(), ask);
        match recency {
            Recency::Now => self.inner.read_there.join_next_round(round).await,
            Recency::Routine => round().await,
        }
    }

    /// Answers `Peer.ReadIndex`, which every other master calls five times a second. Also records the caller's report:
    /// its wall clock, the masters' common time according to the caller, and the free space on its disk.
    #[gfs_proto::boxed]
    pub async fn answer_read_index(&self, request: &pb::ReadIndexRequest) -> Result<pb::ReadIndexReply> {
        network::record_peer_report(&self.inner.clock, &self.inner.room, request);
        self.inner.network.record_fitness_report(request, self.applied_index());
        let report =
            VersionReport { release: request.release.clone(), level: request.level, holds: request.holds };
        self.inner.levels.record(MasterId::from_raw(request.master), report);
        let recency = if request.is_routine { Recency::Routine } else { Recency::Now };
        let ReadIndex { term, leader, index } = self.own_read_index(recency).await?;
        let group_ms = self.inner.clock.common_time().map(UnixMs::raw);
        let stranger = !self.wait_and_check_member(MasterId::from_raw(request.master), index).await?;
        Ok(pb::ReadIndexReply {
            term: term.raw(),
            leader: leader.raw(),
            index: index.raw(),
            group_ms,
            stranger,
        })
    }
}
