//! The error of all calls in [`fs`](crate::fs): what a program can do about it, and whether the call may have
//! happened.

use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use gfs_transport::outcome::Watch;
use gfs_types::id::TraceId;
use gfs_types::time::to_millis;
use gfs_types::versions::VersionRule;
use gfs_types::{Error as Cause, Retry};

use crate::record::RecordId;
use crate::state::session::scope::is_unfenced_change;
use crate::transfer::whole_files::TransferError;
use crate::values::unfinished_names::is_unfinished;

/// Result with this module's [`struct@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// What kind of error it is. Each kind asks for another reaction.
///
/// | kind | a program can |
/// |---|---|
/// | `NotFound`, `AlreadyExists`, `WrongType`, `NotEmpty`, `InvalidInput` | correct the call |
/// | `CrossesVolumes` | copy the content instead |
/// | `HoldsVolume` | work on the entries in the directory, or ask an operator to remove the volume |
/// | `Protected` | write a new version, or wait until the retention is over |
/// | `Changed` | look again, and decide anew |
/// | `Full`, `TooFewServers` | free space or ask for fewer replicas, or tell an operator |
/// | `PermissionDenied` | log in, or ask the owner or an administrator |
/// | `Unavailable`, `Locked` | try later |
/// | `LockLost` | take the lock again, and look at what others have done meanwhile |
/// | `Damaged`, `Internal` | tell an operator |
/// | `Unsupported` | wait until the servers are upgraded |
/// | `Local` | look at its own files: the cluster is not involved |
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Nothing has this name or id.
    NotFound,
    /// The name is taken.
    AlreadyExists,
    /// A directory is in the place of a file, or the other way round.
    WrongType,
    /// The directory has entries.
    NotEmpty,
    /// The entry has changed, or is another one than the call expects.
    Changed,
    /// A path, a number or an option is not allowed.
    InvalidInput,
    /// A quota is reached, or a disk is full.
    Full,
    /// Fewer chunkservers are alive and have room than the file wants replicas.
    TooFewServers,
    /// Servers did not answer, or could not serve the call, before the client's timeout (`patience`).
    Unavailable,
    /// No replica has undamaged data.
    Damaged,
    /// The servers are too old for this call, or the client is too old for the servers.
    Unsupported,
    /// Reading the program's own source (upload) or writing its sink (download) has failed.
    Local,
    /// A bug, or an answer that this release can't read.
    Internal,
    /// The client has no valid token, or its user may not do this.
    PermissionDenied,
    /// Another client has the lock, and has kept it for as long as the call waited.
    Locked,
    /// The lock that this connection belongs to was lost or released.
    LockLost,
    /// The call needs both places in one [volume](super::Volume), or both outside of volumes: a rename, hard link, copy or
    /// restore, or a change through [`Lock::fs`](super::Lock::fs).
    CrossesVolumes,
    /// The directory is the top of a volume or lies above one, so it can't be moved, removed or copied.
    HoldsVolume,
    /// An object lock forbids this. [`Error::version_rule`] says how.
    Protected,
}

/// Why a call failed.
///
/// ```
/// use gfs_client::fs::{self, ErrorKind, Gfs};
///
/// async fn settings(fs: &Gfs) -> fs::Result<String> {
///     match fs.read_to_string("/settings").await {
///         Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
///         read => read,
///     }
/// }
/// ```
///
/// It converts to [`std::io::Error`] and back, and to [`gfs_client::Error`](crate::Error).
#[derive(Clone)]
pub struct Error(Box<ErrorDetails>);

#[derive(Clone)]
struct ErrorDetails {
    cause: ErrorSource,
    /// The last error before the client gave up, if it did.
    reason: Option<Cause>,
    may_have_happened: bool,
    is_replaced: bool,
    path: String,
    record: Option<RecordId>,
    trail: Option<TraceId>,
}

#[derive(Clone)]
enum ErrorSource {
    Cluster(Cause),
    Local(Arc<io::Error>),
}

