//! The locks of sessions on files.

use gfs_proto::id::{ClientId, EntryId, LogIndex};
use gfs_proto::locks::ranges::LockMode::{self, Exclusive, Shared};
use gfs_proto::locks::ranges::Span;
use gfs_proto::locks::{LockKind, LockRange, LockTarget, UNLOCKED_FILES_MAX};
use gfs_proto::time::UnixMs;

use super::script::{SESSION_MS, TRASH_MS};
use super::user_sessions::{Users, at, change, denial, user, with_mode};
use crate::locks::{HOLDER_LIFE, HOLDERS_MAX};
use crate::lookup::{locks, read};
use crate::schema::codec::{Encodable, encode};
use crate::schema::command::LOCKS_LEVEL;
use crate::schema::locks::{self as rows, HeldRanges, HolderInfo, LockHolder, LockSummary};
use crate::schema::reply::{Denial, Limit};
use crate::{Applied, Command, Overlay, Proposal, Rejected, Table, View, apply, invariant};

/// A cluster with the file `/f`, which everybody may write, and the sessions of the users 1 to 5.
struct Locking {
    users: Users,
    sessions: [ClientId; 5],
    /// The locks of `fcntl` on `/f`.
    target: LockTarget,
}

#[derive(Debug)]
struct Grant {
    ranges: Vec<LockRange>,
    token: u64,
    mark: u64,
    others_released: u64,
}

fn range(start: u64, end: u64, mode: LockMode) -> LockRange {
    LockRange { span: Span::new(start, end).unwrap(), mode }
}
fn whole(mode: LockMode) -> LockRange {
    LockRange::whole(mode)
}
/// This many shared ranges that don't touch.
fn scattered(count: u64) -> Vec<LockRange> {
    (0..count).map(|number| range(2 * number, 2 * number + 1, Shared)).collect()
}
fn lock_command(client: ClientId, target: LockTarget, range: LockRange, widens: bool) -> Command {
    let about =
        HolderInfo { name: "a".to_owned(), process: String::new(), user: String::new(), keeps_unused: false };
    Command::Lock { client, target, range, widens, about }
}
#[track_caller]
fn granted(answer: Result<Applied, Rejected>) -> Grant {
    let Ok(Applied::Locked { ranges, token, mark, others_released }) = answer else { panic!("{answer:?}") };
    Grant { ranges, token, mark, others_released }
}
fn too_large(what: Limit, limit: usize) -> Result<Applied, Rejected> {
    Err(Rejected::TooLarge { what, size: limit as u64 + 1, limit: limit as u64 })
}

const IN_USE: Result<Applied, Rejected> = Ok(Applied::LockInUse {});

impl Locking {
    fn new() -> Self {
        Self::at_cluster_version(LOCKS_LEVEL)
    }
    fn at_cluster_version(level: u32) -> Self {
        let mut users = Users::at_cluster_version(level);
        let target = LockTarget { file: users.add("/f", 0, 0o666), kind: LockKind::Fcntl };
        let sessions = [1, 2, 3, 4, 5].map(|uid| users.session(&user(uid, &[])));
        Self { users, sessions, target }
    }
    fn view(&self) -> &dyn View {
        &self.users.world.memory
    }
    fn other_file(&mut self, path: &str, mode: u32) -> LockTarget {
        LockTarget { file: self.users.add(path, 0, mode), ..self.target }
    }

    fn lock_on(
        &mut self,
        target: LockTarget,
        client: ClientId,
        range: LockRange,
    ) -> Result<Applied, Rejected> {
        self.users.admin(lock_command(client, target, range, false))
    }
    fn lock(&mut self, client: ClientId, range: LockRange) -> Result<Applied, Rejected> {
        self.lock_on(self.target, client, range)
    }
    /// Gives back all but these ranges. Returns the mark.
    fn keep(&mut self, client: ClientId, ranges: &[LockRange]) -> u64 {
        let kept = vec![(self.target, ranges.to_vec())];
        let answer = self.users.admin(Command::Unlock { client, kept, changes_mark: false });
        let Ok(Applied::Unlocked { mark }) = answer else { panic!("{answer:?}") };
        mark
    }
    fn free(&mut self, client: ClientId) -> Applied {
        self.users.admin(Command::FreeLocks { client }).unwrap()
    }

