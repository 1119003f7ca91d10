//! Reads one piece of a chunk: tries the nearest replica first, verifies every byte, and tries the next replica after
//! an error or a delay (GFS §2.4). If no replica has the whole piece intact, its blocks are put together from several.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use gfs_transport::link::{Links, Range, ReadOptions};
use gfs_transport::retry::Backoff;
use gfs_types::id::{ChunkHandle, ChunkIndex, ChunkVersion};
use gfs_types::size::block_pieces;
use gfs_types::{Error, Result, Retry, pb};

use crate::chunk::hedging::{Attempt, HedgedRead};
use crate::chunk::leases::CUTS_MAX;
use crate::state::core::Core;
use crate::state::file_state::{FileEnd, FileState};
use crate::state::location_cache::Location;
use crate::values::entry::Server;

/// How long a read waits for one replica before it tries the next one. If a replica was too slow, this time
/// is doubled for the next round through all replicas.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// If all replicas refuse a read for longer than this, the reader requests a new grant. Shorter refusals are
/// usually caused by a late heartbeat.
const PRIMARY_AFTER: Duration = Duration::from_millis(500);
/// How long a reader waits for a new grant before it tries the replicas again.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long all members must call a block corrupt before a read fails. Meanwhile their servers read it again from the device.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// A range of bytes within one chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Piece {
    pub(crate) index: ChunkIndex,
    pub(crate) within: u32,
    pub(crate) length: u32,
}

/// How long a read goes on if no replica answers it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Patience {
    /// Until the client's timeout, because a server may return, or a disk may recover. Not for a block that is lost.
    Usual,
    /// For this long, and not at all once every replica has named a bad block.
    Salvage(Duration),
}

/// Number of bytes at the start of a chunk that are known to be acknowledged.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct AcknowledgedBytes {
    pub(crate) bytes: u32,
    /// The chunk with these bytes. A truncation or a copy on write may have replaced it in the file since.
    pub(crate) handle: ChunkHandle,
}

impl AcknowledgedBytes {
    /// The acknowledged bytes of chunk `index`, derived from the file's known end; 0 unless the end is in that chunk.
    pub(crate) fn from_end(core: &Core, end: FileEnd, index: ChunkIndex) -> Self {
        let bytes = end.length.saturating_sub(core.chunk_bytes.start_of(index).raw());
        if end.index == index {
            Self { bytes: u32::try_from(bytes).unwrap_or(0), handle: end.handle }
        } else {
            Self::default()
        }
    }
    fn in_chunk(self, handle: ChunkHandle) -> u32 {
        if self.handle == handle { self.bytes } else { 0 }
    }
}

/// A replica's answer for a piece.
pub(crate) struct PieceReply {
    /// All committed bytes of the piece.
    pub(crate) bytes: Bytes,
    pub(crate) committed_length: u32,
    /// Whether the chunk takes no more appends.
    pub(crate) sealed: bool,
    /// The handle of the chunk that was read.
    pub(crate) handle: ChunkHandle,
}

/// What the replicas of a chunk have answered in one round, in which each is asked once.
struct ReplicaRound {
    last_error: Error,
    /// Whether all replicas refused with a permanent error.
    all_refused: bool,
    all_damaged: bool,
    /// How many replicas were asked, and how many of them have named a bad block.
    asked: usize,
    with_bad_block: usize,
    /// The last error about a block that may come back.
    passing: Option<Error>,
    /// Whether a replica timed out. A longer timeout helps with a slow server, but not with a dead one.
    any_slow: bool,
}

impl ReplicaRound {
    /// `has_replicas` says whether there is a replica to ask.
    fn new(location: &Location, has_replicas: bool) -> Self {
        Self {
            last_error: Error::NoReplica { handle: location.handle },
            all_refused: has_replicas,
            // A member that is down may have an undamaged replica.
            all_damaged: has_replicas && !location.lacks_some,
            asked: 0,
            with_bad_block: 0,
            passing: None,
            any_slow: false,
        }
    }

