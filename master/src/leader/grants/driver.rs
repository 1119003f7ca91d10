//! The grant driver: takes one chunk through the steps of a grant (GFS §3.1, §4.5; docs/develop/protocol.md, Grant;
//! docs/develop/decisions/0008). `start.rs` makes sure that only one grant of a chunk is under way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gfs_plan::grant_members::ChosenMembers;
use gfs_proto::cache::BoundedCache;
use gfs_proto::coding::ShardHandle;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, fault, pb};
use gfs_raft::reports::cluster_version::BEFORE_FILES;
use gfs_state::chunks::write_tracking;
use gfs_state::lookup::read;
use gfs_state::schema::command::PRECONDITIONS_LEVEL;
use gfs_state::{Chunk, Command, PendingGrant, Point, Rejected};
use parking_lot::Mutex;

use super::earlier_readers::EarlierReaders;
use super::fence::wait_for_exclusions;
use super::forms::tracking::FormChanges;
use super::forms::{PlacedShard, WantedForm};
use super::freeze::FreezeGates;
use super::left_out::{LeftOut, LeftOutMembers, decoded_form, is_accepted, may_empty_current_replica};
use super::lone_member::{UndecidedWrites, may_lack_writes};
use super::older_replicas::OlderReplicas;
use super::options::{AvailableServers, GrantOptions, plan_grant};
use super::restored_forms::command_for_newest_content;
use super::step_batches::StepBatches;
use crate::cluster::{NewReplicas, Reign};
use crate::leader::shared::cluster_version::check_cluster_version;
use crate::leader::shared::context::Context;

/// Length of a lease (GFS §3.1).
pub(crate) const LEASE: Duration = Duration::from_secs(60);
/// How many times one driver may prepare a grant. Each time members fail, the driver prepares a grant without them.
const ATTEMPTS_MAX: usize = 8;
/// Pause before a driver prepares a grant for the second time. Later pauses are longer.
const PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of chunks for which the last grant that allows no writes is remembered.
const READ_ONLY_GRANTS_MAX: usize = 10_000;

/// Why an attempt at a grant failed, and what the grant driver does next.
#[derive(Debug)]
pub(crate) enum Setback {
    /// These members failed: prepare anew without them.
    Members(Vec<(ServerId, Error)>),
    /// This primary has reported all other members as failed, but they work, so the primary is cut off: prepare anew
    /// with them and without this primary.
    CutOff(ServerId, Error),
    /// The chunk has a newer version, or the primary restarted after the confirm: read the chunk again, and
    /// prepare a new grant. The members are still good.
    Overtaken(Error),
    /// The primary restarted after it had stored the version. It is still a good member, but only a new
    /// version can make it the primary again.
    Restarted(Error),
    /// The base of this version lacks a block that a live member outside it may have: prepare anew with all members.
    LacksBlocks(ChunkVersion),
    /// All members of this version have read-only disks: prepare anew with a joiner.
    ReadOnlyDisks(ChunkVersion, Vec<ServerId>),
    /// These shards could not be named at this version: prepare anew without them. Their servers may keep other pieces.
    Shards(ChunkVersion, Vec<PlacedShard>),
    /// This driver gives up.
    End(Error),
}

#[derive(Default)]
pub(crate) struct EarlierAttempts {
    /// Servers that must not be members with a replica.
    pub(super) avoid: BTreeSet<ServerId>,
    pub(super) failed_shards: BTreeSet<PlacedShard>,
    /// Servers whose replicas are on read-only disks.
    with_read_only_disk: BTreeSet<ServerId>,
    /// A pending grant that must not be resumed.
    unusable_version: Option<ChunkVersion>,
}

/// What the members of a grant have adopted.
#[derive(Default)]
pub(super) struct AdoptedContent {
    /// The points (version and mutation count) with the same content. A left-out replica at one of them stays usable until a
    /// client gets the lease.
    pub(super) sources: Vec<Point>,
    pub(super) length: u32,
}

