//! Keeps the lengths, modification times and change counters of files up to date in the state. While clients
//! write a chunk, its primary reports the changes with its heartbeats. After the lease has ended, the leader
//! asks once more, so that the length is right even if the client or the primary was killed. The leader also
//! asks for the lengths of files from before cluster version 2.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::leader::shared::chunkserver_calls::has_content;
use futures::{StreamExt, TryStreamExt};
use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_proto::{Error, Result, fault, pb};
use gfs_state::chunks::write_tracking::{self, WRITES_MAX};
use gfs_state::lookup::read;
use gfs_state::schema::command::{ATTRIBUTES_LEVEL, WriteReport};
use gfs_state::{Chunk, Command, Point, Rejected};
use parking_lot::Mutex;

use crate::cluster::Reign;
use crate::leader::grants::options::GrantOptions;
use crate::leader::grants::restored_forms::may_have_other_form;
use crate::leader::grants::start::{GRANT_TIMEOUT, Grants};
use crate::leader::leases::primaries::Primaries;
use crate::leader::leases::writers::Writers;
use crate::leader::shared::context::Context;

/// Maximum number of written chunks that wait to be recorded.
const WRITTEN_MAX: usize = 16 * 1024;
/// Maximum number of chunks whose final lengths one step asks for.
const ASKED_MAX: usize = 2048;
/// Maximum number of chunks that are asked about at the same time.
const ASKED_AT_ONCE: usize = 64;
/// Maximum number of leases that one step revokes because their chunks were overwritten, or no replica can tell the committed length.
const REVOKED_MAX: usize = 64;

#[derive(Default)]
struct WriteReports {
    /// The reports of primaries since the last tick.
    waiting: BTreeMap<ChunkHandle, WriteReport>,
    /// For each chunk: the version and mutation count that this leader has recorded last.
    recorded: BoundedCache<ChunkHandle, Point, WRITTEN_MAX>,
    /// Where the next search for ended leases starts.
    searched: ChunkHandle,
}

/// Whether a chunk needs a new version before the masters stop tracking its writes. From then on, they recognise an incomplete
/// replica only by an old version or a short length. Revoking the lease gives the chunk that version.
// Guard overwrite_lost_unnoticed: a replica that has lost an overwrite has the right length.
fn needs_new_version(chunk: &Chunk, primary: &pb::InspectReplicaReply) -> bool {
    // A chunk that was shared may be shorter than its file says, so its length proves nothing.
    chunk.members.len() > 1
        && (primary.may_have_overwrites || (chunk.history.was_shared && primary.serial > 0))
}

/// Learns from chunkservers what clients have written, and records it in the state.
pub(crate) struct Lengths {
    context: Arc<Context>,
    grants: Arc<Grants>,
    primaries: Arc<Primaries>,
    writers: Arc<Writers>,
    reports: Mutex<WriteReports>,
}

impl Lengths {
    pub(crate) fn new(
        context: Arc<Context>,
        grants: Arc<Grants>,
        primaries: Arc<Primaries>,
        writers: Arc<Writers>,
    ) -> Self {
        Self { context, grants, primaries, writers, reports: Mutex::default() }
    }

    pub(crate) fn begin_reign(&self) {
        *self.reports.lock() = WriteReports::default();
    }

    /// The length, version and mutation count of a chunk's committed content. Clients may be writing the chunk.
    ///
    /// If the primary has failed or restarted, only a new grant can tell what is committed. This call starts that
    /// grant. Otherwise a client that only wants the length would have to wait until the lease ends.
    pub(crate) async fn ensure_primary_and_fetch_length(
        &self,
        reign: &Reign,
        chunk: &Chunk,
    ) -> Result<WriteReport> {
        let answer = self.ask_committed_length(reign, chunk).await;
        let Err(error) = answer else { return answer };
        tracing::debug!(handle = %chunk.handle, %error, "the primary can't tell the committed length");
        self.primaries.ensure_active_primary(reign, chunk.handle).await?;
        let chunk = self.context.chunk(chunk.handle)?;
        self.ask_committed_length(reign, &chunk).await
    }

