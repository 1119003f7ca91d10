//! The errors of the program. Their texts go into logs and Events, so they never contain a secret.

use std::io;
use std::path::Path;
use std::time::Duration;

use crate::gfs::GfsError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}", describe(.0))]
    Kubernetes(Box<kube::Error>),
    #[error(transparent)]
    Gfs(#[from] GfsError),
    #[error("can't {action}: {source}")]
    Io { action: String, source: io::Error },
    #[error("{what} is not the expected JSON: {source}")]
    Json { what: String, source: serde_json::Error },
    /// An object or a setting with which the work can't go on until somebody changes it.
    #[error("{problem}: {step}")]
    Unusable { problem: String, step: String },
    #[error("{what} did not finish within {} s", limit.as_secs())]
    TimedOut { what: String, limit: Duration },
    #[error("stopped by a signal")]
    Stopped,
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(Box::new(error))
    }
}

impl Error {
    /// For `map_err`. `action` continues "can't".
    pub(crate) fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action: action.into(), source }
    }

    /// Like [`Self::io`], for an action on a file or directory.
    pub(crate) fn at_path(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        Self::io(format!("{action} {}", path.display()))
    }

    pub(crate) fn json(what: impl Into<String>) -> impl FnOnce(serde_json::Error) -> Self {
        move |source| Self::Json { what: what.into(), source }
    }

    pub(crate) fn unusable(problem: impl Into<String>, step: impl Into<String>) -> Self {
        Self::Unusable { problem: problem.into(), step: step.into() }
    }

    /// Whether an object of Kubernetes exists already, or has changed since it was read.
    pub(crate) fn is_conflict(&self) -> bool {
        self.http_status() == Some(409)
    }

    /// Whether an object of Kubernetes, or its kind, doesn't exist.
    pub(crate) fn is_missing(&self) -> bool {
        self.http_status() == Some(404)
    }

    fn http_status(&self) -> Option<u16> {
        let Self::Kubernetes(error) = self else { return None };
        if let kube::Error::Api(status) = &**error { Some(status.code) } else { None }
    }
}

pub(crate) async fn within<T>(limit: Duration, what: &str, work: impl Future<Output = T>) -> Result<T> {
    tokio::time::timeout(limit, work).await.map_err(|_| Error::TimedOut { what: what.to_owned(), limit })
}

fn describe(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error {
        return format!("Kubernetes refuses: {}", status.message);
    }
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    format!("can't use the API of Kubernetes: {}", causes.last().unwrap_or(error))
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    #[test]
    fn refusals_of_kubernetes_are_told_apart() {
        let refusal = |code| Error::from(kube::Error::Api(Status::failure("no", "").with_code(code).boxed()));
        assert!(refusal(409).is_conflict() && !refusal(409).is_missing());
        assert!(refusal(404).is_missing() && !refusal(404).is_conflict());
        assert_eq!(refusal(403).to_string(), "Kubernetes refuses: no");
    }
}
