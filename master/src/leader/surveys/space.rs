//! Splits the space of the chunkservers into files, old versions, the trash, and data that waits to be freed. A pass over all files
//! begins only when somebody asks.

use std::collections::BTreeMap;

use gfs_proto::Result;
use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ClientId, EntryId};
use gfs_proto::time::{Moment, UnixMs};
use gfs_state::lookup::holders::open_holders;
use gfs_state::lookup::read::{self, FileChunk};
use gfs_state::{Entry, Rejected, View};
use parking_lot::Mutex;

use crate::leader::shared::context::Context;

/// Number of chunks in one step. Heartbeats wait while their space is looked up.
const STEP_CHUNKS: usize = 1024;
/// Maximum number of shared chunks that a pass remembers. Further ones count as files.
const SHARED_MAX: usize = 1_000_000;
const HOLDERS_MAX: usize = 20;
/// Maximum number of directories whose kind is remembered during a pass.
const DIRECTORIES_MAX: usize = 100_000;

/// Why a chunk is stored. One that several files share counts for the first of their kinds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Kind {
    File,
    Version,
    Trash,
    Waiting,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SpaceTotals {
    pub(crate) file_bytes: u64,
    pub(crate) version_bytes: u64,
    pub(crate) trash_bytes: u64,
    pub(crate) waiting_bytes: u64,
    /// The sessions that hold deleted files, with the space of these.
    pub(crate) holders: BTreeMap<ClientId, u64>,
}

#[derive(Default)]
pub(crate) struct SpaceSurvey(Mutex<State>);

#[derive(Default)]
struct State {
    pass: Option<Pass>,
    last: Option<(Moment, SpaceTotals)>,
}

#[derive(Default)]
struct Pass {
    next: FileChunk,
    totals: SpaceTotals,
    directories: BoundedCache<EntryId, Kind, DIRECTORIES_MAX>,
    /// The shared chunks of which only versions and deleted files were seen so far: how many, and their first kind.
    shared: BTreeMap<ChunkHandle, (u32, Kind)>,
}

impl SpaceSurvey {
    pub(crate) fn forget(&self) {
        *self.0.lock() = State::default();
    }

    /// Begins a pass, unless one is under way.
    pub(crate) fn request(&self) {
        self.0.lock().pass.get_or_insert_default();
    }

    /// The result of the last pass, and when that ended.
    pub(crate) fn last_totals(&self) -> Option<(Moment, SpaceTotals)> {
        self.0.lock().last.clone()
    }

    /// Takes a step of the pass. Returns whether more are needed.
    pub(crate) fn advance(&self, context: &Context) -> Result<bool> {
        let mut state = self.0.lock();
        let Some(mut pass) = state.pass.take() else { return Ok(false) };
        if pass.count_next_chunks(context)? {
            state.pass = Some(pass);
            return Ok(true);
        }
        let mut totals = pass.totals;
        let (stored, denied) = context.soft.with(|cluster, _, now| {
            let live = cluster.servers.values().filter(|server| server.is_alive(now));
            live.fold((0_u64, 0_u64), |(stored, denied), server| {
                (
                    stored.saturating_add(server.replica_bytes()),
                    denied.saturating_add(server.denied_bytes(usize::MAX)),
                )
            })
        });
        totals.waiting_bytes = totals.waiting_bytes.saturating_add(denied);
        totals.file_bytes =
            stored.saturating_sub(totals.version_bytes + totals.trash_bytes + totals.waiting_bytes);
        state.last = Some((context.clock.moment(), totals));
        Ok(false)
    }
}

