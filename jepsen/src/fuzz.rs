//! The fuzz target of this crate, which tests the checkers. `fuzz/src/lib.rs` says how to run it.

use std::fmt::Write;

use gfs_fuzz::{Dice, Target};
use serde_json::{Value, json};

use crate::check::{cells, lease};
use crate::history::recorder;
use crate::history::timeline::{self, Line};
use crate::history::verdict::Verdict;
use crate::history::{Operation, pair_up};
use crate::report;
use crate::report::export::{Format, export};
use crate::workload::WORKLOADS;

/// Maximum number of events of a history: the search over whole trees tries many orders of the events.
const EVENTS_MAX: usize = 40;
/// Maximum number of cells of a history. The checker allocates an entry per cell, so millions of cells would
/// exceed the target's memory limit.
const CELLS_MAX: u64 = 10_000;
/// Memory limit of the target. The checker holds two lists with an entry for each second of the history, and
/// the orders that the search has tried.
const HISTORY_BYTES_HELD: usize = 64 << 20;

/// All targets of this crate.
pub const TARGETS: &[Target] = &[Target::new("histories", histories).holding(HISTORY_BYTES_HELD)];

/// Judges random histories of all workloads and random chunkserver logs. Checks that verdicts are
/// deterministic, that written lines are read back unchanged, and that an incomplete history is never good.
pub fn histories(data: &[u8]) {
    let mut dice = Dice::new(data);
    if dice.below(4) == 0 {
        traces(&mut dice);
        return;
    }
    let workload = &WORKLOADS[dice.index(WORKLOADS.len())];
    let text = match dice.below(4) {
        0 => String::from_utf8_lossy(dice.rest()).into_owned(),
        _ => history(&mut dice),
    };
    if cells::fuzz_width(&text) > CELLS_MAX {
        return;
    }
    let judged = (workload.check)(&text).ok();
    assert_eq!((workload.check)(&text).ok(), judged, "judging twice gave different verdicts");
    if recorder::is_torn(&text) {
        assert!(judged.is_none_or(|verdict| !verdict.is_good()), "an incomplete history was judged good");
    }
    for format in [Format::Jepsen, Format::Knossos, Format::Elle] {
        if let Ok(exported) = export(&text, format, None) {
            assert!(exported.is_empty() || exported.ends_with('\n'));
        }
    }
    if let Ok(lines) = timeline::lines(&text) {
        let again: String = lines
            .iter()
            .filter_map(|line| serde_json::to_string(line).ok())
            .map(|line| line + "\n")
            .collect();
        assert!(
            timeline::lines(&again).is_ok_and(|again| again == lines),
            "lines changed when written and read back"
        );
        paired(lines);
    }
    if let Ok(timeline) = timeline::read(&text) {
        assert!(report::page(&timeline, "", None).is_ok());
        let mut verdict = Verdict::new();
        assert!(timeline::check_load(&text, workload.minimum, &mut verdict).is_ok());
    }
}

/// Checks that operations end after they begin, and that each process has at most one open operation.
fn paired(lines: Vec<Line>) {
    let Ok(mut operations) = pair_up(lines) else { return };
    operations.sort_by_key(|operation| (operation.process, operation.called_at_ns));
    let is_before = |one: &Operation<_, _>, other: &Operation<_, _>| {
        one.process != other.process || one.returned_at_ns.is_none_or(|end| end <= other.called_at_ns)
    };
    assert!(operations.windows(2).all(|pair| is_before(&pair[0], &pair[1])));
    assert!(operations.iter().all(|one| one.returned_at_ns.is_none_or(|end| end >= one.called_at_ns)));
}

/// Returns mostly small numbers, so that different lines refer to the same things.
fn number(dice: &mut Dice<'_>, end: u64) -> u64 {
    if dice.below(16) == 0 { dice.number() } else { dice.below(end) }
}

