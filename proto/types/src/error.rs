//! The error type of all calls between processes, and what the caller should do about each error.
//!
//! On the wire the whole value travels as JSON in the details of a gRPC status, or in the metadata of an error frame.

mod wire;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use crate::id::{
    ChunkHandle, ChunkVersion, ClientId, ClusterId, DataId, EntryId, LogIndex, MasterId, ServerId, Term,
    master_names, show_server_number,
};
use crate::path::PathError;
use crate::time::{UnixMs, to_millis};
use crate::versions::VersionRule;

/// Result with this crate's [`enum@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Longest text of a caller or peer that is copied into an error, in bytes.
const TEXT_BYTES_MAX: usize = 1024;
/// Longest message of a gRPC status, in bytes. The message is for people, and for peers that can't decode the details.
const STATUS_TEXT_BYTES_MAX: usize = 256;

/// Everything that can go wrong between a caller and a server, grouped by what the caller does next: see
/// [`Error::retry`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Error {
    // ---- the caller's mistake: repeating the same call fails again ----
    /// A path or name breaks a rule.
    #[error("bad path {path:?}: {reason}")]
    BadPath {
        /// The path as given, shortened.
        path: String,
        /// The rule that the path breaks.
        reason: PathError,
    },
    /// An argument is invalid.
    #[error("bad argument: {what}")]
    BadArgument { what: String },
    /// Something is larger than its limit.
    #[error("{what} is too large: {size}, the limit is {limit}")]
    TooLarge { what: String, size: u64, limit: u64 },
    /// Nothing has this name or id.
    #[error("{what}: not found")]
    NotFound {
        /// The path or id.
        what: String,
    },
    /// The name is taken.
    #[error("{path}: exists already")]
    AlreadyExists { path: String },
    /// The path leads to a file, but a directory is needed.
    #[error("{path}: not a directory")]
    NotADirectory { path: String },
    /// The path leads to a directory, but a file is needed.
    #[error("{path}: is a directory")]
    IsADirectory { path: String },
    /// The directory has entries.
    #[error("{path}: directory not empty (use -r to remove a tree)")]
    NotEmpty { path: String },
    /// The entry can't be moved to the new path, for example a directory into itself.
    #[error("can't move {source_path} to {target_path}: {reason}")]
    BadRename {
        source_path: String,
        /// The path to which it should be moved.
        target_path: String,
        reason: String,
    },
    /// The entry is not the one that the request names, or it has changed since the caller looked.
    #[error("{what} has changed, or is not the expected entry: look it up again")]
    Changed {
        /// The id of the entry that exists now.
        what: String,
    },
    /// The limit on the entries or bytes below a directory is reached.
    #[error("the quota of {directory} is reached: at most {limit} {what}")]
    OverQuota {
        directory: String,
        /// What the limit counts: bytes, or files and directories.
        what: String,
        limit: u64,
    },
    /// The cluster is secured, and the caller has no credentials, or they are not valid any more.
    #[error("{what}")]
    NotLoggedIn {
        /// The reason, and what to do.
        what: String,
    },
    /// The caller is known, but may not do this.
    #[error("permission denied: {what}")]
    Denied { what: String },
    /// The session has expired. Requests without a reply may have been carried out.
    #[error("session {client} has expired: open a new one")]
    SessionExpired { client: ClientId },
    /// Another client has the lock. Only clients make this error.
    #[error("{what} is locked by {holder}: wait longer, or see `gfs locks`")]
    Locked { what: String, holder: String },
    /// The session has ended while it had locks. Requests without a reply may have been carried out before that.
    #[error("the lock of session {client} was released or lost: take it again")]
    LockLost { client: ClientId },
    /// The caller speaks another version of the protocol.
    #[error("unsupported {what} version {found} (this server supports up to {known}): upgrade this server")]
    UnsupportedVersion {
        /// The format whose version is not known.
        what: String,
        /// The version that the caller uses.
        found: u32,
        /// The newest version that this server knows.
        known: u32,
    },
    /// The cluster can't do this yet: a server runs an older release, or an operator pins the cluster version.
    #[error("{what}")]
    NotUpgraded {
        /// The reason, and what to do.
        what: String,
    },
    /// Nothing is deleted for good, because the masters' states differ or an operator has said so.
    #[error(
        "deletions are stopped in this cluster: `gfs cluster status` says why, and how an administrator resumes them"
    )]
    DeletionsStopped {},
    /// Source and target belong to different groups of masters. Only clients make this error.
    #[error("{source_path} and {target_path} are in different volumes: copy the content instead")]
    CrossesVolumes { source_path: String, target_path: String },
    /// The directory is a volume or lies above one, so it can't be moved, removed or copied.
    #[error(
        "{path} can't be moved, removed or copied as a whole while {volume} is a volume: see `gfs volume --help`"
    )]
    HoldsVolume { path: String, volume: String },
    /// A rule of versions or object locks refuses the call.
    #[error("{what}: {}", rule.explain(*until))]
    Versions {
        /// The path or id.
        what: String,
        rule: VersionRule,
        /// The end of the retention, or the latest end that is allowed; else 0.
        until: UnixMs,
    },
    /// Another group of masters has the entry. Nothing was done: the SDK asks that group.
    #[error(
        "{} is served by other masters, and this client does not support clusters with volumes: use a program of release 0.6 or later (in Rust, the type `Gfs`)",
        if path.is_empty() { asked_base.to_string() } else { path.clone() }
    )]
    Elsewhere {
        /// The address in the request that leads there: the entry at which it starts, and its path.
        asked_base: EntryId,
        asked_path: String,
        /// The same as a path from the root, with the links resolved so far. Empty if the id belongs to another group.
        path: String,
    },
    /// The call concerns volumes that its sender does not know. Nothing was done: the SDK fetches their list.
    #[error(
        "this request also affects the cluster's volumes, which this client does not support: use a program of release 0.6 or later"
    )]
    HasVolumes {},
    /// This master serves only a volume, and the call is for the root group.
    #[error("this master serves only the volume {volume}: use the cluster's main masters (the root group) instead: {}", root_masters.join(","))]
    IsVolume { volume: String, root_masters: Vec<String> },
    /// The message is meant for another cluster.
    #[error("wrong cluster: this is {ours}, the message is for {theirs}")]
    WrongCluster {
        /// The id of this cluster.
        ours: String,
        /// The id in the message.
        theirs: String,
    },
    /// The message is meant for another server: an address was reused.
    #[error(
        "wrong server: this is {}, the message is for {}",
        show_server_number(*.ours),
        show_server_number(*.theirs)
    )]
    WrongServer {
        /// The id of this server.
        ours: u64,
        /// The id in the message.
        theirs: u64,
    },

    // ---- ask another server, or look the chunk up again ----
    /// This master does not lead.
    #[error("not the leader{}", leader.as_ref().map(|at| format!("; ask {at}")).unwrap_or_default())]
    NotLeader {
        /// Address of the leader, if known.
        leader: Option<String>,
    },
    /// This master's state is older than the caller allows.
    #[error(
        "this master is too far behind the leader for this request: it has applied the log only up to index {applied}"
    )]
    TooOld {
        /// Log index of the state.
        applied: LogIndex,
    },
    /// The chunk does not exist, or this server has no replica of it.
    #[error("{handle}: no such chunk here")]
    NoSuchChunk { handle: ChunkHandle },
    /// This replica has another version of the chunk: look the chunk up again.
    #[error("{handle}: {asked} was requested, but the replica has version {here}")]
    VersionMismatch {
        handle: ChunkHandle,
        /// The version in the request.
        asked: ChunkVersion,
        /// The version of the replica.
        here: ChunkVersion,
    },
    /// A command to a chunkserver was sent by a leader that has been replaced.
    #[error("refused a request of a former leader: its election term is {term}, but the newest is {seen}")]
    StaleTerm {
        /// The term of the order.
        term: Term,
        /// The newest term that this server has seen.
        seen: Term,
    },
    /// This server is not the chunk's active primary: ask the master for the primary.
    #[error("{handle}: this server is not the chunk's primary replica at version {version}")]
    NotPrimary {
        handle: ChunkHandle,
        /// The version in the request.
        version: ChunkVersion,
    },
    /// The chunkserver does not accept the chunk access token for this chunk, or none was shown. Nothing was done: look the
    /// chunk up again for a new one.
    #[error("{handle}: the chunkserver refused the chunk access token: get a new one from the masters")]
    PassRefused { handle: ChunkHandle },
    /// This replica may not serve reads now: no leader has confirmed it recently, or it is partial or damaged. Try
    /// another replica.
    #[error("{handle}: this replica is {}", if *damaged { "damaged" } else { "not confirmed as up to date, so it can't be read" })]
    NotValidated {
        handle: ChunkHandle,
        /// Whether damage was found in the replica. If false, this field is not sent, because older peers
        /// don't know it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        damaged: bool,
    },
    /// Checksums do not match: another replica may be good.
    #[error("{handle}: checksum mismatch in block {block}")]
    Corrupt {
        handle: ChunkHandle,
        /// Index of the 64 KiB block.
        block: u32,
    },
    /// The disk could not read a block just now, which says nothing about its bytes. Another replica may be readable.
    #[error("{handle}: the disk can't read block {block} now: {cause}")]
    Unreadable {
        handle: ChunkHandle,
        /// Index of the 64 KiB block.
        block: u32,
        /// The error of the operating system.
        cause: String,
    },
    /// The chunk takes no more appends: append to the file's next chunk.
    #[error("{handle}: the chunk is sealed (closed for appends): append to the file's next chunk")]
    Sealed { handle: ChunkHandle },
    /// The pushed data is no longer in the buffer: push it again.
    #[error("data {data} is no longer in the chunkserver's buffer: send it again")]
    DataUnknown { data: DataId },

    // ---- wait, then repeat the call ----
    /// There are not enough chunkservers for the wanted replicas.
    #[error(
        "not enough chunkservers; replicas wanted: {wanted}; chunkservers that are alive and have room: {alive}"
    )]
    NotEnoughServers {
        wanted: u32,
        /// Number of chunkservers that are alive and have room.
        alive: u32,
    },
    /// No current replica of the chunk is reachable.
    #[error("{handle}: no live replica: no running chunkserver has a usable copy of this chunk")]
    NoReplica { handle: ChunkHandle },
    /// Too few shards of an erasure-coded chunk are reachable to decode it.
    #[error("{handle}: only {readable} of its shards can be read, and {needed} are needed")]
    TooFewShards { handle: ChunkHandle, readable: u32, needed: u32 },
    /// A replica of the chunk failed a mutation. The master is making a new grant without it.
    #[error("{server} failed to write its replica of {handle}")]
    MemberFailed { handle: ChunkHandle, server: ServerId },
    /// The primary reaches no other replica of the chunk, so the primary itself may be cut off. The master is
    /// making a new grant.
    #[error("{handle}: the chunk's primary replica can't reach any other replica")]
    CutOff { handle: ChunkHandle },
    /// The master is granting a new lease of the chunk.
    #[error("{handle}: a new lease is being granted for writing to this chunk: try again in a moment")]
    GrantPending { handle: ChunkHandle },
    /// A queue or buffer is full, or a long operation blocks changes to this file or tree.
    #[error("{what} is busy: try again later")]
    Busy { what: String },
    /// A master has no time for the call.
    #[error("the master gets more calls than it can answer: try again in {retry_after_ms} ms")]
    Overloaded { retry_after_ms: u64 },
    /// A truncation of this file goes on. A caller may wait for as long as the number of chunks falls.
    #[error("the file is being truncated, and {chunks_left} chunks are left to remove: try again later")]
    TruncationRuns { chunks_left: u32 },
    /// A snapshot of this tree is being made. Until it is finished, the names in the tree can't change.
    #[error(
        "a snapshot of {tree} is being made ({copied} entries and chunks copied so far): try again later"
    )]
    SnapshotRuns {
        tree: String,
        /// Number of names and chunks copied so far. A caller may wait for as long as this number grows.
        copied: u64,
    },
    /// A server does not answer, is starting or stopping, or the masters have no quorum.
    #[error("unavailable: {what}")]
    Unavailable { what: String },
    /// A volume does not answer, or may not serve because the root group has not reached it.
    #[error("the volume {volume} is unavailable: {why}")]
    VolumeUnavailable { volume: String, why: String },
    /// A disk is full.
    #[error("no space left on {server}")]
    DiskFull { server: ServerId },

    /// The disks of too many masters are nearly full.
    #[error(
        "the disks of masters {:?} are nearly full, so no new files can be created: free some space on those disks, or delete files in the cluster",
        master_names(.masters)
    )]
    MastersFull { masters: Vec<MasterId> },

    // ---- give up ----
    /// The caller's deadline has passed. The operation may have happened.
    #[error("gave up after {waited_ms} ms; the last answer was: {last}")]
    DeadlineExceeded {
        /// How long the caller tried, in milliseconds.
        waited_ms: u64,
        /// Text of the last error.
        last: String,
    },
    /// A bug, or an error that can't be decoded.
    #[error("internal error: {what}")]
    Internal { what: String },

    // ---- errors of newer releases ----
    /// An error that only a newer release knows.
    #[error("{text}")]
    Newer { text: String, retry: Retry },
}

