//! Tells apart the errors on which the engine acts, whether they come from a cluster or from this machine.

use std::io;

use gfs_client::fs::{self, Cause, ErrorKind};

/// Another program has replaced a local entry between its examination and its use.
#[derive(Debug, thiserror::Error)]
#[error("another program has just replaced or changed this entry: run the command again")]
pub(super) struct Replaced;

fn cluster_error(error: &anyhow::Error) -> Option<&fs::Error> {
    error.downcast_ref::<fs::Error>().filter(|error| !error.is_timeout())
}

fn local_kind(error: &anyhow::Error) -> Option<io::ErrorKind> {
    error.downcast_ref().map(io::Error::kind)
}

/// Whether the target forbids a change of attributes or a hard link, so that only a new copy can help.
pub(crate) fn is_refusal(error: &anyhow::Error) -> bool {
    use ErrorKind::{CrossesVolumes, Protected};
    use io::ErrorKind::{CrossesDevices, PermissionDenied, Unsupported};
    matches!(
        cluster_error(error).map(fs::Error::kind),
        Some(ErrorKind::PermissionDenied | Protected | CrossesVolumes)
    ) || matches!(local_kind(error), Some(PermissionDenied | CrossesDevices | Unsupported))
}

/// Whether making a hard link has failed because the file has as many names as it may have.
pub(crate) fn has_too_many_links(error: &anyhow::Error) -> bool {
    matches!(cluster_error(error).and_then(fs::Error::cause), Some(Cause::TooLarge { .. }))
        || local_kind(error) == Some(io::ErrorKind::TooManyLinks)
}

/// Whether another entry than the expected one has the name.
pub(crate) fn is_name_taken(error: &anyhow::Error) -> bool {
    error.is::<Replaced>()
        || crate::exit::code_of(error) == crate::exit::EXISTS
        || cluster_error(error).is_some_and(|error| error.kind() == ErrorKind::Changed)
}

/// Whether a local disk or quota is full.
pub(crate) fn is_local_disk_full(error: &anyhow::Error) -> bool {
    matches!(local_kind(error), Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
}
