//! Scripts for tests. Each line is a command, and its outcome is the answer. The invariants are checked after
//! every line.

pub(super) mod files;

use std::cell::Cell;

use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, ClientId, ClusterId, EntryId, LogIndex, RequestId, ServerId, Uuid,
};
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;
use gfs_proto::time::UnixMs;
use proptest::test_runner::{Config as ProptestConfig, RngSeed};

use crate::lookup::read;
use crate::{
    Command, MemoryState, Outcome, Point, Proposal, Rejected, Reply, Row, Table, View, apply, invariant,
};

/// How long deleted entries can be restored in tests, in milliseconds.
pub(super) const TRASH_MS: u64 = 1000;
/// How long a session lives in tests, in milliseconds.
pub(super) const SESSION_MS: u64 = 400;

/// Settings for random tests. The tests are the same in every run, unless `PROPTEST_RNG_SEED` or
/// `PROPTEST_CASES` is set. The output of a failed test names both.
pub(crate) fn config(cases: u32) -> ProptestConfig {
    let default = ProptestConfig::default();
    let (seed, is_wider) =
        (std::env::var_os("PROPTEST_RNG_SEED"), std::env::var_os("PROPTEST_CASES").is_some());
    let seed: u64 =
        seed.map_or(1, |seed| seed.to_string_lossy().parse().expect("PROPTEST_RNG_SEED is a number"));
    let cases = if is_wider { default.cases } else { cases };
    eprintln!("to repeat this test, set PROPTEST_RNG_SEED={seed} PROPTEST_CASES={cases}");
    ProptestConfig { cases, rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..default }
}

/// A view that counts the rows read from it.
pub(crate) struct Counting<'a> {
    pub(crate) base: &'a MemoryState,
    pub(crate) rows: Cell<usize>,
}

impl View for Counting<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        self.rows.set(self.rows.get() + 1);
        self.base.get(table, key)
    }
    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        let rows = self.base.scan(table, from, until, limit);
        self.rows.set(self.rows.get() + rows.len());
        rows
    }
}

/// A state, and the log index of the last command.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) memory: MemoryState,
    pub(super) index: u64,
    pub(super) now: u64,
    /// The client's request for the last large snapshot, which is built in steps.
    pub(super) last_build: Option<Proposal>,
    /// All proposals so far, as they are in the log.
    pub(super) log: Vec<Vec<u8>>,
}

impl World {
    /// An empty state.
    pub(super) fn empty() -> Self {
        Self { memory: MemoryState::default(), index: 0, now: 0, last_build: None, log: Vec::new() }
    }
    /// A cluster with chunkservers s1 to s4, at log index 5.
    pub(crate) fn with_servers() -> Self {
        let mut world = Self::empty();
        for line in ["bootstrap", "server 1", "server 2", "server 3", "server 4"] {
            world.line(line);
        }
        world
    }

    /// Like [`World::with_servers`], at cluster version 2 and log index 7.
    pub(super) fn with_attributes() -> Self {
        let mut world = Self::with_servers();
        world.line("level 2");
        world.line("fill 9");
        world
    }

    /// Applies a proposal as the next log entry, and checks the rules that hold for every command.
    pub(super) fn apply(&mut self, proposal: &Proposal) -> Outcome {
        self.index += 1;
        self.log.push(proposal.encode());
        let decoded = Proposal::decode(&proposal.encode());
        assert_eq!(decoded.as_ref(), Ok(proposal), "decoding gave another value");
        let outcome = apply(&self.memory, LogIndex::from_raw(self.index), proposal);
        if outcome.reply.is_err() {
            let is_harmless = |(table, key): (Table, &[u8])| {
                table == Table::Session || (table == Table::System && matches!(key, [0x02] | [0x23, ..]))
            };
            assert!(
                outcome.writes.iter().all(|(table, key, _)| is_harmless((table, key))),
                "{proposal} was refused, but changes {:02x?}",
                outcome.writes
            );
            assert!(outcome.touched.is_empty());
        }
        self.memory.write(outcome.writes.clone());
        if let Err(broken) = invariant::check(&self.memory) {
            panic!("after {proposal}: {broken}");
        }
        let reply = outcome.clone().into_reply();
        assert_eq!(Reply::decode(&reply.encode()), Ok(reply), "decoding gave another value");
        outcome
    }

