//! Exit codes, and the advice that is printed with an error. `gfs --help` lists the codes.

use std::fmt::Display;
use std::io::Write;

use gfs_client::fs;
use gfs_gateway::http_post::PostError;
use gfs_proto::text::escape_controls;
use gfs_proto::versions::VersionRule;
use gfs_proto::{Error, Retry};

use crate::output::{Verbosity, print_above_progress};

pub(crate) const OK: u8 = 0;
pub(crate) const OTHER: u8 = 1;
/// A wrong flag, path or setting; clap exits with the same code.
pub(crate) const USAGE: u8 = 2;
pub(crate) const NOT_FOUND: u8 = 3;
pub(crate) const EXISTS: u8 = 4;
/// Unavailable, or the time limit passed.
pub(crate) const UNAVAILABLE: u8 = 5;
pub(crate) const CORRUPTION: u8 = 6;
/// No valid token, its user may not do this, or an object lock forbids it.
pub(crate) const DENIED: u8 = 7;

/// `gfs sync --strict`: entries changed or vanished during the run. `rsync` has the same code.
pub(crate) const SOURCE_CHANGED: u8 = 24;

/// Another client has the lock. `gfs lock` passes on the code of its command, so this one is far from the usual ones.
pub(crate) const LOCKED: u8 = 75;
pub(crate) const LOCK_LOST: u8 = 76;
/// As in shells.
pub(crate) const COMMAND_NOT_RUNNABLE: u8 = 126;
pub(crate) const COMMAND_NOT_FOUND: u8 = 127;

/// Interrupted by Ctrl-C, SIGTERM or SIGHUP.
pub(crate) const INTERRUPTED: u8 = 130;

/// A mistake in how the command was called.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UsageError(pub(crate) String);

pub(crate) fn usage_error(text: impl Display) -> anyhow::Error {
    UsageError(text.to_string()).into()
}

/// Some operations of one command failed. The error of each was printed before.
#[derive(Debug, thiserror::Error)]
#[error(
    "{failed} of {all} failed{}",
    if *given_up { "; the remaining ones were not tried: the cluster does not answer" } else { "" }
)]
pub(crate) struct PartialFailure {
    pub(crate) failed: u64,
    pub(crate) all: u64,
    /// Whether the command gave up before it had tried all files.
    pub(crate) given_up: bool,
    /// The exit code of the first failure.
    pub(crate) code: u8,
}

#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub(crate) struct ErrorWithAdvice {
    pub(crate) what: String,
    pub(crate) step: String,
    pub(crate) code: u8,
}

pub(crate) fn bad_address(error: PostError) -> anyhow::Error {
    usage_error(format!("{error}: {}", error.step))
}

pub(crate) fn failed_post(error: PostError) -> anyhow::Error {
    error_with_advice(UNAVAILABLE, &error, error.step)
}

pub(crate) fn error_with_advice(code: u8, what: impl Display, step: impl Into<String>) -> anyhow::Error {
    ErrorWithAdvice { what: what.to_string(), step: step.into(), code }.into()
}

/// A signal stopped the command.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Interrupted;

/// A child process has failed, such as the command of `gfs lock`. It has printed its own error.
#[derive(Debug, thiserror::Error)]
#[error("the command has exited with code {code}")]
pub(crate) struct CommandFailed {
    pub(crate) code: u8,
}

/// Whether a call failed with one of these causes. False after a timeout, even if the last attempt had such a cause.
macro_rules! failed_with {
    ($error:expr, $($cause:ident)|+) => {
        !$error.is_timeout() && matches!($error.cause(), Some($(gfs_client::fs::Cause::$cause { .. })|+))
    };
}
pub(crate) use failed_with;

/// Converts an SDK error. If it has the cause of a row `Cause => advice`, that advice replaces the usual one.
macro_rules! advise {
    ($error:ident, $($($cause:ident)|+ => $step:expr),+ $(,)?) => {
        match $error {
            $(_ if $crate::exit::failed_with!($error, $($cause)|+) => $crate::exit::with_advice($error, $step),)+
            _ => anyhow::Error::from($error),
        }
    };
}
pub(crate) use advise;

pub(crate) trait IfFound<T> {
    /// Turns the error "not found" into `None`.
    fn if_found(self) -> Result<Option<T>, fs::Error>;
}

impl<T> IfFound<T> for Result<T, fs::Error> {
    fn if_found(self) -> Result<Option<T>, fs::Error> {
        self.map(Some).or_else(|error| if failed_with!(error, NotFound) { Ok(None) } else { Err(error) })
    }
}

/// Replaces the usual advice for an error.
pub(crate) fn with_advice(error: fs::Error, step: &str) -> anyhow::Error {
    let error = error.into();
    error_with_advice(code_of(&error), message_of(&error), step)
}

