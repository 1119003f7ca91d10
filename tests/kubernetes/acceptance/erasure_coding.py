"""Coded files stay readable while the controller replaces, restarts and removes chunkservers."""

import pytest

from frame import Namespace, Release, stays, until
from frame.care import VALUES, check_stored, chunkservers, expect_event, settle, status, store

CHUNKS = 8


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    # All nodes are one rack, so that the code fits any number of them.
    servers = {"count": 5, "onePerNode": False, "rackLabel": "kubernetes.io/os"}
    release = shared_namespace.install(VALUES | {"master": {"count": 1}, "chunkserver": servers})
    release.gfs("set", "/", "code=2+2", "after=0s")
    store(release, CHUNKS)
    check_coded(release)
    return release


def check_coded(release: Release) -> None:
    """Waits until each chunk has its four shards and no other piece, and compares the stored file."""

    def has_only_shards() -> bool:
        *chunks, _totals = release.json("explain", "/stored")
        # `gfs explain` still lists what a forgotten server has reported.
        known = {server["server"] for server in status(release)["chunkservers"]}
        for chunk in chunks:
            pieces = [piece for piece in chunk["replicas"] if piece["server"] in known]
            whole = {piece["shard"] for piece in pieces if piece["state"] == "whole"}
            assert (whole, len(pieces)) == ({0, 1, 2, 3}, 4), chunk
        return len(chunks) == CHUNKS

    until("the file has only shards", has_only_shards)
    check_stored(release)


def test_shards_of_a_lost_disk_are_rebuilt(shared: Release) -> None:
    name = "gfs-chunkserver-0"
    former = chunkservers(shared)[name]
    assert former["chunks"] > 0
    shared.namespace.kubectl("delete", "--wait=false", f"persistentvolumeclaim/data-{name}", f"pod/{name}")
    expect_event(shared, "LostDisk", f"s{former['server']}, the former disk of {name}")
    check_coded(shared)


def test_rolling_restart_fails_no_read_of_shards(shared: Release) -> None:
    before = {pod.uid() for pod in shared.pods("chunkserver")}
    shared.namespace.kubectl("rollout", "restart", "statefulset/gfs-chunkserver")
    reads = []

    def read_until_replaced() -> bool:
        reads.append(shared.client().sh("gfs cat /stored 2>&1 | cmp - /tmp/stored 2>&1 || echo failed"))
        pods = shared.namespace.items("pods", "app.kubernetes.io/component=chunkserver")
        return not before & {pod["metadata"]["uid"] for pod in pods}

    until("all pods are replaced", read_until_replaced)
    settle(shared)
    assert not any(reads), reads
    check_coded(shared)


def test_scaling_down_keeps_a_server_for_each_shard(shared: Release) -> None:
    shared.upgrade({"chunkserver": {"count": 4}}, wait=False)
    settle(shared)
    assert len(shared.pods("chunkserver")) == 4
    check_coded(shared)

    shared.upgrade({"chunkserver": {"count": 3}}, wait=False)
    expect_event(shared, "ScalingWaits", "need 4 shards")
    stays("all pods run", lambda: shared.namespace.pod("gfs-chunkserver-3").is_ready(), 10)
    check_coded(shared)

    shared.gfs("set", "/", "code=none")
    settle(shared)
    assert len(shared.pods("chunkserver")) == 3
    check_stored(shared)