    /// Runs lines that must not be refused. A semicolon ends a line, too.
    pub(crate) fn run_lines(&mut self, lines: &str) {
        for line in lines.split(['\n', ';']).map(str::trim).filter(|line| !line.is_empty()) {
            let answer = self.line(line);
            assert!(!answer.contains("rejected"), "{line}: {answer}");
        }
    }

    /// Runs one line, and returns its outcome as text.
    pub(crate) fn line(&mut self, line: &str) -> String {
        let (line, request) = match line.split_once('#') {
            Some((line, request)) => (line.trim(), Some(request)),
            None => (line, None),
        };
        let words: Vec<&str> = line.split_whitespace().collect();
        if let Some(answer) = self.lookup(&words) {
            return answer.unwrap_or_else(|rejected| format!("rejected: {rejected}"));
        }
        let mut proposal = Proposal::internal(UnixMs::from_raw(self.now), command(&words));
        if let ["renew", _, first_unacked] = *words {
            proposal.first_unacked = first_unacked.parse().unwrap();
        }
        if let Some(request) = request {
            let numbers: Vec<u64> = request.split([':', '/']).map(number).collect();
            proposal.request =
                Some(RequestId { client: ClientId::from_raw(numbers[0]), sequence: numbers[1] });
            proposal.first_unacked = numbers.get(2).copied().unwrap_or(0);
        }
        let outcome = self.apply(&proposal);
        let index = self.index;
        let reply = outcome.into_reply();
        let repeat = match reply.decided_at.raw() {
            at if at == index => String::new(),
            at => format!(" (decided at {at})"),
        };
        format!("{reply}{repeat}")
    }

    fn lookup(&mut self, words: &[&str]) -> Option<Result<String, Rejected>> {
        let view: &dyn View = &self.memory;
        Some(match words {
            ["now", now] => {
                self.now = number(now);
                Ok(String::new())
            }
            ["stat", at] => read::stat(view, &path(at)).map(|entry| entry.to_string()),
            ["ls", at] => list(view, at, "", usize::MAX),
            ["ls", at, after, limit] => list(view, at, after, limit.parse().unwrap()),
            ["path", id] => {
                read::path_of(view, entry(id)).map(|path| path.unwrap_or_else(|| "in the trash".to_owned()))
            }
            ["chunk", handle] => read::chunk(view, chunk(handle)).map(|chunk| chunk.to_string()),
            ["chunks", file] => {
                read::file_chunks(view, entry(file), ChunkIndex::default(), 100).map(|chunks| {
                    let one =
                        |(_, chunk): &(_, crate::Chunk)| format!("{} x{}", chunk.handle, chunk.references);
                    chunks.iter().map(one).collect::<Vec<_>>().join(", ")
                })
            }
            ["trash"] => read::trash(view, None, usize::MAX).map(|page| {
                let items = page.items.iter();
                items.map(|row| format!("{} {} until {}; ", row.entry, row.path, row.collect_at)).collect()
            }),
            ["counters"] => read::counters(view).map(|counters| {
                let crate::Counters { files, directories, chunks, sessions, .. } = counters;
                format!("{files} files, {directories} directories, {chunks} chunks, {sessions} sessions")
            }),
            ["older", handle] => read::older_points(view, chunk(handle)).map(|older| {
                let points = older.iter().map(|point| format!("{}/{}", point.version, point.serial));
                points.collect::<Vec<_>>().join(" ")
            }),
            ["accepted", handle] => read::accepted_replica(view, chunk(handle)).map(|found| {
                found.map_or("none".to_owned(), |found| format!("{} at {}", found.server, found.version))
            }),
            ["decisions", handle] => read::decision_count(view, chunk(handle)).map(|count| count.to_string()),
            ["pending"] => read::pending_grants(view, ChunkHandle::default(), usize::MAX)
                .map(|page| format!("{:?}", page.items)),
            _ => return files::lookup(view, words),
        })
    }
}

