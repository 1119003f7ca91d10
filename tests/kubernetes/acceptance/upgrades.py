"""The controller replaces outdated pods in order, and keeps a way back."""

import pytest

from frame import IMAGE, IMAGE_OLD, Namespace, Release, has_old_image, image_values, stays, until
from frame.care import VALUES, budget, check_stored, expect_event, settle, status, store, two_replicas_left
from frame.claims import Claim
from frame.volumes import writing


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


@pytest.mark.skipif(not has_old_image(), reason="it needs GFS_OLD_BIN")
def test_upgrade_and_rollback_fail_no_call(namespace: Namespace) -> None:
    """Meanwhile a pod writes to its volume. The earlier release must have a lower cluster version."""
    volumes = {"volumes": {"enabled": True}, "storageClass": {"name": namespace.name}}
    release = namespace.install(image_values(IMAGE_OLD) | VALUES | volumes)
    store(release, 8)
    old_release, old_version = releases(release), status(release)["version"]
    pod = Claim.make(namespace, "data", storageClassName=namespace.name).start_pod()

    with release.load(), two_replicas_left(release), writing(pod):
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

        before = uids(release)
        release.rollback(wait=False)
        expect_event(release, "ImageTooOld", IMAGE_OLD)
        until(
            "no drain stops a server",
            lambda: budget(release, "master") == budget(release, "chunkserver") == 0,
        )
        follower = next(master for master in status(release)["masters"] if not master["leader"])
        release.gfs("master", "transfer-leader", follower["name"])
        stays("the next leader replaces no pod either", lambda: uids(release) == before, 20)

        release.upgrade(image_values(IMAGE), wait=False)
        settle(release)
        until("drains work again", lambda: budget(release, "master") == budget(release, "chunkserver") == 1)
        assert uids(release) == before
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