    fn held(&self) -> HeldRanges {
        locks::held_ranges(self.view(), self.target).unwrap()
    }
    fn summary(&self) -> LockSummary {
        locks::summary(self.view()).unwrap()
    }
    fn holder(&self, client: ClientId) -> LockHolder {
        locks::holder(self.view(), client).unwrap().unwrap()
    }
    /// Number of the rows of holders, targets and grants.
    fn row_count(&self) -> usize {
        self.view().scan(Table::System, &[rows::HOLDERS], &[rows::GRANTS + 1], usize::MAX).len()
    }
    /// The state with another value in one row.
    fn with_row(&self, key: &[u8], value: &impl Encodable) -> Overlay<'_> {
        let mut overlay = Overlay::new(self.view());
        overlay.put(Table::System, key.to_vec(), encode(value));
        overlay
    }
    fn without_row(&self, key: &[u8]) -> Overlay<'_> {
        let mut overlay = Overlay::new(self.view());
        overlay.remove(Table::System, key.to_vec());
        overlay
    }
}

#[test]
fn commands_of_locks_wait_for_their_version() {
    let mut state = Locking::at_cluster_version(LOCKS_LEVEL - 1);
    let client = state.sessions[0];
    let commands = [
        lock_command(client, state.target, whole(Exclusive), false),
        Command::Unlock { client, kept: Vec::new(), changes_mark: false },
        Command::FreeLocks { client },
    ];
    for command in &commands {
        assert_eq!(command.required_level(), 11);
        assert_eq!(state.users.admin(command.clone()), Err(Rejected::TooEarly {}), "{command}");
    }
    state.users.admin(Command::CloseSession { client: state.sessions[1] }).unwrap();
    assert_eq!(state.view().get(Table::System, &rows::SUMMARY), None, "older masters write no such row");
    state.users.admin(Command::RaiseLevel { level: LOCKS_LEVEL }).unwrap();
    for command in commands {
        state.users.admin(command).unwrap();
    }
}

#[test]
fn exclusive_lock_keeps_others_out_until_it_is_given_back() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    assert_eq!(granted(state.lock(first, whole(Exclusive))).ranges, [whole(Exclusive)]);
    assert_eq!([Exclusive, Shared].map(|mode| state.lock(second, whole(mode))), [IN_USE; 2]);
    assert_eq!(state.keep(second, &[]), 0);
    assert_eq!(state.held(), [(first, whole(Exclusive))], "only the holder can give it back");
    assert_eq!((state.keep(first, &[]), state.row_count()), (0, 0));
    granted(state.lock(second, whole(Exclusive)));
}

#[test]
fn kinds_and_files_do_not_exclude_each_other() {
    let mut state = Locking::new();
    let targets =
        [state.target, LockTarget { kind: LockKind::Flock, ..state.target }, state.other_file("/g", 0o666)];
    for (target, client) in targets.into_iter().zip(state.sessions) {
        granted(state.lock_on(target, client, whole(Exclusive)));
        assert_eq!(locks::targets_of(state.view(), client, 9).unwrap(), [target]);
    }
}

#[test]
fn shared_lock_becomes_exclusive_only_without_other_holders() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    granted(state.lock(first, whole(Shared)));
    granted(state.lock(second, whole(Shared)));
    assert_eq!(state.lock(first, whole(Exclusive)), IN_USE);
    assert_eq!(state.held(), [(first, whole(Shared)), (second, whole(Shared))]);
    state.keep(second, &[]);
    assert_eq!(granted(state.lock(first, whole(Exclusive))).ranges, [whole(Exclusive)]);
    assert_eq!(
        granted(state.lock(first, whole(Shared))).ranges,
        [whole(Exclusive)],
        "a late request weakens nothing"
    );
}

#[test]
fn ranges_conflict_only_where_they_overlap() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    granted(state.lock(first, range(10, 20, Exclusive)));
    assert_eq!(
        [range(0, 11, Shared), range(19, 30, Shared)].map(|range| state.lock(second, range)),
        [IN_USE; 2]
    );
    granted(state.lock(second, range(0, 10, Exclusive)));
    assert_eq!(granted(state.lock(first, range(20, 30, Exclusive))).ranges, [range(10, 30, Exclusive)]);
    let grant = granted(state.lock(first, range(25, 40, Shared)));
    assert_eq!(grant.ranges, [range(10, 30, Exclusive), range(30, 40, Shared)]);
    assert_eq!((state.holder(first).ranges, state.holder(second).ranges), (2, 1));
}