impl From<Error> for Setback {
    fn from(error: Error) -> Self {
        Self::End(error)
    }
}
impl From<Rejected> for Setback {
    fn from(rejected: Rejected) -> Self {
        Self::End(rejected.into())
    }
}

pub(crate) struct GrantDriver {
    pub(super) context: Arc<Context>,
    pub(super) gates: Arc<FreezeGates>,
    pub(super) forms: FormChanges,
    pub(super) batches: Arc<StepBatches>,
    pub(super) older: OlderReplicas,
    undecided: UndecidedWrites,
    /// For each chunk: the version and primary of its last grant without writes. The driver makes no further grant
    /// without writes while that primary is active.
    read_only_grants: Mutex<BoundedCache<ChunkHandle, (ChunkVersion, ServerId), READ_ONLY_GRANTS_MAX>>,
}

impl GrantDriver {
    pub(crate) fn new(context: Arc<Context>, gates: Arc<FreezeGates>) -> Self {
        let older = OlderReplicas::new(context.clone());
        let (forms, undecided) = (FormChanges::default(), UndecidedWrites::default());
        Self {
            context,
            gates,
            forms,
            batches: Arc::default(),
            older,
            undecided,
            read_only_grants: Mutex::default(),
        }
    }

    /// Makes a grant. If members fail, tries again without them.
    pub(crate) async fn drive_grant(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        options: &GrantOptions,
    ) -> Result<()> {
        let mut past = EarlierAttempts { avoid: options.avoid.clone(), ..EarlierAttempts::default() };
        let mut last_error = Error::NoReplica { handle };
        for attempt in 0..ATTEMPTS_MAX {
            tokio::time::sleep(PAUSE * u32::try_from(attempt).unwrap_or(u32::MAX)).await;
            let chunk = self.context.chunk(handle)?;
            let pending = chunk.pending.as_ref().map(|pending| pending.version);
            let Err(setback) = self.attempt_grant(reign, chunk, options, &past).await else { return Ok(()) };
            match setback {
                Setback::Members(failed) => {
                    for (server, error) in failed {
                        tracing::debug!(%handle, %server, %error, "member failed in a grant");
                        past.avoid.insert(server);
                        last_error = error;
                    }
                }
                Setback::CutOff(primary, error) => {
                    past.avoid = BTreeSet::from([primary]);
                    last_error = error;
                }
                Setback::Restarted(error) => {
                    past.unusable_version = pending;
                    last_error = error;
                }
                Setback::LacksBlocks(version) => {
                    past.avoid.clear();
                    past.unusable_version = Some(version);
                }
                Setback::ReadOnlyDisks(version, servers) => {
                    past.with_read_only_disk.extend(servers);
                    past.unusable_version = Some(version);
                }
                Setback::Shards(version, failed) => {
                    past.failed_shards.extend(failed);
                    past.unusable_version = Some(version);
                }
                Setback::Overtaken(error) => last_error = error,
                Setback::End(error) => return Err(error),
            }
        }
        Err(last_error)
    }