fn list(view: &dyn View, at: &str, after: &str, limit: usize) -> Result<String, Rejected> {
    let page = read::list_files_and_directories(view, &path(at), after, limit)?;
    let names: Vec<_> = page.items.iter().map(|entry| format!("{}={}", entry.name(), entry.id)).collect();
    Ok(names.join(" ") + if page.more { " .." } else { "" })
}

pub(super) fn number(text: &str) -> u64 {
    text.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().unwrap()
}
pub(super) fn path(text: &str) -> FilePath {
    FilePath::parse(text).unwrap()
}
fn entry(text: &str) -> EntryId {
    EntryId::from_raw(number(text))
}
fn chunk(text: &str) -> ChunkHandle {
    ChunkHandle::from_raw(number(text))
}
fn version(text: &str) -> ChunkVersion {
    ChunkVersion::from_raw(number(text))
}
fn server(text: &str) -> ServerId {
    ServerId::from_raw(number(text))
}
fn servers(text: &str) -> Vec<ServerId> {
    text.split(',').filter(|server| *server != "-").map(server).collect()
}
fn time(text: &str) -> UnixMs {
    UnixMs::from_raw(number(text))
}

pub(super) fn bootstrap(cluster: u8) -> Command {
    Command::Bootstrap {
        cluster: ClusterId::from_bytes([cluster; 16]),
        chunk_bytes: ChunkBytes::DEFAULT,
        replication: 3,
        trash_ms: TRASH_MS,
        session_ms: SESSION_MS,
        master: gfs_proto::id::MasterId::from_raw(1),
        uuid: Uuid::from_bytes([0xee; 16]),
        address: "m:1".to_owned(),
    }
}

