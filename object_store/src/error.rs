//! Converts errors. The `source` of each result is the SDK's error, which tells whether the call may have happened.

use gfs_client::fs::{self, ErrorKind};

use super::api::Error;
use super::api::path::Path;

pub(super) fn generic(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "gfs", source: source.into() }
}

/// For calls that store an object.
#[expect(clippy::wildcard_enum_match_arm, reason = "object_store has no names for the other kinds")]
pub(super) fn convert_error(error: fs::Error, location: &Path) -> Error {
    let path = location.to_string();
    match error.kind() {
        ErrorKind::NotFound => Error::NotFound { path, source: error.into() },
        ErrorKind::AlreadyExists => Error::AlreadyExists { path, source: error.into() },
        ErrorKind::Changed => Error::Precondition { path, source: error.into() },
        ErrorKind::PermissionDenied if matches!(error.cause(), Some(fs::Cause::NotLoggedIn { .. })) => {
            Error::Unauthenticated { path, source: error.into() }
        }
        ErrorKind::PermissionDenied => Error::PermissionDenied { path, source: error.into() },
        ErrorKind::Unsupported => Error::NotSupported { source: error.into() },
        _ => generic(error),
    }
}

/// For calls that need an existing object.
pub(super) fn convert_lookup_error(error: fs::Error, location: &Path) -> Error {
    if is_missing(&error) {
        return Error::NotFound { path: location.to_string(), source: error.into() };
    }
    convert_error(error, location)
}

/// For calls on an open file. `NotFound` makes the caller open the object again.
pub(super) fn convert_read_error(error: fs::Error, location: &Path) -> Error {
    if error.kind() == ErrorKind::Changed {
        return Error::NotFound { path: location.to_string(), source: error.into() };
    }
    convert_error(error, location)
}

/// A directory is no object, and nothing is below a file.
pub(super) fn is_missing(error: &fs::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::WrongType)
}