    async fn attempt_grant(
        &self,
        reign: &Reign,
        chunk: Chunk,
        options: &GrantOptions,
        past: &EarlierAttempts,
    ) -> Result<(), Setback> {
        let handle = chunk.handle;
        let avoid = &past.avoid;
        let failed =
            avoid.iter().copied().chain(past.failed_shards.iter().map(|(_, server)| *server)).collect();
        if let Some(command) = command_for_newest_content(&self.context, reign, &chunk, &failed).await? {
            self.commit_prepare(handle, command).await?;
            self.complete_pending_grant(reign, handle, &GrantOptions::read_only()).await?;
            // Other callers ask for a writer only because the backup has a lease. That must not turn the chunk back.
            let is_enough = !options.for_client && options.form == WantedForm::Present;
            return if is_enough { Ok(()) } else { Err(Setback::Overtaken(Error::GrantPending { handle })) };
        }
        if let Some(coded) = chunk.coded() {
            return Box::pin(self.attempt_coded_grant(reign, &chunk, coded, options, past)).await;
        }
        if options.form != WantedForm::Present && chunk.pending.is_none() {
            return Box::pin(self.attempt_coding(reign, &chunk, options)).await;
        }
        if !self.can_resume(&chunk, options, past) {
            let older = self.older.find_usable(reign, &chunk, options, avoid).await?;
            match self.prepare_grant(reign, &chunk, options, past, &older).await {
                // There are too few servers for writes, so make a grant that only allows reads.
                Err(Setback::End(error @ Error::NotEnoughServers { .. }))
                    if chunk.confirmed != ChunkVersion::NONE =>
                {
                    if self.has_active_primary(reign, &chunk).await {
                        return Err(Setback::End(error));
                    }
                    let read_only = GrantOptions { writer: false, for_client: false, ..options.clone() };
                    self.prepare_grant(reign, &chunk, &read_only, past, &older).await?;
                    self.complete_pending_grant(reign, handle, &read_only).await?;
                    return Err(Setback::End(error));
                }
                prepared => prepared?,
            }
        }
        self.complete_pending_grant(reign, handle, options).await
    }

    /// Whether the pending grant suits the caller and can be resumed. A new leader finds such grants in the log.
    pub(super) fn can_resume(&self, chunk: &Chunk, options: &GrantOptions, past: &EarlierAttempts) -> bool {
        let Some(pending) = &chunk.pending else { return false };
        past.unusable_version != Some(pending.version)
            // The state lets no ordinary grant replace one that restores newer content.
            && (pending.writer || !options.writer || chunk.history.restored_content.is_some())
            && self.context.soft.with(|cluster, _, now| {
                pending
                    .members
                    .iter()
                    .all(|server| !past.avoid.contains(server) && cluster.servers.is_alive(*server, now))
            })
    }

    /// Whether the chunk has an active primary, which can tell readers what is committed.
    async fn has_active_primary(&self, reign: &Reign, chunk: &Chunk) -> bool {
        let Some(primary) = self.last_activated_primary(chunk) else { return false };
        self.context.servers.activate_primary(reign, primary, chunk.handle, chunk.confirmed).await.is_ok()
    }

    /// The server that was activated last as the primary of a chunk, if no new grant is pending.
    pub(crate) fn last_activated_primary(&self, chunk: &Chunk) -> Option<ServerId> {
        if chunk.pending.is_some() {
            return None;
        }
        let read_only = self.read_only_grants.lock().get(&chunk.handle).copied();
        let by_revocation =
            read_only.filter(|(version, _)| *version == chunk.version).map(|(_, primary)| primary);
        chunk.lease.as_ref().map(|lease| lease.primary).or(by_revocation)
    }

