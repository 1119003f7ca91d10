"""Open files."""

from __future__ import annotations

import abc
import contextlib
import copy
import io
import os
import sys
import threading
import weakref
from types import TracebackType
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol, Self, cast

from . import _native
from ._errors import ChangedError, InvalidInputError, IsDirectoryError, NotDirectoryError, NotFoundError
from ._memory import MemoryFile
from ._values import Attributes, Buffer, ChunkLocation, Content, parse_attributes, parse_chunk_location

if TYPE_CHECKING:
    from ._connection import Gfs


class ClosingFile(io.BufferedIOBase):
    """Closes a binary file after a `with` block, or when it is dropped. An exception discards a new file."""

    _is_new: bool
    _is_wrapped: bool
    # A file whose constructor has failed needs no `close`.
    _is_closed = True

    @abc.abstractmethod
    def discard(self) -> None: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None and self._is_new:
            self.discard()
        self.close()

    def __del__(self) -> None:
        # The finalizer of `io` would hide a failure. A wrapper has bytes left, and closes the file itself.
        if not self._is_closed and not self._is_wrapped:
            self.close()


if TYPE_CHECKING:
    # Type checkers take only its subclasses for `IO[bytes]`.
    class _BinaryFile(ClosingFile, BinaryIO):
        mode: str
        name: str
else:
    _BinaryFile = ClosingFile


