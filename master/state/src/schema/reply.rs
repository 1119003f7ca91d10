//! Answers of the state: the result of a command, or the reason for its refusal. Every master computes the
//! same answer, and stores it for repeated requests.

mod text;

use std::fmt;

use gfs_proto::Error;
use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, ClientId, ClusterId, EntryId, LogIndex, MasterId, RequestId,
    ServerId,
};
use gfs_proto::locks::LockRange;
use gfs_proto::path::{FilePath, PathError};
use gfs_proto::time::UnixMs;
use gfs_proto::versions::{VersionId, VersionRule};

use crate::schema::access::AccessRefusal;
use crate::schema::address::Address;
use crate::schema::codec::{self, DecodeError, Framed, record, tagged};
use crate::schema::format::Entry;
use crate::schema::volumes::VolumeRefusal;

record! {
    /// The answer to a proposal, as raft carries it to the proposer.
    pub struct Reply {
        /// Log index at which the answer was decided. For a repeated request, this is the index of its first
        /// execution. Clients see this index as `rev`.
        decided_at: LogIndex,
        result: Result<Applied, Rejected>,
    }
}

impl Rejected {
    /// Whether the refusal is temporary. The same request may succeed later, so the refusal is not stored as
    /// its answer.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::StillWritable { .. }
                | Self::Frozen { .. }
                | Self::TooEarly {}
                | Self::Draining { .. }
                | Self::Claimed { .. }
                | Self::Unfinished { .. }
                | Self::DateUnknown {}
                | Self::TooLarge { what: Limit::Snapshot {} | Limit::Truncation {}, .. }
        )
    }
}

impl Reply {
    /// The bytes that masters send to each other.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(bytes)
    }
}

tagged! {
    /// What a command did. Tags are persisted in stored replies.
    pub enum Applied {
        1 Done {}
        2 SessionOpened {
            client: ClientId,
            /// End of the session by the state's clock, unless the session is used again.
            expires_at: UnixMs,
        }
        3 SessionRenewed {
            /// End of the session by the state's clock, unless the session is used again.
            expires_at: UnixMs,
        }
        4 SessionsExpired {
            count: u32,
            /// Whether there are more expired sessions.
            more: bool,
        }
        /// A file or directory was made or restored, or existed already.
        5 Entry {
            /// The entry as it was right after the command.
            entry: Entry,
        }
        /// The entry is in the trash.
        6 Deleted {
            entry: EntryId,
            /// Until when the entry can be restored, by the state's clock.
            collect_at: UnixMs,
        }
        /// The file has a chunk at the wanted index.
        7 ChunkAdded {
            index: ChunkIndex,
            handle: ChunkHandle,
            /// Whether this command made the chunk.
            added: bool,
        }
        /// The grant is pending under this version.
        8 Prepared {
            version: ChunkVersion,
        }
        9 Confirmed {
            version: ChunkVersion,
        }
        10 Extended {
            /// Chunk and version of each extended lease.
            leases: Vec<(ChunkHandle, ChunkVersion)>,
        }
        11 ServerRegistered {
            server: ServerId,
        }
        12 MasterRegistered {
            master: MasterId,
        }
        13 Collected {
            steps: u32,
            /// Whether there is more expired trash.
            more: bool,
        }
        /// A chunk handle was reserved, but no chunk was made yet.
        14 Reserved {
            handle: ChunkHandle,
        }
        /// One step of building a large snapshot is done.
        15 Built {
            /// Names and chunks copied in this step.
            rows: u32,
            /// Whether there is more to copy. If not, the client's request is answered.
            more: bool,
            /// The chunk whose lease must be revoked before the next step.
            still_writable: Option<ChunkHandle>,
        }
        /// The entry has its new name.
        16 Moved {
            /// The entry that had this name before, if any. It is in the trash, unless it has another hard link.
            replaced: Option<EntryId>,
            /// The moved entry, as it was right after the command.
            entry: Entry,
        }
        /// The name is gone.
        17 Removed {
            /// The id of the entry that had the name.
            entry: EntryId,
            /// Until when the entry can be restored, by the state's clock; `None` if the file has other names.
            collect_at: Option<UnixMs>,
        }
        /// The file is shorter.
        18 Truncated {
            /// The hidden file that now holds the cut-off chunks, if any. Readers with a cached location can
            /// still read such a chunk until the leader raises the chunk's version.
            tail: Option<EntryId>,
            /// The file, as it was right after the command.
            entry: Entry,
        }
        /// A bounded step of background work is done.
        19 Stepped {
            /// Whether there is more to do.
            more: bool,
        }
        /// The session holds the delegation of the directory.
        20 Claimed {
            /// The first of the entry ids that are reserved for the session's new files.
            first: EntryId,
            /// Whether the directory has no entries.
            is_empty: bool,
        }
        /// The answer to `PublishAll` and to `ChangeAll`.
        21 Published {
            /// Each file as it was right after the command; `None` if it was left out.
            files: Vec<Option<Framed<Entry>>>,
        }
        22 Locked {
            /// All locks of the session on the target.
            ranges: Vec<LockRange>,
            token: u64,
            mark: u64,
            /// When another session last gave up a lock.
            others_released: u64,
        }
        /// Another session has a lock that is in the way.
        23 LockInUse {}
        24 Unlocked {
            /// 0 if the session has no locks left.
            mark: u64,
        }
        /// The path has a new delete marker.
        25 Marked {
            /// The file that has lost the name.
            file: Option<EntryId>,
            marker: VersionId,
        }
        26 VersionRemoved {
            /// `None` for a marker.
            file: Option<EntryId>,
        }
        27 GrantSteps {
            /// The positions of the steps that were left out.
            refused: Vec<u32>,
        }
    }
}