    /// The error to report, if all replicas have named a bad block.
    fn verdict(&self) -> Option<Error> {
        let error = self.passing.as_ref().unwrap_or(&self.last_error);
        (self.asked > 0 && self.with_bad_block == self.asked).then(|| error.clone())
    }
    fn add_failure(&mut self, error: Error, was_slow: bool) {
        // If the address now belongs to a server of another cluster, its refusal says nothing about the chunk.
        self.all_refused &= error.retry() == Retry::Never && !matches!(error, Error::WrongCluster { .. });
        self.all_damaged &= error.is_damage();
        self.asked += 1;
        self.with_bad_block += usize::from(matches!(error, Error::Corrupt { .. } | Error::Unreadable { .. }));
        if let Error::Unreadable { .. } = error {
            self.passing = Some(error.clone());
        }
        self.any_slow |= was_slow;
        // A member of a coded chunk has tried all the others, so its error says more than that of a silent server.
        if !matches!((&self.last_error, &error), (Error::TooFewShards { .. }, Error::Unavailable { .. })) {
            self.last_error = error;
        }
    }
}

/// What a read has learned from its failed rounds.
struct ReadRetries {
    is_first_round: bool,
    /// How long to wait for one replica.
    timeout: Duration,
    /// Set if all replicas were damaged in the last round. The read goes on, because a replica may be repaired.
    damage: Option<Error>,
    /// Set if the last round ended with [`Error::TooFewShards`].
    shortage: Option<Error>,
}

/// The next step of a read after all replicas have failed. The error is the last one of that round.
#[derive(PartialEq, Debug)]
enum AfterRound {
    RepeatAtOnce,
    RepeatAfterPause(Error),
    Fail(Error),
}

impl ReadRetries {
    fn new() -> Self {
        Self { is_first_round: true, timeout: ANSWER_TIMEOUT, damage: None, shortage: None }
    }
    fn decide_after(&mut self, mut round: ReplicaRound, time_left: Duration) -> AfterRound {
        // A round that merely ran out of time must not hide the cause. Timeouts are rounded down to milliseconds.
        if let Some(shortage) = self.shortage.take().filter(|_| time_left <= Duration::from_millis(1)) {
            round.last_error = shortage;
        }
        if let Error::TooFewShards { .. } = round.last_error {
            self.shortage = Some(round.last_error.clone());
        }
        if round.all_damaged {
            self.damage = Some(round.last_error.clone());
        } else if !time_left.is_zero() {
            // Forget the damage error of an earlier round, but not if this round merely ran out of time.
            self.damage = None;
        }
        if round.any_slow {
            self.timeout = self.timeout.saturating_mul(2);
        }
        match std::mem::take(&mut self.is_first_round) {
            // Often only the cached location was outdated.
            true => AfterRound::RepeatAtOnce,
            false if round.all_refused => AfterRound::Fail(round.last_error),
            false => AfterRound::RepeatAfterPause(round.last_error),
        }
    }
    /// The error to report: instead of a timeout, the damage error if all replicas were damaged.
    fn final_error(&mut self, error: Error) -> Error {
        self.damage.take().filter(|_| matches!(error, Error::DeadlineExceeded { .. })).unwrap_or(error)
    }
}

/// Tries one replica after another until one answers, and locates the chunk again after each round. A replica
/// that has fewer bytes than are known to be acknowledged is outdated and not used.
#[gfs_transport::boxed]
pub(crate) async fn read_piece(
    core: &Core,
    file: &FileState,
    piece: Piece,
    known: AcknowledgedBytes,
    patience: Patience,
) -> Result<PieceReply> {
    for _ in 0..CUTS_MAX {
        if let Some(reply) = read_from_one_replica(core, file, piece, known, patience).await? {
            return Ok(reply);
        }
        if let Some(reply) = read_block_by_block(core, file, piece, known, patience).await? {
            return Ok(reply);
        }
    }
    Err(Error::Busy {
        what: format!("other clients keep replacing chunk {} of file {}, so it", piece.index, file.id),
    })
}

