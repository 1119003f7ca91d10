"""Arguments and results of calls."""

import enum
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, TypeAlias, TypedDict

if TYPE_CHECKING:
    from typing_extensions import Buffer as Buffer
else:
    Buffer = bytes | bytearray | memoryview

Path: TypeAlias = str | os.PathLike[str]

Location: TypeAlias = Path | int | tuple[int, str]
"""A path from the root, the id of an entry, or the id of a directory and a name in it."""

Content: TypeAlias = str | Buffer
"""A text, which is stored as UTF-8, or any object with a buffer, such as `bytes` or a NumPy array."""

# The SDK sends a file in units of this size, and stores a file of one unit in a single step.
UNIT_BYTES = 1 << 20
# The name of a file that a client has not finished.
UNFINISHED = re.compile(r"\.gfs-put-[0-9a-f]{16}")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Kind(enum.StrEnum):
    """The kind of an entry."""

    FILE = "file"
    DIRECTORY = "directory"
    SYMLINK = "symlink"
    FIFO = "fifo"
    SOCKET = "socket"
    CHARACTER_DEVICE = "character_device"
    BLOCK_DEVICE = "block_device"


class Versioning(enum.StrEnum):
    """Whether a directory keeps the files that are replaced or removed below it."""

    OFF = "off"
    ON = "on"
    SUSPENDED = "suspended"
    """The old versions stay, but new files have the id `null` and replace each other."""


class RetentionMode(enum.StrEnum):
    """Who can end a retention early."""

    GOVERNANCE = "governance"
    """Administrators, if they ask for it."""
    COMPLIANCE = "compliance"
    """Nobody."""


@dataclass(frozen=True, slots=True)
class Retention:
    """Keeps a version from being removed until a date. The masters store milliseconds."""

    mode: RetentionMode
    until: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectLock:
    """The settings of a locked directory."""

    default: tuple[RetentionMode, timedelta] | None = None
    """The retention that a new file gets unless it comes with one."""
    longest: timedelta | None = None
    """The longest compliance retention. `None` keeps the present limit, which is ten years at first."""


@dataclass(frozen=True, slots=True)
class Coding:
    """How the cold chunks below a directory are stored. The masters convert them in the background."""

    code: str | None
    """The numbers of data and parity shards, such as `"4+2"`. `None` turns shards back into replicas."""
    after_seconds: float = 86_400
    """A chunk is cold if it has not been written for this long."""
    racks: int | None = None
    """How many lost racks the shards must survive. `None` means as many as the replicas do."""


class Changes(TypedDict, total=False):
    """The keywords that set attributes. `Gfs.change` takes them, and so do the calls that make an entry."""

    permissions: int
    """For example `0o640`. A secured cluster enforces permissions and owners."""
    owner: int
    group: int
    modified: datetime
    modified_ns: int
    """Nanoseconds since 1970, as in `os.stat`."""
    accessed: datetime
    accessed_ns: int
    replication: int | None
    """The wanted number of replicas. With `None`, a directory above decides."""
    trash_seconds: float | None
    """How long the entry stays in the trash once it is deleted. With `None`, a directory above decides."""
    coding: Coding | None
    """The erasure code of a directory. With `None`, a directory above decides."""
    entries_max: int | None
    """The most files and directories that may be below a directory. `None` means no limit."""
    bytes_max: int | None
    """The most bytes that may be below a directory. `None` means no limit."""
    xattrs: Mapping[str, Content]
    """Extended attributes to set. The others stay."""
    retention: Retention
    """Only for a new file in a locked directory. `Gfs.retain` changes it later."""
    legal_hold: bool
    """Only for a new file in a locked directory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Attributes:
    """What `Gfs.stat` knows of a file, a directory or a link."""

    name: str
    """Empty for the root, and if the entry was looked up by its id."""
    kind: Kind
    size: int | None
    """The bytes of a file, or of a link's target. `None` if the masters don't know them."""
    size_is_exact: bool = field(repr=False)
    """If not, a client may be writing the file, and `size` may be some seconds old. `File.size` is exact."""
    id: int
    """Never reused, and the same after a rename. Calls take it in place of a path."""
    parent: int | None = field(repr=False)
    """The id of the directory that has this name."""
    version: str
    """Changes with the content and with each attribute. `if_unchanged` takes it."""
    created_ns: int = field(repr=False)
    modified_ns: int = field(repr=False)
    changed_ns: int = field(repr=False)
    accessed_ns: int | None = field(repr=False)
    """Only there if a program has set it: reads don't."""
    permissions: int = field(repr=False)
    owner: int | None = field(repr=False)
    group: int | None = field(repr=False)
    links: int = field(repr=False)
    replication: int | None = field(repr=False)
    trash_seconds: float | None = field(repr=False)
    target: str | None = field(repr=False)
    """What a symbolic link points to."""
    device: tuple[int, int] | None = field(repr=False)
    """The major and the minor number of a device."""
    xattrs: dict[str, bytes] = field(repr=False, hash=False)
    """The extended attributes that `Gfs.scandir` was asked for."""
    volume: int = field(default=0, repr=False)
    """The number of the `Volume` that has the entry; 0 outside of volumes."""
    is_stub: bool = field(default=False, repr=False)
    """Whether this lists a volume that did not answer. Only `name`, `kind`, `id` and `parent` are certain."""
    versioning: Versioning = field(default=Versioning.OFF, repr=False)
    """Of the directory that has the setting."""
    object_lock: ObjectLock | None = field(default=None, repr=False)
    """Of the directory that has the setting."""
    coding: Coding | None = field(default=None, repr=False)
    """Of the directory that has the setting."""
    version_id: str = field(default="null", repr=False)
    """Names a file among the versions of its path; `null` unless it got its name while they were on."""
    is_immutable: bool = field(default=False, repr=False)
    """Whether the file is in a locked directory, so that it can't be changed."""
    retention: Retention | None = field(default=None, repr=False)
    """It may be over."""
    legal_hold: bool = field(default=False, repr=False)

    @property
    def created(self) -> datetime:
        """When the entry was made."""
        return from_ns(self.created_ns)

    @property
    def modified(self) -> datetime:
        """When the content last changed; for a directory, its list of names."""
        return from_ns(self.modified_ns)

    @property
    def changed(self) -> datetime:
        """When the content or an attribute last changed."""
        return from_ns(self.changed_ns)

    def is_file(self) -> bool:
        """Whether the entry is a regular file."""
        return self.kind is Kind.FILE

    def is_dir(self) -> bool:
        """Whether the entry is a directory."""
        return self.kind is Kind.DIRECTORY

    def is_symlink(self) -> bool:
        """Whether the entry is a symbolic link."""
        return self.kind is Kind.SYMLINK


