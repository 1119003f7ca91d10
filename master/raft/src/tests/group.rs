//! Tests of groups of nodes that run in one process and talk over loopback.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use gfs_proto::id::{ClusterId, LogIndex, MasterId, Uuid};
use gfs_proto::net::{Connection, Listener};
use gfs_proto::path::FilePath;
use gfs_proto::random::SeededRandom;
use gfs_proto::size::ChunkBytes;
use gfs_proto::time::UnixMs;
use gfs_proto::work::Workers;
use gfs_proto::{Environment, Error, Result, pb};
use gfs_state::lookup::read;
use gfs_state::{Applied, Command, Proposal, Rejected};
use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use pb::raft_server::Raft as _;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::operator::make_leader;
use crate::identity::{DataDir, MemberIdentity};
use crate::membership::CHECK_PERIOD;
use crate::reports::apply_backlogs::BACKLOG_MIN;
use crate::start::log_owner;
use crate::storage::log::LogStore;
use crate::storage::types::{Entry, LogId, Vote, is_leader};
use crate::{BootstrapConfig, Node, NodeConfig, StartMode};

/// Timeout for each step on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The calls of the `Peer` service that a group needs.
struct Peer(Node);

#[gfs_proto::boxed]
impl pb::peer_server::Peer for Peer {
    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinReply>, Status> {
        let request = request.into_inner();
        let uuid = Uuid::from_slice(&request.uuid).unwrap();
        let cluster = self.0.cluster().to_string();
        if !request.cluster.is_empty() && !self.0.is_member_by_uuid(uuid).await? {
            return Ok(Response::new(pb::JoinReply { id: 0, cluster, stranger: true }));
        }
        let id = self.0.join(uuid, &request.address, request.shadow).await?;
        Ok(Response::new(pb::JoinReply { id: id.raw(), cluster, stranger: false }))
    }
    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexReply>, Status> {
        Ok(Response::new(self.0.answer_read_index(&request.into_inner()).await?))
    }

    async fn introduce(
        &self,
        request: Request<pb::IntroduceRequest>,
    ) -> Result<Response<pb::IntroduceReply>, Status> {
        let request = request.into_inner();
        let master = self.0.answer_introduction(MasterId::from_raw(request.master), &request.address);
        Ok(Response::new(pb::IntroduceReply { master: master.raw() }))
    }

    async fn state_hash(
        &self,
        _: Request<pb::StateHashRequest>,
    ) -> Result<Response<pb::StateHashReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }
}

/// One running node with its server.
pub(super) struct Running {
    pub(super) node: Node,
    pub(super) dir: TempDir,
    pub(super) address: String,
    start_mode: StartMode,
    stop: CancellationToken,
    server: tokio::task::JoinHandle<()>,
}

/// A stopped node.
pub(super) struct Stopped {
    pub(super) id: MasterId,
    pub(super) dir: TempDir,
    pub(super) address: String,
    pub(super) start_mode: StartMode,
}

pub(super) fn bootstrap() -> StartMode {
    StartMode::Bootstrap(BootstrapConfig {
        chunk_bytes: ChunkBytes::DEFAULT,
        replication: 3,
        trash: Duration::from_secs(3600),
        session: crate::SESSION_DEFAULT,
    })
}

fn config(dir: &TempDir, address: &str) -> NodeConfig {
    NodeConfig {
        block_cache_bytes: 4 << 20,
        // Use small limits, so that a few hundred entries cause checkpoints and purges.
        checkpoint_every: 100,
        log_keep: 20,
        log_bytes_max: 8 << 20,
        ..NodeConfig::new(dir.path(), address)
    }
}

async fn serve(node: Node, listener: Box<dyn Listener>, stop: CancellationToken) {
    let connections = futures::stream::unfold(listener, |mut listener| async {
        let connection: std::io::Result<Connection> = listener.accept().await;
        Some((connection, listener))
    });
    tonic::transport::Server::builder()
        .add_service(node.raft_service())
        .add_service(pb::peer_server::PeerServer::new(Peer(node)))
        .serve_with_incoming_shutdown(connections, stop.cancelled())
        .await
        .unwrap();
}

