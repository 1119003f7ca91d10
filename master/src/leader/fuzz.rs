//! Fuzz target: a leader that gets arbitrary answers from chunkservers (`fuzz/src/lib.rs` says how it is
//! run).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_fuzz::Dice;
use gfs_proto::coding::Code;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, ServerId, Term};
use gfs_proto::path::FilePath;
use gfs_proto::{Error, Result, pb};
use gfs_state::Command;
use gfs_state::lookup::read;
use parking_lot::Mutex;
use prost::Message;

use super::background::Duties;
use super::leases::client_leases::{ClientLease, FailureHint};
use super::leases::copy_on_write::{ChunkPosition, chunk_at};
use super::parts::LeaderParts;
use super::shared::chunkserver_calls::GarbageReplica;
use super::shared::interfaces::{Log as _, Orders, Reply, ServerAddress, ShardOrders};
use super::testing::{CLUSTER, PlainLog, Stage};

/// Number of chunkservers.
const SERVERS: u64 = 4;
/// Maximum number of actions that the leader takes for one input.
const STEPS_MAX: usize = 16;
/// Time limit for one action.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Chunkservers that give arbitrary answers, soon or late. They also check the leader: each member of a lease
/// must have said that it stored the version, and no server may be activated before the confirm.
struct Anybody {
    input: Vec<u8>,
    /// How much of the input is used; never locked across an await.
    used: Mutex<usize>,
    log: Arc<PlainLog>,
    /// Whether a server's last answer allows it to be a member, by chunk, version and server. Never locked
    /// across an await.
    stored: Mutex<BTreeMap<(u64, u64, u64), bool>>,
}