class Found(NamedTuple):
    """An entry that `Gfs.find` has found. The path begins with that of the search."""

    path: str
    attributes: Attributes


@dataclass(frozen=True, slots=True, kw_only=True)
class Trashed:
    """A deleted file or directory that `Gfs.restore` can bring back."""

    path: str
    id: int
    kind: Kind
    deleted: datetime
    until: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class Undeleted:
    """What `Gfs.undelete` has done with one path, or would do."""

    path: str
    target: str
    outcome: Literal["restored", "version", "written_since", "exists", "skipped", "failed"]
    """`version`: an old version again. `written_since`: has later writes. `skipped`: a journal or lock."""
    error: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaLocation:
    """A chunkserver that has a replica."""

    address: str
    """`host:port`, as the server advertises it."""
    host: str
    rack: str
    """Empty if none was configured."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChunkLocation:
    """The bytes of a file that one chunk covers, and its replicas on live servers, the nearest first."""

    offset: int
    size: int
    replicas: tuple[ReplicaLocation, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """What is below a directory, and its quotas. Bytes are not multiplied by their replicas."""

    files: int
    directories: int
    bytes: int
    entries_max: int | None
    bytes_max: int | None
    bytes_left: int | None
    """What may still be added, if this directory or one above has a limit."""
    replication: int | None
    """How many replicas a new file gets there."""
    complete: bool
    """Whether everything is counted."""
    versions: int = 0
    """Old versions and delete markers. They count at the directory that has versions, and above it."""
    version_bytes: int = 0
    """The bytes of old versions. They count for quotas, but not in `bytes`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Volume:
    """A subtree with masters of its own. Nothing can be renamed, linked or copied across its border."""

    number: int
    """From 1 to 63, and never used again."""
    path: str
    masters: list[str] = field(hash=False)
    state: str
    """`new`, `serving` or `leaving`. This does not say whether the volume answers."""


def from_ns(ns: int) -> datetime:
    return _EPOCH + timedelta(microseconds=ns // 1000)


def to_ns(time: datetime) -> int:
    return (time.astimezone(UTC) - _EPOCH) // timedelta(microseconds=1) * 1000


def parse_attributes(fields: dict[str, Any]) -> Attributes:
    fields["kind"] = Kind(fields["kind"])
    fields["versioning"] = Versioning(fields["versioning"])
    if retention := fields["retention"]:
        until = from_ns(retention["until_ms"] * 1_000_000)
        fields["retention"] = Retention(_mode_of(retention["is_compliance"]), until)
    if lock := fields["object_lock"]:
        default, longest = lock["default"], lock["longest_seconds"]
        fields["object_lock"] = ObjectLock(
            default=default and (_mode_of(default[0]), timedelta(seconds=default[1])),
            longest=longest and timedelta(seconds=longest),
        )
    if coding := fields["coding"]:
        fields["coding"] = Coding(**coding) if coding["code"] else Coding(None)
    return Attributes(**fields)


def _mode_of(is_compliance: bool) -> RetentionMode:
    return RetentionMode.COMPLIANCE if is_compliance else RetentionMode.GOVERNANCE


def is_compliance(mode: RetentionMode) -> bool:
    """Refuses a misspelled mode, which would give the weaker one."""
    return RetentionMode(mode) is RetentionMode.COMPLIANCE


def encode_retention(retention: Retention) -> dict[str, Any]:
    until_ms = max(to_ns(retention.until) // 1_000_000, 0)
    return {"is_compliance": is_compliance(retention.mode), "until_ms": until_ms}


def parse_chunk_location(fields: dict[str, Any]) -> ChunkLocation:
    replicas = tuple(ReplicaLocation(**replica) for replica in fields["replicas"])
    return ChunkLocation(offset=fields["offset"], size=fields["size"], replicas=replicas)


def parse_trashed(fields: dict[str, Any]) -> Trashed:
    return Trashed(
        path=fields["path"],
        id=fields["id"],
        kind=Kind.DIRECTORY if fields["is_directory"] else Kind.FILE,
        deleted=from_ns(fields["deleted_ms"] * 1_000_000),
        until=from_ns(fields["until_ms"] * 1_000_000),
    )


def encode_changes(changes: Changes) -> dict[str, Any]:
    encoded: dict[str, Any] = dict(changes)
    for name in ("modified", "accessed"):
        if name in encoded:
            encoded[f"{name}_ns"] = to_ns(encoded.pop(name))
    if "xattrs" in encoded:
        encoded["xattrs"] = dict(encoded["xattrs"])
    if "retention" in encoded:
        encoded["retention"] = encode_retention(encoded["retention"])
    return encoded


def version_of(seen: Attributes | str | None) -> str | None:
    return seen.version if isinstance(seen, Attributes) else seen
