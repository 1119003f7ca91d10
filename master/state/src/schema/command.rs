//! Commands to the replicated state. The leader resolves everything that depends on time, randomness or soft
//! state before it proposes a command (GFS §2.6.3; traps T31).

mod declaration;
mod levels;
mod parts;
mod properties;
mod text;

use gfs_proto::access::Fingerprint;
use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, ClientId, ClusterId, EntryId, MasterId, RequestId, ServerId, Uuid,
};
use gfs_proto::locks::{LockRange, LockTarget};
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;
use gfs_proto::time::UnixMs;
use gfs_proto::versions::{VersionId, Versioning};
use gfs_proto::volume::VolumeState;

use crate::schema::access::AccessChange;
use crate::schema::actor::Actor;
use crate::schema::address::Address;
use crate::schema::attributes::{Changes, Condition};
use crate::schema::checks::{Fault, Round};
use crate::schema::codec::{self, DecodeError, Framed, record};
use crate::schema::events::EventPosition;
use crate::schema::file_versions::{ObjectLock, ProtectionChange, VersionRemoval};
use crate::schema::format::{EntryKind, Point, ServerDirectories};
use crate::schema::forms::Form;
use crate::schema::locks::HolderInfo;
use crate::schema::share_links::ShareLink;
use crate::schema::volumes::{NewVolume, RootNews, RootPosition, VolumeRow};

use declaration::{Effect, commands};
pub use levels::*;
pub use parts::{AttributeChange, GrantStep, KindFilter, SmallFile, TruncatedCopy, WriteReport};

record! {
    /// One entry of the operation log.
    pub struct Proposal {
        /// Id of a client's request, so that a repeat gets the first answer; `None` for the leader's own commands.
        request: Option<RequestId>,
        /// The client has received the answers to all its requests below this sequence number, so the masters can
        /// drop these stored answers. Only used with a request or a session renewal.
        first_unacked: u64,
        /// The date of the command: the masters' common time when the leader proposed it (decision 0023).
        now: UnixMs,
        command: Command,
    }
}

impl Proposal {
    /// A command of the leader itself, without a client session.
    pub fn internal(now: UnixMs, command: Command) -> Self {
        Self { request: None, first_unacked: 0, now, command }
    }
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(bytes)
    }
}