/// Names the path in the error of a call that has used the entry's id.
pub(crate) fn named(mut error: anyhow::Error, path: &str) -> anyhow::Error {
    if let Some(inner) = error.downcast_mut::<fs::Error>() {
        *inner = inner.clone().named(path);
    }
    error
}

/// The text of an error with its context. For an SDK error, shows the cause, and the path only if a refusal lacks it:
/// commands print other paths themselves.
pub(crate) fn message_of(error: &anyhow::Error) -> String {
    let mut parts = Vec::new();
    for cause in error.chain() {
        match cause.downcast_ref::<fs::Error>() {
            None => parts.push(cause.to_string()),
            // Skip the SDK's wrapper of a local I/O error: that error itself comes next in the chain.
            Some(error) if error.kind() == fs::ErrorKind::Local => {}
            Some(error) if error.is_replaced() => {
                parts.push(error.to_string());
                break;
            }
            Some(error) => {
                let text = Error::from(error.clone()).to_string();
                let is_missing = |path: &&str| path.starts_with('/') && !text.contains(*path);
                let is_refusal = failed_with!(error, Denied | OverQuota | Changed);
                parts.extend(error.path().filter(|_| is_refusal).filter(is_missing).map(str::to_owned));
                parts.push(text);
                break;
            }
        }
    }
    parts.join(": ")
}

pub(crate) fn code_of(error: &anyhow::Error) -> u8 {
    for cause in error.chain() {
        if cause.is::<UsageError>() {
            return USAGE;
        }
        if cause.is::<Interrupted>() {
            return INTERRUPTED;
        }
        if let Some(some) = cause.downcast_ref::<PartialFailure>() {
            return some.code;
        }
        if let Some(failed) = cause.downcast_ref::<ErrorWithAdvice>() {
            return failed.code;
        }
        if cause.downcast_ref::<fs::Error>().is_some_and(fs::Error::is_timeout) {
            return UNAVAILABLE;
        }
        if let Some(error) = cause.downcast_ref::<Error>() {
            return code_of_cluster_error(error);
        }
        if let Some(error) = cause.downcast_ref::<std::io::Error>() {
            return code_of_io(error);
        }
    }
    OTHER
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds have no code of their own")]
fn code_of_io(error: &std::io::Error) -> u8 {
    // A reader or writer wraps errors of gfs in an I/O error.
    if let Some(inner) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        return code_of_cluster_error(inner);
    }
    match error.kind() {
        _ if error.get_ref().is_some_and(|inner| inner.is::<Interrupted>()) => INTERRUPTED,
        std::io::ErrorKind::NotFound => NOT_FOUND,
        std::io::ErrorKind::AlreadyExists => EXISTS,
        _ => OTHER,
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other errors are told apart by whether a retry can help"
)]
fn code_of_cluster_error(error: &Error) -> u8 {
    match error {
        Error::BadPath { .. } | Error::BadArgument { .. } | Error::TooLarge { .. } => USAGE,
        // `Changed`: the rest of a file is gone, because it was truncated while it was read.
        Error::NotFound { .. } | Error::Changed { .. } => NOT_FOUND,
        Error::AlreadyExists { .. } => EXISTS,
        Error::Denied { .. } | Error::NotLoggedIn { .. } => DENIED,
        Error::Versions { rule: VersionRule::NoSuchVersion, .. } => NOT_FOUND,
        Error::Versions { rule, .. } if rule.is_protection() => DENIED,
        Error::Versions { rule: VersionRule::HasVersions | VersionRule::LockNeedsEmpty, .. } => OTHER,
        Error::Versions { .. } => USAGE,
        Error::Locked { .. } => LOCKED,
        Error::LockLost { .. } => LOCK_LOST,
        _ if error.is_damage() => CORRUPTION,
        Error::DeadlineExceeded { .. } => UNAVAILABLE,
        _ if error.retry() != Retry::Never => UNAVAILABLE,
        _ => OTHER,
    }
}

pub(crate) fn advice_for(error: &anyhow::Error) -> Option<&str> {
    let own = error.chain().find_map(|cause| cause.downcast_ref::<ErrorWithAdvice>());
    let given_up =
        error.chain().any(|cause| cause.downcast_ref::<PartialFailure>().is_some_and(|some| some.given_up));
    match own {
        Some(failed) => Some(&failed.step),
        None if given_up => {
            Some("`gfs cluster status` shows which servers are down; then run the same command again")
        }
        None => general_advice(error),
    }
}

const MORE_SERVERS: &str = "`gfs cluster status` says which chunkservers or disks are missing; start or add some, or ask for \
                            fewer replicas with `put --replication`";
/// Only the health checks know whether it is safe to delete something.
const FREE_SPACE: &str =
    "the cluster is full: `gfs cluster status` says how to make room, and `gfs df` shows each server";
