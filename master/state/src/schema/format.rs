//! Keys and values of every table, in one place. Numbers in keys are big endian, so that they sort.
//!
//! ```text
//! table       key                                   value
//! system      01                                    Settings
//!             02                                    clock: UnixMs
//!             03                                    Counters
//!             04                                    SnapshotBuild: the snapshot of a large tree that is being made
//!             05                                    level: the newest commands that all masters know
//!             06                                    number of replicas that are enough to write, if set
//!             07                                    first id after the last skipped range of ids
//!             08                                    UncountedEntries: from before level 2
//!             09                                    list of DraftRange: handles of files that may not exist yet
//!             0a                                    milliseconds until a silent chunkserver is lost, if set
//!             0c                                    bytes per second that each chunkserver copies, if set
//!             0d                                    AccessSettings: mode and keys, unless the cluster is open
//!             0d 01                                 list of SHA-256: revoked keys of chunkservers
//!             0d 02                                 list of SHA-256: tokens of monitors
//!             0d 03                                 number of keys that were revoked before the newest CA was added
//!             0d 04 name                            SHA-256: the CA that a user has confirmed in a rotation
//!             0e                                    Alarm: deletions are stopped
//!             0e 01                                 Acquittal: the last end of an alarm
//!             0e 02                                 Round: how far the masters have compared their rows
//!             0f                                    Backups: the last one, and how often one is expected
//!             10 server(8)                          Server
//!             11 master(8)                          Master
//!             20 uuid(16)                           id of the server with this identity
//!             21 uuid(16)                           id of the master with this identity
//!             22 nonce(16)                          id of the session that was opened with this nonce
//!             23 expires_at(8) client(8)            nothing: sessions by expiry time
//!             24 handle(8)                          nothing: chunks with a pending grant
//!             25 handle(8)                          CopyOrigin: the old chunk that this copy was made from
//!             26 handle(8)                          AcceptedReplica: an operator's decision
//!             27 handle(8)                          number of operator decisions on the chunk's content
//!             28 handle(8)                          list of Point: up-to-date replicas of former members
//!             29 until(8)                           first handle of a skipped range that ends before `until`
//!             2a handle(8)                          last version before the skipped ones, first after them
//!             2b handle(8) file(8)                  WatchedChunk: a chunk that clients may have written
//!             2c file(8)                            index of the next chunk that gets the new replication
//!             2d directory(8)                       VersionOrigin (`file_versions.rs` has this and the next one)
//!             2e                                    OriginsStart
//!             2f                                    Incarnation: the last restore or recovery
//!             30 server(8)                          ServerDirectories
//!             31 name                               UserRow
//!             32 sha256(32)                         name of the user with this token
//!             33 uuid(16)                           list of SHA-256: the keys of a chunkserver
//!             34 sha256(32)                         InvitationRow
//!             35                                    change counter of the last directory whose mode, owner or place changed
//!             36                                    LockSummary (`locks.rs` has this and the next three)
//!             37 client(8)                          LockHolder
//!             38 file(8) kind(1)                    list of session and range: the locks of `flock` or `fcntl`
//!             39 client(8) file(8) kind(1)          LastGrant
//!             3a                                    VolumeList (`volumes.rs` has this and the next one)
//!             3b                                    OwnVolume
//!             40 to 42                              events and their queues (`events.rs`)
//!             4c                                    nothing: some directory has had an erasure code
//!             4d to 4f                              share links (`share_links.rs`)
//! entry       id(8)                                 Entry
//!             id(8) 01                              Sums of a directory that is not empty
//!             id(8) 02 name                         bytes of an extended attribute
//!             id(8) 03 directory(8) name            nothing: a further name of a file
//!             id(8) 04 client(8)                    nothing: a session that holds the file
//!             id(8) 06                              Sums of the deleted entries that count for a directory's quota
//!             id(8) 07 to 0a                        old versions below a directory (`file_versions.rs`)
//! name        directory(8) name                     id of the entry
//! file_chunk  file(8) index(4)                      handle
//! chunk       handle(8)                             Chunk
//! session     client(8)                             Session
//!             client(8) sequence(8)                 StoredReply
//! trash       collect_at(8) id(8)                   TrashRecord
//! ```
//! Values are records of `codec.rs`; "nothing" is an empty value. Keys and values are persisted, and masters
//! compare them, so their bytes must not change. `tests/compatibility/golden_version_1.rs` checks this.