commands! {
    /// A command: its tag, which is persisted in the log, its name, its first cluster version, and its `Effect`.
    pub enum Command {
        /// Initialises an empty state for a new cluster; a repeat for the same cluster changes nothing.
        1 Bootstrap since 0, Keeps {
            /// The cluster's id, drawn when the cluster is created.
            cluster: ClusterId,
            /// Size of every chunk.
            chunk_bytes: ChunkBytes,
            /// Default number of replicas of a file.
            replication: u32,
            /// How long a deleted file can be restored, in milliseconds (GFS §4.4: three days).
            trash_ms: u64,
            /// How long an idle session lives, in milliseconds.
            session_ms: u64,
            /// Id of the first master.
            master: MasterId,
            /// Identity of the first master's directory.
            uuid: Uuid,
            /// Address of the first master.
            address: String,
        }
        /// Opens a client session. The session's id is computed from this command's log index.
        2 OpenSession since 0, Keeps {
            /// Random number chosen by the client. A repeated command has the same number and returns the same session.
            nonce: [u8; 16],
        }
        /// Keeps a session alive.
        3 RenewSession since 0, Keeps {
            client: ClientId,
        }
        /// Removes expired sessions, at most `limit` in one command.
        4 ExpireSessions since 0, Keeps {
            limit: u32,
        }
        5 Mkdir since 0, Grows {
            path: FilePath,
            /// Also makes missing parent directories; an existing directory is no error.
            parents: bool,
        }
        6 Create since 0, Grows {
            path: FilePath,
            /// Wanted replicas of the file's chunks; 0 is the cluster's default.
            replication: u32,
        }
        /// Moves a file or directory into the trash in one step, whatever its size (GFS §4.4).
        7 Delete since 0, Keeps {
            path: FilePath,
            /// Whether a directory that is not empty may be deleted.
            recursive: bool,
        }
        /// Moves a file or directory in one step, whatever its size.
        8 Rename since 0, Keeps {
            source: FilePath,
            target: FilePath,
            /// Whether a file or empty directory at the target may be replaced. It then moves to the trash in
            /// the same step.
            replace: bool,
        }
        /// Restores a deleted entry before it expires.
        9 Undelete since 0, Keeps {
            /// The entry's id, from the list of the trash.
            entry: EntryId,
            /// The new path; the name must be free.
            target: FilePath,
        }
        /// Makes a deleted entry expire now, so that it is collected (GFS §4.4).
        10 Expedite since 0, Deletes {
            /// The entry's id, from the list of the trash.
            entry: EntryId,
        }
        /// Removes expired entries from the trash, in bounded steps.
        11 CollectTrash since 0, Deletes {
            /// Maximum number of rows (chunks of files, names in directories) to work through.
            limit: u32,
        }
        /// Appends a chunk to a file that has `expected_count` chunks. If another client has already added a
        /// chunk at this index, returns that chunk (traps T10). The state assigns the handle. The new chunk
        /// is empty, and has a pending grant of version 1.
        12 AddChunk since 0, Grows {
            file: EntryId,
            /// The index of the new chunk.
            expected_count: u32,
            /// The servers that get the chunk's replicas.
            members: Vec<ServerId>,
            /// The primary of the new grant: one of the members.
            primary: ServerId,
        }
        /// First commit of a grant: raises the version (protocol.md, Grant 1).
        13 PrepareGrant since 0, Keeps {
            handle: ChunkHandle,
            /// Compare-and-set: the command is refused unless the chunk still has this version.
            expected_version: ChunkVersion,
            members: Vec<ServerId>,
            /// The confirmed members with a whole replica: they have the current content. Ignored if `fresh`.
            base: Vec<ServerId>,
            /// The primary of the new grant: a server in the base.
            primary: ServerId,
            /// Whether the grant allows mutations. A grant that allows none revokes the lease.
            writer: bool,
            /// Whether no grant of this chunk was ever confirmed. If so, the chunk has no acknowledged content,
            /// and all members start empty.
            fresh: bool,
        }
        /// Second commit of a grant: all members have adopted the content, and all other servers have stopped
        /// serving reads of the chunk (protocol.md, Grant 5). A repeat is harmless.
        14 ConfirmGrant since 0, Keeps {
            handle: ChunkHandle,
            /// The version of the pending grant: compare-and-set.
            version: ChunkVersion,
            /// End of the lease, if the grant allows mutations.
            lease_expires_at: UnixMs,
        }
        /// Extends leases. Skips chunks whose version has changed meanwhile, or whose lease has been revoked.
        15 ExtendLeases since 0, Keeps {
            /// Chunk and version of each lease.
            leases: Vec<(ChunkHandle, ChunkVersion)>,
            /// The new end of the leases. A lease is never shortened.
            expires_at: UnixMs,
        }
        /// Adds a chunkserver to the cluster, or updates its address.
        16 RegisterServer since 0, Keeps {
            /// Identity of the server's data directories: the same identity gets the same id.
            uuid: Uuid,
            /// "host:port". An empty address removes the server: a separate command for that would need a new cluster
            /// version.
            address: String,
            /// The server's rack; may be empty.
            rack: String,
        }
        /// Stores the list of a chunkserver's data directories. Needs cluster version 1.
        40 NoteDirectories since 1, Keeps {
            server: ServerId,
            /// The server's process and directories.
            directories: ServerDirectories,
        }
        /// Gives a joining master its id, or updates its address.
        17 RegisterMaster since 0, Keeps {
            /// Identity of the master's directory: the same identity gets the same id.
            uuid: Uuid,
            /// "host:port".
            address: String,
            /// Whether the master joins as a shadow.
            shadow: bool,
        }
        /// Makes a copy of a file or a small tree that shares all chunks (GFS §3.4; docs/develop/decisions/0013). A
        /// larger tree is refused: the leader then proposes [`Command::BeginSnapshot`].
        18 Snapshot since 0, Grows {
            source: FilePath,
            /// Path of the copy; the name must be free.
            target: FilePath,
        }
        /// Reserves a handle for the copy of a chunk.
        19 ReserveChunk since 0, Keeps {}
        /// Replaces a shared chunk of a file by the file's own copy, whose replicas exist already. Clients can't
        /// write the copy until the shared chunk has a new version, which stops readers that cached its location.
        20 CopyChunk since 0, Keeps {
            file: EntryId,
            index: ChunkIndex,
            /// The shared chunk that the leader saw at this index: compare-and-set.
            old: ChunkHandle,
            /// The version that was copied: compare-and-set.
            version: ChunkVersion,
            /// The reserved handle of the copy.
            copy: ChunkHandle,
            /// The servers that have copied the chunk: some of the confirmed members of the old chunk.
            members: Vec<ServerId>,
        }
        /// Begins to build a snapshot that is too large for one command (docs/develop/decisions/0014). Until the
        /// snapshot is finished, names below the source can't change.
        21 BeginSnapshot since 0, Grows {
            source: FilePath,
            /// Path of the copy; the name must be free now and when the build is complete.
            target: FilePath,
            /// The client's request. The last [`Command::BuildSnapshot`] answers it.
            request: RequestId,
        }
        /// Copies the next names and chunks of a large snapshot. The last of these commands makes the copy visible.
        22 BuildSnapshot since 0, Grows {
            /// Id of the copy, which identifies the build.
            root: EntryId,
            limit: u32,
        }
        /// Cancels the snapshot that is being built.
        23 AbandonSnapshot since 0, Keeps {
            /// Id of the copy, which identifies the build.
            root: EntryId,
            /// The chunk whose lease can't be revoked; 0 if the reason is that the masters' disks are nearly full.
            handle: ChunkHandle,
        }
        /// An operator accepts a partial replica as the content of a chunk that has no whole replica
        /// (docs/develop/decisions/0020). Prepares a grant whose only member is the server of this replica. Data may
        /// be missing from the chunk afterwards.
        24 AcceptReplica since 0, Keeps {
            handle: ChunkHandle,
            /// The version that the operator has seen: compare-and-set.
            expected_version: ChunkVersion,
            /// The confirmed member whose replica is accepted.
            server: ServerId,
        }
        /// Ends a session that its client no longer needs.
        25 CloseSession since 0, Keeps {
            client: ClientId,
        }
        /// Allows the commands of a cluster version, once every master knows them.
        26 RaiseLevel since 1, Keeps {
            level: u32,
        }
        /// Second commit of a grant that the leader made on its own, not for a writer (protocol.md, Older
        /// replicas). Until a client gets the lease, the content can't change, so replicas of former members may
        /// stay up to date.
        27 ConfirmUnasked since 1, Keeps {
            handle: ChunkHandle,
            /// The version of the pending grant: compare-and-set.
            version: ChunkVersion,
            /// End of the lease, if the grant allows mutations.
            lease_expires_at: UnixMs,
            /// The points (version and mutation count) at which a replica has the same content that this grant's
            /// members have adopted. A former member's replica at one of these points is still up to date.
            sources: Vec<Point>,
        }
        /// First commit of a grant whose base may include former members, if their replicas are still up to
        /// date (protocol.md, Older replicas). The grant allows no mutations: first, readers that have cached
        /// the chunk's old location must be refused, or they could miss the next write (traps T15).
        28 PrepareOlder since 1, Keeps {
            handle: ChunkHandle,
            /// Compare-and-set: the command is refused unless the chunk still has this version.
            expected_version: ChunkVersion,
            members: Vec<ServerId>,
            /// The members that have reported the chunk's present content.
            base: Vec<ServerId>,
            /// The primary of the new grant: a server in the base.
            primary: ServerId,
        }
        /// As [`Command::AcceptReplica`], for a server that is not a confirmed member. Its replica may lack
        /// everything that was written since the server was last a member.
        29 AcceptOlder since 1, Keeps {
            handle: ChunkHandle,
            /// The version that the operator has seen: compare-and-set.
            expected_version: ChunkVersion,
            server: ServerId,
        }
        /// Sets how many replicas are enough to write a chunk (docs/develop/decisions/0009).
        30 SetMinReplicas since 1, Keeps {
            replicas: u32,
        }
        /// Skips ids, so that new ids are higher than all used ones. This is the first command after a restart of all
        /// masters, because their state may have been restored from an older copy (docs/develop/decisions/0026).
        31 SkipIds since 1, Keeps {}
        /// An operator declares all orphans (replicas that restored masters don't know) to be garbage.
        32 ReleaseSkipped since 1, Deletes {}
        /// Takes back a chunkserver that is missing in a restored state, because the server registered after
        /// the state was copied.
        33 ReadmitServer since 1, Keeps {
            server: ServerId,
            /// Identity of the server's data directories.
            uuid: Uuid,
            /// "host:port".
            address: String,
            /// The server's rack; may be empty.
            rack: String,
        }
        /// Makes a file, directory, link or special file. This and the following commands, up to tag 70, need cluster
        /// version 2.
        50 Make since 2, Grows {
            /// The place and name of the new entry. The name must be free.
            at: Address,
            kind: EntryKind,
            /// Also makes missing parent directories; an existing directory is no error.
            parents: bool,
            /// Attributes of the new entry.
            changes: Changes,
        }
        51 Link since 2, Grows {
            at: Address,
            /// The new name, which must be free.
            target: Address,
        }
        /// Removes a name. If the entry has no other hard link, it moves to the trash, with everything below it.
        52 Remove since 2, Keeps {
            /// The name to remove. If it is a symbolic link, the link itself is removed.
            at: Address,
            /// Whether a directory that is not empty may be removed.
            recursive: bool,
            /// The kinds of entries that may be removed.
            only: KindFilter,
            /// Whether to delete the entry for good, so that it can't be restored.
            forever: bool,
            condition: Condition,
        }
        /// Moves an entry to another directory or name, with all that is below it.
        53 Move since 2, Keeps {
            /// The entry to move. If it is a symbolic link, the link itself is moved.
            source: Address,
            target: Address,
            /// Whether a file or empty directory at the target may be replaced. The old entry loses this
            /// name, as if the name had been removed.
            replace: bool,
            /// What the replaced entry must satisfy. If set, the move fails when the target does not exist.
            condition: Condition,
            /// The final length of the moved file. The client sets it only if it was the file's only writer.
            length: Option<u64>,
            /// Changes to the attributes of the moved entry.
            changes: Changes,
        }
        54 Change since 2, Keeps {
            at: Address,
            condition: Condition,
            changes: Changes,
        }
        /// Sets or removes an extended attribute.
        55 SetExtended since 2, Grows {
            at: Address,
            name: String,
            /// The value of the attribute; `None` removes the attribute.
            value: Option<Vec<u8>>,
            must_be_new: bool,
            must_exist: bool,
        }
        /// Updates files that clients have written: lengths, modification times and change counters. Ignores
        /// chunks without a [`WatchedChunk`](crate::WatchedChunk) row.
        56 NoteWrites since 2, Keeps {
            /// For each chunk, a report from one of its whole replicas.
            writes: Vec<WriteReport>,
            /// Whether the leases had ended before the replicas reported. If so, the reports are final, and
            /// the [`WatchedChunk`](crate::WatchedChunk) rows are removed.
            is_final: bool,
        }
        /// Makes a file shorter. The removed chunks stay in a hidden file for a while, so that the leader can
        /// raise their versions: chunkservers then refuse readers that have cached the chunks' locations.
        57 Truncate since 2, Keeps {
            /// The file. The leader must first end all leases on its chunks.
            file: EntryId,
            /// The new length, at most the present one. Files get longer only by writing.
            length: u64,
            /// A copy of the chunk that contains the new end, without the bytes after that end. `None` if the
            /// new end is the end of a chunk.
            cut: Option<TruncatedCopy>,
        }
        /// Keeps a file readable and writable for a session, even after the file's last name is removed.
        58 Hold since 2, Keeps {
            file: EntryId,
            client: ClientId,
        }
        /// Ends a session's hold on a file. The end of the session has the same effect.
        59 Release since 2, Keeps {
            file: EntryId,
            client: ClientId,
        }
        /// A step of the upgrade to cluster version 2. Counts existing entries in the totals (entries and bytes) of the
        /// directories above them. For a file of unknown length, marks its last chunk so that a replica is asked
        /// for the length.
        60 Fill since 2, Keeps {
            /// Maximum number of rows to read.
            limit: u32,
        }
        /// Applies a file's changed number of replicas to those of its chunks that still have the old number.
        61 FollowGoal since 2, Keeps {
            /// Maximum number of chunks to change.
            limit: u32,
        }
        /// Reserves handles for drafts of new files, and gives up reserved handles that no file uses
        /// (protocol.md, Small files).
        62 OpenDrafts since 2, Keeps {
            /// Number of handles to reserve; may be 0.
            count: u32,
            /// The reserved ranges of handles to give up, each named by its first handle.
            given_up: Vec<ChunkHandle>,
        }
        /// Makes a file whose content is already on chunkservers.
        63 Publish since 2, Grows {
            at: Address,
            /// Whether an existing file may be replaced. The old file loses this name, as if the name had been removed.
            replace: bool,
            /// What the replaced file must satisfy. If set, the command fails when there is no file to replace.
            condition: Condition,
            length: u64,
            /// The handle of the only chunk; 0 if the file is empty.
            handle: ChunkHandle,
            /// The servers that have a whole replica of the chunk.
            members: Vec<ServerId>,
            /// The attributes of the file.
            changes: Changes,
        }
        /// Records that a client may write a chunk, so that the masters track the file's length and times. Must be
        /// applied before a client gets a lease, unless a [`WatchedChunk`](crate::WatchedChunk) row exists.
        64 ExpectWrites since 2, Keeps {
            file: EntryId,
            index: ChunkIndex,
            /// The chunk that the leader saw at this index: compare-and-set.
            handle: ChunkHandle,
        }
        /// Starts or ends a drain or maintenance of a chunkserver. `None` leaves that setting unchanged.
        65 PlanServer since 2, Keeps {
            server: ServerId,
            drains: Option<bool>,
            /// Until when the server is in maintenance; 0 ends the maintenance.
            maintenance_until: Option<UnixMs>,
        }
        /// Sets how long a chunkserver may be silent before its replicas are replaced.
        66 SetLostAfter since 2, Keeps {
            lost_after_ms: u64,
        }
        /// Sets how many bytes per second each chunkserver copies for repairs.
        70 SetRepairRate since 2, Keeps {
            /// Maximum rate of sending. The same limit applies to receiving.
            bytes_per_second: u64,
        }
        /// Gives an empty file its content, which is already on chunkservers.
        71 PublishInto since 3, Grows {
            /// The file. It must not have a chunk yet.
            file: EntryId,
            /// Length of the content in bytes.
            length: u64,
            /// The handle of the only chunk.
            handle: ChunkHandle,
            /// The servers that have a whole replica of the chunk.
            members: Vec<ServerId>,
        }
        /// Lets only one session add names to a directory, and reserves ids for its new files. This and the
        /// following commands, up to tag 79, need cluster version 4.
        72 Claim since 4, Grows {
            directory: EntryId,
            client: ClientId,
            /// Number of ids to reserve; may be 0.
            ids: u32,
        }
        /// Ends a session's delegations.
        73 Unclaim since 4, Keeps {
            client: ClientId,
            directories: Vec<EntryId>,
        }
        /// Makes a file with a reserved id. Its content is already on chunkservers.
        74 Add since 4, Grows {
            /// The address of the new file. The name must be free.
            at: Address,
            /// The reserved id.
            entry: EntryId,
            length: u64,
            /// The handle of the only chunk; 0 if the file is empty.
            handle: ChunkHandle,
            /// The servers that have a whole replica of the chunk.
            members: Vec<ServerId>,
            /// The attributes of the file.
            changes: Changes,
        }
        /// After the masters were restored from a backup: replaces a chunk that no longer exists by a copy of it
        /// that was made after the backup. Needs cluster version 5.
        80 ReplaceLost since 5, Deletes {
            file: EntryId,
            index: ChunkIndex,
            /// The lost chunk that the leader saw at this index: compare-and-set. From cluster version 16 on, 0 adds a chunk
            /// at the end.
            lost: ChunkHandle,
            /// The handle of the copy. The restored state has no chunk with this handle.
            copy: ChunkHandle,
            /// The servers that have a whole replica of the copy, or a shard. The next grant names the shards.
            members: Vec<ServerId>,
            /// Whether the file's later chunks are lost, too. If so, they are removed: the file ends with the
            /// copy.
            is_last: bool,
        }
        /// Like [`Command::Move`], with a condition on the moved entry. Needs cluster version 6.
        81 MoveIf since 6, Keeps {
            source: Address,
            source_condition: Condition,
            target: Address,
            replace: bool,
            /// A condition on the replaced entry.
            condition: Condition,
            length: Option<u64>,
            changes: Changes,
        }
        /// Changes who may use the cluster. Needs cluster version 7.
        82 ChangeAccess since 7, Keeps {
            change: AccessChange,
        }
        /// Like [`Command::OpenSession`], for a user whose rights follow from owners and modes. Needs cluster version
        /// 7.
        85 OpenUserSession since 7, Keeps {
            nonce: [u8; 16],
            actor: Actor,
        }
        /// Makes files whose content is already on chunkservers. A file that can't be made, for example because its
        /// name is taken, is left out. Needs cluster version 8.
        86 PublishAll since 8, Grows {
            files: Vec<Framed<SmallFile>>,
        }
        /// Changes nothing. Each master keeps its state at this log index for some seconds, so that the leader can
        /// compare them (docs/develop/decisions/0050). This and the following commands, up to tag 92, need cluster
        /// version 10.
        87 Compare since 10, Keeps {
            /// Whether each master also checks its cache of rows.
            with_cache: bool,
        }
        /// Stores how far the masters have compared their rows.
        88 NoteRound since 10, Keeps {
            round: Round,
            /// Whether a round has just ended in which no row broke an invariant.
            was_flawless: bool,
        }
        /// Raises the alarm, or adds faults to it. Without faults, an operator stops the deletions.
        89 StopDeletions since 10, Keeps {
            faults: Vec<Fault>,
        }
        /// An operator ends the alarm.
        90 ResumeDeletions since 10, Keeps {}
        /// Stores the command's date as that of the last backup.
        91 NoteBackup since 10, Keeps {}
        92 SetBackupPeriod since 10, Keeps {
            /// 0 if no backup is expected.
            period_ms: u64,
        }
        /// Adds a lock to those of a session, with its user's rights. This and the next two commands need cluster
        /// version 11.
        93 Lock since 11, Keeps {
            client: ClientId,
            target: LockTarget,
            range: LockRange,
            /// Whether the session gets the whole file if no other one has locks there.
            widens: bool,
            about: HolderInfo,
        }
        /// Gives back a session's locks on these targets, except for the listed ranges.
        94 Unlock since 11, Keeps {
            client: ClientId,
            kept: Vec<(LockTarget, Vec<LockRange>)>,
            changes_mark: bool,
        }
        /// Removes locks of a session that has ended. No chunkserver may take its writes any more.
        95 FreeLocks since 11, Keeps {
            client: ClientId,
        }
        /// In the root group: lists a volume, or gives it other masters. This and the next four commands need cluster
        /// version 12.
        96 AddVolume since 12, Keeps {
            volume: VolumeRow,
        }
        /// In the root group: sets the state and the masters of a volume. One that leaves the tree loses its stub.
        97 ChangeVolume since 12, Keeps {
            /// The row that the leader has seen: compare-and-set.
            before: VolumeRow,
            state: VolumeState,
            masters: Vec<(MasterId, String)>,
        }
        /// Turns a group that has just been created into a volume.
        98 BecomeVolume since 12, Keeps {
            new: NewVolume,
        }
        /// In a volume: one call of an update from the root group.
        99 FollowRoot since 12, Keeps {
            position: RootPosition,
            news: RootNews,
        }
        /// An empty volume refuses all names from now on.
        100 RetireVolume since 12, Keeps {}
        /// Sets whether a directory keeps versions, and its lock. This and the next four commands need cluster version
        /// 13.
        101 SetVersions since 13, Keeps {
            at: Address,
            versioning: Option<Versioning>,
            lock: Option<ObjectLock>,
        }
        /// Adds a delete marker, whether or not a file has the name.
        102 MarkDeleted since 13, Grows {
            at: Address,
        }
        /// Removes one version of a path. If it was the latest, the next one takes its place.
        103 RemoveVersion since 13, Keeps {
            at: Address,
            version: VersionId,
            options: VersionRemoval,
        }
        /// Makes an old version the current file.
        104 RestoreVersion since 13, Keeps {
            at: Address,
            /// `None`: the file that was deleted last.
            version: Option<VersionId>,
        }
        105 Retain since 13, Keeps {
            at: Address,
            /// `None`: the current file.
            version: Option<VersionId>,
            change: ProtectionChange,
        }
        /// Begins to keep the events below a directory, or notes that they are still wanted. This and the next three
        /// commands need cluster version 13.
        110 OpenQueue since 13, Grows {
            directory: EntryId,
            /// Empty for watchers.
            webhook: String,
            /// The token of the user who asks; 0 for others.
            opened_by: u64,
            /// The limit for all events of this group.
            bytes_max: u64,
        }
        111 CloseQueue since 13, Keeps {
            directory: EntryId,
            webhook: String,
        }
        /// A gateway takes or keeps the duty to send a queue, and drops the events that it has sent.
        112 NoteDelivery since 13, Keeps {
            directory: EntryId,
            webhook: String,
            sender: u64,
            sent: EventPosition,
            /// Why the last attempt has failed: empty if it has not, `None` if there was none.
            error: Option<String>,
            /// The number of lost events for which the sender has sent the changed objects.
            made_up_for: u64,
        }
        /// Removes queues and events that nobody will read, in bounded steps.
        113 TrimEvents since 13, Keeps {}
        /// Like [`Command::Undelete`], but makes missing directories as they were. This and the following commands need
        /// cluster version 16.
        114 PutBack since 16, Keeps {
            entry: EntryId,
            target: FilePath,
            /// Restores a removed version as an old version of `target`, not as its current file.
            as_old_version: bool,
        }
        /// Notes that a session begins to remove a directory file by file.
        115 BeginRemoval since 16, Keeps {
            directory: EntryId,
            client: ClientId,
        }
        /// Voids the locks of the lost period. Only `gfs restore` and `gfs master recover` apply this, before the new group has
        /// a log, so it works at any cluster version.
        116 BeginIncarnation since 16, Keeps {
            /// The masters of the former group, with their addresses.
            former: Vec<(MasterId, String)>,
        }
        /// The files have the chunks that they got in the lost period.
        117 EndRestore since 16, Keeps {}
        /// Drops rows that were saved for a large snapshot which has ended.
        120 DropSavedRows since 17, Keeps {
            limit: u32,
        }
        /// Changes the attributes of several entries. A change that is refused is left out, and so is a second change of
        /// the same entry. Needs cluster version 18.
        130 ChangeAll since 18, Keeps {
            parts: Vec<Framed<AttributeChange>>,
        }
        /// First commit of a grant that names shards, or turns a coded chunk back. This and the following commands need
        /// cluster version 20.
        131 PrepareForm since 20, Keeps {
            handle: ChunkHandle,
            expected_version: ChunkVersion,
            form: Form,
        }
        /// Like [`Command::PrepareForm`], for the pieces that restored masters have found (decision 0102).
        132 RestoreForm since 20, Keeps {
            handle: ChunkHandle,
            expected_version: ChunkVersion,
            form: Form,
            /// The source version of the shards, or the version that the replicas have adopted.
            content: ChunkVersion,
            /// The server whose shard an operator has accepted, although its content is not the newest.
            accepted: Option<ServerId>,
        }
        /// Like [`Command::ConfirmUnasked`] for a grant without a writer, and also the chunk's final report.
        133 ConfirmRevocation since 21, Keeps {
            handle: ChunkHandle,
            version: ChunkVersion,
            sources: Vec<Point>,
            /// The length of the content that the members have adopted.
            length: u32,
        }
        /// Like [`Command::Truncate`], but refused if the file would lose a chunk that the leader has not frozen.
        134 TruncateFrozen since 21, Keeps {
            file: EntryId,
            length: u64,
            cut: Option<TruncatedCopy>,
            /// The last chunks of the file, each with the version of its pending revocation: compare-and-set.
            frozen: Vec<(ChunkHandle, ChunkVersion)>,
        }
        /// Appends to a file whose last chunk with data is sealed (protocol.md, Appends without padding).
        135 AppendAcross since 21, Keeps {
            file: EntryId,
            /// The length of the file with the new bytes.
            length: u64,
            /// Copies with the new bytes, for the first one or two chunks in `frozen`. The others are empty, and are removed.
            copies: Vec<TruncatedCopy>,
            /// As in [`Command::TruncateFrozen`].
            frozen: Vec<(ChunkHandle, ChunkVersion)>,
        }
        /// Stores a share link, if its user may read the file and nobody can be writing it. A repeat changes nothing.
        136 AddShareLink since 22, Grows {
            link: ShareLink,
            /// The id of the user's token: compare-and-set.
            token: u64,
        }
        137 EndShareLink since 22, Keeps {
            secret: Fingerprint,
        }
        /// Makes a snapshot of one file, which may be an old version.
        138 CopyFile since 23, Grows {
            file: EntryId,
            target: Address,
        }
        /// Prepares or confirms grants without a writer. A step that is refused is left out.
        139 GrantSteps since 24, Keeps {
            steps: Vec<Framed<GrantStep>>,
        }
    }
}