impl Error {
    /// What a program can do about this error.
    pub fn kind(&self) -> ErrorKind {
        match &self.0.cause {
            ErrorSource::Cluster(_) if self.0.is_replaced => ErrorKind::Changed,
            ErrorSource::Cluster(cause) => kind_of(self.0.reason.as_ref().unwrap_or(cause)),
            ErrorSource::Local(_) => ErrorKind::Local,
        }
    }
    /// Whether the change may have been made, or may still be made, although the call failed. If this is false,
    /// nothing has changed. Reads change nothing.
    ///
    /// [`Gfs::write`](super::Gfs::write) and [`Gfs::upload`](super::Gfs::upload) never leave a file half
    /// written: the path has either the old or the new one. A write at an offset may have been made in part.
    pub fn may_have_happened(&self) -> bool {
        self.0.may_have_happened
    }
    /// The path that the call was about, as the caller wrote it. `None` if the call was about none.
    pub fn path(&self) -> Option<&str> {
        Some(&*self.0.path).filter(|path| !path.is_empty())
    }
    /// The id of the record that a [`Log`](super::Log) could not append. Append it again with this id: readers
    /// return it once.
    pub fn record_id(&self) -> Option<RecordId> {
        self.0.record
    }
    /// The trace id under which the servers have recorded the call: `gfs slow TRACE` shows their spans. `None` if no
    /// server was called. The text of the error ends with it if the cluster is at fault.
    pub fn trail(&self) -> Option<TraceId> {
        self.0.trail
    }
    /// The error of the server or, if the client gave up, the last one before that. `None` for
    /// [`ErrorKind::Local`].
    pub fn cause(&self) -> Option<&Cause> {
        match &self.0.cause {
            ErrorSource::Cluster(cause) => Some(self.0.reason.as_ref().unwrap_or(cause)),
            ErrorSource::Local(_) => None,
        }
    }
    /// The rule of versions or object locks that has refused the call, if one has.
    pub fn version_rule(&self) -> Option<VersionRule> {
        if let Some(Cause::Versions { rule, .. }) = self.cause() { Some(*rule) } else { None }
    }
    /// Whether the client gave up: the call timed out, or the outcome of an earlier attempt could not be learned.
    /// [`Error::kind`] and [`Error::cause`] then describe the last attempt.
    pub fn is_timeout(&self) -> bool {
        matches!(self.0.cause, ErrorSource::Cluster(Cause::DeadlineExceeded { .. }))
    }
    /// Whether an open file can't be read any more because another file has taken its name. The kind is then
    /// [`ErrorKind::Changed`], although the cause is that the old file is not found. Open the name again.
    pub fn is_replaced(&self) -> bool {
        self.0.is_replaced
    }
    /// The error of a call that gave up after the error `last`. Programs can test their handling of errors with it.
    pub fn timeout(waited: Duration, last: Cause) -> Self {
        let waited_ms = to_millis(waited);
        let mut error =
            Self::new(ErrorSource::Cluster(Cause::DeadlineExceeded { waited_ms, last: last.to_string() }));
        error.0.reason = Some(last);
        error
    }

    /// Gives the error of a call by id, or by the hidden name of an unfinished file, the path that the program knows
    /// for the entry. An error that has another path keeps it.
    #[must_use]
    pub fn named(mut self, path: &str) -> Self {
        let present = &self.0.path;
        let is_telling = present.starts_with('/') && !present.rsplit('/').next().is_some_and(is_unfinished);
        if path.starts_with('/') && !is_telling {
            let address = std::mem::take(&mut self.0.path);
            if let (ErrorSource::Cluster(cause), Some(slash)) = (&mut self.0.cause, address.find('/')) {
                replace_subject(cause, &address[slash..], path);
            }
        }
        self.with_path(path)
    }

