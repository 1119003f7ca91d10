//! The metadata cache: locations and leases of chunks (GFS §2.7.1). Holds no file data.
//!
//! Entries may be outdated: chunkservers check versions, and an error drops the entry (trap T12).

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use gfs_transport::link::Peer;
use gfs_types::access::chunk_token::ChunkTokens;
use gfs_types::cache::BoundedCache;
use gfs_types::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_types::pacing::AvoidedPeers;
use gfs_types::time::Moment;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

use crate::values::data_shards::DataShards;
use crate::values::entry::Server;

/// How long a location is kept.
const LOCATION_LIFE: Duration = Duration::from_secs(60);
/// A location or lease is renewed if it is used with less than this time left. The leader extends a lease that is used in
/// its last 40 s, so this must be less.
const RENEW_BELOW: Duration = Duration::from_secs(30);
/// Minimum time between two attempts to renew one entry.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);
/// Maximum number of renewals that wait. Further entries are queued at their next use.
const RENEWALS_MAX: usize = 1024;
/// How long a `ListedChunk` is cached. This is long, because renewing the chunk's access tokens needs the file id in
/// it.
const LISTED_LIFE: Duration = Duration::from_secs(24 * 3600);
/// After a server has not answered, it is tried last for this long.
const AVOIDED_FOR: Duration = Duration::from_secs(10);
/// Maximum number of cached locations, and of cached leases.
const ENTRIES_MAX: usize = 16 * 1024;
/// A master's answer names slow servers, to be tried last. At most this many are taken from one answer.
const SLOW_MAX: usize = 64;
/// Maximum number of servers that are marked to be tried last.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Location {
    pub(crate) handle: ChunkHandle,
    /// The confirmed version; [`ChunkVersion::NONE`] if no grant was ever confirmed.
    pub(crate) version: ChunkVersion,
    pub(crate) replicas: Vec<Server>,
    /// Whether `replicas` lacks a confirmed member. That server is down, but may have good data.
    pub(crate) lacks_some: bool,
    pub(crate) passes: ChunkTokens,
    /// Set for an erasure-coded chunk.
    pub(crate) data_shards: Option<DataShards>,
}

/// The lease of a chunk: names the primary, which orders the mutations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Lease {
    pub(crate) index: ChunkIndex,
    pub(crate) handle: ChunkHandle,
    pub(crate) version: ChunkVersion,
    pub(crate) primary: Peer,
    pub(crate) replicas: Vec<Server>,
    /// When the lease ends, on this client's clock. Counted from before the request, so it errs early.
    pub(crate) ends: Moment,
    /// How many times an operator has accepted a replica as the chunk's content.
    pub(crate) decisions: u64,
    pub(crate) passes: ChunkTokens,
}

impl Lease {
    fn location(&self) -> Location {
        let (replicas, passes) = (self.replicas.clone(), self.passes.clone());
        Location {
            handle: self.handle,
            version: self.version,
            replicas,
            lacks_some: false,
            data_shards: None,
            passes,
        }
    }
}

/// The file and chunk access tokens of a [`crate::Chunk`] given to the caller. That public type has no fields for them.
#[derive(Clone, Debug)]
pub(crate) struct ListedChunk {
    /// The chunk's file, if it is known.
    pub(crate) file: Option<EntryId>,
    pub(crate) passes: ChunkTokens,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Renewable {
    Location,
    Lease,
}

/// An entry that was used shortly before its end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    pub(crate) what: Renewable,
    pub(crate) file: EntryId,
    pub(crate) index: ChunkIndex,
    pub(crate) used: Moment,
}

/// A number from `Entries::file_numbers`, and the chunk's index in that file.
type ChunkKey = (u64, ChunkIndex);

/// Entries that expire, each with its end.
#[derive(Debug)]
struct ExpiringMap<K: Hash + Eq, V, const LIMIT: usize = ENTRIES_MAX> {
    entries: BoundedCache<K, (Moment, V), LIMIT>,
}

impl<K: Hash + Eq, V, const LIMIT: usize> Default for ExpiringMap<K, V, LIMIT> {
    fn default() -> Self {
        Self { entries: BoundedCache::default() }
    }
}

impl<K: Hash + Eq, V: Clone, const LIMIT: usize> ExpiringMap<K, V, LIMIT> {
    /// Also frees expired entries. A client that uses each file once would otherwise keep `LIMIT` of them for ever.
    fn insert(&mut self, key: K, value: V, ends: Moment, now: Moment) {
        while self.entries.iter().next().is_some_and(|(_, (ends, _))| *ends <= now) {
            self.entries.remove_oldest();
        }
        self.entries.insert(key, (ends, value));
    }

