//! Reads from the replicated state which chunks should have another form.

use std::ops::Range;
use std::time::Duration;

use gfs_plan::coding::{ReplicatedChunk, Wait, are_replicas_safer};
use gfs_proto::coding::Code;
use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId};
use gfs_proto::time::UnixMs;
use gfs_state::lookup::chunk_rows::ChunkRows;
use gfs_state::lookup::coding_rules::CodingRules;
use gfs_state::lookup::read::{self, FileChunk};
use gfs_state::schema::coding_rule::CodingRule;
use gfs_state::schema::format::{self, system};
use gfs_state::{Chunk, Entry, Rejected, Table, View};

use crate::leader::grants::driver::LEASE;

/// How many of the following chunks are read to date a chunk that has lost its lease.
const LATER_CHUNKS_MAX: usize = 16;

/// A chunk that is not stored as one of its files asks.
pub(super) struct Mismatch {
    pub(super) place: FileChunk,
    pub(super) chunk: Chunk,
    pub(super) wanted: Wanted,
}

pub(super) enum Wanted {
    /// `known` lacks what only the soft state knows.
    Shards {
        code: Code,
        rule: CodingRule,
        known: ReplicatedChunk,
    },
    Replicas,
    /// Shards of another code than the present ones.
    OtherShards {
        code: Code,
        rule: CodingRule,
    },
    /// The chunk keeps its shards for this reason.
    Unchanged(Wait),
}

/// The present chunks at these places. Places that are gone are left out.
pub(super) fn chunks_at(
    view: &dyn View,
    places: &[FileChunk],
) -> Result<Vec<(FileChunk, ChunkHandle)>, Rejected> {
    let mut rows = Vec::with_capacity(places.len());
    for &(file, index) in places {
        let handle: Option<ChunkHandle> =
            read::row(view, Table::FileChunk, &format::file_chunk_key(file, index))?;
        rows.extend(handle.map(|handle| ((file, index), handle)));
    }
    Ok(rows)
}

/// `rows` must come from `view`.
pub(super) fn find_mismatches(
    view: &dyn View,
    rows: &[(FileChunk, ChunkHandle)],
    wall: UnixMs,
    buffer: &mut ChunkRows,
) -> Result<Vec<Mismatch>, Rejected> {
    let chunk_bytes = read::settings(view)?.chunk_bytes.raw();
    let by_file = || rows.chunk_by(|((one, _), _), ((other, _), _)| one == other);
    let files = read::referenced_entries(view, by_file().map(|rows| rows[0].0.0))?;
    let mut handles: Vec<ChunkHandle> = rows.iter().map(|(_, handle)| *handle).collect();
    handles.sort_unstable();
    handles.dedup();
    buffer.read_existing(view, &handles)?;
    let (mut rules, mut found) = (CodingRules::default(), Vec::new());
    for (file, rows) in files.iter().zip(by_file()) {
        let rule = rules.of_file(view, file)?;
        let mut reader =
            FileReader { view, file, chunk_bytes, wall, dated: 0..0, dated_idle: Duration::ZERO };
        for &(place, handle) in rows {
            let chunk = buffer.find(handle).ok_or(Rejected::Damaged {})?;
            let wanted = match (chunk.coded(), rule) {
                (Some(coded), _) => wanted_of_coded(view, &mut rules, chunk, coded.code, rule)?,
                (None, Some(rule @ CodingRule { code: Some(code), .. })) => {
                    Some(Wanted::Shards { code, rule, known: reader.describe(place.1, chunk, rule)? })
                }
                (None, _) => None,
            };
            found.extend(wanted.map(|wanted| Mismatch { place, chunk: chunk.clone(), wanted }));
        }
    }
    Ok(found)
}

