//! Good and wrong histories of locks.

use super::*;
use crate::history::Event;
use crate::history::verdict::Validity;

/// Writes a history in which each line comes a millisecond after the last.
#[derive(Default)]
struct Script {
    lines: Vec<Event<Call, Reply>>,
    now_ns: u64,
}

fn ok(value: Reply) -> Outcome<Reply> {
    Outcome::Ok { value }
}

fn unknown() -> Outcome<Reply> {
    Outcome::Info { reason: "no answer".into() }
}

fn counter(count: u64, tag: u64) -> Counter {
    Counter { count, tag }
}

impl Script {
    /// Turn 1 has raised both counters of the `flock` lock. Then a fault has begun.
    fn new() -> Self {
        let mut script = Self::default();
        script.lock(1, 10).raise(1, Place::Other, counter(0, 0)).raise(1, Place::Locked, counter(0, 0));
        script.unlock(1).mark("begin cut");
        script
    }

    fn tick(&mut self) -> u64 {
        self.now_ns += 1_000_000;
        self.now_ns
    }

    fn mark(&mut self, what: &str) -> &mut Self {
        let at_ns = self.tick();
        self.lines.push(Event::Nemesis { at_ns, what: what.into() });
        self
    }

    fn call(&mut self, kind: Kind, turn: u64, action: Action) -> &mut Self {
        let at_ns = self.tick();
        self.lines.push(Event::Call {
            process: turn,
            at_ns,
            call: Call { way: Way::Sdk, kind, turn, action },
        });
        self
    }

    fn answer(&mut self, turn: u64, outcome: Outcome<Reply>) -> &mut Self {
        let at_ns = self.tick();
        self.lines.push(Event::Return { process: turn, at_ns, outcome });
        self
    }

    fn ask(&mut self, turn: u64) -> &mut Self {
        self.call(Kind::Flock, turn, Action::Lock { waits: true })
    }

    fn grant(&mut self, turn: u64, token: u64) -> &mut Self {
        self.answer(turn, ok(Reply::Granted { token: Some(token) }))
    }

    fn lock(&mut self, turn: u64, token: u64) -> &mut Self {
        self.ask(turn).grant(turn, token)
    }

    fn try_raise(&mut self, turn: u64, place: Place, from: Counter, outcome: Outcome<Reply>) -> &mut Self {
        self.call(Kind::Flock, turn, Action::Raise { place, from }).answer(turn, outcome)
    }

    fn raise(&mut self, turn: u64, place: Place, from: Counter) -> &mut Self {
        self.try_raise(turn, place, from, ok(Reply::Done))
    }

    fn unlock(&mut self, turn: u64) -> &mut Self {
        self.call(Kind::Flock, turn, Action::Unlock {}).answer(turn, ok(Reply::Done))
    }

    fn verdict(&self) -> Verdict {
        let lines: Vec<String> = self.lines.iter().map(|line| serde_json::to_string(line).unwrap()).collect();
        check(&lines.join("\n")).unwrap()
    }

    /// Ends the faults, reads these last values of the `flock` lock, and judges the history.
    fn end(&mut self, other: Counter, locked: Counter) -> Verdict {
        self.mark("heal");
        for (kind, values) in [(Kind::Flock, [other, locked]), (Kind::Fcntl, [Counter::default(); 2])] {
            for (place, value) in Place::ALL.into_iter().zip(values) {
                self.call(kind, 99, Action::Read { place }).answer(99, ok(Reply::Value(Some(value))));
            }
        }
        self.verdict()
    }
}

const FIRST: Counter = Counter { count: 1, tag: 1 };

#[track_caller]
fn assert_finds(verdict: &Verdict, words: &[&str]) {
    let found: Vec<&str> =
        verdict.findings.iter().filter_map(|violation| violation.split(':').next()).collect();
    assert_eq!((&found[..], verdict.doubts.len()), (words, 0), "{verdict:?}");
}

#[test]
fn holders_in_turn_are_good() {
    let verdict = Script::new().lock(2, 11).raise(2, Place::Other, FIRST).unlock(2).end(counter(2, 2), FIRST);
    assert_finds(&verdict, &[]);
    assert_eq!(
        ["granted", "lost", "increments"].map(|what| verdict.counts[&format!("locks.{what}")]),
        [2, 0, 3]
    );
}

