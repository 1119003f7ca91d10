"""The calls of `Gfs`, and their errors."""

import array
import errno
import io
import pickle
import random
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath

import numpy
import pytest

import gfs
from cluster import Cluster, wait_until


@pytest.mark.parametrize(
    ("content", "stored"),
    [
        ("größe", "größe".encode()),
        (b"", b""),
        (bytearray(b"ab"), b"ab"),
        (memoryview(b"abcd")[::2], b"ac"),
        (array.array("H", [257]), b"\1\1"),
        (numpy.full((2, 2), 7, numpy.uint8), b"\7" * 4),
    ],
)
def test_texts_and_buffers_are_stored(fs, home, content, stored):
    assert fs.write(f"{home}/a", content).size == len(stored)
    assert fs.read(f"{home}/a") == stored


def test_entries_are_named_by_path_id_or_directory(fs, home):
    file = fs.write(PurePosixPath(home) / "a", "text")
    assert fs.read_text(file.id) == fs.read_text((fs.stat(home).id, "a")) == "text"
    assert (file.name, file.parent, file.kind) == ("a", fs.stat(home).id, gfs.Kind.FILE)
    assert pickle.loads(pickle.dumps(file)) in {file}


def test_replacing_keeps_attributes_unless_fresh(fs, home):
    path = f"{home}/new/a"
    fs.write(
        path, "1", parents=True, permissions=0o600, owner=7, group=8, replication=2, xattrs={"user.a": "b"}
    )
    kept = fs.write(path, "2")
    assert (kept.permissions, kept.owner, kept.group, kept.replication) == (0o600, 7, 8, 2)
    assert fs.xattrs(path) == {"user.a": b"b"}
    assert fs.write(path, "3", fresh=True).permissions == 0o644
    assert fs.xattrs(path) == {}


@pytest.mark.parametrize("content", ["", "2"])
def test_replacing_keeps_what_the_call_does_not_set(fs, home, content):
    path = f"{home}/a"
    fs.write(path, "1", permissions=0o600, owner=7, group=8, xattrs={"user.a": "old", "user.b": "old"})
    kept = fs.write(path, content, group=9, xattrs={"user.b": "new"})
    assert (kept.permissions, kept.owner, kept.group) == (0o600, 7, 9)
    assert fs.xattrs(path) == {"user.a": b"old", "user.b": b"new"}
    fs.symlink(path, f"{home}/link")
    assert fs.write(f"{home}/link", "3").permissions == 0o600
    assert fs.read(path) == b"3"


def test_writers_of_one_file_all_succeed(fs, home):
    path = f"{home}/a"
    fs.write(path, "0", permissions=0o600, xattrs={"user.a": "b"})
    with ThreadPoolExecutor(24) as pool:
        written = list(pool.map(lambda number: fs.write(path, str(number)), range(120)))
    assert {file.permissions for file in written} == {0o600}
    assert fs.xattrs(path) == {"user.a": b"b"}


def test_times_keep_their_precision(fs, home):
    early = datetime(1960, 1, 2, 3, 4, 5, 6, tzinfo=UTC)
    changed = fs.change(home, modified=early, accessed_ns=1_700_000_000_123_456_789, trash_seconds=1.5)
    assert (changed.modified, changed.accessed_ns, changed.trash_seconds) == (
        early,
        1_700_000_000_123_456_789,
        1.5,
    )
    assert datetime.now(UTC) - timedelta(hours=1) < changed.created <= changed.changed
    assert fs.change(home, trash_seconds=None).trash_seconds is None


def test_directory_keeps_its_erasure_code(fs, home):
    for coding in [gfs.Coding("4+2", after_seconds=90, racks=1), gfs.Coding(None), None]:
        fs.change(home, coding=coding)
        assert fs.stat(home).coding == coding
    with pytest.raises(OSError, match="at least 2 data shards"):
        fs.change(home, coding=gfs.Coding("1+2"))