/// Judges random traces of two chunkservers.
fn traces(dice: &mut Dice<'_>) {
    let mut logs = [String::new(), String::new()];
    let mut at_ns = 0_u64;
    while !dice.is_empty() {
        at_ns = at_ns.wrapping_add(number(dice, 8));
        let log = &mut logs[dice.index(2)];
        let handle = number(dice, 2);
        let version = number(dice, 4);
        let serial = number(dice, 4);
        let what = match dice.below(8) {
            0 => "chunkserver started".to_owned(),
            1 | 2 => format!("gfs::lease: stored members=\"{}\"", ["1", "1,2", ""][dice.index(3)]),
            3 => "gfs::lease: primary".to_owned(),
            4 | 5 => format!("gfs::lease: applied serial={serial}"),
            6 => format!("gfs::lease: acknowledged serial={serial}"),
            _ => format!("gfs::lease: {}", String::from_utf8_lossy(dice.bytes(60))),
        };
        let written = writeln!(log, "2026 TRACE {what} handle={handle} version={version} at_ns={at_ns}");
        assert!(written.is_ok());
    }
    let judge = || {
        let mut verdict = Verdict::new();
        lease::check([("a", logs[0].as_str()), ("b", logs[1].as_str())], true, &mut verdict);
        verdict
    };
    assert_eq!(judge(), judge());
}

/// Generates a history with lines like those of clients.
fn history(dice: &mut Dice<'_>) -> String {
    let kind = dice.below(6);
    let mut text = String::new();
    let mut at_ns = 0_u64;
    for _ in 0..EVENTS_MAX {
        if dice.is_empty() {
            break;
        }
        at_ns = at_ns.saturating_add(match dice.below(8) {
            0 => number(dice, 20).saturating_mul(1_000_000_000),
            _ => number(dice, 20),
        });
        let process = number(dice, 4);
        let event = match dice.below(9) {
            0 => {
                let what = ["heal", "begin kill", "end kill", "cut"][dice.index(4)];
                json!({"event": "nemesis", "at_ns": at_ns, "what": what})
            }
            1..=4 => json!({"event": "call", "process": process, "at_ns": at_ns, "call": call(dice, kind)}),
            _ => {
                let outcome = match dice.below(6) {
                    0 => json!({"type": "fail", "reason": "no"}),
                    1 => json!({"type": "info", "reason": "?"}),
                    _ => json!({"type": "ok", "value": reply(dice, kind)}),
                };
                json!({"event": "return", "process": process, "at_ns": at_ns, "outcome": outcome})
            }
        };
        text.push_str(&event.to_string());
        text.push('\n');
    }
    if dice.below(8) == 0 {
        text.truncate(text.len() - dice.index(20).min(text.len()));
    }
    text
}

fn path(dice: &mut Dice<'_>) -> &'static str {
    ["/a", "/b", "/a/b", "/left", "/right", "/left/0", "/right/0", "/", "a", ""][dice.index(10)]
}

fn record(dice: &mut Dice<'_>) -> Value {
    let producer = number(dice, 2);
    let sequence = number(dice, 4);
    let length = number(dice, 80);
    let crc = dice.below(2);
    json!({"producer": producer, "sequence": sequence, "length": length, "crc": crc})
}

fn list(dice: &mut Dice<'_>, mut item: impl FnMut(&mut Dice<'_>) -> Value) -> Value {
    (0..dice.below(4)).map(|_| item(dice)).collect()
}

fn pair(dice: &mut Dice<'_>) -> Value {
    json!([number(dice, 9), number(dice, 9)])
}

