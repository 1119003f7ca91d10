//! A model checker for the chunk protocol (docs/develop/protocol.md): grants, mutations, reads, fences, snapshots. It
//! visits all states breadth first, so the trace of a failure is a shortest one.
//!
//! `make model` runs all checks. To run one check: `cargo run --release --bin gfs-model -- CHECK`
//!
//! ```text
//! check [SCENARIO]         the correct protocol, in one scenario or in all (`list` names them)
//! bugs                     every seeded bug must be caught; prints the length of its shortest trace
//! bug NAME                 one seeded bug, with its shortest trace
//! variants                 changed rules that must be as safe as the protocol
//! fence                    the fence, in a small model of its own with a clock
//! delegations, claims      directory delegations, in a similar model
//! volumes                  the updates and the removal of a volume, likewise
//! locks                    a lock that passes to another host, in a similar model
//! reports                  reports that outlast an epoch, and are examined later, likewise
//! lookups                  lookups that rely on a recent confirmation of the leader, likewise
//! appends                  appends across the border of a chunk, beside records and extensions, likewise
//! prefetch                 a copy that begins before its grant, while clients write, likewise
//! read-only                a replica that stores versions only in memory, likewise
//! drafts                   a draft that is sent in parts, likewise
//! holes                    a write into a hole, which bypasses the log, likewise
//! blocks                   damaged and unreadable blocks, and their repair, likewise
//! code [GRANTS]            erasure coding, with late orders, lost disks and restored masters, likewise
//! walk SECONDS [SEED]      random walks with more versions, requests and faults
//! ```
//!
//! The exit code is 0 if every result is as expected. `STATES=n` limits a search (default: 150 million
//! states, about 6 GiB), and `QUIET=1` hides progress. On one core, `check` takes 15 minutes, `bugs` 2,
//! `variants` 10 and `fence` 1.
//!
//! What is modelled:
//! - The masters' log is one linearizable register of decisions: Raft is assumed to be correct. The leader
//!   may change at any time, and a new leader has no soft state.
//! - Each message may arrive late, several times, in any order, or never, even after a change of the leader.
//! - A restart empties a chunkserver's memory and keeps its disk. A power cut also takes what was not synced.
//! - There is no clock, only the step "the fence of this server has run out". The server then stops serving,
//!   and heartbeat answers that are still on their way have no effect.
//! - A read is one step, and is judged against everything that was acknowledged or read before it.
//! - A request may reach any active primary at any time, repeatedly, even after its acknowledgement.
//! - A chunk is a sequence of records. A write at an offset is a record too.
//! - A small file begins as a draft: its members have the content before the masters' log has the chunk.
//!
//! `docs/develop/protocol.md` says what is left out.

#![allow(
    clippy::print_stdout,
    clippy::cast_possible_truncation,
    clippy::wildcard_enum_match_arm,
    clippy::too_many_lines,
    reason = "the program prints its results, and its numbers have only a few bits"
)]

mod appends;
mod blocks;
mod chunk_content;
mod coding;
mod config;
mod delegations;
mod effect;
mod fence;
mod holes;
mod locks;
mod long_drafts;
mod lookups;
mod new_replicas;
mod prefetch;
mod read_only;
mod reports;
mod search;
mod small;
mod state;
mod step;
mod volumes;

use std::ops::BitAnd;
use std::time::Instant;

use config::{Config, DRAFT, MOVED_DISK, OLDER_TWO, SCENARIOS, SNAPSHOT_OLDER, bug, config, variant};
use search::{Outcome, explore, print_steps, walk};

fn check(c: &Config, limit: usize) -> bool {
    let started = Instant::now();
    let Outcome { states, depth, bad, exhausted, witnesses } =
        explore(c, limit, std::env::var("QUIET").is_ok());
    let how = if exhausted { "all" } else { "bounded" };
    match &bad {
        None => println!(
            "{:<16} ok   {how} {states} states, depth {depth}, {:.0?}; {witnesses}",
            c.name,
            started.elapsed()
        ),
        Some((what, lines)) => {
            println!("{:<16} BAD  {what} after {} steps", c.name, lines.len() - 1);
            print_steps(lines);
        }
    }
    bad.is_none()
}

