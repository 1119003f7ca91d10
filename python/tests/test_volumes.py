"""One tree over several groups of masters."""

import errno

import fsspec
import pytest

import gfs
from cluster import Cluster


@pytest.fixture(scope="module")
def with_volumes():
    with Cluster(masters=1, chunkservers=3, volumes=2) as cluster, gfs.Gfs(cluster.masters) as fs:
        yield cluster, fs


def test_cluster_without_volumes_lists_none(own_cluster):
    with gfs.Gfs(own_cluster.masters) as fs:
        assert (fs.volumes(), fs.stat("/").volume) == ([], 0)


def test_calls_see_one_tree(with_volumes):
    _, fs = with_volumes
    first, second = fs.volumes()
    assert (first.path, second.path, first.state, len(first.masters)) == ("/vol1", "/vol2", "serving", 1)
    fs.symlink("/vol2", "/vol1/link")
    assert fs.write("/vol1/link/seen", "text").volume == second.number
    assert [found.path for found in fs.find("/", name="seen")] == ["/vol2/seen"]
    tops = [(entry.volume, entry.is_stub) for entry in fs.scandir("/", prefix="vol")]
    assert tops == [(first.number, False), (second.number, False)]


def test_refusals_at_the_border_have_their_classes(with_volumes):
    _, fs = with_volumes
    fs.write("/vol1/kept", "text")
    for call in (fs.rename, fs.link, fs.copy):
        with pytest.raises(gfs.CrossesVolumesError) as refusal:
            call("/vol1/kept", "/vol2/kept")
        assert (refusal.value.kind, refusal.value.errno) == ("crosses_volumes", errno.EXDEV)
    with pytest.raises(gfs.HoldsVolumeError) as refusal:
        fs.remove("/vol1", recursive=True)
    assert (refusal.value.kind, refusal.value.errno) == ("holds_volume", errno.EBUSY)
    with fs.lock("/vol1/lock") as lock, pytest.raises(gfs.CrossesVolumesError, match="the lock /vol1/lock"):
        lock.fs.write("/unprotected", "text")
    assert (fs.read_text("/vol1/kept"), fs.exists("/unprotected")) == ("text", False)


def test_fsspec_copies_to_another_volume(with_volumes):
    cluster, fs = with_volumes
    fs.write("/vol1/original", "text", permissions=0o640, xattrs={"user.a": "b"})
    fsspec.filesystem("gfs", masters=cluster.masters).cp("/vol1/original", "/vol2/new/copy")
    copy = "/vol2/new/copy"
    assert (fs.read(copy), fs.stat(copy).permissions, fs.xattrs(copy)) == (b"text", 0o640, {"user.a": b"b"})