use std::fmt;

use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, ClientId, ClusterId, EntryId, MasterId, RequestId, ServerId, Uuid,
};
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;
use gfs_proto::time::UnixMs;

use crate::schema::actor::{Actor, Ownership};
pub use crate::schema::attributes::{Attributes, Sums};
use crate::schema::codec::{record, sparse, tagged};
use crate::schema::file_versions::EditionKey;
use crate::schema::forms::CodedForm;
use crate::schema::reply::Reply;

record! {
    /// The settings of the cluster, fixed when the cluster is created.
    pub struct Settings {
        cluster: ClusterId,
        /// Size of every chunk.
        chunk_bytes: ChunkBytes,
        /// Default number of replicas of a file.
        replication: u32,
        /// How long a deleted file can be restored, in milliseconds.
        trash_ms: u64,
        /// How long an idle session lives, in milliseconds.
        session_ms: u64,
        created_at: UnixMs,
    }
}

record! {
    /// The next ids, and the numbers of entries, chunks and sessions.
    pub struct Counters {
        next_entry: EntryId,
        /// Handle of the next new chunk. A replica with a lower handle that is not in the state is garbage,
        /// an orphan or a draft.
        next_chunk: ChunkHandle,
        next_server: ServerId,
        /// Number of files, links and special files, including those in the trash.
        files: u64,
        /// Number of directories, including the root and those in the trash.
        directories: u64,
        chunks: u64,
        sessions: u64,
    }
}

record! {
    /// A file, directory, symbolic link or special file.
    pub struct Entry {
        /// Id of the entry; never reused.
        id: EntryId,
        kind: EntryKind,
        /// The entry's directory and name, or its place in the trash. Other hard links have their own rows.
        place: Place,
        created_at: UnixMs,
        /// When the content changed last. For a directory: when a name in it was added or removed. Below
        /// cluster version 2: when the last chunk was added, or when the directory was made.
        modified_at: UnixMs,
        /// Wanted replicas of each chunk; 0 unless the entry is a file.
        replication: u32,
        /// Number of chunks; 0 unless the entry is a file.
        chunk_count: u32,
        /// The remaining attributes, such as mode, owner and length. Below cluster version 2 none is set.
        more: Attributes,
    }
}

tagged! {
    pub enum EntryKind {
        1 File {}
        2 Directory {}
        3 Symlink {
            /// The path that the link points to, as it was given.
            target: String,
        }
        /// A named pipe. As for sockets and devices, the masters only store its name and attributes.
        4 Fifo {}
        5 Socket {}
        6 CharacterDevice {
            /// Major number * 2^32 + minor number.
            number: u64,
        }
        7 BlockDevice {
            /// Major number * 2^32 + minor number.
            number: u64,
        }
    }
}

tagged! {
    pub enum Place {
        /// The root directory, which has no parent.
        1 Root {}
        /// In a directory, which may itself be in the trash.
        2 In {
            parent: EntryId,
            name: String,
        }
        /// In the trash. Entries of a deleted directory stay in that directory.
        3 Trash {
            /// Until when the entry can be restored.
            collect_at: UnixMs,
        }
        /// An old version. From cluster version 13 on.
        4 Edition {
            at: EditionKey,
        }
    }
}

record! {
    /// A deleted entry, in the list of the trash.
    pub struct TrashRecord {
        /// The id of the entry, which is never reused (traps T18).
        entry: EntryId,
        /// The path from which the entry was deleted; empty if the entry can't be restored.
        path: String,
        deleted_at: UnixMs,
        /// Until when the entry can be restored.
        collect_at: UnixMs,
    }
}

