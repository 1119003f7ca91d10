//! Fuzz target `orders`: a chunkserver with its files in memory receives arbitrary orders from leaders and
//! primaries, and arbitrary answers from masters.

mod copies;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use gfs_fuzz::Dice;
use gfs_memory_files::MemoryFiles;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, ClusterId, RequestId, ServerId};
use gfs_proto::net::{Connection, Listener, Net};
use gfs_proto::random::SeededRandom;
use gfs_proto::size::CHUNK_BYTES_MIN;
use gfs_proto::time::ManualClock;
use gfs_proto::work::Workers;
use gfs_proto::{Environment, Error, Result, pb};
use prost::Message;
use tokio::time::timeout;

use crate::data::WriteRequest;
use crate::masters::heartbeat::fuzz::FakeMasterConnection;
use crate::requests::reconcile::parse_collect_reply;
use crate::requests::{garbage, grant, reconcile, write};
use crate::state::server::Chunkserver;
use crate::state::{session_expiry, upkeep};
use crate::store::{Content, Options, Store};
pub(super) use copies::copies;

/// Size of the simulated disk.
const DISK_BYTES: u64 = 8 << 20;
/// Maximum number of messages of one input.
const STEPS_MAX: usize = 40;
/// Time limit for one answer. No order takes this long, even if every peer is unreachable.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum length of an encoded error: it has to fit into a response header.
const ERROR_BYTES_MAX: usize = 16 * 1024;
const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);
const US: u64 = 1;

/// Sends random messages, most of them valid. Checks that each is answered, that a refused message changes
/// nothing, that the server's term never goes back, and that the server and its store agree about every
/// chunk.
pub(super) fn orders(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let Ok(runtime) = runtime else { return };
    let mut dice = Dice::new(data);
    runtime.block_on(async {
        let stage = Stage::new();
        assert!(stage.is_ok(), "the server could not be created");
        let Ok(mut stage) = stage else { return };
        for _ in 0..STEPS_MAX {
            if dice.is_empty() {
                break;
            }
            let terms = stage.server.fence().term();
            stage.clock.advance(Duration::from_millis(dice.below(256)));
            let step = match dice.below(4) {
                0 => timeout(TIMEOUT, stage.masters(&mut dice)).await,
                _ => timeout(TIMEOUT, stage.order(&mut dice)).await,
            };
            assert!(step.is_ok(), "no answer for an hour");
            assert!(stage.server.fence().term() >= terms, "the server obeys an older leader again");
            stage.check();
        }
    });
}

/// A network in which every connection is refused.
struct Nobody;

impl Net for Nobody {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// The tested server, and what the test controls: its clock and the answers of its master.
struct Stage {
    server: Arc<Chunkserver>,
    clock: Arc<ManualClock>,
    master: FakeMasterConnection,
    sequence: u64,
}

/// Returns mostly small numbers, so that many messages refer to the same few chunks.
fn number(dice: &mut Dice<'_>, end: u64) -> u64 {
    if dice.below(16) == 0 { dice.number() } else { dice.below(end) }
}

fn replica(dice: &mut Dice<'_>) -> pb::Replica {
    let address =
        if dice.below(8) > 0 { "s:1".into() } else { String::from_utf8_lossy(dice.bytes(40)).into() };
    pb::Replica { server: number(dice, 4), address, rack: String::new() }
}

impl Stage {
    fn new() -> Result<Self> {
        let clock = Arc::new(ManualClock::default());
        let workers = Workers::Inline(Arc::new(|| Duration::from_millis(1)));
        let options = Options {
            segment_bytes: 64 << 10,
            segments: 4,
            headroom_bytes: 1 << 20,
            open_files: 8,
            workers: workers.clone(),
            ..Options::default()
        };
        let random = Arc::new(SeededRandom::new(1));
        let files = Arc::new(MemoryFiles::new(DISK_BYTES));
        let store =
            Store::open(&[PathBuf::from("/disk")], options, files, &*random).map_err(Error::internal)?;
        let environment = Environment { net: Arc::new(Nobody), clock: clock.clone(), random, workers };
        let server = Chunkserver::new(store, &environment, gfs_proto::access::Gate::in_memory(&environment));
        server.store_or_check_registration(CLUSTER, ServerId::from_raw(US))?;
        let master = FakeMasterConnection::new(&server)?;
        Ok(Self { server, clock, master, sequence: 0 })
    }

