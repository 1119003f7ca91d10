"""The half of `gfs.fsspec` that changes nothing: connections, URLs, listings and patterns."""

import fnmatch
import glob
import os
import posixpath
import re
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from pathlib import PurePosixPath
from typing import Any, Literal, NamedTuple, TypeAlias

from fsspec.config import apply_config
from fsspec.spec import AbstractFileSystem

from ._connection import Gfs, absolute_path, default_masters, shared_connections
from ._errors import (
    InvalidInputError,
    IsDirectoryError,
    NotDirectoryError,
    NotFoundError,
    PermissionDeniedError,
)
from ._fsspec_options import CHANGES, CONNECT_OPTIONS, as_list, check_depth, taken
from ._rights import allows_all
from ._urls import URL, have_common_master, masters_for_url, masters_from_url
from ._values import UNFINISHED, Attributes, Path, parse_attributes

OnError: TypeAlias = Literal["raise", "omit"] | Callable[[OSError], object]

PATTERN = re.compile(r"[*?\[]")
_WILDCARD = re.compile(r"[*?]")
_MISSING = (NotFoundError, NotDirectoryError)
# The rights r and x.
_LIST = 0o5


class _Instances(type(AbstractFileSystem)):  # type: ignore[misc]
    """Names the masters before fsspec sees the arguments, by which it caches and pickles a file system."""

    def __call__(cls, *arguments: Any, **options: Any) -> Any:
        options = apply_config(cls, options)
        if options.get("token_file") is not None:
            options["token_file"] = absolute_path(options["token_file"])
        if not arguments or arguments[0] is None:
            arguments = arguments[1:]
            if options.get("masters") is None:
                options["masters"] = default_masters(options.get("token"), options.get("token_file"))
        if options.get("skip_instance_cache"):
            shared_connections.clear()
        return super().__call__(*arguments, **options)


class _Search(NamedTuple):
    follow_links: bool
    on_error: OnError
    pattern: str | None
    """Directories below which nothing can match this don't matter."""

    def needs(self, directory: str) -> bool:
        for name, pattern in zip(directory.split("/"), (self.pattern or "**").split("/"), strict=False):
            if "**" in pattern:
                break
            if not fnmatch.fnmatchcase(name, pattern):
                return False
        return True


class _Found(NamedTuple):
    path: str
    entry: Attributes
    is_directory: bool
    """Also true for a link that leads to one."""


