//! The text and JSON form of a chunk in `gfs fsck`.

use gfs_client::fs::Code;
use gfs_client::{CheckedChunk, CheckedReplica, ChunkHealth, ReplicaState};
use gfs_proto::id::ChunkHandle;
use gfs_proto::pb::InspectReplicaReply;
use gfs_proto::text::{count_of, escape_controls};
use serde::Serialize;

use super::repair_capacity::{ServersByRoom, Shortage};
use crate::output::json::json_structs;

pub(super) struct ChunkPosition<'a> {
    pub(super) path: &'a str,
    pub(super) index: u32,
}

/// Whether any confirmed member has a damaged replica.
pub(super) fn is_damaged(chunk: &CheckedChunk) -> bool {
    chunk.replicas.iter().any(|replica| replica.member && replica_state_name(replica) == "corrupt")
}

/// Whether a member's disk can't read some blocks now.
pub(super) fn is_unreadable(chunk: &CheckedChunk) -> bool {
    chunk
        .replicas
        .iter()
        .any(|replica| replica.member && replica.inspected.is_some_and(|it| it.unreadable_blocks > 0))
}

fn missing_members(chunk: &CheckedChunk) -> impl Iterator<Item = &CheckedReplica> {
    chunk.replicas.iter().filter(|replica| replica.member && replica.state() == ReplicaState::Missing)
}

/// Whether the chunk may only seem to lack replicas. The first version of a small file is stored without the leader,
/// which can know the file before its servers have reported it.
pub(super) fn may_be_unreported(chunk: &CheckedChunk) -> bool {
    chunk.confirmed == 1 && missing_members(chunk).next().is_some()
}

/// Whether a member has shown a replica of which the leader doesn't know.
pub(super) fn has_unreported_replica(chunk: &CheckedChunk) -> bool {
    missing_members(chunk).any(|replica| replica.inspected.is_some_and(|inspected| inspected.present))
}

/// The state of a replica, as its server reports it. If the server has not answered: as the master knows it.
fn replica_state_name(replica: &CheckedReplica) -> &'static str {
    match (&replica.inspected, replica.state()) {
        (Some(inspected), _) if !inspected.present => "missing",
        (Some(inspected), _) if inspected.corrupt => "corrupt",
        (_, ReplicaState::Stale) => "stale",
        (Some(inspected), _) if inspected.partial => "partial",
        (Some(inspected), _) if inspected.unreadable_blocks > 0 => "unreadable",
        (Some(_), _) | (None, ReplicaState::Whole) => "whole",
        (None, ReplicaState::Partial) => "partial",
        (None, ReplicaState::Corrupt) => "corrupt",
        (None, ReplicaState::Missing) => "missing",
        (None, ReplicaState::Away) => "away",
        (None, ReplicaState::Unreported | ReplicaState::Unspecified) => "not known yet",
    }
}

fn health_name(chunk: &CheckedChunk) -> &'static str {
    match chunk.health() {
        ChunkHealth::Waiting => "waiting",
        ChunkHealth::Lost => "lost",
        ChunkHealth::Away => "away",
        ChunkHealth::BelowGoal => "below_goal",
        ChunkHealth::Healthy if is_damaged(chunk) => "damaged",
        ChunkHealth::Healthy => "healthy",
        ChunkHealth::Unspecified => "unknown",
    }
}

pub(super) fn whole_members(chunk: &CheckedChunk) -> impl Iterator<Item = &CheckedReplica> {
    chunk.replicas.iter().filter(|replica| replica.member && replica_state_name(replica) == "whole")
}

/// Why a chunk can't get its missing replicas; `None` if none is missing, or if they can be made.
pub(super) fn repair_shortage(chunk: &CheckedChunk, space: &ServersByRoom) -> Option<Shortage> {
    let holders =
        whole_members(chunk).filter_map(|replica| replica.replica.as_ref()).map(|at| at.server).collect();
    // A bad block is repaired on its own server.
    let lacks_replicas = chunk.health() == ChunkHealth::BelowGoal && !is_unreadable(chunk);
    space.shortage_for(&holders, chunk.goal).filter(|_| lacks_replicas)
}