    async fn ask_committed_length(&self, reign: &Reign, chunk: &Chunk) -> Result<WriteReport> {
        self.check_form_is_known(chunk)?;
        let handle = chunk.handle;
        if chunk.confirmed == ChunkVersion::NONE {
            // No client ever got a lease, so the chunk is empty.
            let point = Point { version: chunk.version, serial: 0 };
            return Ok(WriteReport { handle, point, length: 0 });
        }
        if let Some(coded) = chunk.coded() {
            let point = Point { version: chunk.confirmed, serial: 0 };
            return Ok(WriteReport { handle, point, length: coded.length });
        }
        let replica = self.inspect_whole_replica(reign, chunk).await?;
        // After a grant that allows no writes, all members have the same content, and all of it is committed. So use
        // the whole length, even if the member doesn't know yet that all of it is committed.
        let is_read_only = chunk.lease.is_none() && chunk.pending.is_none();
        if is_read_only && replica.adopted == chunk.confirmed.raw() {
            let point = Point { version: chunk.confirmed, serial: replica.serial };
            return Ok(WriteReport { handle, point, length: replica.length });
        }
        let length = replica.committed_length.ok_or(Error::GrantPending { handle })?;
        // Members other than the primary may not know yet that their last mutations are committed and acknowledged.
        let serial =
            replica.committed_serial.or_else(|| (length == replica.length).then_some(replica.serial));
        let serial = serial.ok_or(Error::GrantPending { handle })?;
        let point = Point { version: ChunkVersion::from_raw(replica.adopted), serial };
        Ok(WriteReport { handle, point, length })
    }

    /// The final length, version and mutation count of a chunk that no client writes any more. `None` if only a new
    /// grant can tell, because the last mutation may be on some replicas only, or if the chunk [needs one](needs_new_version).
    async fn ask_final_length(&self, reign: &Reign, chunk: &Chunk) -> Result<Option<WriteReport>> {
        if chunk.confirmed == ChunkVersion::NONE || chunk.coded().is_some() {
            return self.ask_committed_length(reign, chunk).await.map(Some);
        }
        self.check_form_is_known(chunk)?;
        let replica = self.inspect_whole_replica(reign, chunk).await?;
        // Without a lease, all members have the same content, and all of it is committed.
        let is_certain = chunk.lease.is_none()
            || (replica.committed_length == Some(replica.length) && !needs_new_version(chunk, &replica));
        let point = Point { version: ChunkVersion::from_raw(replica.adopted), serial: replica.serial };
        Ok(is_certain.then_some(WriteReport { handle: chunk.handle, point, length: replica.length }))
    }

    /// Restored masters may name pieces that lack later writes. Only a grant finds the newest content.
    fn check_form_is_known(&self, chunk: &Chunk) -> Result<()> {
        if may_have_other_form(&self.context, chunk)? {
            Err(Error::NoReplica { handle: chunk.handle })
        } else {
            Ok(())
        }
    }

    /// Inspects the primary's replica, or any current member's if the chunk has no lease. Fails unless the replica is
    /// whole.
    async fn inspect_whole_replica(&self, reign: &Reign, chunk: &Chunk) -> Result<pb::InspectReplicaReply> {
        let handle = chunk.handle;
        let server: Option<ServerId> = match &chunk.lease {
            Some(lease) => Some(lease.primary),
            None => self.context.soft.with(|cluster, _, now| {
                let current = cluster.usable_current_members(chunk, &BTreeSet::new(), now);
                current.first().map(|(server, _)| *server)
            }),
        };
        let server = server.ok_or(Error::NoReplica { handle })?;
        let replica = self.context.servers.inspect_replica(reign, server, handle).await?;
        let is_current = has_content(&replica) && replica.adopted >= chunk.confirmed.raw();
        if is_current { Ok(replica) } else { Err(Error::NoReplica { handle }) }
    }