    /// The head of an order, in most cases a valid one.
    fn head(&self, dice: &mut Dice<'_>) -> Option<pb::OrderHead> {
        let term = self.server.fence().term().raw();
        let right = pb::OrderHead { cluster: CLUSTER.to_string(), term, server: US };
        match dice.below(32) {
            0 => None,
            1 => Some(pb::OrderHead { cluster: String::from_utf8_lossy(dice.bytes(200)).into(), ..right }),
            2 => Some(pb::OrderHead { server: dice.number(), ..right }),
            3 => Some(pb::OrderHead { term: dice.number(), ..right }),
            4 => Some(pb::OrderHead { term: term.saturating_add(1), ..right }),
            _ => Some(right),
        }
    }

    /// Sends one order of a leader or a primary, or an append of a client. Checks that a refused order
    /// changes nothing.
    async fn order(&mut self, dice: &mut Dice<'_>) {
        let (handle, version) = (number(dice, 3), number(dice, 8));
        let head = self.head(dice);
        let is_meant = head.as_ref().is_some_and(|head| {
            let term = self.server.fence().term().raw();
            (head.cluster.as_str(), head.server) == (&CLUSTER.to_string(), US) && head.term >= term
        });
        let before = self.server.store.list();
        let server = &self.server;
        let answer = match dice.below(10) {
            0 | 1 => {
                let request = grant(dice, head, handle, version);
                grant::store_version(server, request).map(|reply| assert_eq!(reply.version, version))
            }
            2 => reconcile::reconcile(
                server,
                pb::ReconcileRequest {
                    head,
                    handle,
                    version,
                    verify: dice.coin(),
                    allows_gaps: dice.coin(),
                    lost_blocks: Default::default(),
                    copy_bytes_per_second: 0,
                },
            )
            .await
            .map(drop),
            3 => grant::activate(server, &pb::ActivateRequest { head, handle, version, ends_appends: false }),
            4 => grant::exclude(server, &pb::ExcludeRequest { head, handle, version }).map(drop),
            5 => {
                let other = pb::GarbageReplica { handle: number(dice, 4), version_max: version };
                let more = dice.coin().then_some(other).into_iter().collect();
                garbage::delete_replicas(
                    server,
                    pb::DeleteReplicaRequest { head, handle, version_max: version, more },
                )
                .await
                .map(drop)
            }
            6 => {
                let (copy, copy_version) = (number(dice, 4), number(dice, 8));
                let length = dice.coin().then(|| u32::try_from(dice.below(2000)).unwrap_or_default());
                let (file, index) = (number(dice, 2), u32::try_from(dice.below(9)).unwrap_or_default());
                let request = pb::CopyReplicaRequest {
                    head,
                    handle,
                    version,
                    copy,
                    copy_version,
                    length,
                    file,
                    index,
                    appended: None,
                    allows_links: false,
                    lost_blocks: Default::default(),
                };
                let source = before.iter().find(|state| state.handle.raw() == handle);
                let is_new = before.iter().all(|state| state.handle.raw() != copy);
                grant::copy_replica(
                    server,
                    &request,
                    &crate::data::PushBuffer::new(server.environment.clock.clone(), 0),
                )
                .map(|made| {
                    let now = server.store.state(ChunkHandle::from_raw(handle)).ok();
                    assert_eq!(now.as_ref(), source, "a copy changed its source");
                    let wanted = request.length.or_else(|| source.map(|source| source.length));
                    assert!(!is_new || Some(made.length) == wanted);
                })
            }
            7 => grant::inspect_replica(
                server,
                &pb::InspectReplicaRequest { head, handle, place: dice.coin() },
            )
            .map(|found| {
                let here = before.iter().find(|state| state.handle.raw() == handle);
                assert_eq!(found.present, here.is_some());
                assert!(here.is_none_or(
                        |here| (here.version.raw(), here.length) == (found.version, found.length)
                    ));
            }),
            8 => return self.member(dice, handle, version).await,
            _ => return self.append(dice, handle, version).await,
        };
        if let Err(error) = answer {
            assert!(error.to_wire().len() <= ERROR_BYTES_MAX, "the encoded error is too long: {error}");
        } else {
            assert!(is_meant, "obeyed an order for another server or of an older leader");
        }
        assert!(is_meant || self.server.store.list() == before, "a refused order changed a replica");
    }

