//! The calls that wait for locks at this leader, what they ask of the holders, and when each holder was last heard.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::{ClientId, Term};
use gfs_proto::locks::{HOLDER_SILENCE, LockRange, LockTarget};
use gfs_proto::time::Moment;
use gfs_proto::{Result, pb};
use gfs_state::locks::HOLDERS_MAX;
use gfs_state::lookup::locks::obstacles;
use gfs_state::schema::locks::{HeldRanges, HolderInfo};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cluster::Reign;
use crate::leader::busy_error;

/// Maximum number of calls that wait, for one target and for all. Each change of a target wakes all of its calls.
const WAITS_PER_TARGET_MAX: usize = 1000;
const WAITS_MAX: usize = 10_000;
/// Maximum number of recalls. Further holders are asked when these have answered.
const RECALLS_MAX: usize = 50_000;
/// How long a call lets an earlier one go first that still waits for others. Readers would starve a writer otherwise.
const YIELD_MAX: Duration = Duration::from_millis(100);
/// The ids of a term's waits and recalls begin at the term shifted by this, so those of a later leader are higher.
const TERM_SHIFT: u32 = 40;

/// One call that wants a lock.
#[derive(Clone, Debug)]
pub(super) struct Wait {
    pub(super) client: ClientId,
    pub(super) target: LockTarget,
    pub(super) range: LockRange,
    /// Whether it waits while the lock is in use.
    pub(super) waits: bool,
    pub(super) only_tests: bool,
    pub(super) arrived: Moment,
    pub(super) waited_before: Duration,
    pub(super) about: HolderInfo,
}

impl Wait {
    pub(super) fn waited(&self, now: Moment) -> Duration {
        self.waited_before.saturating_add(now.since(self.arrived))
    }
}

#[derive(Debug, Default)]
pub(crate) struct LockQueues {
    state: Mutex<Queues>,
    /// What the last heartbeat answer with a list of marks had.
    pub(super) latest_marks: Mutex<super::mark_history::MarkHistory>,
}

#[derive(Debug, Default)]
struct Queues {
    last_id: u64,
    targets: BTreeMap<LockTarget, TargetQueue>,
    wait_count: usize,
    /// By the id of the wait, and the holder.
    recalls: BTreeMap<(u64, ClientId), Recall>,
    /// The id of the wait, by the holder and the id of the recall.
    recalls_by_holder: BTreeMap<(ClientId, u64), u64>,
    /// Wakes the calls in which holders watch. An entry lasts as long as such a call.
    watchers: BTreeMap<ClientId, watch::Sender<()>>,
    heard: BTreeMap<ClientId, Heard>,
    /// Old entries of `heard` are removed when it has grown to this size.
    heard_prune_at: usize,
}

#[derive(Debug, Default)]
struct TargetQueue {
    waits: BTreeMap<u64, Wait>,
    changed: watch::Sender<()>,
}

#[derive(Debug)]
struct Recall {
    message: pb::LockRecall,
    /// The lock that the holder's programs use, once it has said so.
    in_use: Option<LockRange>,
}

#[derive(Clone, Copy, Debug)]
struct Heard {
    at: Moment,
    /// The term in which this master has decided to end the session.
    given_up: Option<Term>,
}

