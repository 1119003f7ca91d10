"""A new file that stays in memory until it is closed, for a directory without room for its hidden file."""

import io
from collections.abc import Callable
from typing import Any, Self

from ._errors import OverQuotaError
from ._values import UNIT_BYTES, Content


class MemoryFile:
    """Has the calls of `_native.File`. It takes as many bytes as `Gfs.write` stores without a hidden file."""

    def __init__(self, path: str, store: Callable[[bytes], dict[str, Any]], refusal: OverQuotaError) -> None:
        self._path = path
        self._store = store
        self._refusal = refusal
        self._bytes = io.BytesIO()

    def _check_room(self, end: int) -> None:
        if end > UNIT_BYTES:
            raise self._refusal

    def id(self) -> int:
        return 0

    def attributes(self) -> dict[str, Any]:
        raise self._refusal

    def locations(self, offset: int, size: int) -> list[dict[str, Any]]:
        return []

    def path(self) -> str:
        return self._path

    def tell(self) -> int:
        return self._bytes.tell()

    def seek(self, position: int) -> None:
        self._bytes.seek(position)

    def size(self) -> int:
        return self._bytes.getbuffer().nbytes

    def read(self, size: int | None) -> bytes:
        return self._bytes.read(size)

    read_piece = read

    def read_piece_into(self, view: memoryview) -> int:
        return self._bytes.readinto(view)

    def read_line(self, size: int) -> bytes:
        return self._bytes.readline(size)

    def read_at(self, offset: int, size: int) -> bytes:
        return self._bytes.getvalue()[offset : offset + size]

    def write(self, content: Content) -> int:
        view = memoryview(content.encode() if isinstance(content, str) else content)
        self._check_room(self.tell() + view.nbytes)
        return self._bytes.write(view.tobytes())

    def write_at(self, offset: int, content: Content) -> None:
        position = self.tell()
        self.seek(offset)
        try:
            self.write(content)
        finally:
            self.seek(position)

    def append(self, content: Content) -> int:
        offset = self.size()
        self.write_at(offset, content)
        return offset

    def truncate(self, size: int) -> None:
        self._check_room(size)
        self.append(bytes(max(0, size - self.size())))
        self._bytes.truncate(size)

    def shared(self, will_write: bool) -> Self:
        return self

    def flush(self) -> None:
        """Nobody can see the file before it is closed, so there is nothing to wait for."""

    sync = hold = write_at_end = flush

    def finish(self) -> dict[str, Any]:
        return self._store(self._bytes.getvalue())

    def close(self) -> None:
        self._bytes.close()