def test_conditions_protect_what_others_have_changed(fs, home):
    path, other = f"{home}/a", f"{home}/b"
    seen = fs.write(path, "1")
    fs.write(other, "other")
    fs.write(path, "2", if_unchanged=seen.version)
    for call in [
        lambda: fs.write(path, "3", if_unchanged=seen),
        lambda: fs.upload(path, io.BytesIO(bytes(2 << 20)), if_unchanged=seen),
        lambda: fs.open(path, "wb", if_unchanged=seen).close(),
        lambda: fs.change(path, permissions=0, if_unchanged=seen),
        lambda: fs.remove(path, if_unchanged=seen),
        lambda: fs.rename(other, path, replace_if_unchanged=seen),
        lambda: fs.rename(path, f"{home}/c", if_unchanged=seen),
    ]:
        with pytest.raises(gfs.ChangedError):
            call()
    fs.rename(path, f"{home}/c", if_unchanged=fs.stat(path))
    assert fs.read_text(f"{home}/c") == "2"


def test_threads_count_without_a_lock(fs, home):
    path = f"{home}/count"
    fs.write(path, "0")

    def add_one(_):
        for _ in range(1000):
            seen = fs.stat(path)
            try:
                return fs.write(path, str(int(fs.read(path)) + 1), if_unchanged=seen)
            except gfs.ChangedError:
                continue
        return None

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add_one, range(20)))
    assert fs.read(path) == b"20"


@pytest.mark.parametrize("size", [0, 1000, (3 << 20) + 5])
def test_upload_and_download_take_paths_and_objects(fs, home, tmp_path, size):
    data, counts = random.randbytes(size), [0]
    assert fs.upload(f"{home}/a", io.BytesIO(data), progress=counts.append).size == size == counts[-1]
    assert fs.download(f"{home}/a", tmp_path / "a") == size
    fs.upload(f"{home}/b", tmp_path / "a", only_new=True)
    sink = io.BytesIO()
    fs.download(f"{home}/b", sink)
    assert sink.getvalue() == data


def test_failed_transfers_leave_their_targets_alone(fs, home, tmp_path):
    def fail_late(count):
        if count > 2 << 20:
            raise RuntimeError

    fs.write(f"{home}/a", "old")
    with pytest.raises(RuntimeError):
        fs.upload(f"{home}/a", io.BytesIO(bytes(4 << 20)), progress=fail_late)
    assert fs.read(f"{home}/a") == b"old"
    wait_until(lambda: fs.listdir(home) == ["a"], "the hidden file is removed")
    with pytest.raises(gfs.NotFoundError):
        fs.download(f"{home}/missing", tmp_path / "a")
    assert not (tmp_path / "a").exists()


def test_directories_are_listed_and_searched(fs, home):
    for name, size in [("a.log", 1), ("b.log", 5), ("b.txt", 5), ("d/c.log", 9)]:
        fs.write(f"{home}/{name}", bytes(size), parents=True, xattrs={"user.n": name})
    assert fs.listdir(home) == ["a.log", "b.log", "b.txt", "d"]
    listed = fs.scandir(home, prefix="b", after="b.log", xattrs=["user.n"])
    assert [entry.xattrs for entry in listed] == [{"user.n": b"b.txt"}]

    def find(**options):
        return [found.path.removeprefix(home) for found in fs.find(home, **options)]

    assert find(name="*.log", size_min=2) == ["/b.log", "/d/c.log"]
    assert find(name="*.log", size_max=5, depth_max=1) == ["/a.log", "/b.log"]
    assert find(kind=gfs.Kind.DIRECTORY) == ["", "/d"]
    assert find(path="/d/*") == ["/d/c.log"]
    assert find(modified_until=datetime(2000, 1, 1)) == []
    assert len(find(modified_since=datetime(2000, 1, 1))) == 6
    assert next(fs.find("/")).path == "/"
    usage = fs.usage(home)
    assert (usage.files, usage.bytes) == (4, 20)