record! {
    pub struct Chunk {
        /// Handle of the chunk; never reused.
        handle: ChunkHandle,
        /// The file through which clients last wrote the chunk (snapshots can share a chunk). Before the first
        /// write, the file that the chunk was made for.
        file: EntryId,
        /// Wanted replicas.
        goal: u32,
        /// How many files have the chunk (GFS §3.4), plus the `CopyOrigin` records that name it.
        references: u32,
        /// Version of the last prepared grant; never reused.
        version: ChunkVersion,
        /// Version of the last confirmed grant.
        confirmed: ChunkVersion,
        /// Members of the confirmed grant, in the order that the leader gave. Only their pieces can be current.
        members: Vec<ServerId>,
        /// The last prepared grant, until it is confirmed.
        pending: Option<PendingGrant>,
        /// The lease of the primary, if the confirmed grant has one.
        lease: Option<Lease>,
        /// Must be the last field: its encoding is empty by default, which keeps older rows readable.
        history: ChunkHistory,
    }
}

record! {
    /// The moment that a large snapshot shows. The row exists from the snapshot's beginning until its saved rows are dropped.
    pub struct SnapshotCut {
        /// False until the leases in the source are revoked.
        is_made: bool,
        /// The root of the copy.
        root: EntryId,
        source: EntryId,
        /// Entries and chunks from these on are younger.
        next_entry: EntryId,
        next_chunk: ChunkHandle,
    }
}

sparse! {
    pub struct ChunkHistory {
        /// Whether a snapshot has shared the chunk. A backup of the masters may still have that snapshot.
        1 was_shared: bool,
        /// The shards of the confirmed grant. This and the following fields begin with cluster version 20.
        2 coded: Option<Box<CodedForm>>,
        /// The shards of the pending grant.
        3 pending_coded: Option<Box<CodedForm>>,
        /// Set while a grant is pending that replaces pieces which may be outdated (decision 0102). The value is the
        /// version of the content that the grant names, or 0 if an operator has accepted a replica.
        4 restored_content: Option<ChunkVersion>,
    }
}

record! {
    /// Links a copy-on-write copy to the old chunk that it was made from, until the old chunk gets a new version
    /// (GFS §3.4; traps T15). The record counts as a reference, so that the old chunk is not removed before that.
    pub struct CopyOrigin {
        /// The old chunk.
        handle: ChunkHandle,
        /// The version that was copied. Clients may write the copy only once reads of the old chunk at this
        /// version are refused, because they would return old data.
        version: ChunkVersion,
    }
}

record! {
    /// A range of handles for drafts. Chunkservers may store a chunk with such a handle before the chunk
    /// belongs to a file (protocol.md, Small files).
    #[derive(Copy)]
    pub struct DraftRange {
        /// The first handle.
        from: ChunkHandle,
        /// The handle after the last one.
        until: ChunkHandle,
    }
}

record! {
    /// A grant between its first and its second commit. The chunk already has the version of this grant.
    pub struct PendingGrant {
        version: ChunkVersion,
        members: Vec<ServerId>,
        /// The members that have the current content; all members if `fresh` is set.
        base: Vec<ServerId>,
        /// The server that reconciles the replicas and then orders mutations.
        primary: ServerId,
        /// Whether the grant allows mutations.
        writer: bool,
        /// Whether all members start empty.
        fresh: bool,
    }
}

record! {
    /// An operator's decision: the only member of the pending grant counts as whole, although it may have
    /// lost data (docs/develop/decisions/0020). This record is removed when the grant ends.
    pub struct AcceptedReplica {
        /// Version of the pending grant.
        version: ChunkVersion,
        server: ServerId,
    }
}

record! {
    /// Identifies a state of a chunk's content. A replica has this content if it adopted the version and has
    /// applied at least this many mutations since.
    #[derive(Copy)]
    pub struct Point {
        /// The version whose content was adopted.
        version: ChunkVersion,
        /// Number of mutations that were applied after the adoption.
        serial: u64,
    }
}

record! {
    /// The right to order mutations (GFS §3.1).
    pub struct Lease {
        /// The server that holds the lease.
        primary: ServerId,
        /// End of the lease by the masters' common clock, unless the lease is extended.
        expires_at: UnixMs,
    }
}

