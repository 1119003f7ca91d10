//! Grants and leases: which server may order the mutations of a chunk (GFS §3.1, §4.5).
//!
//! Differs from GFS: a grant takes two commits, prepare and confirm, with reconciliation and fencing between
//! them (docs/develop/protocol.md, Grant; docs/develop/decisions/0008). `Guard NAME` marks a line that enforces a rule of that
//! protocol. Rules that need soft state (no_fence_wait, fence_before_prepare) are enforced by the leader instead.

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::size::REPLICATION_MAX;
use gfs_proto::time::UnixMs;

use crate::change::Change;
use crate::chunks::{copy_on_write, write_tracking};
use crate::lookup::{file_versions, read};
use crate::schema::command::{FILE_COPIES_LEVEL, PRECONDITIONS_LEVEL, VERSIONS_LEVEL, WriteReport};
use crate::schema::format::{AcceptedReplica, Chunk, Lease, PendingGrant, Point};
use crate::schema::forms::CodedForm;
use crate::schema::reply::{Applied, GrantRule, Limit, Rejected};
use crate::schema::table::View;
use crate::{Framed, GrantStep, id_skip};

/// Maximum number of points (version and mutation count) kept to recognise up-to-date replicas of former members.
/// Each grant since the last write adds one, so this is enough unless the chunk's servers come and go many times.
pub const POINTS_MAX: usize = 16;

/// Maximum number of leases that one command extends.
pub const LEASES_PER_COMMAND_MAX: usize = 4096;

/// Maximum number of steps in one command.
pub const STEPS_PER_COMMAND_MAX: usize = 256;

pub(crate) struct GrantRequest<'a> {
    pub handle: ChunkHandle,
    pub expected_version: ChunkVersion,
    pub members: &'a [ServerId],
    pub base: &'a [ServerId],
    pub primary: ServerId,
    pub writer: bool,
    pub fresh: bool,
    pub allowed: BaseMembers,
}

/// The servers that the base of a grant may include.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BaseMembers {
    Confirmed,
    /// The leader has found the replicas of the former members up to date, or an operator has accepted one.
    ConfirmedOrFormer,
}

/// First commit of a grant for a chunk that has replicas.
pub(crate) fn prepare_grant(change: &mut Change<'_>, grant: &GrantRequest<'_>) -> Result<Applied, Rejected> {
    // Of two concurrent grants, perhaps one from a deposed leader, the second is refused.
    let chunk = chunk_at_version(change.view(), grant.handle, grant.expected_version)?;
    check_is_not_outdated(&chunk)?;
    if chunk.coded().is_some() {
        return Err(Rejected::BadGrant { rule: GrantRule::Form {} });
    }
    Ok(Applied::Prepared { version: begin_grant(change, chunk, grant, None)? })
}

/// Guard restore_falls_back: an ordinary grant would confirm the pieces of the backup, although newer ones were found.
pub(super) fn check_is_not_outdated(chunk: &Chunk) -> Result<(), Rejected> {
    if chunk.history.restored_content.is_some() {
        return Err(Rejected::StillWritable { handle: chunk.handle });
    }
    Ok(())
}

