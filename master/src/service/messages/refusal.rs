//! A refusal, with the log index of the state that it is based on.

use gfs_proto::Error;
use gfs_proto::id::LogIndex;
use gfs_proto::leader::REV_KEY;
use tonic::Status;

/// Why a request is refused, and the log index of the state that led to this. The client needs the index: after
/// "not found" or "exists already", it must not see an older state (promise P8).
#[derive(Debug)]
pub(crate) struct Refusal {
    error: Error,
    /// `None` if no state was read.
    rev: Option<LogIndex>,
}

impl Refusal {
    pub(crate) fn at_rev(error: impl Into<Error>, rev: LogIndex) -> Self {
        Self { error: error.into(), rev: Some(rev) }
    }
    pub(crate) fn error(&self) -> &Error {
        &self.error
    }
    /// 0 if no state was read.
    pub(crate) fn rev(&self) -> u64 {
        self.rev.map_or(0, LogIndex::raw)
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self { error, rev: None }
    }
}
impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        refusal.error
    }
}
impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let mut status = Self::from(refusal.error);
        if let Some(rev) = refusal.rev {
            status.metadata_mut().insert(REV_KEY, rev.raw().into());
        }
        status
    }
}