record! {
    /// A snapshot of a large tree that is being built; there is one at most (docs/develop/decisions/0014).
    pub struct SnapshotBuild {
        /// The copy of the source, in the trash until everything is copied.
        root: EntryId,
        /// The entry that is copied. Names below it can't change until the build ends.
        source: EntryId,
        /// The paths of the request. Before cluster version 25, the build fails if the source is moved before the cut.
        source_path: FilePath,
        target: FilePath,
        /// The client's request, which is answered when the build ends.
        request: RequestId,
        began_at: UnixMs,
        /// The directory or large file that is being copied.
        original: EntryId,
        /// The copy of `original`. For a file, the number of chunks in the copy shows the progress.
        copy: EntryId,
        /// Name of the last copied entry in the directory `original`; empty before the first.
        after: String,
        /// Names and chunks copied so far.
        rows: u64,
        more: BuildDetails,
    }
}

sparse! {
    pub struct BuildDetails {
        /// The user who asked for the snapshot. Stored here because the user's session may end before the build does.
        1 actor: Option<Actor>,
        /// The directory that gets the copy. `None` if the build began before cluster version 25.
        2 target_directory: Option<EntryId>,
    }
}

record! {
    /// A chunk that clients may have written since a replica last reported its length, or the last chunk of a
    /// file of unknown length (`chunks/write_tracking.rs`).
    pub struct WatchedChunk {
        index: ChunkIndex,
        /// The chunk's version and mutation count in the last report of a replica. The file's length and times
        /// include all changes up to there. Version 0 if the chunk is watched only to learn its file's length.
        point: Point,
    }
}

record! {
    /// The range of entries from before cluster version 2 that the totals (`Sums`) of their directories don't include
    /// yet.
    #[derive(Copy)]
    pub struct UncountedEntries {
        /// The next entry to count.
        next: EntryId,
        /// The first entry that was made at cluster version 2. Entries from here on are counted already.
        until: EntryId,
    }
}

record! {
    pub struct Server {
        /// Id of the chunkserver; never reused.
        server: ServerId,
        /// Identity of the server's data directories.
        uuid: Uuid,
        /// "host:port". Empty if an operator has removed the server from the cluster and it has not registered again.
        address: String,
        /// The server's rack; may be empty.
        rack: String,
        /// Drain and maintenance. Always empty below cluster version 2.
        plans: ServerPlans,
    }
}

sparse! {
    /// The drain and maintenance settings that an operator has made for a chunkserver.
    #[derive(Copy)]
    pub struct ServerPlans {
        /// The server is being drained: it gets no new replicas, and its replicas move to other servers.
        1 drains: bool,
        /// End of the server's maintenance: until then, its replicas are not replaced while it is silent.
        /// `None` outside of maintenance.
        2 maintenance_until: Option<UnixMs>,
    }
}

impl Server {
    /// Whether an operator has removed the server from the cluster, and it has not registered again.
    pub fn is_forgotten(&self) -> bool {
        self.address.is_empty()
    }
}

record! {
    pub struct ServerDirectories {
        /// Random id of the server process that registered last.
        boot: [u8; 16],
        /// The directories, including those whose disk is missing now.
        directories: Vec<DataDirectory>,
    }
}

record! {
    pub struct DataDirectory {
        /// Identity of the directory. A copy of the directory has the same identity.
        uuid: Uuid,
        /// The newest marker that the server has written into the directory: random bytes and a counter. If the
        /// directory later lacks this marker, it was restored from an older copy.
        stamp: Uuid,
        path: String,
        /// Whether the directory was on another disk than the root file system when the server reported it.
        own_disk: bool,
    }
}

record! {
    /// A master or shadow that was given an id. Raft's membership decides whether it is a member now.
    pub struct Master {
        /// Id of the master; never reused.
        master: MasterId,
        /// Identity of the master's directory.
        uuid: Uuid,
        /// "host:port".
        address: String,
        shadow: bool,
    }
}

record! {
    /// The beginning of a group of masters that was restored or recovered (`incarnation.rs`).
    pub struct Incarnation {
        began_at: UnixMs,
        /// Whether files may still lack the chunks that they got in the lost period.
        is_restoring: bool,
        /// The masters of the former group, with their addresses.
        former: Vec<(MasterId, String)>,
    }
}

record! {
    pub struct Session {
        client: ClientId,
        /// The nonce that the session was opened with.
        nonce: [u8; 16],
        /// When the session ends unless it is used.
        expires_at: UnixMs,
        /// Replies to requests below this sequence number are dropped.
        first_unacked: u64,
        owner: Ownership,
    }
}

