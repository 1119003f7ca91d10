"""The exceptions. Each is also the built-in one that a local file would raise."""

import enum
import errno
from typing import Any, ClassVar


class ErrorKind(enum.StrEnum):
    """What a program can do about an error. The kinds are those of the Rust SDK."""

    NOT_FOUND = "not_found"
    ALREADY_EXISTS = "already_exists"
    WRONG_TYPE = "wrong_type"
    NOT_EMPTY = "not_empty"
    CHANGED = "changed"
    INVALID_INPUT = "invalid_input"
    FULL = "full"
    TOO_FEW_SERVERS = "too_few_servers"
    UNAVAILABLE = "unavailable"
    DAMAGED = "damaged"
    UNSUPPORTED = "unsupported"
    INTERNAL = "internal"
    PERMISSION_DENIED = "permission_denied"
    LOCKED = "locked"
    LOCK_LOST = "lock_lost"
    CROSSES_VOLUMES = "crosses_volumes"
    HOLDS_VOLUME = "holds_volume"
    PROTECTED = "protected"


class Error(OSError):
    """A call of gfs has failed. `filename` is the path that it was about."""

    # Tracebacks show the public name.
    __module__ = "gfs"

    kind: ClassVar[ErrorKind] = ErrorKind.INTERNAL
    _errno: ClassVar[int] = errno.EIO

    may_have_happened: bool = False
    """If false, nothing has changed. If true, no answer came: look whether the change is there."""

    record_id: str | None = None
    """The id of the record that `Log.append` could not append. Repeat the call with this id."""

    trail: str | None = None
    """The trace id of the call: `gfs slow TRACE` shows the spans that the servers have recorded."""

    def __init__(self, message: str, path: str | None = None) -> None:
        super().__init__(self._errno, message, path)

    def __init_subclass__(cls) -> None:
        if cls.__module__ == __name__:
            cls.__module__ = "gfs"

    def __str__(self) -> str:
        return str(self.strerror)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.strerror, self.filename), self.__dict__


class NotFoundError(Error, FileNotFoundError):
    """Nothing has this name or id."""

    kind = ErrorKind.NOT_FOUND
    _errno = errno.ENOENT


class AlreadyExistsError(Error, FileExistsError):
    """The name is taken."""

    kind = ErrorKind.ALREADY_EXISTS
    _errno = errno.EEXIST


class IsDirectoryError(Error, IsADirectoryError):
    """A directory is in the place of a file."""

    kind = ErrorKind.WRONG_TYPE
    _errno = errno.EISDIR


class NotDirectoryError(Error, NotADirectoryError):
    """A file is in the place of a directory."""

    kind = ErrorKind.WRONG_TYPE
    _errno = errno.ENOTDIR


class NotEmptyError(Error):
    """The directory has entries."""

    kind = ErrorKind.NOT_EMPTY
    _errno = errno.ENOTEMPTY


class ChangedError(Error):
    """The entry is not the one that the call expects: look again, and decide anew."""

    kind = ErrorKind.CHANGED
    _errno = errno.ESTALE


class InvalidInputError(Error, ValueError):
    """A path, a number or an option is not allowed."""

    kind = ErrorKind.INVALID_INPUT
    _errno = errno.EINVAL


class FullError(Error):
    """A disk is full, or a quota is reached."""

    kind = ErrorKind.FULL
    _errno = errno.ENOSPC


class OverQuotaError(FullError):
    """The quota of a directory is reached."""

    _errno = errno.EDQUOT


class TooFewServersError(Error):
    """Fewer chunkservers are alive and have room than the file wants replicas."""

    kind = ErrorKind.TOO_FEW_SERVERS
    _errno = errno.ENOSPC


class UnavailableError(Error, TimeoutError):
    """The call made no progress for `patience` seconds: try later."""

    kind = ErrorKind.UNAVAILABLE
    _errno = errno.ETIMEDOUT


class DamagedError(Error):
    """No replica has undamaged data."""

    kind = ErrorKind.DAMAGED
    _errno = errno.EIO


class UnsupportedError(Error):
    """The servers are too old for this call, or this package is too old for the servers."""

    kind = ErrorKind.UNSUPPORTED
    _errno = errno.ENOTSUP


class PermissionDeniedError(Error, PermissionError):
    """The program has no valid token, or its user may not do this."""

    kind = ErrorKind.PERMISSION_DENIED
    _errno = errno.EACCES


class LockedError(Error, BlockingIOError):
    """Another client has kept the lock for as long as the call waited."""

    kind = ErrorKind.LOCKED
    _errno = errno.EAGAIN


class LockLostError(Error):
    """The lock was lost or released: take it again, and look at what others have done meanwhile."""

    kind = ErrorKind.LOCK_LOST
    _errno = errno.ENOLCK


class CrossesVolumesError(Error):
    """The call needs both places in one volume, or both outside of volumes: copy the content instead."""

    kind = ErrorKind.CROSSES_VOLUMES
    _errno = errno.EXDEV


class HoldsVolumeError(Error):
    """The directory is the top of a volume or lies above one, so it can't be moved, removed or copied."""

    kind = ErrorKind.HOLDS_VOLUME
    _errno = errno.EBUSY


class ProtectedError(Error, PermissionError):
    """An object lock forbids the call. The message says until when."""

    kind = ErrorKind.PROTECTED
    _errno = errno.EPERM


class InternalError(Error):
    """A bug, or an answer that this release can't read."""