/// Asks the leader for its read index again and again, as every master does. That also reports this node's
/// clock. Ends once this node knows that it need not skip ids (`raft::restart`). From then on, tests choose
/// when to ask.
async fn tell_clock(node: Node, stop: CancellationToken) {
    // The leader remembers a backlog until the next question, and promotes no master that has one.
    let mut may_have_told_backlog = false;
    while (may_have_told_backlog || !node.network().restart.ids_are_safe()) && !stop.is_cancelled() {
        let told = node.applied_index().raw();
        match node.read_index().await {
            Ok(applied) => may_have_told_backlog = applied.raw() >= told + BACKLOG_MIN,
            Err(Error::NotLeader { .. }) => tracing::debug!("no leader yet"),
            Err(_) => may_have_told_backlog |= told == 0,
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(super) async fn start_at(dir: TempDir, address: &str, start_mode: StartMode) -> Running {
    start_in(&Environment::of_test(), dir, address, start_mode).await
}

async fn start_in(environment: &Environment, dir: TempDir, address: &str, start_mode: StartMode) -> Running {
    Box::pin(start_adjusted(environment, dir, address, start_mode, |config| config)).await
}

pub(super) async fn start_adjusted(
    environment: &Environment,
    dir: TempDir,
    address: &str,
    start_mode: StartMode,
    adjust: fn(NodeConfig) -> NodeConfig,
) -> Running {
    let listener = environment.net.listen(address).await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    let starting = async {
        loop {
            match Node::start(adjust(config(&dir, &address)), &start_mode, environment).await {
                Ok(node) => return node,
                // The stopped node's connections may still keep the directory locked. The end of a real
                // process would close them.
                Err(error) if error.to_string().contains("another process") => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(error) => panic!("{error}"),
            }
        }
    };
    let node = tokio::time::timeout(TIMEOUT, starting).await.unwrap();
    let stop = CancellationToken::new();
    let server = tokio::spawn(serve(node.clone(), listener, stop.clone()));
    tokio::spawn(tell_clock(node.clone(), stop.clone()));
    Running { node, dir, address, start_mode, stop, server }
}

pub(super) async fn start(start_mode: StartMode) -> Running {
    start_with(&Environment::of_test(), start_mode).await
}

/// A loopback address for one node alone. So no other socket can get the node's port while the node is down.
pub(super) fn own_address() -> String {
    static NODES: AtomicU8 = AtomicU8::new(1);
    let (process, node) = (std::process::id(), NODES.fetch_add(1, Ordering::Relaxed));
    format!("127.{}.{node}.{}:0", process % 250 + 1, process / 250 % 250 + 1)
}

pub(super) async fn start_with(environment: &Environment, start_mode: StartMode) -> Running {
    start_in(environment, tempfile::tempdir().unwrap(), &own_address(), start_mode).await
}

impl Running {
    pub(super) fn joining(&self, shadow: bool) -> StartMode {
        StartMode::Join { masters: vec![self.address.clone()], shadow }
    }

    /// Stops the node without handing over leadership.
    pub(super) async fn kill(self) -> Stopped {
        let Self { node, dir, address, start_mode, stop, server } = self;
        // Abort the server to close its connections, as the end of a process would.
        server.abort();
        stop.cancel();
        assert!(server.await.is_err() || stop.is_cancelled());
        node.stop_without_hand_over().await;
        Stopped { id: node.id(), dir, address, start_mode }
    }

    pub(super) fn id(&self) -> MasterId {
        self.node.id()
    }

    fn directories(&self) -> u64 {
        read::counters(&self.node.view()).unwrap().directories
    }

    pub(super) async fn applies(&self, index: LogIndex) {
        let mut applied = self.node.watch_applied_index();
        let reached = applied.wait_for(|applied| *applied >= index);
        tokio::time::timeout(TIMEOUT, reached).await.expect("applies in time").unwrap();
    }
}

impl Stopped {
    pub(super) async fn restart(self) -> Running {
        start_at(self.dir, &self.address, self.start_mode).await
    }
}

/// A group of three voters.
pub(super) async fn group() -> Vec<Running> {
    let first = start(bootstrap()).await;
    let second = start(first.joining(false)).await;
    let third = start(first.joining(false)).await;
    let group = vec![first, second, third];
    // Wait until the membership change is complete: until then, commits also need a majority of the former
    // voters.
    let has_left_joint_config =
        |node: &Node| node.metrics().membership_config.membership().get_joint_config().len() == 1;
    until("all three vote", || {
        group.iter().all(|running| voters(&running.node) == 3 && has_left_joint_config(&running.node))
    })
    .await;
    group
}

pub(super) fn voters(node: &Node) -> usize {
    node.membership().iter().filter(|member| member.voter).count()
}

/// Waits for a condition.
pub(super) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waiting).await.unwrap_or_else(|_| panic!("not reached in time: {what}"));
}

pub(super) fn mkdir(name: &str) -> Proposal {
    let path = FilePath::parse(&format!("/{name}")).unwrap();
    let clock = UnixMs::from_raw(1);
    Proposal::internal(clock, Command::Mkdir { path, parents: false })
}

/// Creates a directory through the current leader. Returns the index of the log entry.
pub(super) async fn make(group: &[Running], name: &str) -> LogIndex {
    let trying = async {
        loop {
            for running in group.iter().filter(|running| running.node.leadership().borrow().leading) {
                match running.node.propose(mkdir(name)).await {
                    // `AlreadyExists` means that an earlier attempt without an answer has succeeded.
                    Ok((index, Ok(_) | Err(Rejected::AlreadyExists { .. }))) => return index,
                    Ok((_, Err(rejected))) => panic!("{rejected}"),
                    Err(error) => tracing::debug!(%error, "retrying a command"),
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, trying).await.expect("a command is decided in time")
}

pub(super) fn exists(node: &Node, name: &str) -> bool {
    read::stat(&node.view(), &FilePath::parse(&format!("/{name}")).unwrap()).is_ok()
}

pub(super) async fn leader(group: &[Running]) -> usize {
    let mut found = None;
    until("a master leads", || {
        found = group.iter().position(|running| running.node.leadership().borrow().leading);
        found.is_some()
    })
    .await;
    found.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_commands_survive_restarts_of_all_masters() {
    let mut group = group().await;
    for number in 0..20 {
        make(&group, &format!("before-{number}")).await;
    }
    let dead = group.remove(leader(&group).await);
    let old_term = dead.node.leadership().borrow().term;
    let dead = dead.kill().await;
    let last = make(&group, "after").await;
    let term = group[leader(&group).await].node.leadership().borrow().term;
    assert!(term > old_term, "{term} {old_term}");
    group.push(dead.restart().await);
    for running in &group {
        running.applies(last).await;
        assert!((0..20).all(|number| exists(&running.node, &format!("before-{number}"))));
        assert!(exists(&running.node, "after"));
    }
    let mut stopped = Vec::new();
    for running in group {
        stopped.push(running.kill().await);
    }
    let mut group = Vec::new();
    for dead in stopped {
        group.push(dead.restart().await);
    }
    let last = make(&group, "again").await;
    for running in &group {
        running.applies(last).await;
        assert_eq!(running.directories(), group[0].directories());
        assert!(exists(&running.node, "before-0") && exists(&running.node, "after"));
    }
}

#[tokio::test(start_paused = true)]
async fn follower_whose_timer_rested_is_elected_by_it() {
    let mut group = group().await;
    let behind = group.remove((leader(&group).await + 1) % 3).kill().await;
    make(&group, "missed").await;
    group.remove(leader(&group).await).kill().await;
    // The restarted master has heard no leader, so it joins no early election. With its short log it can't win one.
    group.push(behind.restart().await);
    until("the follower leads", || is_leader(&group[0].node.metrics())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shadow_that_needs_purged_entries_gets_a_checkpoint() {
    let first = start(bootstrap()).await;
    let shadow = start(first.joining(true)).await;
    let mut group = vec![first];
    make(&group, "early").await;
    until("the shadow follows", || exists(&shadow.node, "early")).await;
    assert_eq!(
        shadow.node.propose(mkdir("x")).await.unwrap_err(),
        Error::NotLeader { leader: Some(group[0].address.clone()) }
    );
    let here = shadow.node.watch_applied_index().borrow().raw();
    let stopped = shadow.kill().await;
    let mut last = LogIndex::default();
    for number in 0..300 {
        last = make(&group, &format!("d{number}")).await;
    }
    // Wait until the entries that the shadow misses are purged, so that it needs a checkpoint.
    until("the log is purged", || group[0].node.metrics().purged.is_some_and(|purged| purged.index > here))
        .await;
    let shadow = stopped.restart().await;
    shadow.applies(last).await;
    assert!(exists(&shadow.node, "d0") && exists(&shadow.node, "d299"));
    assert_eq!(shadow.directories(), group[0].directories());
    // Check that the shadow follows the log again after the checkpoint.
    let last = make(&group, "late").await;
    shadow.applies(last).await;
    let members = group[0].node.membership();
    let voters: BTreeSet<_> = members.iter().filter(|member| member.voter).map(|member| member.id).collect();
    assert_eq!(voters, BTreeSet::from([group[0].id()]));
    assert!(members.iter().any(|member| member.shadow && member.id == shadow.id()));
    group.push(shadow);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_reads_are_linearizable() {
    let mut group = group().await;
    let mut checked = 0;
    while checked < 30 {
        let name = format!("r{checked}");
        make(&group, &name).await;
        let lead = leader(&group).await;
        let follower = &group[(lead + 1) % 3].node;
        // Ignore rounds in which the leader changed.
        if follower.read_index().await.is_ok() {
            assert!(exists(follower, &name), "{name}");
        }
        checked += 1;
    }
    let lead = leader(&group).await;
    group.swap(0, lead);
    let mut stopped = Vec::new();
    while group.len() > 1 {
        stopped.push(group.remove(1).kill().await);
    }
    let read = tokio::time::timeout(TIMEOUT, group[0].node.read_index()).await.unwrap();
    assert!(matches!(read, Err(Error::Unavailable { .. } | Error::NotLeader { leader: None })), "{read:?}");
    let proposed = tokio::time::timeout(TIMEOUT, group[0].node.propose(mkdir("never"))).await.unwrap();
    assert!(matches!(proposed, Err(Error::Unavailable { .. } | Error::NotLeader { .. })), "{proposed:?}");
}

#[tokio::test(start_paused = true)]
async fn leader_hands_over_on_request_and_on_shutdown() {
    let mut group = group().await;
    let lead = leader(&group).await;
    let next = (lead + 1) % 3;
    until("the next leader has all entries", || {
        group[lead].node.replication_lags().iter().all(|(_, lag)| *lag == 0)
            && group[lead].node.replication_lags().len() == 2
    })
    .await;
    make_leader(&group, group[next].id()).await;
    until("the chosen master leads", || group[next].node.leadership().borrow().leading).await;
    make(&group, "transferred").await;
    let gone = group.remove(leader(&group).await);
    let removed = gone.id();
    gone.node.shutdown().await;
    let last = make(&group, "handed over").await;
    for running in &group {
        running.applies(last).await;
    }
    let removing = async {
        while group[leader(&group).await].node.remove(removed).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, removing).await.unwrap();
    assert!(group[leader(&group).await].node.membership().iter().all(|member| member.id != removed));
    make(&group, "without").await;
}

/// A crash during a join leaves a silent member, whose directory does not contain the member's id. With a
/// short log, this member hardly lags. If it were promoted, the group of two could never commit again.
#[tokio::test(start_paused = true)]
async fn silent_learner_is_not_promoted() {
    let first = start(bootstrap()).await;
    first.node.add_learner(MasterId::from_raw(1000), "127.0.0.1:1", false).await.unwrap();
    let shadow = start(first.joining(true)).await;
    let silent = shadow.node.id();
    until("the shadow answers", || first.node.replication_lags() == [(silent, 0)]).await;
    shadow.kill().await;
    // Turn the shadow into an ordinary learner, which could be promoted.
    first.node.add_learner(silent, "127.0.0.1:1", false).await.unwrap();
    tokio::time::sleep(CHECK_PERIOD * 8).await;
    assert_eq!(voters(&first.node), 1, "{:?}", first.node.membership());
    let group = [first];
    make(&group, "a").await;
}

#[tokio::test(start_paused = true)]
async fn learner_is_promoted_only_after_it_has_applied_the_log() {
    let first = start(bootstrap()).await;
    let new = start(first.joining(true)).await;
    let id = new.node.id();
    until("the shadow answers", || first.node.replication_lags() == [(id, 0)]).await;
    until("it knows the leader", || new.node.leadership().borrow().leader.is_some()).await;
    let paused = new.node.pause_applying().await;
    for _ in 0..12 {
        futures::future::try_join_all((0..100).map(|_| first.node.propose(mkdir("a")))).await.unwrap();
    }
    // Each question for the read index reports what the caller has applied.
    new.node.read_index().await.unwrap_err();
    until("the leader knows the backlog", || first.node.replication_lags()[0].1 >= 1200).await;
    first.node.add_learner(id, &new.address, false).await.unwrap();
    tokio::time::sleep(CHECK_PERIOD * 5).await;
    assert_eq!(voters(&first.node), 1);
    drop(paused);
    until("it has applied the log", || new.node.applied_index() == first.node.applied_index()).await;
    new.node.read_index().await.ok();
    until("it votes", || voters(&first.node) == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_node_reports_why_and_acknowledges_nothing() {
    let running = start(bootstrap()).await;
    running.node.poison().record_failure("injected failure");
    let proposed = tokio::time::timeout(TIMEOUT, running.node.propose(mkdir("lost"))).await.unwrap();
    assert!(matches!(proposed, Err(Error::Unavailable { .. })), "{proposed:?}");
    let failed = tokio::time::timeout(TIMEOUT, running.node.until_failed()).await.unwrap();
    assert!(failed.to_string().contains("injected failure"), "{failed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_for_an_entry_ends_when_the_node_fails() {
    // Background tasks of the leader wait for entries. If such a wait did not end, a master with a failed
    // store would never stop.
    let running = start(bootstrap()).await;
    let waiting = running.node.until_applied(LogIndex::from_raw(1_000_000));
    let failing = async {
        running.node.poison().record_failure("injected failure");
        std::future::pending::<()>().await;
    };
    let waited = async {
        tokio::select! {
            waited = waiting => waited,
            () = failing => unreachable!(),
        }
    };
    // A wait that ends by its own timeout has another error.
    let waited = tokio::time::timeout(TIMEOUT, waited).await.unwrap();
    assert!(waited.as_ref().is_err_and(|error| error.to_string().contains("injected failure")), "{waited:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_builds_checkpoint_if_state_is_ahead_of_log() {
    let running = start(bootstrap()).await;
    let mut group = vec![running];
    make(&group, "early").await;
    group[0].node.request_checkpoint().await.unwrap();
    until("there is a checkpoint", || group[0].node.metrics().snapshot.is_some()).await;
    let last = make(&group, "then").await;
    let stopped = group.remove(0).kill().await;
    // Create the situation after a power cut: the state contains committed entries that this node had not
    // synced to its log.
    let applied = crate::tests::crash::apply_beyond(&stopped.dir.path().join("state"), 50, 0).await;
    assert!(applied > last.raw());
    group.push(stopped.restart().await);
    // A new member needs the checkpoint, because the log no longer has the first entries.
    let shadow = start(group[0].joining(true)).await;
    let last = make(&group, "late").await;
    shadow.applies(last).await;
    assert!(exists(&shadow.node, "then") && exists(&shadow.node, "late"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_tail_replaced_by_a_later_term_is_dropped() {
    let running = start(bootstrap()).await;
    let mut group = vec![running];
    make(&group, "early").await;
    let stopped = group.remove(0).kill().await;
    let (path, random) = (stopped.dir.path().to_owned(), SeededRandom::new(1));
    until("the directory is unlocked", || DataDir::open(&path, &random).is_ok()).await;
    let data_dir = DataDir::open(&path, &random).unwrap();
    let owner = log_owner(data_dir.member().unwrap(), data_dir.uuid());
    let mut log = LogStore::reopen(&data_dir.log_dir(), &owner, &Workers::Threads).unwrap();
    let last = log.get_log_state().await.unwrap().last_log_id.unwrap();
    let blank = |index| Entry { log_id: LogId::new(last.leader_id, index), payload: EntryPayload::Blank };
    log.blocking_append((last.index + 1..last.index + 30).map(blank)).await.unwrap();
    log.save_vote(&Vote::new(last.leader_id.term + 1, 1)).await.unwrap();
    drop((log, data_dir));
    // Create the situation after a power cut: the state contains committed entries of the next leader, but
    // the log was not synced and still has the old tail.
    let applied = crate::tests::crash::apply_beyond(&path.join("state"), 10, 1).await;
    assert!(applied < last.index + 29);
    group.push(stopped.restart().await);
    let shadow = start(group[0].joining(true)).await;
    let last = make(&group, "late").await;
    shadow.applies(last).await;
    assert!(exists(&shadow.node, "early") && exists(&shadow.node, "late"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_start_still_deletes_unfinished_checkpoints() {
    let stopped = start(bootstrap()).await.kill().await;
    let (path, random) = (stopped.dir.path(), SeededRandom::new(1));
    until("the directory is unlocked", || DataDir::open(path, &random).is_ok()).await;
    // Create a checkpoint that was being received, and a state that was being installed.
    let unfinished = ["receive-9", "live-9"].map(|name| path.join("state").join(name));
    for directory in &unfinished {
        std::fs::create_dir(directory).unwrap();
        std::fs::write(directory.join("000001.sst"), "half").unwrap();
    }
    // Make RocksDB fail, as it would on a full disk.
    std::fs::write(path.join("log/CURRENT"), "MANIFEST-none\n").unwrap();
    let config = config(&stopped.dir, &stopped.address);
    assert!(Node::start(config, &stopped.start_mode, &Environment::of_test()).await.is_err());
    assert!(unfinished.iter().all(|directory| !directory.exists()));
    assert!(
        path.join("state")
            .read_dir()
            .unwrap()
            .any(|item| { item.unwrap().file_name().to_string_lossy().starts_with("live-") })
    );
}

fn message(cluster: ClusterId, target: u64, format: u32) -> Request<pb::RaftMessage> {
    Request::new(pb::RaftMessage {
        cluster: cluster.to_string(),
        target,
        source: 9,
        format,
        body: Vec::new().into(),
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn misdirected_messages_are_refused() {
    let running = start(bootstrap()).await;
    let (node, cluster) = (&running.node, running.node.cluster());
    let service = node.service();
    let refused = |status: Result<Response<pb::RaftMessage>, Status>| Error::from(status.unwrap_err());
    let other = ClusterId::from_bytes([1; 16]);
    let wrong = refused(service.append(message(other, 1, 1)).await);
    assert!(matches!(wrong, Error::WrongCluster { .. }), "{wrong}");
    let wrong = refused(service.vote(message(cluster, 2, 1)).await);
    assert_eq!(wrong, Error::WrongServer { ours: 1, theirs: 2 });
    let wrong = refused(service.pre_vote(message(cluster, 1, 2)).await);
    assert!(matches!(wrong, Error::UnsupportedVersion { found: 2, .. }), "{wrong}");
    let wrong = refused(service.transfer_leader(message(cluster, 1, 1)).await);
    assert!(matches!(wrong, Error::BadArgument { .. }), "{wrong}");
    let second =
        Node::start(config(&running.dir, "127.0.0.1:1"), &bootstrap(), &Environment::of_test()).await;
    assert!(second.unwrap_err().to_string().contains("another process"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_above_the_cluster_version_never_enters_the_log() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("held-version"), "1").unwrap();
    let master = [start_at(dir, &own_address(), bootstrap()).await];
    let node = &master[0].node;
    make(&master, "first").await;
    node.require_level(1).await.unwrap();
    let before = node.applied_index();
    let newer = Proposal { command: Command::SetLostAfter { lost_after_ms: 9000 }, ..mkdir("unused") };
    let refused = node.propose(newer.clone()).await;
    assert!(matches!(refused, Err(Error::NotUpgraded { .. })), "{refused:?}");
    assert_eq!(node.applied_index(), before);
    node.hold_version(false).await.unwrap();
    node.propose(newer).await.unwrap().1.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_request_gets_the_first_answer() {
    let group = vec![start(bootstrap()).await];
    let clock = UnixMs::from_raw(1);
    let open = Proposal::internal(clock, Command::OpenSession { nonce: [3; 16] });
    let (_, opened) = group[0].node.propose(open).await.unwrap();
    let Ok(Applied::SessionOpened { client, .. }) = opened else { panic!("{opened:?}") };
    let request = Some(gfs_proto::id::RequestId { client, sequence: 1 });
    let once = Proposal { request, first_unacked: 1, ..mkdir("once") };
    let first = group[0].node.propose(once.clone()).await.unwrap();
    assert_eq!(group[0].node.propose(once).await.unwrap(), first);
    let cluster = group[0].node.cluster();
    let mut group: Vec<Running> = group;
    let again = group.remove(0).kill().await.restart().await;
    assert_eq!((again.node.cluster(), exists(&again.node, "once")), (cluster, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_lost_its_log_is_refused_at_start() {
    // Guard emptied_log. An interrupted first start leaves a member that has an id, but no stores yet.
    let (dir, random) = (tempfile::tempdir().unwrap(), SeededRandom::new(1));
    let mut data_dir = DataDir::open(dir.path(), &random).unwrap();
    let member = MemberIdentity { cluster: ClusterId::from_bytes([7; 16]), id: MasterId::from_raw(1) };
    data_dir.become_member(member).unwrap();
    drop(data_dir);
    let stopped = start_at(dir, &own_address(), bootstrap()).await.kill().await;
    until("the directory is unlocked", || DataDir::open(stopped.dir.path(), &random).is_ok()).await;
    for file in std::fs::read_dir(stopped.dir.path().join("log")).unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }
    let config = config(&stopped.dir, &stopped.address);
    let refused = Node::start(config, &stopped.start_mode, &Environment::of_test()).await.unwrap_err();
    assert!(matches!(refused, Error::BadArgument { .. }), "{refused}");
    assert!(refused.to_string().contains("new member"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn master_stops_at_a_cluster_version_of_a_later_release() {
    let first = start(bootstrap()).await;
    let level = gfs_state::schema::command::LEVEL + 1;
    let raise = Proposal::internal(UnixMs::from_raw(1), Command::RaiseLevel { level });
    first.node.propose(raise).await.unwrap_err();
    let error = first.node.until_failed().await.to_string();
    assert!(error.contains("start this master with the newer release"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_of_an_earlier_term_proposes_nothing() {
    let first = start(bootstrap()).await;
    let earlier = first.node.leadership().borrow().term;
    let group = [first.kill().await.restart().await];
    make(&group, "leads").await;
    let node = &group[0].node;
    let term = node.leadership().borrow().term;
    // Guard proposed_in_later_term
    assert!(crate::within_term(earlier, node.propose(mkdir("late"))).await.is_err());
    crate::within_term(term, node.propose(mkdir("in-time"))).await.unwrap().1.unwrap();
    assert!(exists(node, "in-time") && !exists(node, "late"));
}
