//! Replaces a lost leader before Raft's timers would (docs/develop/decisions/0038).
//!
//! Each voter judges for itself whether the leader is gone. Once a majority says so, the one with the longest log
//! starts an election. A wrong verdict costs only that election: votes and logs decide as always.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use gfs_proto::id::MasterId;
use gfs_proto::task::end_of_period;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use openraft::RaftNetworkV2;
use openraft::async_runtime::WatchReceiver;
use openraft::network::RPCOption;
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::Timers;
use super::storage::log::SharedLog;
use super::storage::types::{LogId, Membership, Raft, Vote, is_leader};
use super::transport::message::GoneReply;
use super::transport::network::ClientFactory;

const LOG_TARGET: &str = "gfs_master::raft::failover";

/// A leader counts as silent when it has sent nothing for this multiple of the longest recent gap between its messages.
const GAP_FACTOR: u32 = 4;
/// How long a gap counts. So a slow network or a busy machine causes at most one needless election in this time.
const GAP_MEMORY: Duration = Duration::from_secs(600);
/// For this long after a voter gets its first message, gaps between messages are not recorded. If the voter's machine
/// was away, the leader is still timing out on its old connections, which says nothing about the leader's speed.
const RECONNECT_TIME: Duration = Duration::from_secs(2);
/// When a voter is asked whether the leader is gone and doesn't think so yet, it waits this long before it answers no.
/// All voters notice a kill at nearly the same time, so with this wait they get the same answers and pick one successor.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(20);

/// The newest message of a leader.
#[derive(Clone, Debug)]
struct LastMessage {
    vote: Vote,
    at: Moment,
    /// Cancelled when the connection that brought the message closes.
    closed: CancellationToken,
}

/// The longest recent gap between two messages of a leader.
#[derive(Clone, Copy, Debug, Default)]
struct LongestGap {
    length: Duration,
    at: Moment,
}

impl LongestGap {
    fn record(&mut self, length: Duration, now: Moment, timers: Timers) {
        // After a longer gap Raft's own timers start an election, too. That was an outage, not a slow leader.
        let is_outage = length > 2 * timers.election_max;
        if !is_outage && (length >= self.length || now.since(self.at) >= GAP_MEMORY) {
            *self = Self { length, at: now };
        }
    }

    fn silence_max(&self, timers: Timers) -> Duration {
        // Raft's own timers would start the election soon after, and theirs can end in a tie. Another voter may have
        // got its last message one heartbeat earlier.
        let before_raft = (timers.election_max + timers.election_min).saturating_sub(timers.heartbeat);
        (GAP_FACTOR * self.length).min(before_raft).max(timers.election_min)
    }
}

#[derive(Debug, Default)]
struct Heard {
    first_at: Option<Moment>,
    last: Option<LastMessage>,
    gap: LongestGap,
}

impl Heard {
    /// Returns false for a message of an earlier leader.
    fn record(&mut self, message: LastMessage, timers: Timers) -> bool {
        let first_at = *self.first_at.get_or_insert(message.at);
        match &self.last {
            Some(last) if message.vote < last.vote => return false,
            Some(last) if message.vote == last.vote && last.at.since(first_at) >= RECONNECT_TIME => {
                self.gap.record(message.at.since(last.at), message.at, timers);
            }
            Some(_) | None => {}
        }
        self.last = Some(message);
        true
    }
}

pub(super) struct Succession {
    raft: Raft,
    clients: ClientFactory,
    log: Weak<SharedLog>,
    timers: Timers,
    /// Locked for a few instructions only.
    heard: Mutex<Heard>,
    /// The leader that this voter takes for gone. It changes only while `heard` is locked.
    verdict: watch::Sender<Option<Vote>>,
}

impl Succession {
    pub(super) fn new(raft: Raft, clients: ClientFactory, log: Weak<SharedLog>, timers: Timers) -> Arc<Self> {
        Arc::new(Self {
            raft,
            clients,
            log,
            timers,
            heard: Mutex::default(),
            verdict: watch::Sender::new(None),
        })
    }