impl LockQueues {
    pub(super) fn join(&self, wait: Wait, reign: &Reign) -> Result<QueuedWait<'_>> {
        let mut state = self.state.lock();
        let queued = state.targets.get(&wait.target).map_or(0, |queue| queue.waits.len());
        if queued >= WAITS_PER_TARGET_MAX || state.wait_count >= WAITS_MAX {
            return Err(busy_error("the master", "too many clients wait for locks"));
        }
        state.last_id = state.last_id.max(reign.term.raw() << TERM_SHIFT) + 1;
        state.wait_count += 1;
        let (id, target) = (state.last_id, wait.target);
        let queue = state.targets.entry(target).or_default();
        queue.waits.insert(id, wait);
        Ok(QueuedWait { queues: self, id, target, changed: queue.changed.subscribe() })
    }

    pub(super) fn wake_waits(&self, target: LockTarget) {
        self.state.lock().wake_waits(target);
    }

    /// The calls that wait while a target is in use, the longest first.
    pub(super) fn waits_for(&self, target: LockTarget, now: Moment) -> Vec<Wait> {
        let state = self.state.lock();
        let waits = state.targets.get(&target).into_iter().flat_map(|queue| queue.waits.values());
        let mut waits: Vec<Wait> = waits.filter(|wait| wait.waits).cloned().collect();
        waits.sort_by_key(|wait| Reverse(wait.waited(now)));
        waits
    }

    pub(crate) fn wait_count(&self) -> usize {
        self.state.lock().wait_count
    }

    /// Waits until a holder has a recall with a higher id than `newest`.
    pub(super) async fn wait_for_recall(&self, client: ClientId, newest: u64) {
        let changed = self.state.lock().watchers.entry(client).or_default().subscribe();
        let mut watcher = Watcher { queues: self, client, changed };
        let later = (client, newest.saturating_add(1))..=(client, u64::MAX);
        while self.state.lock().recalls_by_holder.range(later.clone()).next().is_none() {
            if watcher.changed.changed().await.is_err() {
                return;
            }
        }
    }

    pub(super) fn recalls_of(&self, client: ClientId) -> Vec<pb::LockRecall> {
        let state = self.state.lock();
        let waits = state.recalls_by_holder.range((client, 0)..=(client, u64::MAX));
        waits.filter_map(|(_, wait)| Some(state.recalls.get(&(*wait, client))?.message)).collect()
    }

    pub(super) fn note_in_use(&self, client: ClientId, recall: u64, range: LockRange) {
        let mut state = self.state.lock();
        let Some(wait) = state.recalls_by_holder.get(&(client, recall)).copied() else { return };
        let Some(recall) = state.recalls.get_mut(&(wait, client)) else { return };
        recall.in_use = Some(range);
        let target = recall.message.target.unwrap_or_default().into();
        state.wake_waits(target);
    }

    /// The time since this leader last confirmed the locks of a holder, or since its election if that is later.
    pub(super) fn silence(&self, client: ClientId, reign: &Reign, now: Moment) -> Duration {
        self.state.lock().silence(client, reign, now)
    }

    /// Notes that a client is about to be told that its locks are valid. False if this leader has given it up.
    pub(super) fn try_renew(&self, client: ClientId, reign: &Reign, now: Moment) -> bool {
        let mut state = self.state.lock();
        if state.heard.get(&client).is_some_and(|heard| heard.given_up == Some(reign.term)) {
            return false;
        }
        if state.heard.len() >= state.heard_prune_at {
            // A client without an entry counts as silent since the start of the reign.
            state.heard.retain(|_, heard| now.since(heard.at) < 2 * HOLDER_SILENCE);
            state.heard_prune_at = HOLDERS_MAX + 2 * state.heard.len();
        }
        state.heard.insert(client, Heard { at: now, given_up: None });
        true
    }

    /// Whether a holder has been silent for too long. If so, it gets no more answers, and the caller ends its session.
    pub(super) fn try_give_up(&self, client: ClientId, reign: &Reign, now: Moment) -> bool {
        let mut state = self.state.lock();
        let is_given_up = state.heard.get(&client).is_some_and(|heard| heard.given_up == Some(reign.term));
        // Guard answers_do_not_count: the silence counts from the last answer, not from the start of the wait.
        let is_lost = is_given_up || state.silence(client, reign, now) >= HOLDER_SILENCE;
        if is_lost {
            state.heard.insert(client, Heard { at: now, given_up: Some(reign.term) });
        }
        is_lost
    }
}

impl Queues {
    fn silence(&self, client: ClientId, reign: &Reign, now: Moment) -> Duration {
        // Guard no_term_start: earlier leaders may have answered until this reign began.
        now.since(self.heard.get(&client).map_or(reign.started, |heard| heard.at.max(reign.started)))
    }

    fn wake_waits(&self, target: LockTarget) {
        if let Some(queue) = self.targets.get(&target) {
            queue.changed.send_replace(());
        }
    }

    /// Removes the recalls of a wait, but not those that are for the grants with these tokens.
    fn withdraw_recalls(&mut self, wait: u64, kept: &BTreeMap<ClientId, u64>) {
        let all = (wait, ClientId::from_raw(0))..=(wait, ClientId::from_raw(u64::MAX));
        let is_old = |(_, holder): &(u64, ClientId), recall: &mut Recall| {
            kept.get(holder) != Some(&recall.message.token)
        };
        for ((_, holder), recall) in self.recalls.extract_if(all, is_old) {
            self.recalls_by_holder.remove(&(holder, recall.message.id));
        }
    }
}

/// A holder's call that waits for recalls.
struct Watcher<'a> {
    queues: &'a LockQueues,
    client: ClientId,
    changed: watch::Receiver<()>,
}

impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        let mut state = self.queues.state.lock();
        if state.watchers.get(&self.client).is_some_and(|sender| sender.receiver_count() == 1) {
            state.watchers.remove(&self.client);
        }
    }
}

/// Keeps a call in its queue, with its recalls, until it is dropped.
pub(super) struct QueuedWait<'a> {
    queues: &'a LockQueues,
    id: u64,
    target: LockTarget,
    changed: watch::Receiver<()>,
}

impl QueuedWait<'_> {
    pub(super) fn target(&self) -> LockTarget {
        self.target
    }

    /// Waits until the locks or the queue of the target have changed since the last call.
    pub(super) async fn until_change(&mut self) {
        self.changed.changed().await.ok();
    }

    /// Asks these holders, and no others, to give back. Each comes with the token of its last grant.
    pub(super) fn recall(&self, holders: &BTreeMap<ClientId, u64>) {
        let mut state = self.queues.state.lock();
        state.withdraw_recalls(self.id, holders);
        let Some(wait) = state.targets.get(&self.target).and_then(|queue| queue.waits.get(&self.id)) else {
            return;
        };
        let (target, range, waits) = (Some(self.target.into()), Some(wait.range.into()), wait.waits);
        for (&holder, &token) in holders {
            if state.recalls.len() >= RECALLS_MAX || state.recalls.contains_key(&(self.id, holder)) {
                continue;
            }
            state.last_id += 1;
            let message = pb::LockRecall { id: state.last_id, target, range, waits, token };
            state.recalls_by_holder.insert((holder, message.id), self.id);
            state.recalls.insert((self.id, holder), Recall { message, in_use: None });
            if let Some(watcher) = state.watchers.get(&holder) {
                watcher.send_replace(());
            }
        }
    }

    /// The lock that a holder has refused to give back.
    pub(super) fn used_by(&self, holder: ClientId) -> Option<LockRange> {
        self.queues.state.lock().recalls.get(&(self.id, holder))?.in_use
    }

    /// Whether a call that has waited longer should get its lock first.
    pub(super) fn must_yield(&self, held: &HeldRanges, now: Moment) -> bool {
        let state = self.queues.state.lock();
        let Some(queue) = state.targets.get(&self.target) else { return false };
        let Some(own) = queue.waits.get(&self.id) else { return false };
        let place = |id: u64, wait: &Wait| (Reverse(wait.waited(now)), id);
        queue.waits.iter().any(|(id, other)| {
            let is_rival =
                other.client != own.client && !other.only_tests && other.range.conflicts_with(own.range);
            if !is_rival || place(*id, other) > place(self.id, own) {
                return false;
            }
            let mut holders = obstacles(held, other.client, other.range).map(|(holder, _)| holder).peekable();
            // Linux has no queue. So don't wait long behind a call that waits for others, and never behind one that waits for us.
            holders.peek().is_none()
                || (own.waited(now) < YIELD_MAX && holders.all(|holder| holder != own.client))
        })
    }
}