tagged! {
    /// Why a command was refused. A refused command leaves the state unchanged. Tags are persisted in stored replies.
    pub enum Rejected {
        1 NotFound {
            path: FilePath,
        }
        /// No entry has this id, or it is deleted.
        2 NoSuchEntry {
            entry: EntryId,
        }
        3 AlreadyExists {
            path: FilePath,
        }
        /// The path leads to a file, but a directory is needed.
        4 NotADirectory {
            path: FilePath,
        }
        /// The path leads to a directory, but a file is needed.
        5 IsADirectory {
            path: FilePath,
        }
        6 NotEmpty {
            path: FilePath,
        }
        /// The root directory can't be deleted, moved or replaced.
        7 Root {}
        /// A directory can't move into itself (traps T45).
        8 IntoItself {
            source: FilePath,
            /// The new path, which lies inside the directory.
            target: FilePath,
        }
        9 NotAFile {
            entry: EntryId,
        }
        /// The entry is not in the trash, or can't be restored any more.
        10 NotInTrash {
            entry: EntryId,
        }
        /// A number or size is above its limit.
        11 TooLarge {
            what: Limit,
            /// The number or size in the command.
            size: u64,
            /// The largest allowed value.
            limit: u64,
        }
        /// The file has fewer chunks than the caller says.
        12 BadChunkCount {
            /// The number that the caller gave.
            expected: u32,
            /// The number of chunks of the file.
            found: u32,
        }
        13 NoSuchChunk {
            handle: ChunkHandle,
        }
        /// The chunk has another version, because another command came first.
        14 VersionMismatch {
            handle: ChunkHandle,
            /// The version in the command.
            asked: ChunkVersion,
            /// The version in the state.
            here: ChunkVersion,
        }
        /// A grant breaks a rule of the protocol, which is a bug of the leader.
        15 BadGrant {
            rule: GrantRule,
        }
        /// The session has ended, or never existed.
        16 SessionExpired {
            client: ClientId,
        }
        /// The client repeats a request whose answer it has acknowledged, so the stored answer is gone.
        17 AlreadyAcknowledged {
            request: RequestId,
        }
        /// The client has too many unacknowledged requests.
        18 WindowFull {
            request: RequestId,
            /// The sequence number of the first unacknowledged request.
            first_unacked: u64,
        }
        /// The request id was used for a command of another kind.
        19 RequestReused {
            request: RequestId,
        }
        /// There is no cluster yet.
        20 NotBootstrapped {}
        /// The state belongs to a cluster already.
        21 AlreadyBootstrapped {
            cluster: ClusterId,
        }
        /// A master can't get this id: it is taken, or 0.
        22 BadMasterId {
            master: MasterId,
        }
        /// A counter would overflow.
        23 Exhausted {}
        /// This master can't read its state, so it must stop. This is a local error, and never the answer to
        /// a command in the log.
        24 Damaged {}
        /// Several files share this chunk, so it can't be written: the file must get its own copy first.
        25 Shared {
            handle: ChunkHandle,
        }
        /// The chunk may still be written, or is a copy-on-write copy whose original has no new version yet.
        /// Temporary: the leader ends the lease or raises the version, and runs the command again.
        26 StillWritable {
            handle: ChunkHandle,
        }
        /// A snapshot of this tree is being built, so its names can't change. Temporary: a retry may succeed.
        27 Frozen {
            /// The source of the snapshot.
            entry: EntryId,
        }
        /// The snapshot was cancelled: the lease of this chunk can't be revoked, or the masters' disks are nearly full.
        28 SnapshotCancelled {
            /// The chunk whose lease blocked the snapshot; 0 if lack of space cancelled it.
            handle: ChunkHandle,
        }
        /// Not all masters know this command yet.
        29 TooEarly {}
        /// The entry is not the one that the caller means, or it has changed since the caller read it.
        30 Changed {
            /// The entry that was found.
            entry: EntryId,
        }
        /// A path leads through too many symbolic links.
        31 TooManyLinks {
            path: FilePath,
        }
        32 OverQuota {
            directory: String,
            /// The quantity that has a limit.
            what: Quota,
            limit: u64,
        }
        /// A quota was set for an entry that is not a directory.
        33 NoQuota {
            entry: EntryId,
        }
        34 NoSuchAttribute {
            name: String,
        }
        35 AttributeExists {
            name: String,
        }
        /// The name of an extended attribute is empty, or the target of a symbolic link is empty.
        36 Empty {}
        /// The length does not fit the file. A truncation can't make a file longer, and a new file can't be
        /// longer than its chunks.
        37 BadLength {
            /// The length in the command.
            asked: u64,
            /// The greatest length allowed.
            limit: u64,
        }
        /// A new replica would be on a draining chunkserver. Temporary: the leader can retry with another.
        38 Draining {
            server: ServerId,
        }
        /// Another session holds the delegation of the directory. Temporary: the leader asks it to release the
        /// delegation.
        39 Claimed {
            directory: EntryId,
            client: ClientId,
        }
        40 Access {
            why: AccessRefusal,
        }
        /// Owners and modes don't let the session's user do this.
        42 Denied {
            /// The path, name or id of the entry.
            what: String,
            why: Denial,
        }
        /// The command would delete something for good while the alarm is raised. From cluster version 10 on.
        43 DeletionsStopped {}
        /// The address leads to another group. This and the next two are from cluster version 12 on.
        44 Elsewhere {
            asked: Address,
            /// Where it leads, with the links resolved so far; `None` if its id belongs to another group.
            path: Option<FilePath>,
        }
        /// The directory is a volume, or lies above one.
        45 HoldsVolume {
            path: FilePath,
            volume: FilePath,
        }
        46 Volume {
            why: VolumeRefusal,
        }
        /// This and the next two are from cluster version 13 on.
        47 Versions {
            what: String,
            rule: VersionRule,
            /// The date of the rules that have one.
            until: UnixMs,
        }
        /// A file that would become immutable may still be written. Temporary: the leader ends its leases.
        48 Unfinished {
            file: EntryId,
            handle: ChunkHandle,
        }
        /// A default retention can't begin while the masters have no common time. Temporary.
        49 DateUnknown {}
    }
}