fn command(words: &[&str]) -> Command {
    match *words {
        ["bootstrap"] => bootstrap(0xaa),
        ["bootstrap", cluster] => bootstrap(cluster.parse().unwrap()),
        ["open", nonce] => Command::OpenSession { nonce: [nonce.parse().unwrap(); 16] },
        ["renew", client] | ["renew", client, _] => {
            Command::RenewSession { client: ClientId::from_raw(number(client)) }
        }
        ["close", client] => Command::CloseSession { client: ClientId::from_raw(number(client)) },
        ["expire", limit] => Command::ExpireSessions { limit: limit.parse().unwrap() },
        ["mkdir", at] => Command::Mkdir { path: path(at), parents: false },
        ["mkdir", "-p", at] => Command::Mkdir { path: path(at), parents: true },
        ["create", at] => Command::Create { path: path(at), replication: 0 },
        ["create", at, replication] => {
            Command::Create { path: path(at), replication: replication.parse().unwrap() }
        }
        ["rm", at] => Command::Delete { path: path(at), recursive: false },
        ["rm", "-r", at] => Command::Delete { path: path(at), recursive: true },
        ["mv", source, target] => {
            Command::Rename { source: path(source), target: path(target), replace: false }
        }
        ["mv", "-f", source, target] => {
            Command::Rename { source: path(source), target: path(target), replace: true }
        }
        ["undelete", id, target] => Command::Undelete { entry: entry(id), target: path(target) },
        ["expedite", id] => Command::Expedite { entry: entry(id) },
        ["collect", limit] => Command::CollectTrash { limit: limit.parse().unwrap() },
        ["server", id] => register_server(id.parse().unwrap(), id),
        ["server", id, address] => register_server(id.parse().unwrap(), address),
        ["master", id, address] => Command::RegisterMaster {
            uuid: Uuid::from_bytes([id.parse().unwrap(); 16]),
            address: address.to_owned(),
            shadow: false,
        },
        ["add", file, count, members, primary] => Command::AddChunk {
            file: entry(file),
            expected_count: count.parse().unwrap(),
            members: servers(members),
            primary: server(primary),
        },
        [verb @ ("grant" | "revoke" | "fresh"), handle, expected, members, base, primary] => {
            Command::PrepareGrant {
                handle: chunk(handle),
                expected_version: version(expected),
                members: servers(members),
                base: servers(base),
                primary: server(primary),
                writer: verb != "revoke",
                fresh: verb == "fresh",
            }
        }
        ["accept", handle, expected, at] => Command::AcceptReplica {
            handle: chunk(handle),
            expected_version: version(expected),
            server: server(at),
        },
        ["accept-older", handle, expected, at] => Command::AcceptOlder {
            handle: chunk(handle),
            expected_version: version(expected),
            server: server(at),
        },
        ["revoke-older", handle, expected, members, base, primary] => Command::PrepareOlder {
            handle: chunk(handle),
            expected_version: version(expected),
            members: servers(members),
            base: servers(base),
            primary: server(primary),
        },
        // In a script, `from v1/7` is the content of a replica that adopted v1 and then applied 7 mutations.
        ["confirm", handle, of, until, "from", sources] => Command::ConfirmUnasked {
            handle: chunk(handle),
            version: version(of),
            lease_expires_at: time(until),
            sources: sources
                .split(',')
                .map(|source| source.split_once('/').unwrap())
                .map(|(from, serial)| Point { version: version(from), serial: serial.parse().unwrap() })
                .collect(),
        },
        ["confirm", handle, of, until] => Command::ConfirmGrant {
            handle: chunk(handle),
            version: version(of),
            lease_expires_at: time(until),
        },
        ["extend", leases, until] => Command::ExtendLeases {
            leases: leases
                .split(',')
                .map(|lease| lease.split_once('v').map(|(c, v)| (chunk(c), version(v))).unwrap())
                .collect(),
            expires_at: time(until),
        },
        _ => snapshot_command(words),
    }
}

fn snapshot_command(words: &[&str]) -> Command {
    match *words {
        ["snapshot", source, target] => Command::Snapshot { source: path(source), target: path(target) },
        ["begin", source, target, request] => {
            let numbers: Vec<u64> = request.split(':').map(number).collect();
            let request = RequestId { client: ClientId::from_raw(numbers[0]), sequence: numbers[1] };
            Command::BeginSnapshot { source: path(source), target: path(target), request }
        }
        ["build", root, limit] => Command::BuildSnapshot { root: entry(root), limit: limit.parse().unwrap() },
        ["abandon", root, handle] => Command::AbandonSnapshot { root: entry(root), handle: chunk(handle) },
        ["reserve"] => Command::ReserveChunk {},
        ["skip"] => Command::SkipIds {},
        ["release"] => Command::ReleaseSkipped {},
        ["readmit", id, uuid] => Command::ReadmitServer {
            server: server(id),
            uuid: Uuid::from_bytes([uuid.parse().unwrap(); 16]),
            address: "s:1".to_owned(),
            rack: String::new(),
        },
        ["copy", file, index, old, of, copy, members] => Command::CopyChunk {
            file: entry(file),
            index: ChunkIndex::from_raw(index.parse().unwrap()),
            old: chunk(old),
            version: version(of),
            copy: chunk(copy),
            members: servers(members),
        },
        _ => files::command(words),
    }
}

fn register_server(id: u8, address: &str) -> Command {
    let address = format!("{address}:1");
    Command::RegisterServer { uuid: Uuid::from_bytes([id; 16]), address, rack: String::new() }
}
