//! Measures how long each command of a snapshot blocks the log, for a tree with a million files on the real
//! database.
//!
//! Run `cargo test --release -p gfs-raft --lib a_million_files -- --ignored --nocapture`. `GFS_FILES` sets the number
//! of files.

#![allow(clippy::print_stdout, reason = "the measurement prints its results")]

use std::time::{Duration, Instant};

use gfs_proto::id::{
    ChunkHandle, ChunkVersion, ClientId, ClusterId, EntryId, LogIndex, MasterId, RequestId, ServerId, Uuid,
};
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;
use gfs_proto::time::UnixMs;
use gfs_proto::work::Workers;
use gfs_state::lookup::read;
use gfs_state::namespace::large_snapshot::BUILD_ROWS_MAX;
use gfs_state::{self as state, Applied, Command, Overlay, Proposal, Rejected};

use crate::storage::store::{DirectView, StateStore};
use crate::storage::types::{LogId, LogLeader};

/// The maximum time for which a command may block the log.
const APPLY_MAX: Duration = Duration::from_millis(50);
/// Number of files in each directory.
const DIRECTORY_FILES: u64 = 1000;
/// Number of commands that are applied together while the tree is created.
const BATCH: usize = 256;

struct Bench {
    store: StateStore,
    index: u64,
    /// Wall time of the longest command. On a busy machine, that includes the time of other processes.
    clocked: Duration,
}

impl Bench {
    /// Applies a command. Returns the answer, and the CPU time that the command took.
    fn apply(&mut self, command: Command) -> (Result<Applied, Rejected>, Duration) {
        let (begun, clock) = (cpu_time(), Instant::now());
        let reply = self.apply_all(vec![command]).pop().unwrap();
        self.clocked = self.clocked.max(clock.elapsed());
        (reply, cpu_time().saturating_sub(begun))
    }
    /// Applies commands together, as the state machine does: with one overlay and one write.
    fn apply_all(&mut self, commands: Vec<Command>) -> Vec<Result<Applied, Rejected>> {
        let live = self.store.live_database();
        let base = DirectView { live: &live, poison: &self.store.poison };
        let mut overlay = Overlay::new(&base);
        let mut replies = Vec::new();
        for command in commands {
            self.index += 1;
            let proposal = Proposal::internal(UnixMs::from_raw(1000), command);
            let outcome = state::apply(&overlay, LogIndex::from_raw(self.index), &proposal);
            overlay.merge_writes(outcome.writes);
            replies.push(outcome.reply);
        }
        let last = LogId::new(LogLeader::new(1), self.index);
        self.store.write(&overlay.into_writes(), last, None).unwrap();
        replies
    }
}

fn path(text: &str) -> FilePath {
    FilePath::parse(text).unwrap()
}

/// The commands that add a chunk to a new file, and then give the chunk a grant that allows no mutations.
fn chunk_of(file: EntryId, handle: u64) -> Vec<Command> {
    let (handle, members) = (ChunkHandle::from_raw(handle), vec![ServerId::from_raw(1)]);
    let (primary, version) = (members[0], ChunkVersion::from_raw(1));
    let confirm = |version| Command::ConfirmGrant { handle, version, lease_expires_at: UnixMs::from_raw(1) };
    vec![
        Command::AddChunk { file, expected_count: 0, members: members.clone(), primary },
        confirm(version),
        Command::PrepareGrant {
            handle,
            expected_version: version,
            members: members.clone(),
            base: members,
            primary,
            writer: false,
            fresh: false,
        },
        confirm(ChunkVersion::from_raw(2)),
    ]
}

fn make_tree(bench: &mut Bench, files: u64) {
    let (mut handle, mut commands) = (0, Vec::new());
    for number in 0..files {
        if number % DIRECTORY_FILES == 0 {
            let at = path(&format!("/tree/d{}", number / DIRECTORY_FILES));
            bench.apply(Command::Mkdir { path: at, parents: true }).0.unwrap();
        }
        let at = path(&format!("/tree/d{}/file-{number}", number / DIRECTORY_FILES));
        commands.push(Command::Create { path: at, replication: 0 });
        if commands.len() == BATCH || number + 1 == files {
            let made = bench.apply_all(std::mem::take(&mut commands));
            let mut chunks = Vec::new();
            for reply in made {
                let Ok(Applied::Entry { entry }) = reply else { panic!("{reply:?}") };
                handle += 1;
                chunks.extend(chunk_of(entry.id, handle));
            }
            assert!(bench.apply_all(chunks).iter().all(Result::is_ok));
        }
    }
}