/// Takes each block from any replica that has it. `None` if the file has got another chunk there meanwhile.
#[gfs_transport::boxed]
async fn read_block_by_block(
    core: &Core,
    file: &FileState,
    piece: Piece,
    known: AcknowledgedBytes,
    patience: Patience,
) -> Result<Option<PieceReply>> {
    let mut bytes = BytesMut::with_capacity(piece.length as usize);
    let mut last: Option<PieceReply> = None;
    let mut within = piece.within;
    for length in block_pieces(piece.within, piece.length) {
        let reply =
            read_from_one_replica(core, file, Piece { within, length, ..piece }, known, patience).await?;
        let is_same_chunk = |reply: &PieceReply| last.as_ref().is_none_or(|last| last.handle == reply.handle);
        let Some(reply) = reply.filter(is_same_chunk) else { return Ok(None) };
        bytes.extend_from_slice(&reply.bytes);
        within += length;
        if last.insert(reply).bytes.len() < length as usize {
            break;
        }
    }
    Ok(last.map(|last| PieceReply { bytes: bytes.freeze(), ..last }))
}

/// Reads the whole piece from the first replica that can supply it. `None` if the piece spans several blocks and more than
/// one replica has a bad block in it: the caller then reads block by block.
#[gfs_transport::boxed]
async fn read_from_one_replica(
    core: &Core,
    file: &FileState,
    piece: Piece,
    known: AcknowledgedBytes,
    patience: Patience,
) -> Result<Option<PieceReply>> {
    let mut backoff = match patience {
        Patience::Usual => core.backoff(),
        Patience::Salvage(timeout) => Backoff::new(&core.environment, timeout),
    };
    let began = core.now();
    let mut retries = ReadRetries::new();
    let mut lost_since = None;
    loop {
        let located = chunk_location(core, file, piece.index, backoff.remaining()).await;
        let location = located.map_err(|error| retries.final_error(error))?;
        let is_new = location.version == ChunkVersion::NONE;
        let known = known.in_chunk(location.handle);
        if is_new && known == 0 {
            // The chunk never had a confirmed grant, so no data in it was ever acknowledged.
            let handle = location.handle;
            return Ok(Some(PieceReply { bytes: Bytes::new(), committed_length: 0, sealed: false, handle }));
        }
        // The chunk has acknowledged bytes, so a location without a confirmed grant is outdated: skip it.
        let replicas = if is_new { Vec::new() } else { core.read_order_at(&location, piece.within) };
        let mut round = ReplicaRound::new(&location, !replicas.is_empty());
        let mut read = HedgedRead::new(core, replicas, piece.length, location.data_shards.is_some());
        loop {
            let waits_since = core.now();
            let time_limit = retries.timeout.min(backoff.remaining());
            let ask = |replica: Server| {
                let links = core.links.showing(&location.passes);
                let options = ReadOptions { verify: false, max_age: core.options.max_staleness };
                read_from_replica(links, replica, location.clone(), piece, known, options, time_limit).boxed()
            };
            let Some(Attempt { server, took, reply }) = read.next_attempt(ask).await else { break };
            let error = match reply {
                Ok(answer) => return Ok(Some(answer)),
                Err(error) => error,
            };
            tracing::debug!(handle = %location.handle, %server, %error, "can't read from replica");
            if matches!(error, Error::Unavailable { .. }) {
                core.cache.avoid(server, core.now());
            }
            // A read outlasts its timeout only while the server sends keepalives. Don't count that time.
            backoff.extend_deadline(took.saturating_sub(time_limit).min(core.now().since(waits_since)));
            round.add_failure(error, took >= time_limit);
        }
        // Guard one_source, the reader's part.
        if round.with_bad_block > 1 && block_pieces(piece.within, piece.length).nth(1).is_some() {
            return Ok(None);
        }
        core.cache.drop_location(file.id, piece.index, &location);
        let verdict = round.verdict();
        lost_since = (verdict.is_some() && round.all_damaged).then(|| lost_since.unwrap_or(core.now()));
        let is_lost = lost_since.is_some_and(|since| core.now().since(since) >= LOST_AFTER);
        if let Some(error) =
            verdict.filter(|_| is_lost || (patience != Patience::Usual && !retries.is_first_round))
        {
            // A member that is down may have the block.
            return Err(if let (Error::Corrupt { handle, block }, true) = (&error, location.lacks_some) {
                Error::Unreadable {
                    handle: *handle,
                    block: *block,
                    cause: "the block is damaged on every replica that could be read, and a chunkserver that has another replica is down".into(),
                }
            } else {
                error
            });
        }
        match retries.decide_after(round, backoff.remaining()) {
            AfterRound::RepeatAtOnce => {}
            AfterRound::RepeatAfterPause(last) => {
                if matches!(last, Error::NotValidated { .. }) && core.now().since(began) >= PRIMARY_AFTER {
                    request_new_grant(core, file, piece.index, &location, backoff.remaining()).await;
                }
                backoff.pause(&last).await.map_err(|error| retries.final_error(error))?;
            }
            AfterRound::Fail(error) => return Err(error),
        }
        retries.timeout = retries.timeout.min(core.timeout().max(ANSWER_TIMEOUT));
    }
}

