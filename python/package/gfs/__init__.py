"""Files, directories and logs of a gfs cluster.

    import gfs

    with gfs.Gfs("127.0.0.1:7000") as fs:
        fs.write("/notes/today", "Files are broken into chunks.", parents=True)
        print(fs.read_text("/notes/today"))

Calls block, release the GIL meanwhile, and can be stopped with Ctrl-C. With fsspec installed, pandas and
others understand `gfs://HOST:PORT/PATH`.
"""

from ._connection import Gfs
from ._errors import (
    AlreadyExistsError,
    ChangedError,
    CrossesVolumesError,
    DamagedError,
    Error,
    ErrorKind,
    FullError,
    HoldsVolumeError,
    InternalError,
    InvalidInputError,
    IsDirectoryError,
    LockedError,
    LockLostError,
    NotDirectoryError,
    NotEmptyError,
    NotFoundError,
    OverQuotaError,
    PermissionDeniedError,
    ProtectedError,
    TooFewServersError,
    UnavailableError,
    UnsupportedError,
)
from ._events import Event, EventKind, Events
from ._file import File
from ._lock import ListedLock, Lock, LockList
from ._log import Log, Record, Records
from ._native import VERSION
from ._values import (
    Attributes,
    Changes,
    ChunkLocation,
    Coding,
    Content,
    Found,
    Kind,
    Location,
    ObjectLock,
    ReplicaLocation,
    Retention,
    RetentionMode,
    Trashed,
    Undeleted,
    Usage,
    Versioning,
    Volume,
)
from ._versions import FileVersion

__version__ = VERSION

__all__ = [
    "AlreadyExistsError",
    "Attributes",
    "ChangedError",
    "Changes",
    "ChunkLocation",
    "Coding",
    "Content",
    "CrossesVolumesError",
    "DamagedError",
    "Error",
    "ErrorKind",
    "Event",
    "EventKind",
    "Events",
    "File",
    "FileVersion",
    "Found",
    "FullError",
    "Gfs",
    "HoldsVolumeError",
    "InternalError",
    "InvalidInputError",
    "IsDirectoryError",
    "Kind",
    "ListedLock",
    "Location",
    "Lock",
    "LockList",
    "LockLostError",
    "LockedError",
    "Log",
    "NotDirectoryError",
    "NotEmptyError",
    "NotFoundError",
    "ObjectLock",
    "OverQuotaError",
    "PermissionDeniedError",
    "ProtectedError",
    "Record",
    "Records",
    "ReplicaLocation",
    "Retention",
    "RetentionMode",
    "TooFewServersError",
    "Trashed",
    "UnavailableError",
    "Undeleted",
    "UnsupportedError",
    "Usage",
    "Versioning",
    "Volume",
]
