//! Judges the trace of the chunkservers (`gfs::lease`): one primary at a time, and one order of mutations on
//! all members.
//!
//! The checks for each chunk:
//!
//! - A version has one primary.
//! - After a member has stored a version, it applies no mutation of an older one.
//! - Each member applies the serials of a version without gaps.
//! - A mutation is acknowledged only after every member of its version has applied it.
//! - Primaries don't overlap: every mutation that was acknowledged under an older version had reached a
//!   member before the primary of a newer version began.
//!
//! Times are from the kernel's monotonic clock, which all processes of the machine share.

use std::collections::BTreeMap;

use crate::history::verdict::Verdict;

/// The log target of the trace.
const TARGET: &str = " gfs::lease: ";
/// Maximum number of violations of each kind: one broken promise can cause many violations.
const REPORTED_MAX: usize = 5;

/// A line of the trace.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    what: What,
    handle: u64,
    version: u64,
    at_ns: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum What {
    /// A version was stored, with this many members.
    Stored(usize),
    Primary,
    Applied(u64),
    /// The server has this mutation already.
    Repeated(u64),
    Acknowledged(u64),
}

/// Parses a line of a log; `None` if the line isn't part of the trace, or is incomplete because the server
/// was killed.
fn parse(line: &str) -> Option<Line> {
    let (_, rest) = line.split_once(TARGET)?;
    let mut words = rest.split_whitespace();
    let kind = words.next()?;
    let fields: BTreeMap<&str, &str> = words.filter_map(|word| word.split_once('=')).collect();
    let number = |name: &str| fields.get(name)?.parse::<u64>().ok();
    let what = match kind {
        "stored" => What::Stored(fields.get("members")?.trim_matches('"').split(',').count()),
        "primary" => What::Primary,
        "applied" => What::Applied(number("serial")?),
        "repeated" => What::Repeated(number("serial")?),
        "acknowledged" => What::Acknowledged(number("serial")?),
        _ => return None,
    };
    Some(Line { what, handle: number("handle")?, version: number("version")?, at_ns: number("at_ns")? })
}

/// A version of a chunk.
#[derive(Default)]
struct Version {
    members: usize,
    /// The primaries of this version, and when each began. A restarted server counts as another primary.
    primaries: BTreeMap<Life, u64>,
    /// For each serial, the time at which each server first applied the mutation.
    applied: BTreeMap<u64, BTreeMap<usize, u64>>,
    /// For each serial, the time of the acknowledgement.
    acknowledged: BTreeMap<u64, u64>,
}

/// One run of a server: the index of the server's log, and how often the server had started.
type Life = (usize, usize);
type Chunks = BTreeMap<u64, BTreeMap<u64, Version>>;

/// Limits violations by kind, so that one kind doesn't hide the others.
struct Violations<'a> {
    verdict: &'a mut Verdict,
    counts: BTreeMap<&'static str, usize>,
}

impl Violations<'_> {
    fn add(&mut self, kind: &'static str, what: impl FnOnce() -> String) {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        if *count <= REPORTED_MAX {
            self.verdict.violation(format!("{kind}: {}", what()));
        }
    }
}