    /// Sends one request of a primary to a member.
    async fn member(&self, dice: &mut Dice<'_>, handle: u64, version: u64) {
        let cluster = CLUSTER.to_string();
        if dice.coin() {
            let request = pb::CollectRequest { cluster, server: US, handle, version, verify: dice.coin() };
            if let Ok(reply) = reconcile::describe_content(&self.server, &request) {
                let content = self.server.store.content(ChunkHandle::from_raw(handle)).ok();
                let held = parse_collect_reply(ChunkVersion::from_raw(version), reply);
                assert_eq!(held.map(|(_, content, _)| content), content, "content changed in transit");
            }
            return;
        }
        let own = self.server.store.content(ChunkHandle::from_raw(handle)).unwrap_or_default();
        let mut content = pb::Content::from(&own);
        match dice.below(4) {
            0 => content = pb::Content::decode(dice.bytes(100)).unwrap_or_default(),
            1 => content.length = dice.small_number(),
            2 => content.serial = number(dice, 4),
            _ => {}
        }
        let request = pb::AdoptRequest {
            copy_bytes_per_second: 0,
            cluster,
            server: US,
            handle,
            version,
            content: (dice.below(16) > 0).then_some(content),
            primary: (dice.below(16) > 0).then(|| replica(dice)),
            origin: number(dice, 8),
            committed: dice.coin(),
            gaps: Vec::new().into(),
            offer: number(dice, 2),
            overwritten: dice.bytes(4).to_vec().into(),
        };
        let content = request.content.clone().map(Content::from);
        if reconcile::adopt(&self.server, request).await.is_ok() {
            let state = self.server.store.state(ChunkHandle::from_raw(handle));
            assert!(state.is_ok_and(|state| state.adopted.raw() == version && !state.partial));
            assert!(content.is_some(), "adopted without any content");
        }
    }

    /// Appends some data, which later orders copy and reconcile.
    async fn append(&mut self, dice: &mut Dice<'_>, handle: u64, version: u64) {
        self.sequence += 1;
        let bytes = Bytes::copy_from_slice(dice.bytes(64));
        let request = WriteRequest {
            only_extends: false,
            lock_mark: 0,
            handle: ChunkHandle::from_raw(handle),
            version: ChunkVersion::from_raw(version),
            kind: pb::MutationKind::Append,
            offset: 0,
            length: u32::try_from(bytes.len()).unwrap_or(0),
            request: RequestId { client: ClientId::from_raw(1 + dice.below(3)), sequence: self.sequence },
            first_unacked: 0,
            durability: pb::Durability::Synced,
            data: None,
            timeout: Duration::from_secs(1),
        };
        let length = request.length;
        if let Ok(reply) = write::mutate_chunk(&self.server, request, Ok(Payload::new(0, bytes))).await {
            assert!(reply.committed_length >= reply.offset.saturating_add(length));
        }
    }

