//! Converts errors of the cluster to error numbers (`errno`) for programs.

use fuser::Errno;
use gfs_client::fs::{Cause, Error, VersionRule};
use gfs_proto::path::PathError;
use gfs_proto::trace::{self, Failure};

/// The result of a call from the kernel.
pub(crate) type KernelResult<T> = Result<T, Errno>;

/// The reason for which the cluster has refused a call. `None` if the client gave up waiting for an answer.
pub(crate) fn cause_of_refusal(error: &Error) -> Option<&Cause> {
    error.cause().filter(|_| !error.is_timeout())
}
pub(crate) fn is_not_found(error: &Error) -> bool {
    matches!(cause_of_refusal(error), Some(Cause::NotFound { .. }))
}
pub(crate) fn is_too_large(error: &Error) -> bool {
    matches!(cause_of_refusal(error), Some(Cause::TooLarge { .. }))
}
pub(crate) fn is_denied(error: &Error) -> bool {
    matches!(cause_of_refusal(error), Some(Cause::Denied { .. }))
}
/// Whether the cluster works, but won't take a change until somebody acts.
pub(crate) fn is_refused_change(error: &Error) -> bool {
    let is_over_quota = matches!(cause_of_refusal(error), Some(Cause::OverQuota { .. }));
    let is_full = matches!(error.cause(), Some(Cause::DiskFull { .. } | Cause::MastersFull { .. }));
    let is_protected = error.version_rule().is_some_and(VersionRule::is_protection);
    is_over_quota || is_full || is_protected || is_denied(error) || is_too_large(error) || is_not_found(error)
}
/// Whether the mount's token has expired or was revoked. A renewal ends that.
pub(crate) fn is_token_refused(error: &Error) -> bool {
    matches!(error.cause(), Some(Cause::NotLoggedIn { .. }))
}
/// Whether another host has taken the name, or has changed the file.
pub(crate) fn is_conflict(error: &Error) -> bool {
    matches!(cause_of_refusal(error), Some(Cause::AlreadyExists { .. } | Cause::Changed { .. }))
}

pub(crate) fn to_errno(error: &Error) -> Errno {
    if matches!(error.cause(), Some(Cause::DiskFull { .. } | Cause::MastersFull { .. })) {
        trace::fail(Failure::fault("ENOSPC"));
        return Errno::ENOSPC;
    }
    match cause_of_refusal(error) {
        Some(Cause::NotFound { .. }) => Errno::ENOENT,
        Some(Cause::AlreadyExists { .. }) => Errno::EEXIST,
        Some(Cause::NotADirectory { .. }) => Errno::ENOTDIR,
        Some(Cause::IsADirectory { .. }) => Errno::EISDIR,
        Some(Cause::NotEmpty { .. }) => Errno::ENOTEMPTY,
        Some(Cause::BadPath { reason: PathError::NameTooLong | PathError::PathTooLong, .. }) => {
            Errno::ENAMETOOLONG
        }
        Some(Cause::BadPath { reason: PathError::Root, .. } | Cause::HoldsVolume { .. }) => Errno::EBUSY,
        Some(Cause::CrossesVolumes { .. }) => Errno::EXDEV,
        Some(Cause::BadPath { .. } | Cause::BadRename { .. } | Cause::BadArgument { .. }) => Errno::EINVAL,
        Some(Cause::TooLarge { .. }) => Errno::EFBIG,
        Some(Cause::Changed { .. }) => Errno::ESTALE,
        Some(Cause::OverQuota { .. }) => Errno::EDQUOT,
        Some(Cause::Denied { .. }) => Errno::EACCES,
        Some(Cause::NotLoggedIn { .. }) => {
            tracing::warn!(%error, "the masters don't accept the mount's token");
            Errno::EACCES
        }
        // As for `chattr +i`. Not `EXDEV` for a directory that can't be moved: `mv` would copy it without its versions.
        Some(Cause::Versions { .. }) => Errno::EPERM,
        Some(Cause::NotUpgraded { .. }) => Errno::EOPNOTSUPP,
        Some(_) | None => {
            tracing::warn!(%error, "a program's call fails with EIO");
            trace::fail(Failure::fault("EIO"));
            Errno::EIO
        }
    }
}

/// Like [`to_errno`], but takes the error by value, for [`Result::map_err`].
pub(crate) fn into_errno(error: Error) -> Errno {
    to_errno(&error)
}

/// Like [`into_errno`], but a denial becomes `EPERM`, as on Linux for calls that need ownership or privileges.
pub(crate) fn into_errno_of_owner(error: Error) -> Errno {
    if is_denied(&error) { Errno::EPERM } else { to_errno(&error) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gfs_proto::id::{MasterId, ServerId};

    use super::*;

    #[test]
    fn only_full_disks_are_reported_as_enospc() {
        let server = ServerId::from_raw(1);
        let at_once = |cause: &Cause| to_errno(&cause.clone().into());
        let after = |last: &Cause| to_errno(&Error::timeout(Duration::from_millis(1), last.clone()));
        for full in [Cause::DiskFull { server }, Cause::MastersFull { masters: vec![MasterId::from_raw(1)] }]
        {
            assert_eq!((at_once(&full), after(&full)), (Errno::ENOSPC, Errno::ENOSPC), "{full}");
        }
        for away in [Cause::unavailable("x"), Cause::NotEnoughServers { wanted: 2, alive: 0 }] {
            assert_eq!((at_once(&away), after(&away)), (Errno::EIO, Errno::EIO), "{away}");
        }
    }
}
