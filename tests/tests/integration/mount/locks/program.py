"""Makes one call on files for each line of its input, and prints `ok`, a value, or the name of an error.

Descriptors have names, so that the same lines work on any file system.
"""

import errno
import fcntl
import os
import signal
import struct
import sys
from collections.abc import Callable
from pathlib import Path

FLOCK = struct.Struct("hhqqi4x")
TYPES = {"shared": fcntl.F_RDLCK, "exclusive": fcntl.F_WRLCK, "unlock": fcntl.F_UNLCK}
FLOCK_TYPES = {"shared": fcntl.LOCK_SH, "exclusive": fcntl.LOCK_EX, "unlock": fcntl.LOCK_UN}
ACCESS = {"r": os.O_RDONLY, "w": os.O_WRONLY | os.O_CREAT, "rw": os.O_RDWR | os.O_CREAT}
TRY = {"fcntl": fcntl.F_SETLK, "ofd": fcntl.F_OFD_SETLK}
WAIT = {"fcntl": fcntl.F_SETLKW, "ofd": fcntl.F_OFD_SETLKW}
TEST = {"fcntl": fcntl.F_GETLK, "ofd": fcntl.F_OFD_GETLK}

descriptors: dict[str, int] = {}


def pack(mode: str, start: str, length: str) -> bytes:
    """Makes a `struct flock`. A length of 0 reaches to the end of the file."""
    return FLOCK.pack(TYPES[mode], os.SEEK_SET, int(start), int(length), 0)


def lock(name: str, kind: str, mode: str, start: str = "0", length: str = "0") -> None:
    """Locks or unlocks without waiting. `flock` ignores the range."""
    if kind == "flock":
        fcntl.flock(descriptors[name], FLOCK_TYPES[mode] | fcntl.LOCK_NB)
    else:
        fcntl.fcntl(descriptors[name], TRY[kind], pack(mode, start, length))


def wait(name: str, kind: str, mode: str, start: str = "0", length: str = "0") -> None:
    """Prints a line before its answer, so that the test knows that the call begins."""
    print("waiting", flush=True)
    if kind == "flock":
        fcntl.flock(descriptors[name], FLOCK_TYPES[mode])
    else:
        fcntl.fcntl(descriptors[name], WAIT[kind], pack(mode, start, length))


def find_conflict(name: str, kind: str, mode: str, start: str = "0", length: str = "0") -> str:
    """Returns `free`, or the mode, start, length and process of a lock that is in the way."""
    found, _, first, count, pid = FLOCK.unpack(
        fcntl.fcntl(descriptors[name], TEST[kind], pack(mode, start, length))
    )
    if found == fcntl.F_UNLCK:
        return "free"
    return f"{'shared' if found == fcntl.F_RDLCK else 'exclusive'} {first} {count} {pid}"


def count(locked: str, other: str, kind: str, times: str) -> None:
    """Raises a number in the locked file and in another one, and leaves it to the lock to save them."""
    for _ in range(int(times)):
        if kind == "flock":
            fcntl.flock(descriptors[locked], fcntl.LOCK_EX)
        else:
            fcntl.fcntl(descriptors[locked], WAIT[kind], pack("exclusive", "0", "0"))
        for descriptor in (descriptors[locked], descriptors[other]):
            os.pwrite(descriptor, b"%d" % (int(os.pread(descriptor, 20, 0) or b"0") + 1), 0)
        lock(locked, kind, "unlock")


def interrupt(_signal: int, _frame: object) -> None:
    """Fails the running call, which Python would otherwise repeat."""
    raise OSError(errno.EINTR, "a signal has come")


CALLS: dict[str, Callable[..., object]] = {
    "open": lambda name, path, access: descriptors.update({name: os.open(path, ACCESS[access], 0o644)}),
    "dup": lambda name, old: descriptors.update({name: os.dup(descriptors[old])}),
    "close": lambda name: os.close(descriptors.pop(name)),
    "lock": lock,
    "wait": wait,
    "test": find_conflict,
    "count": count,
    "write": lambda name, offset, text: os.pwrite(descriptors[name], text.encode(), int(offset)),
    "read": lambda name: os.pread(descriptors[name], 4096, 0).decode(),
    "truncate": lambda name, length: os.ftruncate(descriptors[name], int(length)),
    "sync": lambda name: os.fsync(descriptors[name]),
    "put": lambda path, text: Path(path).write_text(text),
    "cat": lambda path: Path(path).read_text(),
    "size": lambda path: str(os.stat(path).st_size),
    "list": lambda path: " ".join(sorted(os.listdir(path))),
    "mkdir": os.mkdir,
    "rename": os.rename,
    "remove": os.remove,
}

os.chdir(sys.argv[1])
signal.signal(signal.SIGUSR1, interrupt)
for line in sys.stdin:
    call, *arguments = line.split()
    try:
        answer = CALLS[call](*arguments)
    except OSError as error:
        answer = errno.errorcode[error.errno or 0].replace("EDEADLOCK", "EDEADLK")
    print(answer if isinstance(answer, str) else "ok", flush=True)