    fn find(&mut self, key: K, now: Moment) -> Option<V> {
        self.entries.get(&key).filter(|(ends, _)| now < *ends).map(|(_, value)| value.clone())
    }

    fn ends_soon(&self, key: K, now: Moment) -> bool {
        self.entries.peek(&key).is_some_and(|(ends, _)| now < *ends && ends.since(now) < RENEW_BELOW)
    }
}

#[derive(Debug)]
pub(crate) struct Cache {
    /// Locked briefly, never across `.await`.
    inner: Mutex<Entries>,
    renewals: mpsc::Sender<Renewal>,
}

#[derive(Debug, Default)]
struct Entries {
    /// The number under which a file's locations and leases are cached. A file that is dropped here gets a new number, so
    /// its old entries are never found again.
    file_numbers: BoundedCache<EntryId, u64, ENTRIES_MAX>,
    last_number: u64,
    locations: ExpiringMap<ChunkKey, Arc<Location>>,
    leases: ExpiringMap<ChunkKey, Arc<Lease>>,
    listed: ExpiringMap<ChunkHandle, ListedChunk>,
    avoided: AvoidedPeers<ServerId>,
    recently_queued: ExpiringMap<(Renewable, ChunkKey), (), RENEWALS_MAX>,
}

impl Cache {
    #[cfg(any(test, fuzzing))]
    pub(crate) fn new() -> Self {
        Self::with_renewals().0
    }

    /// A cache, and the queue of its entries that should be renewed.
    pub(crate) fn with_renewals() -> (Self, mpsc::Receiver<Renewal>) {
        let (renewals, due) = mpsc::channel(RENEWALS_MAX);
        (Self { inner: Mutex::default(), renewals }, due)
    }

    /// Locks the entries, and returns the key of a chunk in them.
    fn lock_chunk(&self, file: EntryId, index: ChunkIndex) -> (MutexGuard<'_, Entries>, ChunkKey) {
        let mut inner = self.inner.lock();
        inner.last_number += 1;
        let unused = inner.last_number;
        let number = *inner.file_numbers.get_or_insert_with(file, || unused);
        (inner, (number, index))
    }

    /// Whether the entry is still cached, and has not been renewed.
    pub(crate) fn is_due(&self, renewal: Renewal, now: Moment) -> bool {
        let (inner, key) = self.lock_chunk(renewal.file, renewal.index);
        match renewal.what {
            Renewable::Location => inner.locations.ends_soon(key, now),
            Renewable::Lease => inner.leases.ends_soon(key, now),
        }
    }
    fn queue_if_due(&self, renewal: Renewal) {
        let Renewal { what, file, index, used } = renewal;
        if !self.is_due(renewal, used) {
            return;
        }
        let (mut inner, chunk) = self.lock_chunk(file, index);
        let key = (what, chunk);
        if inner.recently_queued.find(key, used).is_none() && self.renewals.try_send(renewal).is_ok() {
            inner.recently_queued.insert(key, (), used.plus(RENEWAL_PAUSE), used);
        }
    }
    /// Notes that a mutation is about to be sent under this lease.
    pub(crate) fn note_lease_use(&self, file: EntryId, lease: &Lease, now: Moment) {
        self.queue_if_due(Renewal { what: Renewable::Lease, file, index: lease.index, used: now });
    }
    /// Replaces a cached location of the same chunk. A late answer brings no entry back, and replaces no newer one.
    pub(crate) fn renew_location(&self, file: EntryId, index: ChunkIndex, location: Location, now: Moment) {
        let (mut inner, key) = self.lock_chunk(file, index);
        if let Some((ends, held)) = inner.locations.entries.get(&key)
            && held.handle == location.handle
            && held.version <= location.version
            && !location.replicas.is_empty()
        {
            (*ends, *held) = (now.plus(LOCATION_LIFE), Arc::new(location));
        }
    }
    /// Like [`Self::renew_location`], for a lease and the location that it contains.
    pub(crate) fn renew_lease(&self, file: EntryId, lease: Lease, now: Moment) {
        self.renew_location(file, lease.index, lease.location(), now);
        let (mut inner, key) = self.lock_chunk(file, lease.index);
        if let Some((ends, held)) = inner.leases.entries.get(&key)
            && (held.handle, held.version) == (lease.handle, lease.version)
        {
            (*ends, *held) = (lease.ends, Arc::new(lease));
        }
    }

