//! Gives leases to clients, and renews them (GFS §3.1).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_proto::time::{Moment, UnixMs};
use gfs_proto::{Error, Result};
use gfs_state::chunks::write_tracking;
use gfs_state::lookup::{frozen, read};
use gfs_state::schema::command::ATTRIBUTES_LEVEL;
use gfs_state::{Applied, Chunk, Command, View};
use parking_lot::Mutex;

use super::copy_on_write::{ChunkPosition, Copies, chunk_at};
use super::primaries::Primaries;
use super::writers::Writers;
use crate::cluster::Reign;
use crate::leader::grants::driver::LEASE;
use crate::leader::grants::options::GrantOptions;
use crate::leader::grants::start::{GRANTS_MAX, Grants, wait_for_grant};
use crate::leader::shared::context::Context;

/// A lease with less time left than this is renewed before a client gets it.
const LEASE_LEFT_MIN: Duration = Duration::from_secs(2);
const _: () = assert!(LEASE_LEFT_MIN.as_millis() < LEASE.as_millis());
/// If clients report a primary as unreachable for this long although the leader reaches it, another member
/// becomes the primary.
const COMPLAINT_MIN: Duration = Duration::from_secs(4);
/// Reports of an unreachable primary that are further apart than this are treated as separate problems.
const COMPLAINT_GAP: Duration = Duration::from_secs(10);
/// Maximum number of chunks for which reports of unreachable primaries are kept. With more, all reports are forgotten.
const COMPLAINTS_MAX: usize = 1024;

/// A client's report that a server of its lease has failed. The leader checks it before acting on it (trap T2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FailureHint {
    /// The version of the chunk at which the server failed.
    pub(crate) version: ChunkVersion,
    /// The server that failed, if the caller can tell.
    pub(crate) server: Option<ServerId>,
}

/// Primaries that clients report as unreachable, although the leader reaches them.
///
/// If the primary stayed the same, these clients would fail for ever, although they may reach the other
/// members. A single report is no reason to act (trap T2), because the client's own network may be at fault.
/// So another member becomes the primary, at most once in [`COMPLAINT_MIN`], and no server is excluded.
#[derive(Debug, Default)]
struct PrimaryComplaints(BoundedCache<ChunkHandle, Complaint, COMPLAINTS_MAX>);

#[derive(Debug)]
struct Complaint {
    version: ChunkVersion,
    first: Moment,
    last: Moment,
}

impl PrimaryComplaints {
    /// Returns whether clients have been unable to reach the primary of this version for [`COMPLAINT_MIN`].
    fn add_and_check_due(&mut self, handle: ChunkHandle, version: ChunkVersion, now: Moment) -> bool {
        let known = self.0.get_or_insert_with(handle, || Complaint { version, first: now, last: now });
        if known.version != version || now.since(known.last) > COMPLAINT_GAP {
            *known = Complaint { version, first: now, last: now };
        }
        known.last = now;
        let is_enough = now.since(known.first) >= COMPLAINT_MIN;
        if is_enough {
            self.0.remove(&handle);
        }
        is_enough
    }
}

/// A running lease, as clients get it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClientLease {
    pub(crate) handle: ChunkHandle,
    pub(crate) version: ChunkVersion,
    pub(crate) primary: ServerId,
    /// All members, the primary first.
    pub(crate) members: Vec<ServerId>,
    pub(crate) remaining: Duration,
}

/// Finds or makes the leases that clients ask for.
pub(crate) struct Leases {
    context: Arc<Context>,
    grants: Arc<Grants>,
    primaries: Arc<Primaries>,
    copies: Arc<Copies>,
    writers: Arc<Writers>,
    complaints: Mutex<PrimaryComplaints>,
}

impl Leases {
    pub(crate) fn new(
        context: Arc<Context>,
        grants: Arc<Grants>,
        primaries: Arc<Primaries>,
        copies: Arc<Copies>,
        writers: Arc<Writers>,
    ) -> Self {
        Self { context, grants, primaries, copies, writers, complaints: Mutex::default() }
    }