class File(_BinaryFile):
    """An open file, as `Gfs.open` returns it for a binary mode. It stays the same file if it is renamed.

    It has its own buffers: reading in sequence fetches several MiB ahead, and writing keeps several MiB in
    flight. So the error of a write may come from a later call, at the latest from `close`.

    Threads can share it. If it is open only for reading, a forked process can go on reading it, and so can
    one that gets it by pickle.

    Raises:
        NotFoundError: The file is gone, and is not held: it was deleted, or replaced while it was written.
        ChangedError: Another client has replaced or truncated the file while it was read: open it again.
        DamagedError: No replica has undamaged data.
        FullError, TooFewServersError: A write has failed. A part of it may be stored.
    """

    autocommit = True
    """Whether `close` gives a new file its name. If not, `commit` or `discard` must follow."""

    def __init__(self, file: _native.File | MemoryFile, mode: str, gfs: Gfs) -> None:
        self.mode = mode
        self.name = file.path()
        self.id = file.id()
        """The id of the file; 0 for a new one that waits in memory because of a quota."""
        self._file = file
        self._gfs = gfs
        # The position before the running call, during which `_file` can't tell it.
        self._position = 0
        self._process = os.getpid()
        self._lock = threading.RLock()
        self._is_readable = "r" in mode or "+" in mode
        self._is_writable = "r" not in mode or "+" in mode
        self._is_new = "w" in mode or "x" in mode
        self._is_held = False
        self._is_wrapped = False
        self._failure: BaseException | None = None
        if "a" in mode:
            file.seek(file.size())
            file.write_at_end()
        if self._is_new:
            _new_files.add(self)
        self._is_closed = False

    def __repr__(self) -> str:
        return f"<gfs.File name={self.name!r} mode={self.mode!r}>"

    def __reduce__(self) -> tuple[Any, ...]:
        if self._is_writable:
            raise TypeError(f"can't pickle {self.name}, which is open for writing: pass its path")
        place = self.name, self.id, self.tell(), self._is_held
        return type(self)._unpickle, (type(self._gfs), self._gfs.masters, self._gfs._options, *place)

    @classmethod
    def _unpickle(
        cls,
        kind: type[Gfs],
        masters: str,
        options: dict[str, Any],
        name: str,
        id: int,
        position: int,
        held: bool,
    ) -> Self:
        gfs = kind._shared(masters, options)
        file = cls(_open_again(gfs, name, id), "rb", gfs)
        file.name = name
        file.seek(position)
        if held:
            file.hold()
        return file

    def _checked_lock(self, *, is_allowed: bool = True) -> threading.RLock:
        """The lock around each use of `_file`, after the checks that all calls need."""
        if self._is_closed:
            raise ValueError("I/O operation on closed file")
        if not is_allowed:
            raise io.UnsupportedOperation(f"{self.name} was opened with mode {self.mode!r}")
        if self._process != os.getpid():
            self._reopen_after_fork()
        return self._lock

    def _reopen_after_fork(self) -> None:
        if self._is_writable:
            message = f"{self.name} was opened for writing by the parent process: open it after the fork"
            raise InvalidInputError(message, self.name)
        file = _open_again(self._gfs, self.name, self.id)
        if self._is_held:
            file.hold()
        file.seek(self._tell())
        # Another thread of this process may have been faster.
        if self._process != os.getpid():
            self._file = file
            self._lock = threading.RLock()
            self._process = os.getpid()

    def _tell(self) -> int:
        try:
            return self._file.tell()
        except RuntimeError:
            # A call is running: one that a signal has interrupted, or one of a thread of the parent process.
            return self._position

    def _waiting_file(self) -> _native.File | MemoryFile:
        """`_file`, for a call that may wait."""
        self._position = self._file.tell()
        return self._file

    @property
    def closed(self) -> bool:
        """Whether the file is closed."""
        return self._is_closed

    @property
    def size(self) -> int:
        """The exact number of bytes, also while other clients write. This asks the cluster."""
        with self._checked_lock():
            return self._waiting_file().size()

    def stat(self) -> Attributes:
        """The attributes that the file has now."""
        with self._checked_lock():
            return parse_attributes(self._waiting_file().attributes())

    def hold(self) -> None:
        """Keeps the file readable and writable until it is closed, even if it is deleted or replaced."""
        with self._checked_lock():
            self._waiting_file().hold()
            self._is_held = True

    def readable(self) -> bool:
        """Whether the mode allows reading."""
        return self._is_readable

    def writable(self) -> bool:
        """Whether the mode allows writing."""
        return self._is_writable

    def seekable(self) -> bool:
        """Always true."""
        return True

    def tell(self) -> int:
        """The position of the next read or write."""
        with self._checked_lock():
            return self._tell()

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        """Moves the position, and returns it. A write beyond the end leaves a gap that reads as zeros."""
        with self._checked_lock():
            if whence == os.SEEK_CUR:
                offset += self._file.tell()
            elif whence == os.SEEK_END:
                offset += self._waiting_file().size()
            elif whence != os.SEEK_SET:
                raise InvalidInputError(f"whence must be 0, 1 or 2, not {whence}", self.name)
            if not 0 <= offset <= sys.maxsize:
                raise InvalidInputError(f"{self.name}: {offset} is not a valid file position", self.name)
            self._file.seek(offset)
            return offset

    def read(self, size: int | None = -1, /) -> bytes:
        """Reads `size` bytes; fewer only at the end of the file. Without a size, reads to the end."""
        with self._checked_lock(is_allowed=self._is_readable):
            return self._waiting_file().read(None if size is None or size < 0 else size)

    def read1(self, size: int = -1, /) -> bytes:
        """Reads the bytes that are at hand or come next, at most `size`. Returns none only at the end."""
        with self._checked_lock(is_allowed=self._is_readable):
            return self._waiting_file().read_piece(sys.maxsize if size < 0 else size)

    def readinto(self, buffer: Buffer, /) -> int:
        """Fills a buffer, up to the end of the file, and returns the number of bytes."""
        with self._checked_lock(is_allowed=self._is_readable), _writable_bytes(buffer) as view:
            filled = 0
            while filled < len(view) and (count := self._waiting_file().read_piece_into(view[filled:])):
                filled += count
            return filled

    def readinto1(self, buffer: Buffer, /) -> int:
        """As `read1`, into a buffer."""
        with self._checked_lock(is_allowed=self._is_readable), _writable_bytes(buffer) as view:
            return self._waiting_file().read_piece_into(view)

    def readline(self, size: int | None = -1, /) -> bytes:
        """Reads up to and with the next newline, at most `size` bytes."""
        with self._checked_lock(is_allowed=self._is_readable):
            return self._waiting_file().read_line(sys.maxsize if size is None or size < 0 else size)

    def read_at(self, offset: int, size: int) -> bytes:
        """Reads at most 256 MiB at an offset. The position stays, and threads don't wait for each other."""
        with self._checked_lock(is_allowed=self._is_readable):
            shared = self._file.shared(will_write=False)
        return shared.read_at(offset, size)

    def locations(self, offset: int = 0, size: int | None = None) -> list[ChunkLocation]:
        """The whole chunks that overlap these bytes, and their servers. Without a size, up to the end.

        Locations may be a minute old, and may lack what others have written since the file was opened.
        """
        with self._checked_lock():
            shared = self._file.shared(will_write=False)
        chunks = shared.locations(offset, sys.maxsize if size is None else size)
        return [parse_chunk_location(chunk) for chunk in chunks]

    def write(self, content: Content, /) -> int:
        """Writes all of the content, and returns its number of bytes."""
        with self._checked_lock(is_allowed=self._is_writable):
            try:
                return self._waiting_file().write(content)
            except (OSError, KeyboardInterrupt, SystemExit) as error:
                # A part may be missing, and a `finally` that closes the file must not publish it.
                if self._is_new and self._failure is None:
                    self._failure = copy.copy(error)
                raise

    def write_at(self, offset: int, content: Content) -> None:
        """Writes at an offset, unbuffered. The position stays, and threads don't wait for each other."""
        with self._checked_lock(is_allowed=self._is_writable):
            shared = self._file.shared(will_write=True)
        shared.write_at(offset, content)

    def append(self, content: Content) -> int:
        """Writes at the end of the file in one piece, without a buffer, and returns the offset.

        Several clients may do this at the same time. A piece has at most a quarter of a chunk, and 1 MiB.
        """
        with self._checked_lock(is_allowed=self._is_writable):
            shared = self._file.shared(will_write=True)
        return shared.append(content)

    def truncate(self, size: int | None = None, /) -> int:
        """Makes the file shorter, or longer with zeros. Without a size, it ends at the position."""
        with self._checked_lock(is_allowed=self._is_writable):
            size = self._file.tell() if size is None else size
            self._file.truncate(size)
            return size

    def flush(self) -> None:
        """Waits until all replicas have what was written."""
        if self._is_writable or self._is_closed:
            with self._checked_lock():
                self._file.flush()

    def sync(self) -> None:
        """As `flush`, but also waits for the disks if the connection's durability is "replicated"."""
        with self._checked_lock():
            self._file.shared(will_write=False).sync()

    def commit(self) -> Attributes:
        """Gives a file of mode "w" or "x" its name and closes it, as `close` does. Returns its attributes.

        Raises:
            AlreadyExistsError: The mode is "x", and another client has taken the name meanwhile.
            ChangedError: The file to replace is not the one that `if_unchanged` names.
            The error of an earlier `write` that has failed or was interrupted.
        """
        if not self._is_new:
            raise io.UnsupportedOperation(f"{self.name} is already stored under its name: just close it")
        if self._process != os.getpid():
            self._reopen_after_fork()
        with self._lock:
            try:
                if self._failure is not None:
                    raise self._failure
                return parse_attributes(self._file.finish())
            finally:
                self.discard()

    def discard(self) -> None:
        """Closes the file, and drops what is still in its buffer. A file of mode "w" or "x" never appears."""
        self._is_closed = True
        if self._process == os.getpid():
            with self._lock:
                self._file.close()

    def close(self) -> None:
        """Waits until everything is on the disks of all replicas. A file of mode "w" or "x" appears now."""
        if self._process != os.getpid():
            self.discard()
            return
        with self._lock:
            if self._is_closed:
                return
            if self._is_new and not self.autocommit:
                self._is_closed = True
                self._file.flush()
            elif self._is_new:
                self.commit()
            else:
                try:
                    if self._is_writable:
                        self.sync()
                finally:
                    self.discard()


