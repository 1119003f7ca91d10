"""A VolumeSnapshot keeps the state of a claim, and is independent of that claim and of its restores."""

import time
from collections.abc import Iterator

import pytest

from frame import Namespace, Release, get, kubectl, until
from frame.claims import (
    DESCRIBE_TREE,
    GIB,
    MAKE_TREE,
    SMALL,
    WHOLE,
    Claim,
    driver_of,
    size_in_df,
    wait_for_traces,
)
from frame.snapshots import CONTENT, Snapshot, snapshot_resources


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    return shared_namespace.install(SMALL)


@pytest.fixture(scope="module", autouse=True)
def resources(shared: Release) -> Iterator[None]:
    """They are installed after gfs."""
    with snapshot_resources():
        shared.upgrade()
        yield


def test_chart_makes_a_class_once_kubernetes_has_snapshots(shared: Release) -> None:
    assert (get("volumesnapshotclass", "gfs") or {})["driver"] == driver_of(shared)


def test_restore_equals_its_source_whatever_is_deleted(shared: Release, namespace: Namespace) -> None:
    source = Claim.make(namespace, "source", "2Gi")
    pod = source.start_pod()
    pod.sh(MAKE_TREE)
    tree, began = pod.sh(DESCRIBE_TREE), time.time_ns()
    snapshot, dropped = Snapshot.take(source, "monday"), Snapshot.take(source, "dropped")
    status, handle = snapshot.wait(), dropped.wait()["snapshotHandle"]
    assert status["restoreSize"] == 2 * GIB
    assert began < status["creationTime"] < time.time_ns()
    dropped.delete()
    wait_for_traces(shared, {handle: set(), status["snapshotHandle"]: {"snapshots"}})
    shared.gfs("trash", "empty", "/kubernetes")
    assert pod.sh(DESCRIBE_TREE) == tree

    pod.sh("echo changed >/mnt/bash; rm /mnt/link")
    source.delete()
    Claim.make(namespace, "small", dataSource=snapshot.as_source()).wait_for_event("at least 2Gi")
    first = Claim.make(namespace, "first", "2Gi", dataSource=snapshot.as_source())
    assert first.start_pod().sh(f"{DESCRIBE_TREE}; echo changed >/mnt/bash") == tree
    first.delete()
    wait_for_traces(shared, {source.volume: set(), first.volume: set()})

    second = Claim.make(namespace, "second", "3Gi", dataSource=snapshot.as_source()).wait()
    snapshot.delete()
    wait_for_traces(shared, {status["snapshotHandle"]: set(), second.volume: WHOLE})
    shared.gfs("trash", "empty", "/kubernetes")
    pod = second.start_pod()
    assert (pod.sh(DESCRIBE_TREE), size_in_df(pod)) == (tree, 3 * GIB)


def test_failed_snapshot_shows_its_error_until_it_works(shared: Release, namespace: Namespace) -> None:
    source = Claim.make(namespace, "source").wait()
    shared.gfs("mv", source.data, "/away")
    snapshot = Snapshot.take(source, "late")
    status = until("the content has a status", lambda: (get(CONTENT, snapshot.content) or {}).get("status"))
    assert not status["readyToUse"]
    assert source.volume in status["error"]["message"]
    shared.gfs("mv", "/away", source.data)
    assert "error" not in snapshot.wait()


def test_retained_snapshot_is_found_again(
    shared: Release, namespace: Namespace, other_namespace: Namespace
) -> None:
    source = Claim.make(namespace, "source")
    source.start_pod().sh("echo kept >/mnt/file")
    snapshot = Snapshot.take(source, "kept", "Retain")
    handle = snapshot.wait()["snapshotHandle"]
    # The snapshot keeps its size, so a restore may be smaller than the source is by now.
    source.resize("2Gi")
    until("the source is larger", lambda: source.status()["capacity"]["storage"] == "2Gi")
    Claim.make(other_namespace, "stranger", dataSource=snapshot.as_source()).wait_for_event("does not exist")
    snapshot.delete()
    source.delete()

    kubectl(
        "create", "--filename=-", input=shared.gfs("cat", f"/kubernetes/snapshots/{handle}/manifest.json")
    )
    found = Snapshot(namespace, "kept", handle).bind()
    assert (
        Claim.make(namespace, "restored", dataSource=found.as_source()).start_pod().sh("cat /mnt/file")
        == "kept\n"
    )