    /// Also counts as a use of the location.
    pub(crate) fn location(&self, file: EntryId, index: ChunkIndex, now: Moment) -> Option<Arc<Location>> {
        self.queue_if_due(Renewal { what: Renewable::Location, file, index, used: now });
        let (mut inner, key) = self.lock_chunk(file, index);
        inner.locations.find(key, now)
    }
    pub(crate) fn cache_location_if_confirmed(
        &self,
        file: EntryId,
        index: ChunkIndex,
        location: Location,
        now: Moment,
    ) {
        // A chunk without a confirmed grant will get one soon, so its location is not cached.
        if location.version != ChunkVersion::NONE && !location.replicas.is_empty() {
            let (mut inner, key) = self.lock_chunk(file, index);
            inner.locations.insert(key, Arc::new(location), now.plus(LOCATION_LIFE), now);
        }
    }
    /// Drops a wrong location, unless the cache has a newer one in its place.
    pub(crate) fn drop_location(&self, file: EntryId, index: ChunkIndex, wrong: &Location) {
        let (mut inner, key) = self.lock_chunk(file, index);
        if inner.locations.entries.get(&key).is_some_and(|(_, held)| **held == *wrong) {
            inner.locations.entries.remove(&key);
        }
    }

    pub(crate) fn lease(&self, file: EntryId, index: ChunkIndex, now: Moment) -> Option<Arc<Lease>> {
        let (mut inner, key) = self.lock_chunk(file, index);
        inner.leases.find(key, now)
    }
    /// Caches a lease until it ends. Also caches the location of the replicas, which the lease contains.
    pub(crate) fn put_lease_and_location(&self, file: EntryId, lease: &Arc<Lease>, now: Moment) {
        self.cache_location_if_confirmed(file, lease.index, lease.location(), now);
        let (mut inner, key) = self.lock_chunk(file, lease.index);
        inner.leases.insert(key, lease.clone(), lease.ends, now);
    }
    /// Drops a wrong lease unless there is a newer one.
    pub(crate) fn drop_lease(&self, file: EntryId, wrong: &Lease) {
        let (mut inner, key) = self.lock_chunk(file, wrong.index);
        // Compare the handles too: a copy on write puts a new chunk at this index, whose versions start again.
        let is_wrong = |held: &Lease| {
            let is_same = held.version == wrong.version && held.passes == wrong.passes;
            held.handle == wrong.handle && (held.version < wrong.version || is_same)
        };
        if inner.leases.entries.get(&key).is_some_and(|(_, held)| is_wrong(held)) {
            inner.leases.entries.remove(&key);
        }
    }

    pub(crate) fn listed_chunk(&self, handle: ChunkHandle, now: Moment) -> Option<ListedChunk> {
        self.inner.lock().listed.find(handle, now)
    }
    pub(crate) fn put_listed_chunk(&self, handle: ChunkHandle, chunk: ListedChunk, now: Moment) {
        self.inner.lock().listed.insert(handle, chunk, now.plus(LISTED_LIFE), now);
    }

    /// Forgets everything about a file; called when it is opened (GFS §2.7.1).
    pub(crate) fn purge(&self, file: EntryId) {
        self.inner.lock().file_numbers.remove(&file);
    }

