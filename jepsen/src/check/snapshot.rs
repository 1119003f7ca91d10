//! Judges snapshots of a growing file (GFS §3.4). Each copy must equal the file at one moment between the
//! call and the return of the snapshot. The file itself must keep all promises of record appends despite
//! copy-on-write.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::append::{Found, Record, check_log, check_order};
use super::{History, count, count_writes, doubt_without, read};
use crate::history::Operation;
use crate::history::outcome::Outcome;
use crate::history::verdict::Verdict;

/// Operations of the clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Call {
    /// Append this record.
    Append(Record),
    /// Make a snapshot with this number.
    Snapshot { copy: u64 },
    /// Read a snapshot, or the file itself, after the faults.
    Content { copy: Option<u64> },
}

/// Answers of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Reply {
    At(u64),
    Made,
    /// The offset and content of each record, and the offsets of damage. Zeros count as damage except at the
    /// end of a chunk.
    Content {
        records: Vec<(u64, Record)>,
        damage: Vec<u64>,
    },
}

type Op = Operation<Call, Reply>;

/// Judges a history of snapshots.
pub(crate) fn check(text: &str) -> Result<Verdict> {
    let mut verdict = Verdict::new();
    let History { operations, healed_ns } = read::<Call, Reply>(text, &mut verdict)?;
    count(&mut verdict, operations.iter().filter(|op| !matches!(op.call, Call::Content { .. })), healed_ns);
    let appended = || operations.iter().filter(|op| matches!(op.call, Call::Append(_)));
    count_writes(&mut verdict, appended());
    doubt_without(&mut verdict, "append", appended(), healed_ns);
    let mut contents: BTreeMap<Option<u64>, BTreeMap<u64, Record>> = BTreeMap::new();
    // Copies that exist but could not be read; they are not judged.
    let mut unread = BTreeSet::new();
    for operation in &operations {
        let Call::Content { copy } = &operation.call else { continue };
        let whose = copy.map_or("the file".to_owned(), |copy| format!("copy {copy}"));
        match &operation.outcome {
            Outcome::Ok { value: Reply::Content { records, damage } } => {
                for at in damage {
                    verdict.violation(format!("damage: {whose} at offset {at}"));
                }
                if contents.insert(*copy, records.iter().copied().collect()).is_none() && copy.is_none() {
                    let found = Found { records: records.clone(), unread: Vec::new() };
                    check_log(&appends(&operations), offset_of, &found, &mut verdict);
                }
            }
            Outcome::Fail { reason, .. } => {
                verdict.violation(format!("lost: {whose} can't be read: {reason}"))
            }
            Outcome::Ok { .. } | Outcome::Info { .. } => {
                verdict.doubt(format!("{whose} could not be read: {:?}", operation.outcome));
                unread.extend(*copy);
            }
        }
    }
    let Some(last) = contents.get(&None) else {
        verdict.doubt("the history ends before the file was read back");
        return Ok(verdict);
    };
    let mut moments = Vec::new();
    let mut longest = 0;
    for operation in &operations {
        let Call::Snapshot { copy } = operation.call else { continue };
        match (&operation.outcome, contents.get(&Some(copy))) {
            (Outcome::Ok { .. } | Outcome::Info { .. }, Some(content)) => {
                longest = longest.max(content.len());
                moments.push((operation.called_at_ns, operation.returned_at_ns, end_of(content)));
                check_copy(copy, operation, content, last, &operations, &mut verdict);
            }
            (Outcome::Ok { .. }, None) if unread.contains(&copy) => {}
            (Outcome::Ok { .. }, None) => {
                verdict.violation(format!("lost: copy {copy} was acknowledged, but is missing at the end"));
            }
            (Outcome::Fail { reason, .. }, Some(_)) => {
                verdict
                    .violation(format!("undead: copy {copy} exists, but its snapshot was refused: {reason}"));
            }
            // The name of the copy is unique and the file exists, so nothing justifies a refusal.
            (Outcome::Fail { reason, .. }, None) => {
                verdict.violation(format!("refused: the snapshot for copy {copy}: {reason}"))
            }
            (Outcome::Info { .. }, None) => {}
        }
    }
    check_order("copy up to", &moments, &mut verdict);
    if longest == 0 {
        verdict.doubt("no copy with a record in it was read");
    }
    verdict.note(format!("{} copies judged", moments.len()));
    Ok(verdict)
}

/// Each append with its record.
fn appends(operations: &[Op]) -> Vec<(Record, &Op)> {
    let record = |operation: &Op| match operation.call {
        Call::Append(record) => Some(record),
        Call::Snapshot { .. } | Call::Content { .. } => None,
    };
    operations.iter().filter_map(|operation| Some((record(operation)?, operation))).collect()
}