/// Makes a grant of either form the pending one. This ends the running lease. The old members still apply mutations
/// until they store the new version. A mutation needs all members, so none can be acknowledged once one member has
/// stored it.
pub(super) fn begin_grant(
    change: &mut Change<'_>,
    mut chunk: Chunk,
    grant: &GrantRequest<'_>,
    coded: Option<&CodedForm>,
) -> Result<ChunkVersion, Rejected> {
    let has_it =
        |server: &ServerId| !grant.fresh && (grant.base.contains(server) || chunk.members.contains(server));
    check_members(change.view(), grant.members, has_it)?;
    let base = check_and_return_base(&chunk, grant)?;
    // A chunk that belongs to several files is copied before it is written (GFS §3.4).
    if grant.writer
        && (chunk.references > 1
            || (change.level() >= FILE_COPIES_LEVEL
                && copy_on_write::is_shared(change.view(), &chunk, chunk.file)?))
    {
        return Err(Rejected::Shared { handle: grant.handle });
    }
    // Guard leased_after_lock: the leader may have begun this grant before the file became immutable.
    if grant.writer
        && change.level() >= VERSIONS_LEVEL
        && let Some(file) = file_versions::immutable_file_of(change.view(), &chunk)?
    {
        file.check_is_mutable()?;
    }
    if !copy_on_write::drop_origin_if_superseded(change, grant.handle)? && grant.writer {
        return Err(Rejected::StillWritable { handle: grant.handle });
    }
    // Guard current_by_version: the primary leads the reconciliation, so it must hold all acknowledged data.
    if !base.contains(&grant.primary) {
        return Err(Rejected::BadGrant { rule: GrantRule::Primary {} });
    }
    // Guard version_reuse: a version is used up even if its grant was never confirmed.
    let version = id_skip::next_version(change, grant.handle, chunk.version)?;

    chunk.version = version;
    chunk.lease = None;
    // Guard single_commit: `chunk.members` changes only at the confirm, or a crash could leave no current replica.
    chunk.pending = Some(PendingGrant {
        version,
        members: grant.members.to_vec(),
        base,
        primary: grant.primary,
        writer: grant.writer,
        fresh: grant.fresh,
    });
    chunk.history.pending_coded = coded.cloned().map(Box::new);
    change.put_chunk(&chunk);
    // An operator's acceptance of a partial replica is valid only for its own grant, which this one replaces.
    end_and_count_decision(change, grant.handle)?;
    Ok(version)
}

/// First commit of a grant in which an operator accepts a replica that may have lost data (docs/develop/decisions/0020).
/// That server is the only member. Other servers join in a later grant, so that they don't drop their own content
/// before the accepted replica counts as whole.
pub(crate) fn accept_replica(
    change: &mut Change<'_>,
    handle: ChunkHandle,
    expected_version: ChunkVersion,
    server: ServerId,
    allowed: BaseMembers,
) -> Result<Applied, Rejected> {
    let mut chunk = chunk_at_version(change.view(), handle, expected_version)?;
    // The members of a coded chunk have shards, so none of its replicas is a confirmed one.
    if chunk.coded().is_some() && allowed == BaseMembers::Confirmed {
        return Err(Rejected::BadGrant { rule: GrantRule::Form {} });
    }
    if chunk.coded().is_some() {
        chunk.history.restored_content.get_or_insert(ChunkVersion::NONE);
    }
    let only = &[server];

    // A chunk without any confirmed grant has no content to accept. With `fresh: false`, `check_and_return_base`
    // refuses the grant for that chunk.
    let grant = GrantRequest {
        handle,
        expected_version,
        members: only,
        base: only,
        primary: server,
        writer: false,
        fresh: false,
        allowed,
    };
    let version = begin_grant(change, chunk, &grant, None)?;
    change.put_accepted_replica(handle, &AcceptedReplica { version, server });
    Ok(Applied::Prepared { version })
}

/// Checks the base of a grant and returns it: the members that hold all acknowledged data.
fn check_and_return_base(chunk: &Chunk, grant: &GrantRequest<'_>) -> Result<Vec<ServerId>, Rejected> {
    let broken = |rule| Err(Rejected::BadGrant { rule });
    // `fresh` (all members start empty) must be set exactly if no grant was confirmed yet: there is no data then.
    if grant.fresh != (chunk.confirmed == ChunkVersion::NONE) {
        return broken(GrantRule::Fresh {});
    }
    if grant.fresh {
        return Ok(grant.members.to_vec());
    }
    if grant.base.is_empty() || !are_distinct(grant.base) {
        return broken(GrantRule::Base {});
    }
    if !grant.base.iter().all(|server| grant.members.contains(server)) {
        return broken(GrantRule::Base {});
    }
    // Guard current_by_version: a replica with a high version may still lack data. So the base may have only
    // confirmed members, unless the leader has compared the replicas' contents or an operator has accepted one.
    if grant.allowed == BaseMembers::Confirmed
        && !grant.base.iter().all(|server| chunk.members.contains(server))
    {
        return broken(GrantRule::BaseConfirmed {});
    }
    Ok(grant.base.to_vec())
}

