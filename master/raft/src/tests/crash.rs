//! Checks that a process loses no acknowledged data if it dies at any step of a write.
//!
//! A test runs itself again as a child process, with `DIR` set. The child writes entries and prints each
//! acknowledgement, until a fail point aborts it. Then the parent opens the stores and compares them with the
//! output.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use gfs_proto::Environment;
use gfs_proto::work::Workers;
use gfs_state::{MemoryState, Overlay, Table, View};
use openraft::EntryPayload;
use openraft::storage::{
    RaftLogReader, RaftLogStorage, RaftLogStorageExt, RaftSnapshotBuilder, RaftStateMachine,
};
use openraft::type_config::TypeConfigExt;

use crate::start::BOOTSTRAP_TIMEOUT;
use crate::storage::log::LogStore;
use crate::storage::state_machine::{Notifiers, StateMachine};
use crate::storage::store::StateStore;
use crate::storage::types::{EncodedProposal, Entry, LogId, LogLeader, TypeConfig, Vote};
use crate::tests::group::bootstrap;
use crate::{Node, NodeConfig};

const DIR: &str = "GFS_RAFT_CRASH_DIR";
/// Number of the signal that `abort` raises.
const ABORTED: i32 = 6;
const WRITER: &str = "tests::crash::acknowledged_entries_survive_a_crash_at_any_step";
const INSTALLER: &str = "tests::crash::checkpoints_are_built_and_installed_atomically";
const FOUNDER: &str = "tests::crash::bootstrap_ends_at_once_when_the_disk_fails";
/// The child prints this if it has reached its fail point.
const FIRED: &str = "the fault has fired";

fn id(term: u64, index: u64) -> LogId {
    LogId::new(LogLeader::new(term), index)
}

fn entry(term: u64, index: u64) -> Entry {
    let content = format!("{term}/{index}").repeat(100);
    Entry { log_id: id(term, index), payload: EntryPayload::Normal(EncodedProposal(content.into())) }
}

fn open_log(dir: &Path) -> LogStore {
    LogStore::open(&dir.join("log"), "crash", &Workers::Threads).unwrap()
}

fn machine(dir: &Path, name: &str) -> StateMachine {
    StateMachine::new(
        Arc::new(StateStore::open(&dir.join(name), 1 << 20, &Workers::Threads).unwrap()),
        Notifiers::new(None),
        Workers::Threads,
    )
}

/// Appends, votes, truncates and purges in a loop; prints a line for each acknowledged step.
async fn write_for_ever(dir: &Path) {
    use std::io::Write;
    let mut log = open_log(dir);
    let mut out = std::io::stdout();
    // End the line that the test runner has begun.
    writeln!(out).unwrap();
    let mut next = 0;
    for term in 1..u64::MAX {
        log.save_vote(&Vote::new_committed(term, 1)).await.unwrap();
        writeln!(out, "vote {term}").unwrap();
        for _ in 0..3 {
            log.blocking_append([entry(term, next), entry(term, next + 1)]).await.unwrap();
            next += 2;
            writeln!(out, "entries {next}").unwrap();
        }
        // Remove the last entry, as if the next leader replaced it. Print the lower number of entries first,
        // because the process may die during the truncation.
        next -= 1;
        writeln!(out, "entries {next}").unwrap();
        log.truncate_after(Some(id(term, next - 1))).await.unwrap();
        if term % 4 == 0 {
            log.purge(id(term, next - 1)).await.unwrap();
        }
    }
}

/// Runs a child with this fail point, and waits until it ends.
fn run_child_with(test: &str, dir: &Path, fail_point: String) -> Output {
    Command::new(std::env::current_exe().unwrap())
        .args([test, "--exact", "--nocapture", "--test-threads=1"])
        .env(DIR, dir)
        .env(super::fault::VARIABLE, fail_point)
        .output()
        .unwrap()
}

/// Runs a child until it dies at its fail point; returns its output.
fn run_child(test: &str, dir: &Path, point: &str, count: u64) -> Vec<String> {
    let output = run_child_with(test, dir, format!("{point} {count}"));
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.signal(), Some(ABORTED), "the child should die at {point}: {error}");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

async fn check_log(dir: &Path, said: &[String]) {
    let mut log = open_log(dir);
    let mut reader = log.get_log_reader().await;
    let (mut vote, mut promised) = (0, 0);
    for line in said {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["vote", term] => vote = term.parse().unwrap(),
            ["entries", count] => promised = count.parse().unwrap(),
            _ => {}
        }
    }
    let found = reader.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id.term);
    assert!(found >= vote, "the vote of term {vote} is lost, found {found}");
    let state = log.get_log_state().await.unwrap();
    let has = state.last_log_id.map_or(0, |id| id.index + 1);
    assert!(has >= promised, "{promised} entries were acknowledged, {has} are there");
    let first = state.last_purged_log_id.map_or(0, |id| id.index + 1);
    let entries = reader.try_get_log_entries(first..has).await.unwrap();
    assert_eq!(entries.len() as u64, has - first, "entries are missing");
    for found in entries {
        assert_eq!(found, entry(found.log_id.leader_id.term, found.log_id.index));
    }
    // Check that the log still accepts new entries.
    log.blocking_append([entry(1_000, has)]).await.unwrap();
}