#[test]
fn write_after_the_next_grant_shows_two_holders() {
    let mut script = Script::new();
    script.lock(2, 11).lock(3, 12).raise(3, Place::Other, FIRST).raise(2, Place::Locked, FIRST);
    assert_finds(&script.end(counter(2, 3), counter(2, 2)), &["two holders"]);
}

#[test]
fn holder_that_lost_its_lock_may_try_to_write() {
    let mut script = Script::new();
    script.lock(2, 11).lock(3, 12).raise(3, Place::Other, FIRST).try_raise(2, Place::Other, FIRST, unknown());
    let verdict = script.end(counter(2, 3), FIRST);
    assert_finds(&verdict, &[]);
    assert_eq!(verdict.counts["locks.lost"], 1);
}

#[test]
fn late_write_that_lands_loses_an_increment() {
    let mut script = Script::new();
    script.lock(2, 11).lock(3, 12).raise(3, Place::Other, FIRST).try_raise(2, Place::Other, FIRST, unknown());
    assert_finds(&script.end(counter(2, 2), FIRST), &["lost"]);
}

#[test]
fn stale_read_loses_an_increment_in_either_file() {
    for place in Place::ALL {
        let mut script = Script::new();
        script.lock(2, 11).raise(2, place, counter(0, 0)).unlock(2);
        let [other, locked] = Place::ALL.map(|at| if at == place { counter(1, 2) } else { FIRST });
        assert_finds(&script.end(other, locked), &["lost"]);
    }
}

#[test]
fn unknown_increment_may_count_and_a_refused_one_must_not() {
    let judge = |outcome, last| {
        Script::new().lock(2, 11).try_raise(2, Place::Locked, FIRST, outcome).end(FIRST, last)
    };
    let refused = || Outcome::refused("the lock is lost".into());
    assert_finds(&judge(unknown(), FIRST), &[]);
    assert_finds(&judge(unknown(), counter(2, 2)), &[]);
    assert_finds(&judge(refused(), FIRST), &[]);
    assert_finds(&judge(refused(), counter(2, 2)), &["refused but counted"]);
    assert_finds(&judge(unknown(), counter(3, 2)), &["forged"]);
    assert_finds(&judge(unknown(), counter(2, 7)), &["forged"]);
}

#[test]
fn token_that_falls_or_repeats_is_found() {
    for (token, words) in [(9, &["token"][..]), (10, &["token"]), (11, &[])] {
        assert_finds(&Script::new().lock(2, token).unlock(2).end(FIRST, FIRST), words);
    }
}

#[test]
fn grant_that_arrives_late_is_good_unless_it_is_used() {
    let late = || {
        let mut script = Script::new();
        script.ask(2).lock(3, 12).raise(3, Place::Other, FIRST).unlock(3).grant(2, 11);
        script
    };
    assert_finds(&late().end(counter(2, 3), FIRST), &[]);
    assert_finds(&late().raise(2, Place::Locked, FIRST).end(counter(2, 3), counter(2, 2)), &["token"]);
}

#[test]
fn silent_holder_must_not_keep_its_lock_for_a_minute() {
    let judge = |fault: &str, passes_on: bool| {
        let mut script = Script::new();
        script.mark(&format!("begin {fault}")).lock(2, 11).now_ns += 40 * SECOND_NS;
        if passes_on {
            script.lock(3, 12).raise(3, Place::Other, FIRST).unlock(3);
        }
        script.now_ns += 20 * SECOND_NS;
        let verdict = script.end(if passes_on { counter(2, 3) } else { FIRST }, FIRST);
        verdict.findings.iter().any(|violation| violation.starts_with("stuck") && violation.contains("Flock"))
    };
    assert!(judge("holder-cut-60s", false));
    assert!(!judge("holder-cut-60s", true));
    assert!(!judge("overload", false), "this fault silences nobody");
}

#[test]
fn failure_without_a_fault_is_found() {
    let mut script = Script::new();
    script.lines.pop();
    script.ask(2).answer(2, ok(Reply::InUse)).ask(3).answer(3, unknown());
    assert_finds(&script.end(FIRST, FIRST), &["failed without a fault"]);
}

#[test]
fn file_without_a_whole_counter_is_found() {
    let mut script = Script::new();
    script.call(Kind::Flock, 2, Action::Read { place: Place::Other }).answer(2, ok(Reply::Value(None)));
    assert_finds(&script.end(FIRST, FIRST), &["torn"]);
}

#[test]
fn history_without_last_reads_is_inconclusive() {
    assert_eq!(Script::new().mark("heal").verdict().validity, Validity::Unknown);
}