/// Judges the logs of all chunkservers, each given with the server's name. If clients `wrote`, the logs must
/// contain acknowledged mutations.
pub fn check<'a>(logs: impl IntoIterator<Item = (&'a str, &'a str)>, wrote: bool, verdict: &mut Verdict) {
    let mut chunks = Chunks::new();
    let mut violations = Violations { verdict, counts: BTreeMap::new() };
    let mut names = Vec::new();
    for (name, text) in logs {
        read_log(names.len(), name, text, &mut chunks, &mut violations);
        names.push(name);
    }
    let mut reigns = 0;
    let mut acknowledged = 0;
    let mut unknown = 0;
    for (handle, versions) in &chunks {
        for (number, version) in versions {
            reigns += version.primaries.len();
            acknowledged += version.acknowledged.len();
            if version.primaries.len() > 1 {
                let who: Vec<&str> =
                    version.primaries.keys().filter_map(|(log, _)| names.get(*log).copied()).collect();
                violations.add("two primaries", || {
                    format!("version {number} of chunk {handle} has the primaries {who:?}")
                });
            }
            unknown += usize::from(version.members == 0 && !version.acknowledged.is_empty());
            check_members(*handle, *number, version, &mut violations);
        }
        check_reigns(*handle, versions, &mut violations);
    }
    let count = chunks.len();
    let note = format!("leases: {reigns} primaries of {count} chunks, {acknowledged} mutations acknowledged");
    violations.verdict.note(note);
    if wrote && acknowledged == 0 {
        violations
            .verdict
            .doubt("leases: clients' writes were acknowledged, but the chunkservers' logs mention none");
    }
    // Every member logs the list of members, and a kill destroys this line in at most one server's log. So
    // the members are normally known.
    if unknown > 0 {
        violations.verdict.doubt(format!("leases: the members of {unknown} versions are unknown"));
    }
}

/// The state of a chunk on one server.
#[derive(Default)]
struct Here {
    /// The newest version that the server has stored.
    newest: u64,
    /// The last serial applied at the newest version.
    last: Option<u64>,
    /// Whether the server has restarted since it stored the newest version.
    restarted: bool,
}

/// Reads the log of one server, which is ordered by time.
fn read_log(log: usize, name: &str, text: &str, chunks: &mut Chunks, violations: &mut Violations<'_>) {
    let mut here: BTreeMap<u64, Here> = BTreeMap::new();
    let mut starts = 0;
    let mut read = 0;
    let mut ours = 0;
    for line in text.lines() {
        if line.contains("chunkserver started") {
            // A restart loses mutations that were applied but not durable, so the next serial is unknown.
            for chunk in here.values_mut() {
                (chunk.last, chunk.restarted) = (None, true);
            }
            starts += 1;
        }
        ours += usize::from(line.contains(TARGET));
        let Some(line) = parse(line) else { continue };
        read += 1;
        let Line { what, handle, version, at_ns } = line;
        let Here { newest, last, restarted } = here.entry(handle).or_default();
        // The server has stored this version, but the log line about it was lost when the server was killed.
        if starts > 1 && version > *newest && !matches!(what, What::Stored(_)) {
            (*newest, *last, *restarted) = (version, None, true);
        }
        let known = chunks.entry(handle).or_default().entry(version).or_default();
        match what {
            What::Stored(members) => {
                if version < *newest {
                    violations.add("back", || {
                        format!("{name} stored version {version} of chunk {handle} after version {newest}")
                    });
                }
                if version > *newest {
                    (*newest, *last, *restarted) = (version, None, false);
                }
                known.members = known.members.max(members);
            }
            What::Primary => {
                if version < *newest {
                    violations.add("back", || {
                        format!("{name} became primary of version {version} of chunk {handle} after storing version {newest}")
                    });
                }
                known.primaries.entry((log, starts)).or_insert(at_ns);
            }
            What::Applied(serial) => {
                if version < *newest {
                    violations.add("back", || {
                        format!("{name} applied serial {serial} of version {version} to chunk {handle} after storing version {newest}")
                    });
                    continue;
                }
                if Some(serial) != last.unwrap_or(0).checked_add(1) && !(*restarted && last.is_none()) {
                    violations.add("gap", || {
                        format!(
                            "{name} applied serial {serial} of version {version} to chunk {handle} after serial {last:?}"
                        )
                    });
                }
                *last = Some(serial);
                known.applied.entry(serial).or_default().entry(log).or_insert(at_ns);
            }
            // A server that is killed between a mutation and its line has the mutation after its restart.
            What::Repeated(serial) if *restarted => {
                known.applied.entry(serial).or_default().entry(log).or_insert(at_ns);
            }
            What::Repeated(_) => {}
            What::Acknowledged(serial) => {
                known.acknowledged.entry(serial).or_insert(at_ns);
            }
        }
    }
    if ours > 0 && read == 0 {
        violations.verdict.doubt(format!("leases: none of the {ours} trace lines of {name} can be parsed"));
    }
}