/// Second commit of a grant. `sources` are the points (version and mutation count) at which a former member's
/// replica is still up to date. A grant for a client has none: the client may write at once.
pub(crate) fn confirm_grant(
    change: &mut Change<'_>,
    handle: ChunkHandle,
    version: ChunkVersion,
    lease_expires_at: UnixMs,
    sources: &[Point],
) -> Result<Applied, Rejected> {
    // Guard confirm_not_cas: refuse this grant if a later grant was prepared, even if all members have
    // adopted the content.
    let mut chunk = chunk_at_version(change.view(), handle, version)?;
    let Some(pending) = chunk.pending.take() else {
        // The grant is already confirmed: the leader repeats the command because it got no answer.
        return Ok(Applied::Confirmed { version });
    };
    if pending.writer && (chunk.coded().is_some() || change.level() >= PRECONDITIONS_LEVEL) {
        write_tracking::watch_if_last_of_file(change, &chunk)?;
    }
    chunk.confirmed = version;
    chunk.members = pending.members;
    chunk.history.coded = chunk.history.pending_coded.take();
    chunk.history.restored_content = None;
    chunk.lease = pending.writer.then_some(Lease { primary: pending.primary, expires_at: lease_expires_at });
    change.put_chunk(&chunk);
    write_tracking::update_point_after_grant(change, &chunk, sources)?;
    end_and_count_decision(change, handle)?;
    // With enough members, the replicas of former members aren't needed, so their points are dropped.
    let is_whole = chunk.members.len() >= chunk.goal as usize;
    let older = if sources.is_empty() || is_whole || chunk.coded().is_some() {
        Vec::new()
    } else {
        merge_older_points(read::older_points(change.view(), handle)?, sources, version)
    };
    change.put_or_remove_older_points(handle, &older);
    Ok(Applied::Confirmed { version })
}

/// Second commit of a grant without a writer. It also records the length and the time of the chunk's files, so whoever finds a chunk
/// read-only finds these exact.
pub(crate) fn confirm_revocation(
    change: &mut Change<'_>,
    handle: ChunkHandle,
    version: ChunkVersion,
    sources: &[Point],
    length: u32,
) -> Result<Applied, Rejected> {
    if chunk_at_version(change.view(), handle, version)?.pending.is_none_or(|pending| pending.writer) {
        return confirm_grant(change, handle, version, UnixMs::default(), sources);
    }
    let confirmed = confirm_grant(change, handle, version, UnixMs::default(), sources)?;
    let report = WriteReport { handle, point: Point { version, serial: 0 }, length };
    write_tracking::apply_reports(change, &[report], true)?;
    Ok(confirmed)
}

/// Takes each step as if it were a command of its own.
pub(crate) fn take_steps(change: &mut Change<'_>, steps: &[Framed<GrantStep>]) -> Result<Applied, Rejected> {
    Limit::Leases {}.check(steps.len(), STEPS_PER_COMMAND_MAX)?;
    let mut refused = Vec::new();
    for (position, Framed(step)) in (0..).zip(steps) {
        let taken = change.try_part(|change| match *step {
            GrantStep::Prepare { handle, expected_version, ref members, ref base, primary } => {
                let allowed = BaseMembers::Confirmed;
                let (writer, fresh) = (false, false);
                prepare_grant(
                    change,
                    &GrantRequest {
                        handle,
                        expected_version,
                        members,
                        base,
                        primary,
                        writer,
                        fresh,
                        allowed,
                    },
                )
            }
            GrantStep::Confirm { handle, version, ref sources, length } => {
                confirm_revocation(change, handle, version, sources, length)
            }
        });
        match taken {
            Ok(_) => {}
            Err(damaged @ Rejected::Damaged {}) => return Err(damaged),
            Err(_) => refused.push(position),
        }
    }
    Ok(Applied::GrantSteps { refused })
}