impl Anybody {
    fn draw<T>(&self, draw: impl FnOnce(&mut Dice<'_>) -> T) -> T {
        let mut used = self.used.lock();
        let mut dice = Dice::new(&self.input[*used..]);
        let drawn = draw(&mut dice);
        *used = self.input.len() - dice.rest().len();
        drawn
    }

    /// The answer of a correct server, or an arbitrary one.
    async fn answer<T: Message + Default>(&self, handle: u64, usual: T) -> Result<T> {
        let (late, answer) = self.draw(|dice| {
            let late = [0, 0, 0, 0, 1, 100, 1000, 3000][dice.index(8)];
            let answer = match dice.below(8) {
                0..=3 => Ok(usual),
                4 | 5 => Ok(T::decode(dice.bytes(24)).unwrap_or_default()),
                6 => Err(Error::from_wire(dice.bytes(60))),
                _ => Err(refusal(dice, ChunkHandle::from_raw(handle))),
            };
            (late, answer)
        });
        tokio::time::sleep(Duration::from_millis(late)).await;
        answer
    }

    /// Checks that every member of a lease has said that it stored the version.
    fn check(&self, leased: &ClientLease) {
        assert!(leased.members.first() == Some(&leased.primary), "the primary must be the first member");
        let stored = self.stored.lock();
        for member in &leased.members {
            let which = (leased.handle.raw(), leased.version.raw(), member.raw());
            assert_eq!(
                stored.get(&which),
                Some(&true),
                "{member} is a member of {leased:?} but never said that it stored the version"
            );
        }
    }
}

/// An arbitrary error.
fn refusal(dice: &mut Dice<'_>, handle: ChunkHandle) -> Error {
    let (server, version) = (ServerId::from_raw(dice.below(6)), ChunkVersion::from_raw(dice.below(6)));
    match dice.below(9) {
        0 => Error::unavailable("nobody there"),
        1 => Error::MemberFailed { handle, server },
        2 => Error::CutOff { handle },
        3 => Error::NotPrimary { handle, version },
        4 => Error::VersionMismatch { handle, asked: ChunkVersion::from_raw(dice.below(6)), here: version },
        5 => Error::NoSuchChunk { handle },
        6 => Error::WrongServer { ours: server.raw(), theirs: dice.number() },
        7 => Error::Corrupt { handle, block: dice.small_number() },
        _ => Error::StaleTerm { term: Term::from_raw(1), seen: Term::from_raw(dice.number()) },
    }
}

impl Orders for Anybody {
    fn store_version(
        &self,
        target: ServerAddress,
        request: pb::StoreVersionRequest,
    ) -> BoxFuture<'_, Result<pb::StoreVersionReply>> {
        Box::pin(async move {
            let server = target.server.raw();
            let is_base = request.base.contains(&server);
            let partial = !is_base && !request.fresh;
            let usual =
                pb::StoreVersionReply { version: request.version, partial, epoch: 1, ..Default::default() };
            let answer = self.answer(request.handle, usual).await;
            let is_member = answer.as_ref().is_ok_and(|reply| {
                let decided = request.accepted && request.primary == server;
                let may_be_partial = request.fresh || decided || !is_base;
                reply.version == request.version && (may_be_partial || !reply.partial)
            });
            self.stored.lock().insert((request.handle, request.version, server), is_member);
            answer
        })
    }
    fn reconcile(
        &self,
        _: ServerAddress,
        request: pb::ReconcileRequest,
    ) -> BoxFuture<'_, Result<pb::ReconcileReply>> {
        let usual = pb::ReconcileReply { source_version: 1, ..pb::ReconcileReply::default() };
        Box::pin(async move { self.answer(request.handle, usual).await })
    }
    fn activate(&self, _: ServerAddress, request: pb::ActivateRequest) -> BoxFuture<'_, Result<()>> {
        let chunk = read::chunk(&*self.log.view(), ChunkHandle::from_raw(request.handle));
        // Guard late_activation: the leader activates a primary only after the confirm.
        assert!(chunk.is_ok_and(|chunk| chunk.confirmed.raw() >= request.version), "too early: {request:?}");
        Box::pin(async move { self.answer(request.handle, pb::ActivateReply {}).await.map(drop) })
    }
    fn exclude(
        &self,
        _: ServerAddress,
        request: pb::ExcludeRequest,
    ) -> BoxFuture<'_, Result<pb::ExcludeReply>> {
        Box::pin(async move { self.answer(request.handle, pb::ExcludeReply { epoch: 1 }).await })
    }
    fn copy_replica(&self, _: ServerAddress, request: pb::CopyReplicaRequest) -> BoxFuture<'_, Result<u32>> {
        Box::pin(async move {
            self.answer(request.handle, pb::CopyReplicaReply::default()).await.map(|reply| reply.length)
        })
    }
    fn delete(
        &self,
        _: ServerAddress,
        request: pb::DeleteReplicaRequest,
    ) -> BoxFuture<'_, Result<pb::DeleteReplicaReply>> {
        Box::pin(async move {
            let usual =
                pb::DeleteReplicaReply { deleted: true, more_deleted: vec![true; request.more.len()] };
            self.answer(request.handle, usual).await
        })
    }
    fn inspect(
        &self,
        _: ServerAddress,
        request: pb::InspectReplicaRequest,
    ) -> BoxFuture<'_, Result<pb::InspectReplicaReply>> {
        Box::pin(async move {
            let version = self.draw(|dice| dice.below(6));
            let usual = pb::InspectReplicaReply {
                present: version > 0,
                version,
                adopted: version,
                partial: self.draw(|dice| dice.coin()),
                ..pb::InspectReplicaReply::default()
            };
            self.answer(request.handle, usual).await
        })
    }
    fn take_part(
        &self,
        _: ServerAddress,
        _: pb::TakePartRequest,
    ) -> BoxFuture<'_, Result<pb::TakePartReply>> {
        Box::pin(std::future::ready(Ok(pb::TakePartReply::default())))
    }
    fn offer_replica(
        &self,
        _: ServerAddress,
        _: pb::OfferReplicaRequest,
    ) -> BoxFuture<'_, Result<pb::OfferReplicaReply>> {
        Box::pin(std::future::ready(Ok(pb::OfferReplicaReply::default())))
    }
    fn prefetch(&self, _: ServerAddress, _: pb::PrefetchRequest) -> BoxFuture<'_, Result<pb::PrefetchReply>> {
        Box::pin(std::future::ready(Ok(pb::PrefetchReply::default())))
    }
    fn control_disk(
        &self,
        _: ServerAddress,
        _: pb::ControlDiskRequest,
    ) -> BoxFuture<'_, Result<pb::ControlDiskReply>> {
        Box::pin(std::future::ready(Ok(pb::ControlDiskReply::default())))
    }
    fn calls(&self, _: ServerAddress, _: pb::CallsRequest) -> BoxFuture<'_, Result<Option<pb::CallsReply>>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    fn probe(&self, _: ServerAddress, _: pb::ProbeRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.answer(0, pb::ProbeReply { epoch: 1 }).await.map(drop) })
    }
}

impl ShardOrders for Anybody {
    fn describe_chunk(
        &self,
        _: ServerAddress,
        request: pb::DescribeChunkRequest,
    ) -> Reply<'_, pb::DescribeChunkReply> {
        let summary = Some(pb::DescriptionSummary {
            data_shards: request.data_shards,
            parity_shards: request.parity_shards,
            source_version: request.version,
            hash: vec![1; 32].into(),
            ..Default::default()
        });
        Box::pin(self.answer(request.handle, pb::DescribeChunkReply { summary, ..Default::default() }))
    }
    fn make_shard(&self, _: ServerAddress, request: pb::MakeShardRequest) -> Reply<'_, pb::MakeShardReply> {
        Box::pin(self.answer(request.handle, pb::MakeShardReply::default()))
    }
    fn name_shards(
        &self,
        _: ServerAddress,
        request: pb::NameShardsRequest,
    ) -> Reply<'_, pb::NameShardsReply> {
        Box::pin(self.answer(request.handle, pb::NameShardsReply::default()))
    }
    fn decode_chunk(
        &self,
        _: ServerAddress,
        request: pb::DecodeChunkRequest,
    ) -> Reply<'_, pb::DecodeChunkReply> {
        Box::pin(self.answer(request.handle, pb::DecodeChunkReply::default()))
    }
    fn read_description(
        &self,
        _: ServerAddress,
        request: pb::ReadDescriptionRequest,
    ) -> Reply<'_, pb::ReadDescriptionReply> {
        Box::pin(self.answer(request.handle, pb::ReadDescriptionReply::default()))
    }
}

