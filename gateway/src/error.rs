//! Converts errors of the cluster to errors of S3, and retries changes that conflict with those of other clients.

use futures::FutureExt;
use gfs_client::fs::{Cause, VersionRule};
use hyper::StatusCode;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

/// Whether a call failed with one of these causes. False after a timeout, even if the last attempt had such a cause.
macro_rules! failed_with {
    ($error:expr, $($cause:ident)|+) => {
        !$error.is_timeout() && matches!($error.cause(), Some($(gfs_client::fs::Cause::$cause { .. })|+))
    };
}
pub(crate) use failed_with;

/// `None` for an entry that is not there. All other failures stay failures.
pub(crate) fn if_present<T>(result: gfs_client::fs::Result<T>) -> gfs_client::fs::Result<Option<T>> {
    match result {
        Err(error) if failed_with!(error, NotFound) => Ok(None),
        result => result.map(Some),
    }
}

/// The code of [`object_replaced`]. No client sees it.
const REPLACED: &str = "ObjectReplaced";
/// How many times a request begins again because other clients replace its object at the same moment.
const REPLACEMENTS_MAX: u32 = 32;

/// Makes [`repeat_if_replaced`] begin again: the file that was looked up has gone, but the key may have another one.
pub(crate) fn object_replaced() -> S3Error {
    custom_error(REPLACED, StatusCode::SERVICE_UNAVAILABLE, "the object was replaced meanwhile: try again")
}

/// For the errors of calls on a file that was looked up before.
pub(crate) fn to_replaced_or_s3_error(error: gfs_client::fs::Error) -> S3Error {
    if failed_with!(error, NotFound | Changed) { object_replaced() } else { to_s3_error(error) }
}

/// Repeats an attempt at once while it returns `Ok(None)`, which means that it has lost a race with another client.
/// Fails with `give_up` after `attempts_max` attempts.
pub(crate) async fn retry_on_conflict<T, E, F>(
    attempts_max: u32,
    give_up: fn() -> E,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E>
where
    F: Future<Output = Result<Option<T>, E>>,
{
    for _ in 0..attempts_max {
        if let Some(done) = attempt().await? {
            return Ok(done);
        }
    }
    Err(give_up())
}

pub(crate) async fn repeat_if_replaced<T, F>(mut attempt: impl FnMut() -> F) -> S3Result<T>
where
    F: Future<Output = S3Result<T>>,
{
    let give_up = || s3_error!(ServiceUnavailable, "other clients keep replacing the object: try again");
    retry_on_conflict(REPLACEMENTS_MAX, give_up, || {
        Box::pin(attempt()).map(|outcome| match outcome {
            Err(error) if error.code().as_str() == REPLACED => Ok(None),
            done => done.map(Some),
        })
    })
    .await
}

pub(crate) fn to_no_such_key_or_s3_error(error: gfs_client::fs::Error) -> S3Error {
    let is_no_object = failed_with!(error, NotFound | NotADirectory | IsADirectory | BadPath);
    if is_no_object { no_such_key() } else { to_s3_error(error) }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "other errors are grouped by what the caller does next")]
