"""The file system `gfs://` of fsspec, through which pandas, pyarrow and others read and write.

A URL is `gfs://HOST:PORT/PATH`, with commas between several masters, or `gfs:///PATH` for the masters in
`GFS_MASTERS`. fsspec finds this module by itself.
"""

import os
import posixpath
import re
from collections.abc import Iterable
from datetime import datetime
from typing import Any, cast

from fsspec.callbacks import DEFAULT_CALLBACK, Callback
from fsspec.spec import AbstractFileSystem

from ._connection import BinaryMode, Gfs
from ._errors import InvalidInputError, NotDirectoryError, NotFoundError
from ._file import File
from ._values import Attributes, Changes, Content, Path

__all__ = ["GfsFileSystem"]

_URL = re.compile(r"gfs://(?P<masters>[^/]*)(?P<path>.*)", re.DOTALL)
_PATTERN = re.compile(r"[*?\[]")
_MISSING = (NotFoundError, NotDirectoryError)
# The name of a file that a client has not finished.
_UNFINISHED = re.compile(r"\.gfs-put-[0-9a-f]{16}")
# fsspec passes its own options, such as those of its caches, to the same constructor.
_CONNECT_OPTIONS = ("patience", "durability", "window", "host", "max_staleness", "token_file")


class GfsFileSystem(AbstractFileSystem):
    """A gfs cluster for fsspec. It takes the arguments of `gfs.Gfs`.

    Writing makes the missing directories, and a file appears when it is closed. Calls that write take the
    keywords of `gfs.Changes`. What is removed goes to the trash. Nothing is cached.
    """

    protocol = "gfs"
    root_marker = "/"

    def __init__(self, masters: str | Iterable[str] | None = None, **options: Any) -> None:
        super().__init__(**options)
        self.gfs = Gfs(masters, **{name: options[name] for name in _CONNECT_OPTIONS if name in options})
        """The connection, for the calls that fsspec does not have."""

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        path = os.fspath(path)
        if url := _URL.fullmatch(path):
            path = url["path"]
        return posixpath.normpath("/" + path.lstrip("/"))

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, str]:
        url = _URL.fullmatch(path)
        return {"masters": url["masters"]} if url and url["masters"] else {}

    def unstrip_protocol(self, name: str) -> str:
        """The URL of a path, with the masters."""
        return name if _URL.fullmatch(name) else f"gfs://{self.gfs.masters}{self._strip_protocol(name)}"

    def _describe(self, path: str, entry: Attributes) -> dict[str, Any]:
        size = entry.size or 0
        if entry.is_file() and not entry.size_is_exact:
            with self.gfs.open(entry.id, "rb") as file:
                size = file.size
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

    def _describe_following(self, path: str, entry: Attributes) -> dict[str, Any]:
        """Describes a symbolic link by its target, if it has one."""
        if not entry.is_symlink():
            return self._describe(path, entry)
        link = {"islink": True, "destination": entry.target}
        try:
            return self._describe(path, self.gfs.stat(path)) | link
        except (*_MISSING, InvalidInputError):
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
            return self.gfs.stat(self._strip_protocol(path))
        except _MISSING:
            return None

    def info(self, path: Path, **kwargs: Any) -> dict[str, Any]:
        """The name, exact size, type, times and owner of an entry."""
        name = self._strip_protocol(path)
        return self._describe_following(name, self.gfs.stat(name, follow_symlinks=False))

    def exists(self, path: Path, **kwargs: Any) -> bool:
        """Whether something is there. A cluster that does not answer is an error, not a missing file."""
        return self._stat_if_there(path) is not None

    def lexists(self, path: Path, **kwargs: Any) -> bool:
        """As `exists`, but also true for a link that leads nowhere."""
        return self.gfs.exists(self._strip_protocol(path))

    def isdir(self, path: Path) -> bool:
        """Whether a directory is there."""
        return (entry := self._stat_if_there(path)) is not None and entry.is_dir()

    def isfile(self, path: Path) -> bool:
        """Whether a regular file is there."""
        return (entry := self._stat_if_there(path)) is not None and entry.is_file()

    def created(self, path: Path) -> datetime:
        """When the entry was made."""
        return self.gfs.stat(self._strip_protocol(path)).created

    def modified(self, path: Path) -> datetime:
        """When the content last changed."""
        return self.gfs.stat(self._strip_protocol(path)).modified

    def ls(self, path: Path, detail: bool = True, **kwargs: Any) -> list[Any]:
        """The entries of a directory, or a file itself."""
        name = self._strip_protocol(path)
        try:
            entries = self.gfs.scandir(name)
        except NotDirectoryError:
            itself = self.info(name)
            return [itself if detail else name]
        listed = {
            posixpath.join(name, one.name): one for one in entries if not _UNFINISHED.fullmatch(one.name)
        }
        return list(self._describe_all(listed.items()).values() if detail else listed)

    def find(
        self,
        path: Path,
        maxdepth: int | None = None,
        withdirs: bool = False,
        detail: bool = False,
        **kwargs: Any,
    ) -> Any:
        """The files below a directory. The masters walk the tree, and follow no links in it."""
        if maxdepth is not None and maxdepth < 1:
            raise ValueError("maxdepth must be at least 1")
        try:
            entries = self.gfs.find(self._strip_protocol(path), depth_max=maxdepth)
        except _MISSING:
            return {} if detail else []
        wanted = (one for one in entries if withdirs or not one.attributes.is_dir())
        found = dict(sorted(one for one in wanted if not _UNFINISHED.fullmatch(one.attributes.name)))
        return self._describe_all(found.items()) if detail else list(found)

    def mkdir(self, path: Path, create_parents: bool = True, **kwargs: Any) -> None:
        """Makes a directory that does not exist yet."""
        name = self._strip_protocol(path)
        if create_parents:
            self.gfs.mkdir(self._parent(name), parents=True)
        self.gfs.mkdir(name, **_changes_in(kwargs))

    def makedirs(self, path: Path, exist_ok: bool = False) -> None:
        """Makes a directory, and those above it."""
        if exist_ok:
            self.gfs.mkdir(self._strip_protocol(path), parents=True)
        else:
            self.mkdir(path)

    def rmdir(self, path: Path) -> None:
        """Removes an empty directory."""
        self.gfs.remove(self._strip_protocol(path), only_directory=True)

    def rm_file(self, path: Path) -> None:
        """Removes a file or a link."""
        self.gfs.remove(self._strip_protocol(path), only_file=True)

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        """Removes what paths or patterns name. A tree goes to the trash in one step."""
        is_whole = recursive and maxdepth is None
        paths = self.expand_path(path, recursive=recursive and not is_whole, maxdepth=maxdepth)
        for name in reversed(paths):
            self.gfs.remove(name, recursive=is_whole, only_file=not recursive)

    def cp_file(self, path1: Path, path2: Path, **kwargs: Any) -> None:
        """Copies a file at once, whatever its size. For a directory, makes an empty one."""
        source, target = self._strip_protocol(path1), self._strip_protocol(path2)
        if self.gfs.stat(source).is_dir():
            self.gfs.mkdir(target, parents=True)
        else:
            self.gfs.copy(source, target, replace=True, parents=True)

    def mv(
        self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any
    ) -> None:
        """Moves one file or tree in one step. Lists and patterns are copied, then removed."""
        is_one = not isinstance(path1, list) and not isinstance(path2, list)
        if not is_one or maxdepth is not None or _PATTERN.search(self._strip_protocol(path1)):
            super().mv(path1, path2, recursive=recursive, maxdepth=maxdepth, **kwargs)
            return
        source, target = self._strip_protocol(path1), self._strip_protocol(path2)
        if source == target:
            return
        if os.fspath(path2).endswith("/") or self.isdir(target):
            if os.fspath(path1).endswith("/"):
                # fsspec means the entries of the directory by this.
                super().mv(path1, path2, recursive=True, **kwargs)
                return
            target = posixpath.join(target, posixpath.basename(source))
        self.gfs.rename(source, target, replace=True, parents=True)

    def touch(self, path: Path, truncate: bool = True, **kwargs: Any) -> None:
        """Makes an empty file. Without `truncate`, a file that exists only gets a new modification time."""
        if not truncate and self.exists(path):
            self.gfs.change(self._strip_protocol(path), modified=datetime.now().astimezone())
        else:
            self.pipe_file(path, b"", **kwargs)

    def cat_file(self, path: Path, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        """The content of a file, or a slice of it."""
        name = self._strip_protocol(path)
        if start is None and end is None:
            return self.gfs.read(name)
        with self.gfs.open(name, "rb") as file:
            if end is None or end < 0 or (start or 0) < 0:
                start, end, _ = slice(start, end).indices(file.size)
            return file.read(max(0, end - file.seek(start or 0)))

    def pipe_file(self, path: Path, value: Content, mode: str = "overwrite", **kwargs: Any) -> None:
        """Stores a whole file. With mode "create", one of several clients succeeds."""
        if self._intrans:
            with self.open(path, "xb" if mode == "create" else "wb", **kwargs) as file:
                file.write(value)
            return
        name = self._strip_protocol(path)
        self.gfs.write(name, value, parents=True, only_new=mode == "create", **_changes_in(kwargs))

    def put_file(
        self,
        lpath: Path,
        rpath: Path,
        callback: Callback = DEFAULT_CALLBACK,
        mode: str = "overwrite",
        **kwargs: Any,
    ) -> None:
        """Stores a local file. If that fails, no part of it appears."""
        if self._intrans or os.path.isdir(lpath):
            super().put_file(lpath, self._strip_protocol(rpath), callback=callback, mode=mode, **kwargs)
            return
        callback.set_size(os.path.getsize(lpath))
        self.gfs.upload(
            self._strip_protocol(rpath),
            lpath,
            progress=callback.absolute_update,
            parents=True,
            only_new=mode == "create",
            **_changes_in(kwargs),
        )

    def _open(
        self,
        path: Path,
        mode: str = "rb",
        block_size: int | None = None,
        autocommit: bool = True,
        cache_options: dict[str, Any] | None = None,
        **kwargs: Any,
    ) -> File:
        if not autocommit and "a" in mode:
            raise InvalidInputError("an append can't be undone: make it outside of the transaction")
        name = self._strip_protocol(path)
        file = self.gfs.open(name, cast(BinaryMode, mode), parents="r" not in mode, **_changes_in(kwargs))
        file.autocommit = autocommit
        return file


def _changes_in(keywords: dict[str, Any]) -> Changes:
    return cast(Changes, {name: keywords[name] for name in keywords.keys() & Changes.__optional_keys__})