/// CPU time of this thread. Wall time would include other processes.
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanos = stat.split_whitespace().next().and_then(|nanos| nanos.parse().ok());
    Duration::from_nanos(nanos.unwrap_or_default())
}

/// Peak memory of this process, in KiB.
fn memory_peak_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap_or_default();
    line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).unwrap_or_default()
}

#[test]
#[ignore = "takes minutes; make acceptance runs it"]
fn snapshot_of_a_million_files_does_not_block_log() {
    let files = std::env::var("GFS_FILES").ok().and_then(|files| files.parse().ok()).unwrap_or(1_000_000);
    measure(files, true);
}

#[test]
fn snapshot_of_3000_files_works_on_the_real_store() {
    // Don't check the time limit, because a busy machine could exceed it.
    measure(3000, false);
}

fn measure(files: u64, timed: bool) {
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(&dir.path().join("state"), 256 << 20, &Workers::Threads).unwrap();
    let mut bench = Bench { store, index: 0, clocked: Duration::ZERO };
    let bootstrap = Command::Bootstrap {
        cluster: ClusterId::from_bytes([1; 16]),
        chunk_bytes: ChunkBytes::DEFAULT,
        replication: 3,
        trash_ms: 1000,
        session_ms: 1_000_000,
        master: MasterId::from_raw(1),
        uuid: Uuid::from_bytes([1; 16]),
        address: "m:1".to_owned(),
    };
    bench.apply(bootstrap).0.unwrap();
    let (address, rack) = ("s:1".to_owned(), String::new());
    bench.apply(Command::RegisterServer { uuid: Uuid::from_bytes([2; 16]), address, rack }).0.unwrap();
    let Ok(Applied::SessionOpened { client, .. }) = bench.apply(Command::OpenSession { nonce: [1; 16] }).0
    else {
        panic!("no session")
    };
    let begun = Instant::now();
    make_tree(&mut bench, files);
    println!("made {files} files in {:?}, memory peak {} KiB", begun.elapsed(), memory_peak_kib());

    let request = RequestId { client: ClientId::from_raw(client.raw()), sequence: 1 };
    let (source, target) = (path("/tree"), path("/snap"));
    let whole = bench.apply(Command::Snapshot { source: source.clone(), target: target.clone() });
    println!("refused as too large for one command in {:?}: {:?}", whole.1, whole.0);
    let mut longest = whole.1;
    bench.clocked = Duration::ZERO;
    let (begun, first) = (Instant::now(), bench.apply(Command::BeginSnapshot { source, target, request }));
    first.0.unwrap();
    longest = longest.max(first.1);
    let root = read::running_snapshot(&bench.store.view()).unwrap().unwrap().root;
    let mut times = Vec::new();
    loop {
        let (reply, took) = bench.apply(Command::BuildSnapshot { root, limit: BUILD_ROWS_MAX });
        longest = longest.max(took);
        times.push(took);
        match reply {
            Ok(Applied::Built { more: true, still_writable: None, .. }) => {}
            Ok(Applied::Built { more: false, .. }) => break,
            other => panic!("{other:?}"),
        }
    }
    let total = begun.elapsed();
    times.sort_unstable();
    let at = |part: usize| times[(times.len() - 1) * part / 100];
    println!(
        "built in {total:?}: {} commands, processor time median {:?}, p99 {:?}, longest {longest:?}",
        times.len(),
        at(50),
        at(99)
    );
    println!("longest command by wall time {:?}; memory peak {} KiB", bench.clocked, memory_peak_kib());
    let counters = read::counters(&bench.store.view()).unwrap();
    assert_eq!((counters.files, counters.chunks), (files * 2, files));
    let at = path(&format!("/snap/d0/file-{}", files.min(DIRECTORY_FILES) - 1));
    assert_eq!(read::stat(&bench.store.view(), &at).unwrap().chunk_count, 1);
    if timed {
        assert!(longest <= APPLY_MAX, "{longest:?}");
    }
}