    fn now(&self) -> Moment {
        self.clients.0.environment.clock.moment()
    }

    /// Notes a message of a leader, which came over a connection with this signal of its end.
    pub(super) fn record_message(&self, vote: Vote, closed: CancellationToken) {
        let message = LastMessage { vote, at: self.now(), closed };
        let mut heard = self.heard.lock();
        if heard.record(message, self.timers) {
            self.verdict.send_if_modified(|verdict| verdict.take().is_some());
        }
    }

    /// Restarts the silence timer when this master answers a heartbeat. The leader waits for that answer before it sends
    /// the next heartbeat, so this master's own delay must not count as the leader's silence.
    pub(super) fn record_heartbeat_answer(&self, vote: Vote) {
        let now = self.now();
        if let Some(last) = self.heard.lock().last.as_mut().filter(|last| last.vote == vote) {
            last.at = now;
        }
    }

    /// Answers a voter that asks whether the leader with this vote is gone. That leader is asked, too.
    pub(super) async fn answer(&self, vote: Vote) -> GoneReply {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let is_gone = if vote.leader_id.voted_for == metrics.id {
            !(is_leader(&metrics) && metrics.vote == vote)
        } else {
            let mut verdict = self.verdict.subscribe();
            let reached = verdict.wait_for(|verdict| *verdict == Some(vote));
            timeout(VERDICT_TIMEOUT, reached).await.is_ok_and(|reached| reached.is_ok())
        };
        GoneReply::new(is_gone, self.last_log_id())
    }

