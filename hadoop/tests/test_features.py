"""What gfs has and HDFS lacks or does otherwise, seen through the connector."""

import time

import pytest

from programs import java, started
from shell import JavaError, Shell

MIB = 1 << 20


def test_names_with_colons_are_listed(cluster, shell, home, url):
    cluster.gfs("mkdir", f"{home}/a:b")
    cluster.gfs("put", "-", f"{home}/a:b/12:00.log", text="noon")
    assert shell("list", url) == ["a:b/"]
    assert shell("list", f"{url}/a:b") == shell("files", url) == ["12:00.log 4"]
    assert shell("rename", f"{url}/a:b/12:00.log", url) == ["true"]
    assert shell("read", f"{url}/12:00.log") == ["noon"]


def test_names_are_stored_as_utf_8(cluster, shell, home, url):
    shell("write", f"{url}/größe 😀%20", "text")
    assert cluster.gfs("cat", f"{home}/größe 😀%20") == "text"


def test_root_is_not_deleted(shell, url):
    with pytest.raises(JavaError, match="PathIsNotEmptyDirectoryException"):
        shell("delete-alone", "gfs:///")
    assert (shell("delete", "gfs:///"), shell("exists", url)) == (["false"], ["true"])


@pytest.mark.parametrize("command", ["-ls -e", "-count -e"])
def test_erasure_code_is_named(cluster, shell, home, url, command):
    shell("write", f"{url}/a", "text")
    assert "Replicated" in shell("command", url, command)[1]
    cluster.gfs("set", home, "code=2+1")
    assert "2+1" in shell("command", url, command)[1]


def test_hard_links_share_appended_data(cluster, shell, home, url):
    shell("write", f"{url}/a", "one")
    cluster.gfs("ln", f"{home}/a", f"{home}/b")
    shell("append", f"{url}/a", " two")
    assert shell("rename", f"{url}/a", f"{url}/b") == ["false"]
    shell("replace", f"{url}/a", f"{url}/b")
    assert (shell("list", url), shell("read", f"{url}/b")) == (["b 7"], ["one two"])


def test_deleted_tree_comes_back_from_the_trash(cluster, shell, home, url):
    shell("write", f"{url}/d/a", "text")
    shell("delete", f"{url}/d")
    assert shell("list", url) == []
    cluster.gfs("undelete", f"{home}/d")
    assert shell("read", f"{url}/d/a") == ["text"]


@pytest.mark.parametrize(("call", "result"), [("append", "oldnew"), ("write", "new")])
def test_snapshot_keeps_the_old_data(cluster, shell, home, url, call, result):
    shell("write", f"{url}/d/a", "old")
    cluster.gfs("snapshot", f"{home}/d", f"{home}/copy")
    shell(call, f"{url}/d/a", "new")
    assert (shell("read", f"{url}/copy/a"), shell("read", f"{url}/d/a")) == (["old"], [result])


def test_replaced_files_stay_as_versions(cluster, shell, home, url):
    cluster.gfs("set", home, "versions=on")
    shell("write", f"{url}/a", "1")
    shell("write", f"{url}/a", "22")
    shell("write", f"{url}/new", "333")
    shell("replace", f"{url}/new", f"{url}/a")
    assert shell("list", url) == ["a 3"]
    assert [row["bytes"] for row in cluster.rows("ls", "--versions", f"{home}/a")] == [3, 2, 1]


@pytest.mark.parametrize("limit", ["max-entries=1", "max-bytes=1KiB"])
def test_exceeded_quota_is_an_error(cluster, shell, home, url, limit):
    cluster.gfs("set", home, limit)
    shell("write", f"{url}/a", "text")
    with pytest.raises(JavaError, match=r"(Quota|StorageCapacity)ExceededException"):
        shell("write", f"{url}/b", "x" * 3 * MIB)


def test_rename_across_metadata_volumes_throws(shell, home, url):
    volume = f"gfs:///vol1{home}"
    shell("write", f"{volume}/a", "text")
    assert shell("rename", f"{volume}/a", f"{volume}/b") == ["true"]
    for call in "rename", "replace":
        with pytest.raises(JavaError, match="volume"):
            shell(call, f"{volume}/b", f"{url}/b")
    assert (shell("files", volume), shell("list", url)) == (["b 4"], [])
    assert "vol1/" in shell("list", "gfs:///")


def test_replication_can_be_changed(cluster, shell, home, url):
    shell("write", f"{url}/a", "text")
    assert shell("replication", f"{url}/a") == ["3"]
    assert shell("replicate", f"{url}/a", 2) == ["true"]
    assert cluster.rows("stat", f"{home}/a")[0]["replication"] == 2


def test_each_chunk_of_a_range_is_a_block(cluster, shell, home, url):
    cluster.gfs("set", home, "replication=1")
    shell("write", f"{url}/a", "x" * (2 * MIB + 5))
    assert shell("blocks", f"{url}/a", MIB + 1) == [f"{MIB} {MIB} 127.0.0.1", f"{2 * MIB} 5 127.0.0.1"]


def test_closed_file_of_several_chunks_keeps_its_time(shell, url):
    shell("write-dated", f"{url}/a", 1000)
    # Long enough for the chunkservers' heartbeats.
    time.sleep(2)
    assert shell("modified", f"{url}/a") == ["1000"]


def test_stream_that_has_synced_keeps_appenders_out(shell, url):
    with pytest.raises(JavaError, match="lock"):
        shell("append-while-synced", f"{url}/a")
    shell("append", f"{url}/a", "x")
    assert shell("list", url) == ["a 2"]


def test_creator_and_appender_do_not_overwrite_each_other(shell, url):
    with pytest.raises(JavaError, match="another program has appended"):
        shell("append-while-new", f"{url}/a", "x")
    shell("close-under-appender", f"{url}/b", "x")
    assert shell("read", f"{url}/a") + shell("read", f"{url}/b") == ["x", "cx"]


@pytest.mark.parametrize("before", ["", "old "])
@pytest.mark.parametrize("call", ["hflush", "hsync", "close"])
def test_acknowledged_bytes_survive_their_writer(cluster, shell, url, before, call):
    if before:
        shell("write", f"{url}/a", before)
    with started(java("Shell", {})) as program:
        Shell(program, cluster.settings())("halt-after", f"{url}/a", call)
    assert shell("read", f"{url}/a") == [before + "new"]
