//! What a client knows about an operation after its call has returned.

use gfs_client::fs;
use gfs_proto::Error;
use serde::{Deserialize, Serialize};

/// The outcome of an operation as its client knows it. All checkers rely on it: a wrong `Fail` makes them
/// report legal behaviour, and a needless `Info` hides violations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Outcome<T> {
    /// The operation happened, exactly once, between the call and its return.
    Ok {
        /// What the operation returned.
        value: T,
    },
    /// The operation did not happen and never will, because the cluster refused it.
    Fail {
        /// The error as text.
        reason: String,
        /// Why the cluster refused the operation, if it did. Missing in other failures and in histories of
        /// older programs.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        refusal: Option<Refusal>,
    },
    /// The operation may have happened, may still happen, or may never happen. The call counts as open until
    /// the end of the history.
    Info {
        /// Why the outcome is unknown.
        reason: String,
    },
}

/// Why the cluster refused an operation. Checkers can verify this reason against the state of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Refusal {
    /// A name or id does not exist.
    NotFound,
    /// The name is taken.
    AlreadyExists,
    /// A file is where a directory is needed.
    NotADirectory,
    /// A directory is where a file is needed.
    IsADirectory,
    /// The directory has entries.
    NotEmpty,
    /// The target lies inside the source.
    IntoItself,
    /// The entry does not meet the condition of the call.
    Changed,
    /// The request is invalid in every state.
    Invalid,
    /// Source and target are in different groups.
    CrossesVolumes,
    /// The directory is a volume, or lies above one.
    HoldsVolume,
}

impl Refusal {
    /// Returns why the cluster refused the operation; `None` if the error is no refusal.
    #[expect(clippy::wildcard_enum_match_arm, reason = "errors that are not listed here are no refusals")]
    fn of(error: &Error) -> Option<Self> {
        Some(match error {
            Error::NotFound { .. } => Self::NotFound,
            Error::AlreadyExists { .. } => Self::AlreadyExists,
            Error::NotADirectory { .. } => Self::NotADirectory,
            Error::IsADirectory { .. } => Self::IsADirectory,
            Error::NotEmpty { .. } => Self::NotEmpty,
            Error::BadRename { .. } => Self::IntoItself,
            Error::CrossesVolumes { .. } => Self::CrossesVolumes,
            Error::HoldsVolume { .. } => Self::HoldsVolume,
            Error::BadPath { .. } | Error::BadArgument { .. } | Error::TooLarge { .. } => Self::Invalid,
            _ => return None,
        })
    }
}

impl<T> Outcome<T> {
    /// Why the cluster refused the operation, if it did and the history says so.
    pub fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Fail { refusal, .. } => *refusal,
            Self::Ok { .. } | Self::Info { .. } => None,
        }
    }

    /// A failure without a verifiable reason.
    #[cfg(test)]
    pub(crate) fn refused(reason: String) -> Self {
        Self::Fail { reason, refusal: None }
    }

    /// Judges the result of a mutation.
    ///
    /// Only a refusal by the cluster is a `Fail`. Every error that leaves open whether the request was or
    /// will be applied is `Info`. That includes a refused connection, because the client may have sent the
    /// request over an earlier connection.
    pub fn of_mutation(result: Result<T, impl Into<Error>>) -> Self {
        match result.map_err(Into::into) {
            Ok(value) => Self::Ok { value },
            Err(error) => match Refusal::of(&error) {
                None => Self::Info { reason: error.to_string() },
                refusal => Self::Fail { reason: error.to_string(), refusal },
            },
        }
    }

    /// Judges a change through an interface whose errors don't say whether it has happened.
    pub(crate) fn unless_unknown(result: anyhow::Result<T>) -> Self {
        result.map_or_else(|error| Self::Info { reason: format!("{error:#}") }, |value| Self::Ok { value })
    }

    /// Takes the SDK at its word: a change that has not [perhaps happened](fs::Error::may_have_happened) is a
    /// `Fail`, even after a timeout. So checkers also judge this promise.
    pub(crate) fn as_reported(result: fs::Result<T>) -> Self {
        match result {
            Ok(value) => Self::Ok { value },
            Err(error) if error.may_have_happened() => Self::Info { reason: error.to_string() },
            Err(error) => {
                let reason = error.to_string();
                let cause = Error::from(error);
                let changed = matches!(cause, Error::Changed { .. }).then_some(Refusal::Changed);
                Self::Fail { reason, refusal: changed.or(Refusal::of(&cause)) }
            }
        }
    }

    /// Judges the result of an operation that changes nothing: it has no late effect, so every error is a
    /// `Fail`.
    pub fn of_read(result: Result<T, impl Into<Error>>) -> Self {
        match result.map_err(Into::into) {
            Ok(value) => Self::Ok { value },
            Err(error) => Self::Fail { reason: error.to_string(), refusal: Refusal::of(&error) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutation_fails_only_if_the_cluster_refused_it() {
        let decided = Outcome::<()>::of_mutation(Err(Error::AlreadyExists { path: "/a".into() }));
        assert_eq!(decided.refusal(), Some(Refusal::AlreadyExists));
        for open in [
            Error::DeadlineExceeded { waited_ms: 1, last: "x".into() },
            Error::unavailable("no leader"),
            Error::internal("?"),
            Error::NotEnoughServers { wanted: 3, alive: 2 },
        ] {
            assert!(matches!(Outcome::<()>::of_mutation(Err(open)), Outcome::Info { .. }));
        }
    }

    #[test]
    fn a_read_without_answer_has_failed() {
        assert!(matches!(Outcome::<()>::of_read(Err(Error::unavailable("x"))), Outcome::Fail { .. }));
        assert_eq!(Outcome::of_read(Ok::<_, Error>(1)), Outcome::Ok { value: 1 });
    }

    #[test]
    fn histories_without_reasons_for_refusals_can_be_read() {
        let old = r#"{"type":"fail","reason":"exists already"}"#;
        let failed: Outcome<()> = serde_json::from_str(old).unwrap();
        assert_eq!((failed.refusal(), serde_json::to_string(&failed).unwrap().as_str()), (None, old));
        let new = r#"{"type":"fail","reason":"?","refusal":"not-found"}"#;
        assert_eq!(serde_json::from_str::<Outcome<()>>(new).unwrap().refusal(), Some(Refusal::NotFound));
    }
}
