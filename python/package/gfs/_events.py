"""Events: the changes below a watched directory, each once and in order."""

import asyncio
import enum
import math
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Self

from . import _native
from ._values import Kind

# How long a thread waits on behalf of asyncio. It is longer than a master holds a call.
_THREAD_SECONDS = 2.0


class EventKind(enum.StrEnum):
    """What an `Event` reports."""

    CREATED = "created"
    """The path has a new entry, which may have replaced another one."""
    WRITTEN = "written"
    """A file was written in place or truncated, and then closed or synced."""
    CHANGED = "changed"
    """Mode, owner, times or other attributes were changed."""
    REMOVED = "removed"
    MOVED = "moved"
    VERSION_REMOVED = "version_removed"
    """An old version or a delete marker of the path was removed."""
    GAP = "gap"
    """Events are missing here: list the directory to learn what is in it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """A change below a watched directory."""

    kind: EventKind
    path: str
    """The path that was given to `Gfs.watch`, and the names below it."""
    moved_from: str | None
    id: int
    entry_kind: Kind
    length: int | None
    """The length of a file after the change, if the masters knew it."""
    has_entries: bool
    """Whether entries came, went or moved with this directory. They have no events of their own."""
    version: str | None
    """In a directory with versions: the id of the version or delete marker."""
    time: float
    """When the change was committed, in seconds since 1970."""


class Events:
    """The events of a watched directory. One thread or task at a time may use it.

    A `for` loop over it ends when there is no further event now. `follow` and `async for` wait for more.
    After an error, the next loop continues at the same event.

    Raises:
        NotFoundError: The directory was removed.
    """

    def __init__(self, events: _native.Events) -> None:
        self._events = events
        self._waiting: asyncio.Future[bool] | None = None

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        fields = self._events.next()
        if fields is None:
            raise StopIteration
        fields["kind"], fields["entry_kind"] = EventKind(fields["kind"]), Kind(fields["entry_kind"])
        return Event(**fields)

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until there is a further event.

        Returns false if none comes within `timeout` seconds, or if `Gfs.close` is called meanwhile.
        """
        return self._events.wait(math.inf if timeout is None else timeout)

    def follow(self) -> Iterator[Event]:
        """The events as they come, until `Gfs.close` is called while it waits."""
        while self.wait():
            yield next(self)

    async def __aiter__(self) -> AsyncIterator[Event]:
        """The events as they come, without an end. A task that is cancelled loses none."""
        while True:
            if self._waiting is None and self._events.ready():
                yield next(self)
                continue
            # The thread can't be cancelled, so the next loop takes over its wait.
            if self._waiting is None:
                self._waiting = asyncio.get_running_loop().run_in_executor(None, self.wait, _THREAD_SECONDS)
            await asyncio.wait([self._waiting])
            waited, self._waiting = self._waiting, None
            waited.result()

    @property
    def bookmark(self) -> str:
        """Where `Gfs.watch` continues after the events that were returned so far.

        Store it with the results of these events, in one step: then each event counts once, whatever fails.
        """
        return self._events.bookmark()
