"""The controller replaces outdated pods in order, and keeps a way back."""

import pytest

from frame import IMAGE, IMAGE_OLD, Namespace, Release, has_old_image, image_values, stays, until
from frame.care import VALUES, check_stored, expect_event, settle, status, store, two_replicas_left


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    return shared_namespace.install(VALUES)


def releases(release: Release) -> set[str]:
    cluster = status(release)
    return {server["release"] for server in cluster["masters"] + cluster["chunkservers"]}


def servers_by_age(release: Release) -> list[str]:
    selector = "app.kubernetes.io/component in (master,chunkserver)"
    pods = [pod["metadata"] for pod in release.namespace.items("pods", selector)]
    return [pod["name"] for pod in sorted(pods, key=lambda pod: pod["creationTimestamp"])]


def uids(release: Release) -> set[str]:
    return {pod.uid() for pod in release.pods("master") + release.pods("chunkserver")}


@pytest.mark.skipif(not has_old_image(), reason="it needs an earlier release")
def test_upgrade_and_rollback_fail_no_call(namespace: Namespace) -> None:
    release = namespace.install(image_values(IMAGE_OLD) | VALUES)
    store(release, 8)
    old_release, old_version = releases(release), status(release)["version"]

    with release.load(), two_replicas_left(release):
        release.upgrade(image_values(IMAGE), wait=False)
        settle(release)
        assert not releases(release) & old_release
        assert ["master" in name for name in servers_by_age(release)] == [True] * 3 + [False] * 3
        expect_event(release, "ClusterVersionWaits", "it rises to")
        assert status(release)["version"] == old_version < status(release)["version_known"]

        release.rollback(wait=False)
        settle(release)
        assert releases(release) == old_release
        assert status(release)["version"] == old_version

        release.upgrade(image_values(IMAGE) | {"care": {"holdVersionHours": 0}}, wait=False)
        settle(release)
        until("the version has risen", lambda: status(release)["version"] > old_version)
        until("the new version is held", lambda: status(release)["version_held"])
    check_stored(release)


def test_missing_image_costs_one_pod_until_the_rollback(shared: Release) -> None:
    before = uids(shared)
    with shared.load():
        shared.upgrade({"image": {"tag": "missing"}}, wait=False)
        expect_event(shared, "UpgradeWaits", "ErrImageNeverPull")
        stays("one pod is replaced", lambda: len(before - uids(shared)) == 1, 20)
        shared.rollback(wait=False)
        settle(shared)
    assert len(before - uids(shared)) == 1


def test_rollout_restart_begins_with_the_followers(shared: Release) -> None:
    before, leader = uids(shared), shared.leader().name
    shared.namespace.kubectl("rollout", "restart", "statefulset/gfs-master")
    settle(shared)
    assert servers_by_age(shared)[-1] == leader
    assert len(before - uids(shared)) == 3
