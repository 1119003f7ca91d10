"""A call that did less than was asked fails, and one that fails leaves what was there."""

import contextlib
import gzip
import os
import signal
import stat
import subprocess
import sys
import threading

import fsspec
import pytest

import gfs
from cluster import TIMEOUT_SECONDS, wait_until

MIB = 1 << 20


@pytest.fixture
def files(cluster):
    return fsspec.filesystem("gfs", masters=cluster.masters)


@pytest.fixture
def path(home):
    return f"{home}/file"


@pytest.fixture
def full(fs, home):
    """A directory whose quota allows no further byte."""
    fs.write(f"{home}/filler", bytes(1000))
    fs.change(home, bytes_max=1)
    return home


def run(program):
    command = [sys.executable, "-c", f"import fsspec, gfs\nfs = fsspec.filesystem('gfs')\n{program}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)


@pytest.mark.parametrize("mode", ["a", "ab"])
def test_refused_append_is_stored_by_a_later_flush(fs, full, path, mode):
    def flushes():
        with contextlib.suppress(gfs.OverQuotaError):
            return file.flush() is None

    with fs.open(path, mode) as file:
        for line in "one\n", "two\n":
            file.write(line)
            with pytest.raises(gfs.OverQuotaError):
                file.flush()
        fs.change(full, bytes_max=None)
        wait_until(flushes, "the quota is gone")
        file.write("three\n")
    assert fs.read(path) == b"one\ntwo\nthree\n"


@contextlib.contextmanager
def interrupted():
    timer = threading.Timer(0.5, os.kill, [os.getpid(), signal.SIGINT])
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        timer.start()
        with pytest.raises(KeyboardInterrupt):
            yield
    finally:
        timer.join()
        signal.signal(signal.SIGINT, previous)


def test_interrupted_writes_are_completed_or_discarded(own_cluster):
    fs = gfs.Gfs()
    fs.write("/old", "old")
    appended, new = fs.open("/appended", "ab"), fs.open("/old", "wb")
    appended.append("one\n")
    appended.write(b"two\n")
    with own_cluster.paused("chunkserver"):
        with interrupted():
            appended.flush()
        with interrupted():
            new.write(bytes(64 * MIB))
    appended.close()
    with pytest.raises(KeyboardInterrupt):
        new.close()
    assert (fs.read("/appended"), fs.read("/old")) == (b"one\ntwo\n", b"old")


@pytest.mark.parametrize("compression", [None, "gzip", "bz2", "zip"])
@pytest.mark.parametrize("mode", ["w", "wb"])
def test_exception_leaves_the_old_file(fs, files, home, path, mode, compression):
    def write(text, then):
        with files.open(path, mode, compression=compression) as file:
            file.write(text.encode() if "b" in mode else text)
            then()

    write("old", lambda: None)
    with pytest.raises(ZeroDivisionError):
        write("half", lambda: 1 / 0)
    with pytest.raises(UnicodeEncodeError):
        files.write_text(path, "ä", encoding="ascii", compression=compression)
    assert (files.read_text(path, compression=compression), fs.listdir(home)) == ("old", ["file"])


def test_transaction_completes_files_that_are_still_open(files, home):
    with files.transaction:
        files.open(f"{home}/text", "w").write("text")
        files.open(f"{home}/packed", "w", compression="gzip").write("text")
        with pytest.raises(gfs.InvalidInputError):
            files.open(f"{home}/text", "r+b")
        assert files.ls(home) == []
    assert files.cat(f"{home}/text") == gzip.decompress(files.cat(f"{home}/packed")) == b"text"


def test_compressed_file_fails_when_it_is_closed(files, full, path):
    with pytest.raises(gfs.OverQuotaError), files.open(path, "wb", compression="gzip") as file:
        file.write(b"rows")
    assert not files.exists(path)


@pytest.mark.parametrize("arguments", ["'wb'", "'w'", "'a'", "'w', compression='gzip'"])
def test_file_that_is_never_closed_reports_its_failure(full, path, arguments):
    content = "b'rows'" if "b" in arguments else "'rows'"
    assert "quota" in run(f"file = fs.open({path!r}, {arguments})\nfile.write({content})").stderr


def test_crash_publishes_no_open_file(fs, home, path):
    fs.write(path, "old")
    ended = run(f"file = fs.open({path!r}, 'w')\nfile.write('half')\n1 / 0")
    assert ended.stderr.endswith("division by zero\n")
    assert (fs.read(path), fs.listdir(home)) == (b"old", ["file"])


def test_file_is_replaced_at_a_full_quota_of_entries(fs, home, path):
    fs.write(path, "old", permissions=0o600)
    fs.change(home, entries_max=1)
    with fs.open(path, "w+b") as file:
        file.write(b"one\n")
        file.write_at(4, "two\nlost")
        file.truncate(8)
        file.seek(0)
        assert (file.readline(), file.read(), file.size, fs.read(path)) == (b"one\n", b"two\n", 8, b"old")
    with pytest.raises(gfs.OverQuotaError), fs.open(path, "wb") as file:
        file.write(bytes(MIB + 1))
    with pytest.raises(gfs.OverQuotaError):
        fs.open(f"{home}/other", "wb")
    assert (fs.read(path), fs.stat(path).permissions) == (b"one\ntwo\n", 0o600)


def test_failed_download_leaves_the_local_file(fs, files, path, tmp_path):
    class Failing(fsspec.Callback):
        def call(self, *_, **__):
            assert self.value < 2 * MIB

    fs.write(path, bytes(3 * MIB))
    local = tmp_path / "file"
    local.write_text("old")
    local.chmod(0o640)
    for target in local, tmp_path / "new":
        with pytest.raises(ZeroDivisionError):
            fs.download(path, target, progress=lambda count: 1 / (count - 2 * MIB))
        with pytest.raises(AssertionError):
            files.get_file(path, target, callback=Failing())
    assert (os.listdir(tmp_path), local.read_text()) == (["file"], "old")
    (tmp_path / "link").symlink_to(local)
    fs.download(path, tmp_path / "link")
    assert (local.stat().st_size, stat.S_IMODE(local.stat().st_mode)) == (3 * MIB, 0o640)


def test_copies_are_no_more_open_than_their_source(fs, files, home, tmp_path):
    (tmp_path / "d").mkdir(0o700)
    (tmp_path / "d/key").touch(0o600)
    files.put(tmp_path / "d", f"{home}/d", recursive=True)
    files.copy(f"{home}/d", f"{home}/e", recursive=True)
    files.get(f"{home}/e", tmp_path / "back", recursive=True)
    for name, mode in ("", 0o700), ("/key", 0o600):
        assert fs.stat(f"{home}/d{name}").permissions == fs.stat(f"{home}/e{name}").permissions == mode
        assert stat.S_IMODE(os.stat(f"{tmp_path}/back{name}").st_mode) == mode
    fs.write(f"{home}/shared", "old")
    assert fs.upload(f"{home}/shared", tmp_path / "d/key").permissions == 0o644


def test_options_are_carried_out_or_refused(fs, files, path, tmp_path):
    with fsspec.open(f"gfs://{path}", "wb", permissions=0o600) as file:
        file.write(b"first")
    seen = fs.stat(path)
    assert seen.permissions == 0o600
    files.pipe_file(path, b"second", if_unchanged=seen)
    (tmp_path / "file").touch()
    for stale in [
        lambda: files.pipe_file(path, b"", if_unchanged=seen),
        lambda: files.put_file(tmp_path / "file", path, if_unchanged=seen),
        lambda: files.write_text(path, "", if_unchanged=seen),
    ]:
        with pytest.raises(gfs.ChangedError):
            stale()
    for refused in [
        lambda: fsspec.filesystem("gfs", token="no token"),
        lambda: fsspec.filesystem("gfs", patients=3),
        lambda: fsspec.open(f"gfs://{path}", "wb", if_unchanged=seen),
        lambda: files.pipe_file(path, b"", mode="append"),
        lambda: files.open(path, "wb", acl="private"),
        lambda: files.cat_file(path, version_id="1"),
        lambda: files.copy(path, f"{path}2", permissions=0o600),
        lambda: files.copy([path, path], [f"{path}2"]),
        lambda: fs.open(path, "wb", encoding="latin-1"),
    ]:
        with pytest.raises((TypeError, gfs.InvalidInputError, gfs.PermissionDeniedError)):
            refused()
    with pytest.raises(FileNotFoundError):
        files.copy([f"{path}.missing"], [f"{path}2"], recursive=True)
    assert (fs.read(path), fs.exists(f"{path}2")) == (b"second", False)
