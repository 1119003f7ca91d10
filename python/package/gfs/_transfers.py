"""Parts of uploads and downloads."""

from __future__ import annotations

import errno
import io
import itertools
import os
import stat
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Protocol

from . import _native
from ._errors import ChangedError
from ._values import UNIT_BYTES, Attributes, Location, parse_attributes

if TYPE_CHECKING:
    from ._connection import Gfs

# How many times a read opens its file, because other clients replace it meanwhile.
_OPENS_MAX = 64
_USUAL_FILE_PERMISSIONS = 0o644


class Source(Protocol):
    def read(self, size: int, /) -> bytes: ...


class Sink(Protocol):
    def write(self, data: bytes, /) -> object: ...


def stream(gfs: Gfs, path: Location, part: slice) -> tuple[Attributes, Iterator[bytes]]:
    """A file's attributes and a part of it: of the old or the new file, if it is replaced meanwhile."""
    connection = gfs._connection.get()
    for opens in itertools.count(1):
        # `open_to_read` costs more, because it holds another user's file.
        file, fields = (opens == 1 and _open_if_small(connection, path)) or connection.open_to_read(path)
        start, end, _ = part.indices(fields["size"])
        pieces = iter(file.pieces(start, max(start, end)).next, None)
        try:
            first = list(itertools.islice(pieces, 1))
            break
        except ChangedError:
            if opens == _OPENS_MAX:
                raise
    return parse_attributes(fields), itertools.chain(first, pieces)


def _open_if_small(
    connection: _native.Connection, path: Location
) -> tuple[_native.SharedFile, dict[str, Any]] | None:
    file = connection.open(path)
    seen = file.seen()
    is_small = seen and seen["size_is_exact"] and seen["size"] <= UNIT_BYTES
    return (file.shared(will_write=False), seen) if seen and is_small else None


def permissions_of_copy(gfs: Gfs, path: Location, source: int, *, fresh: bool = False) -> int | None:
    """The permissions for the copy of an open local file; `None` if the usual or the old ones apply."""
    status = os.fstat(source)
    permissions = status.st_mode & _USUAL_FILE_PERMISSIONS | 0o600
    if permissions == _USUAL_FILE_PERMISSIONS or not stat.S_ISREG(status.st_mode):
        return None
    return permissions if fresh or not gfs.exists(path) else None


def write_all(sink: Sink, piece: bytes) -> None:
    """A file without a buffer may take only a part."""
    written = sink.write(piece)
    while isinstance(sink, io.RawIOBase) and written != len(piece):
        if not isinstance(written, int):
            raise BlockingIOError(errno.EAGAIN, "writing to the target would block: pass a blocking file")
        piece = piece[written:]
        written = sink.write(piece)


def read_pieces(source: Source, progress: Callable[[int], object] | None) -> Iterator[bytes]:
    count = 0
    while piece := source.read(UNIT_BYTES):
        count += len(piece)
        if progress is not None:
            progress(count)
        yield piece