/// The scenario that is searched first for each of these bugs. This only saves time: the others follow.
const LIKELY_SCENARIOS: &[(&str, u64)] = &[
    (
        "two-requests",
        bug::no_fence_wait | bug::version_reuse | bug::primary_survives_restart | bug::gap_applied,
    ),
    (
        "reboots",
        bug::no_reconcile
            | bug::server_fence_only
            | bug::validate_ignores_pending
            | bug::old_version_applied
            | bug::unfenced_primary_reads
            | bug::fence_before_prepare
            | bug::older_forgotten
            | bug::older_by_version,
    ),
    (
        "older-two",
        bug::adopt_twice
            | bug::ids_not_content
            | bug::no_term_wait
            | bug::clone_without_grant
            | bug::told_before_forgotten,
    ),
    ("snapshot", bug::snapshot_under_lease | bug::copy_without_bump),
    (
        "draft",
        bug::adopt_in_place
            | bug::draft_published_early
            | bug::draft_published_late
            | bug::open_draft_swept
            | bug::draft_unsynced
            | bug::draft_repeated,
    ),
    ("truncation", bug::cut_before_store | bug::cut_with_some_left_out | bug::cut_with_readers_kept),
    ("snapshot-older", bug::bump_keeps_readers | bug::former_member_keeps_readers),
    ("moved-disk", bug::moved_while_used),
    ("bulk-after-writes", bug::kept_after_writer),
];

/// Looks for a seeded bug in small scenarios: first among few states of each scenario, then among more.
fn hunt(&(name, flags, text): &(&str, u64, &str), limit: usize, show: bool) -> bool {
    let started = Instant::now();
    let power = Config { cuts: 1, ..config("power", 0b111, 3, 1) };
    let snapshot = Config { snapshot: true, join: false, ..config("snapshot", 0b011, 3, 1) };
    let truncation = Config { truncation: true, join: false, ..config("truncation", 0b011, 3, 1) };
    let seal = Config { seal: true, ..config("seal", 0b111, 2, 2) };
    let older = Config { max_version: 2, ..OLDER_TWO };
    let reboots = Config { name: "reboots", quiet: true, deaths: 1, ..older };
    let mut grounds = [
        config("joiner", 0b011, 3, 1),
        config("three-members", 0b111, 3, 1),
        config("two-requests", 0b111, 2, 2),
        seal,
        power,
        snapshot,
        truncation,
        reboots,
        older,
        DRAFT,
        SNAPSHOT_OLDER,
        MOVED_DISK,
        Config { bulk: true, prompt: true, ..config("bulk-after-writes", 0b011, 2, 1) },
    ];
    let likely = LIKELY_SCENARIOS.iter().find(|(_, bugs)| bugs & flags != 0).map(|(scenario, _)| *scenario);
    grounds.sort_by_key(|ground| Some(ground.name) != likely);
    for limit in [30_000, 1_000_000, 6_000_000, limit] {
        for ground in grounds {
            if let Some((what, lines)) = explore(&Config { flags, ..ground }, limit, true).bad {
                println!(
                    "{name:<26} caught in {} after {} steps, {:.1?}: {what}",
                    ground.name,
                    lines.len() - 1,
                    started.elapsed()
                );
                if show {
                    println!("  the bug: {text}");
                    print_steps(&lines);
                }
                return true;
            }
        }
    }
    println!("{name:<26} NOT CAUGHT in {:.0?}: {text}", started.elapsed());
    false
}

/// Checks the rules of a small model. Those in `safe` must be safe, and every other change of the rules must fail.
fn judge(
    rules: &[(&str, &str)],
    safe: &[&str],
    explore: impl Fn(&str) -> (usize, Option<Vec<String>>),
) -> bool {
    rules.iter().fold(true, |fine, &(name, text)| {
        let (states, counterexample) = explore(name);
        let is_safe = counterexample.is_none();
        println!("{name:<22} {} ({states} states): {text}", if is_safe { "safe" } else { "BROKEN" });
        print_steps(&counterexample.unwrap_or_default());
        fine && is_safe == safe.contains(&name)
    })
}

