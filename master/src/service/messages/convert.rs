//! Converts between protobuf messages and our own types.

use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, ClusterId, EntryId, Epoch, ServerId, Uuid};
use gfs_proto::path::FilePath;
use gfs_proto::size::{GROUP_MAX, TIMED_SERVERS_MAX};
use gfs_proto::trace::TraceId;
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::read::RestorablePage;
use gfs_state::{Applied, Entry};

use crate::cluster::{DiskSpace, Pace, Report, ReportPart, ReportedReplica};
use crate::leader::{ChunkPosition, FailureHint};
use crate::service::CommittedCommand;

/// Longest address or rack name.
const TEXT_BYTES_MAX: usize = 256;
/// Maximum number of data directories that are read from one heartbeat.
const DISKS_MAX: usize = 64;
/// Maximum number of replicas in one batch of a report.
const REPORT_MAX: usize = 200_000;

/// Checks that a message is for this cluster. An empty id is accepted: the sender does not know the cluster yet.
pub(crate) fn check_cluster(ours: ClusterId, theirs: &str) -> Result<()> {
    if theirs.is_empty() || theirs == ours.to_string() {
        return Ok(());
    }
    Err(Error::wrong_cluster(ours, theirs))
}

pub(crate) fn check_size(what: &str, size: usize, limit: usize) -> Result<()> {
    if size > limit {
        return Err(Error::TooLarge { what: what.into(), size: size as u64, limit: limit as u64 });
    }
    Ok(())
}

pub(crate) fn check_group_size(files: usize) -> Result<()> {
    check_size("a batch of files", files, GROUP_MAX)
}

/// The trace of one part of a group. Older clients send none.
pub(crate) fn trace_of_part(trails: &[u64], at: usize) -> Option<TraceId> {
    trails.get(at).copied().and_then(TraceId::from_raw)
}