def test_path_of_a_directory_may_end_with_a_slash(fs, home):
    fs.mkdir(f"{home}/d/")
    fs.write(f"{home}/a", "")
    assert (fs.stat(f"{home}/d/").name, fs.listdir(f"{home}/"), fs.usage(f"{home}/").files) == (
        "d",
        ["a", "d"],
        1,
    )
    assert (fs.exists(f"{home}/d/"), fs.exists(f"{home}/a/")) == (True, False)
    with pytest.raises(NotADirectoryError):
        fs.stat(f"{home}/a/")


def test_links_and_devices_are_made(fs, home):
    fs.write(f"{home}/a", "text")
    assert fs.link(f"{home}/a", f"{home}/b").links == 2
    fs.symlink("a", f"{home}/link")
    assert fs.stat(f"{home}/link").is_file()
    assert fs.stat(f"{home}/link", follow_symlinks=False).target == "a"
    assert fs.mknod(f"{home}/disk", gfs.Kind.BLOCK_DEVICE, device=(8, 1)).device == (8, 1)
    assert fs.mknod(f"{home}/pipe", gfs.Kind.FIFO).kind == "fifo"
    assert fs.mkdir(home, parents=True).is_dir()


def test_extended_attributes_are_set_and_removed(fs, home):
    with pytest.raises(gfs.NotFoundError):
        fs.setxattr(home, "user.a", "1", only_existing=True)
    fs.setxattr(home, "user.a", "1")
    with pytest.raises(gfs.AlreadyExistsError):
        fs.setxattr(home, "user.a", "2", only_new=True)
    assert fs.xattrs(home) == {"user.a": b"1"}
    fs.removexattr(home, "user.a")
    assert fs.xattrs(home) == {}


def test_trash_has_what_was_removed_or_replaced(fs, home):
    first = fs.write(f"{home}/a", "1")
    fs.copy(f"{home}/a", f"{home}/d/copy", parents=True)
    fs.write(f"{home}/a", "2")
    fs.remove(f"{home}/a")
    fs.remove(f"{home}/d", recursive=True, forever=True)
    trash = list(fs.trash(home))
    assert [(entry.path, entry.kind) for entry in trash] == [(f"{home}/a", "file")] * 2
    assert trash[0].deleted < trash[0].until
    fs.restore(f"{home}/a")
    fs.restore(f"{home}/a", id=first.id, to=f"{home}/older")
    assert [fs.read(f"{home}/{name}") for name in fs.listdir(home)] == [b"2", b"1"]


def test_undelete_fills_a_directory_but_skips_lock_files(fs, home):
    for name in ("HEAD.lock", "notes"):
        fs.write(f"{home}/{name}", name)
        fs.remove(f"{home}/{name}")
    expected = [(f"{home}/HEAD.lock", "skipped"), (f"{home}/notes", "restored")]
    assert [(one.path, one.outcome) for one in fs.undelete(home, dry_run=True)] == expected
    assert fs.listdir(home) == []
    assert [(one.path, one.outcome) for one in fs.undelete(home)] == expected
    assert fs.listdir(home) == ["notes"]


def test_errors_are_the_built_in_ones(fs, home):
    file = f"{home}/a"
    fs.write(file, "")
    fs.mkdir(f"{home}/small", entries_max=1)
    fs.write(f"{home}/small/a", "")
    for call, built_in, kind, number in [
        (lambda: fs.read(f"{home}/missing"), FileNotFoundError, "not_found", errno.ENOENT),
        (lambda: fs.scandir(f"{home}/missing"), FileNotFoundError, "not_found", errno.ENOENT),
        (lambda: fs.write(file, "", only_new=True), FileExistsError, "already_exists", errno.EEXIST),
        (lambda: fs.read(home), IsADirectoryError, "wrong_type", errno.EISDIR),
        (lambda: fs.listdir(file), NotADirectoryError, "wrong_type", errno.ENOTDIR),
        (lambda: fs.remove(home), OSError, "not_empty", errno.ENOTEMPTY),
        (lambda: fs.stat(f"{home}/../a"), ValueError, "invalid_input", errno.EINVAL),
        (lambda: fs.write(f"{home}/small/b", ""), gfs.FullError, "full", errno.EDQUOT),
    ]:
        with pytest.raises(built_in) as raised:
            call()
        for error in raised.value, pickle.loads(pickle.dumps(raised.value)):
            assert isinstance(error, gfs.Error)
            assert (error.kind, error.errno, error.may_have_happened) == (kind, number, False)
            assert error.filename.startswith(home)
            assert home in str(error)


