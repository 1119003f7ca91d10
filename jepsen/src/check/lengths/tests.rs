//! Histories that the checker must accept or refuse.

use gfs_proto::Error;
use serde_json::json;

use super::*;
use crate::history::verdict::Validity;

/// Parses a report of the masters: the length, then `@` if the masters are sure of it or `~` if not, then the
/// change counter.
fn reported(text: &str) -> Option<Reported> {
    let settled = text.contains('@');
    let (length, change) = text.split_once(['@', '~'])?;
    Some(Reported { id: 1, length: length.parse().ok(), settled, change: change.parse().ok()? })
}

/// Judges operations of one client, separated by `; `. Each is written as `CALL -> ANSWER`.
///
/// - `put`, `append` and `truncate` take a path and a length.
/// - `write` takes a path, an offset and a length. `close` does the same with a writer that is closed.
/// - `copy` takes two paths. `sync`, `remove`, `look`, `measure` and `sums` take one.
/// - `rest /d/f 100,100 5,5` adds the length of each replica: here 100 bytes in both replicas of the first
///   chunk, and 5 in those of the second.
/// - `clock` has no answer. It sets the clock of a master wrong.
///
/// An answer is `ok`, `slow` (success after a second), `no` (not found), `?` (unknown outcome), an offset, a
/// length, a report of the masters, or for `sums` the number of files and of bytes.
fn judge(script: &str) -> Verdict {
    let mut lines = Vec::new();
    let mut at = 0;
    for line in script.split("; ") {
        at += 2;
        if line == "clock" {
            let what = "wall clock of master-2 is -7 ms off";
            lines.push(json!({"event": "nemesis", "at_ns": at, "what": what}).to_string());
            continue;
        }
        let (asked, answer) = line.split_once(" -> ").unwrap();
        let words: Vec<&str> = asked.split(' ').collect();
        let number = |index: usize| words[index].parse().unwrap();
        let path = words[1].to_owned();
        let call = match words[0] {
            "put" => Call::Put { path, length: number(2) },
            "append" => Call::Append { path, length: number(2) },
            "write" => Call::Write { path, offset: number(2), length: number(3), closes: false },
            "close" => Call::Write { path, offset: number(2), length: number(3), closes: true },
            "truncate" => Call::Truncate { path, length: number(2) },
            "sync" => Call::Sync { path },
            "copy" => Call::Copy { source: path, target: words[2].into() },
            "remove" => Call::Remove { path },
            "look" => Call::Look { path },
            "measure" => Call::Measure { path },
            "rest" => Call::Rest { path },
            "sums" => Call::Sums { path },
            other => panic!("{other}"),
        };
        let numbers = |text: &str| text.split([',', ' ']).map(|word| word.parse().unwrap()).collect();
        let value = || match words[0] {
            "rest" => {
                let chunks = words[2..].iter().copied().map(numbers).collect();
                Reply::Rest { reported: reported(answer).unwrap(), chunk_bytes: 100, chunks }
            }
            "sums" => {
                let sums: Vec<u64> = numbers(answer);
                Reply::Sums { files: sums[0], bytes: sums[1] }
            }
            "append" => Reply::At(answer.parse().unwrap()),
            "measure" => Reply::Length(answer.parse().unwrap()),
            _ => reported(answer).map_or(Reply::Done, Reply::Reported),
        };
        let outcome = match answer {
            "?" => Outcome::Info { reason: "?".into() },
            "no" => Outcome::of_mutation(Err(Error::NotFound { what: "it".into() })),
            _ => Outcome::Ok { value: value() },
        };
        let process = at;
        lines.push(json!({"event": "call", "process": process, "at_ns": at, "call": call}).to_string());
        at += if answer == "slow" { 1_000_000_000 } else { 1 };
        let returned = json!({"event": "return", "process": process, "at_ns": at, "outcome": outcome});
        lines.push(returned.to_string());
    }
    check(&lines.join("\n")).unwrap()
}

#[test]
fn correct_histories_are_accepted() {
    for script in [
        "put /d/f 5 -> 5@1; append /d/f 3 -> 5; look /d/f -> 5~1; sync /d/f -> ok; look /d/f -> 8~2",
        "put /d/f 5 -> 5@1; write /d/f 0 5 -> ok; look /d/f -> 5~1; sync /d/f -> ok; look /d/f -> 5~2",
        "put /d/f 5 -> 5@1; write /d/f 9 1 -> ok; measure /d/f -> 10; truncate /d/f 3 -> 3@4; look /d/f -> 3@4",
        "write /d/g 0 1 -> ok; close /d/f 0 9 -> slow; look /d/f -> 0~1; sync /d/f -> ok; look /d/f -> 9~2",
        "write /d/g 0 1 -> ok; close /d/f 0 9 -> ?; look /d/f -> 4~1; measure /d/f -> 9; measure /d/f -> 0",
        "write /d/g 0 1 -> ok; put /d/f 5 -> 5@1; truncate /d/f 2 -> ?; look /d/f -> 5@1; look /d/f -> 2@2",
        "write /d/g 0 1 -> ok; put /d/f 5 -> 5@1; copy /d/f /d/c -> ok; sync /d/c -> ok; look /d/c -> x~1; look /d/c -> 5@2",
        "write /d/g 0 1 -> ok; put /d/f 5 -> 5@1; remove /d/f -> ok; look /d/f -> no; put /d/f 7 -> ?; look /d/f -> no",
    ] {
        let verdict = judge(&format!("{script}; sums /d -> 0 0"));
        let others: Vec<_> =
            verdict.findings.iter().filter(|violation| !violation.starts_with("lost: ")).collect();
        assert!(others.is_empty() && verdict.doubts.is_empty(), "{script} {verdict:?}");
    }
}