    /// Grant step 1: chooses the members and commits them under a new version. `older` lists servers that are
    /// not confirmed members, but whose replicas hold all acknowledged data.
    async fn prepare_grant(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        options: &GrantOptions,
        EarlierAttempts { avoid, with_read_only_disk, .. }: &EarlierAttempts,
        older: &[(ServerId, String)],
    ) -> Result<(), Setback> {
        let options = &options.clone().replacing(with_read_only_disk);
        let fresh = chunk.confirmed == ChunkVersion::NONE;
        let writer = options.writer && older.is_empty();
        let choice = self.context.soft.with(|cluster, view, now| {
            let chunk_bytes = read::settings(view)?.chunk_bytes.raw();
            let candidates = match &options.joiners {
                // They had room when they were chosen, and their prefetched copy may have taken it since.
                Some(joiners) => {
                    joiners.difference(avoid).filter_map(|id| cluster.candidate(*id, 0, now)).collect()
                }
                None => cluster.nearby_candidates(NewReplicas::of(chunk, chunk_bytes), avoid, now),
            };
            let servers = AvailableServers { avoid, older, candidates: &candidates };
            let choice = plan_grant(cluster, chunk, options, &servers, read::min_replicas(view)?, now)?;
            cluster.servers.count_placements(&choice.joiners());
            Ok::<_, Error>(choice)
        })?;
        let ChosenMembers { members, base, primary } = choice;
        if members.iter().all(|server| with_read_only_disk.contains(server)) {
            let what = format!(
                "chunk {} is only on read-only disks. Until you add a chunkserver or repair a disk, the cluster",
                chunk.handle
            );
            return Err(Error::Busy { what }.into());
        }
        if members.len() == 1 && !writer {
            self.undecided.check_none_is_published(&self.context, reign, chunk, primary, options).await?;
        }
        assert!(base.iter().chain([&primary]).all(|server| members.contains(server)));
        assert!(if fresh { base.is_empty() } else { base.contains(&primary) });
        assert!(!fresh || older.is_empty(), "a chunk that was never confirmed has no older replicas");
        // Guard version_reuse: the state accepts this command only at `expected_version`, and then raises the
        // version by 1.
        let expected_version = chunk.version;
        let handle = chunk.handle;
        let command = if older.is_empty() {
            Command::PrepareGrant { handle, expected_version, members, base, primary, writer, fresh }
        } else {
            Command::PrepareOlder { handle, expected_version, members, base, primary }
        };
        self.commit_prepare(handle, command).await
    }

    pub(super) async fn commit_prepare(&self, handle: ChunkHandle, command: Command) -> Result<(), Setback> {
        fault::try_reach("grant::before_prepare").await?;
        self.commit_step(command).await?;
        fault::try_reach("grant::prepared").await?;
        tracing::debug!(%handle, "grant prepared");
        Ok(())
    }

    /// Commits a command that the state accepts only at one version of the chunk.
    async fn commit_step(&self, command: Command) -> Result<(), Setback> {
        if self.batches.commit(&self.context, &command).await? {
            return Ok(());
        }
        match self.context.log.propose(command).await? {
            Err(rejected @ Rejected::VersionMismatch { .. }) => Err(Setback::Overtaken(rejected.into())),
            decided => Ok(decided.map(drop)?),
        }
    }

    /// Steps 2 to 6 of the pending grant.
    pub(super) async fn complete_pending_grant(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        options: &GrantOptions,
    ) -> Result<(), Setback> {
        // From here on, our heartbeat answers forbid the left-out servers to serve the chunk: the grant's prepare is
        // applied, and `update_chunk` runs under the same lock as the code that computes these answers.
        let (chunk, denied_since) = self.context.soft.with(|cluster, view, now| {
            let chunk = read::chunk(view, handle)?;
            cluster.update_chunk(handle, Some(&chunk), now);
            Ok::<_, Error>((chunk, now))
        })?;
        let Some(pending) = chunk.pending.clone() else {
            return Err(Setback::Overtaken(Error::NoReplica { handle }));
        };
        let readers = EarlierReaders::decide(&*self.context.log.view(), &self.gates, &chunk, &pending)?;
        if chunk.pending_coded().is_some() {
            return self
                .complete_grant_of_shards(reign, &chunk, &pending, readers, &options.form, denied_since)
                .await;
        }
        self.store_version_on_all(reign, &chunk, &pending, readers).await?;
        fault::try_reach("grant::stored").await?;
        let mut content = AdoptedContent::default();
        if !pending.fresh {
            let fences = async {
                wait_for_exclusions(&self.context, reign, &chunk, &pending, denied_since).await;
                Ok(())
            };
            content = futures::try_join!(self.reconcile_members(reign, &chunk, &pending), fences)?.0;
            fault::try_reach("grant::reconciled").await?;
        }
        // Guard cut_with_some_left_out: a truncation of the chunk makes its grant wait here, before the confirm. A
        // grant that leaves out a server must not wait: if it were abandoned meanwhile, that server could serve its old
        // version again. So it goes on, and the truncation starts another grant.
        let leaves_out =
            chunk.changes_form() || chunk.members.iter().any(|server| !pending.members.contains(server));
        // Guard cut_with_readers_kept: nor does a grant wait that began before the truncation, and has kept the readers.
        if !pending.writer && !leaves_out && readers == EarlierReaders::Refused {
            self.gates.check_in_and_wait_if_frozen(handle, pending.version, content.length).await;
        }
        if options.for_client {
            content.sources.clear();
        }
        self.confirm_grant(&chunk, &pending, denied_since, content).await?;
        self.activate_primary(reign, &chunk, &pending).await
    }

