"""Lets `Gfs.open` refuse at once what a later call would refuse, and accept what `Gfs.write` accepts."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from . import _native
from ._errors import NotFoundError, OverQuotaError, PermissionDeniedError, ProtectedError
from ._memory import MemoryFile
from ._rights import READ, WRITE, User, allows_all
from ._values import Attributes, Location

if TYPE_CHECKING:
    from ._connection import Gfs


def begin_file(gfs: Gfs, path: Location, options: dict[str, Any]) -> _native.File | MemoryFile:
    connection = gfs._connection.get()
    if (user := gfs._user()) is not None:
        with contextlib.suppress(NotFoundError):
            old = gfs.stat(path, follow_symlinks=not options["fresh"])
            if old.parent and not user.owns(old) and not user.may_replace(old, gfs.stat(old.parent)):
                message = f"{path}: only its owner may replace it, because its directory is sticky"
                raise PermissionDeniedError(message, str(path))
    try:
        return connection.begin_file(path, options)
    except OverQuotaError as refusal:
        # The hidden file would be one entry more, but a replacement in one step is none.
        if not gfs.exists(path):
            raise
        return MemoryFile(str(path), lambda content: connection.write(path, content, options), refusal)


def check_rights(gfs: Gfs, path: str, file: Attributes, letters: str) -> None:
    wanted = {"read": READ} if "r" in letters or "+" in letters else {}
    if letters != "rb":
        if file.is_immutable:
            raise ProtectedError(f"{path}: a file in a locked directory can't be changed: use mode 'w'", path)
        wanted["write"] = WRITE
    elif gfs._options["max_staleness"]:
        return  # Only the leader says who the user is, and this read must work without one.
    for verb, right in wanted.items():
        if not allows_all(file, right) and not _may_use(gfs, file, right):
            # The token file may have another token by now.
            gfs._user.cache_clear()
            if not _may_use(gfs, file, right):
                message = f"{path}: its mode {file.permissions:o} does not let this user {verb} it"
                raise PermissionDeniedError(f"{message}: ask its owner", path)


def _may_use(gfs: Gfs, file: Attributes, right: int) -> bool:
    return (user := gfs._user()) is None or user.may_use(file, right)


def ask_for_user(gfs: Gfs) -> User | None:
    """The user of a connection; `None` if permissions don't limit it."""
    fields = gfs._connection.get().user()
    return user if fields and (user := User(**fields)).is_limited() else None