    fn new(cause: ErrorSource) -> Self {
        let inner = ErrorDetails {
            cause,
            reason: None,
            may_have_happened: false,
            is_replaced: false,
            path: String::new(),
            record: None,
            trail: None,
        };
        Self(Box::new(inner))
    }
    /// An error of the program's own source or sink.
    pub(super) fn from_local(error: io::Error) -> Self {
        Self::new(ErrorSource::Local(Arc::new(error)))
    }
    pub(super) fn invalid_input(what: impl fmt::Display) -> Self {
        Self::new(ErrorSource::Cluster(Cause::bad_argument(what)))
    }
    /// The error of a call that changes nothing.
    pub(super) fn from_read(cause: Cause, watch: &Watch) -> Self {
        let trail = watch.fail(&cause);
        let mut error = Self::new(ErrorSource::Cluster(cause));
        error.0.trail = trail;
        error.0.reason = error.last_reason(watch);
        error
    }
    /// The error of a call that changes something.
    pub(super) fn from_change(cause: Cause, watch: &Watch) -> Self {
        let may_have_happened = watch.in_doubt() && leaves_outcome_unknown(&cause);
        let mut error = Self::from_read(cause, watch);
        error.0.may_have_happened = may_have_happened;
        error
    }
    /// For a timeout: the error of the last attempt, as `watch` recorded it. `None` if its text differs from the
    /// one in the timeout error: it is then from an earlier step, from which the call had recovered.
    fn last_reason(&self, watch: &Watch) -> Option<Cause> {
        match &self.0.cause {
            ErrorSource::Cluster(Cause::DeadlineExceeded { last, .. }) => {
                watch.last_error().filter(|reason| reason.to_string() == *last)
            }
            ErrorSource::Cluster(_) | ErrorSource::Local(_) => None,
        }
    }

    /// Sets the path, unless the error has one already.
    pub(super) fn with_path(mut self, path: impl fmt::Display) -> Self {
        if self.0.path.is_empty() {
            let path = path.to_string();
            self = self.with_refusal_of(&path);
            self.0.path = path;
        }
        self
    }
    /// Puts the caller's path into a permission error.
    pub(super) fn with_refusal_of(mut self, path: &str) -> Self {
        if let ErrorSource::Cluster(Cause::Denied { what }) = &mut self.0.cause
            && let Some(reason) = reason_of_refusal(what, path)
        {
            *what = format!("{path}: {reason}");
        }
        if let ErrorSource::Cluster(Cause::Versions { what, .. }) = &mut self.0.cause
            && !what.starts_with('/')
            && path.starts_with('/')
        {
            path.clone_into(what);
        }
        self
    }
    /// Marks that the call has certainly changed nothing that the caller can see.
    pub(super) fn without_effect(mut self) -> Self {
        self.0.may_have_happened = false;
        self
    }
    /// Marks that earlier steps of the call have had their effect.
    pub(super) fn with_partial_effect(mut self) -> Self {
        self.0.may_have_happened = true;
        self
    }
    pub(super) fn of_replaced_file(mut self) -> Self {
        self.0.is_replaced = true;
        self
    }
    pub(super) fn with_record_id(mut self, id: RecordId) -> Self {
        self.0.record = Some(id);
        self
    }
}

/// For a call by a directory's id and a name: the masters report only the part below the id, which looks like a whole path.
fn replace_subject(cause: &mut Cause, below_id: &str, path: &str) {
    if let Cause::Denied { what: text }
    | Cause::NotFound { what: text }
    | Cause::AlreadyExists { path: text }
    | Cause::NotADirectory { path: text }
    | Cause::IsADirectory { path: text }
    | Cause::NotEmpty { path: text } = cause
        && text.strip_prefix(below_id).is_some_and(|rest| rest.is_empty() || rest.starts_with(": "))
    {
        text.replace_range(..below_id.len(), path);
    }
}