    /// Delivers one random answer of a master.
    async fn masters(&mut self, dice: &mut Dice<'_>) {
        match dice.below(4) {
            0 => {
                let cluster = if dice.below(4) > 0 { CLUSTER.to_string() } else { "?".into() };
                let masters =
                    (0..dice.below(3)).map(|_| String::from_utf8_lossy(dice.bytes(20)).into()).collect();
                let (server, term) = (number(dice, 3), dice.number());
                let reply = pb::RegisterReply {
                    cluster,
                    server,
                    term,
                    chunk_bytes: dice.small_number(),
                    masters,
                    ..Default::default()
                };
                let is_us = reply.server == US && reply.cluster == CLUSTER.to_string();
                assert_eq!(
                    self.master.handle_register_reply(reply).is_ok(),
                    is_us,
                    "accepted the identity of another server, or refused its own"
                );
            }
            1 => {
                let full_report_wanted = dice.coin();
                let reported = pb::ReportReply { term: dice.number(), full_report_wanted };
                self.master.handle_report_reply(if dice.below(4) > 0 {
                    Ok(reported)
                } else {
                    Err(Error::unavailable("?"))
                });
            }
            2 => {
                let (epoch, term) = {
                    let fence = self.server.fence();
                    (fence.epoch().raw(), fence.term().raw())
                };
                let reply = pb::HeartbeatReply {
                    term: if dice.below(4) > 0 { term } else { dice.number() },
                    leader: dice.below(4) > 0,
                    epoch: if dice.below(4) > 0 { epoch } else { dice.number() },
                    sequence: dice.number(),
                    denied: (0..dice.below(3)).map(|_| number(dice, 3)).collect(),
                    reported: number(dice, 4),
                    full_report_wanted: dice.below(8) == 0,
                    register_wanted: dice.below(8) == 0,
                    ..pb::HeartbeatReply::decode(dice.bytes(40)).unwrap_or_default()
                };
                self.master.handle_heartbeat_reply(reply);
            }
            _ => {
                let asked = self.server.store.clients_with_requests(.., ClientId::default(), 10);
                let ended = (0..dice.below(3)).map(|_| number(dice, 5)).collect();
                let keep = Duration::from_millis(number(dice, 200));
                let over =
                    session_expiry::note_expired_and_list_due(&self.server, asked.clone(), ended, keep);
                assert!(
                    over.iter().all(|client| asked.contains(client)),
                    "forgets clients that the master was not asked about"
                );
                assert!(self.server.store.forget_requests(&over).is_ok());
            }
        }
        upkeep::start_new_epoch_if_expired(&self.server);
        upkeep::prune_lists_and_lost_chunks(&self.server);
        drop(upkeep::mark_commits_and_list_unknown(&self.server));
    }

    /// Checks that the server and its store agree about every chunk.
    fn check(&self) {
        let held = self.server.loaded_chunks().filter_map(|chunk| {
            chunk.with_state_inline(|state| {
                state.replica.as_ref().map(|replica| (chunk.handle, replica.summary()))
            })
        });
        let stored = self.server.store.list();
        assert!(
            held.eq(stored.iter().map(|state| (state.handle, crate::state::chunk::summary_of(state)))),
            "{stored:?}"
        );
        let epoch = self.server.epoch();
        assert!(upkeep::build_heartbeat(&self.server, epoch, 1, 0).is_ok());
    }
}

/// The order for step 2 of a grant (protocol.md), mostly with this server as a member.
fn grant(
    dice: &mut Dice<'_>,
    head: Option<pb::OrderHead>,
    handle: u64,
    version: u64,
) -> pb::StoreVersionRequest {
    let us = pb::Replica { server: US, address: "s:1".into(), rack: String::new() };
    let mut members: Vec<pb::Replica> = (0..dice.below(3)).map(|_| replica(dice)).collect();
    if dice.below(8) > 0 {
        members.push(us);
    }
    pb::StoreVersionRequest {
        head,
        handle,
        version,
        members,
        base: (0..dice.below(3)).map(|_| number(dice, 4)).collect(),
        primary: if dice.below(4) > 0 { US } else { number(dice, 4) },
        writer: dice.below(4) > 0,
        fresh: dice.coin(),
        chunk_bytes: if dice.below(16) > 0 { CHUNK_BYTES_MIN } else { dice.small_number() },
        accepted: dice.below(8) == 0,
        member_uuids: Vec::new(),
        keeps_readers: dice.coin(),
        ..Default::default()
    }
}
