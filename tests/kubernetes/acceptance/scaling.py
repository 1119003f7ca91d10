"""The number of servers and the size of their disks follow the values."""

import pytest

from frame import Namespace, Release, stays, until
from frame.care import VALUES, budget, check_stored, chunkservers, expect_event, settle, status, store


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    roles = {"master": {"onePerNode": False}, "chunkserver": {"count": 4, "onePerNode": False}}
    release = shared_namespace.install(VALUES | roles)
    store(release, 48)
    return release


def scale(release: Release, role: str, count: int) -> None:
    release.upgrade({role: {"count": count}}, wait=False)
    settle(release)
    assert len(release.pods(role)) == len(claims(release, role)) == count


def claims(release: Release, role: str) -> dict[str, str]:
    found = release.namespace.items("persistentvolumeclaims", f"app.kubernetes.io/component={role}")
    return {claim["metadata"]["name"]: claim["metadata"]["uid"] for claim in found}


def test_from_4_to_3_to_5_while_the_leader_is_killed(shared: Release) -> None:
    last = "gfs-chunkserver-3"
    leaving, before = chunkservers(shared)[last]["server"], claims(shared, "chunkserver")
    shared.gfs("cluster", "set", "--repair-rate", "1MB")
    with shared.load():
        shared.upgrade({"chunkserver": {"count": 3}}, wait=False)
        until("chunks are moving", lambda: chunkservers(shared)[last]["chunks_left"])
        leader = shared.leader()
        leader.kill("controller")
        leader.kill("server")
        assert until("a leader counts", lambda: chunkservers(shared)[last]["chunks_left"]) > 0
        shared.gfs("cluster", "set", "--repair-rate", "100MB")
        settle(shared)
        assert last not in chunkservers(shared)
        assert claims(shared, "chunkserver").items() == before.items() - {
            (f"data-{last}", before[f"data-{last}"])
        }
        check_stored(shared)

        scale(shared, "chunkserver", 5)
    servers = status(shared)["chunkservers"]
    assert [server["alive"] for server in servers] == [True] * 5
    assert leaving not in [server["server"] for server in servers]
    check_stored(shared)


def test_drain_that_is_refused_stops_no_pod(shared: Release) -> None:
    scale(shared, "chunkserver", 4)
    before = claims(shared, "chunkserver")
    shared.client().sh("gfs put --replication 4 /etc/passwd /four")
    until("the file has its replicas", lambda: shared.gfs("fsck"))
    shared.upgrade({"chunkserver": {"count": 3}}, wait=False)
    expect_event(shared, "ScalingWaits", "need 4 replicas")
    stays("all pods run", lambda: shared.namespace.pod("gfs-chunkserver-3").is_ready(), 10)
    scale(shared, "chunkserver", 4)
    assert claims(shared, "chunkserver") == before
    shared.gfs("set", "/four", "replication=3")


def test_scaling_by_hand_is_undone(shared: Release) -> None:
    scale(shared, "chunkserver", 4)
    before = claims(shared, "chunkserver")
    shared.namespace.kubectl("scale", "statefulset/gfs-chunkserver", "--replicas=2")
    settle(shared)
    assert claims(shared, "chunkserver") == before
    check_stored(shared)


def test_dead_chunkserver_blocks_no_drain_once_replaced(shared: Release) -> None:
    scale(shared, "chunkserver", 4)
    pod, disk = shared.namespace.pod("gfs-chunkserver-1"), shared.namespace.disk("data-gfs-chunkserver-1")
    (disk / "chunks").chmod(0)
    pod.kill()
    until("it is silent", lambda: chunkservers(shared)[pod.name]["last_heartbeat_ms"] > 30_000)
    until("the budget is open", lambda: budget(shared, "chunkserver") == 1)
    assert not pod.is_ready()
    assert status(shared)["chunks_below_goal"] == 0
    (disk / "chunks").chmod(0o700)
    pod.delete()
    settle(shared)


def test_chunkserver_that_has_lost_its_disk_is_replaced(shared: Release) -> None:
    name = "gfs-chunkserver-0"
    former, count = chunkservers(shared)[name]["server"], len(chunkservers(shared))
    with shared.load():
        shared.namespace.kubectl(
            "delete", "--wait=false", f"persistentvolumeclaim/data-{name}", f"pod/{name}"
        )
        expect_event(shared, "LostDisk", f"s{former}, the former disk of {name}")
    servers = status(shared)["chunkservers"]
    assert [server["alive"] for server in servers] == [True] * count
    assert former not in [server["server"] for server in servers]
    check_stored(shared)


def test_masters_go_from_3_to_5_to_1_to_3(shared: Release) -> None:
    def voters() -> list[int]:
        return [master["id"] for master in status(shared)["masters"] if master["role"] == "master"]

    with shared.load():
        scale(shared, "master", 5)
        until("five masters vote", lambda: len(voters()) == 5)
        last = next(
            master for master in status(shared)["masters"] if master["address"].startswith("gfs-master-4.")
        )
        until(
            "the last master has caught up",
            lambda: any(one["id"] == last["id"] and one["lag"] == 0 for one in status(shared)["masters"]),
        )
        shared.gfs("master", "transfer-leader", f"m{last['id']}")
        scale(shared, "master", 1)
        assert len(status(shared)["masters"]) == 1
        scale(shared, "master", 3)
        until("three masters vote", lambda: len(voters()) == 3)
    check_stored(shared)


def test_larger_size_is_asked_of_each_claim(shared: Release) -> None:
    """No program enlarges these local disks, so the test reports their new size itself."""
    pods = [pod.uid() for pod in shared.pods("chunkserver")]
    shared.upgrade({"chunkserver": {"disk": {"size": "2Ti"}}})
    expect_event(shared, "DiskSizeWaits", "has not grown to 2Ti")
    for name in claims(shared, "chunkserver"):
        request = "--for=jsonpath={.spec.resources.requests.storage}=2Ti"
        shared.namespace.kubectl("wait", "--timeout=2m", request, f"persistentvolumeclaim/{name}")
        grown = '--patch={"status": {"capacity": {"storage": "2Ti"}}}'
        shared.namespace.kubectl("patch", "persistentvolumeclaim", name, "--subresource=status", grown)
    settle(shared)
    assert [pod.uid() for pod in shared.pods("chunkserver")] == pods