    /// Whether the other voters that answer within `time_limit` are a majority. They need no disk to answer.
    pub(super) async fn others_can_elect(&self, time_limit: Duration) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let (membership, vote) = (metrics.membership_config.membership(), metrics.vote);
        let answers = membership.voter_ids().filter(|voter| *voter != metrics.id).map(|voter| async move {
            let connection = self.clients.new_connection(voter, membership.get_node(&voter)?);
            let reply = timeout(time_limit, connection.ask_if_gone(vote)).await.ok()?.ok()?;
            Some((voter, reply.last_log_id()))
        });
        let running = join_all(answers).await.into_iter().flatten().collect();
        choose_successor(&running, membership).is_some()
    }

    /// `None` while this voter's disk hangs, so that another voter becomes the successor.
    fn last_log_id(&self) -> Option<LogId> {
        self.log.upgrade()?.last_log_id().filter(|_| !self.clients.0.disks.own().hangs())
    }

    /// Watches the leader, and has it replaced when it is gone. Never returns.
    pub(super) async fn watch_leader(self: Arc<Self>) {
        let mut examined = None;
        loop {
            let (last, silence_max) = {
                let heard = self.heard.lock();
                (heard.last.clone(), heard.gap.silence_max(self.timers))
            };
            let Some(last) = last.filter(|last| examined != Some(last.at)) else {
                sleep_until(end_of_period(self.timers.heartbeat)).await;
                continue;
            };
            // Ask the leader one heartbeat before the timeout ends.
            let left = last.at.plus(silence_max).since(self.now()).saturating_sub(self.timers.heartbeat);
            if left.is_zero() || last.closed.is_cancelled() {
                examined = Some(last.at);
                self.examine_leader(&last, silence_max).await;
            } else {
                let next_look = end_of_period(left.min(self.timers.election_min));
                last.closed.run_until_cancelled(sleep_until(next_look)).await;
            }
        }
    }

    /// Asks a leader that has closed its connection or fallen silent whether it still leads, and acts on the result.
    async fn examine_leader(&self, last: &LastMessage, silence_max: Duration) {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let leader = last.vote.leader_id.voted_for;
        let is_voter = membership.voter_ids().any(|voter| voter == metrics.id);
        let Some(node) = membership.get_node(&leader).filter(|_| is_voter && metrics.vote == last.vote)
        else {
            return;
        };
        let connection = self.clients.new_connection(leader, node);
        let mut question = std::pin::pin!(connection.ask_if_gone(last.vote));
        let silence_left = || last.at.plus(silence_max).since(self.now());
        // This process may itself have been paused, so the leader always gets some time to answer.
        let answer = timeout(silence_left().max(self.timers.heartbeat), &mut question).await;
        match &answer {
            Ok(answer) if !shows_leader_is_gone(answer) => return,
            // A firewall can refuse our connection, too. So the leader's own connection must also end, or be silent.
            Ok(_) => drop(last.closed.run_until_cancelled(sleep(silence_left())).await),
            Err(_) => {}
        }
        if !self.declare_gone(last) {
            return;
        }
        self.elect_if_majority_agrees(last.vote, metrics.id, membership).await;
        // If the silent leader answers after all, it was only slow, and later leaders get more time.
        if answer.is_err()
            && timeout(2 * self.timers.election_max, question).await.is_ok_and(|late| late.is_ok())
        {
            let now = self.now();
            self.heard.lock().gap.record(now.since(last.at), now, self.timers);
        }
    }

    /// Sets this voter's verdict, unless a newer message has come meanwhile.
    fn declare_gone(&self, last: &LastMessage) -> bool {
        let heard = self.heard.lock();
        let is_newest = heard.last.as_ref().is_some_and(|newest| newest.at == last.at);
        if is_newest {
            self.verdict.send_replace(Some(last.vote));
        }
        is_newest
    }

    /// Asks the other voters once. One that reaches its verdict later asks for itself.
    async fn elect_if_majority_agrees(&self, vote: Vote, own_id: u64, membership: &Membership) {
        let time_limit = 2 * self.timers.heartbeat;
        let leader = vote.leader_id.voted_for;
        let others = membership.voter_ids().filter(|voter| ![own_id, leader].contains(voter));
        let answers = others.map(|voter| async move {
            let connection = self.clients.shared_connection(voter, membership.get_node(&voter)?);
            let reply = timeout(time_limit, connection.ask_if_gone(vote)).await.ok()?.ok()?;
            reply.is_gone.then(|| (voter, reply.last_log_id()))
        });
        let own = (own_id, self.last_log_id());
        let agreed = collect_agreement(own, answers.collect::<FuturesUnordered<_>>(), membership).await;
        let Some(successor) = choose_successor(&agreed, membership) else { return };
        if *self.verdict.borrow() != Some(vote) {
            return;
        }
        let name = |id| MasterId::from_raw(id).name();
        tracing::info!(target: LOG_TARGET, leader = %name(leader), successor = %name(successor), "most masters have lost the leader: starting an election");
        // As in a planned change of leader, the voters need not wait for the end of the old leader's lease.
        let request = TransferLeaderRequest::new(vote, successor, None);
        let was_sent = match membership.get_node(&successor).filter(|_| successor != own_id) {
            Some(node) => {
                let mut connection = self.clients.shared_connection(successor, node);
                connection.transfer_leader(request, RPCOption::new(time_limit)).await.is_ok()
            }
            None => self.raft.handle_transfer_leader(request).await.is_ok(),
        };
        if !was_sent {
            tracing::debug!(target: LOG_TARGET, successor = %name(successor), "could not start the election: it starts after the usual time");
        }
    }
}

/// Whether the process that led no longer answers at its address. A leader of an older release refuses the question,
/// which shows that it runs.
fn shows_leader_is_gone(answer: &Result<GoneReply>) -> bool {
    match answer {
        Ok(reply) => reply.is_gone,
        Err(error) => {
            matches!(
                error,
                Error::Unavailable { .. } | Error::WrongServer { .. } | Error::WrongCluster { .. }
            )
        }
    }
}

/// The voters that take the leader for gone, with the ends of their logs. Once they are a majority, the others get only
/// the time that a running voter needs: a silent one must not delay the election.
async fn collect_agreement(
    own: (u64, Option<LogId>),
    mut answers: impl Stream<Item = Option<(u64, Option<LogId>)>> + Unpin,
    membership: &Membership,
) -> BTreeMap<u64, Option<LogId>> {
    let mut agreed = BTreeMap::from([own]);
    while choose_successor(&agreed, membership).is_none() {
        let Some(answer) = answers.next().await else { return agreed };
        agreed.extend(answer);
    }
    let late: Vec<_> = answers.take_until(sleep(VERDICT_TIMEOUT)).collect().await;
    agreed.extend(late.into_iter().flatten());
    agreed
}