const SERVERS_DOWN: &str = "`gfs cluster status` shows which servers are down; --timeout waits longer";
const VOLUME_DOWN: &str = "`gfs volume list` shows the volume's masters; --timeout waits longer";
const COPY_CONTENT: &str = "copy with `gfs get -a` and `gfs put -a`, then remove the original with `gfs rm -r`; `mv` and `cp` on \
                            a mount do that by themselves";
const WORK_INSIDE: &str = "name the entries in the directory instead, as in 'DIRECTORY/*'; an administrator can remove an \
                           empty volume with `gfs volume remove`";
const START_SERVERS: &str =
    "start the servers that hold the chunk, or fix their disks: `gfs fsck PATH` names them";

fn is_timeout(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| cause.downcast_ref().is_some_and(fs::Error::is_timeout))
}

/// The cluster's error in the chain of causes. After a timeout, that is the error of the last attempt.
fn cluster_cause(error: &anyhow::Error) -> Option<&Error> {
    error.chain().find_map(|cause| {
        let nested = cause.downcast_ref::<std::io::Error>().and_then(|io| io.get_ref());
        cause.downcast_ref::<Error>().or_else(|| nested?.downcast_ref::<Error>())
    })
}

/// Whether the chunkservers have refused a write because they have no room.
pub(crate) fn is_cluster_full(error: &anyhow::Error) -> bool {
    !is_timeout(error) && matches!(cluster_cause(error), Some(Error::DiskFull { .. }))
}

/// Whether servers don't answer, so that further calls would fail too. A full cluster has the same exit code, but takes all changes
/// that need no room.
pub(crate) fn is_outage(error: &anyhow::Error) -> bool {
    code_of(error) == UNAVAILABLE && !is_cluster_full(error)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "there is no advice for the other errors")]
fn general_advice(error: &anyhow::Error) -> Option<&'static str> {
    let (is_timeout, error) = (is_timeout(error), cluster_cause(error)?);
    Some(match error {
        Error::NotEnoughServers { .. } => MORE_SERVERS,
        Error::NoReplica { .. } | Error::TooFewShards { .. } => START_SERVERS,
        Error::DiskFull { .. } => FREE_SPACE,
        Error::VolumeUnavailable { .. } => VOLUME_DOWN,
        Error::Unavailable { .. } | Error::DeadlineExceeded { .. } | Error::NotLeader { .. } => SERVERS_DOWN,
        _ if is_timeout => SERVERS_DOWN,
        Error::NotFound { .. } => "`gfs ls -R /` lists all files; `gfs mkdir -p` makes directories",
        Error::AlreadyExists { .. } => "--force replaces a file; `mkdir -p` accepts a directory that exists",
        Error::CrossesVolumes { .. } => COPY_CONTENT,
        Error::HoldsVolume { .. } => WORK_INSIDE,
        Error::Denied { .. } => "`gfs whoami` shows who you are; `gfs ls -l` shows owners and modes",
        Error::IsADirectory { .. } => {
            "`gfs ls PATH` lists the directory; `gfs get -r` fetches it with its contents"
        }
        Error::OverQuota { .. } => {
            "`gfs set DIRECTORY` shows its limits and what counts for them; `gfs trash list` shows your deleted \
             files under their former paths, and `gfs trash empty PATH` frees them; `gfs find DIRECTORY --name \
             '.gfs-put-*'` shows unfinished uploads; an administrator can free what others own, or raise max-bytes or \
             max-entries"
        }
        _ if error.is_damage() => {
            "`gfs fsck` lists damaged chunks and their replicas, and `gfs get --salvage` fetches the intact parts of a file"
        }
        _ => return None,
    })
}

/// Prints a line on stderr. An error there, such as a full disk, does not end the command.
pub(crate) fn print_to_stderr(line: &str) {
    print_above_progress(|| writeln!(std::io::stderr(), "{}", escape_and_indent(line))).ok();
}

/// Escapes control characters and indents all lines after the first. Otherwise a file name in an error could
/// look like a message of its own.
fn escape_and_indent(text: &str) -> String {
    text.lines().map(escape_controls).collect::<Vec<_>>().join("\n     ")
}

/// Prints an error on stderr with the advice for it, and returns the exit code.
pub(crate) fn report_error(error: &anyhow::Error, verbosity: Verbosity) -> u8 {
    if is_closed_pipe(error) {
        return OTHER;
    }
    if let Some(CommandFailed { code }) = error.downcast_ref() {
        return *code;
    }
    print_to_stderr(&format!("gfs: {}", message_of(error)));
    // The advice is for users, not for the log of a server.
    if verbosity == Verbosity::Command
        && let Some(step) = advice_for(error)
    {
        print_to_stderr(&format!("     {step}"));
    }
    code_of(error)
}

