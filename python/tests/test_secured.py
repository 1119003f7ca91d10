"""A secured cluster, for a user who does not own the files."""

import io
import itertools
import os
import pickle
import subprocess
import threading

import pytest

import gfs
from cluster import Cluster
from gfs.fsspec import GfsFileSystem

numbers = itertools.count()


@pytest.fixture(scope="module")
def secured():
    with Cluster(masters=1, chunkservers=3, secured=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def token(secured):
    command = [os.environ["GFS_BIN"], "user", "add", "alice", "--uid=1001", f"--masters={secured.masters}"]
    return subprocess.check_output([*command, f"--token-file={secured.token_file}"], text=True)


@pytest.fixture
def admin(secured):
    return gfs.Gfs(secured.masters, token_file=secured.token_file)


@pytest.fixture
def files(secured, token):
    return GfsFileSystem(secured.masters, token=token)


@pytest.fixture
def user(files):
    return files.gfs


@pytest.fixture
def home(admin):
    path = f"/test-{next(numbers)}"
    admin.mkdir(path)
    return path


def test_token_names_its_masters(secured, token, home, tmp_path, monkeypatch):
    monkeypatch.delenv("GFS_MASTERS")
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "token").write_text(token)
    for fs in gfs.Gfs(token=token), gfs.Gfs(token_file="~/token"), GfsFileSystem(token_file="~/token").gfs:
        assert (fs.masters, fs.exists(home)) == (secured.masters, True)


def test_file_that_is_replaced_is_always_there(secured, admin, user, files, token, home, tmp_path):
    path, stop = f"{home}/a", threading.Event()
    (tmp_path / "token").write_text(token)

    def replace():
        while not stop.is_set():
            admin.write(path, "text")

    def shell(*arguments):
        options = [f"--masters={secured.masters}", f"--token-file={tmp_path}/token"]
        return subprocess.check_output([os.environ["GFS_BIN"], *arguments, *options])

    admin.change(home, permissions=0o777)
    user.write(path, "text")
    writer = threading.Thread(target=replace)
    writer.start()
    try:
        for _ in range(100):
            assert (user.read(path), files.cat_file(path, 1, -1)) == (b"text", b"ex")
            assert user.download(path, io.BytesIO()) == files.size(path) == 4
            assert [entry["size"] for entry in files.ls(home)] == [4]
        for number in range(10):
            shell("chmod", f"64{number % 8}", path)
            shell("get", "--force", path, tmp_path / "a")
            assert shell("cat", path) == shell("get", path, "-") == (tmp_path / "a").read_bytes() == b"text"
    finally:
        stop.set()
        writer.join()


def test_large_download_outlasts_a_replacement(admin, user, home):
    admin.write(f"{home}/a", bytes(12 << 20))

    def replace(count):
        if count == 1 << 20:
            admin.write(f"{home}/a", "new")

    assert user.download(f"{home}/a", io.BytesIO(), progress=replace) == 12 << 20


def test_open_file_tells_replaced_from_deleted(admin, user, home):
    path = f"{home}/a"
    admin.write(path, "old")
    with user.open(path, "rb") as file:
        pickled = pickle.dumps(file)
        for change, error in (
            (lambda: admin.write(path, "new"), gfs.ChangedError),
            (lambda: admin.remove(path), gfs.NotFoundError),
        ):
            change()
            for call in file.read, lambda: pickle.loads(pickled):
                with pytest.raises(error):
                    call()


@pytest.mark.parametrize(
    ("attributes", "allowed"),
    [
        ({"permissions": 0o600}, []),
        ({"permissions": 0o644}, ["rb"]),
        ({"permissions": 0o622}, ["ab"]),
        ({"permissions": 0o660, "group": 1001}, ["rb", "ab", "r+b"]),
        ({"permissions": 0o606, "group": 1001}, []),
        ({"permissions": 0, "owner": 1001}, ["rb", "ab", "r+b"]),
    ],
)
def test_open_refuses_what_the_masters_would(admin, user, home, attributes, allowed):
    admin.write(f"{home}/a", "text", **attributes)
    admin.change(home, permissions=0o1777)
    for mode in ["rb", "ab", "r+b"] + ([] if "owner" in attributes else ["wb"]):
        if mode in allowed:
            with user.open(f"{home}/a", mode) as file:
                assert file.read(1) if mode == "rb" else file.write(b"x")
        else:
            with pytest.raises(PermissionError):
                user.open(f"{home}/a", mode)


def test_search_fails_at_a_directory_that_it_needs(admin, files, home):
    for name in "open/a", "private/b":
        admin.write(f"{home}/{name}", "", parents=True)
    admin.change(f"{home}/private", permissions=0o700)
    for search in (
        files.find,
        files.du,
        lambda top: list(files.walk(top)),
        lambda top: files.glob(f"{top}/*/*"),
    ):
        with pytest.raises(PermissionError):
            search(home)
    assert files.find(home, on_error="omit") == files.glob(f"{home}/o*/*") == [f"{home}/open/a"]
    assert len(files.glob(f"{home}/*")) == len(list(files.walk(home, on_error="omit"))) == 2


def test_user_appends_across_the_border_of_a_chunk(admin, user, home):
    admin.write(f"{home}/a", "", permissions=0o666)
    with user.open(f"{home}/a", "ab") as file:
        for _ in range(30):
            file.write(bytes(50_000))
    assert admin.read(f"{home}/a") == bytes(1_500_000)