impl Pass {
    /// Counts the chunks that no file with a path has. Returns whether there are more.
    fn count_next_chunks(&mut self, context: &Context) -> Result<bool, Rejected> {
        let (view, wall) = (context.log.view(), context.clock.wall());
        let view = &*view;
        let rows = read::chunks_of_files(view, self.next, STEP_CHUNKS)?;
        let by_file = || rows.chunk_by(|((one, _), _), ((other, _), _)| one == other);
        let files = read::referenced_entries(view, by_file().map(|rows| rows[0].0.0))?;
        let mut found = Vec::new();
        for (file, rows) in files.iter().zip(by_file()) {
            let kind = self.kind_of_file(view, file, wall)?;
            let holder = if kind == Kind::Waiting { open_holders(view, file, 1)?.pop() } else { None };
            for (_, handle) in rows.iter().filter(|_| kind != Kind::File) {
                let chunk = read::chunk(view, *handle)?;
                found.extend(
                    self.note_reference(*handle, chunk.references, kind).map(|kind| (chunk, kind, holder)),
                );
            }
        }
        context.soft.with(|cluster, _, now| {
            for (chunk, kind, holder) in found {
                self.totals.add(kind, holder, cluster.servers.stored_bytes_of(&chunk, now));
            }
        });
        let last = rows.get(STEP_CHUNKS - 1);
        last.into_iter()
            .for_each(|((file, index), _)| self.next = (*file, ChunkIndex::from_raw(index.raw() + 1)));
        Ok(last.is_some())
    }

    /// Notes one file's reference to a chunk. Returns the chunk's kind once all its `references` are noted.
    fn note_reference(&mut self, handle: ChunkHandle, references: u32, kind: Kind) -> Option<Kind> {
        let (seen, first) = self.shared.remove(&handle).unwrap_or((0, kind));
        let (seen, first) = (seen + 1, first.min(kind));
        if seen < references && self.shared.len() < SHARED_MAX {
            self.shared.insert(handle, (seen, first));
        }
        (seen >= references).then_some(first)
    }

    fn kind_of_file(&mut self, view: &dyn View, file: &Entry, wall: UnixMs) -> Result<Kind, Rejected> {
        if let Some(at) = file.file_version_key() {
            return Ok(self.kind_of_directory(view, at.top, wall)?.max(Kind::Version));
        }
        let mut kind = kind_of_top(file, wall);
        for (directory, _) in read::names_of(view, file)? {
            kind = kind.min(self.kind_of_directory(view, directory, wall)?);
        }
        Ok(kind)
    }

    fn kind_of_directory(
        &mut self,
        view: &dyn View,
        directory: EntryId,
        wall: UnixMs,
    ) -> Result<Kind, Rejected> {
        let (mut below, mut at) = (Vec::new(), directory);
        let kind = loop {
            if let Some(kind) = self.directories.get(&at) {
                break *kind;
            }
            below.push(at);
            let entry = read::entry(view, at)?;
            match entry.parent() {
                Some(parent) if below.len() < read::CLIMB_MAX => at = parent,
                _ if at == EntryId::ROOT => break Kind::File,
                _ => break kind_of_top(&entry, wall),
            }
        };
        self.directories.extend(below.into_iter().map(|directory| (directory, kind)));
        Ok(kind)
    }
}

/// The kind of an entry without a name.
fn kind_of_top(entry: &Entry, wall: UnixMs) -> Kind {
    if entry.is_restorable(wall) { Kind::Trash } else { Kind::Waiting }
}

impl SpaceTotals {
    fn add(&mut self, kind: Kind, holder: Option<ClientId>, bytes: u64) {
        *match kind {
            Kind::File => &mut self.file_bytes,
            Kind::Version => &mut self.version_bytes,
            Kind::Trash => &mut self.trash_bytes,
            Kind::Waiting => &mut self.waiting_bytes,
        } += bytes;
        let has_place =
            |holder: &ClientId| self.holders.len() < HOLDERS_MAX || self.holders.contains_key(holder);
        if let Some(holder) = holder.filter(has_place).filter(|_| kind == Kind::Waiting) {
            *self.holders.entry(holder).or_default() += bytes;
        }
    }
}
