"""The connection to a cluster, with the calls for files and directories."""

from __future__ import annotations

import atexit
import contextlib
import functools
import io
import itertools
import os
import weakref
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from typing import Any, Literal, Self, TypeAlias, TypeVar, Unpack, overload

from . import _local, _native
from ._errors import (
    AlreadyExistsError,
    InvalidInputError,
    NotDirectoryError,
    NotFoundError,
)
from ._events import Events
from ._file import File, TextFile, discard_after_crash
from ._lock import ListedLock, Lock, LockList, release_all
from ._log import Log
from ._opening import ask_for_user, begin_file, check_rights
from ._process import PerProcess
from ._transfers import Sink, Source, permissions_of_copy, read_pieces, stream, write_all
from ._values import (
    Attributes,
    Changes,
    Content,
    Found,
    Kind,
    Location,
    Path,
    Trashed,
    Undeleted,
    Usage,
    Volume,
    encode_changes,
    parse_attributes,
    parse_trashed,
    to_ns,
    version_of,
)
from ._versions import VersionCalls

TextMode: TypeAlias = Literal["r", "w", "x", "a", "r+", "w+", "x+", "a+", "rt", "wt", "xt", "at"]
BinaryMode: TypeAlias = Literal[
    "rb", "wb", "xb", "ab", "r+b", "w+b", "x+b", "a+b", "rb+", "wb+", "xb+", "ab+"
]

AnyLocation = TypeVar("AnyLocation", bound=Location)
AnyFile = TypeVar("AnyFile", bound=File)