#[test]
fn unlock_splits_and_weakens_but_adds_nothing() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    granted(state.lock(first, range(10, 30, Exclusive)));
    granted(state.lock(first, range(30, 40, Shared)));
    state.keep(first, &[range(0, 15, Exclusive), range(20, 25, Shared), range(35, 50, Exclusive)]);
    let left = [range(10, 15, Exclusive), range(20, 25, Shared), range(35, 40, Shared)];
    assert_eq!(state.held(), left.map(|range| (first, range)));
    granted(state.lock(second, range(15, 50, Shared)));
}

#[test]
fn lock_widens_only_where_no_other_session_has_one() {
    let mut state = Locking::new();
    let ([first, second, ..], target) = (state.sessions, state.target);
    let mut widened =
        |client, range| granted(state.users.admin(lock_command(client, target, range, true))).ranges;
    assert_eq!(widened(first, range(1, 2, Shared)), [whole(Shared)]);
    assert_eq!(widened(second, range(1, 2, Shared)), [range(1, 2, Shared)]);
    let parts = [range(0, 5, Shared), range(5, 6, Exclusive), range(6, Span::END, Shared)];
    assert_eq!(widened(first, range(5, 6, Exclusive)), parts);
}

#[test]
fn tokens_rise_also_after_a_restore() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    let backup = state.users.world.clone();
    let mut tokens = Vec::new();
    for client in [first, first, second, first] {
        let token = granted(state.lock(client, whole(Shared))).token;
        assert_eq!(locks::last_grant(state.view(), client, state.target).unwrap().unwrap().token, token);
        tokens.push(token);
    }
    state.users.world = backup;
    state.users.world.line("skip");
    tokens.push(granted(state.lock(second, whole(Exclusive))).token);
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

#[test]
fn mark_lasts_until_it_is_changed_or_the_last_lock_goes() {
    let mut state = Locking::new();
    let client = state.sessions[0];
    let first = granted(state.lock(client, range(0, 10, Shared))).mark;
    assert_eq!(granted(state.lock(client, range(20, 30, Shared))).mark, first);
    assert_eq!((state.keep(client, &[range(0, 5, Shared)]), state.summary().marks_changed), (first, first));
    let changed = state.users.admin(Command::Unlock { client, kept: Vec::new(), changes_mark: true });
    let second = state.summary().marks_changed;
    assert_eq!((changed, state.held().len()), (Ok(Applied::Unlocked { mark: second }), 1));
    assert_eq!(state.keep(client, &[]), 0);
    let ended = state.summary().marks_changed;
    let third = granted(state.lock(client, whole(Shared))).mark;
    assert!(first < second && second < ended && ended < third, "{first} {second} {ended} {third}");
}

#[test]
fn grant_tells_when_another_session_last_gave_back() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    let mut turn = |client| {
        let grant = granted(state.lock(client, whole(Exclusive)));
        state.keep(client, &[]);
        (grant.others_released, state.summary().released)
    };
    assert_eq!(turn(first).0, 0);
    let (seen, by_first) = turn(first);
    assert_eq!(seen, 0, "its own releases don't make its caches stale");
    assert_eq!([turn(second).0, turn(second).0], [by_first; 2]);
    let (seen, by_second) = turn(second);
    assert_eq!((seen, turn(first).0), (by_first, by_second));
}

#[test]
fn locks_of_an_ended_session_stay_until_they_are_freed() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    let mark = granted(state.lock(first, whole(Exclusive))).mark;
    state.free(first);
    assert_eq!(state.held().len(), 1, "the locks of an open session are not freed");
    state.users.admin(Command::CloseSession { client: first }).unwrap();
    let ended = state.summary();
    assert!(ended.ended == [first] && ended.marks_changed > mark, "{ended:?}");
    assert_eq!(state.lock(second, whole(Shared)), IN_USE);
    let expired = Err(Rejected::SessionExpired { client: first });
    assert_eq!(state.lock(first, whole(Shared)), expired);
    let kept = vec![(state.target, Vec::new())];
    assert_eq!(state.users.admin(Command::Unlock { client: first, kept, changes_mark: false }), expired);
    assert_eq!([state.free(first), state.free(first)], [const { Applied::Stepped { more: false } }; 2]);
    assert_eq!((state.row_count(), state.summary().ended), (0, Vec::new()));
    assert!(granted(state.lock(second, whole(Exclusive))).others_released > ended.marks_changed);
}

#[test]
fn many_locks_of_an_ended_session_are_freed_in_steps() {
    let mut state = Locking::new();
    let client = state.sessions[0];
    for number in 0..=UNLOCKED_FILES_MAX / 2 {
        let file = state.users.add(&format!("/{number}"), 0, 0o666);
        for kind in [LockKind::Flock, LockKind::Fcntl] {
            granted(state.lock_on(LockTarget { file, kind }, client, whole(Shared)));
        }
    }
    state.users.admin(Command::CloseSession { client }).unwrap();
    assert_eq!((state.free(client), state.holder(client).ranges), (Applied::Stepped { more: true }, 2));
    assert_eq!((state.free(client), state.row_count()), (Applied::Stepped { more: false }, 0));
}

