"""Whatever a call has acknowledged is there after its process is killed."""

import multiprocessing
import os
import signal

import pytest

from cluster import TIMEOUT_SECONDS

OLD = b"0123456789"
LARGE = OLD * 250_000


def written(fs, path, mode, content=b"new"):
    file = fs.open(path, mode)
    file.write(content)
    return file


def then(file, call, *arguments):
    """Returns the file, because Python would close one that is dropped."""
    getattr(file, call)(*arguments)
    return file


CALLS = {
    "write": (lambda fs, path: fs.write(path, b"new"), b"new"),
    "write large": (lambda fs, path: fs.write(path, LARGE), LARGE),
    "close new": (lambda fs, path: then(written(fs, path, "wb", LARGE), "close"), LARGE),
    "commit": (lambda fs, path: then(written(fs, path, "wb"), "commit"), b"new"),
    "flush append": (lambda fs, path: then(written(fs, path, "ab"), "flush"), OLD + b"new"),
    "sync append": (lambda fs, path: then(written(fs, path, "ab"), "sync"), OLD + b"new"),
    "flush in place": (lambda fs, path: then(written(fs, path, "r+b"), "flush"), b"new" + OLD[3:]),
    "flush large": (lambda fs, path: then(written(fs, path, "r+b", LARGE), "flush"), LARGE),
    "write_at": (lambda fs, path: then(fs.open(path, "r+b"), "write_at", 9, b"new"), OLD[:9] + b"new"),
    "append": (lambda fs, path: then(fs.open(path, "r+b"), "append", b"new"), OLD + b"new"),
    "shrink": (lambda fs, path: then(written(fs, path, "r+b"), "truncate", 4), b"new3"),
    "grow": (lambda fs, path: then(fs.open(path, "r+b"), "truncate", 12), OLD + b"\0\0"),
}


def kill_after(call):
    def work():
        _still_open = call()
        os.kill(os.getpid(), signal.SIGKILL)

    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    child.join(TIMEOUT_SECONDS)
    assert child.exitcode == -signal.SIGKILL


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.parametrize("name", CALLS)
def test_change_of_a_file_survives(fs, home, name):
    call, expected = CALLS[name]
    fs.write(f"{home}/f", OLD)
    kill_after(lambda: call(fs, f"{home}/f"))
    assert fs.read(f"{home}/f") == expected


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_records_survive(fs, home):
    kill_after(lambda: then(fs.log(f"{home}/log"), "append", b"one"))
    kill_after(lambda: then(fs.log(f"{home}/log"), "append_all", [b"two", b"three"]))
    assert [record.payload for record in fs.log(f"{home}/log").read()] == [b"one", b"two", b"three"]