/// Lets the nearest replica of the chunk `handle` hold a read until the piece has bytes. `None` after any failure: the
/// caller's next [`read_piece`] deals with it.
pub(crate) async fn wait_for_piece(
    core: &Core,
    file: &FileState,
    handle: ChunkHandle,
    piece: Piece,
) -> Option<Bytes> {
    let location = core.cache.location(file.id, piece.index, core.now()).filter(|at| at.handle == handle)?;
    let peer = core.read_order_at(&location, piece.within).first()?.to_peer();
    let range = Range { handle, version: location.version, offset: piece.within, length: piece.length };
    let reply = core.links.showing(&location.passes).read_after_commit(&peer, &range, ANSWER_TIMEOUT).await;
    Some(reply.ok()?.bytes)
}

/// Asks the master for a new grant, to unblock reads. A replica that doesn't know how much of its data is
/// committed must ask the primary before it serves reads. If the primary is down or has restarted, only a new
/// grant helps.
#[gfs_transport::boxed]
async fn request_new_grant(
    core: &Core,
    file: &FileState,
    index: ChunkIndex,
    location: &Location,
    time_limit: Duration,
) {
    let request = pb::FindLeaseRequest {
        file: file.id.raw(),
        index: index.raw(),
        handle: location.handle.raw(),
        failed_version: location.version.raw(),
        failed_server: 0,
        reads: true,
        renews: false,
    };
    let ask = rpc!(find_lease(request));
    if let Err(error) = core.masters.ask_leader(time_limit.min(PRIMARY_TIMEOUT), ask).await {
        tracing::debug!(file = %file.id, %index, %error, "no primary available to confirm committed data");
    }
}

/// The location of a chunk: from the cache, else from the master.
async fn chunk_location(
    core: &Core,
    file: &FileState,
    index: ChunkIndex,
    time_limit: Duration,
) -> Result<Arc<Location>> {
    if let Some(location) = core.cache.location(file.id, index, core.now()) {
        return Ok(location);
    }
    let located = core.locate_chunks(file, index, time_limit).await?;
    located
        .chunks
        .iter()
        .find(|chunk| chunk.index == index)
        .map(|chunk| Arc::new(Location::new(chunk, &located.details)))
        .ok_or_else(|| Error::NotFound { what: format!("chunk {index} of file {}", file.id) })
}