/// Updates `older`, the points at which a former member's replica is up to date, after a confirm. Adds `sources`,
/// the points with the content that the grant adopted, and the grant's `version` with no mutations. Keeps the
/// earlier points only if one of them is in `sources`: otherwise the content may have changed since.
// Guard older_by_version: a point also has the number of mutations, because a replica that has adopted the
// right version may lack the last ones.
fn merge_older_points(mut older: Vec<Point>, sources: &[Point], version: ChunkVersion) -> Vec<Point> {
    if !sources.iter().any(|source| older.contains(source)) {
        older.clear();
    }
    let new = sources.iter().copied().chain([Point { version, serial: 0 }]);
    let new: Vec<Point> = new.filter(|point| !older.contains(point)).collect();
    older.extend(new);
    let surplus = older.len().saturating_sub(POINTS_MAX);
    older.split_off(surplus)
}

/// Removes a chunk's `AcceptedReplica` record, if any, and counts it as an operator's decision. The decision
/// counts even if its grant was never confirmed, because the member may have adopted the content already.
fn end_and_count_decision(change: &mut Change<'_>, handle: ChunkHandle) -> Result<(), Rejected> {
    if read::accepted_replica(change.view(), handle)?.is_some() {
        change.remove_accepted_replica(handle);
        let decisions = read::decision_count(change.view(), handle)?;
        change.put_decision_count(handle, decisions.saturating_add(1));
    }
    Ok(())
}

/// Extends leases, even expired ones: a lease that is still in the state has not been replaced by another grant.
/// Clients may write under an extended lease, so the replicas of former members no longer count as up to date.
pub(crate) fn extend_leases(
    change: &mut Change<'_>,
    leases: &[(ChunkHandle, ChunkVersion)],
    expires_at: UnixMs,
) -> Result<Applied, Rejected> {
    Limit::Leases {}.check(leases.len(), LEASES_PER_COMMAND_MAX)?;
    let mut extended = Vec::with_capacity(leases.len());
    for &(handle, version) in leases {
        let mut chunk = match read::chunk(change.view(), handle) {
            Err(Rejected::NoSuchChunk { .. }) => continue,
            found => found?,
        };
        let Some(lease) = chunk.lease.as_mut().filter(|_| chunk.version == version) else { continue };
        // Guard told_before_forgotten: the replicas of former members stop counting as up to date before a
        // client gets the lease. For this, the leader extends each lease before it tells any client about it.
        change.put_or_remove_older_points(handle, &Vec::new());
        extended.push((handle, version));
        if lease.expires_at < expires_at {
            lease.expires_at = expires_at;
            change.put_chunk(&chunk);
        }
    }
    Ok(Applied::Extended { leases: extended })
}

/// Checks that the members are distinct registered servers, and not too many. A server that is being drained can
/// be a member only if it already has a replica (`has_it`).
pub(crate) fn check_members(
    view: &dyn View,
    members: &[ServerId],
    has_it: impl Fn(&ServerId) -> bool,
) -> Result<(), Rejected> {
    let broken = Err(Rejected::BadGrant { rule: GrantRule::Members {} });
    if members.is_empty() || members.len() > REPLICATION_MAX as usize || !are_distinct(members) {
        return broken;
    }
    for &server in members {
        let Some(row) = read::server(view, server)? else { return broken };
        // Guard drained_joins: the leader may have chosen this server before the drain, and may since have told an
        // operator that the server can be removed.
        if row.plans.drains && !has_it(&server) {
            return Err(Rejected::Draining { server });
        }
    }
    Ok(())
}

pub(super) fn chunk_at_version(
    view: &dyn View,
    handle: ChunkHandle,
    asked: ChunkVersion,
) -> Result<Chunk, Rejected> {
    let chunk = read::chunk(view, handle)?;
    if chunk.version == asked {
        return Ok(chunk);
    }
    Err(Rejected::VersionMismatch { handle, asked, here: chunk.version })
}

fn are_distinct(servers: &[ServerId]) -> bool {
    (1..servers.len()).all(|i| !servers[..i].contains(&servers[i]))
}