class Gfs(VersionCalls):
    """A connection to a cluster.

    Threads can share it. A forked process, and one that gets it by pickle, connects anew by itself.

    Without options a call loses nothing: `write` keeps the attributes of the file that it replaces, `rename`
    refuses to replace a file, and `remove` moves to the trash. A call that returns has made its change
    exactly once. Each call can raise `UnavailableError`, and `InvalidInputError` for a bad path.

    Args:
        masters: `host:port` of one or more masters, as a list or with commas. By default `GFS_MASTERS`, or
            else those that the token names.
        patience: A call fails after so many seconds without progress. With `math.inf` it never does.
        durability: Whether a write returns when all replicas have it on disk, or when they have it in memory.
        window: MiB in flight for each stream, 1 to 64.
        host: This machine's address as its chunkserver uses it, if not detected. Reads prefer it.
        max_staleness: How many seconds old the answer to a lookup may be. Above 0, shadows answer too.
        token_file: The file with the token for a secured cluster. By default `GFS_TOKEN_FILE`, or the files
            in which `gfs login` saves it.
        token: The token itself, in place of a file. A pickle of the connection contains it.
        acting_for: With the token of a gateway: the user as whom all calls are made.
    """

    def __init__(
        self,
        masters: str | Iterable[str] | None = None,
        *,
        patience: float = 30,
        durability: Literal["synced", "replicated"] = "synced",
        window: int = 8,
        host: str | None = None,
        max_staleness: float = 0,
        token_file: str | os.PathLike[str] | None = None,
        token: str | None = None,
        acting_for: str | None = None,
    ) -> None:
        _refuse_several(token=token is not None, token_file=token_file is not None)
        if masters is None:
            masters = default_masters(token, token_file)
        self.masters = masters if isinstance(masters, str) else ",".join(masters)
        self._options: dict[str, Any] = {
            "patience": patience,
            "durability": durability,
            "window": window,
            "host": host,
            "max_staleness": max_staleness,
            "token_file": absolute_path(token_file),
            "token": token,
            "acting_for": acting_for,
        }
        self._is_fenced = False
        self._connect(functools.partial(_native.Connection, self.masters, self._options))
        _connections.add(self)

    def _connect(self, make: Callable[[], _native.Connection]) -> None:
        self._user = functools.cache(functools.partial(ask_for_user, weakref.proxy(self)))
        self._connection = PerProcess(make)

    def _fenced_by(self, lock: _native.Lock) -> Gfs:
        """The connection of a lock. It never connects anew, because its changes would not be fenced then."""
        fenced = object.__new__(Gfs)
        fenced.masters, fenced._options, fenced._is_fenced = self.masters, self._options, True
        fenced._connect(lock.connection)
        return fenced

    @classmethod
    def _shared(cls, masters: str, options: dict[str, Any]) -> Gfs:
        """A connection that all callers with the same arguments share, as long as one of them has it."""
        key = masters, os.environ.get("GFS_TOKEN_FILE"), *sorted(options.items())
        return shared_connections.get(key) or shared_connections.setdefault(key, cls(masters, **options))

    def __repr__(self) -> str:
        return f"gfs.Gfs({self.masters!r})"

    def __reduce__(self) -> tuple[Any, ...]:
        if self._is_fenced:
            raise TypeError("the connection of a lock can't be pickled: pass the ordinary one")
        return functools.partial(type(self), **self._options), (self.masters,)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the session at the masters, as the end of the program does. A later call opens a new one.

        Readers of logs that are waiting for a record stop waiting.
        """
        if connection := self._connection.get_if_made():
            connection.end_waiting()
            connection.close()

    def read(self, path: Location) -> bytes:
        """Reads a whole file into memory: the old or the new one, if it is replaced meanwhile.

        For large files use `open` or `download`.

        Raises:
            NotFoundError, IsDirectoryError, DamagedError.
        """
        return self._connection.get().read(path)

    def read_text(self, path: Location, encoding: str = "utf-8", errors: str = "strict") -> str:
        """As `read`, and decodes the bytes."""
        return self.read(path).decode(encoding, errors)

    def write(
        self,
        path: Location,
        content: Content,
        *,
        parents: bool = False,
        only_new: bool = False,
        if_unchanged: Attributes | str | None = None,
        fresh: bool = False,
        **changes: Unpack[Changes],
    ) -> Attributes:
        """Stores a whole file. Readers see the old file or the new one, never a part.

        A file that is replaced keeps its attributes, and its old content goes to the trash.

        Args:
            path: Where to store the file.
            content: A text, which is stored as UTF-8, or bytes.
            parents: Also makes the missing directories of the path.
            only_new: Replaces no file.
            if_unchanged: Replaces the file only if it still has these attributes, or this `version`.
            fresh: Does not keep the attributes of the file that is replaced.
            **changes: Attributes to set, such as `permissions` and `replication`.

        Raises:
            NotFoundError: The directory is missing, or the file that `if_unchanged` names.
            AlreadyExistsError: For `only_new`.
            ChangedError: For `if_unchanged`.
            IsDirectoryError, FullError, TooFewServersError.
        """
        options = _store_options(changes, if_unchanged, parents=parents, only_new=only_new, fresh=fresh)
        return parse_attributes(self._connection.get().write(path, content, options))

    def upload(
        self,
        path: Location,
        source: Path | Source,
        *,
        progress: Callable[[int], object] | None = None,
        parents: bool = False,
        only_new: bool = False,
        if_unchanged: Attributes | str | None = None,
        fresh: bool = False,
        **changes: Unpack[Changes],
    ) -> Attributes:
        """Stores a file as `write` does, from a local path or a binary file object.

        A new file is no more open than the one at the local path, unless `permissions` is given. `progress`
        is called with the number of bytes that have been read so far.
        """
        options = _store_options(changes, if_unchanged, parents=parents, only_new=only_new, fresh=fresh)
        connection = self._connection.get()
        with contextlib.ExitStack() as stack:
            if isinstance(source, str | os.PathLike):
                source = local = stack.enter_context(open(os.path.expanduser(source), "rb"))
                if limited := permissions_of_copy(self, path, local.fileno(), fresh=fresh):
                    options["changes"].setdefault("permissions", limited)
            pieces = read_pieces(source, progress)
            first, second = next(pieces, b""), next(pieces, None)
            if second is None:
                return parse_attributes(connection.write(path, first, options))
            with File(connection.begin_file(path, options), "wb", self) as file:
                file.writelines(itertools.chain((first, second), pieces))
                return file.commit()

    def download(
        self, path: Location, target: Path | Sink, *, progress: Callable[[int], object] | None = None
    ) -> int:
        """Copies a file to a local path or a binary file object, and returns the number of bytes.

        A local file is replaced once all bytes are there, and keeps its mode. A new one is no more open than
        its source. `progress` is called with the number of bytes that have been read so far.

        Raises:
            NotFoundError, IsDirectoryError, DamagedError.
            ChangedError: A part was read, and the rest was truncated or is gone.
        """
        seen, pieces = stream(self, path, slice(None))
        count = 0
        with contextlib.ExitStack() as stack:
            if isinstance(target, str | os.PathLike):
                target = stack.enter_context(_local.replacing(target, seen.permissions | 0o600))
            for piece in pieces:
                write_all(target, piece)
                count += len(piece)
                if progress is not None:
                    progress(count)
        return count

    @overload
    def open(
        self,
        path: Location,
        mode: TextMode = "r",
        *,
        encoding: str = "utf-8",
        errors: str | None = None,
        newline: str | None = None,
        create: bool = False,
        parents: bool = False,
        if_unchanged: Attributes | str | None = None,
        fresh: bool = False,
        **changes: Unpack[Changes],
    ) -> io.TextIOWrapper: ...

    @overload
    def open(
        self,
        path: Location,
        mode: BinaryMode,
        *,
        create: bool = False,
        parents: bool = False,
        if_unchanged: Attributes | str | None = None,
        fresh: bool = False,
        **changes: Unpack[Changes],
    ) -> File: ...

    def open(
        self,
        path: Location,
        mode: str = "r",
        *,
        encoding: str = "utf-8",
        errors: str | None = None,
        newline: str | None = None,
        create: bool = False,
        parents: bool = False,
        if_unchanged: Attributes | str | None = None,
        fresh: bool = False,
        **changes: Unpack[Changes],
    ) -> io.TextIOWrapper | File:
        """Opens a file, as the built-in `open` does.

        With "w" and "x", the new file appears when it is closed, and never if an exception ends its `with`
        block. With "r+" the file is written in place. With "a", each write of up to 64 KiB is appended in one
        piece, also while other clients append.

        `create` makes an empty file if none is there. The other options are those of `write`, and apply if a
        file is made.

        Raises:
            NotFoundError, IsDirectoryError.
            AlreadyExistsError: For "x".
            PermissionDeniedError: The user may not use the file as the mode says.
        """
        if "b" in mode and (encoding, errors, newline) != ("utf-8", None, None):
            raise InvalidInputError(f"mode {mode!r} is binary: encoding, errors and newline need a text mode")
        file = self._open_as(
            File,
            path,
            mode,
            create=create,
            parents=parents,
            if_unchanged=if_unchanged,
            fresh=fresh,
            **changes,
        )
        if "b" in mode:
            return file
        try:
            return TextFile(file, encoding, errors, newline)
        except BaseException:
            file.discard()
            raise

    def _open_as(
        self,
        kind: type[AnyFile],
        path: Location,
        mode: str,
        *,
        create: bool = False,
        parents: bool = False,
        if_unchanged: Attributes | str | None = None,
        fresh: bool = False,
        **changes: Unpack[Changes],
    ) -> AnyFile:
        letters = _parse_mode(mode)
        connection = self._connection.get()
        options = _store_options(changes, if_unchanged, parents=parents, only_new="x" in letters, fresh=fresh)
        if "w" in letters or "x" in letters:
            # The masters decide when the file is closed. This only saves writing it in vain.
            if "x" in letters and self.exists(path):
                raise AlreadyExistsError(f"{path} already exists", str(path))
            return kind(begin_file(self, path, options), letters, self)
        if if_unchanged is not None or fresh:
            raise InvalidInputError(f"mode {mode!r} replaces no file: if_unchanged and fresh need mode 'w'")
        if "a" in letters or create:
            native = connection.open_or_create(path, options)
        elif changes or parents:
            raise InvalidInputError(f"mode {mode!r} makes no file: parents and attributes need create=True")
        else:
            native = connection.open(path)
        if seen := native.seen():
            check_rights(self, native.path(), parse_attributes(seen), letters)
        return kind(native, letters, self)

    def log(self, path: Path, *, parents: bool = False, **changes: Unpack[Changes]) -> Log:
        """Opens a log, or makes an empty one.

        Raises:
            NotFoundError: The directory is missing, and `parents` is not set.
            IsDirectoryError.
        """
        options = {"parents": parents, "changes": encode_changes(changes)}
        return Log(self, os.fspath(path), options)

    def watch(self, path: Path, bookmark: str | None = None) -> Events:
        """The changes below a directory that this user may see, from now on or after a bookmark.

        Raises:
            NotFoundError, NotDirectoryError, InvalidInputError.
        """
        return Events(self._connection.get().watch(path, bookmark))

    def mkdir(self, path: Location, *, parents: bool = False, **changes: Unpack[Changes]) -> Attributes:
        """Makes a directory. With `parents` it is like `mkdir -p`: one that exists keeps its permissions.

        Raises:
            AlreadyExistsError, NotFoundError.
        """
        options = {"parents": parents, "changes": encode_changes(changes)}
        return parse_attributes(self._connection.get().create_dir(_trimmed(path), options))

    def mknod(
        self,
        path: Location,
        kind: Kind = Kind.FILE,
        *,
        device: tuple[int, int] = (0, 0),
        parents: bool = False,
        **changes: Unpack[Changes],
    ) -> Attributes:
        """Makes an empty file, a FIFO, a socket, or a device with its major and minor number.

        Raises:
            AlreadyExistsError, NotFoundError.
        """
        options = {"parents": parents, "changes": encode_changes(changes)}
        return parse_attributes(self._connection.get().make(path, kind, device, options))

    def symlink(self, target: Path, link: Location) -> Attributes:
        """Makes a symbolic link. Nothing needs to be at `target`.

        Raises:
            AlreadyExistsError, NotFoundError.
        """
        return parse_attributes(self._connection.get().symlink(target, link))

    def link(self, file: Location, name: Location) -> Attributes:
        """Gives a file a further name.

        Raises:
            AlreadyExistsError, NotFoundError.
        """
        return parse_attributes(self._connection.get().hard_link(file, name))

    def stat(self, path: Location, *, follow_symlinks: bool = True) -> Attributes:
        """The size, times, permissions and other attributes of an entry.

        Raises:
            NotFoundError.
        """
        name = _trimmed(path)
        wants_directory = name is not path
        entry = parse_attributes(self._connection.get().attributes(name, follow_symlinks or wants_directory))
        if wants_directory and not entry.is_dir():
            raise NotDirectoryError(f"{name} is not a directory", str(path))
        return entry

    def exists(self, path: Location) -> bool:
        """Whether anything has this name. A symbolic link exists also if it leads nowhere."""
        if _trimmed(path) is path:
            return self._connection.get().exists(path)
        try:
            return self.stat(path).is_dir()
        except (NotFoundError, NotDirectoryError):
            return False

    def usage(self, path: Location) -> Usage:
        """How many files and bytes are below a directory, and its quotas. This is quick for any size.

        Raises:
            NotFoundError.
            UnavailableError: Also if a volume below the directory does not answer.
        """
        return Usage(**self._connection.get().usage(_trimmed(path)))

    def volumes(self) -> list[Volume]:
        """The volumes, by path. An older connection may miss a cluster's first one until a call meets it."""
        return [Volume(**fields) for fields in self._connection.get().volumes()]

    def listdir(self, path: Location) -> list[str]:
        """The sorted names in a directory.

        Raises:
            NotFoundError, NotDirectoryError.
        """
        return [entry.name for entry in self.scandir(path)]

    def scandir(
        self,
        path: Location,
        *,
        prefix: str | None = None,
        after: str | None = None,
        xattrs: Iterable[str] = (),
    ) -> Iterator[Attributes]:
        """The entries of a directory, sorted by name and fetched page by page.

        Args:
            path: The directory.
            prefix: Only names that begin with this.
            after: Only names that are sorted after this one.
            xattrs: Up to four extended attributes to fetch with each entry, if they have at most 1 KiB.

        Raises:
            NotFoundError, NotDirectoryError.
        """
        options = {"prefix": prefix, "after": after, "xattrs": _as_list(xattrs)}
        return map(parse_attributes, _iterate(self._connection.get().list(_trimmed(path), options)))

    def find(
        self,
        start: Path,
        *,
        name: str | None = None,
        path: str | None = None,
        kind: Kind | str | Iterable[Kind | str] = (),
        size_min: int | None = None,
        size_max: int | None = None,
        modified_since: datetime | None = None,
        modified_until: datetime | None = None,
        depth_max: int | None = None,
    ) -> Iterator[Found]:
        """Searches a directory and everything below it, sorted by path. Each option narrows the search.

        `name` is a pattern such as `*.log`, and `path` one for the path below the start, such as
        `/2026-*/*.log`. With `depth_max=1` only the directory itself is searched.

        Raises:
            NotFoundError.
        """
        options = {
            "name": name,
            "path": path,
            "kinds": _as_list(kind),
            "length_min": size_min,
            "length_max": size_max,
            "modified_since": modified_since and to_ns(modified_since),
            "modified_until": modified_until and to_ns(modified_until),
            "depth_max": depth_max,
        }
        base = os.fspath(start).rstrip("/")
        return (
            Found((base + found["path"]).rstrip("/") or "/", parse_attributes(found["attributes"]))
            for found in _iterate(self._connection.get().find(_trimmed(start), options))
        )

    def change(
        self, path: Location, *, if_unchanged: Attributes | str | None = None, **changes: Unpack[Changes]
    ) -> Attributes:
        """Sets attributes: permissions, owner, times, replication, quotas. The others stay as they are.

        Raises:
            NotFoundError.
            ChangedError: For `if_unchanged`.
        """
        connection = self._connection.get()
        return parse_attributes(connection.change(path, encode_changes(changes), version_of(if_unchanged)))

    def xattrs(self, path: Location) -> dict[str, bytes]:
        """All extended attributes of an entry.

        Raises:
            NotFoundError.
        """
        return self._connection.get().extended(path)

    def setxattr(
        self,
        path: Location,
        name: str,
        value: Content,
        *,
        only_new: bool = False,
        only_existing: bool = False,
    ) -> Attributes:
        """Sets an extended attribute, for example `user.owner`.

        Raises:
            NotFoundError: There is no such entry or, for `only_existing`, no such attribute.
            AlreadyExistsError: For `only_new`.
        """
        _refuse_several(only_new=only_new, only_existing=only_existing)
        options = {"only_new": only_new, "only_existing": only_existing}
        return parse_attributes(self._connection.get().set_extended(path, name, value, options))

    def removexattr(self, path: Location, name: str) -> Attributes:
        """Removes an extended attribute.

        Raises:
            NotFoundError: There is no such entry, or no such attribute.
        """
        return parse_attributes(self._connection.get().remove_extended(path, name))

    def rename(
        self,
        source: Location,
        target: Location,
        *,
        replace: bool = False,
        parents: bool = False,
        if_unchanged: Attributes | str | None = None,
        replace_if_unchanged: Attributes | str | None = None,
        **changes: Unpack[Changes],
    ) -> Attributes:
        """Moves an entry to another name, in one step. Of many clients that move it, one succeeds.

        Args:
            source: The entry to move.
            target: Its new path.
            replace: Replaces a file at `target`, which goes to the trash.
            parents: Also makes the missing directories of `target`.
            if_unchanged: Moves the entry only if it still has these attributes, or this `version`.
            replace_if_unchanged: Replaces the file at `target`, but only if it still has these attributes.
            **changes: Attributes to set in the same step.

        Raises:
            NotFoundError, AlreadyExistsError, CrossesVolumesError, HoldsVolumeError.
            ChangedError: For the two conditions.
        """
        options = {
            "replace": replace,
            "parents": parents,
            "if_unchanged": version_of(if_unchanged),
            "replace_if_unchanged": version_of(replace_if_unchanged),
            "changes": encode_changes(changes),
        }
        return parse_attributes(self._connection.get().rename(source, target, options))

    def copy(self, source: Path, target: Path, *, replace: bool = False, parents: bool = False) -> None:
        """Copies a file or a whole tree at once. Both share their data until one of them is written.

        Raises:
            NotFoundError, CrossesVolumesError, HoldsVolumeError.
            AlreadyExistsError: Unless `replace` is set.
        """
        self._connection.get().copy(source, target, {"replace": replace, "parents": parents})

    def remove(
        self,
        path: Location,
        *,
        recursive: bool = False,
        forever: bool = False,
        only_file: bool = False,
        only_directory: bool = False,
        if_unchanged: Attributes | str | None = None,
    ) -> None:
        """Moves a file, a link or an empty directory to the trash.

        Args:
            path: The name to remove.
            recursive: Also removes a directory with everything in it.
            forever: Skips the trash, so that `restore` can't bring the entry back.
            only_file: Refuses a directory, as `os.unlink` does.
            only_directory: Refuses everything else, as `os.rmdir` does.
            if_unchanged: Removes the entry only if it still has these attributes, or this `version`.

        Raises:
            NotFoundError, NotEmptyError.
            ChangedError: For `if_unchanged`.
        """
        _refuse_several(only_file=only_file, only_directory=only_directory)
        options = {
            "recursive": recursive,
            "forever": forever,
            "only_file": only_file,
            "only_directory": only_directory,
            "if_unchanged": version_of(if_unchanged),
        }
        self._connection.get().remove(path, options)

    def trash(self, path: Path = "/") -> Iterator[Trashed]:
        """What was deleted at this path or below it, and can still be restored."""
        return map(parse_trashed, _iterate(self._connection.get().trash(path)))

    def restore(self, path: Path, *, to: Path | None = None, id: int | None = None) -> None:
        """Undoes the last removal of this path, or that of the entry with an `id` that `trash` lists.

        A directory comes back as it was just before, with its versions and hard links.

        Raises:
            NotFoundError: Nothing can be restored, or its directory is in the trash.
            AlreadyExistsError: Something else is there: give another path as `to`.
        """
        self._connection.get().restore(path, to, id)

    def undelete(
        self,
        path: Path,
        *,
        to: Path | None = None,
        since: datetime | None = None,
        as_of: datetime | None = None,
        dry_run: bool = False,
    ) -> list[Undeleted]:
        """Like `restore`, but also fills a directory that still exists, and tells what became of each path.

        Args:
            path: What was removed, or a directory below which files were deleted.
            to: Restores to this path instead.
            since: Restores all that was deleted below the directory from this time on.
            as_of: Copies a directory with versions to `to`, as it was at this time.
            dry_run: Changes nothing.
        """
        times = {"since": since and since.timestamp(), "as_of": as_of and as_of.timestamp()}
        options = {"to": to, "dry_run": dry_run, **times}
        return [Undeleted(**fields) for fields in self._connection.get().undelete(path, options)]

    def lock(
        self,
        path: Location,
        *,
        shared: bool = False,
        timeout: float | None = None,
        range: tuple[int, int | None] | None = None,
        parents: bool = False,
    ) -> Lock:
        """Locks a file against all other clients and mounts, and against other calls of this program.

        The file is made if it is missing. The lock is advisory: it only keeps others from locking. Without
        options it is the exclusive lock of `flock`.

        Args:
            path: The file to lock.
            shared: Lets others have shared locks at the same time.
            timeout: Gives up after so many seconds; with 0, at once. By default the call waits.
            range: The first byte, and the byte after the last one or `None`. That is a lock of `fcntl`: as on
                Linux, it does not meet the locks without a range.
            parents: Also makes the missing directories of the path.

        Raises:
            LockedError: For `timeout`.
            UnsupportedError: The cluster's version is below 11.
            NotFoundError, IsDirectoryError.
        """
        options = {"shared": shared, "wait": timeout, "range": range, "parents": parents}
        lock = self._connection.get().lock(path, options)
        return Lock(lock, self._fenced_by(lock))

    def locks(self, path: Location | None = None) -> LockList:
        """Who holds and who waits for locks: on one file, or on all that the user may read or write.

        A mount is one holder for all its programs, and keeps a lock for ten seconds after its last use.
        """
        file_id = path if path is None or isinstance(path, int) else self.stat(path).id
        listed, complete = self._connection.get().locks(file_id)
        return LockList([ListedLock(**fields) for fields in listed], complete)