    /// Makes the recorded length of a file exact. The caller must block new leases on the file during the call.
    pub(crate) async fn revoke_and_record_exact_length(&self, reign: &Reign, file: EntryId) -> Result<()> {
        let uncertain = self.last_chunks_with_uncertain_length(file)?;
        if uncertain.is_empty() {
            return Ok(());
        }
        let handles = uncertain.iter().map(|chunk| chunk.handle).collect();
        self.grants.revoke_leases(reign, handles).await.map_err(|(_, error)| error)?;
        let mut writes = Vec::new();
        for Chunk { handle, .. } in uncertain {
            let chunk = self.context.chunk(handle)?;
            writes.push(self.ask_final_length(reign, &chunk).await?.ok_or(Error::GrantPending { handle })?);
        }
        self.context.log.propose(Command::NoteWrites { writes, is_final: true }).await??;
        Ok(())
    }

    /// Revokes the leases of those chunks of a file that [need a new version](needs_new_version), before its writer ends their watch.
    pub(crate) async fn revoke_leases_of_overwritten(&self, reign: &Reign, file: EntryId) -> Result<()> {
        let revoke = |(handle, _)| async move {
            let chunk = match self.context.chunk(handle) {
                Ok(chunk)
                    if (chunk.lease.is_some() || chunk.pending.is_some()) && chunk.members.len() > 1 =>
                {
                    chunk
                }
                Ok(_) | Err(Rejected::NoSuchChunk { .. }) => return Ok(()),
                Err(rejected) => return Err(rejected.into()),
            };
            match self.inspect_whole_replica(reign, &chunk).await {
                Ok(replica) if !needs_new_version(&chunk, &replica) => Ok(()),
                Ok(_) | Err(_) => self.grants.revoke_lease(reign, handle).await.map_err(|error| {
                    tracing::debug!(%handle, %error, "revoking a lease before a rename failed: the client will retry");
                    Error::GrantPending { handle }
                }),
            }
        };
        let watched = write_tracking::watched_chunks_of(&*self.context.log.view(), file)?;
        let Some(&(handle, _)) = watched.last() else { return Ok(()) };
        let revoked =
            futures::stream::iter(watched).map(revoke).buffer_unordered(ASKED_AT_ONCE).try_collect();
        // The grants go on, and the client asks again.
        tokio::time::timeout(GRANT_TIMEOUT, revoked).await.unwrap_or(Err(Error::GrantPending { handle }))
    }

    /// Records the length of a chunk after an operator has accepted a partial replica. The file may have become
    /// shorter, and readers would otherwise wait for the missing bytes. After a failure, the next tick asks for the
    /// length again.
    pub(crate) async fn record_accepted_length(&self, reign: &Reign, handle: ChunkHandle) -> Result<()> {
        if !self.are_lengths_tracked()? {
            return Ok(());
        }
        let chunk = self.context.chunk(handle)?;
        let written = self.ask_final_length(reign, &chunk).await?.ok_or(Error::GrantPending { handle })?;
        self.context.log.propose(Command::NoteWrites { writes: vec![written], is_final: true }).await??;
        Ok(())
    }

    /// The last chunks of a file, without those whose exact length is recorded.
    fn last_chunks_with_uncertain_length(&self, file: EntryId) -> Result<Vec<Chunk>> {
        let view = self.context.log.view();
        let entry = read::file_by_id(&*view, file)?;
        let mut uncertain = Vec::new();
        for index in write_tracking::chunks_from_recorded_end(&*view, &entry)?.map(ChunkIndex::from_raw) {
            let handle = read::file_chunk(&*view, file, index)?;
            if write_tracking::watched_chunks(&*view, handle, 1)?.items.first() == Some(&handle) {
                uncertain.push(read::chunk(&*view, handle)?);
            }
        }
        Ok(uncertain)
    }

