//! Tests of the handlers of a single master. The master does no background work, and a test can stop it from
//! applying its log.

mod callers;

use std::path::Path;

use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, EntryId, ServerId, Term};
use gfs_proto::path::FilePath;
use gfs_proto::pb::claims_server::Claims as _;
use gfs_proto::pb::drafts_server::Drafts as _;
use gfs_proto::pb::files_server::Files as _;
use gfs_proto::pb::master_server::Master as _;
use gfs_proto::pb::registry_server::Registry as _;
use gfs_proto::size::ChunkBytes;
use gfs_proto::time::UnixMs;
use gfs_raft::{BootstrapConfig, Node, NodeConfig, StartMode, Timers};
use gfs_state::lookup::read;
use gfs_state::{Applied, Command, Proposal};
use tempfile::TempDir;

use super::*;
use crate::cluster::Reign;
use crate::leader::Leader;
use crate::service::Service;

/// How long a test waits to see that something does not happen.
const GLANCE: Duration = Duration::from_millis(500);

struct Alone {
    node: Node,
    leader: Arc<Leader>,
    service: Service,
    dir: TempDir,
}

impl Alone {
    /// Starts a master. If the directory was used before, the master needs some time to become the leader.
    async fn start(dir: TempDir) -> Self {
        let bootstrap = BootstrapConfig {
            chunk_bytes: ChunkBytes::DEFAULT,
            replication: 3,
            trash: Duration::from_secs(1),
            session: crate::SESSION_DEFAULT,
        };
        // Slow elections, so that a test can act before this master leads.
        let (election_min, election_max) = (Duration::from_millis(1000), Duration::from_millis(1200));
        let timers = Timers { election_min, election_max, ..Timers::default() };
        let config = NodeConfig { timers, ..NodeConfig::new(dir.path(), "127.0.0.1:1") };
        let environment = Environment::real();
        let node = Node::start(config, &StartMode::Bootstrap(bootstrap), &environment).await.unwrap();
        let leader = Leader::new(node.clone(), &environment);
        let (net, gate) = (environment.net.clone(), gfs_proto::access::Gate::in_memory(&environment));
        let access =
            crate::access::Access::new(node.clone(), environment.clone(), net, gate, Default::default());
        let service = Service::new(node.clone(), leader.clone(), access, environment);
        Self { node, leader, service, dir }
    }

    /// Waits until the node is the leader; returns its term.
    async fn lead(&self) -> u64 {
        let mut leadership = self.node.leadership();
        let leading = leadership.wait_for(|leadership| leadership.leading);
        let term = tokio::time::timeout(TIMEOUT, leading).await.unwrap().unwrap().term.raw();
        self.reign(term);
        term
    }

    fn reign(&self, term: u64) {
        let started = self.leader.soft.with(|_, _, now| now);
        let over = CancellationToken::new();
        self.leader.set_reign_without_work(Reign { term: Term::from_raw(term), started, over });
    }

    async fn propose(&self, command: Command) -> Applied {
        self.node.propose(Proposal::internal(UnixMs::from_raw(1), command)).await.unwrap().1.unwrap()
    }

    async fn create(&self, path: &str) -> EntryId {
        let path = FilePath::parse(path).unwrap();
        let applied = self.propose(Command::Create { path, replication: 0 }).await;
        let Applied::Entry { entry } = applied else { panic!("{applied}") };
        entry.id
    }

    /// A chunk that is confirmed on servers 1, 2 and 3.
    async fn add_chunk(&self, file: EntryId, index: u32) -> ChunkHandle {
        let members: Vec<ServerId> = (1..=3).map(ServerId::from_raw).collect();
        let primary = ServerId::from_raw(1);
        let command = Command::AddChunk { file, expected_count: index, members, primary };
        let Applied::ChunkAdded { handle, .. } = self.propose(command).await else { panic!("no chunk") };
        let (version, lease_expires_at) = (ChunkVersion::from_raw(1), UnixMs::default());
        self.propose(Command::ConfirmGrant { handle, version, lease_expires_at }).await;
        handle
    }

    /// Registers a chunkserver that holds only these chunks, at version 1; with `None` it sends no report.
    async fn register(&self, number: u8, holds: Option<&[ChunkHandle]>) -> u64 {
        let address = format!("127.0.0.1:{number}");
        let uuid = vec![number; 16].into();
        let register = pb::RegisterRequest { uuid, address, epoch: 1, ..Default::default() };
        let registered = self.service.registry.register(Request::new(register)).await.unwrap();
        let server = registered.into_inner().server;
        if let Some(holds) = holds {
            self.report(server, holds).await;
        }
        server
    }
    async fn report(&self, server: u64, holds: &[ChunkHandle]) {
        let replica = |handle: &ChunkHandle| pb::ReplicaReport {
            handle: handle.raw(),
            version: 1,
            adopted: 1,
            ..Default::default()
        };
        let report = pb::ReportRequest {
            server,
            epoch: 1,
            sequence: 1,
            full: true,
            first: true,
            last: true,
            replicas: holds.iter().map(replica).collect(),
            ..Default::default()
        };
        let reply = self.service.registry.report(Request::new(report)).await.unwrap().into_inner();
        assert!(!reply.full_report_wanted);
    }

