//! Sends calls to the leader of the masters. Any master can tell which one leads.

mod attempts;
mod first_contact;
mod master;
mod successor;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use gfs_types::error::{Error, Result, Retry};
use gfs_types::id::ClusterId;
use gfs_types::pb;
use gfs_types::size::ADDRESS_BYTES_MAX;
use gfs_types::time::Moment;
use gfs_types::volume::Volume;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::attempts::Attempts;
use crate::Environment;
use crate::net::{self, Net};
use crate::retry::Backoff;
use crate::trace::{Callee, SpanStore, TracedChannel};

pub use master::{
    Access, CLUSTER_KEY, Claims, Drafts, ExpectedCluster, Files, Master, Masters, REV_KEY, Servers,
    VOLUMES_KEY, Versions, log_index_of_refusal,
};

const LOG_TARGET: &str = "gfs_proto::leader";

/// How long a master may take to answer a call before the next master is asked. A master that waits for something
/// gives up earlier, so that it can say why.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a master holds the question for the next leader while it knows none.
pub const NEXT_LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// After this long without an answer, other masters are asked whether the leader has changed.
const DOUBT_AFTER: Duration = Duration::from_millis(250);
/// How long one master may take to answer a lookup that any master can answer.
const TURN_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an unresponsive master is avoided, even if other masters name it as the leader. They keep naming it
/// until they have elected a new one.
const SILENT_PAUSE: Duration = Duration::from_secs(1);
/// How often the remembered leader may answer "busy" in a row before another master is asked who leads.
const BUSY_MAX: u32 = 4;
/// Maximum number of masters that are remembered.
const MASTERS_MAX: usize = 64;

/// Access to all masters: every call goes to the current leader.
#[derive(Clone)]
pub struct MasterChannel {
    environment: Environment,
    expected_cluster: ExpectedCluster,
    shared: Arc<Mutex<KnownMasters>>,
    /// The leader that the last search has found (`successor.rs`).
    successor: watch::Sender<Option<String>>,
}

/// Behind a lock, because every call may update these fields. The lock is never held across an await.
struct KnownMasters {
    span_store: Arc<SpanStore>,
    expected_cluster: ExpectedCluster,
    /// All known masters by address. The masters given at the start come first; there is at least one.
    masters: Vec<(String, Master)>,
    /// How many masters were given at the start. The other masters were learnt later and may be dropped.
    initial_count: usize,
    /// The last membership list received from a master.
    members: BTreeSet<String>,
    leader: Option<String>,
    /// The last master that did not answer or belongs to another cluster, and when that was noticed.
    silent: Option<(String, Moment)>,
    /// How often the remembered leader has answered "busy" in a row.
    busy: u32,
    next: usize,
    /// Round-robin position of the calls that any master can answer.
    turn: usize,
    /// Whether masters are being asked for the next leader.
    is_searching: bool,
}

impl std::fmt::Debug for MasterChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MasterChannel({:?})", self.addresses())
    }
}

impl MasterChannel {
    /// A channel to these masters, not connected yet. Fails if the list is empty or an address is no `host:port`.
    pub fn new(environment: &Environment, masters: &[String]) -> Result<Self> {
        Self::with_span_store(environment, masters, SpanStore::new(environment))
    }

    /// A channel to the masters of a volume, bound to its cluster id. Its spans go where those of this channel go.
    pub fn to_volume(&self, volume: &Volume) -> Result<Self> {
        let channel = Self::with_span_store(&self.environment, &volume.masters, self.notebook())?;
        channel.bind_to_cluster(volume.cluster)?;
        channel.remember_members(&volume.masters);
        Ok(channel)
    }

    fn with_span_store(
        environment: &Environment,
        masters: &[String],
        span_store: Arc<SpanStore>,
    ) -> Result<Self> {
        if masters.is_empty() {
            return Err(Error::bad_argument("no master is given (--masters HOST:PORT,.. or GFS_MASTERS)"));
        }
        let expected_cluster = ExpectedCluster::default();
        let mut shared = KnownMasters {
            span_store,
            expected_cluster: expected_cluster.clone(),
            masters: Vec::new(),
            initial_count: 0,
            members: BTreeSet::new(),
            leader: None,
            silent: None,
            busy: 0,
            next: 0,
            turn: 0,
            is_searching: false,
        };
        for address in masters {
            shared.add(&environment.net, address)?;
            shared.initial_count = shared.masters.len();
        }
        let shared = Arc::new(Mutex::new(shared));
        Ok(Self {
            environment: environment.clone(),
            expected_cluster,
            shared,
            successor: watch::Sender::new(None),
        })
    }