/// What the caller does about an error. The names are sent over the network: don't change them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Retry {
    /// Nothing: the same call fails again.
    Never,
    /// Ask the leader that the error names, or another master, without a pause.
    OtherMaster,
    /// Look the chunk up at the master, then repeat.
    Refresh,
    /// Try another replica; if none is left, look the chunk up again.
    OtherReplica,
    /// Push the data again, then repeat.
    PushAgain,
    /// Ask whether this chunk has applied the append. If not, append to the next chunk.
    NextChunk,
    /// Repeat after a pause.
    Later,
}

impl Error {
    pub fn truncation_runs(chunks_left: u32) -> Self {
        Self::TruncationRuns { chunks_left }
    }

    pub fn overloaded(retry_after: Duration) -> Self {
        Self::Overloaded { retry_after_ms: to_millis(retry_after) }
    }

    /// The refusal to restore a version of `path` to another path.
    pub fn version_at_other_path(path: &str) -> Self {
        Self::bad_argument(format!("{path}: a version can only be restored to its own path"))
    }

    /// The pause that the server has asked for before the next attempt.
    pub fn retry_after(&self) -> Option<Duration> {
        let Self::Overloaded { retry_after_ms } = self else { return None };
        Some(Duration::from_millis(*retry_after_ms))
    }