const RIGHT: (&str, &str) = ("right", "the rules as they should be");

/// A server need not check whether its fence has run out: this check is redundant.
fn fences() -> bool {
    let leaving = (fence::LEAVING, "the same with a server that is stopped, and tells the leader");
    let rules = [&[RIGHT, leaving], fence::BUGS].concat();
    judge(&rules, &["right", fence::LEAVING, "no_lapse_check"], fence::explore) && early_validation()
}
fn early_validation() -> bool {
    judge(&[&[RIGHT], new_replicas::BUGS].concat(), &["right"], new_replicas::explore)
}
fn directory_delegations() -> bool {
    judge(&[&[RIGHT], delegations::BUGS].concat(), &["right"], delegations::explore)
}

fn life_of_a_volume() -> bool {
    judge(&[&[RIGHT], volumes::BUGS].concat(), &["right"], volumes::explore)
}

fn host_locks() -> bool {
    judge(&[&[RIGHT], locks::BUGS].concat(), &["right"], locks::explore)
}

fn lookups_without_a_round() -> bool {
    judge(&[&[RIGHT], lookups::BUGS].concat(), &["right"], lookups::explore)
}

fn continued_reports() -> bool {
    judge(&[&[RIGHT], reports::BUGS].concat(), &["right"], reports::explore)
}

fn appends_at_a_border() -> bool {
    judge(&[&[RIGHT], appends::BUGS].concat(), &["right"], appends::explore)
}

fn copy_before_a_grant() -> bool {
    judge(&[&[RIGHT], prefetch::BUGS].concat(), &["right"], prefetch::explore)
}

fn read_only_disk() -> bool {
    judge(&[&[RIGHT], read_only::BUGS].concat(), &["right"], read_only::explore)
}

fn draft_in_parts() -> bool {
    judge(&[&[RIGHT], long_drafts::BUGS].concat(), &["right"], long_drafts::explore)
}

fn write_into_a_hole() -> bool {
    judge(&[&[RIGHT], holes::BUGS].concat(), &["right"], holes::explore)
}

fn damaged_blocks() -> bool {
    judge(&[&[RIGHT], blocks::BUGS].concat(), &["right"], blocks::explore)
}