record! {
    /// The answer to a request, kept until the client has received the answer.
    pub struct StoredReply {
        /// Tag of the command.
        command: u8,
        reply: Reply,
    }
}

impl fmt::Display for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { handle, version, confirmed, members, .. } = self;
        write!(f, "{handle} {version} confirmed {confirmed} on {members:?}")?;
        if let Some(coded) = self.coded() {
            write!(f, " as {coded}")?;
        }
        if let Some(coded) = self.pending_coded() {
            write!(f, ", pending {coded}")?;
        } else if let Some(PendingGrant { members, base, primary, writer, fresh, .. }) = &self.pending {
            let kind = if *fresh { "fresh " } else { "" };
            let purpose = if *writer { "grant" } else { "revocation" };
            write!(f, ", pending {kind}{purpose} to {members:?} base {base:?} primary {primary}")?;
        }
        if let Some(Lease { primary, expires_at }) = &self.lease {
            write!(f, ", leased to {primary} until {expires_at}")?;
        }
        Ok(())
    }
}

pub mod system {
    use super::{ChunkHandle, ClientId, EntryId, MasterId, ServerId, UnixMs, Uuid, concat};

    pub const SETTINGS: [u8; 1] = [0x01];
    pub const CLOCK: [u8; 1] = [0x02];
    pub(crate) const COUNTERS: [u8; 1] = [0x03];
    pub(crate) const BUILD: [u8; 1] = [0x04];
    pub const LEVEL: [u8; 1] = [0x05];
    pub const MIN_REPLICAS: [u8; 1] = [0x06];
    pub(crate) const FIRST_ID: [u8; 1] = [0x07];
    pub(crate) const UNCOUNTED: [u8; 1] = [0x08];
    pub(crate) const DRAFTS: [u8; 1] = [0x09];
    pub(crate) const LOST_AFTER: [u8; 1] = [0x0a];
    pub(crate) const REPAIR_RATE: [u8; 1] = [0x0c];
    pub const ACCESS: [u8; 1] = [0x0d];
    pub(crate) const REVOKED: [u8; 2] = [0x0d, 0x01];
    pub(crate) const MONITORS: [u8; 2] = [0x0d, 0x02];
    pub(crate) const REVOKED_EARLIER: [u8; 2] = [0x0d, 0x03];
    pub(crate) const CONFIRMED_CAS: [u8; 2] = [0x0d, 0x04];
    pub(crate) const ALARM: [u8; 1] = [0x0e];
    pub(crate) const ACQUITTAL: [u8; 2] = [0x0e, 0x01];
    pub(crate) const ROUND: [u8; 2] = [0x0e, 0x02];
    pub(crate) const BACKUPS: [u8; 1] = [0x0f];
    pub(crate) const ORIGINS_START: [u8; 1] = [0x2e];
    pub(crate) const INCARNATION: [u8; 1] = [0x2f];
    /// A [`SnapshotCut`](super::SnapshotCut). This and the following rows begin with cluster version 17.
    pub(crate) const CUT: [u8; 1] = [0x44];
    /// The key in `WATCHED` at which the search before a cut continues. Needs cluster version 18.
    pub(crate) const CUT_SEARCH: [u8; 2] = [0x44, 0x01];
    /// Followed by a handle: a chunk on which that search has found a lease. The value is the handle. Needs cluster version 19.
    pub(crate) const CUT_LEASES: [u8; 2] = [0x44, 0x02];
    /// Followed by the id of a file with hard links: the id of its copy in the running snapshot. Needs cluster version 25.
    pub(crate) const LINKED_COPIES: [u8; 2] = [0x44, 0x03];
    /// Followed by a table's number and a key: that row at the cut, as an `Option`.
    pub(crate) const SAVED_ROWS: u8 = 0x45;
    /// Followed by a handle: the running snapshot has the last reference to this chunk.
    pub(crate) const SAVED_CHUNKS: u8 = 0x46;
    /// The bytes of all entries in `TRASH_PATHS`.
    pub(crate) const TRASH_BYTES: [u8; 1] = [0x47];
    /// The date until which the trash may have entries that `TRASH_PATHS` lacks.
    pub(crate) const UNINDEXED_TRASH: [u8; 2] = [0x47, 0x01];
    /// Followed by a path, a zero, and a key of the trash: the bytes of that entry when it was deleted.
    pub(crate) const TRASH_PATHS: u8 = 0x48;
    /// Exists once a directory has had an erasure code. Coded chunks can outlast that directory. Needs cluster version 20.
    pub(crate) const USES_CODING: [u8; 1] = [0x4c];
    pub(crate) const DIRECTORY_EPOCH: [u8; 1] = [0x35];
    pub const VOLUMES: [u8; 1] = [0x3a];
    pub const OWN_VOLUME: [u8; 1] = [0x3b];