    /// Sets the cluster to which the masters must belong, because another cluster may reuse one of their addresses.
    /// Masters of other clusters then refuse our calls, and their answers are ignored. Fails with
    /// [`Error::WrongCluster`] if another cluster was set before.
    pub fn bind_to_cluster(&self, cluster: ClusterId) -> Result<()> {
        self.expected_cluster.bind_to_cluster(cluster)
    }

    /// Whether a master has said that the cluster has volumes, in its answer to a question for the leader.
    pub fn has_volumes(&self) -> bool {
        self.expected_cluster.has_volumes()
    }

    /// Tells the root group with each further call that the caller knows the list of volumes with this serial. Without
    /// that, it refuses calls that concern all groups with [`Error::HasVolumes`].
    pub fn set_known_volumes(&self, serial: u64) {
        self.expected_cluster.set_known_volumes(serial);
    }

    /// Where the operations that use this channel leave their spans.
    pub fn notebook(&self) -> Arc<SpanStore> {
        self.shared.lock().span_store.clone()
    }

    /// The known masters: the leader first, then the last known members.
    pub fn addresses(&self) -> Vec<String> {
        self.shared.lock().addresses()
    }

    /// Address of the last known leader.
    pub fn leader(&self) -> Option<String> {
        self.shared.lock().leader.clone()
    }

    /// Remembers the masters of a membership list; invalid addresses are ignored.
    pub fn remember_members(&self, members: &[String]) {
        let mut shared = self.shared.lock();
        let members: BTreeSet<&String> =
            members.iter().filter(|address| is_address(address)).take(MASTERS_MAX).collect();
        // Set the list first: `add` may drop any master that is not in it.
        shared.members = members.iter().copied().cloned().collect();
        for address in members {
            if let Err(error) = shared.add(&self.environment.net, address) {
                tracing::debug!(target: LOG_TARGET, %address, %error, "ignoring master with bad address");
            }
        }
    }

    /// Calls the leader until it answers, for at most `timeout`. If a snapshot blocks the call, the timeout
    /// restarts whenever the snapshot advances. `call` must be safe to repeat: a mutation has its request id.
    ///
    /// # Errors
    /// The first error that a repeat can't change, [`Error::DiskFull`], [`Error::MastersFull`], or
    /// [`Error::DeadlineExceeded`].
    pub async fn call<T: Send, F>(&self, timeout: Duration, mut call: impl FnMut(Master) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        let mut attempts = Attempts::new(self, timeout);
        loop {
            let ((attempt, master), mut answer) = (attempts.begin(), None);
            let asked = call(master);
            let asked = async {
                answer = Some(asked.await?);
                Ok(())
            };
            let ended = attempts.run(&attempt, pin!(asked)).await;
            match (ended, answer) {
                (Ok(()), answer) => {
                    return answer
                        .ok_or_else(|| Error::internal("a call to a master ended without an answer"));
                }
                (Err(failure), _) => attempts.prepare_next(attempt, failure).await?,
            }
        }
    }

    /// Waits until a call to `address` has taken unusually long, and another master leads. If the leader was just `lost`,
    /// `address` is only a guess, and may be silent: then the wait ends as soon as another successor is known.
    async fn until_overtaken(&self, address: &str, lost: Option<&str>) {
        let doubt_at = tokio::time::Instant::now() + DOUBT_AFTER;
        if let Some(lost) = lost
            && tokio::time::timeout_at(doubt_at, Box::pin(self.until_another_leads(lost))).await.is_ok()
            && self.leader().is_some_and(|leader| leader != address)
        {
            return;
        }
        tokio::time::sleep_until(doubt_at).await;
        Box::pin(self.until_another_leads(address)).await;
    }

    /// Pauses after `error`. If a master has just been lost, the pause ends as soon as another one leads.
    async fn pause_unless_leader_changes(&self, backoff: &mut Backoff, error: &Error) -> Result<()> {
        let lost = self.shared.lock().avoided(self.environment.clock.moment()).map(str::to_owned);
        let lacks_leader = matches!(error, Error::Unavailable { .. } | Error::NotLeader { .. });
        let Some(lost) = lost.filter(|_| lacks_leader) else { return backoff.pause(error).await };
        tokio::select! {
            biased;
            paused = backoff.pause(error) => paused,
            () = self.until_another_leads(&lost) => Ok(()),
        }
    }