    /// A count from the snapshot or truncation that holds up a call. The caller may wait for as long as it changes.
    pub fn progress(&self) -> Option<u64> {
        if let Self::SnapshotRuns { copied, .. } = self {
            return Some(*copied);
        }
        let Self::TruncationRuns { chunks_left } = self else { return None };
        Some((*chunks_left).into())
    }

    /// What the caller should do next. All retry decisions start here.
    pub fn retry(&self) -> Retry {
        match self {
            Self::BadPath { .. }
            | Self::BadArgument { .. }
            | Self::TooLarge { .. }
            | Self::NotFound { .. }
            | Self::AlreadyExists { .. }
            | Self::NotADirectory { .. }
            | Self::IsADirectory { .. }
            | Self::NotEmpty { .. }
            | Self::BadRename { .. }
            | Self::Changed { .. }
            | Self::OverQuota { .. }
            | Self::NotLoggedIn { .. }
            | Self::Denied { .. }
            | Self::SessionExpired { .. }
            | Self::Locked { .. }
            | Self::LockLost { .. }
            | Self::UnsupportedVersion { .. }
            | Self::NotUpgraded { .. }
            | Self::DeletionsStopped {}
            | Self::CrossesVolumes { .. }
            | Self::HoldsVolume { .. }
            | Self::Versions { .. }
            | Self::Elsewhere { .. }
            | Self::HasVolumes {}
            | Self::IsVolume { .. }
            | Self::WrongCluster { .. }
            | Self::DeadlineExceeded { .. }
            | Self::Internal { .. } => Retry::Never,
            Self::Newer { retry, .. } => *retry,
            Self::NotLeader { .. } | Self::TooOld { .. } => Retry::OtherMaster,
            Self::WrongServer { .. }
            | Self::NoSuchChunk { .. }
            | Self::VersionMismatch { .. }
            | Self::StaleTerm { .. }
            | Self::NotPrimary { .. }
            | Self::PassRefused { .. }
            | Self::MemberFailed { .. }
            | Self::CutOff { .. } => Retry::Refresh,
            Self::NotValidated { .. } | Self::Corrupt { .. } | Self::Unreadable { .. } => Retry::OtherReplica,
            Self::Sealed { .. } => Retry::NextChunk,
            Self::DataUnknown { .. } => Retry::PushAgain,
            Self::NotEnoughServers { .. }
            | Self::NoReplica { .. }
            | Self::TooFewShards { .. }
            | Self::GrantPending { .. }
            | Self::Busy { .. }
            | Self::Overloaded { .. }
            | Self::TruncationRuns { .. }
            | Self::SnapshotRuns { .. }
            | Self::Unavailable { .. }
            | Self::VolumeUnavailable { .. }
            | Self::DiskFull { .. }
            | Self::MastersFull { .. } => Retry::Later,
        }
    }

