"""Open streams, while their program or the servers pause, or while other clients change their files."""

import contextlib
import signal
import time

import pytest

from cluster import wait_until
from gfs_cluster import GfsCluster
from programs import java, started
from shell import JavaError, Shell

MIB = 1 << 20


@pytest.fixture(scope="module")
def cluster():
    with GfsCluster(masters=1, chunkservers=1, secured=True) as cluster:
        yield cluster


@pytest.fixture
def program():
    with started(java("Shell", {})) as program:
        yield program


@pytest.fixture
def admin(cluster):
    return cluster.settings() | {"fs.gfs.token.file": cluster.token_file}


@pytest.fixture
def user(cluster, program, home, tmp_path):
    """The shell of a user whose token is confined to a directory that it may not list."""
    cluster.gfs("chmod", "733", home)
    token = tmp_path / "token"
    token.touch(0o600)
    token.write_text(cluster.gfs("user", "add", home[1:], "--uid=41001", f"--directory={home}"))
    return Shell(program, cluster.settings() | {"fs.gfs.token.file": token})


def test_paused_writer_does_not_overwrite_its_successor(cluster, program, user, admin, home, url):
    user("write-with-pause", f"{url}/log", "first ")
    program.process.send_signal(signal.SIGSTOP)
    with started(java("Shell", {})) as successor:

        def has_appended():
            with contextlib.suppress(JavaError):
                return Shell(successor, admin)("append", f"{url}/log", "second") == []

        wait_until(has_appended, "the lock has passed on")
    program.process.send_signal(signal.SIGCONT)
    with pytest.raises(JavaError, match="lock"):
        user.resume()
    assert cluster.gfs("cat", f"{home}/log") == "first second"


def test_failed_read_skips_no_bytes(cluster, program, admin, home, url):
    text = "".join(f"{number:5}" for number in range(20_000))
    cluster.gfs("put", "-", f"{home}/a", text=text)
    reader = Shell(program, admin | {"fs.gfs.timeout": "5s"})
    # The next read begins in the stream's buffer of 64 KiB, and needs a server for the rest.
    reader("read-with-pauses", f"{url}/a", 65_000)
    with cluster.paused("chunkserver"):
        assert reader.resume() == ["failed"]
    (read,) = reader.resume()
    assert (len(read), read == text) == (len(text), True)


@pytest.mark.parametrize(("umask", "versions"), [("333", "off"), ("777", "off"), ("022", "on")])
def test_creator_may_lock_its_file_after_a_rename(cluster, user, home, url, umask, versions):
    cluster.gfs("set", home, f"versions={versions}")
    user.having({"fs.permissions.umask-mode": umask})("write-with-pause", f"{url}/a")
    cluster.gfs("mv", f"{home}/a", f"{home}/b")
    user.resume()
    assert cluster.gfs("cat", f"{home}/b").count("x") == MIB


@pytest.mark.parametrize("synced", ["", "first"])
@pytest.mark.parametrize("is_collected", [False, True])
def test_writer_of_a_deleted_file_does_not_find_it(cluster, user, home, url, synced, is_collected):
    user("write-with-pause", f"{url}/a", synced)
    cluster.gfs("rm", f"{home}/a")
    if is_collected:
        cluster.gfs("trash", "empty", f"{home}/a")
        # Long enough for the leader to collect the entry.
        time.sleep(5)
    with pytest.raises(JavaError, match="FileNotFoundException"):
        user.resume()