#[test]
fn session_lives_a_day_only_while_it_has_locks() {
    let mut state = Locking::new();
    let [holder, former, ..] = state.sessions;
    let day_ms = u64::try_from(HOLDER_LIFE.as_millis()).unwrap();
    let is_open_at = |state: &mut Locking, now: u64| {
        state.users.world.now = now;
        state.users.world.line("expire 9");
        [holder, former].map(|client| read::session(state.view(), client).is_ok())
    };
    granted(state.lock(holder, whole(Shared)));
    granted(state.lock(former, whole(Shared)));
    state.keep(former, &[]);
    assert_eq!(is_open_at(&mut state, SESSION_MS - 1), [true, true]);
    assert_eq!(is_open_at(&mut state, day_ms - 1), [true, false]);
    state.users.admin(Command::RenewSession { client: holder }).unwrap();
    assert_eq!(is_open_at(&mut state, 2 * day_ms - 2), [true, false]);
    assert_eq!(is_open_at(&mut state, 2 * day_ms), [false, false]);
    assert_eq!(state.summary().ended, [holder]);
}

#[test]
fn lock_outlives_its_file_and_can_be_given_back() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    granted(state.lock(first, whole(Exclusive)));
    state.users.world.line("rm /f");
    let new = state.other_file("/f", 0o666);
    granted(state.lock_on(new, second, whole(Exclusive)));
    state.users.world.now = TRASH_MS + 1;
    state.users.world.line("collect 9");
    let gone = read::entry(state.view(), state.target.file).unwrap_err();
    assert_eq!(state.lock(second, whole(Shared)), Err(gone));
    assert_eq!(state.held(), [(first, whole(Exclusive))]);
    assert_eq!((state.keep(first, &[]), state.held()), (0, Vec::new()));
}

#[test]
fn snapshot_copies_no_locks_and_directories_have_none() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    granted(state.lock(first, whole(Exclusive)));
    state.users.world.line("snapshot /f /copy");
    let copy = LockTarget { file: state.users.entry("/copy").id, ..state.target };
    granted(state.lock_on(copy, second, whole(Exclusive)));
    let root = LockTarget { file: EntryId::ROOT, ..state.target };
    assert_eq!(state.lock_on(root, first, whole(Shared)), Err(Rejected::NotAFile { entry: EntryId::ROOT }));
}

#[test]
fn lock_needs_the_rights_of_its_kind_and_unlock_none() {
    let mut state = Locking::new();
    let client = state.sessions[0];
    let (read, write) = (Some(Denial::Read {}), Some(Denial::Write {}));
    for (mode, expected) in
        [(0o600, [read, read, write]), (0o604, [None, None, write]), (0o602, [None, read, None])]
    {
        let file = state.other_file(&format!("/{mode:o}"), mode).file;
        let asked = [(LockKind::Flock, Exclusive), (LockKind::Fcntl, Shared), (LockKind::Fcntl, Exclusive)];
        let answers =
            asked.map(|(kind, mode)| denial(state.lock_on(LockTarget { file, kind }, client, whole(mode))));
        assert_eq!(answers, expected, "{mode:o}");
    }
    granted(state.lock(client, whole(Exclusive)));
    state.users.admin(change(at("/f"), with_mode(0))).unwrap();
    let unlock = Command::Unlock { client, kept: vec![(state.target, Vec::new())], changes_mark: false };
    state.users.run(&user(1, &[]), unlock).unwrap();
    assert_eq!(state.held(), []);
    assert_eq!(
        denial(state.users.run(&user(1, &[]), Command::FreeLocks { client })),
        Some(Denial::Reserved {})
    );
}

#[test]
fn ranges_of_a_file_are_limited() {
    let mut state = Locking::new();
    let [first, .., last] = state.sessions;
    let beyond = range(5000, 5001, Shared);
    for client in state.sessions.into_iter().take(4) {
        granted(state.lock(client, whole(Shared)));
        state.keep(client, &scattered(1000));
        if client == first {
            assert_eq!(state.lock(first, beyond), too_large(Limit::LockRanges {}, 1000));
        }
    }
    assert_eq!(state.lock(last, beyond), too_large(Limit::LockRanges {}, 4000));
    assert_eq!(granted(state.lock(first, range(1, 2, Shared))).ranges.len(), 999, "this range joins two");
    granted(state.lock(last, beyond));
}