/// Without a rule the shards stay: a move or a deletion must not double the space of a file.
fn wanted_of_coded(
    view: &dyn View,
    rules: &mut CodingRules,
    chunk: &Chunk,
    has: Code,
    rule: Option<CodingRule>,
) -> Result<Option<Wanted>, Rejected> {
    let other = rule.and_then(|rule| Some((rule, rule.code.filter(|code| *code != has)?)));
    if are_replicas_safer(has, chunk.goal) {
        let safe = other.filter(|(_, code)| !are_replicas_safer(*code, chunk.goal));
        return Ok(Some(safe.map_or(Wanted::Replicas, |(rule, code)| Wanted::OtherShards { code, rule })));
    }
    Ok(match (other, rule) {
        (Some((rule, code)), _) if may_change_code(view, rules, chunk, has, code)? => {
            Some(Wanted::OtherShards { code, rule })
        }
        (Some(_), _) => Some(Wanted::Unchanged(Wait::OtherCode { has })),
        // Another file may want the shards, and the chunk would go back and forth.
        (None, Some(CodingRule { code: None, .. })) if chunk.references > 1 => {
            Some(Wanted::Unchanged(Wait::Shared))
        }
        (None, Some(CodingRule { code: None, .. })) => Some(Wanted::Replicas),
        (None, _) => None,
    })
}

/// Files that share a chunk can ask for different codes, and it must not go back and forth. The file for which it was made decides.
/// If that has no code, the chunk changes only towards more parity shards, or else more data shards.
fn may_change_code(
    view: &dyn View,
    rules: &mut CodingRules,
    chunk: &Chunk,
    has: Code,
    wanted: Code,
) -> Result<bool, Rejected> {
    if chunk.references <= 1 {
        return Ok(true);
    }
    let first = match read::entry(view, chunk.file) {
        Err(Rejected::NoSuchEntry { .. }) => None,
        file => rules.of_file(view, &file?)?.and_then(|rule| rule.code),
    };
    Ok(first.map_or((wanted.parity(), wanted.data()) > (has.parity(), has.data()), |code| code == wanted))
}

struct FileReader<'a> {
    view: &'a dyn View,
    file: &'a Entry,
    chunk_bytes: u32,
    wall: UnixMs,
    /// The indexes for which the last look at later chunks holds, and its result.
    dated: Range<u32>,
    dated_idle: Duration,
}

impl FileReader<'_> {
    fn describe(
        &mut self,
        index: ChunkIndex,
        chunk: &Chunk,
        rule: CodingRule,
    ) -> Result<ReplicatedChunk, Rejected> {
        let Self { view, file, chunk_bytes, wall, .. } = *self;
        let unmodified = wall.since(file.modified_at);
        let lease_end = chunk.lease.as_ref().map(|lease| lease.expires_at);
        let idle = match lease_end {
            // The first write under a new lease has not changed the file's time yet.
            Some(end) if end > wall => unmodified.min(wall.plus(LEASE).since(end)),
            Some(end) => unmodified.max(wall.since(end)),
            None if unmodified >= Duration::from_millis(rule.after_ms) => unmodified,
            None => unmodified.max(self.idle_time_after(index)?),
        };
        Ok(ReplicatedChunk {
            length: file.length_of_chunk(index, chunk_bytes),
            goal: chunk.goal,
            idle,
            is_leased: lease_end.is_some_and(|end| end > wall),
            is_changing: is_watched(view, chunk.handle, file.id)
                || read::copy_origin(view, chunk.handle)?.is_some(),
            ..ReplicatedChunk::default()
        })
    }

    /// A repair or a snapshot erases a lease. In a file that keeps growing, the next chunk with a date stands in for it.
    fn idle_time_after(&mut self, index: ChunkIndex) -> Result<Duration, Rejected> {
        if !self.dated.contains(&index.raw()) {
            (self.dated, self.dated_idle) = (0..0, Duration::ZERO);
            for later in (index.raw()..self.file.chunk_count).skip(1).take(LATER_CHUNKS_MAX) {
                self.dated = index.raw()..later;
                let handle = read::file_chunk(self.view, self.file.id, ChunkIndex::from_raw(later))?;
                let chunk = read::chunk(self.view, handle)?;
                if chunk.coded().is_some() || chunk.lease.is_some() {
                    self.dated_idle =
                        chunk.lease.map_or(Duration::MAX, |lease| self.wall.since(lease.expires_at));
                    break;
                }
            }
        }
        Ok(self.dated_idle)
    }
}

fn is_watched(view: &dyn View, handle: ChunkHandle, file: EntryId) -> bool {
    view.get(Table::System, &system::watched_chunk_key(handle, file)).is_some()
}