#[test]
fn final_lengths_must_match_the_chunks() {
    let begin = "put /d/f 100 -> 100@1; append /d/f 5 -> 100; put /d/e/g 0 -> 0@2; put /d/x 9 -> 9@1";
    let good = format!(
        "{begin}; remove /d/x -> ok; rest /d/f 100,100 5,5 -> 105@3; rest /d/e/g -> 0@2; sums /d/e -> 1 0; sums /d -> 2 105"
    );
    assert!(judge(&good).is_good(), "{:?}", judge(&good));
    for (kind, from, to) in [
        ("wrong", "105@3", "100@3"),
        ("wrong", "105@3", "105~3"),
        ("wrong", "105@3", "x~3"),
        ("wrong", "100,100 5,5 -> 105@3", "100,100 -> 100@3"),
        ("unnoticed", "105@3", "105@1"),
        ("back", "105@3", "105@0"),
        ("replicas", "5,5", "5,4"),
        ("sums", "2 105", "2 100"),
        ("sums", "1 0", "1 1"),
        ("lost", "rest /d/e/g -> 0@2; sums /d/e -> 1 0; sums /d -> 2 105", "sums /d -> 1 105"),
        ("undead", "remove /d/x -> ok; ", "remove /d/x -> ok; rest /d/x 9,9 -> 9@1; "),
    ] {
        assert!(good.contains(from), "{from}");
        let verdict = judge(&good.replace(from, to));
        let is_found = verdict.findings.iter().any(|violation| violation.starts_with(kind));
        assert!(is_found, "{kind}: {to}: {verdict:?}");
    }
    // The masters learn the last changes when the leases end. A wrong clock delays this, so the masters may
    // still report an old state.
    let late = good.replace("105@3", "105@1");
    assert!(
        !judge(&format!("clock; {late}")).findings.iter().any(|violation| violation.contains("unnoticed"))
    );
}

#[test]
fn wrong_answers_during_the_run_are_found() {
    for (kind, script) in [
        ("wrong", "put /d/f 5 -> 4@1"),
        ("wrong", "close /d/f 0 9 -> ok; look /d/f -> 0~1"),
        ("wrong", "close /d/f 0 9 -> ok; look /d/f -> x~1"),
        ("wrong", "write /d/f 0 9 -> ok; sync /d/f -> ok; look /d/f -> 8~1"),
        ("wrong", "close /d/f 0 9 -> slow; look /d/f -> 0@1"),
        ("wrong", "append /d/f 9 -> 0; measure /d/f -> 8"),
        ("wrong", "put /d/f 9 -> 9@1; close /d/f 9 5 -> ?; look /d/f -> 15@2"),
        ("wrong", "put /d/f 9 -> 9@1; truncate /d/f 5 -> slow; look /d/f -> 9~1"),
        ("wrong", "put /d/f 9 -> 9@1; copy /d/f /d/g -> ok; look /d/g -> 8@1"),
        ("wrong", "put /d/f 9 -> 9@1; copy /d/f /d/g -> ok; look /d/g -> 9~1; look /d/g -> 8~2"),
        ("unnoticed", "put /d/f 9 -> 9@1; write /d/f 0 9 -> ok; sync /d/f -> ok; look /d/f -> 9~1"),
        ("unnoticed", "put /d/f 9 -> 9@1; truncate /d/f 9 -> 9@1"),
        ("back", "put /d/f 9 -> 9@5; look /d/f -> 9@4"),
        ("equal", "write /d/f 0 9 -> ok; look /d/f -> 0~1; look /d/f -> 9~1"),
        ("refused", "put /d/f 9 -> no"),
        ("refused", "put /d/f 9 -> 9@1; look /d/f -> no"),
        ("refused", "put /d/f 9 -> 9@1; sync /d/f -> no"),
    ] {
        let verdict = judge(script);
        assert!(verdict.findings.iter().any(|violation| violation.starts_with(kind)), "{script} {verdict:?}");
    }
}

#[test]
fn a_history_without_final_lengths_is_inconclusive() {
    let begin = "put /d/f 5 -> 5@1; write /d/f 0 5 -> ok";
    for end in ["", "; rest /d/f 5,5 -> 5@2", "; rest /d/f -> ?; sums /d -> 1 5"] {
        let verdict = judge(&format!("{begin}{end}"));
        assert_eq!((verdict.validity, verdict.findings.len()), (Validity::Unknown, 0), "{verdict:?}");
    }
}

#[test]
fn only_an_unfinished_put_may_leave_an_extra_file() {
    for (name, is_good) in [(".gfs-put-0123456789abcdef", true), ("other", false)] {
        let verdict = judge(&format!("write /d/f 0 5 -> ok; rest /d/{name} 7,7 -> 7@4; sums /d -> 1 7"));
        assert_eq!(verdict.is_good(), is_good, "{verdict:?}");
    }
}