    /// Makes a call that any master or shadow can answer, perhaps from an older state. Asks each master at most once,
    /// then the leader. At least half of the time is kept for the leader. `call` must change nothing.
    pub async fn ask_any_then_leader<T: Send, F>(
        &self,
        timeout: Duration,
        mut call: impl FnMut(Master) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        let started = self.environment.clock.moment();
        let waited = || self.environment.clock.moment().since(started);
        let known = self.shared.lock().masters.len();
        for _ in 0..known {
            let left = (timeout / 2).saturating_sub(waited());
            if left.is_zero() {
                break;
            }
            let (address, master) = self.shared.lock().pick_round_robin();
            match tokio::time::timeout(left.min(TURN_TIMEOUT), call(master)).await {
                Ok(Ok(value)) => return Ok(value),
                // These errors come from a master that is broken, older or of another cluster. They don't answer
                // the request, so don't return them.
                Ok(Err(
                    error @ (Error::Internal { .. }
                    | Error::WrongCluster { .. }
                    | Error::NotUpgraded { .. }
                    | Error::NotLoggedIn { .. }),
                )) => {
                    tracing::debug!(target: LOG_TARGET, %address, %error, "asking another master");
                }
                Ok(Err(error)) if error.retry() == Retry::Never => return Err(error),
                Ok(Err(error)) => {
                    tracing::debug!(target: LOG_TARGET, %address, %error, "asking another master")
                }
                Err(_) => tracing::debug!(target: LOG_TARGET, %address, "no answer, asking another master"),
            }
        }
        self.call(timeout.saturating_sub(waited()), call).await
    }

    /// Asks all masters and shadows of the last membership list, each once and at the same time. Returns
    /// their answers by address.
    pub async fn ask_each<T, F>(&self, call: impl Fn(Master) -> F) -> Vec<(String, Result<T>)>
    where
        F: Future<Output = Result<T>>,
    {
        let members: Vec<(String, Master)> = {
            let shared = self.shared.lock();
            let members = shared.members.iter();
            members.filter_map(|address| Some((address.clone(), shared.master(address)?))).collect()
        };
        let asked = members.into_iter().map(|(address, master)| {
            let answer = call(master);
            async move {
                let answer = tokio::time::timeout(REQUEST_TIMEOUT, answer).await;
                let answer =
                    answer.unwrap_or_else(|_| Err(Error::unavailable(format!("{address} did not answer"))));
                (address, answer)
            }
        });
        futures::future::join_all(asked).await
    }

    /// Chooses the next master after `address` failed; true if the error names a leader to ask at once.
    #[expect(clippy::wildcard_enum_match_arm, reason = "after any other failure the next master is asked")]
    fn note_failure_and_take_hint(&self, address: &str, error: &Error) -> bool {
        let mut shared = self.shared.lock();
        let now = self.environment.clock.moment();
        if matches!(error, Error::Unavailable { .. } | Error::WrongCluster { .. } | Error::NotLoggedIn { .. })
        {
            shared.silent = Some((address.to_owned(), now));
        }
        match error {
            Error::NotLeader { leader: Some(hint) } if hint != address && !shared.is_avoided(hint, now) => {
                if shared.add(&self.environment.net, hint).is_ok() {
                    shared.leader = Some(hint.clone());
                    return true;
                }
                shared.leader = None;
                false
            }
            // Only a leader returns these errors: keep asking it.
            Error::NotEnoughServers { .. }
            | Error::NoReplica { .. }
            | Error::TooFewShards { .. }
            | Error::GrantPending { .. }
            | Error::SnapshotRuns { .. }
            | Error::MastersFull { .. } => false,
            // A deposed leader may also say this: after a few attempts, ask the other masters for the leader.
            Error::Overloaded { .. }
            | Error::TruncationRuns { .. }
            | Error::Busy { .. }
            | Error::VolumeUnavailable { .. }
                if shared.leader.as_deref() == Some(address) && shared.busy < BUSY_MAX =>
            {
                shared.busy += 1;
                false
            }
            _ => {
                shared.leader = None;
                shared.busy = 0;
                // Continue with the next master in the list, not with the one that failed.
                let failed = shared.position_of(address);
                shared.next = failed.unwrap_or(shared.next).wrapping_add(1);
                false
            }
        }
    }

