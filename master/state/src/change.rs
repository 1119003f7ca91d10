//! The changes that one command makes. They are collected in memory on top of the state (an `Overlay`), and are
//! written only if the command succeeds. So a refused command changes nothing.

mod share_links;
pub(crate) mod trash_index;

use std::collections::BTreeSet;

use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, ClientId, EntryId, LogIndex, RequestId, ServerId,
};
use gfs_proto::time::UnixMs;

use crate::lookup::{coding_rules, read};
use crate::schema::actor::Actor;
use crate::schema::codec::{Encodable, encode};
use crate::schema::command::{ACCESS_LEVEL, ATTRIBUTES_LEVEL, DATES_LEVEL, RESTORE_CHECKS_LEVEL};
use crate::schema::format::{
    self, AcceptedReplica, Chunk, CopyOrigin, Counters, DraftRange, Entry, EntryKind, Master, Place, Point,
    Server, ServerDirectories, Session, Settings, SnapshotBuild, Sums, TrashRecord, UncountedEntries,
    WatchedChunk, system,
};
use crate::schema::reply::{Applied, Rejected, Reply};
use crate::schema::share_links::LinkCondition;
use crate::schema::table::{Overlay, Table, View, Writes};
use crate::session;

/// The state as one running command sees and changes it.
pub(crate) struct Change<'a> {
    overlay: Overlay<'a>,
    index: LogIndex,
    now: UnixMs,
    date: Option<UnixMs>,
    touched: BTreeSet<ChunkHandle>,
    level: u32,
    /// The session whose client has asked for the command; `None` for the leader's own commands.
    client: Option<ClientId>,
    /// New change counter of the entries that the command changes.
    change_counter: u64,
    filling: Option<UncountedEntries>,
}