    /// Grant step 2: all members store the version. A joining member drops its content when it does so. So it gets the
    /// order only after every base member has stored the version and has answered that its replica is whole (trap
    /// T21). Otherwise the joining member might drop the last good copy.
    async fn store_version_on_all(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        pending: &PendingGrant,
        readers: EarlierReaders,
    ) -> Result<(), Setback> {
        let is_base = |server: &ServerId| pending.fresh || pending.base.contains(server);
        let (base, joiners): (Vec<ServerId>, Vec<ServerId>) =
            pending.members.iter().partition(|at| is_base(at));
        let replies = self.store_version_on(reign, chunk, pending, readers, &base).await?;
        // Guard confirmed_in_memory: after a restart of these members, no replica would have the confirmed version.
        // An operator's decision allows no joiner, and can be repeated.
        if joiners.is_empty()
            && replies.iter().all(|reply| reply.read_only)
            && !is_accepted(&self.context, chunk, pending)?
        {
            return Err(Setback::ReadOnlyDisks(pending.version, base));
        }
        self.check_base_needs_no_other(reign, chunk, pending, &replies).await?;
        let point_of = |it: &pb::StoreVersionReply| Point {
            version: ChunkVersion::from_raw(it.adopted),
            serial: it.serial,
        };
        let points: Vec<Point> = replies.iter().map(point_of).collect();
        self.older.record_base(chunk.handle, pending.version, &points);
        self.store_version_on(reign, chunk, pending, readers, &joiners).await.map(drop)
    }

