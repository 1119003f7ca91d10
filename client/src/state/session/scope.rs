//! What sets the session of one group apart in a cluster with volumes.

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use gfs_transport::leader::Master;
use gfs_transport::outcome::{last_error, record_last_error};
use gfs_types::id::ClientId;
use gfs_types::volume::{Group, Volume};
use gfs_types::{Error, Result};

use super::Sessions;

/// The group of a session, and whether it may change anything there.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionScope {
    /// `None` for the root group.
    pub(crate) volume: Option<Volume>,
    pub(crate) fence: Option<Fence>,
}

/// The lock that a connection belongs to. Only the masters of the lock's group can stop a holder that has lost it.
#[derive(Clone, Debug)]
pub(crate) struct Fence {
    pub(crate) group: Group,
    pub(crate) lock_path: Arc<str>,
}

/// Differs from an earlier value if a change may have been sent since.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct ChangesBegun(Option<ClientId>, u64);

impl SessionScope {
    pub(crate) fn group(&self) -> Group {
        self.volume.as_ref().map_or(Group::ROOT, |volume| volume.group)
    }
}

/// Whether a lock's connection has refused a change in another group.
pub(crate) fn is_unfenced_change(error: &Error) -> bool {
    matches!(error, Error::CrossesVolumes { target_path, .. } if target_path.is_empty())
}

impl Sessions {
    pub(crate) fn fence(&self) -> Option<&Fence> {
        self.scope.fence.as_ref()
    }

    /// Refuses to open a session outside the group of the connection's lock.
    pub(super) fn check_fence(&self) -> Result<()> {
        // Guard unfenced_change: it could land after the lock has passed on.
        match self.fence().filter(|fence| fence.group != self.scope.group()) {
            Some(fence) => Err(Error::CrossesVolumes {
                source_path: fence.lock_path.to_string(),
                target_path: String::new(),
            }),
            None => Ok(()),
        }
    }

    pub(crate) fn changes_begun(&self) -> ChangesBegun {
        let window = self.window.lock();
        ChangesBegun(window.client, window.next_change())
    }

    /// Calls the leader of this group until it answers.
    pub(crate) fn call_leader<T: Send, F>(
        &self,
        timeout: Duration,
        call: impl FnMut(Master) -> F,
    ) -> impl Future<Output = Result<T>>
    where
        F: Future<Output = Result<T>> + Send,
    {
        self.masters.call(timeout, call).map_err(|error| self.name_silent_volume(error))
    }

    /// If the error means that this group is a volume without a leader, makes it name the volume.
    pub(crate) fn name_silent_volume(&self, error: Error) -> Error {
        let Some(volume) = self.scope.volume.as_ref().filter(|_| self.masters.leader().is_none()) else {
            return error;
        };
        let Error::DeadlineExceeded { waited_ms, last } = error else { return error };
        let why = match last_error().filter(|error| error.to_string() == last) {
            Some(Error::VolumeUnavailable { why, .. } | Error::Unavailable { what: why }) => why,
            Some(_) | None => last,
        };
        let reason = Error::VolumeUnavailable { volume: volume.path.to_string(), why };
        record_last_error(&reason);
        Error::DeadlineExceeded { waited_ms, last: reason.to_string() }
    }
}