/// Generates a call for one kind of workload: appends, cells, snapshots, trash, lengths or trees.
fn call(dice: &mut Dice<'_>, kind: u64) -> Value {
    let first = number(dice, 4);
    let second = number(dice, 4);
    match (kind, dice.below(8)) {
        (0, 0) | (1, 0) => json!("layout"),
        (0 | 1, 1) => json!({"scan": {"chunk": first, "server": second}}),
        (0, _) | (2, 0..=3) => json!({"append": record(dice)}),
        (1, 2..=4) => json!({"write": {"tag": number(dice, 9), "first": first, "count": second}}),
        (1, _) => json!({"read": {"first": first, "count": second}}),
        (2, 4 | 5) => json!({"snapshot": {"copy": first}}),
        (2, _) => json!({"content": {"copy": dice.coin().then_some(first)}}),
        (3, 0..=2) => json!({"put": {"path": path(dice), "tag": first}}),
        (3, 3) => json!({"copy": {"source": path(dice), "target": path(dice)}}),
        (3, 4) => json!({"remove": {"path": path(dice)}}),
        (3, 5) => json!({"undelete": {"path": path(dice)}}),
        (3, 6) => json!({"read": {"path": path(dice)}}),
        (3, _) => json!("names"),
        (4, 0) => json!({"put": {"path": path(dice), "length": first}}),
        (4, 1) => json!({"append": {"path": path(dice), "length": first}}),
        (4, 2) => {
            json!({"write": {"path": path(dice), "offset": first, "length": second, "closes": dice.coin()}})
        }
        (4, 3) => json!({"truncate": {"path": path(dice), "length": first}}),
        (4, 4) => json!({"copy": {"source": path(dice), "target": path(dice)}}),
        (4, _) => {
            let what = ["sync", "remove", "look", "measure", "rest", "rest", "sums"][dice.index(7)];
            json!({what: {"path": path(dice)}})
        }
        (_, 0) => json!({"mkdir": {"path": path(dice)}}),
        (_, 1) => json!({"create": {"path": path(dice)}}),
        (_, 2) => json!({"delete": {"path": path(dice), "recursive": dice.coin()}}),
        (_, 3) => json!({"rename": {"source": path(dice), "target": path(dice), "replace": dice.coin()}}),
        (_, 4) => json!({"snapshot": {"source": path(dice), "target": path(dice)}}),
        (_, 5) => json!({"undelete": {"id": first, "source": path(dice), "target": path(dice)}}),
        (_, 6) => json!({"stat": {"path": path(dice), "stale": {"bound_ms": first, "floor": second}}}),
        _ => json!({"list": {"path": path(dice)}}),
    }
}

/// Generates an answer for one kind of workload. Usually it doesn't fit the call.
fn reply(dice: &mut Dice<'_>, kind: u64) -> Value {
    let at = number(dice, 200);
    let servers = |dice: &mut Dice<'_>| list(dice, |dice| list(dice, |dice| json!(number(dice, 3))));
    let placed = |dice: &mut Dice<'_>| json!([number(dice, 200), record(dice)]);
    match (kind, dice.below(6)) {
        (0, 0) => json!({"layout": {"chunk_bytes": at, "servers": servers(dice)}}),
        (0, 1) => {
            let length = number(dice, 200);
            let hash = dice.below(2);
            let records = list(dice, placed);
            let damage = list(dice, |dice| json!(number(dice, 200)));
            let gaps = list(dice, pair);
            json!({"scan": {"length": length, "hash": hash, "records": records, "damage": damage, "gaps": gaps}})
        }
        (0, _) | (2, 0 | 1) => json!({"at": at}),
        (1, 0) => json!("written"),
        (1, 1) => json!({"layout": {"cells_per_chunk": at, "servers": servers(dice)}}),
        (1, _) => json!({"cells": list(dice, pair)}),
        (2, 2 | 3) => json!("made"),
        (2, _) => {
            json!({"content": {"records": list(dice, placed), "damage": list(dice, |dice| json!(number(dice, 9)))}})
        }
        (3, 0..=2) => json!("done"),
        (3, 3 | 4) => json!({"tag": dice.coin().then_some(at)}),
        (3, _) => json!({"names": list(dice, |dice| json!(path(dice)))}),
        (4, 0) => json!("done"),
        (4, 1) => json!({"at": at}),
        (4, 2) => json!({"length": at}),
        (4, 3) => json!({"sums": {"files": number(dice, 4), "bytes": at}}),
        (4, other) => {
            let id = number(dice, 2);
            let change = number(dice, 9);
            let length = dice.coin().then_some(at);
            let reported = json!({"id": id, "length": length, "settled": dice.coin(), "change": change});
            let rest = json!({"told": reported, "chunk_bytes": number(dice, 9), "chunks": servers(dice)});
            if other == 4 { json!({"told": reported}) } else { json!({"rest": rest}) }
        }
        _ => {
            let entry = |dice: &mut Dice<'_>| {
                let name = ["a", "b", "0"][dice.index(3)];
                json!({"name": name, "id": number(dice, 4), "directory": dice.coin()})
            };
            json!({"rev": number(dice, 30), "entries": list(dice, entry)})
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_targets_accept_the_corpus_and_random_inputs() {
        TARGETS.iter().for_each(gfs_fuzz::check);
    }
}
