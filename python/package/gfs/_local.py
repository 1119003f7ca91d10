"""Local files, as the sources of uploads and the targets of downloads."""

import contextlib
import os
import secrets
import shutil
import stat
import tempfile
from collections.abc import Iterator
from typing import IO

from ._values import Path


@contextlib.contextmanager
def replacing(target: Path, permissions: int) -> Iterator[IO[bytes]]:
    """A file whose content replaces that of `target` if the `with` block ends without an exception.

    A file that is replaced keeps its owner and mode. A new one gets at most `permissions`. Pipes and devices
    are written directly.
    """
    path = os.path.abspath(os.path.expanduser(target))
    try:
        old = os.stat(path)
    except FileNotFoundError:
        old = None
    if old is not None and (not stat.S_ISREG(old.st_mode) or _is_descriptor(path)):
        with open(path, "wb") as direct:
            yield direct
        return
    path = os.path.realpath(path)
    if old is not None:
        # A rename would also replace a file that the user may not write.
        os.close(os.open(path, os.O_WRONLY))
    hidden = os.path.join(os.path.dirname(path), f".gfs-get-{secrets.token_hex(8)}")
    try:
        mode = permissions & 0o666 if old is None else 0o600
        descriptor = os.open(hidden, os.O_RDWR | os.O_CREAT | os.O_EXCL, mode)
    except OSError as error:
        if old is None or not isinstance(error, PermissionError):
            raise type(error)(error.errno, error.strerror, os.fspath(target)) from None
        descriptor = None
    if descriptor is None:
        # The user may write the file, but not its directory.
        with tempfile.TemporaryFile() as complete:
            yield complete
            complete.seek(0)
            with open(path, "wb") as direct:
                shutil.copyfileobj(complete, direct)
        return
    try:
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            if old is not None:
                _keep_owner_and_mode(descriptor, old)
            os.fsync(descriptor)
        os.replace(hidden, path)
    except BaseException:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(hidden)
        raise


def _is_descriptor(path: str) -> bool:
    """Whether the path stands for a file that a process has open, which would not see a new one."""
    return path.startswith(("/dev/stdout", "/dev/stderr", "/dev/fd/", "/proc/"))


def _keep_owner_and_mode(descriptor: int, old: os.stat_result) -> None:
    for owner, group in (-1, old.st_gid), (old.st_uid, -1):
        with contextlib.suppress(OSError):
            os.fchown(descriptor, owner, group)
    # The rights of the old group don't pass to another one.
    has_group = os.fstat(descriptor).st_gid == old.st_gid
    os.fchmod(descriptor, old.st_mode & (0o777 if has_group else 0o707))
