"""The file system `gfs://` of fsspec, through which pandas, pyarrow and others read and write.

A URL is `gfs://HOST:PORT/PATH`, with commas between several masters, or `gfs:///PATH` for the masters in
`GFS_MASTERS`. fsspec finds this module by itself.
"""

import contextlib
import glob
import io
import os
import posixpath
import shutil
from datetime import datetime
from pathlib import PurePosixPath
from typing import Any, cast

from fsspec.callbacks import DEFAULT_CALLBACK, Callback
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.implementations.local import LocalFileSystem, make_path_posix
from fsspec.spec import AbstractFileSystem

from ._errors import (
    ChangedError,
    CrossesVolumesError,
    InvalidInputError,
    IsDirectoryError,
    NotFoundError,
)
from ._file import TextFile
from ._fsspec_files import CompressedFile, FsspecFile
from ._fsspec_lookups import PATTERN, Lookups
from ._fsspec_options import (
    CHANGES,
    STORE_OPTIONS,
    as_list,
    check_depth,
    check_pairs,
    is_create,
    taken,
)
from ._moves import Moves
from ._transfers import permissions_of_copy, stream
from ._values import UNIT_BYTES, Changes, Content, Path

__all__ = ["GfsFileSystem"]


class GfsFileSystem(Lookups):  # type: ignore[metaclass]
    """A gfs cluster for fsspec. It takes the arguments of `gfs.Gfs`, and attributes for the files it writes.

    Writing makes the missing directories, and a file appears when it is closed. Calls that write take
    `if_unchanged`, `fresh` and the keywords of `gfs.Changes`. What is removed goes to the trash. Nothing is
    cached.
    """

    def mkdir(self, path: Path, create_parents: bool = True, **kwargs: Any) -> None:
        """Makes a directory that does not exist yet. `mode` is that of `os.mkdir`, with the umask 022."""
        name = self._path(path)
        changes = taken(kwargs, CHANGES | {"mode", "exist_ok"})
        if "mode" in changes:
            changes.setdefault("permissions", changes.pop("mode") & ~0o022)
        if changes.pop("exist_ok", False) and self.isdir(name):
            return
        if create_parents:
            self.gfs.mkdir(posixpath.dirname(name), parents=True)
        self.gfs.mkdir(name, **changes)

    def makedirs(self, path: Path, exist_ok: bool = False) -> None:
        """Makes a directory, and those above it."""
        if exist_ok:
            self.gfs.mkdir(self._path(path), parents=True)
        else:
            self.mkdir(path)

    def rmdir(self, path: Path) -> None:
        """Removes an empty directory."""
        self.gfs.remove(self._path(path), only_directory=True)

    def rm_file(self, path: Path) -> None:
        """Removes a file or a link."""
        self.gfs.remove(self._path(path), only_file=True)

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        """Removes what paths or patterns name. A tree goes to the trash in one step."""
        check_depth(maxdepth)
        given = set(map(self._path, as_list(path)))
        names: set[str] = set()
        for name in given:
            matches = self._matches_to_change(name, maxdepth)
            depth = maxdepth if matches is None else maxdepth and maxdepth - 1
            for match in [name] if matches is None else matches:
                names.add(match)
                if recursive and depth and self.gfs.stat(match, follow_symlinks=False).is_dir():
                    names.update(self.find(match, depth, withdirs=True, follow_links=False))
        if not names:
            raise NotFoundError(f"nothing matches {path}", str(path))
        for name in sorted(names, reverse=True):
            try:
                self.gfs.remove(name, recursive=recursive and maxdepth is None, only_file=not recursive)
            except NotFoundError:
                # Another client may remove a match first.
                if name in given:
                    raise

    def mv(
        self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any
    ) -> None:
        """Renames what paths or patterns name, each file or tree in one step."""
        check_depth(maxdepth)
        changes = cast(Changes, taken(kwargs, CHANGES))
        moves = Moves(self.gfs)
        if isinstance(path2, list):
            check_pairs(as_list(path1), path2)
            for source, target in zip(as_list(path1), path2, strict=True):
                moves.add_merge(self._path(source), self._path(target), maxdepth)
        else:
            target = self._path(path2)
            is_into = isinstance(path1, list) or os.fspath(path2).endswith("/") or self.isdir(target)
            for one in as_list(path1):
                source = self._path(one)
                if (matches := self._matches_to_change(source, maxdepth)) is not None:
                    self._add_matches(moves, source, matches, target, recursive, maxdepth and maxdepth - 1)
                elif source == target or (is_into and os.fspath(one).endswith("/")):
                    # fsspec means the entries of the directory by a slash.
                    moves.add_merge(source, target, maxdepth)
                else:
                    place = posixpath.join(target, posixpath.basename(source)) if is_into else target
                    if maxdepth is None:
                        moves.add_rename(source, place)
                    else:
                        moves.add_merge(source, place, maxdepth)
        moves.run(changes)

    def _add_matches(
        self, moves: Moves, pattern: str, matches: list[str], target: str, recursive: bool, depth: int | None
    ) -> None:
        if not matches:
            raise NotFoundError(f"nothing matches {pattern}", pattern)
        base = posixpath.commonpath(matches) if len(matches) > 1 else posixpath.dirname(matches[0])
        matched = set(matches)
        for match in matches:
            if not matched.isdisjoint(map(str, PurePosixPath(match).parents)) and depth is None:
                continue  # It moves with its directory.
            place = posixpath.normpath(posixpath.join(target, posixpath.relpath(match, base)))
            if recursive:
                moves.add_merge(match, place, depth)
            elif self.gfs.stat(match, follow_symlinks=False).is_dir():
                raise IsDirectoryError(f"{pattern} matches the directory {match}: set recursive", match)
            else:
                moves.add_rename(match, place)

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **kwargs: Any,
    ) -> None:
        """Copies what paths or patterns name."""
        path1, path2 = self._with_slash(path1), self._with_slash(path2)
        if _is_literal_with_pattern_letters(self, path1) and isinstance(path2, str):
            path1, path2 = _pair_up(self, path1, self, path2, recursive, maxdepth)
        if check_pairs(path1, path2):
            # fsspec would skip a missing file although it is named.
            on_error = on_error or "raise"
        super().copy(path1, path2, recursive=recursive, maxdepth=maxdepth, on_error=on_error, **kwargs)

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Callback = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """Fetches what paths or patterns name."""
        rpath, lpath = self._with_slash(rpath), _as_local(lpath)
        if _is_literal_with_pattern_letters(self, rpath) and isinstance(lpath, str):
            rpath, lpath = _pair_up(self, rpath, LocalFileSystem(), lpath, recursive, maxdepth)
        check_pairs(rpath, lpath)
        super().get(rpath, lpath, recursive=recursive, callback=callback, maxdepth=maxdepth, **kwargs)

    def put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Callback = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """Stores what local paths or patterns name."""
        local = LocalFileSystem()
        lpath, rpath = _as_local(lpath), self._with_slash(rpath)
        if isinstance(rpath, str) and isinstance(lpath, list):
            lpath = [glob.escape(one) if os.path.lexists(one) else one for one in map(os.fspath, lpath)]
        elif isinstance(rpath, str) and _is_literal_with_pattern_letters(local, lpath):
            lpath, rpath = _pair_up(local, lpath, self, rpath, recursive, maxdepth)
        check_pairs(lpath, rpath)
        super().put(lpath, rpath, recursive=recursive, callback=callback, maxdepth=maxdepth, **kwargs)

    def _with_slash(self, path: Any) -> Any:
        """As `_path`, but also for lists, and a slash at the end stays."""
        if isinstance(path, list | tuple | set):
            return [self._path(one) for one in path]
        name = self._path(path)
        return f"{name}/" if os.fspath(path).endswith("/") and name != "/" else name

    def cp_file(self, path1: Path, path2: Path, **kwargs: Any) -> None:
        """Copies a file: at once, unless it goes to another volume. For a directory, makes an empty one."""
        taken(kwargs, frozenset())
        source, target = self._path(path1), self._path(path2)
        entry = self._stat_if_there(source) or self.gfs.stat(source, follow_symlinks=False)
        if entry.is_dir():
            self._make_copy_of_directory(target, entry.permissions)
        elif entry.target is not None:
            # A link that leads nowhere has no content to copy.
            self.gfs.mkdir(posixpath.dirname(target), parents=True)
            if (
                not self.gfs.exists(target)
                or self.gfs.stat(target, follow_symlinks=False).target != entry.target
            ):
                self.gfs.symlink(entry.target, target)
        else:
            try:
                self.gfs.copy(source, target, replace=True, parents=True)
            except CrossesVolumesError:
                self._copy_content(source, target, entry.permissions)

    def _copy_content(self, source: str, target: str, permissions: int) -> None:
        xattrs = {name: value for name, value in self.gfs.xattrs(source).items() if name.startswith("user.")}
        with self.gfs.open(source, "rb") as file:
            self.gfs.upload(
                target, file, parents=True, fresh=True, permissions=permissions & 0o777, xattrs=xattrs
            )

    def _make_copy_of_directory(self, name: str, permissions: int) -> None:
        """Makes a directory that is no more open than its source, unless it exists."""
        if permissions & 0o055 == 0o055:
            self.gfs.mkdir(name, parents=True)
        elif not self.isdir(name):
            self.gfs.mkdir(name, parents=True, permissions=permissions & 0o055 | 0o700)

    def touch(self, path: Path, truncate: bool = True, **kwargs: Any) -> None:
        """Makes an empty file. Without `truncate`, a file that exists only gets a new modification time."""
        if truncate:
            self.pipe_file(path, b"", **kwargs)
            return
        if not self.exists(path):
            with contextlib.suppress(FileExistsError):
                self.pipe_file(path, b"", mode="create", **kwargs)
                return
        changes = {"modified": datetime.now().astimezone()} | taken(kwargs, CHANGES | {"if_unchanged"})
        self.gfs.change(self._path(path), **cast(Any, changes))

    def cat_file(self, path: Path, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        """The content of a file, or a slice of it: of the old or the new one, if it is replaced meanwhile."""
        taken(kwargs, frozenset())
        name, part = self._path(path), slice(start, end)
        if start is None and end is None:
            return self.gfs.read(name)
        try:
            with self.gfs.open(name, "rb") as file:
                if end is None or end < 0 or (start or 0) < 0:
                    start, end, _ = part.indices(file.size)
                return file.read(max(0, end - file.seek(start or 0)))
        except ChangedError:
            # This way costs more for a large file, which it holds.
            return b"".join(stream(self.gfs, name, part)[1])

    def get_file(
        self,
        rpath: Path,
        lpath: Any = None,
        callback: Callback = DEFAULT_CALLBACK,
        outfile: Any = None,
        **kwargs: Any,
    ) -> None:
        """Fetches a file. If that fails, the local file stays as it was."""
        taken(kwargs, frozenset())
        name = self._path(rpath)
        entry = self.gfs.stat(name)
        target = lpath if outfile is None else outfile
        if isinstance(target, str | os.PathLike):
            target = os.path.expanduser(target)
            if entry.is_dir():
                os.makedirs(target, entry.permissions & 0o777 | 0o700, exist_ok=True)
                return
            os.makedirs(os.path.dirname(os.path.abspath(target)), exist_ok=True)
        callback.set_size(entry.size)
        self.gfs.download(name, target, progress=callback.absolute_update)

    def _store_options(self, kwargs: dict[str, Any]) -> dict[str, Any]:
        return self._changes | taken(kwargs, STORE_OPTIONS)

    def pipe_file(self, path: Path, value: Content, mode: str = "overwrite", **kwargs: Any) -> None:
        """Stores a whole file. With mode "create", one of several clients succeeds."""
        only_new = is_create(mode)
        if self._intrans:
            with self.open(path, "xb" if only_new else "wb", **kwargs) as file:
                file.write(value)
            return
        self.gfs.write(
            self._path(path), value, parents=True, only_new=only_new, **self._store_options(kwargs)
        )

    def put_file(
        self,
        lpath: Path,
        rpath: Path,
        callback: Callback = DEFAULT_CALLBACK,
        mode: str = "overwrite",
        **kwargs: Any,
    ) -> None:
        """Stores a local file. If that fails, no part of it appears."""
        name, only_new, options = self._path(rpath), is_create(mode), self._store_options(kwargs)
        lpath = os.path.expanduser(lpath)
        if os.path.isdir(lpath):
            self._make_copy_of_directory(name, os.stat(lpath).st_mode)
            return
        callback.set_size(os.path.getsize(lpath))
        if not self._intrans:
            progress = callback.absolute_update
            self.gfs.upload(name, lpath, progress=progress, parents=True, only_new=only_new, **options)
            return
        with open(lpath, "rb") as local:
            if limited := permissions_of_copy(
                self.gfs, name, local.fileno(), fresh=options.get("fresh", False)
            ):
                options.setdefault("permissions", limited)
            with self.open(name, "xb" if only_new else "wb", **options) as file:
                shutil.copyfileobj(local, file, UNIT_BYTES)
                callback.absolute_update(file.tell())

    def open(
        self,
        path: Path,
        mode: str = "rb",
        block_size: int | None = None,
        cache_options: dict[str, Any] | None = None,
        compression: str | None = None,
        **kwargs: Any,
    ) -> Any:
        """Opens a file. If an exception ends the `with` block of a new one, the old file stays."""
        name = self._path(path)
        encoding, errors, newline = (kwargs.pop(key, None) for key in ("encoding", "errors", "newline"))
        compression = get_compression(name, compression)
        compress = cast(Any, compr)[compression]
        autocommit = kwargs.pop("autocommit", not self._intrans)
        binary = self._open(name, mode, autocommit=autocommit, **kwargs)
        file: Any = binary
        try:
            if compression is not None and "r" in mode:
                file = compress(binary, mode="r")
                return file if "b" in mode else io.TextIOWrapper(file, encoding, errors, newline)
            if compression is not None:
                file = CompressedFile(binary, compress)
            if "b" not in mode:
                file = TextFile(file, encoding, errors, newline)
        except BaseException:
            file.discard()
            raise
        if not autocommit and "r" not in mode:
            self.transaction.files.append(file)
        return file

    def _open(
        self,
        path: Path,
        mode: str = "rb",
        block_size: int | None = None,
        autocommit: bool = True,
        cache_options: dict[str, Any] | None = None,
        **kwargs: Any,
    ) -> FsspecFile:
        if not autocommit and ("a" in mode or ("r" in mode and "+" in mode)):
            raise InvalidInputError(
                f"mode {mode!r} writes in place, which can't be undone: don't use it in a transaction"
            )
        options = taken(kwargs, STORE_OPTIONS) if "r" in mode else self._store_options(kwargs)
        file = self.gfs._open_as(FsspecFile, self._path(path), mode, parents="r" not in mode, **options)
        file.fs = self
        file.autocommit = autocommit
        return file


def _as_local(path: Any) -> Any:
    return make_path_posix(os.fspath(path)) if isinstance(path, str | os.PathLike) else path


def _is_literal_with_pattern_letters(fs: AbstractFileSystem, path: Any) -> bool:
    return isinstance(path, str) and PATTERN.search(path) is not None and bool(fs.exists(path))


def _pair_up(
    source_fs: AbstractFileSystem,
    source: str,
    target_fs: AbstractFileSystem,
    target: str,
    recursive: bool,
    maxdepth: int | None,
) -> tuple[list[str], list[str]]:
    """The sources and targets that fsspec would choose if it took `source` for no pattern."""
    top = source.rstrip("/")
    paths = source_fs.find(top, maxdepth=maxdepth, withdirs=True) if recursive else [top]
    if not recursive or maxdepth is not None:
        paths = [path for path in paths if not source_fs.isdir(path)]
    if not source.endswith("/") and (target.endswith("/") or target_fs.isdir(target)):
        target = posixpath.join(target, posixpath.basename(top))
    return paths, [target.rstrip("/") + path.removeprefix(top) for path in paths]