#[test]
fn unlocks_do_not_split_the_ranges_of_a_file_without_limit() {
    let mut state = Locking::new();
    for client in state.sessions {
        granted(state.lock(client, whole(Shared)));
    }
    for client in state.sessions {
        state.keep(client, &scattered(1999));
    }
    assert_eq!(state.held().len(), 4 * 1999 + 1, "the last session keeps the whole file");
}

#[test]
fn one_unlock_is_limited() {
    let mut state = Locking::new();
    let (client, target) = (state.sessions[0], state.target);
    granted(state.lock(client, whole(Shared)));
    let mut unlock = |kept| state.users.admin(Command::Unlock { client, kept, changes_mark: false });
    assert_eq!(unlock(vec![(target, scattered(2001))]), too_large(Limit::LockRanges {}, 2000));
    let files = vec![(target, Vec::new()); UNLOCKED_FILES_MAX + 1];
    assert_eq!(unlock(files), too_large(Limit::LockRanges {}, UNLOCKED_FILES_MAX));
}

#[test]
fn holders_and_the_ranges_of_a_session_are_limited() {
    let mut state = Locking::new();
    let [first, second, ..] = state.sessions;
    granted(state.lock(first, range(0, 1, Shared)));
    let lock_in = |view: Overlay<'_>, client| {
        let command = lock_command(client, state.target, range(5, 6, Shared), false);
        apply(&view, LogIndex::from_raw(1000), &Proposal::internal(UnixMs::default(), command)).reply
    };
    let with_holders = |holders| state.with_row(&rows::SUMMARY, &LockSummary { holders, ..state.summary() });
    granted(lock_in(with_holders(9999), second));
    granted(lock_in(with_holders(10_000), first));
    assert_eq!(lock_in(with_holders(10_000), second), too_large(Limit::LockHolders {}, HOLDERS_MAX));
    let with_ranges =
        |ranges| state.with_row(&rows::holder_key(first), &LockHolder { ranges, ..state.holder(first) });
    granted(lock_in(with_ranges(99_999), first));
    assert_eq!(lock_in(with_ranges(100_000), first), too_large(Limit::SessionLocks {}, 100_000));
}

#[test]
fn invariants_catch_spoiled_rows_of_locks() {
    let mut state = Locking::new();
    let ([first, ended, idle, ..], target) = (state.sessions, state.target);
    granted(state.lock(first, whole(Shared)));
    granted(state.lock(ended, whole(Shared)));
    state.users.admin(Command::CloseSession { client: ended }).unwrap();
    let (holder, summary) = (state.holder(first), state.summary());
    let grant = locks::last_grant(state.view(), first, target).unwrap().unwrap();
    let with_holder = |holder: LockHolder| state.with_row(&rows::holder_key(first), &holder);
    let with_summary = |summary: LockSummary| state.with_row(&rows::SUMMARY, &summary);
    let with_held = |held: HeldRanges| state.with_row(&rows::target_key(target), &held);
    for (spoiled, words) in [
        (with_held(vec![(first, whole(Exclusive)), (ended, whole(Shared))]), "conflict"),
        (with_held(Vec::new()), "but no locks"),
        (state.without_row(&rows::target_key(target)), "the grants don't match"),
        (state.without_row(&rows::grant_key(first, target)), "the grants don't match"),
        (state.with_row(&rows::grant_key(idle, target), &grant), "the grants don't match"),
        (state.without_row(&rows::holder_key(first)), "don't match the locks, or"),
        (with_holder(LockHolder { ranges: 2, ..holder.clone() }), "don't match the locks, or"),
        (with_summary(LockSummary { holders: 3, ..summary.clone() }), "don't match the locks, or"),
        (with_holder(LockHolder { mark: 0, ..holder.clone() }), "never given out"),
        (with_holder(LockHolder { mark: summary.marks_changed + 1, ..holder.clone() }), "never given out"),
        (with_summary(LockSummary { ended: Vec::new(), ..summary.clone() }), "have no session"),
        (with_summary(LockSummary { ended: vec![first], ..summary.clone() }), "have no session"),
    ] {
        let broken = invariant::check(&spoiled).unwrap_err();
        assert!(broken.contains(words), "{broken:?} lacks {words:?}");
    }
    assert!(
        invariant::check(&state.with_row(&rows::target_key(target), &7_u32)).is_err(),
        "the row is no list"
    );
}
