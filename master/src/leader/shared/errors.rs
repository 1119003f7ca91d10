//! Errors that tell a client what it has to wait for.

use std::fmt::Display;

use gfs_proto::Error;
use gfs_proto::id::ServerId;
use gfs_state::lookup::read;
use gfs_state::{Rejected, View};

/// Converts a refusal to an error. If a running snapshot has frozen the entry, the error names that snapshot and
/// its progress.
pub(crate) fn explain_if_frozen(view: &dyn View, rejected: Rejected) -> Error {
    match (&rejected, read::running_snapshot(view)) {
        (Rejected::Frozen { .. }, Ok(Some(build))) => {
            // Show the source path only to administrators and the snapshot's owner. Other users get the entry's id.
            let is_known = view.actor().is_none() || view.actor() == build.more.actor.as_ref();
            let tree = if is_known { build.source_path.to_string() } else { build.source.to_string() };
            Error::SnapshotRuns { tree, copied: build.rows }
        }
        _ => rejected.into(),
    }
}

/// Builds the error "`reason`, so `subject` is busy: try again later". `Display` adds the words after `subject`.
pub(crate) fn busy_error(subject: impl Display, reason: &str) -> Error {
    Error::Busy { what: format!("{reason}, so {subject}") }
}

/// The refusal of an order about disks for a chunkserver whose release does not know it.
pub(crate) fn old_chunkserver_error(server: ServerId) -> Error {
    Error::NotUpgraded {
        what: format!("{server} is too old to drain or scrub a disk on request: upgrade it"),
    }
}
