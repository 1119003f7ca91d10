//! Answers of the state as text, for errors, logs and tests.

use std::fmt;

use gfs_proto::Error;

use super::{Applied, Limit, Rejected, Reply};

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.result {
            Ok(applied) => applied.fmt(f),
            Err(rejected) => write!(f, "rejected: {rejected}"),
        }
    }
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done {} => f.write_str("done"),
            Self::SessionOpened { client, expires_at } => write!(f, "session {client} until {expires_at}"),
            Self::SessionRenewed { expires_at } => write!(f, "renewed until {expires_at}"),
            Self::SessionsExpired { count, more } => {
                write!(f, "{count} sessions expired{}", if *more { ", more are due" } else { "" })
            }
            Self::Entry { entry } => entry.fmt(f),
            Self::Deleted { entry, collect_at } => write!(f, "{entry} in the trash until {collect_at}"),
            Self::ChunkAdded { index, handle, added } => {
                write!(f, "{} {handle} at {index}", if *added { "added" } else { "found" })
            }
            Self::Prepared { version } => write!(f, "prepared {version}"),
            Self::Confirmed { version } => write!(f, "confirmed {version}"),
            Self::Extended { leases } => write!(f, "extended {leases:?}"),
            Self::ServerRegistered { server } => write!(f, "chunkserver {server}"),
            Self::MasterRegistered { master } => write!(f, "master {master}"),
            Self::Collected { steps, more } => {
                write!(f, "collected in {steps} steps{}", if *more { ", more is due" } else { "" })
            }
            Self::Reserved { handle } => write!(f, "reserved {handle}"),
            Self::Built { rows, more: true, still_writable: None } => write!(f, "built {rows} rows"),
            Self::Built { rows, more: true, still_writable: Some(handle) } => {
                write!(f, "built {rows} rows, {handle} may still be written")
            }
            Self::Built { more: false, .. } => f.write_str("built"),
            Self::Moved { replaced: Some(old), entry } => write!(f, "{entry}, replaced {old}"),
            Self::Moved { replaced: None, entry } => entry.fmt(f),
            Self::Removed { entry, collect_at: Some(date) } => write!(f, "{entry} in the trash until {date}"),
            Self::Removed { entry, collect_at: None } => write!(f, "{entry} has other names"),
            Self::Truncated { tail: Some(tail), entry } => write!(f, "{entry}, removed chunks are in {tail}"),
            Self::Truncated { tail: None, entry } => entry.fmt(f),
            Self::Stepped { more } => write!(f, "step done{}", if *more { ", more is due" } else { "" }),
            Self::Published { files } => {
                write!(f, "made {} of {} files", files.iter().flatten().count(), files.len())
            }
            Self::Locked { token, .. } => write!(f, "locked with token {token}"),
            Self::Marked { marker, .. } => write!(f, "delete marker {marker}"),
            Self::GrantSteps { refused } => write!(f, "steps taken, {} refused", refused.len()),
            Self::VersionRemoved { .. } => f.write_str("version removed"),
            Self::LockInUse {} => f.write_str("the lock is in use"),
            Self::Unlocked { mark } => write!(f, "unlocked, mark {mark}"),
            Self::Claimed { first, is_empty } => {
                write!(f, "claimed{}, ids from {first}", if *is_empty { " while empty" } else { "" })
            }
        }
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSuchEntry { entry } => write!(f, "{entry}: not found"),
            Self::NotAFile { entry } => write!(f, "{entry}: not a file"),
            Self::NotInTrash { entry } => write!(f, "{entry}: not in the trash"),
            Self::BadChunkCount { expected, found } => {
                write!(f, "the file has {found} chunks, not {expected}")
            }
            Self::VersionMismatch { handle, asked, here } => write!(f, "{handle} is at {here}, not {asked}"),
            Self::BadGrant { rule } => write!(f, "bad grant: {rule:?}"),
            Self::AlreadyAcknowledged { request } => write!(f, "{request} was acknowledged by the client"),
            Self::WindowFull { request, first_unacked } => {
                write!(f, "request {request} must wait until request {first_unacked} is acknowledged")
            }
            Self::RequestReused { request } => write!(f, "request id {request} was used for another command"),
            Self::NotBootstrapped {} => f.write_str("there is no cluster yet"),
            Self::AlreadyBootstrapped { cluster } => write!(f, "there is already a cluster: {cluster}"),
            Self::BadMasterId { master } => write!(f, "the master id {master} is 0 or taken"),
            Self::Exhausted {} => f.write_str("an id or counter has reached its maximum"),
            Self::Damaged {} => f.write_str("the state on this master can't be read"),
            Self::Shared { handle } => {
                write!(f, "{handle} belongs to several files, so it must be copied before it is written")
            }
            Self::StillWritable { handle } | Self::Unfinished { handle, .. } => {
                write!(f, "{handle} may still be written")
            }
            Self::Frozen { entry } => write!(f, "a snapshot of {entry} is being made"),
            Self::SnapshotCancelled { handle } if handle.raw() == 0 => {
                f.write_str("the disks of the masters are nearly full, so no snapshot was made")
            }
            Self::SnapshotCancelled { handle } => {
                write!(f, "the lease of {handle} can't be revoked, so no snapshot was made")
            }
            Self::TooEarly {} => {
                f.write_str("the cluster version is too old for this: upgrade and start all masters")
            }
            Self::Access { why } => write!(f, "{}", Error::from(why)),
            Self::TooManyLinks { path } => write!(f, "{path}: too many symbolic links"),
            Self::NoQuota { entry } => write!(f, "{entry} is not a directory: only directories have quotas"),
            Self::NoSuchAttribute { name } => write!(f, "no extended attribute {name:?}"),
            Self::AttributeExists { name } => write!(f, "extended attribute {name:?} exists already"),
            Self::Empty {} => {
                f.write_str("attribute names and link targets must not be empty or contain NUL bytes")
            }
            Self::BadLength { asked, limit } => {
                write!(f, "the length can't be {asked}: only writes make the file longer than {limit} bytes")
            }
            Self::DateUnknown {} => {
                f.write_str("the masters' clocks differ, so no retention can begin: synchronize them")
            }
            Self::Draining { server } => write!(f, "{server} is being drained"),
            Self::Claimed { directory, client } => write!(f, "{directory} is delegated to {client}"),
            Self::Changed { .. }
            | Self::Elsewhere { .. }
            | Self::HoldsVolume { .. }
            | Self::Volume { .. }
            | Self::Versions { .. }
            | Self::Denied { .. }
            | Self::DeletionsStopped {}
            | Self::OverQuota { .. }
            | Self::NotFound { .. }
            | Self::AlreadyExists { .. }
            | Self::NotADirectory { .. }
            | Self::IsADirectory { .. }
            | Self::NotEmpty { .. }
            | Self::Root {}
            | Self::IntoItself { .. }
            | Self::TooLarge { .. }
            | Self::NoSuchChunk { .. }
            | Self::SessionExpired { .. } => Error::from(self.clone()).fmt(f),
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Chunks {} => "the number of chunks of the file",
            Self::Replication {} => "the number of replicas",
            Self::Address {} => "the length of the address",
            Self::Rack {} => "the length of the rack's name",
            Self::Sessions {} => "the number of open sessions",
            Self::Leases {} => "the number of leases in one command",
            Self::Servers {} => "the number of chunkservers ever registered",
            Self::Snapshot {} => "the number of files, directories and chunks in the snapshot",
            Self::Names {} => "the number of names of the file",
            Self::Target {} => "the length of the link's target",
            Self::ExtendedName {} => "the length of the attribute's name",
            Self::ExtendedBytes {} => "the size of the extended attributes",
            Self::ExtendedCount {} => "the number of extended attributes",
            Self::Truncation {} => "the number of chunks truncated at once",
            Self::Writes {} => "the number of chunks in one report of writes",
            Self::Holders {} => "the number of sessions that hold the file",
            Self::Drafts {} => "the number of small files being uploaded",
            Self::Ids {} => "the number of reserved ids",
            Self::LockRanges {} => "the number of locked ranges in the file",
            Self::SessionLocks {} => "the number of locked ranges of the client",
            Self::WatchedDirectories {} => {
                "the number of directories that were watched in the last 20 minutes"
            }
            Self::Webhooks {} => "the number of webhooks of the bucket",
            Self::WebhookQueues {} => "the number of webhooks of all buckets",
            Self::LockHolders {} => "the number of clients that have locks",
        })
    }
}