    /// Whether the replica is damaged: its bytes don't match their checksums, now or at an earlier check.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::NotValidated { damaged: true, .. })
    }

    /// Whether the cluster has failed the caller. A caller's mistake is no fault, nor is an answer that is part of the
    /// protocol, such as the name of the leader.
    pub fn is_fault(&self) -> bool {
        match self.retry() {
            Retry::Later => !matches!(self, Self::GrantPending { .. } | Self::SnapshotRuns { .. }),
            Retry::Never | Retry::Refresh | Retry::OtherReplica => {
                self.is_damage()
                    || matches!(
                        self,
                        Self::Internal { .. }
                            | Self::Unreadable { .. }
                            | Self::MemberFailed { .. }
                            | Self::CutOff { .. }
                    )
            }
            Retry::OtherMaster | Retry::PushAgain | Retry::NextChunk => false,
        }
    }

    /// The name of the variant, such as `NotFound`. Unlike the text, it names no file.
    pub fn kind_name(&self) -> String {
        format!("{self:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
    }

    pub fn unavailable(what: impl std::fmt::Display) -> Self {
        Self::Unavailable { what: truncate_text(&what.to_string()) }
    }
    pub fn internal(what: impl std::fmt::Display) -> Self {
        Self::Internal { what: truncate_text(&what.to_string()) }
    }
    pub fn bad_argument(what: impl std::fmt::Display) -> Self {
        Self::BadArgument { what: truncate_text(&what.to_string()) }
    }
    pub fn bad_path(path: &str, reason: PathError) -> Self {
        Self::BadPath { path: truncate_text(path), reason }
    }
    /// An [`Error::WrongCluster`]. The peer's cluster name is cut to the length of an id, since a peer can
    /// send any text.
    pub fn wrong_cluster(ours: ClusterId, theirs: &str) -> Self {
        let ours = ours.to_string();
        let theirs = theirs.chars().take(ours.len()).collect();
        Self::WrongCluster { ours, theirs }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "every other mistake of the caller has one code")]
    pub fn grpc_code(&self) -> Code {
        match self.retry() {
            Retry::Later | Retry::OtherMaster => Code::Unavailable,
            Retry::Refresh | Retry::OtherReplica | Retry::PushAgain | Retry::NextChunk => Code::Aborted,
            Retry::Never => match self {
                Self::NotFound { .. } => Code::NotFound,
                Self::AlreadyExists { .. } => Code::AlreadyExists,
                Self::NotLoggedIn { .. } => Code::Unauthenticated,
                Self::Denied { .. } => Code::PermissionDenied,
                Self::DeadlineExceeded { .. } => Code::DeadlineExceeded,
                Self::Internal { .. } => Code::Internal,
                _ => Code::FailedPrecondition,
            },
        }
    }
}