    /// Like [`Self::unshare_and_lease_chunk`], but doesn't check that the file is writable, or copy a shared chunk.
    #[cfg(any(test, fuzzing))]
    pub(crate) async fn lease_chunk(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        hint: Option<FailureHint>,
    ) -> Result<ClientLease> {
        wait_for_grant(handle, self.find_or_grant_lease(reign, handle, hint)).await
    }

    /// The lease of a file's chunk. A chunk that is shared with a snapshot is copied first (GFS §3.4).
    /// Fails with [`Error::GrantPending`] if that is slow, or while the file is snapshotted, deleted or truncated.
    pub(crate) async fn unshare_and_lease_chunk(
        &self,
        reign: &Reign,
        position: ChunkPosition,
        handle: ChunkHandle,
        hint: Option<FailureHint>,
    ) -> Result<ClientLease> {
        self.check_writable(position.file, handle)?;
        let finding = async {
            let own = self.copies.copy_if_shared(reign, position, handle).await?;
            let hint = hint.filter(|_| own == handle);
            let leased = self.find_or_grant_lease(reign, own, hint).await?;
            self.invalidate_older_replicas(&leased).await?;
            self.expect_writes(position, own).await?;
            self.end_appends_before(reign, position).await?;
            if position.index.next().raw()
                < read::file_by_id(&*self.context.log.view(), position.file)?.chunk_count
            {
                self.end_appends(reign, own).await?;
            }
            // Record the lease before `check_writable`, so that a deletion after that check finds the lease.
            self.writers.record_lease(own);
            self.check_writable(position.file, own)?;
            // Guard leased_behind_a_copy: while we waited, a snapshot may have been taken, and another writer may have
            // given the file a copy of the chunk. Then our chunk belongs only to the snapshot, and writes to it would
            // not appear in the file.
            let present = chunk_at(&*self.context.log, position)?;
            if present.handle != own || self.copies.needs_copy(&present, position.file)? {
                return Err(Error::GrantPending { handle });
            }
            Ok(leased)
        };
        match wait_for_grant(handle, finding).await {
            // A truncation has removed the chunk meanwhile. Clients take this error as final, so make them ask again.
            Err(Error::NoSuchChunk { handle: gone })
                if !chunk_at(&*self.context.log, position).is_ok_and(|present| present.handle == gone) =>
            {
                Err(Error::GrantPending { handle })
            }
            leased => leased,
        }
    }

    /// Call this before the chunk at `position` is added, and again before it is written: the earlier chunk may get a lease in between.
    pub(crate) async fn end_appends_before(&self, reign: &Reign, position: ChunkPosition) -> Result<()> {
        let Some(index) = position.index.raw().checked_sub(1).map(ChunkIndex::from_raw) else {
            return Ok(());
        };
        let earlier = read::file_chunks(&*self.context.log.view(), position.file, index, 1)?.pop();
        let Some((_, Chunk { handle, .. })) = earlier else { return Ok(()) };
        wait_for_grant(handle, self.end_appends(reign, handle)).await
    }

    // Guard append_before_successor: a client that has the lease would go on appending in the middle of the file.
    async fn end_appends(&self, reign: &Reign, handle: ChunkHandle) -> Result<()> {
        let chunk = self.context.chunk(handle)?;
        // Whoever gets a lease from now on comes through `unshare_and_lease_chunk`.
        if chunk.confirmed == ChunkVersion::NONE || !self.writers.may_have_writer(reign, &chunk) {
            return Ok(());
        }
        let mut failed = BTreeSet::new();
        match (&chunk.lease, &chunk.pending) {
            (None, None) => return Ok(()),
            (Some(lease), _) => {
                match self.context.servers.end_appends(reign, lease.primary, handle, chunk.confirmed).await {
                    // This primary orders nothing more.
                    Ok(())
                    | Err(
                        Error::NotPrimary { .. }
                        | Error::MemberFailed { .. }
                        | Error::CutOff { .. }
                        | Error::VersionMismatch { .. },
                    ) => return Ok(()),
                    Err(_) => failed.extend([lease.primary]),
                }
            }
            (None, Some(_)) => {}
        }
        // Any new version ends the leases that clients have.
        self.primaries.replace_primary(reign, handle, failed).await?;
        if self.context.chunk(handle)?.confirmed > chunk.confirmed {
            Ok(())
        } else {
            Err(Error::GrantPending { handle })
        }
    }

