"""Forks, signals, threads and the end of the program."""

import multiprocessing
import os
import pickle
import random
import signal
import subprocess
import sys
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import fsspec
import pytest

import gfs
from cluster import TIMEOUT_SECONDS, wait_until

# Forking a process that has threads is the subject here.
pytestmark = pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")


def run_in_children(function, count=1):
    children = [multiprocessing.get_context("fork").Process(target=function) for _ in range(count)]
    for child in children:
        child.start()
    for child in children:
        child.join(TIMEOUT_SECONDS)
        child.kill()
    assert [child.exitcode for child in children] == [0] * count


def test_children_and_parent_never_share_ids(fs, home):
    log = fs.log(f"{home}/log")
    log.append("before")

    def work():
        fs.mkdir(f"{home}/{os.getpid()}")
        for _ in range(5):
            log.append("child")

    run_in_children(work, 4)
    fs.log(log.path).append("after")
    log.append("after")
    assert [record.payload for record in log.read()] == [b"before"] + [b"child"] * 20 + [b"after"] * 2
    assert len(fs.listdir(home)) == 5


def test_child_reads_on_but_leaves_writers_alone(fs, home):
    fs.write(f"{home}/old", "0123456789")
    records = fs.log(f"{home}/log").read()
    with fs.open(f"{home}/old", "rb") as reader, fs.open(f"{home}/new", "wb") as writer:
        reader.read(2)
        writer.write(b"one ")

        def work():
            assert reader.read(3) == b"234"
            for call in [lambda: writer.write(b"child"), writer.commit, lambda: next(records)]:
                with pytest.raises(gfs.InvalidInputError, match="parent process"):
                    call()
            writer.close()
            fs.close()

        run_in_children(work)
        assert not fs.exists(f"{home}/new")
        writer.write(b"two")
        assert reader.read() == b"23456789"
    assert fs.read(f"{home}/new") == b"one two"


def test_fork_works_while_other_threads_stream(fs, home):
    data = random.randbytes(4 << 20)
    fs.write(f"{home}/a", data)
    stop, results = threading.Event(), []

    def stream():
        while not stop.is_set():
            results.append(fs.read(f"{home}/a") == data)

    def work():
        assert fs.read(f"{home}/a") == data

    threads = [threading.Thread(target=stream) for _ in range(2)]
    for thread in threads:
        thread.start()
    try:
        run_in_children(work, 12)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert set(results) == {True}


def test_connection_and_errors_cross_to_a_spawned_process(fs, home):
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        assert pool.submit(fs.write, f"{home}/a", "text").result().size == 4
        with pytest.raises(gfs.NotFoundError):
            pool.submit(fs.read, f"{home}/missing").result()


def test_ctrl_c_stops_a_call_that_has_released_the_gil(fs, home):
    log = fs.log(f"{home}/log")
    records = log.read()
    # The timer's thread can only run while the waiting call does not hold the GIL.
    timer = threading.Timer(0.3, os.kill, [os.getpid(), signal.SIGINT])
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        timer.start()
        with pytest.raises(KeyboardInterrupt):
            records.wait(TIMEOUT_SECONDS)
    finally:
        timer.join()
        signal.signal(signal.SIGINT, previous)
    log.append("later")
    assert [record.payload for record in records] == [b"later"]


def test_program_ends_cleanly_while_a_thread_waits(fs, home):
    program = f"""
import threading, time, gfs
fs = gfs.Gfs()
threading.Thread(target=fs.log("{home}/log").read().wait, daemon=True).start()
file = fs.open("{home}/a", "ab")
file.write(b"text")
time.sleep(0.2)
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=TIMEOUT_SECONDS)
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert fs.read(f"{home}/a") == b"text"


def test_child_reads_a_file_that_a_thread_was_reading(fs, home):
    fs.write(f"{home}/a", bytes(8 << 20))
    stop = threading.Event()

    def prefetch():
        while not stop.is_set():
            file.seek(0)
            file.read()

    def work():
        assert file.tell() in (0, 8 << 20)
        assert file.read_at(0, 5) == bytes(5)

    with fs.open(f"{home}/a", "rb") as file, ThreadPoolExecutor(1) as pool:
        pool.submit(prefetch)
        try:
            run_in_children(work, 6)
        finally:
            stop.set()


def test_child_that_exits_leaves_no_hidden_file(fs, home):
    def work():
        with fs.open(f"{home}/a", "wb") as file:
            file.write(bytes(3 << 20))
            file.flush()
            sys.exit(0)

    run_in_children(work, 4)
    assert fs.listdir(home) == []


def test_files_logs_and_file_systems_are_pickled(fs, home, monkeypatch):
    files = fsspec.filesystem("gfs")
    fs.write(f"{home}/a", "ä\nb\n")
    with files.open(f"{home}/a", "rb") as binary, fs.open(f"{home}/a") as text:
        assert (binary.read(2), text.readline()) == ("ä".encode(), "ä\n")
        pickled = pickle.dumps((files, binary, text, fs.log(f"{home}/log")))
    fs.rename(f"{home}/a", f"{home}/moved")
    monkeypatch.delenv("GFS_MASTERS")
    files, binary, text, log = pickle.loads(pickled)
    assert (binary.read(), text.read(), files.exists(home)) == (b"\nb\n", "b\n", True)
    assert (binary.path, binary.fs, binary.details["size"]) == (f"{home}/a", files, 5)
    log.append("record")
    assert [record.payload for record in fs.log(log.path).read()] == [b"record"]
    with fs.open(f"{home}/b", "wb") as new, pytest.raises(TypeError, match="open for writing"):
        pickle.dumps(new)


def test_threads_share_the_connection_of_their_urls():
    with ThreadPoolExecutor(1) as pool:
        theirs = pool.submit(fsspec.filesystem, "gfs").result()
    ours = fsspec.filesystem("gfs")
    assert (ours is theirs, ours.gfs is theirs.gfs) == (False, True)
    assert fsspec.filesystem("gfs", skip_instance_cache=True).gfs is not ours.gfs


def test_signal_handler_takes_the_bookmark_while_waiting(fs, home):
    log = fs.log(f"{home}/log")
    log.append("one")
    records, bookmarks = log.read(), []
    next(records)

    def save(*_):
        bookmarks.append(records.bookmark)
        log.append("two")

    previous = signal.signal(signal.SIGUSR1, save)
    try:
        threading.Timer(0.3, os.kill, [os.getpid(), signal.SIGUSR1]).start()
        assert records.wait(TIMEOUT_SECONDS)
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert [record.payload for record in log.read(bookmarks[0])] == [b"two"]


def test_closing_ends_the_wait_of_another_thread(home):
    fs = gfs.Gfs()
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(fs.log(f"{home}/log").read().wait, 2 * TIMEOUT_SECONDS)
        wait_until(lambda: fs.close() or waiting.done(), "the reader has stopped waiting")
    assert waiting.result() is False
