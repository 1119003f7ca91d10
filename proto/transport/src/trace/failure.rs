//! What a span says about an error: its kind, but never its text, which may have names of files.

use gfs_types::error::Error;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Failure {
    pub kind: &'static str,
    /// Whether the cluster is at fault, and not the caller. Being sent to another server is no fault either.
    pub is_fault: bool,
}

impl Failure {
    pub const fn fault(kind: &'static str) -> Self {
        Self { kind, is_fault: true }
    }
    pub const fn refusal(kind: &'static str) -> Self {
        Self { kind, is_fault: false }
    }
}

impl From<&Error> for Failure {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other errors are told apart by whether a retry can help"
    )]
    fn from(error: &Error) -> Self {
        match error {
            _ if error.is_damage() => Self::fault("damaged"),
            Error::NotEnoughServers { .. } => Self::fault("too few servers"),
            Error::NoReplica { .. } => Self::fault("no replica"),
            Error::TooFewShards { .. } => Self::fault("too few shards"),
            Error::MemberFailed { .. } | Error::CutOff { .. } => Self::fault("replica failed"),
            Error::Overloaded { .. } | Error::TruncationRuns { .. } | Error::Busy { .. } => {
                Self::fault("busy")
            }
            Error::Unavailable { .. } => Self::fault("unavailable"),
            Error::DiskFull { .. } | Error::MastersFull { .. } => Self::fault("disk full"),
            Error::DeadlineExceeded { .. } => Self::fault("timeout"),
            Error::Internal { .. } => Self::fault("internal"),
            Error::NotFound { .. } => Self::refusal("not found"),
            Error::AlreadyExists { .. } => Self::refusal("exists"),
            Error::Denied { .. } | Error::NotLoggedIn { .. } => Self::refusal("denied"),
            Error::NotLeader { .. } => Self::refusal("not the leader"),
            _ if error.retry() == gfs_types::error::Retry::Never => Self::refusal("refused"),
            _ => Self::refusal("try again"),
        }
    }
}