/// The serial of the list of volumes that the sender of a call with this metadata knows; 0 if it knows none.
pub(crate) fn volumes_serial_in(metadata: &axum::http::HeaderMap) -> u64 {
    let text = metadata.get(gfs_proto::leader::VOLUMES_KEY).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub(crate) fn parse_path(text: &str) -> Result<FilePath> {
    FilePath::parse(text).map_err(|reason| Error::bad_path(text, reason))
}

pub(crate) fn entry_to_message(entry: &Entry) -> pb::Entry {
    let kind = if entry.is_directory() { pb::EntryKind::Directory } else { pb::EntryKind::File };
    pb::Entry {
        id: entry.id.raw(),
        kind: kind.into(),
        created_ms: entry.created_at.raw(),
        modified_ms: entry.modified_at.raw(),
        replication: entry.replication,
        chunk_count: entry.chunk_count,
        name: entry.name().to_owned(),
    }
}

/// A page of deleted entries that can be restored.
pub(crate) fn trash_reply(
    page: &RestorablePage,
    holders_of: &dyn Fn(&Entry) -> Vec<String>,
) -> pb::ListTrashReply {
    let entries = page.items.iter().map(|(trashed, found)| pb::TrashEntry {
        entry: Some(entry_to_message(found)),
        path: trashed.path.clone(),
        holders: holders_of(found),
        deleted_ms: trashed.deleted_at.raw(),
        collect_ms: trashed.collect_at.raw(),
        deleted_in: found.more.deleted_in,
        removal_began: found.more.removal.map_or(0, |(_, began)| began),
        link_to: found.more.link_to.unwrap_or_default().raw(),
        version_order: found.more.former_version.map_or(0, |version| version.order),
        hidden_until_ms: found.more.former_version.and_then(|it| it.hidden_until).unwrap_or_default().raw(),
    });
    let next = page.next.map(|(date, id)| pb::TrashCursor { collect_ms: date.raw(), id: id.raw() });
    pb::ListTrashReply { entries: entries.collect(), next, ..Default::default() }
}

/// The answer to a command that makes an entry.
#[expect(clippy::wildcard_enum_match_arm, reason = "each command has one kind of answer")]
pub(crate) fn entry_reply(CommittedCommand { rev, applied }: CommittedCommand) -> Result<pb::EntryReply> {
    match applied {
        Applied::Entry { entry: made } => Ok(pb::EntryReply { entry: Some(entry_to_message(&made)), rev }),
        other => Err(unexpected_answer_error(&other)),
    }
}

pub(crate) fn unexpected_answer_error(applied: &Applied) -> Error {
    Error::internal(format!("a metadata change produced an unexpected result: {applied}"))
}

pub(crate) fn parse_report(request: &pb::ReportRequest) -> Result<Report> {
    check_size("the report", request.replicas.len().max(request.removed.len()), REPORT_MAX)?;
    let parse_replica =
        |replica: &pb::ReplicaReport| (ChunkHandle::from_raw(replica.handle), ReportedReplica::from(replica));
    let parse_bad_blocks = |replica: &pb::ReplicaReport| {
        Some((ChunkHandle::from_raw(replica.handle), replica.bad_blocks.as_ref()?.into()))
    };
    let parse_footprint = |it: &pb::ReplicaReport| Some((ChunkHandle::from_raw(it.handle), it.footprint?));
    Ok(Report {
        epoch: Epoch::from_raw(request.epoch),
        sequence: request.sequence,
        full: request.full.then_some(ReportPart { first: request.first, last: request.last }),
        replicas: request.replicas.iter().map(parse_replica).collect(),
        bad_blocks: request.replicas.iter().filter_map(parse_bad_blocks).collect(),
        footprints: request.replicas.iter().filter_map(parse_footprint).collect(),
        removed: request.removed.iter().copied().map(ChunkHandle::from_raw).collect(),
        catches_up: request.catches_up,
    })
}

fn parse_uuid(bytes: &[u8]) -> Result<Uuid> {
    Uuid::from_slice(bytes).ok_or_else(|| Error::bad_argument("the server's uuid must have 16 bytes"))
}

/// Returns the uuid from a chunkserver's registration. Also checks its address and rack.
pub(crate) fn check_registration(request: &pb::RegisterRequest) -> Result<Uuid> {
    let uuid = parse_uuid(&request.uuid)?;
    // In the state, an empty address marks a server that was removed from the cluster.
    if request.address.is_empty() {
        return Err(Error::bad_argument("a chunkserver can't register without an address"));
    }
    if request.address.len() > TEXT_BYTES_MAX || request.rack.len() > TEXT_BYTES_MAX {
        return Err(Error::bad_argument("the chunkserver's address or rack is too long"));
    }
    Ok(uuid)
}

/// The random bytes that identify a chunkserver's process; all 0 if the request has none.
pub(crate) fn parse_boot_id(request: &pb::RegisterRequest) -> [u8; 16] {
    request.boot.as_ref().try_into().unwrap_or_default()
}

/// Returns the uuid from a master's request to join. Also checks the length of its address, because all
/// masters store the address.
pub(crate) fn check_join_request(request: &pb::JoinRequest) -> Result<Uuid> {
    let uuid = parse_uuid(&request.uuid)?;
    check_address(&request.address)?;
    Ok(uuid)
}

pub(crate) fn check_address(address: &str) -> Result<()> {
    if address.len() > TEXT_BYTES_MAX {
        return Err(Error::bad_argument("the master's address is too long"));
    }
    Ok(())
}

/// The nonce of a new session. A repeated request has the same nonce, and gets the same session.
pub(crate) fn parse_nonce(request: &pb::OpenSessionRequest) -> Result<[u8; 16]> {
    let nonce = request.nonce.as_ref().try_into();
    nonce.map_err(|_| Error::bad_argument("the random number (nonce) in a request to open a session must have 16 bytes; this is a bug in the sender"))
}

/// A request for a lease must name a file. A handle is not enough: its chunk may belong to no file any more.
pub(crate) fn parse_chunk_position(request: &pb::FindLeaseRequest) -> Result<ChunkPosition> {
    if request.file == 0 {
        return Err(Error::bad_argument("a request for a lease needs a file and a chunk index"));
    }
    Ok(ChunkPosition { file: EntryId::from_raw(request.file), index: ChunkIndex::from_raw(request.index) })
}

/// The failure that a client reports when it asks for a lease. `None` if it concerns another chunk than `handle`.
pub(crate) fn parse_failure_hint(request: &pb::FindLeaseRequest, handle: ChunkHandle) -> Option<FailureHint> {
    let server = Some(ServerId::from_raw(request.failed_server)).filter(|server| server.raw() != 0);
    let version = ChunkVersion::from_raw(request.failed_version);
    let is_of_it = request.handle == 0 || request.handle == handle.raw();
    (version != ChunkVersion::NONE && is_of_it).then_some(FailureHint { version, server })
}

/// Reads the space on a chunkserver's disks from a heartbeat. Limits the number of disks and the length of texts.
pub(crate) fn parse_disk_space(request: &pb::HeartbeatRequest) -> DiskSpace {
    let health = |health: &pb::DiskHealth| pb::DiskHealth {
        last_error: truncate_text(&health.last_error),
        ..health.clone()
    };
    let disk = |disk: &pb::DiskReport| pb::DiskReport {
        directory: truncate_text(&disk.directory),
        failure: truncate_text(&disk.failure),
        health: disk.health.as_ref().map(health),
        ..*disk
    };
    DiskSpace {
        total_bytes: request.total_bytes,
        free_bytes: request.free_bytes,
        used_bytes: request.used_bytes,
        disks: request.disks.iter().take(DISKS_MAX).map(disk).collect(),
    }
}

/// Reads from a heartbeat how long each server took for mutations.
pub(crate) fn parse_paces(request: &pb::HeartbeatRequest) -> Vec<(ServerId, Pace)> {
    let pace = |pace: &pb::MemberPace| {
        let own = Duration::from_micros(pace.own_us);
        let others = Duration::from_micros(pace.others_us);
        let stalled = Duration::from_micros(pace.stalled_us);
        (ServerId::from_raw(pace.server), Pace { mutations: pace.mutations, own, others, stalled })
    };
    request.paces.iter().take(TIMED_SERVERS_MAX).map(pace).collect()
}

pub(crate) fn truncate_text(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_master_with_a_long_address_is_refused() {
        let joins = |address: String| {
            check_join_request(&pb::JoinRequest {
                uuid: vec![1; 16].into(),
                address,
                ..pb::JoinRequest::default()
            })
        };
        assert_eq!(joins("host:7000".into()), Ok(Uuid::from_bytes([1; 16])));
        assert!(joins("x".repeat(TEXT_BYTES_MAX + 1)).is_err());
    }
}
