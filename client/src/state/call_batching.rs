//! Collects concurrent calls into groups that share a message (docs/develop/decisions/0040).
//!
//! A call goes at once and alone while few others are under way, so a single one never waits. Later calls wait until
//! those have ended, and go together. Groups therefore grow with the load.

use std::sync::Arc;
use std::time::Duration;

use gfs_transport::outcome::{Watch, mark_in_doubt, record_last_error};
use gfs_transport::trace::{self, Timing};
use gfs_types::id::TraceId;
use gfs_types::size::GROUP_MAX;
use gfs_types::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};

/// Number of single calls that may be under way before others wait. A group takes all these turns.
const TURNS: u8 = 2;
/// A group waits at most this long for its turn, so that one slow call or server doesn't hold up the others.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// How long the next group is held back, so that the callers of the last one can join it. tokio rounds the deadline up to
/// a whole millisecond.
const EXPECTED_WAIT_MAX: Duration = Duration::from_micros(500);
/// Nobody waits if the last and the next group together have fewer callers: they may have met by chance, and not call
/// again. Both groups count, or two small ones would take turns for ever.
const EXPECTED_CALLS_MIN: usize = 4;
/// Maximum size of the requests of a group, well below the limit of the masters for one message.
const BYTES_MAX: usize = 48 * 1024;
const _: () = assert!(BYTES_MAX < gfs_types::size::MESSAGE_BYTES_MAX / 2);

/// Lets the next group go when it is dropped. `None` for a call that goes out of turn.
pub(crate) type Turn = Option<OwnedSemaphorePermit>;

/// Where the answer for a member goes. `None` says that its request had no effect.
pub(crate) type Caller<Answer> = oneshot::Sender<Option<Answer>>;

/// The requests of a group, and where their answers go.
pub(crate) struct Group<Request, Answer> {
    pub(crate) requests: Vec<Request>,
    /// The trace of each request, or 0.
    pub(crate) trails: Vec<u64>,
    pub(crate) callers: Vec<Caller<Answer>>,
    pub(crate) turn: Turn,
}

pub(crate) enum Joined<Answer> {
    /// The caller sends its request itself.
    Alone(Turn),
    /// The answer of the group. After `None` the caller sends its request itself. If the channel closes, the group's
    /// task has ended with its runtime, and the request may have had its effect.
    InGroup(oneshot::Receiver<Option<Answer>>),
}

/// The calls that wait for one turn. Locked briefly, never across `.await`.
type Waiting<Request, Answer> = Arc<Mutex<Forming<Request, Answer>>>;

struct Member<Request, Answer> {
    request: Request,
    caller: Caller<Answer>,
    timing: Option<Timing>,
}

struct Forming<Request, Answer> {
    members: Vec<Member<Request, Answer>>,
    bytes: usize,
    has_left: bool,
    /// Whether it was begun because the group before it was full.
    is_overflow: bool,
}

/// A group that waits for its turn, owned by the task that will send it.
struct Unsent<Request, Answer>(Waiting<Request, Answer>);

impl<Request, Answer> Unsent<Request, Answer> {
    fn take_members(&self) -> Vec<Member<Request, Answer>> {
        let mut group = self.0.lock();
        group.has_left = true;
        std::mem::take(&mut group.members)
    }
}

impl<Request, Answer> Drop for Unsent<Request, Answer> {
    /// The task can end with its runtime. Members from other runtimes then go alone.
    fn drop(&mut self) {
        self.take_members().into_iter().for_each(|member| drop(member.caller.send(None)));
    }
}

pub(crate) struct Groups<Request, Answer> {
    turns: Arc<Semaphore>,
    newest: Mutex<Option<Waiting<Request, Answer>>>,
    /// How many more calls the next group waits for. The waiting task is woken only when this reaches 0.
    expected_calls: watch::Sender<usize>,
}

impl<Request, Answer> Default for Groups<Request, Answer> {
    fn default() -> Self {
        Self {
            turns: Arc::new(Semaphore::new(TURNS.into())),
            newest: Mutex::default(),
            expected_calls: watch::Sender::new(0),
        }
    }
}