/// Reads from one replica. If the checksums don't match, reads again and lets the server verify its data.
async fn read_from_replica(
    links: Links,
    replica: Server,
    location: Arc<Location>,
    piece: Piece,
    known: u32,
    options: ReadOptions,
    time_limit: Duration,
) -> Result<PieceReply> {
    let peer = replica.to_peer();
    let range = Range {
        handle: location.handle,
        version: location.version,
        offset: piece.within,
        length: piece.length,
    };
    let mut reply = links.read(&peer, &range, options, time_limit).await;
    if matches!(reply, Err(Error::Corrupt { .. })) {
        // Damage in transit, damage on the disk, or a concurrent write can cause the mismatch. The server's
        // own check shows which one it was (trap T49).
        reply = links.read(&peer, &range, ReadOptions { verify: true, ..options }, time_limit).await;
    }
    let reply = reply?;
    let there = reply.committed_length.saturating_sub(piece.within).min(piece.length);
    if reply.committed_length < known || reply.bytes.len() < there as usize {
        return Err(Error::unavailable(format!(
            "can't read chunk {}: chunkserver {} returned too little data, only {} bytes at offset {}, and reports that the chunk has {} committed bytes",
            location.handle,
            replica.id,
            reply.bytes.len(),
            piece.within,
            reply.committed_length,
        )));
    }
    Ok(PieceReply {
        bytes: reply.bytes,
        committed_length: reply.committed_length,
        sealed: reply.sealed,
        handle: location.handle,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANDLE: ChunkHandle = ChunkHandle::from_raw(1);
    const DAMAGE: Error = Error::Corrupt { handle: HANDLE, block: 0 };

    fn round(errors: &[Error], lacks_some: bool) -> ReplicaRound {
        let location = Location {
            handle: HANDLE,
            version: ChunkVersion::from_raw(1),
            replicas: Vec::new(),
            lacks_some,
            data_shards: None,
            passes: Default::default(),
        };
        let mut round = ReplicaRound::new(&location, !errors.is_empty());
        for error in errors {
            round.add_failure(error.clone(), false);
        }
        round
    }

    #[test]
    fn read_fails_only_if_all_replicas_refuse_again() {
        let refusal = Error::bad_argument("no");
        let elsewhere = Error::WrongCluster { ours: "a".into(), theirs: "b".into() };
        let mut retries = ReadRetries::new();
        let mut decide = |errors: &[Error]| retries.decide_after(round(errors, false), Duration::MAX);
        assert_eq!(decide(std::slice::from_ref(&refusal)), AfterRound::RepeatAtOnce);
        assert_eq!(decide(&[]), AfterRound::RepeatAfterPause(Error::NoReplica { handle: HANDLE }));
        assert_eq!(decide(&[elsewhere, refusal.clone()]), AfterRound::RepeatAfterPause(refusal.clone()));
        assert_eq!(decide(std::slice::from_ref(&refusal)), AfterRound::Fail(refusal));
    }

    #[test]
    fn damage_is_reported_only_if_all_replicas_have_it() {
        let late = Error::DeadlineExceeded { waited_ms: 1, last: String::new() };
        let silent = || round(&[Error::unavailable("x")], false);
        let after = |last: ReplicaRound, time_left| {
            let mut retries = ReadRetries::new();
            retries.decide_after(round(&[DAMAGE], false), Duration::MAX);
            retries.decide_after(last, time_left);
            retries.final_error(late.clone())
        };
        assert_eq!(after(round(&[DAMAGE, DAMAGE], false), Duration::MAX), DAMAGE);
        assert_eq!(after(round(&[DAMAGE], true), Duration::MAX), late, "a member is down");
        assert_eq!(after(silent(), Duration::MAX), late);
        assert_eq!(after(silent(), Duration::ZERO), DAMAGE, "the last round had no time");
    }

    #[test]
    fn a_last_round_without_time_keeps_the_lack_of_shards() {
        let too_few = Error::TooFewShards { handle: HANDLE, readable: 1, needed: 2 };
        let mut retries = ReadRetries::new();
        retries.decide_after(round(&[too_few.clone(), Error::unavailable("x")], false), Duration::MAX);
        let last = retries.decide_after(round(&[Error::unavailable("x")], false), Duration::ZERO);
        assert_eq!(last, AfterRound::RepeatAfterPause(too_few));
    }

    #[test]
    fn only_a_slow_replica_doubles_the_timeout() {
        let mut retries = ReadRetries::new();
        for (was_slow, timeout) in [(false, ANSWER_TIMEOUT), (true, 2 * ANSWER_TIMEOUT)] {
            let mut round = round(&[DAMAGE], false);
            round.add_failure(Error::unavailable("x"), was_slow);
            retries.decide_after(round, Duration::MAX);
            assert_eq!(retries.timeout, timeout);
        }
    }
}