    // The first byte of each kind of multi-byte key. All keys of one kind lie in the range `[byte]..[byte + 1]`.
    pub const SERVERS: u8 = 0x10;
    pub const DIRECTORIES: u8 = 0x30;
    pub(crate) const MASTERS: u8 = 0x11;
    pub(crate) const SESSION_ENDS: u8 = 0x23;

    pub const PENDING: u8 = 0x24;

    pub(crate) const ORIGINS: u8 = 0x25;

    pub(crate) const ACCEPTED: u8 = 0x26;

    pub(crate) const DECISIONS: u8 = 0x27;
    pub(crate) const OLDER: u8 = 0x28;
    pub(crate) const SKIPPED: u8 = 0x29;
    pub(crate) const SKIPPED_VERSIONS: u8 = 0x2a;
    pub(crate) const WATCHED: u8 = 0x2b;
    pub(crate) const GOALS: u8 = 0x2c;
    pub(crate) const VERSION_ORIGINS: u8 = 0x2d;
    pub(crate) const USERS: u8 = 0x31;
    pub(crate) const TOKENS: u8 = 0x32;
    pub(crate) const SERVER_KEYS: u8 = 0x33;
    pub(crate) const INVITATIONS: u8 = 0x34;

    pub(crate) fn directories_key(server: ServerId) -> Vec<u8> {
        concat(&[DIRECTORIES], &server.raw().to_be_bytes())
    }

    pub(crate) fn version_origin_key(directory: EntryId) -> Vec<u8> {
        concat(&[VERSION_ORIGINS], &directory.raw().to_be_bytes())
    }

    pub(crate) fn linked_copy_key(original: EntryId) -> Vec<u8> {
        concat(&LINKED_COPIES, &original.raw().to_be_bytes())
    }

    pub(crate) fn older_points_key(handle: ChunkHandle) -> Vec<u8> {
        concat(&[OLDER], &handle.raw().to_be_bytes())
    }

    /// Key of the `WatchedChunk` row of a chunk, for one file that has the chunk.
    pub fn watched_chunk_key(handle: ChunkHandle, file: EntryId) -> Vec<u8> {
        concat(&first_watched_chunk_key(handle), &file.raw().to_be_bytes())
    }
    /// The first key made by [`watched_chunk_key`] for a chunk.
    pub(crate) fn first_watched_chunk_key(handle: ChunkHandle) -> Vec<u8> {
        concat(&[WATCHED], &handle.raw().to_be_bytes())
    }
    pub(crate) fn parse_watched_chunk_key(key: &[u8]) -> Option<(ChunkHandle, EntryId)> {
        let handle = key.get(1..9)?.try_into().ok()?;
        let file = key.get(9..)?.try_into().ok()?;
        Some((ChunkHandle::from_raw(u64::from_be_bytes(handle)), EntryId::from_raw(u64::from_be_bytes(file))))
    }
    /// Key of the row that records up to which chunk a file's new number of replicas has been applied.
    pub(crate) fn goal_key(file: EntryId) -> Vec<u8> {
        concat(&[GOALS], &file.raw().to_be_bytes())
    }
    pub(crate) fn parse_goal_key(key: &[u8]) -> Option<EntryId> {
        Some(EntryId::from_raw(u64::from_be_bytes(key.get(1..)?.try_into().ok()?)))
    }