class Lookups(AbstractFileSystem, metaclass=_Instances):
    """The base of `GfsFileSystem`."""

    protocol = "gfs"
    root_marker = "/"

    def __init__(self, masters: str | Iterable[str], **options: Any) -> None:
        super().__init__(**options)
        # Directories are always made.
        options = {name: value for name, value in options.items() if (name, value) != ("auto_mkdir", True)}
        options = taken(options, CONNECT_OPTIONS | CHANGES)
        self._changes = {name: options.pop(name) for name in options.keys() & CHANGES}
        # fsspec makes a file system for each thread.
        self.gfs = Gfs._shared(masters if isinstance(masters, str) else ",".join(masters), options)
        """The connection, for the calls that fsspec does not have."""
        # The inherited methods would drop the masters of a URL before ours can check them.
        self._strip_protocol = self._strip_own_protocol  # type: ignore[method-assign]

    @classmethod
    def clear_instance_cache(cls) -> None:
        """Later file systems are new ones, with new connections."""
        super().clear_instance_cache()
        shared_connections.clear()

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        path = os.fspath(path)
        if url := URL.fullmatch(path):
            path = url["path"]
        return posixpath.normpath("/" + path.lstrip("/"))

    def _strip_own_protocol(self, path: Any) -> Any:
        """As `_strip_protocol`, but a URL with other masters stays as it is."""
        if isinstance(path, list):
            return [self._strip_own_protocol(one) for one in path]
        url = URL.fullmatch(os.fspath(path))
        if url and url["masters"] and not have_common_master(url["masters"], self.gfs.masters):
            return url[0]
        return type(self)._strip_protocol(path)

    def _path(self, path: Path) -> str:
        name: str = self._strip_own_protocol(path)
        if url := URL.fullmatch(name):
            message = (
                f"{name} names the masters {url['masters']}, but this file system has {self.gfs.masters}"
            )
            raise InvalidInputError(f"{message}: write gfs:///PATH, or use fsspec.url_to_fs", name)
        return name

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        url = URL.fullmatch(path)
        return {"masters": masters_from_url(url["masters"])} if url and url["masters"] else {}

    def unstrip_protocol(self, name: str) -> str:
        """The URL of a path, with the masters."""
        return name if URL.fullmatch(name) else f"gfs://{masters_for_url(self.gfs.masters)}{self._path(name)}"

    def _describe(self, path: str, entry: Attributes) -> dict[str, Any]:
        size = entry.size or 0
        if entry.is_file() and not entry.size_is_exact:
            try:
                size = self.gfs._connection.get().open(entry.id).size()
            except NotFoundError:
                entry = self._stat_replaced(path)
                size = entry.size or 0
        return {
            "name": path,
            "size": size,
            "type": entry.kind.value if entry.is_file() or entry.is_dir() else "other",
            "islink": entry.is_symlink(),
            "created": entry.created_ns / 1e9,
            "mtime": entry.modified_ns / 1e9,
            "mode": entry.permissions,
            "uid": entry.owner,
            "gid": entry.group,
            "ino": entry.id,
            "version": entry.version,
        }

    def _stat_replaced(self, path: str) -> Attributes:
        """The attributes of a file that other clients keep replacing, with a size from the same lookup."""
        try:
            return parse_attributes(self.gfs._connection.get().open_to_read(path)[1])
        except (PermissionDeniedError, IsDirectoryError):
            return self.gfs.stat(path)

    def _describe_following(self, path: str, entry: Attributes) -> dict[str, Any]:
        """Describes a symbolic link by its target, if it has one."""
        if not entry.is_symlink():
            return self._describe(path, entry)
        link = {"islink": True, "destination": entry.target}
        try:
            return self._describe(path, self.gfs.stat(path)) | link
        except (*_MISSING, InvalidInputError, PermissionDeniedError):
            return self._describe(path, entry) | link

    def _describe_all(self, entries: Iterable[tuple[str, Attributes]]) -> dict[str, dict[str, Any]]:
        described = {}
        for path, entry in entries:
            try:
                described[path] = self._describe_following(path, entry)
            except NotFoundError:
                continue  # It was removed after it was listed.
        return described

    def _stat_if_there(self, path: Path) -> Attributes | None:
        try:
            return self.gfs.stat(self._path(path))
        except _MISSING:
            return None

    def info(self, path: Path, **kwargs: Any) -> dict[str, Any]:
        """The name, exact size, type, times and owner of an entry."""
        name = self._path(path)
        return self._describe_following(name, self.gfs.stat(name, follow_symlinks=False))

    def exists(self, path: Path, **kwargs: Any) -> bool:
        """Whether something is there. A cluster that does not answer is an error, not a missing file."""
        return self._stat_if_there(path) is not None

    def lexists(self, path: Path, **kwargs: Any) -> bool:
        """As `exists`, but also true for a link that leads nowhere."""
        return self.gfs.exists(self._path(path))

    def isdir(self, path: Path) -> bool:
        """Whether a directory is there."""
        return (entry := self._stat_if_there(path)) is not None and entry.is_dir()

    def isfile(self, path: Path) -> bool:
        """Whether a regular file is there."""
        return (entry := self._stat_if_there(path)) is not None and entry.is_file()

    def created(self, path: Path) -> datetime:
        """When the entry was made."""
        return self.gfs.stat(self._path(path)).created

    def modified(self, path: Path) -> datetime:
        """When the content last changed."""
        return self.gfs.stat(self._path(path)).modified

    def ls(self, path: Path, detail: bool = True, **kwargs: Any) -> list[Any]:
        """The entries of a directory, or a file itself."""
        name = self._path(path)
        try:
            entries = self.gfs.scandir(name)
        except NotDirectoryError:
            itself = self.info(name)
            return [itself if detail else name]
        listed = {
            posixpath.join(name, one.name): one for one in entries if not UNFINISHED.fullmatch(one.name)
        }
        return list(self._describe_all(listed.items()).values() if detail else listed)

    def find(
        self,
        path: Path,
        maxdepth: int | None = None,
        withdirs: bool = False,
        detail: bool = False,
        *,
        follow_links: bool = True,
        on_error: OnError = "raise",
        _pattern: str | None = None,
        **kwargs: Any,
    ) -> Any:
        """The files below a directory. One that the user may not list is an error, but see `on_error`."""
        check_depth(maxdepth)
        entries = self._search(self._path(path), maxdepth, _Search(follow_links, on_error, _pattern), set())
        found = dict(sorted((one.path, one.entry) for one in entries if withdirs or not one.is_directory))
        return self._describe_all(found.items()) if detail else list(found)

    def _search(self, top: str, depth: int | None, search: _Search, above: set[int]) -> Iterator[_Found]:
        """`top` and the entries below it. `above` has the ids of the directories on the way to it."""
        try:
            entries = dict(self.gfs.find(top, depth_max=depth))
        except _MISSING:
            return
        parents = {entry.parent for entry in entries.values()}
        for path, entry in entries.items():
            names = path[len(top) :].strip("/").split("/") if path != top else []
            if any(map(UNFINISHED.fullmatch, names)):
                continue
            depth_left = None if depth is None else depth - len(names)
            enters = bool(names) and depth_left != 0 and search.needs(path)
            target = entry
            try:
                if entry.is_symlink() and search.follow_links:
                    target = self.gfs.stat(path)
                elif entry.is_dir() and enters and entry.id not in parents and not allows_all(entry, _LIST):
                    # The masters leave out the entries of a directory that the user may not list.
                    self.gfs.scandir(path)
                if entry.is_symlink() and target.is_dir() and enters:
                    outer = (entries.get(str(parent)) for parent in PurePosixPath(path).parents)
                    passed = above | {directory.id for directory in outer if directory}
                    if target.id not in passed:
                        below = self._search(path, depth_left, search, passed)
                        yield from (one for one in below if one.path != path)
            except (*_MISSING, InvalidInputError):
                pass  # The entry is gone, or it is a link that leads nowhere.
            except PermissionDeniedError as error:
                if enters:
                    _handle(error, search.on_error)
            yield _Found(path, entry, target.is_dir())

    def walk(
        self,
        path: Path,
        maxdepth: int | None = None,
        topdown: bool = True,
        on_error: Any = None,
        **kwargs: Any,
    ) -> Iterator[Any]:
        """As `os.walk`, but it follows links, and by default omits only directories that are missing."""
        check_depth(maxdepth)
        name = self._path(path)
        try:
            entries = {
                posixpath.basename(one["name"]) if one["name"] != name else "": one for one in self.ls(name)
            }
        except OSError as error:
            _handle(error, on_error or ("omit" if isinstance(error, _MISSING) else "raise"))
            return
        inner = {key: one for key, one in entries.items() if one["type"] == "directory"}
        files = {key: one for key, one in entries.items() if key not in inner}
        level = (name, inner, files) if kwargs.get("detail") else (name, list(inner), list(files))
        if topdown:
            yield level
        # The caller may have removed directories from the list.
        for key in level[1] if maxdepth != 1 else ():
            yield from self.walk(
                posixpath.join(name, key), maxdepth and maxdepth - 1, topdown, on_error, **kwargs
            )
        if not topdown:
            yield level

    def glob(self, path: Path, maxdepth: int | None = None, **kwargs: Any) -> Any:
        """The paths that match a pattern. Brackets in a name that exists are no pattern."""
        literal, pattern = "", ""
        for name in self._path(path).split("/")[1:]:
            literal += f"/{name}"
            is_literal = "[" in name and not _WILDCARD.search(literal) and self.gfs.exists(literal)
            pattern += f"/{glob.escape(name) if is_literal else name}"
        slash = "/" if os.fspath(path).endswith("/") else ""
        return super().glob(pattern + slash, maxdepth=maxdepth, _pattern=pattern, **kwargs)

    def _is_pattern(self, name: str, letters: re.Pattern[str] = PATTERN) -> bool:
        return letters.search(name) is not None and not self.gfs.exists(name)

    def expand_path(
        self,
        path: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        assume_literal: bool = False,
        withdirs: bool = True,
        **kwargs: Any,
    ) -> list[str]:
        """What paths and patterns name, and with `recursive` what is below. No existing path is a pattern."""
        check_depth(maxdepth)
        found: set[str] = set()
        for name in map(self._path, as_list(path)):
            if not assume_literal and self._is_pattern(name):
                matches, depth = self.glob(name, maxdepth), maxdepth and maxdepth - 1
            elif recursive and not self.gfs.exists(name):
                raise NotFoundError(f"{name} does not exist", name)
            else:
                matches, depth = [name], maxdepth
            found.update(match for match in matches if withdirs or not self.isdir(match))
            for match in matches if recursive and depth != 0 else ():
                found.update(self.find(match, depth, withdirs=withdirs))
        if not found:
            raise NotFoundError(f"nothing matches {path}", str(path))
        return sorted(found)

    def _matches_to_change(self, name: str, maxdepth: int | None) -> list[str] | None:
        """As for the commands: `None` for a path that exists or has no wildcard. No link is entered."""
        if not self._is_pattern(name, _WILDCARD):
            return None
        return list(self.glob(name, maxdepth, follow_links=False))


def _handle(error: OSError, on_error: OnError) -> None:
    if callable(on_error):
        on_error(error)
    elif on_error != "omit":
        raise error