    async fn heartbeat(&self, server: u64) -> pb::HeartbeatReply {
        let request = pb::HeartbeatRequest { server, epoch: 1, reported: 1, ..Default::default() };
        self.service.registry.heartbeat(Request::new(request)).await.unwrap().into_inner()
    }

    /// Restarts the master on the same directory, and waits until it leads.
    async fn restart(self) -> Self {
        let Self { node, leader, service, dir } = self;
        drop((leader, service));
        node.shutdown().await;
        drop(node);
        let again = Self::start(dir).await;
        again.lead().await;
        again
    }
}

/// Copies the directory of a running master. The copy is like a disk after a power cut: it has the log, which
/// is synced, but not the state, which is still in memory.
fn power_cut(from: &Path) -> TempDir {
    fn copy(from: &Path, to: &Path) {
        for entry in std::fs::read_dir(from).unwrap().map(|entry| entry.unwrap()) {
            let target = to.join(entry.file_name());
            if entry.file_type().unwrap().is_dir() {
                std::fs::create_dir(&target).unwrap();
                copy(&entry.path(), &target);
            } else {
                std::fs::copy(entry.path(), target).unwrap();
            }
        }
    }
    let to = tempfile::tempdir().unwrap();
    copy(from, to.path());
    to
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_does_not_deny_an_existing_file() {
    // After a power cut of all masters, a leader that has not applied its log must not deny that a file
    // exists.
    let before = Alone::start(tempfile::tempdir().unwrap()).await;
    before.lead().await;
    let file = before.create("/f").await;
    let alone = Alone::start(power_cut(before.dir.path())).await;
    alone.node.pretend_ids_are_safe();
    let hold = alone.node.pause_applying().await;
    alone.lead().await;
    let is_there = |alone: &Alone| read::file_by_id(&alone.node.view(), file).is_ok();
    assert!(!is_there(&alone), "the log is applied already, so this test proves nothing");
    let ask = async || {
        let add =
            pb::AddChunkRequest { request: id(1, 1), file: file.raw(), expected_count: 0, last_index: 0 };
        alone.service.master.add_chunk(Request::new(add)).await.map(drop).map_err(Error::from)
    };
    if let Ok(answer) = tokio::time::timeout(GLANCE, ask()).await {
        panic!("the state is not applied yet, but the answer is {answer:?}");
    }
    drop(hold);
    assert_eq!(ask().await, Err(Error::NotEnoughServers { wanted: 2, alive: 0 }));
    assert!(is_there(&alone));
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeat_is_answered_from_the_newest_state() {
    // Guard answer_without_quorum: the log may have a grant that excludes the server and is not applied yet.
    let alone = Alone::start(tempfile::tempdir().unwrap()).await;
    alone.lead().await;
    for number in 1..=3 {
        alone.register(number, None).await;
    }
    let file = alone.create("/f").await;
    let handle = alone.add_chunk(file, 0).await;
    alone.report(3, &[handle]).await;
    let reply = alone.heartbeat(3).await;
    assert!(reply.leader && reply.denied.is_empty());

    let hold = alone.node.pause_applying().await;
    let members: Vec<ServerId> = [1, 2].map(ServerId::from_raw).to_vec();
    let prepare = Command::PrepareGrant {
        handle,
        expected_version: ChunkVersion::from_raw(1),
        base: members.clone(),
        primary: members[0],
        members,
        writer: false,
        fresh: false,
    };
    let held = async {
        let applied = *alone.node.watch_applied_index().borrow();
        while alone.node.leader_read_index().await.unwrap().index <= applied {
            tokio::task::yield_now().await;
        }
        if let Ok(reply) = tokio::time::timeout(GLANCE, alone.heartbeat(3)).await {
            panic!("answered from an old state: {reply:?}");
        }
        drop(hold);
    };
    tokio::join!(alone.propose(prepare), held);
    let reply = alone.heartbeat(3).await;
    assert_eq!((reply.leader, reply.denied), (true, vec![handle.raw()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn past_or_future_reign_validates_no_server() {
    // Guard answer_without_quorum: a heartbeat answer lets the server serve reads for 3 s. The leader waits
    // for the end of these reads, but remembers only answers from its own term.
    let alone = Alone::start(tempfile::tempdir().unwrap()).await;
    let term = alone.lead().await;
    let server = alone.register(1, Some(&[])).await;
    let answered = || {
        alone.leader.soft.with(|cluster, _, _| cluster.server(ServerId::from_raw(server)).unwrap().answered)
    };
    for other in [term - 1, term + 1] {
        alone.reign(other);
        assert!(!alone.heartbeat(server).await.leader, "reign {other} answers in term {term}");
        assert_eq!(answered(), None);
    }
    alone.reign(term);
    assert!(alone.heartbeat(server).await.leader);
    assert_eq!(answered().map(|(term, _)| term.raw()), Some(term));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_is_marked_incomplete_after_a_restart() {
    // Promise P9: a master may say that no replica is missing only after all servers have reported.
    let alone = Alone::start(tempfile::tempdir().unwrap()).await;
    alone.lead().await;
    for number in 1..=3 {
        alone.register(number, None).await;
    }
    let file = alone.create("/f").await;
    let (kept, lost) = (alone.add_chunk(file, 0).await, alone.add_chunk(file, 1).await);
    let (first, second) = (alone.add_chunk(file, 2).await, alone.add_chunk(file, 3).await);

    let alone = alone.restart().await;
    let status = async || {
        alone
            .service
            .master
            .cluster_status(Request::new(pb::ClusterStatusRequest {}))
            .await
            .unwrap()
            .into_inner()
    };
    assert!(!status().await.counted, "no server has registered");
    alone.register(1, Some(&[kept, first, second])).await;
    assert!(!status().await.counted, "one of three servers has reported");
    alone.register(2, Some(&[kept, first])).await;
    let third = alone.register(3, None).await;
    assert!(!status().await.counted, "server 3 has not reported yet");
    alone.report(third, &[kept]).await;
    for server in 1..=3 {
        alone.heartbeat(server).await;
    }
    let status = status().await;
    assert!(status.counted);
    let found = (status.chunks, status.chunks_below_goal, status.chunks_without_replica);
    assert_eq!(found, (4, 3, 1), "no server has reported {lost}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rename_is_one_log_entry() {
    let alone = Alone::start(tempfile::tempdir().unwrap()).await;
    alone.lead().await;
    let file = alone.create("/f").await;
    let nonce = vec![7; 16].into();
    let open = pb::OpenSessionRequest { nonce };
    let client = alone.service.master.open_session(Request::new(open)).await.unwrap().into_inner().client;
    let rename = async |sequence, target: &str| {
        let request = id(client, sequence);
        let (source, target) = ("/f".into(), target.into());
        let rename = pb::RenameRequest { request, source, target, replace: false };
        let before = alone.node.watch_applied_index().borrow().raw();
        let renamed =
            alone.service.master.rename(Request::new(rename)).await.map(|reply| reply.into_inner().rev);
        (renamed.map_err(Error::from), alone.node.watch_applied_index().borrow().raw() - before)
    };
    let place = || read::path_of(&alone.node.view(), file).unwrap().map(|path| path.to_string());
    let (refused, entries) = rename(1, "/nowhere/f").await;
    assert!(matches!(refused, Err(Error::NotFound { .. })), "{refused:?}");
    assert_eq!((entries, place().as_deref()), (1, Some("/f")));
    let (renamed, entries) = rename(2, "/g").await;
    assert_eq!((renamed.is_ok(), entries, place().as_deref()), (true, 1, Some("/g")));
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_change_succeeds_after_its_file_is_gone() {
    let alone = Alone::start(tempfile::tempdir().unwrap()).await;
    alone.lead().await;
    alone.propose(Command::RaiseLevel { level: gfs_state::schema::command::LEVEL }).await;
    let server = alone.register(1, None).await;
    let open = pb::OpenSessionRequest { nonce: vec![7; 16].into() };
    let client = alone.service.master.open_session(Request::new(open)).await.unwrap().into_inner().client;
    let opened = alone.propose(Command::OpenDrafts { count: 3, given_up: Vec::new() }).await;
    let Applied::Reserved { handle } = opened else { panic!("{opened}") };
    let at = |path: &str| Some(pb::Address { base: 0, path: path.into(), follow: false });
    let small = |path, draft| pb::PublishRequest {
        target: at(path),
        length: 5,
        handle: handle.raw() + draft,
        servers: vec![server],
        changes: Some(pb::Changes { replication: Some(1), ..Default::default() }),
        ..Default::default()
    };
    // Each call of this closure sends the same requests.
    let change_all = async || {
        let service = &alone.service;
        let group = pb::PublishAllRequest {
            request: id(client, 1),
            files: vec![small("/a", 0), small("/kept", 1)],
            trails: Vec::new(),
        };
        let mut replies = service.files.publish_all(Request::new(group)).await.unwrap().into_inner().files;
        let single = pb::PublishRequest { request: id(client, 2), ..small("/b", 2) };
        replies.push(service.files.publish(Request::new(single)).await.unwrap().into_inner());
        let rename = pb::MoveRequest {
            request: id(client, 3),
            source: at("/b"),
            target: at("/c"),
            ..Default::default()
        };
        replies.push(service.files.r#move(Request::new(rename)).await.unwrap().into_inner());
        let changes = Some(pb::Changes { mode: Some(0o600), ..Default::default() });
        let change = pb::ChangeRequest { request: id(client, 4), at: at("/c"), changes, condition: None };
        replies.push(service.files.change(Request::new(change)).await.unwrap().into_inner());
        replies.into_iter().map(|reply| reply.file.unwrap()).collect::<Vec<_>>()
    };
    let first = change_all().await;
    assert!(first.iter().all(|file| file.settled && file.length == Some(5)));
    alone.propose(Command::Truncate { file: EntryId::from_raw(first[0].id), length: 0, cut: None }).await;
    let remove =
        pb::RemoveRequest { request: id(client, 5), at: at("/c"), forever: true, ..Default::default() };
    alone.service.files.remove(Request::new(remove)).await.unwrap();
    alone.propose(Command::CollectTrash { limit: 100 }).await;
    assert!(read::entry(&alone.node.view(), EntryId::from_raw(first[2].id)).is_err());
    let expected = first.into_iter().map(|file| pb::Attributes { settled: file.name == "kept", ..file });
    assert_eq!(change_all().await, expected.collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn length_is_inexact_while_a_chunk_before_empty_ones_is_written() {
    use gfs_state::schema::command::{LEVEL, WriteReport};
    let alone = Alone::start(tempfile::tempdir().unwrap()).await;
    alone.lead().await;
    alone.propose(Command::RaiseLevel { level: LEVEL }).await;
    for server in 1..=3 {
        alone.register(server, None).await;
    }
    let file = alone.create("/f").await;
    let (first, last) = (alone.add_chunk(file, 0).await, alone.add_chunk(file, 1).await);
    let is_settled_after_lease_of = async |handle| {
        let point = gfs_state::Point { version: ChunkVersion::from_raw(1), serial: 0 };
        let writes = vec![WriteReport { handle, point, length: 0 }];
        alone.propose(Command::NoteWrites { writes, is_final: true }).await;
        let at = Some(pb::Address { base: 0, path: "/f".into(), follow: false });
        let looked =
            alone.service.files.look(Request::new(pb::LookRequest { at, ..Default::default() })).await;
        looked.unwrap().into_inner().file.unwrap().settled
    };
    assert!(!is_settled_after_lease_of(last).await, "a writer can still make the file longer");
    assert!(is_settled_after_lease_of(first).await);
    // Listings read the rows of files with one chunk in batches.
    let done = alone.add_chunk(alone.create("/done").await, 0).await;
    alone.add_chunk(alone.create("/written").await, 0).await;
    is_settled_after_lease_of(done).await;
    let at = Some(pb::Address { base: 0, path: "/".into(), follow: false });
    let listed =
        alone.service.files.browse(Request::new(pb::BrowseRequest { at, ..Default::default() })).await;
    let files = listed.unwrap().into_inner().files;
    let settled: Vec<_> = files.iter().map(|file| (file.name.as_str(), file.settled)).collect();
    assert_eq!(settled, [("done", true), ("f", true), ("written", false)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn delegation_that_has_ended_before_the_answer_is_not_granted() {
    let alone = Alone::start(TempDir::new().unwrap()).await;
    alone.lead().await;
    alone.propose(Command::RaiseLevel { level: gfs_state::schema::command::LEVEL }).await;
    let open = pb::OpenSessionRequest { nonce: vec![7; 16].into() };
    let client = alone.service.master.open_session(Request::new(open)).await.unwrap().into_inner().client;
    let is_granted = async |sequence| {
        let claim =
            pb::ClaimRequest { request: id(client, sequence), directory: EntryId::ROOT.raw(), ids: 1 };
        alone.service.delegations.claim(Request::new(claim)).await.unwrap().into_inner().granted
    };
    assert!(is_granted(1).await);
    alone
        .propose(Command::Unclaim { client: ClientId::from_raw(client), directories: vec![EntryId::ROOT] })
        .await;
    assert!(!is_granted(1).await, "a repeated request gets the saved result of its command");
    assert!(is_granted(2).await);
}