/// The reason in the text of a refusal, if the text is about the entry at `path`. The masters name what they were
/// asked for, or where they stopped: an id, one name, the directory, or the hidden name of an unfinished file.
fn reason_of_refusal<'a>(what: &'a str, path: &str) -> Option<&'a str> {
    let (directory, _) = path.rsplit_once('/').filter(|_| path.starts_with('/'))?;
    let is_id = |subject: &str| {
        let digits = subject.strip_prefix('e').and_then(|rest| rest.split(':').next());
        digits.is_some_and(|digits| digits.parse::<u64>().is_ok())
    };
    let is_this = |subject: &str| {
        let hidden =
            subject.strip_prefix(directory).and_then(|rest| rest.strip_prefix('/')).unwrap_or(subject);
        is_id(subject)
            || is_unfinished(hidden)
            || subject == directory
            || path.split('/').any(|name| name == subject)
    };
    // Names and reasons can contain the separator, too.
    let mut splits =
        what.match_indices(": ").map(|(at, separator)| (&what[..at], &what[at + separator.len()..]));
    splits.find(|(subject, _)| is_this(subject)).map(|(_, reason)| reason)
}

/// Whether earlier attempts may have succeeded despite this error. Any other error is the request's final answer: all
/// repeats get the same one.
fn leaves_outcome_unknown(error: &Cause) -> bool {
    matches!(
        error,
        Cause::DeadlineExceeded { .. }
            | Cause::SessionExpired { .. }
            | Cause::LockLost { .. }
            | Cause::Unavailable { .. }
            | Cause::VolumeUnavailable { .. }
            | Cause::Internal { .. }
            | Cause::Newer { .. }
            // The token may have been revoked between two attempts.
            | Cause::NotLoggedIn { .. }
    )
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other errors mean that the cluster does not work now"
)]
fn kind_of(error: &Cause) -> ErrorKind {
    match error {
        Cause::NotFound { .. } => ErrorKind::NotFound,
        Cause::AlreadyExists { .. } => ErrorKind::AlreadyExists,
        Cause::NotADirectory { .. } | Cause::IsADirectory { .. } => ErrorKind::WrongType,
        Cause::NotEmpty { .. } => ErrorKind::NotEmpty,
        Cause::Changed { .. } => ErrorKind::Changed,
        Cause::BadPath { .. }
        | Cause::BadArgument { .. }
        | Cause::TooLarge { .. }
        | Cause::BadRename { .. }
        | Cause::IsVolume { .. }
        | Cause::WrongCluster { .. } => ErrorKind::InvalidInput,
        Cause::OverQuota { .. } | Cause::DiskFull { .. } | Cause::MastersFull { .. } => ErrorKind::Full,
        Cause::NotEnoughServers { .. } => ErrorKind::TooFewServers,
        Cause::Denied { .. } | Cause::NotLoggedIn { .. } => ErrorKind::PermissionDenied,
        Cause::NotUpgraded { .. } | Cause::UnsupportedVersion { .. } => ErrorKind::Unsupported,
        Cause::Internal { .. } | Cause::Newer { retry: Retry::Never, .. } => ErrorKind::Internal,
        Cause::Locked { .. } => ErrorKind::Locked,
        Cause::LockLost { .. } => ErrorKind::LockLost,
        Cause::CrossesVolumes { .. } => ErrorKind::CrossesVolumes,
        Cause::HoldsVolume { .. } => ErrorKind::HoldsVolume,
        Cause::Versions { rule, .. } => match rule {
            VersionRule::NoSuchVersion => ErrorKind::NotFound,
            VersionRule::IsMarker => ErrorKind::WrongType,
            VersionRule::HasVersions | VersionRule::LockNeedsEmpty => ErrorKind::NotEmpty,
            rule if rule.is_protection() => ErrorKind::Protected,
            _ => ErrorKind::InvalidInput,
        },
        damage if damage.is_damage() => ErrorKind::Damaged,
        _ => ErrorKind::Unavailable,
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.0.path;
        let text = match &self.0.cause {
            ErrorSource::Cluster(_) if self.0.is_replaced => {
                format!("{path} was replaced after it was opened: open it again")
            }
            // The cause's own text names a command line option, which means nothing to SDK users.
            ErrorSource::Cluster(Cause::NotEmpty { path }) => {
                format!("{path}: the directory is not empty: remove it recursively")
            }
            ErrorSource::Cluster(cause @ Cause::CrossesVolumes { source_path, .. })
                if is_unfenced_change(cause) =>
            {
                format!(
                    "{path} and the lock {source_path} are in different volumes, so the lock can't protect this change: \
                 take a lock in the same volume, or use the connection that took the lock"
                )
            }
            ErrorSource::Cluster(cause) => cause.to_string(),
            ErrorSource::Local(error) => error.to_string(),
        };
        if !text.contains(path.as_str()) {
            write!(f, "{path}: ")?;
        }
        f.write_str(&text)?;
        if self.0.may_have_happened {
            f.write_str("; the change may have been made")?;
        }
        let is_fault =
            matches!(self.kind(), ErrorKind::Unavailable | ErrorKind::Damaged | ErrorKind::Internal);
        self.0.trail.filter(|_| is_fault).map_or(Ok(()), |trail| write!(f, " (trace {trail})"))
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Error");
        shown.field("kind", &self.kind()).field("may_have_happened", &self.0.may_have_happened);
        shown.field("text", &self.to_string()).finish()
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match &self.0.cause {
            // Hide this source: error reports would print its text, which names a command line option.
            ErrorSource::Cluster(Cause::NotEmpty { .. }) => None,
            ErrorSource::Cluster(cause) if is_unfenced_change(cause) => None,
            ErrorSource::Cluster(_) => self.cause().map(|cause| cause as &dyn StdError),
            ErrorSource::Local(error) => Some(&**error),
        }
    }
}