    /// Asks the known masters in turn until one names a leader. Remembers the leader and the members.
    pub async fn discover_leader(&self) -> Result<pb::LeaderReply> {
        let mut last = Error::unavailable("no master answered");
        for address in self.addresses() {
            match self.fetch_and_remember_members(&address).await {
                Ok(reply) if reply.leader.is_empty() => {
                    last = Error::unavailable(format!("the master {address} knows no leader"));
                }
                Ok(reply) => {
                    self.remember_leader_and_members(&reply);
                    return Ok(reply);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Updates the list of masters from the first master that answers, because the masters given at the start
    /// may be replaced later.
    pub async fn refresh_members(&self) -> Result<()> {
        let mut last = Error::unavailable("no master answered");
        for address in self.addresses() {
            match self.fetch_and_remember_members(&address).await {
                Ok(_) => return Ok(()),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Remembers the members and the leader that a master reported.
    pub fn remember_leader_and_members(&self, reply: &pb::LeaderReply) {
        self.remember_members(&reply.members.iter().map(|member| member.address.clone()).collect::<Vec<_>>());
        if reply.leader.is_empty() {
            return;
        }
        let mut shared = self.shared.lock();
        match shared.add(&self.environment.net, &reply.leader) {
            Ok(()) => shared.leader = Some(reply.leader.clone()),
            Err(error) => {
                tracing::debug!(target: LOG_TARGET, leader = %reply.leader, %error, "ignoring the reported leader")
            }
        }
    }

    /// Asks one master for the members, and remembers them.
    async fn fetch_and_remember_members(&self, address: &str) -> Result<pb::LeaderReply> {
        let master = self.shared.lock().master(address);
        let master = master.ok_or_else(|| Error::NotFound { what: format!("master {address}") })?;
        let reply = tokio::time::timeout(REQUEST_TIMEOUT, master.ask_for_leader())
            .await
            .map_err(|_| Error::unavailable(format!("{address} did not answer")))??;
        self.expected_cluster.check(&reply.cluster)?;
        self.remember_members(&reply.members.iter().map(|member| member.address.clone()).collect::<Vec<_>>());
        Ok(reply)
    }
}

impl KnownMasters {
    fn add(&mut self, net: &Arc<dyn Net>, address: &str) -> Result<()> {
        if self.position_of(address).is_some() {
            return Ok(());
        }
        if !is_address(address) {
            return Err(Error::bad_argument(format!("{address:?} is not of the form host:port")));
        }
        if self.masters.len() >= MASTERS_MAX {
            self.make_room()?;
        }
        let channel = net::client_channel(net.clone(), address, REQUEST_TIMEOUT)?;
        let channel =
            TracedChannel::new(channel, Callee::Master(address.into()), Some(self.span_store.clone()));
        self.masters.push((address.to_owned(), Master::for_cluster(channel, self.expected_cluster.clone())));
        Ok(())
    }

    /// Drops the oldest address that is neither the leader nor in the last membership list. Such addresses
    /// remain when masters move (decision 0024). Addresses given at the start stay.
    fn make_room(&mut self) -> Result<()> {
        let is_needed =
            |address: &String| self.members.contains(address) || self.leader.as_ref() == Some(address);
        let learnt = self.masters.iter().enumerate().skip(self.initial_count);
        let mut free = learnt.filter(|(_, (address, _))| !is_needed(address)).map(|(at, _)| at);
        let Some(oldest) = free.next() else {
            return Err(Error::TooLarge {
                what: "the list of masters".into(),
                size: self.masters.len() as u64 + 1,
                limit: MASTERS_MAX as u64,
            });
        };
        self.masters.remove(oldest);
        Ok(())
    }

    fn position_of(&self, address: &str) -> Option<usize> {
        self.masters.iter().position(|(known, _)| known == address)
    }

    fn master(&self, address: &str) -> Option<Master> {
        self.position_of(address).map(|at| self.masters[at].1.clone())
    }

    fn addresses(&self) -> Vec<String> {
        let mut addresses: Vec<String> = self.masters.iter().map(|(address, _)| address.clone()).collect();
        addresses
            .sort_by_key(|address| (self.leader.as_ref() != Some(address), !self.members.contains(address)));
        addresses
    }

    fn is_avoided(&self, address: &str, now: Moment) -> bool {
        self.avoided(now) == Some(address)
    }

    /// The address of the master that has recently failed to answer, if any.
    fn avoided(&self, now: Moment) -> Option<&str> {
        let recent = self.silent.as_ref().filter(|(_, since)| now.since(*since) < SILENT_PAUSE);
        recent.map(|(address, _)| address.as_str())
    }

    /// The next master in turn, so that lookups are spread over all masters.
    fn pick_round_robin(&mut self) -> (String, Master) {
        self.turn = self.turn.wrapping_add(1);
        self.masters[self.turn % self.masters.len()].clone()
    }

    /// The leader if it is known, else the next master in turn.
    fn pick_leader_or_next(&self, now: Moment) -> (String, Master) {
        let leader = self.leader.as_ref().and_then(|leader| self.position_of(leader));
        let in_turn = || {
            let (before, after) = self.masters.split_at(self.next % self.masters.len());
            let mut turns = after.iter().chain(before);
            turns.find(|(address, _)| !self.is_avoided(address, now)).unwrap_or(&self.masters[0])
        };
        leader.map_or_else(in_turn, |at| &self.masters[at]).clone()
    }
}

/// Whether this is a `host:port`.
fn is_address(text: &str) -> bool {
    let named = |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
    text.len() <= ADDRESS_BYTES_MAX && text.rsplit_once(':').is_some_and(named)
}