    /// Records all writes to a file that were acknowledged before this call. The masters normally hear of writes up to
    /// half a second late, so a request to replace the file only if it is unchanged could miss them and destroy them.
    /// Costs nothing if no client has written the file lately.
    pub(crate) async fn record_latest_writes(&self, reign: &Reign, file: EntryId) -> Result<()> {
        let noted = write_tracking::watched_chunks_of(&*self.context.log.view(), file)?;
        let recording = async {
            // Record each batch at once: if the request times out, its next attempt has less to do.
            for chunks in noted.chunks(ASKED_AT_ONCE) {
                let ask = |(handle, recorded)| self.fetch_length_if_changed(reign, handle, recorded);
                let written = futures::stream::iter(chunks.to_vec()).map(ask).buffered(ASKED_AT_ONCE);
                let written: Vec<Option<WriteReport>> = written.try_collect().await?;
                let writes: Vec<WriteReport> = written.into_iter().flatten().collect();
                if !writes.is_empty() {
                    self.context.log.propose(Command::NoteWrites { writes, is_final: false }).await??;
                }
            }
            Ok(())
        };
        let unknown = |why: &dyn std::fmt::Display| {
            Error::unavailable(format!(
                "can't find out the latest length and modification time of file {file}: {why}"
            ))
        };
        match tokio::time::timeout(GRANT_TIMEOUT, recording).await {
            Ok(Err(error @ (Error::NoReplica { .. } | Error::GrantPending { .. }))) => Err(unknown(&error)),
            Ok(recorded) => recorded,
            Err(late) => Err(unknown(&late)),
        }
    }