    pub(crate) fn skipped_versions_key(handle: ChunkHandle) -> Vec<u8> {
        concat(&[SKIPPED_VERSIONS], &handle.raw().to_be_bytes())
    }
    /// Key of the row for a range of handles that was skipped at a restart. `until` is the first handle after it.
    pub(crate) fn skipped_handles_key(until: ChunkHandle) -> Vec<u8> {
        concat(&[SKIPPED], &until.raw().to_be_bytes())
    }
    pub(crate) fn parse_skipped_handles_key(key: &[u8]) -> Option<ChunkHandle> {
        Some(ChunkHandle::from_raw(u64::from_be_bytes(key.strip_prefix(&[SKIPPED])?.try_into().ok()?)))
    }
    pub(crate) fn decision_count_key(handle: ChunkHandle) -> Vec<u8> {
        concat(&[DECISIONS], &handle.raw().to_be_bytes())
    }
    pub(crate) fn accepted_replica_key(handle: ChunkHandle) -> Vec<u8> {
        concat(&[ACCEPTED], &handle.raw().to_be_bytes())
    }
    pub(crate) fn copy_origin_key(copy: ChunkHandle) -> Vec<u8> {
        concat(&[ORIGINS], &copy.raw().to_be_bytes())
    }
    pub(crate) fn server_key(server: ServerId) -> Vec<u8> {
        concat(&[SERVERS], &server.raw().to_be_bytes())
    }
    pub(crate) fn master_key(master: MasterId) -> Vec<u8> {
        concat(&[MASTERS], &master.raw().to_be_bytes())
    }
    pub(crate) fn server_uuid_key(uuid: Uuid) -> Vec<u8> {
        concat(&[0x20], &uuid.bytes())
    }
    pub(crate) fn master_uuid_key(uuid: Uuid) -> Vec<u8> {
        concat(&[0x21], &uuid.bytes())
    }
    pub(crate) fn nonce_key(nonce: [u8; 16]) -> Vec<u8> {
        concat(&[0x22], &nonce)
    }
    /// Key of a session in the index by expiry time.
    pub(crate) fn session_expiry_key(expires_at: UnixMs, client: ClientId) -> Vec<u8> {
        concat(&concat(&[SESSION_ENDS], &expires_at.raw().to_be_bytes()), &client.raw().to_be_bytes())
    }
    /// The first key of sessions that expire after `now`.
    pub(crate) fn session_expiry_key_after(now: UnixMs) -> Vec<u8> {
        match now.raw().checked_add(1) {
            Some(next) => concat(&[SESSION_ENDS], &next.to_be_bytes()),
            None => vec![SESSION_ENDS + 1],
        }
    }
    pub(crate) fn parse_session_expiry_key(key: &[u8]) -> Option<(UnixMs, ClientId)> {
        let expires_at = key.get(1..9)?.try_into().ok()?;
        let client = key.get(9..)?.try_into().ok()?;
        Some((
            UnixMs::from_raw(u64::from_be_bytes(expires_at)),
            ClientId::from_raw(u64::from_be_bytes(client)),
        ))
    }
    pub(crate) fn pending_grant_key(handle: ChunkHandle) -> Vec<u8> {
        concat(&[PENDING], &handle.raw().to_be_bytes())
    }
    pub(crate) fn parse_pending_grant_key(key: &[u8]) -> Option<ChunkHandle> {
        Some(ChunkHandle::from_raw(u64::from_be_bytes(key.get(1..)?.try_into().ok()?)))
    }
}