impl<Request, Answer> std::fmt::Debug for Groups<Request, Answer> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Groups")
    }
}

impl<Request: Clone + Send + 'static, Answer: Send + 'static> Groups<Request, Answer> {
    /// `bytes` is the size of the request. If the request begins a group, `send` sends that group in a task of its
    /// own, so that no member depends on another one.
    pub(crate) fn join<F>(
        &self,
        request: &Request,
        bytes: usize,
        send: impl FnOnce(Group<Request, Answer>) -> F + Send + 'static,
    ) -> Joined<Answer>
    where
        F: Future<Output = ()> + Send,
    {
        self.join_up_to(BYTES_MAX, request, bytes, send)
    }

    /// Like [`Self::join`], with another limit for the size of a group.
    pub(crate) fn join_up_to<F>(
        &self,
        bytes_max: usize,
        request: &Request,
        bytes: usize,
        send: impl FnOnce(Group<Request, Answer>) -> F + Send + 'static,
    ) -> Joined<Answer>
    where
        F: Future<Output = ()> + Send,
    {
        if bytes > bytes_max {
            return Joined::Alone(None);
        }
        if let Ok(turn) = self.turns.clone().try_acquire_owned() {
            return Joined::Alone(Some(turn));
        }
        let (caller, answer) = oneshot::channel();
        let member = Member { request: request.clone(), caller, timing: trace::with_timing(Timing::clone) };
        let mut newest = self.newest.lock();
        if let Some(mut group) = newest.as_ref().map(|group| group.lock())
            && !group.has_left
            && group.members.len() < GROUP_MAX
            && group.bytes + bytes <= bytes_max
        {
            group.members.push(member);
            group.bytes += bytes;
            self.expect_fewer_calls(1);
            return Joined::InGroup(answer);
        }
        let is_overflow = newest.as_ref().is_some_and(|group| !group.lock().has_left);
        self.expect_fewer_calls(if is_overflow { GROUP_MAX } else { 1 });
        let waiting =
            Arc::new(Mutex::new(Forming { members: vec![member], bytes, has_left: false, is_overflow }));
        *newest = Some(waiting.clone());
        drop(newest);
        let (unsent, turn) = (Unsent(waiting), self.turns.clone().acquire_many_owned(TURNS.into()));
        tokio::spawn(async move {
            let turn = tokio::time::timeout(WAIT_MAX, turn).await.ok().and_then(Result::ok);
            let mut members = unsent.take_members();
            members.retain(|member| !member.caller.is_closed());
            let trace_of = |member: &Member<_, _>| member.timing.as_ref()?.trail();
            let trails = members.iter().map(|member| trace_of(member).map_or(0, TraceId::raw)).collect();
            // The group's call has no trace of its own. Its time counts for each member.
            let timing =
                Timing::of_group(members.iter_mut().filter_map(|member| member.timing.take()).collect());
            let (requests, callers): (Vec<_>, _) =
                members.into_iter().map(|it| (it.request, it.caller)).unzip();
            if !requests.is_empty() {
                timing.scope(send(Group { requests, trails, callers, turn })).await;
            }
        });
        Joined::InGroup(answer)
    }

    /// Notes that the `members` of a group will probably call again at once. Call it before they get their answers.
    pub(crate) fn expect_calls(&self, members: usize) {
        let newest = self.newest.lock();
        let waiting = match newest.as_ref().map(|group| group.lock()).filter(|group| !group.has_left) {
            Some(group) if group.is_overflow => GROUP_MAX,
            Some(group) => group.members.len(),
            None => 0,
        };
        let are_few = members + waiting < EXPECTED_CALLS_MIN;
        self.expected_calls.send_replace(if are_few { 0 } else { members.min(GROUP_MAX - waiting) });
    }

    /// Ends a turn when the expected calls have joined the next group. That would otherwise leave just before them, nearly
    /// empty, and each call would wait for two rounds.
    pub(crate) async fn end_turn_after_expected_calls(&self, turn: Turn) {
        let mut expected = self.expected_calls.subscribe();
        drop(tokio::time::timeout(EXPECTED_WAIT_MAX, expected.wait_for(|calls| *calls == 0)).await);
        drop(turn);
    }