class BinaryBelow(Protocol):
    """What a `TextFile` needs of the binary file below it."""

    _is_new: bool
    _is_wrapped: bool

    def commit(self) -> Attributes: ...
    def discard(self) -> None: ...


class TextFile(io.TextIOWrapper):
    """An open file of a text mode. It appears, fails and is pickled as the binary file below it."""

    _below: BinaryBelow | None = None

    def __init__(self, file: Any, encoding: str | None, errors: str | None, newline: str | None) -> None:
        # `TextIOWrapper` drops the text that it has collected if a write fails. Only a new file fails for
        # good then; the others would go on without that text.
        super().__init__(file, encoding, errors, newline, write_through=not file._is_new)
        self._newline = newline
        self._below = file
        file._is_wrapped = True

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None and self._below is not None and self._below._is_new:
            self.discard()
        self.close()

    def __del__(self) -> None:
        if self._below is not None:
            self.close()

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.buffer, self.encoding, self.errors, self._newline), {"position": self.tell()}

    def __setstate__(self, state: dict[str, int]) -> None:
        self.seek(state["position"])

    def detach(self) -> Any:
        """Returns the binary file, which stays open."""
        file = super().detach()
        if self._below is not None:
            self._below._is_wrapped = False
            self._below = None
        return file

    def commit(self) -> Attributes:
        """As `File.commit`."""
        if not self.closed:
            self.flush()
        return cast(BinaryBelow, self.buffer).commit()

    def discard(self) -> None:
        """As `File.discard`."""
        cast(BinaryBelow, self.buffer).discard()


_new_files: weakref.WeakSet[File] = weakref.WeakSet()


def discard_after_crash() -> None:
    """If an exception ends the program, its open new files are incomplete. Finalizers would publish them."""
    is_interactive = hasattr(sys, "ps1")
    if hasattr(sys, "last_value") and not is_interactive:
        for file in list(_new_files):
            file.discard()


def _open_again(gfs: Gfs, name: str, id: int) -> _native.File:
    """Opens the file with this id; by its name if it still has it, so that errors can tell what happened."""
    connection = gfs._connection.get()
    is_replaced = False
    if name.startswith("/"):
        with contextlib.suppress(NotFoundError, NotDirectoryError, IsDirectoryError):
            file = connection.open(name)
            if file.id() == id:
                return file
            is_replaced = True
    try:
        return connection.open(id)
    except NotFoundError:
        if is_replaced:
            raise ChangedError(f"{name} was replaced after it was opened: open it again", name) from None
        raise NotFoundError(f"{name} was deleted after it was opened", name) from None


def _writable_bytes(buffer: Buffer) -> memoryview:
    view = memoryview(buffer).cast("B")
    if view.readonly:
        raise TypeError(
            f"can't read into {type(buffer).__name__}: give a writable buffer, such as a bytearray"
        )
    return view