impl From<Cause> for Error {
    /// Converts an error of [`Client`](crate::Client). Such errors don't record whether a request was sent, so after a
    /// timeout or a similar error [`Error::may_have_happened`] is true.
    fn from(cause: Cause) -> Self {
        let may_have_happened = leaves_outcome_unknown(&cause);
        let mut error = Self::new(ErrorSource::Cluster(cause));
        error.0.may_have_happened = may_have_happened;
        error
    }
}
impl From<TransferError> for Error {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Local(error) => Self::from_local(error),
            TransferError::Gfs(error) => error.into(),
        }
    }
}
impl From<io::Error> for Error {
    /// Unwraps a gfs error that was converted to `io::Error`. Any other error becomes [`ErrorKind::Local`].
    fn from(error: io::Error) -> Self {
        let inner = error.get_ref();
        if let Some(own) = inner.and_then(|inner| inner.downcast_ref::<Self>()) {
            return own.clone();
        }
        match inner.and_then(|inner| inner.downcast_ref::<Cause>()) {
            Some(cause) => cause.clone().into(),
            None => Self::from_local(error),
        }
    }
}
impl From<Error> for Cause {
    fn from(error: Error) -> Self {
        match error.0.cause {
            ErrorSource::Cluster(cause) => cause,
            ErrorSource::Local(error) => Self::internal(format!("local error: {error}")),
        }
    }
}
impl From<Error> for io::Error {
    /// The result contains the error: [`std::io::Error::get_ref`] returns it.
    fn from(error: Error) -> Self {
        let kind = match error.kind() {
            ErrorKind::NotFound => io::ErrorKind::NotFound,
            ErrorKind::AlreadyExists => io::ErrorKind::AlreadyExists,
            ErrorKind::WrongType => match error.cause() {
                Some(Cause::IsADirectory { .. }) => io::ErrorKind::IsADirectory,
                Some(_) | None => io::ErrorKind::NotADirectory,
            },
            ErrorKind::NotEmpty => io::ErrorKind::DirectoryNotEmpty,
            ErrorKind::Changed => io::ErrorKind::StaleNetworkFileHandle,
            ErrorKind::InvalidInput => io::ErrorKind::InvalidInput,
            ErrorKind::Full => match error.cause() {
                Some(Cause::OverQuota { .. }) => io::ErrorKind::QuotaExceeded,
                Some(_) | None => io::ErrorKind::StorageFull,
            },
            ErrorKind::TooFewServers => io::ErrorKind::StorageFull,
            ErrorKind::Unavailable => io::ErrorKind::TimedOut,
            ErrorKind::Damaged => io::ErrorKind::InvalidData,
            ErrorKind::Unsupported => io::ErrorKind::Unsupported,
            ErrorKind::Local => match &error.0.cause {
                ErrorSource::Local(own) => own.kind(),
                ErrorSource::Cluster(_) => io::ErrorKind::Other,
            },
            ErrorKind::Locked => io::ErrorKind::WouldBlock,
            ErrorKind::CrossesVolumes => io::ErrorKind::CrossesDevices,
            ErrorKind::HoldsVolume => io::ErrorKind::ResourceBusy,
            ErrorKind::Internal | ErrorKind::LockLost => io::ErrorKind::Other,
            ErrorKind::PermissionDenied | ErrorKind::Protected => io::ErrorKind::PermissionDenied,
        };
        Self::new(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::id::{ChunkHandle, ClientId, ServerId};
    use gfs_types::path::PathError;

    use super::*;

    #[test]
    fn each_cause_has_its_kind_here_and_in_std() {
        let (path, what) = (|| "/a".to_owned(), || "x".to_owned());
        let handle = ChunkHandle::from_raw(1);
        for (cause, kind, std) in [
            (Cause::NotFound { what: what() }, ErrorKind::NotFound, io::ErrorKind::NotFound),
            (Cause::AlreadyExists { path: path() }, ErrorKind::AlreadyExists, io::ErrorKind::AlreadyExists),
            (Cause::IsADirectory { path: path() }, ErrorKind::WrongType, io::ErrorKind::IsADirectory),
            (Cause::NotADirectory { path: path() }, ErrorKind::WrongType, io::ErrorKind::NotADirectory),
            (Cause::NotEmpty { path: path() }, ErrorKind::NotEmpty, io::ErrorKind::DirectoryNotEmpty),
            (Cause::Changed { what: what() }, ErrorKind::Changed, io::ErrorKind::StaleNetworkFileHandle),
            (Cause::bad_path("a", PathError::Dots), ErrorKind::InvalidInput, io::ErrorKind::InvalidInput),
            (
                Cause::OverQuota { directory: path(), what: what(), limit: 1 },
                ErrorKind::Full,
                io::ErrorKind::QuotaExceeded,
            ),
            (Cause::DiskFull { server: ServerId::from_raw(1) }, ErrorKind::Full, io::ErrorKind::StorageFull),
            (
                Cause::NotEnoughServers { wanted: 3, alive: 1 },
                ErrorKind::TooFewServers,
                io::ErrorKind::StorageFull,
            ),
            (Cause::NoReplica { handle }, ErrorKind::Unavailable, io::ErrorKind::TimedOut),
            (Cause::Corrupt { handle, block: 0 }, ErrorKind::Damaged, io::ErrorKind::InvalidData),
            (Cause::NotValidated { handle, damaged: true }, ErrorKind::Damaged, io::ErrorKind::InvalidData),
            (Cause::NotValidated { handle, damaged: false }, ErrorKind::Unavailable, io::ErrorKind::TimedOut),
            (Cause::Locked { what: path(), holder: what() }, ErrorKind::Locked, io::ErrorKind::WouldBlock),
            (Cause::LockLost { client: ClientId::from_raw(1) }, ErrorKind::LockLost, io::ErrorKind::Other),
            (Cause::NotUpgraded { what: what() }, ErrorKind::Unsupported, io::ErrorKind::Unsupported),
            (Cause::Denied { what: what() }, ErrorKind::PermissionDenied, io::ErrorKind::PermissionDenied),
            (
                Cause::NotLoggedIn { what: what() },
                ErrorKind::PermissionDenied,
                io::ErrorKind::PermissionDenied,
            ),
            (
                Cause::CrossesVolumes { source_path: path(), target_path: what() },
                ErrorKind::CrossesVolumes,
                io::ErrorKind::CrossesDevices,
            ),
            (
                Cause::HoldsVolume { path: path(), volume: what() },
                ErrorKind::HoldsVolume,
                io::ErrorKind::ResourceBusy,
            ),
            (
                Cause::VolumeUnavailable { volume: path(), why: what() },
                ErrorKind::Unavailable,
                io::ErrorKind::TimedOut,
            ),
            (Cause::internal("x"), ErrorKind::Internal, io::ErrorKind::Other),
        ] {
            let error = Error::from(cause.clone()).with_path("/a");
            assert_eq!((error.kind(), error.path(), error.cause()), (kind, Some("/a"), Some(&cause)));
            assert!(error.to_string().contains("/a"), "{error}");
            let converted = io::Error::from(error);
            assert_eq!(converted.kind(), std);
            assert_eq!(Cause::from(Error::from(converted)), cause);
        }
    }

    #[test]
    fn refusals_name_the_path_of_the_call() {
        let refusal = |what: &str| Error::from(Cause::Denied { what: what.to_owned() });
        let hidden = crate::values::unfinished_names::unfinished_name(7);
        let expected = "permission denied: /a/b: c: no: ask";
        for subject in
            ["e12", "e12:/", "e12:/f", "a", "b: c", "/a", "/a/b: c", &hidden, &format!("/a/{hidden}")]
        {
            let error = refusal(&format!("{subject}: no: ask"));
            assert_eq!(error.clone().with_path("/a/b: c").to_string(), expected);
            assert_eq!(error.with_path("e12").named("/a/b: c").to_string(), expected);
        }
        for other in ["/target: no", "bob may not call Backup: only administrators"] {
            assert_eq!(refusal(other).with_path("/f").to_string(), format!("/f: permission denied: {other}"));
        }
        assert_eq!(refusal("f: no").with_path("/f").named("/g").path(), Some("/f"));
    }

    #[test]
    fn errors_of_a_call_by_id_and_name_get_the_whole_path() {
        let causes = |path: &str| {
            [
                Cause::Denied { what: format!("{path}: no") },
                Cause::NotFound { what: path.to_owned() },
                Cause::AlreadyExists { path: path.to_owned() },
                Cause::NotADirectory { path: path.to_owned() },
                Cause::IsADirectory { path: path.to_owned() },
                Cause::NotEmpty { path: path.to_owned() },
            ]
        };
        for (reported, expected) in [("/f", "/a/f"), ("/file", "/file")] {
            for (cause, expected) in causes(reported).into_iter().zip(causes(expected)) {
                assert_eq!(Error::from(cause).with_path("e12/f").named("/a/f").cause(), Some(&expected));
            }
        }
    }

    #[test]
    fn local_errors_keep_their_kind() {
        let error = Error::from(io::Error::from(io::ErrorKind::PermissionDenied));
        assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::Local, false));
        assert!(error.cause().is_none() && error.source().is_some());
        assert_eq!(io::Error::from(error).kind(), io::ErrorKind::PermissionDenied);
    }

    #[test]
    fn text_names_no_option_of_the_command_line() {
        let error = Error::from(Cause::NotEmpty { path: "/d".into() }).with_path("/d");
        assert_eq!(error.to_string(), "/d: the directory is not empty: remove it recursively");
        assert!(error.source().is_none());
    }

    #[test]
    fn doubt_is_reported_only_if_no_answer_came() {
        let watch = Watch::default();
        let client = ClientId::from_raw(1);
        assert!(!Error::from_change(Cause::SessionExpired { client }, &watch).may_have_happened());
        assert!(Error::from(Cause::SessionExpired { client }).may_have_happened());
        assert!(!Error::from(Cause::AlreadyExists { path: "/a".into() }).may_have_happened());
    }
}