pub(crate) fn to_s3_error(error: impl Into<gfs_client::fs::Error>) -> S3Error {
    let error = error.into();
    let error = match error.cause() {
        // Also if the client has given up because the outcome of an earlier attempt is unknown.
        Some(full @ Cause::DiskFull { .. }) => full.clone(),
        _ => error.into(),
    };
    let text = error.to_string();
    match error {
        Cause::NotFound { .. } => no_such_key(),
        Cause::BadPath { reason, .. } => {
            s3_error!(InvalidArgument, "the key is not a valid path: {reason}")
        }
        Cause::IsADirectory { .. } | Cause::NotADirectory { .. } | Cause::AlreadyExists { .. } => {
            custom_error(
                "KeyIsDirectory",
                StatusCode::CONFLICT,
                "gfs stores keys as file paths, so the objects `a` and `a/b` can't exist at the same time",
            )
        }
        Cause::CrossesVolumes { .. } => key_is_in_volume("another volume than its bucket"),
        Cause::HoldsVolume { .. } => custom_error("BucketHoldsVolume", StatusCode::CONFLICT, text),
        Cause::Denied { .. } | Cause::NotLoggedIn { .. } => s3_error!(AccessDenied, "{text}"),
        Cause::Versions { rule, .. } => version_error(rule, text),
        // Clients would repeat a 503.
        Cause::NotUpgraded { .. } => s3_error!(NotImplemented, "{text}"),
        Cause::TooLarge { .. } => s3_error!(EntityTooLarge, "{text}"),
        // Choose status codes that S3 clients don't retry: space does not become free by itself.
        Cause::OverQuota { .. } => quota_exceeded(text),
        Cause::MastersFull { .. } | Cause::DiskFull { .. } => {
            let text =
                format!("{text}. Deleted objects keep their space in the trash: see `gfs cluster status`");
            custom_error("InsufficientStorage", StatusCode::INSUFFICIENT_STORAGE, text)
        }
        Cause::Internal { .. } => {
            tracing::error!(error = %text, "request failed");
            s3_error!(InternalError, "{text}")
        }
        _ => {
            tracing::debug!(error = %text, "request can't be served now");
            s3_error!(ServiceUnavailable, "{text}")
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "all other rules protect a version")]
fn version_error(rule: VersionRule, text: String) -> S3Error {
    use VersionRule::*;
    let code = match rule {
        NoSuchVersion | NoVersions => return no_such_version(),
        NoLock => return bucket_has_no_lock(),
        IsMarker => S3ErrorCode::MethodNotAllowed,
        TooLong | InThePast => S3ErrorCode::InvalidArgument,
        Nested | Border | HasVersions | LockNeedsEmpty | LockNeedsVersions => S3ErrorCode::InvalidBucketState,
        _ => S3ErrorCode::AccessDenied,
    };
    S3Error::with_message(code, text)
}

pub(crate) fn no_such_version() -> S3Error {
    s3_error!(NoSuchVersion, "The specified version does not exist.")
}

pub(crate) fn bucket_exists() -> S3Error {
    s3_error!(
        BucketAlreadyOwnedByYou,
        "Your previous request to create the named bucket succeeded and you already own it."
    )
}

pub(crate) fn bucket_has_no_lock() -> S3Error {
    s3_error!(
        InvalidRequest,
        "Bucket is missing Object Lock Configuration: to use object locks, create a bucket with the header x-amz-bucket-object-lock-enabled"
    )
}

/// Creates an error for which S3 has no code.
pub(crate) fn custom_error(
    code: &'static str,
    status: StatusCode,
    text: impl Into<std::borrow::Cow<'static, str>>,
) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), text);
    error.set_status_code(status);
    error
}

pub(crate) fn no_such_key() -> S3Error {
    s3_error!(NoSuchKey, "The specified key does not exist.")
}

pub(crate) fn key_is_in_volume(volume: &str) -> S3Error {
    let text = format!(
        "the key lies in {volume}, a metadata volume inside the bucket, and this gateway can't write to such a volume: use a gateway whose `--root` is the volume \
         or the volume's parent directory"
    );
    custom_error("KeyIsInVolume", StatusCode::FORBIDDEN, text)
}

pub(crate) fn quota_exceeded(text: String) -> S3Error {
    custom_error("QuotaExceeded", StatusCode::FORBIDDEN, text)
}

pub(crate) fn precondition_failed() -> S3Error {
    s3_error!(PreconditionFailed, "At least one of the preconditions you specified did not hold.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_conflicts_are_retried_up_to_the_limit() {
        for (second, expected) in
            [(Ok(Some(7)), Ok(7)), (Err("failed"), Err("failed")), (Ok(None), Err("gave up"))]
        {
            let mut outcomes = [Ok(None), second, Ok(None), Ok(Some(8))].into_iter();
            let attempt = || std::future::ready(outcomes.next().unwrap());
            assert_eq!(retry_on_conflict(3, || "gave up", attempt).await, expected);
        }
    }
}