    /// Checks that a client may get a lease on this file: it must not be deleted, nor blocked for a snapshot,
    /// deletion or truncation. This is the last check before the client is answered, so a deletion that comes
    /// later finds the lease in the state.
    fn check_writable(&self, file: EntryId, handle: ChunkHandle) -> Result<()> {
        if self.writers.is_blocked(file) {
            return Err(Error::GrantPending { handle });
        }
        // Read this first: the view must not be older than a cut that has ended its block.
        let blocked_tree = self.writers.blocked_tree();
        // Guard T17: no write to a deleted file is acknowledged.
        let view = self.context.log.view();
        if let Some(tree) = blocked_tree
            && read::entry(&*view, file).is_ok()
            && frozen::is_or_has_name_below(&*view, file, tree)?
        {
            return Err(Error::GrantPending { handle });
        }
        Ok(read::check_is_writable(&*view, &read::entry(&*view, file)?)?)
    }

    /// Marks the replicas of former members as stale. Must come before a client gets a lease and may write.
    // Guard told_before_forgotten: otherwise a former member's replica could replace one with acknowledged writes.
    async fn invalidate_older_replicas(&self, leased: &ClientLease) -> Result<()> {
        let ClientLease { handle, version, .. } = *leased;
        if read::older_points(&*self.context.log.view(), handle)?.is_empty() {
            return Ok(());
        }
        let leases = vec![(handle, version)];
        let expires_at = self.context.clock.wall().plus(LEASE);
        let applied =
            self.context.log.propose(Command::ExtendLeases { leases: leases.clone(), expires_at }).await??;
        if applied == (Applied::Extended { leases }) { Ok(()) } else { Err(Error::GrantPending { handle }) }
    }

    /// Tells the state that clients may write a chunk. Must come before a client gets a lease: if both the client and
    /// the primary were killed, the masters would otherwise not notice that the file has changed.
    async fn expect_writes(&self, position: ChunkPosition, handle: ChunkHandle) -> Result<()> {
        let ChunkPosition { file, index } = position;
        let is_expected = {
            let view = self.context.log.view();
            read::cluster_level(&*view)? < ATTRIBUTES_LEVEL
                || write_tracking::expects_writes(&*view, handle, file)?
        };
        if !is_expected {
            self.context.log.propose(Command::ExpectWrites { file, index, handle }).await??;
        }
        Ok(())
    }

    async fn find_or_grant_lease(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        hint: Option<FailureHint>,
    ) -> Result<ClientLease> {
        let mut avoid = BTreeSet::new();
        let mut avoid_as_primary = None;
        if let Some(leased) = self.running_lease(handle)? {
            let Some(hint) = hint.filter(|hint| hint.version == leased.version) else { return Ok(leased) };
            match self.verify_failure_hint(reign, &leased, hint.server).await {
                Some(failed) => avoid = failed,
                None if hint.server == Some(leased.primary)
                    && leased.members.len() > 1
                    && self.complaints.lock().add_and_check_due(
                        handle,
                        hint.version,
                        self.context.clock.moment(),
                    ) =>
                {
                    tracing::info!(%handle, primary = %leased.primary, "clients can't reach the primary: choosing another");
                    avoid_as_primary = hint.server;
                }
                None => return Ok(leased),
            }
        }
        if let Some(leased) = self.renew_expired_lease(reign, handle, &mut avoid).await? {
            return Ok(leased);
        }
        for _ in 0..GRANTS_MAX {
            let options = GrantOptions {
                avoid: avoid.clone(),
                for_client: true,
                avoid_as_primary,
                ..GrantOptions::writable()
            };
            self.grants.run_or_await_grant(reign, handle, options).await?;
            if let Some(leased) = self.running_lease(handle)? {
                return Ok(leased);
            }
        }
        Err(Error::GrantPending { handle })
    }

