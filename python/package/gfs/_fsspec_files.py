"""The open files of `gfs.fsspec`."""

import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ._file import ClosingFile, File
from ._values import UNIT_BYTES, Attributes, Buffer

if TYPE_CHECKING:
    from .fsspec import GfsFileSystem


class FsspecFile(File):
    """A `gfs.File` with the attributes that libraries expect of the files of fsspec."""

    fs: "GfsFileSystem"
    blocksize = UNIT_BYTES

    def __reduce__(self) -> tuple[Any, ...]:
        return *super().__reduce__(), {"fs": self.fs}

    @property
    def path(self) -> str:
        """The path at which the file was opened."""
        return self.name

    @property
    def full_name(self) -> str:
        """The URL of the file."""
        return self.fs.unstrip_protocol(self.name)

    @property
    def details(self) -> dict[str, Any]:
        """What `info` says of this file."""
        return self.fs._describe(self.name, self.stat())

    def info(self) -> dict[str, Any]:
        """The same as `details`."""
        return self.details


class CompressedFile(ClosingFile):
    """Compresses what is written. Unlike most compressors, it closes the file below, and lets that fail."""

    def __init__(self, file: File, compress: Callable[..., Any]) -> None:
        self._file = file
        self._compressor = compress(file, mode=file.mode[0])
        self._is_new = file._is_new
        self._is_wrapped = False
        self.name = file.name
        self.mode = file.mode
        file._is_wrapped = True
        self._is_closed = False

    @property
    def closed(self) -> bool:
        return self._is_closed or self._file.closed

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return int(self._compressor.tell())

    def write(self, content: Buffer, /) -> int:
        self._compressor.write(content)
        return memoryview(content).nbytes

    def flush(self) -> None:
        self._compressor.flush()
        self._file.flush()

    def commit(self) -> Attributes:
        self._file.autocommit = False
        self.close()
        return self._file.commit()

    def discard(self) -> None:
        self._is_closed = True
        self._file.autocommit = False
        try:
            # Otherwise its finalizer would complain that it can't write its end.
            with contextlib.suppress(OSError, ValueError):
                if self._is_new:
                    self._compressor.close()
        finally:
            self._file.discard()

    def close(self) -> None:
        if self.closed:
            if not self._is_closed:
                self.discard()
            return
        self._is_closed = True
        try:
            self._compressor.close()
        except BaseException:
            self._file.discard()
            raise
        self._file.close()