tagged! {
    /// Quantities that have a limit. `Display` describes each.
    pub enum Limit {
        1 Chunks {}
        2 Replication {}
        3 Address {}
        4 Rack {}
        5 Sessions {}
        6 Leases {}
        7 Servers {}
        8 Snapshot {}
        9 Names {}
        10 Target {}
        11 ExtendedName {}
        12 ExtendedBytes {}
        13 ExtendedCount {}
        14 Truncation {}
        15 Writes {}
        16 Holders {}
        17 Drafts {}
        18 Ids {}
        19 LockRanges {}
        20 SessionLocks {}
        21 LockHolders {}
        30 WatchedDirectories {}
        31 Webhooks {}
        32 WebhookQueues {}
    }
}

impl Limit {
    pub fn check(self, size: usize, limit: usize) -> Result<(), Rejected> {
        self.check_u64(size as u64, limit as u64)
    }

    pub(crate) fn check_u64(self, size: u64, limit: u64) -> Result<(), Rejected> {
        if size <= limit { Ok(()) } else { Err(Rejected::TooLarge { what: self, size, limit }) }
    }
}

tagged! {
    /// The quantities that a quota limits.
    pub enum Quota {
        /// Number of files and directories.
        1 Entries {}
        /// Total length of files, in bytes.
        2 Bytes {}
        /// The same two, if only the deleted entries make them pass the limit. From cluster version 9 on.
        3 EntriesWithTrash {}
        4 BytesWithTrash {}
        /// The same two, if only the old versions make them pass the limit. From cluster version 16 on.
        5 EntriesWithVersions {}
        6 BytesWithVersions {}
    }
}

