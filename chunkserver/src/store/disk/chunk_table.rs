//! The chunks of one disk. Those in use are loaded; the others are idle, and take little memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use gfs_proto::id::{ChunkHandle, ClientId};
use gfs_proto::volume::Group;

use crate::store::ReplicaState;
use crate::store::disk::chunk::{Chunk, State};
use crate::store::disk::idle_chunk::IdleChunk;
use crate::store::disk::state::{ChunksByHandle, Disk};

/// Number of chunks that are looked at while the table is locked.
pub(crate) const PAGE_CHUNKS: usize = 1024;

#[derive(Default)]
pub(crate) struct ChunkTable {
    loaded: ChunksByHandle,
    idle: BTreeMap<ChunkHandle, IdleChunk>,
    /// The clients that have requests in idle chunks.
    idle_requests: BTreeSet<(ClientId, ChunkHandle)>,
    counts: BTreeMap<Group, u64>,
}

#[derive(Clone, Copy)]
pub(crate) enum Slot<'a> {
    Loaded(&'a Arc<Chunk>),
    Idle(&'a IdleChunk),
}

impl Slot<'_> {
    /// See [`Chunk::settled`]. Waits for no lock of the chunk.
    pub(crate) fn settled_state(self, handle: ChunkHandle) -> ReplicaState {
        match self {
            Self::Loaded(chunk) => *chunk.settled.lock(),
            Self::Idle(idle) => idle.replica_state(handle),
        }
    }
}

fn clients_of(state: &State) -> BTreeSet<ClientId> {
    let mut clients = BTreeSet::new();
    state.meta.content.requests.collect_clients(ClientId::default(), usize::MAX, &mut clients);
    clients
}

impl ChunkTable {
    pub(crate) fn len(&self) -> usize {
        self.loaded.len() + self.idle.len()
    }

    pub(crate) fn count_of(&self, group: Group) -> u64 {
        self.counts.get(&group).copied().unwrap_or_default()
    }

    pub(crate) fn get(&self, handle: ChunkHandle) -> Option<Slot<'_>> {
        self.loaded.get(&handle).map(Slot::Loaded).or_else(|| self.idle.get(&handle).map(Slot::Idle))
    }

    /// In the order of the handles.
    pub(crate) fn range(
        &self,
        handles: impl RangeBounds<ChunkHandle> + Clone,
    ) -> impl Iterator<Item = (ChunkHandle, Slot<'_>)> {
        let mut loaded = self.loaded.range(handles.clone()).peekable();
        let mut idle = self.idle.range(handles).peekable();
        std::iter::from_fn(move || {
            let next_idle = idle.peek().map(|(handle, _)| **handle);
            match loaded.next_if(|(handle, _)| next_idle.is_none_or(|idle| **handle < idle)) {
                Some((handle, chunk)) => Some((*handle, Slot::Loaded(chunk))),
                None => idle.next().map(|(handle, idle)| (*handle, Slot::Idle(idle))),
            }
        })
    }

    pub(crate) fn handles(&self) -> impl Iterator<Item = ChunkHandle> {
        self.range(..).map(|(handle, _)| handle)
    }

    /// All handles, beginning after this one, and going on with the lowest.
    pub(crate) fn handles_around(&self, after: ChunkHandle) -> impl Iterator<Item = ChunkHandle> {
        self.range((Excluded(after), Unbounded)).chain(self.range(..=after)).map(|(handle, _)| handle)
    }

    pub(crate) fn loaded(&self) -> Vec<Arc<Chunk>> {
        self.loaded.values().cloned().collect()
    }

    pub(crate) fn load(&mut self, handle: ChunkHandle) -> Option<Arc<Chunk>> {
        if let Some(idle) = self.idle.remove(&handle) {
            let state = idle.unpack();
            for client in clients_of(&state) {
                self.idle_requests.remove(&(client, handle));
            }
            self.loaded.insert(handle, Chunk::new(handle, state));
        }
        self.loaded.get(&handle).cloned()
    }

    /// The table must not have the chunk.
    pub(crate) fn insert(&mut self, chunk: Arc<Chunk>) {
        *self.counts.entry(Group::of_id(chunk.handle.raw())).or_default() += 1;
        self.loaded.insert(chunk.handle, chunk);
    }

    /// Like [`Self::insert`].
    pub(crate) fn insert_idle(&mut self, handle: ChunkHandle, state: &State) {
        *self.counts.entry(Group::of_id(handle.raw())).or_default() += 1;
        self.keep_as_idle(handle, state);
    }

    fn keep_as_idle(&mut self, handle: ChunkHandle, state: &State) {
        self.idle_requests.extend(clients_of(state).into_iter().map(|client| (client, handle)));
        self.idle.insert(handle, IdleChunk::pack(state));
    }

    /// The caller has the chunk, so it is loaded.
    pub(crate) fn remove(&mut self, handle: ChunkHandle) {
        if self.loaded.remove(&handle).is_some() {
            *self.counts.entry(Group::of_id(handle.raw())).or_default() -= 1;
        }
    }

    /// Makes a chunk idle, unless somebody has it, or it has work to finish. Changed chunks are held until the next checkpoint.
    pub(crate) fn unload(&mut self, handle: ChunkHandle) {
        let is_free = |chunk: &&Arc<Chunk>| Arc::strong_count(chunk) == 1 && chunk.state.lock().is_at_rest();
        if let Some(chunk) = self.loaded.get(&handle).filter(is_free).cloned() {
            self.loaded.remove(&handle);
            self.keep_as_idle(handle, &chunk.state.lock());
        }
    }

    /// The `limit` lowest clients above `after` that have requests in idle chunks.
    pub(crate) fn idle_clients(&self, after: ClientId, limit: usize) -> impl Iterator<Item = ClientId> {
        let next = |after: &ClientId| {
            let last = (*after, ChunkHandle::from_raw(u64::MAX));
            self.idle_requests.range((Excluded(last), Unbounded)).next().map(|(client, _)| *client)
        };
        std::iter::successors(next(&after), next).take(limit)
    }

    /// The first idle chunks with requests of this client.
    pub(crate) fn idle_chunks_of(&self, client: ClientId) -> Vec<ChunkHandle> {
        let all =
            self.idle_requests.range((client, ChunkHandle::default())..).take_while(|(it, _)| *it == client);
        all.map(|(_, handle)| *handle).take(PAGE_CHUNKS).collect()
    }
}