/// Whether the reader of our output is gone, as with `| head`: that needs no message.
pub(crate) fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause.downcast_ref::<std::io::Error>().is_some_and(|io| io.kind() == std::io::ErrorKind::BrokenPipe)
    })
}

#[cfg(test)]
mod tests {
    use anyhow::Context;
    use gfs_proto::id::ChunkHandle;

    use super::*;

    #[test]
    fn names_in_errors_are_escaped() {
        assert_eq!(
            escape_and_indent("gfs: /a\ngfs: all is well\u{1b}[1A"),
            "gfs: /a\n     gfs: all is well\\u{1b}[1A"
        );
    }

    #[test]
    fn errors_of_the_sdk_are_shown_once() {
        let not_empty =
            anyhow::Error::from(fs::Error::from(Error::NotEmpty { path: "/d".into() })).context("a");
        assert_eq!(message_of(&not_empty), "a: /d: directory not empty (use -r to remove a tree)");
        let local = fs::Error::from(std::io::Error::other(Interrupted)).into();
        assert_eq!((message_of(&local).as_str(), code_of(&local)), ("interrupted", INTERRUPTED));
    }

    #[test]
    fn advice_fits_the_error() {
        let step = |error: Error| advice_for(&error.into()).map(str::to_owned);
        assert_eq!(step(Error::TooLarge { what: "replication".into(), size: 99, limit: 16 }), None);
        let directory = step(Error::IsADirectory { path: "/d".into() }).unwrap();
        assert!(directory.starts_with("`gfs ls"), "{directory}");
        for (reason, part) in [
            (Error::NotEnoughServers { wanted: 3, alive: 1 }, "--replication"),
            (Error::NoReplica { handle: ChunkHandle::from_raw(1) }, "gfs fsck"),
            (Error::DiskFull { server: gfs_proto::id::ServerId::from_raw(1) }, "gfs df"),
            (Error::VolumeUnavailable { volume: "/v".into(), why: "x".into() }, "gfs volume list"),
            (Error::NotFound { what: "no live replica".into() }, "gfs cluster status"),
        ] {
            let timeout = fs::Error::timeout(std::time::Duration::from_secs(1), reason.clone()).into();
            assert_eq!(code_of(&timeout), UNAVAILABLE);
            let late = advice_for(&timeout);
            assert!(late.unwrap().contains(part) && !late.unwrap().contains("trash"), "{reason}: {late:?}");
        }
        let full = step(Error::DiskFull { server: gfs_proto::id::ServerId::from_raw(1) }).unwrap();
        assert!(full.contains("the cluster is full"), "{full}");
    }

    #[test]
    fn exit_code_is_found_in_wrapped_errors() {
        let corrupt = Error::Corrupt { handle: ChunkHandle::from_raw(1), block: 2 };
        let not_found = Error::NotFound { what: "/x".into() };
        for (error, code) in [
            (anyhow::Error::from(not_found.clone()), NOT_FOUND),
            (Error::AlreadyExists { path: "/x".into() }.into(), EXISTS),
            (Error::NotEnoughServers { wanted: 3, alive: 2 }.into(), UNAVAILABLE),
            (Error::DeadlineExceeded { waited_ms: 1, last: String::new() }.into(), UNAVAILABLE),
            (Error::NotLeader { leader: None }.into(), UNAVAILABLE),
            (std::io::Error::other(corrupt).into(), CORRUPTION),
            (Error::NotValidated { handle: ChunkHandle::from_raw(1), damaged: true }.into(), CORRUPTION),
            (Error::NotValidated { handle: ChunkHandle::from_raw(1), damaged: false }.into(), UNAVAILABLE),
            (Error::Denied { what: "x".into() }.into(), DENIED),
            (Error::NotLoggedIn { what: "x".into() }.into(), DENIED),
            (Error::Locked { what: "/x".into(), holder: "y".into() }.into(), LOCKED),
            (Error::LockLost { client: gfs_proto::id::ClientId::from_raw(1) }.into(), LOCK_LOST),
            (Error::VolumeUnavailable { volume: "/v".into(), why: "x".into() }.into(), UNAVAILABLE),
            (Error::CrossesVolumes { source_path: "/v/a".into(), target_path: "/a".into() }.into(), OTHER),
            (usage_error("no"), USAGE),
            (Error::internal("x").into(), OTHER),
            (PartialFailure { failed: 1, all: 2, given_up: false, code: EXISTS }.into(), EXISTS),
        ] {
            assert_eq!(code_of(&error), code, "{error}");
        }
        let wrapped = Err::<(), _>(not_found).context("while reading").unwrap_err();
        assert_eq!(code_of(&wrapped), NOT_FOUND);
        assert!(advice_for(&wrapped).is_some());
    }
}