/// Checks that every member had applied a mutation before it was acknowledged.
fn check_members(handle: u64, number: u64, version: &Version, violations: &mut Violations<'_>) {
    for (serial, at) in &version.acknowledged {
        let applied = version.applied.get(serial).into_iter().flat_map(BTreeMap::values);
        let before = applied.filter(|applied| *applied <= at).count();
        if before < version.members {
            let members = version.members;
            violations.add("too few", || {
                format!("serial {serial} of version {number} of chunk {handle} was acknowledged after {before} of {members} members had applied it")
            });
        }
    }
}

/// Checks that the primary of an older version had stopped before the primary of a newer version began.
///
/// Some server is a member of both versions. It applied every mutation that was acknowledged under the older
/// version, and only then stored the newer version. So each of these mutations had been applied by at least
/// one server before the newer primary began.
fn check_reigns(handle: u64, versions: &BTreeMap<u64, Version>, violations: &mut Violations<'_>) {
    // Goes from the newest version to the oldest, and remembers the earliest start of a newer primary.
    let mut newer: Option<(u64, u64)> = None;
    for (number, version) in versions.iter().rev() {
        if let Some((began, later)) = newer {
            let first_of =
                |serial: &u64| version.applied.get(serial).and_then(|applied| applied.values().min());
            let last = version.acknowledged.keys().filter_map(first_of).max();
            if let Some(last) = last.filter(|last| **last > began) {
                violations.add("two primaries", || {
                    format!("chunk {handle}: version {number} was still written at {last} ns, but the primary of version {later} had begun at {began} ns")
                });
            }
        }
        if let Some(began) = version.primaries.values().min()
            && newer.is_none_or(|(other, _)| *began < other)
        {
            newer = Some((*began, *number));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges one log per server, with lines of `kind version [serial] at`, or `started`. All servers are
    /// members of every version.
    fn judge(logs: &[&str]) -> Verdict {
        let line = |line: &str| {
            if line == "started" {
                return "2026-11-22T10:00:00Z INFO gfs_chunkserver: chunkserver started".to_owned();
            }
            let words: Vec<&str> = line.split_whitespace().collect();
            let version = words[1];
            let at = words[words.len() - 1];
            let more = match words[0] {
                "stored" => format!(
                    "members=\"{}\" ",
                    (1..=logs.len()).map(|id| id.to_string()).collect::<Vec<_>>().join(",")
                ),
                "primary" => String::new(),
                _ => format!("serial={} ", words[2]),
            };
            format!(
                "2026-11-22T10:00:00Z TRACE gfs::lease: {} handle=7 version={version} {more}at_ns={at}",
                words[0]
            )
        };
        let texts: Vec<String> = logs
            .iter()
            .map(|log| {
                log.split(", ").map(line).collect::<Vec<_>>().join("\n")
                    + "\n2026 TRACE gfs::lease: applied handle=7 ver"
            })
            .collect();
        let mut verdict = Verdict::new();
        check(texts.iter().map(|text| ("s", text.as_str())), false, &mut verdict);
        verdict
    }
    fn first(verdict: &Verdict) -> &str {
        verdict.findings.first().map_or("", |violation| violation.split(':').next().unwrap())
    }

    #[test]
    fn sequential_primaries_are_accepted() {
        let verdict = judge(&[
            "stored 1 1, primary 1 2, applied 1 1 3, acknowledged 1 1 6, applied 1 2 7, stored 2 20, applied 2 1 24",
            "stored 1 1, applied 1 1 5, stored 2 20, primary 2 22, applied 2 1 23, acknowledged 2 1 25",
        ]);
        assert!(verdict.is_good(), "{verdict:?}");
        // A mutation may be acknowledged after a newer primary began, if all members had applied it before.
        let verdict = judge(&[
            "stored 1 1, primary 1 2, applied 1 1 3, acknowledged 1 1 60",
            "stored 1 1, applied 1 1 5, stored 2 20, primary 2 22",
        ]);
        assert!(verdict.is_good(), "{verdict:?}");
        // After a restart the next serial is unknown, even if the log line about the stored version was lost.
        let verdict = judge(&[
            "started, stored 1 1, primary 1 2, applied 1 1 3, applied 1 2 4, started, stored 2 20, applied 2 1 24",
            "started, stored 1 1, applied 1 1 5, started, applied 1 5 6, started, applied 2 3 25, applied 2 4 26",
        ]);
        assert!(verdict.is_good(), "{verdict:?}");
    }

    #[test]
    fn mutation_whose_line_a_kill_has_lost_counts_if_the_server_has_it() {
        let primary = "started, stored 1 1, primary 1 2, applied 1 1 3, acknowledged 1 1 9";
        assert!(judge(&[primary, "started, stored 1 1, started, repeated 1 1 8"]).is_good());
        assert_eq!(first(&judge(&[primary, "started, stored 1 1, started"])), "too few");
        assert_eq!(first(&judge(&[primary, "started, stored 1 1, repeated 1 1 8"])), "too few");
    }

    #[test]
    fn unreadable_or_missing_traces_are_inconclusive() {
        let mut verdict = Verdict::new();
        check([("s", "2026 TRACE gfs::lease: took part chunk=7 at_ns=1")], false, &mut verdict);
        assert_eq!((verdict.is_good(), verdict.findings.len()), (false, 0), "{verdict:?}");
        // A log without traces is inconclusive if clients wrote.
        for (wrote, good) in [(false, true), (true, false)] {
            let mut verdict = Verdict::new();
            check([("s", "2026 INFO gfs_chunkserver: chunkserver started")], wrote, &mut verdict);
            assert_eq!(verdict.is_good(), good, "{verdict:?}");
        }
        // The number of members is unknown, so an early acknowledgement can't be detected.
        let verdict = judge(&["primary 1 2, applied 1 1 3, acknowledged 1 1 4"]);
        assert_eq!((verdict.is_good(), verdict.findings.len()), (false, 0), "{verdict:?}");
    }

    #[test]
    fn the_highest_serial_is_judged_without_overflow() {
        let last = u64::MAX;
        let log = format!("stored 1 1, primary 1 2, applied 1 {last} 3, applied 1 1 4");
        assert_eq!(first(&judge(&[&log])), "gap");
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        for (kind, logs) in [
            ("two primaries", &["stored 1 1, primary 1 2", "stored 1 1, primary 1 3"][..]),
            (
                "two primaries",
                &[
                    "stored 1 1, primary 1 2, applied 1 1 30, acknowledged 1 1 32",
                    "stored 1 1, applied 1 1 31, stored 2 40, primary 2 20",
                ],
            ),
            ("back", &["stored 2 1, applied 1 1 2"]),
            ("back", &["stored 2 1, stored 1 2"]),
            ("back", &["stored 2 1, primary 1 2"]),
            ("gap", &["stored 1 1, applied 1 1 2, applied 1 3 3"]),
            ("gap", &["stored 1 1, applied 1 2 2"]),
            ("gap", &["stored 1 1, applied 1 1 2, applied 1 1 3"]),
            // The first start is not a restart.
            ("gap", &["started, stored 1 1, applied 1 2 2"]),
            ("gap", &["started, started, stored 1 1, applied 1 2 2"]),
            ("two primaries", &["started, stored 1 1, primary 1 2, started, primary 1 9"]),
            // A member that applies a mutation twice counts only once.
            (
                "too few",
                &[
                    "started, stored 1 1, primary 1 2, applied 1 1 3, acknowledged 1 1 9",
                    "started, stored 1 1, applied 1 1 4, started, applied 1 1 5",
                    "started, stored 1 1",
                ],
            ),
            ("too few", &["stored 1 1, primary 1 2, applied 1 1 3, acknowledged 1 1 4", "stored 1 1"]),
            (
                "too few",
                &["stored 1 1, primary 1 2, applied 1 1 3, acknowledged 1 1 4", "stored 1 1, applied 1 1 5"],
            ),
        ] {
            assert_eq!(first(&judge(logs)), kind, "{logs:?}");
        }
    }
}