    /// A chunk's committed length and point (version and mutation count). `None` if the point still equals
    /// `recorded`, or the chunk is gone.
    async fn fetch_length_if_changed(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        recorded: Point,
    ) -> Result<Option<WriteReport>> {
        let chunk = match self.context.chunk(handle) {
            // The file was truncated, or has its own copy of a shared chunk by now.
            Err(Rejected::NoSuchChunk { .. }) => return Ok(None),
            found => found?,
        };
        match self.ensure_primary_and_fetch_length(reign, &chunk).await {
            Ok(written) => Ok(Some(written).filter(|written| written.point != recorded)),
            Err(_) if matches!(self.context.chunk(handle), Err(Rejected::NoSuchChunk { .. })) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Queues a primary's report of what was written to a chunk. If the queue is full, the next heartbeat repeats the
    /// report.
    pub(crate) fn add_write_report(&self, written: WriteReport) {
        let mut reports = self.reports.lock();
        let is_news = reports.recorded.peek(&written.handle) != Some(&written.point);
        if is_news && (reports.waiting.len() < WRITTEN_MAX || reports.waiting.contains_key(&written.handle)) {
            reports.waiting.insert(written.handle, written);
        }
    }

    fn are_lengths_tracked(&self) -> Result<bool> {
        Ok(read::cluster_level(&*self.context.log.view())? >= ATTRIBUTES_LEVEL)
    }

    /// Records what primaries have reported since the last tick.
    pub(crate) async fn record_reported_writes(&self) -> Result<()> {
        let reported = std::mem::take(&mut self.reports.lock().waiting);
        if reported.is_empty() || !self.are_lengths_tracked()? {
            return Ok(());
        }
        fault::try_reach("leader::before_note_writes").await?;
        let reported: Vec<WriteReport> = reported.into_values().collect();
        for writes in reported.chunks(WRITES_MAX) {
            self.context
                .log
                .propose(Command::NoteWrites { writes: writes.to_vec(), is_final: false })
                .await??;
            self.reports.lock().recorded.extend(writes.iter().map(|written| (written.handle, written.point)));
        }
        Ok(())
    }

    /// Asks for the final lengths of written chunks whose leases have ended, and records them.
    pub(crate) async fn record_final_lengths_or_revoke(&self, reign: &Reign) -> Result<()> {
        if !self.are_lengths_tracked()? {
            return Ok(());
        }
        let ended = self.next_chunks_with_ended_lease(reign)?;
        let ask = |chunk: Chunk| async move { (self.ask_final_length(reign, &chunk).await, chunk) };
        let answers: Vec<_> =
            futures::stream::iter(ended).map(ask).buffer_unordered(ASKED_AT_ONCE).collect().await;
        let mut writes = Vec::new();
        let mut unclear = 0;
        for (answer, chunk) in answers {
            let handle = chunk.handle;
            match answer {
                Ok(Some(written)) => writes.push((written, chunk)),
                // A revocation makes all replicas equal. After that, the next round asks for the length again.
                Ok(None) | Err(Error::Unavailable { .. } | Error::NoReplica { .. })
                    if unclear < REVOKED_MAX =>
                {
                    unclear += 1;
                    self.grants.start_grant(reign, handle, GrantOptions::new(false))?;
                }
                Ok(None) => {}
                Err(error) => tracing::debug!(%handle, %error, "chunk length not known yet"),
            }
        }
        // Sorted by handle, so that the log doesn't depend on which server was faster.
        writes.sort_by_key(|(written, _)| written.handle);
        for writes in writes.chunks(WRITES_MAX) {
            fault::try_reach("leader::before_settle").await?;
            let writes = self.reports_of_unchanged_chunks(writes);
            self.context.log.propose(Command::NoteWrites { writes, is_final: true }).await??;
        }
        Ok(())
    }

    /// A lease that has run out stays in the chunk's row, and revoking it needs a replica. So a single server that is down would block
    /// every snapshot above its files.
    pub(crate) fn revoke_idle_leases_of_single_replicas(&self, reign: &Reign) -> Result<()> {
        let wall = self.context.clock.wall();
        let ended = self.context.soft.with(|cluster, _, _| {
            cluster.single_replica_leases.find_next_ended(wall, ASKED_MAX, REVOKED_MAX)
        });
        for handle in ended {
            let is_idle =
                |chunk: Chunk| chunk.lease.is_some() && !self.writers.may_have_writer(reign, &chunk);
            if self.context.chunk(handle).is_ok_and(is_idle) {
                self.grants.start_grant(reign, handle, GrantOptions::new(false))?;
            }
        }
        Ok(())
    }

    /// Drops stale reports. A chunk can be written again while the leader waits for the rest of the batch. Recording its
    /// old length as final would stop the tracking of the chunk, and miss that write.
    fn reports_of_unchanged_chunks(&self, answers: &[(WriteReport, Chunk)]) -> Vec<WriteReport> {
        let view = self.context.log.view();
        let is_unchanged =
            |asked: &Chunk| read::chunk(&*view, asked.handle).is_ok_and(|chunk| chunk == *asked);
        answers.iter().filter(|(_, asked)| is_unchanged(asked)).map(|(written, _)| *written).collect()
    }

    /// The next chunks whose final length is not recorded and that no client can write any more.
    fn next_chunks_with_ended_lease(&self, reign: &Reign) -> Result<Vec<Chunk>> {
        let from = self.reports.lock().searched;
        let view = self.context.log.view();
        let page = write_tracking::watched_chunks(&*view, from, ASKED_MAX)?;
        let next = page.items.last().filter(|_| page.more).map(|last| last.raw().saturating_add(1));
        self.reports.lock().searched = ChunkHandle::from_raw(next.unwrap_or_default());
        let mut ended = Vec::new();
        for handle in page.items {
            let chunk = read::chunk(&*view, handle)?;
            let is_new = chunk.confirmed == ChunkVersion::NONE;
            if !is_new && !self.writers.may_have_writer(reign, &chunk) {
                ended.push(chunk);
            }
        }
        Ok(ended)
    }
}
