"""Logs: files of records that many clients append and read, each record once."""

import math
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from . import _native
from ._process import PerProcess
from ._values import Content

if TYPE_CHECKING:
    from ._connection import Gfs


class Record(NamedTuple):
    """A record of a log."""

    id: str
    payload: bytes


class Records:
    """Reads the records of a log, each once. One thread at a time may use it.

    A loop over it ends when there is no further record now. The next loop continues with those that were
    appended since. After an error, too, it continues at the same record.

    Raises:
        ChangedError: The log was replaced by an older copy, and the bookmark can't tell what is new.
        InvalidInputError: The bookmark is of another cluster, or the reader is of the parent process.
    """

    def __init__(self, records: _native.Records) -> None:
        self._records = records

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Record:
        record = self._records.next()
        if record is None:
            raise StopIteration
        return Record(*record)

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until there is a further record.

        Returns false if none is found within `timeout` seconds, or if `Gfs.close` is called meanwhile.
        The timeout includes the requests to servers, so 0 may miss records. To poll, loop over the reader.
        """
        return self._records.wait(math.inf if timeout is None else timeout)

    def follow(self) -> Iterator[Record]:
        """The records as with `tail -f`, until `Gfs.close` is called while it waits."""
        while self.wait():
            yield from self

    @property
    def bookmark(self) -> str:
        """Where `Log.read` continues after the records that were returned so far.

        Store it with the results of these records, in one step: then each record counts once, whatever fails.
        Signal handlers and other threads can take it, too.
        """
        return self._records.bookmark()


class Log:
    """A file to which many clients append records at the same time. `Gfs.log` opens it.

    Threads and forked processes can share it, and it can be pickled. To rotate the log, rename the file to a
    name that goes on with `.`, `-` or `_` and a digit, such as `events.1`.
    """

    def __init__(self, gfs: "Gfs", path: str, options: dict[str, Any]) -> None:
        self.path = path
        self._arguments = gfs, path, options
        self._log = PerProcess(lambda: gfs._connection.get().log(path, options))

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self._arguments

    def __repr__(self) -> str:
        return f"<gfs.Log {self.path!r}>"

    def append(self, record: Content, *, id: str | None = None) -> str:
        """Appends a record, and returns its id. It is on the disks of all replicas then.

        Args:
            record: At most a quarter of a chunk, and at most 16 MiB.
            id: From `new_id`, or the `record_id` of an error. However often any process appends with this id,
                readers return the record once.

        Raises:
            InvalidInputError: The record is too long.
            FullError, TooFewServersError, UnavailableError: Repeat the call with the error's `record_id`.
        """
        record_id = self.new_id() if id is None else id
        self._log.get().append_as(record_id, record)
        return record_id

    def new_id(self) -> str:
        """A new id for `append`."""
        return self._log.get().new_id()

    def append_all(self, records: Iterable[Content], *, first_id: str | None = None) -> list[str]:
        """Appends many records in their order, and returns their ids. Much faster than one call for each.

        Args:
            records: They are all held in memory.
            first_id: From `reserve_ids`, or the `record_id` of an error of this call.

        Raises:
            InvalidInputError: A record is too long. None was appended.
            FullError, TooFewServersError, UnavailableError: The first records may be in the log. Repeat the
                call with all records and the error's `record_id`.
        """
        if isinstance(records, str | bytes | bytearray | memoryview):
            raise TypeError("append_all takes a list of records: use append for one")
        # A generator may fill the same buffer for each record.
        listed: list[Content] = [
            one if isinstance(one, str | bytes) else memoryview(one).tobytes() for one in records
        ]
        first = self.reserve_ids(len(listed)) if first_id is None else first_id
        return self._log.get().append_all_as(first, listed)

    def reserve_ids(self, count: int) -> str:
        """Reserves consecutive ids for `append_all`, and returns the first."""
        return self._log.get().reserve_ids(count)

    def read(self, bookmark: str | None = None) -> Records:
        """Reads the records after a bookmark. Without one, begins with the oldest file of the log.

        Raises:
            InvalidInputError: The text is no bookmark.
        """
        return Records(self._log.get().read_from(bookmark))

    def read_new(self) -> Records:
        """Reads the records that are appended from now on."""
        return Records(self._log.get().read_new())