tagged! {
    /// The rules by which a user is refused (docs/reference/permission-rules.md). `Display` describes each.
    #[derive(Copy)]
    pub enum Denial {
        1 Search {}
        2 List {}
        3 ChangeNames {}
        4 Read {}
        5 Write {}
        6 Sticky {}
        7 Owner {}
        8 GiveAway {}
        9 Tree {}
        10 HardLink {}
        11 SetId {}
        12 ForeignLink {}
        13 Reserved {}
        14 TrashTime {}
        15 AboveVolume {}
        20 Versions {}
        21 Outside {}
    }
}

impl Denial {
    pub fn refuse(self, what: impl fmt::Display) -> Rejected {
        Rejected::Denied { what: what.to_string(), why: self }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Search {} => "this needs execute (x) permission on each directory above it",
            Self::List {} => "listing a directory needs read and execute (r, x) permission",
            Self::ChangeNames {} => "this needs write and execute (w, x) permission on its directory",
            Self::Read {} => "this needs read permission",
            Self::Write {} => "this needs write permission",
            Self::Sticky {} => "its directory is sticky, so only its owner or the directory's owner may do this",
            Self::Owner {} => "only its owner may do this",
            Self::GiveAway {} => "only an administrator may give it to another user, or to a group that you are not in",
            Self::Tree {} => "only its owner may remove or copy a whole tree",
            Self::HardLink {} => "a hard link to another user's file needs read and write permission",
            Self::SetId {} => {
                "only the owner may write a file with a set-uid or set-gid bit: remove the bit first"
            }
            Self::ForeignLink {} => "it leads through another user's symbolic link in a sticky directory",
            Self::Reserved {} => "only an administrator may do this",
            Self::TrashTime {} => "under a quota, only an administrator may lengthen the time in the trash",
            Self::Versions {} => "only the owner of the directory that has the versions may do this",
            Self::Outside {} => "this token is confined to one directory, which `gfs whoami` shows",
            Self::AboveVolume {} => {
                "a directory above a volume must give execute (x) permission to everybody: protect the volume's own directory"
            }
        })
    }
}

tagged! {
    /// The rules of a grant (protocol.md, Grant 1).
    pub enum GrantRule {
        /// The members are distinct registered servers: at least one, and not more than a chunk may have.
        1 Members {}
        /// The base is not empty, and consists of distinct members.
        2 Base {}
        /// All members of the base are confirmed members.
        3 BaseConfirmed {}
        /// The primary belongs to the base.
        4 Primary {}
        /// The members of a grant start empty (`fresh`) if and only if the chunk was never confirmed.
        5 Fresh {}
        /// A copy-on-write copy needs a reserved, unused handle, and an original that is shared or truncated.
        6 Copy {}
        /// The command suits the form of the chunk. This and the following rules begin with cluster version 20.
        7 Form {}
        /// At least k different shards of the code are named. A chunk is coded with all shards, on different servers.
        8 Shards {}
        /// The pieces have the latest content of the chunk.
        9 Source {}
    }
}