pub(crate) fn entry_key(id: EntryId) -> Vec<u8> {
    id.raw().to_be_bytes().to_vec()
}
pub(crate) fn sums_key(directory: EntryId) -> Vec<u8> {
    concat(&entry_key(directory), &[0x01])
}
pub(crate) fn trash_sums_key(directory: EntryId) -> Vec<u8> {
    concat(&entry_key(directory), &[0x06])
}
pub(crate) fn extended_key(entry: EntryId, name: &str) -> Vec<u8> {
    [&entry.raw().to_be_bytes(), &[0x02][..], name.as_bytes()].concat()
}
pub(crate) fn parse_extended_key(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.get(9..)?).ok()
}
/// The first key after all extended attributes of an entry.
pub(crate) fn extended_end_key(entry: EntryId) -> Vec<u8> {
    concat(&entry_key(entry), &[0x03])
}
/// Key of the row for an additional hard link of a file.
pub(crate) fn link_key(file: EntryId, directory: EntryId, name: &str) -> Vec<u8> {
    [&file.raw().to_be_bytes(), &[0x03][..], &directory.raw().to_be_bytes(), name.as_bytes()].concat()
}
pub(crate) fn link_key_range(file: EntryId) -> (Vec<u8>, Vec<u8>) {
    (concat(&entry_key(file), &[0x03]), concat(&entry_key(file), &[0x04]))
}
pub(crate) fn parse_link_key(key: &[u8]) -> Option<(EntryId, &str)> {
    let directory = key.get(9..17)?.try_into().ok()?;
    Some((EntryId::from_raw(u64::from_be_bytes(directory)), std::str::from_utf8(key.get(17..)?).ok()?))
}
/// Key of the row that records that a session keeps a file open, even after the file's deletion.
pub(crate) fn holder_key(file: EntryId, client: ClientId) -> Vec<u8> {
    [&file.raw().to_be_bytes(), &[0x04][..], &client.raw().to_be_bytes()].concat()
}
pub(crate) fn holder_key_range(file: EntryId) -> (Vec<u8>, Vec<u8>) {
    (concat(&entry_key(file), &[0x04]), concat(&entry_key(file), &[0x05]))
}
pub(crate) fn parse_holder_key(key: &[u8]) -> Option<ClientId> {
    Some(ClientId::from_raw(u64::from_be_bytes(key.get(9..)?.try_into().ok()?)))
}
/// Key of the session that holds the delegation of a directory.
pub(crate) fn delegation_key(directory: EntryId) -> Vec<u8> {
    concat(&entry_key(directory), &[0x05])
}
pub fn parse_name_key(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.get(8..)?).ok()
}
pub fn name_key(directory: EntryId, name: &str) -> Vec<u8> {
    concat(&directory.raw().to_be_bytes(), name.as_bytes())
}
/// The first key after all names of a directory.
pub fn names_end_key(directory: EntryId) -> Vec<u8> {
    key_after_prefix(directory.raw())
}
/// The first possible key after the key of this name.
pub fn key_after_name(directory: EntryId, name: &str) -> Vec<u8> {
    concat(&name_key(directory, name), &[0])
}
pub fn file_chunk_key(file: EntryId, index: ChunkIndex) -> Vec<u8> {
    concat(&file.raw().to_be_bytes(), &index.raw().to_be_bytes())
}
pub(crate) fn parse_file_chunk_key(key: &[u8]) -> Option<(EntryId, ChunkIndex)> {
    let (file, index) = key.split_first_chunk::<8>()?;
    let index = u32::from_be_bytes(index.try_into().ok()?);
    Some((EntryId::from_raw(u64::from_be_bytes(*file)), ChunkIndex::from_raw(index)))
}
/// The first key after all chunks of a file.
pub(crate) fn file_chunks_end_key(file: EntryId) -> Vec<u8> {
    key_after_prefix(file.raw())
}
pub fn chunk_key(handle: ChunkHandle) -> Vec<u8> {
    handle.raw().to_be_bytes().to_vec()
}
pub(crate) fn session_key(client: ClientId) -> Vec<u8> {
    client.raw().to_be_bytes().to_vec()
}
pub(crate) fn reply_key(client: ClientId, sequence: u64) -> Vec<u8> {
    concat(&client.raw().to_be_bytes(), &sequence.to_be_bytes())
}
/// The first key after all replies of a session.
pub(crate) fn replies_end_key(client: ClientId) -> Vec<u8> {
    key_after_prefix(client.raw())
}
pub fn trash_key(collect_at: UnixMs, entry: EntryId) -> Vec<u8> {
    concat(&collect_at.raw().to_be_bytes(), &entry.raw().to_be_bytes())
}
/// The first key of deleted entries that expire after `now`.
pub(crate) fn trash_key_after(now: UnixMs) -> Vec<u8> {
    key_after_prefix(now.raw())
}
/// A key that sorts after all other keys.
pub const END: [u8; 17] = [0xff; 17];

fn concat(first: &[u8], second: &[u8]) -> Vec<u8> {
    [first, second].concat()
}

/// The first key after all keys that start with `number`.
fn key_after_prefix(number: u64) -> Vec<u8> {
    number.checked_add(1).map_or_else(|| END.to_vec(), |next| next.to_be_bytes().to_vec())
}