#[test]
fn acknowledged_entries_survive_a_crash_at_any_step() {
    if let Ok(dir) = std::env::var(DIR) {
        return TypeConfig::run(async move { write_for_ever(Path::new(&dir)).await });
    }
    for point in ["raft::log::before_write", "raft::log::before_sync", "raft::log::before_callback"] {
        for count in [1, 2, 5, 14, 23] {
            let dir = tempfile::tempdir().unwrap();
            let said = run_child(WRITER, dir.path(), point, count);
            assert!(count < 3 || said.iter().any(|line| line.starts_with("entries")), "{said:?}");
            TypeConfig::run(async { check_log(dir.path(), &said).await });
        }
    }
}

/// Counts syncs, because killing a process can't show a missing sync: the page cache survives a kill, but not
/// a power cut.
#[test]
fn appends_and_votes_are_synced_before_the_answer() {
    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = open_log(dir.path());
        for index in 0..3 {
            let before = log.syncs();
            log.blocking_append([entry(1, index)]).await.unwrap();
            assert!(log.syncs() > before, "entry {index} was acknowledged without a sync");
            let before = log.syncs();
            log.save_vote(&Vote::new_committed(index + 1, 1)).await.unwrap();
            assert!(log.syncs() > before, "vote {index} was acknowledged without a sync");
        }
    });
}

fn blank(index: u64) -> Entry {
    Entry { log_id: id(1, index), payload: EntryPayload::Blank }
}

async fn apply(machine: &mut StateMachine, indexes: std::ops::Range<u64>) {
    let items = indexes.map(|index| Ok((blank(index), None)));
    machine.apply(futures::stream::iter(items)).await.unwrap();
}

/// Applies `count` more blank entries to the state in `dir`, with a term that is higher by `terms_later`.
/// Returns the last index.
pub(super) async fn apply_beyond(dir: &Path, count: u64, terms_later: u64) -> u64 {
    let store = StateStore::open(dir, 1 << 20, &Workers::Threads).unwrap();
    let last = store.last_applied().0.unwrap();
    let term = last.leader_id.term + terms_later;
    let items: Vec<_> = (last.index + 1..=last.index + count)
        .map(|index| Ok((Entry { log_id: id(term, index), payload: EntryPayload::Blank }, None)))
        .collect();
    StateMachine::new(Arc::new(store), Notifiers::new(None), Workers::Threads)
        .apply(futures::stream::iter(items))
        .await
        .unwrap();
    last.index + count
}

fn install_checkpoint(dir: String) {
    TypeConfig::run(async move {
        let dir = Path::new(&dir);
        let mut leader = machine(dir, "leader");
        apply(&mut leader, 0..20).await;
        let snapshot = leader.get_snapshot_builder().await.build_snapshot().await.unwrap();
        let mut follower = machine(dir, "follower");
        apply(&mut follower, 0..5).await;
        follower.get_snapshot_builder().await.build_snapshot().await.unwrap();
        follower.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    });
}

#[test]
fn checkpoints_are_built_and_installed_atomically() {
    if let Ok(dir) = std::env::var(DIR) {
        return install_checkpoint(dir);
    }
    for (point, count, wanted) in [
        ("raft::checkpoint::before_rename", 2, (Some(4), None)),
        ("raft::install::before_pointer", 1, (Some(4), Some(4))),
        ("raft::install::after_pointer", 1, (Some(19), Some(4))),
    ] {
        let dir = tempfile::tempdir().unwrap();
        run_child(INSTALLER, dir.path(), point, count);
        TypeConfig::run(async {
            let mut follower = machine(dir.path(), "follower");
            let (applied, _) = follower.applied_state().await.unwrap();
            let snapshot = follower.get_current_snapshot().await.unwrap();
            let found = (
                applied.map(|id| id.index),
                snapshot.and_then(|found| found.meta.last_log_id.map(|id| id.index)),
            );
            assert_eq!(found, wanted, "{point}");
            // Check that the follower can continue, and that unfinished directories are deleted.
            apply(&mut follower, wanted.0.unwrap() + 1..30).await;
            let names = std::fs::read_dir(dir.path().join("follower")).unwrap();
            let left = names.filter(|name| {
                let name = name.as_ref().unwrap().file_name().into_string().unwrap();
                name.starts_with("building") || name.starts_with("receive")
            });
            assert_eq!(left.count(), 0);
        });
    }
}