    fn expect_fewer_calls(&self, fewer: usize) {
        self.expected_calls.send_if_modified(|calls| {
            let were_the_last = (1..=fewer).contains(calls);
            *calls = calls.saturating_sub(fewer);
            were_the_last
        });
    }
}

/// What a member learns from its group's call.
pub(crate) type GroupAnswer<T> = Result<T, GroupFailure>;

/// The error of a member, and what the group's call has observed.
pub(crate) struct GroupFailure(Error, Watch);

impl GroupFailure {
    /// The error, as if the member had made the call itself.
    fn into_own_error(self) -> Error {
        let Self(error, watch) = self;
        if watch.in_doubt() {
            mark_in_doubt();
        }
        watch.last_error().iter().for_each(record_last_error);
        error
    }
}

/// How a call went.
pub(crate) enum Grouped<T> {
    Answered(Result<T>),
    /// Nothing has happened: the caller sends its request alone, and keeps the turn meanwhile.
    Alone(Turn),
}

impl<T> Joined<GroupAnswer<T>> {
    /// Waits for the answer to a call that may be repeated.
    pub(crate) async fn outcome_of_lookup(self) -> Grouped<T> {
        self.outcome().await.unwrap_or(Grouped::Alone(None))
    }

    /// Waits for the answer to a call that must not happen twice.
    pub(crate) async fn outcome_of_change(self) -> Grouped<T> {
        self.outcome().await.unwrap_or_else(|| {
            mark_in_doubt();
            let what = "the async runtime that sent this call has shut down, so it is unknown whether the call took effect";
            Grouped::Answered(Err(Error::unavailable(what)))
        })
    }

    /// `None` if the group was sent, but its task ended without an answer.
    async fn outcome(self) -> Option<Grouped<T>> {
        Some(match self {
            Self::Alone(turn) => Grouped::Alone(turn),
            Self::InGroup(answer) => match answer.await.ok()? {
                Some(answer) => Grouped::Answered(answer.map_err(GroupFailure::into_own_error)),
                None => Grouped::Alone(None),
            },
        })
    }
}