    /// Grant step 2 for some members: tells them in parallel to store the version. Returns their answers.
    async fn store_version_on(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        pending: &PendingGrant,
        readers: EarlierReaders,
        servers: &[ServerId],
    ) -> Result<Vec<pb::StoreVersionReply>, Setback> {
        if servers.is_empty() {
            return Ok(Vec::new());
        }
        let members = self.context.soft.describe_servers(pending.members.iter().copied());
        let mut member_uuids = Vec::new();
        for server in &pending.members {
            let row = read::server(&*self.context.log.view(), *server)?;
            member_uuids.extend(row.map(|row| row.uuid.bytes().to_vec().into()));
        }
        let chunk_bytes = read::settings(&*self.context.log.view())?.chunk_bytes.raw();
        // An operator may have decided to accept a partial replica. The decision holds only for one version,
        // on one server.
        let accepted = read::accepted_replica(&*self.context.log.view(), chunk.handle)?;
        let accepted = accepted.filter(|it| it.version == pending.version).map(|it| it.server);
        let index = if pending.fresh {
            write_tracking::index_of_watched(&*self.context.log.view(), chunk)?
        } else {
            None
        };
        let replies = futures::future::join_all(servers.iter().map(|server| {
            let request = pb::StoreVersionRequest {
                head: None,
                handle: chunk.handle.raw(),
                version: pending.version.raw(),
                members: members.clone(),
                member_uuids: member_uuids.clone(),
                base: pending.base.iter().map(|server| server.raw()).collect(),
                primary: pending.primary.raw(),
                writer: pending.writer,
                fresh: pending.fresh,
                chunk_bytes,
                accepted: accepted == Some(*server),
                keeps_readers: readers.are_kept_by(chunk, *server),
                file: index.map_or(0, |_| chunk.file.raw()),
                index: index.unwrap_or_default().raw(),
                adopted_min: decoded_form(chunk).map_or(0, |coded| coded.source.raw()),
            };
            self.context.servers.store_version(reign, *server, request)
        }))
        .await;
        // A replica from an older copy of a data directory reports itself as partial. It may still be in the base if
        // another member is whole, or if the chunk has no other kind of replica left.
        let is_partial = |reply: &pb::StoreVersionReply| reply.partial && !reply.only_damaged;
        let has_whole = replies.iter().any(|reply| reply.as_ref().is_ok_and(|reply| !is_partial(reply)));
        let may_compare = has_whole
            || self
                .context
                .soft
                .with(|cluster, _, now| cluster.servers.has_only_restored_replicas(chunk, now));
        let (mut stored, mut failed) = (Vec::new(), Vec::new());
        for (server, reply) in servers.iter().zip(replies) {
            match reply {
                Ok(reply) if reply.version > pending.version.raw() => {
                    return Err(Setback::Overtaken(Error::NoReplica { handle: chunk.handle }));
                }
                // Guard partial_forgotten: a member that says it may have lost bytes can't be in the base.
                Ok(reply)
                    if is_partial(&reply)
                        && !(reply.restored && may_compare)
                        && accepted != Some(*server)
                        && !pending.fresh
                        && pending.base.contains(server) =>
                {
                    failed.push((*server, Error::NotValidated { handle: chunk.handle, damaged: false }));
                }
                // Guard version_not_durable: only a member that has stored the version counts.
                Ok(reply) if reply.version == pending.version.raw() => stored.push(reply),
                Ok(_) => failed.push((
                    *server,
                    Error::internal(
                        "a chunkserver did not store the new chunk version that the leader sent it",
                    ),
                )),
                Err(error) => failed.push((*server, self.suspect_if_unusable(*server, error)?)),
            }
        }
        if failed.is_empty() { Ok(stored) } else { Err(Setback::Members(failed)) }
    }

    /// Refuses a base whose replicas may all lack data, while another confirmed member may have that data.
    async fn check_base_needs_no_other(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        pending: &PendingGrant,
        base: &[pb::StoreVersionReply],
    ) -> Result<(), Setback> {
        let is_suspect = |it: &pb::StoreVersionReply| it.partial || it.doubted_length.is_some();
        if pending.fresh
            || !base.iter().all(is_suspect)
            || decoded_form(chunk).is_some()
            || is_accepted(&self.context, chunk, pending)?
        {
            return Ok(());
        }
        let (mut has_doubted, mut has_complete) = (false, false);
        for reply in base {
            let is_doubted = may_lack_writes(&*self.context.log.view(), chunk, reply)?;
            has_doubted |= is_doubted;
            has_complete |= !is_doubted && !reply.restored;
        }
        // Guard damaged_log_wins: if each replica of the base may have lost acknowledged mutations, wait for the other members.
        let may_lack_writes = has_doubted && !has_complete;
        if may_lack_writes {
            match LeftOutMembers::find(&self.context, chunk, pending)?.ask(&self.context, reign, chunk).await
            {
                LeftOut { is_any_alive: true, .. } => return Err(Setback::LacksBlocks(pending.version)),
                LeftOut { may_have_blocks: true, .. } => {
                    return Err(Error::NoReplica { handle: chunk.handle }.into());
                }
                LeftOut { .. } => {}
            }
        }
        let may_lack_data = may_lack_writes || base.iter().all(|it| it.only_damaged);
        if may_lack_data && may_empty_current_replica(&self.context, reign, chunk, pending).await {
            return Err(Setback::LacksBlocks(pending.version));
        }
        Ok(())
    }