_connections: weakref.WeakSet[Gfs] = weakref.WeakSet()
shared_connections: weakref.WeakValueDictionary[tuple[Any, ...], Gfs] = weakref.WeakValueDictionary()


@atexit.register
def _close_all() -> None:
    """Otherwise the masters would keep each session for some minutes."""
    discard_after_crash()
    release_all()
    for gfs in list(_connections):
        # Not `Gfs.close`: daemon threads that wait for records must not go on with their work.
        if connection := gfs._connection.get_if_made():
            connection.close()


def default_masters(token: str | None, token_file: Path | None) -> str:
    masters = os.environ.get("GFS_MASTERS") or ",".join(
        _native.masters_of_token(token, absolute_path(token_file))
    )
    if not masters:
        raise InvalidInputError("no master address is configured: pass its host:port, or set GFS_MASTERS")
    return masters


def absolute_path(local: Path | None) -> str | None:
    """Another process may have another working directory when it connects."""
    return None if local is None else os.path.abspath(os.path.expanduser(local))


def _trimmed(path: AnyLocation) -> AnyLocation | str:
    """The path of a directory without the slash at its end. Any other location is returned itself."""
    return path[:-1] if isinstance(path, str) and len(path) > 2 and path.endswith("/") else path


def _refuse_several(**options: bool) -> None:
    chosen = [name for name, is_set in options.items() if is_set]
    if len(chosen) > 1:
        raise InvalidInputError(f"{' and '.join(chosen)} exclude each other: give one of them")


def _store_options(
    changes: Changes, if_unchanged: Attributes | str | None, *, parents: bool, only_new: bool, fresh: bool
) -> dict[str, Any]:
    _refuse_several(only_new=only_new, if_unchanged=if_unchanged is not None, fresh=fresh)
    return {
        "parents": parents,
        "only_new": only_new,
        "fresh": fresh,
        "if_unchanged": version_of(if_unchanged),
        "changes": encode_changes(changes),
    }


def _parse_mode(mode: str) -> str:
    """The binary mode in its usual form, such as "rb+"."""
    access = mode.replace("b" if "b" in mode else "t", "", 1).replace("+", "", 1)
    if access not in ("r", "w", "x", "a"):
        raise InvalidInputError(f"invalid mode: {mode!r}")
    return access + ("b+" if "+" in mode else "b")


def _as_list(names: str | Iterable[str]) -> list[str]:
    return [names] if isinstance(names, str) else list(names)


def _iterate(entries: _native.Entries) -> Iterator[dict[str, Any]]:
    """Fetches the first page at once, so that errors come from the call, not from the later loop."""
    first = entries.next()
    return iter(()) if first is None else itertools.chain((first,), iter(entries.next, None))