/// At most [`TEXT_BYTES_MAX`] bytes of a text.
fn truncate_text(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Cuts an error's text to [`STATUS_TEXT_BYTES_MAX`] bytes. Removes the middle, because the text starts with
/// the thing that failed and ends with the reason.
fn elide_middle(text: &str) -> String {
    const BETWEEN: &str = " .. ";
    if text.len() <= STATUS_TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let end_bytes = (STATUS_TEXT_BYTES_MAX - BETWEEN.len()) / 2;
    let first = &text[..text.floor_char_boundary(end_bytes)];
    let last = &text[text.ceil_char_boundary(text.len() - end_bytes)..];
    [first, BETWEEN, last].concat()
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let text = elide_middle(&error.to_string());
        Self::with_details(error.grpc_code(), text, error.to_wire().into())
    }
}

/// The text in [`Error::Internal`] when a server does not implement a request.
pub const UNKNOWN_REQUEST: &str =
    "the server does not know this request: it has another role, or an older release";

impl From<Status> for Error {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "our servers always send details with the other codes"
    )]
    fn from(status: Status) -> Self {
        if !status.details().is_empty() {
            return Self::from_wire(status.details());
        }
        // A status without details comes from the transport, not from one of our servers.
        let mut causes = std::iter::successors(std::error::Error::source(&status), |cause| cause.source());
        let of_handshake = causes
            .find_map(|cause| cause.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref::<Self>());
        if let Some(error) = of_handshake {
            return error.clone();
        }
        match status.code() {
            Code::Internal | Code::Unknown | Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded => {
                Self::unavailable(status.message())
            }
            Code::ResourceExhausted => Self::Busy { what: truncate_text(status.message()) },
            Code::OutOfRange => {
                Self::BadArgument { what: format!("message too large: {}", truncate_text(status.message())) }
            }
            Code::Unimplemented => Self::internal(UNKNOWN_REQUEST),
            _ => Self::internal(format!("{}: {}", status.code(), status.message())),
        }
    }
}