/// With three grants, a coded chunk is written and coded again. They show each seeded bug.
fn erasure_coding(grants: u8) -> bool {
    let explore = |bug: &str| coding::explore(bug, if bug == RIGHT.0 { grants } else { 3 });
    judge(&[&[RIGHT], coding::BUGS].concat(), &["right"], explore)
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let word = |i: usize| arguments.get(i).map(String::as_str);
    let wanted = |name: &str| word(1).is_none_or(|w| w == name);
    let limit = std::env::var("STATES").ok().and_then(|n| n.parse().ok()).unwrap_or(150_000_000);
    let fine = match word(0) {
        Some("list") => {
            SCENARIOS.iter().for_each(|c| println!("{}", c.name));
            bug::ALL.iter().chain(variant::ALL).for_each(|(name, _, text)| println!("{name}: {text}"));
            true
        }
        Some("check") => {
            SCENARIOS.iter().filter(|c| wanted(c.name)).map(|c| check(c, limit)).fold(true, BitAnd::bitand)
        }
        Some("bugs") => bug::ALL.iter().map(|b| hunt(b, limit, false)).fold(true, BitAnd::bitand),
        Some("bug") => {
            bug::ALL.iter().filter(|b| wanted(b.0)).map(|b| hunt(b, limit, true)).fold(true, BitAnd::bitand)
        }
        Some("variants") => {
            variant::ALL.iter().filter(|v| wanted(v.0)).fold(true, |fine, (name, flags, text)| {
                println!("{name}: {text}");
                SCENARIOS[..3]
                    .iter()
                    .fold(fine, |fine, c| check(&Config { flags: *flags, ..*c }, limit) && fine)
            })
        }
        Some("fence") => fences(),
        Some("delegations" | "claims") => directory_delegations(),
        Some("volumes") => life_of_a_volume(),
        Some("locks") => host_locks(),
        Some("reports") => continued_reports(),
        Some("lookups") => lookups_without_a_round(),
        Some("appends") => appends_at_a_border(),
        Some("prefetch") => copy_before_a_grant(),
        Some("read-only") => read_only_disk(),
        Some("drafts") => draft_in_parts(),
        Some("holes") => write_into_a_hole(),
        Some("blocks") => damaged_blocks(),
        Some("code") => erasure_coding(word(1).and_then(|grants| grants.parse().ok()).unwrap_or(3)),
        Some("walk") => {
            let number = |i: usize| word(i).and_then(|w| w.parse().ok());
            walk(
                &Config { seal: true, deaths: 1, cuts: 1, ..config("walk", 0b111, 6, 3) },
                number(1).unwrap_or(60),
                number(2).unwrap_or(1),
            )
        }
        _ => {
            println!(
                "usage: gfs-model list | check [SCENARIO] | bugs | bug NAME | variants [NAME] | fence | delegations | volumes | locks | reports | lookups | appends | prefetch | read-only | drafts | holes | blocks | code [GRANTS] | walk SECONDS [SEED]"
            );
            false
        }
    };
    std::process::exit(i32::from(!fine));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seeded bugs that take more than two seconds to find; only `make model` looks for them.
    const SLOW: &[&str] = &[
        "current_by_version",
        "seal_told_early",
        "next_without_asking",
        "answer_without_quorum",
        "power_cut_ignored",
        "bump_before_map",
        "partial_forgotten",
    ];

    #[test]
    fn no_scenario_fails_within_100_000_states() {
        for scenario in SCENARIOS {
            assert!(check(scenario, 100_000), "{}", scenario.name);
        }
    }

    #[test]
    fn every_seeded_bug_is_caught() {
        for seeded in bug::ALL.iter().filter(|seeded| !SLOW.contains(&seeded.0)) {
            assert!(hunt(seeded, 1_000_000, false), "{}", seeded.0);
        }
    }

    /// The correct rules are not checked here, because they have 14 million states. `make model` checks them.
    #[test]
    fn every_seeded_bug_of_the_fence_is_caught() {
        for (name, text) in fence::BUGS.iter().filter(|bug| bug.0 != "no_lapse_check") {
            assert!(fence::explore(name).1.is_some(), "{text}");
        }
    }
    #[test]
    fn early_reads_are_safe_and_every_seeded_bug_is_caught() {
        assert!(early_validation());
    }
    #[test]
    fn claims_are_safe_and_every_seeded_bug_is_caught() {
        assert!(directory_delegations());
    }

    #[test]
    fn appends_are_safe_and_every_seeded_bug_is_caught() {
        assert!(appends_at_a_border());
    }

    #[test]
    fn prefetch_is_safe_and_every_seeded_bug_is_caught() {
        assert!(copy_before_a_grant());
    }

    #[test]
    fn read_only_disks_are_safe_and_every_seeded_bug_is_caught() {
        assert!(read_only_disk());
    }

    #[test]
    fn long_drafts_and_fills_are_safe_and_every_seeded_bug_is_caught() {
        assert!(draft_in_parts() && write_into_a_hole());
    }

    #[test]
    fn volumes_are_safe_and_every_seeded_bug_is_caught() {
        assert!(life_of_a_volume());
    }

    #[test]
    fn locks_are_safe_and_every_seeded_bug_is_caught() {
        assert!(host_locks());
    }

    /// The correct rules have 2 million states. `make model` checks them.
    #[test]
    fn every_seeded_bug_of_blocks_is_caught() {
        for (name, text) in blocks::BUGS {
            assert!(blocks::explore(name).1.is_some(), "{text}");
        }
    }

    /// `make model` checks the correct rules with more grants.
    #[test]
    fn every_seeded_bug_of_coding_is_caught() {
        assert!(erasure_coding(2));
    }

    #[test]
    fn reports_are_safe_and_every_seeded_bug_is_caught() {
        assert!(continued_reports());
    }

    #[test]
    fn lookups_are_safe_and_every_seeded_bug_is_caught() {
        assert!(lookups_without_a_round());
    }
}
