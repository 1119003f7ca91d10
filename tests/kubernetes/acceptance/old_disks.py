"""Neither a lost disk nor a new installation on old disks makes a second cluster."""

import json

import pytest

from frame import Namespace, Release, apply, kubectl, recycle_disks, stays, until
from frame.namespaces import LABEL


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    """Without the driver, which these tests don't need."""
    # One test swaps the disks of two servers on a node, so each master needs a chunkserver beside it.
    three = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node1", "node2", "node3"]}
    terms = {"nodeSelectorTerms": [{"matchExpressions": [three]}]}
    role = {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}
    return shared_namespace.install({"volumes": {"enabled": False}, "master": role, "chunkserver": role})


@pytest.fixture(scope="module")
def cluster(shared: Release) -> str:
    """The id of the cluster, which has a file."""
    shared.gfs("put", "/usr/bin/bash", "/program")
    return str(shared.json("cluster", "status")["cluster"])


def check_is_whole(release: Release, cluster: str) -> None:
    """All three masters vote in the old cluster, and its file can be read."""
    release.wait()

    def has_three_voters() -> bool:
        masters = release.json("master", "list")
        return [master["votes"] and not master["lag"] for master in masters] == [True] * 3

    until("three masters vote", has_three_voters)
    release.client().sh("gfs --timeout 2min cat /program | cmp - /usr/bin/bash")
    status = release.json("cluster", "status")
    assert (status["cluster"], len(status["chunkservers"])) == (cluster, 3)
    for pod in release.pods("master"):
        assert json.loads(pod.sh("cat /data/master/identity.json"))["member"]["cluster"] == cluster


def uninstall(release: Release) -> None:
    """Returns when the servers have stopped."""
    release.uninstall()
    until("the servers are gone", lambda: not release.pods("master") + release.pods("chunkserver"))


def lose_namespace(release: Release) -> dict[str, str]:
    """Replaces the namespace by an empty one. Returns the volume that each claim had."""
    namespace = release.namespace
    claims = namespace.items("persistentvolumeclaims")
    uninstall(release)
    namespace.remove_users()
    release.forget_clients()
    kubectl("delete", "namespace", namespace.name)
    apply(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace.name, "labels": {LABEL: ""}}}
    )
    return {claim["metadata"]["name"]: claim["spec"]["volumeName"] for claim in claims}


def reserve(namespace: Namespace, volumes: dict[str, str]) -> None:
    """Offers each released volume to one claim, as the manual says. Wipes the others."""
    for claim, volume in volumes.items():
        patch = {
            "spec": {
                "claimRef": {"name": claim, "namespace": namespace.name, "uid": None, "resourceVersion": None}
            }
        }
        kubectl("patch", "persistentvolume", volume, f"--patch={json.dumps(patch)}")
        kubectl("wait", "--for=jsonpath={.status.phase}=Available", "--timeout=5m", f"pv/{volume}")
    recycle_disks()


def test_master_0_joins_after_losing_its_disk(shared: Release, cluster: str) -> None:
    with shared.load():
        shared.namespace.kubectl("delete", "persistentvolumeclaim", "data-gfs-master-0", "--wait=false")
        # Without this Secret, only the other masters show that there is a cluster.
        shared.namespace.kubectl("delete", "secret/gfs-cluster", "pod/gfs-master-0")
        until("master 0 has an empty disk", lambda: shared.namespace.events("Joining"))
        check_is_whole(shared, cluster)
    until("the invitation is gone", lambda: not shared.namespace.secret("gfs-master-invitation"))


def test_new_installation_finds_the_old_cluster(shared: Release, cluster: str) -> None:
    key = shared.namespace.secret("gfs-s3")
    uninstall(shared)
    shared.install()
    check_is_whole(shared, cluster)
    assert key
    assert shared.namespace.secret("gfs-s3") == key


def test_disks_are_enough_after_losing_the_namespace(shared: Release, cluster: str) -> None:
    reserve(shared.namespace, lose_namespace(shared))
    shared.install()
    check_is_whole(shared, cluster)
    assert "made a new cluster" not in "".join(shared.namespace.events("Created"))


def test_empty_master_0_waits_for_the_old_disks(shared: Release, cluster: str) -> None:
    volumes = lose_namespace(shared)
    del volumes["data-gfs-master-0"]
    reserve(shared.namespace, volumes)
    # The nodes of the other masters return late.
    late = [volumes[f"data-gfs-master-{number}"].split("-")[0] for number in (1, 2)]
    kubectl("cordon", *late)
    shared.install(wait=False)
    until("master 0 waits", lambda: "gfs-master-1" in "".join(shared.namespace.events("WaitingForDisks")))
    stays(
        "master 0 makes no cluster", lambda: not any(shared.namespace.disk("data-gfs-master-0").iterdir()), 15
    )
    kubectl("uncordon", *late)
    check_is_whole(shared, cluster)
    assert "made a new cluster" not in "".join(shared.namespace.events("Created"))


def test_disks_of_the_other_role_are_refused(shared: Release, cluster: str) -> None:
    volumes = lose_namespace(shared)
    node = volumes["data-gfs-master-0"].split("-")[0]
    neighbour = next(
        claim for claim, volume in volumes.items() if "chunkserver" in claim and volume.startswith(f"{node}-")
    )
    reserve(
        shared.namespace,
        volumes | {"data-gfs-master-0": volumes[neighbour], neighbour: volumes["data-gfs-master-0"]},
    )
    shared.install(wait=False)
    until(
        "master 0 says why",
        lambda: "the disk of a chunkserver" in shared.namespace.pod("gfs-master-0").logs("prepare"),
    )
    assert not (shared.namespace.disk("data-gfs-master-0") / "master").exists()
    lose_namespace(shared)
    reserve(shared.namespace, volumes)
    shared.install()
    check_is_whole(shared, cluster)


def test_old_chunks_get_no_new_masters_by_chance(shared: Release, cluster: str) -> None:
    namespace = shared.namespace
    reserve(
        namespace,
        {claim: volume for claim, volume in lose_namespace(shared).items() if "chunkserver" in claim},
    )
    shared.install(wait=False)
    until(
        "the Event says why",
        lambda: "the disk of an earlier cluster" in "".join(namespace.events("MastersLost")),
    )
    assert not any(namespace.disk("data-gfs-master-0").iterdir())

    # The Event's advice for giving up the files.
    uninstall(shared)
    namespace.kubectl("delete", "persistentvolumeclaims", "--selector=app.kubernetes.io/instance=gfs")
    recycle_disks()
    shared.install()
    assert shared.json("cluster", "status")["cluster"] != cluster


def test_old_secret_prevents_a_new_cluster_until_deleted(shared: Release) -> None:
    namespace, old = shared.namespace, shared.json("cluster", "status")["cluster"]
    uninstall(shared)
    namespace.remove_users()
    shared.forget_clients()
    namespace.kubectl("delete", "persistentvolumeclaims", "--selector=app.kubernetes.io/instance=gfs")
    recycle_disks()
    shared.install(wait=False)
    until(
        "the Event says why",
        lambda: "the Secret gfs-cluster says" in "".join(namespace.events("MastersLost")),
    )
    namespace.kubectl("delete", "secret", "gfs-cluster")
    # The other Secrets have tokens of the old cluster.
    shared.wait()
    assert (
        until("the administrator has a new token", lambda: shared.json("cluster", "status"))["cluster"] != old
    )