    /// The running lease, if its primary is alive.
    pub(crate) fn running_lease(&self, handle: ChunkHandle) -> Result<Option<ClientLease>> {
        let chunk = self.context.chunk(handle)?;
        Ok(confirmed_lease(&chunk, self.context.clock.wall()).filter(|leased| {
            leased.remaining >= LEASE_LEFT_MIN && self.context.servers.is_responsive(leased.primary)
        }))
    }

    /// Extends an expired lease if there was no new grant and its primary is still active. This is cheaper than a new
    /// grant and as safe, because the correctness of writes doesn't depend on clocks. If the primary reports a failed
    /// member, that server is added to `avoid`.
    async fn renew_expired_lease(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        avoid: &mut BTreeSet<ServerId>,
    ) -> Result<Option<ClientLease>> {
        let chunk = self.context.chunk(handle)?;
        let expired = confirmed_lease(&chunk, self.context.clock.wall()).filter(|leased| {
            leased.remaining < LEASE_LEFT_MIN && self.context.servers.is_responsive(leased.primary)
        });
        let Some(ClientLease { version, primary, .. }) = expired else { return Ok(None) };
        if let Err(error) = self.context.servers.activate_primary(reign, primary, handle, version).await {
            if matches!(error, Error::MemberFailed { .. } | Error::CutOff { .. }) {
                avoid.append(&mut self.primaries.servers_to_leave_out(reign, handle, primary, error).await);
            }
            return Ok(None);
        }
        let expires_at = self.context.clock.wall().plus(LEASE);
        self.context
            .log
            .propose(Command::ExtendLeases { leases: vec![(handle, version)], expires_at })
            .await??;
        self.running_lease(handle)
    }

    /// Checks a client's report that a lease failed. Returns `None` if the lease is good. Otherwise returns
    /// the servers to leave out of the next grant; the set is empty if the primary has only restarted.
    async fn verify_failure_hint(
        &self,
        reign: &Reign,
        leased: &ClientLease,
        accused: Option<ServerId>,
    ) -> Option<BTreeSet<ServerId>> {
        let ClientLease { primary, handle, version, .. } = *leased;
        if let Err(failed) = self.primaries.check_primary(reign, primary, handle, version).await {
            return Some(failed);
        }
        let accused = accused.filter(|server| *server != primary && leased.members.contains(server))?;
        if self.context.servers.answers_probe(reign, accused).await {
            None
        } else {
            Some(BTreeSet::from([accused]))
        }
    }

    /// Time left of the lease that `primary` uses; `None` if this server has no lease. Guard T43: nothing is
    /// extended while a new grant is pending.
    pub(crate) fn remaining_lease_time(
        &self,
        view: &dyn View,
        primary: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Option<Duration> {
        let chunk = read::chunk(view, handle).ok()?;
        let leased = confirmed_lease(&chunk, self.context.clock.wall())?;
        let is_same = leased.primary == primary && leased.version == version;
        (is_same && !leased.remaining.is_zero()).then_some(leased.remaining)
    }
}

/// The confirmed lease of a chunk, unless a new grant is pending.
fn confirmed_lease(chunk: &Chunk, wall: UnixMs) -> Option<ClientLease> {
    let lease = chunk.lease.as_ref().filter(|_| chunk.pending.is_none())?;
    let mut members = chunk.members.clone();
    members.sort_by_key(|server| *server != lease.primary);
    Some(ClientLease {
        handle: chunk.handle,
        version: chunk.confirmed,
        primary: lease.primary,
        members,
        remaining: lease.expires_at.since(wall).min(LEASE),
    })
}