impl<'a> Change<'a> {
    /// Starts without changes, for the command at `index` of the log; `now` is the state's clock.
    pub(crate) fn new(view: &'a dyn View, index: LogIndex, now: UnixMs) -> Result<Self, Rejected> {
        let level = read::cluster_level(view)?;
        let (change_counter, filling) = if level < ATTRIBUTES_LEVEL {
            (0, None)
        } else {
            (read::first_id_after_skip(view)?.saturating_add(index.raw()), read::uncounted_entries(view)?)
        };
        let overlay = Overlay::new(view);
        let touched = BTreeSet::new();
        Ok(Self { overlay, index, now, date: None, touched, level, client: None, change_counter, filling })
    }
    pub(crate) fn with_client(self, client: Option<ClientId>) -> Self {
        Self { client, ..self }
    }
    /// Lets delegations hold against this command of the leader, as against a client that has none.
    pub(crate) fn respect_delegations(&mut self) {
        self.client.get_or_insert_default();
    }
    pub(crate) fn with_actor(self, actor: Option<&'a Actor>) -> Self {
        Self { overlay: self.overlay.acting_for(actor), ..self }
    }
    /// Sets the masters' common time at which the command was proposed. It is ignored before cluster version 5,
    /// because older releases take the times of files from the state's clock.
    pub(crate) fn with_date(self, date: UnixMs) -> Self {
        // The leader leaves out the date while it does not know the common time.
        let is_known = date != UnixMs::default();
        if self.level >= DATES_LEVEL && is_known { Self { date: Some(date), ..self } } else { self }
    }
    /// Runs a part of the command. If that part is refused, only its own changes are dropped.
    pub(crate) fn try_part<T>(
        &mut self,
        part: impl FnOnce(&mut Change<'_>) -> Result<T, Rejected>,
    ) -> Result<T, Rejected> {
        let mut inner = Change { overlay: Overlay::new(&self.overlay), touched: BTreeSet::new(), ..*self };
        let done = part(&mut inner)?;
        let (writes, touched) = inner.into_parts();
        self.overlay.merge_writes(writes);
        self.touched.extend(touched);
        Ok(done)
    }
    /// Returns the rows to write, and the handles of the changed chunks.
    pub(crate) fn into_parts(self) -> (Writes, Vec<ChunkHandle>) {
        (self.overlay.into_writes(), self.touched.into_iter().collect())
    }
    /// The state, including the changes made so far.
    pub(crate) fn view(&self) -> &dyn View {
        &self.overlay
    }
    pub(crate) fn index(&self) -> LogIndex {
        self.index
    }
    /// The state's clock, by which trash, sessions and leases expire. It never goes back.
    pub(crate) fn now(&self) -> UnixMs {
        self.now
    }
    /// The date for timestamps of files. It follows the masters' clocks, and goes back if a wrong one is corrected.
    pub(crate) fn date(&self) -> UnixMs {
        self.date.unwrap_or(self.now)
    }
    /// Like [`Change::date`], but `None` if the leader did not know the masters' common time.
    pub(crate) fn known_date(&self) -> Option<UnixMs> {
        self.date
    }

    /// The session whose client has asked for the command; `None` for the leader's own commands.
    pub(crate) fn client(&self) -> Option<ClientId> {
        self.client
    }
    /// The cluster version before this command.
    pub(crate) fn level(&self) -> u32 {
        self.level
    }
    /// Whether the cluster version allows attributes. If not, we must write the same rows as older releases.
    pub(crate) fn cluster_has_attributes(&self) -> bool {
        self.level >= ATTRIBUTES_LEVEL
    }
    /// The new change counter of entries that this command changes. Later commands have higher values.
    pub(crate) fn change_counter(&self) -> u64 {
        self.change_counter
    }
    /// Whether an entry is counted in the totals of files and bytes (`Sums`) of the directories above it.
    pub(crate) fn is_in_sums(&self, entry: EntryId) -> bool {
        self.cluster_has_attributes()
            && self.filling.is_none_or(|filling| !(filling.next..filling.until).contains(&entry))
    }

    pub(crate) fn put_settings(&mut self, settings: &Settings) {
        self.overlay.put(Table::System, system::SETTINGS.to_vec(), encode(settings));
    }
    pub(crate) fn put_counters(&mut self, counters: &Counters) {
        self.overlay.put(Table::System, system::COUNTERS.to_vec(), encode(counters));
    }
    /// Updates the counters. `change` returns `None` if a counter would overflow.
    fn update_counters<T>(&mut self, change: impl FnOnce(&mut Counters) -> Option<T>) -> Result<T, Rejected> {
        let mut counters = read::counters(self.view())?;
        let result = change(&mut counters).ok_or(Rejected::Exhausted {})?;
        self.put_counters(&counters);
        Ok(result)
    }

    fn add_to_counter(&mut self, counter: fn(&mut Counters) -> &mut u64, step: i64) -> Result<(), Rejected> {
        self.update_counters(|counters| {
            let count = counter(counters);
            *count = count.checked_add_signed(step)?;
            Some(())
        })
    }

    /// Assigns the id of a new file or directory, and counts it.
    pub(crate) fn allocate_entry_id(&mut self, kind: &EntryKind) -> Result<EntryId, Rejected> {
        self.update_counters(|counters| {
            let id = counters.next_entry;
            counters.next_entry = EntryId::from_raw(id.raw().checked_add(1)?);
            let is_directory = *kind == EntryKind::Directory {};
            let count = if is_directory { &mut counters.directories } else { &mut counters.files };
            *count = count.checked_add(1)?;
            Some(id)
        })
    }
    /// Assigns `count` ids without creating entries. Returns the first id.
    pub(crate) fn reserve_entry_ids(&mut self, count: u32) -> Result<EntryId, Rejected> {
        self.update_counters(|counters| {
            let id = counters.next_entry;
            counters.next_entry = EntryId::from_raw(id.raw().checked_add(count.into())?);
            Some(id)
        })
    }
    /// Counts a new file whose id was reserved before.
    pub(crate) fn increment_file_count(&mut self) -> Result<(), Rejected> {
        self.add_to_counter(|counters| &mut counters.files, 1)
    }
    /// Counts a new directory whose id is not assigned here.
    pub(crate) fn increment_directory_count(&mut self) -> Result<(), Rejected> {
        self.add_to_counter(|counters| &mut counters.directories, 1)
    }
    /// Sets which session holds the delegation of a directory; `None` ends the delegation.
    pub(crate) fn put_or_remove_delegation(&mut self, directory: EntryId, client: Option<ClientId>) {
        match client {
            Some(client) => {
                self.overlay.put(Table::Entry, format::delegation_key(directory), encode(&client))
            }
            None => self.overlay.remove(Table::Entry, format::delegation_key(directory)),
        }
    }
    /// Assigns the handle of a new chunk, and counts it.
    pub(crate) fn allocate_handle(&mut self) -> Result<ChunkHandle, Rejected> {
        self.update_counters(|counters| {
            let handle = counters.next_chunk;
            counters.next_chunk = ChunkHandle::from_raw(handle.raw().checked_add(1)?);
            counters.chunks = counters.chunks.checked_add(1)?;
            Some(handle)
        })
    }
    /// Assigns a handle without creating a chunk.
    pub(crate) fn reserve_handle(&mut self) -> Result<ChunkHandle, Rejected> {
        self.reserve_handles(1)
    }
    /// Assigns `count` handles without creating chunks. Returns the first handle.
    pub(crate) fn reserve_handles(&mut self, count: u32) -> Result<ChunkHandle, Rejected> {
        self.update_counters(|counters| {
            let handle = counters.next_chunk;
            counters.next_chunk = ChunkHandle::from_raw(handle.raw().checked_add(count.into())?);
            Some(handle)
        })
    }
    pub(crate) fn put_or_remove_draft_ranges(&mut self, open: &Vec<DraftRange>) {
        if open.is_empty() {
            self.remove_system_row(system::DRAFTS.to_vec());
        } else {
            self.overlay.put(Table::System, system::DRAFTS.to_vec(), encode(open));
        }
    }
    /// Counts a new chunk whose handle was reserved before.
    pub(crate) fn increment_chunk_count(&mut self) -> Result<(), Rejected> {
        self.add_to_counter(|counters| &mut counters.chunks, 1)
    }
    /// Makes sure that the next new chunkserver gets a higher id than this one.
    pub(crate) fn mark_server_id_used(&mut self, server: ServerId) -> Result<(), Rejected> {
        self.update_counters(|counters| {
            let next = ServerId::from_raw(server.raw().checked_add(1)?);
            counters.next_server = counters.next_server.max(next);
            Some(())
        })
    }
    pub(crate) fn allocate_server_id(&mut self) -> Result<ServerId, Rejected> {
        self.update_counters(|counters| {
            let id = counters.next_server;
            counters.next_server = ServerId::from_raw(id.raw().checked_add(1)?);
            Some(id)
        })
    }

    pub(crate) fn put_entry(&mut self, entry: &Entry) {
        let has_code = entry.more.coding.is_some_and(|rule| rule.code.is_some());
        if has_code && !coding_rules::is_coding_used(self.view()) {
            self.overlay.put(Table::System, system::USES_CODING.to_vec(), Vec::new());
        }
        self.overlay.put(Table::Entry, format::entry_key(entry.id), encode(entry));
    }
    /// Writes a row with a key of `schema/file_versions.rs`.
    pub(crate) fn put_entry_row(&mut self, key: Vec<u8>, value: &impl Encodable) {
        self.overlay.put(Table::Entry, key, encode(value));
    }
    pub(crate) fn remove_entry_row(&mut self, key: Vec<u8>) {
        self.overlay.remove(Table::Entry, key);
    }
    /// Sets the number and size of the entries below a directory.
    pub(crate) fn put_sums(&mut self, directory: EntryId, sums: Sums) {
        self.put_or_remove_sums(format::sums_key(directory), sums);
    }
    /// Sets the number and size of the deleted entries that count for a directory's quota.
    pub(crate) fn put_trash_sums(&mut self, directory: EntryId, sums: Sums) {
        self.put_or_remove_sums(format::trash_sums_key(directory), sums);
    }
    fn put_or_remove_sums(&mut self, key: Vec<u8>, sums: Sums) {
        if sums != Sums::default() {
            self.overlay.put(Table::Entry, key, encode(&sums));
        } else if self.overlay.get(Table::Entry, &key).is_some() {
            self.overlay.remove(Table::Entry, key);
        }
    }
    /// Sets which entries are not yet counted in their directories' totals (`Sums`); `None` if all are counted.
    pub(crate) fn put_or_remove_uncounted(&mut self, filling: Option<UncountedEntries>) {
        match filling {
            Some(filling) => self.overlay.put(Table::System, system::UNCOUNTED.to_vec(), encode(&filling)),
            None => self.remove_system_row(system::UNCOUNTED.to_vec()),
        }
    }
    fn raise_directory_epoch(&mut self) {
        self.overlay.put(Table::System, system::DIRECTORY_EPOCH.to_vec(), encode(&self.change_counter));
    }
    pub(crate) fn put_name(&mut self, parent: EntryId, name: &str, entry: EntryId) {
        self.overlay.put(Table::Name, format::name_key(parent, name), encode(&entry));
    }
    pub(crate) fn remove_name(&mut self, parent: EntryId, name: &str) {
        self.end_share_links_with(LinkCondition::Name { directory: parent, name });
        self.overlay.remove(Table::Name, format::name_key(parent, name));
    }
    /// Records a hard link: a name of a file other than the one in its `place`.
    pub(crate) fn put_further_name_row(&mut self, file: EntryId, parent: EntryId, name: &str) {
        self.overlay.put(Table::Entry, format::link_key(file, parent, name), Vec::new());
    }
    pub(crate) fn remove_further_name_row(&mut self, file: EntryId, parent: EntryId, name: &str) {
        self.overlay.remove(Table::Entry, format::link_key(file, parent, name));
    }
    /// Sets an extended attribute; `None` removes it.
    pub(crate) fn put_or_remove_extended(&mut self, entry: EntryId, name: &str, value: Option<&Vec<u8>>) {
        let key = format::extended_key(entry, name);
        match value {
            Some(value) => self.overlay.put(Table::Entry, key, encode(value)),
            None => self.overlay.remove(Table::Entry, key),
        }
    }
    pub(crate) fn put_file_holder(&mut self, file: EntryId, client: ClientId) {
        self.overlay.put(Table::Entry, format::holder_key(file, client), Vec::new());
    }
    pub(crate) fn remove_file_holder(&mut self, file: EntryId, client: ClientId) {
        self.overlay.remove(Table::Entry, format::holder_key(file, client));
    }
    /// Records that clients may have changed a chunk's length ([`WatchedChunk`]); `None` removes the row.
    pub(crate) fn put_or_remove_watched_chunk(
        &mut self,
        handle: ChunkHandle,
        file: EntryId,
        noted: Option<&WatchedChunk>,
    ) {
        let key = system::watched_chunk_key(handle, file);
        match noted {
            Some(noted) => self.overlay.put(Table::System, key, encode(noted)),
            None if self.cluster_has_attributes() => self.remove_system_row(key),
            None => {}
        }
    }
    /// Records the next chunk of a file that must get the file's new replication; `None` when all have it.
    pub(crate) fn put_or_remove_goal_progress(&mut self, file: EntryId, next: Option<ChunkIndex>) {
        match next {
            Some(next) => self.overlay.put(Table::System, system::goal_key(file), encode(&next)),
            None => self.remove_system_row(system::goal_key(file)),
        }
    }
    /// Call this when the mode, owner, group or place of an entry changes. It makes each `SearchCache` outdated.
    pub(crate) fn raise_epoch_if_directory(&mut self, entry: &Entry) {
        if entry.is_directory() && self.level() >= ACCESS_LEVEL {
            self.raise_directory_epoch();
        }
    }
    /// Removes a file or directory permanently. The caller has taken it out of the trash sums.
    pub(crate) fn remove_entry(&mut self, entry: &Entry) -> Result<(), Rejected> {
        if entry.is_directory() {
            self.put_trash_sums(entry.id, Sums::default());
        }
        self.overlay.remove(Table::Entry, format::entry_key(entry.id));
        if entry.more.extended > 0 || entry.more.held {
            let from = format::extended_key(entry.id, "");
            let until = format::holder_key_range(entry.id).1;
            for (key, _) in self.view().scan(Table::Entry, &from, &until, usize::MAX) {
                self.overlay.remove(Table::Entry, key);
            }
        }
        if entry.is_file() && self.cluster_has_attributes() {
            self.put_or_remove_goal_progress(entry.id, None);
        }
        if entry.is_directory() && read::claiming_session(self.view(), entry.id)?.is_some() {
            self.put_or_remove_delegation(entry.id, None);
        }
        self.update_counters(|counters| {
            let count = if entry.is_directory() { &mut counters.directories } else { &mut counters.files };
            *count = count.checked_sub(1)?;
            Some(())
        })
    }
    /// Removes an entry from its directory or the trash. The caller gives the entry a new place, or removes
    /// it permanently.
    pub(crate) fn detach_entry(&mut self, entry: &Entry) {
        match &entry.place {
            // `take_file_version` removes the rows of a file version.
            Place::Root {} | Place::Edition { .. } => {}
            Place::In { parent, name } => {
                self.remove_name(*parent, name);
            }
            Place::Trash { collect_at } => {
                let key = format::trash_key(*collect_at, entry.id);
                trash_index::remove(self, &key);
                self.overlay.remove(Table::Trash, key);
            }
        }
    }
    /// Puts an entry into a directory. The name must be free there.
    pub(crate) fn put_in_directory(&mut self, entry: &mut Entry, parent: EntryId, name: &str) {
        entry.place = Place::In { parent, name: name.to_owned() };
        self.put_name(parent, name, entry.id);
        self.put_entry(entry);
    }
    pub(crate) fn put_in_trash(&mut self, entry: &mut Entry, trashed: &TrashRecord) {
        entry.place = Place::Trash { collect_at: trashed.collect_at };
        let key = format::trash_key(trashed.collect_at, trashed.entry);
        trash_index::remove(self, &key);
        self.overlay.put(Table::Trash, key, encode(trashed));
        trash_index::add(self, entry, trashed);
        self.put_entry(entry);
    }

    pub(crate) fn put_file_chunk(&mut self, file: EntryId, index: ChunkIndex, handle: ChunkHandle) {
        self.overlay.put(Table::FileChunk, format::file_chunk_key(file, index), encode(&handle));
    }
    pub(crate) fn remove_file_chunk(&mut self, file: EntryId, index: ChunkIndex) {
        self.overlay.remove(Table::FileChunk, format::file_chunk_key(file, index));
    }
    /// Writes a chunk, and updates the list of pending grants.
    pub(crate) fn put_chunk(&mut self, chunk: &Chunk) {
        self.touched.insert(chunk.handle);
        self.overlay.put(Table::Chunk, format::chunk_key(chunk.handle), encode(chunk));
        let key = system::pending_grant_key(chunk.handle);
        match (&chunk.pending, self.overlay.get(Table::System, &key)) {
            (Some(_), None) => self.overlay.put(Table::System, key, Vec::new()),
            // Remove the row only if it exists: a removal leaves a tombstone, which slows down scans of the
            // pending grants.
            (None, Some(_)) => self.overlay.remove(Table::System, key),
            (Some(_), Some(_)) | (None, None) => {}
        }
    }
    /// Writes a chunk without notifying the soft state. For fields that the soft state ignores, like `references`.
    pub(crate) fn put_chunk_without_notifying(&mut self, chunk: &Chunk) {
        self.overlay.put(Table::Chunk, format::chunk_key(chunk.handle), encode(chunk));
    }
    pub(crate) fn put_snapshot_build(&mut self, build: &SnapshotBuild) {
        self.overlay.put(Table::System, system::BUILD.to_vec(), encode(build));
    }
    pub(crate) fn remove_snapshot_build(&mut self) {
        self.overlay.remove(Table::System, system::BUILD.to_vec());
    }
    pub(crate) fn put_copy_origin(&mut self, copy: ChunkHandle, origin: &CopyOrigin) {
        self.overlay.put(Table::System, system::copy_origin_key(copy), encode(origin));
    }
    pub(crate) fn remove_copy_origin(&mut self, copy: ChunkHandle) {
        self.overlay.remove(Table::System, system::copy_origin_key(copy));
    }
    /// Records which partial replica an operator has accepted as the content for a chunk's pending grant.
    pub(crate) fn put_accepted_replica(&mut self, handle: ChunkHandle, accepted: &AcceptedReplica) {
        self.overlay.put(Table::System, system::accepted_replica_key(handle), encode(accepted));
    }
    pub(crate) fn remove_accepted_replica(&mut self, handle: ChunkHandle) {
        self.remove_system_row(system::accepted_replica_key(handle));
    }
    /// Records how often an operator has accepted a partial replica of a chunk. Each time, acknowledged data may have
    /// been lost.
    pub(crate) fn put_decision_count(&mut self, handle: ChunkHandle, decisions: u64) {
        self.overlay.put(Table::System, system::decision_count_key(handle), encode(&decisions));
    }
    /// Sets the points (version and mutation count) at which replicas of a chunk's former members are up to date.
    pub(crate) fn put_or_remove_older_points(&mut self, handle: ChunkHandle, older: &Vec<Point>) {
        if older.is_empty() {
            self.remove_system_row(system::older_points_key(handle));
        } else {
            self.overlay.put(Table::System, system::older_points_key(handle), encode(older));
        }
    }
    /// Sets how many replicas are enough to write a chunk.
    pub(crate) fn put_min_replicas(&mut self, replicas: u32) {
        self.overlay.put(Table::System, system::MIN_REPLICAS.to_vec(), encode(&replicas));
    }
    /// Sets how long a chunkserver may be silent before its replicas are replaced, in milliseconds.
    pub(crate) fn put_lost_after(&mut self, lost_after_ms: u64) {
        self.overlay.put(Table::System, system::LOST_AFTER.to_vec(), encode(&lost_after_ms));
    }
    /// Sets how many bytes per second each chunkserver copies for repairs.
    pub(crate) fn put_repair_rate(&mut self, bytes_per_second: u64) {
        self.overlay.put(Table::System, system::REPAIR_RATE.to_vec(), encode(&bytes_per_second));
    }
    pub(crate) fn put_cluster_version(&mut self, level: u32) {
        self.overlay.put(Table::System, system::LEVEL.to_vec(), encode(&level));
    }
    pub(crate) fn put_system_row(&mut self, key: Vec<u8>, value: &impl Encodable) {
        self.overlay.put(Table::System, key, encode(value));
    }
    /// Removes a system row only if it exists: a needless tombstone would slow down scans.
    pub(crate) fn remove_system_row(&mut self, key: Vec<u8>) {
        if self.overlay.get(Table::System, &key).is_some() {
            self.overlay.remove(Table::System, key);
        }
    }
    /// Removes a chunk permanently: its replicas are garbage from now on.
    pub(crate) fn remove_chunk(&mut self, handle: ChunkHandle) -> Result<(), Rejected> {
        self.touched.insert(handle);
        self.overlay.remove(Table::Chunk, format::chunk_key(handle));
        self.remove_system_row(system::pending_grant_key(handle));
        self.remove_accepted_replica(handle);
        self.remove_system_row(system::decision_count_key(handle));
        self.remove_system_row(system::older_points_key(handle));
        self.remove_system_row(system::skipped_versions_key(handle));
        self.add_to_counter(|counters| &mut counters.chunks, -1)
    }

    /// Sets the first id after the last skipped range of ids (docs/develop/decisions/0026).
    pub(crate) fn put_first_id_after_skip(&mut self, first: u64) {
        self.overlay.put(Table::System, system::FIRST_ID.to_vec(), encode(&first));
    }
    /// Records that the handles `from..until` were skipped (docs/develop/decisions/0026). An adjacent range is extended,
    /// unless an earlier skip ends there: `ReplaceLost` needs the first id after each skip.
    pub(crate) fn put_skipped_handles(
        &mut self,
        mut from: ChunkHandle,
        until: ChunkHandle,
    ) -> Result<(), Rejected> {
        if self.level() < RESTORE_CHECKS_LEVEL || from.raw() != read::first_id_after_skip(self.view())? {
            let before = system::skipped_handles_key(from);
            from = read::row(self.view(), Table::System, &before)?.unwrap_or(from);
            self.remove_system_row(before);
        }
        self.overlay.put(Table::System, system::skipped_handles_key(until), encode(&from));
        Ok(())
    }
    /// Records that a chunk's version jumped from `last` to `next` because ids were skipped (decision 0026).
    pub(crate) fn put_skipped_versions(
        &mut self,
        handle: ChunkHandle,
        last: ChunkVersion,
        next: ChunkVersion,
    ) {
        self.overlay.put(Table::System, system::skipped_versions_key(handle), encode(&(last, next)));
    }
    pub(crate) fn remove_skipped_handles(&mut self, key: Vec<u8>) {
        self.overlay.remove(Table::System, key);
    }
    pub(crate) fn put_server(&mut self, server: &Server) {
        self.overlay.put(Table::System, system::server_key(server.server), encode(server));
        self.overlay.put(Table::System, system::server_uuid_key(server.uuid), encode(&server.server));
    }
    pub(crate) fn put_server_directories(&mut self, server: ServerId, directories: &ServerDirectories) {
        self.overlay.put(Table::System, system::directories_key(server), encode(directories));
    }
    pub(crate) fn put_master(&mut self, master: &Master) {
        self.overlay.put(Table::System, system::master_key(master.master), encode(master));
        self.overlay.put(Table::System, system::master_uuid_key(master.uuid), encode(&master.master));
    }

    /// Writes a new session and counts it.
    pub(crate) fn put_new_session(&mut self, session: &Session) -> Result<(), Rejected> {
        put_session(&mut self.overlay, None, session);
        self.overlay.put(Table::System, system::nonce_key(session.nonce), encode(&session.client));
        self.add_to_counter(|counters| &mut counters.sessions, 1)
    }
    pub(crate) fn put_session(&mut self, old: &Session, new: &Session) {
        put_session(&mut self.overlay, Some(old), new);
    }
    /// Writes a row with a key of `schema/locks.rs`; `None` removes it.
    pub(crate) fn put_or_remove_lock_row(&mut self, key: Vec<u8>, row: Option<&impl Encodable>) {
        match row {
            Some(row) => self.overlay.put(Table::System, key, encode(row)),
            None => self.overlay.remove(Table::System, key),
        }
    }
    /// Removes a session; its stored replies stay.
    pub(crate) fn remove_session(&mut self, session: &Session) -> Result<(), Rejected> {
        self.overlay.remove(Table::Session, format::session_key(session.client));
        self.overlay.remove(Table::System, system::nonce_key(session.nonce));
        self.overlay.remove(Table::System, system::session_expiry_key(session.expires_at, session.client));
        self.add_to_counter(|counters| &mut counters.sessions, -1)
    }
    /// Stores the answer to an earlier client request that this command completes, such as a large snapshot.
    pub(crate) fn put_reply(&mut self, request: RequestId, command: u8, result: Result<Applied, Rejected>) {
        session::store_reply(&mut self.overlay, request, command, Reply { decided_at: self.index, result });
    }
    pub(crate) fn remove_reply(&mut self, key: Vec<u8>) {
        self.overlay.remove(Table::Session, key);
    }
}

/// Writes a session, and updates the index of sessions by expiry time.
pub(crate) fn put_session(overlay: &mut Overlay<'_>, old: Option<&Session>, new: &Session) {
    if let Some(old) = old {
        overlay.remove(Table::System, system::session_expiry_key(old.expires_at, old.client));
    }
    overlay.put(Table::System, system::session_expiry_key(new.expires_at, new.client), Vec::new());
    overlay.put(Table::Session, format::session_key(new.client), encode(new));
}