/// Arbitrary answers of chunkservers to orders: the leader must neither hang nor conclude more than was
/// answered.
pub(crate) fn answers(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let Ok(runtime) = runtime else { return };
    runtime.block_on(async {
        let stage = Stage::new(SERVERS);
        let (input, log) = (data.to_vec(), stage.log.clone());
        let servers = Arc::new(Anybody { input, used: Mutex::default(), log, stored: Mutex::default() });
        let parts = LeaderParts::new(
            stage.log.clone(),
            servers.clone(),
            stage.soft.clone(),
            stage.clock.clone(),
            CLUSTER,
        );
        let duties = Duties::new(parts.clone());
        let first = stage.add_chunk(0);
        for number in 0..STEPS_MAX {
            if *servers.used.lock() == data.len() {
                break;
            }
            let work = step(&stage, &parts, &duties, &servers, first, number);
            let (ended, _) = stage.during(tokio::time::timeout(TIMEOUT, work)).await;
            assert!(ended.is_ok(), "the leader waits for ever");
        }
        stage.reign.over.cancel();
        assert!(tokio::time::timeout(TIMEOUT, parts.wait_for_tasks()).await.is_ok(), "a grant never ends");
    });
}

/// Lets the leader take one action, which the input chooses.
async fn step(
    stage: &Stage,
    parts: &LeaderParts,
    duties: &Duties,
    servers: &Anybody,
    first: ChunkHandle,
    number: usize,
) {
    let reign = &stage.reign;
    let position = ChunkPosition { file: stage.file, index: ChunkIndex::default() };
    let handle = chunk_at(&*stage.log, position).map_or(first, |chunk| chunk.handle);
    let (kind, server, version) = servers.draw(|dice| {
        let server = ServerId::from_raw(1 + dice.below(SERVERS));
        (dice.below(11), server, ChunkVersion::from_raw(dice.below(6)))
    });
    match kind {
        0..=2 => {
            let hint = (kind > 0).then_some(FailureHint { version, server: Some(server) });
            if let Ok(leased) = parts.leases.unshare_and_lease_chunk(reign, position, handle, hint).await {
                servers.check(&leased);
            }
        }
        3 => {
            let Ok(chunk) = read::chunk(&*stage.view(), handle) else { return };
            let others = chunk.members.iter().copied().filter(|member| *member != server).collect();
            if let Ok(older) =
                parts.decisions.check_decision_and_is_older(reign, &chunk, server, &others).await
            {
                assert!(
                    older || chunk.members.contains(&server),
                    "a server that is no member can only have an older replica"
                );
                let command = Command::AcceptOlder { handle, expected_version: chunk.version, server };
                if stage.propose(command).is_ok() {
                    let prepared = ChunkVersion::from_raw(chunk.version.raw() + 1);
                    drop(parts.decisions.carry_out_decision(reign, handle, prepared).await);
                }
            }
        }
        4 => drop(parts.unlinks.end_and_block_leases(reign, stage.file).await),
        5 => {
            let (Ok(source), Ok(target)) =
                (FilePath::parse("/f"), FilePath::root().join(&format!("copy-{number}")))
            else {
                return;
            };
            if let Ok(_hold) = parts.snapshots.revoke_and_block_leases_below(reign, stage.file).await {
                drop(stage.propose(Command::Snapshot { source, target }));
            }
        }
        6 => drop(
            parts
                .primaries
                .handle_failure_report(reign, server, handle, version, BTreeSet::from([server]))
                .await,
        ),
        7 => {
            if let Ok(outcomes) =
                parts.servers.delete_replicas(reign, server, &[GarbageReplica { handle, version }; 2]).await
            {
                assert!(
                    (1..=2).contains(&outcomes.len()),
                    "the sweep must advance, and stay within its page"
                );
            }
            drop(duties.sweeper.sweep_servers(reign, &|| Ok(()), None).await);
        }
        8 => {
            duties.request_extension(handle, version);
            duties.add_failure_report(server, handle, version, ServerId::from_raw(1));
            drop(duties.handle_heartbeat_requests(reign).await);
            drop(duties.resume_grants_and_fix_primaries(reign));
        }
        9 => {
            let Ok(code) = Code::new(2, 2) else { return };
            drop(parts.grants.code_chunk(reign, handle, code, &[1, 2, 3, 4].map(ServerId::from_raw)).await);
        }
        _ => {
            tokio::time::sleep(Duration::from_secs(11)).await;
            drop(duties.repairer.start_due_repairs(reign));
        }
    }
}