    /// Marks a server that did not answer, so that it is tried last for a while.
    pub(crate) fn avoid(&self, server: ServerId, now: Moment) {
        self.inner.lock().avoided.avoid(server, AVOIDED_FOR, now);
    }
    /// Marks servers that are far slower than their peers: they are tried last for [`LOCATION_LIFE`].
    pub(crate) fn avoid_slow(&self, servers: &[u64], now: Moment) {
        let mut inner = self.inner.lock();
        for server in servers.iter().take(SLOW_MAX) {
            inner.avoided.avoid(ServerId::from_raw(*server), LOCATION_LIFE, now);
        }
    }
    /// Whether a server is slow or did not answer recently.
    pub(crate) fn is_avoided(&self, server: ServerId, now: Moment) -> bool {
        self.inner.lock().avoided.contains(server, now)
    }
    /// Moves servers that are slow or did not answer recently to the end.
    pub(crate) fn move_avoided_last(&self, servers: &mut [Server], now: Moment) {
        let inner = self.inner.lock();
        servers.sort_by_key(|server| inner.avoided.contains(server.id, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: EntryId = EntryId::from_raw(7);

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }
    fn index(index: u32) -> ChunkIndex {
        ChunkIndex::from_raw(index)
    }
    fn server(id: u64) -> Server {
        Server { id: ServerId::from_raw(id), address: format!("h{id}:1"), rack: String::new() }
    }
    fn location(version: u64) -> Location {
        Location {
            handle: ChunkHandle::from_raw(1),
            version: ChunkVersion::from_raw(version),
            replicas: vec![server(1)],
            lacks_some: false,
            data_shards: None,
            passes: ChunkTokens::default(),
        }
    }
    fn lease(version: u64) -> Arc<Lease> {
        Arc::new(Lease {
            index: index(0),
            handle: ChunkHandle::from_raw(1),
            version: ChunkVersion::from_raw(version),
            primary: Peer { server: ServerId::from_raw(1), address: "h1:1".into() },
            replicas: vec![server(1)],
            ends: at(60),
            decisions: 0,
            passes: ChunkTokens::default(),
        })
    }

    #[test]
    fn location_is_dropped_on_expiry_or_when_file_opens() {
        let cache = Cache::new();
        cache.cache_location_if_confirmed(FILE, index(3), location(1), at(0));
        assert!(cache.location(FILE, index(3), at(59)).is_some());
        assert!(cache.location(FILE, index(3), at(60)).is_none());
        cache.cache_location_if_confirmed(EntryId::from_raw(8), index(0), location(1), at(0));
        cache.purge(FILE);
        assert!(cache.location(FILE, index(3), at(1)).is_none());
        assert!(cache.location(EntryId::from_raw(8), index(0), at(1)).is_some());
    }

    #[test]
    fn dropping_an_old_entry_keeps_newer_ones() {
        let cache = Cache::new();
        cache.put_lease_and_location(FILE, &lease(2), at(0));
        assert_eq!(cache.location(FILE, index(0), at(0)).unwrap().version.raw(), 2);
        cache.drop_lease(FILE, &lease(1));
        cache.drop_location(FILE, index(0), &location(1));
        assert!(
            cache.lease(FILE, index(0), at(1)).is_some() && cache.location(FILE, index(0), at(1)).is_some()
        );
        cache.drop_lease(FILE, &lease(2));
        cache.drop_location(FILE, index(0), &location(2));
        assert!(
            cache.lease(FILE, index(0), at(1)).is_none() && cache.location(FILE, index(0), at(1)).is_none()
        );
    }

    #[test]
    fn late_renewal_undoes_no_change_of_the_cache() {
        let cache = Cache::new();
        let renew =
            |version| cache.renew_lease(FILE, Lease { ends: at(90), ..(*lease(version)).clone() }, at(30));
        let found = || {
            (cache.lease(FILE, index(0), at(70)).is_some(), cache.location(FILE, index(0), at(70)).is_some())
        };
        cache.put_lease_and_location(FILE, &lease(2), at(0));
        renew(1);
        assert_eq!(found(), (false, false));
        renew(2);
        assert_eq!(found(), (true, true));
        cache.purge(FILE);
        renew(2);
        assert_eq!(found(), (false, false));
    }

    #[test]
    fn busy_entry_is_queued_once_in_five_seconds() {
        let (cache, mut due) = Cache::with_renewals();
        cache.cache_location_if_confirmed(FILE, index(0), location(1), at(0));
        for second in 0..100 {
            cache.location(FILE, index(0), at(second));
        }
        let queued: Vec<_> = std::iter::from_fn(|| due.try_recv().ok()).map(|renewal| renewal.used).collect();
        assert_eq!(queued, [31, 36, 41, 46, 51, 56].map(at));
    }

    #[test]
    fn oldest_entries_are_dropped_first() {
        let mut aging = ExpiringMap::<_, _, 2>::default();
        for key in 0..1000 {
            aging.insert(key % 5, key, at(1), at(0));
            assert!(aging.entries.len() <= 2);
        }
        assert_eq!(aging.find(4, at(0)), Some(999));
        assert_eq!(aging.find(4, at(1)), None);
    }

    #[test]
    fn client_keeps_only_the_locations_and_leases_of_the_last_minute() {
        let cache = Cache::new();
        for second in 0..1000 {
            let lease = Arc::new(Lease { ends: at(second + 60), ..(*lease(1)).clone() });
            cache.put_lease_and_location(EntryId::from_raw(second), &lease, at(second));
        }
        let inner = cache.inner.lock();
        assert_eq!((inner.locations.entries.len(), inner.leases.entries.len()), (60, 60));
    }

    #[test]
    fn chunks_without_a_confirmed_grant_are_not_cached() {
        let cache = Cache::new();
        cache.cache_location_if_confirmed(FILE, index(0), location(0), at(0));
        assert!(cache.location(FILE, index(0), at(0)).is_none());
    }

    #[test]
    fn silent_server_is_tried_last_for_a_while() {
        let cache = Cache::new();
        cache.avoid(ServerId::from_raw(1), at(0));
        let mut servers = [server(1), server(2)];
        cache.move_avoided_last(&mut servers, at(1));
        assert_eq!(servers, [server(2), server(1)]);
        servers.reverse();
        cache.move_avoided_last(&mut servers, at(10));
        assert_eq!(servers, [server(1), server(2)]);
    }
}