/// Pause before the first repeat of a failed call.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_round_trip_over_the_wire() {
        for error in [
            Error::NotLeader { leader: Some("127.0.0.1:7000".into()) },
            Error::bad_path("/..", PathError::Dots),
            Error::VersionMismatch {
                handle: ChunkHandle::from_raw(1),
                asked: ChunkVersion::from_raw(2),
                here: ChunkVersion::from_raw(3),
            },
            Error::DataUnknown { data: DataId::from_bytes([7; 16]) },
        ] {
            assert_eq!(Error::from(Status::from(error.clone())), error);
        }
    }

    #[test]
    fn status_message_is_short_and_details_are_complete() {
        let error = Error::bad_path(&"\u{436}".repeat(2000), PathError::NameTooLong);
        let status = Status::from(error.clone());
        assert!(status.message().len() <= STATUS_TEXT_BYTES_MAX, "{}", status.message());
        assert!(status.message().ends_with(&PathError::NameTooLong.to_string()), "{}", status.message());
        assert_eq!(Error::from(status), error);
    }

    #[test]
    fn not_validated_error_is_readable_by_old_peers() {
        let handle = ChunkHandle::from_raw(1);
        let before = br#"{"NotValidated":{"handle":1}}"#;
        let fine = Error::NotValidated { handle, damaged: false };
        assert_eq!((Error::from_wire(before), &*fine.to_wire()), (fine, &before[..]));
        // Older peers ignore the unknown field.
        let damaged = Error::NotValidated { handle, damaged: true };
        assert_eq!(damaged.to_wire(), br#"{"NotValidated":{"handle":1,"damaged":true}}"#);
        assert_eq!(Error::from_wire(&damaged.to_wire()), damaged);
        let fields = Error::from_wire(br#"{"NotValidated":{"handle":1,"of_later":7}}"#);
        assert_eq!(fields, Error::NotValidated { handle, damaged: false });
    }

    #[test]
    fn wrong_cluster_error_fits_into_response_headers() {
        let error = Error::wrong_cluster(ClusterId::from_bytes([1; 16]), &"x".repeat(1 << 20));
        assert!(error.to_wire().len() < 1024, "{} bytes", error.to_wire().len());
    }

    #[test]
    fn error_with_undecodable_details_is_not_retried() {
        let error = Error::from(Status::with_details(Code::Aborted, "x", vec![0xff; 10].into()));
        assert_eq!(error.retry(), Retry::Never);
    }
}