impl Disk {
    /// Loads the chunk if it is idle.
    pub(crate) fn chunk(&self, handle: ChunkHandle) -> Option<Arc<Chunk>> {
        if let Slot::Loaded(chunk) = self.chunks.read().get(handle)? {
            chunk.was_used.store(true, Ordering::Relaxed);
            return Some(chunk.clone());
        }
        self.chunks.write().load(handle)
    }

    pub(crate) fn has_chunk(&self, handle: ChunkHandle) -> bool {
        self.chunks.read().get(handle).is_some()
    }

    /// Maps all chunks in order, page by page. The table is locked only while a page is made, so `map` must not wait.
    pub(crate) fn pages<T>(&self, map: impl Fn(ChunkHandle, Slot<'_>) -> T) -> impl Iterator<Item = Vec<T>> {
        let mut from = Some(Unbounded);
        std::iter::from_fn(move || {
            let chunks = self.chunks.read();
            let mut rest = chunks.range((from?, Unbounded));
            let page = rest.by_ref().take(PAGE_CHUNKS).map(|(handle, slot)| map(handle, slot)).collect();
            from = rest.next().map(|(handle, _)| Included(handle));
            Some(page)
        })
    }

    /// The present state of a replica. Does not load it.
    pub(crate) fn replica_state_of(&self, handle: ChunkHandle) -> Option<ReplicaState> {
        let loaded = match self.chunks.read().get(handle)? {
            Slot::Loaded(chunk) => chunk.clone(),
            Slot::Idle(idle) => return Some(idle.replica_state(handle)),
        };
        Some(loaded.replica_state())
    }

    /// The present state of all replicas. Loads none of them.
    pub(crate) fn replica_states(&self) -> impl Iterator<Item = ReplicaState> {
        let look = |handle, slot: Slot<'_>| match slot {
            Slot::Loaded(chunk) => Err(chunk.clone()),
            Slot::Idle(idle) => Ok(idle.replica_state(handle)),
        };
        self.pages(look).flatten().map(|idle| idle.unwrap_or_else(|loaded| loaded.replica_state()))
    }

    /// Makes the chunks idle that nobody has used since the last call.
    pub(crate) fn unload_unused_chunks(&self) {
        let is_unused = |chunk: &&Arc<Chunk>| !chunk.was_used.swap(false, Ordering::Relaxed);
        let unused: Vec<ChunkHandle> =
            self.chunks.read().loaded.values().filter(is_unused).map(|chunk| chunk.handle).collect();
        for page in unused.chunks(PAGE_CHUNKS) {
            let mut chunks = self.chunks.write();
            page.iter().for_each(|handle| chunks.unload(*handle));
        }
    }
}