    /// Grant steps 3 and 4: the primary answers when every member has adopted the content.
    async fn reconcile_members(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        pending: &PendingGrant,
    ) -> Result<AdoptedContent, Setback> {
        let members = LeftOutMembers::find(&self.context, chunk, pending)?;
        let mut left_out = members.without_asking();
        let mut answer = self.order_reconciliation(reign, chunk, pending, &left_out).await;
        // The base lacks a block, which is rare. Only now does it matter what the others have.
        if matches!(answer, Err(Error::Corrupt { .. })) {
            left_out = members.ask(&self.context, reign, chunk).await;
            if !left_out.may_have_blocks || !left_out.lost_blocks.is_empty() {
                answer = self.order_reconciliation(reign, chunk, pending, &left_out).await;
            }
        }
        match answer {
            Ok(reply) => Ok(AdoptedContent {
                sources: self.older.record_sources(chunk.handle, pending.version, &reply),
                length: reply.length,
            }),
            // Guard late_activation: the primary restarted, and this version can't make it the primary again.
            Err(error @ Error::NotPrimary { .. }) => Err(Setback::Restarted(error)),
            Err(Error::Corrupt { .. }) if left_out.is_any_alive => Err(Setback::LacksBlocks(pending.version)),
            // The shards still have the content, and must not wait for the disk of a new replica.
            Err(Error::Unreadable { .. }) if decoded_form(chunk).is_some() => {
                Err(Setback::LacksBlocks(pending.version))
            }
            // The grant has to wait for a server or a disk.
            Err(Error::Corrupt { .. } | Error::Unreadable { .. }) => {
                Err(Error::NoReplica { handle: chunk.handle }.into())
            }
            Err(error) => Err(self.blame_server(reign, chunk, pending, error).await),
        }
    }

    async fn order_reconciliation(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        pending: &PendingGrant,
        left_out: &LeftOut,
    ) -> Result<pb::ReconcileReply> {
        // Guard alone_unverified: if the base has only one member, that member must verify its checksums first, because
        // after the confirm the other replicas no longer count (docs/develop/decisions/0021).
        let alone = pending.base.len() == 1 && chunk.members.len() > 1;
        let request = pb::ReconcileRequest {
            head: None,
            handle: chunk.handle.raw(),
            version: pending.version.raw(),
            // Guard left_out_unverified: so must the primary, if a live member could still supply its bad blocks.
            verify: alone || left_out.is_any_alive,
            allows_gaps: !left_out.may_have_blocks,
            lost_blocks: left_out.lost_blocks.bitmap().to_vec().into(),
            // No limit: a writer may begin to wait for any grant. Repairs prefetch at the repair rate, and begin at that pace.
            copy_bytes_per_second: 0,
        };
        tokio::select! {
            answer = self.context.servers.reconcile(reign, pending.primary, request) => answer,
            () = self.context.servers.wait_until_silent(pending.primary) => Err(Error::unavailable("the chunkserver with the chunk's primary replica has stopped sending heartbeats")),
        }
    }

    /// Grant step 5: commits the confirm.
    pub(super) async fn confirm_grant(
        &self,
        chunk: &Chunk,
        pending: &PendingGrant,
        since: Moment,
        AdoptedContent { sources, length }: AdoptedContent,
    ) -> Result<(), Setback> {
        let handle = chunk.handle;
        fault::try_reach("grant::before_confirm").await?;
        let lease_expires_at = self.context.clock.wall().plus(LEASE);
        // Guard confirm_not_cas: the state refuses the confirm unless this version is still the pending one.
        let version = pending.version;
        let command =
            if !pending.writer && read::cluster_level(&*self.context.log.view())? >= PRECONDITIONS_LEVEL {
                Command::ConfirmRevocation { handle, version, sources, length }
            } else if sources.is_empty() || check_cluster_version(&*self.context.log, BEFORE_FILES).is_err() {
                Command::ConfirmGrant { handle, version, lease_expires_at }
            } else {
                Command::ConfirmUnasked { handle, version, lease_expires_at, sources }
            };
        self.commit_step(command).await?;
        self.forms.record_confirm(chunk, self.context.clock.moment());
        fault::try_reach("grant::confirmed").await?;
        self.context.soft.with(|cluster, view, now| {
            match chunk.pending_coded() {
                Some(coded) => coded.shards.iter().for_each(|&(index, server)| {
                    cluster.record_adoption(
                        ShardHandle::new(handle, index).stored(),
                        version,
                        &[server],
                        since,
                    );
                }),
                None => cluster.record_adoption(handle, version, &pending.members, since),
            }
            cluster.refresh_chunk(handle, view, now);
        });
        tracing::debug!(%handle, version = %pending.version, members = ?pending.members, "grant confirmed");
        Ok(())
    }