impl Drop for QueuedWait<'_> {
    fn drop(&mut self) {
        let mut state = self.queues.state.lock();
        state.withdraw_recalls(self.id, &BTreeMap::new());
        state.wait_count -= 1;
        let Some(queue) = state.targets.get_mut(&self.target) else { return };
        queue.waits.remove(&self.id);
        queue.changed.send_replace(());
        if queue.waits.is_empty() {
            state.targets.remove(&self.target);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use gfs_proto::id::EntryId;
    use gfs_proto::locks::LockKind;
    use gfs_proto::locks::ranges::LockMode::{self, Exclusive, Shared};
    use tokio_util::sync::CancellationToken;

    use super::*;

    const TARGET: LockTarget = LockTarget { file: EntryId::from_raw(5), kind: LockKind::Flock };
    const HOLDER: ClientId = ClientId::from_raw(9);

    fn at(millis: u64) -> Moment {
        Moment::from_start(Duration::from_millis(millis))
    }

    fn reign(term: u64, started_ms: u64) -> Reign {
        Reign { term: Term::from_raw(term), started: at(started_ms), over: CancellationToken::new() }
    }

    fn wait(client: u64, mode: LockMode, arrived_ms: u64) -> Wait {
        let about = HolderInfo {
            name: String::new(),
            process: String::new(),
            user: String::new(),
            keeps_unused: true,
        };
        let (client, range) = (ClientId::from_raw(client), LockRange::whole(mode));
        let (arrived, waited_before) = (at(arrived_ms), Duration::ZERO);
        Wait { client, target: TARGET, range, waits: true, only_tests: false, arrived, waited_before, about }
    }

    #[test]
    fn holder_is_given_up_after_its_silence_and_not_renewed_then() {
        let (queues, first) = (LockQueues::default(), reign(1, 1000));
        assert!(!queues.try_give_up(HOLDER, &first, at(33_999)), "no_term_start");
        assert!(queues.try_renew(HOLDER, &first, at(20_000)));
        assert!(!queues.try_give_up(HOLDER, &first, at(52_999)), "answers_do_not_count");
        assert!(queues.try_give_up(HOLDER, &first, at(53_000)));
        assert!(!queues.try_renew(HOLDER, &first, at(53_001)));
        let later = reign(3, 60_000);
        assert!(
            !queues.try_give_up(HOLDER, &later, at(60_001)) && queues.try_renew(HOLDER, &later, at(60_002))
        );
    }

    #[test]
    fn longest_wait_goes_first_unless_it_waits_for_others() {
        let (queues, reign) = (LockQueues::default(), reign(1, 0));
        let reader = queues.join(wait(1, Shared, 500), &reign).unwrap();
        let returned = Wait { waited_before: Duration::from_secs(1), ..wait(2, Exclusive, 510) };
        let writer = queues.join(returned, &reign).unwrap();
        assert!(reader.must_yield(&Vec::new(), at(900)) && !writer.must_yield(&Vec::new(), at(900)));
        let shared_by = |client| vec![(ClientId::from_raw(client), LockRange::whole(Shared))];
        assert!(reader.must_yield(&shared_by(9), at(599)) && !reader.must_yield(&shared_by(9), at(600)));
        assert!(!reader.must_yield(&shared_by(1), at(510)), "the writer waits for this reader");
    }

    #[test]
    fn recalls_wake_the_holder_once_and_end_with_their_wait() {
        let (queues, reign) = (LockQueues::default(), reign(2, 0));
        let queued = queues.join(wait(1, Exclusive, 0), &reign).unwrap();
        let has_news = |newest| queues.wait_for_recall(HOLDER, newest).now_or_never().is_some();
        assert!(!has_news(0));
        queued.recall(&[(HOLDER, 7)].into());
        let id = queues.recalls_of(HOLDER)[0].id;
        queued.recall(&[(HOLDER, 7)].into());
        assert!(has_news(1 << TERM_SHIFT) && !has_news(id));
        queues.note_in_use(ClientId::from_raw(8), id, LockRange::whole(Shared));
        assert_eq!(queued.used_by(HOLDER), None, "only the holder can answer");
        queues.note_in_use(HOLDER, id, LockRange::whole(Shared));
        assert_eq!(queued.used_by(HOLDER), Some(LockRange::whole(Shared)));
        queued.recall(&[(HOLDER, 8)].into());
        assert!(has_news(id) && queued.used_by(HOLDER).is_none(), "the holder has a new grant");
        drop(queued);
        let state = queues.state.lock();
        let sizes =
            [state.targets.len(), state.recalls.len(), state.recalls_by_holder.len(), state.watchers.len()];
        assert_eq!((sizes, state.wait_count), ([0; 4], 0));
    }

    #[test]
    fn full_queue_refuses_at_once() {
        let (queues, reign) = (LockQueues::default(), reign(1, 0));
        let mut queued: Vec<_> =
            (0..1000).map(|client| queues.join(wait(client, Shared, 0), &reign).unwrap()).collect();
        assert!(queues.join(wait(1, Shared, 0), &reign).is_err());
        queued.pop();
        assert!(queues.join(wait(1, Shared, 0), &reign).is_ok());
    }

    #[test]
    fn waits_for_all_targets_are_limited() {
        let (queues, reign) = (LockQueues::default(), reign(1, 0));
        let join = |file| {
            let target = LockTarget { file: EntryId::from_raw(file), ..TARGET };
            queues.join(Wait { target, ..wait(1, Shared, 0) }, &reign)
        };
        let queued: Vec<_> = (0..WAITS_MAX as u64).map(|number| join(number % 20).unwrap()).collect();
        assert!(join(21).is_err());
        assert_eq!(queues.wait_count(), WAITS_MAX);
        drop(queued);
        assert_eq!(queues.wait_count(), 0);
    }

    #[test]
    fn only_an_earlier_rival_makes_a_call_yield() {
        let (queues, reign) = (LockQueues::default(), reign(1, 0));
        let own = queues.join(wait(1, Shared, 500), &reign).unwrap();
        let yields_to = |other: Wait| {
            let _other = queues.join(other, &reign).unwrap();
            own.must_yield(&Vec::new(), at(600))
        };
        assert!(yields_to(wait(2, Exclusive, 499)));
        assert!(!yields_to(wait(2, Exclusive, 500)), "at the same time, the first to join goes first");
        assert!(!yields_to(wait(2, Shared, 499)));
        assert!(!yields_to(wait(1, Exclusive, 499)), "a session is not its own rival");
        assert!(!yields_to(Wait { only_tests: true, ..wait(2, Exclusive, 499) }));
        let target = LockTarget { kind: LockKind::Fcntl, ..TARGET };
        assert!(!yields_to(Wait { target, ..wait(2, Exclusive, 499) }));
    }

    #[test]
    fn list_has_the_calls_that_wait_with_the_longest_first() {
        let (queues, reign) = (LockQueues::default(), reign(1, 0));
        let waits = [
            wait(1, Shared, 100),
            Wait { waits: false, ..wait(2, Shared, 0) },
            Wait { waited_before: Duration::from_secs(1), ..wait(3, Shared, 200) },
        ];
        let _queued = waits.map(|wait| queues.join(wait, &reign).unwrap());
        let listed = queues.waits_for(TARGET, at(300));
        let listed: Vec<_> =
            listed.iter().map(|wait| (wait.client.raw(), wait.waited(at(300)).as_millis())).collect();
        assert_eq!(listed, [(3, 1100), (1, 200)]);
    }

    #[test]
    fn call_wakes_after_an_unlock_a_refusal_and_the_end_of_a_rival() {
        let (queues, reign) = (LockQueues::default(), reign(1, 0));
        let rival = queues.join(wait(2, Exclusive, 0), &reign).unwrap();
        let mut own = queues.join(wait(1, Exclusive, 0), &reign).unwrap();
        own.recall(&[(HOLDER, 7)].into());
        let mut is_woken = || own.until_change().now_or_never().is_some();
        queues.wake_waits(LockTarget { kind: LockKind::Fcntl, ..TARGET });
        assert!(!is_woken());
        queues.wake_waits(TARGET);
        assert!(is_woken() && !is_woken());
        queues.note_in_use(HOLDER, queues.recalls_of(HOLDER)[0].id, LockRange::whole(Shared));
        assert!(is_woken() && !is_woken());
        drop(rival);
        assert!(is_woken());
    }

    #[test]
    fn recall_wakes_a_holder_that_watches_already() {
        let (queues, reign) = (LockQueues::default(), reign(1, 0));
        let queued = queues.join(wait(1, Exclusive, 0), &reign).unwrap();
        let mut watching = Box::pin(queues.wait_for_recall(HOLDER, 0));
        assert!((&mut watching).now_or_never().is_none());
        assert!(queues.wait_for_recall(HOLDER, 0).now_or_never().is_none(), "a second call gives up");
        queued.recall(&[(ClientId::from_raw(8), 7)].into());
        assert!((&mut watching).now_or_never().is_none());
        queued.recall(&[(HOLDER, 7)].into());
        assert!(watching.now_or_never().is_some());
        assert_eq!(queues.recalls_of(ClientId::from_raw(8)), [], "that holder is no longer in the way");
    }

    #[test]
    fn recalls_of_a_later_leader_have_higher_ids() {
        let newest_id = |term, recalls| {
            let (queues, reign) = (LockQueues::default(), reign(term, 0));
            let queued = queues.join(wait(1, Exclusive, 0), &reign).unwrap();
            (0..recalls).for_each(|token| queued.recall(&[(HOLDER, token)].into()));
            queues.recalls_of(HOLDER)[0].id
        };
        assert!(newest_id(1, 100) < newest_id(2, 1));
    }

    #[test]
    fn only_long_silent_clients_are_forgotten() {
        let (queues, reign) = (LockQueues::default(), reign(1, 0));
        let renew =
            |client, now_ms| assert!(queues.try_renew(ClientId::from_raw(client), &reign, at(now_ms)));
        (101..100 + HOLDERS_MAX as u64).for_each(|client| renew(client, 0));
        renew(HOLDER.raw(), 60_000);
        renew(1, 70_000);
        assert_eq!(queues.state.lock().heard.len(), 2);
        assert!(!queues.try_give_up(HOLDER, &reign, at(70_000)));
        assert!(queues.try_give_up(ClientId::from_raw(101), &reign, at(70_000)));
    }
}