/// The data that would be lost if this server's replica became the content of the chunk; `None` if that is unknown.
pub(super) fn describe_loss_if_accepted(chunk: &CheckedChunk, server: u64) -> Option<String> {
    let is_its = |replica: &&CheckedReplica| replica.replica.as_ref().is_some_and(|it| it.server == server);
    let inspected = chunk.replicas.iter().find(is_its)?.inspected.as_ref()?;
    let InspectReplicaReply { length, adopted, .. } = *inspected;
    let confirmed = chunk.confirmed;
    Some(if adopted < confirmed {
        format!(
            "everything written to the chunk after v{adopted} (its last confirmed version is v{confirmed}); \
             {length} bytes are kept"
        )
    } else {
        format!("what s{server} had not synced when it lost power; {length} bytes are kept")
    })
}

/// A server of an older release supplies no block of a replica with a corrupt one.
fn supplies_blocks(replica: &InspectReplicaReply) -> bool {
    !replica.corrupt || replica.corrupt_blocks > 0
}

/// The server whose replica an operator should accept as the chunk's content: of the usable replicas that are
/// partial or outdated, the one with the newest content. `None` if there is none.
pub(super) fn server_with_best_replica(chunk: &CheckedChunk) -> Option<u64> {
    let fits = |(replica, inspected): &(&CheckedReplica, &InspectReplicaReply)| {
        let is_older = inspected.adopted < chunk.confirmed || !replica.member;
        inspected.present
            && supplies_blocks(inspected)
            && inspected.adopted > 0
            && (inspected.partial || is_older)
    };
    let answered = chunk.replicas.iter().filter_map(|replica| Some((replica, replica.inspected.as_ref()?)));
    let (best, _) = answered.filter(fits).max_by_key(|(_, it)| (it.adopted, it.serial, it.length))?;
    best.replica.as_ref().map(|replica| replica.server)
}

/// The command that accepts the best replica as the chunk's content.
pub(super) fn accept_command(chunk: &CheckedChunk) -> Option<String> {
    Some(command_to_accept(chunk, server_with_best_replica(chunk)?))
}

pub(super) fn command_to_accept(chunk: &CheckedChunk, best: u64) -> String {
    let away: Vec<String> = chunk
        .replicas
        .iter()
        .filter(|replica| replica.member && replica.inspected.is_none())
        .filter_map(|replica| replica.replica.as_ref().map(|it| format!("s{}", it.server)))
        .collect();
    let given_up = if away.is_empty() { String::new() } else { format!(" --given-up {}", away.join(",")) };
    format!("gfs fsck --accept c{}@v{} --from s{best}{given_up}", chunk.handle, chunk.version)
}

json_structs! {
    pub(super) struct ReplicaJson<'a> from (replica: &'a CheckedReplica) {
        server: Option<u64> = replica.replica.as_ref().map(|at| at.server),
        address: Option<&'a String> = replica.replica.as_ref().map(|at| &at.address),
        member: bool = replica.member,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub(super) shard: Option<Option<u32>> = None,
        state: &'static str = replica_state_name(replica),
        version: u64 = replica.inspected.map_or(replica.version, |inspected| inspected.version),
        adopted: Option<u64> = replica.inspected.map(|inspected| inspected.adopted),
        length: Option<u32> = replica.inspected.map(|inspected| inspected.length),
        mutations: Option<u64> = replica.inspected.map(|inspected| inspected.serial),
        corrupt_blocks: Option<u32> = replica.inspected.map(|inspected| inspected.corrupt_blocks),
        unreadable_blocks: Option<u32> = replica.inspected.map(|inspected| inspected.unreadable_blocks),
        sealed: Option<bool> = replica.inspected.map(|inspected| inspected.sealed),
        committed_length: Option<u32> = replica.inspected.and_then(|inspected| inspected.committed_length),
    }

    pub(super) struct ChunkJson<'a> from (
        position: &ChunkPosition<'a>,
        chunk: &'a CheckedChunk,
        shortage: Option<Shortage>,
    ) {
        path: &'a str = position.path,
        index: u32 = position.index,
        pub(super) handle: u64 = chunk.handle,
        version: u64 = chunk.version,
        confirmed: u64 = chunk.confirmed,
        goal: u32 = chunk.goal,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub(super) code: Option<Option<Code>> = None,
        health: &'static str = health_name(chunk),
        lacks: Option<&'static str> = shortage.map(Shortage::name),
        pub(super) decision: Option<String> =
            may_need_decision(chunk).then(|| accept_command(chunk)).flatten(),
        pub(super) replicas: Vec<ReplicaJson<'a>> = chunk.replicas.iter().map(ReplicaJson::new).collect(),
    }
}

#[derive(Serialize)]
pub(super) struct ReplicaLocation<'a> {
    server: u64,
    address: &'a str,
    pub(super) rack: &'a str,
}