/// The voter with the longest log, then the lowest id. `None` unless these voters are a majority.
fn choose_successor(agreed: &BTreeMap<u64, Option<LogId>>, membership: &Membership) -> Option<u64> {
    let is_majority = membership
        .get_joint_config()
        .iter()
        .all(|voters| 2 * voters.iter().filter(|voter| agreed.contains_key(voter)).count() > voters.len());
    let best = agreed.iter().max_by_key(|(voter, last)| (**last, Reverse(**voter)));
    best.map(|(voter, _)| *voter).filter(|_| is_majority)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::storage::types::LogLeader;

    fn at(millis: u64) -> Moment {
        Moment::from_start(Duration::from_millis(millis))
    }

    #[test]
    fn slow_leaders_get_more_time_for_ten_minutes() {
        let mut gap = LongestGap::default();
        let mut limit_after = |gap_ms, now_ms| {
            gap.record(Duration::from_millis(gap_ms), at(now_ms), Timers::default());
            gap.silence_max(Timers::default()).as_millis()
        };
        assert_eq!(limit_after(10, 0), 400);
        assert_eq!(limit_after(200, 500), 800);
        assert_eq!(limit_after(900, 1000), 1000, "Raft's timers begin to elect after 1.1 s");
        assert_eq!(limit_after(100, 600_999), 1000);
        assert_eq!(limit_after(120, 601_000), 480);
        assert_eq!(limit_after(5000, 602_000), 480, "an outage says nothing about the leader's speed");
    }

    #[test]
    fn gaps_right_after_a_start_do_not_count() {
        let mut heard = Heard::default();
        let mut limit_after = |now_ms| {
            let message = LastMessage {
                vote: Vote::new_committed(1, 1),
                at: at(now_ms),
                closed: CancellationToken::new(),
            };
            assert!(heard.record(message, Timers::default()));
            heard.gap.silence_max(Timers::default()).as_millis()
        };
        assert_eq!([5000, 5900, 7000, 7100, 7300].map(&mut limit_after), [400, 400, 400, 400, 800]);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_voter_does_not_delay_a_majority() {
        let membership = Membership::new_with_defaults(vec![(1..=7).collect()], []);
        let answer = async |(voter, after_ms)| {
            sleep(Duration::from_millis(after_ms)).await;
            Some((voter, None))
        };
        let answers: FuturesUnordered<_> =
            [(3, 1), (4, 2), (5, 50), (6, 55), (7, 200)].into_iter().map(answer).collect();
        let began = tokio::time::Instant::now();
        let agreed = collect_agreement((2, None), answers, &membership).await;
        assert_eq!(agreed.into_keys().collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
        assert_eq!(began.elapsed(), Duration::from_millis(50) + VERDICT_TIMEOUT);
    }

    #[test]
    fn successor_needs_a_majority_and_has_the_longest_log() {
        let choose = |groups: &[&[u64]], agreed: &[(u64, u64)]| {
            let groups = groups.iter().map(|group| group.iter().copied().collect::<BTreeSet<_>>()).collect();
            let logs =
                agreed.iter().map(|(voter, index)| (*voter, Some(LogId::new(LogLeader::new(1), *index))));
            choose_successor(&logs.collect(), &Membership::new_with_defaults(groups, []))
        };
        assert_eq!(choose(&[&[1, 2, 3]], &[(2, 7)]), None);
        assert_eq!(choose(&[&[1, 2, 3]], &[(2, 7), (3, 7)]), Some(2));
        assert_eq!(choose(&[&[1, 2, 3]], &[(2, 7), (3, 8)]), Some(3));
        assert_eq!(choose(&[&[1, 2, 3, 4]], &[(2, 7), (3, 8)]), None);
        assert_eq!(choose(&[&[1, 2, 3], &[1, 2, 4]], &[(2, 7), (3, 8)]), None, "during a change of members");
    }
}