fn offset_of(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::At(at) => Some(*at),
        Reply::Made | Reply::Content { .. } => None,
    }
}

/// The end of the last record.
fn end_of(content: &BTreeMap<u64, Record>) -> u64 {
    content.last_key_value().map_or(0, |(at, record)| at.saturating_add(record.length.into()))
}

fn check_copy(
    copy: u64,
    snapshot: &Op,
    content: &BTreeMap<u64, Record>,
    last: &BTreeMap<u64, Record>,
    operations: &[Op],
    verdict: &mut Verdict,
) {
    let end = end_of(content);
    // The copy must be a prefix of the final file.
    let beginning: BTreeMap<u64, Record> = last.range(..end).map(|(at, record)| (*at, *record)).collect();
    if *content != beginning {
        verdict.violation(format!(
            "torn: copy {copy} differs from the file up to offset {end}: {} records in the copy, {} in the file",
            content.len(),
            beginning.len()
        ));
    }
    let there: BTreeSet<_> = content.values().map(|record| (record.producer, record.sequence)).collect();
    for operation in operations {
        let Call::Append(record) = operation.call else { continue };
        if let Outcome::Ok { value: Reply::At(at) } = operation.outcome
            && operation.returned_at_ns.is_some_and(|returned| returned < snapshot.called_at_ns)
            && content.get(&at) != Some(&record)
        {
            verdict.violation(format!(
                "lost: copy {copy} lacks {record:?} at {at}, which was acknowledged before the copy began"
            ));
        }
        let later = snapshot.returned_at_ns.is_some_and(|returned| operation.called_at_ns > returned);
        if later && there.contains(&(record.producer, record.sequence)) {
            verdict.violation(format!(
                "future: copy {copy} has {record:?}, whose append began after the copy was made"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::verdict::Validity;

    fn record(producer: u64) -> Record {
        Record { producer, sequence: 1, length: 10, crc: 7 }
    }

    /// Judges appends of (producer, called, returned, offset), and a snapshot that was called at 10 and
    /// returned at 20. `copy` and `last` are the producers of the records in the copy and in the final file.
    fn judge(appends: &[(u64, u64, u64, u64)], copy: &[u64], last: &[u64]) -> Verdict {
        judge_with(appends, Outcome::Ok { value: Reply::Made }, Some(content(copy)), content(last))
    }

    /// One record of each producer, in this order.
    fn content(producers: &[u64]) -> Reply {
        let records = (0..).step_by(10).zip(producers).map(|(at, producer)| (at, record(*producer)));
        Reply::Content { records: records.collect(), damage: vec![] }
    }

    /// Like [`judge`], with this outcome of the snapshot. The copy may be missing.
    fn judge_with(
        appends: &[(u64, u64, u64, u64)],
        made: Outcome<Reply>,
        copy: Option<Reply>,
        last: Reply,
    ) -> Verdict {
        let ok = |value| Outcome::Ok { value };
        let mut all: Vec<(u64, u64, Call, Outcome<Reply>)> = appends
            .iter()
            .map(|(producer, called, returned, at)| {
                (*called, *returned, Call::Append(record(*producer)), ok(Reply::At(*at)))
            })
            .collect();
        all.push((10, 20, Call::Snapshot { copy: 1 }, made));
        all.extend(copy.map(|copy| (100, 101, Call::Content { copy: Some(1) }, ok(copy))));
        all.push((102, 103, Call::Content { copy: None }, ok(last)));
        let mut events = Vec::new();
        for (process, (called, returned, call, outcome)) in (0_u64..).zip(all) {
            events.push((
                called,
                serde_json::json!({"event": "call", "process": process, "at_ns": called, "call": call}),
            ));
            events.push((returned, serde_json::json!({"event": "return", "process": process, "at_ns": returned, "outcome": outcome})));
        }
        events.sort_by_key(|(at, _)| *at);
        check(&events.iter().map(|(_, line)| line.to_string()).collect::<Vec<_>>().join("\n")).unwrap()
    }

    #[test]
    fn a_snapshot_of_one_moment_is_accepted() {
        let appends = [(1, 1, 2, 0), (2, 9, 15, 10), (3, 30, 31, 20)];
        for copy in [&[1][..], &[1, 2]] {
            let verdict = judge(&appends, copy, &[1, 2, 3]);
            assert!(verdict.is_good(), "{verdict:?}");
        }
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        let appends = [(1, 1, 2, 0), (2, 9, 15, 10), (3, 30, 31, 20)];
        for (kind, copy, last) in [
            ("lost", &[][..], &[1, 2, 3][..]),
            ("future", &[1, 2, 3], &[1, 2, 3]),
            ("torn", &[1, 4], &[1, 2, 3]),
            // Errors in the file itself.
            ("lost", &[1], &[1, 2]),
            ("twice", &[1, 2, 1], &[1, 2, 1]),
            ("phantom", &[1], &[1, 2, 3, 9]),
        ] {
            let verdict = judge(&appends, copy, last);
            assert!(
                verdict.findings.iter().any(|violation| violation.starts_with(kind)),
                "{kind}: {verdict:?}"
            );
        }
    }

    #[test]
    fn a_copy_must_match_the_outcome_of_its_snapshot() {
        let appends = [(1, 1, 2, 0)];
        let made = || Outcome::Ok { value: Reply::Made };
        let refused = || Outcome::refused("not found".into());
        let unknown = || Outcome::Info { reason: "?".into() };
        let damaged = Reply::Content { records: vec![(0, record(1))], damage: vec![10] };
        for (kind, made, copy, last) in [
            ("lost", made(), None, content(&[1])),
            ("refused", refused(), None, content(&[1])),
            ("undead", refused(), Some(content(&[1])), content(&[1])),
            ("lost", unknown(), Some(content(&[])), content(&[1])),
            ("damage", made(), Some(damaged.clone()), content(&[1])),
            ("damage", made(), Some(content(&[1])), damaged.clone()),
        ] {
            let verdict = judge_with(&appends, made, copy, last);
            assert!(
                verdict.findings.iter().any(|violation| violation.starts_with(kind)),
                "{kind}: {verdict:?}"
            );
        }
        let never = judge_with(&appends, unknown(), None, content(&[1]));
        assert_eq!((never.validity, never.findings.len()), (Validity::Unknown, 0), "{never:?}");
    }

    #[test]
    fn unreadable_copies_are_inconclusive_not_lost() {
        let text = [
            r#"{"event":"call","process":1,"at_ns":1,"call":{"snapshot":{"copy":1}}}"#,
            r#"{"event":"return","process":1,"at_ns":2,"outcome":{"type":"ok","value":"made"}}"#,
            r#"{"event":"call","process":2,"at_ns":3,"call":{"content":{"copy":1}}}"#,
            r#"{"event":"return","process":2,"at_ns":4,"outcome":{"type":"info","reason":"?"}}"#,
            r#"{"event":"call","process":3,"at_ns":5,"call":{"content":{"copy":null}}}"#,
            r#"{"event":"return","process":3,"at_ns":6,"outcome":{"type":"ok","value":{"content":{"records":[],"damage":[]}}}}"#,
        ];
        let verdict = check(&text.join("\n")).unwrap();
        assert_eq!((verdict.validity, verdict.findings.len()), (Validity::Unknown, 0), "{verdict:?}");
    }

    #[test]
    fn later_copies_have_all_records_of_earlier_copies() {
        let event = |kind: &str, process: u64, at: u64, rest: String| {
            format!(r#"{{"event":"{kind}","process":{process},"at_ns":{at},{rest}}}"#)
        };
        let judge = |copies: [&[u64]; 2]| {
            let mut lines = Vec::new();
            let mut push = |process: u64, (called, returned): (u64, u64), call: Call, value: Reply| {
                let outcome = serde_json::to_string(&Outcome::Ok { value }).unwrap();
                let call = serde_json::to_string(&call).unwrap();
                lines.push((called, event("call", process, called, format!(r#""call":{call}"#))));
                lines.push((returned, event("return", process, returned, format!(r#""outcome":{outcome}"#))));
            };
            push(1, (1, 2), Call::Append(record(1)), Reply::At(0));
            // The second append is in progress during both snapshots, so each copy may have its record or
            // not.
            push(2, (9, 45), Call::Append(record(2)), Reply::At(10));
            push(3, (10, 20), Call::Snapshot { copy: 1 }, Reply::Made);
            push(4, (30, 40), Call::Snapshot { copy: 2 }, Reply::Made);
            push(5, (50, 51), Call::Content { copy: Some(1) }, content(copies[0]));
            push(6, (52, 53), Call::Content { copy: Some(2) }, content(copies[1]));
            push(7, (54, 55), Call::Content { copy: None }, content(&[1, 2]));
            lines.sort_by_key(|(at, _)| *at);
            check(&lines.into_iter().map(|(_, line)| line).collect::<Vec<_>>().join("\n")).unwrap()
        };
        assert!(judge([&[1], &[1, 2]]).is_good());
        let back = judge([&[1, 2], &[1]]);
        assert_eq!(back.findings.len(), 1, "{back:?}");
        assert!(back.findings[0].starts_with("order"), "{back:?}");
    }

    #[test]
    fn copies_of_an_empty_file_are_inconclusive() {
        let verdict = judge(&[(1, 30, 31, 0)], &[], &[1]);
        assert_eq!((verdict.validity, verdict.findings.len()), (Validity::Unknown, 0), "{verdict:?}");
    }
}