impl<'a> From<&'a gfs_client::Server> for ReplicaLocation<'a> {
    fn from(server: &'a gfs_client::Server) -> Self {
        Self { server: server.id.raw(), address: &server.address, rack: &server.rack }
    }
}
impl<'a> From<&'a gfs_proto::pb::Replica> for ReplicaLocation<'a> {
    fn from(replica: &'a gfs_proto::pb::Replica) -> Self {
        Self { server: replica.server, address: &replica.address, rack: &replica.rack }
    }
}

json_structs! {
    pub(super) struct MisplacedJson<'a> from (
        position: &ChunkPosition<'a>,
        handle: u64,
        replicas: &'a [ReplicaLocation<'a>],
    ) {
        path: &'a str = position.path,
        index: u32 = position.index,
        handle: u64 = handle,
        health: &'static str = "misplaced",
        replicas: &'a [ReplicaLocation<'a>] = replicas,
    }
}

pub(super) fn misplaced_as_text(
    position: &ChunkPosition<'_>,
    handle: u64,
    replicas: &[ReplicaLocation<'_>],
) -> String {
    let mut racks: Vec<&str> = replicas.iter().map(|at| at.rack).collect();
    racks.sort_unstable();
    racks.dedup();
    let path = escape_controls(position.path);
    let racks = escape_controls(&racks.join(", "));
    format!(
        "{path} #{} {}  in too few racks: {} replicas in {racks}; one is moved automatically",
        position.index,
        ChunkHandle::from_raw(handle),
        replicas.len()
    )
}

/// Whether an operator may have to accept a replica: now, or if the missing servers never come back.
fn may_need_decision(chunk: &CheckedChunk) -> bool {
    matches!(chunk.health(), ChunkHealth::Waiting | ChunkHealth::Away)
}

pub(super) fn describe_health(chunk: &CheckedChunk, shortage: Option<Shortage>) -> String {
    match chunk.health() {
        ChunkHealth::Waiting => "waits for a decision: every current replica may have lost data".to_owned(),
        ChunkHealth::Lost if is_damaged(chunk) => {
            "lost in part: some blocks are corrupt in every replica".to_owned()
        }
        ChunkHealth::Away if is_unreadable(chunk) => {
            "unavailable: the disks can't read some blocks now".to_owned()
        }
        ChunkHealth::BelowGoal if is_damaged(chunk) || is_unreadable(chunk) => {
            "damaged: each block can be read from some replica, and the bad ones are repaired".to_owned()
        }
        ChunkHealth::Lost => "lost: no usable replica is left".to_owned(),
        ChunkHealth::Away => "unavailable: no server with a complete replica responds".to_owned(),
        ChunkHealth::BelowGoal => {
            let why = Shortage::as_clause(shortage);
            format!("too few replicas: {} of {}{why}", whole_members(chunk).count(), chunk.goal)
        }
        ChunkHealth::Healthy if is_damaged(chunk) => "a replica is damaged".to_owned(),
        ChunkHealth::Healthy | ChunkHealth::Unspecified => health_name(chunk).to_owned(),
    }
}

pub(super) fn as_text(
    position: &ChunkPosition<'_>,
    chunk: &CheckedChunk,
    shortage: Option<Shortage>,
) -> String {
    let what = describe_health(chunk, shortage);
    let path = escape_controls(position.path);
    let mut lines = vec![format!("{path} #{} c{} v{}  {what}", position.index, chunk.handle, chunk.version)];
    lines.extend(chunk.replicas.iter().map(replica_as_text));
    if let Some(command) = accept_command(chunk).filter(|_| may_need_decision(chunk)) {
        let when =
            if chunk.health() == ChunkHealth::Away { "if the servers never come back" } else { "to decide" };
        lines.push(format!("  {when}: {command}"));
    }
    lines.join("\n")
}

pub(super) fn describe_bad_blocks(inspected: &InspectReplicaReply) -> String {
    let bad = [(inspected.corrupt_blocks, "corrupt"), (inspected.unreadable_blocks, "unreadable")];
    let bad = bad.into_iter().filter(|(count, _)| *count > 0);
    bad.map(|(count, how)| format!("; {} {how}", count_of(count.into(), "block"))).collect()
}

pub(super) fn replica_as_text(replica: &CheckedReplica) -> String {
    let holds = match &replica.inspected {
        Some(inspected) if inspected.present => {
            let committed = match inspected.committed_length {
                Some(length) => format!("the first {length} are committed"),
                None => "it is unknown how many are committed".to_owned(),
            };
            let bad = describe_bad_blocks(inspected);
            format!(
                "v{} (content of v{}), {} bytes after {} mutations, {committed}{bad}",
                inspected.version, inspected.adopted, inspected.length, inspected.serial
            )
        }
        Some(_) | None if replica.version == 0 => String::new(),
        Some(_) | None => format!("v{}", replica.version),
    };
    piece_as_text(replica, &holds)
}

pub(super) fn piece_as_text(replica: &CheckedReplica, holds: &str) -> String {
    let (server, address) = replica.replica.as_ref().map_or((0, ""), |at| (at.server, at.address.as_str()));
    let outsider = if replica.member { "" } else { ", not a member" };
    let name = format!("s{server}");
    format!("  {name:<5} {address:<22} {}{outsider}  {holds}", replica_state_name(replica))
        .trim_end()
        .to_owned()
}

#[cfg(test)]
mod tests {
    use gfs_client::InspectReplicaReply;

    use super::*;

    fn replica(server: u64, state: ReplicaState, inspected: Option<InspectReplicaReply>) -> CheckedReplica {
        let replica =
            Some(gfs_proto::pb::Replica { server, address: format!("h:{server}"), rack: String::new() });
        CheckedReplica { replica, state: state.into(), member: true, version: 8, inspected }
    }
    fn partial(adopted: u64, serial: u64, length: u32) -> Option<InspectReplicaReply> {
        let version = 8;
        Some(InspectReplicaReply {
            present: true,
            version,
            adopted,
            serial,
            length,
            partial: true,
            ..Default::default()
        })
    }
    fn chunk(health: ChunkHealth, replicas: Vec<CheckedReplica>) -> CheckedChunk {
        CheckedChunk {
            index: 0,
            handle: 5,
            version: 8,
            confirmed: 7,
            goal: 3,
            health: health.into(),
            replicas,
        }
    }

    #[test]
    fn replica_is_unreported_only_if_its_server_shows_it() {
        let new = |state, shown| CheckedChunk {
            confirmed: 1,
            ..chunk(ChunkHealth::Lost, vec![replica(1, state, shown)])
        };
        let answer = |present| Some(InspectReplicaReply { present, ..Default::default() });
        assert!(may_be_unreported(&new(ReplicaState::Missing, None)));
        assert!(!may_be_unreported(&new(ReplicaState::Away, None)));
        let found = [answer(true), answer(false), None]
            .map(|shown| has_unreported_replica(&new(ReplicaState::Missing, shown)));
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    fn best_replica_has_the_most_recent_data() {
        let state = ReplicaState::Partial;
        let waiting = |replicas| chunk(ChunkHealth::Waiting, replicas);
        let all = vec![
            replica(1, state, partial(7, 3, 900)),
            replica(2, state, partial(7, 4, 800)),
            replica(3, state, partial(6, 9, 999)),
        ];
        assert_eq!(accept_command(&waiting(all.clone())).unwrap(), "gfs fsck --accept c5@v8 --from s2");
        let text = as_text(&ChunkPosition { path: "/f\n/g", index: 2 }, &waiting(all), None);
        assert!(text.starts_with(r"/f\n/g #2 c5 v8  waits for a decision"), "{text}");
        assert!(
            text.contains(
                "s3    h:3                    partial  v8 (content of v6), 999 bytes after 9 mutations"
            ),
            "{text}"
        );
        // No replica can be chosen: one is empty, one is damaged, and one does not answer.
        let damaged = partial(7, 9, 9).map(|held| InspectReplicaReply { corrupt: true, ..held });
        let none = vec![
            replica(1, state, partial(0, 0, 0)),
            replica(2, ReplicaState::Corrupt, damaged),
            replica(3, ReplicaState::Away, None),
        ];
        assert_eq!(accept_command(&waiting(none)), None);
    }

    #[test]
    fn repair_command_names_servers_that_do_not_answer() {
        let replicas = vec![
            replica(1, ReplicaState::Away, None),
            replica(2, ReplicaState::Partial, partial(7, 1, 10)),
            replica(3, ReplicaState::Away, None),
        ];
        let away = chunk(ChunkHealth::Away, replicas);
        let json = serde_json::to_value(ChunkJson::new(&ChunkPosition { path: "/f", index: 0 }, &away, None))
            .unwrap();
        assert_eq!(json["decision"], "gfs fsck --accept c5@v8 --from s2 --given-up s1,s3");
        assert_eq!((&json["health"], &json["replicas"][0]["state"]), (&"away".into(), &"away".into()));
    }
}
