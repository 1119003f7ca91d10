"""Locks that hold between all clients and mounts."""

import contextlib
import math
import weakref
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, NoReturn, Self

from . import _native
from ._errors import Error

if TYPE_CHECKING:
    from ._connection import Gfs


class Lock:
    """A lock on a file, from `Gfs.lock`. The end of its `with` block releases it.

    The lock is lost if the program can't reach the masters for 33 seconds while another client wants it, or
    if an administrator ends it. A check before a write proves nothing, because the program can freeze between
    the two. So make the changes that the lock protects through `fs`, and give `token` to other systems.

    A lock can't be pickled, and stays with the parent after a fork.
    """

    fs: "Gfs"
    """A connection whose changes land only while the lock is held. Later ones raise `LockLostError`."""

    token: int
    """The fencing token: higher than that of every earlier lock in the cluster."""

    file_id: int

    def __init__(self, lock: _native.Lock, fenced: "Gfs") -> None:
        self._lock = lock
        self.fs = fenced
        self.token = lock.token
        self.file_id = lock.file_id
        _locks.add(self)

    def __repr__(self) -> str:
        return f"<gfs.Lock file_id={self.file_id} token={self.token}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a lock can't be pickled: pass its token, or let the other process take its own")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_class: type[BaseException] | None, *_: object) -> None:
        try:
            self.release()
        except Error:
            # The block's own exception says more.
            if error_class is None:
                raise

    @property
    def is_held(self) -> bool:
        """Whether the leader has confirmed the lock within the last 30 seconds. This asks no server."""
        return self._lock.is_held()

    def wait_until_lost(self, timeout: float | None = None) -> bool:
        """Waits until `is_held` is false. Returns false if it is still true after `timeout` seconds."""
        return self._lock.wait_until_lost(math.inf if timeout is None else timeout)

    def release(self) -> None:
        """Releases the lock. Close the files of `fs` first. Further calls do nothing.

        Raises:
            LockLostError: The lock was lost before.
        """
        self._lock.release()


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedLock:
    """A lock that a client holds or waits for."""

    path: str | None
    """`None` if the file is deleted."""
    file_id: int
    shared: bool
    range: tuple[int, int | None] | None
    """As for `Gfs.lock`."""
    is_waiting: bool
    is_ended: bool
    """Whether the holder was ended. The lock passes on in some seconds."""
    session: int
    client: str
    """What the client calls itself, as in `mount web1/812`."""
    user: str | None
    token: int | None
    """The fencing token of a holder."""
    age_seconds: float
    """How long the client has waited, or how long ago it last got a lock on this file."""
    silent_seconds: float
    """How long the leader has not heard from a holder."""


class LockList(NamedTuple):
    """The answer of `Gfs.locks`."""

    locks: list[ListedLock]
    """For each file its holders, then those who wait, the longest first."""
    complete: bool
    """False if there are more locks than one answer holds: ask for one file then."""


_locks: weakref.WeakSet[Lock] = weakref.WeakSet()


def release_all() -> None:
    """At the end of the program. Otherwise a client on another host would wait for 33 seconds."""
    for lock in list(_locks):
        with contextlib.suppress(Error):
            lock.release()
