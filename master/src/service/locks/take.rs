//! Answers a request for a lock: waits for its turn, recalls what is in its way, and ends holders that are silent.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::access::{Caller, current_call};
use gfs_proto::id::ClientId;
use gfs_proto::leader::REQUEST_TIMEOUT;
use gfs_proto::locks::{LOCK_POLL, LockRange};
use gfs_proto::text::escape_controls;
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::{locks, read};
use gfs_state::schema::command::LOCKS_LEVEL;
use gfs_state::schema::locks::HolderInfo;
use gfs_state::{Applied, Command};

use super::LockService;
use super::queues::{QueuedWait, Wait};
use crate::cluster::Reign;
use crate::service::audit::note_lookup_by_id;
use crate::service::messages::convert::unexpected_answer_error;

/// How long a call that does not wait gives the holders to save and give back. After that the lock counts as in use.
const RECALL_TIMEOUT: Duration = Duration::from_millis(1500);
const _: () = assert!(RECALL_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// A waiting call looks again after this time, for changes that wake nobody: a holder falls silent, or is freed.
const LOOK_PERIOD: Duration = Duration::from_millis(100);
/// Maximum length of what a holder says about itself.
const NAME_BYTES_MAX: usize = 160;

/// What keeps a call from its lock.
struct Obstacle {
    found: pb::LockObstacle,
    /// Whether its holder won't give it back now.
    is_in_use: bool,
}

impl LockService {
    pub(super) async fn take_lock(&self, request: pb::LockRequest) -> Result<pb::LockReply> {
        let reign = self.context.require_leadership()?;
        let began = self.context.moment();
        let wait = Wait {
            client: ClientId::from_raw(request.client),
            target: request.target.unwrap_or_default().into(),
            range: LockRange::parse(request.range)?,
            waits: request.wait_ms > 0 && !request.only_tests,
            only_tests: request.only_tests,
            arrived: began,
            waited_before: Duration::from_millis(request.waited_ms),
            about: holder_info(&request),
        };
        self.check_wait(&wait).await?;
        let timeout = if wait.waits {
            LOCK_POLL.min(Duration::from_millis(request.wait_ms.into()))
        } else {
            RECALL_TIMEOUT
        };
        let mut queued = self.lock_queues.join(wait.clone(), &reign)?;
        // A client that met a holder gets only what it wants. Otherwise two hosts would take the whole file from each other.
        let mut widens = wait.about.keeps_unused && wait.waited_before.is_zero();
        loop {
            if reign.over.is_cancelled() {
                return Err(self.context.leader.not_leader_error());
            }
            let held = locks::held_ranges(&self.context.view(), wait.target)?;
            let obstacles: BTreeMap<ClientId, LockRange> =
                locks::obstacles(&held, wait.client, wait.range).collect();
            let obstacle = self.recall_or_end_holders(&queued, &obstacles, &reign).await?;
            if obstacle.is_none() && wait.only_tests {
                return Ok(pb::LockReply::default());
            }
            if obstacle.is_none() && !queued.must_yield(&held, self.context.moment()) {
                match self.propose_lock(&wait, widens, &reign).await? {
                    Some(grant) => return Ok(pb::LockReply { grant: Some(grant), obstacle: None }),
                    None => tracing::trace!(client = %wait.client, "another client was faster"),
                }
            }
            widens = false;
            let left = timeout.saturating_sub(self.context.moment().since(began));
            if left.is_zero() || (!wait.waits && obstacle.as_ref().is_some_and(|obstacle| obstacle.is_in_use))
            {
                return Ok(pb::LockReply { grant: None, obstacle: obstacle.map(|obstacle| obstacle.found) });
            }
            tokio::time::timeout(left.min(LOOK_PERIOD), queued.until_change()).await.ok();
        }
    }

    /// Checks the rights before any holder is asked: a user who may not lock must not make others save.
    async fn check_wait(&self, wait: &Wait) -> Result<()> {
        // A mount then locks on its own host, as it did before the upgrade began.
        self.context.node.require_level_now(LOCKS_LEVEL).await?;
        self.context.check_session_is_callers(wait.client).await?;
        note_lookup_by_id("lock", wait.target.file);
        // A test shows other locks, so it needs only the right to take the weakest one.
        let target = if wait.only_tests { super::list::weakest(wait.target.file) } else { wait.target };
        let check = || {
            read::session(&self.context.view(), wait.client)?;
            locks::check_may_lock(&self.context.caller_view(), target, wait.range.mode)
        };
        // A new leader may not have applied the log. A test is answered from this state alone, so that must be the newest.
        if wait.only_tests || check().is_err() {
            self.context.catch_up_with_leader().await?;
            check()?;
        }
        Ok(())
    }

    /// Asks the holders of these locks to give them back. Returns one of them, if possible one that is in use.
    async fn recall_or_end_holders(
        &self,
        queued: &QueuedWait<'_>,
        obstacles: &BTreeMap<ClientId, LockRange>,
        reign: &Reign,
    ) -> Result<Option<Obstacle>> {
        let (mut worst, mut recalled, mut silent) = (None::<Obstacle>, BTreeMap::new(), Vec::new());
        {
            let view = self.context.view();
            for (&client, &range) in obstacles {
                // The state may have moved on since the caller read it.
                let Some(holder) = locks::holder(&view, client)? else { continue };
                let is_open = read::session(&view, client).is_ok();
                if is_open && self.lock_queues.try_give_up(client, reign, self.context.moment()) {
                    silent.push(client);
                }
                let can_give_back = is_open && holder.about.keeps_unused;
                if let Some(grant) =
                    locks::last_grant(&view, client, queued.target())?.filter(|_| can_give_back)
                {
                    recalled.insert(client, grant.token);
                }
                let used = if can_give_back { queued.used_by(client) } else { Some(range) };
                if worst.as_ref().is_none_or(|worst| !worst.is_in_use) {
                    let HolderInfo { name, process, .. } = holder.about;
                    let range = Some(used.unwrap_or(range).into());
                    let found = pb::LockObstacle { range, client: client.raw(), name, process };
                    worst = Some(Obstacle { found, is_in_use: used.is_some() });
                }
            }
        }
        queued.recall(&recalled);
        let ending = silent.into_iter().map(|client| self.end_holder_session(client, "silence"));
        futures::future::try_join_all(ending).await?;
        Ok(worst)
    }

    /// `None` if another session has got a lock that is in the way.
    async fn propose_lock(&self, wait: &Wait, widens: bool, reign: &Reign) -> Result<Option<pb::LockGrant>> {
        let &Wait { client, target, range, .. } = wait;
        self.renew_or_end_holder(client, reign).await?;
        let command = Command::Lock { client, target, range, widens, about: wait.about.clone() };
        let (rev, applied) = self.context.propose_once(None, 0, command).await?;
        let applied = applied.map_err(Error::from)?;
        if matches!(applied, Applied::LockInUse {}) {
            return Ok(None);
        }
        let Applied::Locked { ranges, token, mark, others_released } = applied else {
            return Err(unexpected_answer_error(&applied));
        };
        let ranges = ranges.into_iter().map(Into::into).collect();
        Ok(Some(pb::LockGrant { ranges, token, mark, others_released, rev: rev.raw() }))
    }
}

fn holder_info(request: &pb::LockRequest) -> HolderInfo {
    let plain = |text: &str| {
        let text = escape_controls(&text[..text.floor_char_boundary(NAME_BYTES_MAX)]);
        text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
    };
    let user = if let Caller::User(user) = current_call().caller { user.name.clone() } else { String::new() };
    HolderInfo {
        name: plain(&request.name),
        process: plain(&request.process),
        user,
        keeps_unused: request.keeps_unused,
    }
}
