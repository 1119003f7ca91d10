"""Locks: between threads, processes and the shell, and after their loss."""

import contextlib
import os
import pickle
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import gfs
from cluster import TIMEOUT_SECONDS, wait_until
from test_processes import run_in_children


def shell(*arguments):
    return subprocess.run([os.environ["GFS_BIN"], *arguments], timeout=TIMEOUT_SECONDS).returncode


def test_threads_take_turns_with_rising_tokens(fs, home):
    fs.write(f"{home}/count", "0")
    tokens = []

    def add(_):
        with fs.lock(f"{home}/lock") as lock:
            lock.fs.write(f"{home}/count", str(int(lock.fs.read(f"{home}/count")) + 1))
            tokens.append(lock.token)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, range(20)))
    assert fs.read(f"{home}/count") == b"20"
    assert tokens == sorted(set(tokens))


def test_held_lock_is_refused_until_its_block_ends(fs, home):
    path = f"{home}/new/lock"
    with pytest.raises(gfs.NotFoundError):
        fs.lock(path)
    with contextlib.suppress(KeyError), fs.lock(path, parents=True) as lock:
        assert (lock.is_held, lock.wait_until_lost(0.01), lock.file_id) == (True, False, fs.stat(path).id)
        for timeout in 0, 0.1:
            with pytest.raises(BlockingIOError, match=f"/{os.getpid()}") as refusal:
                fs.lock(path, timeout=timeout)
            assert (refusal.value.kind, refusal.value.filename) == (gfs.ErrorKind.LOCKED, path)
        assert shell("lock", "--no-wait", path, "--", "true") == 75
        raise KeyError
    assert shell("lock", "--no-wait", path, "--", "true") == 0
    assert not lock.is_held
    assert lock.wait_until_lost()
    lock.release()
    with pytest.raises(gfs.LockLostError):
        lock.fs.mkdir(f"{home}/late")
    assert not fs.exists(f"{home}/late")


def test_shared_locks_and_ranges_are_listed(fs, home):
    path = f"{home}/lock"
    with (
        fs.lock(path, shared=True) as first,
        fs.lock(path, shared=True, timeout=0),
        fs.lock(path, range=(0, 10), timeout=0),
        fs.lock(path, range=(10, None), timeout=0),
    ):
        for options in {}, {"range": (9, 10)}, {"range": (1 << 40, None), "shared": True}:
            with pytest.raises(gfs.LockedError):
                fs.lock(path, timeout=0, **options)
        locks, complete = fs.locks(path)
        assert complete
        assert {lock.path for lock in locks} == {path}
        held = {lock.token: (lock.shared, lock.range) for lock in fs.locks().locks if lock.path == path}
        held.pop(None, None)
        assert min(held) == first.token
        expected = [(True, None), (True, None), (False, (0, 10)), (False, (10, None))]
        assert [held[token] for token in sorted(held)] == expected
    for options in {"range": (5, 5)}, {"timeout": -1}:
        with pytest.raises(gfs.InvalidInputError):
            fs.lock(path, **options)


def test_ended_holder_can_change_nothing(fs, home):
    fs.write(f"{home}/data", "old")
    lock = fs.lock(f"{home}/lock")
    file = lock.fs.open(f"{home}/data", "r+b")
    assert shell("locks", f"--end={fs.locks(lock.file_id).locks[0].session}") == 0
    assert lock.wait_until_lost(TIMEOUT_SECONDS)
    assert not lock.is_held
    with pytest.raises(gfs.LockLostError):
        lock.fs.write(f"{home}/data", "late")
    with pytest.raises(gfs.LockLostError), file:
        file.write(b"late")
    with pytest.raises(gfs.LockLostError), lock:
        pass
    with fs.lock(f"{home}/lock", timeout=TIMEOUT_SECONDS) as successor:
        assert successor.token > lock.token
        assert fs.read(f"{home}/data") == b"old"


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_lock_stays_with_its_process(fs, home):
    with fs.lock(f"{home}/lock") as lock:
        for value in lock, lock.fs:
            with pytest.raises(TypeError, match="pickled"):
                pickle.dumps(value)

        def work():
            assert not lock.is_held
            with pytest.raises(gfs.InvalidInputError, match="parent process"):
                lock.fs.mkdir(f"{home}/child")
            lock.release()
            with pytest.raises(gfs.LockedError):
                fs.lock(f"{home}/lock", timeout=0)

        run_in_children(work)
        lock.fs.close()
        lock.fs.mkdir(f"{home}/parent")


def test_end_of_the_program_releases_its_locks(fs, home):
    program = f"import gfs; lock = gfs.Gfs().lock('{home}/lock')"
    subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT_SECONDS)
    assert fs.locks(f"{home}/lock").locks == []


def test_ctrl_c_ends_a_wait(fs, home):
    path = f"{home}/lock"
    fs.write(path, "")

    def interrupt():
        wait_until(lambda: any(lock.is_waiting for lock in fs.locks(path).locks), "the wait is listed")
        os.kill(os.getpid(), signal.SIGUSR1)

    # A test run in the background ignores SIGINT.
    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    threading.Thread(target=interrupt).start()
    with fs.lock(path), pytest.raises(KeyboardInterrupt):
        fs.lock(path, timeout=TIMEOUT_SECONDS)
    signal.signal(signal.SIGUSR1, before)
    fs.lock(path, timeout=TIMEOUT_SECONDS).release()