    /// Grant step 6, after the confirm is committed: activates the primary.
    #[expect(clippy::wildcard_enum_match_arm, reason = "`blame_server` decides what any other error means")]
    async fn activate_primary(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        pending: &PendingGrant,
    ) -> Result<(), Setback> {
        let handle = chunk.handle;
        let primary = pending.primary;
        if let Err(error) =
            self.context.servers.activate_primary(reign, primary, handle, pending.version).await
        {
            return Err(match error {
                Error::NotPrimary { .. } => Setback::Overtaken(error),
                _ => self.blame_server(reign, chunk, pending, error).await,
            });
        }
        fault::try_reach("grant::activated").await?;
        if !pending.writer {
            self.read_only_grants.lock().insert(handle, (pending.version, primary));
        }
        Ok(())
    }

    /// Marks an unreachable or full server as suspect: no new replicas until its next heartbeat. Returns `error`, or
    /// ends the grant if the server has seen a newer leader.
    #[expect(clippy::wildcard_enum_match_arm, reason = "after any other error, the server can take replicas")]
    pub(super) fn suspect_if_unusable(&self, server: ServerId, error: Error) -> Result<Error, Setback> {
        match error {
            Error::StaleTerm { .. } => Err(Setback::End(Error::NotLeader { leader: None })),
            error @ (Error::Unavailable { .. } | Error::WrongServer { .. } | Error::DiskFull { .. }) => {
                self.context.soft.with(|cluster, _, _| cluster.servers.mark_suspect(server));
                Ok(error)
            }
            error => Ok(error),
        }
    }

    /// Decides which server is at fault when the primary of a pending grant returns an error: the member that the
    /// error names, or the primary itself.
    async fn blame_server(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        pending: &PendingGrant,
        error: Error,
    ) -> Setback {
        let primary = pending.primary;
        if matches!(error, Error::CutOff { .. }) {
            let PendingGrant { members, base, .. } = pending;
            let failed =
                self.context.servers.find_cut_off_servers(reign, chunk.handle, members, base, primary).await;
            return Setback::Members(failed.into_iter().map(|server| (server, error.clone())).collect());
        }
        if let Error::MemberFailed { server, .. } = error
            && pending.members.contains(&server)
        {
            // A primary that is cut off from the network may report the other members as failed, one by one. So after
            // it has reported the last one, check whether the primary itself is cut off.
            let is_last = pending.base.iter().all(|member| *member == primary || *member == server);
            if is_last && server != primary && chunk.members.len() > 2 {
                let Chunk { handle, members, .. } = chunk;
                let failed = self
                    .context
                    .servers
                    .find_cut_off_servers(reign, *handle, members, members, primary)
                    .await;
                if failed == BTreeSet::from([primary]) {
                    return Setback::CutOff(primary, error);
                }
            }
            return Setback::Members(vec![(server, error)]);
        }
        match self.suspect_if_unusable(primary, error) {
            Ok(error) => Setback::Members(vec![(primary, error)]),
            Err(over) => over,
        }
    }
}
