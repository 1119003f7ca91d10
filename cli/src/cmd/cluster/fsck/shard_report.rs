//! The text and JSON form of a chunk with shards in `gfs fsck`.

use gfs_client::{CheckedReplica, ChunkHealth, ChunkPieces};
use gfs_proto::text::escape_controls;

use super::chunk_report::{self, ChunkPosition, ReplicaLocation, is_damaged, is_unreadable, whole_members};
use super::repair_capacity::Shortage;

/// Whether the masters were restored from a backup, and a piece is from the time after it.
fn has_newer_piece(pieces: &ChunkPieces) -> bool {
    pieces.chunk.replicas.iter().any(|piece| piece.version > pieces.chunk.version)
}

/// The command that falls back to a leftover replica, or to the content at the time of the backup.
fn accept_command(pieces: &ChunkPieces) -> Option<String> {
    let chunk = &pieces.chunk;
    if matches!(chunk.health(), ChunkHealth::Healthy | ChunkHealth::BelowGoal) {
        return None;
    }
    let (mut without_shards, mut shards) = (chunk.clone(), pieces.shards.iter());
    without_shards.replicas.retain(|_| shards.next() == Some(&None));
    let needed = pieces.code.map_or(1, |code| usize::from(code.data()));
    let of_backup = whole_members(chunk).nth(needed - 1).filter(|_| has_newer_piece(pieces));
    let of_backup = of_backup.and_then(|piece| Some(piece.replica.as_ref()?.server));
    let best = chunk_report::server_with_best_replica(&without_shards).or(of_backup)?;
    Some(chunk_report::command_to_accept(chunk, best))
}

pub(super) fn as_json<'a>(
    position: &ChunkPosition<'a>,
    pieces: &'a ChunkPieces,
    shortage: Option<Shortage>,
) -> chunk_report::ChunkJson<'a> {
    let mut json = chunk_report::ChunkJson::new(position, &pieces.chunk, shortage);
    json.code = Some(pieces.code);
    json.decision = accept_command(pieces);
    for (piece, shard) in json.replicas.iter_mut().zip(&pieces.shards) {
        piece.shard = Some(*shard);
    }
    json
}

fn describe_health(pieces: &ChunkPieces, shortage: Option<Shortage>) -> String {
    let chunk = &pieces.chunk;
    if chunk.health() == ChunkHealth::Away && has_newer_piece(pieces) {
        return "unavailable: it has changed since the masters' backup, and waits for enough replicas or shards of its newest content".to_owned();
    }
    let Some(code) = pieces.code else { return chunk_report::describe_health(chunk, shortage) };
    let (whole, needed, all) = (whole_members(chunk).count(), code.data(), code.shards());
    let why = Shortage::as_clause(shortage);
    match chunk.health() {
        ChunkHealth::Lost if is_damaged(chunk) => {
            format!("lost in part: some blocks are intact in fewer than {needed} shards of {code}")
        }
        ChunkHealth::Lost => format!("lost: {code} needs {needed} shards, and has {whole}"),
        ChunkHealth::Away | ChunkHealth::Waiting | ChunkHealth::Unspecified => {
            format!("unavailable: {code} needs {needed} shards, and {whole} can be read in full now")
        }
        ChunkHealth::BelowGoal | ChunkHealth::Healthy if is_damaged(chunk) || is_unreadable(chunk) => {
            format!("damaged: each block can be decoded with {code}, and the bad shards are replaced")
        }
        ChunkHealth::BelowGoal | ChunkHealth::Healthy if whole == usize::from(all) => {
            format!("on too few servers: one has several shards of {code}{why}")
        }
        ChunkHealth::BelowGoal | ChunkHealth::Healthy => {
            format!("too few shards: {whole} of {all}, and reads need {needed}{why}")
        }
    }
}

pub(super) fn as_text(
    position: &ChunkPosition<'_>,
    pieces: &ChunkPieces,
    shortage: Option<Shortage>,
) -> String {
    let (chunk, path, what) =
        (&pieces.chunk, escape_controls(position.path), describe_health(pieces, shortage));
    let mut lines = vec![format!("{path} #{} c{} v{}  {what}", position.index, chunk.handle, chunk.version)];
    lines.extend(chunk.replicas.iter().zip(&pieces.shards).map(|(piece, shard)| match shard {
        Some(index) => shard_as_text(piece, *index),
        None => chunk_report::replica_as_text(piece),
    }));
    lines.extend(
        accept_command(pieces)
            .map(|command| format!("  if the missing replicas or shards never come back: {command}")),
    );
    lines.join("\n")
}

pub(super) fn misplaced_as_text(
    position: &ChunkPosition<'_>,
    handle: u64,
    shards: &[ReplicaLocation<'_>],
) -> String {
    let mut racks: Vec<&str> = shards.iter().map(|at| at.rack).collect();
    racks.sort_unstable();
    let counts: Vec<String> = racks
        .chunk_by(|one, other| one == other)
        .map(|same| format!("{} in {}", same.len(), same[0]))
        .collect();
    escape_controls(&format!(
        "{} #{} c{handle}  too many shards in one rack: {}; they move once a rack with fewer has another chunkserver with room",
        position.path,
        position.index,
        counts.join(", ")
    ))
}

fn shard_as_text(shard: &CheckedReplica, index: u32) -> String {
    let bad = shard.inspected.as_ref().map(chunk_report::describe_bad_blocks).unwrap_or_default();
    let version = if shard.version == 0 { String::new() } else { format!(", v{}", shard.version) };
    chunk_report::piece_as_text(shard, &format!("shard {index}{version}{bad}"))
}