#[test]
fn checkpoint_contains_every_table() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str| StateStore::open(&dir.path().join(name), 1 << 20, &Workers::Threads).unwrap();
    let (leader, follower) = (open("leader"), open("follower"));
    let memory = MemoryState::default();
    let mut overlay = Overlay::new(&memory);
    for table in Table::ALL {
        overlay.put(table, vec![7], table.name().into());
    }
    leader.write(&overlay.into_writes(), id(1, 1), None).unwrap();
    let checkpoint = leader.build_checkpoint().unwrap();
    follower.install(checkpoint.meta(), &checkpoint).unwrap();
    for table in Table::ALL {
        let found = follower.view().get(table, &[7]);
        assert_eq!(found.as_deref(), Some(table.name().as_bytes()), "{table:?}");
    }
}

/// Builds several checkpoints, and applies one entry before each. Returns the number of SST files in the last
/// checkpoint.
fn sst_files_of_last(workers: &Workers, checkpoints: u64) -> usize {
    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let store = Arc::new(StateStore::open(dir.path(), 1 << 20, workers).unwrap());
        let mut machine = StateMachine::new(store.clone(), Notifiers::new(None), workers.clone());
        for index in 0..checkpoints {
            apply(&mut machine, index..index + 1).await;
            store.build_checkpoint().unwrap();
        }
        let checkpoint = store.checkpoint().unwrap();
        checkpoint.files().iter().filter(|file| file.name.ends_with(".sst")).count()
    })
}

#[test]
fn simulated_checkpoints_have_deterministic_files() {
    let inline = Workers::Inline(Arc::new(|| std::time::Duration::ZERO));
    assert_eq!(sst_files_of_last(&inline, 3), 1, "compacted at each checkpoint");
    // Background threads compact only if there are more than three files.
    assert_eq!(sst_files_of_last(&Workers::Threads, 3), 3);
}

#[test]
fn committed_index_never_exceeds_the_log() {
    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = open_log(dir.path());
        log.blocking_append([entry(1, 0)]).await.unwrap();
        // The other masters have committed ten entries before this master has stored the second one.
        log.save_committed(Some(id(1, 9))).await.unwrap();
        log.blocking_append([entry(1, 1)]).await.unwrap();
        drop(log);
        let mut log = open_log(dir.path());
        assert_eq!(log.read_committed().await.unwrap(), Some(id(1, 1)));
    });
}

#[test]
fn log_tail_of_an_older_term_is_not_committed() {
    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = open_log(dir.path());
        log.blocking_append((0..10).map(|index| entry(1, index))).await.unwrap();
        log.save_committed(Some(id(2, 8))).await.unwrap();
        log.blocking_append([entry(1, 10)]).await.unwrap();
        drop(log);
        let mut log = open_log(dir.path());
        assert_eq!(log.read_committed().await.unwrap(), None);
    });
}

#[test]
fn purges_of_the_log_are_synced() {
    let dir = tempfile::tempdir().unwrap();
    TypeConfig::run(async {
        let mut log = open_log(dir.path());
        log.blocking_append((0..10).map(|index| entry(1, index))).await.unwrap();
        let before = log.syncs();
        log.purge(id(1, 5)).await.unwrap();
        for _ in 0..1000 {
            if log.syncs() > before {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        panic!("the purge was not synced, but its files are deleted at once");
    });
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::print_stdout, reason = "the parent process reads it")]
async fn bootstrap_on_a_failing_disk(dir: String) {
    let (start_mode, environment) = (bootstrap(), Environment::real());
    let starting = Node::start(NodeConfig::new(dir, "127.0.0.1:1"), &start_mode, &environment);
    let ended = tokio::time::timeout(BOOTSTRAP_TIMEOUT / 2, starting).await;
    let started = ended.expect("the start ends before its timeout");
    let writes_left = super::fault::passes_left();
    if writes_left == 0 {
        println!("{FIRED}");
        let Err(error) = started else { panic!("the master has started although a write has failed") };
        assert!(error.to_string().contains("injected failure"), "{error}");
    } else {
        assert_eq!(started.err(), None, "no write has failed");
        assert_eq!(writes_left, 1, "the master has started with too few writes");
    }
}

#[test]
fn bootstrap_ends_at_once_when_the_disk_fails() {
    if let Ok(dir) = std::env::var(DIR) {
        return bootstrap_on_a_failing_disk(dir);
    }
    // The first three writes are the membership, a vote and the leader's first entry. The fourth is the
    // `Bootstrap` command.
    for count in 1..=4 {
        let dir = tempfile::tempdir().unwrap();
        let output = run_child_with(FOUNDER, dir.path(), format!("raft::log::before_sync {count} fails"));
        assert!(output.status.success(), "write {count}: {}", String::from_utf8_lossy(&output.stderr));
        // Under load the log may write two of its records together, and then there is no fourth write.
        let has_fired = String::from_utf8_lossy(&output.stdout).contains(FIRED);
        assert!(has_fired || count == 4, "write {count} was never made");
    }
}