/// Runs the call of a group, and gives each caller its part of the answer. One without a part goes alone. The call is
/// dropped when no caller waits any more.
pub(crate) async fn answer_callers<T>(
    mut callers: Vec<Caller<GroupAnswer<T>>>,
    call: impl Future<Output = Result<Vec<Option<Result<T>>>>>,
) {
    let watch = Watch::default();
    let all_have_left = async {
        for caller in &mut callers {
            caller.closed().await;
        }
    };
    let parts = tokio::select! {
        biased;
        parts = watch.observe(call) => parts,
        () = all_have_left => return,
    };
    let parts = parts.unwrap_or_else(|error| callers.iter().map(|_| Some(Err(error.clone()))).collect());
    let mut parts = parts.into_iter();
    for caller in callers {
        let part = parts.next().flatten();
        // This fails only if the caller no longer waits.
        caller.send(part.map(|part| part.map_err(|error| GroupFailure(error, watch.clone())))).ok();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tokio::time::Instant;

    use super::*;

    /// Groups whose turns are all taken, and which hand each group to the test.
    struct Stage {
        groups: Groups<usize, ()>,
        turns: Vec<Turn>,
        sent: mpsc::Sender<Vec<usize>>,
    }

    impl Stage {
        fn busy() -> (Self, mpsc::Receiver<Vec<usize>>) {
            let (sent, groups) = mpsc::channel(16);
            let mut stage = Self { groups: Groups::default(), turns: Vec::new(), sent };
            for _ in 0..TURNS {
                let Joined::Alone(turn) = stage.join(0, 1) else { panic!("the first calls don't wait") };
                stage.turns.push(turn);
            }
            (stage, groups)
        }
        fn join(&self, request: usize, bytes: usize) -> Joined<()> {
            let sent = self.sent.clone();
            self.groups.join(&request, bytes, async move |group| sent.send(group.requests).await.unwrap())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_calls_leave_together_at_the_next_turn() {
        let (mut stage, mut groups) = Stage::busy();
        let began = Instant::now();
        let mut waiting: Vec<_> = (1..=3).map(|request| stage.join(request, 1)).collect();
        waiting.remove(1);
        tokio::task::yield_now().await;
        stage.turns.clear();
        assert_eq!(groups.recv().await, Some(vec![1, 3]), "a call that was dropped is not sent");
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    const ROUND: Duration = Duration::from_millis(2);

    /// How long it takes until each caller has made its number of calls, one after the other.
    async fn time_of_calls(calls_by_caller: &[usize], expects_calls: bool) -> Duration {
        let (groups, began) = (Arc::new(Groups::<(), GroupAnswer<()>>::default()), Instant::now());
        let call = async || {
            let own = groups.clone();
            let send = async move |Group { callers, turn, .. }: Group<(), _>| {
                let members = callers.len();
                tokio::time::sleep(ROUND).await;
                own.expect_calls(if expects_calls { members } else { 0 });
                answer_callers(callers, async move { Ok(vec![Some(Ok(())); members]) }).await;
                own.end_turn_after_expected_calls(turn).await;
            };
            if let Grouped::Alone(_turn) = groups.join(&(), 1, send).outcome_of_change().await {
                tokio::time::sleep(ROUND).await;
            }
        };
        let callers = calls_by_caller.iter().map(async |calls| {
            for _ in 0..*calls {
                call().await;
                // Callers on other threads come back a little later, too.
                tokio::task::yield_now().await;
            }
        });
        futures::future::join_all(callers).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_come_back_wait_for_one_round_each_time() {
        assert!(time_of_calls(&[20; 16], false).await >= 38 * ROUND);
        assert!(time_of_calls(&[20; 16], true).await <= 23 * ROUND);
    }

    #[tokio::test(start_paused = true)]
    async fn two_small_groups_become_one() {
        for callers in EXPECTED_CALLS_MIN..2 * EXPECTED_CALLS_MIN {
            let calls = vec![20; callers];
            assert!(time_of_calls(&calls, true).await <= 23 * ROUND, "{callers}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_stay_away_delay_the_others_once() {
        let calls = [20, 1, 1, 1, 1, 1, 1, 1];
        let delay = time_of_calls(&calls, true).await.saturating_sub(time_of_calls(&calls, false).await);
        assert_eq!(delay, Duration::from_millis(1));
    }

    #[test]
    fn members_learn_whether_a_group_that_lost_its_runtime_was_sent() {
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        for was_sent in [false, true] {
            let (first, second) = (runtime(), runtime());
            let (stage, mut groups) = first.block_on(async { Stage::busy() });
            let (sending, is_sending) = oneshot::channel();
            let never_ends = async move |_group| {
                sending.send(()).unwrap();
                std::future::pending().await
            };
            let _founder = first.block_on(async { stage.groups.join(&1, 1, never_ends) });
            let Joined::InGroup(mut answer) = stage.join(2, 1) else { panic!("all turns are taken") };
            if was_sent {
                first.block_on(is_sending).unwrap();
            }
            drop(first);
            let closed = Err(oneshot::error::TryRecvError::Closed);
            assert_eq!(answer.try_recv(), if was_sent { closed } else { Ok(None) });
            let _later = second.block_on(async { stage.join(3, 1) });
            assert_eq!(second.block_on(groups.recv()), Some(vec![3]), "later calls begin a new group");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn groups_are_bounded_and_pass_calls_that_hang() {
        let (stage, mut groups) = Stage::busy();
        let began = Instant::now();
        let _many: Vec<_> = (0..=GROUP_MAX).map(|request| stage.join(request, 1)).collect();
        let _large = stage.join(0, BYTES_MAX);
        assert!(matches!(stage.join(0, BYTES_MAX + 1), Joined::Alone(None)));
        let mut sizes = Vec::new();
        for _ in 0..3 {
            sizes.push(groups.recv().await.unwrap().len());
        }
        sizes.sort_unstable();
        assert_eq!((sizes, began.elapsed()), (vec![1, 1, GROUP_MAX], WAIT_MAX));
    }
}