impl From<Rejected> for Error {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::NotFound { path } => Self::NotFound { what: path.to_string() },
            Rejected::NoSuchEntry { entry } => Self::NotFound { what: entry.to_string() },
            Rejected::NotInTrash { entry } => Self::NotFound { what: format!("{entry} in the trash") },
            Rejected::AlreadyExists { path } => Self::AlreadyExists { path: path.to_string() },
            Rejected::NotADirectory { path } => Self::NotADirectory { path: path.to_string() },
            Rejected::IsADirectory { path } => Self::IsADirectory { path: path.to_string() },
            Rejected::NotAFile { entry } => Self::IsADirectory { path: entry.to_string() },
            Rejected::NotEmpty { path } => Self::NotEmpty { path: path.to_string() },
            Rejected::Root {} => Self::bad_path("/", PathError::Root),
            Rejected::IntoItself { source, target } => Self::BadRename {
                source_path: source.to_string(),
                target_path: target.to_string(),
                reason: "the target lies inside the source".to_owned(),
            },
            // Sessions expire, so retrying helps against this limit, but not against any other.
            Rejected::TooLarge { what: Limit::Sessions {}, .. } => {
                Self::Busy { what: "the table of client sessions is full, so the master".to_owned() }
            }
            Rejected::TooLarge { what, size, limit } => {
                Self::TooLarge { what: what.to_string(), size, limit }
            }
            Rejected::NoSuchChunk { handle } => Self::NoSuchChunk { handle },
            Rejected::Shared { handle }
            | Rejected::StillWritable { handle }
            | Rejected::Unfinished { handle, .. } => Self::GrantPending { handle },
            Rejected::VersionMismatch { handle, asked, here } => {
                Self::VersionMismatch { handle, asked, here }
            }
            Rejected::SessionExpired { client } => Self::SessionExpired { client },
            Rejected::WindowFull { .. } => Self::Busy { what: "this session's queue of requests".to_owned() },
            Rejected::NotBootstrapped {} => Self::unavailable(rejected),
            // With `Busy`, unlike `Unavailable`, the client asks this master again.
            Rejected::Frozen { entry } => {
                Self::Busy { what: format!("a snapshot of {entry} is being made, so it") }
            }
            Rejected::Draining { server } => {
                Self::Busy { what: format!("{server}, which is being drained,") }
            }
            Rejected::Claimed { directory, .. } => {
                Self::Busy { what: format!("another client is adding files to {directory}, so it") }
            }
            Rejected::SnapshotCancelled { handle } if handle.raw() == 0 => Self::unavailable(rejected),
            Rejected::DateUnknown {} => Self::unavailable(rejected),
            Rejected::SnapshotCancelled { handle } => Self::NoReplica { handle },
            Rejected::TooEarly {} => Self::NotUpgraded { what: rejected.to_string() },
            Rejected::DeletionsStopped {} => Self::DeletionsStopped {},
            Rejected::Access { why } => Self::from(&why),
            Rejected::Versions { what, rule, until } => Self::Versions { what, rule, until },
            Rejected::Volume { why } => Self::from(&why),
            Rejected::Elsewhere { asked, path } => Self::Elsewhere {
                asked_base: asked.base,
                asked_path: asked.path.to_string(),
                path: path.as_ref().map(FilePath::to_string).unwrap_or_default(),
            },
            Rejected::HoldsVolume { path, volume } => {
                Self::HoldsVolume { path: path.to_string(), volume: volume.to_string() }
            }
            Rejected::Changed { entry } => Self::Changed { what: entry.to_string() },
            Rejected::Denied { what, why } => Self::Denied { what: format!("{what}: {why}") },
            Rejected::OverQuota { directory, what, limit } => {
                let what = match what {
                    Quota::Entries {} => "files and directories",
                    Quota::Bytes {} => "bytes",
                    Quota::EntriesWithTrash {} => "files and directories, including those in the trash",
                    Quota::BytesWithTrash {} => "bytes, including those in the trash",
                    Quota::EntriesWithVersions {} => "files and directories, including old versions",
                    Quota::BytesWithVersions {} => "bytes, including those of old versions",
                };
                Self::OverQuota { directory, what: what.to_owned(), limit }
            }
            Rejected::NoSuchAttribute { name } => {
                Self::NotFound { what: format!("extended attribute {name:?}") }
            }
            Rejected::AttributeExists { name } => {
                Self::AlreadyExists { path: format!("extended attribute {name:?}") }
            }
            Rejected::TooManyLinks { .. }
            | Rejected::NoQuota { .. }
            | Rejected::Empty {}
            | Rejected::BadLength { .. } => Self::bad_argument(rejected),
            Rejected::BadChunkCount { .. }
            | Rejected::AlreadyAcknowledged { .. }
            | Rejected::RequestReused { .. }
            | Rejected::AlreadyBootstrapped { .. }
            | Rejected::BadMasterId { .. } => Self::bad_argument(rejected),
            Rejected::BadGrant { .. } | Rejected::Exhausted {} | Rejected::Damaged {} => {
                Self::internal(rejected)
            }
        }
    }
}