def test_cluster_without_chunkservers_stores_no_file():
    with Cluster(masters=1, chunkservers=0) as cluster, pytest.raises(gfs.TooFewServersError):
        gfs.Gfs(cluster.masters, patience=3).write("/a", "text")


def test_secured_cluster_wants_a_token(monkeypatch):
    with Cluster(masters=1, chunkservers=1, secured=True) as cluster:
        with pytest.raises(PermissionError, match="secured") as refused:
            gfs.Gfs(cluster.masters).exists("/")
        assert refused.value.kind == gfs.ErrorKind.PERMISSION_DENIED
        with gfs.Gfs(cluster.masters, token_file=cluster.token_file) as fs:
            fs.write("/a", "text")
        monkeypatch.setenv("GFS_TOKEN_FILE", str(cluster.token_file))
        with gfs.Gfs(cluster.masters) as fs:
            assert fs.read_text("/a") == "text"


def test_bad_arguments_are_refused(fs, home, monkeypatch):
    path = f"{home}/a"
    for call, hint in [
        (lambda: gfs.Gfs("no-port"), "host:port"),
        (lambda: gfs.Gfs(patience=-1), "seconds"),
        (lambda: gfs.Gfs(durability="fast"), "synced"),
        (lambda: fs.write(path, "", only_new=True, fresh=True), "exclude each other"),
        (lambda: fs.write(path, "", if_unchanged="yesterday"), "not a valid entry version"),
        (lambda: fs.write(f"{home}/\udcff", ""), "UTF-8"),
        (lambda: fs.open(path, "rw"), "invalid mode"),
        (lambda: fs.open(path, "a", if_unchanged="1-1"), "need mode 'w'"),
        (lambda: fs.open(path, "r+", permissions=0), "create=True"),
        (lambda: fs.find(home, kind="folder"), "not a valid entry kind"),
        (lambda: fs.mknod(path, gfs.Kind.DIRECTORY), "mkdir"),
    ]:
        with pytest.raises(gfs.InvalidInputError, match=hint):
            call()
    for call in [lambda: fs.write(path, 5), lambda: fs.write(None, ""), lambda: fs.write(path, "", mode=0)]:
        with pytest.raises(TypeError):
            call()
    assert fs.listdir(home) == []
    monkeypatch.delenv("GFS_MASTERS")
    with pytest.raises(gfs.InvalidInputError, match="GFS_MASTERS"):
        gfs.Gfs()


def test_silent_cluster_leaves_changes_in_doubt(own_cluster):
    # The first append of a new cluster may take longer than the short timeout.
    with gfs.Gfs() as fs:
        fs.log("/warm-up").append("record")
    with gfs.Gfs(patience=3) as fs:
        log = fs.log("/log")
        log.append("first")
        with own_cluster.paused("chunkserver"), pytest.raises(gfs.Error) as append:
            log.append("second")
        with own_cluster.paused("master"):
            with pytest.raises(TimeoutError) as change:
                fs.mkdir("/a")
            with pytest.raises(TimeoutError) as lookup:
                fs.exists("/a")
    assert (change.value.may_have_happened, lookup.value.may_have_happened) == (True, False)
    assert pickle.loads(pickle.dumps(change.value)).may_have_happened
    with gfs.Gfs() as fs:
        log = fs.log("/log")
        assert log.append("second", id=append.value.record_id) == append.value.record_id
        assert [record.payload for record in log.read()] == [b"first", b"second"]
